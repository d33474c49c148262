"""Times start, snapshot transfer, backup, restore and import with two numbers of small keys.

A key has 16 bytes, and its value 32. A step is linear if a key of the larger store takes at most
1.5 times as long. A restore must also write 50,000 keys a second.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import time
from collections.abc import Callable
from typing import NamedTuple

import common
import with_etcd
from launcher import same
from nodes import (
    SMALL_VALUE,
    Connection,
    Nodes,
    cpu_seconds,
    print_head,
    print_row,
    small_key,
    started,
    verdict,
    write_backup,
)

RATIO_MAX = 1.5
RESTORE_RATE_MIN = 50_000
TRANSACTION_KEYS = 1000


class Cost(NamedTuple):
    seconds: float
    # Of the nodes, `kv` and etcd together.
    cpu_seconds: float


def timed(nodes: Nodes, action: Callable[[], object]) -> Cost:
    cpu, began = cpu_seconds(nodes.processes), time.monotonic()
    action()
    return Cost(time.monotonic() - began, cpu_seconds(nodes.processes) - cpu)


def restore(nodes: Nodes, keys: int, format: int) -> Cost:
    write_backup(nodes.folder / "given", keys, format)
    cost = timed(nodes, lambda: nodes.kv_json("restore", "given"))
    same(nodes.count(), keys, "the restored keys")
    return cost


def store(keys: int) -> dict[str, Cost]:
    with started() as nodes:
        costs = {"restore": restore(nodes, keys, 2)}
        # From here on, the keys are in the snapshot alone.
        nodes.pass_slots("first")
        costs["backup"] = timed(nodes, lambda: same(nodes.kv_json("backup", "taken")["entries"], keys + 1, "entries"))
        follower = nodes.follower()
        follower.stop()
        costs["start"] = timed(nodes, lambda: nodes.catch_up(follower))
        follower.stop()
        # Its log ends before that of the others begins.
        nodes.pass_slots("snapshot")
        nodes.pass_slots("first")
        costs["start and transfer, node that was away"] = timed(nodes, lambda: nodes.catch_up(follower))
        new = nodes.add_learner()
        costs["transfer, new node"] = timed(nodes, lambda: nodes.catch_up(new))
        same([nodes.count(follower), nodes.count(new)], [keys, keys], "the transferred keys")
        return costs


def format_1(keys: int) -> dict[str, Cost]:
    with started() as nodes:
        return {"restore of format 1": restore(nodes, keys, 1)}


def from_etcd(keys: int) -> dict[str, Cost]:
    def encoded(text: str) -> str:
        return base64.b64encode(text.encode()).decode()

    program = common.etcd_programs(common.REFERENCE) / "etcd"
    with started() as nodes:
        flags = ["--unsafe-no-fsync", f"--max-txn-ops={TRANSACTION_KEYS}"]
        [address] = with_etcd.start_cluster(nodes.processes, program, 1, flags)
        value = encoded(SMALL_VALUE)
        with contextlib.closing(Connection(address)) as etcd:
            for first in range(0, keys, TRANSACTION_KEYS):
                numbers = range(first, min(keys, first + TRANSACTION_KEYS))
                puts = [{"request_put": {"key": encoded(small_key(n)), "value": value}} for n in numbers]
                etcd.ask("POST", "/v3/kv/txn", {"success": puts})
        cost = timed(nodes, lambda: nodes.kv_json("import", "--from-etcd", f"http://{address}"))
        same(nodes.count(), keys, "the imported keys")
        return {"import": cost}


CASES = {"store": store, "format-1": format_1, "import": from_etcd}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, nargs=2, default=[100_000, 1_000_000], help="the two numbers of keys")
    parser.add_argument(
        "--only", nargs="+", choices=CASES, default=list(CASES), help="`store` has all steps that the others lack"
    )


def run(options: argparse.Namespace) -> bool:
    few, many = sorted(options.keys)
    print_head("step", f"{few:,} keys", f"{many:,} keys", "keys a second", "ratio per key", "ratio of CPU", "goal")
    verdicts = []
    for case in options.only:
        smaller, larger = CASES[case](few), CASES[case](many)
        for step, small in smaller.items():
            large = larger[step]
            rates = few / small.seconds, many / large.seconds
            ratio = rates[0] / rates[1]
            cpu_ratio = f"{large.cpu_seconds / many / (small.cpu_seconds / few):.2f}" if small.cpu_seconds else ""
            verdicts.append(ratio <= RATIO_MAX and (not step.startswith("restore") or min(rates) >= RESTORE_RATE_MIN))
            times = [f"{cost.seconds:.2f} s ({cost.cpu_seconds:.2f} s CPU)" for cost in (small, large)]
            both = f"{rates[0]:,.0f} and {rates[1]:,.0f}"
            print_row(step, *times, both, f"{ratio:.2f}", cpu_ratio, verdict(verdicts[-1]))
    return all(verdicts)
