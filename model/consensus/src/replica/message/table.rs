//! One table with the properties of each kind of message: its name, the feature level (protocol
//! version) that introduced it, whether nodes exchange it, and its payload.
//!
//! Other code uses this table to name messages in traces, to decide which peers support a message,
//! to estimate a message's size, and to validate what a peer sends.

use super::{Entry, Message, Operation, Request, Vote};
use crate::machine::Value;
use crate::replica::snapshot_items::{SnapshotItem, SnapshotKey};
use std::slice;

/// The properties of a message, as [`Message::properties`] returns them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Properties<'a, C: Value, R: Value, Q: Value, P: Value, I: Value> {
    /// The name of the message's kind, as it appears in traces.
    pub name: &'static str,
    /// The lowest feature level that a node must support to read a message of this kind. The
    /// contents of a particular message may need a higher level: see [`Message::level`].
    pub level: u32,
    /// Whether nodes send the message to each other. Messages of clients and operators stay within
    /// a node.
    pub between_nodes: bool,
    /// The message's payload.
    pub payload: Payload<'a, C, R, Q, P, I>,
}

/// The part of a message that holds keys and values, and so can be large or invalid.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Payload<'a, C: Value, R: Value, Q: Value, P: Value, I: Value> {
    /// No payload: the message has only ballots, slots and other numbers.
    Numbers,
    /// A client's request.
    Request(&'a Request<C, Q>),
    /// The outcome of a client's request.
    Outcome,
    /// Operations that have not been proposed yet.
    Operations(&'a [Operation<C>]),
    /// Entries of the log.
    Entries(&'a [Entry<C>]),
    /// Votes, each with its entry.
    Votes(&'a [Vote<C>]),
    /// A position in a snapshot; `None` for its beginning.
    Key(Option<&'a SnapshotKey<P>>),
    /// A chunk of a snapshot: the key after which the chunk begins, and the chunk's keys with their
    /// values.
    Chunk(Option<&'a SnapshotKey<P>>, &'a [(SnapshotKey<P>, SnapshotItem<I, R>)]),
}

const BETWEEN_NODES: bool = true;
const WITHIN_NODE: bool = false;

impl<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value> Message<C, R, Q, A, P, I> {
    /// Returns this message's name, required feature level and payload, and whether it travels
    /// between nodes.
    #[inline]
    pub fn properties(&self) -> Properties<'_, C, R, Q, P, I> {
        use Payload::{Chunk, Entries, Key, Numbers, Operations, Votes};
        let (name, level, between_nodes, payload) = match self {
            Message::Request { request, .. } => ("Request", 0, WITHIN_NODE, Payload::Request(request)),
            Message::Reply { .. } => ("Reply", 0, WITHIN_NODE, Payload::Outcome),
            Message::Forward { operations, .. } => ("Forward", 0, BETWEEN_NODES, Operations(operations)),
            Message::ReadIndex { .. } => ("ReadIndex", 0, BETWEEN_NODES, Numbers),
            Message::ReadSlot { .. } => ("ReadSlot", 0, BETWEEN_NODES, Numbers),
            Message::PreVote { .. } => ("PreVote", 0, BETWEEN_NODES, Numbers),
            Message::PreVoted { .. } => ("PreVoted", 0, BETWEEN_NODES, Numbers),
            Message::Prepare { .. } => ("Prepare", 0, BETWEEN_NODES, Numbers),
            Message::Promise { votes, .. } => ("Promise", 0, BETWEEN_NODES, Votes(votes)),
            Message::Accept { entry, .. } => ("Accept", 0, BETWEEN_NODES, Entries(slice::from_ref(entry))),
            Message::Accepted { .. } => ("Accepted", 0, BETWEEN_NODES, Numbers),
            Message::Heartbeat { .. } => ("Heartbeat", 0, BETWEEN_NODES, Numbers),
            Message::HeartbeatAck { .. } => ("HeartbeatAck", 0, BETWEEN_NODES, Numbers),
            Message::Fetch { arriving: at, .. } => {
                ("Fetch", 0, BETWEEN_NODES, Key(at.as_ref().and_then(|at| at.after.as_ref())))
            }
            Message::Decided { entries, .. } => ("Decided", 0, BETWEEN_NODES, Entries(entries)),
            Message::Part { after, pieces, .. } => ("Part", 0, BETWEEN_NODES, Chunk(after.as_ref(), pieces)),
            Message::AskLevel { .. } => ("AskLevel", 1, BETWEEN_NODES, Numbers),
            Message::KnownLevel { .. } => ("KnownLevel", 1, BETWEEN_NODES, Numbers),
            Message::HandOver { .. } => ("HandOver", 1, WITHIN_NODE, Numbers),
            Message::TakeOver { .. } => ("TakeOver", 1, BETWEEN_NODES, Numbers),
            Message::Compare { after, .. } => ("Compare", 1, BETWEEN_NODES, Key(after.as_ref())),
            Message::Compared { after, .. } => ("Compared", 1, BETWEEN_NODES, Key(after.as_ref())),
        };
        Properties { name, level, between_nodes, payload }
    }

    /// Returns the lowest feature level (protocol version) that a node must support to decode this
    /// message, including its payload.
    pub fn level(&self) -> u32 {
        let Properties { level, payload, .. } = self.properties();
        match payload {
            Payload::Operations(operations) => operations.iter().map(Operation::level).fold(level, u32::max),
            // Log entries in the payload do not raise the required feature level, because a leader
            // proposes a new kind of operation only once every member supports it.
            _ => level,
        }
    }

    /// Whether a node that runs the first release (feature level 0) can decode this message and its
    /// contents.
    pub fn is_of_first_release(&self) -> bool {
        self.level() == 0
    }
}
