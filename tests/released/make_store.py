#!/usr/bin/env python3
"""Makes the stores of a released cluster at feature level 1, for `tests/node/released.rs`.

Three voters and a learner get users, a changed setting, sessions and writes with idempotency keys,
and are killed. The archive tests/data/released/COMMIT.tar.xz holds:

data/             their data directories
config.json       the configuration of the voters
backup.ndjson     a backup
expected.json     the learner's command, the users' tokens, and requests with the release's answers
"""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

from nodes import PATIENCE, Cluster, ask, pack, released_programs

# The log names these ports, so the test must use them too. They are below those of all other tests.
PORTS = list(range(14_200, 14_208))
OPTIONS = {"cluster": "released", "store_max_mib": 64, "snapshot_every": 64, "tail": 16, "tombstones_max": 2}
KEYS = [*(f"k{number:02}" for number in range(60)), "a/b/c", "Umlaut ä", "日本語", "percent%41", "x" * 500, "+🙂+"]
VALUES = ["v", '{"json": [1, 2]}', '\n\t"quoted"\\', "ein längerer Wert " * 20, "y" * 20_000]


def path_of(key: str) -> str:
    return "/kvstore/" + quote(key, safe="")


def wait(attempt: Callable[[], Any], what: str) -> Any:
    end = time.monotonic() + PATIENCE
    while not (result := attempt()):
        assert time.monotonic() < end, f"waited {PATIENCE} s for {what}"
        time.sleep(0.1)
    return result


class Recorder:
    """Sends requests to a cluster, and keeps those that must get the same answer later."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.tokens: dict[str, str] = {}
        self.kept: list[dict[str, Any]] = []

    def send(self, method: str, path: str, body: Any = None, user: str = "admin", **headers: str) -> dict[str, Any]:
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if user in self.tokens:
            headers["authorization"] = f"Bearer {self.tokens[user]}"
        text = "" if body is None else json.dumps(body)
        status, answer = ask(self.address, method, path, text, headers)
        return {"method": method, "path": path, "body": text, "headers": headers, "status": status, "answer": answer}

    def done(self, method: str, path: str, body: Any = None) -> Any:
        """Repeats a request until it is done, and returns the answer."""
        exchange = wait(lambda: (it := self.send(method, path, body))["status"] == 200 and it, f"{method} {path}")
        return exchange["answer"]

    def keep(self, status: int, exchange: dict[str, Any]) -> None:
        assert exchange["status"] == status, exchange
        self.kept.append(exchange)


def administer(cluster: Cluster, programs: Path, recorder: Recorder) -> str:
    """Raises the level, changes a setting, adds a learner and two users. Returns the learner's command."""
    recorder.done("POST", "/upgrade")
    recorder.done("PUT", "/config", {"window": 16})
    rpc, http = (f"localhost:{port}" for port in PORTS[6:])
    words = recorder.done("POST", "/members", {"rpc": rpc, "http": http, "role": "learner"})["command"].split()
    words[words.index("--data") + 1] = "data/3"
    cluster.clients.append(http)
    cluster.run(3, [programs / "node", *words[1:]])
    cluster.ready(3)
    made = subprocess.check_output([programs / "node", "token", "node0.json", "0"], cwd=cluster.directory, text=True)
    recorder.tokens["admin"] = made.split()[-1]
    wait(lambda: recorder.done("GET", "/users")["users"], "the first token to be activated")
    recorder.tokens["shop"] = recorder.done("PUT", "/users/shop", {"rights": ["write:a/", "read:k0"]})["token"]
    return " ".join(words)


def write(recorder: Recorder, draw: random.Random, count: int, deletes: bool) -> None:
    for number in range(count):
        path = path_of(draw.choice(KEYS))
        if deletes and draw.random() < 0.2:
            recorder.done("DELETE", path)
        else:
            recorder.done("PUT", path, {"val": f"{draw.choice(VALUES)}{number}"})


def fill(recorder: Recorder) -> None:
    draw = random.Random(1)
    # Of the writes that must not be done twice, the first end up in a snapshot and the last in the log.
    for stage, further in [("early", 300), ("late", 5)]:
        for number in range(5):
            path, body = path_of(draw.choice(KEYS)), {"val": f"{stage} {number}"}
            session = recorder.done("POST", "/session")["session"]
            recorder.keep(200, recorder.send("PUT", path, body, paxos_session=session, paxos_sequence="1"))
            recorder.keep(200, recorder.send("PUT", path, body, idempotency_key=f"{stage}-{number}"))
        recorder.keep(200, recorder.send("PUT", "/kvstore/a/b/c", {"val": stage}, "shop", idempotency_key=stage))
        # A late deletion could be forgotten after the answers below were recorded.
        write(recorder, draw, further, deletes=stage == "early")
        wait(lambda: recorder.done("GET", "/kvstore/never")["ver"] > 0, "deleted keys to be forgotten")
    recorder.keep(422, recorder.send("PUT", "/kvstore/other", {"val": "v"}, idempotency_key="early-0"))
    for path in [*map(path_of, [*KEYS, "never"]), "/kvstore/", "/users", "/members"]:
        recorder.keep(200, recorder.send("GET", path))
    recorder.keep(200, recorder.send("GET", "/kvstore/k01", user="shop"))
    recorder.keep(403, recorder.send("GET", "/kvstore/k10", user="shop"))
    recorder.keep(403, recorder.send("PUT", "/kvstore/k01", {"val": "v"}, "shop"))
    recorder.keep(401, recorder.send("GET", "/kvstore/k01", user="nobody"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="of the release")
    parser.add_argument("programs", nargs="?", type=Path, help="the directory of its binaries; built if not given")
    flags = parser.parse_args()
    programs = (flags.programs or released_programs(flags.commit)).resolve()
    with tempfile.TemporaryDirectory() as temporary:
        directory, samples = Path(temporary) / "cluster", Path(temporary) / "samples"
        samples.mkdir()
        with Cluster(directory, 3, PORTS[:6], **OPTIONS) as cluster:
            for node in range(3):
                cluster.start(node, programs)
            cluster.ready(0, 1, 2)
            recorder = Recorder(cluster.clients[0])
            join = administer(cluster, programs, recorder)
            fill(recorder)
            backup = [programs / "kv", f"--endpoint=http://{recorder.address}", "backup", samples / "backup.ndjson"]
            subprocess.run(backup, env={**os.environ, "PAXOS_TOKEN": recorder.tokens["admin"]}, check=True)
            settings = recorder.done("GET", "/config")
        # The reserve is megabytes of noise that hold disk space, and a node makes it again.
        shutil.copytree(directory / "data", samples / "data", ignore=shutil.ignore_patterns("reserve"))
        shutil.move(directory / "node0.json", samples / "config.json")
        expected = {"join": join, "tokens": recorder.tokens, "config": settings, "exchanges": recorder.kept}
        (samples / "expected.json").write_text(json.dumps(expected, indent=1))
        pack(samples, flags.commit)


if __name__ == "__main__":
    main()
