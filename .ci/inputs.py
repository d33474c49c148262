"""Digests of the files that a job reads, as they are in the working tree.

The digest of the record (crates/digest) ignores comments and layout too, but it takes a build.
This one is there at once, so that every run can say what is stale.
"""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from collections.abc import Iterable
from functools import cache
from pathlib import Path

RECORD = "spec/record.json"
PASSED = ".ci/passed.txt"

RUST_TOKEN = re.compile(
    r"""
      //[^\n]* | /\*.*?\*/
    | ,(?=[ ]*(?://[^\n]*)?\n\s*[])}>])  # the comma that rustfmt adds when it wraps a list
    | (?P<code>
          [bc]?r(?P<hashes>\#*)".*?"(?P=hashes) | [bc]?"(?:\\.|[^"\\])*" | b?'(?:\\.[^']*|[^'\\])'
        | \w+ | && | \|\| | << | \S
      )
    """,
    re.VERBOSE | re.DOTALL,
)
# Descriptions, line numbers and lines of comment.
IDLE_IN_PATCH = re.compile(r"^(Mutant: |From: |index |@@ |[-+ ] *//).*\n", re.MULTILINE)
IDLE_IN_TOML = re.compile(r"^(#.*)?\n", re.MULTILINE)


def code(file: str, text: str) -> str:
    """Returns what can change the behaviour of a program in the `text` of `file`."""
    if file.endswith(".rs"):
        tokens = list(RUST_TOKEN.finditer(text))
        # The pattern can't find the end of a nested comment, so such a file counts whole.
        if not any(token[0].startswith("/*") and "/*" in token[0][2:] for token in tokens):
            return " ".join(token["code"] for token in tokens if token["code"])
    if file.endswith(".patch"):
        return IDLE_IN_PATCH.sub("", text)
    if file.endswith(".toml"):
        return IDLE_IN_TOML.sub("", text)
    return text


def sha256(parts: Iterable[str]) -> str:
    return hashlib.sha256("\0".join(parts).encode(errors="surrogateescape")).hexdigest()[:16]


@cache
def _of_content(file: str, content: bytes, comments: bool) -> str:
    text = content.decode(errors="surrogateescape")
    return sha256([text if comments else code(file, text)])


class Tree:
    """The files that git has or would add. Each is read once: make a new `Tree` to see changes."""

    def __init__(self) -> None:
        listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        # The jobs write these two.
        files = set(os.fsdecode(listed).split("\0")) - {RECORD, PASSED}
        self._files = sorted(file for file in files if os.path.isfile(file))
        self._digests: dict[tuple[str, bool], str] = {}

    def files(self, paths: Iterable[str]) -> list[str]:
        """The files at or below `paths`. A path after `!` is left out, and `.` is everything."""
        prefixes = ["" if path == "." else f"{path}/" for path in paths]
        wanted, unwanted = tuple(prefixes), tuple(prefix[1:] for prefix in prefixes if prefix.startswith("!"))
        return [file for file in self._files if f"{file}/".startswith(wanted) and not f"{file}/".startswith(unwanted)]

    def digest(self, paths: Iterable[str], comments: bool = False) -> str:
        """Without `comments`, Markdown files don't count, and of the others only their `code`."""
        return sha256(self._of(file, comments) for file in self.files(paths) if comments or not file.endswith(".md"))

    def _of(self, file: str, comments: bool) -> str:
        if (file, comments) not in self._digests:
            content = _of_content(file, Path(file).read_bytes(), comments)
            self._digests[file, comments] = f"{file} {os.access(file, os.X_OK)} {content}"
        return self._digests[file, comments]
