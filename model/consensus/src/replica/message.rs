//! Every message with its fields, and the types that travel in them.
//!
//! The comment on each message says who sends it and when. Its line "Saved before" names the state
//! that the sender must have synced to disk before sending. A message without that line needs no
//! save. `spec/tables/messages.md` lists these facts in a table.
//!
//! Messages between replicas may be lost, repeated, delayed and reordered. A replica never sends a
//! refusal to another one: a sender that gets no answer sends again when its resend timer fires. A
//! `Request` and its `Reply` travel over a client's connection, so each arrives once or not at all.

mod table;

pub use super::operation::{
    Act, Done, Entry, Operation, OperationId, OperationKey, SessionId, entry_bytes, operation_bytes,
};
pub use table::{Payload, Properties};

use super::ballot::{Ballot, Slot};
use super::snapshot_items::{SnapshotItem, SnapshotKey};
use crate::machine::{StateMachine, Value};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::sync::Arc;

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value, Q: Value")]
pub enum Request<C: Value, Q: Value> {
    /// Performs an action, at most once.
    Write {
        /// For a client with its own session: the ID of the operation, and the sequence number
        /// below which the client has received all results of that session. The ID lets the client
        /// retry the operation safely at any node. If `None`, the operation runs in the internal
        /// session of the node that receives the request.
        session: Option<(OperationId, u64)>,
        /// The action to perform.
        act: Act<C>,
    },
    /// A linearizable read: the answer shows every write that was answered before the read was
    /// sent.
    Read(Q),
    /// A read of what this node has applied. It may miss recent writes, but never shows an older
    /// state than an earlier answer of the same node.
    LocalRead(Q),
    /// Like [`Request::Read`], but without a query. Its outcome tells how much of the log a state
    /// must have applied to answer a linearizable read.
    Barrier,
    /// Like [`Request::LocalRead`], but without a query.
    LocalBarrier,
}

/// The reason why a node refused a request. A refused attempt was not carried out, and never will
/// be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The node already has the maximum number of waiting requests.
    Busy,
    /// The deadline passed before the node forwarded the request to the leader.
    Deadline,
    /// The operation was sent in the node's internal session, and that session had already ended
    /// when the operation's log entry was applied.
    SessionExpired,
}

/// The reason why a request's outcome is unknown: the node cannot tell whether the request has been
/// or will be carried out. Even then, the request is never carried out twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Uncertainty {
    /// The deadline passed after the request was forwarded to the leader.
    Deadline,
    /// The client's session is unknown, or has ended.
    SessionExpired,
    /// The client has already acknowledged this operation, so its result is no longer kept.
    Acknowledged,
    /// The operation's sequence number is too far above the lowest one that the client has not
    /// acknowledged; see [`super::configuration::Configuration::replies_max`].
    BeyondWindow,
    /// The client sent the same operation to this node again while this request was waiting. The
    /// node reports the result to that later request instead.
    Superseded,
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "R: Value, A: Value")]
pub enum Outcome<R: Value, A: Value> {
    /// The write was carried out exactly once, with this result.
    Done(Done<R>),
    /// The answer to a read.
    Answer {
        /// The answer reflects all slots below this one.
        applied: Slot,
        /// The answer of the state machine.
        answer: A,
    },
    /// This attempt was not carried out and never will be. This says nothing about other attempts
    /// to send the same operation.
    Refused(Refusal),
    /// The node cannot tell whether the request was or will be carried out. It is never carried out
    /// twice.
    Unknown(Uncertainty),
    /// The barrier has passed.
    Passed {
        /// The node had applied all slots below this one.
        applied: Slot,
    },
}

/// An acceptor's latest vote in a slot, as its promise reports it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub struct Vote<C: Value> {
    /// The log slot in which the acceptor voted.
    pub slot: Slot,
    /// The ballot of the vote.
    pub ballot: Ballot,
    /// The entry voted for.
    pub entry: Entry<C>,
}

/// Identifies a round of reads: a batch of reads that share one `ReadIndex` request. The *origin*
/// is the node that took the reads from clients. It puts all its waiting reads into one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReadId {
    /// The node that received the reads from clients, and that will answer them.
    pub origin: Id,
    /// A number that changes whenever the node `origin` restarts. With it, the node recognizes a
    /// late answer to reads from before the restart, and does not use that answer for newer reads.
    pub incarnation: u64,
    /// The sequence number of this batch of reads, among the batches since the node's last start.
    pub number: u64,
}

/// How much of a snapshot a replica has received.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "P: Value")]
pub struct Arrived<P: Value> {
    /// The slot at which the snapshot was taken.
    pub slot: Slot,
    /// The key of the last snapshot item received; `None` if none has arrived yet.
    pub after: Option<SnapshotKey<P>>,
}

/// A message between replicas, or between a client and a replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value")]
pub enum Message<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value> {
    /// A client sends a request to a node. The node answers with one `Reply`, unless it crashes.
    Request {
        /// The client's number for this request.
        number: u64,
        /// How long the client waits, in milliseconds. When that time is over, the node answers
        /// that the request was refused or that its outcome is unknown.
        timeout_ms: u32,
        /// The write or read to carry out.
        request: Request<C, Q>,
    },
    /// A node answers a client's request. A write is answered as done once the node has applied it;
    /// nothing need be saved for that, because a quorum has stored the entry.
    Reply {
        /// The client's number for the request.
        number: u64,
        /// How the request ended.
        outcome: Outcome<R, A>,
    },
    /// A node forwards operations to the leader, which proposes them. If the node cannot reach the
    /// leader, it sends the operations that still have no result to another member, and a follower
    /// passes them on to its leader. No message answers a `Forward`: the node sees the operations
    /// in the log.
    ///
    /// Saved before: the incarnation of the node whose clients sent the operations.
    Forward {
        /// The operations, in order.
        operations: Arc<[Operation<C>]>,
        /// Whether another node passed the message on to the leader. No message is passed on twice.
        relayed: bool,
    },
    /// A node asks the leader for a *read index*: the slot up to which the node must apply the log
    /// before it may serve a batch of reads. Such a batch is called a round. The leader answers
    /// with a `ReadSlot` after a quorum has confirmed that it still leads.
    ///
    /// Saved before: the incarnation of the asking node.
    ReadIndex {
        /// Identifies the batch of reads that the read index is for.
        read: ReadId,
        /// Whether the sender is a follower of the receiver. If so, the receiver does not pass the
        /// message on. The flag is set in two cases. A node sets it when it relays another node's
        /// request to its leader. A node may also set it on its own request, to confirm that it has
        /// promised no ballot above the leader's; see `paxos/shortcuts.rs`.
        relayed: bool,
    },
    /// The leader's answer to a `ReadIndex`, sent to the node from which the leader received the
    /// request. If that node only relayed the request, it also relays the answer.
    ReadSlot {
        /// Identifies the batch of reads that the read index is for.
        read: ReadId,
        /// The reads may be served once every slot below this one is applied.
        slot: Slot,
    },
    /// A replica that hears no leader asks the other voters whether they would promise its next
    /// ballot. A voter that follows no leader and could promise the ballot answers with `PreVoted`.
    ///
    /// Saved before: the sender's promise of the ballot in `promised`.
    PreVote {
        /// The ballot that the sender would begin.
        ballot: Ballot,
        /// The highest ballot that the sender has promised. If the receiver leads in a lower
        /// ballot, it must begin a higher one before the sender can vote for its proposals.
        promised: Ballot,
    },
    /// A voter would promise the ballot of a `PreVote`. The answer does not bind the voter.
    PreVoted {
        /// The ballot of the `PreVote`.
        ballot: Ballot,
    },
    /// Phase 1a: a candidate asks the other voters to promise its ballot, for all undecided slots.
    ///
    /// Saved before: the candidate's own promise of the ballot.
    Prepare {
        /// The candidate's ballot.
        ballot: Ballot,
    },
    /// Phase 1b: an acceptor has promised a ballot and reports its votes to the candidate.
    ///
    /// Saved before: **the promise**, and every vote reported.
    Promise {
        /// The promised ballot.
        ballot: Ballot,
        /// The first slot that is not decided at the acceptor. It reports no votes below this slot:
        /// the candidate must fetch the decided entries instead.
        first: Slot,
        /// The acceptor's latest vote in each slot from `first` on in which it voted.
        votes: Vec<Vote<C>>,
    },
    /// Phase 2a: a leader asks every voter, itself included, to vote for an entry.
    ///
    /// Saved before: the leader's own promise of the ballot. It was already saved in phase 1.
    Accept {
        /// The leader's ballot.
        ballot: Ballot,
        /// The log slot for which the entry is proposed.
        slot: Slot,
        /// The entry proposed for the slot.
        entry: Entry<C>,
    },
    /// Phase 2b: an acceptor has voted for the leader's entry. A leader also sends its own vote to
    /// followers, so that they can decide without waiting for a heartbeat. A follower that has cast
    /// the same vote first resends the message to itself, to wait until its own vote is synced; see
    /// `paxos/shortcuts.rs`.
    ///
    /// Saved before: **the vote with its entry**, and the promise of the ballot.
    Accepted {
        /// The ballot of the vote.
        ballot: Ballot,
        /// The log slot in which the sender has voted.
        slot: Slot,
    },
    /// A leader tells the other members that it leads and how far the log is decided: when it
    /// begins to lead, when it decides a slot, when it begins a round of reads, and on every resend
    /// tick.
    Heartbeat {
        /// The leader's ballot.
        ballot: Ballot,
        /// All slots below this one are decided. If the receiver voted in such a slot in this
        /// heartbeat's ballot, it can conclude that the entry it voted for is the decided one.
        decided: Slot,
        /// The number of the leader's latest batch of linearizable reads (a *round*). The receiver
        /// echoes it in its `HeartbeatAck`, and a quorum of such acknowledgements confirms these
        /// reads.
        round: u64,
    },
    /// A member acknowledges a heartbeat: it has promised no ballot above the leader's.
    HeartbeatAck {
        /// The ballot of the heartbeat.
        ballot: Ballot,
        /// The number of the leader's batch of reads, copied from the acknowledged heartbeat.
        round: u64,
    },
    /// A replica asks a peer for decided entries that it lacks. The peer answers with a `Decided`
    /// or, if it has truncated those entries, with a snapshot chunk in a `Part`.
    ///
    /// Saved before: the snapshot chunks that the field `arriving` reports as received.
    Fetch {
        /// The first slot that is not decided at the sender.
        from: Slot,
        /// How much of a snapshot the sender has received, if it is receiving one.
        arriving: Option<Arrived<P>>,
    },
    /// A replica sends decided entries. It does so to answer a `Fetch`, or when a heartbeat shows
    /// that the leader has decided fewer slots than this replica.
    Decided {
        /// The slot of the first entry.
        from: Slot,
        /// The decided entries of consecutive slots. The list is empty if the sender only reports
        /// its first undecided slot.
        entries: Vec<Entry<C>>,
    },
    /// A snapshot chunk. A replica sends it instead of a `Decided` when it has truncated the
    /// entries that the receiver lacks. The variant is called `Part` because that name is in the
    /// published API.
    Part {
        /// The slot at which the snapshot was taken.
        slot: Slot,
        /// The key after which the chunk begins; `None` for the first chunk.
        after: Option<SnapshotKey<P>>,
        /// The items of the chunk, in the order of their keys.
        pieces: Vec<(SnapshotKey<P>, SnapshotItem<I, R>)>,
        /// Whether the chunk ends the snapshot.
        last: bool,
    },
    /// A leader asks a member which feature levels (protocol versions) the member supports, and how
    /// far the member has decided the log. The leader asks before it proposes to raise the
    /// cluster's level or to make the member a voter.
    AskLevel {
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// A member answers an `AskLevel`.
    KnownLevel {
        /// The ballot of the leader that asked.
        ballot: Ballot,
        /// The highest feature level that the member supports.
        level: u32,
        /// The sender's first undecided slot, if the sender is not a voter. Voters send `None`.
        decided: Option<Slot>,
    },
    /// The operator of the leader's node asks the leader to let another node lead. There is no
    /// answer: a change of leader shows that the request succeeded.
    HandOver {
        /// The node that should become the leader. If `None`, any other voter may.
        to: Option<Id>,
    },
    /// A leader asks one of its followers to lead in its place. The follower begins a ballot at
    /// once, unless it must catch up first.
    TakeOver {
        /// The leader's ballot.
        ballot: Ballot,
        /// The leader has decided every slot below this one.
        decided: Slot,
    },
    /// A leader checks that the members have the same state. It asks a member for the digest of a
    /// range of items in the member's snapshot. If a quorum agrees on a digest and the member's
    /// differs, the leader sends this message again with the agreed digest, and the member stops.
    Compare {
        /// The slot of the snapshot.
        slot: Slot,
        /// The compared range of snapshot items begins after this key; `None` means from the first
        /// item.
        after: Option<SnapshotKey<P>>,
        /// The digest on which a quorum has agreed. `None` if this message only asks for the
        /// member's digest.
        agreed: Option<u64>,
    },
    /// A member answers a `Compare`.
    Compared {
        /// The slot of the snapshot.
        slot: Slot,
        /// The compared range of snapshot items begins after this key; `None` means from the first
        /// item.
        after: Option<SnapshotKey<P>>,
        /// The hash of the compared range of the sender's snapshot.
        digest: u64,
    },
}

/// The messages of replicas whose state machine is `S`.
pub type MessageOf<S> = Message<
    <S as StateMachine>::Command,
    <S as StateMachine>::Reply,
    <S as StateMachine>::Query,
    <S as StateMachine>::Answer,
    <S as StateMachine>::Place,
    <S as StateMachine>::Item,
>;

/// The outcome of a request to a replica whose state machine is `S`.
pub type OutcomeOf<S> = Outcome<<S as StateMachine>::Reply, <S as StateMachine>::Answer>;
