"""Runs the cases of a test one after another, and reports each."""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from launcher import FAILURES, Untried


def arguments(description: str | None, names: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", type=Path, help="the directory with paxos-etcd, node and kv")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(names)} [default: all]")
    given = parser.parse_args()
    if unknown := set(given.cases) - set(names):
        parser.error(f"no such cases: {sorted(unknown)}")
    given.cases = given.cases or names
    return given


def run_all(cases: Mapping[str, Callable[[], None]]) -> int:
    """Returns the exit status: 0 (right), 1 (wrong) or 2 (could not be tried)."""
    status = 0
    for name, case in cases.items():
        started = time.monotonic()
        try:
            case()
            print(f"RIGHT {name} in {time.monotonic() - started:.0f} s")
        except Untried as error:
            print(f"NOT TRIED {name}: {error}")
            return 2
        except FAILURES as error:
            print(f"WRONG {name}: {error}")
            status = 1
        sys.stdout.flush()
    return status
