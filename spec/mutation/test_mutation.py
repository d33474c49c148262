"""`run` starts these tests first: a tool that lost mutants or survivors would pass unnoticed."""

import unittest

import survivors
from mutants import mutants, numbered, parse, wrapped

SOURCE = b"""
const fn fixed() -> u64 { 1 + 2 }
fn step(&mut self, n: u64) {
    if self.leads && n < self.next + 1 {
        CoveragePoint::Stepped.hit();
        self.all = All { next: n.max(2), ..self.all };
    }
    match n { 0 => self.stop(), _ => {} }
}
#[cfg(test)]
mod tests { fn test() { run(); } }
"""
LIST = """
[a.rs]
equivalent: A reason
  of two lines.
- f: returns 0
[b.rs]
time: Another one.
- g: returns 1
"""


class Mutation(unittest.TestCase):
    def test_each_operator_makes_its_mutants(self):
        self.assertEqual(
            [mutant.name.removeprefix("step: ") for mutant in mutants(SOURCE)],
            [
                "returns at once",
                "`self.leads && n < self.next + 1` is false",
                "`self.leads` is true",
                "`n < self.next + 1` is true",
                "`n < self.next + 1` with <=",
                "`self.next + 1` with -",
                "`self.next + 1` with + 0",
                "without `self.all = All { next: n.max(2), ..self.all }`",
                "without the field `next: n.max(2)`",
                "`n.max(2)` with min",
                "without the arm `0`",
                "without `self.stop()`",
            ],
        )

    def test_nested_mutants_are_rust(self):
        parse(wrapped(SOURCE, [numbered(mutant.wrap, number) for number, mutant in enumerate(mutants(SOURCE))]))

    def test_a_range_and_a_closure_are_no_operations(self):
        found = mutants(b"fn f() -> T { g(..*end, *start..*end, |all| _ = all.len()) }")
        self.assertEqual(list(found), [])

    def test_the_list_must_name_exactly_the_survivors(self):
        listed = survivors.parse(LIST)
        self.assertEqual(listed.complaints(["a.rs"], ["a.rs: f: returns 0"]), [])
        self.assertEqual(
            listed.complaints(["a.rs"], ["a.rs: f: returns 1"]),
            ["survives, and is not listed: a.rs: f: returns 1", "is listed, and is no survivor: a.rs: f: returns 0"],
        )

    def test_each_file_is_mutated_or_excused(self):
        listed = survivors.parse("excused: So it is.\n- model/tests/\n- model/gone.rs\n[store/a.rs]\n[store/a.rs]")
        self.assertEqual(
            listed.misfiled(["model/store/src/a.rs", "model/store/src/b.rs", "model/tests/c.rs"]),
            [
                "is neither mutated nor excused: model/store/src/b.rs",
                "is listed twice: model/store/src/a.rs",
                "is listed, and does not exist: model/gone.rs",
            ],
        )

    def test_a_survivor_needs_a_reason(self):
        for text in ("- model/a.rs", "[a.rs]\n- f: returns 0", "[a.rs]\nharmless: So it is.\n- f: returns 0"):
            self.assertRaises(ValueError, survivors.parse, text)
