//! Exponential backoff for the election timeout.
//!
//! If a round of messages takes longer than the timeout, every ballot is abandoned before it can
//! succeed. So the timeout doubles whenever it makes a replica give up a ballot: as its candidate,
//! as its leader, as a follower, or as an acceptor that has promised it. A replica whose pre-vote
//! requests go unanswered abandons no ballot, so a long partition does not make the timeout grow.
//!
//! A [`ElectionBackoff`] is not part of the replica's state. The code that runs the replica's
//! timers owns it.

use super::ballot::Ballot;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::{Replica, Role, State};
use stateright::actor::Id;
use std::time::Duration;

/// The exponential backoff of one replica's election timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ElectionBackoff {
    doublings: u32,
    /// The replica's promise when its election timer last fired.
    promised: Ballot,
}

impl ElectionBackoff {
    /// Doubles the election timeout if the timer's expiry makes the replica abandon a ballot. Call
    /// this when the election timer of node `id` fires, before the replica handles the timer.
    pub fn on_timeout<S: StateMachine>(&mut self, replica: &Replica<S>, id: Id, state: &State<S>) {
        let gives_up = match &state.role {
            Role::Leading(leader) => !leader.heard_quorum(id, state.executor.configurations(&replica.configurations)),
            _ => state.following.is_some() || state.durable.promised > self.promised,
        };
        CoveragePoint::TimeoutDoubled.hit_if(gives_up);
        self.promised = state.durable.promised;
        self.doublings = self.doublings.saturating_add(u32::from(gives_up));
    }

    /// Shortens the election timeout, by halving the number of doublings. Call this when the
    /// replica has had the same leader for several timeouts.
    pub fn on_stable_leader(&mut self) {
        CoveragePoint::TimeoutShortened.hit_if(self.doublings > 0);
        self.doublings /= 2;
    }

    /// The current election timeout. It begins at `first`, and grows up to `cap`.
    pub fn timeout(&self, first: Duration, cap: Duration) -> Duration {
        first.saturating_mul(2u32.saturating_pow(self.doublings)).min(cap).max(first)
    }
}
