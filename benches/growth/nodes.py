"""What the measurements share: a cluster, connections to it, backup files and tables."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import os
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from launcher import FAILURES, Cluster, Node, Processes, expect

# The longest wait for anything, and the time of each request.
TIMEOUT_S = 600
TIMEOUT = f"timeout_ms={TIMEOUT_S * 1000}"
SMALL_VALUE = "v" * 32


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
    return node.ask(method, f"{path}{'&' if '?' in path else '?'}{TIMEOUT}", body)


def cpu_seconds(processes: Processes) -> float:
    """The CPU time of all programs that were started so far."""
    running = [child.pid for child in processes.children if child.poll() is None]
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in running]
    ended = os.times()
    ticks = sum(int(stat[11]) + int(stat[12]) for stat in stats)
    return ticks / os.sysconf("SC_CLK_TCK") + ended.children_user + ended.children_system


class Nodes(Cluster):
    """Three voters, and perhaps a learner that joins them."""

    timeout_s = wait_s = TIMEOUT_S
    # The directory of `node` and `kv`, which the command line names.
    binaries: Path

    def __init__(self, processes: Processes, options: dict[str, int]) -> None:
        super().__init__(processes, options=options, programs=self.binaries)
        self.folder = processes.folder

    @property
    def running(self) -> list[Node]:
        return [node for node in self.members if node.process]

    def follower(self) -> Node:
        leader = self.leader()
        return next(node for node in self.running if node is not leader)

    def kv_json(self, *words: object) -> Any:
        return json.loads(self.kv(*words, seconds=TIMEOUT_S))

    def until(self, what: str, probe: Callable[[], object]) -> Any:
        return self.processes.until(what, probe, TIMEOUT_S, [node.process for node in self.running])

    def catch_up(self, node: Node) -> None:
        """Starts a node, and returns once it has caught up."""
        node.start()
        self.until(f"{node.name} is ready", lambda: ask(node, "GET", "/readyz"))

    def add_learner(self) -> Node:
        """Makes a member that is still to be started."""
        new = self.new_node()
        self.join(new, "add", "--learner")
        return new

    def pass_slots(self, until: str) -> None:
        """Writes until all that is decided so far is, at every node, in the `snapshot`, or before
        the `first` slot of the log."""
        leader = self.leader()
        decided = leader.status()["decided"]

        def has_passed() -> bool:
            if all(node.status()[until] >= decided for node in self.running):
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
    with Processes() as processes:
        nodes = Nodes(processes, options)
        nodes.start()
        yield nodes
        for node in nodes.running:
            expect(node.process.poll() is None, f"{node.name} has ended by itself")
