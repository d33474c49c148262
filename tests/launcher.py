"""Starts clusters of real nodes, for all tests and benchmarks that are written in Python.

`Processes` owns a temporary folder, free ports and child processes. `Cluster` configures nodes in
that folder, and starts, asks and stops them. `tests/harness/src/launcher.rs` does this for Rust.

ETCD_USERS_PROGRAMS=DIR     where `node`, `paxos-etcd` and `kv` are (default: target/debug)
ETCD_USERS_PORTS=LOW-HIGH   the ports that started programs may listen on
ETCD_USERS_KEEP=1           keep the folder with the programs' logs
ETCD_USERS_PATIENCE=2       multiply every time limit, for a busy machine
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import random
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target")
PROGRAMS = Path(os.environ.get("ETCD_USERS_PROGRAMS") or TARGET / "debug").resolve()
# The dev profile optimises the check, so it is never built for release here.
CHECK = (TARGET / "debug/check").resolve()
PATIENCE = float(os.environ.get("ETCD_USERS_PATIENCE", "1"))
# The default is below the ports of outgoing connections, so a node finds its ports free at a restart.
PORTS = os.environ.get("ETCD_USERS_PORTS", "15000-31999")


class Wrong(Exception):
    """The store did not do what it must."""


class Untried(Exception):
    """The test could not be made, through no fault of the store."""


# What a request raises if the node is down, or refuses it.
FAILURES = (OSError, http.client.HTTPException, Wrong)


def expect(condition: object, what: str) -> None:
    if not condition:
        raise Wrong(what)


def same(got: object, wanted: object, what: str) -> None:
    expect(got == wanted, f"{what}: got {got!r:.300}, wanted {wanted!r:.300}")


def interrupted(number: int, _frame: object) -> None:
    raise Untried(f"stopped by signal {number}")


def request(
    address: str, method: str, path: str, body: Any = None, headers: Mapping[str, str] = {}, timeout: float = 10
) -> tuple[int, Any]:
    """Returns the status and the answer, which is text if it isn't JSON. A `body` of text is sent as it is."""
    data = body if body is None or isinstance(body, str) else json.dumps(body)
    with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout)) as connection:
        connection.request(method, path, None if data is None else data.encode(), headers)
        response = connection.getresponse()
        text = response.read().decode()
    try:
        return response.status, json.loads(text)
    except ValueError:
        return response.status, text


class Processes:
    """Child processes in a temporary folder. `close`, or the end of a `with` block, removes both."""

    # The time between two probes of `until`. It is short, since benchmarks time their waits.
    pause_s = 0.01

    def __init__(self) -> None:
        # The children have sessions of their own, so a signal must reach them by way of `close`.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, interrupted)
        self.folder = Path(tempfile.mkdtemp(prefix="paxos-"))
        self.children: list[subprocess.Popen[bytes]] = []
        self.logs: dict[str, Path] = {}
        self.ports: set[int] = set()
        self.cleanups: list[Callable[[], object]] = []
        # Programs get no proxy, no settings and no home of the caller.
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "LC_ALL": "C.UTF-8"}

    def __enter__(self) -> Processes:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.close(show_logs=error is not None)

    def port(self) -> int:
        low, high = map(int, PORTS.split("-"))
        for _ in range(200):
            port = random.randint(low, high)
            with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
                tcp.bind(("127.0.0.1", port))
                udp.bind(("127.0.0.1", port))
                if port not in self.ports:
                    self.ports.add(port)
                    return port
        raise Untried("no free port")

    def start(
        self, name: str, *command: object, env: Mapping[str, str] | None = None, **options: Any
    ) -> subprocess.Popen[bytes]:
        """Starts a program in a process group of its own; `output(name)` has what it printed."""
        self.logs[name] = self.folder / f"{name}.log"
        options = {"stdin": subprocess.DEVNULL, "cwd": self.folder, "env": {**self.env, **(env or {})}, **options}
        with open(self.logs[name], "ab") as log:
            child = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, start_new_session=True, **options)
        self.children.append(child)
        return child

    def output(self, name: str) -> str:
        return self.logs[name].read_text(errors="replace")

    def stop(self, child: subprocess.Popen[bytes], how: int = signal.SIGTERM, seconds: float = 10) -> None:
        for number in (how, signal.SIGKILL):
            if child.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(child.pid, number)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    child.wait(seconds)

    def run(self, *command: object, fails: str | None = None, seconds: float = 60, **options: Any) -> str:
        """Runs a program to its end, and returns its output. With `fails`, it must fail and print that text."""
        words = list(map(str, command))
        shown = " ".join([Path(words[0]).name, *words[1:]])[:200]
        options = {"input": "", "cwd": self.folder, **options, "env": {**self.env, **(options.get("env") or {})}}
        try:
            done = subprocess.run(words, capture_output=True, text=True, timeout=seconds * PATIENCE, **options)
        except subprocess.TimeoutExpired:
            raise Wrong(f"`{shown}` did not end in {seconds} s") from None
        said = done.stdout + done.stderr
        if fails is None:
            expect(done.returncode == 0, f"`{shown}` failed: {said[-300:]}")
        else:
            complaint = f"`{shown}` should fail with {fails!r}; exit {done.returncode}: {said[-300:]}"
            expect(done.returncode and fails in said, complaint)
        return str(done.stdout)

    def until(self, what: str, probe: Callable[[], Any], seconds: float = 30, alive: Iterable[Any] = ()) -> Any:
        """Asks `probe` until it gives something true, and returns that. No process of `alive` may end."""
        deadline, last = time.monotonic() + seconds * PATIENCE, ""
        while True:
            try:
                if found := probe():
                    return found
            except FAILURES as error:
                last = f" ({error})"
            for child in alive:
                expect(child.poll() is None, f"{Path(child.args[0]).name} ended before {what}")
            expect(time.monotonic() < deadline, f"not within {seconds} s: {what}{last}")
            time.sleep(self.pause_s)

    def close(self, show_logs: bool) -> None:
        for child in reversed(self.children):
            self.stop(child, signal.SIGKILL)
        for cleanup in self.cleanups:
            cleanup()
        for name in list(self.logs)[-3:] if show_logs else []:
            print(f"--- the end of what {name} printed")
            for line in self.output(name).splitlines()[-12:]:
                print("   ", line[:300])
        if os.environ.get("ETCD_USERS_KEEP"):
            print(f"logs are in {self.folder}")
        else:
            shutil.rmtree(self.folder, ignore_errors=True)


class Node:
    """One node of a cluster. Its peers dial `rpc`, which is a proxy's address if it isn't `listen`."""

    def __init__(self, cluster: Cluster, number: int, rpc: str, http: str) -> None:
        self.cluster, self.processes, self.number, self.name = cluster, cluster.processes, number, f"node{number}"
        self.rpc, self.http, self.data = rpc, http, f"data/{number}"
        self.listen = cluster.address() if cluster.links else rpc
        # The words before the arguments: perhaps a program that runs the binary, and then the binary.
        self.program: list[object] = [cluster.programs / "node"]
        self.arguments: list[object] = ["nodes.json", number]
        self.env: dict[str, str] = {}
        # From `start` until `stop` or `kill`.
        self.process: Any = None

    def start(self, programs: Path | None = None) -> None:
        """With `programs`, the node runs the binary of that directory from now on."""
        if programs:
            self.program = [programs / "node"]
        if not Path(str(self.program[-1])).exists():
            raise Untried(f"{self.program[-1]} is missing: run `cargo build --bins`")
        command = [*self.program, *self.arguments, *self.cluster.flags]
        self.process = self.processes.start(self.name, *command, env=self.env)

    def ready(self) -> None:
        """Waits until the node is up to date and in contact with a majority."""
        self.done("GET", "/readyz?timeout_ms=1000")

    def stop(self) -> None:
        """Asks the node to stop, as an operator does. It must end with status 0."""
        same(self._end(signal.SIGTERM), 0, f"the exit status of {self.name}")

    def kill(self) -> None:
        self._end(signal.SIGKILL)

    def _end(self, how: int) -> int:
        process, self.process = self.process, None
        same(process.poll(), None, f"the exit status of {self.name} before it was stopped")
        self.processes.stop(process, how, seconds=60)
        return int(process.returncode)

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        """Returns the answer to a request, which must have status 200."""
        status, answer = request(self.http, method, path, body, self.cluster.headers, self.cluster.timeout_s)
        expect(status == 200, f"{method} {path}: {status} {answer!s:.300}")
        return answer

    def done(self, method: str, path: str, body: Any = None) -> Any:
        """Repeats a request until it has status 200, and returns the answer."""
        what, seconds = f"{self.name} answers {method} {path}", self.cluster.wait_s
        return self.processes.until(what, lambda: [self.ask(method, path, body)], seconds, [self.process])[0]

    def status(self) -> Any:
        return self.ask("GET", "/status")


class Cluster:
    """Nodes that share the file `nodes.json`, in a form that every release reads. None runs at first.

    `addresses` has `rpc` and `http` of each node, or the number of nodes that get free ports. With
    `links`, peers reach each other through these proxies. `options` go into the file.
    """

    # The limits for one request, and for an event such as an election.
    timeout_s: float = 10
    wait_s: float = 60

    def __init__(
        self,
        processes: Processes,
        addresses: int | list[tuple[str, str]] = 3,
        options: Mapping[str, object] = {},
        programs: Path = PROGRAMS,
        flags: Iterable[str] = (),
        links: Any = None,
    ) -> None:
        self.processes, self.programs, self.flags, self.links = processes, programs, list(flags), links
        # Sent with each request: the token, once the cluster has users.
        self.headers: dict[str, str] = {}
        if isinstance(addresses, int):
            addresses = [(self.address(), self.address()) for _ in range(addresses)]
        # All nodes that there ever were, and those of them that were not replaced.
        self.all: list[Node] = []
        self.members = [self.new_node(rpc, http) for rpc, http in addresses]
        nodes: list[Any] = [{"data": node.data, "rpc": node.rpc, "store": node.http} for node in self.members]
        for entry, node in zip(nodes, self.members if links else []):
            entry["listen"] = {"rpc": node.listen, "http": node.http}
            links.add(node)
        self.config = {**options, "nodes": nodes}
        (processes.folder / "nodes.json").write_text(json.dumps(self.config))

    def address(self) -> str:
        return f"127.0.0.1:{self.processes.port()}"

    def new_node(self, rpc: str = "", http: str = "") -> Node:
        """Makes the node with the next number. Unless the file names it, `join` makes it a member."""
        node = Node(self, len(self.all), rpc or self.address(), http or self.address())
        self.all.append(node)
        return node

    def start(self) -> Cluster:
        """Starts all members, and waits until they are ready."""
        for node in self.members:
            node.start()
        for node in self.members:
            node.ready()
        return self

    @property
    def endpoints(self) -> list[str]:
        return [node.http for node in self.members]

    def kv(self, *words: object, **options: Any) -> str:
        env = {"PAXOS_ENDPOINTS": ",".join(f"http://{endpoint}" for endpoint in self.endpoints)}
        if "authorization" in self.headers:
            env["PAXOS_TOKEN"] = self.headers["authorization"].split()[-1]
        return self.processes.run(self.programs / "kv", *words, env=env, **options)

    def require_token(self) -> str:
        """Makes an administrator, and returns its token. All further requests need and send it."""
        token = self.processes.run(self.programs / "node", "token", "nodes.json", 0).split()[-1]
        self.headers["authorization"] = f"Bearer {token}"
        # A session that a node opens before it knows of the token belongs to no user, and is lost.
        self.processes.until(
            "all nodes ask for a token", lambda: all(request(at, "GET", "/kvstore/")[0] == 401 for at in self.endpoints)
        )
        return token

    def leader(self, without: Node | None = None) -> Node:
        """Waits until a member leads. It doesn't ask the node `without`."""
        asked = [node for node in self.members if node.process and node is not without]

        def leading() -> Node | None:
            return next((node for node in asked if node.status()["role"] == "leader"), None)

        leader: Node = self.processes.until("a node leads", leading, self.wait_s, [node.process for node in asked])
        return leader

    def make_leader(self, node: Node) -> None:
        def leads() -> bool:
            if (leader := self.leader()) is not node:
                leader.ask("POST", f"/leader?node={node.number}")
            return leader is node

        self.processes.until(f"{node.name} leads", leads)

    def join(self, new: Node, *words: object) -> None:
        """Adds a node by `kv member WORDS`, and gives it the command that the cluster prints."""
        command = shlex.split(json.loads(self.kv("member", *words, new.rpc, "--http", new.http))["command"])
        command[command.index("--data") + 1] = new.data
        new.arguments = [*command[command.index("join") :]]
        # The proxy starts only now, since `kv` refuses an address at which something listens.
        if self.links:
            new.arguments += ["--listen-rpc", new.listen]
            self.links.add(new)
        self.members.append(new)

    def close(self) -> None:
        """No node may have ended by itself, or have panicked."""
        for node in self.all:
            if node.process:
                node.stop()
            has_run = node.name in self.processes.logs
            expect(not has_run or "panicked" not in self.processes.output(node.name), f"{node.name} has panicked")
