"""The abstract protocol of spec/tla/MultiPaxos.tla as relations over any number of nodes, ballots,
slots and values.

It is written so that Z3 decides every question about it (O. Padon, G. Losa, M. Sagiv, S. Shoham,
"Paxos Made EPR", OOPSLA 2017). There are no functions and no numbers. Where a formula says that for
every x some y exists, the sort of y comes after that of x in this order:

    slot  ->  value  ->  ballot  ->  members, quorum  ->  node

A number is written as the set of the numbers below it. So `promised[n]` becomes two relations: the
ballots below it, and the ballots up to it. A vote comes with the ballots up to its own. The slots
that a node stores as decided, and those that a leader marked, are relations, too; it is proved that
they have no gaps.

The members of a slot follow from the log. To read them off in a single formula, one would have to
say that for a slot there is an earlier one, which the order of the sorts forbids. So they are
worked out one slot after the other, by two actions, and a relation keeps the result. These actions
may happen late, or never: the other actions wait for them.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import z3

Node, Quorum, Members, Ballot, Slot, Value = SORTS = [
    z3.DeclareSort(name) for name in ("Node", "Quorum", "Members", "Ballot", "Slot", "Value")
]


def relation(name: str, *sorts: Any) -> Any:
    """A relation over these sorts that nothing is known of."""
    return z3.Function(name, *sorts, z3.BoolSort())


# What never changes.
member = relation("member", Node, Quorum)
lower = relation("lower", Ballot, Ballot)
before = relation("before", Slot, Slot)
electing = relation("electing", Quorum, Members)  # [Electing] its promises allow a proposal
accepting = relation("accepting", Quorum, Members)  # [Accepting] its votes choose a value
first = z3.Const("first", Members)  # [First]
names = relation("names", Value, Members)  # the value names these members
plain = relation("plain", Value)  # [Plain] the value names no members
early = relation("early", Slot)  # s <= Window: no entry names the members of the slot
window_before = relation("window_before", Slot, Slot)  # t + Window + 1 = s
right_before = relation("right_before", Slot, Slot)  # t + 1 = s

# The state. The names in brackets are those of MultiPaxos.tla.
STATE = {
    "reached": (Node, Ballot),  # [promised] promised[n] >= b
    "above": (Node, Ballot),  # [promised] promised[n] > b
    # [accepted] the latest vote for a slot that is not stored as decided
    "accepted": (Node, Slot, Ballot, Value),
    "accepted_to": (Node, Slot, Ballot),  # [accepted] that vote is in b or above
    "stored": (Node, Slot),  # [log] the slot is stored as decided, and the vote there dropped
    "log": (Node, Slot, Value),  # [log] what was decided there
    "speaks": (Node, Ballot, Slot),  # [reports] the promise of b by n speaks of s,
    "report": (Node, Ballot, Slot, Ballot, Value),  # [reports] and reports this vote there,
    "report_to": (Node, Ballot, Slot, Ballot),  # [reports] which is in this ballot or above
    "proposal": (Ballot, Slot, Value),  # [proposals]
    "vote": (Node, Ballot, Slot, Value),  # [votes]
    "mark": (Ballot, Slot),  # [marks] marks[b] > s
    "decided": (Slot, Value),  # [decided]
    "rules": (Members, Slot),  # [MembersAt] these are known to be the members of the slot
}

# The sorts of variables, by their first letters.
SORT_OF = {
    **dict.fromkeys("lnm", Node),
    **dict.fromkeys("pqr", Quorum),
    **dict.fromkeys("bcd", Ballot),
    **dict.fromkeys("stu", Slot),
    **dict.fromkeys("vw", Value),
    **dict.fromkeys("xy", Members),
}


def variables(names: str) -> list[Any]:
    return [z3.Const(name, SORT_OF[name[0]]) for name in names.split()]


def every(names: str, body: Callable[..., Any]) -> Any:
    """For all values of the variables named."""
    bound = variables(names)
    return z3.ForAll(bound, body(*bound))


def some(names: str, body: Callable[..., Any]) -> Any:
    """For some values of the variables named."""
    bound = variables(names)
    return z3.Exists(bound, body(*bound))


def no(names: str, body: Callable[..., Any]) -> Any:
    """For no values of the variables named."""
    return every(names, lambda *bound: z3.Not(body(*bound)))


def implies(*formulas: Any) -> Any:
    """The last formula follows from all others together."""
    return z3.Implies(z3.And(*formulas[:-1]), formulas[-1])


def total_order(less: Any, x: Any, y: Any, z: Any) -> list[Any]:
    """`less` is a strict total order; x, y and z are variables of its sort."""
    a, b, c = x, y, z
    return [
        z3.ForAll([a], z3.Not(less(a, a))),
        z3.ForAll([a, b, c], implies(less(a, b), less(b, c), less(a, c))),
        z3.ForAll([a, b], z3.Or(less(a, b), a == b, less(b, a))),
    ]


def intersect(q: Any, r: Any) -> Any:
    """The two quorums have a common node."""
    return some("n", lambda n: z3.And(member(n, q), member(n, r)))


# All that is assumed of quorums. Two electing quorums need not intersect, nor two accepting ones.
QUORUM_AXIOMS = {
    "electing and accepting quorums intersect": every(
        "x p q", lambda x, p, q: implies(electing(p, x), accepting(q, x), intersect(p, q))
    ),
    # This follows from the intersection, unless the members have no electing quorum.
    "no accepting quorum is empty": every(
        "x q", lambda x, q: implies(accepting(q, x), some("n", lambda n: member(n, q)))
    ),
}

AXIOMS = [
    every("v x y", lambda v, x, y: implies(names(v, x), names(v, y), x == y)),
    every("v x", lambda v, x: implies(plain(v), z3.Not(names(v, x)))),
    *total_order(lower, *z3.Consts("b c d", Ballot)),
    *total_order(before, *z3.Consts("s t u", Slot)),
    every("s t", lambda s, t: implies(right_before(t, s), before(t, s))),
    every("s t u", lambda s, t, u: implies(right_before(t, s), before(t, u), z3.Not(before(u, s)))),
    every("s t", lambda s, t: implies(window_before(t, s), z3.And(before(t, s), z3.Not(early(s))))),
    every("s t u", lambda s, t, u: implies(window_before(t, s), window_before(u, s), t == u)),
]


class State:
    """Each relation of the state as a function from terms to a formula."""

    def __init__(self, relations: Mapping[str, Any]) -> None:
        self.__dict__.update(relations)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name)


BEFORE = State({name: relation(name, *sorts) for name, sorts in STATE.items()})
INITIALLY = State(
    {
        **{name: lambda *terms: z3.BoolVal(False) for name in STATE},
        "rules": lambda x, s: z3.And(x == first, early(s)),
    }
)


@dataclass
class Action:
    """An action may happen if all guards hold. A relation without an effect stays as it is."""

    name: str
    parameters: str
    guards: Callable[..., dict[str, Any]]  # from the state and the parameters: name -> formula
    # from the state and the parameters: name of a relation -> a function like those of State
    effects: Callable[..., dict[str, Any]]

    def constants(self) -> list[Any]:
        """The parameters, under names that no quantifier binds."""
        return [z3.Const(f"the {name}", SORT_OF[name]) for name in self.parameters.split()]

    def after(self, state: State) -> State:
        return State({**state.__dict__, **self.effects(state, *self.constants())})


def added(relation: Any, *terms: Any) -> Callable[..., Any]:
    """The relation with one more tuple."""
    return lambda *other: z3.Or(relation(*other), z3.And(*(x == y for x, y in zip(other, terms, strict=True))))


def at_most(x: Any, y: Any) -> Any:
    return z3.Not(lower(y, x))


ACTIONS = [
    # Phase 1b. The promise speaks of every slot that is not stored as decided.
    Action(
        "Promise",
        "n b",
        lambda old, n, b: {"above what is promised": z3.Not(old.reached(n, b))},
        lambda old, n, b: {
            "reached": lambda m, c: z3.If(m == n, at_most(c, b), old.reached(m, c)),
            "above": lambda m, c: z3.If(m == n, lower(c, b), old.above(m, c)),
            "speaks": lambda m, c, s: z3.Or(old.speaks(m, c, s), z3.And(m == n, c == b, z3.Not(old.stored(n, s)))),
            "report": lambda m, c, s, d, v: z3.Or(
                old.report(m, c, s, d, v), z3.And(m == n, c == b, z3.Not(old.stored(n, s)), old.accepted(n, s, d, v))
            ),
            "report_to": lambda m, c, s, d: z3.Or(
                old.report_to(m, c, s, d), z3.And(m == n, c == b, z3.Not(old.stored(n, s)), old.accepted_to(n, s, d))
            ),
        },
    ),
    # Phase 2a, where an electing quorum reports no vote.
    Action(
        "ProposeAny",
        "b s v q x",
        lambda old, b, s, v, q, x: {
            "the members are known": old.rules(x, s),
            "an electing quorum of them": electing(q, x),
            "once in a ballot": no("w", lambda w: old.proposal(b, s, w)),
            "not marked": z3.Not(old.mark(b, s)),
            "it speaks of the slot": every("n", lambda n: implies(member(n, q), old.speaks(n, b, s))),
            "no vote is reported": no("n c", lambda n, c: z3.And(member(n, q), old.report_to(n, b, s, c))),
        },
        lambda old, b, s, v, q, x: {"proposal": added(old.proposal, b, s, v)},
    ),
    # Phase 2a, where node m reports a vote in ballot c, and no node of an electing quorum reports
    # a higher one.
    Action(
        "ProposeHighest",
        "b s v q x m c",
        lambda old, b, s, v, q, x, m, c: {
            "the members are known": old.rules(x, s),
            "an electing quorum of them": electing(q, x),
            "once in a ballot": no("w", lambda w: old.proposal(b, s, w)),
            "not marked": z3.Not(old.mark(b, s)),
            "it speaks of the slot": every("n", lambda n: implies(member(n, q), old.speaks(n, b, s))),
            "the vote is reported": old.report(m, b, s, c, v),
            "no higher one is": every(
                "n d", lambda n, d: implies(member(n, q), old.report_to(n, b, s, d), at_most(d, c))
            ),
        },
        lambda old, b, s, v, q, x, m, c: {"proposal": added(old.proposal, b, s, v)},
    ),
    # Phase 2b.
    Action(
        "CastVote",
        "n b s v",
        lambda old, n, b, s, v: {
            "nothing higher is promised": z3.Not(old.above(n, b)),
            "not stored as decided": z3.Not(old.stored(n, s)),
            "it is proposed": old.proposal(b, s, v),
        },
        lambda old, n, b, s, v: {
            "reached": lambda m, c: z3.If(m == n, at_most(c, b), old.reached(m, c)),
            "above": lambda m, c: z3.If(m == n, lower(c, b), old.above(m, c)),
            "accepted": lambda m, t, c, w: z3.If(
                z3.And(m == n, t == s), z3.And(c == b, w == v), old.accepted(m, t, c, w)
            ),
            "accepted_to": lambda m, t, c: z3.If(z3.And(m == n, t == s), at_most(c, b), old.accepted_to(m, t, c)),
            "vote": added(old.vote, n, b, s, v),
        },
    ),
    # A leader counts votes.
    Action(
        "Decide",
        "b s v q x",
        lambda old, b, s, v, q, x: {
            "the members are known": old.rules(x, s),
            "an accepting quorum of them": accepting(q, x),
            "it voted": every("n", lambda n: implies(member(n, q), old.vote(n, b, s, v))),
        },
        lambda old, b, s, v, q, x: {"decided": added(old.decided, s, v)},
    ),
    # A leader's heartbeat.
    Action(
        "Mark",
        "b s v",
        lambda old, b, s, v: {
            "it is decided": old.decided(s, v),
            "nothing else was proposed": every("w", lambda w: implies(old.proposal(b, s, w), w == v)),
            "in order": every("t", lambda t: implies(before(t, s), old.mark(b, t))),
        },
        lambda old, b, s, v: {"mark": added(old.mark, b, s)},
    ),
    # An acceptor hears the heartbeat.
    Action(
        "DecideMarked",
        "n b s v",
        lambda old, n, b, s, v: {
            "it is marked": old.mark(b, s),
            "voted for in that ballot": old.accepted(n, s, b, v),
        },
        lambda old, n, b, s, v: {"decided": added(old.decided, s, v)},
    ),
    # An acceptor stores what is decided, and drops its vote.
    Action(
        "Store",
        "n s v",
        lambda old, n, s, v: {
            "it is decided": old.decided(s, v),
            "in order": every("t", lambda t: implies(before(t, s), old.stored(n, t))),
        },
        lambda old, n, s, v: {
            "stored": added(old.stored, n, s),
            "log": added(old.log, n, s, v),
            "accepted": lambda m, t, c, w: z3.And(z3.Not(z3.And(m == n, t == s)), old.accepted(m, t, c, w)),
            "accepted_to": lambda m, t, c: z3.And(z3.Not(z3.And(m == n, t == s)), old.accepted_to(m, t, c)),
        },
    ),
    # The members of a slot become known: the entry a window before names them.
    Action(
        "NameMembers",
        "s t v x",
        lambda old, s, t, v, x: {
            "a window before": window_before(t, s),
            "it is decided": old.decided(t, v),
            "it names them": names(v, x),
        },
        lambda old, s, t, v, x: {"rules": added(old.rules, x, s)},
    ),
    # That entry names nobody, so the slot has the members of the slot before it.
    Action(
        "KeepMembers",
        "s t u v x",
        lambda old, s, t, u, v, x: {
            "a window before": window_before(t, s),
            "it is decided": old.decided(t, v),
            "it names nobody": plain(v),
            "the slot before": right_before(u, s),
            "its members are known": old.rules(x, u),
        },
        lambda old, s, t, u, v, x: {"rules": added(old.rules, x, s)},
    ),
]


def chosen(at: State, x: Any, q: Any, b: Any, s: Any, v: Any) -> Any:
    """In ballot b, the accepting quorum q of the members x of slot s has voted for value v."""
    return z3.And(at.rules(x, s), accepting(q, x), every("n", lambda n: implies(member(n, q), at.vote(n, b, s, v))))


# The inductive invariant, clause by clause. `Inv` of MultiPaxos.tla has the same clauses and names.
INVARIANT: dict[str, Callable[[State], Any]] = {
    # The heart of Paxos: while a value is proposed, no accepting quorum of the slot's members has
    # voted for another one in a lower ballot, and none ever will. The case v = w says that each of
    # these quorums has a node that has left the lower ballot. Reads rely on that, and it follows
    # from the other cases only if there is a second value.
    "ProposalIsSafe": lambda at: every(
        "q x b c s v w",
        lambda q, x, b, c, s, v, w: implies(
            at.proposal(b, s, v),
            at.rules(x, s),
            accepting(q, x),
            lower(c, b),
            some("n", lambda n: z3.And(member(n, q), at.above(n, c), implies(at.vote(n, c, s, w), v == w))),
        ),
    ),
    "OneProposal": lambda at: every(
        "b s v w", lambda b, s, v, w: implies(at.proposal(b, s, v), at.proposal(b, s, w), v == w)
    ),
    "ProposalIsRuled": lambda at: every(
        "b s v", lambda b, s, v: implies(at.proposal(b, s, v), some("x", lambda x: at.rules(x, s)))
    ),
    "VoteIsProposed": lambda at: every(
        "n b s v", lambda n, b, s, v: implies(at.vote(n, b, s, v), at.proposal(b, s, v))
    ),
    # The acceptor.
    "AboveIsReached": lambda at: every("n b", lambda n, b: implies(at.above(n, b), at.reached(n, b))),
    "ReachedIsAboveLower": lambda at: every(
        "n b c", lambda n, b, c: implies(at.reached(n, c), lower(b, c), at.above(n, b))
    ),
    "VoteIsPromised": lambda at: every("n b s v", lambda n, b, s, v: implies(at.vote(n, b, s, v), at.reached(n, b))),
    "AcceptedIsVote": lambda at: every(
        "n b s v", lambda n, b, s, v: implies(at.accepted(n, s, b, v), at.vote(n, b, s, v))
    ),
    "AcceptedIsLatest": lambda at: every(
        "n b s v", lambda n, b, s, v: implies(at.vote(n, b, s, v), z3.Not(at.stored(n, s)), at.accepted_to(n, s, b))
    ),
    # Its promises.
    "ReportIsPromised": lambda at: every("n b s", lambda n, b, s: implies(at.speaks(n, b, s), at.reached(n, b))),
    "ReportIsVote": lambda at: every(
        "n b s c v", lambda n, b, s, c, v: implies(at.report(n, b, s, c, v), at.vote(n, c, s, v))
    ),
    "ReportIsLatest": lambda at: every(
        "n b s c v",
        lambda n, b, s, c, v: implies(at.speaks(n, b, s), at.vote(n, c, s, v), lower(c, b), at.report_to(n, b, s, c)),
    ),
    # Decisions.
    "DecidedIsChosen": lambda at: every(
        "s v",
        lambda s, v: implies(
            at.decided(s, v),
            some("x q b", lambda x, q, b: chosen(at, x, q, b, s, v)),
        ),
    ),
    "MarkedIsDecided": lambda at: every(
        "b s v", lambda b, s, v: implies(at.mark(b, s), at.proposal(b, s, v), at.decided(s, v))
    ),
    "LogIsDecided": lambda at: every("n s v", lambda n, s, v: implies(at.log(n, s, v), at.decided(s, v))),
    # The decided slots form a prefix, so one number identifies them in the store and in messages.
    # No vote is kept for a slot that is stored as decided.
    "StoredIsPrefix": lambda at: every(
        "n s t", lambda n, s, t: implies(at.stored(n, s), before(t, s), at.stored(n, t))
    ),
    "MarksArePrefix": lambda at: every("b s t", lambda b, s, t: implies(at.mark(b, s), before(t, s), at.mark(b, t))),
    "AcceptedIsOpen": lambda at: every(
        "n s b v", lambda n, s, b, v: implies(at.accepted(n, s, b, v), z3.Not(at.stored(n, s)))
    ),
    # The members of a slot, whoever works them out and when.
    "MembersAgree": lambda at: every("x y s", lambda x, y, s: implies(at.rules(x, s), at.rules(y, s), x == y)),
    "MembersAreDecided": lambda at: every(
        "s t",
        lambda s, t: implies(
            some("x", lambda x: at.rules(x, s)), window_before(t, s), some("v", lambda v: at.decided(t, v))
        ),
    ),
    "MembersAreNamed": lambda at: every(
        "s t v x y",
        lambda s, t, v, x, y: implies(at.rules(x, s), window_before(t, s), at.decided(t, v), names(v, y), x == y),
    ),
    "MembersAreKept": lambda at: every(
        "s t u v x",
        lambda s, t, u, v, x: implies(
            at.rules(x, s), window_before(t, s), at.decided(t, v), plain(v), right_before(u, s), at.rules(x, u)
        ),
    ),
}

# The theorems that follow from the invariant.
CLAIMS: dict[str, Callable[[State], Any]] = {
    "Agreement": lambda at: every(
        "x y q r b c s v w",
        lambda x, y, q, r, b, c, s, v, w: implies(chosen(at, x, q, b, s, v), chosen(at, y, r, c, s, w), v == w),
    ),
    "DecidedAgree": lambda at: every("s v w", lambda s, v, w: implies(at.decided(s, v), at.decided(s, w), v == w)),
    "LogsAgree": lambda at: every("n m s v w", lambda n, m, s, v, w: implies(at.log(n, s, v), at.log(m, s, w), v == w)),
    **{
        name: INVARIANT[name]
        for name in (
            "DecidedIsChosen",
            "LogIsDecided",
            "StoredIsPrefix",
            "MarksArePrefix",
            "AcceptedIsOpen",
            "MembersAgree",
        )
    },
}


def promises_rise(old: State, new: State) -> Any:
    """No promise is lower in the new state than in the old one."""
    return every("n b", lambda n, b: implies(old.above(n, b), new.above(n, b)))


# Why a read misses nothing (leader.rs). The read waits for the slots before s, where s is the next
# slot in which the leader of ballot b can propose. After the read arrived, every node of an
# accepting quorum r of the members of s told the leader that it has promised nothing higher.
# Promises only rise, so this held before, too. Suppose that by then a value was chosen in s, by an
# accepting quorum q in ballot c. An electing quorum had promised c, and it intersects r, so c <= b.
# Then a vote for the value was reported in phase 1, where the leader heard an electing quorum p of
# the same members, or the leader proposed the value itself. In both cases s is not its next slot.
#
# So nothing was chosen in s before the read arrived. No later slot was applied then, since a
# replica applies the slots in order. Hence every write that was acknowledged is in a slot before s.

READ: dict[str, Callable[..., Any]] = {
    "chosen": lambda at, x, p, q, r, b, c, s, v: chosen(at, x, q, c, s, v),
    "confirmed": lambda at, x, p, q, r, b, c, s, v: every("n", lambda n: implies(member(n, r), z3.Not(at.above(n, b)))),
    "by an accepting quorum of the slot's members": lambda at, x, p, q, r, b, c, s, v: accepting(r, x),
    "phase 1 speaks of it": lambda at, x, p, q, r, b, c, s, v: every(
        "n", lambda n: implies(member(n, p), at.speaks(n, b, s))
    ),
    "phase 1 heard an electing quorum of them": lambda at, x, p, q, r, b, c, s, v: electing(p, x),
}


def read_misses_nothing(without: str | None = None) -> Callable[[State], Any]:
    """The theorem on reads, as a function of the state; `without` names a premise to leave out."""
    premises = [premise for name, premise in READ.items() if name != without]
    return lambda at: every(
        "x p q r b c s v",
        lambda x, p, q, r, b, c, s, v: implies(
            *(premise(at, x, p, q, r, b, c, s, v) for premise in premises),
            z3.Or(at.proposal(b, s, v), some("n", lambda n: z3.And(member(n, p), at.report_to(n, b, s, c)))),
        ),
    )


CLAIMS["ReadMissesNothing"] = read_misses_nothing()
