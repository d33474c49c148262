------------------------------- MODULE Changes -------------------------------
(*************************************************************************)
(* Counts in how many states each clause of the invariant does not hold. *)
(*                                                                       *)
(* Reachable states keep the invariant. So these are states that differ  *)
(* from a reachable one by a single change, which no action of the       *)
(* protocol need be able to make. Two other texts have the same clauses: *)
(* the formulas that are proved, and the Rust code. Each clause must be  *)
(* broken in equally many states there (proof/changes.py,                *)
(* tests/clauses.rs). This shows that the three texts mean the same.     *)
(*************************************************************************)
EXTENDS MC, Integers

CONSTANTS Steps,  \* The number of protocol steps before the change.
          Breaks  \* For each clause, the number of changed states in which it must be broken.

VARIABLE changed

InOneSlot ==
  [ProposalIsSafe   |->   3642,   OneProposal      |->   1484,
   ProposalIsRuled  |->      0,   VoteIsProposed   |->  14260,
   VoteIsPromised   |->   7230,   AcceptedIsVote   |->  17202,
   AcceptedIsLatest |->  14898,   AcceptedIsOpen   |->   4248,
   ReportIsPromised |->  15522,   ReportIsVote     |->  29340,
   ReportIsLatest   |->   5382,   DecidedIsChosen  |->   2980,
   MarkedIsDecided  |->   1404,   LogIsDecided     |->   8016]

InTwoSlots ==
  [ProposalIsSafe   |->    832,   OneProposal      |->    330,
   ProposalIsRuled  |->      0,   VoteIsProposed   |->   9660,
   VoteIsPromised   |->   2944,   AcceptedIsVote   |->  10272,
   AcceptedIsLatest |->  10080,   AcceptedIsOpen   |->    960,
   ReportIsPromised |->  10930,   ReportIsVote     |->  30768,
   ReportIsLatest   |->   4736,   DecidedIsChosen  |->   1728,
   MarkedIsDecided  |->    612,   LogIsDecided     |->   5220]

WithMembers ==
  [ProposalIsSafe   |->    726,   OneProposal      |->    204,
   ProposalIsRuled  |->    912,   VoteIsProposed   |->   5088,
   VoteIsPromised   |->   2172,   AcceptedIsVote   |->   5508,
   AcceptedIsLatest |->   5388,   AcceptedIsOpen   |->   1560,
   ReportIsPromised |->   5512,   ReportIsVote     |->  10904,
   ReportIsLatest   |->   1268,   DecidedIsChosen  |->   1336,
   MarkedIsDecided  |->    592,   LogIsDecided     |->   6488]

Toggled(set, element) == IF element \in set THEN set \ {element} ELSE set \cup {element}

Promised == \E n \in Node, b \in Ballot \cup {0} :
  /\ promised' = [promised EXCEPT ![n] = b]
  /\ UNCHANGED <<accepted, log, reports, proposals, votes, marks, decided>>

Accepted == \E n \in Node, s \in Slot, vote \in Vote \cup {NoVote} :
  /\ accepted' = [accepted EXCEPT ![n][s] = vote]
  /\ UNCHANGED <<promised, log, reports, proposals, votes, marks, decided>>

Ends == {0} \cup {s + 1 : s \in Slot}

Logged == \E n \in Node, entries \in UNION {[1..end -> Value] : end \in Ends} :
  /\ log' = [log EXCEPT ![n] = entries]
  /\ UNCHANGED <<promised, accepted, reports, proposals, votes, marks, decided>>

Reported == \E n \in Node, b \in Ballot, s \in Slot :
  LET others == {r \in reports : <<r.node, r.bal, r.slot>> # <<n, b, s>>} IN
  /\ \/ reports' = others
     \/ \E vote \in Vote \cup {NoVote} : reports' = others \cup {[node |-> n, bal |-> b, slot |-> s, vote |-> vote]}
  /\ UNCHANGED <<promised, accepted, log, proposals, votes, marks, decided>>

Proposed == \E proposal \in Proposal :
  /\ proposals' = Toggled(proposals, proposal)
  /\ UNCHANGED <<promised, accepted, log, reports, votes, marks, decided>>

SomeVote == \E vote \in Cast :
  /\ votes' = Toggled(votes, vote)
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, marks, decided>>

Marked == \E b \in Ballot, end \in Ends :
  /\ marks' = [marks EXCEPT ![b] = end]
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, decided>>

Decided == \E decision \in Decision :
  /\ decided' = Toggled(decided, decision)
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, marks>>

Change == Promised \/ Accepted \/ Logged \/ Reported \/ Proposed \/ SomeVote \/ Marked \/ Decided

InitChanges == Init /\ changed = FALSE
NextChanges == /\ ~ changed
               /\ \/ (TLCGet("level") <= Steps /\ Next /\ changed' = FALSE)
                  \/ (Change /\ changed' = TRUE)
SpecChanges == InitChanges /\ [][NextChanges]_<<vars, changed>>

\* For each clause, register 1 holds how many more states are expected to break it. The count is
\* exact because TLC runs with one thread and evaluates the invariant once in each state.
ASSUME TLCSet(1, Breaks)
ASSUME \A clause \in DOMAIN Breaks : Breaks[clause] = 0 => PrintT(<<"as many", clause>>)

\* Counts one more state that breaks the clause. Prints a line when the count reaches the expected
\* number, and is false when it exceeds that number.
Counted(clause) == LET left == TLCGet(1)[clause] - 1 IN
  /\ TLCSet(1, [TLCGet(1) EXCEPT ![clause] = left])
  /\ left = 0 => PrintT(<<"as many", clause>>)
  /\ left >= 0

\* The invariant that TLC checks: no clause is broken in more states than expected.
NoMore == changed => \A clause \in DOMAIN Holds : Holds[clause] \/ Counted(clause)
===============================================================================
