//! Chooses the route by which this node's requests reach the leader, and decides when to resend
//! them.

use super::conditions::{IDLE_PROBE_INTERVAL_TICKS, LinkAndDiskConditions};
use super::links::time_since;
use super::probe::PeerRole;
use super::retry::ResendTimer;
use crate::machine::RuntimeMachine;
use crate::node::Timeouts;
use crate::node::health::timeouts::transfer_time;
use paxos_consensus::replica::State;
use paxos_consensus::replica::ballot::Ballot;
use paxos_consensus::replica::client_requests::ReadStage;
use stateright::actor::Id;
use std::cmp::Reverse;
use std::ops::Range;
use std::time::{Duration, Instant};

/// After requests were resent this many times without an answer, the next path to the leader is
/// tried. Link probes alone do not reveal every fault: older peers send none, and a firewall may
/// drop only datagrams.
const RESENDS_PER_PATH_MAX: usize = 2;
/// How long a node uses an alternative path to the leader before it tries the preferred path again.
const ALTERNATIVE_PATH_DURATION: Duration = Duration::from_secs(10);
/// How long a leader may take from a request's arrival to announcing its decision, as a multiple of
/// the time for one consensus round (`Timeouts::round`).
const DECISION_TIMEOUT_ROUNDS: u32 = 5;
/// A node waits longer before it resends a request if large values are queued ahead of that
/// request. The extra wait is at most the time to transfer this many bytes, because a request
/// rarely waits behind more.
const RESEND_DELAY_BACKLOG_BYTES_MAX: usize = 32 << 20;
/// Requests are cheap to resend if the writes among them have at most this many bytes.
const CHEAP_RESEND_BYTES_MAX: usize = 4 << 10;

/// One way to reach the leader: directly, or through a peer that relays.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LeaderPath {
    /// The peer to which requests are sent.
    peer: Id,
    /// Which connection to that peer is used. The number changes with each reconnect, so a new
    /// connection counts as a new path.
    connection: u64,
    /// The ballot of the leader that the peer reaches.
    leader: Option<Ballot>,
}

/// The route of this node's requests, and their retry state.
#[derive(Default)]
pub(super) struct Route {
    /// The leader, or a peer that relays to it.
    pub(super) next_hop: Option<Id>,
    /// The path by which requests were last sent.
    path: Option<LeaderPath>,
    /// The requests below this number were sent by an earlier path, and must be sent again.
    resend_below: u64,
    /// The requests whose answers are awaited, given as an exclusive upper bound on their numbers,
    /// and the timer that decides when to resend them.
    awaited: Option<(u64, ResendTimer)>,
    /// Whether the awaited requests are cheap to resend, and have not been resent yet.
    resends_early: bool,
    unanswered_repeats: usize,
    /// When this node last had no reason to use a relay: its best path to the leader was direct, or
    /// it had no path at all.
    direct_at: Option<Instant>,
    /// Set when resent requests remain unanswered, to force another path to the leader. Holds how
    /// many of the preferred paths to skip, and the time until which they are skipped.
    detour: Option<(usize, Instant)>,
}

/// Returns the smallest range that contains the numbers of all requests that were sent but not
/// answered.
fn unanswered_request_numbers<M: RuntimeMachine>(state: &State<M>) -> Option<Range<u64>> {
    let mut writes = state.gateway.writes.iter().filter(|(_, write)| write.handed_on).map(|(number, _)| *number);
    let mut reads =
        state.gateway.reads.iter().filter(|(_, it)| it.stage != ReadStage::Waiting).map(|(number, _)| *number);
    let ends = [writes.next(), writes.next_back(), reads.next(), reads.next_back()].into_iter().flatten();
    Some(ends.clone().min()?..ends.max()? + 1)
}

impl Route {
    /// Records that a request, or a fetch of log entries, was answered, which shows that the
    /// current path to the leader works.
    pub(super) fn record_peer_answer(&mut self) {
        self.unanswered_repeats = 0;
    }

    /// Chooses the peer to which this node sends its requests: the leader, or a peer that relays to
    /// it.
    pub(super) fn choose_next_hop<M: RuntimeMachine>(&mut self, state: &State<M>, conditions: &LinkAndDiskConditions) {
        if state.following.is_some_and(|leader| leader.node == conditions.id) {
            *self = Route::default();
            return;
        }
        let path_through = |peer: Id| {
            let link = conditions.link(peer);
            let leader = match link.peer_role() {
                _ if state.following.is_some_and(|leader| leader.node == peer) => state.following,
                Some(PeerRole::Leader(ballot) | PeerRole::Follower(ballot)) if ballot.node != conditions.id => {
                    Some(ballot)
                }
                Some(_) => return None,
                None => state.following,
            };
            conditions.is_peer_reachable(peer).then_some(LeaderPath { peer, connection: link.connections, leader })
        };
        let mut paths: Vec<_> = conditions.links.keys().copied().filter_map(path_through).collect();
        let is_direct = |path: &LeaderPath| path.leader.is_some_and(|ballot| ballot.node == path.peer);
        // Prefer the highest ballot, and then a direct path.
        paths.sort_by_key(|path| (Reverse(path.leader), !is_direct(path)));
        if paths.first().is_none_or(is_direct) {
            self.direct_at = Some(conditions.now);
        } else {
            // Wait a little before using a peer as a relay, because it may be unnecessary. If the
            // leader has failed, the peers will soon report that they have lost it too. After a
            // start or an outage, the leader may connect to this node just after the other peers.
            let relay_delay =
                |peer| IDLE_PROBE_INTERVAL_TICKS * conditions.options.resend + 2 * conditions.link(peer).round_trip();
            paths.retain(|path| time_since(self.direct_at, conditions.now) > relay_delay(path.peer));
            let leader = state.following.map(|leader| (leader.node, conditions.link(leader.node)));
            paths.extend(leader.filter(|(_, link)| link.is_connected).map(|(node, link)| LeaderPath {
                peer: node,
                connection: link.connections,
                leader: state.following,
            }));
        }
        let is_new_leader = paths.first().map(|path| path.leader) > self.path.map(|path| path.leader);
        self.detour.take_if(|(_, until)| is_new_leader || *until <= conditions.now);
        let skipped = self.detour.map_or(0, |(skipped, _)| skipped);
        let chosen = paths.get(skipped % paths.len().max(1)).copied();
        self.next_hop = chosen.map(|path| path.peer);
        if chosen.is_some() && chosen != self.path {
            self.path = chosen;
            self.awaited = None;
            self.unanswered_repeats = 0;
            self.resend_below = unanswered_request_numbers(state).map_or(0, |numbers| numbers.end);
        }
    }

    /// Decides which unanswered requests to resend now: those whose numbers are below the result.
    /// `bytes` is the total size of the unanswered writes.
    pub(super) fn resend_cutoff<M: RuntimeMachine>(
        &mut self,
        state: &State<M>,
        conditions: &LinkAndDiskConditions,
        timeouts: &Timeouts,
        bytes: usize,
    ) -> u64 {
        let (Some(peer), Some(Range { start: first, end })) = (self.next_hop, unanswered_request_numbers(state)) else {
            return 0;
        };
        let Some((below, retry)) = self.awaited.as_mut().filter(|(below, _)| first < *below) else {
            self.awaited = Some((end, ResendTimer::new(peer, conditions)));
            self.resends_early = bytes <= CHEAP_RESEND_BYTES_MAX;
            return std::mem::take(&mut self.resend_below);
        };
        // Cap `timeouts.backlog`, the transfer time of the values in flight, because it may have
        // been estimated before the link was measured.
        let backlog_max = conditions
            .link(peer)
            .reported_bandwidth_to_peer()
            .map_or(Duration::MAX, |rate| transfer_time(RESEND_DELAY_BACKLOG_BYTES_MAX, rate));
        // The first repeat of cheap requests does not wait for the values in flight. Under a steady
        // load, that wait can postpone the repeat of a lost datagram beyond the request's deadline.
        let backlog = if self.resends_early { Duration::ZERO } else { timeouts.backlog.min(backlog_max) };
        if !retry.poll_resend_due(conditions, bytes, DECISION_TIMEOUT_ROUNDS * timeouts.round + backlog) {
            return 0;
        }
        self.resends_early = false;
        self.unanswered_repeats += 1;
        if self.unanswered_repeats > RESENDS_PER_PATH_MAX {
            self.detour =
                Some((self.detour.map_or(1, |(skipped, _)| skipped + 1), conditions.now + ALTERNATIVE_PATH_DURATION));
        }
        std::mem::replace(below, end)
    }
}
