"""The images that the tests run: that of this tree, and that of the previous release."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from launcher import ROOT
from releases import PREVIOUS, released_programs, released_sources

REPOSITORY = "localhost/paxos-test/etcd"


@dataclass(frozen=True)
class Image:
    name: str
    archive: Path


def build(sources: Path, binaries: Path, name: str, archive: Path) -> Image:
    script = sources / "packaging/image"
    command = [sys.executable, str(script), f"--binaries={binaries}", f"--name={name}", f"--output={archive}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return Image(name, archive)


def current(binaries: Path, name: str, folder: Path) -> Image:
    return build(ROOT, binaries, name, folder / "current.tar")


def previous(name: str, folder: Path) -> Image:
    """It is made by the release's own script, so it lacks whatever the image has gained since."""
    return build(released_sources(PREVIOUS), released_programs(PREVIOUS), name, folder / "previous.tar")
