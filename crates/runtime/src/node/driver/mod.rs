//! The logic of the node loop, without threads, channels or a clock.
//!
//! [`ReplicaDriver`] passes inputs to the checked [`Node`], and decides when its timers fire. The
//! caller supplies the time, runs the driver's disk jobs, and passes their results back. The same
//! seed, inputs, times and disk results always give the same outputs.

pub(crate) mod disk;
mod elections;
mod environment;
pub(crate) mod keepalive;
pub(crate) mod output_router;
mod probes;
pub(super) mod quick;
mod requests;
mod space_admission;
pub(crate) mod space_credit;
mod status;
pub(crate) mod timers;

use super::flow::FlowControl;
use crate::errors::Failure;
use crate::machine::{RequestConstraints, RuntimeMachine};
use crate::memory::MemoryPressure;
use crate::storage::{self, Usage};
use crate::{MessageOf, StoredOf};
use disk::{DiskJob, DiskJobCompletion};
use environment::LoopEnvironment;
use output_router::{Envelope, OutputRouter};
use paxos_consensus::identity::Participation;
use paxos_consensus::kv::Kv;
use paxos_consensus::node::{CLIENT, ClientAnswer, Dropped, Node, Ready};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::free_space::Report;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use probes::ProbeSchedule;
use space_admission::SpaceAdmission;
use stateright::actor::Id;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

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

/// Runs a node with a clock.
///
/// The caller repeats four steps:
///
/// 1. Deliver the messages that the node sent to itself ([`take_own`](Self::take_own)).
/// 2. Deliver other inputs.
/// 3. Fire the timers that have expired ([`run_timers`](Self::run_timers)).
/// 4. Fetch the next job for the disk, such as a commit (`next_disk_job`).
pub struct ReplicaDriver<M: RuntimeMachine = Kv> {
    id: Id,
    node: Node<M>,
    environment: LoopEnvironment<M>,
    router: Arc<OutputRouter<M>>,
    probes: ProbeSchedule,
    space_admission: SpaceAdmission,
    /// The restrictions that the applied state puts on client requests, such as the maximum size of
    /// a command. This is the value that was last shared with the other threads.
    request_constraints: RequestConstraints,
    store_wants_applied: bool,
    /// The answers to local reads, by request number. They wait until the loop has published the
    /// state that they show.
    local_answers: Vec<(u64, ClientAnswer<M>)>,
}

fn is_learner<M: RuntimeMachine>(state: &State<M>, node: Id) -> bool {
    state.executor.settings.as_ref().is_some_and(|it| !it.latest().is_voter(node))
}

impl<M: RuntimeMachine> ReplicaDriver<M> {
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
        let flow = router.peers.links().map(|links| {
            let outbound = router.outbound.clone();
            FlowControl::new(settings.id, settings.options.clone(), links, outbound, router.memory, seed, now)
        });
        // Flow control needs measurements of the links, and a transport need not provide them.
        let options = if flow.is_some() { settings.options.clone() } else { settings.options.clone().plain() };
        let replica = Replica::new(settings.configuration.clone(), options);
        let mut environment = LoopEnvironment::new(router.clone(), flow, seed, now);
        let node =
            Node::start(settings.id, replica, stored.unwrap_or_default(), environment.space.grant, &mut environment);
        let mut driver = ReplicaDriver {
            id: settings.id,
            node,
            environment,
            router,
            probes: ProbeSchedule::new(now),
            space_admission: SpaceAdmission::default(),
            request_constraints: RequestConstraints::default(),
            store_wants_applied: false,
            local_answers: Vec::new(),
        };
        driver.update_free_space(usage);
        driver
    }

    /// Adopts the disk thread's latest information about the store's free space.
    fn update_free_space(&mut self, usage: Usage) {
        self.environment.space = *self.router.lock_space_credit();
        self.publish_free_space();
        self.router.health_samples.set_disk_space(usage, &self.environment.space);
    }

    /// Replaces the replica's options. Tests use this to reproduce a counterexample of the model
    /// checker, which takes shortcuts although no link is measured.
    pub fn set_replica_options(&mut self, options: Options) {
        self.node.set_options(options);
    }

    /// Makes the replica take a snapshot when its periodic resend timer next fires.
    pub fn request_snapshot(&mut self) {
        self.environment.is_snapshot_requested = true;
    }

    /// Turns off the automatic pacing of the leader's batches. The leader then uses
    /// [`Options::pipeline`] as a fixed limit, even if that option has its default value.
    pub(super) fn use_fixed_pipeline(&mut self) {
        self.environment.flow.iter_mut().for_each(|flow| flow.has_fixed_pipeline = true);
    }

    /// Sets the current memory pressure.
    pub fn set_memory_pressure(&mut self, pressure: MemoryPressure) {
        self.environment.pressure = pressure;
    }

    /// Replaces the replica's options while it runs. Only the limits on how many bytes the replica
    /// keeps and proposes may differ from the current options. Changing those is safe, because a
    /// restart may change them too.
    pub(super) fn set_options(&mut self, options: &Options) {
        let Options { shortcuts, flow_control, .. } = self.node.replica().options;
        self.node.set_options(Options { shortcuts, flow_control, ..options.clone() });
        self.environment.flow.iter_mut().for_each(|flow| flow.set_options(options));
        if let Some(trace) = self.router.trace() {
            trace.record_options_change(&self.node.replica().options, self.state());
        }
    }

    /// Shares with the other threads the restrictions that the applied state puts on client
    /// requests, such as the maximum size of a command. Does nothing if they are unchanged.
    fn publish_request_constraints(&mut self) {
        M::update_gauges(self.applied(), &self.router.gauges);
        let request_constraints = M::request_constraints(self.applied());
        if std::mem::replace(&mut self.request_constraints, request_constraints) != request_constraints {
            self.router.health_samples.set_request_constraints(request_constraints);
            self.router.lock_space_credit().entry_bytes = request_constraints.command_bytes;
        }
    }

    /// Sets which messages and timers reach the replica from now on. Initially, all of them do.
    pub fn set_participation(&mut self, participation: Participation) {
        self.node.set_participation(participation, &mut self.environment);
    }

    /// Returns whether the applied state, or the summary of the replica that [`view`](Self::view)
    /// returns, may have changed since the last call of this function.
    pub(super) fn take_state_changed_flag(&mut self) -> bool {
        if self.environment.has_progressed {
            self.publish_request_constraints();
            self.measure_applied_state();
        }
        std::mem::take(&mut self.environment.has_progressed)
    }

    /// Whether too many messages are waiting for the disk. The driver then takes no inputs except
    /// the disk's reports.
    pub fn is_stalled(&self) -> bool {
        self.node.waiting_messages() >= WAITING_MESSAGES_MAX
    }

    /// Handles the next message that this node sent to itself, and returns true. Returns false if
    /// there is none, or if the driver is stalled because too many messages wait for the disk.
    pub fn take_own(&mut self, now: Instant) -> bool {
        !self.is_stalled() && self.node.deliver_own_message(self.environment.at(now))
    }

    /// Whether any message that this node sent to itself is waiting to be handled.
    pub fn has_own(&self) -> bool {
        self.node.own_messages().len() > 0
    }

    /// Returns the messages that this node sent to itself and has not handled yet, in order.
    pub fn own(&self) -> impl Iterator<Item = &MessageOf<M>> {
        self.node.own_messages()
    }

    /// Saves the decisions that are so far only in memory. A cluster recovered from this disk would
    /// otherwise lack them. Call this when the node stops.
    pub(super) fn save_decisions_before_stop(&mut self, now: Instant) {
        self.router.outbound.lock().is_closed = true;
        self.node.save_before_stop(self.environment.at(now));
    }

    /// Handles a message from node `src`.
    pub fn take_message(&mut self, src: Id, message: MessageOf<M>, now: Instant) {
        self.take_with_report(src, (message, None), now);
    }

    /// Like [`take_message`](Self::take_message), for a message that may carry its sender's
    /// report of free disk space.
    pub fn take_with_report(&mut self, src: Id, envelope: Envelope<M>, now: Instant) {
        let (message, report) = envelope;
        if Report::goes_with::<M>(&message) && is_learner(self.state(), src) {
            self.router.health_samples.set_learner_is_full(src, report.is_some_and(|report| report.free == 0));
        }
        self.router.round_trips.record_received::<M>(src, &message, now);
        if self.apply_election_preference(src, &message, now) {
            // The sender repeats a message that is dropped.
            let _ = self.node.on_message(src, message, report, self.environment.at(now));
        }
    }

    /// Asks the replica to hand the leadership over to `to`, or else to the nearest voter that has
    /// caught up.
    pub fn hand_over(&mut self, mut to: Option<Id>, now: Instant) {
        if let Some(flow) = &mut self.environment.flow {
            let state = self.node.state();
            flow.begin_handover(to, state, now);
            let Some(first) = to.or_else(|| flow.next_successor(state, &self.router.health_samples, now)) else {
                return;
            };
            to = Some(first);
        }
        self.take_message(Id::from(CLIENT), Message::HandOver { to }, now);
    }

    /// Fires the timers that have expired by `now`, and answers the client requests that have timed
    /// out. Timers that are set during this call wait for the next call, even those without a
    /// delay.
    pub fn run_timers(&mut self, now: Instant) {
        for (at, timer) in self.environment.timers.expired_timers(now) {
            if self.is_stalled() {
                break;
            }
            // An earlier step of this loop may have cancelled or reset the timer.
            if self.environment.timers.is_set_to_expire_at(&timer, at) && !self.postpone_timer_if_needed(&timer, now) {
                self.run_out(&timer, now);
            }
        }
        self.raise_replies_max_if_needed(now);
        self.router.clients().time_out_overdue_requests(now);
    }

    /// Postpones `timer` if the links or the disks need more time. Returns whether it did.
    fn postpone_timer_if_needed(&mut self, timer: &Timer, now: Instant) -> bool {
        let Some(flow) = &mut self.environment.flow else { return false };
        let time_left = match timer {
            Timer::Election => flow.postpone_election(self.node.replica(), self.node.state(), now),
            Timer::Deadline(number) => self.extend_deadline(*number, now),
            Timer::Flush | Timer::Resend => None,
        };
        time_left.map(|time_left| self.environment.timers.set(timer.clone(), time_left..time_left, now)).is_some()
    }

    /// Returns all timers that are set, whether they have expired or not.
    pub fn timers(&self) -> impl Iterator<Item = &Timer> {
        self.environment.timers.pending_timers()
    }

    /// Fires `timer` at `now`, even if it is not due yet. Returns false if it is not set.
    pub fn run_out(&mut self, timer: &Timer, now: Instant) -> bool {
        if !self.environment.timers.cancel(timer) {
            return false;
        }
        let result = self.node.on_timer(timer.clone(), self.environment.at(now));
        if let Err(dropped) = result {
            let delay = match dropped {
                Dropped::NotParticipating => NOT_PARTICIPATING_TIMER_DELAY,
                Dropped::NoSpace => TIMER_DELAY_WHILE_STORE_FULL..TIMER_DELAY_WHILE_STORE_FULL,
            };
            self.environment.timers.set(timer.clone(), delay, now);
        }
        if *timer == Timer::Resend && result != Err(Dropped::NotParticipating) {
            self.update_space_on_tick();
        }
        if *timer == Timer::Resend && result.is_ok() {
            self.update_learner_space();
            self.update_request_deadlines(now);
        }
        true
    }

    /// Sends the messages that the node releases, and returns its next job for the disk, if any.
    pub fn next_disk_job(&mut self, now: Instant) -> Option<DiskJob<M>> {
        self.router.clients().send_answers(std::mem::take(&mut self.local_answers), now);
        let can_lead = self.can_lead();
        if let Some(flow) = &mut self.environment.flow {
            let probes = flow.due_probes(self.node.replica(), self.node.state(), self.node.stored(), can_lead, now);
            probes.into_iter().for_each(|(peer, probe)| self.router.peers.send_probe(peer, probe));
        }
        let Ready { released, job } = self.node.poll(self.next_space_probe_at().is_some_and(|at| at <= now));
        self.router.dispatch_messages(released, now);
        let mut job = DiskJob { job: job?, applied: None };
        if let Some(value) = job.saves() {
            self.router.keepalive.set_is_writing_snapshot(storage::changes_snapshots(self.node.stored(), value));
            if let Some(trace) = self.router.trace() {
                trace.mark_saves_submitted();
            }
            job.applied = self.store_wants_applied.then(|| Box::new(self.state().executor.clone()));
        }
        if let Some(flow) = &mut self.environment.flow {
            flow.record_commit_start(now);
            self.router.keepalive.set_heartbeat_repeat_time_for_commit(flow.disk_hang_timeout());
        }
        Some(job)
    }

    /// Returns when to probe the store for free space, or `None` if it has enough or is busy.
    fn next_space_probe_at(&self) -> Option<Instant> {
        let is_short = self.node.is_full() || self.environment.space.is_free_space_low();
        (is_short && !self.node.awaits_disk()).then_some(self.probes.next_at)
    }

    /// Whether a disk job (a commit, or a check for free space) has started and not yet completed.
    pub fn awaits_disk(&self) -> bool {
        self.node.awaits_disk()
    }

    /// Returns the time after which a commit counts as hung, based on the recent commits.
    pub(super) fn disk_hang_timeout(&self) -> Duration {
        self.environment.flow.as_ref().map_or(Duration::ZERO, FlowControl::disk_hang_timeout)
    }

    /// Whether the current batch holds unsaved state or unsent messages.
    pub(super) fn has_outputs(&self) -> bool {
        self.node.has_outputs()
    }

    /// Handles the result of the disk's job. An error says why the node must stop.
    pub fn handle_disk_completion(&mut self, completion: DiskJobCompletion<M>, now: Instant) -> Result<(), Failure> {
        self.router.keepalive.set_is_writing_snapshot(false);
        self.router.keepalive.set_heartbeat_repeat_time_for_commit(Duration::ZERO);
        // A store can ask for the applied state, in order to write a snapshot early. Ignore that
        // request if snapshots are costly: `kept_log.rs` then decides whether one is worth it.
        self.store_wants_applied = completion.wants_applied && !M::HAS_COSTLY_SNAPSHOTS;
        self.environment.flow.iter_mut().for_each(|flow| flow.record_commit_end(completion.at));
        self.update_free_space(completion.usage.unwrap_or_else(|| self.router.health_samples.disk_space().0));
        if let Some(why) = completion.why_full {
            tracing::warn!(
                why,
                "the store is full: the replica restarts from its saved state, and drops inputs that cannot be saved"
            );
        }
        let completion = completion.result?;
        if completion.is_committed() {
            self.environment.has_progressed = true;
        } else {
            self.probes.back_off(now);
        }
        self.node.on_completion(completion, self.environment.at(now));
        self.log_change_of_fullness();
        Ok(())
    }

    /// Returns when the driver next has work to do, unless an input arrives earlier.
    pub fn next_wake(&self) -> Option<Instant> {
        let timer = if self.is_stalled() { None } else { self.environment.timers.next_expiry() };
        let probe = self.next_space_probe_at();
        let heartbeat = self.router.outbound.lock().held_heartbeat_deadline();
        [timer, probe, heartbeat, self.router.clients().next_timeout_at()].into_iter().flatten().min()
    }

    pub(super) fn state(&self) -> &State<M> {
        self.node.state()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests;
