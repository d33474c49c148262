#!/usr/bin/env python3
"""Makes the samples of everything that the first release stores, sends and answers.

usage: tests/released/make_samples.py [PROGRAMS]

PROGRAMS is a directory with `node` and `kv` of that release; without it, they are built. The test
`released` reads the samples, which lie beside this script in one archive:

data/             the directories of three nodes that were killed while they held records in their
                  journals, sessions, deleted keys and a floor
expected.json     what these nodes must still say
config.json       their configuration, with every option
configurations/   further forms of configuration files
backup.ndjson     a backup
traces/           a short trace of each node
frames/           messages between nodes as they were sent, of every kind
exchanges.json    requests to a new node, and its answers
status.json       what that node said at /status
metrics.txt       what it said at /metrics
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

from nodes import PATIENCE, Cluster, ask, pack, released_programs
from tap import HEADER, KINDS, Tap

RELEASE = "06fb914"
OPTIONS = {
    "cluster": "released",
    "transport": "tcp",
    "election_timeout_ms": [400, 800],
    "resend_ms": 40,
    "window": 16,
    "pipeline": 2,
    "batch_max": 64,
    "snapshot_every": 32,
    "tail": 8,
    "requests_max": 1000,
    "request_timeout_ms": 4000,
    "connections_max": 100,
    "session_timeout_ms": 3_600_000,
    "tombstones_max": 4,
    "store_max_mib": 64,
}
# In the samples, the nodes have these ports. Whoever uses them puts free ones in their place.
PEER_PORT, CLIENT_PORT = 3000, 4000

VALUES = {
    "plain": "value",
    "with space": '{"json": [1, 2, null]}',
    "a/b/c": '\n\t"quoted" \\ \u0001',
    "a/../b": "dots",
    ".": "a dot",
    "ä": "ein längerer Wert " * 20,
    "日本語": "値",
    "emoji 🙂": "🙂" * 300,
    "percent%41": "%",
    "+plus+": "+",
    "k" * 511: "a long key",
    "two pages": "y" * 5000,
    "many pages": "".join(f"{number} " for number in range(4000)),
}

# Requests to a new cluster of one node. SESSION stands for a session that is opened before.
IN_SESSION = {"paxos-session": "SESSION", "paxos-sequence": "1"}
REQUESTS: list[tuple[str, str, dict[str, str], str]] = [
    ("GET", "/kvstore/", {}, ""),
    ("GET", "/kvstore", {}, ""),
    ("GET", "/kvstore/k", {}, ""),
    ("PUT", "/kvstore/k", {}, '{"val": "v"}'),
    ("PUT", "/kvstore/k", {}, '{"val": "w", "ver": 1}'),
    ("PUT", "/kvstore/k", {}, '{"val": "w", "ver": 5}'),
    ("POST", "/kvstore/k", {}, '{"key": "k", "val": "x"}'),
    ("PUT", "/kvstore/k", {"content-type": "text/plain"}, '{"val": "\\u00e4"}'),
    ("PUT", "/kvstore/other", {}, '{"key": "k", "val": "x"}'),
    ("PUT", "/kvstore/k", {}, '{"val": 1}'),
    ("PUT", "/kvstore/k", {}, '{"val": "x", "colour": 1}'),
    ("PUT", "/kvstore/k", {}, '{"val": "x", "ver": 9007199254740992}'),
    ("PUT", "/kvstore/k?ver=9", {}, '{"val": "x"}'),
    ("PUT", "/kvstore/", {}, '{"val": "x"}'),
    ("PUT", "/kvstore/a/b", {}, '{"val": "a path"}'),
    ("GET", "/kvstore/a%2Fb", {}, ""),
    ("PUT", "/kvstore/a%2F..%2Fb", {}, '{"val": "dots"}'),
    ("PUT", "/kvstore/%2E%2E", {}, '{"val": "dots"}'),
    ("PUT", "/kvstore/+%20%C3%A4", {}, '{"val": "a plus"}'),
    ("GET", "/kvstore/%", {}, ""),
    ("GET", "/kvstore/%FF", {}, ""),
    ("GET", "/kvstore/", {}, ""),
    ("GET", "/kvstore/?prefix=a%2F&limit=1", {}, ""),
    ("GET", "/kvstore/?start=b&consistency=local", {}, ""),
    ("GET", "/kvstore/k?consistency=local", {}, ""),
    ("GET", "/kvstore/k?consistency=linearizable&timeout_ms=4000", {}, ""),
    ("GET", "/kvstore/k?wait_ver_gt=1", {}, ""),
    ("GET", "/kvstore/k?wait_ver_gt=99&timeout_ms=1000", {}, ""),
    ("GET", "/kvstore/k?consistency=some", {}, ""),
    ("GET", "/kvstore/k?colour=1", {}, ""),
    ("GET", "/kvstore/k?timeout_ms=0", {}, ""),
    ("PUT", "/kvstore/s", IN_SESSION, '{"val": "once"}'),
    ("PUT", "/kvstore/s", IN_SESSION, '{"val": "twice"}'),
    ("PUT", "/kvstore/s", {"paxos-session": "SESSION"}, '{"val": "x"}'),
    ("PUT", "/kvstore/s", {**IN_SESSION, "paxos-sequence": "0"}, '{"val": "x"}'),
    ("DELETE", "/session/SESSION", {}, ""),
    ("PUT", "/kvstore/s", {**IN_SESSION, "paxos-sequence": "2"}, '{"val": "x"}'),
    ("DELETE", "/session/x", {}, ""),
    ("DELETE", "/kvstore/k?ver=1", {}, ""),
    ("DELETE", "/kvstore/k", {}, '{"ver": 99}'),
    ("DELETE", "/kvstore/k", {}, "{}"),
    ("DELETE", "/kvstore/k?ver=20", {}, "null"),
    ("POST", "/restore", {}, '{"entries": [{"key": "r", "val": "v", "ver": 7}, {"key": "q", "val": "", "ver": 8}]}'),
    ("POST", "/restore", {}, '{"entries": [{"key": "r", "val": "v", "ver": 7}]}'),
    ("POST", "/restore", {}, '{"entries": [{"key": "r", "val": "w", "ver": 7}]}'),
    ("POST", "/restore", {}, '{"floor": 30}'),
    ("POST", "/restore", {}, '{"ceiling": 30}'),
    ("GET", "/kvstore/never", {}, ""),
    ("GET", "/healthz", {}, ""),
    ("GET", "/readyz", {}, ""),
    ("POST", "/readyz", {}, ""),
    ("GET", "/nothing", {}, ""),
]


def exchange(address: str, method: str, path: str, headers: dict[str, str], body: str) -> dict[str, Any]:
    """Sends a request. Returns it together with its answer."""
    status, answer = ask(address, method, path, body, headers)
    return {"method": method, "path": path, "headers": headers, "body": body, "status": status, "answer": answer}


def wait(what: str, condition: Callable[[], bool]) -> None:
    end = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > end:
            raise SystemExit(f"waited too long for {what}")
        time.sleep(0.05)


def portable(text: str, cluster: Cluster) -> str:
    """Replaces the ports of a cluster by those of the samples."""
    for first, addresses in [(PEER_PORT, cluster.peers), (CLIENT_PORT, cluster.clients)]:
        for node, address in enumerate(addresses):
            text = text.replace(f'"{address}"', f'"localhost:{first + node}"')
    return text


def fill(cluster: Cluster, programs: Path) -> dict[str, Any]:
    """Writes to the nodes, and kills them. Returns what they must still say."""

    def put(node: int, key: str, val: str, **more: int) -> None:
        status, answer = ask(cluster.clients[node % 3], "PUT", f"/kvstore/{quote(key, safe='')}", {"val": val, **more})
        assert status == 200, answer

    def read(path: str) -> Any:
        return ask(cluster.clients[0], "GET", path)[1]

    for node, (key, val) in enumerate(VALUES.items()):
        put(node, key, val, **({"ver": 1000 + node} if node % 3 == 0 else {}))
    gone = [f"gone/{number}" for number in range(12)]
    for node, key in enumerate(gone):
        put(node, key, "soon deleted")
        assert ask(cluster.clients[node % 3], "DELETE", f"/kvstore/{quote(key, safe='')}")[0] == 200

    def forgotten() -> bool:
        sizes = [ask(address, "GET", "/status")[1]["sizes"] for address in cluster.clients]
        return all(size["tombstones"] <= OPTIONS["tombstones_max"] for size in sizes)

    wait("deleted keys to be forgotten", forgotten)

    # The last operation of each session, whose answer the nodes keep.
    operations = []
    for node, (method, path, body) in enumerate(
        [
            ("PUT", "/kvstore/in%20session", '{"val": "done"}'),
            ("PUT", "/kvstore/plain", '{"val": "conflict", "ver": 1}'),
            ("DELETE", "/kvstore/percent%2541", ""),
            ("POST", "/restore", '{"entries": [{"key": "restored", "val": "v", "ver": 77}]}'),
        ]
    ):
        address = cluster.clients[node % 3]
        headers = {"paxos-session": ask(address, "POST", "/session")[1]["session"], "paxos-sequence": "1"}
        exchange(address, "PUT", "/kvstore/first%20in%20session", headers, '{"val": "v"}')
        operations.append(exchange(address, method, path, {**headers, "paxos-sequence": "2"}, body))

    # A node that was away fetches entries of the log; after a longer time it receives a snapshot.
    for writes in [3, 2 * OPTIONS["snapshot_every"] + OPTIONS["tail"]]:
        cluster.kill(2)
        for number in range(writes):
            put(number % 2, "counter", str(number))
        cluster.start(2, programs)
        cluster.ready(2)
    wait("deleted keys to be forgotten", forgotten)

    # Some slots after the last snapshot, which only the journals have.
    def in_journals() -> bool:
        put(0, "counter", "last")
        status = read("/status")
        return 5 <= status["decided"] - status["snapshot"] <= 20

    wait("records in the journals", in_journals)
    names = [*VALUES, *gone, "in session", "first in session", "restored", "counter"]
    expected = {
        "entries": [read(f"/kvstore/{quote(key, safe='')}") for key in names],
        "floor": read("/kvstore/never")["ver"],
        "keys": read("/kvstore/"),
        "operations": operations,
    }
    assert expected["floor"] > 0
    cluster.kill(0, 1, 2)
    return expected


def data(directory: Path, programs: Path, samples: Path) -> None:
    with Cluster(directory, **OPTIONS) as cluster:
        taps = {(a, b): Tap(cluster.peers[b]) for a in range(3) for b in range(3) if a != b}
        for node in range(3):
            config = json.loads(json.dumps(cluster.config))
            for peer in {0, 1, 2} - {node}:
                config["nodes"][peer]["rpc"] = taps[node, peer].address
            cluster.configure(node, config)
            cluster.start(node, programs)
        cluster.ready(0, 1, 2)
        expected = fill(cluster, programs)
        (samples / "config.json").write_text(portable(json.dumps(cluster.config, indent=2), cluster))
    write(samples / "expected.json", expected)
    (samples / "frames").mkdir()
    kinds = set()
    for (sender, receiver), tap in taps.items():
        frames = tap.frames()
        kinds |= {frame[HEADER] for frame in frames[1:]}
        (samples / "frames" / f"{sender}-{receiver}").write_bytes(b"".join(frames))
    if kinds != KINDS:
        raise SystemExit(f"no message of the kinds {KINDS - kinds} was sent: try again")
    for node in range(3):
        for file in ["data.mdb", "journal", "peers.json"]:
            (samples / "data" / str(node)).mkdir(parents=True, exist_ok=True)
            shutil.copy(directory / "data" / str(node) / file, samples / "data" / str(node) / file)


def single_node(directory: Path, programs: Path, samples: Path) -> None:
    """Records what a new node answers, and makes a backup of it."""
    with Cluster(directory, 1) as cluster:
        cluster.start(0, programs)
        cluster.ready(0)
        address = cluster.clients[0]
        session = ask(address, "POST", "/session")[1]["session"]
        exchanges = []
        for method, path, headers, body in REQUESTS:
            asked = json.loads(json.dumps([path, headers]).replace("SESSION", session))
            answered = exchange(address, method, *asked, body)
            exchanges.append(json.loads(json.dumps(answered).replace(session, "SESSION")))
        write(samples / "exchanges.json", exchanges)
        write(samples / "status.json", json.loads(portable(json.dumps(ask(address, "GET", "/status")[1]), cluster)))
        lines = ask(address, "GET", "/metrics")[1].splitlines()
        types = {line for line in lines if line.startswith("# TYPE")}
        names = {line.rpartition(" ")[0] for line in lines if line and not line.startswith("#")}
        (samples / "metrics.txt").write_text("\n".join(sorted(types | names)))
        command = [programs / "kv", f"--endpoint=http://{address}", "backup", samples / "backup.ndjson"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def traces(directory: Path, programs: Path, samples: Path) -> None:
    with Cluster(directory, **OPTIONS) as cluster:
        for node in range(3):
            cluster.start(node, programs, "--trace", "traces", "--trace-mib", "1")
        cluster.ready(0, 1, 2)
        for number, address in enumerate(cluster.clients):
            ask(address, "PUT", "/kvstore/k", {"val": str(number)})
            ask(address, "GET", "/kvstore/k")
        cluster.kill(0, 1, 2)
    shutil.copytree(directory / "traces", samples / "traces")


def configurations(directory: Path, programs: Path, samples: Path) -> None:
    """Writes files of each form, after a node of that release has started with them."""

    def nodes(data: str, *more: dict[str, Any]) -> list[dict[str, Any]]:
        return [
            {data: f"data/{node}", "rpc": f"localhost:{PEER_PORT + node}", "store": f"localhost:{CLIENT_PORT + node}"}
            | options
            for node, options in enumerate(more)
        ]

    forms = {
        "original": nodes("badger", {}, {}, {}),
        "array": nodes("data", {"transport": "udp"}, {"transport": None}, {"transport": "tcp"}),
        "object": {"nodes": nodes("badger", {}, {}, {}), "cluster": "object", "transport": "udp"},
        "single": {"nodes": nodes("data", {})},
    }
    (samples / "configurations").mkdir()
    for name, form in forms.items():
        text = json.dumps(form, indent=2)
        (samples / "configurations" / f"{name}.json").write_text(text)
        with Cluster(directory / name) as cluster:
            for node in range(3):
                text = text.replace(f'"localhost:{PEER_PORT + node}"', f'"{cluster.peers[node]}"')
                text = text.replace(f'"localhost:{CLIENT_PORT + node}"', f'"{cluster.clients[node]}"')
            cluster.configure(0, json.loads(text))
            cluster.start(0, programs)
            wait(f"a node by the form {name}", lambda address=cluster.clients[0]: is_alive(address))


def is_alive(address: str) -> bool:
    try:
        return ask(address, "GET", "/healthz")[0] == 200
    except OSError:
        return False


def write(file: Path, content: Any) -> None:
    file.write_text(json.dumps(content, ensure_ascii=False, indent=1) + "\n")


def main() -> None:
    programs = Path(sys.argv[1]).resolve() if len(sys.argv) > 1 else released_programs(RELEASE)
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        samples = directory / "samples"
        samples.mkdir()
        for part in [data, single_node, traces, configurations]:
            part(directory / part.__name__, programs, samples)
        pack(samples, RELEASE)


if __name__ == "__main__":
    main()
