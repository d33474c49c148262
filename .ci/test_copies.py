"""The repository works as people get it: from a zip, with core.autocrlf, and without root."""

import contextlib
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def shell(command: str) -> str:
    return subprocess.check_output(["bash", "-ec", command], text=True, env={"PATH": os.environ["PATH"]})


class Copies(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        Path(".ci").mkdir()
        for file in ".gitattributes", ".gitignore", ".ci/files", ".ci/install", ".ci/main.py", ".ci/run":
            shutil.copyfile(ROOT / file, file)

    def test_the_same_files_are_listed_with_and_without_a_repository(self) -> None:
        shell("mkdir target; touch 'a b.md' target/ignored.md")
        for step in "true", "git init -q; touch deleted.md; git add .; rm deleted.md":
            self.assertEqual(shell(f"{step}; bash .ci/files '*.md'"), "a b.md\0")
            self.assertRaises(subprocess.CalledProcessError, shell, "bash .ci/files '*.none' 2>&1")

    def test_lost_executable_bits_are_restored(self) -> None:
        Path(".ci/suites.toml").write_text('a = { tier = "landing", about = "", run = [".ci/files"] }')
        self.assertIn("| a | unknown | - | passed |", shell("bash .ci/run"))
        self.assertFalse(os.access(".ci/main.py", os.X_OK))

    def test_autocrlf_changes_no_file(self) -> None:
        shell("git init -q; git add .; git -c core.autocrlf=true checkout-index -a --prefix=copy/")
        shell("diff -r .ci copy/.ci")

    def test_no_file_is_a_symbolic_link_which_a_zip_may_lose(self) -> None:
        files = subprocess.check_output(["bash", ROOT / ".ci/files"], text=True).split("\0")
        self.assertEqual([file for file in files if (ROOT / file).is_symlink()], [])

    def test_a_user_without_sudo_is_told_which_packages_are_missing(self) -> None:
        user = "id() { echo 1000; }; sudo() { false; }; apt-get() { false; }; export -f id sudo apt-get"
        self.assertRegex(shell(f"{user}; bash .ci/install no-such-package 2>&1"), "root.*no-such-package")
