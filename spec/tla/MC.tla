---------------------------------- MODULE MC ----------------------------------
(*************************************************************************)
(* The definitions that the files in scopes/ use to bound the protocol   *)
(* for TLC.                                                              *)
(*************************************************************************)
EXTENDS MultiPaxos, FiniteSets, TLC

\* The smallest majorities of each set of members. A larger quorum would allow no further step.
\* TLCEval makes TLC count them only once.
Majorities == TLCEval([M \in Members \cup {First} |-> {Q \in SUBSET M : Cardinality(Q) = Cardinality(M) \div 2 + 1}])

\* Four members in a grid of two by two. Each row intersects each column, but not the other row.
Rows    == [M \in {First} |-> {{1, 2}, {3, 4}}]
Columns == [M \in {First} |-> {{1, 3}, {2, 4}}]

\* The names of plain values do not matter, nor do those of nodes that belong to the same sets of
\* members. So TLC visits only one of several states that differ in such names alone.
Alike == {p \in Permutations(Node) : \A M \in Members \cup {First} : {p[n] : n \in M} = M} \cup Permutations(Plain)

\* Only the members of a slot vote in it. The votes of others count for nothing.
OnlyMembersVote == \A c \in votes : \E M \in MembersAt[c.slot] : c.node \in M

\* Phases 1 and 2 alone. The votes determine which values are chosen.
NextVotes == \/ \E n \in Node, b \in Ballot : Promise(n, b)
             \/ \E b \in Ballot, s \in Slot, v \in Value : Propose(b, s, v)
             \/ \E n \in Node, b \in Ballot, s \in Slot, v \in Value : CastVote(n, b, s, v)

SpecVotes == Init /\ [][NextVotes]_vars

\* Phases 1 and 2, and leaders that count votes. What they decide can name the members of later
\* slots.
NextCounted == NextVotes \/ \E b \in Ballot, s \in Slot, v \in Value : Decide(b, s, v)

SpecCounted == Init /\ [][NextCounted]_vars

\* A later beginning: in ballot 1 all members have voted for a change in slot 0, and it is decided.
InitChanged == \E M \in Members :
  /\ promised = [n \in Node |-> IF n \in First THEN 1 ELSE 0]
  /\ accepted = [n \in Node |-> [s \in Slot |-> IF n \in First /\ s = 0 THEN [bal |-> 1, val |-> M] ELSE NoVote]]
  /\ log = [n \in Node |-> <<>>]
  /\ reports = {[node |-> n, bal |-> 1, slot |-> s, vote |-> NoVote] : n \in First, s \in Slot}
  /\ proposals = {[bal |-> 1, slot |-> 0, val |-> M]}
  /\ votes = {[node |-> n, bal |-> 1, slot |-> 0, val |-> M] : n \in First}
  /\ marks = [b \in Ballot |-> 0]
  /\ decided = {[slot |-> 0, val |-> M]}

SpecChanged == InitChanged /\ [][NextCounted]_vars

\* Nobody proposes in slot 0 again.
ChangedOnce == \A p \in proposals : p.slot = 0 => p.bal = 1

\* Phases 1 and 2 and all ways to decide, but no node stores a decision.
NextDecisions == \/ NextVotes
                 \/ \E b \in Ballot, s \in Slot, v \in Value : Decide(b, s, v) \/ Mark(b, s, v)
                 \/ \E n \in Node, b \in Ballot, s \in Slot, v \in Value : DecideMarked(n, b, s, v)

SpecDecisions == Init /\ [][NextDecisions]_vars

\* The same as RefinesConsensus, but TLC computes `chosen` far less often. Most steps change neither
\* of the two variables that it follows from, and most of the others choose nothing.
StepsRefine == Consensus!Init /\ [][UNCHANGED chosen \/ Consensus!Next]_<<votes, decided>>

\* Whether each clause of the invariant holds, by its name.
Holds == [ProposalIsSafe   |-> ProposalIsSafe,   OneProposal      |-> OneProposal,
          ProposalIsRuled  |-> ProposalIsRuled,  VoteIsProposed   |-> VoteIsProposed,
          VoteIsPromised   |-> VoteIsPromised,   AcceptedIsVote   |-> AcceptedIsVote,
          AcceptedIsLatest |-> AcceptedIsLatest, AcceptedIsOpen   |-> AcceptedIsOpen,
          ReportIsPromised |-> ReportIsPromised, ReportIsVote     |-> ReportIsVote,
          ReportIsLatest   |-> ReportIsLatest,   DecidedIsChosen  |-> DecidedIsChosen,
          MarkedIsDecided  |-> MarkedIsDecided,  LogIsDecided     |-> LogIsDecided]
===============================================================================
