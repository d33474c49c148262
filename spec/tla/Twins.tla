-------------------------------- MODULE Twins --------------------------------
(*************************************************************************)
(* Broken twins of the protocol. Each has one more action, which breaks  *)
(* one rule, or lacks an assumption. TLC must refute each twin by the    *)
(* invariant that its file in scopes/ names. This shows that TLC would   *)
(* notice such a mistake in the protocol.                                *)
(*************************************************************************)
EXTENDS MC

\* An acceptor votes in a ballot below its promise.
VoteDespitePromise(n, b, s, v) ==
  /\ s >= Len(log[n])
  /\ [bal |-> b, slot |-> s, val |-> v] \in proposals
  /\ accepted' = [accepted EXCEPT ![n][s] = [bal |-> b, val |-> v]]
  /\ votes' = votes \cup {[node |-> n, bal |-> b, slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, log, reports, proposals, marks, decided>>

SpecVoteDespitePromise ==
  Init /\ [][Next \/ \E n \in Node, b \in Ballot, s \in Slot, v \in Value : VoteDespitePromise(n, b, s, v)]_vars

\* A leader ignores the votes that its quorum reports, and proposes any value.
ProposeUnheeding(b, s, v) ==
  /\ ~ \E p \in proposals : p.bal = b /\ p.slot = s
  /\ s >= marks[b]
  /\ \E Q \in ElectingAt(s) : \A n \in Q : \E r \in Says(b, s) : r.node = n
  /\ proposals' = proposals \cup {[bal |-> b, slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, votes, marks, decided>>

SpecProposeUnheeding ==
  Init /\ [][Next \/ \E b \in Ballot, s \in Slot, v \in Value : ProposeUnheeding(b, s, v)]_vars

\* A candidate treats a promise that omits the slot as reporting no vote there. In fact the slot is
\* omitted because it is decided.
ProposeBehind(b, s, v) ==
  /\ ~ \E p \in proposals : p.bal = b /\ p.slot = s
  /\ s >= marks[b]
  /\ \E Q \in ElectingAt(s) : /\ \A n \in Q : promised[n] = b
                              /\ IsHighest(b, s, v, Q)
  /\ proposals' = proposals \cup {[bal |-> b, slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, votes, marks, decided>>

SpecProposeBehind ==
  Init /\ [][Next \/ \E b \in Ballot, s \in Slot, v \in Value : ProposeBehind(b, s, v)]_vars

\* An acceptor decides its own vote in a slot that its leader has marked, even if the vote is from
\* another ballot.
DecideMarkedAnyhow(n, b, s, v) ==
  /\ s < marks[b]
  /\ accepted[n][s] # NoVote
  /\ accepted[n][s].val = v
  /\ decided' = decided \cup {[slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, marks>>

SpecDecideMarkedAnyhow ==
  Init /\ [][Next \/ \E n \in Node, b \in Ballot, s \in Slot, v \in Value : DecideMarkedAnyhow(n, b, s, v)]_vars

\* A leader learns that another value than its own was decided, and goes on leading.
MarkOverruled(b, s, v) ==
  /\ s = marks[b]
  /\ [slot |-> s, val |-> v] \in decided
  /\ marks' = [marks EXCEPT ![b] = s + 1]
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, decided>>

SpecMarkOverruled ==
  Init /\ [][Next \/ \E b \in Ballot, s \in Slot, v \in Value : MarkOverruled(b, s, v)]_vars

\* A leader proposes as the protocol says, except that it asks the first members of the cluster.
ProposeByFirst(b, s, v) ==
  /\ ~ \E p \in proposals : p.bal = b /\ p.slot = s
  /\ s >= marks[b]
  /\ \E Q \in Electing[First] : /\ \A n \in Q : \E r \in Says(b, s) : r.node = n
                                /\ IsHighest(b, s, v, Q)
  /\ proposals' = proposals \cup {[bal |-> b, slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, votes, marks, decided>>

\* A leader proposes in a slot before its members are known.
SpecProposeEarly ==
  Init /\ [][Next \/ \E b \in Ballot, s \in Slot, v \in Value : MembersAt[s] = {} /\ ProposeByFirst(b, s, v)]_vars

\* A leader counts promises of the old members for a slot that has other ones.
SpecProposeByOldMembers ==
  Init /\ [][Next \/ \E b \in Ballot, s \in Slot, v \in Value : MembersAt[s] # {} /\ ProposeByFirst(b, s, v)]_vars

\* A leader counts votes of the old members in a slot that has other ones.
DecideByFirst(b, s, v) ==
  /\ MembersAt[s] # {}
  /\ \E Q \in Accepting[First] : \A n \in Q : Voted(n, b, s, v)
  /\ decided' = decided \cup {[slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, marks>>

SpecDecideByOldMembers ==
  Init /\ [][Next \/ \E b \in Ballot, s \in Slot, v \in Value : DecideByFirst(b, s, v)]_vars

\* Replaces QuorumsIntersect, so that TLC runs the protocol with quorums that do not intersect.
AnyQuorums(M) == TRUE
==============================================================================
