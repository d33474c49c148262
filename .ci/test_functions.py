"""Tests the limit on compiled functions, on a small package."""

import contextlib
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).resolve().with_name("functions.py")


class Limit(unittest.TestCase):
    def setUp(self):
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        for directory in ".ci", "src":
            Path(directory).mkdir()
        Path("Cargo.toml").write_text('[package]\nname = "check"\nedition = "2024"\n[workspace]\n')
        Path("src/main.rs").write_text("fn main() {}")
        self.assertEqual(self.with_functions(100, "--write").returncode, 0)

    def with_functions(self, count, *arguments):
        Path("src/lib.rs").write_text("".join(f"pub fn f{n}() -> u32 {{ {n} }}\n" for n in range(count)))
        environment = os.environ | {"CARGO_TARGET_DIR": f"target/{count}"}
        return subprocess.run([sys.executable, SCRIPT, *arguments], capture_output=True, text=True, env=environment)

    def test_a_tenth_more_passes_and_one_further_function_fails(self):
        self.assertEqual(self.with_functions(110).returncode, 0)
        ended = self.with_functions(111)
        self.assertEqual(ended.returncode, 1)
        self.assertIn("111 unoptimised functions, recorded 100", ended.stdout)

    def test_the_counts_of_another_compiler_are_not_compared(self):
        record = Path(".ci/functions.json")
        record.write_text(record.read_text().replace("rustc 1.", "rustc 0."))
        ended = self.with_functions(200)
        self.assertEqual(ended.returncode, 0)
        self.assertIn("Not compared", ended.stdout)
