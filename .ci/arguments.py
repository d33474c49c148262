#!/usr/bin/env python3
"""Prints arguments of `check`, for the suites that cannot list them.

.ci/arguments.py mutants BASE   the mutants whose sources or table changed since the commit BASE
.ci/arguments.py scopes CHECK   the larger scopes of that binary, with --verify if they are recorded
"""

import json
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def changed_mutants(base: str) -> Iterator[str]:
    changed = set(output("git", "diff", "--name-only", "--merge-base", base, "--").splitlines())
    changed.update(output("git", "ls-files", "--others", "--exclude-standard").splitlines())
    for path in sorted(Path("spec/mutants").rglob("*.toml")):
        table = tomllib.loads(path.read_text(encoding="utf-8-sig"))
        for mutant in table["mutant"]:
            if changed & {str(path), table["file"], *(edit.get("file") for edit in mutant.get("edit", []))}:
                yield mutant["name"]


def larger_scopes(check: str) -> Iterator[str]:
    recorded = {scope["name"] for scope in json.loads(Path("spec/record.json").read_text()).get("larger", [])}
    for scope in json.loads(output(check, "--list", "--json", "-")):
        if not scope["default"]:
            yield f"--verify {scope['name']}" if scope["name"] in recorded else scope["name"]


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["mutants", base]:
            lines = list(changed_mutants(base))
        case ["scopes", check]:
            lines = list(larger_scopes(check))
        case _:
            sys.exit(__doc__)
    print(f"selected {len(lines)} {sys.argv[1]}", file=sys.stderr)
    print(*lines, sep="\n")
