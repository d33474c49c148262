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
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from clients import Client
from releases import PROGRAMS, RELEASES, ROOT, Cluster, Node, Processes, released_programs, request

# The newest feature level of the present version.
LEVEL = 2
CLIENTS = 4
# A request may wait for a new leader, on a busy computer.
GAP_MAX = 5.0


def present_programs() -> Path:
    subprocess.run(["cargo", "build", "--locked", "--bins"], cwd=ROOT, check=True)
    return PROGRAMS


def content(node: Node) -> list[str]:
    """Returns the lines of a backup without the first and the last, which depend on the slot."""
    return str(node.done("GET", "/backup")).splitlines()[1:-1]


def raise_to(cluster: Cluster, level: int) -> None:
    """Raises the feature level. All nodes must be connected first, which may take a moment."""
    first = cluster.members[0]
    cluster.processes.until(f"feature level {level}", lambda: first.ask("POST", "/upgrade")["level"] == level)


def change_role(cluster: Cluster, node: int, role: str) -> None:
    """Makes a node a voter or a learner, and waits until the change is complete."""

    def is_complete() -> bool:
        now = cluster.members[0].ask("GET", "/members")
        return bool(now["complete"] and now["members"][node]["role"] == role)

    cluster.members[0].done("PUT", f"/members/{node}", {"role": role})
    cluster.processes.until(f"node {node} is a {role}", is_complete)


def finish_upgrade(cluster: Cluster, has_members: bool) -> None:
    """Raises the level while node 1 is killed, and while node 2 becomes a learner and a voter again."""
    with ThreadPoolExecutor() as pool:
        tasks = [pool.submit(raise_to, cluster, LEVEL)]
        if has_members:
            tasks.append(pool.submit(change_role, cluster, 2, "learner"))
        time.sleep(random.uniform(0, 0.05))
        restart(cluster.members[1], kill=True)
        for task in tasks:
            task.result()
    if has_members:
        change_role(cluster, 2, "voter")
    require_level(cluster, LEVEL)


def refuse_to_go_back(node: Node, released: Path) -> None:
    """Starts a node with the release, which must say that it cannot read the data."""
    node.stop()
    refused = node.processes.start("refused", released / "node", *node.arguments)
    status, said = refused.wait(node.cluster.wait_s), node.processes.output("refused").splitlines()[-1]
    assert status == 1 and "format 7" in said, f"the release goes on after the upgrade: {said}"
    print(f"the release refuses the data: {said}", flush=True)
    node.start()
    node.ready()


def require_level(cluster: Cluster, level: int) -> None:
    """No node may be of the first release, which knows no levels."""
    for node in cluster.members:
        answer = node.done("GET", "/config")
        assert answer["level"] == level, f"the feature level is not {level}: {answer}"


def restart(node: Node, programs: Path | None = None, kill: bool = False) -> None:
    """Stops or kills a node, and starts it again, with `programs` if they are given."""
    (node.kill if kill else node.stop)()
    node.start(programs)
    node.ready()


def restart_all(cluster: Cluster, programs: Path) -> None:
    for node in cluster.members:
        restart(node, programs)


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
        cluster.start()
        if self.level:
            raise_to(cluster, self.level)
            cluster.require_token()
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
        contents = [content(node) for node in cluster.members]
        if contents[0] != contents[1] or contents[0] != contents[2]:
            faults.append("the nodes do not hold the same")
        if faults:
            raise SystemExit("\n".join(faults))
        cluster.close()

    def roll(self, cluster: Cluster, clients: list[Client]) -> None:
        draw, last = random.Random(self.seed), cluster.members[2]
        for version, programs in [("present", self.present), ("released", self.released)]:
            restart_all(cluster, programs)
            tell(f"all nodes are of the {version} version", clients)
        end = time.monotonic() + self.seconds
        kills = 0
        while time.monotonic() < end:
            restart(draw.choice(cluster.members), draw.choice([self.released, self.present]), kill=True)
            kills += 1
        tell(f"{kills} nodes of either version were killed", clients)
        restart_all(cluster, self.present)
        require_level(cluster, self.level)
        if self.level == RELEASES[self.release]:
            restart(last, self.released)
            status, answer = request(cluster.endpoints[0], "POST", "/upgrade", headers=cluster.headers)
            assert status == 503 and answer["code"] == "not_upgraded", f"the release is left behind: {answer}"
            restart(last, self.present)
        finish_upgrade(cluster, has_members=self.level > 0)
        for node in cluster.members * 2:
            restart(node, kill=draw.random() < 0.5)
        tell(f"the upgrade is finished at feature level {LEVEL}, and all nodes were started again", clients)
        if cluster.headers:
            status, _ = request(cluster.endpoints[0], "GET", "/kvstore/")
            assert status == 401, f"a request without a token is answered with {status}"
        refuse_to_go_back(last, self.released)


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
            with Processes() as processes:
                cluster = Cluster(processes, 3, options, released)
                Run(release, level, released, present, flags.seconds, flags.seed).check(cluster)


def tell(what: str, clients: list[Client]) -> None:
    writes = sum(client.writes for client in clients)
    longest = max(client.longest for client in clients)
    print(f"{what}; {writes} writes so far, the longest request took {longest:.2f} s", flush=True)


if __name__ == "__main__":
    main()
