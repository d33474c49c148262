"""What `make_states.py` and `make_embedded.py` share: their commit, and a way to interrupt a snapshot."""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from releases import Processes, pack

# The last commit whose nodes serve at every feature level, and whose library writes the formats 6 and 7.
COMMIT = "cb1b2054"
# In a cluster of five, these members lag, while the other three are a majority.
FAR_BEHIND, RECEIVING = 3, 4
# Less than the snapshot that the member RECEIVING needs, and more than its first chunks.
BOTTLENECK_BYTES = 600_000


def archive(folder: Path, name: str, expected: dict[str, Any], *files: str) -> None:
    """Packs `data/` and `files` of `folder`, together with `expected`. No node may run."""
    samples = folder / "samples"
    # The reserve is megabytes of noise that hold disk space, and a node makes it again.
    shutil.copytree(folder / "data", samples / "data", ignore=shutil.ignore_patterns("reserve"))
    for file in files:
        shutil.copy(folder / file, samples)
    (samples / "expected.json").write_text(json.dumps(expected))
    pack(samples, f"{COMMIT}/{name}")


def interrupt_snapshot(
    processes: Processes,
    address: str,
    listen: str,
    start: Callable[[], None],
    kill: Callable[[], None],
    has_chunks: Callable[[], bool],
) -> None:
    """Starts a lagging node that listens at `listen`, and kills it once it has saved a part of a snapshot."""
    for _ in range(10):
        with contextlib.closing(_Bottleneck(address, listen)) as bottleneck:
            start()
            processes.until("the transfer stalls", lambda: bottleneck.bytes_left < 0, 60)
            # Other messages may have used up the bytes, in which case no chunk is ever saved.
            time.sleep(2)
            kill()
        if has_chunks():
            return
    raise AssertionError("the node has saved no chunk")


class _Bottleneck:
    """A proxy at `address` that lets BOTTLENECK_BYTES through to `target`, and then swallows the rest."""

    def __init__(self, address: str, target: str) -> None:
        self.target = _host_and_port(target)
        self.bytes_left = BOTTLENECK_BYTES
        self.listener = socket.create_server(_host_and_port(address))
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                sender, _ = self.listener.accept()
                try:
                    receiver = socket.create_connection(self.target)
                except OSError:
                    sender.close()  # The node does not listen yet, and its peer tries again.
                    continue
                for ends in [(sender, receiver, True), (receiver, sender, False)]:
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source: socket.socket, to: socket.socket, is_limited: bool) -> None:
        with source, contextlib.suppress(OSError):
            while part := source.recv(1 << 14):
                self.bytes_left -= len(part) if is_limited else 0
                if self.bytes_left >= 0:
                    to.sendall(part)


def _host_and_port(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)
