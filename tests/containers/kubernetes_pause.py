"""Builds the pause image, whose process holds the namespaces of a pod. No registry is needed."""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from pathlib import Path

from launcher import Processes

IMAGE = "localhost/pause:latest"
SOURCE = """
#include <signal.h>
#include <unistd.h>

static void stop(int number) { _exit(0); }

int main(void) {
    signal(SIGTERM, stop);
    /* Reaps orphans in pods that share their process namespace. */
    signal(SIGCHLD, SIG_IGN);
    for (;;) pause();
}
"""


def archive(files: dict[str, bytes]) -> bytes:
    written = io.BytesIO()
    with tarfile.open(fileobj=written, mode="w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            entry.mode = 0o755
            tar.addfile(entry, io.BytesIO(data))
    return written.getvalue()


def build(processes: Processes) -> Path:
    """Returns an archive in the format of `docker save`."""
    program = processes.folder / "pause"
    processes.run("gcc", "-static", "-o", program, "-x", "c", "-", input=SOURCE)
    layer = archive({"pause": program.read_bytes()})
    config = {
        "os": "linux",
        "architecture": processes.run("dpkg", "--print-architecture").strip(),
        "config": {"Entrypoint": ["/pause"], "User": "65535:65535"},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    image = processes.folder / "pause.tar"
    image.write_bytes(archive({
        "layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode(),
    }))
    return image
