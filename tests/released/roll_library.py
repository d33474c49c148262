#!/usr/bin/env python3
"""Upgrades a service on `paxos-embed` from release 0.5, node by node, while it stores floats.

That release misreads some floats inside `Json`. While one of its nodes is a member, exactly those
must be refused, and no snapshot may have one. Afterwards all floats must work. The release must refuse
a store that the present version has converted.
"""

from __future__ import annotations

import json
import math
import random
import shutil
import struct
import subprocess
from collections.abc import Callable
from pathlib import Path

from releases import ROOT, Processes, released_sources

RELEASE = "e2cf0c4d"
MANIFEST = """
[package]
name = "roll-library"
edition = "2024"
[workspace]
[dependencies]
paxos-embed = {{ path = "{sources}/crates/embed" }}
serde = {{ version = "1", features = ["derive"] }}
tokio = {{ version = "1", features = ["rt-multi-thread"] }}
[profile.dev]
debug = false
"""


def build(name: str, sources: Path) -> Path:
    directory = ROOT / "target/released/library"
    package = directory / name
    (package / "src").mkdir(parents=True, exist_ok=True)
    (package / "Cargo.toml").write_text(MANIFEST.format(sources=sources))
    shutil.copy(Path(__file__).with_suffix(".rs"), package / "src/main.rs")
    shutil.copy(ROOT / "Cargo.lock", package)
    subprocess.run(["cargo", "build", "--quiet", "--target-dir", directory / "target"], cwd=package, check=True)
    return Path(shutil.copy(directory / "target/debug/roll-library", package))


def bits(number: float) -> int:
    return int(struct.unpack("Q", struct.pack("d", number))[0])


class Service:
    def __init__(self, processes: Processes) -> None:
        self.processes = processes
        self.addresses = [f"127.0.0.1:{processes.port()}" for _ in range(3)]
        self.nodes: dict[int, subprocess.Popen[str]] = {}
        self.stored: list[int] = []

    def start(self, node: int, program: Path) -> None:
        self.stop(node)
        self.nodes[node] = subprocess.Popen(
            [program, str(node), *self.addresses],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=self.processes.folder,
        )

    def stop(self, node: int) -> None:
        if process := self.nodes.pop(node, None):
            process.communicate(timeout=30)

    def ask(self, node: int, request: str) -> str:
        process = self.nodes[node]
        assert process.stdin and process.stdout
        print(request, file=process.stdin, flush=True)
        return str(process.stdout.readline().strip())

    def write(self, node: int, how: str, floats: list[int], refusal: str = "never") -> list[int]:
        """Returns the floats that are refused. Their message must contain `refusal`."""
        refused = []
        for number in floats:
            answer = self.ask(node, f"{how} {number}")
            assert answer == "()" or refusal in answer, answer
            (self.stored if answer == "()" else refused).append(number)
        return refused

    def write_until(self, what: str, floats: list[int], is_reached: Callable[[], bool]) -> None:
        """Repeats plain writes, because a larger state needs a longer log for its next snapshot."""

        def write() -> bool:
            self.write(0, "plain", floats)
            return is_reached()

        self.processes.until(what, write, 60)

    def until_all_agree(self) -> None:
        def agree() -> bool:
            return all(self.ask(node, "read") == json.dumps(self.stored) for node in self.nodes)

        self.processes.until("all nodes have exactly the stored floats", agree, 60)


def check(service: Service, released: Path, present: Path) -> None:
    generator = random.Random(1)
    floats = [bits(math.sin(number)) for number in range(500)] + [bits(5e-324), bits(1.7976931348623157e308)]
    floats += [generator.randrange(0x7FF << 52) >> generator.choice([0, 0, 0, 6, 12]) for _ in range(1500)]
    for node in range(3):
        service.start(node, released)
    service.until_all_agree()
    misread = service.write(0, "json", floats, "not done")
    print(f"the release refuses {len(misread)} of {len(floats)} floats")

    for node in range(2):
        service.start(node, present)
        service.until_all_agree()
        assert service.write(node, "json", floats, "would misread") == misread
    service.stop(2)
    service.start(0, present)
    service.until_all_agree()
    assert service.write(0, "json", misread, "node 2 would misread") == misread
    print("upgraded nodes refuse the same, also after a restart while the older node is down")

    service.write_until("a warning", misread[:100], lambda: "node 2 would misread" in service.ask(0, "health"))
    service.start(2, released)
    service.until_all_agree()
    print("with such floats in the state, the older node catches up")

    service.start(2, present)
    service.until_all_agree()
    snapshot = int(service.ask(0, "snapshot"))
    service.stop(2)
    service.write(0, "json", floats)
    service.write_until("a snapshot", misread[:100], lambda: int(service.ask(0, "snapshot")) > snapshot)
    service.processes.until("no warning", lambda: "NoSnapshot" not in service.ask(0, "health"))
    service.start(2, present)
    service.until_all_agree()
    print("after the upgrade, all floats work in commands and snapshots")

    service.stop(0)
    service.processes.run(released, 0, *service.addresses, fails="is in format 11")
    service.start(0, present)
    service.until_all_agree()
    print("the release refuses the store, and leaves it whole")


def main() -> None:
    released, present = build("released", released_sources(RELEASE)), build("present", ROOT)
    with Processes() as processes:
        service = Service(processes)
        try:
            check(service, released, present)
        finally:
            for node in list(service.nodes):
                service.stop(node)


if __name__ == "__main__":
    main()
