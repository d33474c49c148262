"""Proves with Z3 that the invariant of protocol.py always holds, and that every guard, clause and
assumption on quorums is needed.

Each question asks whether some formulas can hold together. `unsat` means that they can't, for any
number of nodes, ballots, slots and values. `sat` means that Z3 has found an example. Any other
answer is a failure. Each question is checked to be of a form that Z3 always decides, so that the
result doesn't depend on luck.
"""

import functools
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import z3
from protocol import (
    ACTIONS,
    AXIOMS,
    BEFORE,
    CLAIMS,
    INITIALLY,
    INVARIANT,
    QUORUM_AXIOMS,
    READ,
    SORTS,
    Action,
    accepting,
    electing,
    first,
    intersect,
    promises_rise,
    read_misses_nothing,
    some,
)

README = Path(__file__).resolve().parent.parent / "tla" / "README.md"
TIMEOUT_MS = 30_000
# The time limit for all obligations together.
PROVED_SECONDS = 60
# Why a clause is kept although nothing else needs it.
WANTED = "it is wanted itself"


def dependencies(formula: Any, positive: bool = True, bound: tuple[Any, ...] = ()) -> Iterator[tuple[Any, Any]]:
    """Yields the pairs (a, b) of sorts for which the formula says: for every a there is some b."""
    if z3.is_quantifier(formula):
        sorts = [formula.var_sort(i) for i in range(formula.num_vars())]
        if formula.is_forall() == positive:
            yield from dependencies(formula.body(), positive, (*bound, *sorts))
        else:
            yield from ((of, sort) for of in bound for sort in sorts)
            yield from dependencies(formula.body(), positive, bound)
        return
    for i, part in enumerate(formula.children()):
        kind = formula.decl().kind()
        if kind == z3.Z3_OP_NOT or (kind == z3.Z3_OP_IMPLIES and i == 0):
            yield from dependencies(part, not positive, bound)
        elif kind in (z3.Z3_OP_AND, z3.Z3_OP_OR, z3.Z3_OP_IMPLIES) or (kind == z3.Z3_OP_ITE and i > 0):
            yield from dependencies(part, positive, bound)
        else:
            yield from dependencies(part, positive, bound)
            yield from dependencies(part, not positive, bound)


@functools.cache
def known_dependencies(formula: Any) -> frozenset[tuple[Any, Any]]:
    return frozenset(dependencies(formula))


def is_decided(formulas: Iterable[Any]) -> bool:
    """Whether no sort depends on itself, so that Z3 has to look at finitely many elements only."""
    edges = {pair for formula in formulas for pair in known_dependencies(formula)}
    left = set(SORTS)
    while free := {sort for sort in left if not any(of in left and to == sort for of, to in edges)}:
        left -= free
    return not left


def ask(*formulas: Any, dropped: str | None = None) -> Any:
    """Whether the axioms and these formulas can hold together: sat, unsat or unknown.

    If `dropped` names an axiom on quorums, that axiom is left out.
    """
    together = [*(axiom for name, axiom in QUORUM_AXIOMS.items() if name != dropped), *AXIOMS, *formulas]
    assert is_decided(together), "a sort depends on itself"
    solver = z3.Solver()
    solver.set("timeout", TIMEOUT_MS)
    solver.add(together)
    return solver.check()


@functools.cache
def invariant(without: str | None = None) -> list[Any]:
    return [clause(BEFORE) for name, clause in INVARIANT.items() if name != without]


def guards(action: Action, without: str | None = None) -> list[Any]:
    return [guard for name, guard in action.guards(BEFORE, *action.constants()).items() if name != without]


def kept(action: Action, clause: str, *, guard: str | None = None, dropped: str | None = None) -> Any:
    """Asks for a step of the action after which the clause does not hold."""
    before, after = INVARIANT[clause](BEFORE), INVARIANT[clause](action.after(BEFORE))
    if clause != dropped and after.eq(before):
        return z3.unsat  # The action changes nothing that the clause speaks of.
    return ask(*invariant(dropped), *guards(action, guard), z3.Not(after), dropped=dropped)


def lowers(action: Action, guard: str | None = None) -> Any:
    """Asks for a step of the action by which a promise falls."""
    return ask(*invariant(), *guards(action, guard), z3.Not(promises_rise(BEFORE, action.after(BEFORE))))


def follows(claim: str, dropped: str | None = None) -> Any:
    """Asks for a state in which the invariant holds and the claim does not."""
    return ask(*invariant(dropped), z3.Not(CLAIMS[claim](BEFORE)), dropped=dropped)


class Report:
    """Prints each question with its answer and time, and counts the wrong answers.

    `wanted` counts the clauses that nothing else needs.
    """

    def __init__(self) -> None:
        self.asked = self.wrong = self.wanted = 0

    def line(self, what: str, expected: Any, question: Callable[[], Any]) -> None:
        started = time.monotonic()
        answer = question()
        seconds = time.monotonic() - started
        self.asked += 1
        self.wrong += answer != expected
        print(f"  {what:<56} {answer!s:<8}{seconds:6.2f} s{'' if answer == expected else '   WRONG'}", flush=True)


def prove(report: Report) -> None:
    """Asks all obligations."""
    print("\nInitially every clause holds (no counterexample: unsat)")
    for clause in INVARIANT:
        report.line(clause, z3.unsat, lambda: ask(z3.Not(INVARIANT[clause](INITIALLY))))
    print("\nEvery action keeps every clause")
    for action in ACTIONS:
        for clause in INVARIANT:
            report.line(f"{action.name} keeps {clause}", z3.unsat, lambda: kept(action, clause))
    print("\nNo action lowers a promise (PromisesRise)")
    for action in ACTIONS:
        report.line(action.name, z3.unsat, lambda: lowers(action))
    print("\nWhat follows from the invariant")
    for claim in CLAIMS:
        report.line(claim, z3.unsat, lambda: follows(claim))


def counterexample(questions: Iterable[tuple[str, Callable[[], Any]]]) -> str | None:
    """The name of the first of these questions that has one."""
    return next((name for name, question in questions if question() == z3.sat), None)


def are_disjoint(is_quorum: Any) -> Any:
    """The first members have two quorums of this sort without a common node."""
    return some("q r", lambda q, r: z3.And(is_quorum(q, first), is_quorum(r, first), z3.Not(intersect(q, r))))


def doubt(report: Report) -> None:
    """Checks that the proof is not vacuous, and that its guards, clauses and axioms on quorums are
    needed.
    """
    print("\nThe invariant holds where members have changed, and each action can be taken there (sat)")
    changed = some("x s", lambda x, s: z3.And(BEFORE.rules(x, s), x != first))
    report.line("the invariant", z3.sat, lambda: ask(*invariant(), changed))
    for action in ACTIONS:
        report.line(action.name, z3.sat, lambda: ask(*invariant(), changed, *guards(action)))
    print("\nThe invariant holds after a decision, with disjoint quorums of each sort (sat)")
    disjoint = [are_disjoint(electing), are_disjoint(accepting)]
    decided = some("s v", lambda s, v: z3.And(BEFORE.rules(first, s), BEFORE.decided(s, v)))
    report.line("the invariant", z3.sat, lambda: ask(*invariant(), *disjoint, decided))
    print("\nWithout a guard some clause is not kept")
    for action in ACTIONS:
        for guard in action.guards(BEFORE, *action.constants()):
            broken(
                report, f"{action.name}: {guard}", ((c, lambda c=c: kept(action, c, guard=guard)) for c in INVARIANT)
            )
    print("\nWithout a premise a read may miss something")
    for premise in READ:
        claim = read_misses_nothing(premise)
        report.line(premise, z3.sat, lambda: ask(*invariant(), z3.Not(claim(BEFORE))))
    print("\nWithout an axiom on quorums or a clause something is not proved any more")
    for dropped in [*QUORUM_AXIOMS, *INVARIANT]:
        claims = ((f"{c} does not follow", lambda c=c: follows(c, dropped)) for c in CLAIMS if c != dropped)
        steps = (
            (f"{a.name} breaks {c}", lambda a=a, c=c: kept(a, c, dropped=dropped))
            for c in INVARIANT
            if c != dropped
            for a in ACTIONS
        )
        # Some clauses are theorems themselves, and nothing else needs them.
        itself = [(WANTED, lambda: follows(dropped, dropped))] if dropped in CLAIMS else []
        broken(report, dropped, (question for questions in (claims, steps, itself) for question in questions))


def broken(report: Report, what: str, questions: Iterable[tuple[str, Callable[[], Any]]]) -> None:
    """Expects a counterexample to one of the questions, once `what` is left out."""
    started = time.monotonic()
    found = counterexample(questions)
    report.asked += 1
    report.wrong += found is None
    report.wanted += found == WANTED
    print(f"  {what:<56} {found or 'NOTHING FAILS'}  ({time.monotonic() - started:.2f} s)", flush=True)


def run(script: str, prove: Callable[[Report], None], doubt: Callable[[Report], None]) -> int:
    """Asks the obligations and vacuity checks of another script. Returns the exit status."""
    report = Report()
    prove(report)
    obligations = report.asked
    doubt(report)
    told = f"{obligations} obligations and runs {report.asked - obligations} vacuity checks"
    print(f"\n{script} asks {told}; {report.wrong} failed")
    if told not in " ".join(README.read_text().split()):
        print(f"spec/tla/README.md does not say: {told}", file=sys.stderr)
        return 1
    return 1 if report.wrong else 0


def main() -> int:
    """Returns the exit status."""
    report = Report()
    started = time.monotonic()
    prove(report)
    proved, obligations = time.monotonic() - started, report.asked
    if report.wrong:
        print(f"\n{report.wrong} of {obligations} obligations are not proved", file=sys.stderr)
        return 1
    doubt(report)
    doubts, seconds = report.asked - obligations, time.monotonic() - started - proved
    print(f"\n{obligations} obligations proved in {proved:.1f} s; {doubts} vacuity checks in {seconds:.1f} s")
    if report.wrong:
        print(f"{report.wrong} of them failed", file=sys.stderr)
        return 1
    if proved > PROVED_SECONDS:
        print(f"that is more than {PROVED_SECONDS} s", file=sys.stderr)
        return 1
    text = " ".join(README.read_text().split())
    if untold := [
        told
        for told in (
            f"{obligations} obligations",
            f"{doubts} vacuity checks",
            f"{report.wanted} clauses that nothing else needs",
        )
        if told not in text
    ]:
        print(f"spec/tla/README.md does not say: {', '.join(untold)}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
