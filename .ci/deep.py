"""Runs deep jobs, and keeps the file that says which has passed on which inputs.

A job is *stale* unless it has passed on its present inputs. A pass is written at once, so a run
that is stopped loses only the job that it was in.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import astuple, dataclass, replace
from pathlib import Path

from inputs import PASSED, Counts, Tree, sha256
from shell import Failed, OutOfTime, Shell

NONE = "-"
HEADER = """\
# Which deep job has passed on which inputs. `.ci/run` writes this file; commit it. The columns:
# the job; the digest of the inputs of its last pass; the time of that pass (UTC); the seconds that
# it is expected to take; for mutants, the digest of their file when they last had their turn.
"""


@dataclass(frozen=True)
class Job:
    # `GROUP`, or `GROUP:MEMBER`.
    name: str
    commands: tuple[str, ...]
    # Paths, as `Tree.files` takes them.
    inputs: tuple[str, ...]
    counts: Counts = Counts.CODE
    # What else the result depends on, such as the compiler.
    version: str = ""
    # Commands that several jobs need first. Each runs once, and is no part of the job's duration.
    builds: tuple[str, ...] = ()
    # Like `builds`, but never stopped: that would leave the system's packages half installed.
    installs: tuple[str, ...] = ()
    # If these paths change, a plain run tries the job.
    subject: tuple[str, ...] = ()
    # Whether a result that the job must leave in the tree is missing. Then it is stale.
    missing: bool = False
    # A command that does the work of the whole group, sooner than its jobs would one by one. Each
    # job's own command is this one with arguments, and those of several jobs may be joined.
    for_group: str = ""

    @property
    def group(self) -> str:
        return self.name.partition(":")[0]

    def digest(self, tree: Tree) -> str:
        with_tests = any("cargo test" in command for command in self.commands)
        return sha256([self.version, *self.commands, tree.digest(self.inputs, self.counts, with_tests)])


@dataclass(frozen=True)
class Line:
    """What the file says of a job; see `HEADER`."""

    inputs: str = NONE
    # `NONE` sorts before every date, so a job that has never passed is the stalest.
    date: str = NONE
    seconds: int = 0
    subject: str = NONE


def read() -> dict[str, Line]:
    lines = {}
    text = Path(PASSED).read_text() if Path(PASSED).exists() else ""
    for number, line in enumerate(text.splitlines(), 1):
        if line and not line.startswith("#"):
            try:
                name, inputs, date, seconds, subject = line.split()
                lines[name] = Line(inputs, date, int(seconds), subject)
            except ValueError:
                raise Failed(f"{PASSED}:{number} is not the line of a job; delete it") from None
    return lines


def write(lines: dict[str, Line]) -> None:
    rows = ("{:<46} {:<16} {:<19} {:>5} {}\n".format(name, *astuple(lines[name])) for name in sorted(lines))
    new = Path("target/passed.txt")
    new.parent.mkdir(exist_ok=True)
    new.write_text(HEADER + "".join(rows))
    new.replace(PASSED)


class Deep:
    """The jobs that `catalogue` lists. It is asked again after each job, which may add others.
    Their results are written only if it `records`."""

    def __init__(self, catalogue: Callable[[], list[Job]], records: bool = True) -> None:
        self.catalogue = catalogue
        self.records = records
        self._prepared: set[str] = set()

    def stale(self) -> list[Job]:
        """The stalest first: the one whose last pass is the longest ago."""
        tree, lines = Tree(), read()
        jobs = [job for job in self.catalogue() if job.missing or _line(job, lines).inputs != job.digest(tree)]
        return sorted(jobs, key=lambda job: _line(job, lines).date)

    def changed(self) -> list[Job]:
        """The stale jobs whose subject has changed since their last turn, the shortest first."""
        tree, lines = Tree(), read()
        jobs = [job for job in self.stale() if job.subject and _line(job, lines).subject != tree.digest(job.subject)]
        return sorted(jobs, key=lambda job: _line(job, lines).seconds)

    def prepare(self, job: Job, shell: Shell, deadline: float | None = None) -> None:
        for command in job.installs + job.builds:
            if command not in self._prepared:
                shell.run(command, None if command in job.installs else deadline)
                self._prepared.add(command)

    def run(self, job: Job, shell: Shell, deadline: float | None = None) -> None:
        """Runs the job and writes its result. Raises `Failed` or `OutOfTime` unless it passes."""
        tree = Tree()
        inputs, subject = job.digest(tree), tree.digest(job.subject) if job.subject else NONE
        self.prepare(job, shell, deadline)
        try:
            seconds = math.ceil(sum(shell.run(command, deadline) for command in job.commands))
        except Failed:
            self._note(job, lambda line: replace(line, inputs=NONE, date=NONE))
            raise
        if job.digest(Tree()) == inputs:
            date = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
            self._note(job, lambda _: Line(inputs, date, seconds, subject))
        else:
            print(f"== {job.name} stays stale: its inputs changed while it ran")

    def run_group(self, jobs: list[Job], shell: Shell) -> None:
        """Runs `jobs`, which are of one group, by one command. If that fails, none has passed."""
        tree, command = Tree(), jobs[0].for_group
        if len(jobs) < sum(job.group == jobs[0].group for job in self.catalogue()):
            command += "".join(job.commands[0].removeprefix(jobs[0].for_group) for job in jobs)
        before = [(job.digest(tree), tree.digest(job.subject) if job.subject else NONE) for job in jobs]
        self.prepare(jobs[0], shell)
        try:
            shell.run(command)
        except Failed:
            lines = read()
            self._write({**lines, **{job.name: replace(_line(job, lines), inputs=NONE, date=NONE) for job in jobs}})
            raise
        tree, lines, date = Tree(), read(), time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
        for job, (inputs, subject) in zip(jobs, before, strict=True):
            if job.digest(tree) == inputs:
                lines[job.name] = replace(_line(job, lines), inputs=inputs, date=date, subject=subject)
        self._write(lines)

    def run_until(self, jobs: list[Job], shell: Shell, deadline: float) -> list[Job]:
        """The share of a plain run: ends at the first failure. Returns the jobs that found no time.
        They have had their turn, so the next plain run doesn't wait for them again."""
        for index, job in enumerate(jobs):
            try:
                self.run(job, shell, deadline)
            except OutOfTime:
                self.defer(jobs[index:])
                return jobs[index:]
        return []

    def defer(self, jobs: list[Job]) -> None:
        """Leaves `jobs` to deep runs until their subject changes again."""
        tree, lines = Tree(), read()
        for job in jobs:
            if job.subject:
                lines[job.name] = replace(_line(job, lines), subject=tree.digest(job.subject))
        self._write(lines)

    def run_stalest(self, wanted: Callable[[Job], bool], shell: Shell, deadline: float | None) -> None:
        """Runs stale jobs until the deadline, except those that are expected to end after it. A
        failure doesn't keep the other jobs from running, and is raised at the end."""
        tried: set[str] = set()
        failed = []
        while True:
            lines, left = read(), math.inf if deadline is None else deadline - time.monotonic()
            waiting = [job for job in self.stale() if wanted(job) and job.name not in tried]
            job = next((job for job in waiting if _line(job, lines).seconds < left), None)
            if job is None:
                break
            tried.add(job.name)
            print(f"\n==== {job.name}")
            try:
                self._run_or_estimate(job, shell, deadline)
            except Failed as error:
                failed.append(f"{job.name}: {error}")
            except OutOfTime:
                print(f"== {job.name} was stopped, since the time is up")
        if waiting:
            longest = max(_line(job, lines).seconds for job in waiting)
            known = f"; the longest is expected to take {math.ceil(longest / 60)} min" if longest else ""
            print(f"\n== {len(waiting)} more did not fit into the time{known}")
        if failed:
            raise Failed("\n".join(failed))

    def _run_or_estimate(self, job: Job, shell: Shell, deadline: float | None) -> None:
        self.prepare(job, shell, deadline)
        began = time.monotonic()
        try:
            self.run(job, shell, deadline)
        except OutOfTime:
            # Otherwise a job that is longer than the runs would use up each of them.
            guess = math.ceil(2 * (time.monotonic() - began))
            self._note(job, lambda line: replace(line, seconds=max(line.seconds, guess)))
            raise

    def summary(self) -> str:
        """One line for each group with stale jobs."""
        jobs, stale, lines = self.catalogue(), self.stale(), read()
        if not stale:
            return f"== none of the {len(jobs)} deep jobs is stale"
        text = f"== {len(stale)} of {len(jobs)} deep jobs are stale; `.ci/run --deep MINUTES` runs them"
        for group in dict.fromkeys(job.group for job in jobs):
            seconds = [_line(job, lines).seconds for job in stale if job.group == group]
            if seconds:
                times = [f"{math.ceil(sum(seconds) / 60)} min"] if any(seconds) else []
                times += [f"{seconds.count(0)} not timed yet"] if 0 in seconds else []
                size = sum(job.group == group for job in jobs)
                text += f"\n   {group:<13} {len(seconds):>2} of {size:<3} {', and '.join(times)}"
        return text

    def _write(self, lines: dict[str, Line]) -> None:
        if self.records:
            write(lines)

    def _note(self, job: Job, change: Callable[[Line], Line]) -> None:
        names = {job.name for job in self.catalogue()}
        lines = {name: line for name, line in read().items() if name in names}
        self._write({**lines, job.name: change(_line(job, lines))})


def _line(job: Job, lines: dict[str, Line]) -> Line:
    return lines.get(job.name, Line())
