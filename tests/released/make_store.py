#!/usr/bin/env python3
"""Makes the stores of a release at its newest feature level, for `tests/node/levels/released.rs`.

Three voters and a learner get users, a changed setting, sessions and writes with idempotency keys,
and are killed. From feature level 2 on they also get transactions, binary keys, leases, a compaction
and the history above it, and from level 3 on a role, a password and a lease with an owner. The archive
tests/data/released/COMMIT.tar.xz holds:

data/             their data directories
config.json       the configuration of the voters
backup.ndjson     a backup
expected.json     the learner's command, the users' secrets, and requests with the release's answers
"""

from __future__ import annotations

import argparse
import base64
import json
import random
import shutil
from pathlib import Path
from typing import Any
from urllib.parse import quote

from releases import RELEASES, Cluster, Node, Processes, pack, released_programs, request

# The log names the ports, so the test must use them too. Each release has ten of its own, below the
# ports of all other tests.
FIRST_PORT = 14_190
OPTIONS = {"cluster": "released", "store_max_mib": 64, "snapshot_every": 64, "tail": 16, "tombstones_max": 2}
KEYS = [*(f"k{number:02}" for number in range(60)), "a/b/c", "Umlaut ä", "日本語", "percent%41", "x" * 500, "+🙂+"]
VALUES = ["v", '{"json": [1, 2]}', '\n\t"quoted"\\', "ein längerer Wert " * 20, "y" * 20_000]
BINARY_KEYS = [*(b"bytes/%d" % number for number in range(9)), b"bytes/\0\xff\xfe", b"bytes/" + b"long" * 400]
# The large value makes the journals wrap, and the nodes write checkpoints.
BINARY_VALUES = [b"", b"v", b"\0\xff" * 50, b"z" * 200_000]


def path_of(key: str) -> str:
    return "/kvstore/" + quote(key, safe="")


class Recorder:
    """Sends requests to a cluster, and keeps those that must get the same answer later."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.tokens: dict[str, str] = {}
        self.passwords: dict[str, str] = {}
        self.kept: list[dict[str, Any]] = []

    def send(self, method: str, path: str, body: Any = None, user: str = "admin", **headers: str) -> dict[str, Any]:
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if user in self.tokens:
            headers["authorization"] = f"Bearer {self.tokens[user]}"
        text = "" if body is None else json.dumps(body)
        status, answer = request(self.node.http, method, path, text, headers)
        return {"method": method, "path": path, "body": text, "headers": headers, "status": status, "answer": answer}

    def keep(self, status: int, exchange: dict[str, Any]) -> None:
        assert exchange["status"] == status, exchange
        self.kept.append(exchange)


def administer(cluster: Cluster, learner: Node, recorder: Recorder) -> None:
    """Raises the level, changes a setting, and adds a learner and two users."""
    recorder.node.done("POST", "/upgrade")
    recorder.node.done("PUT", "/config", {"window": 16})
    cluster.join(learner, "add", "--learner")
    learner.start()
    learner.ready()
    recorder.tokens["admin"] = cluster.require_token()
    recorder.tokens["shop"] = recorder.node.done("PUT", "/users/shop", {"rights": ["write:a/", "read:k0"]})["token"]


def write(recorder: Recorder, draw: random.Random, count: int, deletes: bool) -> None:
    for number in range(count):
        path = path_of(draw.choice(KEYS))
        if deletes and draw.random() < 0.2:
            recorder.node.done("DELETE", path)
        else:
            recorder.node.done("PUT", path, {"val": f"{draw.choice(VALUES)}{number}"})


def fill(recorder: Recorder) -> None:
    draw, node = random.Random(1), recorder.node
    # Of the writes that must not be done twice, the first end up in a snapshot and the last in the log.
    for stage, further in [("early", 300), ("late", 5)]:
        for number in range(5):
            path, body = path_of(draw.choice(KEYS)), {"val": f"{stage} {number}"}
            session = recorder.node.done("POST", "/session")["session"]
            recorder.keep(200, recorder.send("PUT", path, body, paxos_session=session, paxos_sequence="1"))
            recorder.keep(200, recorder.send("PUT", path, body, idempotency_key=f"{stage}-{number}"))
        recorder.keep(200, recorder.send("PUT", "/kvstore/a/b/c", {"val": stage}, "shop", idempotency_key=stage))
        # A late deletion could be forgotten after the answers below were recorded.
        write(recorder, draw, further, deletes=stage == "early")
        node.processes.until("deleted keys are forgotten", lambda: node.ask("GET", "/kvstore/never")["ver"] > 0)
    recorder.keep(422, recorder.send("PUT", "/kvstore/other", {"val": "v"}, idempotency_key="early-0"))


def record_reads(recorder: Recorder, has_binary_keys: bool) -> None:
    for path in [*map(path_of, [*KEYS, "never"]), "/users", "/members"]:
        recorder.keep(200, recorder.send("GET", path))
    recorder.keep(406 if has_binary_keys else 200, recorder.send("GET", "/kvstore/"))
    recorder.keep(200, recorder.send("GET", "/kvstore/k01", user="shop"))
    recorder.keep(403, recorder.send("GET", "/kvstore/k10", user="shop"))
    recorder.keep(403, recorder.send("PUT", "/kvstore/k01", {"val": "v"}, "shop"))
    recorder.keep(401, recorder.send("GET", "/kvstore/k01", user="nobody"))


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def transact(node: Node, draw: random.Random, leases: list[int], count: int) -> int:
    """Puts and deletes binary keys, some of them with leases. Returns the last revision."""
    for _ in range(count):
        first, *others = map(encoded, draw.sample(BINARY_KEYS, 3))
        values = map(encoded, draw.choices(BINARY_VALUES, k=2))
        puts = [{"key": key, "val": val, "lease": draw.choice(leases)} for key, val in zip(others, values)]
        body = {"success": [{"delete": {"key": first}}, *({"put": put} for put in puts)]}
        revision = int(node.done("POST", "/txn?encoding=base64", body)["revision"])
    return revision


def fill_revisions(recorder: Recorder) -> None:
    """Writes what feature level 2 has brought, and records reads of the history. Their answers name
    the present revision, so no write may follow."""
    draw, node = random.Random(2), recorder.node
    leases = [node.done("POST", "/leases", {"ttl": 1_000_000 + n, "id": n})["lease"] for n in (7, -8, 9)]
    compacted = transact(node, draw, [0, *leases], 150)
    node.done("POST", "/compact", {"revision": compacted})
    transact(node, draw, [0, *leases], 5)
    node.done("DELETE", f"/leases/{leases.pop()}")
    puts = [{"put": {"key": f"leased/{lease}", "val": "v", "lease": lease}} for lease in leases]
    create = {"compare": [{"prefix": "leased/", "op": "=", "version": 0}], "success": puts}
    recorder.keep(200, recorder.send("POST", "/txn", create, idempotency_key="create"))
    last = transact(node, draw, [0, *leases], 5)
    path = f"/range?encoding=base64&prefix={quote(encoded(b'bytes/'))}"
    recorder.keep(410, recorder.send("GET", f"{path}&revision={compacted - 1}"))
    for revision in range(compacted, last + 1):
        keys_only = "" if revision in (compacted, last) else "&keys_only=true"
        recorder.keep(200, recorder.send("GET", f"{path}&revision={revision}{keys_only}"))
    for read in ["/range?prefix=leased/", "/range?prefix=k&keys_only=true", "/leases"]:
        recorder.keep(200, recorder.send("GET", read))
    recorder.keep(403, recorder.send("GET", "/range?prefix=k", user="shop"))


def fill_roles(recorder: Recorder) -> None:
    """Writes what feature level 3 has brought, and records the answers that depend on it."""
    node, recorder.passwords["ann"] = recorder.node, "of ann"
    node.done("PUT", "/config", {"max_txn_ops": 3})
    node.done("POST", "/v3/auth/role/add", {"name": "clerk"})
    grant = {"permType": "READWRITE", "key": encoded(b"k01"), "range_end": encoded(b"k03")}
    node.done("POST", "/v3/auth/role/grant", {"name": "clerk", "perm": grant})
    node.done("POST", "/v3/auth/user/add", {"name": "ann", "password": recorder.passwords["ann"]})
    node.done("POST", "/v3/auth/user/grant", {"user": "ann", "role": "clerk"})
    recorder.tokens["ann"] = node.done("PUT", "/users/ann", {"token": "new"})["token"]
    granted = recorder.send("POST", "/leases", {"ttl": 1_000_000, "id": 10}, "shop")
    assert granted["status"] == 200, granted
    # These writes put all of it into a snapshot.
    write(recorder, random.Random(3), 100, deletes=False)
    recorder.keep(403, recorder.send("DELETE", "/leases/10", user="ann"))
    recorder.keep(200, recorder.send("GET", "/whoami", user="ann"))
    recorder.keep(403, recorder.send("GET", "/kvstore/k03", user="ann"))
    recorder.keep(400, recorder.send("POST", "/txn", {"success": [{"delete": {"key": key}} for key in KEYS[:4]]}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", choices=list(RELEASES)[1:], help="of the release")
    parser.add_argument("programs", nargs="?", type=Path, help="the directory of its binaries; built if not given")
    flags = parser.parse_args()
    programs = (flags.programs or released_programs(flags.commit)).resolve()
    port = FIRST_PORT + 10 * list(RELEASES).index(flags.commit)
    addresses = [(f"127.0.0.1:{port + node}", f"127.0.0.1:{port + 4 + node}") for node in range(4)]
    with Processes() as processes:
        samples = processes.folder / "samples"
        samples.mkdir()
        cluster = Cluster(processes, addresses[:3], OPTIONS, programs).start()
        recorder, learner = Recorder(cluster.members[0]), cluster.new_node(*addresses[3])
        administer(cluster, learner, recorder)
        fill(recorder)
        if RELEASES[flags.commit] >= 3:
            fill_roles(recorder)
        has_revisions = RELEASES[flags.commit] >= 2
        if has_revisions:
            fill_revisions(recorder)
        record_reads(recorder, has_revisions)
        cluster.kv("backup", samples / "backup.ndjson")
        settings = recorder.node.done("GET", "/config")
        for node in cluster.members:
            node.kill()
        # The reserve is megabytes of noise that hold disk space, and a node makes it again.
        shutil.copytree(processes.folder / "data", samples / "data", ignore=shutil.ignore_patterns("reserve"))
        shutil.move(processes.folder / "nodes.json", samples / "config.json")
        join = " ".join(map(str, ["node", *learner.arguments]))
        secrets = {"tokens": recorder.tokens, "passwords": recorder.passwords}
        expected = {"join": join, **secrets, "config": settings, "exchanges": recorder.kept}
        (samples / "expected.json").write_text(json.dumps(expected, indent=1))
        pack(samples, flags.commit)


if __name__ == "__main__":
    main()
