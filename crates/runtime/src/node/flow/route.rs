//! The one way that the requests of this node take to the leader, and when they take it again.

use super::conditions::{Conditions, IDLE_TICKS};
use super::links::since;
use super::probe::PeerRole;
use super::retry::Retry;
use crate::machine::Hosted;
use crate::node::Timeouts;
use crate::node::health::timeouts::transfer_time;
use paxos_model::replica::State;
use paxos_model::replica::ballot::Ballot;
use paxos_model::replica::client_requests::ReadStage;
use stateright::actor::Id;
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// After so many repeats without any answer, the next way is tried. Probes do not show every
/// fault: older peers send none, and a firewall may drop only datagrams.
const REPEATS_PER_WAY: usize = 2;
/// After this time on such a detour, the best way is tried again.
const DETOUR_TIME: Duration = Duration::from_secs(10);
/// How many rounds a leader may take from a request's arrival to announcing its decision.
const ANSWER_ROUNDS: u32 = 5;
/// A request rarely waits behind more.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct Route {
    /// The leader, or a peer that relays to it.
    pub(super) next_hop: Option<Id>,
    /// Where requests were last sent: the peer, the connection to it, and the leader's ballot.
    way: Option<(Id, u64, Option<Ballot>)>,
    /// The requests below this number took an earlier way, and must be sent again.
    stranded_below: u64,
    /// The answers to the requests below this number are awaited.
    awaited: Option<(u64, Retry)>,
    fruitless_repeats: usize,
    /// When a relay was last not the best way.
    direct_at: Option<Instant>,
    /// How many of the best ways are passed over, and until when.
    detour: Option<(usize, Instant)>,
}

/// The lowest number of a request that was sent and is unanswered, and one more than the highest.
fn unanswered<M: Hosted>(state: &State<M>) -> Option<(u64, u64)> {
    let mut writes = state.gateway.writes.iter().filter(|(_, write)| write.handed_on).map(|(number, _)| *number);
    let mut reads =
        state.gateway.reads.iter().filter(|(_, it)| it.stage != ReadStage::Waiting).map(|(number, _)| *number);
    let ends = [writes.next(), writes.next_back(), reads.next(), reads.next_back()].into_iter().flatten();
    Some((ends.clone().min()?, ends.max()? + 1))
}

impl Route {
    /// Notes that the cluster has answered a request or a fetch.
    pub(super) fn answered(&mut self) {
        self.fruitless_repeats = 0;
    }

    /// Chooses the next hop.
    pub(super) fn choose<M: Hosted>(&mut self, state: &State<M>, conditions: &Conditions) {
        if state.following.is_some_and(|leader| leader.node == conditions.id) {
            *self = Route::default();
            return;
        }
        let way = |peer: Id| {
            let link = conditions.link(peer);
            let leader = match link.role() {
                _ if state.following.is_some_and(|leader| leader.node == peer) => state.following,
                Some(PeerRole::Leader(ballot) | PeerRole::Follower(ballot)) if ballot.node != conditions.id => {
                    Some(ballot)
                }
                Some(_) => return None,
                None => state.following,
            };
            conditions.reaches(peer).then_some((peer, link.connections, leader))
        };
        let mut ways: Vec<_> = conditions.links.keys().copied().filter_map(way).collect();
        let is_direct = |(peer, _, leader): &(Id, u64, Option<Ballot>)| leader.is_some_and(|it| it.node == *peer);
        ways.sort_by_key(|way| (Reverse(way.2), !is_direct(way)));
        if ways.first().is_none_or(is_direct) {
            self.direct_at = Some(conditions.now);
        } else {
            // If the leader has failed, the peers are about to say that they have lost it, too.
            // After a start or an outage, its connection may be about to follow theirs.
            let notice = |peer| IDLE_TICKS * conditions.options.resend + 2 * conditions.link(peer).round_trip();
            ways.retain(|(peer, ..)| since(self.direct_at, conditions.now) > notice(*peer));
            let leader = state.following.map(|leader| (leader.node, conditions.link(leader.node)));
            ways.extend(
                leader
                    .filter(|(_, link)| link.is_connected)
                    .map(|(node, link)| (node, link.connections, state.following)),
            );
        }
        let is_new_leader = ways.first().map(|(.., leader)| *leader) > self.way.map(|(.., leader)| leader);
        self.detour.take_if(|(_, until)| is_new_leader || *until <= conditions.now);
        let chosen = ways.get(self.detour.map_or(0, |(passed, _)| passed) % ways.len().max(1)).copied();
        self.next_hop = chosen.map(|(peer, ..)| peer);
        if chosen.is_some() && chosen != self.way {
            (self.way, self.awaited, self.fruitless_repeats) = (chosen, None, 0);
            self.stranded_below = unanswered(state).map_or(0, |(_, end)| end);
        }
    }

    /// The number below which requests are due on this tick. The unanswered writes have `bytes`.
    pub(super) fn due<M: Hosted>(
        &mut self,
        state: &State<M>,
        conditions: &Conditions,
        timeouts: &Timeouts,
        bytes: usize,
    ) -> u64 {
        let (Some(peer), Some((first, end))) = (self.next_hop, unanswered(state)) else { return 0 };
        let Some((below, retry)) = self.awaited.as_mut().filter(|(below, _)| first < *below) else {
            self.awaited = Some((end, Retry::new(peer, conditions)));
            return std::mem::take(&mut self.stranded_below);
        };
        // The backlog may date from before the link was measured.
        let most =
            conditions.link(peer).bandwidth_out().map_or(Duration::MAX, |rate| transfer_time(BACKLOG_BYTES_MAX, rate));
        if !retry.is_due(conditions, bytes, ANSWER_ROUNDS * timeouts.round + timeouts.backlog.min(most)) {
            return 0;
        }
        self.fruitless_repeats += 1;
        if self.fruitless_repeats > REPEATS_PER_WAY {
            self.detour = Some((self.detour.map_or(1, |(passed, _)| passed + 1), conditions.now + DETOUR_TIME));
        }
        std::mem::replace(below, end)
    }
}
