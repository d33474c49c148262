"""Proves with Z3 that a promise or a vote counts only for the store that gave it, while disks are
lost and replaced through the log.

A node of protocol.py is a store: it never forgets. A lost store takes no more steps, or goes on if
it was declared lost in error. Its successor is another node, and the demotion and the promotion of
their number are two changes of the members. So protocol.py covers a replacement, if each quorum is
one of stores.

But a replica counts promises and votes by node number. This file has the rules by which it takes
and drops them, and proves CountedIsMember: whatever a replica counts in a slot under the number of
a member, that member's store has sent. A quorum by numbers is then a quorum of stores, as the
guards of ProposeAny, ProposeHighest and Decide demand. The theorem speaks of single stores, so it
holds for electing and accepting quorums alike.

The log is a constant here. A step depends only on slots that were decided before it, and on those
all replicas agree by protocol.py. The first stores are registered, and the first members named, in
imaginary slots before slot 0.

Not proved here: that two stores of one number never lead in the same ballot, and that the stores
which confirm a read are members. spec/tla/README.md says what is known of both.
"""

import sys
from collections.abc import Callable
from typing import Any

import z3
from protocol import Action, Node, Slot, State, added, before, every, implies, no, relation, some
from prove import Report, ask, broken, run

same_number = relation("same_number", Node, Node)
registered = relation("registered", Node, Slot)  # the entry in the slot gives the store its number
is_change = relation("is_change", Slot)  # the entry in the slot names members
named_in = relation("named_in", Slot, Slot)  # the entry in the first slot names those of the second
voter = relation("voter", Node, Slot)  # the store is a voter of the slot
imaginary = relation("imaginary", Slot)

DEFINITIONS = [
    every("n m", lambda n, m: implies(same_number(n, m), same_number(m, n))),
    every("n m t", lambda n, m, t: implies(same_number(n, m), registered(n, t), registered(m, t), n == m)),
    every("u s", lambda u, s: implies(named_in(u, s), is_change(u))),
    every("s t", lambda s, t: implies(imaginary(t), before(s, t), imaginary(s))),
]


def succeeds(n: Any, t: Any, m: Any, t0: Any) -> Any:
    """Store n, registered in slot t, is a later store of the number of m, registered in t0."""
    return z3.And(same_number(n, m), registered(n, t), registered(m, t0), before(t0, t))


# The order of the entries that replace a store (replace_in_log in identity/replacement.rs).
LOG = {
    "registered after the demotion rules": every(
        "n t m t0 s", lambda n, t, m, t0, s: implies(succeeds(n, t, m, t0), voter(m, s), before(s, t))
    ),
    "promoted after the registration": every(
        "n t u s", lambda n, t, u, s: implies(voter(n, s), registered(n, t), named_in(u, s), before(t, u))
    ),
}

STATE = {
    "applied": (Node, Slot),
    "stored": (Node, Slot),  # the slot is saved as decided
    "cleared": (Node,),  # the store has no floor any more
    "sent": (Node, Node, Slot),  # the first has sent the second a promise or vote that covers the slot
    "held": (Node, Node, Slot),  # the second holds that for its present ballot
}
BEFORE = State({name: relation(name, *sorts) for name, sorts in STATE.items()})
INITIALLY = State(
    {
        **{name: lambda *terms: z3.BoolVal(False) for name in STATE},
        **dict.fromkeys(("applied", "stored"), lambda n, s: imaginary(s)),
    }
)


def dropped_if(old: State, owner: Any, condition: Any) -> Callable[..., Any]:
    """The relation `held` after `owner` has given up its ballot, if `condition` holds."""
    return lambda n, m, s: z3.And(old.held(n, m, s), z3.Not(z3.And(m == owner, condition)))


def apply(renews: bool) -> Action:
    """A replica applies a slot. To install a snapshot is to apply each of its slots. A candidate or
    leader that applies a change begins a new ballot (members.rs), unless `renews` is false.
    """
    return Action(
        "Apply",
        "n t",
        lambda old, n, t: {"in order": every("s", lambda s: implies(before(s, t), old.applied(n, s)))},
        lambda old, n, t: {
            "applied": added(old.applied, n, t),
            "held": dropped_if(old, n, z3.And(renews, is_change(t))),
        },
    )


ACTIONS = [
    apply(renews=True),
    Action(
        "Save",
        "n",
        lambda old, n: {},
        lambda old, n: {"stored": lambda m, s: z3.If(m == n, old.applied(m, s), old.stored(m, s))},
    ),
    Action(
        "Restart",
        "n",
        lambda old, n: {},
        lambda old, n: {
            "applied": lambda m, s: z3.If(m == n, old.stored(m, s), old.applied(m, s)),
            "held": dropped_if(old, n, True),
        },
    ),
    Action("GiveUp", "n", lambda old, n: {}, lambda old, n: {"held": dropped_if(old, n, True)}),
    # Identity::observe in identity/mod.rs.
    Action(
        "ClearFloor",
        "n",
        lambda old, n: {"it has stored its floor": every("t", lambda t: implies(registered(n, t), old.stored(n, t)))},
        lambda old, n: {"cleared": added(old.cleared, n)},
    ),
    # Store n answers m with a promise or a vote (check_own_side in identity/admission.rs).
    Action(
        "Send",
        "n m s",
        lambda old, n, m, s: {
            "the slot is open": z3.Not(old.stored(n, s)),
            "the peer has stored the floor": every(
                "t", lambda t: implies(registered(n, t), z3.Not(old.cleared(n)), old.stored(m, t))
            ),
        },
        lambda old, n, m, s: {"sent": added(old.sent, n, m, s)},
    ),
    # That arrives, at any later time and any number of times (follow_registration and Pin::check in
    # identity/admission.rs). A store that applies its own successor is fenced.
    Action(
        "Take",
        "n m s",
        lambda old, n, m, s: {
            "it was sent": old.sent(n, m, s),
            "no later store is known": no(
                "l t t0", lambda later, t, t0: z3.And(succeeds(later, t, n, t0), old.applied(m, t))
            ),
        },
        lambda old, n, m, s: {"held": added(old.held, n, m, s)},
    ),
]


def is_prefix(slots: Any) -> Any:
    return every("n s t", lambda n, s, t: implies(slots(n, t), before(s, t), slots(n, s)))


INVARIANT: dict[str, Callable[[State], Any]] = {
    "AppliedIsPrefix": lambda at: is_prefix(at.applied),
    "StoredIsPrefix": lambda at: is_prefix(at.stored),
    "StoredIsApplied": lambda at: every("n s", lambda n, s: implies(at.stored(n, s), at.applied(n, s))),
    "ClearedIsStored": lambda at: every("n t", lambda n, t: implies(at.cleared(n), registered(n, t), at.stored(n, t))),
    "HeldIsSent": lambda at: every("n m s", lambda n, m, s: implies(at.held(n, m, s), at.sent(n, m, s))),
    # What a store says of a slot below its floor reaches only those who have decided that slot.
    "BelowFloorIsDecided": lambda at: every(
        "n m s t", lambda n, m, s, t: implies(at.sent(n, m, s), registered(n, t), before(s, t), at.stored(m, s))
    ),
    # Whoever has applied a change after a registration holds nothing of an earlier store.
    "ReplacedIsDropped": lambda at: no(
        "n m s l t t0 u",
        lambda n, m, s, later, t, t0, u: z3.And(
            at.held(n, m, s), succeeds(later, t, n, t0), before(t, u), is_change(u), at.applied(m, u)
        ),
    ),
}

# Replica l counts what store n has sent in slot s, under the number of the voter m. It has not
# decided s, and has applied the entry that names the members of s.
LEADER, SENDER, MEMBER = z3.Consts("leader sender member_store", Node)
SLOT = z3.Const("slot", Slot)
COUNTED = {
    "it is held": BEFORE.held(SENDER, LEADER, SLOT),
    "under the voter's number": z3.And(same_number(SENDER, MEMBER), voter(MEMBER, SLOT)),
    "the slot is undecided": z3.Not(BEFORE.applied(LEADER, SLOT)),
    "its members are known": some("u", lambda u: z3.And(named_in(u, SLOT), BEFORE.applied(LEADER, u))),
    "both were registered": some("t t0", lambda t, t0: z3.And(registered(SENDER, t), registered(MEMBER, t0))),
}


def given(without: str | None = None) -> list[Any]:
    """What is known of the log and of the state, except the part named `without`."""
    parts = {**LOG, **{name: clause(BEFORE) for name, clause in INVARIANT.items()}}
    return [*DEFINITIONS, *(part for name, part in parts.items() if name != without)]


def guards(action: Action, without: str | None = None) -> list[Any]:
    return [guard for name, guard in action.guards(BEFORE, *action.constants()).items() if name != without]


def kept(action: Action, clause: str, without: str | None = None) -> Any:
    """Asks for a step of the action after which the clause does not hold."""
    return ask(*given(without), *guards(action, without), z3.Not(INVARIANT[clause](action.after(BEFORE))))


def miscounted(without: str | None = None) -> Any:
    """Asks for a state in which a store counts for another."""
    return ask(*given(without), *(part for name, part in COUNTED.items() if name != without), SENDER != MEMBER)


def prove(report: Report) -> None:
    """Asks all obligations."""
    print("\nReplacement: every clause holds initially, and every action keeps it (unsat)")
    for clause in INVARIANT:
        report.line(clause, z3.unsat, lambda: ask(*DEFINITIONS, z3.Not(INVARIANT[clause](INITIALLY))))
        for action in ACTIONS:
            report.line(f"{action.name} keeps {clause}", z3.unsat, lambda: kept(action, clause))
    report.line("CountedIsMember", z3.unsat, miscounted)


def doubt(report: Report) -> None:
    """Checks that the proof is not vacuous, and that each of its rules is needed."""
    print("\nA lost store and its successor can both count, and each action can be taken then (sat)")
    lost = some("l t t0", lambda later, t, t0: succeeds(later, t, SENDER, t0))
    successor = some("l t t0", lambda earlier, t, t0: succeeds(SENDER, t, earlier, t0))
    report.line("a lost store", z3.sat, lambda: ask(*given(), *COUNTED.values(), lost))
    report.line("a successor", z3.sat, lambda: ask(*given(), *COUNTED.values(), successor))
    for action in ACTIONS:
        report.line(action.name, z3.sat, lambda: ask(*given(), *COUNTED.values(), successor, *guards(action)))
    print("\nWithout a rule, a guard or a clause something is not proved any more")
    keeps_ballot = apply(renews=False)
    broken(report, "a new ballot after a change", ((c, lambda c=c: kept(keeps_ballot, c)) for c in INVARIANT))
    of_actions = [guard for action in ACTIONS for guard in action.guards(BEFORE, *action.constants())]
    for part in [*LOG, *of_actions, *COUNTED, *INVARIANT]:
        steps = [
            (f"{a.name} breaks {c}", lambda a=a, c=c: kept(a, c, part)) for c in INVARIANT if c != part for a in ACTIONS
        ]
        broken(report, part, [("CountedIsMember does not follow", lambda: miscounted(part)), *steps])


if __name__ == "__main__":
    sys.exit(run("replacement.py", prove, doubt))
