#!/usr/bin/env python3
"""Runs real nodes on slow links and slow disks, and prints one line of figures for each scenario.

The exit status is 1 if a scenario fails, and otherwise 2 if one could not be tried.
"""

from __future__ import annotations

import argparse
import asyncio
import multiprocessing
import shutil
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))

from client import Failed
from cluster import Cluster, Setup
from hosts import Hosts, build_shaper
from launcher import FAILURES, Processes, Untried
from scenarios import SCENARIOS, Report, Scenario

SCENARIO_SECONDS_MAX = 180
PROGRAMS = ["paxos-etcd", "node", "etcd", "embedded"]
# An embedded machine has no watches, no leases, and none of etcd's other calls.
OF_THE_STORE = {"watches", "lease-renewals", "lease-outage", "far-client", "handover", "alarms"}
OF_THE_STORE |= {"lagging-member", "burst", "short-deadlines", "abandoned-member-add", "promotion-under-load"}
OF_THE_STORE |= {"stalled-sessions", "faults-at-expiry", "absences-in-turn"}
# These start a member by etcd's flags, and ask our HTTP API.
OF_PAXOS_ETCD = {"promotion-under-load"}


@dataclass
class Runner:
    setup: Setup
    shaper: Path
    on_disk: str
    in_memory: str
    logs: Path | None

    async def play(self, scenario: Scenario, hosts: Hosts, report: Report) -> None:
        cluster = Cluster(hosts, self.setup, scenario.timeouts)
        await cluster.bootstrap()
        try:
            await asyncio.wait_for(scenario.body(cluster, report), SCENARIO_SECONDS_MAX)
        finally:
            cluster.expect_alive()

    def run(self, name: str) -> str:
        """Runs a scenario, which needs a process of its own, and returns the verdict."""
        scenario, report, start = SCENARIOS[name], Report(), time.monotonic()
        tempfile.tempdir = self.on_disk if scenario.on_disk else self.in_memory
        with Processes() as processes:
            try:
                asyncio.run(self.play(scenario, Hosts(processes, self.shaper, len(self.setup.binaries)), report))
                verdict = "RIGHT" if report.passed else "WRONG"
            except (Untried, Failed, asyncio.TimeoutError, *FAILURES) as error:
                report.check(False, " ".join(str(error).split()) or "timed out")
                verdict = "NOT TRIED" if isinstance(error, Untried) else "WRONG"
            if self.logs:
                self.logs.mkdir(parents=True, exist_ok=True)
                for log in processes.folder.glob("node*.log"):
                    shutil.copy(log, self.logs / f"{name}-{log.name}")
        print(f"{verdict} {name} ({time.monotonic() - start:.0f} s): {'; '.join(report.figures)}", flush=True)
        return verdict


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("bin", nargs="?", type=Path, metavar="BINDIR", help="the directory of the binaries")
    add("names", nargs="*", metavar="NAME", help="the scenarios to run [default: all]")
    add("--list", action="store_true", help="describe the scenarios")
    add("--voters", type=int, choices=[3, 5], default=3)
    add("--transport", choices=["tcp", "tls", "udp"], default="tcp")
    add("--program", choices=PROGRAMS, help="[default: paxos-etcd; node for UDP]")
    add("--member", nargs=2, action="append", default=[], metavar=("N", "DIR"), help="run member N from DIR")
    add("--jobs", type=int, default=1, metavar="N", help="scenarios that run at once")
    add("--logs", type=Path, metavar="DIR", help="keep the nodes' logs here")
    arguments = parser.parse_intermixed_args()
    needs_node = arguments.transport == "udp"
    arguments.program = arguments.program or ("node" if needs_node else "paxos-etcd")
    if not arguments.bin and not arguments.list:
        parser.error("BINDIR is required")
    if unknown := set(arguments.names) - set(SCENARIOS):
        parser.error(f"no such scenario: {', '.join(unknown)}; see --list")
    if arguments.program == "embedded":
        if arguments.transport != "tcp" or OF_THE_STORE & set(arguments.names):
            parser.error("the embedded machine runs over TCP, and serves only puts and reads")
        arguments.names = arguments.names or [name for name in SCENARIOS if name not in OF_THE_STORE]
    elif arguments.program != "paxos-etcd":
        if named := OF_PAXOS_ETCD & set(arguments.names):
            parser.error(f"{', '.join(named)} needs the program paxos-etcd")
        arguments.names = arguments.names or [name for name in SCENARIOS if name not in OF_PAXOS_ETCD]
    if arguments.transport == "tls" if arguments.program == "node" else needs_node:
        parser.error("UDP needs the program node, and TLS needs one of the others")
    if set(dict(arguments.member)) - set(map(str, range(arguments.voters))):
        parser.error(f"members are numbered from 0 to {arguments.voters - 1}")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if arguments.list:
        for name, scenario in SCENARIOS.items():
            print(f"{name:22}{scenario.body.__doc__}")
        return 0
    folders = [dict(arguments.member).get(str(node), arguments.bin) for node in range(arguments.voters)]
    setup = Setup([Path(it).resolve() / arguments.program for it in folders], arguments.transport)
    for binary in setup.binaries:
        if not binary.exists():
            raise Untried(f"{binary} is missing")
    with Processes() as processes, tempfile.TemporaryDirectory(dir="/dev/shm") as in_memory:
        runner = Runner(setup, build_shaper(processes.folder), str(processes.folder), in_memory, arguments.logs)
        with multiprocessing.get_context("spawn").Pool(arguments.jobs, maxtasksperchild=1) as pool:
            verdicts = pool.map(runner.run, arguments.names or SCENARIOS, chunksize=1)
    return 1 if "WRONG" in verdicts else 2 if "NOT TRIED" in verdicts else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Untried as error:
        print(f"NOT TRIED: {error}")
        sys.exit(2)
