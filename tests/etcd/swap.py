#!/usr/bin/env python3
"""`paxos-etcd` takes over the directory of etcd's only member, and leaves all others untouched."""

from __future__ import annotations

import base64
import hashlib
import itertools
import shutil
import signal
from pathlib import Path
from typing import Any

import common
from common import expect, same
from launcher import request
from snapshots import ANN, OURS, ROOT, USERS, Members


class Host(Members):
    def __init__(self, j: Any, name: str, *flags: str, count: int = 1) -> None:
        super().__init__(j, name, count)
        self.flags, self.etcd, self.data = flags, self.tools / "etcd", j.folder / self.names[0]

    def command(self, program: Path, n: int) -> list[object]:
        return [*super().command(program, n), "--bcrypt-cost=4", "--heartbeat-interval=50", *self.flags]

    def serve(self, program: Path) -> None:
        self.start(program, 0)
        self.ready()

    def kill(self) -> None:
        self.j.stop(self.processes.pop(0), signal.SIGKILL)

    def is_refused(self, why: str) -> None:
        before = files(self.data)
        self.j.run(*self.command(OURS, 0), fails=why)
        same(files(self.data), before, "the files of etcd")

    def has(self, value: str) -> None:
        same(self("get", "a", "--print-value-only").strip(), value, "the value")


def files(folder: Path) -> dict[Path, tuple[int, int]]:
    return {file: (file.stat().st_size, file.stat().st_mtime_ns) for file in folder.rglob("*")}


def digests(folder: Path) -> dict[str, str]:
    return {it.name: hashlib.sha256(it.read_bytes()).hexdigest() for it in folder.rglob("*") if it.is_file()}


def in_and_back(j: Any) -> None:
    j.step("a member with users, leases, snapshots and several segments in its own WAL folder")
    host = Host(j, "long", "--wal-dir=long0/wal", "--snapshot-count=20")
    host.serve(host.etcd)
    body = {"key": "YQ==", "value": base64.b64encode(bytes(1 << 20)).decode()}
    for _ in range(65):
        same(request(host.clients[0].removeprefix("http://"), "POST", "/v3/kv/put", body)[0], 200, "a write")
    host("put", "a", "leased", "--lease", host("lease", "grant", "3000").split()[1])
    for line in USERS:
        host(*(word.replace("_", " ") for word in line.split()))
    wanted, revision = host.contents(), host.revision()
    host("put", "a", "denied", ANN, fails="permission denied")
    host("del", "absent", ROOT)
    j.run(*host.command(OURS, 0), fails="still running")
    host.stop()
    before = digests(host.data)
    expect(sum(name.endswith(".wal") for name in before) > 1, "the WAL has only one segment")
    host.serve(OURS)
    same(host.contents(), wanted, "the contents")
    expect(host.revision() > revision, "the revision has gone back")
    host("put", "a", "later", ROOT)
    later = host.contents()
    host("snapshot", "save", "later.db", ROOT)
    host.stop()
    same(digests(host.data / "member/before-swap"), before, "the files that are kept aside")

    j.step("etcd and etcdutl fail on the placeholders, and both ways back work")
    j.run(*host.command(host.etcd, 0), fails="failed to open database")
    restore = [host.tools / "etcdutl", "snapshot", "restore", "--skip-hash-check", host.data / "member/snap/db"]
    j.run(*restore, "--data-dir=copy", fails="failed to open database")
    j.run(host.tools / "etcdctl", "backup", "--data-dir", host.data, "--backup-dir=v2", env={"ETCDCTL_API": "2"})
    host.flags = ("--data-dir=long0/member/before-swap",)
    host.serve(host.etcd)
    same(host.contents(), wanted, "the contents before the swap")
    host.stop()
    host.flags = ()
    host.restore(0, "later.db")
    for program in (host.etcd, OURS):
        host.serve(program)
        same(host.contents(), later, "the later contents")
        host.stop()
    host.remove()


def killed_etcd(j: Any) -> None:
    j.step("a killed etcd moves in only if its db has all writes")
    host = Host(j, "killed", "--backend-batch-interval=1h")
    host.serve(host.etcd)
    host("put", "a", "1")
    host.kill()
    host.is_refused("stop it cleanly")
    host.serve(host.etcd)
    # etcd is ready before it handles SIGTERM, and logs this line afterwards.
    j.until("etcd's second start", lambda: j.output(host.names[0]).count("notifying init daemon") == 2, 60)
    host.stop()
    host.serve(host.etcd)
    host("endpoint", "health")
    host.kill()
    host.serve(OURS)
    host.has("1")
    host.remove()


def one_of_three(j: Any) -> None:
    j.step("a member of three moves in only after the others were removed")
    host = Host(j, "three", count=3)
    host.flags = ("--strict-reconfig-check=false",)
    host.start(host.etcd, 0, 1, 2)
    host.ready()
    host("put", "a", "1")
    j.stop(host.processes.pop(0))
    host.is_refused("not the only member")
    host.serve(host.etcd)

    def remove_others() -> bool:
        others = [line.split(",")[0] for line in host("member", "list").splitlines() if "three0" not in line]
        # etcd drops a request while it replaces a removed leader.
        return not [host("member", "remove", other, "--command-timeout=3s") for other in others]

    j.until("the removals", remove_others, 60)
    host.stop()
    host.serve(OURS)
    host.has("1")
    host.remove()


def killed_swaps(j: Any) -> int:
    j.step("a swap is killed at each of its syncs, and etcd writes on wherever it still starts")
    host = Host(j, "crash")
    host.serve(host.etcd)
    host("put", "a", "1")
    host.stop()
    host.data.rename(j.folder / "original")
    for number in itertools.count(1):
        j.run("cp", "-a", "--sparse=always", "original", host.data)
        j.run("strace", "-efsync", f"-einject=fsync:signal=KILL:when={number}", *host.command(OURS, 0), fails="KILL")
        has_store, value = (host.data / "member/paxos/data.mdb").exists(), "1"
        if b"NOT A BACKUP" not in (host.data / "member/snap/db").read_bytes():
            host.serve(host.etcd)
            host.has("1")
            host("put", "a", value := "2")
            host.stop()
        host.serve(OURS)
        host.has(value)
        host.stop()
        expect(list(host.data.glob("member/before-swap/member/wal/*.wal")), "etcd's WAL is not kept")
        shutil.rmtree(host.data)
        if has_store:
            break
    return number


def swap(j: Any) -> str:
    in_and_back(j)
    killed_etcd(j)
    one_of_three(j)
    return f"{killed_swaps(j)} killed swaps lost nothing"


if __name__ == "__main__":
    common.main("swap", swap, own_cluster=True)
