"""What the measurements share: a cluster, connections to it, backup files and tables."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import os
import shlex
import time
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from cluster import Cluster, Node
from common import Journey, Wrong, expect

# The longest wait for anything, and the time of each request.
TIMEOUT_S = 600
TIMEOUT = f"timeout_ms={TIMEOUT_S * 1000}"
SMALL_VALUE = "v" * 32
# What a request to a node that is down, or refuses it, raises.
FAILURES = (OSError, http.client.HTTPException, Wrong)


def small_key(number: int) -> str:
    return f"key/{number:012}"


def print_head(*names: str) -> None:
    print_row(*names)
    print("|---" * len(names) + "|", flush=True)


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def verdict(is_met: bool) -> str:
    return "met" if is_met else "**missed**"


def write_backup(path: Path, keys: int, format: int = 2, lease: int = 0) -> None:
    """Writes a backup of small keys. With `lease`, all of them have that one."""
    heads: list[object] = [{"format": format, "cluster": "growth", "slot": 0, "floor": 0}]
    rest = f'"val":"{SMALL_VALUE}","ver":1'
    if format == 2:
        heads.append({"revision": 2, "settings": {}, "users": "none"})
        rest += ',"create_revision":2,"mod_revision":2,"version":1'
    if lease:
        heads.append({"lease": lease, "ttl": 86400})
        rest += f',"lease":{lease}'
    lines = itertools.chain(map(json.dumps, heads), (f'{{"key":"{small_key(n)}",{rest}}}' for n in range(keys)))
    text = "\n".join(lines).encode() + b"\n"
    path.write_bytes(text + json.dumps({"entries": keys, "checksum": f"{zlib.crc32(text):08x}"}).encode())


class Connection(http.client.HTTPConnection):
    """A kept connection to `HOST:PORT`, which is opened again after a failure."""

    def __init__(self, address: str) -> None:
        super().__init__(address, timeout=TIMEOUT_S)

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """`body` is sent as JSON, unless it is bytes. The answer must have status 200."""
        try:
            self.request(method, path, body if body is None or isinstance(body, bytes) else json.dumps(body).encode())
            response = self.getresponse()
            answer = response.read()
        except FAILURES:
            self.close()
            raise
        expect(response.status == 200, f"{method} {path}: {response.status} {answer[:300]!r}")
        return json.loads(answer)


def ask(node: Node, method: str, path: str, body: object = None) -> Any:
    with contextlib.closing(Connection(node.http)) as connection:
        return connection.ask(method, f"{path}{'&' if '?' in path else '?'}{TIMEOUT}", body)


def status(node: Node) -> Any:
    return ask(node, "GET", "/status")


def process(node: Node) -> Any:
    return node.process


def cpu_seconds(journey: Journey) -> float:
    """The CPU time of all programs that were started so far."""
    running = [child.pid for child in journey.children if child.poll() is None]
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in running]
    ended = os.times()
    ticks = sum(int(stat[11]) + int(stat[12]) for stat in stats)
    return ticks / os.sysconf("SC_CLK_TCK") + ended.children_user + ended.children_system


class Nodes:
    """Three voters, and perhaps a learner that joins them."""

    def __init__(self, journey: Journey, options: dict[str, int]) -> None:
        self.journey, self.folder = journey, Path(journey.folder)
        self.cluster = Cluster(journey, options=options)
        self.running: list[Node] = list(self.cluster.members)

    def leader(self) -> Node:
        def leading() -> Node | None:
            return next((node for node in self.running if status(node)["role"] == "leader"), None)

        leader: Node = self.until("a node leads", leading)
        return leader

    def follower(self) -> Node:
        leader = self.leader()
        return next(node for node in self.running if node is not leader)

    def kv(self, *words: object) -> Any:
        return json.loads(self.cluster.kv(*words, seconds=TIMEOUT_S))

    def until(self, what: str, probe: Callable[[], object]) -> Any:
        """Returns the first true result of `probe`. It asks often, since the wait may be timed."""
        deadline, last = time.monotonic() + TIMEOUT_S, ""
        while time.monotonic() < deadline:
            try:
                if found := probe():
                    return found
            except FAILURES as error:
                last = f" ({error})"
            for node in self.running:
                expect(process(node).poll() is None, f"{node.name} ended before {what}")
            time.sleep(0.01)
        raise Wrong(f"not within {TIMEOUT_S} s: {what}{last}")

    def stop(self, node: Node) -> None:
        self.running.remove(node)
        node.stop()

    def start(self, node: Node) -> None:
        """Returns once the node has caught up."""
        self.cluster.start(node)
        self.running.append(node)
        self.until(f"{node.name} is ready", lambda: ask(node, "GET", "/readyz"))

    def add_learner(self) -> Node:
        """Makes a member that is still to be started."""
        new: Node = self.cluster.spare
        words = shlex.split(self.kv("member", "add", new.rpc, "--http", new.http, "--learner")["command"])
        new.arguments = words[words.index("join") :]
        new.arguments[new.arguments.index("--data") + 1] = new.name
        self.cluster.all.append(new)
        return new

    def pass_slots(self, until: str) -> None:
        """Writes until all that is decided so far is, at every node, in the `snapshot`, or before
        the `first` slot of the log."""
        leader = self.leader()
        decided = status(leader)["decided"]

        def has_passed() -> bool:
            if all(status(node)[until] >= decided for node in self.running):
                return True
            for _ in range(32):
                connection.ask("PUT", f"/kvstore/filler?{TIMEOUT}", {"val": "v"})
            return False

        with contextlib.closing(Connection(leader.http)) as connection:
            self.until(f"`{until}` has passed slot {decided}", has_passed)

    def count(self, node: Node | None = None) -> int:
        """How many keys begin with `key/`."""
        return int(ask(node or self.leader(), "GET", "/range?prefix=key/&count_only=true")["count"])


@contextlib.contextmanager
def started(**options: int) -> Iterator[Nodes]:
    """A new cluster with these options in its configuration. Its data is removed afterwards."""
    journey, has_failed = Journey([]), True
    try:
        nodes = Nodes(journey, options)
        yield nodes
        for node in nodes.running:
            expect(process(node).poll() is None, f"{node.name} has ended by itself")
        has_failed = False
    finally:
        journey.close(show_logs=has_failed)
