"""Tests of `.ci/run` itself, with commands that only write down that they ran."""

import os
import subprocess
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

import deep
import jobs
import main
from deep import Deep, Job
from inputs import PASSED, RECORD, Tree, code
from shell import Failed, OutOfTime, Shell, beside


def put(file, text):
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    Path(file).write_text(text)


def ran():
    """What has run since the last call."""
    names = Path("target/ran").read_text().split()
    put("target/ran", "")
    return names


def job(name, then="true", inputs=("src",), **more):
    return Job(name, (f"echo {name} >>target/ran; {then}",), inputs, **more)


def names(found):
    return [job.name for job in found]


def run_deep(all_jobs):
    """A new `Deep` each time, like a new process."""
    Deep(lambda: all_jobs).run_stalest(lambda _: True, Shell(), None)


def stale(all_jobs):
    return names(Deep(lambda: all_jobs).stale())


class Clock:
    """A shell whose commands are numbers of seconds, which go by at once."""

    now = 0

    def run(self, command, deadline):
        self.now = min(self.now + int(command), deadline)
        if self.now == deadline:
            raise OutOfTime
        return int(command)


class InRepository(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(directory.name)
        # In a hook of git, its variables would name the real repository.
        environment = {name: value for name, value in os.environ.items() if name != "CI" and name[:4] != "GIT_"}
        self.enter(mock.patch.dict(os.environ, environment, clear=True))
        subprocess.run(["git", "init", "--quiet"], check=True)
        for file, text in {
            ".gitignore": "/target",
            "target/ran": "",
            PASSED: "",
            "src/a.rs": "fn a() {}",
            "src/b.rs": "fn b() {}",
        }.items():
            put(file, text)

    def enter(self, patch):
        patch.start()
        self.addCleanup(patch.stop)


class DeepJobs(InRepository):
    def test_a_job_is_stale_until_it_has_passed_on_its_present_inputs(self):
        both = [job("a", inputs=("src/a.rs",)), job("all")]
        run_deep(both)
        run_deep(both)
        self.assertEqual((ran(), stale(both)), (["a", "all"], []))
        put("src/a.rs", "// A comment.\nfn a(\n) {}")
        self.assertEqual(stale(both), [])
        put("src/new.rs", "")
        self.assertEqual(stale(both), ["all"])
        self.assertIn("1 of 2 deep jobs are stale", Deep(lambda: both).summary())
        os.remove("src/new.rs")
        self.assertEqual(stale(both), [])
        for other in job("all", "true again"), job("all", version="2"), job("all", missing=True):
            self.assertEqual(stale([other]), ["all"])

    def test_the_stalest_runs_first(self):
        deep.write({"new": deep.Line("x", "2026-02-01T00:00:00"), "old": deep.Line("x", "2026-01-01T00:00:00")})
        run_deep([job("new"), job("old"), job("never")])
        self.assertEqual(ran(), ["never", "old", "new"])

    def test_a_run_ends_in_time_and_the_next_goes_on_without_the_job_that_is_too_long(self):
        seconds = {"first": "10", "long": "600", "last": "20"}
        three = [Job(name, (seconds[name],), ("src",)) for name in seconds]
        clock = Clock()
        self.enter(mock.patch.object(deep.time, "monotonic", lambda: clock.now))
        for deadline, now, left in (60, 60, ["long", "last"]), (120, 80, ["long"]), (1000, 680, []):
            Deep(lambda: three).run_stalest(lambda _: True, clock, deadline)
            self.assertEqual((clock.now, stale(three)), (now, left))
        self.assertEqual(deep.read()["long"].seconds, 600)

    def test_a_failure_takes_the_pass_back_and_the_other_jobs_still_run(self):
        both = [job("flaky", "[ ! -e target/broken ]"), job("other")]
        run_deep(both[:1])
        put("target/broken", "")
        with self.assertRaises(Failed):
            Deep(lambda: both).run(both[0], Shell())
        with self.assertRaisesRegex(Failed, "^flaky: "):
            run_deep(both)
        self.assertEqual(stale(both), ["flaky"])

    def test_a_job_whose_inputs_change_while_it_runs_stays_stale(self):
        editing = [job("editing", "echo 'fn c() {}' >src/a.rs")]
        run_deep(editing)
        put("src/a.rs", "fn a() {}")
        self.assertEqual(stale(editing), ["editing"])

    def test_a_group_passes_or_fails_as_a_whole_by_its_one_command(self):
        both = [job(name, for_group="echo group >>target/ran; [ ! -e target/broken ]") for name in ("g:a", "g:b")]
        main.by_name(["g"], Deep(lambda: both), Shell())
        self.assertEqual((ran(), stale(both)), (["group"], []))
        put("target/broken", "")
        with self.assertRaises(Failed):
            main.by_name(["g"], Deep(lambda: both), Shell())
        self.assertEqual(stale(both), ["g:a", "g:b"])

    def test_a_build_runs_once_and_its_failure_is_no_pass(self):
        run_deep([job(name, builds=("echo build >>target/ran",)) for name in "ab"])
        self.assertEqual(ran(), ["build", "a", "b"])
        with self.assertRaises(Failed):
            run_deep([job("c", builds=("false",))])
        self.assertEqual(ran(), [])


class PlainRun(InRepository):
    def setUp(self):
        super().setUp()
        # Like the check, this writes a record with a digest of the sources.
        check = f"""printf '{{"digest": "%s"}}' "$(cat src/*.rs | cksum)" >{RECORD}"""
        fakes = {"FORMAT": "true", "REFRESH_PATCHES": "true", "TEST": "true", "LINT_SCRIPTS": (), "LINT_RUST": ()}
        self.enter(mock.patch.multiple(jobs, CHECK_AND_RENEW=check, CHEAP_SCOPES=("cheap",), **fakes))
        put(RECORD, "{}")
        self.mutant = "true"
        subprocess.run(["bash", "-c", f"{check}; touch target/cheap"], check=True)
        Deep(self.catalogue).defer(self.catalogue())

    def catalogue(self):
        return [
            job("scopes:cheap", "touch target/cheap", missing=not Path("target/cheap").exists()),
            job("scopes:costly", missing=True),
            job("proof"),
            *(job(f"mutants:{file}", self.mutant, subject=(f"src/{file}",)) for file in ("a.rs", "b.rs")),
        ]

    def plain(self):
        main.plain(Deep(self.catalogue), Shell(), time.monotonic())
        return ran()

    def test_stale_jobs_alone_add_nothing(self):
        os.environ["CI"] = "true"
        self.assertEqual(self.plain(), [])

    def test_a_change_adds_the_cheap_scopes_and_the_mutants_of_its_file_once(self):
        put("src/a.rs", "fn changed() {}")
        os.remove("target/cheap")
        self.assertEqual(self.plain(), ["scopes:cheap", "mutants:a.rs"])
        self.assertEqual(stale(self.catalogue()), ["scopes:costly", "proof", "mutants:b.rs"])
        self.assertEqual(self.plain(), [])

    def test_ci_does_the_same_and_then_fails_on_an_outdated_record(self):
        os.environ["CI"] = "true"
        put("src/a.rs", "fn changed() {}")
        with self.assertRaisesRegex(Failed, f"{RECORD}: not committed"):
            self.plain()
        self.assertEqual(ran(), ["mutants:a.rs"])

    def test_a_surviving_mutant_fails_every_run(self):
        put("src/a.rs", "fn changed() {}")
        self.mutant = "false"
        for _ in range(2):
            self.assertRaises(Failed, self.plain)

    def test_mutants_that_find_no_time_are_left_to_deep_runs(self):
        put("src/a.rs", "fn changed() {}")
        put("src/b.rs", "fn changed() {}")
        with mock.patch.object(main, "MUTANTS_UNTIL_SECONDS", 0):
            self.assertEqual(self.plain(), [])
        self.assertEqual(self.plain(), [])
        self.assertEqual(stale(self.catalogue())[-2:], ["mutants:a.rs", "mutants:b.rs"])


class Commands(InRepository):
    # The child holds a lock for as long as it lives.
    PARENT = "flock target/lock sh -c 'touch target/began; sleep 120' & wait"

    def await_end_of_child(self):
        subprocess.run(["flock", "--timeout", "60", "target/lock", "true"], check=True)

    def test_a_deadline_ends_the_children_of_a_command(self):
        with self.assertRaises(OutOfTime):
            Shell().run(self.PARENT, time.monotonic() + 1)
        self.await_end_of_child()

    def test_a_failure_in_the_foreground_ends_the_background(self):
        with self.assertRaises(Failed), beside(lambda shell: shell.run(self.PARENT)):
            Shell().run("until [ -e target/began ]; do sleep 0.05; done; false")
        self.await_end_of_child()


class Inputs(unittest.TestCase):
    def test_comments_and_layout_of_rust_do_not_count(self):
        for other in "f(a, 'b') // \"", "/// Doc.\nf(/* ' */ a,'b')", "f(\n    a,\n    'b', // Why.\n)":
            self.assertEqual(code("x.rs", other), code("x.rs", "f(a, 'b')"))

    def test_all_else_counts(self):
        for source in (
            '"\n// X\n"',
            '"\\" // X"',
            'r#"" // X"#',
            "f('\"', \"// X\")",
            "f('\\'', '\"', \"// X\")",
            "fn f<'a>(_: &'a str) { \"'// X\" }",
            '/* /* */ " */ "// X"',
        ):
            self.assertNotEqual(code("x.rs", source), code("x.rs", source.replace("X", "Y")), source)
        for one, other in ("a b", "ab"), ("a && b", "a & &b"), ("(a,)", "(a)"), ('"a  b"', '"a b"'):
            self.assertNotEqual(code("x.rs", one), code("x.rs", other))


class Catalogue(unittest.TestCase):
    def test_every_input_exists(self):
        """The digest of a path that has moved would never change."""
        tree = Tree()
        paths = {path.removeprefix("!") for job in jobs.catalogue() for path in job.inputs if path not in job.subject}
        self.assertEqual([path for path in paths if not tree.files([path])], [])

    def test_every_mutant_has_a_job(self):
        run = {word for job in jobs.mutants() for word in job.commands[0].split()}
        self.assertLessEqual({patch.stem for patch in Path("spec/mutants").glob("*.patch")}, run)

    def test_every_cheap_scope_exists(self):
        table = Path("spec/tables/scopes.md").read_text().splitlines()
        larger = {row.split("`")[1] for row in table if row.endswith("| `--full` |")}
        self.assertLessEqual(set(jobs.CHEAP_SCOPES), larger)
