#!/usr/bin/env python3
"""Cuts the power of all nodes again and again, during checkpoints, growth, wrap-around and recovery.

power_cuts.c logs the writes and syncs of each node, and kills it or fails one of them. The files are
then replaced by what a disk could hold: all that was synced, and any sectors of the rest. A bare
majority starts first. No node may call its store damaged, and no answered write may be lost.
"""

from __future__ import annotations

import argparse
import contextlib
import errno
import itertools
import mmap
import random
import signal
import struct
import sys
import threading
import time
from collections import Counter, defaultdict
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from launcher import FAILURES, Cluster, Node, Processes, Wrong, expect

POINTS = ["never", "journal write", "journal sync", "data write", "data sync", "meta write", "growth", "wrap"]
# The most calls of a kind that pass before the fault.
CALLS = {"journal write": 80, "journal sync": 80, "data write": 60, "growth": 1700, "wrap": 2}
SECTOR = 512


class Lost(Exception):
    """A power cut has cost an answered write, or a store."""


class Medium:
    """What the disk holds of one file, and the writes since its last sync."""

    def __init__(self, path: Path) -> None:
        self.path, self.bytes = path, bytearray(path.read_bytes())
        self.pending: list[tuple[int, bytes | None]] = []

    def flush(self, chance: float, draw: random.Random) -> None:
        """Each pending sector reaches the disk with this chance."""
        for at, data in self.pending:
            if data is None:
                del self.bytes[at:]
            elif chance:
                self.bytes.extend(bytes(max(0, at + len(data) - len(self.bytes))))
                step = SECTOR if chance < 1 else len(data) or 1
                for part in range(0, len(data), step):
                    if draw.random() < chance:
                        self.bytes[at + part : at + min(len(data), part + step)] = data[part : part + step]
        self.pending = []


class Host:
    def __init__(self, node: Node, draw: random.Random, env: dict[str, str]) -> None:
        self.node, self.draw, folder = node, draw, node.processes.folder
        node.processes.run(node.program[0], "init", *node.arguments)
        self.media = [Medium(folder / node.data / name) for name in ("journal", "data.mdb")]
        self.log, plan = folder / f"{node.name}.io", folder / f"{node.name}.plan"
        plan.write_bytes(bytes(24))
        with plan.open("r+b") as file:
            self.plan = mmap.mmap(file.fileno(), 24)
        node.env = {**env, "SHIM_LOG": str(self.log), "SHIM_PLAN": str(plan)}

    def arm(self, point: str = "never", count: int = 0, error: int = 0) -> None:
        slow_us, repeat = self.draw.choice([0, 20_000, 150_000]), self.draw.choice([1, 1, 3])
        self.plan[:] = struct.pack("6i", POINTS.index(point), count, error, slow_us, 0, repeat)

    def has_fired(self, seconds: float) -> bool:
        with contextlib.suppress(Wrong):
            self.node.processes.until("the fault", lambda: self.plan[16], seconds)
        return bool(self.plan[16])

    def runs(self) -> bool:
        return self.node.process is not None and self.node.process.poll() is None

    def end(self, loses_power: bool) -> None:
        """Kills the node, and reads what it has done. The page cache stays unless it loses power."""
        self.node.processes.stop(self.node.process, signal.SIGKILL)
        self.log.touch()
        with self.log.open("rb") as log:
            while len(head := log.read(32)) == 32:
                kind, file, at, length = struct.unpack("4q", head)
                if len(data := log.read(length)) < length:
                    break
                if kind in b"WT":
                    self.media[file].pending.append((at, data if kind == ord("W") else None))
                else:
                    self.media[file].flush(1 if kind == ord("S") else self.draw.choice([0, 0.5, 1]), self.draw)
        self.log.unlink()
        for medium in self.media if loses_power else []:
            medium.flush(self.draw.choice([0, 0.1, 0.5, 0.95, 1]), self.draw)
            medium.path.write_bytes(medium.bytes)

    def require_sound(self) -> None:
        for line in self.node.processes.output(self.node.name).splitlines():
            if "is damaged" in line or "unreadable sector" in line:
                raise Lost(f"{self.node.name} says: {line}")


class Clients:
    """Each key may have the value that was answered last, or one whose outcome is unknown."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes, self.numbers, self.going = nodes, itertools.count(), threading.Event()
        self.answered: dict[str, str] = {}
        self.unknown: defaultdict[str, set[str]] = defaultdict(set)
        self.revisions = [0]

    @staticmethod
    def value(tag: str) -> str:
        return f"{tag};" * (1 + int(tag.partition(":")[2]) // (len(tag) + 1))

    def write(self, client: int, sizes: list[int]) -> None:
        while self.going.is_set():
            key, tag = f"k/{client}/{random.randrange(6)}", f"{next(self.numbers)}:{random.choice(sizes)}"
            node, put = random.choice(self.nodes), {"put": {"key": key, "val": self.value(tag)}}
            try:
                self.revisions.append(node.ask("POST", "/txn?timeout_ms=1500", {"success": [put]})["revision"])
                self.answered[key] = tag
            except FAILURES:
                self.unknown[key].add(tag)
                time.sleep(0.05)

    def check(self, node: Node) -> None:
        answer = node.done("GET", "/range?prefix=k/")
        if answer["revision"] < max(self.revisions):
            raise Lost(f"the revision is {answer['revision']}, and {max(self.revisions)} was answered")
        values = {record["key"]: record["val"] for record in answer["records"]}
        for key, answered in self.answered.items():
            tag = values.get(key, "").partition(";")[0]
            if tag not in {answered, *self.unknown[key]} or values[key] != self.value(tag):
                raise Lost(f"{key} has {tag!r}, and {answered!r} was answered")


def bring_up(hosts: list[Host], clients: Clients) -> None:
    for host in hosts:
        if not host.runs():
            host.arm()
            host.node.start()
    try:
        alive = [host.node.process for host in hosts]
        for node in (host.node for host in hosts):
            node.processes.until("it is ready", lambda node=node: [node.ask("GET", "/readyz")], 60, alive)
            clients.check(node)
    finally:
        for host in hosts:
            host.require_sound()


def cut(hosts: list[Host], clients: Clients, draw: random.Random, seen: Counter[str]) -> None:
    """One fault under load, and then a power cut of all."""
    is_first, error, victim = not seen, draw.choice([0, 0, errno.EIO, errno.ENOSPC]), draw.choice(hosts)
    point = "growth" if is_first else draw.choice([point for point in POINTS[1:] if point != "growth"])
    victim.arm(point, draw.randint(1, CALLS.get(point, 3)), error)
    sizes = [400_000] if is_first else draw.choice([[30, 500], [30, 500], [30, 5000, 70_000], [30, 30, 900_000]])
    threads = [threading.Thread(target=clients.write, args=(client, sizes), daemon=True) for client in range(4)]
    # The node that was left out catches up under load.
    for host in hosts:
        if not host.runs():
            host.node.start()
    clients.going.set()
    for thread in threads:
        thread.start()
    seen[f"{errno.errorcode.get(error, 'kill')} at {point}"] += victim.has_fired(2.5)
    if error or draw.random() < 0.3:
        # The load goes on for a while, with a page cache that the disk may lack.
        time.sleep(0.3)
        if not victim.runs():
            victim.end(loses_power=False)
            victim.arm()
            victim.node.start()
        time.sleep(draw.uniform(0.1, 0.8))
    for host in hosts:
        host.node.process.kill()
    clients.going.clear()
    for thread in threads:
        thread.join()
    for host in hosts:
        host.end(loses_power=True)
    if draw.random() < 0.3:
        victim.arm(draw.choice(["wrap", "journal sync", "data write", "data sync"]), 1)
        victim.node.start()
        seen["cuts during recovery"] += victim.has_fired(2)
        victim.end(loses_power=True)
    seen["power cuts"] += 1


def run(arguments: argparse.Namespace, processes: Processes) -> None:
    draw, seen, shim = random.Random(arguments.seed), Counter[str](), processes.folder / "shim.so"
    processes.run("cc", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", shim, Path(__file__).with_suffix(".c"))
    options = {"store_max_mib": 1024, "snapshot_every": draw.choice([8, 64, 256]), "tail": draw.choice([0, 4, 1024])}
    cluster = Cluster(processes, 3, options, flags=["--no-repair", *["--small-journal"] * arguments.small_journal])
    env = {"LD_PRELOAD": str(shim), **({"SHIM_WITHOUT_SYNC": "1"} if arguments.without_sync else {})}
    hosts, clients = [Host(node, draw, env) for node in cluster.members], Clients(cluster.members)
    bring_up(hosts, clients)
    cluster.members[0].done("PUT", "/config", {"history_mib": 4})
    end = time.monotonic() + arguments.seconds
    while time.monotonic() < end:
        cut(hosts, clients, draw, seen)
        bring_up(draw.sample(hosts, 2), clients)
    bring_up(hosts, clients)
    expect(len(clients.revisions) > seen["power cuts"], "hardly any write was answered")
    print(f"none of {len(clients.revisions) - 1} answered writes is lost: {dict(+seen)}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--small-journal", action="store_true", help="wrap around and checkpoint every few commits")
    parser.add_argument("--without-sync", action="store_true", help="drop the journal's syncs: the run must notice")
    arguments = parser.parse_args()
    with Processes() as processes:
        try:
            run(arguments, processes)
        except Lost as loss:
            print(f"seed {arguments.seed}: {loss}")
            return int(not arguments.without_sync)
    return int(arguments.without_sync)


if __name__ == "__main__":
    sys.exit(main())
