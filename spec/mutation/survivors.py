"""Reads `survivors.txt`, and compares it with the mutants that have survived."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass, field

FILE = "spec/mutation/survivors.txt"
KINDS = ("equivalent", "time", "text", "open", "unviable")


@dataclass
class Survivors:
    # The files that are mutated.
    files: list[str] = field(default_factory=list)
    # The files of consensus whose mutants also meet the scopes of the store.
    with_store: set[str] = field(default_factory=set)
    # The kind of each mutant that is listed.
    kinds: dict[str, str] = field(default_factory=dict)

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
        elif head in KINDS and reason and survivors.files:
            kind = head
        elif line.startswith("- ") and kind:
            survivors.kinds[f"{survivors.files[-1]}: {line[2:]}"] = kind
        elif not (line.startswith("  ") and kind):
            raise ValueError(f"{FILE}:{number} is out of place: write `[FILE]`, then `KIND: REASON`, then `- MUTANT`")
    return survivors
