"""Runs the commands of a page about containers, and compares their output with the page."""

from __future__ import annotations

import contextlib
import shlex
from pathlib import Path

import pages
from launcher import PATIENCE, ROOT, Wrong
from run_manual import Workstation, follow


class Shell(Workstation):
    curl_options = 'silent\nshow-error\nnoproxy "*"\n'
    timeout_seconds = round(400 * PATIENCE)


def follow_page(name: str, folder: Path, variables: dict[str, str]) -> None:
    """`folder` is the reader's working directory. page-setup has the functions of `setup` comments."""
    with contextlib.closing(Shell(folder, variables)) as shell:
        shell.execute(f"source {shlex.quote(str(ROOT / 'tests/containers/page-setup'))}")
        try:
            follow(ROOT / f"docs/operate/containers/{name}.md", shell, 120 * PATIENCE)
        except pages.Wrong as error:
            raise Wrong(str(error)) from None
