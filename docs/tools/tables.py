"""Fills in the generated tables of spec/tables/, which are too long to keep in the repository."""

from __future__ import annotations

import json
import re
import subprocess
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path

EMPTY_TABLE = re.compile(r"<!-- ([\w-]+):begin -->\s*<!-- \1:end -->")


def markdown(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |\n" for line in lines)


def scopes(root: Path) -> str:
    command = ["cargo", "run", "--quiet", "--bin", "check", "--", "--list", "--json", "-"]
    rows = (
        [f"`{it['name']}`", it["description"], it["bounds"], "default" if it["default"] else "`--full`"]
        for it in json.loads(subprocess.check_output(command, cwd=root))
    )
    return markdown(["scope", "what it is for", "bounds", "run"], rows)


def mutants(root: Path) -> str:
    rows = (
        [f"`{it['name']}`", it["bug"], f"`{it.get('property', 'test')}`", f"`{it.get('scope') or it['test']}`"]
        for file in (root / "spec/mutants").rglob("*.toml")
        for it in tomllib.loads(file.read_text(encoding="utf-8-sig"))["mutant"]
    )
    return markdown(["mutant", "what is wrong", "property", "scope"], sorted(rows))


def table(root: Path, name: str) -> str:
    if make := {"scopes": scopes, "mutants": mutants}.get(name):
        return make(root)
    saved = root / "target/tables" / name
    return saved.read_text(encoding="utf-8") if saved.exists() else "The test for this table has not been run."


def filled(root: Path, page: str) -> str:
    return EMPTY_TABLE.sub(lambda match: table(root, match[1]), page)
