----------------------------- MODULE MultiPaxos -----------------------------
(*************************************************************************)
(* The protocol of the replica in model/, without everything that only   *)
(* makes it fast or keeps it live. Each slot of the log is an instance   *)
(* of Paxos, and one promise covers all slots.                           *)
(*                                                                       *)
(* The actions are named after the phases in "Paxos Made Simple" (L.     *)
(* Lamport, 2001). Multi-Paxos is described in "The Part-Time            *)
(* Parliament" (L. Lamport, 1998).                                       *)
(*                                                                       *)
(* The state consists of what the acceptors have stored and of all       *)
(* messages that were ever sent. This has three consequences:            *)
(*                                                                       *)
(*  - A message may be lost, late or repeated: it is then read never,    *)
(*    later or several times.                                            *)
(*  - A restart is no action. A node that restarts forgets whether it    *)
(*    was a candidate or a leader, and how many slots it knew to be      *)
(*    decided but had not saved. None of that is in the state.           *)
(*  - Phase 1a is no action. An acceptor may promise any ballot at any   *)
(*    time, so a prepare message need not be in the state.               *)
(*                                                                       *)
(* The members of the cluster may change while it serves, even all at    *)
(* once: an entry of the log names the members of later slots. So each   *)
(* slot has its own quorums.                                             *)
(*                                                                       *)
(* There are two sorts of quorum, as in Flexible Paxos: electing quorums *)
(* for phase 1, and accepting quorums for phase 2 and for reads.         *)
(*************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS Node,       \* The acceptors. Learners and clients take no part here.
          First,      \* The members of the first slots, a set of acceptors.
          Members,    \* The sets of members that a value can name. The value is the set itself.
          Plain,      \* The values that name no members. A no-op is one of them.
          Electing,   \* For each set of members, the quorums whose promises allow a proposal.
          Accepting,  \* For each set of members, the quorums whose votes choose a value.
          Window,     \* The number of slots between an entry that names members and the first slot
                      \* that they rule.
          Ballot,     \* The ballot numbers. Each belongs to one node, which may lead in it.
          Slot        \* The positions in the log, from 0.

\* The values that a slot can have.
Value == Plain \cup Members

\* Two electing quorums need not intersect, nor two accepting ones.
QuorumsIntersect(M) == \A P \in Electing[M], Q \in Accepting[M] : P \cap Q # {}

\* That no accepting quorum is empty follows from the intersection, unless M has no electing quorum.
ASSUME /\ \A M \in Members \cup {First} : /\ M \subseteq Node
                                          /\ Electing[M] \subseteq SUBSET M
                                          /\ Accepting[M] \subseteq (SUBSET M) \ {{}}
                                          /\ QuorumsIntersect(M)
       /\ Window \in Nat
       /\ Ballot \subseteq Nat \ {0}
       /\ Slot \subseteq Nat /\ \A s \in Slot : \A t \in 0..s : t \in Slot

NoVote == [bal |-> 0]
Vote   == [bal : Ballot, val : Value]

VARIABLES
  \* What each acceptor has stored (durable.rs). It is stored before any message that depends on it
  \* is sent.
  promised,   \* The highest ballot in which it promised or voted; 0 if there is none.
  accepted,   \* For each slot, its latest vote, or NoVote.
  log,        \* The decided values of the first slots. The replica may keep a snapshot instead.
  \* The contents of all messages that were sent (message.rs).
  reports,    \* Phase 1b, `Promise`: the votes that promises report, one element for each slot.
  proposals,  \* Phase 2a, `Accept`.
  votes,      \* Phase 2b, `Accepted`.
  marks,      \* `Heartbeat`: for each ballot, its leader says all slots below this are decided.
  decided     \* `Decided` and `Part`: the values that any replica takes for decided.

vars == <<promised, accepted, log, reports, proposals, votes, marks, decided>>

Report   == [node : Node, bal : Ballot, slot : Slot, vote : Vote \cup {NoVote}]
Proposal == [bal : Ballot, slot : Slot, val : Value]
Cast     == [node : Node, bal : Ballot, slot : Slot, val : Value]
Decision == [slot : Slot, val : Value]

TypeOK == /\ promised \in [Node -> Ballot \cup {0}]
          /\ accepted \in [Node -> [Slot -> Vote \cup {NoVote}]]
          /\ \A n \in Node : log[n] \in Seq(Value) /\ \A s \in 0..Len(log[n])-1 : s \in Slot
          /\ reports \subseteq Report
          /\ proposals \subseteq Proposal
          /\ votes \subseteq Cast
          /\ marks \in [Ballot -> Slot \cup {s + 1 : s \in Slot}]
          /\ decided \subseteq Decision

Init == /\ promised = [n \in Node |-> 0]
        /\ accepted = [n \in Node |-> [s \in Slot |-> NoVote]]
        /\ log = [n \in Node |-> <<>>]
        /\ reports = {}
        /\ proposals = {}
        /\ votes = {}
        /\ marks = [b \in Ballot |-> 0]
        /\ decided = {}
-----------------------------------------------------------------------------
(*************************************************************************)
(* The members of a slot follow from the log. An entry that names        *)
(* members and is decided in slot t rules from slot t + Window + 1 on,   *)
(* until the next such entry rules. The slots up to slot Window have the *)
(* members First.                                                        *)
(*                                                                       *)
(* MembersAt[s] has the members of slot s as its only element. It is     *)
(* empty as long as they are not known, because an entry that may name   *)
(* them is not decided. Then slot s has no quorum, so nobody proposes or *)
(* decides there.                                                        *)
(*************************************************************************)
MembersAt[s \in Slot] ==
  IF s <= Window
    THEN {First}
    ELSE UNION {IF d.val \in Members THEN {d.val} ELSE MembersAt[s - 1] :
                  d \in {e \in decided : e.slot = s - Window - 1}}

ElectingAt(s)  == UNION {Electing[M] : M \in MembersAt[s]}
AcceptingAt(s) == UNION {Accepting[M] : M \in MembersAt[s]}
-----------------------------------------------------------------------------
(*************************************************************************)
(* Phase 1b (on_prepare in acceptor.rs). Acceptor n promises ballot b:   *)
(* it will not promise or vote in a lower ballot. It reports its latest  *)
(* vote for each slot, beginning with the first slot that it has not     *)
(* stored as decided. It says nothing about the slots before.            *)
(*                                                                       *)
(* A candidate sends the first promise to itself (prepare in             *)
(* election.rs).                                                         *)
(*************************************************************************)
Promise(n, b) ==
  /\ b > promised[n]
  /\ promised' = [promised EXCEPT ![n] = b]
  /\ reports' = reports \cup
       {[node |-> n, bal |-> b, slot |-> s, vote |-> accepted[n][s]] : s \in {t \in Slot : t >= Len(log[n])}}
  /\ UNCHANGED <<accepted, log, proposals, votes, marks, decided>>

(*************************************************************************)
(* Phase 2a (lead_if_promised in proposer.rs, and propose in leader.rs). *)
(* The leader of ballot b may propose value v in slot s if the promises  *)
(* of an electing quorum for b all report on s. If they report votes     *)
(* there, v must be the value of the vote with the highest ballot. If    *)
(* they report none, v may be any value.                                 *)
(*                                                                       *)
(* It has to be a quorum of the members of s. So a leader needs further  *)
(* promises when it comes to a slot with other members.                  *)
(*                                                                       *)
(* The leader proposes only one value in a slot, and none in a slot that *)
(* it has marked as decided.                                             *)
(*                                                                       *)
(* A promise leaves out the slots that its acceptor has stored as        *)
(* decided. So a candidate that lacks such a slot cannot propose there.  *)
(* It fetches the decision before it leads.                              *)
(*************************************************************************)
Says(b, s) == {r \in reports : r.bal = b /\ r.slot = s}

IsHighest(b, s, v, Q) ==
  LET voted == {r \in Says(b, s) : r.node \in Q /\ r.vote # NoVote} IN
  \/ voted = {}
  \/ \E top \in Says(b, s) : /\ top.vote # NoVote
                             /\ top.vote.val = v
                             /\ \A r \in voted : r.vote.bal <= top.vote.bal

Propose(b, s, v) ==
  /\ ~ \E p \in proposals : p.bal = b /\ p.slot = s
  /\ s >= marks[b]
  /\ \E Q \in ElectingAt(s) : /\ \A n \in Q : \E r \in Says(b, s) : r.node = n
                              /\ IsHighest(b, s, v, Q)
  /\ proposals' = proposals \cup {[bal |-> b, slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, votes, marks, decided>>

(*************************************************************************)
(* Phase 2b (on_accept in acceptor.rs). An acceptor votes for a          *)
(* proposal, unless it has promised a higher ballot or has stored the    *)
(* slot as decided. It keeps only its latest vote for each slot.         *)
(*************************************************************************)
CastVote(n, b, s, v) ==
  /\ b >= promised[n]
  /\ s >= Len(log[n])
  /\ [bal |-> b, slot |-> s, val |-> v] \in proposals
  /\ promised' = [promised EXCEPT ![n] = b]
  /\ accepted' = [accepted EXCEPT ![n][s] = [bal |-> b, val |-> v]]
  /\ votes' = votes \cup {[node |-> n, bal |-> b, slot |-> s, val |-> v]}
  /\ UNCHANGED <<log, reports, proposals, marks, decided>>

(*************************************************************************)
(* A leader decides a value once an accepting quorum of the slot's       *)
(* members has voted for it in the leader's ballot (decide_chosen in     *)
(* leader.rs).                                                           *)
(*************************************************************************)
Decide(b, s, v) ==
  /\ \E Q \in AcceptingAt(s) : \A n \in Q : [node |-> n, bal |-> b, slot |-> s, val |-> v] \in votes
  /\ decided' = decided \cup {[slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, marks>>

(*************************************************************************)
(* The leader of ballot b marks one more slot as decided, and tells the  *)
(* others with its next heartbeat (send_heartbeats in leader.rs).        *)
(*                                                                       *)
(* If the leader has proposed in this slot, the decided value must be    *)
(* its own. A leader that learns of another decision stops leading       *)
(* (on_decided in learner.rs, install in snapshot.rs).                   *)
(*************************************************************************)
Mark(b, s, v) ==
  /\ s = marks[b]
  /\ [slot |-> s, val |-> v] \in decided
  /\ \A p \in proposals : p.bal = b /\ p.slot = s => p.val = v
  /\ marks' = [marks EXCEPT ![b] = s + 1]
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, decided>>

(*************************************************************************)
(* An acceptor decides its own vote for a slot if the vote is of ballot  *)
(* b and the leader of b has marked the slot as decided (on_heartbeat in *)
(* learner.rs). The heartbeat itself contains no value. The proof shows  *)
(* that the value of the vote is the decided one.                        *)
(*************************************************************************)
DecideMarked(n, b, s, v) ==
  /\ s < marks[b]
  /\ accepted[n][s] = [bal |-> b, val |-> v]
  /\ decided' = decided \cup {[slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, marks>>

(*************************************************************************)
(* An acceptor stores the decision of its next slot, and drops its vote  *)
(* there. In the replica this is learn in learner.rs, together with the  *)
(* next save. To install a snapshot (install in snapshot.rs) is to take  *)
(* this step for each slot that the snapshot covers.                     *)
(*************************************************************************)
Store(n, s, v) ==
  /\ s = Len(log[n])
  /\ [slot |-> s, val |-> v] \in decided
  /\ log' = [log EXCEPT ![n] = Append(@, v)]
  /\ accepted' = [accepted EXCEPT ![n][s] = NoVote]
  /\ UNCHANGED <<promised, reports, proposals, votes, marks, decided>>

Next == \/ \E n \in Node, b \in Ballot : Promise(n, b)
        \/ \E b \in Ballot, s \in Slot, v \in Value : \/ Propose(b, s, v)
                                                      \/ Decide(b, s, v)
                                                      \/ Mark(b, s, v)
        \/ \E n \in Node, b \in Ballot, s \in Slot, v \in Value : \/ CastVote(n, b, s, v)
                                                                  \/ DecideMarked(n, b, s, v)
        \/ \E n \in Node, s \in Slot, v \in Value : Store(n, s, v)

Spec == Init /\ [][Next]_vars
-----------------------------------------------------------------------------
(*************************************************************************)
(* A value is chosen once an accepting quorum of the slot's members has  *)
(* voted for it in one ballot, even if no node knows that yet.           *)
(*************************************************************************)
Voted(n, b, s, v) == [node |-> n, bal |-> b, slot |-> s, val |-> v] \in votes

\* The votes in slot s for what is chosen there.
Choosing(s) == LET quorums == AcceptingAt(s) IN
  {c \in votes : c.slot = s /\ \E Q \in quorums : \A n \in Q : Voted(n, c.bal, s, c.val)}

chosen == [s \in Slot |-> {c.val : c \in Choosing(s)}]

Consensus == INSTANCE Consensus
RefinesConsensus == Consensus!Spec

THEOREM Spec => RefinesConsensus
-----------------------------------------------------------------------------
(*************************************************************************)
(* The safety properties.                                                *)
(*************************************************************************)
Agreement    == \A s \in Slot : \A v, w \in chosen[s] : v = w
DecidedAgree == \A d, e \in decided : d.slot = e.slot => d.val = e.val
LogsAgree    == \A n, m \in Node : \A i \in DOMAIN log[n] \cap DOMAIN log[m] : log[n][i] = log[m][i]
MembersAgree == \A s \in Slot : \A M, L \in MembersAt[s] : M = L

(*************************************************************************)
(* Linearizable reads (leader.rs). Let s be the next slot in which the   *)
(* leader of ballot b can propose. The read waits until all slots before *)
(* s are applied. After it was requested, an accepting quorum R of the   *)
(* members of s tells the leader that it has promised no higher ballot.  *)
(* So nothing was proposed in s in a higher ballot: that takes the       *)
(* promises of an electing quorum, which intersects R.                   *)
(*                                                                       *)
(* Suppose that a value was chosen in s before. Let P be the electing    *)
(* quorum of the members of s whose promises the leader has counted.     *)
(* Then either the leader has proposed that value in s itself, or a      *)
(* member of P has reported a vote in s, or a member of P had already    *)
(* stored s as decided. In each case the leader knows of it, so s is not *)
(* its next slot.                                                        *)
(*                                                                       *)
(* So nothing was chosen in s, and no later slot was applied anywhere.   *)
(* Every write that was acknowledged before the read is in a slot before *)
(* s.                                                                    *)
(*************************************************************************)
ReadMissesNothing ==
  \A s \in Slot : \A c \in Choosing(s), b \in Ballot, P \in ElectingAt(s), R \in AcceptingAt(s) :
    /\ \A n \in P : \E r \in Says(b, s) : r.node = n
    /\ \A n \in R : promised[n] <= b
    => \/ [bal |-> b, slot |-> s, val |-> c.val] \in proposals
       \/ \E r \in Says(b, s) : r.node \in P /\ r.vote.bal >= c.bal

PromisesRise == [][\A n \in Node : promised'[n] >= promised[n]]_vars

(*************************************************************************)
(* The inductive invariant that spec/proof/ proves, clause by clause.    *)
(*                                                                       *)
(* The proof has eight more clauses. It represents numbers as sets, and  *)
(* AboveIsReached, ReachedIsAboveLower, StoredIsPrefix and               *)
(* MarksArePrefix say that the sets are numbers. Here the types say so.  *)
(* It works out the members of one slot after the other, and             *)
(* MembersAgree, MembersAreDecided, MembersAreNamed and MembersAreKept   *)
(* say that they follow from the log. Here the definition of MembersAt   *)
(* says so, and MembersAgree is a theorem.                               *)
(*************************************************************************)
ProposalIsSafe ==
  \A p \in proposals : \A Q \in AcceptingAt(p.slot), c \in Ballot, w \in Value :
    c < p.bal => \E n \in Q : promised[n] > c /\ (Voted(n, c, p.slot, w) => w = p.val)

OneProposal     == \A p, r \in proposals : p.bal = r.bal /\ p.slot = r.slot => p.val = r.val
ProposalIsRuled == \A p \in proposals : MembersAt[p.slot] # {}

VoteIsProposed == \A c \in votes : [bal |-> c.bal, slot |-> c.slot, val |-> c.val] \in proposals
VoteIsPromised == \A c \in votes : promised[c.node] >= c.bal
AcceptedIsVote == \A n \in Node, s \in Slot :
                    accepted[n][s] # NoVote => Voted(n, accepted[n][s].bal, s, accepted[n][s].val)
AcceptedIsLatest == \A c \in votes : c.slot >= Len(log[c.node]) => accepted[c.node][c.slot].bal >= c.bal
AcceptedIsOpen   == \A n \in Node, s \in Slot : s < Len(log[n]) => accepted[n][s] = NoVote

ReportIsPromised == \A r \in reports : promised[r.node] >= r.bal
ReportIsVote     == \A r \in reports : r.vote # NoVote => Voted(r.node, r.vote.bal, r.slot, r.vote.val)
ReportIsLatest   == \A r \in reports, c \in votes :
                      c.node = r.node /\ c.slot = r.slot /\ c.bal < r.bal => r.vote.bal >= c.bal

DecidedIsChosen == \A d \in decided : d.val \in chosen[d.slot]
MarkedIsDecided == \A p \in proposals : p.slot < marks[p.bal] => [slot |-> p.slot, val |-> p.val] \in decided
LogIsDecided    == \A n \in Node : \A i \in DOMAIN log[n] : [slot |-> i - 1, val |-> log[n][i]] \in decided

Inv == /\ ProposalIsSafe /\ OneProposal /\ ProposalIsRuled /\ VoteIsProposed
       /\ VoteIsPromised /\ AcceptedIsVote /\ AcceptedIsLatest /\ AcceptedIsOpen
       /\ ReportIsPromised /\ ReportIsVote /\ ReportIsLatest
       /\ DecidedIsChosen /\ MarkedIsDecided /\ LogIsDecided

THEOREM Spec => PromisesRise /\ [](Inv /\ Agreement /\ DecidedAgree /\ LogsAgree /\ MembersAgree /\ ReadMissesNothing)
=============================================================================
