#!/usr/bin/env python3
"""Runs nodes for Arm Linux under qemu: three together, and then in a cluster with x86-64.

Each step writes through every node, and then reads all earlier writes through every node. qemu
emulates neither Arm's weaker memory ordering nor its kernel. It does report other page sizes to the
program, and aligns its mappings to them.
"""

from __future__ import annotations

import argparse
import struct
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from launcher import ROOT, Cluster, Node, Processes, expect, same

QEMU = ["qemu-aarch64", "-cpu", "cortex-a72", "-L", "/usr/aarch64-linux-gnu"]
# One for each node.
KERNEL_PAGES = [4 << 10, 16 << 10, 64 << 10]
# Within a page of LMDB, just above one, and above a datagram.
VALUE_BYTES = [10, 4100, 20_000]
# Emulated nodes are slow.
TIMERS = {"resend_ms": 500, "election_timeout_ms": [3000, 6000]}


class Run:
    def __init__(self, processes: Processes, arm: Path, x86: Path, transport: str) -> None:
        options = {"transport": transport, "snapshot_every": 8, "tail": 2, "store_max_mib": 256}
        self.cluster = Cluster(processes, 3, {**options, **TIMERS}, x86)
        self.arm, self.x86, self.processes = arm, x86, processes
        self.written: dict[str, str] = {}
        self.preload = processes.folder / "whole_maps.so"
        source = ROOT / "tests/ports/whole_maps.c"
        processes.run("aarch64-linux-gnu-gcc", "-shared", "-fPIC", "-o", self.preload, source)

    def start(self, node: Node, on_arm: bool) -> None:
        pages = ["-p", KERNEL_PAGES[node.number], "-E", f"LD_PRELOAD={self.preload}"] if node.number else []
        node.program = [*QEMU, *pages, self.arm / "node"] if on_arm else [self.x86 / "node"]
        node.start()

    def start_all(self, *on_arm: bool) -> None:
        """Kills all nodes first, so that the data can come only from their disks."""
        for node in self.cluster.members:
            if node.process:
                node.kill()
        for node in self.cluster.members:
            self.start(node, on_arm[node.number])

    def step(self, what: str) -> None:
        running = [node for node in self.cluster.members if node.process]
        for node in running:
            node.ready()
            for size in VALUE_BYTES:
                key = f"key{len(self.written)}"
                self.written[key] = f"{key} é".ljust(size, "x")
                node.done("PUT", f"/kvstore/{key}", {"val": self.written[key]})
        for node in running:
            for key, value in self.written.items():
                same(node.done("GET", f"/kvstore/{key}")["val"], value, f"{key} at {node.name}")
        print(f"ok: {what} ({len(self.written)} keys)", flush=True)

    def catch_up(self, node: Node, on_arm: bool, what: str) -> None:
        """Keeps a node down until the others have dropped the log entries that it lacks."""
        node.stop()
        leader = self.cluster.leader()
        slot = leader.status()["decided"] + 16
        self.step(f"{node.name} is down")
        while leader.status()["snapshot"] < slot:
            leader.done("PUT", "/kvstore/filler", {"val": "x"})
        self.start(node, on_arm)
        self.step(what)

    def only_arm(self) -> None:
        self.start_all(True, True, True)
        self.step("three Arm nodes")
        kv = [*QEMU, self.arm / "kv", "--endpoint", f"http://{self.cluster.endpoints[0]}", "--timeout-ms", "30s"]
        same(self.processes.run(*kv, "get", "--raw", "key0").strip(), self.written["key0"], "kv on Arm")
        self.start_all(True, True, True)
        self.step("all were killed, and started again")
        self.start_all(False, False, False)
        self.step("x86 opens the data directories of Arm")

    def mixed(self) -> None:
        x86, _, arm = self.cluster.members
        self.start_all(False, False, True)
        self.step("one Arm node and two of x86")
        self.catch_up(arm, True, "Arm catches up from x86")
        self.cluster.make_leader(arm)
        self.catch_up(x86, False, "x86 catches up after Arm became the leader")
        self.start_all(True, True, False)
        self.step("each data directory is opened by the other architecture")

    def close(self) -> None:
        self.cluster.close()
        for node in self.cluster.members:
            store = (self.processes.folder / node.data / "data.mdb").read_bytes()
            same(struct.unpack_from("<I", store, 40)[0], 4096, f"the page size in the store of {node.name}")
            same((self.processes.folder / node.data / "lock.mdb").stat().st_size, 8192, "the size of the reader table")
            expect("damaged" not in self.processes.output(node.name), f"{node.name} found its store damaged")


def with_defaults(arm: Path) -> None:
    """qemu cannot map a store of the default size, so the nodes must lower it."""
    with Processes() as processes:
        cluster = Cluster(processes, 3, {}, arm)
        for node in cluster.members:
            node.program[:0] = QEMU
        cluster.start()
        kv = [*QEMU, arm / "kv", "--endpoint", f"http://{cluster.endpoints[0]}"]
        expect("held" in processes.run(*kv, "lock", "name", "--", "echo", "held"), "`kv lock` has not run its command")
        print("ok: three Arm nodes with default options", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("arm", type=Path, help="the directory with `node` and `kv` for Arm")
    parser.add_argument("x86", type=Path, help="the directory with `node` for x86-64")
    given = parser.parse_args()
    with_defaults(given.arm.resolve())
    for story, transport in [(Run.only_arm, "udp"), (Run.mixed, "tcp")]:
        with Processes() as processes:
            run = Run(processes, given.arm.resolve(), given.x86.resolve(), transport)
            story(run)
            run.close()


if __name__ == "__main__":
    main()
