"""Tests that run_manual.py rejects a wrong page. Needs neither root nor nodes."""

from __future__ import annotations

import contextlib
import io
import tempfile
import unittest
from pathlib import Path

from pages import ROOT, Wrong
from run_manual import Workstation, follow
from transcript import Step, scenarios, steps


def console(code: str) -> str:
    return f"```console\n{code}\n```\n"


class Manual(unittest.TestCase):
    def follow(self, text: str, update: bool = False, scenario: int = 0) -> str:
        page = Path(self.enterContext(tempfile.TemporaryDirectory()), "page.md")
        page.write_text(text)
        with contextlib.closing(Workstation(page.parent, {})) as terminal, contextlib.redirect_stdout(io.StringIO()):
            follow(page, terminal, 60, update, scenario)
        return page.read_text()

    def test_the_blocks_of_each_operators_page_are_well_formed(self) -> None:
        for page in (ROOT / "docs/operate").rglob("*.md"):
            with self.subTest(page.name):
                for scenario in scenarios(page.read_text()):
                    list(steps(scenario))

    def test_wrong_missing_or_additional_output_fails(self) -> None:
        self.follow(console("$ seq 2\n1\n2"))
        for shown in "", "1", "1\n3", "2\n1", "1\n2\n3":
            self.assertRaisesRegex(Wrong, "but the page shows", self.follow, console(f"$ seq 2\n{shown}"))

    def test_a_wrong_exit_status_fails(self) -> None:
        self.follow(console("$ false  # exits with 1"))
        for text in console("$ true  # exits with 1"), "```bash\nfalse\ntrue\n```", "<!-- setup: false -->":
            self.assertRaisesRegex(Wrong, r"exits with \d, and not", self.follow, text)

    def test_times_and_versions_may_differ_but_addresses_and_counts_may_not(self) -> None:
        shown = "10.0.0.1 runs 0.3.0 with 3 keys for 12 ms"
        self.assertTrue(Step("", 0, shown).shows("10.0.0.1  runs 0.4.0 with 3 keys for 1.5 s"))
        for wrong in shown.replace("0.1", "0.2"), shown.replace("3 keys", "4 keys"):
            self.assertFalse(Step("", 0, shown).shows(wrong))

    def test_a_later_command_gets_the_real_id(self) -> None:
        self.follow(console("$ echo bbbbbbbbbbbb | tee id\naaaaaaaaaaaa\n$ grep -c aaaaaaaaaaaa id\n1"))

    def test_a_block_is_skipped_only_with_a_reason(self) -> None:
        skipped = "<!-- not run: it needs a network -->\n" + console("$ false")
        self.follow(skipped)
        for text in skipped + console("$ false"), "<!-- not run -->\n" + console("$ true"), "```text\n$ true\n```":
            self.assertRaises(Wrong, self.follow, text)

    def test_a_command_is_repeated_only_on_request(self) -> None:
        block = console("$ echo >> lines; wc -l < lines\n2")
        self.follow("<!-- retry -->\n" + block)
        self.assertRaises(Wrong, self.follow, block)

    def test_a_procedure_that_works_only_once_fails(self) -> None:
        procedure = "<!-- twice -->\n" + console("$ mkdir made")
        self.follow(procedure + "<!-- again: rmdir made -->")
        for text in procedure + "<!-- again: true -->", procedure, "<!-- again: true -->":
            self.assertRaises(Wrong, self.follow, text)

    def test_each_scenario_runs_alone_and_is_updated_in_its_place(self) -> None:
        page = console("$ mkdir made") + "<!-- fresh hosts -->\n" + console("$ mkdir made && echo new\n{}")
        self.follow(page.format("old"), scenario=0)
        self.assertRaisesRegex(Wrong, "line 6", self.follow, page.format("old"), scenario=1)
        self.assertEqual(self.follow(page.format("old"), update=True, scenario=1), page.format("new"))

    def test_an_update_replaces_only_wrong_output(self) -> None:
        page = console("$ cat <<END\nnew\nEND\n{}\n$ seq 3\n...\n3")
        self.assertEqual(self.follow(page.format("old\nlines"), update=True), page.format("new"))
