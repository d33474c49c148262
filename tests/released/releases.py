"""The releases: their sources and binaries, and the archives of their data."""

from __future__ import annotations

import io
import os
import subprocess
import sys
import tarfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from launcher import FAILURES, PROGRAMS, ROOT, Cluster, Node, Processes, request

__all__ = ["FAILURES", "PROGRAMS", "ROOT", "Cluster", "Node", "Processes", "request"]

# The commits that are released, oldest first, each with the newest feature level that it supports.
RELEASES = {"06fb914": 0, "4200a16": 1, "d5599a87": 2, "620f5095": 3, "e40e13b5": 4, "e2cf0c4d": 4, "cef91487": 5}
# The only release that runs in one cluster with the present version.
PREVIOUS = list(RELEASES)[-1]


def released_sources(commit: str) -> Path:
    """Unpacks the sources of a release from git, if needed, and returns their directory."""
    sources = ROOT / "target" / "released" / commit / "sources"
    if not sources.exists():
        # Older releases have no .gitattributes. Cargo would merge their configuration with ours,
        # which is above them, and fails if an alias has another type there.
        command = ["git", "-c", "core.autocrlf=false", "archive", commit, ":!.cargo"]
        archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE)
        if archive.returncode:
            sys.exit(f"the release {commit} is built from git's history: run this in a full clone")
        with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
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


def pack(samples: Path, name: str) -> None:
    """Writes a directory to the archive `name`, without owners and times."""

    def anonymous(file: tarfile.TarInfo) -> tarfile.TarInfo:
        file.uid = file.gid = file.mtime = 0
        file.uname = file.gname = ""
        return file

    archive = ROOT / "tests/data/released" / f"{name}.tar.xz"
    archive.parent.mkdir(exist_ok=True)
    with tarfile.open(archive, "w:xz", preset=9) as packed:
        packed.add(samples, ".", filter=anonymous)
    print(f"{archive}: {archive.stat().st_size} bytes")
