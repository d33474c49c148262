"""The repository works as people get it: from a zip, with core.autocrlf, and without root."""

import contextlib
import os
import re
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

    def test_the_secrets_and_backups_that_the_manual_makes_are_ignored(self) -> None:
        pages = "\n".join(page.read_text() for page in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")])
        commands = "\n".join(re.findall(r"(?s)```(?:bash|console)\n(.*?)```", pages))
        writes = r"(?:backup|save|-keyout|tee|>|mv \S+\.part|--data-dir) +(\w[\w/.-]*\.[a-z]+)\b"
        harmless = (".json", ".txt")
        made = {file for file in re.findall(writes, commands) if not file.endswith(harmless)}
        self.assertLessEqual({"store.ndjson", "ca.key", "shop.token"}, made)
        made |= {".env", "tls/node0.key", "backups/any", "traces/any"}
        ignored = shell(f"git init -q; git check-ignore {' '.join(made)}")
        self.assertEqual(set(ignored.split()), made)

    def test_the_manual_redirects_a_backup_only_into_a_private_file(self) -> None:
        for page in ROOT.glob("docs/operate/**/*.md"):
            for line in re.findall(r".*kv backup (?:.* )?- .*>.*", page.read_text()):
                self.assertIn("umask 077", line, page)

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
