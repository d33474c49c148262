------------------------------ MODULE Shortcuts -----------------------------
(*************************************************************************)
(* Where a follower and its leader are an accepting quorum, the follower *)
(* decides and reads in one round trip (shortcuts.rs). Neither shortcut  *)
(* adds a state to MultiPaxos.                                           *)
(*                                                                       *)
(* The variables of this module follow one read, which may begin at any  *)
(* time. No action of the protocol depends on them, so what holds for    *)
(* this read holds for every read.                                       *)
(*************************************************************************)
EXTENDS MultiPaxos

CONSTANT Owner  \* For each ballot, the node that may lead in it.

ASSUME Owner \in [Ballot -> Node]

VARIABLES
  begun,   \* Whether the read has begun.
  due,     \* The slots that any replica had decided by then.
  vouched  \* The marked `ReadIndex` messages that were sent for the read.

read == <<begun, due, vouched>>

AreQuorum(n, m, s) == \E Q \in AcceptingAt(s) : Q \subseteq {n, m}
-----------------------------------------------------------------------------
(*************************************************************************)
(* Writes (share_vote and on_shared_vote). The leader of ballot b sends  *)
(* its followers its own `Accepted`, once that vote is stored. The       *)
(* message has no value. Follower n decides the value of its own stored  *)
(* vote in the same ballot.                                              *)
(*************************************************************************)
LeaderVoted(b, s)   == \E w \in Value : Voted(Owner[b], b, s, w)
OwnVote(n, b, s, v) == accepted[n][s] = [bal |-> b, val |-> v]

MayDecide(n, b, s, v) == OwnVote(n, b, s, v) /\ LeaderVoted(b, s) /\ AreQuorum(n, Owner[b], s)

DecideAsFollower(n, b, s, v) ==
  /\ MayDecide(n, b, s, v)
  /\ decided' = decided \cup {[slot |-> s, val |-> v]}
  /\ UNCHANGED <<promised, accepted, log, reports, proposals, votes, marks>>

\* The guard of DecideAsFollower implies that of Decide, which has the same effect.
FollowerDecidesChosen ==
  \A n \in Node, b \in Ballot, s \in Slot, v \in Value :
    MayDecide(n, b, s, v) => \E Q \in AcceptingAt(s) : \A m \in Q : Voted(m, b, s, v)
-----------------------------------------------------------------------------
(*************************************************************************)
(* Reads (confirms_leadership_of and try_answer_read_at_once). After the *)
(* read has begun, node n vouches for the owner of a ballot c that it    *)
(* follows: it sends that node a marked request. The request names no    *)
(* ballot.                                                               *)
(*                                                                       *)
(* Node n has heard a heartbeat of c. All that matters of the heartbeat  *)
(* is that the owner has promised c before sending it.                   *)
(*************************************************************************)
BeginRead ==
  /\ ~ begun
  /\ begun' = TRUE
  /\ due' = {d.slot : d \in decided}
  /\ UNCHANGED vouched

HasBegun            == begun
NothingHigher(n, c) == promised[n] <= c
Receivers(c)        == {Owner[c]}

Vouch(n, c) ==
  /\ HasBegun
  /\ NothingHigher(n, c)
  /\ \E r \in reports : r.node = Owner[c] /\ r.bal = c
  /\ \E m \in Receivers(c) : vouched' = vouched \cup {[from |-> n, to |-> m]}
  /\ UNCHANGED <<begun, due>>

(*************************************************************************)
(* The request arrives at any later time. By then its sender may have    *)
(* promised a higher ballot, and its receiver may lead in another ballot *)
(* b. The receiver answers at once with its next slot s, and the read    *)
(* waits until all slots before s are applied.                           *)
(*                                                                       *)
(* Suppose that s was decided before the read began, by votes in ballot  *)
(* d. An electing quorum had promised d by then, and one of the two      *)
(* nodes belongs to it. If the receiver does, then d <= b. If the sender *)
(* does, then d <= c, and c <= b because the receiver's promise only     *)
(* rises. So the leader has proposed in s, or phase 1 has reported a     *)
(* vote there, and s is not its next slot.                               *)
(*                                                                       *)
(* Slots are applied in order. So every write that was acknowledged      *)
(* before the read is in a slot before s.                                *)
(*************************************************************************)
NoneReported(b, s) == \E P \in ElectingAt(s) : \A n \in P : \E r \in Says(b, s) : r.node = n /\ r.vote = NoVote
IsNext(b, s)       == NoneReported(b, s) /\ ~ \E p \in proposals : p.bal = b /\ p.slot = s

MayAnswer(request, b, s) ==
  /\ request.to = Owner[b]
  /\ promised[request.to] = b
  /\ IsNext(b, s)
  /\ AreQuorum(request.from, request.to, s)

VouchedReadMissesNothing == \A request \in vouched, b \in Ballot, s \in Slot : MayAnswer(request, b, s) => s \notin due
-----------------------------------------------------------------------------
InitRead == begun = FALSE /\ due = {} /\ vouched = {}

NextFollower == \E n \in Node, b \in Ballot, s \in Slot, v \in Value : DecideAsFollower(n, b, s, v)
NextRead     == BeginRead \/ \E n \in Node, c \in Ballot : Vouch(n, c)

NextShortcuts == \/ (Next \/ NextFollower) /\ UNCHANGED read
                 \/ NextRead /\ UNCHANGED vars

SpecShortcuts == Init /\ InitRead /\ [][NextShortcuts]_<<vars, read>>

THEOREM SpecShortcuts => Spec /\ [](FollowerDecidesChosen /\ VouchedReadMissesNothing)
=============================================================================
