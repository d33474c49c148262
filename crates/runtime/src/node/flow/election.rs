//! Decides when the election timer really fires. The replica sets it to the configured time, which
//! is the floor. Measured rounds and the [`Backoff`] add to it, and it starts again while the
//! awaited node shows signs of life.

use super::conditions::{Conditions, STALL_ROUND_TRIPS};
use super::links::since;
use super::probe::PeerRole;
use crate::machine::Hosted;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, transfer_time};
use paxos_model::replica::backoff::Backoff;
use paxos_model::replica::ballot::Ballot;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::operation::entry_bytes;
use paxos_model::replica::{Replica, Role, State};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// A ballot needs a sync at the candidate and one at an acceptor, and each may wait for another.
const BALLOT_ROUNDS: u32 = 4;
/// The backoff adds at most so many rounds, beside the transfer time of the votes.
const BACKOFF_ROUNDS: u32 = 8;
/// The round to a peer that sends no probes, for the cap of the backoff.
const UNMEASURED_ROUND: Duration = Duration::from_millis(300);
/// The backoff shrinks after so many timeouts with one leader.
const STABLE_TIMEOUTS: u32 = 10;

pub(super) struct ElectionTimer {
    backoff: Backoff,
    /// When the timer last started, and the time that was drawn for it.
    started: Instant,
    drawn: Duration,
    /// The leader, and since when the backoff has not changed under it.
    stable: (Option<Ballot>, Instant),
}

impl ElectionTimer {
    pub(super) fn new(now: Instant) -> Self {
        ElectionTimer { backoff: Backoff::default(), started: now, drawn: Duration::ZERO, stable: (None, now) }
    }

    pub(super) fn start(&mut self, drawn: Duration, now: Instant) {
        (self.started, self.drawn) = (now, drawn);
    }

    /// `first`, as far as it has grown.
    fn grown<M: Hosted>(
        &self,
        first: Duration,
        state: &State<M>,
        members: &Configuration,
        conditions: &Conditions,
    ) -> Duration {
        if self.backoff.timeout(first, Duration::MAX) == first {
            return first;
        }
        let is_unmeasured = |peer: Id| conditions.reaches(peer) && conditions.link(peer).probe().is_none();
        // Such peers are no reason to wait longer for a leader that has worked.
        let is_guessed = state.following.is_none() && members.voters().any(is_unmeasured);
        let round = conditions.quorum_round(members) + if is_guessed { UNMEASURED_ROUND } else { Duration::ZERO };
        let votes = state.durable.accepted.keys().map(|slot| entry_bytes::<M>(&state.durable.log[slot])).sum();
        let bandwidth = members.voters().filter_map(|peer| conditions.link(peer).bandwidth_out()).min();
        let transfer = 2 * transfer_time(votes, bandwidth.filter(|_| !is_guessed).unwrap_or(ASSUMED_BANDWIDTH));
        self.backoff.timeout(first, first + BACKOFF_ROUNDS * round + transfer)
    }

    /// Call this on each tick. Returns the longest timeout in force.
    pub(super) fn tick<M: Hosted>(
        &mut self,
        state: &State<M>,
        members: &Configuration,
        conditions: &Conditions,
    ) -> Duration {
        let first = conditions.options.election.end + BALLOT_ROUNDS * conditions.quorum_round(members);
        if state.following.is_none() || state.following != self.stable.0 {
            self.stable = (state.following, conditions.now);
        } else if conditions.now >= self.stable.1 + STABLE_TIMEOUTS * first {
            self.backoff.on_stable();
            self.stable.1 = conditions.now;
        }
        self.grown(first, state, members, conditions)
    }

    /// Call this when the configured time is over. Returns the time that is left, or `None` if the
    /// timer fires.
    pub(super) fn time_left<M: Hosted>(
        &mut self,
        replica: &Replica<M>,
        state: &State<M>,
        conditions: &Conditions,
    ) -> Option<Duration> {
        let members = state.executor.configurations(&replica.configurations).at(state.durable.decided);
        let grown = |expected| self.grown(self.drawn + expected, state, members, conditions);
        let timeout = match (&state.role, state.following) {
            // A leader's heartbeats go on during its syncs.
            (Role::Following, Some(leader)) => grown(STALL_ROUND_TRIPS * conditions.link(leader.node).round_trip()),
            (Role::Polling { .. }, _) => self.drawn + conditions.quorum_round(members),
            _ => {
                let round_trip = |peer| conditions.link(peer).round_trip();
                let with_queues = conditions.limiting_peer(members, round_trip).map(round_trip).unwrap_or_default();
                grown(BALLOT_ROUNDS * conditions.quorum_round(members).max(with_queues))
            }
        };
        self.started = self.started.max(sign_of_life(state, members, timeout, conditions).unwrap_or(self.started));
        let left = timeout.saturating_sub(since(Some(self.started), conditions.now));
        if left.is_zero() {
            self.backoff.on_timeout(replica, conditions.id, state);
        }
        Some(left).filter(|left| !left.is_zero())
    }
}

/// When the awaited nodes were last seen to be at work, although no whole message has shown it.
fn sign_of_life<M: Hosted>(
    state: &State<M>,
    members: &Configuration,
    timeout: Duration,
    conditions: &Conditions,
) -> Option<Instant> {
    match &state.role {
        Role::Following => {
            let awaited = state.following.unwrap_or(state.durable.promised);
            let link = conditions.link(awaited.node);
            match link.role()? {
                // The candidate's own timer ends its attempt.
                PeerRole::Candidate(ballot) if ballot >= awaited => link.heard,
                PeerRole::Leader(ballot) if ballot >= awaited => link.heard_large,
                _ => None,
            }
        }
        Role::Polling { .. } => None,
        // A promise is arriving, or the entries that the candidate lacks.
        Role::Preparing(_) => {
            let acceptors = conditions.links.values().filter(|link| link.role() == Some(PeerRole::Leaderless));
            acceptors.filter_map(|link| link.heard_large).max()
        }
        // A large message in either direction holds up the acknowledgements of heartbeats.
        Role::Leading(leader) => {
            let is_busy = |peer: &Id| {
                let link = conditions.link(*peer);
                let quiet = link.probe().map(|it| it.large_quiet.get().min(since(link.heard_large, conditions.now)));
                let is_willing = link.role() != Some(PeerRole::Hanging);
                is_willing && conditions.reaches(*peer) && quiet.is_some_and(|quiet| quiet < timeout)
            };
            let mut alive = leader.contacts.iter().copied().chain([conditions.id]).collect();
            let is_heard = members.is_quorum(&alive);
            alive.extend(members.voters().filter(is_busy));
            (!is_heard && members.is_quorum(&alive)).then_some(conditions.now)
        }
    }
}
