#!/usr/bin/env python3
"""Copies the current source code into the excerpts in the manual's pages.

An excerpt is a block of code directly below a comment of this form, where LAST is optional:

    <!-- excerpt FILE "FIRST" "LAST" -->

FILE is relative to the repository. FIRST and LAST are text from the first and the last line.
"""

from __future__ import annotations

import argparse
import re
import sys
import textwrap
from pathlib import Path

from pages import ROOT, Wrong, only_place

EXCERPT = re.compile(
    r'^(?P<head><!-- excerpt (?P<file>\S+)\s+"(?P<first>[^"]+)"(?:\s+"(?P<last>[^"]+)")? -->\n+```\w+\n).*?^```$',
    re.MULTILINE | re.DOTALL,
)
PAGES = sorted((ROOT / "docs").rglob("*.md"))


def excerpt(source: str, first: str, last: str | None = None) -> str:
    """The lines of `source` from the one with `first` to the one with `last`, and on until all
    braces are closed. So the first line of a function or of an `if` selects all of it."""
    # A coverage point with a condition would distract from the rule.
    source = re.sub(r"(?m)^ *CoveragePoint::\w+\s*\.hit_if\([^;]*;\n", "", source)
    lines = source.splitlines()
    begin, end = (source.count("\n", 0, only_place(snippet, source)) for snippet in (first, last or first))
    if end < begin:
        raise Wrong(f"{last!r} comes before {first!r}")
    for stop in range(end + 1, len(lines) + 1):
        text = "\n".join(lines[begin:stop])
        if text.count("{") == text.count("}"):
            return textwrap.dedent(text)
    raise Wrong(f"the braces after {first!r} do not match")


def refreshed(text: str, root: Path = ROOT) -> str:
    """The page `text`, with the current code of the files below `root` in each excerpt."""

    def block(match: re.Match[str]) -> str:
        try:
            code = excerpt((root / match["file"]).read_text(encoding="utf-8"), match["first"], match["last"])
        except (OSError, Wrong) as error:
            raise Wrong(f"the excerpt of {match['file']}: {error}") from None
        return f"{match['head']}{code}\n```"

    if re.search(r"(?m)^\s*<!--\s*excerpt", EXCERPT.sub("", text)):
        raise Wrong('write <!-- excerpt FILE "FIRST" "LAST" --> directly above a block of code; LAST is optional')
    return EXCERPT.sub(block, text)


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    for page in PAGES:
        before = page.read_text(encoding="utf-8")
        try:
            after = refreshed(before)
        except Wrong as error:
            sys.exit(f"FAILED: {page.relative_to(ROOT)}: {error}")
        if after != before:
            page.write_text(after, encoding="utf-8")
            print(f"Updated {page.relative_to(ROOT)}. Check that its text still describes the code.")


if __name__ == "__main__":
    main()
