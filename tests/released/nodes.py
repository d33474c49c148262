"""Clusters of real nodes for the scripts in this directory. Each node may run another version."""

from __future__ import annotations

import http.client
import io
import json
import os
import random
import signal
import socket
import subprocess
import tarfile
import time
from pathlib import Path
from typing import Any

# The commits that are released, oldest first, each with the newest feature level that it supports.
RELEASES = {"06fb914": 0, "4200a16": 1}
ROOT = Path(__file__).resolve().parents[2]
# How long any one event may take.
PATIENCE = 30.0


def released_sources(commit: str) -> Path:
    """Unpacks the sources of a release from git, if needed, and returns their directory."""
    sources = ROOT / "target" / "released" / commit / "sources"
    if not sources.exists():
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extractall(sources)
    return sources


def released_programs(commit: str) -> Path:
    """Builds the programs of a release, if needed, and returns their directory."""
    sources = released_sources(commit)
    directory = sources.parent
    # The first release optimises its dependencies for its checker. That takes long and isn't needed here.
    quick = ["--config", "profile.dev.opt-level=1", "--config", 'profile.dev.package."*".opt-level=1']
    environment = {**os.environ, "CARGO_TARGET_DIR": str(directory)}
    subprocess.run(
        ["cargo", "build", "--locked", "--package", "paxos", "--bins", *quick],
        cwd=sources,
        env=environment,
        check=True,
    )
    return directory / "debug"


def pack(samples: Path, commit: str) -> None:
    """Writes a directory to the archive of a release, without owners and times."""

    def anonymous(file: tarfile.TarInfo) -> tarfile.TarInfo:
        file.uid = file.gid = file.mtime = 0
        file.uname = file.gname = ""
        return file

    archive = ROOT / "tests/data/released" / f"{commit}.tar.xz"
    with tarfile.open(archive, "w:xz", preset=9) as packed:
        packed.add(samples, ".", filter=anonymous)
    print(f"{archive}: {archive.stat().st_size} bytes")


def ask(
    address: str,
    method: str,
    path: str,
    body: Any = None,
    headers: dict[str, str] | None = None,
    timeout: float = 10.0,
) -> tuple[int, Any]:
    """Sends a request. Returns the status and the answer, which is text if it isn't JSON.

    Raises `OSError` or `HTTPException` if there is no answer.
    """
    data = body if body is None or isinstance(body, str) else json.dumps(body)
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request(method, path, None if data is None else data.encode(), headers or {})
        response = connection.getresponse()
        text = response.read().decode()
    finally:
        connection.close()
    try:
        return response.status, json.loads(text)
    except ValueError:
        return response.status, text


def free_ports(count: int) -> list[int]:
    """Returns free ports below those that the system gives to outgoing connections."""
    found: list[int] = []
    while len(found) < count:
        port = random.randrange(15_000, 32_000)
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        if port not in found:
            found.append(port)
    return found


class Cluster:
    """Nodes that run as child processes in one directory. Leaving the `with` block kills them."""

    def __init__(self, directory: Path, count: int = 3, ports: list[int] | None = None, **options: Any) -> None:
        self.directory = directory
        ports = ports or free_ports(2 * count)
        self.peers = [f"localhost:{port}" for port in ports[:count]]
        self.clients = [f"localhost:{port}" for port in ports[count:]]
        nodes = [
            {"data": f"data/{node}", "rpc": self.peers[node], "store": self.clients[node]} for node in range(count)
        ]
        self.config = {**options, "nodes": nodes}
        # Sent with each request of `ask`: the token, once the cluster has users.
        self.headers: dict[str, str] = {}
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        directory.mkdir(parents=True, exist_ok=True)
        for node in range(count):
            self.configure(node, self.config)

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.running)

    def configure(self, node: int, config: Any) -> None:
        """Writes the configuration file of one node."""
        (self.directory / f"node{node}.json").write_text(json.dumps(config))

    def start(self, node: int, programs: Path, *arguments: str) -> None:
        """Starts a node of the configuration file."""
        self.run(node, [programs / "node", f"node{node}.json", str(node), *arguments])

    def run(self, node: int, command: list[Path | str]) -> None:
        """Starts a node with any command. Its log is appended to that of its earlier incarnations."""
        with open(self.directory / f"node{node}.log", "ab") as log:
            self.running[node] = subprocess.Popen(command, cwd=self.directory, stdout=subprocess.DEVNULL, stderr=log)

    def ask(self, node: int, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Sends a request to a node, as the administrator if there is one."""
        return ask(self.clients[node], method, path, body, self.headers)

    def ready(self, *nodes: int) -> None:
        """Waits until nodes are up to date and in contact with a majority."""
        for node in nodes:
            end = time.monotonic() + PATIENCE
            while not self._is_ready(node):
                if self.running[node].poll() is not None or time.monotonic() > end:
                    log = (self.directory / f"node{node}.log").read_text()
                    raise SystemExit(f"node {node} does not get ready:\n{log[-2000:]}")
                time.sleep(0.05)

    def _is_ready(self, node: int) -> bool:
        try:
            return self.ask(node, "GET", "/readyz?timeout_ms=1000")[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def kill(self, *nodes: int) -> None:
        """Kills nodes, all of them before it waits for the first."""
        self._end(signal.SIGKILL, *nodes)

    def stop(self, node: int) -> None:
        """Asks a node to stop, as an operator does, and waits until it has ended in order."""
        status = self._end(signal.SIGTERM, node)
        if status != [0]:
            raise SystemExit(f"node {node} ended with status {status}")

    def _end(self, how: signal.Signals, *nodes: int) -> list[int]:
        processes = [self.running.pop(node) for node in nodes]
        for process in processes:
            process.send_signal(how)
        return [process.wait(PATIENCE) for process in processes]
