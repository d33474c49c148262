#!/usr/bin/env python3
"""Loads three nodes of etcd, and then three of ours, like a Kubernetes of 5,000 nodes.

The clients are in large_cluster/, and README.md says what must hold. The exit status is 0 (right),
1 (wrong) or 2 (could not be tried). tests/launcher.py has further options.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import math
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import common
from common import PATIENCE, Untried, Wrong, expect
from launcher import Cluster, Processes, request
from with_etcd import start_cluster

SOURCE = Path(__file__).resolve().with_suffix("")
# The beginnings of the names of Debian's packages for Go, and for what etcd's client imports.
GO_PACKAGES = (
    *("golang-1.", "golang-etcd-", "golang-go.uber-", "golang-github-coreos-go-"),
    *("golang-github-gogo-protobuf", "golang-github-golang-protobuf"),
    *("golang-golang-x-net", "golang-golang-x-sys", "golang-golang-x-text"),
    *("golang-google-genproto", "golang-google-grpc", "golang-google-protobuf"),
)
FULL = {"Pods": 150_000, "Secrets": 10_000, "Nodes": 5000, "Leases": 500, "Page": 10_000, "NodeRate": 500}
QUIET_RATE = 100
# The part of the load that comes before the kill.
BEFORE_KILL = 0.4
FAILOVER_S = 5
LIMIT_S = 60
# A store must not get its latency by refusing the load: it takes at least this part of etcd's writes.
WRITES_MIN = 0.9
QUOTA = "paxos_memory_quota_bytes"
CHECKS = {
    "KeyWatches": "watches of one key",
    "Lists": "paged lists",
    "PrefixWatches": "watches of API servers",
    "StalledWatches": "stalled watches",
    "KeptLeases": "leases kept alive",
    "Expiry": "expiry of all events",
}
MIB = 1 << 20


@dataclass
class Result:
    rows: dict[str, str] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    p99_ms: float = 0
    writes: dict[str, int] = field(default_factory=dict)


def go(program: str, *words: object) -> subprocess.CompletedProcess[str]:
    """Runs `go` or `gofmt` in the folder of the clients."""

    def install(folder: Path) -> None:
        common.debian_unpack(folder, "sid", [f"golang-etcd-server-dev={common.REFERENCE}-*", "golang-go"], GO_PACKAGES)

    root = common.cached(f"go-client-{common.REFERENCE}", install)
    programs = next(root.glob("usr/lib/go-*/bin"))
    env = {"PATH": os.environ["PATH"], "HOME": str(root), "GOROOT": str(programs.parent), "CGO_ENABLED": "0"}
    env |= {"GOPATH": str(root / "usr/share/gocode"), "GO111MODULE": "off", "GOPROXY": "off", "GOTOOLCHAIN": "local"}
    common.setup(programs / "go", "telemetry", "off", env=env)
    command = [programs / program, *map(str, words)]
    return subprocess.run(command, cwd=SOURCE, env=env, capture_output=True, text=True, timeout=900 * PATIENCE)


def lint(j: common.Journey) -> str:
    for done in go("gofmt", "-d", "."), go("go", "vet"):
        if done.returncode or done.stdout:
            j.step("gofmt and go vet")
            print(done.stdout + done.stderr)
            raise Wrong("see above")
    return "gofmt and go vet pass"


@contextlib.contextmanager
def peak_memory(nodes: list[subprocess.Popen[bytes]]) -> Iterator[list[int]]:
    """The highest RssAnon of each node in bytes, sampled every 20 ms."""
    peaks, ended = [0] * len(nodes), threading.Event()

    def sample() -> None:
        while not ended.wait(0.02):
            for i, node in enumerate(nodes):
                with contextlib.suppress(OSError):
                    if node.returncode is None:
                        for kib in re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text()):
                            peaks[i] = max(peaks[i], int(kib) * 1024)

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield peaks
    finally:
        ended.set()
        sampler.join()


class Trial:
    """The load on one store. `settings` is shared, so the second store gets the rate of the first."""

    def __init__(self, j: common.Journey, name: str, processes: Processes, settings: dict[str, Any]) -> None:
        self.j, self.name, self.processes, self.settings = j, name, processes, settings
        self.result = Result()
        processes.pause_s = 0.05

    def on_etcd(self) -> Result:
        etcd = common.etcd_programs(common.REFERENCE) / "etcd"
        endpoints = start_cluster(self.processes, etcd, 3, [f"--quota-backend-bytes={8 << 30}"])
        self.run(endpoints, self.processes.children[-3:])
        return self.result

    def on_ours(self, flags: list[str]) -> Result:
        cluster = Cluster(self.processes, flags=flags).start()
        gauges = [re.search(rf"^{QUOTA}(?:{{.*}})? (\S+)$", n.ask("GET", "/metrics"), re.M) for n in cluster.members]
        quotas = [float(gauge[1]) if gauge else None for gauge in gauges]
        peaks, killed = self.run(cluster.endpoints, [node.process for node in cluster.members])
        self.result.rows["memory quota, MiB"] = ", ".join("none" if q is None else f"{q / MIB:.0f}" for q in quotas)
        for node, peak, quota in zip(cluster.members, peaks, quotas):
            if quota is None:
                self.result.problems.append(f"{node.name} has no gauge {QUOTA}")
            elif not 0 < peak <= quota:
                self.result.problems.append(f"{node.name} took {peak / MIB:.0f} MiB of a quota of {quota / MIB:.0f}")
        cluster.members[killed].process = None
        try:
            cluster.close()
        except Wrong as error:
            self.result.problems.append(str(error))
        return self.result

    def start(self, command: str) -> subprocess.Popen[bytes]:
        words = self.j.folder / "clients", command, json.dumps(self.settings)
        return self.processes.start(command, *words, env={"GOMEMLIMIT": "4GiB"})

    def answer(self, command: str, child: subprocess.Popen[bytes]) -> Any:
        code = self.j.finish(child, self.settings["Duration"] + 6 * LIMIT_S)
        last = self.processes.output(command).strip().rpartition("\n")[2]
        expect(code == 0, f"`{command}` failed: {last:.300}")
        return json.loads(last)

    def run(self, endpoints: list[str], nodes: list[subprocess.Popen[bytes]]) -> tuple[list[int], int]:
        """Returns the peak memory of each node, and the index of the one that was killed."""

        def leaders() -> list[int]:
            answers = [request(endpoint, "POST", "/v3/maintenance/status", {})[1] for endpoint in endpoints]
            return [i for i, it in enumerate(answers) if "leader" in it and it["leader"] == it["header"]["member_id"]]

        settings, rows = self.settings, self.result.rows
        settings["Endpoints"] = endpoints
        with peak_memory(nodes) as peaks:
            self.j.step(f"{self.name}: fill")
            rows["fill, s"] = f"{self.answer('fill', self.start('fill')):.1f}"
            if not settings["EventRate"]:
                self.j.step(f"{self.name}: measure the rate of events")
                settings["EventRate"] = int(self.answer("measure", self.start("measure")) / 2)
                expect(settings["EventRate"], "hardly any event was written")
            self.j.step(f"{self.name}: connect {settings['Nodes']} watchers")
            load = self.start("load")
            self.processes.until(
                "the load starts", lambda: "started" in self.processes.output("load"), 2 * LIMIT_S, [load, *nodes]
            )
            # In a process of its own, the quiet client doesn't wait for the other clients' garbage collection.
            quiet = self.start("quiet")
            self.j.step(f"{self.name}: load with {settings['EventRate']} events a second")
            time.sleep(settings["Duration"] * BEFORE_KILL)
            leader = self.processes.until("a node leads", leaders, alive=nodes)[0]
            killed_at = time.time()
            self.processes.stop(nodes[leader], signal.SIGKILL)
            self.j.step(f"{self.name}: load without the leader, node {leader}")
            requests = self.answer("quiet", quiet)
            self.j.step(f"{self.name}: wait for watches and expiry")
            report = self.answer("load", load)
        self.check_quiet(requests, killed_at)
        self.check_load(report)
        self.result.problems += [f"node {i} has ended" for i, node in enumerate(nodes) if i != leader and node.poll()]
        rows["peak RssAnon, MiB"] = ", ".join(f"{peak / MIB:.0f}" for peak in peaks)
        return peaks, leader

    def check_quiet(self, requests: list[dict[str, Any]], killed_at: float) -> None:
        def in_failover(asked: dict[str, Any]) -> bool:
            return bool(killed_at <= asked["Due"] + asked["Latency"] and asked["Due"] <= killed_at + FAILOVER_S)

        result, rows = self.result, self.result.rows
        outside = [asked for asked in requests if not in_failover(asked)]
        expect(any(asked["Due"] > killed_at for asked in outside), "the load ended before the failover did")
        latencies = sorted(1000 * asked["Latency"] for asked in outside)
        p50, result.p99_ms, highest = (latencies[math.ceil(part * len(latencies)) - 1] for part in (0.5, 0.99, 1))
        rows["quiet: p50, p99, max, ms"] = f"{p50:.1f}, {result.p99_ms:.1f}, {highest:.1f}"
        errors = [asked for asked in outside if asked["Error"]]
        rows["quiet: errors"] = f"{len(errors)} of {len(outside)}"
        if errors:
            first = f"{errors[0]['Due'] - killed_at:+.1f} s from the kill: {errors[0]['Error']}"
            result.problems.append(f"the quiet client got {len(errors)} errors outside the failover, one at {first}")
        inside = [asked for asked in requests if in_failover(asked)]
        rows["quiet: errors in the failover"] = f"{sum(bool(asked['Error']) for asked in inside)} of {len(inside)}"
        puts = [asked for asked in requests if asked["IsPut"] and asked["Due"] > killed_at and not asked["Error"]]
        next_put = min((put["Due"] + put["Latency"] for put in puts), default=math.inf)
        rows["quiet: kill to next put, s"] = f"{next_put - killed_at:.2f}"

    def check_load(self, report: dict[str, Any]) -> None:
        result = self.result
        for kind, what in {"NodeUpdates": "updates of nodes", "Events": "events written", **CHECKS}.items():
            good, bad = report[kind]["Good"], report[kind]["Bad"]
            result.rows[what] = f"{good} of {good + bad}"
            if kind not in CHECKS:
                result.writes[what] = good
            elif bad:
                result.problems.append(f"{what}: {bad} failed: {report[kind]['FirstProblem']}")
        result.rows["stalled watches told of compaction"] = str(report["StalledCompacted"])
        result.rows["longest list, s"] = f"{max(report['ListSeconds']):.1f}"


def print_table(results: dict[str, Result]) -> None:
    print(f"\n{'':36}" + "".join(f"{name:>26}" for name in results))
    for row in dict.fromkeys(row for result in results.values() for row in result.rows):
        print(f"{row:36}" + "".join(f"{result.rows.get(row, '-'):>26}" for result in results.values()))
    print(f"\nThe failover is the {FAILOVER_S} s after the kill. Requests that overlap it are not in the latencies.")
    for name, result in results.items():
        for problem in result.problems:
            print(f"{name}: {problem}")


def compare(ours: Result, etcd: Result) -> None:
    if ours.p99_ms > etcd.p99_ms:
        ours.problems.append(f"the quiet client's p99 is {ours.p99_ms:.1f} ms, and {etcd.p99_ms:.1f} ms on etcd")
    for what, count in ours.writes.items():
        if count < WRITES_MIN * etcd.writes[what]:
            ours.problems.append(f"{what}: {count}, and {etcd.writes[what]} on etcd")


def travel(j: common.Journey, args: argparse.Namespace) -> str:
    if (built := go("go", "build", "-o", j.folder / "clients")).returncode:
        raise Untried(f"the clients don't compile: {built.stderr[-1500:]}")
    seconds = args.seconds or (16 if args.short else 35)
    settings: dict[str, Any] = {name: count // 10 if args.short else count for name, count in FULL.items()}
    settings |= {"EventRate": args.rate, "QuietRate": QUIET_RATE, "Limit": LIMIT_S * PATIENCE}
    settings |= {"Duration": seconds, "Relist": seconds * BEFORE_KILL + FAILOVER_S}
    results: dict[str, Result] = {}
    try:
        if args.only != "ours":
            try:
                with Processes() as processes:
                    results["etcd"] = Trial(j, "etcd", processes, settings).on_etcd()
            except Exception as error:
                raise Untried(f"{j.doing}: {error}") from None
        if args.only != "etcd":
            flags = [f"--memory-max-mib={args.memory_max_mib}"] if args.memory_max_mib else []
            j.step("ours: start")
            with Processes() as processes:
                results["ours"] = Trial(j, "ours", processes, settings).on_ours(flags)
        if not args.only:
            compare(results["ours"], results["etcd"])
    finally:
        if results:
            print_table(results)
    j.doing = args.only or "ours"
    problems = results[j.doing].problems
    expect(not problems, "; ".join(problems))
    compared = f"on {args.only} alone" if args.only else "beside etcd"
    return f"{settings['Nodes']} nodes and {settings['EventRate']} events a second {compared}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--short", action="store_true", help="a tenth of the objects, watchers and updates")
    parser.add_argument("--seconds", type=int, help="the length of the load (default: 35, or 16 with --short)")
    parser.add_argument("--only", choices=("etcd", "ours"), help="load one store, and compare nothing")
    parser.add_argument("--rate", type=int, help="events a second (default: half of what etcd sustains)")
    parser.add_argument("--memory-max-mib", type=int, help="the memory quota of our nodes (default: their own)")
    parser.add_argument("--lint", action="store_true", help="only run gofmt and go vet on the clients")
    args = parser.parse_args()
    if args.seconds is not None and args.seconds < 12:
        parser.error("--seconds must be at least 12, to outlast the failover")
    if any(number is not None and number < 1 for number in (args.rate, args.memory_max_mib)):
        parser.error("--rate and --memory-max-mib must be positive")
    if args.only == "ours" and not args.rate:
        parser.error("--only ours needs --rate")
    # `common.main` would take them for endpoints.
    del sys.argv[1:]
    common.main("large cluster", lint if args.lint else lambda j: travel(j, args), own_cluster=True)


if __name__ == "__main__":
    main()
