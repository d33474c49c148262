"""Shows the memory and the files of each node under steady overwrites, deletes and leases.

They are level if their mean in the last third of the time is at most a tenth above that in the
middle third. The history and the tombstones grow up to their limits, so both must reach them in the
first third: a short run needs lower limits.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import re
import statistics
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from launcher import FAILURES, Node
from nodes import Connection, cpu_seconds, print_head, print_row, started, verdict

GROWTH_MAX = 1.1
# A run that does less than this part of the wanted writes proves nothing.
DONE_MIN = 0.9
CLIENTS = 4
OVERWRITTEN_KEYS = 1000
# A new key is deleted after so many rounds of its client.
LIFETIME_ROUNDS = 100
TTL_S = 5


def writes(client: int, value: bytes) -> Iterator[tuple[str, str, object]]:
    """Rounds of 11 writes. Each round makes four keys with new names, and ends four."""
    for round in itertools.count():
        unique, old = round * CLIENTS + client + 1, (round - LIFETIME_ROUNDS) * CLIENTS + client + 1
        for number in range(3):
            yield "PUT", f"/kvstore/overwritten/{(3 * unique + number) % OVERWRITTEN_KEYS}", value
        for name in ("a", "b"):
            yield "PUT", f"/kvstore/deleted/{unique}{name}", value
            if old > 0:
                yield "DELETE", f"/kvstore/deleted/{old}{name}", None
        yield "PUT", f"/kvstore/expired/{unique}?ttl={TTL_S}", value
        # It is far from the IDs that the store chooses. If the revocation fails, the lease expires.
        lease = -unique
        yield "POST", "/leases", {"id": lease, "ttl": 60}
        yield "PUT", f"/kvstore/revoked/{unique}?lease={lease}", value
        yield "DELETE", f"/leases/{lease}", None


class Client(threading.Thread):
    """Does its part of the writes at one node, until `has_ended` is set."""

    def __init__(self, number: int, node: Node, options: argparse.Namespace, has_ended: threading.Event) -> None:
        super().__init__(daemon=True)
        self.writes = writes(number, json.dumps({"val": "v" * options.value_bytes}).encode())
        self.address, self.pause_s, self.has_ended = node.http, CLIENTS / options.rate, has_ended
        self.done, self.failed = 0, 0

    def run(self) -> None:
        began = time.monotonic()
        with contextlib.closing(Connection(self.address)) as connection:
            for number, write in enumerate(self.writes):
                if self.has_ended.wait(began + number * self.pause_s - time.monotonic()):
                    return
                try:
                    connection.ask(*write)
                    self.done += 1
                except FAILURES as error:
                    if not self.failed:
                        print(f"the first failure at {self.address}: {error}", file=sys.stderr)
                    self.failed += 1


def memory_mib(node: Node) -> float:
    """Without the pages of mapped files, which the kernel may drop."""
    [kib] = re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    return int(kib) / 1024


def files_mib(directory: Path) -> float:
    return sum(file.stat().st_blocks for file in directory.iterdir()) * 512 / (1 << 20)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=3600, help="of the whole run")
    parser.add_argument("--rows", type=int, default=10, help="in each third of the time")
    parser.add_argument("--rate", type=float, default=300, help="writes a second")
    parser.add_argument("--value-bytes", type=int, default=1024, help="of each value")
    parser.add_argument("--history-mib", type=int, default=64, help="the setting of the cluster")
    parser.add_argument("--tombstones-max", type=int, default=100_000, help="the option of the nodes")


def run(options: argparse.Namespace) -> bool:
    with started(tombstones_max=options.tombstones_max) as nodes:
        nodes.kv_json("config", "set", f"history_mib={options.history_mib}")
        names = [f"{what} of node {node.number}" for what in ("memory", "files") for node in nodes.running]
        print_head("seconds", "writes", "tombstones", *(f"{name}, MiB" for name in names))
        has_ended, samples, has_filled = threading.Event(), [], False
        clients = [Client(number, nodes.running[number % 3], options, has_ended) for number in range(CLIENTS)]
        began, cpu = time.monotonic(), cpu_seconds(nodes.processes) + time.process_time()
        try:
            for client in clients:
                client.start()
            for row in range(1, 3 * options.rows + 1):
                time.sleep(max(0, began + options.seconds * row / (3 * options.rows) - time.monotonic()))
                files = [files_mib(nodes.folder / node.data) for node in nodes.running]
                samples.append([*map(memory_mib, nodes.running), *files])
                told, done = nodes.leader().status(), sum(client.done for client in clients)
                tombstones, sizes = told["sizes"]["tombstones"], (f"{mib:.1f}" for mib in samples[-1])
                print_row(f"{time.monotonic() - began:.0f}", f"{done:,}", f"{tombstones:,}", *sizes)
                if row <= options.rows:
                    # Tombstones are collected in batches, so their number stays near the limit.
                    has_filled |= (told["compacted"] or 0) > 1 and tombstones >= 0.9 * options.tombstones_max
        finally:
            has_ended.set()
        # Otherwise a write under way would fail when the nodes stop.
        for client in clients:
            client.join()
        seconds = time.monotonic() - began
        cores = (cpu_seconds(nodes.processes) + time.process_time() - cpu) / seconds

    print()
    print_head("", "middle third, MiB", "last third, MiB", "ratio", "goal")
    verdicts = [has_filled, done >= DONE_MIN * options.rate * options.seconds]
    for name, column in zip(names, zip(*samples)):
        middle, last = statistics.mean(column[options.rows : -options.rows]), statistics.mean(column[-options.rows :])
        verdicts.append(last <= GROWTH_MAX * middle)
        print_row(name, f"{middle:.1f}", f"{last:.1f}", f"{last / middle:.2f}", verdict(verdicts[-1]))
    print(f"\nThe history and the tombstones are full in the first third: {verdict(verdicts[0])}.")
    failed = sum(client.failed for client in clients)
    print(f"{done / seconds:.0f} of {options.rate:.0f} writes a second, and {failed} failed: {verdict(verdicts[1])}.")
    print(f"Nodes and clients took {cores:.2f} cores.")
    return all(verdicts)
