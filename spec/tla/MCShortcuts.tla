----------------------------- MODULE MCShortcuts ----------------------------
(*************************************************************************)
(* The definitions that bound Shortcuts for TLC, and its broken twins.   *)
(* The file of a twin in scopes/ replaces one condition with a wrong     *)
(* one.                                                                  *)
(*************************************************************************)
EXTENDS Shortcuts, MC

\* Nodes 1 and 2 own the ballots in turn.
InTurn == [b \in Ballot |-> 2 - (b % 2)]

\* A candidate is the first to promise its ballot.
OwnerPromisesFirst == \A r \in reports : \E own \in reports : own.bal = r.bal /\ own.node = Owner[r.bal]

\* Nodes 1 and 2 take no part in each other's ballots.
OwnersApart == \A n \in {1, 2} : promised[n] # 0 => Owner[promised[n]] = n

\* An answer depends on one request only. A leader sends itself none.
OneRequest == Cardinality(vouched) <= 1 /\ \A request \in vouched : request.from # request.to

\* A read that begins before the first decision has nothing to miss.
SomethingIsDue == begun => due # {}

\* Phases 1 and 2, and leaders and followers decide. No read begins.
SpecWrites == Init /\ InitRead /\ [][(NextCounted \/ NextFollower) /\ UNCHANGED read]_<<vars, read>>

\* Phases 1 and 2, leaders decide, and a read.
SpecReads == Init /\ InitRead /\ [][(NextCounted /\ UNCHANGED read) \/ (NextRead /\ UNCHANGED vars)]_<<vars, read>>
-----------------------------------------------------------------------------
\* The wrong conditions.
LeaderProposed(b, s)        == \E p \in proposals : p.bal = b /\ p.slot = s
VoteOfAnyBallot(n, b, s, v) == accepted[n][s] # NoVote /\ accepted[n][s].val = v
AreMembers(n, m, s)         == n # m /\ \E M \in MembersAt[s] : {n, m} \subseteq M
WereQuorum(n, m, s)         == MembersAt[s] # {} /\ \E Q \in Accepting[First] : Q \subseteq {n, m}
AreElecting(n, m, s)        == \E Q \in ElectingAt(s) : Q \subseteq {n, m}
AnyTime                     == TRUE
AnyPromise(n, c)            == TRUE
AnyNode(c)                  == Node
IsMark(b, s)                == NoneReported(b, s) /\ s = marks[b]
=============================================================================
