//! Flow control: decides which messages the replica repeats, by which route, how much it sends at
//! once, and how long it waits. `docs/internals/flow-control.md` explains the rules.
//!
//! Nothing here affects safety, because the protocol is model-checked with a network that may lose,
//! repeat and delay any message. Nothing here reads a clock or a socket either, so the simulation
//! runs this code unchanged.

mod admission;
mod catch_up;
mod commits;
mod conditions;
mod election;
mod handover;
mod links;
mod outbound;
mod overlap;
mod preference;
pub(crate) mod probe;
mod proposal_history;
mod proposals;
mod retry;
mod route;

pub(super) use admission::UNMEASURED_LINK_BUDGET_BYTES;
pub use links::Links;
pub use outbound::AddressedMessages;
pub(super) use outbound::SharedOutboundFilter;

use super::Timeouts;
use super::health::health_samples::HealthSamples;
use super::health::timeouts::{ASSUMED_BANDWIDTH, WRITES_IN_FLIGHT_MIN};
use super::requests::pending_requests::{AdmittedWrites, SharedLinks};
use crate::MessageOf;
use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use admission::WriteCapacity;
use conditions::{IDLE_PROBE_INTERVAL_TICKS, LinkAndDiskConditions, transferable_bytes};
use election::ElectionTimer;
use overlap::{RoundPacer, pipelined_round_interval};
use paxos_consensus::identity::Position;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::{HandoverTarget, SendLimits, Window};
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::operation::entry_bytes;
use paxos_consensus::replica::preference::{ElectionPreference, LogReport};
use paxos_consensus::replica::settings::Change;
use paxos_consensus::replica::{Options, Replica, Role, State};
use probe::{Micros, NodeLoad, PeerRole};
use proposal_history::ProposalHistory;
use route::Route;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For how many ticks of the resend timer a node counts as busy after it has sent a message other
/// than a heartbeat. A busy node probes the speed of its peer links on every tick.
const LINK_PROBE_TICKS_AFTER_ACTIVITY: u32 = 20;
/// The decay factor of the estimated backlog, which is the time needed to transfer the values in
/// flight. On each tick of the resend timer, the estimate can fall at most to the old estimate
/// times this factor, minus the tick's duration.
const BACKLOG_DECAY_FACTOR_PER_TICK: f64 = 0.995;
/// The new value of the setting `replies_max` (the number of replies that a session keeps) that a
/// node proposes when the default limits its write throughput.
const RAISED_SESSION_REPLIES_MAX: u64 = 16 * 1024;

/// Adapts a replica's retries, write limits and timeouts to the measured speed of its links and
/// disk.
pub(super) struct FlowControl<M: RuntimeMachine> {
    links: Arc<Links>,
    conditions: LinkAndDiskConditions,
    outbound: SharedOutboundFilter<M>,
    route: Route,
    handover: Option<handover::LeadershipTransfer>,
    election: ElectionTimer,
    preference: ElectionPreference,
    capacity: WriteCapacity,
    batches: RoundPacer,
    batches_in_flight_max: usize,
    read_rounds: RoundPacer,
    proposal_history: ProposalHistory,
    /// If set, overrides [`Options::tail`], the number of old log entries to keep for lagging
    /// peers. It is set on high-latency links, where several batches are in flight and the log
    /// grows by more slots.
    pub(super) tail: Option<u64>,
    /// Whether the operator has set the option `pipeline`, the number of batches in flight. If so,
    /// the leader does not space out its batches automatically.
    pub(super) has_fixed_pipeline: bool,
    /// Whether this node is a major source of writes: at the last tick of the resend timer, its
    /// unanswered writes came near their limits. Such a node asks the leader for a share of the
    /// cluster's write capacity.
    is_origin: bool,
    /// The number and the size of the writes that this node had accepted but not yet answered, at
    /// the last tick of the resend timer.
    admitted: AdmittedWrites,
    /// How many unanswered writes this node needs to keep the cluster busy.
    writes_wanted: usize,
    /// When this node last asked for a [change of settings](Self::request_higher_replies_max).
    change_requested_at: Option<Instant>,
    /// The origin of the timestamps in link probes: a probe carries this value plus the
    /// microseconds since `started_at`. It is random, so that a reply to a probe from before a
    /// restart matches no current probe.
    first_stamp: u64,
    started_at: Instant,
    /// The role (such as leader or follower) that this node last announced in its link probes.
    role: PeerRole,
    are_probes_due: bool,
    idle_ticks: u32,
}

/// Returns the cluster setting `replies_max`: how many replies a client session keeps. Returns 0 if
/// the cluster is at feature level 0, which has no replicated settings.
fn replies_max<M: RuntimeMachine>(state: &State<M>) -> usize {
    state.executor.settings.as_ref().map_or(0, |settings| settings.latest().replies_max as usize)
}

/// Whether node `id` still leads, although it is not a voter in the latest configuration.
pub(super) fn is_leader_without_vote<M: RuntimeMachine>(id: Id, state: &State<M>) -> bool {
    let settings = state.executor.settings.as_ref();
    matches!(state.role, Role::Leading(_)) && settings.is_some_and(|it| !it.latest().is_voter(id))
}

impl<M: RuntimeMachine> FlowControl<M> {
    pub(super) fn new(
        id: Id,
        options: Options,
        links: Arc<Links>,
        outbound: SharedOutboundFilter<M>,
        memory: Gauge,
        seed: u64,
        now: Instant,
    ) -> Self {
        outbound.lock().ack_pause = Some(options.resend / 4);
        let conditions =
            LinkAndDiskConditions { id, options, memory, now, links: BTreeMap::new(), commits: Default::default() };
        let budget = transferable_bytes(ASSUMED_BANDWIDTH, conditions.target_write_latency(id));
        FlowControl {
            batches: RoundPacer::default(),
            batches_in_flight_max: 0,
            read_rounds: RoundPacer::default(),
            proposal_history: ProposalHistory::default(),
            tail: None,
            has_fixed_pipeline: conditions.options.pipeline != Options::default().pipeline,
            links,
            conditions,
            outbound,
            route: Route::default(),
            handover: None,
            election: ElectionTimer::new(now),
            preference: ElectionPreference::default(),
            capacity: WriteCapacity { budget, ..WriteCapacity::for_unmeasured_links(Duration::ZERO) },
            is_origin: false,
            admitted: AdmittedWrites::default(),
            writes_wanted: WRITES_IN_FLIGHT_MIN,
            change_requested_at: None,
            first_stamp: seed >> 16 | 1 << 48,
            started_at: now,
            role: PeerRole::default(),
            are_probes_due: false,
            idle_ticks: 0,
        }
    }

    /// Updates `self.conditions` with the current time and the latest measurements of the peer
    /// links.
    fn refresh_link_conditions(&mut self, now: Instant) {
        self.conditions.now = now;
        self.conditions.links.clone_from(&self.links.lock_all());
    }

    /// Whether the node may pass another client write to its replica, given its current unanswered
    /// writes.
    pub(super) fn can_admit_write(
        &self,
        state: &State<M>,
        AdmittedWrites { writes, bytes, largest, .. }: AdmittedWrites,
    ) -> bool {
        // A session keeps only `replies_max` replies. Writes beyond that would wait inside this
        // node's session, and delay the lease renewals behind them.
        let writes_max =
            self.capacity.writes_max.min(replies_max(state)).min(self.writes_wanted).max(WRITES_IN_FLIGHT_MIN);
        // Leave the largest write out of the count. Otherwise one large value would keep small
        // writes waiting until they are refused.
        let bytes = if self.capacity.writes_min > 1 { bytes - largest } else { bytes };
        let fits = bytes < self.capacity.budget || writes < self.capacity.writes_min.into();
        fits && !self.conditions.is_disk_hung() && writes < writes_max
    }

    /// Whether this node leads, or has a route to the leader.
    pub(super) fn reaches_leader(&self, state: &State<M>) -> bool {
        matches!(state.role, Role::Leading(_))
            || self.route.next_hop.is_some_and(|peer| self.conditions.is_peer_reachable(peer))
    }

    /// Returns the speed of the links to a quorum and the peers' load on them, or `None` if the
    /// links are not measured.
    pub(super) fn shared_links(&self) -> Option<SharedLinks> {
        let links = self.conditions.links.iter().filter(|(peer, _)| self.conditions.is_peer_reachable(**peer));
        let admitted = links.filter_map(|(_, link)| Some(link.last_received_probe()?.load.admitted as usize));
        Some(SharedLinks { bandwidth: self.capacity.measured_bandwidth?, peers_admitted_bytes: admitted.sum() })
    }

    /// Returns a change that raises the cluster setting `replies_max`, if the default is about to
    /// limit this node's concurrent writes. Returns it at most once per `timeout`. The default
    /// itself cannot be raised, because that would change how old logs (feature level 0) are
    /// applied.
    pub(super) fn request_higher_replies_max(&mut self, state: &State<M>, timeout: Duration) -> Option<Change> {
        let is_needed = replies_max(state) == WRITES_IN_FLIGHT_MIN
            && self.admitted.writes >= WRITES_IN_FLIGHT_MIN / 2
            && self.capacity.writes_max.min(self.writes_wanted) >= 2 * WRITES_IN_FLIGHT_MIN;
        (is_needed && links::time_since(self.change_requested_at, self.conditions.now) > timeout).then(|| {
            self.change_requested_at = Some(self.conditions.now);
            Change::RepliesMax(RAISED_SESSION_REPLIES_MAX)
        })
    }

    /// Whether this node is currently receiving log entries or a snapshot, and can reach the leader
    /// directly or through another peer.
    pub(super) fn is_receiving_entries_or_snapshot(&self, state: &State<M>) -> bool {
        let conditions = &self.conditions;
        let is_sending = |peer| {
            links::time_since(conditions.link(peer).last_large_byte_at, conditions.now) <= 2 * conditions.options.resend
        };
        let next_hop =
            self.route.next_hop.filter(|peer| conditions.is_peer_reachable(*peer) && !conditions.is_disk_hung());
        next_hop.is_some_and(|peer| is_sending(peer) || state.source.is_some_and(is_sending))
    }

    /// Returns how long a commit to disk may take before the disk is considered hung.
    pub(super) fn disk_hang_timeout(&self) -> Duration {
        self.conditions.commits.disk_hang_timeout()
    }

    pub(super) fn record_commit_start(&mut self, now: Instant) {
        self.conditions.commits.record_commit_start(now);
    }

    pub(super) fn record_commit_end(&mut self, at: Instant) {
        self.conditions.commits.record_commit_end(at);
    }

    /// Chooses a new route to the leader. Call this after the replica has found or lost a leader.
    pub(super) fn on_leader_change(&mut self, state: &State<M>, now: Instant) {
        self.refresh_link_conditions(now);
        self.route.choose_next_hop(state, &self.conditions);
    }

    /// Returns what the replica needs in order to propose or forward its waiting requests: the next
    /// hop to the leader, the maximum size of a batch, and the time until the next batch and the
    /// next read confirmation may start.
    pub(super) fn batch_pacing_and_route(&self, state: &State<M>, now: Instant) -> SendLimits {
        let has_free_slot =
            matches!(&state.role, Role::Leading(leader) if leader.proposals.len() < self.batches_in_flight_max);
        let next_batch = self.batches.time_until_next_round(now).filter(|_| has_free_slot);
        let next_round = self.read_rounds.time_until_next_round(now);
        SendLimits {
            route: self.route.next_hop,
            batch_bytes: self.capacity.batch_bytes,
            next_batch,
            next_round,
            ..SendLimits::default()
        }
    }

    /// Returns a larger number of old log entries to keep for lagging peers, or `None` to use
    /// [`Options::tail`] as it is. On high-latency links several batches are in flight at once, so
    /// the log grows by more slots per second. With the default, a peer would then need a whole
    /// snapshot after a short absence. A value that the operator has set is never overridden.
    fn extended_log_tail_length(&self) -> Option<u64> {
        let LinkAndDiskConditions { options: Options { tail, .. }, links, .. } = &self.conditions;
        let longest = links.values().filter(|link| link.is_connected).map(|link| link.base_round_trip).max();
        let factor = overlap::pipelining_slot_usage_factor(longest?);
        (factor > 1 && *tail == Options::default().tail).then(|| tail * factor)
    }

    /// Records when the leader begins a batch, or a round of heartbeats that confirms reads. Call
    /// this after each input that the replica handles.
    pub(super) fn record_round_starts(&mut self, state: &State<M>, now: Instant) {
        if let Role::Leading(leader) = &state.role {
            self.batches.record_round(leader.next, now);
            self.read_rounds.record_round(leader.round, now);
        }
    }

    /// Handles a tick of the resend timer: updates the estimates of link and disk speed, and
    /// returns what the replica should resend, and by which route.
    pub(super) fn tick(
        &mut self,
        replica: &Replica<M>,
        state: &State<M>,
        admitted: AdmittedWrites,
        health_samples: &HealthSamples,
        now: Instant,
    ) -> SendLimits {
        self.refresh_link_conditions(now);
        match &state.role {
            Role::Leading(leader) => self.proposal_history.record(leader.next, now),
            _ => self.proposal_history = ProposalHistory::default(),
        }
        self.preference.on_resend_tick(state);
        self.idle_ticks = self.idle_ticks.wrapping_add(1);
        self.are_probes_due |= self.idle_ticks < LINK_PROBE_TICKS_AFTER_ACTIVITY
            || self.idle_ticks.is_multiple_of(IDLE_PROBE_INTERVAL_TICKS);
        self.route.choose_next_hop(state, &self.conditions);
        let timeouts = self.update_estimates(replica, state, admitted);
        let conditions = &self.conditions;
        self.writes_wanted = timeouts.writes_in_flight_max().min(conditions.options.requests_max / 4 * 3);
        let readings = conditions.links.iter().filter(|(peer, _)| conditions.is_peer_reachable(**peer));
        health_samples
            .set_timeouts(timeouts, readings.filter_map(|(peer, link)| Some((*peer, link.measurements()?))).collect());

        let mut flow = SendLimits {
            requests_below: self.route.resend_cutoff(state, conditions, &timeouts, admitted.bytes),
            ..self.batch_pacing_and_route(state, now)
        };
        flow.awaits_chunk = state.source.is_some_and(|source| {
            let pause = conditions.options.resend + 4 * conditions.round_trip_plus_sync_time(source);
            links::time_since(conditions.link(source).last_large_byte_at, now) < pause
        });
        self.outbound.lock().mark_due_resends(&mut flow, state, conditions, timeouts.backlog);
        if is_leader_without_vote(conditions.id, state) {
            self.begin_handover(None, state, now);
        }
        SendLimits {
            successor: self
                .next_successor(state, health_samples, now)
                .map_or(HandoverTarget::Nobody, HandoverTarget::Voter),
            ..flow
        }
    }

    /// Recomputes the limits on unanswered writes, the interval between batches, and the interval
    /// between the heartbeat rounds that confirm reads. Returns the current timeouts.
    fn update_estimates(&mut self, replica: &Replica<M>, state: &State<M>, admitted: AdmittedWrites) -> Timeouts {
        let conditions = &self.conditions;
        let members = state.executor.configurations(&replica.configurations).at(state.durable.decided);
        self.admitted = admitted;
        self.is_origin =
            admitted.bytes >= self.capacity.budget / 4 * 3 || admitted.writes >= self.capacity.writes_max / 3;
        let measured = match &state.role {
            Role::Leading(leader) => WriteCapacity::for_leader::<M>(
                leader,
                self.is_origin,
                self.outbound.lock().peers_by_catch_up_state(false),
                members,
                conditions,
            ),
            _ => self.route.next_hop.map(|peer| WriteCapacity::for_follower(peer, admitted.bytes, conditions)),
        };
        // Decided values may still be on their way to some nodes, so lower the estimate of their
        // transfer time only gradually.
        let draining =
            self.capacity.backlog.mul_f64(BACKLOG_DECAY_FACTOR_PER_TICK).saturating_sub(conditions.options.resend);
        self.capacity = measured.unwrap_or_else(|| WriteCapacity::for_leaderless_node(members, conditions));
        self.capacity.backlog = self.capacity.backlog.max(draining);
        let WriteCapacity { round, backlog, bandwidth, .. } = self.capacity;
        let peer = conditions
            .quorum_bottleneck_peer(members, |peer| conditions.round_trip_plus_sync_time(peer))
            .unwrap_or(conditions.id);
        let base_round_trip = conditions.link(peer).base_round_trip;
        let window = state.executor.window(&conditions.options);
        let sync = conditions.round_trip_plus_sync_time(peer) - base_round_trip;
        self.batches.spacing =
            pipelined_round_interval(base_round_trip, sync, window).filter(|_| !self.has_fixed_pipeline);
        self.batches_in_flight_max = overlap::batches_in_flight_max(base_round_trip, sync, self.batches.spacing);
        let to_leader = self.route.next_hop.map_or(Duration::ZERO, |peer| conditions.link(peer).base_round_trip);
        let read_spacing = pipelined_round_interval(base_round_trip.max(to_leader), Duration::ZERO, window);
        self.read_rounds.spacing = read_spacing;
        self.tail = self.extended_log_tail_length();
        Timeouts { election: self.election.tick(state, members, conditions), round, backlog, bandwidth, read_spacing }
    }

    /// Returns the number of slots by which a report of `learner` lags even if the learner keeps
    /// up. These are the slots of two round trips: the learner fetches entries once per round trip,
    /// and the entries and the report take half a round trip each.
    pub(super) fn slots_in_transit(&self, learner: Id, state: &State<M>, now: Instant) -> Option<u64> {
        let Role::Leading(leader) = &state.role else { return None };
        let delay = 2 * self.conditions.round_trip_plus_sync_time(learner);
        Some(leader.next.saturating_sub(self.proposal_history.next_slot_before(delay, now)?))
    }

    /// Records `message` from `src`. If the replica may answer it with chunks of the log or of a
    /// snapshot, returns the limits on those chunks.
    pub(super) fn record_received_message(
        &mut self,
        src: Id,
        message: &MessageOf<M>,
        state: &State<M>,
        now: Instant,
    ) -> Option<Window> {
        // Entries from the next hop show that the route works. A node that is catching up has no
        // other evidence, because it completes no request for a while.
        if matches!(message, Message::Decided { .. }) && self.route.next_hop == Some(src) {
            self.route.record_peer_answer();
        }
        self.outbound.lock().record_received_message(src, message, state, &self.conditions, now)
    }

    /// Records that the replica has sent `message` to node `dst`, which may be this node itself.
    /// Returns the measured link and disk conditions, and the next hop to the leader.
    pub(super) fn record_sent_message(
        &mut self,
        dst: Id,
        message: &MessageOf<M>,
        state: &State<M>,
    ) -> outbound::Measurements<'_> {
        if let Message::Accepted { ballot, slot } = message
            && dst == ballot.node
        {
            self.conditions.commits.waiting_bytes += state.durable.log.get(slot).map_or(0, entry_bytes::<M>);
        }
        if dst != self.conditions.id && !matches!(message, Message::Heartbeat { .. } | Message::HeartbeatAck { .. }) {
            self.idle_ticks = 0;
        }
        outbound::Measurements { conditions: &self.conditions, next_hop: self.route.next_hop }
    }

    pub(super) fn set_options(&mut self, options: &Options) {
        self.conditions.options = options.clone();
    }

    /// Forgets the route to the leader. Call this when the replica restarts from its saved state,
    /// because the replica then numbers its requests from the start again.
    pub(super) fn reset_route(&mut self) {
        self.route = Route::default();
    }

    /// Records that a peer has answered one of this node's requests, which shows that the current
    /// route to the leader works.
    pub(super) fn record_peer_answer(&mut self) {
        self.route.record_peer_answer();
    }

    /// Records that the replica has set its election timer to the random timeout `random_timeout`.
    pub(super) fn start_election_timer(&mut self, random_timeout: Duration, now: Instant) {
        self.election.start(random_timeout, now);
    }

    /// Decides whether the election timer, which has just expired, should start an election.
    /// Returns `None` if so, and otherwise the time by which to postpone the timer.
    pub(super) fn postpone_election(
        &mut self,
        replica: &Replica<M>,
        state: &State<M>,
        now: Instant,
    ) -> Option<Duration> {
        self.refresh_link_conditions(now);
        self.election.time_left(replica, state, &self.conditions).map(|left| left.min(self.conditions.options.resend))
    }

    /// Returns the encoded link probes to send now, each with its receiver. A change of this node's
    /// role is advertised immediately, because a large proposal may follow and would delay a later
    /// probe. `can_lead` is false if the node's store or identity keeps it from leading.
    pub(super) fn due_probes(
        &mut self,
        replica: &Replica<M>,
        state: &State<M>,
        synced: &Durable<M>,
        can_lead: bool,
        now: Instant,
    ) -> Vec<(Id, Vec<u8>)> {
        let role = match (&state.role, state.following) {
            _ if self.conditions.is_disk_hung() => PeerRole::Hanging,
            (Role::Leading(leader), _) => PeerRole::Leader(leader.ballot),
            (Role::Preparing(proposer), _) => PeerRole::Candidate(proposer.ballot),
            (_, Some(leader))
                if self.route.next_hop == Some(leader.node) && self.conditions.is_peer_reachable(leader.node) =>
            {
                PeerRole::Follower(leader)
            }
            _ => PeerRole::Leaderless,
        };
        let has_role_changed = std::mem::replace(&mut self.role, role) != role;
        if !std::mem::take(&mut self.are_probes_due) && !has_role_changed {
            return Vec::new();
        }
        let load = NodeLoad {
            role,
            sync: Micros::from_duration_saturating(self.conditions.sync_time(self.conditions.id)),
            budget: self.capacity.budget.try_into().unwrap_or(u32::MAX),
            writes_min: self.capacity.writes_min,
            is_origin: self.is_origin,
            admitted: self.admitted.bytes.try_into().unwrap_or(u32::MAX),
            round: Micros::from_duration_saturating(self.capacity.round),
            backlog: Micros::from_duration_saturating(self.capacity.backlog),
            disk: self.conditions.commits.speed(),
            writes_max: self.capacity.writes_max.try_into().unwrap_or(u32::MAX),
        };
        let can_lead = can_lead && role != PeerRole::Hanging;
        let micros = now.saturating_duration_since(self.started_at).as_micros() as u64;
        self.links.encode_probes_for_peers(
            self.first_stamp + micros,
            load,
            Some(Position::of(synced)),
            |receiver| Some(LogReport::new(replica, self.conditions.id, state, can_lead, receiver)),
            self.started_at + Duration::from_micros(micros),
        )
    }
}

#[cfg(test)]
mod tests;
