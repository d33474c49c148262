//! Decides which inputs reach the replica.
//!
//! An empty disk cannot tell a first start from a loss. Members keep dialing a lost node's address,
//! so a node that would bootstrap implicitly first waits for longer than their dialing interval.
//! That wait is best effort. A node that was told not to bootstrap need not wait: see
//! [`Origin::Awaiting`].

use super::{History, Identity, Origin, View};
use crate::machine::Value;
use crate::replica::Timer;
use crate::replica::ballot::Slot;
use crate::replica::message::Message;

/// The extent to which a node takes part in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Participation {
    /// The node votes, serves clients and may lead.
    #[default]
    Full,
    /// The node does not try to lead before it has applied every slot below this one. In the
    /// configuration of an earlier slot, it might be a quorum by itself.
    From(Slot),
    /// The node waits to be dialed before it bootstraps, and takes no part in elections.
    Listening,
    /// The node neither votes nor serves clients.
    Excluded,
}

impl Participation {
    /// Whether `timer` may fire at a replica that has applied the slots below `applied`. If not,
    /// the runtime sets the timer again.
    pub fn takes_timer(self, timer: &Timer, applied: Slot) -> bool {
        match (self, timer) {
            (Participation::Full, _) | (_, Timer::Deadline(_)) => true,
            (Participation::From(floor), Timer::Election) => applied >= floor,
            (Participation::Listening, Timer::Election) | (Participation::Excluded, _) => false,
            (Participation::From(_) | Participation::Listening, _) => true,
        }
    }

    /// Whether a message, or a client's request, reaches the replica.
    pub fn takes_message<C: Value, R: Value, Q: Value, A: Value, P: Value, I: Value>(
        self,
        message: &Message<C, R, Q, A, P, I>,
    ) -> bool {
        match self {
            Participation::Full | Participation::From(_) => true,
            Participation::Listening => !matches!(message, Message::PreVote { .. } | Message::Prepare { .. }),
            Participation::Excluded => false,
        }
    }
}

impl Identity {
    /// Call this once the node has run for longer than members take to dial a lost node's address.
    pub fn listened(&mut self) {
        self.has_listened = true;
    }

    /// The extent to which this node may take part in its cluster now.
    pub fn participation(&self, view: &View) -> Participation {
        if self.is_excluded() {
            Participation::Excluded
        } else if self.record.origin == Origin::Implicit && view.history == History::Blank && !self.has_listened {
            Participation::Listening
        } else if self.record.floor > 0 {
            Participation::From(self.record.floor)
        } else {
            Participation::Full
        }
    }
}
