"""Systematic mutation is a deep job, so a new file of the model that it leaves out must show here."""

import sys
import unittest
from pathlib import Path

from inputs import Tree

sys.path.append("spec/mutation")
import survivors


class MutatedFiles(unittest.TestCase):
    def test_every_file_of_the_model_is_mutated_or_excused(self):
        listed = survivors.parse(Path(survivors.FILE).read_text())
        sources = [file for file in Tree().files(["model"]) if file.endswith(".rs")]
        self.assertEqual(listed.misfiled(sources), [], f"bring {survivors.FILE} up to date")
