#!/usr/bin/env python3
"""Checks the table in docs/reference/etcd-clients.md: real libraries hold a watch and a lease under faults.

Each scenario has a cluster of ours and one of etcd. No library may do worse on ours.
It needs root, and exits with 0 (right), 1 (wrong) or 2 (could not be tried).
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic as now
from typing import NamedTuple

sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("", "etcd", "links")]

import common
import libraries
from client import Failed, decode
from cluster import CLIENT_PORT, Cluster, Setup
from hosts import Hosts, build_shaper, client_ip
from launcher import FAILURES, PATIENCE, ROOT, Processes, Untried, expect, same
from load import retry

PAGE = "docs/reference/etcd-clients.md"
# The libraries call the member OWN, and the test writes at OTHER.
LEADER, OWN, OTHER = range(3)
TTL_S, PARTITION_S, IDLE_S = 21, 8, 120
# From the best outcome of a watch to the worst.
WATCH = COMPLETE, STOPS, REPEATS, SKIPS = "", "watch stops", "watch repeats events", "watch skips events"


class Outcome(NamedTuple):
    watch: str
    lost_lease: bool
    details: str

    def __str__(self) -> str:
        return ", ".join(filter(None, [self.watch, "lease lost" * self.lost_lease])) or "ok"

    def is_worse_than(self, other: Outcome) -> bool:
        return WATCH.index(self.watch) > WATCH.index(other.watch) or self.lost_lease > other.lost_lease


class Holder:
    """A running program of libraries.py, and what it has printed."""

    def __init__(self, processes: Processes, name: str, command: list[object]) -> None:
        # With a PID namespace, the program's children also end if this process is killed.
        wrapper = "setpriv", "--pdeathsig", "KILL", "unshare", "--pid", "--kill-child"
        endpoint = f"{client_ip(OWN)}:{CLIENT_PORT}"
        self.process = processes.start(name, *wrapper, *command, endpoint, stdin=subprocess.PIPE)
        self.output = partial(processes.output, name)
        self.renewed_at: list[float] = []

    def take_lease(self) -> None:
        assert self.process.stdin
        with self.process.stdin as pipe:
            pipe.write(b"%d\n" % TTL_S)

    async def time_renewals(self) -> None:
        while True:
            self.renewed_at += [now()] * (len(re.findall("renewed [1-9]", self.output())) - len(self.renewed_at))
            await asyncio.sleep(0.1)

    def versions(self) -> list[int]:
        return [int(it) for it in re.findall(r"event (\d+)\n", self.output())]

    def outcome(self, last_version: int) -> Outcome:
        seen = self.versions()
        wanted = list(range(seen[0], last_version + 1))
        if seen == wanted[: len(seen)]:
            watch = COMPLETE if seen == wanted else STOPS
        else:
            watch = REPEATS if list(dict.fromkeys(seen)) == wanted else SKIPS
        silence_s = max(end - start for start, end in zip(self.renewed_at, [*self.renewed_at[1:], now()]))
        errors = " ".join(re.sub(r"(?m)(event \d+|renewed [1-9]\d*|^  .*)\n", "", self.output()).split())
        details = f"{len(seen)} of {len(wanted)} events, up to {silence_s:.1f} s without a renewal. {errors:.600}"
        return Outcome(watch, silence_s > TTL_S, details)


class Scenario:
    """Each scenario begins just after a renewal, so it meets the next renewal at a known time."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.holders: dict[str, Holder] = {}

    async def failover(self) -> None:
        # The next renewal is due while there is no leader.
        await self.write_for(TTL_S / 3 - 1)
        self.cluster.kill(LEADER)
        await self.write(10)

    async def partition(self) -> None:
        for peer in LEADER, OTHER:
            self.cluster.hosts.cut(OWN, peer)
            self.cluster.hosts.cut(peer, OWN)
        await self.write_for(PARTITION_S)
        self.cluster.hosts.set_links(0)

    async def burst(self) -> None:
        self.signal(signal.SIGSTOP)
        await self.write(80, size=300 << 10)
        self.signal(signal.SIGCONT)
        await self.delivered()
        await asyncio.gather(*(self.write(10) for _ in range(200)))

    async def idle(self) -> None:
        await asyncio.sleep(IDLE_S)

    async def restart(self) -> None:
        # The next renewal is due while the member is down.
        await self.write_for(TTL_S / 3 - 1)
        self.cluster.kill(OWN)
        await self.write_for(3)
        self.cluster.start(OWN)
        await self.cluster.ready(OWN)

    def signal(self, number: int) -> None:
        for holder in self.holders.values():
            os.killpg(holder.process.pid, number)

    async def write(self, count: int, size: int = 32) -> None:
        for _ in range(count):
            expect(await retry(partial(self.cluster.at[OTHER].put, size, b"key"), 30) < inf, "puts fail for 30 s")

    async def write_for(self, seconds: float) -> None:
        end = now() + seconds
        while now() < end:
            await self.write(1)
            await asyncio.sleep(0.1)

    async def wait_for_all(self, condition: Callable[[Holder], object], seconds: float) -> bool:
        deadline = now() + seconds * PATIENCE
        while not (holds := all(map(condition, self.holders.values()))) and now() < deadline:
            await asyncio.sleep(0.1)
        return holds

    async def delivered(self) -> int:
        """Returns the key's version, once every watch has shown it or has had 10 s to do so."""
        version: int = decode((await self.cluster.at[OTHER].call("KV/Range", {1: b"key"}))[2])[4]
        await self.wait_for_all(lambda it: version in it.versions(), 10)
        return version

    async def play(self, name: str, commands: dict[str, list[object]]) -> dict[str, Outcome]:
        await self.cluster.bootstrap()
        self.holders = {it: Holder(self.cluster.hosts.processes, it, command) for it, command in commands.items()}
        deadline = now() + 60 * PATIENCE
        while not await self.wait_for_all(Holder.versions, 0.5):
            expect(now() < deadline, f"{name}: not every watch begins")
            await self.write(1)
        timers = [asyncio.create_task(it.time_renewals()) for it in self.holders.values()]
        for holder in self.holders.values():
            holder.take_lease()
        expect(await self.wait_for_all(lambda it: it.renewed_at, 10), f"{name}: not every lease is granted")

        await SCENARIOS[name](self)

        ended = now()
        await self.write(10)
        # The first answer may be to an earlier request, so each lease needs two.
        await self.wait_for_all(
            lambda it: sum(at > ended for at in it.renewed_at) >= 2 or now() > it.renewed_at[-1] + TTL_S, 2 * TTL_S
        )
        await self.write(10)
        version = await self.delivered()
        for timer in timers:
            timer.cancel()
        self.cluster.expect_alive()
        return {library: holder.outcome(version) for library, holder in self.holders.items()}


# The longest is first, so that the others run meanwhile.
SCENARIOS = {
    it.__name__: it for it in (Scenario.idle, Scenario.failover, Scenario.partition, Scenario.burst, Scenario.restart)
}


def run(shaper: Path, folder: str, commands: dict[str, list[object]], name: str, binary: Path) -> dict[str, Outcome]:
    """Plays a scenario on a new cluster. It needs a process of its own."""
    tempfile.tempdir = folder
    with Processes() as processes:
        cluster = Cluster(Hosts(processes, shaper, 3), Setup([binary] * 3, "tcp"), None)
        return asyncio.run(Scenario(cluster).play(name, commands))


def read_table() -> dict[tuple[str, str], str]:
    lines = (ROOT / PAGE).read_text().partition("\n| library ")[2].partition("\n\n")[0].splitlines()
    head, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return {(name, library): cell for library, *cells in rows for name, cell in zip(head, cells)}


def check(title: str, ours: Outcome, etcd: Outcome, documented: str) -> bool:
    seen = str(ours) if str(ours) == str(etcd) else f"{ours} (etcd: {etcd})"
    # The table leaves out etcd: after a partition, its leases depend on when TCP retransmits.
    verdict = "WORSE" if ours.is_worse_than(etcd) else "right" if str(ours) == documented else "WRONG"
    print(f"{verdict} {title}: {seen}")
    if verdict != "right":
        print(f"      table: {documented}\n      ours: {ours.details}\n      etcd: {etcd.details}")
    return verdict == "right"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bin", type=Path, metavar="BINDIR", help="the directory of paxos-etcd")
    parser.add_argument("scenarios", nargs="*", help=f"{', '.join(SCENARIOS)} [default: all]")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"no such scenarios: {sorted(unknown)}")
    ours, etcd = options.bin.resolve() / "paxos-etcd", common.etcd_programs(common.REFERENCE) / "etcd"
    if not ours.is_file():
        raise Untried(f"{ours} is missing")
    names, commands, table = options.scenarios or SCENARIOS, libraries.install(), read_table()
    rows = {*commands, libraries.NODE_ROW}
    same(set(table) ^ {(name, it) for name in SCENARIOS for it in rows}, set(), "only in the table or in the test")

    runs = [(name, binary) for name in names for binary in (ours, etcd)]
    with Processes() as processes, tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        job = partial(run, build_shaper(processes.folder), folder, commands)
        with multiprocessing.get_context("spawn").Pool(4, maxtasksperchild=1) as pool:
            seen = dict(zip(runs, pool.starmap(job, runs, chunksize=1)))
    checks = [
        check(f"{name}, {library}", seen[name, ours][library], seen[name, etcd][library], table[name, library])
        for name in names
        for library in commands
    ]
    expect(all(checks), f"{checks.count(False)} results are worse than etcd's, or differ from {PAGE}")
    skipped = f"; SKIPPED the row {libraries.NODE_ROW!r}, since npm's registry cannot be reached"
    print("RIGHT clients" + ("" if libraries.NODE_ROW in commands else skipped))


if __name__ == "__main__":
    try:
        main()
    except (Untried, Failed, *FAILURES) as error:
        print(f"{'NOT TRIED' if isinstance(error, Untried) else 'WRONG'} clients: {error}")
        sys.exit(2 if isinstance(error, Untried) else 1)
