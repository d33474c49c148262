#!/usr/bin/env python3
"""Snapshots go from etcd to this store and back, with their keys, leases, users and roles.

SNAPSHOT_MIB says how much further data they have.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Any

import common
from common import expect, same
from launcher import PROGRAMS, Cluster, request

MIB = int(os.environ.get("SNAPSHOT_MIB", "32"))
# What a program that converts a snapshot may take of memory, whatever its size.
CONVERTER_BYTES = 256 << 20
# The data may have half of the quota of a node, and count with half more than their size.
QUOTA_MIB = 128 + 3 * MIB
ROOT, ANN = "--user=root:of root", "--user=ann:of ann"
OURS = PROGRAMS / "paxos-etcd"
USERS = (
    "user add root --new-user-password=of_root",
    "user grant-role root root",
    "user add ann --new-user-password=of_ann",
    "user add spiffe://a/b --no-password",
    "role add clerk",
    "role grant-permission clerk read a b",
    "role grant-permission clerk write w --prefix",
    "role add unused",
    "user grant-role ann clerk",
    "auth enable",
)


class Members:
    """Members with etcd's flags, which any of the two programs may run."""

    def __init__(self, j: Any, name: str, count: int) -> None:
        self.j, self.tools = j, common.etcd_programs(common.REFERENCE)
        self.names = [f"{name}{n}" for n in range(count)]
        self.clients, self.peers = ([f"http://127.0.0.1:{j.port()}" for _ in range(count)] for _ in range(2))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.peaks: Counter[int] = Counter()

    def identity(self, n: int) -> list[str]:
        members = ",".join(f"{name}={peer}" for name, peer in zip(self.names, self.peers, strict=True))
        name, peer = self.names[n], self.peers[n]
        return [
            f"--name={name}",
            f"--data-dir={name}",
            f"--initial-cluster={members}",
            f"--initial-advertise-peer-urls={peer}",
        ]

    def command(self, program: Path, n: int) -> list[object]:
        urls = [f"--listen-peer-urls={self.peers[n]}", f"--listen-client-urls={self.clients[n]}"]
        return [
            program,
            *self.identity(n),
            *urls,
            f"--advertise-client-urls={self.clients[n]}",
            "--quota-backend-bytes=8589934592",
            *([f"--memory-max-mib={QUOTA_MIB}"] if program == OURS else []),
        ]

    def restore(self, n: int, file: str, *flags: str) -> None:
        shutil.rmtree(self.j.folder / self.names[n], ignore_errors=True)
        self.j.run(self.tools / "etcdutl", "snapshot", "restore", file, *self.identity(n), *flags, seconds=300)

    def start(self, program: Path, *numbers: int) -> None:
        self.processes.update({n: self.j.start(self.names[n], *self.command(program, n)) for n in numbers})

    def ready(self) -> None:
        for n in self.processes:
            at = self.clients[n].removeprefix("http://")
            self.j.until("ready", lambda at=at: request(at, "GET", "/readyz")[0] == 200, 600, self.processes.values())

    def check_memory(self) -> None:
        for process in self.processes.values():
            self.j.step(f"a member has had {self.peaks[process.pid]} of its {QUOTA_MIB} MiB")
            expect(0 < self.peaks[process.pid] <= QUOTA_MIB, "a member is beyond its quota")

    def measure_memory(self) -> None:
        """Samples the anonymous memory of the members. The kernel's own peak counts mapped files."""
        while True:
            for process in list(self.processes.values()):
                with suppress(OSError):
                    found = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
                    self.peaks[process.pid] = max(self.peaks[process.pid], int(found[1]) >> 10 if found else 0)
            time.sleep(0.02)

    def stop(self) -> None:
        while self.processes:
            self.j.stop(self.processes.popitem()[1])

    def remove(self) -> None:
        self.stop()
        for name in self.names:
            shutil.rmtree(self.j.folder / name)

    def __call__(self, *words: str, **options: Any) -> str:
        at = f"--endpoints={self.clients[0]}"
        return str(self.j.run(self.tools / "etcdctl", at, "--command-timeout=300s", *words, seconds=300, **options))

    def contents(self) -> list[object]:
        """All that must be the same after a restore."""
        records = hashlib.sha256()
        for first in "0123456789" if MIB > 100 else "":
            records.update(
                json.dumps(json.loads(self("get", f"z{first}", "--prefix", "-wjson", ROOT)).get("kvs")).encode()
            )
        small = json.loads(self("get", "!", "z" if MIB > 100 else "~", "-wjson", ROOT))["kvs"]
        leases = sorted(self("lease", "list", ROOT).split()[3:])
        ttls = [re.findall(r"TTL\(\d+s\)|keys.*", self("lease", "timetolive", it, "--keys", ROOT)) for it in leases]
        users = [
            self(kind, "get", name, ROOT) for kind in ("user", "role") for name in self(kind, "list", ROOT).split()
        ]
        self("get", "a", ANN)
        self("get", "w", ANN, fails="permission denied")
        self("get", "a", fails="user name is empty")
        return [
            records.hexdigest(),
            hashlib.sha256(json.dumps(small).encode()).hexdigest(),
            len(small),
            leases,
            ttls,
            users,
        ]

    def revision(self) -> int:
        return int(json.loads(self("get", "a", "-wjson", ROOT))["header"]["revision"])


def fill(etcd: Members) -> None:
    def put(number: int) -> None:
        keys = (f"z{number % 10}/{number}/{n}".encode() for n in range(128))
        puts = [
            {"key": base64.b64encode(key).decode(), "value": base64.b64encode(os.urandom(4096)).decode()}
            for key in keys
        ]
        body = {"success": [{"request_put": it} for it in puts]}
        same(
            request(etcd.clients[0].removeprefix("http://"), "POST", "/v3/kv/txn", body)[0],
            200,
            "the status of a write",
        )

    for words in ("put a 1", "put gone 1", "put a 2", "del gone", "put back 1", "compact 4", "del back", "put back 2"):
        etcd(*words.split())
    etcd("put", "empty", "")
    etcd("put", "leased", "v", "--lease", etcd("lease", "grant", "3000").split()[1])
    etcd("lease", "grant", "4000")
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(put, range(2 * MIB)))
    for line in USERS:
        etcd(*(word.replace("_", " ") for word in line.split()))


def travel(j: Any) -> str:
    j.step("etcd is filled, and saves a snapshot")
    old, ours, back = Members(j, "old", 1), Members(j, "ours", 3), Members(j, "back", 1)
    etcd = old.tools / "etcd"
    old.start(etcd, 0)
    old.ready()
    fill(old)
    wanted, revision = old.contents(), old.revision()
    old("snapshot", "save", "etcd.db", ROOT)
    old("put", "later", "v", ROOT)
    old("snapshot", "save", "later.db", ROOT)
    old.remove()

    j.step("founders with different snapshots refuse each other")
    for n, file in enumerate(("etcd.db", "later.db")):
        ours.restore(n, file)
    j.run(*ours.command(OURS, 0), "--quota-backend-bytes=8000000", fails="raise it", seconds=300)
    ours.start(OURS, 0, 1)
    j.until(
        "a refusal", lambda: "another snapshot" in j.output("ours0") + j.output("ours1"), 120, ours.processes.values()
    )
    ours.stop()
    (j.folder / "later.db").unlink()

    j.step("three founders restore it, although their first leader is killed")
    bump = 1 << 51
    Thread(target=ours.measure_memory, daemon=True).start()
    for n in range(3):
        ours.restore(n, "etcd.db", f"--bump-revision={bump}", "--mark-compacted")
    ours.start(OURS, 0, 1, 2)
    leader = j.until("a restore", lambda: [n for n in range(3) if '"detail":"begin"' in j.output(f"ours{n}")], 300)[0]
    j.stop(ours.processes[leader], signal.SIGKILL)
    ours.start(OURS, leader)
    ours.ready()
    same(ours.contents(), wanted, "the contents")
    expect(ours.revision() > revision + bump, "the revision has gone back")
    ours.check_memory()

    j.step("a restart restores nothing again, and etcd cannot start there")
    ours("del", "back", ROOT)
    ours.stop()
    j.run(*ours.command(etcd, 0), fails="failed to open database")
    ours.start(OURS, 0, 1, 2)
    ours.ready()
    same(ours("get", "back", ROOT), "", "a deleted key")
    expect(not list(j.folder.glob("ours*/member/restore")), "the snapshot is still there")
    changed, revision = ours.contents(), ours.revision()

    j.step("etcdutl makes a working etcd of our snapshot")
    ours("snapshot", "save", "denied.db", ANN, fails="permission denied")
    ours("snapshot", "save", "ours.db", ROOT)
    ours.check_memory()

    j.step("a member that loses its disk founds no second cluster, with the flags of `kubeadm upgrade`")
    j.stop(ours.processes.pop(2))
    shutil.rmtree(j.folder / "ours2")
    ours.processes[2] = j.start("wiped", *ours.command(OURS, 2), f"--initial-cluster=ours2={ours.peers[2]}")
    j.until("the fence", lambda: "fenced" in j.output("wiped"), 60, ours.processes.values())
    same(request(ours.clients[2].removeprefix("http://"), "GET", "/readyz")[0], 503, "the status of its probe")
    ours.remove()
    status = json.loads(j.run(old.tools / "etcdutl", "snapshot", "status", "ours.db", "-wjson", seconds=300))
    same(status["revision"], revision, "the revision of the snapshot")
    back.restore(0, "ours.db")
    back.start(etcd, 0)
    back.ready()
    same((back.contents(), back.revision()), (changed, revision), "the contents and the revision")
    back("put", "a", "3", ROOT)
    same(json.loads(back("get", "a", "-wjson", ROOT))["kvs"][0]["version"], 3, "the version after a write")
    back("del", "z", "--prefix", ROOT)
    back("compact", "--physical", str(back.revision()), ROOT)
    back("defrag", ROOT)
    back.remove()

    j.step("`kv restore` takes etcd's snapshot, in bounded memory")
    cluster = Cluster(j).start()
    endpoints = [f"--endpoint=http://{endpoint}" for endpoint in cluster.endpoints]
    j.run("prlimit", f"--data={CONVERTER_BYTES}", PROGRAMS / "kv", *endpoints, "restore", "etcd.db", seconds=900)
    back.clients = [f"http://{cluster.endpoints[0]}"]
    same(back.contents(), wanted, "the contents")
    return f"{(j.folder / 'etcd.db').stat().st_size >> 20} MiB moved in and back"


if __name__ == "__main__":
    common.main("snapshots", travel, own_cluster=True)
