#!/usr/bin/env python3
"""Rolls a cluster from each release to the present version and back, while clients write.

There is a run for each feature level of each release. Each of three nodes is replaced by one of the
present version, and then again by one of the release. After that, nodes are killed for a while, and
each starts again with either version. The feature level must not change by that. At the end the
upgrade is finished amid a kill, and nodes are killed and stopped once more. A release that lacks the
new level must then refuse the data of a node; any other must run all nodes again. Every write must
be done exactly once, every read must show the last write, and in the end all nodes must agree.

Below level 3 the present version converts a store to a format that only 0.6 reads. An earlier release
must then refuse it, and no node of such a run goes back.

A run from level 1 on also has users and idempotency keys, and changes the members amid the raise.
Nodes of both versions compare their states there, and none may stop. As soon as the cluster is at
level 2, a further client uses transactions, leases and a watch.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from releases import PROGRAMS, RELEASES, ROOT, Cluster, Node, Processes, released_programs, request
from traffic import Client, RevisionsClient

# The newest feature level of the present version.
LEVEL = 5
CLIENTS = 4
# A request may wait for a new leader, on a busy computer.
GAP_MAX = 5.0
SNAPSHOT_EVERY = 64
# Nodes compare the next 64 KiB of their states at each snapshot, so these comparisons cover 1 MiB.
COMPARISONS = 16


def present_programs() -> Path:
    subprocess.run(["cargo", "build", "--locked", "--bins"], cwd=ROOT, check=True)
    return PROGRAMS


def content(node: Node) -> list[str]:
    """Returns the lines of a backup without the first and the last, which depend on the slot."""
    return str(node.done("GET", "/backup?format=2")).splitlines()[1:-1]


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
    assert status == 1 and " format " in said, f"the release goes on after the upgrade: {said}"
    print(f"the release refuses the data: {said}", flush=True)
    node.start()
    node.ready()


def require_level(cluster: Cluster, level: int) -> None:
    """No node may be of the first release, which knows no levels."""
    for node in cluster.members:
        answer = node.done("GET", "/config")
        assert answer["level"] == level, f"the feature level is not {level}: {answer}"


def require_versions(cluster: Cluster, upgraded: int) -> None:
    """`kv upgrade status` must tell the first `upgraded` nodes from the others by their version."""
    table = cluster.kv("upgrade", "status")
    header, *rows = (line.split() for line in table.splitlines())
    versions = [row[header.index("version")] for row in rows]
    present = cluster.processes.run(cluster.programs / "node", "--version").split()[1]
    assert [version == present for version in versions] == [node < upgraded for node in range(3)], table


def compare_states(cluster: Cluster) -> None:
    """Waits until the nodes have compared their states. A node that differs from the others stops."""
    slot = cluster.members[0].status()["decided"] + COMPARISONS * SNAPSHOT_EVERY
    cluster.processes.until(
        f"all nodes have a snapshot of slot {slot}",
        lambda: all(node.status()["snapshot"] >= slot for node in cluster.members),
        cluster.wait_s,
        [node.process for node in cluster.members],
    )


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

    @property
    def has_initial_level(self) -> bool:
        """Whether the release begins a cluster at `initial_feature_level`. Earlier ones begin at 0."""
        return RELEASES[self.release] >= 2

    @property
    def can_go_back(self) -> bool:
        """Whether the release reads a store that the present version has opened."""
        return self.level >= 3 or RELEASES[self.release] >= 5

    def check(self, processes: Processes, transport: str) -> None:
        print(f"from {self.release} at feature level {self.level}:", flush=True)
        options = {"transport": transport, "snapshot_every": SNAPSHOT_EVERY, "tail": 16, "store_max_mib": 256}
        if self.has_initial_level:
            options["initial_feature_level"] = self.level
        cluster = Cluster(processes, 3, options, self.released).start()
        if self.level:
            if not self.has_initial_level:
                raise_to(cluster, self.level)
            cluster.require_token()
        clients = [Client(f"client{n}", cluster, self.seed, not self.level or n % 2 == 0) for n in range(CLIENTS)]
        if self.level >= 2:
            clients.append(RevisionsClient(cluster, self.seed))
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
        if self.can_go_back:
            for version, programs in [("present", self.present), ("released", self.released)]:
                restart_all(cluster, programs)
                tell(f"all nodes are of the {version} version", clients)
        cluster.programs = self.present
        for upgraded in (1, 2):
            restart(cluster.members[upgraded - 1], self.present)
            require_versions(cluster, upgraded)
            if self.level:
                compare_states(cluster)
                tell(f"{upgraded} present and {3 - upgraded} released nodes have compared their states", clients)
        end = time.monotonic() + self.seconds
        kills = 0
        while time.monotonic() < end:
            node = draw.choice(cluster.members)
            kept = self.released if node is last else self.present
            restart(node, draw.choice([self.released, self.present]) if self.can_go_back else kept, kill=True)
            kills += 1
        tell(f"{kills} nodes of either version were killed", clients)
        for node in cluster.members[:2]:
            restart(node, self.present)
        is_left_behind = RELEASES[self.release] < LEVEL
        if is_left_behind and self.level == RELEASES[self.release]:
            restart(last, self.released)
            status, answer = request(cluster.endpoints[0], "POST", "/upgrade", headers=cluster.headers)
            assert status == 503 and answer["code"] == "not_upgraded", f"the release is left behind: {answer}"
        restart(last, self.present)
        require_level(cluster, self.level)
        if not is_left_behind:
            restart(last, self.released)
        elif not self.can_go_back:
            refuse_to_go_back(last, self.released)
        finish_upgrade(cluster, has_members=self.level > 0)
        if self.level < 2:
            clients.append(RevisionsClient(cluster, self.seed))
            clients[-1].start()
        for node in cluster.members * 2:
            restart(node, kill=draw.random() < 0.5)
        tell(f"the upgrade is finished at feature level {LEVEL}, and all nodes were started again", clients)
        if cluster.headers:
            status, _ = request(cluster.endpoints[0], "GET", "/kvstore/")
            assert status == 401, f"a request without a token is answered with {status}"
        if is_left_behind:
            refuse_to_go_back(last, self.released)
        else:
            restart_all(cluster, self.released)
            tell("all nodes are of the released version again", clients)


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
    for release in releases:
        released = (flags.released or released_programs(release)).resolve()
        for level in range(RELEASES[release] + 1):
            with Processes() as processes:
                Run(release, level, released, present, flags.seconds, flags.seed).check(processes, flags.transport)


def tell(what: str, clients: list[Client]) -> None:
    writes = sum(client.writes for client in clients)
    longest = max(client.longest for client in clients)
    print(f"{what}; {writes} writes so far, the longest request took {longest:.2f} s", flush=True)


if __name__ == "__main__":
    main()
