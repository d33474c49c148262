"""A TCP proxy in front of each node's port for peers, so that a node can be cut off from them.

Nodes take their peers' addresses from the log, so all callers of a node use the same proxy. It
finds the caller by the process that owns the socket, which needs Linux.
"""

import contextlib
import os
import socket
import threading
from pathlib import Path


def address(text):
    host, _, port = text.rpartition(":")
    return host, int(port)


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def open_files(process):
    files = set()
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                files.add(os.readlink(descriptor))
    return files


class Links:
    def __init__(self):
        self.nodes, self.isolated, self.changed = [], None, threading.Condition()

    def add(self, node):
        self.nodes.append(node)
        spawn(self._accept, socket.create_server(address(node.rpc)), node)

    def isolate(self, node):
        """Holds back all bytes from and to `node`, as a dead link does. `None` ends that."""
        with self.changed:
            self.isolated = node
            self.changed.notify_all()

    def _accept(self, listener, node):
        while True:
            spawn(self._connect, listener.accept()[0], node)

    def _caller(self, connection):
        ports = f":{connection.getpeername()[1]:04X}", f":{connection.getsockname()[1]:04X}"
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if (row[1][-5:], row[2][-5:]) == ports}
        return next((node for node in self.nodes if node.process and sockets & open_files(node.process)), None)

    def _connect(self, near, callee):
        with contextlib.suppress(OSError), near, socket.create_connection(address(callee.listen)) as far:
            # A connection whose caller is not found could not be cut, so the caller must try again.
            if caller := self._caller(near):
                for end in (near, far):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                spawn(self._carry, far, near, (caller, callee))
                self._carry(near, far, (caller, callee))

    def _carry(self, source, sink, nodes):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                with self.changed:
                    self.changed.wait_for(lambda: self.isolated not in nodes)
                sink.sendall(data)
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
