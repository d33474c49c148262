#!/usr/bin/env python3
"""Makes the archives `embedded-*` in tests/data/released/cb1b2054/, with the library of that commit.

The nodes replicate the machine in `embedded/readings.rs`, and are killed. tests/data/README.md describes
the archives.
"""

from __future__ import annotations

import argparse
import json
import math
import shutil
import signal
import struct
import subprocess
from pathlib import Path
from typing import Any

from releases import ROOT, Processes, released_sources
from states import COMMIT, FAR_BEHIND, RECEIVING, archive, interrupt_snapshot

OPTIONS = {"snapshot_every": 16, "tail": 4, "store_max_mib": 64}
# The log names the ports, so a test must use them too.
FIRST_PORT = 14_300
# Release 0.5 misreads about one of ten of the sines, so their JSON is stored with a mark.
FLOATS = [0.0, -0.0, 0.1, 5e-324, 1.7976931348623157e308, *map(math.sin, range(1, 60))]
MANIFEST = """
[package]
name = "readings"
edition = "2024"
[workspace]
[[bin]]
name = "readings"
path = "{main}"
[dependencies]
paxos-embed = {{ path = "{sources}/crates/embed" }}
paxos-runtime = {{ path = "{sources}/crates/runtime", default-features = false }}
serde = {{ version = "1", features = ["derive"] }}
serde_json = "1"
tokio = {{ version = "1", features = ["rt-multi-thread"] }}
"""


def build() -> Path:
    sources = released_sources(COMMIT)
    package = sources.parent / "readings"
    package.mkdir(exist_ok=True)
    (package / "Cargo.toml").write_text(MANIFEST.format(sources=sources, main=ROOT / "tests/released/embedded/main.rs"))
    shutil.copy(sources / "Cargo.lock", package)
    subprocess.run(["cargo", "build", "--quiet", "--target-dir", "target"], cwd=package, check=True)
    return package / "target/debug/readings"


class Service:
    """The nodes of one cluster, and the readings that they must have."""

    def __init__(self, processes: Processes, program: Path, level: int, addresses: list[str]) -> None:
        self.processes, self.program, self.level, self.addresses = processes, program, level, addresses
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.readings: dict[str, tuple[float, str]] = {}
        for number in range(len(addresses)):
            self.start(number)
        for number in self.nodes:
            self.until_whole(number)

    def start(self, number: int, listen: str | None = None) -> None:
        setup = {**OPTIONS, "level": self.level, "number": number, "addresses": self.addresses, "listen": listen}
        self.nodes[number] = subprocess.Popen(
            [self.program, "run", json.dumps(setup)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=self.processes.folder,
            start_new_session=True,
        )
        self.processes.children.append(self.nodes[number])

    def kill(self, number: int) -> None:
        self.processes.stop(self.nodes.pop(number), signal.SIGKILL)

    def ask(self, number: int, request: object) -> dict[str, Any]:
        """Returns `{"ok": ANSWER}` or `{"error": TEXT}`."""
        process = self.nodes[number]
        assert process.stdin and process.stdout
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
        return dict(json.loads(process.stdout.readline()))

    def do(self, request: object) -> Any:
        answer = self.ask(0, request)
        assert "ok" in answer, answer
        return answer["ok"]

    def content(self) -> dict[str, list[object]]:
        return {name: [bits(value), note] for name, (value, note) in self.readings.items()}

    def until_whole(self, number: int) -> None:
        whole = {"ok": {"readings": self.content(), "level": self.level}}
        self.processes.until(f"node {number} has all readings", lambda: self.ask(number, "read") == whole, 60)

    def put(self, name: str, value: float, note: str) -> None:
        self.do({"put": [name, bits(value), note]})
        self.readings[name] = value, note

    def fill(self, prefix: str, floats: list[float], note: str) -> None:
        """Writes with every command that the level has."""
        for number, value in enumerate(floats):
            self.put(f"{prefix}/{number:02}", value, note)
        self.do({"delete": f"{prefix}/02"})
        del self.readings[f"{prefix}/02"]
        if self.level >= 2:
            self.do({"halve": f"{prefix}/04"})
            self.readings[f"{prefix}/04"] = floats[4] / 2, note

    def inspect(self, number: int) -> Any:
        """Describes what a node's data directory holds, whether the node runs or not."""
        return json.loads(self.processes.run(self.program, "inspect", f"data/{number}"))

    def write_beyond_snapshot(self) -> None:
        """Leaves the last writes only in the log. The very last one creates the reading `last`."""
        for attempt in range(20):
            self.fill(f"late{attempt}", FLOATS[10:16], "in the log")
            stored = self.inspect(0)
            if 6 <= stored["decided"] - stored["snapshot"] <= 12:
                self.put("last", math.sin(100), "the last write")
                return
        raise AssertionError("every attempt has ended at a snapshot")

    def finish(self, name: str, *files: str, **more: object) -> list[Any]:
        """Kills the nodes and archives them. Returns what each data directory holds."""
        for number in list(self.nodes):
            self.kill(number)
        stored = [self.inspect(number) for number in range(len(self.addresses))]
        assert all(it["format"] == 5 + self.level for it in stored), stored
        assert 0 < stored[0]["snapshot"] < stored[0]["decided"], stored
        config = {"cluster": "released", "addresses": self.addresses, "options": OPTIONS}
        expected = {**config, "level": self.level, "stored": stored, "readings": self.content(), **more}
        archive(self.processes.folder, name, expected, *files)
        print(name, stored)
        return stored


def bits(number: float) -> int:
    return int(struct.unpack("Q", struct.pack("d", number))[0])


def make_single(processes: Processes, program: Path, level: int) -> None:
    service = Service(processes, program, level, ["127.0.0.1:0"])
    service.fill("early", FLOATS, 'with "quotes" and ä')
    service.put("large", 1.5, "many pages " * 2000)
    in_backup = service.content()
    assert service.do({"backup": "readings.backup"}) == in_backup
    service.write_beyond_snapshot()
    service.until_whole(0)
    service.finish(f"embedded-level-{level}", "readings.backup", backup=in_backup)
    for file in "data/0/data.mdb", "data/0/journal", "readings.backup":
        assert b'={"value":' in (processes.folder / file).read_bytes(), f"{file} has no marked float"


def make_lagging(processes: Processes, program: Path, level: int) -> None:
    addresses = [f"127.0.0.1:{FIRST_PORT + 10 * (level - 1) + number}" for number in range(5)]
    service = Service(processes, program, level, addresses)
    service.fill("early", FLOATS[:24], "seen by all")
    for number in FAR_BEHIND, RECEIVING:
        service.until_whole(number)
        service.kill(number)
    service.fill("missed", FLOATS, "many pages " * 3000)
    service.write_beyond_snapshot()
    listen = f"127.0.0.1:{processes.port()}"
    interrupt_snapshot(
        processes,
        addresses[RECEIVING],
        listen,
        lambda: service.start(RECEIVING, listen),
        lambda: service.kill(RECEIVING),
        lambda: service.inspect(RECEIVING)["is_receiving"],
    )
    for number in range(3):
        service.until_whole(number)
    stored = service.finish(f"embedded-level-{level}-lagging")
    assert [it["is_receiving"] for it in stored] == [False] * 4 + [True]
    assert 0 < stored[FAR_BEHIND]["decided"] < min(it["first"] for it in stored[:3])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="?", type=Path, help=f"embedded/main.rs, built with the library of {COMMIT}")
    program = (parser.parse_args().program or build()).resolve()
    for level in 1, 2:
        for make in make_single, make_lagging:
            with Processes() as processes:
                make(processes, program, level)


if __name__ == "__main__":
    main()
