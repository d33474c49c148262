"""Proves with Z3 the two theorems of spec/tla/Shortcuts.tla, by which a follower decides and reads
in one round trip.

FollowerDecidesChosen follows from the invariant of protocol.py. VouchedReadMissesNothing needs an
induction of its own, because any steps of the protocol may come between the beginning of a read,
its request and the answer. The read changes no relation of protocol.py, so that invariant is given.
"""

import sys
from collections.abc import Callable
from typing import Any

import protocol
import z3
from protocol import Action, Ballot, Node, Slot, State, added, chosen, every, implies, member, no, relation, some
from prove import Report, ask, broken, invariant, run

owns = relation("owns", Node, Ballot)  # [Owner]

STATE = {
    "begun": (),
    "due": (Slot,),  # the slot was decided when the read began
    "vouched": (Node, Node),  # the first has sent the second a marked request
    # Only the proof has these two. No guard reads them.
    "was_above": (Node, Ballot),  # the node had promised a higher ballot when the read began
    "was_elected": (protocol.Members, Ballot),  # the ballot had proposed for these members
}
BEFORE = State({**vars(protocol.BEFORE), **{name: relation(name, *sorts) for name, sorts in STATE.items()}})
INITIALLY = State({**vars(protocol.INITIALLY), **{name: lambda *terms: z3.BoolVal(False) for name in STATE}})


def are_quorum(at: State, n: Any, m: Any, s: Any, q: Any, x: Any) -> dict[str, Any]:
    """The guards by which nodes n and m contain accepting quorum q of the members x of slot s."""
    return {
        "the members are the slot's": at.rules(x, s),
        "an accepting quorum of them": protocol.accepting(q, x),
        "the two contain it": every("l", lambda node: implies(member(node, q), z3.Or(node == n, node == m))),
    }


DECIDE = next(action for action in protocol.ACTIONS if action.name == "Decide")

# Follower n hears that m has voted in ballot b. The theorem holds even if m is not the leader.
DECIDE_AS_FOLLOWER = Action(
    "DecideAsFollower",
    "n m c b s v q x",
    lambda old, n, m, c, b, s, v, q, x: {
        "the leader has voted": some("w", lambda w: old.vote(m, b, s, w)),
        "the follower has voted": old.accepted(n, s, c, v),
        "in the same ballot": c == b,
        **are_quorum(old, n, m, s, q, x),
    },
    lambda old, n, m, c, *of_decide: DECIDE.effects(old, *of_decide),
)

BEGIN_READ = Action(
    "BeginRead",
    "",
    lambda old: {"only once": z3.Not(old.begun())},
    lambda old: {
        "begun": lambda: z3.BoolVal(True),
        "due": lambda s: some("w", lambda w: old.decided(s, w)),
        "was_above": old.above,
        "was_elected": lambda x, b: some("t w", lambda t, w: z3.And(old.rules(x, t), old.proposal(b, t, w))),
    },
)

# Node n follows ballot c, and sends m a marked request.
VOUCH = Action(
    "Vouch",
    "n m c s",
    lambda old, n, m, c, s: {
        "the read has begun": old.begun(),
        "nothing higher is promised": z3.Not(old.above(n, c)),
        "the owner has promised it": every("l", lambda owner: implies(owns(owner, c), old.speaks(owner, c, s))),
        "the receiver is the owner": owns(m, c),
    },
    lambda old, n, m, c, s: {"vouched": added(old.vouched, n, m)},
)

# [MayAnswer] Node m leads in ballot b by the promises of the electing quorum p, and answers n with
# slot s.
ANSWER = Action(
    "Answer",
    "n m b s p y q x",
    lambda old, n, m, b, s, p, y, q, x: {
        "the request is marked": old.vouched(n, m),
        "nothing higher is promised": z3.Not(old.above(m, b)),
        "phase 1 heard an electing quorum": z3.And(old.rules(y, s), protocol.electing(p, y)),
        "it speaks of the slot": every("l", lambda node: implies(member(node, p), old.speaks(node, b, s))),
        "no vote is reported": no("l c", lambda node, c: z3.And(member(node, p), old.report_to(node, b, s, c))),
        "nothing is proposed": no("v", lambda v: old.proposal(b, s, v)),
        **are_quorum(old, n, m, s, q, x),
    },
    lambda old, *parameters: {},
)


INVARIANT: dict[str, Callable[[State], Any]] = {
    "VouchedIsBegun": lambda at: every("n m", lambda n, m: implies(at.vouched(n, m), at.begun())),
    "DueIsChosen": lambda at: every(
        "s",
        lambda s: implies(
            at.due(s), some("x q d v", lambda x, q, d, v: z3.And(chosen(at, x, q, d, s, v), at.was_elected(x, d)))
        ),
    ),
    # The two nodes of a shortcut need not include a node that voted for what is due. But one of
    # them belongs to the electing quorum of that ballot, so it had left every lower one.
    "ElectedIsPromised": lambda at: every(
        "x r c d",
        lambda x, r, c, d: implies(
            at.was_elected(x, d),
            protocol.accepting(r, x),
            protocol.lower(c, d),
            some("n", lambda n: z3.And(member(n, r), at.was_above(n, c))),
        ),
    ),
    "PromiseIsKept": lambda at: every("n c", lambda n, c: implies(at.was_above(n, c), at.above(n, c))),
    "PromiseIsPassedOn": lambda at: every(
        "n m c", lambda n, m, c: implies(at.was_above(n, c), at.vouched(n, m), at.above(m, c))
    ),
}

# What holds whenever an action can be taken. Parameters of the same name are the same constant.
THEOREMS = {
    "FollowerDecidesChosen": (DECIDE_AS_FOLLOWER, z3.And(*DECIDE.guards(BEFORE, *DECIDE.constants()).values())),
    "VouchedReadMissesNothing": (ANSWER, z3.Not(BEFORE.due(z3.Const("the s", Slot)))),
}


def guards(action: Action) -> dict[str, Any]:
    return action.guards(BEFORE, *action.constants())


def enabled(action: Action, without: str | None = None) -> list[Any]:
    """Both invariants and the guards of the action, except the guard named `without`."""
    clauses = [clause(BEFORE) for clause in INVARIANT.values()]
    return [*invariant(), *clauses, *(guard for name, guard in guards(action).items() if name != without)]


def kept(action: Action, clause: str, without: str | None = None) -> Any:
    """Asks for a step of the action after which the clause does not hold."""
    return ask(*enabled(action, without), z3.Not(INVARIANT[clause](action.after(BEFORE))))


def prove(report: Report) -> None:
    """Asks all obligations."""
    print("\nShortcuts: every clause holds initially, every action keeps it, and the theorems follow (unsat)")
    for clause in INVARIANT:
        report.line(clause, z3.unsat, lambda: ask(z3.Not(INVARIANT[clause](INITIALLY))))
        for action in [*protocol.ACTIONS, BEGIN_READ, VOUCH]:
            report.line(f"{action.name} keeps {clause}", z3.unsat, lambda: kept(action, clause))
    for theorem, (action, claim) in THEOREMS.items():
        report.line(theorem, z3.unsat, lambda: ask(*enabled(action), z3.Not(claim)))


def doubt(report: Report) -> None:
    """Checks that the proof is not vacuous, and that each guard is needed."""
    print("\nEach action can be taken where a slot is due (sat)")
    for action in (DECIDE_AS_FOLLOWER, BEGIN_READ, VOUCH, ANSWER):
        report.line(action.name, z3.sat, lambda: ask(*enabled(action), some("s", BEFORE.due)))
    print("\nWithout a guard a clause is not kept, or a theorem does not follow")
    for action in (BEGIN_READ, VOUCH):
        for guard in guards(action):
            broken(report, f"{action.name}: {guard}", ((c, lambda c=c: kept(action, c, guard)) for c in INVARIANT))
    for theorem, (action, claim) in THEOREMS.items():
        for guard in guards(action):
            broken(report, f"{action.name}: {guard}", [(theorem, lambda: ask(*enabled(action, guard), z3.Not(claim)))])


if __name__ == "__main__":
    sys.exit(run("shortcuts.py", prove, doubt))
