"""Says whether the tree is good, and which deep jobs are stale. CONTRIBUTING.md explains both.

Without arguments: what a change must pass before it lands, in at most 30 minutes on 2 cores.
"""

from __future__ import annotations

import argparse
import math
import os
import signal
import subprocess
import sys
import time
from fnmatch import fnmatchcase

import jobs
from deep import Deep, Job
from inputs import PASSED, RECORD
from shell import Failed, Shell, beside

# The time for the cheap larger scopes. The tests wait for them.
SCOPES_SECONDS = 4 * 60
# The time from the start of a plain run at which its mutants are stopped.
MUTANTS_UNTIL_SECONDS = 29 * 60


def run_all(commands: tuple[str, ...], shell: Shell) -> None:
    for command in commands:
        shell.run(command)


def recorded_sources() -> list[object]:
    """What a plain run renews, and a commit must have. Further scopes in the record don't count."""
    return [jobs.record().get(key) for key in ("digest", "protocol", "compiler")]


def plain(deep: Deep, shell: Shell, began: float) -> None:
    """What a change must pass. The background uses the core that a build or a test leaves idle."""
    before = recorded_sources()
    with beside(lambda background: run_all(jobs.LINT_SCRIPTS, background)):
        shell.run(jobs.FORMAT)
        shell.run(jobs.CHECK_AND_RENEW)
        # Each scope writes the record, and a node is built again after that. So they come first.
        cheap = jobs.cheap_scopes(deep.catalogue()) if deep.records else []
        late = deep.run_until(cheap, shell, time.monotonic() + SCOPES_SECONDS)
    mutants = deep.changed()
    # In the background, cargo would wait for the lock of the tests' build.
    for job in mutants:
        deep.prepare(job, shell)
    deadline = began + MUTANTS_UNTIL_SECONDS
    with beside(lambda background: late.extend(deep.run_until(mutants, background, deadline)), idle=True):
        run_all((*jobs.FILE_SYSTEMS, jobs.TEST, *jobs.COSTS, *jobs.DOCS, *jobs.LINT_RUST), shell)
    if late:
        print(f"\n== no time was left for these, so they stay stale: {' '.join(job.name for job in late)}")
    if recorded_sources() != before and os.environ.get("CI") == "true":
        raise Failed(f"{RECORD}: not committed for these sources. Run .ci/run, and commit what it writes")


def is_named(job: Job, names: list[str]) -> bool:
    return job.group in names or any(fnmatchcase(job.name, name) for name in names)


def by_name(names: list[str], deep: Deep, shell: Shell) -> None:
    for name in names:
        run_all(jobs.PARTS.get(name, ()), shell)
        named = [job for job in deep.catalogue() if is_named(job, [name])]
        if len(named) > 1 and named[0].for_group and all(job.group == named[0].group for job in named):
            deep.run_group(named, shell)
        else:
            for job in named:
                deep.run(job, shell)


def minutes(text: str) -> float:
    if not float(text) > 0:
        raise ValueError
    return float(text)


def parse(deep: Deep) -> argparse.Namespace:
    groups = ", ".join(dict.fromkeys(job.group for job in deep.catalogue()))
    parser = argparse.ArgumentParser(prog=".ci/run", description=__doc__, allow_abbrev=False)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--gate", action="store_true", help="format, lints, the model's tests and the default scopes")
    mode.add_argument(
        "--deep",
        type=minutes,
        nargs="?",
        const=math.inf,
        metavar="MINUTES",
        help="run the stalest deep jobs for so long, or until none is stale; with names, only among those",
    )
    mode.add_argument("--stale", action="store_true", help="list the stale deep jobs; the status is 1 if there is one")
    names = f"run only these: {', '.join(jobs.PARTS)}, a deep job, a glob such as 'tlc:three-*', or a group: {groups}"
    parser.add_argument("names", nargs="*", metavar="NAME", help=names)
    arguments = parser.parse_args()
    if arguments.gate and arguments.names:
        parser.error("--gate takes no names")
    parts = () if arguments.deep or arguments.stale else jobs.PARTS
    for name in arguments.names:
        if name not in parts and not any(is_named(job, [name]) for job in deep.catalogue()):
            parser.error(f"there is no deep job `{name}`; the groups are {groups}")
    return arguments


def main() -> int:
    began, shell, note = time.monotonic(), Shell(), jobs.other_compiler()
    deep = Deep(jobs.catalogue, records=not note)
    arguments = parse(deep)
    if note and os.environ.get("CI") == "true":
        raise Failed(f"{note}, so CI cannot tell whether the record is current. Install the record's compiler")
    if note:
        note = f"== {note}.\n== Everything runs, but {RECORD} and {PASSED} stay as they are: see CONTRIBUTING.md"
        print(note)

    def wanted(job: Job) -> bool:
        return not arguments.names or is_named(job, arguments.names)

    if arguments.stale:
        stale = [job.name for job in deep.stale() if wanted(job)]
        print(*stale, deep.summary(), sep="\n")
        return 1 if stale else 0
    try:
        if arguments.gate:
            run_all(jobs.GATE, shell)
        elif arguments.deep:
            deep.run_stalest(wanted, shell, began + 60 * arguments.deep if math.isfinite(arguments.deep) else None)
        elif arguments.names:
            by_name(arguments.names, deep, shell)
        else:
            plain(deep, shell, began)
    finally:
        print(f"\n{deep.summary()}\n{note}".rstrip())
    status = ["git", "status", "--porcelain", "--"]
    written = [path for path in (RECORD, PASSED) if subprocess.check_output([*status, path])]
    if written:
        print(f"== commit the changes in {', '.join(written)}")
    seconds = round(time.monotonic() - began)
    print(f"== all that ran has passed, in {seconds // 60}:{seconds % 60:02} minutes")
    return 0


if __name__ == "__main__":
    # As an exception, a signal ends the running commands too.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    try:
        sys.exit(main())
    except Failed as error:
        sys.exit(f"== FAILED: {error}")
