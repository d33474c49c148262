#!/usr/bin/env python3
"""Measures a cluster whose nodes are far apart, beside etcd and the limit that the distance sets.

The exit status is 1 if a goal is missed or a request fails, and 2 if nothing could be measured.
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import random
import statistics
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic as now

sys.path.append(str(Path(__file__).resolve().parents[1]))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))

import common
from client import Failed
from cluster import Cluster, Setup
from hosts import Hosts, build_shaper
from launcher import FAILURES, Processes, Untried
from load import Call, Calls, Load, Request

LEADER, FOLLOWER = 0, 1
CLIENTS = 64
ALONE, STEADY, EVERYWHERE, SATURATED = "alone", "100 a second", "50 a second at each node", f"{CLIENTS} clients"


@dataclass
class Row:
    request: str
    node: int
    load: str
    # In round trips, without the sync.
    limit: float
    goal: float

    def __str__(self) -> str:
        place = "the leader" if self.node == LEADER else "a follower"
        return f"{self.request}{'s a second' if self.load == SATURATED else ''} at {place}, {self.load}"


def rows(voters: int) -> Iterator[Row]:
    # Of five voters, a third must hear of a follower's write from the leader, and then answer.
    limit, goal = (1, 1.2) if voters == 3 else (1.5, 2.2)
    yield Row("put", LEADER, STEADY, 1, 1.1)
    yield Row("put", FOLLOWER, ALONE, limit, goal)
    yield Row("put", FOLLOWER, STEADY, limit, goal)
    yield Row("read", FOLLOWER, ALONE, 1, goal)
    yield Row("read", LEADER, EVERYWHERE, 1, 1.2)
    yield Row("read", FOLLOWER, EVERYWHERE, 1, goal)
    yield Row("renewal", LEADER, ALONE, 1, 1.1)
    yield Row("renewal", FOLLOWER, ALONE, 1, 1.1)
    yield Row("put", LEADER, SATURATED, 1, 640 / 580)


@dataclass
class Experiment:
    shaper: Path
    folder: str
    voters: int
    round_trip_ms: float
    sync_ms: float
    seconds: float

    @property
    def round_s(self) -> float:
        return (self.round_trip_ms + self.sync_ms) / 1000

    async def closed_loop(self, request: Request, clients: int, seconds: float) -> Calls:
        calls, end = Calls(), now() + seconds

        async def client() -> None:
            await asyncio.sleep(random.uniform(0, self.round_s))
            while now() < end:
                calls.append(call := await Call().make(request))
                # A lone client must not fall into step with the heartbeats.
                if clients == 1 or not call.succeeded:
                    await asyncio.sleep(random.uniform(0.25, 0.75) * self.round_s)

        await asyncio.gather(*(client() for _ in range(clients)))
        return calls

    async def latency_ms(self, cluster: Cluster, row: Row) -> float:
        """The median, or at saturation the mean, which gives the rate. Infinity if a request fails."""
        client, warm_up_s = cluster.at[row.node], 4 * self.round_s
        # Longer leases are renewed through the log, and so is the first renewal, which warms up.
        lease = await client.grant(60) if row.request == "renewal" else 0
        requests: dict[str, Request] = {"put": client.put, "read": client.has, "renewal": partial(client.renew, lease)}
        request, warm, seconds = requests[row.request], now() + warm_up_s, warm_up_s + self.seconds
        if row.load == STEADY:
            calls = await Load(request, 100).finish(seconds)
        elif row.load == EVERYWHERE:
            calls = (await asyncio.gather(*(Load(it.has, 50).finish(seconds) for it in cluster.at)))[row.node]
        else:
            calls = await self.closed_loop(request, 1 if row.load == ALONE else CLIENTS, seconds)
        times = [1000 * (call.ended - call.began) for call in calls if call.began >= warm]
        if calls.failures() or not times:
            return inf
        return statistics.mean(times) if row.load == SATURATED else statistics.median(times)

    async def play(self, cluster: Cluster) -> list[float]:
        await cluster.bootstrap()
        cluster.hosts.set_links(self.round_trip_ms)
        cluster.hosts.set_disks(self.sync_ms)
        # The nodes notice the distance, perhaps by an election.
        await Load(cluster.at[LEADER].put, 20).finish(1 + 5 * self.round_s)
        await cluster.restore_leader()
        term = await cluster.term()
        latencies = [await self.latency_ms(cluster, row) for row in rows(self.voters)]
        cluster.expect_alive()
        if await cluster.term() != term:
            raise Failed(f"{cluster.setup.binaries[0].name} held an election during the measurement")
        return latencies

    def run(self, binary: Path) -> list[float]:
        """Returns the latency of each row. It needs a process of its own."""
        tempfile.tempdir = self.folder
        with Processes() as processes:
            hosts = Hosts(processes, self.shaper, self.voters)
            return asyncio.run(self.play(Cluster(hosts, Setup([binary] * self.voters, "tcp"), None)))

    def report(self, results: list[list[float]]) -> bool:
        """Prints a Markdown table, and returns whether the first result meets every goal."""
        title = f"{self.voters} voters, {self.round_trip_ms:g} ms apart"
        title += f", syncs of {self.sync_ms:g} ms" if self.sync_ms else ""
        columns = [f"{title}; in round trips", *["ours", "etcd"][: len(results)], "limit", "goal"]
        print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
        passed = True
        for row, *measured in zip(rows(self.voters), *results):
            sync_ms = self.sync_ms if row.request == "put" else 0
            limit, goal = (trips * self.round_trip_ms + sync_ms for trips in (row.limit, row.goal))
            cells = [self.cell(row, ms) for ms in (*measured, limit, goal)]
            if measured[0] > goal:
                cells[0], passed = f"{cells[0]} [!]", False
            print(f"| {row} | {' | '.join(cells)} |")
        return passed

    def cell(self, row: Row, ms: float) -> str:
        if ms == inf:
            return "failed"
        return f"{1000 * CLIENTS / ms:.0f}" if row.load == SATURATED else f"{ms / self.round_trip_ms:.2f}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("bin", type=Path, metavar="BINDIR", help="the directory of paxos-etcd")
    add("--round-trip-ms", type=float, default=100, metavar="MS", help="between any two nodes [default: 100]")
    add("--sync-ms", type=float, default=0, metavar="MS", help="the time of each sync [default: 0]")
    add("--voters", type=int, choices=[3, 5], default=3)
    add("--seconds", type=float, help="for each row [default: 20 round trips and syncs, at least 2 s]")
    add("--etcd", type=Path, metavar="FILE", help=f"etcd's binary [default: fetch Debian's {common.REFERENCE}]")
    add("--without-etcd", action="store_true", help="measure only this store")
    options = parser.parse_args()
    round_trip_ms, sync_ms = options.round_trip_ms, options.sync_ms
    seconds = max(2, (round_trip_ms + sync_ms) / 50) if options.seconds is None else options.seconds
    if not (0 < round_trip_ms < inf and 0 < seconds < inf and 0 <= sync_ms < inf):
        parser.error("--round-trip-ms and --seconds must be positive, and --sync-ms must not be negative")
    binaries = [options.bin.resolve() / "paxos-etcd"]
    if not options.without_etcd:
        binaries.append((options.etcd or common.etcd_programs(common.REFERENCE) / "etcd").resolve())
    for binary in binaries:
        if not binary.is_file():
            raise Untried(f"{binary} is missing")
    with Processes() as processes, tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        experiment = Experiment(build_shaper(processes.folder), folder, options.voters, round_trip_ms, sync_ms, seconds)
        with multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool:
            return 0 if experiment.report(pool.map(experiment.run, binaries, chunksize=1)) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Untried as error:
        print(f"NOT TRIED: {error}")
        sys.exit(2)
    except (Failed, *FAILURES) as error:
        sys.exit(f"WRONG: {error}")
