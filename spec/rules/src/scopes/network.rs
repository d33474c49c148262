//! How the network of a scope treats each kind of message: which arrive at most once, which are
//! always lost, and which the search may drop once they have no effect.

use super::ScopeOf;
use crate::messages::{Removal, row};
use crate::properties::audit::AuditOf;
use crate::properties::participants::MsgOf;
use crate::properties::specified::Specified;
use paxos_consensus::machine::Value;
use paxos_consensus::replica::State;
use paxos_consensus::replica::message::Message;
use stateright::actor::Id;

/// Whether a message is delivered at most once. This is true of requests from clients and
/// operators, which arrive over a connection.
pub fn arrives_once<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
    message: &Message<C, R, Q, A, P, I>,
) -> bool {
    row(message).removal == Removal::AfterDelivery
}

/// Returns a predicate for the kinds of message that the search may remove once they are dead.
///
/// - `steps_down`: a leader may step down in the scope.
/// - `falls_behind`: a replica may be too far behind to vote.
/// - `hears_unlisted_candidate`: a replica at feature level 0 may hear a candidate that is not a
///   voter in its file. It only fetches from that candidate, and promises once it has caught up.
pub(super) fn reducible<M: Specified>(
    steps_down: bool,
    falls_behind: bool,
    hears_unlisted_candidate: bool,
) -> fn(&MsgOf<M>) -> bool {
    fn dies<M: Specified, const DOWN: bool, const BEHIND: bool, const UNLISTED: bool>(message: &MsgOf<M>) -> bool {
        match row(message).removal {
            Removal::WhenDead => !(UNLISTED && matches!(message, Message::Prepare { .. })),
            Removal::UnlessStepDown => !DOWN,
            Removal::UnlessLagging => !BEHIND,
            Removal::AfterDelivery | Removal::Never => false,
        }
    }
    match (steps_down, falls_behind, hears_unlisted_candidate) {
        (true, true, true) => dies::<M, true, true, true>,
        (true, true, false) => dies::<M, true, true, false>,
        (true, false, true) => dies::<M, true, false, true>,
        (true, false, false) => dies::<M, true, false, false>,
        (false, true, true) => dies::<M, false, true, true>,
        (false, true, false) => dies::<M, false, true, false>,
        (false, false, true) => dies::<M, false, false, true>,
        (false, false, false) => dies::<M, false, false, false>,
    }
}

/// Whether the search may remove `message` if it is dead at `node`, which is in `state`. `by_kind`
/// is what [`reducible`] says.
///
/// This only selects candidates. The handler says whether one is dead, and `dead-stays-dead` checks
/// that it remains so.
pub(super) fn may_remove<M: Specified>(
    scope: &ScopeOf<M>,
    node: usize,
    state: &State<AuditOf<M>>,
    message: &MsgOf<M>,
    by_kind: bool,
) -> bool {
    let promised = state.durable.promised;
    let decided = state.durable.decided;
    match *message {
        // A follower may still use a leader's vote later, once it follows that leader and has voted
        // itself.
        Message::Accepted { ballot, slot } if ballot.node != node.into() => {
            let heartbeat = Message::Heartbeat { ballot, decided, round: 0 };
            let may_follow =
                state.following == Some(ballot) || !scope.losses.lost::<M>()(ballot.node, node.into(), &heartbeat);
            ballot < promised || slot < decided || !may_follow || !scope.options_of(node).shortcuts
        }
        Message::Accepted { ballot, .. } | Message::HeartbeatAck { ballot, .. } => by_kind || ballot < promised,
        // From feature level 1 on, even a deposed leader may be asked for entries.
        Message::Heartbeat { ballot, decided: announced, .. } => ballot < promised && announced <= decided,
        Message::Decided { from, ref entries } => from + entries.len() as u64 <= decided,
        Message::Part { slot, .. } => slot <= decided,
        _ => by_kind,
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
    /// Heartbeats and leaders' own votes to node 2. It promises and votes, but learns no decisions
    /// from them.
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
    /// Describes the messages that are lost, or returns `None` if there are none.
    pub(super) fn words(self) -> Option<&'static str> {
        match self {
            Losses::None => None,
            Losses::Heartbeats => Some("heartbeats"),
            Losses::Counting => Some("heartbeats and `Accepted` messages"),
            Losses::HeartbeatsToThird => Some("heartbeats and leaders' votes to node 2"),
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
            Losses::HeartbeatsToThird => |_, dst, message| {
                usize::from(dst) == 2
                    && matches!(message, Message::Heartbeat { ballot, .. } | Message::Accepted { ballot, .. } if ballot.node != dst)
            },
            Losses::Third => |src, dst, _| usize::from(src) == 2 || usize::from(dst) == 2,
            Losses::Sides => |src, dst, message| {
                let fetched = matches!(message, Message::Fetch { .. } | Message::Decided { .. } | Message::Part { .. });
                (usize::from(src) < 2) != (usize::from(dst) < 2) && !fetched
            },
            Losses::Chain => {
                |src, dst, _| usize::from(src).min(usize::from(dst)) == 0 && usize::from(src).max(usize::from(dst)) == 2
            }
            Losses::FirstApart => |src, dst, _| {
                let low = usize::from(src).min(usize::from(dst));
                let high = usize::from(src).max(usize::from(dst));
                low == 0 && (1..3).contains(&high)
            },
        }
    }
}
