//! Decides which inputs reach the replica.
//!
//! A node with an empty disk cannot tell whether it starts for the first time or has lost its disk.
//! It asks the other initial members (`bootstrap.rs`), but it does not know the members that have
//! joined later. Those keep dialing a lost node's address, so before a node bootstraps by itself,
//! it waits for longer than their dialing interval. That wait is best effort. A node that was told
//! not to bootstrap need not wait: see [`Origin::Awaiting`].

use super::{History, Identity, Origin, View};
use crate::machine::Value;
use crate::replica::Timer;
use crate::replica::ballot::Slot;
use crate::replica::message::Message;

/// Whether a node may vote, lead and serve clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Participation {
    /// The node votes, serves clients and may lead.
    #[default]
    Full,
    /// The node has replaced a lost disk. It votes and serves clients, but does not try to lead
    /// until it has applied every slot below the given one. Before that, it might use an outdated
    /// membership in which it is a quorum by itself.
    From(Slot),
    /// The node has an empty disk. It waits for the other initial members, and for a while in case
    /// an existing cluster dials it. Until then it takes no part in elections, and so does not
    /// bootstrap a cluster.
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

    /// Whether the node may pass `message`, which comes from a peer or a client, to the replica.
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
    /// Ends [`Participation::Listening`]. Call this once the node has been up for long enough that,
    /// if it is a member that lost its disk, the other members would have dialed it.
    pub fn listened(&mut self) {
        self.has_waited_for_dials = true;
    }

    /// Returns whether this node may now vote, lead and serve clients.
    pub fn participation(&self, view: &View) -> Participation {
        let is_new = self.record.origin == Origin::Implicit && view.history == History::Empty;
        if self.is_excluded() {
            Participation::Excluded
        } else if self.awaits_members(view) || is_new && !self.has_waited_for_dials {
            Participation::Listening
        } else if self.record.floor > 0 {
            Participation::From(self.record.floor)
        } else {
            Participation::Full
        }
    }
}
