"""Tests of `.ci/run` itself, with commands that only write down that they ran."""

import os
import re
import shutil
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
from inputs import PASSED, RECORD, Counts, Tree, code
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

    def test_a_part_of_a_group_shares_one_command_and_leaves_the_rest_stale(self):
        shared = "echo >>target/ran group"
        three = [Job(f"g:{name}", (f"{shared} {name}",), ("src",), for_group=shared) for name in ("a/1", "a/2", "b")]
        main.by_name(["g:a/*"], Deep(lambda: three), Shell())
        self.assertEqual((ran(), stale(three)), (["group", "a/1", "a/2"], ["g:b"]))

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
        fakes = {"FORMAT": "true", "TEST": "true", "COSTS": (), "DOCS": (), "LINT_SCRIPTS": (), "LINT_RUST": ()}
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


class AnotherCompiler(InRepository):
    def setUp(self):
        super().setUp()
        put(RECORD, '{"compiler": "rustc 1.0.0; binary: rustc; host: elsewhere; release: 1.0.0"}')
        self.enter(mock.patch.object(jobs, "catalogue", lambda: [job("a")]))
        self.enter(mock.patch("sys.argv", [".ci/run", "a"]))

    def test_a_job_runs_and_nothing_is_written(self):
        self.assertIn("made with rustc 1.0.0 on elsewhere, and you have rustc ", jobs.other_compiler())
        self.assertEqual((main.main(), ran(), Path(PASSED).read_text()), (0, ["a"], ""))

    def test_ci_fails(self):
        os.environ["CI"] = "true"
        self.assertRaisesRegex(Failed, "Install the record's compiler", main.main)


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

    def test_the_wording_of_a_message_is_no_logic_and_other_strings_are(self):
        def same(one, other):
            return code("x.rs", one, Counts.LOGIC) == code("x.rs", other, Counts.LOGIC)

        self.assertTrue(same('f("{node} is lost")', 'f("No answer: {node} fails.")'))
        for string in '"key "', '"a b"', '"{key} {value}"', '"S: Value"', 'b"is key"', 'r"is key"':
            self.assertFalse(same(string, re.sub("[kbV]", "c", string, count=1)), string)


class WhatAnEditCosts(InRepository):
    """Edits a copy of this repository, and looks at the jobs whose inputs change."""

    def setUp(self):
        root, files = os.getcwd(), [*Tree().files(["."]), RECORD]
        super().setUp()
        for file in files:
            Path(file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(Path(root, file), file)
        self.before = self.digests()

    def digests(self):
        tree = Tree()
        return {job.name: job.digest(tree) for job in jobs.catalogue()}

    def stale_after(self, file, pattern, replacement):
        text = Path(file).read_text()
        edited = re.sub(pattern, replacement, text, count=1)
        self.assertNotEqual(edited, text)
        put(file, edited)
        changed = {name for name, digest in self.digests().items() if digest != self.before[name]}
        put(file, text)
        return changed

    def searches(self, names):
        return {name for name in names if re.match("(scopes|mutants|mutation|node_mutants):", name)}

    def test_an_edit_of_the_store_spares_the_jobs_of_consensus(self):
        for file in "model/store/src/range.rs", "spec/rules/src/store/replicated/world.rs":
            changed = self.stale_after(file, "fn ", "const fn ")
            of_store = {"scopes:watches-longer", "mutants:store/watch.rs", "mutation:store/range.rs"}
            self.assertLessEqual(of_store, changed)
            spared = {"scopes:five-replicas", "mutants:consensus/replica/acceptor.rs", "combinations", "original"}
            self.assertLessEqual(spared | {"mutation:consensus/identity/runs.rs"}, self.before.keys() - changed)

    def test_an_edit_of_consensus_spares_no_search(self):
        changed = self.stale_after("model/consensus/src/replica/acceptor.rs", "fn ", "const fn ")
        self.assertEqual(self.searches(changed), self.searches(self.before))

    def test_pages_reports_and_wording_spare_every_search(self):
        for file, pattern, replacement, job_of_it in (
            ("spec/src/explorer/page/walk.css", "{", "{ color: red;", "browser"),
            ("src/api/http/console/console.css", "{", "{ color: red;", "console:keys"),
            ("spec/src/report/summary.rs", "fn ", "const fn ", "slow_tests"),
            ("model/store/src/error.rs", "a key is empty", "the key has no bytes", "etcd:etcdctl"),
        ):
            changed = self.stale_after(file, pattern, replacement)
            self.assertEqual((self.searches(changed), job_of_it in changed), (set(), True), file)

    def test_a_new_version_is_tested_by_the_upgrades_and_the_packages(self):
        changed = self.stale_after("Cargo.toml", r'(?m)^version = "', 'version = "1')
        self.assertEqual({name.partition(":")[0] for name in changed}, {"upgrade", "packages", "rustdoc"})

    def test_a_job_depends_only_on_the_locked_packages_that_it_uses(self):
        def updated(package):
            return self.stale_after("Cargo.lock", rf'(name = "{package}"\n.*\n.*\nchecksum = ")', r"\g<1>0")

        for package, scopes, nodes in ("imbl", True, True), ("h2", False, True), ("indicatif", False, False):
            changed = updated(package)
            self.assertEqual(("scopes:five-replicas" in changed, "fire:soak" in changed), (scopes, nodes), package)


class Catalogue(unittest.TestCase):
    def test_every_input_exists(self):
        """The digest of a path that has moved would never change."""
        tree = Tree()
        paths = {path.removeprefix("!") for job in jobs.catalogue() for path in job.inputs if path not in job.subject}
        self.assertEqual([path for path in paths if not tree.files([path])], [])

    def test_every_mutant_has_a_job(self):
        run = {word for job in jobs.mutants() for word in job.commands[0].split()}
        tables = "".join(table.read_text() for table in Path("spec/mutants").rglob("*.toml"))
        names = set(re.findall(r'^name = "(.+)"$', tables, re.MULTILINE))
        self.assertTrue(names and names <= run)

    def test_no_search_compares_a_message(self):
        """Its wording would then decide a result, and no edit of it makes the search stale."""
        compared = r'(?:= =|! =|contains \(|starts_with \(|ends_with \() "a message"|"a message" (?:= >|= =|\| )'
        files = [file for file in Tree().files(jobs.OF_SEARCH) if file.endswith(".rs")]
        logic = {file: code(file, Path(file).read_text(), Counts.LOGIC) for file in files}
        self.assertEqual([file for file in files if re.search(compared, logic[file])], [])

    def test_every_cheap_scope_exists(self):
        table = Path("spec/tables/scopes.md").read_text().splitlines()
        larger = {row.split("`")[1] for row in table if row.endswith("| `--full` |")}
        self.assertLessEqual(set(jobs.CHEAP_SCOPES), larger)
