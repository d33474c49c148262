#!/usr/bin/env python3
"""Makes the samples of everything that the first release stores, sends and answers.

usage: tests/released/make_samples.py [PROGRAMS]

PROGRAMS is a directory with `node` and `kv` of that release; without it, they are built. The test
`released` reads the samples, which are in tests/data/released/06fb914.tar.xz:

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
import sys
import tempfile
from pathlib import Path
from typing import Any
from urllib.parse import quote

from releases import Cluster, Processes, pack, released_programs, request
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
    status, answer = request(address, method, path, body, headers)
    return {"method": method, "path": path, "headers": headers, "body": body, "status": status, "answer": answer}


def portable(text: str, cluster: Cluster) -> str:
    """Replaces the ports of a cluster by those of the samples."""
    for node in cluster.members:
        for first, address in [(PEER_PORT, node.rpc), (CLIENT_PORT, node.http)]:
            text = text.replace(f'"{address}"', f'"localhost:{first + node.number}"')
    return text


def fill(cluster: Cluster) -> dict[str, Any]:
    """Writes to the nodes. Returns what they must still say after they are killed."""

    def put(node: int, key: str, val: str, **more: int) -> None:
        cluster.members[node % 3].ask("PUT", f"/kvstore/{quote(key, safe='')}", {"val": val, **more})

    def read(path: str) -> Any:
        return request(cluster.endpoints[0], "GET", path)[1]

    for node, (key, val) in enumerate(VALUES.items()):
        put(node, key, val, **({"ver": 1000 + node} if node % 3 == 0 else {}))
    gone = [f"gone/{number}" for number in range(12)]
    for node, key in enumerate(gone):
        put(node, key, "soon deleted")
        assert request(cluster.endpoints[node % 3], "DELETE", f"/kvstore/{quote(key, safe='')}")[0] == 200

    def forgotten() -> bool:
        sizes = [request(address, "GET", "/status")[1]["sizes"] for address in cluster.endpoints]
        return all(size["tombstones"] <= OPTIONS["tombstones_max"] for size in sizes)

    cluster.processes.until("deleted keys to be forgotten", forgotten)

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
        address = cluster.endpoints[node % 3]
        headers = {"paxos-session": request(address, "POST", "/session")[1]["session"], "paxos-sequence": "1"}
        exchange(address, "PUT", "/kvstore/first%20in%20session", headers, '{"val": "v"}')
        operations.append(exchange(address, method, path, {**headers, "paxos-sequence": "2"}, body))

    # A node that was away fetches entries of the log; after a longer time it receives a snapshot.
    for writes in [3, 2 * OPTIONS["snapshot_every"] + OPTIONS["tail"]]:
        cluster.members[2].kill()
        for number in range(writes):
            put(number % 2, "counter", str(number))
        cluster.members[2].start()
        cluster.members[2].ready()
    cluster.processes.until("deleted keys to be forgotten", forgotten)

    # Some slots after the last snapshot, which only the journals have.
    def in_journals() -> bool:
        put(0, "counter", "last")
        status = read("/status")
        return 5 <= status["decided"] - status["snapshot"] <= 20

    cluster.processes.until("records in the journals", in_journals)
    names = [*VALUES, *gone, "in session", "first in session", "restored", "counter"]
    expected = {
        "entries": [read(f"/kvstore/{quote(key, safe='')}") for key in names],
        "floor": read("/kvstore/never")["ver"],
        "keys": read("/kvstore/"),
        "operations": operations,
    }
    assert expected["floor"] > 0
    return expected


def data(processes: Processes, programs: Path, samples: Path) -> None:
    cluster = Cluster(processes, 3, OPTIONS, programs)
    taps = {(a, b): Tap(cluster.members[b].rpc) for a in range(3) for b in range(3) if a != b}
    for node in cluster.members:
        config = json.loads(json.dumps(cluster.config))
        for peer in {0, 1, 2} - {node.number}:
            config["nodes"][peer]["rpc"] = taps[node.number, peer].address
        write(processes.folder / f"{node.name}.json", config)
        node.arguments[0] = f"{node.name}.json"
    expected = fill(cluster.start())
    for node in cluster.members:
        node.kill()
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
    for node in cluster.members:
        (samples / node.data).mkdir(parents=True)
        for file in ["data.mdb", "journal", "peers.json"]:
            shutil.copy(processes.folder / node.data / file, samples / node.data)


def single_node(processes: Processes, programs: Path, samples: Path) -> None:
    """Records what a new node answers, and makes a backup of it."""
    cluster = Cluster(processes, 1, programs=programs).start()
    [node] = cluster.members
    session = node.ask("POST", "/session")["session"]
    exchanges = []
    for method, path, headers, body in REQUESTS:
        asked = json.loads(json.dumps([path, headers]).replace("SESSION", session))
        answered = exchange(node.http, method, asked[0], asked[1], body)
        exchanges.append(json.loads(json.dumps(answered).replace(session, "SESSION")))
    write(samples / "exchanges.json", exchanges)
    write(samples / "status.json", json.loads(portable(json.dumps(node.status()), cluster)))
    lines = node.ask("GET", "/metrics").splitlines()
    types = {line for line in lines if line.startswith("# TYPE")}
    names = {line.rpartition(" ")[0] for line in lines if line and not line.startswith("#")}
    (samples / "metrics.txt").write_text("\n".join(sorted(types | names)))
    cluster.kv("backup", samples / "backup.ndjson")


def traces(processes: Processes, programs: Path, samples: Path) -> None:
    flags = ["--trace", str(samples / "traces"), "--trace-mib", "1"]
    for node in Cluster(processes, 3, OPTIONS, programs, flags).start().members:
        node.ask("PUT", "/kvstore/k", {"val": str(node.number)})
        node.ask("GET", "/kvstore/k")


def configurations(processes: Processes, programs: Path, samples: Path) -> None:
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
        cluster = Cluster(processes, programs=programs)
        for node in cluster.members:
            text = text.replace(f'"localhost:{PEER_PORT + node.number}"', f'"{node.rpc}"')
            text = text.replace(f'"localhost:{CLIENT_PORT + node.number}"', f'"{node.http}"')
        (processes.folder / "nodes.json").write_text(text)
        cluster.members[0].start()
        cluster.members[0].done("GET", "/healthz")
        cluster.members[0].kill()
        shutil.rmtree(processes.folder / "data")


def write(file: Path, content: Any) -> None:
    file.write_text(json.dumps(content, ensure_ascii=False, indent=1) + "\n")


def main() -> None:
    programs = Path(sys.argv[1]).resolve() if len(sys.argv) > 1 else released_programs(RELEASE)
    with tempfile.TemporaryDirectory() as temporary:
        samples = Path(temporary)
        for part in [data, single_node, traces, configurations]:
            with Processes() as processes:
                part(processes, programs, samples)
        pack(samples, RELEASE)


if __name__ == "__main__":
    main()
