//! How the network of a scope treats each kind of message: which arrive at most once, which are
//! always lost, and which the search may drop once they have no effect.

use crate::properties::participants::MsgOf;
use crate::properties::specified::Specified;
use paxos_model::machine::Value;
use paxos_model::replica::message::{Message, Operation};
use stateright::actor::Id;

/// Whether a message is delivered at most once. This is true of requests from clients and
/// operators, which arrive over a connection. Replies also use a connection, but the model may
/// duplicate them: an over-approximation.
pub fn arrives_once<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> bool {
    matches!(message, Message::Request { .. } | Message::HandOver { .. })
}

/// Whether a message of this kind, once dead, stays dead forever. A message is *dead* if delivering
/// it now would have no effect. To reduce the number of states, the search removes dead messages
/// from the network, but only those for which this function returns true.
///
/// Messages of the other kinds stay in flight, since one that does nothing now may do something
/// later. For example, a forwarded request may reach a node that leads by then. The property
/// `dead-stays-dead` checks that this function is right.
pub(super) fn dies_for_good<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> bool {
    match message {
        Message::Prepare { .. }
        | Message::Promise { .. }
        | Message::Accept { .. }
        | Message::Accepted { .. }
        | Message::HeartbeatAck { .. }
        | Message::ReadSlot { .. }
        | Message::KnownLevel { .. }
        | Message::Reply { .. } => true,
        Message::Request { .. }
        | Message::Forward { .. }
        | Message::ReadIndex { .. }
        | Message::PreVote { .. }
        | Message::PreVoted { .. }
        | Message::Heartbeat { .. }
        | Message::Decided { .. }
        | Message::Part { .. }
        | Message::AskLevel { .. }
        | Message::HandOver { .. }
        | Message::TakeOver { .. }
        | Message::Compare { .. }
        | Message::Compared { .. }
        | Message::Fetch { .. } => false,
    }
}

/// As [`dies_for_good`], for scopes where leaders may step down. There a leader forgets which nodes
/// it has heard from and which feature levels they reported. A duplicate `HeartbeatAck`, `Accepted`
/// or `KnownLevel` that has no effect now may restore that knowledge later, so it must stay in
/// flight.
pub(super) fn dies_without_contact<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> bool {
    let is_forgotten =
        matches!(message, Message::HeartbeatAck { .. } | Message::Accepted { .. } | Message::KnownLevel { .. });
    !is_forgotten && dies_for_good(message)
}

/// As [`dies_for_good`], for scopes where a replica may be too far behind to vote or to count a
/// promise. An `Accept` or `Promise` that it ignores now may have an effect once it has caught up,
/// so these messages must stay in flight.
pub(super) fn dies_beyond_horizon<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> bool {
    !matches!(message, Message::Accept { .. } | Message::Promise { .. }) && dies_for_good(message)
}

/// The operations that a client's message brings to a leader.
pub(super) fn operations<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> &[Operation<C>] {
    match message {
        Message::Forward { operations, .. } => operations,
        Message::Prepare { .. }
        | Message::Promise { .. }
        | Message::Accept { .. }
        | Message::Accepted { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatAck { .. }
        | Message::PreVote { .. }
        | Message::PreVoted { .. }
        | Message::Fetch { .. }
        | Message::Decided { .. }
        | Message::Part { .. }
        | Message::ReadIndex { .. }
        | Message::ReadSlot { .. }
        | Message::Request { .. }
        | Message::AskLevel { .. }
        | Message::KnownLevel { .. }
        | Message::HandOver { .. }
        | Message::TakeOver { .. }
        | Message::Compare { .. }
        | Message::Compared { .. }
        | Message::Reply { .. } => &[],
    }
}

/// The kinds of message that a scope's network always loses. Losing them keeps the number of states
/// small; other scopes cover their delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Losses {
    /// No message is always lost.
    None,
    /// All heartbeats. Only ballots and votes are left.
    Heartbeats,
    /// All heartbeats and all `Accepted` messages. Nodes vote, but no leader learns of the votes;
    /// only the checker's record of history sees that a value is chosen.
    Counting,
    /// Heartbeats to node 2. It promises and votes, but learns no decisions from them.
    HeartbeatsToThird,
    /// All messages from and to node 2. The other two nodes go on without it.
    Third,
    /// All messages between nodes 0 and 1 on one side and the other nodes on the other side, except
    /// fetches and their answers.
    Sides,
    /// All messages between nodes 0 and 2. They hear each other only through node 1.
    Chain,
    /// All messages between node 0 and nodes 1 and 2.
    FirstApart,
}

impl Losses {
    /// The lost messages in words; `None` if there are none.
    pub(super) fn words(self) -> Option<&'static str> {
        match self {
            Losses::None => None,
            Losses::Heartbeats => Some("heartbeats"),
            Losses::Counting => Some("heartbeats and `Accepted` messages"),
            Losses::HeartbeatsToThird => Some("heartbeats to node 2"),
            Losses::Third => Some("all messages from and to node 2"),
            Losses::Sides => {
                Some("all messages between nodes 0 and 1 and the others, except fetches and their answers,")
            }
            Losses::Chain => Some("all messages between nodes 0 and 2"),
            Losses::FirstApart => Some("all messages between node 0 and nodes 1 and 2"),
        }
    }

    pub(super) fn lost<M: Specified>(self) -> fn(Id, Id, &MsgOf<M>) -> bool {
        match self {
            Losses::None => |_, _, _| false,
            Losses::Heartbeats => |_, _, message| matches!(message, Message::Heartbeat { .. }),
            Losses::Counting => |_, _, message| matches!(message, Message::Heartbeat { .. } | Message::Accepted { .. }),
            Losses::HeartbeatsToThird => {
                |_, dst, message| usize::from(dst) == 2 && matches!(message, Message::Heartbeat { .. })
            }
            Losses::Third => |src, dst, _| usize::from(src) == 2 || usize::from(dst) == 2,
            Losses::Sides => |src, dst, message| {
                let fetched = matches!(message, Message::Fetch { .. } | Message::Decided { .. } | Message::Part { .. });
                (usize::from(src) < 2) != (usize::from(dst) < 2) && !fetched
            },
            Losses::Chain => {
                |src, dst, _| usize::from(src).min(usize::from(dst)) == 0 && usize::from(src).max(usize::from(dst)) == 2
            }
            Losses::FirstApart => |src, dst, _| {
                let (low, high) = (usize::from(src).min(usize::from(dst)), usize::from(src).max(usize::from(dst)));
                low == 0 && (1..3).contains(&high)
            },
        }
    }
}
