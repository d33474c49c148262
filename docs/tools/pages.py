"""Reads the Markdown of the manual and its blocks of code."""

from __future__ import annotations

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r"^(?P<indent> *)```(?P<language>\S*)\n(?P<code>.*?)^(?P=indent)```$", re.MULTILINE | re.DOTALL)


class Wrong(Exception):
    """A page does not fit the repository. The message says how."""


@dataclass(frozen=True)
class Block:
    language: str
    code: str


def blocks(text: str) -> list[Block]:
    return [Block(match["language"], textwrap.dedent(match["code"])) for match in BLOCK.finditer(text)]


def only_place(snippet: str, text: str) -> int:
    """The index of `snippet` in `text`, which must have it exactly once."""
    if text.count(snippet) != 1:
        raise Wrong(f"found {text.count(snippet)} times, and not once: {snippet!r}")
    return text.index(snippet)
