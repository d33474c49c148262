"""Visits every state of protocol.py within the bounds of spec/tla/scopes/, and compares their
number with TLC's.

The formulas that are run are those that are proved: guards and effects are translated from Z3 to
Python. A relation is the set of its tuples, stored as the bits of a number. Every clause of the
invariant is evaluated in each state.

MultiPaxos.tla derives the members of a slot from what is decided. Here the actions that work them
out are taken as soon as they can be, so that the members follow from what is decided, too.
"""

import functools
import itertools
import math
import multiprocessing
import re
import sys
import textwrap
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import z3
from protocol import (
    ACTIONS,
    BEFORE,
    CLAIMS,
    INITIALLY,
    INVARIANT,
    STATE,
    Action,
    Ballot,
    Members,
    Node,
    Quorum,
    Slot,
    Value,
)

# The relations of a state, each as the bits of a number.
State = tuple[int, ...]

SCOPES = Path(__file__).resolve().parent.parent / "tla" / "scopes"
MODULE = SCOPES.parent / "MultiPaxos.tla"

# TLA+ needs none of these clauses. They follow from the definition of MembersAt, or from the types:
# TLA+ uses numbers where the proof uses sets.
BY_TYPE = {"AboveIsReached", "ReachedIsAboveLower", "StoredIsPrefix", "MarksArePrefix"}
BY_TYPE |= {"MembersAgree", "MembersAreDecided", "MembersAreNamed", "MembersAreKept"}

# The index of each relation in a state.
PLACES = {name: place for place, name in enumerate(STATE)}

# The actions that work out the members of slots.
RULES = {"NameMembers", "KeepMembers"}

# The other actions that each specification takes.
VOTES = {"Promise", "ProposeAny", "ProposeHighest", "CastVote"}
TAKEN = {
    "Spec": {action.name for action in ACTIONS} - RULES,
    "SpecVotes": VOTES,
    "SpecCounted": VOTES | {"Decide"},
}


def found_in(pattern: str, text: str, flags: int = 0) -> str:
    """The first group of a pattern that must be in the text."""
    if match := re.search(pattern, text, flags):
        return str(match[1])
    raise ValueError(f"nothing fits {pattern}")


def quorums_by(definition: str, members: frozenset[str]) -> list[frozenset[str]]:
    """The quorums that a definition of MC.tla gives these members. It is `Majorities`, or it lists
    the quorums.
    """
    if definition == "Majorities":
        return [frozenset(quorum) for quorum in itertools.combinations(members, len(members) // 2 + 1)]
    listed = found_in(rf"^{definition} +== .* \|-> {{(.*)}}\]", (MODULE.parent / "MC.tla").read_text(), re.M)
    return [frozenset(re.findall(r"\w+", quorum)) for quorum in re.findall(r"{(.*?)}", listed)]


class Bounds:
    """The size of each sort, the quorums, and the members that each value names, from a file in
    scopes/.
    """

    def __init__(self, path: Path) -> None:
        text = path.read_text()

        def listed(name: str) -> str:
            return found_in(rf"^ *{name} = {{(.*)}}", text, re.M)

        def count(name: str) -> int:
            return len(re.findall(r"\w+", listed(name)))

        nodes = re.findall(r"\w+", listed("Node"))
        sets = [listed("First"), *re.findall(r"{(.*?)}", listed("Members"))]
        members = [frozenset(re.findall(r"\w+", one)) for one in sets]

        def quorums(constant: str) -> list[set[int]]:
            """For each set of members its quorums, each with a bit for each of its nodes."""
            definition = found_in(rf"^ *{constant} <- (\w+)", text, re.M)
            return [{sum(1 << nodes.index(node) for node in q) for q in quorums_by(definition, one)} for one in members]

        electing = quorums("Electing")
        accepting = quorums("Accepting")
        self.nodes = len(nodes)
        self.quorums = sorted({quorum for one in electing + accepting for quorum in one})
        # For each set of members, the indices of its quorums of each sort, as bits.
        self.electing = [sum(1 << self.quorums.index(quorum) for quorum in one) for one in electing]
        self.accepting = [sum(1 << self.quorums.index(quorum) for quorum in one) for one in accepting]
        # For each value, the index of the members that it names, or None. The first members have
        # index 0.
        self.names = [*[None] * count("Plain"), *range(1, len(members))]
        self.window = int(found_in(r"Window = (\d+)", text))
        self.size = {Node: self.nodes, Quorum: len(self.quorums), Members: len(members)}
        self.size |= {Ballot: count("Ballot"), Slot: count("Slot"), Value: len(self.names)}
        self.specification = found_in(r"^SPECIFICATION (\w+)", text, re.M)
        self.states = int(found_in(r"([\d,]+) distinct states", text).replace(",", ""))

    def weights(self, sorts: Sequence[Any]) -> list[int]:
        """The factor of each term in the index of a tuple."""
        return [math.prod(self.size[sort] for sort in sorts[place + 1 :]) for place in range(len(sorts))]

    def bit(self, name: str, terms: Sequence[int]) -> int:
        """The bit of a tuple of this relation."""
        return 1 << sum(term * weight for term, weight in zip(terms, self.weights(STATE[name]), strict=True))


# The relations that never change, in Python.
FIXED = {
    "lower": "{} < {}",
    "before": "{} < {}",
    "right_before": "{} + 1 == {}",
    "window_before": "{} + {window} + 1 == {}",
    "early": "{} <= {window}",
    "member": "QUORUMS[{1}] >> {0} & 1",
    "electing": "ELECTING[{1}] >> {0} & 1",
    "accepting": "ACCEPTING[{1}] >> {0} & 1",
    "names": "NAMES[{}] == {}",
    "plain": "NAMES[{}] is None",
}


class Translator:
    """Translates formulas to Python, for certain bounds."""

    def __init__(self, bounds: Bounds) -> None:
        self.bounds, self.names = bounds, 0
        self.first: State = tuple(
            self.compiled(f"return {self.relation(name, getattr(INITIALLY, name))}")(()) for name in STATE
        )
        self.rules = [self.action(action) for action in ACTIONS if action.name in RULES]
        self.ruled: dict[int, int] = {}

    def name(self) -> str:
        """A variable that is not used yet."""
        self.names += 1
        return f"x{self.names}"

    def index(self, sorts: Sequence[Any], terms: Sequence[str]) -> str:
        """The expression for the index of a tuple."""
        return "+".join(f"{term}*{weight}" for term, weight in zip(terms, self.bounds.weights(sorts), strict=True))

    def expression(self, e: Any, bound: tuple[str, ...] = ()) -> str:
        """The formula in Python; `bound` names the bound variables, the innermost last."""
        if z3.is_quantifier(e):
            names = [self.name() for _ in range(e.num_vars())]
            body = self.expression(e.body(), (*bound, *names))
            loops = " ".join(f"for {name} in range({self.bounds.size[e.var_sort(i)]})" for i, name in enumerate(names))
            return f"{'all' if e.is_forall() else 'any'}(({body}) {loops})"
        if z3.is_var(e):
            return str(bound[-1 - z3.get_var_index(e)])
        parts = [self.expression(child, bound) for child in e.children()]
        name = e.decl().name()
        match e.decl().kind():
            case z3.Z3_OP_TRUE | z3.Z3_OP_FALSE:
                return str(z3.is_true(e))
            case z3.Z3_OP_AND:
                return "(" + " and ".join(parts) + ")"
            case z3.Z3_OP_OR:
                return "(" + " or ".join(parts) + ")"
            case z3.Z3_OP_NOT:
                return f"(not {parts[0]})"
            case z3.Z3_OP_IMPLIES:
                return f"(not {parts[0]} or {parts[1]})"
            case z3.Z3_OP_ITE:
                return f"({parts[1]} if {parts[0]} else {parts[2]})"
            case z3.Z3_OP_EQ:
                return f"({parts[0]} == {parts[1]})"
            case z3.Z3_OP_DISTINCT:
                return f"({parts[0]} != {parts[1]})"
            case z3.Z3_OP_UNINTERPRETED if not parts:
                return str(name).replace(" ", "_")
            case z3.Z3_OP_UNINTERPRETED if name in STATE:
                return f"({name} >> ({self.index(STATE[name], parts)}) & 1)"
            case z3.Z3_OP_UNINTERPRETED:
                return "(" + FIXED[name].format(*parts, window=self.bounds.window) + ")"
        raise ValueError(f"not translated: {e}")

    def relation(self, name: str, function: Callable[..., Any]) -> str:
        """The expression for a relation that is given as a function from terms to a formula."""
        sorts = STATE[name]
        terms = [z3.Const(self.name(), sort) for sort in sorts]
        loops = " ".join(
            f"for {term} in range({self.bounds.size[sort]})" for term, sort in zip(terms, sorts, strict=True)
        )
        index = self.index(sorts, [str(term) for term in terms])
        return f"sum([1 << ({index}) {loops} if {self.expression(function(*terms))}])"

    def action(self, action: Action) -> Callable[[State], Iterator[State]]:
        """A function from a state to the states that the action leads to."""
        constants = action.constants()
        guards = sorted(action.guards(BEFORE, *constants).values(), key=z3.is_quantifier)
        effects = action.effects(BEFORE, *constants)
        lines = []
        for depth, constant in enumerate(constants):
            lines.append(
                "    " * depth + f"for {self.expression(constant)} in range({self.bounds.size[constant.sort()]}):"
            )
        inner = "    " * len(constants)
        lines.append(inner + f"if {' and '.join(self.expression(guard) for guard in guards)}:")
        lines.append(
            inner + f"    found.append(({', '.join(self.relation(name, effects[name]) for name in effects)},))"
        )
        changes = self.compiled("\n".join(["found = []", *lines, "return found"]))
        places = [PLACES[name] for name in effects]

        def leads_to(state: State) -> Iterator[State]:
            for changed in changes(state):
                after = list(state)
                for place, relation in zip(places, changed, strict=True):
                    after[place] = relation
                yield self.settled(tuple(after)) if "decided" in effects else tuple(after)

        return leads_to

    def settled(self, state: State) -> State:
        """Returns the state with each slot's members recomputed from the decided entries."""
        rules, decided = PLACES["rules"], state[PLACES["decided"]]

        def ruled(members: int) -> State:
            return (*state[:rules], members, *state[rules + 1 :])

        if decided not in self.ruled:
            members, known = self.first[rules], -1
            while members != known:
                known = members
                for action in self.rules:
                    for after in action(ruled(known)):
                        members |= after[rules]
            self.ruled[decided] = members
        return ruled(self.ruled[decided])

    def formula(self, formula: Callable[..., Any]) -> Callable[[State], Any]:
        """A function that says whether the formula holds in a state."""
        return self.compiled(f"return {self.expression(formula(BEFORE))}")

    def compiled(self, body: str) -> Callable[[State], Any]:
        """A function of the state. Its results are remembered by the relations that it reads."""
        looks_at = [name for name in STATE if re.search(rf"\b{name}\b", body)]
        source = f"def evaluate({', '.join(looks_at)}):\n" + textwrap.indent(body, "    ")
        bounds = self.bounds
        scope: dict[str, Any] = dict(
            QUORUMS=bounds.quorums, ELECTING=bounds.electing, ACCEPTING=bounds.accepting, NAMES=bounds.names, first=0
        )
        exec(source, scope)
        evaluate = functools.cache(scope["evaluate"])
        places = [PLACES[name] for name in looks_at]
        return lambda state: evaluate(*[state[place] for place in places])


def explore(path: Path) -> tuple[int, float]:
    """Returns the number of states and the seconds taken. Raises if a clause is broken."""
    started = time.monotonic()
    bounds = Bounds(path)
    translator = Translator(bounds)
    actions = [translator.action(action) for action in ACTIONS if action.name in TAKEN[bounds.specification]]
    formulas = {name: translator.formula(formula) for name, formula in INVARIANT.items()}
    seen, pending = {translator.first}, [translator.first]
    while pending:
        state = pending.pop()
        for name, holds in formulas.items():
            if not holds(state):
                raise AssertionError(f"{name} does not hold in {dict(zip(STATE, state, strict=True))}")
        for action in actions:
            for after in action(state):
                if after not in seen:
                    seen.add(after)
                    pending.append(after)
    return len(seen), time.monotonic() - started


def main() -> int:
    """Returns the exit status."""
    module = MODULE.read_text()
    missing = [name for name in CLAIMS if name not in BY_TYPE and not re.search(rf"^{name} +?==", module, re.M)]
    if missing:
        print(f"{MODULE.name} does not define {missing}", file=sys.stderr)
        return 1
    print("\nThe same states as TLC finds")
    wrong = 0
    paths = [*sorted(SCOPES.glob("exact-*.cfg")), SCOPES / "grid.cfg"]
    with multiprocessing.Pool() as pool:
        for path, (found, seconds) in zip(paths, pool.imap(explore, paths), strict=True):
            expected = Bounds(path).states
            wrong += found != expected
            verdict = "" if found == expected else f"   WRONG: TLC finds {expected:,}"
            print(f"  {path.stem:<32}{found:>9,} states{seconds:8.1f} s{verdict}", flush=True)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
