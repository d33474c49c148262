"""Digests of the files that a job reads, as they are in the working tree.

The digests of the record (crates/digest) ignore the same things, but they take a build. These are
there at once, so that every run can say what is stale.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import tomllib
from collections.abc import Iterable
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any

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
WORD = re.compile(r"[a-z]{2,}[,.:;]*")
# Only a line that is one whole comment, so that nesting cannot hide code.
COMMENT_IN_TLA = re.compile(r"^ *\(\*(?:(?!\(\*|\*\)).)*\*\)\n", re.MULTILINE)
COMMENT_IN_TOML = re.compile(r"^(#.*)?\n", re.MULTILINE)
# As in the record, our packages count by their sources. A job that depends on their version says so.
OWN_VERSION = re.compile(r"(?<=\[workspace\.package\]\n)version = .*\n")


class Counts(Enum):
    """What of a file can change the result of a job."""

    # Comments and Markdown, too.
    TEXT = "text"
    CODE = "code"
    # The code, but not the wording of its messages.
    LOGIC = "logic"


def is_message(token: str) -> bool:
    """Whether `token` is text for people. crates/digest/src/code.rs has the same rule."""
    words = token[1:-1].strip(" ").split(" ") if token.startswith('"') else []
    return len(words) > 1 and any(map(WORD.fullmatch, words))


def code(file: str, text: str, counts: Counts = Counts.CODE) -> str:
    """Returns what `counts` in the `text` of `file`."""
    if counts == Counts.TEXT:
        return text
    if file.endswith(".rs"):
        matches = list(RUST_TOKEN.finditer(text))
        # The pattern can't find the end of a nested comment, so such a file counts whole.
        if not any(match[0].startswith("/*") and "/*" in match[0][2:] for match in matches):
            tokens = [match["code"] for match in matches if match["code"]]
            is_logic = counts == Counts.LOGIC
            return " ".join('"a message"' if is_logic and is_message(token) else token for token in tokens)
    if file.endswith(".tla"):
        return COMMENT_IN_TLA.sub("", text)
    if file.endswith(".toml"):
        return OWN_VERSION.sub("", COMMENT_IN_TOML.sub("", text))
    return text


def sha256(parts: Iterable[str]) -> str:
    return hashlib.sha256("\0".join(parts).encode(errors="surrogateescape")).hexdigest()[:16]


@cache
def _of_content(file: str, content: bytes, counts: Counts) -> str:
    return sha256([code(file, content.decode(errors="surrogateescape"), counts)])


@cache
def _parsed(text: str) -> dict[str, Any]:
    return tomllib.loads(text)


def toml(file: str | Path) -> dict[str, Any]:
    try:
        return _parsed(Path(file).read_text(encoding="utf-8-sig"))
    except tomllib.TOMLDecodeError as error:
        raise SystemExit(f"{file} is not TOML: {error}") from None


def locked_packages(manifests: Iterable[str], with_tests: bool) -> list[str]:
    """What the workspace's manifest and lock file say about the foreign packages that `manifests`
    need. The other packages in these two files cannot change the result of a job."""
    workspace = toml("Cargo.toml")
    by_name: dict[str, dict[str, Any]] = {}
    for package in toml("Cargo.lock")["package"]:
        # The lock file names a dependency in one of these three ways.
        name, version = package["name"], f"{package['name']} {package['version']}"
        by_name |= dict.fromkeys((name, version, f"{version} ({package.get('source')})"), package)
    sections = ["dependencies", "build-dependencies", *(["dev-dependencies"] if with_tests else [])]
    found, waiting = {json.dumps([workspace.get("profile"), workspace["workspace"]["package"]["edition"]])}, []
    for manifest in map(toml, manifests):
        tables = [table.get(key, {}) for table in (manifest, *manifest.get("target", {}).values()) for key in sections]
        declared = {name: how for table in tables for name, how in table.items()}
        # The benchmark is not in this workspace, and has a lock file of its own.
        for wanted in by_name.get(manifest["package"]["name"], {}).get("dependencies", []):
            name, how = by_name[wanted]["name"], declared.get(by_name[wanted]["name"])
            if how is not None and "source" in by_name[wanted] and not (isinstance(how, dict) and "optional" in how):
                found.add(json.dumps([name, workspace["workspace"]["dependencies"].get(name)]))
                waiting.append(by_name[wanted])
    while waiting:
        package = waiting.pop()
        line = f"{package['name']} {package['version']} {package.get('checksum', package['source'])}"
        if line not in found:
            found.add(line)
            waiting += [by_name[wanted] for wanted in package.get("dependencies", [])]
    return sorted(found)


class Tree:
    """The files that git has or would add. Each is read once: make a new `Tree` to see changes."""

    def __init__(self) -> None:
        listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        # The jobs write these two.
        files = set(os.fsdecode(listed).split("\0")) - {RECORD, PASSED}
        self._files = sorted(file for file in files if os.path.isfile(file))
        self._digests: dict[tuple[str, Counts], str] = {}
        # Most jobs have the same inputs as others.
        self._of_inputs: dict[tuple[tuple[str, ...], Counts, bool], str] = {}

    def files(self, paths: Iterable[str]) -> list[str]:
        """The files at or below `paths`. A path after `!` is left out, except for what a longer
        path names below it. `.` is everything."""
        named = {"" if path == "." else f"{path}/" for path in paths}
        unwanted = tuple(prefix[1:] for prefix in named if prefix.startswith("!"))
        wanted = tuple(prefix for prefix in named if not prefix.startswith("!"))

        def longest(prefixes: tuple[str, ...], file: str) -> int:
            return max((len(prefix) for prefix in prefixes if file.startswith(prefix)), default=-1)

        found = (f"{file}/" for file in self._files if f"{file}/".startswith(wanted))
        return [f[:-1] for f in found if not f.startswith(unwanted) or longest(wanted, f) >= longest(unwanted, f)]

    def digest(self, paths: tuple[str, ...], counts: Counts = Counts.CODE, with_tests: bool = False) -> str:
        """A manifest among the files brings in the locked packages that it uses."""
        if (paths, counts, with_tests) not in self._of_inputs:
            files = [file for file in self.files(paths) if counts == Counts.TEXT or not file.endswith(".md")]
            manifests = [file for file in files if os.path.basename(file) == "Cargo.toml"]
            packages = locked_packages(manifests, with_tests) if manifests else []
            self._of_inputs[paths, counts, with_tests] = sha256([*(self._of(f, counts) for f in files), *packages])
        return self._of_inputs[paths, counts, with_tests]

    def _of(self, file: str, counts: Counts) -> str:
        if (file, counts) not in self._digests:
            content = _of_content(file, Path(file).read_bytes(), counts)
            self._digests[file, counts] = f"{file} {os.access(file, os.X_OK)} {content}"
        return self._digests[file, counts]
