"""Finds at landing what a long suite would leave out, or would report days later."""

import re
import sys
import unittest
from pathlib import Path

from main import TIERS, load

sys.path.append("spec/mutation")
import survivors


class Tree(unittest.TestCase):
    def test_every_suite_is_documented_in_its_tier_and_its_scripts_exist(self):
        page = Path("docs/internals/suites.md").read_text()
        for suite in load():
            self.assertIn(suite.tier, TIERS)
            self.assertRegex(page, rf"\n\| `{suite.tier}` \|.*`{suite.name}`")
            for word in " ".join([*suite.setup, *suite.run]).split():
                if re.match(r"(\.ci|benches|docs|packaging|spec|tests)/", word):
                    self.assertTrue(list(Path().glob(word)), word)

    def test_the_replicas_types_come_before_the_functions_of_their_files(self):
        for file in Path("model/consensus/src/replica").rglob("*.rs"):
            source = file.read_text().partition("#[cfg(test)]")[0]
            late = re.search(r"(?ms)^ *(pub\S* )?fn .*^#\[derive", source)
            self.assertIsNone(late, f"{file}: see 'After an edit' in docs/internals/building.md")

    def test_every_file_of_the_model_is_mutated_or_excused(self):
        listed = survivors.parse(Path(survivors.FILE).read_text())
        sources = [str(file) for file in Path("model").rglob("*.rs")]
        self.assertEqual(listed.misfiled(sources), [], f"bring {survivors.FILE} up to date")
