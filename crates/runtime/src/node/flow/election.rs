//! Decides when the election timer actually fires. The replica sets it to the configured timeout,
//! which is the minimum. The measured rounds and the [`Backoff`] lengthen it, and it restarts while
//! the awaited node shows signs of life.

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

/// The rounds allowed for a ballot. It needs a sync at the candidate and one at an acceptor, and
/// each of them may wait for an earlier sync.
const BALLOT_ROUNDS: u32 = 4;
/// The most rounds that the backoff adds, in addition to the transfer time of the votes.
const BACKOFF_ROUNDS: u32 = 8;
/// The assumed time of a round with a peer that sends no probes. It is used only to cap the
/// backoff.
const UNMEASURED_ROUND: Duration = Duration::from_millis(300);
/// The backoff shrinks after this many timeouts have passed under the same leader.
const STABLE_TIMEOUTS: u32 = 10;

pub(super) struct ElectionTimer {
    backoff: Backoff,
    /// When the timer last started.
    started: Instant,
    /// The random timeout that was drawn at that start.
    drawn: Duration,
    /// The leader that this node followed at the last tick.
    stable_leader: Option<Ballot>,
    /// When that leader was first seen, or when the backoff last shrank under it.
    stable_since: Instant,
}

impl ElectionTimer {
    pub(super) fn new(now: Instant) -> Self {
        ElectionTimer {
            backoff: Backoff::default(),
            started: now,
            drawn: Duration::ZERO,
            stable_leader: None,
            stable_since: now,
        }
    }

    pub(super) fn start(&mut self, drawn: Duration, now: Instant) {
        self.started = now;
        self.drawn = drawn;
    }

    /// Returns `base_timeout`, lengthened by the backoff.
    fn with_backoff<M: Hosted>(
        &self,
        base_timeout: Duration,
        state: &State<M>,
        members: &Configuration,
        conditions: &Conditions,
    ) -> Duration {
        if self.backoff.timeout(base_timeout, Duration::MAX) == base_timeout {
            return base_timeout;
        }
        let is_unmeasured = |peer: Id| conditions.reaches(peer) && conditions.link(peer).probe().is_none();
        // Unmeasured peers are no reason to wait longer for a leader that was working.
        let is_guessed = state.following.is_none() && members.voters().any(is_unmeasured);
        let round = conditions.quorum_round(members) + if is_guessed { UNMEASURED_ROUND } else { Duration::ZERO };
        let vote_bytes = state.durable.accepted.keys().map(|slot| entry_bytes::<M>(&state.durable.log[slot])).sum();
        let bandwidth = members.voters().filter_map(|peer| conditions.link(peer).bandwidth_out()).min();
        let transfer = 2 * transfer_time(vote_bytes, bandwidth.filter(|_| !is_guessed).unwrap_or(ASSUMED_BANDWIDTH));
        self.backoff.timeout(base_timeout, base_timeout + BACKOFF_ROUNDS * round + transfer)
    }

    /// Shrinks the backoff under a stable leader, and returns the longest current election timeout.
    /// Call this on each tick.
    pub(super) fn tick<M: Hosted>(
        &mut self,
        state: &State<M>,
        members: &Configuration,
        conditions: &Conditions,
    ) -> Duration {
        let base_timeout = conditions.options.election.end + BALLOT_ROUNDS * conditions.quorum_round(members);
        if state.following.is_none() || state.following != self.stable_leader {
            self.stable_leader = state.following;
            self.stable_since = conditions.now;
        } else if conditions.now >= self.stable_since + STABLE_TIMEOUTS * base_timeout {
            self.backoff.on_stable();
            self.stable_since = conditions.now;
        }
        self.with_backoff(base_timeout, state, members, conditions)
    }

    /// Returns how much longer to wait, or `None` if the timer must fire. Call this when the
    /// configured timeout has expired.
    pub(super) fn time_left<M: Hosted>(
        &mut self,
        replica: &Replica<M>,
        state: &State<M>,
        conditions: &Conditions,
    ) -> Option<Duration> {
        let members = state.executor.configurations(&replica.configurations).at(state.durable.decided);
        let with_backoff = |expected| self.with_backoff(self.drawn + expected, state, members, conditions);
        let timeout = match (&state.role, state.following) {
            // A leader keeps sending heartbeats during its syncs, so only the link's delay is
            // added.
            (Role::Following, Some(leader)) => {
                with_backoff(STALL_ROUND_TRIPS * conditions.link(leader.node).round_trip())
            }
            (Role::Polling { .. }, _) => self.drawn + conditions.quorum_round(members),
            _ => {
                let round_trip = |peer| conditions.link(peer).round_trip();
                let with_queues = conditions.limiting_peer(members, round_trip).map(round_trip).unwrap_or_default();
                with_backoff(BALLOT_ROUNDS * conditions.quorum_round(members).max(with_queues))
            }
        };
        self.started = self.started.max(last_activity(state, members, timeout, conditions).unwrap_or(self.started));
        let left = timeout.saturating_sub(since(Some(self.started), conditions.now));
        if left.is_zero() {
            self.backoff.on_timeout(replica, conditions.id, state);
        }
        Some(left).filter(|left| !left.is_zero())
    }
}

/// Returns when the awaited nodes last showed activity, even if no complete message has arrived.
fn last_activity<M: Hosted>(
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
                PeerRole::Candidate(ballot) if ballot >= awaited => link.last_byte_at,
                PeerRole::Leader(ballot) if ballot >= awaited => link.last_large_byte_at,
                _ => None,
            }
        }
        Role::Polling { .. } => None,
        // A large message may be arriving: a promise, or the entries that the candidate lacks.
        Role::Preparing(_) => {
            let acceptors = conditions.links.values().filter(|link| link.role() == Some(PeerRole::Leaderless));
            acceptors.filter_map(|link| link.last_large_byte_at).max()
        }
        // A large message in either direction holds up the acknowledgements of heartbeats.
        Role::Leading(leader) => {
            let is_busy = |peer: &Id| {
                let link = conditions.link(*peer);
                let quiet =
                    link.probe().map(|it| it.large_quiet.get().min(since(link.last_large_byte_at, conditions.now)));
                let is_disk_working = link.role() != Some(PeerRole::Hanging);
                is_disk_working && conditions.reaches(*peer) && quiet.is_some_and(|quiet| quiet < timeout)
            };
            let mut alive = leader.contacts.iter().copied().chain([conditions.id]).collect();
            let has_heard_quorum = members.is_quorum(&alive);
            alive.extend(members.voters().filter(is_busy));
            (!has_heard_quorum && members.is_quorum(&alive)).then_some(conditions.now)
        }
    }
}
