"""Checks that the tutorial fits the sources, without compiling them, and tests the tools here."""

from __future__ import annotations

import contextlib
import io
import re
import tempfile
import unittest
from pathlib import Path

from build_site import broken_links
from excerpts import PAGES, excerpt, refreshed
from pages import ROOT, Wrong
from preprocessor import STORY, Site
from run_commands import Command, Edit, commands_in_prose, follow, is_quoted, steps, why_not_run

TUTORIAL = sorted((ROOT / "docs/learn").glob("*.md"))


class Tutorial(unittest.TestCase):
    def test_each_story_has_a_chapter_with_its_code_and_an_exercise(self) -> None:
        stories = re.findall(r'Story \{\s+name: "(.+)"', (ROOT / "spec/src/gallery/stories.rs").read_text())
        self.assertIn("duel", stories)
        for story in stories:
            with self.subTest(story):
                text = (ROOT / f"docs/learn/{story}.md").read_text()
                self.assertIn(story, STORY.findall(text))
                self.assertIn("<!-- excerpt model/", text)
                quoted = {step.line: step.quoted for step in steps(text) if isinstance(step, Command)}
                first = next(output for line, output in quoted.items() if line.startswith("cargo first"))
                self.assertIn("\nFAILED: ", first)
                self.assertRegex("".join(quoted.values()), r"(?m)^`[a-z-]+` does not hold")

    def test_each_excerpt_matches_its_source(self) -> None:
        for page in PAGES:
            with self.subTest(page.name):
                text = page.read_text()
                self.assertEqual(text, refreshed(text), "run docs/tools/excerpts.py")

    def test_each_edit_applies(self) -> None:
        for page in TUTORIAL:
            files: dict[str, str] = {}
            for step in steps(page.read_text()):
                if isinstance(step, Edit):
                    with self.subTest(page.name):
                        before = (files.get(step.file) or (ROOT / step.file).read_text()) if step.before else ""
                        files[step.file] = step.applied_to(before)
                        self.assertNotEqual(files[step.file], before)

    def test_each_command_in_a_sentence_is_run_somewhere(self) -> None:
        texts = [page.read_text() for page in (ROOT / "README.md", *TUTORIAL)]
        run = {step.line for text in texts for step in steps(text) if isinstance(step, Command)}
        named = {line for text in texts for line in commands_in_prose(text)}
        self.assertIn("cargo first", named)
        self.assertEqual(named - run - why_not_run().keys(), set(), "move it to a block, or list it in NOT_RUN")


class Excerpts(unittest.TestCase):
    SOURCE = "impl A {\n    fn one() {\n        if x {\n            y();\n        }\n    }\n    fn two() {}\n}\n"

    def test_an_excerpt_ends_where_its_braces_close(self) -> None:
        self.assertEqual(excerpt(self.SOURCE, "if x"), "if x {\n    y();\n}")
        self.assertEqual(excerpt(self.SOURCE, "y()"), "y();")
        self.assertEqual(len(excerpt(self.SOURCE, "fn one", "fn two").splitlines()), 6)

    def test_a_snippet_that_is_missing_repeated_or_misplaced_is_refused(self) -> None:
        for first, last in ("fn three", None), ("fn ", None), ("fn one", "fn "), ("fn two", "fn one"):
            with self.assertRaises(Wrong):
                excerpt(self.SOURCE, first, last)

    def test_stale_code_is_replaced_and_a_marker_without_a_block_is_refused(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "a.rs").write_text(self.SOURCE)
        page = '<!-- excerpt a.rs "y()" -->\n```rust\n{}```\n\n```rust\nother();\n```\n'
        for stale in "", "old();\n":
            self.assertEqual(refreshed(page.format(stale), root), page.format("y();\n"))
        self.assertRaisesRegex(Wrong, "directly above", refreshed, '<!-- excerpt a.rs "y()" -->\nText.\n', root)


class Links(unittest.TestCase):
    def directory(self, files: dict[str, str]) -> Path:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for file, text in files.items():
            (root / file).parent.mkdir(parents=True, exist_ok=True)
            (root / file).write_text(text)
        return root

    def test_files_outside_the_book_become_pages_and_code_is_left_alone(self) -> None:
        page = "[a](../../spec/README.md#b) [`c`](../README.md) `d[0](e)` [f](http://127.0.0.1:8300/story/f/walk)"
        files = {"docs/learn/a.md": page, "docs/README.md": "", "spec/README.md": "[g](g.rs)", "spec/g.rs": "fn g()"}
        site = Site(self.directory(files))
        fitted = "[a](../repository/spec/index.md#b) [`c`](../index.md) `d[0](e)` [f](../stories/f.html)"
        self.assertEqual(site.page("docs/learn/a.md"), fitted)
        pages = site.linked_pages()
        self.assertEqual(pages["spec/README.md"], "[g](../../source/spec/g.rs.md)")
        self.assertIn("rust\nfn g()\n", pages["spec/g.rs"])

    def test_a_link_to_no_file_is_refused(self) -> None:
        site = Site(self.directory({"a.md": "[b](gone.md)"}))
        self.assertRaisesRegex(Wrong, "gone.md leads to no file", site.page, "a.md")

    def test_a_missing_file_picture_or_anchor_is_a_broken_link(self) -> None:
        good, bad = ["../b.html#there", "#here", "https://example.org/"], ["../b.html#gone", "#gone", "b.html"]
        page = "".join(f'<a href="{link}">' for link in good + bad) + '<img id="here" src="c.png">'
        broken = broken_links(self.directory({"x/a.html": page, "b.html": '<h1 id="there">'}))
        self.assertEqual([line.split(": ")[1] for line in broken], [*bad, "c.png"])


class Commands(unittest.TestCase):
    def follow(self, language: str, code: str) -> None:
        with contextlib.redirect_stdout(io.StringIO()):
            follow(f"```{language}\n{code}\n```\n")

    def test_only_dots_leave_output_out(self) -> None:
        output = "one\ntwo words\nthree\n"
        for quoted in output, "one\n...\n", "...\ntwo ...\nthree\n":
            self.assertTrue(is_quoted(quoted, output), quoted)
        for quoted in "one\n", "one\nthree\n", "one...three\n", "...\nthree\n...\none\n...\n":
            self.assertFalse(is_quoted(quoted, output), quoted)

    def test_a_counterexample_has_at_most_40_lines(self) -> None:
        line = "echo '`p` does not hold in scope `s`.'; seq {}; echo Written to s.txt"
        self.follow("bash", line.format(38))
        self.assertRaisesRegex(Wrong, "more than 40 lines", self.follow, "bash", line.format(39))

    def test_a_page_is_wrong_if_a_command_fails_or_prints_something_else(self) -> None:
        self.follow("console", "$ word=one\n$ echo $word  # a comment\none")
        self.assertRaisesRegex(Wrong, "does not print", self.follow, "console", "$ echo one\ntwo")
        self.assertRaisesRegex(Wrong, "status 1, and not 0", self.follow, "bash", "false\ntrue")
        self.assertRaisesRegex(Wrong, "status 0, and not 1", self.follow, "console", "$ echo FAILED\nFAILED")
        self.assertRaisesRegex(Wrong, "ended early", self.follow, "bash", "sleep 0.2 &")
