#!/usr/bin/env python3
"""Compares `paxos-etcd` with etcd 3.5.30 in the calls that etcd 3.6 and 3.7 have changed.

differential.py covers keys, leases and watches. This script makes the calls of maintenance through
the JSON gateway, first without users, and then as root, as a user without roles, as a stranger, and
with an invalid token. The answers must differ exactly as CHANGED, OPENED and TRANSLATED say.

See common.py for the interface.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import common
from common import CLAIMED, REFERENCE, Untried, expect, same
from launcher import PROGRAMS, request
from with_etcd import start_cluster

MINOR = CLAIMED.rpartition(".")[0] + ".0"
QUOTA = str(1 << 30)
# Call and field -> its value in etcd 3.5.30, and here. None is an absent field.
CHANGED: dict[str, tuple[object, object]] = {
    "/version.etcdserver": (REFERENCE, CLAIMED),
    "/version.etcdcluster": ("3.5.0", MINOR),
    "/version.storage": (None, MINOR),
    "Status.version": (REFERENCE, CLAIMED),
    "Status.storageVersion": (None, MINOR),
    "Status.dbSizeQuota": (None, QUOTA),
    "Status.downgradeInfo": (None, {}),
    "HashKV.hash_revision": (None, "2"),
    "Snapshot.result.version": (None, MINOR),
}
# Call and caller -> the error of etcd 3.5.30. Here, as in etcd 3.7, the call succeeds.
OPENED = {
    ("Status", "user"): "etcdserver: permission denied",
    ("AuthStatus", "user"): "etcdserver: permission denied",
    ("AuthStatus", "stranger"): "etcdserver: user name is empty",
}
# etcd 3.5.30 refuses these calls with UNKNOWN and "auth: TEXT". Here, as in etcd 3.7, the error is
# "etcdserver: TEXT" with the code that other calls have for it.
TRANSLATED = "Hash", "HashKV", "Snapshot", "Defragment"
CODES = {"permission denied": 7, "user name is empty": 3, "invalid auth token": 16}
# Each store has values of its own in these fields, so only their presence is compared.
OWN_VALUES = {
    *("cluster_id", "member_id", "raft_term", "leader", "raftIndex", "raftTerm", "raftAppliedIndex"),
    *("dbSize", "dbSizeInUse", "hash", "blob", "members", "authRevision"),
}
CALLS: dict[str, tuple[str, dict[str, object] | None]] = {
    "/version": ("/version", None),
    "Status": ("/v3/maintenance/status", {}),
    "AuthStatus": ("/v3/auth/status", {}),
    "MemberList": ("/v3/cluster/member/list", {}),
    "Hash": ("/v3/maintenance/hash", {}),
    "HashKV": ("/v3/maintenance/hashkv", {"revision": 2}),
    "Snapshot": ("/v3/maintenance/snapshot", {}),
    "Defragment": ("/v3/maintenance/defragment", {}),
    "Alarm GET": ("/v3/maintenance/alarm", {"action": "GET"}),
    "Alarm DEACTIVATE": ("/v3/maintenance/alarm", {"action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": 1}),
    "MoveLeader": ("/v3/maintenance/transfer-leadership", {"targetID": 1}),
    "Compact": ("/v3/kv/compaction", {"revision": 1000}),
}


def fields(value: Any, path: str) -> dict[str, object]:
    """Flattens an answer to its leaves, by their paths."""
    if path.rpartition(".")[2] in OWN_VALUES:
        return {path: "present"}
    if not (isinstance(value, dict) and value):
        return {path: value}
    return {leaf: found for name in value for leaf, found in fields(value[name], f"{path}.{name}").items()}


class Store:
    def __init__(self, j: common.Journey, binary: Path, name: str) -> None:
        flags = [f"--data-dir={name}", f"--quota-backend-bytes={QUOTA}"]
        self.endpoint = start_cluster(j, binary, 1, flags)[0]
        self.tokens = {"anybody": "", "stranger": "", "invalid token": "invalid.1"}
        for value in "MQ==", "Mg==":
            self.must("kv/put", key="aw==", value=value)

    def must(self, path: str, **body: object) -> Any:
        status, answer = request(self.endpoint, "POST", f"/v3/{path}", body)
        same(status, 200, f"{path}: {answer}")
        return answer

    def enable_auth(self) -> None:
        for name in "root", "user":
            self.must("auth/user/add", name=name, password="secret")
        self.must("auth/role/add", name="root")
        self.must("auth/user/grant", user="root", role="root")
        self.must("auth/enable")
        for name in "root", "user":
            self.tokens[name] = self.must("auth/authenticate", name=name, password="secret")["token"]

    def call(self, name: str, caller: str) -> dict[str, object]:
        """Returns the fields of the answer, or `error` and `code`. Of a stream, it reads the first message."""
        path, body = CALLS[name]
        headers = {"authorization": self.tokens[caller]} if self.tokens[caller] else {}
        _, answer = request(self.endpoint, "GET" if body is None else "POST", path, body, headers)
        if isinstance(answer, str):
            answer = json.loads(answer.partition("\n")[0])
        # It is absent if the snapshot fits into one message.
        answer.get("result", {}).pop("remaining_bytes", None)
        # A stream wraps its error in a field.
        failure = answer["error"] if isinstance(answer.get("error"), dict) else answer
        if "message" in failure:
            return {"error": failure["message"], "code": failure.get("code", failure.get("grpc_code"))}
        return fields(answer, name)


def compare(etcd: Store, ours: Store, name: str, caller: str) -> list[str]:
    """Returns each difference that is not listed, and each listed one that is missing."""
    theirs = etcd.call(name, caller)
    if error := OPENED.get((name, caller)):
        same(theirs.get("error"), error, f"etcd's answer to {name}")
        theirs = etcd.call(name, "root")
    wanted = dict(theirs)
    if (name, caller) == ("AuthStatus", "stranger"):
        # Unlike etcd 3.7, a node doesn't show the store's revision to a stranger.
        del wanted["AuthStatus.header.revision"]
    if name in TRANSLATED and "error" in theirs:
        text = str(theirs["error"]).removeprefix("auth: ")
        same(theirs, {"error": f"auth: {text}", "code": 2}, f"etcd's answer to {name}")
        wanted = {"error": f"etcdserver: {text}", "code": CODES[text]}
    for path, (old, new) in CHANGED.items():
        if path.startswith(f"{name}.") and "error" not in theirs:
            same(theirs.get(path), old, f"{path} in etcd")
            wanted[path] = new
    got = ours.call(name, caller)
    return [
        f"{name} by {caller}: {path}: got {got.get(path)!r}, wanted {wanted.get(path)!r}"
        for path in sorted({*wanted, *got})
        if got.get(path) != wanted.get(path)
    ]


def travel(j: common.Journey) -> str:
    binary = common.etcd_programs(REFERENCE) / "etcd"
    if REFERENCE not in j.run(binary, "--version"):
        raise Untried(f"{binary} is not etcd {REFERENCE}")
    etcd = Store(j, binary, "theirs")
    j.step("paxos-etcd starts")
    ours = Store(j, PROGRAMS / "paxos-etcd", "ours")

    j.step("without users")
    wrong = [line for name in CALLS for line in compare(etcd, ours, name, "anybody")]

    j.step("with users")
    etcd.enable_auth()
    ours.enable_auth()
    for caller in "root", "user", "stranger", "invalid token":
        wrong += [line for name in CALLS for line in compare(etcd, ours, name, caller)]
    for line in wrong:
        print(line)
    expect(not wrong, f"{len(wrong)} fields are not as listed")
    return f"{len(CALLS)} calls differ from etcd {REFERENCE} only as listed"


if __name__ == "__main__":
    common.main("versions", travel, own_cluster=True)
