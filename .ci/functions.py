#!/usr/bin/env python3
"""Counts the functions that are compiled for `check`, and fails if they have grown by over a tenth.

The time of a build follows this count, and the count does not depend on the machine or its load.
Optimised functions are counted separately, because each takes several times as long to compile.
"""

import argparse
import json
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

RECORD = Path(".ci/functions.json")
GROWTH_MAX_PERCENT = 10


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def compiler() -> str:
    lines = output("rustc", "-Vv").splitlines()
    return ", ".join(line for line in lines if line.startswith(("rustc ", "host: ")))


def functions_in(library: str) -> int:
    # `nm` complains about the metadata in each library.
    symbols = subprocess.check_output(["nm", "--defined-only", "--no-sort", library], stderr=subprocess.DEVNULL)
    return len(re.findall(rb"(?m)^\w+ [tT] ", symbols))


def count() -> dict[str, Counter[str]]:
    """The functions of each library, including dependencies. Builds `check` if it is outdated."""
    counts: dict[str, Counter[str]] = {"optimised": Counter(), "unoptimised": Counter()}
    for line in output("cargo", "build", "--bin", "check", "--message-format=json-render-diagnostics").splitlines():
        artifact = json.loads(line)
        for file in artifact.get("filenames", []):
            if file.endswith(".rlib"):
                kind = "unoptimised" if artifact["profile"]["opt_level"] == "0" else "optimised"
                counts[kind][artifact["target"]["name"]] += functions_in(file)
    return counts


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--write", action="store_true", help=f"write the counts to {RECORD}")
    writes, counts = parser.parse_args().write, count()
    totals = {kind: crates.total() for kind, crates in counts.items()}
    if not any(totals.values()):
        sys.exit("`nm` has found no functions")
    if writes:
        RECORD.write_text(json.dumps({"compiler": compiler(), **totals}, indent=2) + "\n")
    record = json.loads(RECORD.read_text())
    for kind, crates in counts.items():
        largest = ", ".join(f"{name} {number:,}" for name, number in crates.most_common(3))
        print(f"{totals[kind]:,} {kind} functions, recorded {record[kind]:,}; most are in {largest}")
    if record["compiler"] != compiler():
        print(f"Not compared: the record is of {record['compiler']}, and this is {compiler()}.")
    elif any(100 * total > (100 + GROWTH_MAX_PERCENT) * record[kind] for kind, total in totals.items()):
        print(f"That is over {GROWTH_MAX_PERCENT} % more. docs/internals/building.md says how to compile less.")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
