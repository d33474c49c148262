//! The extra state of a schedule with slow links: the messages in flight, and each node's election
//! [`ElectionBackoff`], which the schedule drives as the runtime does.

use super::schedule::ELECTION_ROUNDS;
use crate::collections::VecMap;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::backoff::ElectionBackoff;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::{Role, State};
use stateright::actor::Id;
use std::time::Duration;

/// The number of rounds that a message takes to reach another node. A round trip is twice the
/// shortest election timeout.
pub(super) const DELAY: u64 = ELECTION_ROUNDS;
const ROUND_TRIP: u64 = 2 * DELAY;
/// The shortest timeout grows up to this many rounds.
const CAP: u64 = 4 * ROUND_TRIP;
/// A timeout shrinks after this many rounds with the same leader. The value is ten initial
/// timeouts, so that the timeout shrinks while the schedule still watches the leader.
const QUIET_ROUNDS: u64 = 10 * ELECTION_ROUNDS;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct SlowLinks {
    /// The deliveries that were sent in each of the last rounds, the present round first.
    in_flight: [Vec<(Id, u32)>; DELAY as usize],
    timers: VecMap<Id, ElectionTimer>,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct ElectionTimer {
    pub(super) backoff: ElectionBackoff,
    leader: Option<Ballot>,
    quiet_rounds: u64,
}

impl SlowLinks {
    pub(super) fn send(&mut self, dst: Id, delivery: u32) {
        self.in_flight[0].push((dst, delivery));
    }

    /// Begins a round, and returns the deliveries that are due in it.
    pub(super) fn arrivals(&mut self) -> Vec<(Id, u32)> {
        self.in_flight.rotate_right(1);
        std::mem::take(&mut self.in_flight[0])
    }

    pub(super) fn timer(&mut self, id: Id) -> &mut ElectionTimer {
        self.timers.get_or_insert_with(id, Default::default)
    }
}

impl ElectionTimer {
    /// Counts a round in which the node follows `leader`.
    pub(super) fn on_round(&mut self, leader: Option<Ballot>) {
        let is_quiet = std::mem::replace(&mut self.leader, leader) == leader && leader.is_some();
        self.quiet_rounds = if is_quiet { self.quiet_rounds + 1 } else { 0 };
        if self.quiet_rounds == QUIET_ROUNDS {
            self.quiet_rounds = 0;
            self.backoff.on_stable_leader();
        }
    }

    /// The current election timeout in rounds, for a node whose timeout on fast links is `first`.
    /// The cap is scaled too, so the nodes' timeouts still differ at the cap.
    pub(super) fn rounds<S: StateMachine>(&self, first: u64, state: &State<S>) -> u64 {
        if matches!(state.role, Role::Polling { .. }) {
            return first + ROUND_TRIP;
        }
        self.backoff.timeout(Duration::from_secs(first), Duration::from_secs(CAP * first / ELECTION_ROUNDS)).as_secs()
    }
}
