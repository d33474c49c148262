"""Tests the runner with stand-in commands, in a temporary repository."""

import contextlib
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from arguments import changed_mutants

MAIN = Path(__file__).resolve().with_name("main.py")
SUITES = """
quick = { tier = "landing", about = "", timed = true, run = ["echo ran quick ${ETCD_USERS_PROGRAMS:-default}"] }
unbuilt = { tier = "nightly", about = "", setup = ["false"], run = ["echo ran unbuilt"] }
broken = { tier = "nightly", about = "", run = ["false | cat", "echo ran broken"] }
built = { tier = "nightly", about = "", run = ["echo ran $PROFILE $BIN ${ETCD_USERS_PROGRAMS##*/}"] }
seeded = { tier = "weekly", about = "", run = ["echo ran $SEED", "[ $SEED != 13 ]"] }
"""
MUTANTS = 'file = "a.rs"\nmutant = [{ name = "one" }, { name = "both", edit = [{}, { file = "b.rs" }] }]'


class Runner(unittest.TestCase):
    def setUp(self):
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        for file, text in {".ci/suites.toml": SUITES, "spec/mutants/a.toml": MUTANTS, ".gitignore": "target"}.items():
            Path(file).parent.mkdir(parents=True, exist_ok=True)
            Path(file).write_text(text)
        self.commit()

    def commit(self):
        for arguments in "init", "add .", "-c user.name=a -c user.email=a@example.org commit --allow-empty -m a":
            self.assertEqual(self.start("git", *arguments.split()).returncode, 0)

    def start(self, *command):
        return subprocess.run(command, capture_output=True, text=True, env={"PATH": os.environ["PATH"]})

    def ci(self, arguments):
        """Returns the exit status, and what the stand-ins have printed."""
        ended = self.start(sys.executable, "-u", MAIN, *arguments.split())
        self.output = ended.stdout
        return ended.returncode, [line[4:] for line in self.output.splitlines() if line.startswith("ran ")]

    def test_the_default_is_landing(self):
        self.assertEqual(self.ci(""), (0, ["quick default"]))

    def test_the_times_of_a_timed_suite_come_last(self):
        self.ci("quick built")
        self.assertRegex(self.output, r"\|\n\n 0:\d\d for `echo ran quick .*`\n$")

    def test_wrong_arguments_run_nothing(self):
        for arguments in "quick unknown", "--seed -1":
            self.assertEqual(self.ci(arguments), (2, []))

    def test_a_tier_goes_on_after_failures_and_fails_at_the_end(self):
        self.assertEqual(self.ci("nightly"), (1, ["broken", "release target/release release"]))
        self.assertIn("FAILED in `.ci/run broken`: false | cat", self.output)

    def test_the_seed_is_new_and_printed_and_can_be_given_again(self):
        _, [seed] = self.ci("seeded")
        self.assertIn(f".ci/run seeded --seed {seed}", self.output)
        self.assertNotEqual(self.ci("seeded")[1], [seed])
        self.assertEqual(self.ci(f"seeded --seed {seed}")[1], [seed])

    def test_the_report_keeps_a_failure_until_another_commit_is_tested(self):
        self.ci("seeded --seed 13")
        self.ci("seeded --seed 14")
        self.assertEqual(self.ci("--report seeded"), (1, []))
        self.assertRegex(self.output, r"\| seeded \| \w{10} \| 13 \| FAILED .*\n.* 14 \| passed")
        self.commit()
        self.ci("seeded --seed 14")
        self.assertEqual(self.ci("--report seeded"), (0, []))
        self.assertEqual(self.ci("--report"), (1, []))
        self.assertEqual(self.output.count("not run"), 4)

    def test_the_report_names_a_dev_build_and_uncommitted_changes(self):
        Path("a.rs").touch()
        self.assertEqual(self.ci("built --dev"), (0, ["dev target/debug debug"]))
        self.assertEqual(self.ci("--report built"), (1, []))
        self.assertIn("-dirty | - | passed (dev build)", self.output)

    def test_a_changed_file_selects_the_mutants_that_edit_it(self):
        self.assertEqual(list(changed_mutants("HEAD")), [])
        Path("b.rs").touch()
        self.commit()
        self.assertEqual(list(changed_mutants("HEAD~")), ["both"])
        Path("a.rs").touch()
        self.assertEqual(list(changed_mutants("HEAD")), ["one", "both"])
