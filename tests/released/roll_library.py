#!/usr/bin/env python3
"""Upgrades a service on `paxos-embed` while it stores floats inside `Json`.

The previous release is upgraded node by node, and both versions must read the same floats from
commands and snapshots. Release 0.5, which refuses some floats, is upgraded with all nodes stopped.
Each release must refuse a store that the present version has converted.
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

from releases import PREVIOUS, ROOT, Processes, released_sources

RELEASE_0_5 = "e2cf0c4d"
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
        refused: list[int] = []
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


def sample_floats() -> list[int]:
    generator = random.Random(1)
    floats = [bits(math.sin(number)) for number in range(500)] + [bits(5e-324), bits(1.7976931348623157e308)]
    return floats + [generator.randrange(0x7FF << 52) >> generator.choice([0, 0, 0, 6, 12]) for _ in range(1500)]


def upgrade_each_node(service: Service, present: Path, floats: list[int], released: Path) -> None:
    for node in range(2):
        service.start(node, present)
        service.until_all_agree()
        service.write(node, "json", floats)
        service.write(2, "json", floats[:100])
    snapshot = int(service.ask(0, "snapshot"))
    service.stop(2)
    service.write(0, "json", floats)
    service.write_until("a snapshot", floats[:100], lambda: int(service.ask(0, "snapshot")) > snapshot)
    service.start(2, released)
    service.until_all_agree()
    print("a node of the release catches up from nodes of the present version")
    service.start(2, present)


def upgrade_stopped(service: Service, present: Path) -> None:
    for node in range(3):
        service.stop(node)
    for node in range(3):
        service.start(node, present)


def check(service: Service, release: str, present: Path) -> None:
    released, floats = build(release, released_sources(release)), sample_floats()
    for node in range(3):
        service.start(node, released)
    service.until_all_agree()
    if release == PREVIOUS:
        service.write(0, "json", floats)
        upgrade_each_node(service, present, floats, released)
    else:
        refused = service.write(0, "json", floats, "not done")
        print(f"the release refuses {len(refused)} of {len(floats)} floats")
        upgrade_stopped(service, present)
    service.until_all_agree()
    service.write(0, "json", floats)
    service.until_all_agree()
    print(f"after the upgrade from {release}, all floats work")

    service.stop(0)
    service.processes.run(released, 0, *service.addresses, fails="is in format 11")
    service.start(0, present)
    service.until_all_agree()
    print("the release refuses the store, and leaves it whole")


def main() -> None:
    present = build("present", ROOT)
    for release in (RELEASE_0_5, PREVIOUS):
        with Processes() as processes:
            service = Service(processes)
            try:
                check(service, release, present)
            finally:
                for node in list(service.nodes):
                    service.stop(node)


if __name__ == "__main__":
    main()
