"""Builds one `check` with all mutants, in a copy of the workspace, and runs it on a scope."""

from __future__ import annotations

import hashlib
import json
import math
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from mutants import Mutant, mutants, numbered, steps, wrapped
from survivors import source

DIRECTORY = Path("target/mutation").absolute()
CRATES = [Path("model", name, "src") for name in ("consensus", "storage", "store")]
CONSENSUS = CRATES[0]
MEMORY_MIB = 4096
# The tests of fixed cases have names that begin so. They are run like scopes.
CASES = "cases::"


class Failed(Exception):
    """Something other than a mutant has gone wrong."""


@dataclass(frozen=True)
class Run:
    # Why the check fails: a property, for example. Empty if it passes or reaches a limit.
    failure: str
    is_whole: bool
    cpu_seconds: float
    stderr: str


class Program:
    """The mutants of `files`, as `source` takes them. A mutant is called `FILE: FUNCTION: CHANGE`."""

    def __init__(self, files: Iterable[str]) -> None:
        self.mutants: dict[str, Mutant] = {}
        self._paths: list[Path] = []
        for file in files:
            self._paths.append(source(file))
            try:
                self.mutants |= {f"{file}: {one.name}": one for one in mutants(source(file).read_bytes())}
            except (OSError, ValueError) as error:
                raise Failed(f"{source(file)}: {error}") from None
        self._numbers = {name: number for number, name in enumerate(self.mutants)}
        self._check = DIRECTORY / "build/debug/check"
        self._tests = DIRECTORY / "tests"

    def _sources(self, left_out: set[str]) -> dict[Path, bytes]:
        listed = subprocess.check_output([".ci/files"])
        paths = map(Path, os.fsdecode(listed).split("\0"))
        sources = {path: path.read_bytes() for path in paths if path.is_file()}
        wraps = {path: list(steps(sources[path])) for path in self._paths}
        for name, mutant in self.mutants.items():
            if name not in left_out:
                wraps[source(name.partition(":")[0])].append(numbered(mutant.wrap, self._numbers[name]))
        sources |= {path: wrapped(sources[path], of_file) for path, of_file in wraps.items()}
        # The crates share one switch, since a step of the replica contains steps of the store.
        sources[CONSENSUS / "switch.rs"] = Path(__file__).with_name("switch.rs").read_bytes()
        root = b"#![allow(warnings, arithmetic_overflow, unconditional_panic)]\n%b\n%b\n"
        for crate in CRATES:
            switch = b"pub mod switch;" if crate == CONSENSUS else b"use paxos_consensus::switch;"
            sources[crate / "lib.rs"] = root % (sources[crate / "lib.rs"], switch)
        return sources

    def build(self, left_out: set[str]) -> str:
        """Builds all mutants except those `left_out`, and returns the digest of the binary."""
        copy, sources = DIRECTORY / "work", self._sources(left_out)
        for path in [path for path in copy.rglob("*") if path.is_file() and path.relative_to(copy) not in sources]:
            path.unlink()
        # A file that is not written keeps its time, so cargo does not compile it again.
        for path, content in sources.items():
            if not (copy / path).is_file() or (copy / path).read_bytes() != content:
                (copy / path).parent.mkdir(parents=True, exist_ok=True)
                (copy / path).write_bytes(content)
        # The copy shares the dependencies of the workspace. The name of a wrapper goes into the
        # file names of our own packages, which keeps them apart from the originals, and from those
        # of `check mutants`, whose wrapper is the same `env` without its directory.
        shared = str(Path(os.environ.get("CARGO_TARGET_DIR", "target")).absolute())
        variables = {"RUSTC_WORKSPACE_WRAPPER": "/usr/bin/env", "CARGO_BUILD_BUILD_DIR": shared}
        variables["CARGO_INCREMENTAL"] = "1"
        command = ["cargo", "build", "--locked", "--bin", "check", "--test", "spec"]
        command += ["--target-dir", str(DIRECTORY / "build"), "--message-format", "json-render-diagnostics"]
        built = subprocess.run(command, cwd=copy, env=os.environ | variables, stdout=subprocess.PIPE)
        if built.returncode != 0:
            raise Failed("the mutants do not build; if one of them is to blame, list it as `unviable`")
        messages = [json.loads(line) for line in built.stdout.splitlines()]
        [tests] = [one["executable"] for one in messages if one.get("executable") and one["target"]["name"] == "spec"]
        shutil.copy(tests, self._tests)
        return hashlib.sha256(self._check.read_bytes() + self._tests.read_bytes()).hexdigest()

    def cases(self) -> set[str]:
        """The tests of fixed cases."""
        listed = subprocess.check_output([self._tests, "--list"], text=True)
        return set(re.findall(rf"^({CASES}(?!each_)\S+): test$", listed, re.M))

    def scopes(self) -> list[str]:
        """The default scopes, and the tests of fixed cases."""
        listed = subprocess.check_output([self._check, "--list"], text=True)
        return re.findall(r"^(\S+) +default ", listed, re.M) + sorted(self.cases())

    def store_scopes(self) -> set[str]:
        """The scopes that run the store, or storage."""
        listed = json.loads(subprocess.check_output([self._check, "--list", "--json", "-"]))
        cases = {name for name in self.cases() if name.startswith((f"{CASES}store::", f"{CASES}storage"))}
        return cases | {scope["name"] for scope in listed if scope["store"]}

    def probe(self, scope: str, names: Iterable[str]) -> tuple[dict[str, bool], float]:
        """Searches `scope` without a mutant. Returns whether each of `names` could make a
        difference there, and the CPU seconds."""
        numbers = {name: self._numbers[name] for name in names}
        run = self._run(scope, {"PROBE": ",".join(map(str, numbers.values()))}, 3600)
        if run.failure or not run.is_whole:
            raise Failed(f"`{scope}` does not pass without a mutant: {run.failure}\n{run.stderr[-1000:]}")
        differing = set(map(int, re.findall(r"^differs (\d+)$", run.stderr, re.M)))
        return {name: number in differing for name, number in numbers.items()}, run.cpu_seconds

    def search(self, scope: str, name: str, cpu_seconds: float) -> Run:
        return self._run(scope, {"MUTANT": str(self._numbers[name])}, cpu_seconds)

    def _run(self, scope: str, variables: dict[str, str], cpu_seconds: float) -> Run:
        # The limit is on CPU time, so that a verdict does not depend on the load of the machine.
        limited = ["sh", "-c", f'ulimit -c 0; ulimit -t {math.ceil(cpu_seconds)}; exec "$@"', "sh"]
        options = f"--threads 1 --shortening-seconds 0 --harm-seconds 0 --seconds 86400 --memory-mib {MEMORY_MIB}"
        with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile() as output:
            is_test = scope.startswith(CASES)
            search = [str(self._check), scope, *options.split(), "--json", "report.json"]
            command = limited + ([str(self._tests), "--exact", scope, "--no-capture"] if is_test else search)
            # The backtrace of a mutant that panics takes longer than its search.
            # So does the digest of the sources for the page of a counterexample.
            environment = os.environ | variables | {"RUST_BACKTRACE": "0", "CHECK_NO_PAGE_DIGEST": "1"}
            check = subprocess.Popen(command, cwd=directory, env=environment, stdout=subprocess.DEVNULL, stderr=output)
            _, status, usage = os.wait4(check.pid, 0)
            check.returncode = status = os.waitstatus_to_exitcode(status)
            output.seek(0)
            stderr, report = output.read().decode(errors="replace"), Path(directory, "report.json")
            failure = _failure(status, report.read_text() if report.exists() else "", stderr)
        return Run("a case" if is_test and failure else failure, status == 0, usage.ru_utime + usage.ru_stime, stderr)


def _failure(status: int, report: str, stderr: str) -> str:
    if status in (0, -signal.SIGXCPU, -signal.SIGKILL):
        return ""
    if status == 101 or "has overflowed its stack" in stderr:
        return "a panic"
    if status not in (1, 2) or not report:
        raise Failed(f"the check ended with status {status}:\n{stderr[-1000:]}")
    [scope] = json.loads(report)["scopes"]
    if status == 2:
        return "a panic" if "panicked" in scope["why_incomplete"] else ""
    return next((str(one["name"]) for one in scope["properties"] if one["verdict"] == "violated"), "a missing witness")
