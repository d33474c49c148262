#!/usr/bin/env python3
"""Upgrades a cluster from each release to the present version, while clients write.

There is a run for each feature level of each release. Every write must be done exactly once, also one
that is retried across the upgrade. Every read must show the last write, and in the end all nodes must
agree. A run from level 1 on also has users and idempotency keys. As soon as the cluster has level 2,
a further client uses transactions, leases and a watch.

The previous release is upgraded node by node, and back. Then nodes are killed for a while, and each
starts again with either version. Nodes of both versions compare their states, and none may stop.

An older release is upgraded with all nodes stopped. Two nodes must raise the level without the third,
although one of them is killed meanwhile. Afterwards the release must refuse the data.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from releases import PREVIOUS, PROGRAMS, RELEASES, ROOT, Cluster, Node, Processes, released_programs, request
from traffic import Client, RevisionsClient

# The newest feature level of the present version.
LEVEL = 5
CLIENTS = 4
# The writes of each client before all nodes are stopped.
WRITES = 50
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


def change_members(cluster: Cluster) -> None:
    """Makes node 2 a learner while node 1 is killed, and then a voter again."""
    with ThreadPoolExecutor() as pool:
        task = pool.submit(change_role, cluster, 2, "learner")
        time.sleep(random.uniform(0, 0.05))
        restart(cluster.members[1], kill=True)
        task.result()
    change_role(cluster, 2, "voter")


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

    def check(self, processes: Processes, transport: str) -> None:
        print(f"from {self.release} at feature level {self.level}:", flush=True)
        options = {"transport": transport, "snapshot_every": SNAPSHOT_EVERY, "tail": 16, "store_max_mib": 256}
        if self.has_initial_level:
            options["initial_feature_level"] = self.level
        cluster = Cluster(processes, 3, options, self.released).start()
        # The changelog's upgrade step: the present version refuses this option.
        cluster.config.pop("initial_feature_level", None)
        (processes.folder / "nodes.json").write_text(json.dumps(cluster.config))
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
            if self.release == PREVIOUS:
                self.roll(cluster, clients)
            else:
                self.upgrade_stopped(cluster, clients)
        finally:
            for client in clients:
                client.done.set()
            for client in clients:
                client.join()
        faults = [client.fault for client in clients if client.fault]
        longest = max(client.longest for client in clients)
        if longest > GAP_MAX and self.release == PREVIOUS:
            faults.append(f"a request took {longest:.2f} s, and a change of the leader takes less")
        contents = [content(node) for node in cluster.members]
        if contents[0] != contents[1] or contents[0] != contents[2]:
            faults.append("the nodes do not hold the same")
        if faults:
            raise SystemExit("\n".join(faults))
        cluster.close()

    def use_new_level(self, cluster: Cluster, clients: list[Client]) -> None:
        """All nodes must have reached the present level, although nobody has asked for it."""
        require_level(cluster, LEVEL)
        if self.level < 2:
            clients.append(RevisionsClient(cluster, self.seed))
            clients[-1].start()
        if cluster.headers:
            status, _ = request(cluster.endpoints[0], "GET", "/kvstore/")
            assert status == 401, f"a request without a token is answered with {status}"

    def roll(self, cluster: Cluster, clients: list[Client]) -> None:
        draw = random.Random(self.seed)
        for version, programs in [("present", self.present), ("released", self.released)]:
            restart_all(cluster, programs)
            tell(f"all nodes are of the {version} version", clients)
        self.use_new_level(cluster, clients)
        cluster.programs = self.present
        for upgraded in (1, 2):
            restart(cluster.members[upgraded - 1], self.present)
            require_versions(cluster, upgraded)
            compare_states(cluster)
            tell(f"{upgraded} present and {3 - upgraded} released nodes have compared their states", clients)
        change_members(cluster)
        end = time.monotonic() + self.seconds
        kills = 0
        while time.monotonic() < end:
            restart(draw.choice(cluster.members), draw.choice([self.released, self.present]), kill=True)
            kills += 1
        tell(f"{kills} nodes of either version were killed", clients)
        for version, programs in [("present", self.present), ("released", self.released)]:
            restart_all(cluster, programs)
            tell(f"all nodes are of the {version} version again", clients)

    def upgrade_stopped(self, cluster: Cluster, clients: list[Client]) -> None:
        draw = random.Random(self.seed)
        cluster.processes.until("each client has written", lambda: all(client.writes > WRITES for client in clients))
        late, *quorum = draw.sample(cluster.members, 3)
        for node in [late, *quorum]:
            (node.kill if draw.random() < 0.5 else node.stop)()
        cluster.programs = self.present
        for node in quorum:
            node.start(self.present)
        # The election and the raise take about this long.
        time.sleep(draw.uniform(0, 1))
        restart(quorum[0], kill=True)
        quorum[1].ready()
        tell(f"two nodes serve without {late.name}", clients)
        late.start(self.present)
        late.ready()
        self.use_new_level(cluster, clients)
        compare_states(cluster)
        change_members(cluster)
        for node in cluster.members * 2:
            restart(node, kill=draw.random() < 0.5)
        tell("all nodes have compared their states, and were started again", clients)
        refuse_to_go_back(late, self.released)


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
