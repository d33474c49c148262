//! The logic of the node loop, without threads, channels or a clock.
//!
//! [`ReplicaDriver`] feeds inputs to the replica and collects the outputs in a [`Batch`]. The
//! caller supplies the time, runs the driver's disk jobs, and passes their results back. In a
//! running node the caller is the actor thread (`run.rs`); in tests it is a simulation. The same
//! seed, inputs, times and disk results always give the same outputs.

pub(crate) mod batch;
pub(crate) mod disk;
pub(crate) mod disk_space;
mod elections;
pub(crate) mod keepalive;
mod measurements;
pub(crate) mod output_router;
mod own_messages;
pub(super) mod quick;
mod requests;
mod space_admission;
pub(crate) mod space_credit;
mod status;
pub(crate) mod timers;

use super::flow::{FlowControl, is_leader_without_vote};
use crate::errors::Failure;
use crate::machine::{Hosted, RequestConstraints};
use crate::memory::MemoryPressure;
use crate::storage::{self, Usage};
use crate::telemetry::log_throttle::count_and_log_dropped;
use crate::{MessageOf, StoredOf};
use batch::Batch;
use disk::{DiskJob, DiskJobCompletion, Outcome};
use disk_space::DiskSpace;
use output_router::{Envelope, OutputRouter};
use own_messages::SelfMessageQueue;
use paxos_consensus::identity::Participation;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::free_space::{self, SpaceReports};
use paxos_consensus::replica::message::{Message, Request};
use paxos_consensus::replica::retained::RetainedState;
use paxos_consensus::replica::unsaved::UnsavedDecisions;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::Input;
use space_admission::SpaceAdmission;
use stateright::actor::{Actor, Command as Output, Id, Out};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use timers::Timers;

/// The sender ID under which the replica receives client requests. No node has this number.
const CLIENT_SENDER_ID: usize = u32::MAX as usize;
/// When this many messages wait for the disk, the driver takes no more inputs until a commit is
/// done.
const WAITING_MESSAGES_MAX: usize = 16 * 1024;
/// How long a timer is postponed if firing it would save state that does not fit in the full store.
const TIMER_DELAY_WHILE_STORE_FULL: Duration = Duration::from_millis(500);
/// How long a timer is postponed if the node's [`Participation`] forbids handling that timer, for
/// example because the node was excluded from the cluster. The delay is random, so that nodes do
/// not retry at the same time.
const NOT_PARTICIPATING_TIMER_DELAY: Range<Duration> = Duration::from_millis(20)..Duration::from_millis(200);

/// The parameters with which a node starts.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The node's number.
    pub id: Id,
    /// The members of the cluster at the first slot.
    pub configuration: Configuration,
    /// The options of the replica.
    pub options: Options,
    /// The capacity of each input queue: peer messages, writes, and urgent requests such as reads.
    pub inputs_max: usize,
}

/// Runs a replica: keeps its timers, and holds back its outputs until the state that they depend on
/// is saved.
///
/// The caller repeats four steps:
///
/// 1. Deliver the messages that the node sent to itself ([`take_own`](Self::take_own)).
/// 2. Deliver other inputs.
/// 3. Fire the timers that have expired ([`run_timers`](Self::run_timers)).
/// 4. Fetch the next job for the disk, such as a commit (`next_disk_job`).
pub struct ReplicaDriver<M: Hosted = Kv> {
    replica: Replica<M>,
    id: Id,
    /// The replica's state. It is `None` while the replica handles an input: the state is moved
    /// into the handler, so that the handler changes it in place instead of cloning it.
    state: Option<State<M>>,
    timers: Timers,
    /// Flow control. `None` if the transport does not measure its links.
    flow: Option<FlowControl<M>>,
    batch: Batch<M>,
    to_self: SelfMessageQueue<M>,
    awaits_disk: bool,
    space: DiskSpace<M>,
    space_admission: SpaceAdmission,
    /// The latest free-space report of each node.
    reports: SpaceReports,
    /// The free disk space at a quorum, in bytes: a cache of [`SpaceReports::quorum_free_space`].
    /// Every free-space report and every input other than a client request clears the cache.
    free_at_quorum: Option<u64>,
    /// When a full store forces the replica to restart, this keeps the applied state from before
    /// the restart. Local reads are answered from that state until the replica has caught up.
    retained: RetainedState<M>,
    router: Arc<OutputRouter<M>>,
    /// The replica's durable state, as last committed to disk.
    stored: StoredOf<M>,
    unsaved: UnsavedDecisions,
    participation: Participation,
    /// Whether the applied state, or the summary of the replica that [`view`](Self::view) returns,
    /// may have changed since the last call of [`ReplicaDriver::take_state_changed_flag`].
    has_progressed: bool,
    /// The restrictions that the applied state puts on client requests, such as the maximum size of
    /// a command. This is the value that was last shared with the other threads.
    request_constraints: RequestConstraints,
    /// Whether the replica is to take a snapshot when its resend timer next fires.
    is_snapshot_requested: bool,
    pressure: MemoryPressure,
    store_wants_applied: bool,
}

fn is_learner<M: Hosted>(state: &State<M>, node: Id) -> bool {
    state.executor.settings.as_ref().is_some_and(|it| !it.latest().is_voter(node))
}

/// The input of one replica step.
enum ReplicaInput<M: Hosted> {
    Message(Id, MessageOf<M>),
    Timer(Timer),
}

impl<M: Hosted> ReplicaInput<M> {
    /// Returns this input in the form in which the trace records it.
    fn to_trace_input(&self) -> Input<MessageOf<M>, Timer> {
        match self {
            ReplicaInput::Message(src, msg) => Input::Deliver { src: *src, msg: msg.clone() },
            ReplicaInput::Timer(timer) => Input::Timeout(timer.clone()),
        }
    }
}

impl<M: Hosted> ReplicaDriver<M> {
    /// Starts a replica at time `now` from the durable state `stored`. `usage` says how full the
    /// store is. `seed` seeds the random delays of timers.
    pub fn new(
        settings: &Settings,
        stored: Option<StoredOf<M>>,
        usage: Usage,
        router: Arc<OutputRouter<M>>,
        seed: u64,
        now: Instant,
    ) -> ReplicaDriver<M> {
        router.health_samples.set_timeouts(super::Timeouts::from_options(&settings.options), Default::default());
        router.lock_space_credit().update_from_usage(usage);
        let space_credit = *router.lock_space_credit();
        let flow = router.peers.links().map(|links| {
            let outbound = router.outbound.clone();
            FlowControl::new(settings.id, settings.options.clone(), links, outbound, router.memory, seed, now)
        });
        // Flow control needs measurements of the links, and a transport need not provide them.
        let options = if flow.is_some() { settings.options.clone() } else { settings.options.clone().plain() };
        let mut driver = ReplicaDriver {
            replica: Replica::new(settings.configuration.clone(), options),
            id: settings.id,
            state: None,
            timers: Timers::new(seed),
            flow,
            batch: Batch::default(),
            to_self: SelfMessageQueue::default(),
            awaits_disk: false,
            space: DiskSpace::new(space_credit, now),
            space_admission: SpaceAdmission::default(),
            reports: SpaceReports::default(),
            free_at_quorum: None,
            retained: RetainedState::default(),
            router,
            stored: StoredOf::<M>::default(),
            unsaved: UnsavedDecisions::default(),
            participation: Participation::default(),
            has_progressed: true,
            request_constraints: RequestConstraints::default(),
            is_snapshot_requested: false,
            pressure: MemoryPressure::Low,
            store_wants_applied: false,
        };
        driver.start_replica(&stored, now);
        driver.update_free_space(usage);
        driver
    }

    /// Starts the replica from the durable state `stored`.
    fn start_replica(&mut self, stored: &Option<StoredOf<M>>, now: Instant) {
        self.timers.clear();
        self.flow.iter_mut().for_each(FlowControl::reset_route);
        self.router.outbound.lock().clear_peer_progress();
        self.stored = stored.clone().unwrap_or_default();
        self.unsaved = UnsavedDecisions::default();
        self.has_progressed = true;
        let mut out = Out::new();
        let state = self.replica.on_start(self.id, stored, &mut out);
        if let Some(trace) = self.router.trace() {
            trace.record_start(self.id, &self.replica, stored);
            trace.record_step(Input::Start, &self.replica, &out, &state);
        }
        self.state = Some(state);
        self.apply_outputs(out, now);
    }

    /// Restarts the replica from `stored` after a commit failed for lack of space. As in a crash,
    /// the steps since `stored` are lost. This is safe because the messages that depend on their
    /// saves were held back, and have not left the node.
    fn restart_from_store(&mut self, stored: &Option<StoredOf<M>>, why: &str, now: Instant) {
        tracing::warn!(
            why,
            "the store is full: the replica restarts from its saved state, and drops inputs that cannot be saved"
        );
        self.batch = Batch::default();
        self.to_self = SelfMessageQueue::default();
        self.retained.keep(
            self.state.as_ref().expect("the replica's state should be present, because no input is being handled"),
        );
        self.start_replica(stored, now);
        self.router.clients().fail_admitted_as_unknown();
        // A restarted replica must save a new incarnation number before it answers any request,
        // even a read. It does so on its first request. Trigger that save now with a barrier,
        // while nothing else has changed and the save is small. A later save would also include
        // everything learned since the restart. It might not fit in the full store, and the replica
        // could then serve no reads. The barrier has request number 0, for which no client waits.
        let request = Request::Barrier;
        self.step(
            ReplicaInput::Message(Id::from(CLIENT_SENDER_ID), Message::Request { number: 0, timeout_ms: 1, request }),
            now,
        );
    }

    /// Hands one input to the replica, and returns whether the step took effect. If the step's save
    /// does not fit in the store, undoes the step, drops the input and returns false.
    fn step(&mut self, step: ReplicaInput<M>, now: Instant) -> bool {
        let state =
            self.state.take().expect("the replica's state should be present, because no input is being handled");
        let measured = self.measure_resource_conditions(&step, &state, now);
        let is_from_peer = matches!(step, ReplicaInput::Message(src, _) if src != Id::from(CLIENT_SENDER_ID));
        self.free_at_quorum.take_if(|_| !matches!(step, ReplicaInput::Message(_, Message::Request { .. })));
        self.replica.set_measurements(measured);
        let previous_leader = state.following;
        let applied_before = state.executor.applied;
        let was_leaving = is_leader_without_vote(self.id, &state);
        // Only a full store can require undoing the step, so only then is the state cloned.
        let state_before = self.space.is_full().then(|| state.clone());
        let mut cow = Cow::Owned(state);
        let mut out = Out::new();
        let traced = self.router.trace().map(|trace| (trace, step.to_trace_input()));
        match step {
            ReplicaInput::Message(src, message) => self.replica.on_msg(self.id, &mut cow, src, message, &mut out),
            ReplicaInput::Timer(timer) => self.replica.on_timeout(self.id, &mut cow, &timer, &mut out),
        }
        let lacks_space = |output: &_| matches!(output, Output::Save(value) if self.space.lacks_space_to_save(value));
        if let Some(state_before) = state_before
            && out.iter().any(lacks_space)
        {
            self.state = Some(state_before);
            count_and_log_dropped(
                "store_full",
                "an input to the replica, because the state that it would save does not fit into the store",
            );
            return false;
        }
        let state = cow.into_owned();
        if let Some((trace, input)) = traced {
            trace.record_step(input, &self.replica, &out, &state);
        }
        self.retained.release(&state);
        self.to_self.release_early_votes(state.durable.decided);
        self.flow.iter_mut().for_each(|flow| flow.record_round_starts(&state, now));
        if measured.credit.is_some() {
            self.reports.cache_proposal_sizes(&state);
        }
        // The checks of disk IDs read `view()`. Until the first slot is applied, that view also
        // shows whether the replica has voted, which any input may change.
        self.has_progressed |= applied_before == 0 || state.executor.applied != applied_before;
        let has_waiting_requests = !state.gateway.writes.is_empty() || !state.gateway.reads.is_empty();
        if state.following != previous_leader {
            self.router.outbound.lock().on_leader_change(state.following);
            self.flow.iter_mut().for_each(|flow| flow.on_leader_change(&state, now));
        }
        if is_from_peer && out.iter().any(|output| matches!(output, Output::Send(_, Message::Reply { .. }))) {
            self.flow.iter_mut().for_each(FlowControl::record_peer_answer);
        }
        // The previous leader may have lost the requests that this node forwarded to it.
        let must_resend_requests =
            has_waiting_requests && state.following.is_some() && state.following != previous_leader;
        // A leader that has just ceased to be a voter must transfer its leadership at once. With
        // fast disks, its removal would complete before the resend timer next fires. The peers
        // would then refuse the transfer, and wait for an election timeout.
        let must_hand_over = !was_leaving && is_leader_without_vote(self.id, &state);
        self.state = Some(state);
        self.apply_outputs(out, now);
        self.count_applied_operations(applied_before);
        // The replica resends requests and transfers its leadership only when its resend timer
        // fires, so make that timer expire now.
        if (must_resend_requests || must_hand_over) && self.timers.cancel(&Timer::Resend) {
            self.timers.set(Timer::Resend, Duration::ZERO..Duration::ZERO, now);
        }
        true
    }

    /// Adopts the disk thread's latest information about the store's free space.
    fn update_free_space(&mut self, usage: Usage) {
        self.space.space_credit = *self.router.lock_space_credit();
        self.publish_free_space();
        self.router.health_samples.set_disk_space(usage, &self.space.space_credit);
    }

    /// Replaces the replica's options. Tests use this to reproduce a counterexample of the model
    /// checker, which takes shortcuts although no link is measured.
    pub fn set_replica_options(&mut self, options: Options) {
        self.replica.options = options;
    }

    /// Makes the replica take a snapshot when its periodic resend timer next fires.
    pub fn request_snapshot(&mut self) {
        self.is_snapshot_requested = true;
    }

    /// Turns off the automatic pacing of the leader's batches. The leader then uses
    /// [`Options::pipeline`] as a fixed limit, even if that option has its default value.
    pub(super) fn use_fixed_pipeline(&mut self) {
        self.flow.iter_mut().for_each(|flow| flow.has_fixed_pipeline = true);
    }

    /// Sets the current memory pressure.
    pub fn set_memory_pressure(&mut self, pressure: MemoryPressure) {
        self.pressure = pressure;
    }

    /// Replaces the replica's options while it runs. Only the limits on how many bytes the replica
    /// keeps and proposes may differ from the current options. Changing those is safe, because a
    /// restart may change them too.
    pub(super) fn set_options(&mut self, options: &Options) {
        let Options { shortcuts, flow_control, .. } = self.replica.options;
        self.replica.options = Options { shortcuts, flow_control, ..options.clone() };
        self.flow.iter_mut().for_each(|flow| flow.set_options(options));
        if let Some(trace) = self.router.trace() {
            trace.record_options_change(&self.replica.options, self.state());
        }
    }

    /// Shares with the other threads the restrictions that the applied state puts on client
    /// requests, such as the maximum size of a command. Does nothing if they are unchanged.
    fn publish_request_constraints(&mut self) {
        let request_constraints = M::request_constraints(self.applied());
        if std::mem::replace(&mut self.request_constraints, request_constraints) != request_constraints {
            self.router.health_samples.set_request_constraints(request_constraints);
            self.router.lock_space_credit().entry_bytes = request_constraints.command_bytes;
        }
    }

    /// Carries out the outputs of one replica step. Timers are set immediately, while the saved
    /// state and the messages go into the batch. The save is added first, because no message of the
    /// step may leave before that save is synced.
    fn apply_outputs(&mut self, out: Out<Replica<M>>, now: Instant) {
        if let Some(Output::Save(value)) = out.iter().rfind(|output| matches!(output, Output::Save(_))) {
            self.batch.record_state_to_save(value.clone());
        }
        let state =
            self.state.as_ref().expect("the replica's state should be present, because no input is being handled");
        for output in out {
            match output {
                Output::SetTimer(timer, range) => {
                    let flow = self.flow.as_mut().filter(|_| timer == Timer::Election);
                    let drawn = self.timers.set(timer, range, now);
                    flow.into_iter().for_each(|flow| flow.start_election_timer(drawn, now));
                }
                Output::CancelTimer(timer) => {
                    self.timers.cancel(&timer);
                }
                Output::Save(_) => {}
                Output::Send(client, reply @ Message::Reply { .. }) => self.batch.queue_message(Some((client, reply))),
                Output::Send(dst, message) => {
                    let measured = self.flow.as_mut().map(|flow| flow.record_sent_message(dst, &message, state));
                    let is_sent =
                        dst == self.id || self.router.outbound.lock().should_send(dst, &message, state, measured);
                    self.batch.queue_message(is_sent.then_some((dst, message)));
                }
                Output::ChooseRandom(..) => unreachable!("the replica should never output `ChooseRandom`"),
            }
        }
    }

    /// Sets which messages and timers reach the replica from now on. Initially, all of them do.
    pub fn set_participation(&mut self, participation: Participation) {
        if participation == Participation::Excluded && self.participation != participation {
            self.router.clients().fail_admitted_as_unknown();
        }
        self.participation = participation;
    }

    /// Returns whether the applied state, or the summary of the replica that [`view`](Self::view)
    /// returns, may have changed since the last call of this function.
    pub(super) fn take_state_changed_flag(&mut self) -> bool {
        if self.has_progressed {
            self.publish_request_constraints();
            self.measure_applied_state();
        }
        std::mem::take(&mut self.has_progressed)
    }

    /// Passes a message to the replica. Drops the message if the node's [`Participation`] forbids
    /// handling it, for example because the node was excluded from the cluster. Also drops a
    /// pre-vote with which this node would win against a peer that is far ahead.
    fn deliver_message(&mut self, src: Id, message: MessageOf<M>, now: Instant) {
        if self.participation.takes_message(&message) && self.apply_election_preference(src, &message, now) {
            self.step(ReplicaInput::Message(src, message), now);
        }
    }

    /// Whether too many messages are waiting for the disk. The driver then takes no inputs except
    /// the disk's reports.
    pub fn is_stalled(&self) -> bool {
        self.batch.len() >= WAITING_MESSAGES_MAX
    }

    /// Handles the next message that this node sent to itself, and returns true. Returns false if
    /// there is none, or if the driver is stalled because too many messages wait for the disk.
    pub fn take_own(&mut self, now: Instant) -> bool {
        if self.is_stalled() {
            return false;
        }
        let Some(message) = self.to_self.pop(self.id, self.state().durable.decided) else { return false };
        self.deliver_message(self.id, message, now);
        true
    }

    /// Whether any message that this node sent to itself is waiting to be handled.
    pub fn has_own(&self) -> bool {
        !self.to_self.ready.is_empty()
    }

    /// Returns the messages that this node sent to itself and has not handled yet, in order.
    pub fn own(&self) -> impl Iterator<Item = &MessageOf<M>> {
        self.to_self.ready.iter()
    }

    /// Saves the decisions that are so far only in memory. A cluster recovered from this disk would
    /// otherwise lack them. Call this when the node stops.
    pub(super) fn save_decisions_before_stop(&mut self, now: Instant) {
        self.router.outbound.lock().is_closed = true;
        let durable = self.state().durable.clone();
        let is_full = self.space.is_full();
        if let Some(timer) = self.unsaved.timer_before_stop(&self.stored, &durable, is_full) {
            self.step(ReplicaInput::Timer(timer), now);
        }
    }

    /// Drops the node's messages to itself. Call this when the node stops.
    pub(super) fn drop_messages_to_self(&mut self) {
        self.to_self = SelfMessageQueue::default();
    }

    /// Handles a message from node `src`.
    pub fn take_message(&mut self, src: Id, message: MessageOf<M>, now: Instant) {
        self.take_with_report(src, (message, None), now);
    }

    /// Like [`take_message`](Self::take_message), for a message that may carry its sender's
    /// report of free disk space.
    pub fn take_with_report(&mut self, src: Id, envelope: Envelope<M>, now: Instant) {
        let (message, report) = envelope;
        if free_space::Report::goes_with::<M>(&message) {
            self.reports.record_report(src, report.unwrap_or(free_space::Report::UNLIMITED));
            if is_learner(self.state(), src) {
                self.router.health_samples.set_learner_is_full(src, report.is_some_and(|report| report.free == 0));
            }
            self.free_at_quorum = None;
        }
        self.router.round_trips.record_received::<M>(src, &message, now);
        self.deliver_message(src, message, now);
    }

    /// Asks the replica to hand the leadership over to `to`, or else to the nearest voter that has
    /// caught up.
    pub fn hand_over(&mut self, mut to: Option<Id>, now: Instant) {
        if let (Some(flow), Some(state)) = (&mut self.flow, &self.state) {
            flow.begin_handover(to, state, now);
            let Some(first) = to.or_else(|| flow.next_successor(state, &self.router.health_samples, now)) else {
                return;
            };
            to = Some(first);
        }
        self.deliver_message(Id::from(CLIENT_SENDER_ID), Message::HandOver { to }, now);
    }

    /// Fires the timers that have expired by `now`, and answers the client requests that have timed
    /// out. Timers that are set during this call wait for the next call, even those without a
    /// delay.
    pub fn run_timers(&mut self, now: Instant) {
        for (at, timer) in self.timers.expired_timers(now) {
            if self.is_stalled() {
                break;
            }
            // An earlier step of this loop may have cancelled or reset the timer.
            if self.timers.is_set_to_expire_at(&timer, at) && !self.postpone_timer_if_needed(&timer, now) {
                self.run_out(&timer, now);
            }
        }
        self.raise_replies_max_if_needed(now);
        self.router.clients().time_out_overdue_requests(now);
    }

    /// Postpones `timer` if the links or the disks need more time. Returns whether it did.
    fn postpone_timer_if_needed(&mut self, timer: &Timer, now: Instant) -> bool {
        let (Some(flow), Some(state)) = (&mut self.flow, &self.state) else { return false };
        let time_left = match timer {
            Timer::Election => flow.postpone_election(&self.replica, state, now),
            Timer::Deadline(number) => self.extend_deadline(*number, now),
            Timer::Flush | Timer::Resend => None,
        };
        time_left.map(|time_left| self.timers.set(timer.clone(), time_left..time_left, now)).is_some()
    }

    /// Returns all timers that are set, whether they have expired or not.
    pub fn timers(&self) -> impl Iterator<Item = &Timer> {
        self.timers.pending_timers()
    }

    /// Fires `timer` at `now`, even if it is not due yet. Returns false if it is not set.
    pub fn run_out(&mut self, timer: &Timer, now: Instant) -> bool {
        if !self.timers.cancel(timer) {
            return false;
        }
        if !self.participation.takes_timer(timer, self.state().executor.applied) {
            self.timers.set(timer.clone(), NOT_PARTICIPATING_TIMER_DELAY, now);
        } else if !self.step(ReplicaInput::Timer(timer.clone()), now) {
            self.timers.set(timer.clone(), TIMER_DELAY_WHILE_STORE_FULL..TIMER_DELAY_WHILE_STORE_FULL, now);
        } else if *timer == Timer::Resend {
            self.update_learner_space();
            self.update_request_deadlines(now);
        }
        true
    }

    /// Returns the next job for the disk, if any: a commit, or a probe for free space. Also sends
    /// the pending messages that do not depend on unsaved state.
    ///
    /// While the disk is busy, this returns `None` and releases nothing, because any pending
    /// message may depend on a commit that is still in progress.
    pub fn next_disk_job(&mut self, now: Instant) -> Option<DiskJob<M>> {
        let can_lead = self.can_lead();
        if let (Some(flow), Some(state)) = (&mut self.flow, &self.state) {
            let probes = flow.due_probes(&self.replica, state, &self.stored, can_lead, now);
            probes.into_iter().for_each(|(peer, probe)| self.router.peers.send_probe(peer, probe));
        }
        if self.awaits_disk {
            // Send none of the batch's messages. Send only a heartbeat that flow control has held
            // back, if its delay is over.
            self.router.dispatch_messages(&mut Default::default(), now);
            return None;
        }
        self.to_self.ready.extend(self.router.dispatch_messages(&mut self.batch.before_save, now));
        // A check for free disk space takes priority over a commit. Otherwise a steady load of
        // small saves would postpone the check for ever.
        let job = if self.space.next_space_probe_at().is_some_and(|at| at <= now) {
            DiskJob::Probe(self.space.state_awaiting_disk_space(&self.state().durable))
        } else if let Some(value) = &self.batch.save {
            self.router.keepalive.set_is_writing_snapshot(storage::changes_snapshots(&self.stored, value));
            if let Some(trace) = self.router.trace() {
                trace.mark_saves_submitted();
            }
            if self.store_wants_applied {
                self.batch.applied = Some(Box::new(self.state().executor.clone()));
            }
            self.batch.replaces = Some(self.stored.clone());
            let next = Batch { before_save: std::mem::take(&mut self.batch.before_save), ..Batch::default() };
            DiskJob::Commit(std::mem::replace(&mut self.batch, next))
        } else {
            return None;
        };
        self.awaits_disk = true;
        if let Some(flow) = &mut self.flow {
            flow.record_commit_start(now);
            self.router.keepalive.set_heartbeat_repeat_time_for_commit(flow.disk_hang_timeout());
        }
        Some(job)
    }

    /// Whether a disk job (a commit, or a check for free space) has started and not yet completed.
    pub fn awaits_disk(&self) -> bool {
        self.awaits_disk
    }

    /// Returns the time after which a commit counts as hung, based on the recent commits.
    pub(super) fn disk_hang_timeout(&self) -> Duration {
        self.flow.as_ref().map_or(Duration::ZERO, FlowControl::disk_hang_timeout)
    }

    /// Whether the current batch holds unsaved state or unsent messages.
    pub(super) fn has_outputs(&self) -> bool {
        self.batch.save.is_some() || self.batch.len() > 0
    }

    /// Handles the result of the disk's job. An error says why the node must stop.
    pub fn handle_disk_completion(&mut self, completion: DiskJobCompletion<M>, now: Instant) -> Result<(), Failure> {
        assert!(self.awaits_disk, "a disk job should be in progress when its completion arrives");
        self.awaits_disk = false;
        self.router.keepalive.set_is_writing_snapshot(false);
        self.router.keepalive.set_heartbeat_repeat_time_for_commit(Duration::ZERO);
        // A store can ask for the applied state, in order to write a snapshot early. Ignore that
        // request if the state machine is an embedding application's own: `kept_log.rs` then
        // decides whether a snapshot is worth its cost.
        self.store_wants_applied = completion.wants_applied && (M::IS_BUILT_IN || !M::IS_EMBEDDED);
        self.flow.iter_mut().for_each(|flow| flow.record_commit_end(completion.at));
        self.update_free_space(completion.usage.unwrap_or_else(|| self.router.health_samples.disk_space().0));
        match completion.outcome {
            Outcome::Committed(to_self, stored) => {
                self.to_self.ready.extend(to_self);
                self.stored = stored.clone();
                self.has_progressed = true;
                self.space.record_commit(stored);
            }
            Outcome::Full { why, failed, stored } => {
                self.space.record_out_of_space(stored.as_ref(), &failed, now);
                self.restart_from_store(&stored, &why, now);
                return Ok(());
            }
            Outcome::Probed { has_room } => self.space.record_probe(has_room, now),
            Outcome::Failed(why) => return Err(why),
        }
        self.log_change_of_fullness();
        Ok(())
    }

    /// Returns when the driver next has work to do, unless an input arrives earlier.
    pub fn next_wake(&self) -> Option<Instant> {
        let timer = if self.is_stalled() { None } else { self.timers.next_expiry() };
        let probe = self.space.next_space_probe_at().filter(|_| !self.awaits_disk);
        let heartbeat = self.router.outbound.lock().held_heartbeat_deadline();
        [timer, probe, heartbeat, self.router.clients().next_timeout_at()].into_iter().flatten().min()
    }

    pub(super) fn state(&self) -> &State<M> {
        self.state.as_ref().expect("the replica's state should be present, because no input is being handled")
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests;
