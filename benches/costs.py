#!/usr/bin/env python3
"""Counts what a put and a read cost three nodes, and compares that with `costs.json`.

The nodes run under callgrind. One client sends etcd's Put and linearizable Range to the leader, one
after the other. A count is for one request, summed over the nodes. It leaves out the kernel's work,
and what only some requests cause, such as a snapshot.

The exit status is 0 if all counts are as recorded, 1 if one is not, and 2 if nothing was counted.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import platform
import re
import shutil
import socket
import struct
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from launcher import FAILURES, PROGRAMS, Cluster, Node, Processes, Untried, expect

RECORD = Path(__file__).with_suffix(".json")
NAMES = ("allocations", "system calls", "I/O calls", "instructions")
# By how much each may differ from the record, up or down. This leaves room for four busy
# processes beside the nodes, on two CPUs. The scheduler decides how often threads wake each other,
# which varies the system calls most. So those for sockets and disks are also counted alone.
TOLERANCES = {"put": (0.15, 0.50, 0.10, 0.25), "read": (0.08, 0.25, 0.08, 0.12)}
# Rounds are short, so that many of them miss the background tasks that run every few seconds.
ROUNDS, REQUESTS, IDLE_S = 12, 16, 0.3
# Longer than the leader holds back a heartbeat for the next proposal, so that it never does.
PAUSE_S = 0.003
# Timers are slow to keep heartbeats rare. Valgrind has too few addresses for the default store.
OPTIONS = {"resend_ms": 2000, "election_timeout_ms": [6000, 8000], "store_max_mib": 1024}
CALLGRIND = ["valgrind", "--tool=callgrind", "--collect-systime=yes", "--compress-strings=no"]
ALLOCATOR = re.compile(r"_rjem_(malloc|calloc|realloc|mallocx|rallocx)")
IO = re.compile(r"\w*(recv|send|readv|writev|pwrite|sync)\w*([@'].*)?")
VALUE = b"v" * 100

Counts = dict[str, float]

DATA, HEADERS, RST_STREAM, SETTINGS, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4


def frame(kind: int, flags: int, stream: int, body: bytes = b"") -> bytes:
    return len(body).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + body


def field(number: int, value: bytes) -> bytes:
    """A field of protobuf, of less than 128 bytes."""
    return bytes([number << 3 | 2, len(value)]) + value


class Client:
    """One gRPC connection. It has no flow control: a run sends less than the node's window."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.stream = self.socket.makefile("rb"), -1
        window = frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0) + window)

    def call(self, method: str, message: bytes) -> bytes:
        self.stream += 2
        # HPACK: POST, http, and then :path, :authority and content-type. As with other clients, only
        # the first call spells these out.
        head = b"\x83\x86\xc0\xbf\xbe"
        if self.stream == 1:
            texts = {0x44: f"/etcdserverpb.KV/{method}", 0x41: "localhost", 0x5F: "application/grpc"}
            head = head[:2] + b"".join(bytes([name, len(text)]) + text.encode() for name, text in texts.items())
        body = struct.pack(">BI", 0, len(message)) + message
        self.socket.sendall(frame(HEADERS, END_HEADERS, self.stream, head) + frame(DATA, END_STREAM, self.stream, body))
        answer = b""
        while True:
            head = self.input.read(9)
            expect(len(head) == 9 and head[3] not in (RST_STREAM, GOAWAY), f"the node has broken off a {method}")
            kind, flags, body = head[3], head[4], self.input.read(int.from_bytes(head[:3], "big"))
            if kind == DATA:
                answer += body
            elif kind == SETTINGS and not flags & ACK:
                self.socket.sendall(frame(SETTINGS, ACK, 0))
            elif kind == HEADERS and flags & END_STREAM:
                # A call that fails has a status and no message.
                expect(answer, f"a {method} has failed")
                return answer


def parse(dump: str) -> Counts:
    """Sums a dump of callgrind, whose lines of costs have: position, instructions, system calls."""
    counts = dict.fromkeys(NAMES, 0.0)
    function = callee = ""
    lines = iter(dump.splitlines())
    for line in lines:
        key, _, value = line.partition("=")
        if key == "fn":
            function = value
        elif key == "cfn":
            callee = value
        elif key == "calls":
            if ALLOCATOR.fullmatch(callee):
                counts["allocations"] += int(value.split()[0])
            # This line repeats the costs of the callee.
            next(lines)
        elif re.match(r"[\d+*-]", line):
            _, instructions, calls, *_ = *line.split(), "0", "0"
            counts["instructions"] += int(instructions)
            # Only under valgrind does it take a system call to read the clock.
            if "clock_gettime" not in function:
                counts["system calls"] += int(calls)
            if calls != "0" and IO.fullmatch(function):
                counts["I/O calls"] += int(calls)
    return counts


def is_asleep(node: Node) -> bool:
    # A thread may end while it is read.
    with contextlib.suppress(OSError):
        threads = Path(f"/proc/{node.process.pid}/task").glob("*/stat")
        return all(stat.read_text().rpartition(")")[2].split()[0] == "S" for stat in threads)
    return False


class Meter:
    """Three nodes under callgrind."""

    def __init__(self, processes: Processes, programs: Path) -> None:
        self.processes, self.pipes = processes, f"--vgdb-prefix={processes.folder}/vgdb"
        self.cluster = Cluster(processes, options=OPTIONS, programs=programs)
        self.nodes = self.cluster.members
        for node in self.nodes:
            node.program[:0] = [*CALLGRIND, self.pipes]
        self.cluster.start()

    def settle(self) -> None:
        """Waits until the nodes have done all. A late follower would handle two messages at once."""
        time.sleep(PAUSE_S)
        # Twice, since a node may wake one that was just seen asleep.
        self.processes.until("the nodes are idle", lambda: all(map(is_asleep, self.nodes * 2)))

    def dump(self, node: Node) -> Path:
        """Returns a file with the counts of the node since its last dump."""
        pid = node.process.pid
        # Without ptrace, which not every machine permits. The node's timers make valgrind look.
        self.processes.run("vgdb", self.pipes, f"--pid={pid}", "--max-invoke-ms=0", "dump")
        return max(self.processes.folder.glob(f"callgrind.out.{pid}.*"), key=lambda path: int(path.suffix[1:]))

    def rounds(self, work: Callable[[], None]) -> list[list[tuple[Counts, float]]]:
        """Repeats `work`. Returns, for each node, the counts and the seconds of each round."""
        with ThreadPoolExecutor(len(self.nodes)) as pool:
            dumps = [list(pool.map(self.dump, self.nodes))]
            for _ in range(ROUNDS):
                work()
                dumps.append(list(pool.map(self.dump, self.nodes)))
        return [
            [(parse(new.read_text()), new.stat().st_mtime - old.stat().st_mtime) for old, new in zip(own, own[1:])]
            for own in zip(*dumps)
        ]

    def cost(self, request: Callable[[bytes], None], idle: list[Counts]) -> Counts:
        """What one request costs. `idle` has what each node does in a second without requests."""

        def work() -> None:
            for number in range(REQUESTS):
                request(b"key/%03d" % number)
                self.settle()

        total = dict.fromkeys(NAMES, 0.0)
        for rounds, rate in zip(self.rounds(work), idle):
            for name in total:
                # Timers fire more often in a round on a slow machine, so their share is taken off.
                total[name] += quartile([counts[name] - rate[name] * seconds for counts, seconds in rounds])
        return {name: round(count / REQUESTS, 1) for name, count in total.items()}


def quartile(values: list[float]) -> float:
    """The lower quartile, since a background task can only add to a round."""
    return sorted(values)[len(values) // 4]


def measure(programs: Path) -> dict[str, Counts]:
    if not shutil.which("valgrind"):
        raise Untried("valgrind is missing")
    # A node starts as many threads as it has CPUs.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    with Processes() as processes:
        processes.pause_s = 0.002
        meter = Meter(processes, programs)
        leader = meter.cluster.leader()
        writer, reader = Client(leader.http), Client(leader.http)

        def put(key: bytes) -> None:
            writer.call("Put", field(1, key) + field(2, VALUE))

        def read(key: bytes) -> None:
            expect(field(5, VALUE) in reader.call("Range", field(1, key)), "a read lacks the value that was put")

        # The first requests open a session, and start what only a used node runs.
        put(b"first")
        read(b"first")
        idle = [
            {name: quartile([counts[name] / seconds for counts, seconds in rounds]) for name in NAMES}
            for rounds in meter.rounds(lambda: time.sleep(IDLE_S))
        ]
        # On a slow machine, the node has closed the idle connections by now.
        writer = Client(leader.http)
        costs = {"put": meter.cost(put, idle)}
        reader = Client(leader.http)
        costs["read"] = meter.cost(read, idle)
        expect(meter.cluster.leader() is leader, "the leader has changed")
    expect(all(min(counts.values()) > 0 for counts in costs.values()), f"callgrind has missed something: {costs}")
    return costs


def build_of(node: Path) -> str:
    compiler = re.search(rb"rustc version [ -~]+", node.read_bytes())
    return f"{compiler[0].decode() if compiler else 'an unknown compiler'} on {platform.machine()}"


def compare(costs: dict[str, Counts], recorded: dict[str, Counts], names: list[str]) -> bool:
    """Prints a line for each count, and returns whether those of `names` are as recorded."""
    is_good = True
    for request, counts in costs.items():
        for name, tolerance in zip(NAMES, TOLERANCES[request]):
            count, before = counts[name], recorded[request][name]
            change, verdict = count / before - 1, "ok" if name in names else "not compared"
            if name in names and abs(change) > tolerance:
                is_good, verdict = False, f"{'ABOVE' if change > 0 else 'BELOW'} the tolerance of {tolerance:.0%}"
            print(f"{request:4} {name:12} {count:10.1f}, recorded {before:10.1f} {change:+7.1%}  {verdict}")
    return is_good


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--programs", type=Path, default=PROGRAMS, metavar="DIR", help="has a dev build of `node`")
    parser.add_argument("--write", action="store_true", help=f"lower the counts in {RECORD.name}")
    arguments = parser.parse_args()
    try:
        build, costs = build_of(arguments.programs / "node"), measure(arguments.programs.resolve())
    except (Untried, *FAILURES) as error:
        print(f"nothing was counted: {error}")
        return 2
    record, names = json.loads(RECORD.read_text()), list(NAMES)
    if arguments.write:
        # The record only falls. Another compiler has its own count of instructions.
        kept = names if record["build"] == build else names[:-1]
        lowest = {kind: new | {it: min(new[it], record[kind][it]) for it in kept} for kind, new in costs.items()}
        record = {"build": build, **lowest}
        RECORD.write_text(json.dumps(record, indent=2) + "\n")
    if record["build"] != build:
        print(f"Instructions are not compared: the record is of {record['build']}, and this node of {build}.")
        names.remove("instructions")
    if compare(costs, record, names):
        return 0
    print(f"If a count has fallen, run `benches/costs.py --write`, and commit benches/{RECORD.name}.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
