"""Builds and runs suites of etcd's own tests, and judges them by a list of exceptions.

Each test is a process with a network of its own, which has only loopback. So tests with fixed
ports run side by side, and no address or name in a test leads out of the machine.
"""

from __future__ import annotations

import argparse
import fnmatch
import hashlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import common
from common import PATIENCE, REFERENCE, Untried, Wrong, expect
from launcher import PROGRAMS

FILES = Path(__file__).resolve().with_suffix("")
PASS, FAIL, SKIP = "PASS", "FAIL", "SKIP"
# The beginnings of the reasons that say how a test ends on etcd. Every other test passes there.
ON_ETCD = {"fails on etcd here": FAIL, "skipped by etcd": SKIP}
# The end of a PID namespace also kills the servers, which the tests start in sessions of their own.
ISOLATED = (
    *("unshare", *(["--map-root-user"] if os.geteuid() else [])),
    *("--net", "--pid", "--fork", "--kill-child", "--mount-proc"),
    *("sh", "-c", 'ip link set lo up && exec "$@"', "sh"),
)


@dataclass(frozen=True)
class Suite:
    name: str
    # The name of a test program -> its package, below etcd's folder `tests`.
    packages: dict[str, str]
    # Edits a copy of that folder before it is compiled.
    prepare: Callable[[Path], None]
    # The files on which `prepare` depends. A change of one compiles the tests again.
    sources: tuple[Path, ...]
    # What doesn't compile is left out, so only this number shows that tests went missing.
    tests: int
    limit_s: int
    jobs: int
    # Globs of the tests that measure delays, and so get the machine for themselves.
    alone: tuple[str, ...] = ()


class Go:
    """Debian's Go, with etcd's sources and all that they import."""

    def __init__(self) -> None:
        packages = [f"golang-etcd-server-dev={REFERENCE}-*", "golang-go", "golang-github-stretchr-testify-dev"]
        root = common.cached(f"go-etcd-{REFERENCE}", lambda to: common.debian_unpack(to, "sid", packages, "golang"))
        self.programs = next(root.glob("usr/lib/go-*/bin"))
        self.tests = root / "usr/share/gocode/src/go.etcd.io/etcd/tests"
        self.env = {"PATH": os.environ["PATH"], "HOME": str(root), "GOROOT": str(self.programs.parent)}
        self.env |= {"GOPATH": str(root / "usr/share/gocode"), "GO111MODULE": "off", "GOPROXY": "off"}
        self.env |= {"GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
        common.setup(self.programs / "go", "telemetry", "off", env=self.env)

    def compile(self, copy: Path, package: str, program: Path) -> None:
        """Compiles a package's tests as they are in `copy`, without those that don't compile."""
        names = {file.relative_to(top) for top in (self.tests, copy) for file in top.rglob("*.go")}
        replace = {str(self.tests / name): str(copy / name) if (copy / name).exists() else "" for name in names}
        overlay = copy / "overlay.json"
        overlay.write_text(json.dumps({"Replace": replace}))
        # The tests mostly wait, so optimising them would cost more time than it saves.
        command = ["nice", str(self.programs / "go"), "test", "-c", "-vet=off", f"-overlay={overlay}"]
        command += ["-ldflags=-s -w", "-gcflags=all=-N -l -e -dwarf=false", "-o", str(program)]
        folder = self.tests / package
        env = {**self.env, "PWD": str(folder)}
        while (done := subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True)).returncode:
            if not prune(copy / package, done.stderr):
                raise Untried(f"{package} does not compile: {done.stderr[-1500:]}")


def prune(folder: Path, complaints: str) -> bool:
    """Blanks the imports and declarations that the compiler names. Returns whether any were."""
    changed = False
    for name, number in re.findall(r"^(?:\S*/)?(\w+_test\.go):(\d+):\d+: ", complaints, re.M):
        lines = (folder / name).read_text().split("\n")
        first = last = int(number) - 1
        if not lines[first]:
            continue
        if not re.fullmatch(r'\t(\w+ )?"[^"]+"', lines[first]):
            while not re.match(r"func |var |type ", lines[first]):
                first -= 1
            while lines[first][-1] in "{(," and lines[last] not in ("}", ")"):
                last += 1
        lines[first : last + 1] = [""] * (last + 1 - first)
        (folder / name).write_text("\n".join(lines))
        changed = True
    return changed


def undo_debians_skips(tests: Path) -> None:
    """Debian switches off what fails where it builds packages, which is most of the e2e tests."""
    for file in tests.rglob("*_test.go"):
        # TestAuthority starts etcdctl 2,000 times, only to read the debug log of Go's HTTP/2.
        if "func TestAuthority(" not in (text := file.read_text()):
            file.write_text(re.sub(r'(?m)^\tt\.Skip\("Debian-.*$', "", text))


def built(suite: Suite) -> Path:
    """The folder with the suite's test programs and their certificates."""

    def install(folder: Path) -> None:
        go = Go()
        shutil.copytree(go.tests / "fixtures", folder / "fixtures")
        with tempfile.TemporaryDirectory() as name:
            copy = Path(name) / "tests"
            shutil.copytree(go.tests, copy, ignore_dangling_symlinks=True)
            undo_debians_skips(copy)
            suite.prepare(copy)
            for program, package in suite.packages.items():
                go.compile(copy, package, folder / program)

    sources = b"".join(file.read_bytes() for file in (Path(__file__), *suite.sources))
    digest = hashlib.sha256(repr(suite.packages).encode() + sources)
    return Path(common.cached(f"etcd-{suite.name}-{REFERENCE}-{digest.hexdigest()[:12]}", install))


def exceptions(file: Path, tests: list[str]) -> dict[str, str]:
    """The reason of each excepted test. The first line that matches a test counts."""
    reasons: dict[str, str] = {}
    for number, line in enumerate(file.read_text().splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        pattern, _, reason = line.partition(" ")
        expect(reason.strip(), f"{file.name}:{number}: {pattern} has no reason")
        matched = [test for test in tests if fnmatch.fnmatchcase(test, pattern) and test not in reasons]
        expect(matched, f"{file.name}:{number}: {pattern} matches no test that earlier lines have left")
        reasons |= dict.fromkeys(matched, reason.strip())
    return reasons


def on_etcd(reason: str) -> str:
    return next((ending for words, ending in ON_ETCD.items() if reason.startswith(words)), PASS)


class Runner:
    def __init__(self, j: common.Journey, suite: Suite, args: argparse.Namespace) -> None:
        self.j, self.suite, self.args = j, suite, args
        # Once `stopped` is set under the lock, no process starts that the journey would not end.
        self.lock, self.stopped = threading.Lock(), False
        self.env = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}
        try:
            j.run(*ISOLATED, "true", env=self.env)
        except (OSError, Wrong) as error:
            raise Untried(f"the tests need `unshare`, `ip` and the right to make namespaces: {error}") from None
        theirs = common.etcd_programs(REFERENCE)
        server = theirs / "etcd" if args.etcd else PROGRAMS / "paxos-etcd"
        if not server.exists():
            raise Untried(f"{server} is missing: run `cargo build --bins`")
        self.bin = j.folder / "bin"
        self.bin.mkdir()
        # A copy, so that a build during the run doesn't change what is tested.
        shutil.copy(server, self.bin / "etcd")
        for name in "etcdctl", "etcdutl":
            (self.bin / name).symlink_to(theirs / name)
        self.programs = built(suite)
        # The name of a test -> its program. Only a suite of several programs needs their names.
        self.tests = {
            f"{program}/{name}" if len(suite.packages) > 1 else name: self.programs / program
            for program in suite.packages
            for name in common.setup(self.programs / program, "-test.list=^Test", cwd=j.folder).split()
        }
        if len(self.tests) != suite.tests:
            raise Untried(f"{len(self.tests)} tests were compiled, not {suite.tests}")

    def attempt(self, test: str) -> tuple[str, str]:
        """Runs a test once. Returns how it ended, and its output."""
        name, limit_s = test.rpartition("/")[2], self.suite.limit_s * PATIENCE
        # The tests find programs and certificates by relative paths, as in etcd's repository.
        top = Path(tempfile.mkdtemp(prefix="", dir=self.j.folder))
        (top / "tests/run").mkdir(parents=True)
        (top / "tests/fixtures").symlink_to(self.programs / "fixtures")
        (top / "bin").symlink_to(self.bin)
        env = {**self.env, "TMPDIR": str(top), **({"EXPECT_DEBUG": "1"} if self.args.keep else {})}
        command = *ISOLATED, self.tests[test], "-test.v", f"-test.run=^{name}$", f"-test.timeout={limit_s}s"
        with self.lock:
            if self.stopped:
                raise Untried("stopped")
            child = self.j.start(top.name, *command, env=env, cwd=top / "tests/run")
            log = self.j.logs.pop(top.name)
        try:
            # Go's own limit comes first, since it prints where the test waits.
            child.wait(limit_s + 10)
        except subprocess.TimeoutExpired:
            self.j.stop(child, signal.SIGKILL)
        output = log.read_text(errors="replace")
        log.unlink()
        shutil.rmtree(top, ignore_errors=True)
        return FAIL if child.returncode else ending_of(name, output), output

    def check(self, test: str, wanted: str) -> bool:
        """Many tests have limits of a second or less, so one try that ends as wanted is enough."""
        for number in range(1, self.args.tries + 1):
            began = time.monotonic()
            ending, output = self.attempt(test)
            line = f"{ending} {test} ({time.monotonic() - began:.1f} s)"
            if ending != wanted:
                line += f", try {number} of {self.args.tries}, wanted {wanted}: {complaint(output)}"
                if self.args.keep:
                    (self.args.keep / f"{test.replace('/', '.')}.{number}.log").write_text(output)
            with self.lock:
                if not self.stopped:
                    print(line, flush=True)
            if ending == wanted:
                return True
        return False

    def failures(self, wanted: dict[str, str]) -> list[str]:
        alone = [test for test in wanted if any(fnmatch.fnmatchcase(test, glob) for glob in self.suite.alone)]
        pool = ThreadPoolExecutor(self.args.jobs)
        try:
            checks = {test: pool.submit(self.check, test, wanted[test]) for test in wanted if test not in alone}
            failed = [test for test, check in checks.items() if not check.result()]
            return failed + [test for test in alone if not self.check(test, wanted[test])]
        finally:
            with self.lock:
                self.stopped = True
            pool.shutdown(wait=False, cancel_futures=True)


def ending_of(name: str, output: str) -> str:
    """Go says PASS of a test whose subtests have all skipped themselves, but it has shown nothing."""
    endings = {test: ending for ending, test in re.findall(rf"--- (PASS|SKIP): ({name}(?:/\S+)?) \(", output)}
    if name not in endings:
        return FAIL
    leaves = [test for test in endings if not any(other.startswith(f"{test}/") for other in endings)]
    return PASS if any(endings[test] == PASS for test in leaves) else SKIP


def complaint(output: str) -> str:
    """The last things that a test said, without the log of its framework."""
    said = re.findall(r"    \w+\.go:\d+: \S.*|\tError: .*|^panic: .*", output, re.M)
    said = [line for line in said if not re.search(r"logger\.go|testing\.go|test cluster|logic DONE", line)]
    return " | ".join(" ".join(line.split())[:200] for line in said[-3:])


def travel(j: common.Journey, suite: Suite, args: argparse.Namespace) -> str:
    runner = Runner(j, suite, args)
    tests = [test for test in runner.tests if args.only.search(test)]
    if not tests:
        raise Untried(f"no test matches {args.only.pattern}")
    if args.keep:
        args.keep.mkdir(parents=True, exist_ok=True)
    j.step(f"{len(tests)} tests")
    reasons = exceptions(FILES / f"{suite.name}.txt", list(runner.tests))
    endings = {test: on_etcd(reasons.get(test, "")) for test in tests}
    passing = [test for test in tests if endings[test] == PASS]
    wanted = endings if args.etcd else {test: PASS for test in tests if test not in reasons}
    failed = runner.failures(wanted)
    passed = sum(test in wanted and test not in failed for test in passing)
    excepted = sum(test not in wanted for test in passing)
    counts = f"{passed} passed and {excepted} excepted, of {len(passing)} that pass on etcd"
    expect(not failed, f"{counts}; {len(failed)} ended otherwise than listed: {' '.join(failed)}")
    return counts


def lint(j: common.Journey) -> str:
    """No `go vet`, since the Go files are no package by themselves."""
    go = Go()
    j.step("gofmt")
    files = j.run(go.programs / "gofmt", "-l", FILES)
    expect(not files, f"not formatted: {files}")
    return "gofmt passes"


def main(suite: Suite, description: str | None) -> None:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", action="store_true", help="run etcd, and check what the list says of it")
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="the tests whose names match")
    parser.add_argument("--jobs", type=int, default=suite.jobs, help="tests at a time (default: %(default)s)")
    parser.add_argument("--tries", type=int, default=3, help="tries of a failing test (default: %(default)s)")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="write the output of each failed try there")
    parser.add_argument("--lint", action="store_true", help="only run gofmt on the files in own_tests/")
    args = parser.parse_args()
    if min(args.jobs, args.tries) < 1:
        parser.error("--jobs and --tries must be positive")
    # `common.main` would take them for endpoints.
    del sys.argv[1:]
    who = f"{suite.name} tests of etcd {REFERENCE}{' on etcd' if args.etcd else ''}"
    common.main(who, lint if args.lint else lambda j: travel(j, suite, args), own_cluster=True)
