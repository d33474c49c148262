#!/usr/bin/env python3
"""Rolls a cluster from each release to the present version and back, while clients write.

There is a run for each feature level of each release. Each of three nodes is replaced by one of the
present version, and then again by one of the release. After that, nodes are killed for a while, and
each starts again with either version. The feature level must not change by that. At the end the
upgrade is finished amid a kill, and nodes are killed and stopped once more. The release must then
refuse the data of a node. Every write must be done exactly once, every read must show the last
write, and in the end all nodes must agree.

A run from level 1 also has users and idempotency keys, and changes the members amid the raise.
"""

from __future__ import annotations

import argparse
import http.client
import random
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nodes import PATIENCE, RELEASES, ROOT, Cluster, ask, released_programs

# The newest feature level of the present version.
LEVEL = 2
CLIENTS = 4
KEYS = 8
# A client pauses between its requests, so that the nodes are busy and their computer is not.
PAUSE = 0.002
# A request may wait for a new leader, on a busy computer.
GAP_MAX = 5.0


class Client(threading.Thread):
    """Writes keys that nobody else writes, one after the other, and reads them again.

    A write is sent in a session or with an idempotency key until it is answered, so it must raise
    the version by exactly one.
    """

    def __init__(self, name: str, cluster: Cluster, seed: int, has_session: bool) -> None:
        super().__init__(name=name)
        self.cluster = cluster
        self.has_session = has_session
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
        if not self.has_session:
            headers = {"idempotency-key": f"{self.name}-{self.writes}"}
        written = self.ask("PUT", f"/kvstore/{key}", {"val": val}, headers)
        assert written == expected, f"a write was answered with {written} in place of {expected}"
        self.entries[key] = written
        read = self.ask("GET", f"/kvstore/{key}")
        assert read == expected, f"a read was answered with {read} in place of {expected}"

    def ask(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Asks one node after the other until one has done it."""
        begun = time.monotonic()
        headers = {**self.cluster.headers, **(headers or {})}
        refusals: list[Any] = []
        while time.monotonic() - begun < PATIENCE:
            address = self.random.choice(self.cluster.clients)
            try:
                status, answer = ask(address, method, f"{path}?timeout_ms=1000", body, headers, timeout=2)
            except (OSError, http.client.HTTPException):
                time.sleep(PAUSE)
                continue
            if status == 200:
                self.longest = max(self.longest, time.monotonic() - begun)
                return answer
            assert status in (503, 504), f"{method} {path} was answered with {status} {answer}"
            refusals.append(answer)
        raise TimeoutError(f"{method} {path} was not done within {PATIENCE} s; the last answers: {refusals[-3:]}")


def present_programs() -> Path:
    subprocess.run(["cargo", "build", "--locked", "--bins"], cwd=ROOT, check=True)
    return ROOT / "target" / "debug"


def content(cluster: Cluster, node: int) -> list[str]:
    """Returns the lines of a backup without the first and the last, which depend on the slot."""
    return str(done(cluster, node, "GET", "/backup")).splitlines()[1:-1]


def done(cluster: Cluster, node: int, method: str, path: str, body: Any = None) -> Any:
    """Repeats a request until it is done, and returns the answer."""
    end = time.monotonic() + PATIENCE
    while True:
        status, answer = cluster.ask(node, method, path, body)
        if status == 200:
            return answer
        assert time.monotonic() < end, f"{method} {path} is not done: {status} {answer}"
        time.sleep(0.1)


def raise_to(cluster: Cluster, level: int) -> None:
    """Raises the feature level. All nodes must be connected first, which may take a moment."""
    end = time.monotonic() + PATIENCE
    while (raised := done(cluster, 0, "POST", "/upgrade")["level"]) != level:
        assert raised < level and time.monotonic() < end, f"the feature level is {raised}, and not {level}"


def require_token(cluster: Cluster, programs: Path) -> None:
    """Makes an administrator, whose token all further requests need."""
    made = subprocess.check_output([programs / "node", "token", "node0.json", "0"], cwd=cluster.directory, text=True)
    cluster.headers["authorization"] = f"Bearer {made.split()[-1]}"
    end = time.monotonic() + PATIENCE
    # A session that a node opens before it knows of the token belongs to no user, and is lost.
    while any(ask(address, "GET", "/kvstore/")[0] != 401 for address in cluster.clients):
        assert time.monotonic() < end, "the token is not activated"
        time.sleep(0.1)


def change_role(cluster: Cluster, node: int, role: str) -> None:
    """Makes a node a voter or a learner, and waits until the change is complete."""
    done(cluster, 0, "PUT", f"/members/{node}", {"role": role})
    end = time.monotonic() + PATIENCE
    while not ((now := done(cluster, 0, "GET", "/members"))["complete"] and now["members"][node]["role"] == role):
        assert time.monotonic() < end, f"node {node} does not become a {role}: {now}"
        time.sleep(0.05)


def finish_upgrade(cluster: Cluster, present: Path, has_members: bool) -> None:
    """Raises the level while node 1 is killed, and while node 2 becomes a learner and a voter again."""
    with ThreadPoolExecutor() as pool:
        tasks = [pool.submit(raise_to, cluster, LEVEL)]
        if has_members:
            tasks.append(pool.submit(change_role, cluster, 2, "learner"))
        time.sleep(random.uniform(0, 0.05))
        cluster.kill(1)
        cluster.start(1, present)
        cluster.ready(1)
        for task in tasks:
            task.result()
    if has_members:
        change_role(cluster, 2, "voter")
    require_level(cluster, LEVEL)


def refuse_to_go_back(cluster: Cluster, released: Path) -> None:
    """Starts node 2 with the release, which must say that it cannot read the data."""
    command = [str(released / "node"), "node2.json", "2"]
    ended = subprocess.run(command, cwd=cluster.directory, capture_output=True, timeout=PATIENCE, check=False)
    said = ended.stderr.decode().splitlines()[-1]
    assert ended.returncode == 1 and "format 7" in said, f"the release goes on after the upgrade: {said}"
    print(f"the release refuses the data: {said}", flush=True)


def require_level(cluster: Cluster, level: int) -> None:
    """All nodes must be of the present version, since the first release knows no levels."""
    for node in range(3):
        answer = done(cluster, node, "GET", "/config")
        assert answer["level"] == level, f"the feature level is not {level}: {answer}"


def replace(cluster: Cluster, node: int, programs: Path) -> None:
    cluster.stop(node)
    cluster.start(node, programs)
    cluster.ready(node)


def replace_all(cluster: Cluster, programs: Path) -> None:
    for node in range(3):
        replace(cluster, node, programs)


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
            raise_to(cluster, self.level)
            require_token(cluster, self.released)
        clients = [Client(f"client{n}", cluster, self.seed, not self.level or n % 2 == 0) for n in range(CLIENTS)]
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
        contents = [content(cluster, node) for node in range(3)]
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
        if self.level == RELEASES[self.release]:
            replace(cluster, 2, self.released)
            status, answer = cluster.ask(0, "POST", "/upgrade")
            assert status == 503 and answer["code"] == "not_upgraded", f"the release is left behind: {answer}"
            replace(cluster, 2, self.present)
        finish_upgrade(cluster, self.present, has_members=self.level > 0)
        for node in (0, 1, 2, 0, 1, 2):
            (cluster.stop if draw.randrange(2) else cluster.kill)(node)
            cluster.start(node, self.present)
            cluster.ready(node)
        tell(f"the upgrade is finished at feature level {LEVEL}, and all nodes were started again", clients)
        if cluster.headers:
            status, _ = ask(cluster.clients[0], "GET", "/kvstore/")
            assert status == 401, f"a request without a token is answered with {status}"
        cluster.stop(2)
        refuse_to_go_back(cluster, self.released)
        cluster.start(2, self.present)
        cluster.ready(2)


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
