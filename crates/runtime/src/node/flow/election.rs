//! Decides when the election timer actually fires. The replica sets the timer to the configured
//! timeout, which is the minimum. Measured round trips and sync times lengthen the timeout, and so
//! does the [`ElectionBackoff`] after failed elections. The timer restarts while bytes keep
//! arriving from the awaited leader or candidate.

use super::conditions::{LinkAndDiskConditions, TCP_LOSS_RECOVERY_ROUND_TRIPS};
use super::links::time_since;
use super::probe::PeerRole;
use crate::machine::RuntimeMachine;
use crate::node::health::timeouts::{ASSUMED_BANDWIDTH, transfer_time};
use paxos_consensus::replica::backoff::ElectionBackoff;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::operation::entry_bytes;
use paxos_consensus::replica::{Replica, Role, State};
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// The time allowed for an election, as a number of rounds. A round is one network round trip plus
/// one disk sync. An election needs a sync at the candidate and one at an acceptor, and each of the
/// two may have to wait for an earlier sync.
const ELECTION_DURATION_IN_ROUNDS: u32 = 4;
/// Caps the election backoff, as a number of rounds. A round is one network round trip plus one
/// disk sync. The time to transfer this node's accepted entries is added to the cap.
const BACKOFF_ROUNDS_MAX: u32 = 8;
/// The assumed time of a network round trip plus a disk sync, for a peer that sends no latency
/// measurements (probes). It is used only to cap the election backoff.
const ASSUMED_ROUND_TRIP_AND_SYNC: Duration = Duration::from_millis(300);
/// The election backoff shrinks each time that the same leader has lasted for this many election
/// timeouts.
const TIMEOUTS_UNTIL_BACKOFF_SHRINKS: u32 = 10;

pub(super) struct ElectionTimer {
    backoff: ElectionBackoff,
    /// When the timer last started.
    started: Instant,
    /// The random timeout that the replica drew when the timer last started.
    random_timeout: Duration,
    /// The ballot of the leader that this node followed at the last tick.
    stable_leader: Option<Ballot>,
    /// When `stable_leader` was first seen, or when the backoff last shrank under that leader.
    stable_since: Instant,
}

impl ElectionTimer {
    pub(super) fn new(now: Instant) -> Self {
        ElectionTimer {
            backoff: ElectionBackoff::default(),
            started: now,
            random_timeout: Duration::ZERO,
            stable_leader: None,
            stable_since: now,
        }
    }

    pub(super) fn start(&mut self, random_timeout: Duration, now: Instant) {
        self.started = now;
        self.random_timeout = random_timeout;
    }

    /// Returns `base_timeout`, lengthened by the backoff.
    fn timeout_with_backoff<M: RuntimeMachine>(
        &self,
        base_timeout: Duration,
        state: &State<M>,
        members: &Configuration,
        conditions: &LinkAndDiskConditions,
    ) -> Duration {
        if self.backoff.timeout(base_timeout, Duration::MAX) == base_timeout {
            return base_timeout;
        }
        let is_unmeasured =
            |peer: Id| conditions.is_peer_reachable(peer) && conditions.link(peer).last_received_probe().is_none();
        // If a peer sends no latency measurements, assume that its link is slow, but only while
        // there is no leader. Such a peer is no reason to wait longer for a leader that was
        // working.
        let is_guessed = state.following.is_none() && members.voters().any(is_unmeasured);
        let round = conditions.quorum_round_trip_plus_sync(members)
            + if is_guessed { ASSUMED_ROUND_TRIP_AND_SYNC } else { Duration::ZERO };
        let vote_bytes = state.durable.accepted.keys().map(|slot| entry_bytes::<M>(&state.durable.log[slot])).sum();
        let bandwidth = members.voters().filter_map(|peer| conditions.link(peer).reported_bandwidth_to_peer()).min();
        let transfer = 2 * transfer_time(vote_bytes, bandwidth.filter(|_| !is_guessed).unwrap_or(ASSUMED_BANDWIDTH));
        self.backoff.timeout(base_timeout, base_timeout + BACKOFF_ROUNDS_MAX * round + transfer)
    }

    /// Shrinks the backoff under a stable leader, and returns the longest current election timeout.
    /// Call this on each tick.
    pub(super) fn tick<M: RuntimeMachine>(
        &mut self,
        state: &State<M>,
        members: &Configuration,
        conditions: &LinkAndDiskConditions,
    ) -> Duration {
        let base_timeout = timeout_without_backoff(members, conditions);
        if state.following.is_none() || state.following != self.stable_leader {
            self.stable_leader = state.following;
            self.stable_since = conditions.now;
        } else if conditions.now >= self.stable_since + TIMEOUTS_UNTIL_BACKOFF_SHRINKS * base_timeout {
            self.backoff.on_stable_leader();
            self.stable_since = conditions.now;
        }
        self.timeout_with_backoff(base_timeout, state, members, conditions)
    }

    /// Returns how much longer to wait, or `None` if the timer must fire. Call this when the
    /// configured timeout has expired.
    pub(super) fn time_left<M: RuntimeMachine>(
        &mut self,
        replica: &Replica<M>,
        state: &State<M>,
        conditions: &LinkAndDiskConditions,
    ) -> Option<Duration> {
        let members = state.executor.configurations(&replica.configurations).at(state.durable.decided);
        let timeout_with_backoff =
            |expected| self.timeout_with_backoff(self.random_timeout + expected, state, members, conditions);
        let timeout = match (&state.role, state.following) {
            // No further heartbeat will come, however slow the links and disks are. After a hung
            // commit, the backoff would otherwise keep this node from an election for many seconds.
            (Role::Following, Some(leader)) if conditions.link(leader.node).is_leaderless_since(self.started) => {
                self.random_timeout
            }
            // A leader keeps sending heartbeats while it syncs its disk, so the timeout is extended
            // only by the network delay, not by the sync time.
            (Role::Following, Some(leader)) => {
                timeout_with_backoff(TCP_LOSS_RECOVERY_ROUND_TRIPS * conditions.link(leader.node).round_trip())
            }
            (Role::Polling { .. }, _) => self.random_timeout + conditions.quorum_round_trip_plus_sync(members),
            _ => {
                let round_trip = |peer| conditions.link(peer).round_trip();
                let with_queues =
                    conditions.quorum_bottleneck_peer(members, round_trip).map(round_trip).unwrap_or_default();
                timeout_with_backoff(
                    ELECTION_DURATION_IN_ROUNDS * conditions.quorum_round_trip_plus_sync(members).max(with_queues),
                )
            }
        };
        self.started =
            self.started.max(last_awaited_peer_activity(state, members, timeout, conditions).unwrap_or(self.started));
        let left = timeout.saturating_sub(time_since(Some(self.started), conditions.now));
        if left.is_zero() {
            self.backoff.on_timeout(replica, conditions.id, state);
        }
        Some(left).filter(|left| !left.is_zero())
    }
}

/// Returns the longest election timeout of a node that has abandoned no ballot.
pub(super) fn timeout_without_backoff(members: &Configuration, conditions: &LinkAndDiskConditions) -> Duration {
    conditions.options.election.end + ELECTION_DURATION_IN_ROUNDS * conditions.quorum_round_trip_plus_sync(members)
}

/// Returns when the peers that this node is waiting for (its leader, a candidate, or the acceptors)
/// last showed activity. Bytes of a message that is still arriving count as activity.
fn last_awaited_peer_activity<M: RuntimeMachine>(
    state: &State<M>,
    members: &Configuration,
    timeout: Duration,
    conditions: &LinkAndDiskConditions,
) -> Option<Instant> {
    match &state.role {
        Role::Following => {
            let awaited = state.following.unwrap_or(state.durable.promised);
            let link = conditions.link(awaited.node);
            match link.peer_role()? {
                // Keep waiting while any bytes arrive from the candidate. If it cannot win, its own
                // timer ends its attempt.
                PeerRole::Candidate(ballot) if ballot >= awaited => link.last_byte_at,
                PeerRole::Leader(ballot) if ballot >= awaited => link.last_large_byte_at,
                _ => None,
            }
        }
        Role::Polling { .. } => None,
        // A large message may be arriving: a promise, or the entries that the candidate lacks.
        Role::Preparing(_) => {
            let acceptors = conditions.links.values().filter(|link| link.peer_role() == Some(PeerRole::Leaderless));
            acceptors.filter_map(|link| link.last_large_byte_at).max()
        }
        // A large message in either direction delays the acknowledgements of heartbeats. So the
        // leader also counts a voter as alive while a large message to or from that voter is in
        // transit.
        Role::Leading(leader) => {
            let is_busy = |peer: &Id| {
                let link = conditions.link(*peer);
                let quiet = link
                    .last_received_probe()
                    .map(|it| it.large_quiet.to_duration().min(time_since(link.last_large_byte_at, conditions.now)));
                let is_disk_working = link.peer_role() != Some(PeerRole::Hanging);
                is_disk_working && conditions.is_peer_reachable(*peer) && quiet.is_some_and(|quiet| quiet < timeout)
            };
            let mut alive = leader.contacts.iter().copied().chain([conditions.id]).collect();
            let has_heard_quorum = members.is_majority(&alive);
            alive.extend(members.voters().filter(is_busy));
            (!has_heard_quorum && members.is_majority(&alive)).then_some(conditions.now)
        }
    }
}
