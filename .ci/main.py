"""Runs the test suites of .ci/suites.toml. Without a name, it runs the tier `landing`."""

from __future__ import annotations

import argparse
import os
import random
import shlex
import signal
import subprocess
import sys
import time
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from string import Template

TIERS = ("landing", "author", "nightly", "weekly", "release")
# One file for each suite, so that the results of several machines can be copied together.
RESULTS = Path("target/suites")
HEAD = "| suite | commit | seed | result | seconds |\n|---|---|---|---|---|"


@dataclass(frozen=True)
class Suite:
    name: str
    tier: str
    about: str
    run: Sequence[str]
    setup: Sequence[str] = ()
    timed: bool = False

    def is_in(self, name: str) -> bool:
        return name in (self.name, self.tier) or (name == "release" and self.tier != "author")

    def uses(self, *variables: str) -> bool:
        return any(f"${variable}" in command for variable in variables for command in (*self.setup, *self.run))


def load() -> list[Suite]:
    return [Suite(name, **table) for name, table in tomllib.loads(Path(".ci/suites.toml").read_text()).items()]


def commit() -> str:
    def git(*arguments: str) -> str:
        return subprocess.run(["git", *arguments], capture_output=True, text=True).stdout.strip()

    return (git("rev-parse", "--short=10", "HEAD") or "unknown") + ("-dirty" if git("status", "--porcelain") else "")


def passes(command: str, environment: dict[str, str], times: list[str]) -> bool:
    print(f"\n== {command}")
    began = time.monotonic()
    shell = ["bash", "-euo", "pipefail", "-c", command]
    with subprocess.Popen(shell, stdin=subprocess.DEVNULL, env=os.environ | environment) as process:
        try:
            status = process.wait()
        finally:
            process.terminate()
    seconds = round(time.monotonic() - began)
    print(f"== status {status} after {seconds} s")
    times.append(f"{seconds // 60:2}:{seconds % 60:02} for `{command}`")
    return status == 0


def failed_commands(suite: Suite, seed: int, dev: bool, times: list[str]) -> list[str]:
    """Runs the suite, and adds a line for each command of `run` to `times`."""
    target, profile = os.environ.get("CARGO_TARGET_DIR") or "target", "dev" if dev else "release"
    binaries = f"{target}/{'debug' if dev else 'release'}"
    values = {
        "SEED": seed,
        "PROFILE": profile,
        "BIN": shlex.quote(binaries),
        "BUILD": f"cargo build --profile {profile} --bin node --bin paxos-etcd --bin kv --bin logcat",
        "CHECK": shlex.quote(f"{target}/debug/check"),
    }
    setup, run = ([Template(line).safe_substitute(values) for line in lines] for lines in (suite.setup, suite.run))
    # This tells the Python scripts where the binaries are.
    environment = {"ETCD_USERS_PROGRAMS": os.path.abspath(binaries)} if suite.uses("PROFILE", "BUILD") else {}
    for command in setup:
        if not passes(command, environment, []):
            return [command]
    return [command for command in run if not passes(command, environment, times)]


def run_all(suites: list[Suite], seed: int, dev: bool) -> bool:
    """Runs each suite and saves its result. Returns whether all have passed."""
    rows, failures = [], []
    times: list[str] = []
    for suite in suites:
        is_seeded, is_dev = suite.uses("SEED"), dev and suite.uses("PROFILE", "BUILD")
        again = f".ci/run {suite.name}" + (f" --seed {seed}" if is_seeded else "") + (" --dev" if is_dev else "")
        print(f"\n==== {again}")
        began, tested = time.monotonic(), commit()
        failed = failed_commands(suite, seed, dev, times if suite.timed else [])
        failures += [f"FAILED in `{again}`: {command}" for command in failed]
        result = ("FAILED" if failed else "passed") + (" (dev build)" if is_dev else "")
        seconds = round(time.monotonic() - began)
        rows.append(f"| {suite.name} | {tested} | {seed if is_seeded else '-'} | {result} | {seconds} |")
        RESULTS.mkdir(parents=True, exist_ok=True)
        with (RESULTS / suite.name).open("a") as file:
            print(rows[-1], file=file)
    print("", HEAD, *rows, "", *times, *failures, sep="\n")
    return not failures


def saved_rows(suite: Suite) -> list[str]:
    """All runs on the commit that was tested last: a pass must not hide another seed's failure."""
    file = RESULTS / suite.name
    rows = file.read_text().splitlines() if file.exists() else []
    latest = [row for row in rows if row.split("|")[2] == rows[-1].split("|")[2]]
    return latest or [f"| {suite.name} | - | - | not run | - |"]


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/run", description=__doc__, allow_abbrev=False)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"a suite, or a tier: {', '.join(TIERS)}")
    parser.add_argument("--seed", type=int, default=random.getrandbits(32), help="default: a new one, which is printed")
    parser.add_argument("--dev", action="store_true", help="test the dev build instead of the release build")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--list", action="store_true", help="list the suites, and run nothing")
    mode.add_argument("--report", action="store_true", help="print the saved results; fail unless all are passes")
    arguments, known = parser.parse_intermixed_args(), load()
    if not 0 <= arguments.seed < 2**32:
        parser.error("the seed must be from 0 to 2^32 - 1")
    for name in arguments.names:
        if not any(suite.is_in(name) for suite in known):
            parser.error(f"there is no suite or tier `{name}`; `.ci/run --list` shows them")
    names = arguments.names or (TIERS if arguments.list else ["release" if arguments.report else "landing"])
    suites = [suite for suite in known if any(map(suite.is_in, names))]
    if arguments.list:
        print(*(f"{suite.name:<13} {suite.tier:<8} {suite.about}" for suite in suites), sep="\n")
        return 0
    if arguments.report:
        rows = [row for suite in suites for row in saved_rows(suite)]
        print(f"Report for commit {commit()}\n", HEAD, *rows, sep="\n")
        return 0 if all("| passed |" in row for row in rows) else 1
    return 0 if run_all(suites, arguments.seed, arguments.dev) else 1


if __name__ == "__main__":
    # As an exception, a signal ends the running command too.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    sys.exit(main())
