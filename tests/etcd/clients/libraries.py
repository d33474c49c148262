"""Installs the libraries, and has the command of a small program for each.

A program takes HOST:PORT, watches the key `key`, and prints `event VERSION` for each put. Once it
has read a TTL from its input, it takes a lease, renews it three times per TTL, and prints
`renewed TTL` for each answer. It uses the library's defaults, and repairs nothing.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
import subprocess
from pathlib import Path

import common
from launcher import Untried

HERE = Path(__file__).resolve().parent
NODE_ROW = "Node.js: etcd3 1.1.2"


class NoRegistry(Exception):
    """npm's registry cannot be reached from this machine."""


def build_rust(folder: Path) -> None:
    if not shutil.which("protoc"):
        raise Untried("`protoc` is missing: install protobuf-compiler and libprotobuf-dev")
    shutil.copytree(HERE / "rust", folder)
    common.setup("nice", "cargo", "build", "--locked", "--target-dir", "target", cwd=folder)
    (folder / "target/debug/hold").rename(folder / "hold")
    shutil.rmtree(folder / "target")


def install_node(folder: Path) -> None:
    # Any other failure of the installation must fail the suite.
    ping = ["npm", "ping", "--fetch-retries=0", "--fetch-timeout=20000"]
    if subprocess.run(ping, stdin=subprocess.DEVNULL, capture_output=True).returncode:
        raise NoRegistry
    packages = "etcd3@1.1.2", "@grpc/grpc-js@1.14.7"
    common.setup("npm", "install", "--ignore-scripts", "--no-audit", "--prefix", folder, *packages)


def install() -> dict[str, list[object]]:
    """Returns the command for each row of the manual's table. Without npm's registry, `NODE_ROW` is missing."""
    python = common.venv("python-etcd3-0.12.0", "etcd3==0.12.0", "protobuf==3.20.3", "grpcio==1.74.0")
    gateway = common.venv("etcd3gw-2.8.0", "etcd3gw==2.8.0")
    sources = b"".join(file.read_bytes() for file in sorted(HERE.glob("rust/*.*")))
    rust = common.cached(f"rust-etcd-client-{hashlib.sha256(sources).hexdigest()[:8]}", build_rust)
    commands: dict[str, list[object]] = {
        f"Go: etcdctl {common.REFERENCE}": [HERE / "hold.sh", common.etcd_programs(common.REFERENCE) / "etcdctl"],
        "Python: python-etcd3 0.12.0": [python / "bin/python", HERE / "hold.py", "etcd3"],
        "Python: etcd3gw 2.8.0": [gateway / "bin/python", HERE / "hold.py", "etcd3gw"],
        "Rust: etcd-client 0.21.1": [rust / "hold"],
    }
    with contextlib.suppress(NoRegistry):
        node = common.cached("node-etcd3-1.1.2", install_node)
        commands[NODE_ROW] = ["env", f"NODE_PATH={node}/node_modules", "node", HERE / "hold.cjs"]
    return commands
