#!/usr/bin/env python3
"""Rolls a cluster from each release to the present version and back, while clients write.

There is a run for each feature level of each release. Each of three nodes is replaced by one of the
present version, and then again by one of the release. After that, nodes are killed for a while, and
each starts again with either version. The feature level must not change by that. At the end the
upgrade is finished, and nodes are killed and stopped once more. The release must then go on with
the data of a node if it supports the new level, and refuse that data if it does not. Every write
must be done exactly once, every read must show the last write, and in the end all nodes must agree.
"""

from __future__ import annotations

import argparse
import http.client
import random
import subprocess
import tempfile
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nodes import PATIENCE, RELEASES, ROOT, Cluster, ask, released_programs

CLIENTS = 4
KEYS = 8
# A client pauses between its requests, so that the nodes are busy and their computer is not.
PAUSE = 0.002
# A request may wait for a new leader, on a busy computer.
GAP_MAX = 5.0


class Client(threading.Thread):
    """Writes keys that nobody else writes, one after the other, and reads them again.

    A write is sent in a session until it is answered, so it must raise the version by exactly one.
    """

    def __init__(self, name: str, addresses: list[str], seed: int) -> None:
        super().__init__(name=name)
        self.addresses = addresses
        self.random = random.Random(f"{seed} {name}")
        self.done = threading.Event()
        self.entries: dict[str, dict[str, Any]] = {}
        self.writes = 0
        self.longest = 0.0
        self.fault = ""

    def run(self) -> None:
        try:
            session = self.ask("POST", "/session")["session"]
            while not self.done.is_set():
                self.write(session)
                time.sleep(PAUSE)
        except (AssertionError, TimeoutError) as error:
            self.fault = f"{self.name}: {error}"

    def write(self, session: str) -> None:
        self.writes += 1
        key = f"{self.name}-{self.writes % KEYS}"
        val = f"{self.writes} " * self.random.choice([1, 1, 1, 1000])
        expected = {"key": key, "val": val, "ver": self.entries.get(key, {"ver": 0})["ver"] + 1}
        headers = {"paxos-session": session, "paxos-sequence": str(self.writes)}
        written = self.ask("PUT", f"/kvstore/{key}", {"val": val}, headers)
        assert written == expected, f"a write was answered with {written} in place of {expected}"
        self.entries[key] = written
        read = self.ask("GET", f"/kvstore/{key}")
        assert read == expected, f"a read was answered with {read} in place of {expected}"

    def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Asks one node after the other until one has done it."""
        begun = time.monotonic()
        while time.monotonic() - begun < PATIENCE:
            address = self.random.choice(self.addresses)
            try:
                status, answer = ask(address, method, f"{path}?timeout_ms=1000", body, headers, timeout=2)
            except (OSError, http.client.HTTPException):
                time.sleep(PAUSE)
                continue
            if status == 200:
                self.longest = max(self.longest, time.monotonic() - begun)
                return answer
            assert status in (503, 504), f"{method} {path} was answered with {status} {answer}"
        raise TimeoutError(f"{method} {path} was not done within {PATIENCE} s")


def present_programs() -> Path:
    subprocess.run(["cargo", "build", "--locked", "--bins"], cwd=ROOT, check=True)
    return ROOT / "target" / "debug"


def content(address: str) -> list[str]:
    """Returns the lines of a backup without the first and the last, which depend on the slot."""
    status, text = ask(address, "GET", "/backup")
    assert status == 200, text
    return str(text).splitlines()[1:-1]


def finish_upgrade(cluster: Cluster) -> int:
    """Raises the feature level, and returns it. All nodes must be connected first, which may take a moment."""
    end = time.monotonic() + PATIENCE
    while True:
        status, answer = ask(cluster.clients[0], "POST", "/upgrade")
        if status == 200:
            return int(answer["level"])
        assert time.monotonic() < end, f"the feature level is not raised: {answer}"
        time.sleep(0.1)


def refuse_to_go_back(cluster: Cluster, released: Path) -> None:
    """Starts node 2 with the release, which must say that it cannot read the data."""
    command = [str(released / "node"), "node2.json", "2"]
    ended = subprocess.run(command, cwd=cluster.directory, capture_output=True, timeout=PATIENCE, check=False)
    said = ended.stderr.decode().splitlines()[-1]
    assert ended.returncode == 1 and "format 6" in said, f"the release goes on after the upgrade: {said}"
    print(f"the release refuses the data: {said}", flush=True)


def require_level(cluster: Cluster, level: int) -> None:
    """All nodes must be of the present version, since the first release knows no levels."""
    for address in cluster.clients:
        status, answer = ask(address, "GET", "/config")
        assert status == 200 and answer["level"] == level, f"the feature level is not {level}: {answer}"


def replace_all(cluster: Cluster, programs: Path) -> None:
    for node in range(3):
        cluster.stop(node)
        cluster.start(node, programs)
        cluster.ready(node)


@dataclass(frozen=True)
class Run:
    """One upgrade, from a release at a feature level."""

    release: str
    level: int
    released: Path
    present: Path
    seconds: float
    seed: int

    def check(self, cluster: Cluster) -> None:
        print(f"from {self.release} at feature level {self.level}:", flush=True)
        for node in range(3):
            cluster.start(node, self.released)
        cluster.ready(0, 1, 2)
        if self.level:
            raised = finish_upgrade(cluster)
            assert raised == self.level, f"the release has raised the feature level to {raised}"
        clients = [Client(f"client{number}", cluster.clients, self.seed) for number in range(CLIENTS)]
        for client in clients:
            client.start()
        try:
            self.roll(cluster, clients)
        finally:
            for client in clients:
                client.done.set()
            for client in clients:
                client.join()
        faults = [client.fault for client in clients if client.fault]
        longest = max(client.longest for client in clients)
        if longest > GAP_MAX:
            faults.append(f"a request took {longest:.2f} s, and a change of the leader takes less")
        contents = [content(address) for address in cluster.clients]
        if contents[0] != contents[1] or contents[0] != contents[2]:
            faults.append("the nodes do not hold the same")
        if faults:
            raise SystemExit("\n".join(faults))

    def roll(self, cluster: Cluster, clients: list[Client]) -> None:
        draw = random.Random(self.seed)
        for version, programs in [("present", self.present), ("released", self.released)]:
            replace_all(cluster, programs)
            tell(f"all nodes are of the {version} version", clients)
        end = time.monotonic() + self.seconds
        kills = 0
        while time.monotonic() < end:
            node = draw.randrange(3)
            cluster.kill(node)
            cluster.start(node, draw.choice([self.released, self.present]))
            cluster.ready(node)
            kills += 1
        tell(f"{kills} nodes of either version were killed", clients)
        replace_all(cluster, self.present)
        require_level(cluster, self.level)
        level = finish_upgrade(cluster)
        for node in (0, 1, 2, 0, 1, 2):
            (cluster.stop if draw.randrange(2) else cluster.kill)(node)
            cluster.start(node, self.present)
            cluster.ready(node)
        tell(f"the upgrade is finished at feature level {level}, and all nodes were started again", clients)
        if level > RELEASES[self.release]:
            cluster.stop(2)
            refuse_to_go_back(cluster, self.released)
            cluster.start(2, self.present)
            cluster.ready(2)
        else:
            replace_all(cluster, self.released)
            tell("the release goes on at that level", clients)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=20, help="how long nodes of both versions are killed")
    parser.add_argument("--seed", type=int, default=1, help="of what is random")
    parser.add_argument("--transport", choices=["tcp", "udp"], default="tcp", help="how nodes send to each other")
    parser.add_argument("--release", choices=RELEASES, help="only this release")
    parser.add_argument("--released", type=Path, help="binaries of that release, or of the first; built if not given")
    parser.add_argument("--present", type=Path, help="binaries of the present version; built if not given")
    flags = parser.parse_args()
    releases = [flags.release] if flags.release else list(RELEASES)[: 1 if flags.released else None]
    present = (flags.present or present_programs()).resolve()
    options = {"transport": flags.transport, "snapshot_every": 64, "tail": 16, "store_max_mib": 256}
    for release in releases:
        released = (flags.released or released_programs(release)).resolve()
        for level in range(RELEASES[release] + 1):
            with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), **options) as cluster:
                Run(release, level, released, present, flags.seconds, flags.seed).check(cluster)


def tell(what: str, clients: list[Client]) -> None:
    writes = sum(client.writes for client in clients)
    longest = max(client.longest for client in clients)
    print(f"{what}; {writes} writes so far, the longest request took {longest:.2f} s", flush=True)


if __name__ == "__main__":
    main()
