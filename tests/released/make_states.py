#!/usr/bin/env python3
"""Makes the archives of the key-value store in tests/data/released/cb1b2054/, with the binaries of that commit.

Each function brings nodes into one state, records their whole content, and kills them. It then asks `logcat`
whether the data directories are in that state. tests/data/README.md describes the archives.
"""

from __future__ import annotations

import argparse
import base64
import json
import random
import re
import shutil
import tarfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from make_store import KEYS, Recorder, path_of, transact, write
from releases import ROOT, Cluster, Node, Processes, released_programs
from states import COMMIT, FAR_BEHIND, RECEIVING, archive, interrupt_snapshot

OPTIONS = {"cluster": "released", "store_max_mib": 256, "snapshot_every": 64, "tail": 16}
# The log names the ports, so the test must use them too. Each archive has twelve of its own.
FIRST_PORT, PORTS = 14_320, 12
# One more than a write can access below feature level 3.
TOO_MANY_KEYS = 125_001
NEVER_EXPIRES = 1_000_000


@dataclass
class Stored:
    """What `logcat` finds in a data directory."""

    text: str
    decided: int
    snapshot: int
    first: int
    is_receiving: bool

    def entries_after_snapshot(self) -> str:
        entries = re.findall(r"^(\d+): (.*)", self.text, re.MULTILINE)
        return "\n".join(entry for slot, entry in entries if int(slot) >= self.snapshot)


@dataclass
class Maker:
    """Makes one archive."""

    name: str
    processes: Processes
    programs: Path
    first_port: int

    def configure(self, size: int, **options: object) -> Recorder:
        ports = range(self.first_port, self.first_port + 2 * size, 2)
        addresses = [(f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}") for port in ports]
        self.cluster = Cluster(self.processes, addresses, OPTIONS | options, self.programs)
        self.nodes = self.cluster.members
        self.recorder = Recorder(self.nodes[0])
        return self.recorder

    def start(self, size: int, level: int, **options: object) -> Recorder:
        self.configure(size, initial_feature_level=level, **options)
        self.cluster.start()
        assert self.level() == level
        return self.recorder

    def level(self) -> int:
        return int(self.nodes[0].done("GET", "/config")["level"])

    def stored(self, node: Node) -> Stored:
        text = self.processes.run(self.programs / "logcat", node.data)
        found = re.search(r"decided below (\d+).*\n# snapshot of slot (\d+).*entries from (\d+) on", text)
        assert found, text
        decided, snapshot, first = map(int, found.groups())
        return Stored(text, decided, snapshot, first, bool(re.search("^# arriving .* up to", text, re.MULTILINE)))

    def write_until_just_after_snapshot(self) -> None:
        """Leaves room in the log for the writes that must not get into a snapshot."""

        def is_just_after_snapshot() -> bool:
            self.nodes[0].done("PUT", "/kvstore/counter", {"val": "counted"})
            status = self.nodes[0].status()
            return bool(status["snapshot"] > 0 and 2 <= status["decided"] - status["snapshot"] <= 8)

        self.processes.until("a new snapshot", is_just_after_snapshot, 120)

    def fill(self, seed: int, count: int) -> None:
        """Writes keys of every kind that the cluster's level has."""
        node, draw = self.nodes[0], random.Random(seed)
        write(self.recorder, draw, count, deletes=True)
        if self.level() >= 2:
            lease = node.done("POST", "/leases", {"ttl": NEVER_EXPIRES, "id": seed})["lease"]
            transact(node, draw, [0, lease], 3)

    def record_content(self) -> None:
        """Records reads that cover every key, lease, user and member."""
        level = self.level()

        def read(path: str) -> Any:
            self.recorder.keep(200, self.recorder.send("GET", path))
            return self.recorder.kept[-1]["answer"]

        for key in [*KEYS, "never"] if level >= 2 else sorted({*KEYS, "never", *read("/kvstore/")}):
            read(path_of(key))
        # Level 1 adds the disk IDs to this answer. `/config` has the members, too.
        if level >= 1:
            read("/members")
        read("/users")
        if level < 2:
            return
        read("/leases")
        start = b"\0"
        while (page := read(f"/range?encoding=base64&limit=10000&end=AA%3D%3D&key={in_query(start)}"))["more"]:
            start = base64.b64decode(page["records"][-1]["key"]) + b"\0"

    def kill(self) -> list[Stored]:
        """Records the content, and kills the nodes. Returns what each data directory holds."""
        self.record_content()
        self.config = self.nodes[0].done("GET", "/config")
        for node in self.nodes:
            if node.process:
                node.kill()
        return [self.stored(node) for node in self.nodes if (self.processes.folder / node.data).exists()]

    def pack(self, *files: str, **more: object) -> None:
        commands = [[Path(str(node.program[-1])).name, *map(str, node.arguments)] for node in self.nodes]
        expected = {
            "first_port": self.first_port,
            "nodes": [{"command": command, "http": node.http} for command, node in zip(commands, self.nodes)],
            "headers": self.cluster.headers,
            "config": self.config,
            "exchanges": self.recorder.kept,
            **more,
        }
        needs_config = any("nodes.json" in command for command in commands)
        archive(self.processes.folder, self.name, expected, *files, *(["nodes.json"] if needs_config else []))


def in_query(key: bytes) -> str:
    return quote(base64.b64encode(key), safe="")


def lagging(level: int, maker: Maker) -> None:
    maker.start(5, level)
    maker.fill(1, 80)
    for number in FAR_BEHIND, RECEIVING:
        maker.nodes[number].done("GET", "/kvstore/never")
        maker.nodes[number].kill()
    for number in range(40):
        maker.nodes[0].done("PUT", f"/kvstore/missed/{number}", {"val": f"value {number} " * 5000})
    maker.fill(2, 120)
    maker.write_until_just_after_snapshot()
    maker.fill(3, 5)

    receiving, listen = maker.nodes[RECEIVING], maker.cluster.address()
    config = json.loads(json.dumps(maker.cluster.config))
    config["nodes"][RECEIVING]["listen"] = {"rpc": listen, "http": receiving.http}
    (maker.processes.folder / "nodes.json").write_text(json.dumps(config))
    interrupt_snapshot(
        maker.processes,
        receiving.rpc,
        listen,
        receiving.start,
        receiving.kill,
        lambda: maker.stored(receiving).is_receiving,
    )
    (maker.processes.folder / "nodes.json").write_text(json.dumps(maker.cluster.config))

    stored = maker.kill()
    assert [it.is_receiving for it in stored] == [False] * 4 + [True]
    assert 0 < stored[FAR_BEHIND].decided < min(it.first for it in stored[:3])
    maker.pack()


def raised(maker: Maker) -> None:
    maker.start(3, 0)
    maker.fill(1, 80)
    maker.write_until_just_after_snapshot()
    maker.fill(2, 5)
    before_raise = maker.nodes[0].status()["decided"]
    maker.processes.until("level 5", lambda: maker.nodes[0].ask("POST", "/upgrade")["level"] == 5)
    maker.fill(3, 5)
    for node in maker.nodes:
        node.done("GET", "/kvstore/never")
    for stored in maker.kill():
        assert 0 < stored.snapshot < before_raise, stored.text[:500]
        assert stored.entries_after_snapshot().count("RaiseLevel") >= 5
    maker.pack()


def lease_revoked_by_another_user(maker: Maker) -> None:
    recorder, node = maker.start(3, 2), maker.nodes[0]
    maker.fill(1, 20)
    recorder.tokens["admin"] = maker.cluster.require_token()
    for user in "ann", "bob":
        recorder.tokens[user] = node.done("PUT", f"/users/{user}", {"rights": ["write:shared/"]})["token"]
    maker.write_until_just_after_snapshot()
    # From level 3 on, the lease would belong to Ann, and Bob's request would be refused.
    for user, method, path, body in [
        ("ann", "POST", "/leases", {"ttl": NEVER_EXPIRES, "id": 77}),
        ("ann", "POST", "/txn", {"success": [{"put": {"key": "shared/leased", "val": "v", "lease": 77}}]}),
        ("bob", "DELETE", "/leases/77", None),
    ]:
        exchange = recorder.send(method, path, body, user)
        assert exchange["status"] == 200, exchange
    recorder.keep(404, recorder.send("GET", "/leases/77"))
    recorder.keep(200, recorder.send("GET", "/kvstore/shared/leased", user="ann"))
    assert recorder.kept[-1]["answer"]["val"] == ""
    assert "Revoke" in maker.kill()[0].entries_after_snapshot()
    maker.pack()


def write_of_too_many_keys(maker: Maker) -> None:
    recorder, node = maker.start(1, 2), maker.nodes[0]
    for first in range(0, TOO_MANY_KEYS, 128):
        numbers = range(first, min(first + 128, TOO_MANY_KEYS))
        node.done("POST", "/txn", {"success": [{"put": {"key": f"n/{number:06}", "val": ""}} for number in numbers]})
    maker.write_until_just_after_snapshot()
    # The entry is in the log, but has no effect. From level 3 on, it would delete the keys.
    refused = recorder.send("POST", "/txn", {"success": [{"delete": {"prefix": "n/"}}]})
    assert refused["status"] in (400, 413) and "125" in refused["answer"]["error"], refused
    node.done("PUT", "/kvstore/last", {"val": "after the refusal"})
    assert node.done("GET", "/range?prefix=n/&count_only=true")["count"] == TOO_MANY_KEYS
    assert "Delete" in maker.kill()[0].entries_after_snapshot()
    maker.pack()


def unfinished_restore(maker: Maker) -> None:
    maker.start(1, 2)
    maker.fill(1, 80)
    maker.cluster.kv("backup", "backup.ndjson")
    restored = maker.nodes[0].done("GET", "/range?prefix=&encoding=base64")["records"]
    maker.nodes[0].kill()
    shutil.rmtree(maker.processes.folder / "data")
    lines = list(map(json.loads, (maker.processes.folder / "backup.ndjson").read_text().splitlines()))
    records = [line for line in lines if ("key" in line or "key_base64" in line) and "lease" not in line]

    recorder, node = maker.start(3, 2), maker.nodes[0]
    node.done("POST", "/restore", {"begin": {"revision": lines[1]["revision"]}})
    node.done("POST", "/restore", {"records": records[: len(records) // 2]})
    recorder.keep(200, recorder.send("GET", "/restore/status"))
    assert recorder.kept[-1]["answer"] == {"unfinished": True}
    assert "Restore" in maker.kill()[0].entries_after_snapshot()
    maker.pack("backup.ndjson", restored=restored)


def replaced(has_returned: bool, maker: Maker) -> None:
    maker.start(3, 0)
    maker.fill(1, 80)
    folder, lost = maker.processes.folder, maker.nodes[2]
    old_disk = disk_id(maker.stored(lost))
    lost.kill()
    shutil.rmtree(folder / lost.data)
    for node in maker.nodes[:2]:
        maker.nodes[0].ready()
        maker.nodes[1].ready()
        node.stop()
        maker.processes.run(maker.programs / "node", "replace", "nodes.json", node.number, lost.number)
        node.start()
    if has_returned:
        lost.start()
        lost.ready()
    maker.fill(2, 10)
    stored = maker.kill()
    assert len(stored) == (3 if has_returned else 2)
    # A disk ID of 0 stands for the next disk that connects.
    new_disk = disk_id(stored[2]) if has_returned else 0
    assert new_disk != old_disk
    for node in maker.nodes[:2]:
        assert json.loads((folder / node.data / "peers.json").read_text())["stores"]["2"] == new_disk
    maker.pack()


def disk_id(stored: Stored) -> int:
    return int(stored.text.splitlines()[0].split()[-1], 16)


def as_etcd(node: Node, members: list[Node], *flags: str) -> None:
    """Makes `node` run `paxos-etcd` from its next start on."""
    node.program = [node.cluster.programs / "paxos-etcd"]
    node.arguments = [
        f"--name=m{node.number}",
        f"--data-dir={node.data}",
        f"--listen-peer-urls=http://{node.rpc}",
        f"--initial-advertise-peer-urls=http://{node.rpc}",
        f"--listen-client-urls=http://{node.http}",
        f"--advertise-client-urls=http://{node.http}",
        "--initial-cluster=" + ",".join(f"m{member.number}=http://{member.rpc}" for member in members),
        *flags,
    ]


def start_etcd(members: list[Node], starting: list[Node], *flags: str) -> None:
    for node in starting:
        as_etcd(node, members, *flags)
        node.start()
    for node in starting:
        node.done("GET", "/readyz")


def pack_etcd(maker: Maker, *folders: str) -> None:
    """Packs members of `paxos-etcd`, each of which must have `folders` below `member/`."""
    listed = maker.nodes[0].done("POST", "/v3/cluster/member/list", {})
    maker.kill()
    for node in maker.nodes:
        for folder in ["paxos/bootstrap.json", "snap/db", "wal", *folders]:
            assert (maker.processes.folder / node.data / "member" / folder).exists(), folder
    maker.pack(etcd={"cluster_id": listed["header"]["cluster_id"], "members": listed["members"]})


def etcd_cluster(maker: Maker) -> None:
    maker.configure(3)
    nodes = maker.nodes
    start_etcd(nodes[:2], nodes[:2])
    maker.fill(1, 300)
    nodes[0].done("POST", "/v3/cluster/member/add", {"peerURLs": [f"http://{nodes[2].rpc}"]})
    start_etcd(nodes, nodes[2:], "--initial-cluster-state=existing")
    nodes[0].done("GET", "/members?settled=true")
    maker.fill(2, 10)
    pack_etcd(maker)


def etcd_swapped(maker: Maker) -> None:
    maker.configure(1)
    folder, [node] = maker.processes.folder, maker.nodes
    with tarfile.open(ROOT / "tests/node/etcd/killed_etcd.tar.gz") as of_etcd:
        of_etcd.extractall(folder)
    (folder / "data").mkdir()
    (folder / "m0.etcd").rename(folder / node.data)
    start_etcd([node], [node])
    assert node.done("GET", "/range?key=old")["count"] == 1
    maker.fill(1, 20)
    pack_etcd(maker, "before-swap")


def etcd_forced(maker: Maker) -> None:
    maker.configure(2)
    start_etcd(maker.nodes, maker.nodes)
    maker.fill(1, 20)
    for node in maker.nodes:
        node.kill()
    shutil.rmtree(maker.processes.folder / maker.nodes.pop().data)
    start_etcd(maker.nodes, maker.nodes, "--force-new-cluster")
    maker.fill(2, 10)
    # The test starts the member without the flag, as an operator does.
    as_etcd(maker.nodes[0], maker.nodes)
    pack_etcd(maker, "before-recovery", "forced")


# An archive's position gives it its ports.
STATES: dict[str, Callable[[Maker], None]] = {
    **{f"level-{level}-lagging": partial(lagging, level) for level in range(6)},
    "level-5-raised-from-0": raised,
    "level-2-lease-revoked-by-another-user": lease_revoked_by_another_user,
    "level-2-write-of-too-many-keys": write_of_too_many_keys,
    "level-2-unfinished-restore": unfinished_restore,
    "level-0-replaced": partial(replaced, True),
    "level-0-unfinished-replacement": partial(replaced, False),
    "etcd-cluster": etcd_cluster,
    "etcd-swapped": etcd_swapped,
    "etcd-forced": etcd_forced,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", choices=list(STATES), help="the archives to make; all if none is given")
    parser.add_argument("--programs", type=Path, help=f"the directory of the binaries of {COMMIT}; built if not given")
    flags = parser.parse_args()
    programs = (flags.programs or released_programs(COMMIT)).resolve()
    for name in flags.names or STATES:
        with Processes() as processes:
            STATES[name](Maker(name, processes, programs, FIRST_PORT + PORTS * list(STATES).index(name)))


if __name__ == "__main__":
    main()
