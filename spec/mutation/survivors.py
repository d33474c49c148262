"""Reads `survivors.txt`, and compares it with the mutants that have survived."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path

FILE = "spec/mutation/survivors.txt"
KINDS = ("equivalent", "time", "text", "open", "unviable")


def source(file: str) -> Path:
    """`store/range.rs` is `model/store/src/range.rs`."""
    crate, _, below = file.partition("/")
    return Path("model", crate, "src", below)


def covers(entry: str, path: str) -> bool:
    return path.startswith(entry) if entry.endswith("/") else path == entry


@dataclass
class Survivors:
    # The files that are mutated.
    files: list[str] = field(default_factory=list)
    # The files of consensus whose mutants also meet the scopes of the store.
    with_store: set[str] = field(default_factory=set)
    # The kind of each mutant that is listed.
    kinds: dict[str, str] = field(default_factory=dict)
    # The paths of the files that are not mutated. One that ends in `/` stands for all below it.
    excused: list[str] = field(default_factory=list)

    def misfiled(self, paths: Collection[str]) -> list[str]:
        """What is wrong if `paths` are the Rust files of the model."""
        mutated = [str(source(file)) for file in self.files]
        times = {path: sum(covers(entry, path) for entry in mutated + self.excused) for path in paths}
        unused = [entry for entry in mutated + self.excused if not any(covers(entry, path) for path in paths)]
        return [
            *(f"is neither mutated nor excused: {path}" for path in paths if times[path] == 0),
            *(f"is listed twice: {path}" for path in paths if times[path] > 1),
            *(f"is listed, and does not exist: {entry}" for entry in unused),
        ]

    def complaints(self, files: Collection[str], survived: Collection[str]) -> list[str]:
        """What is wrong if exactly the mutants `survived` of `files` were not refuted."""
        listed = [name for name in self.kinds if name.partition(":")[0] in files]
        unlisted = [f"survives, and is not listed: {name}" for name in survived if name not in listed]
        return unlisted + [f"is listed, and is no survivor: {name}" for name in listed if name not in survived]


def parse(text: str) -> Survivors:
    survivors, kind = Survivors(), ""
    for number, line in enumerate(text.splitlines(), 1):
        head, _, reason = line.partition(": ")
        if not line.strip() or line.startswith("#"):
            continue
        if file := re.fullmatch(r"\[(.+)\]( \+store)?", line):
            survivors.files.append(file[1])
            survivors.with_store |= {file[1]} if file[2] else set()
            kind = ""
        elif head in (KINDS if survivors.files else ["excused"]) and reason:
            kind = head
        elif line.startswith("- ") and kind == "excused":
            survivors.excused.append(line[2:])
        elif line.startswith("- ") and kind:
            survivors.kinds[f"{survivors.files[-1]}: {line[2:]}"] = kind
        elif not (line.startswith("  ") and kind):
            raise ValueError(f"{FILE}:{number} is out of place: write `[FILE]`, then `KIND: REASON`, then `- MUTANT`")
    return survivors
