//! One iteration of the node loop: it passes the queued inputs to the replica, gives the disk
//! thread its next job, and publishes the results. `run.rs` has the threads that run the loop.

use super::channels::{
    Common, NodeLoopInbox, NodeLoopInput, NodeStatePublishers, NodeThreadSignals, ParticipationStatus, PeerMessage,
    Status,
};
use super::driver::disk::{DiskJob, DiskJobCompletion};
use super::driver::output_router::OutputRouter;
use super::driver::{ReplicaDriver, Settings};
use super::health::cluster_settings::SettingsMismatchLogger;
use super::health::differing_state;
use super::health::health_samples::{ClusterEventKind, EventLoopHealthSample};
use super::health::leadership::LeaderChangeLogger;
use super::health::member_events;
use super::health::peer_contact::PeerSilenceTracker;
use super::kept_log::LogSizeSnapshotTrigger;
use super::memory_guard::MemoryGuard;
use super::stale_snapshot::StaleSnapshotDetector;
use crate::errors::Failure;
use crate::host::now;
use crate::machine::RuntimeMachine;
use crate::memory::MemoryPressure;
use crate::node::observer::observe;
use crossbeam_channel::{Receiver, Sender, TryRecvError};
use paxos_consensus::identity::Participation;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::settings::Settings as CommonSettings;
use paxos_consensus::replica::snapshot_items::SnapshotItem;
use paxos_consensus::replica::{Options, State};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The maximum number of passes over the input queues between two checks of the timers. A pass
/// takes at most one input from each queue.
const INPUT_PASSES_PER_TIMER_CHECK: usize = 1024;
/// The maximum number of rounds in which a thread other than the node's own (the actor thread)
/// processes the messages that the node has sent to itself. Messages that remain after these rounds
/// are left to the actor thread.
const SELF_MESSAGE_PASSES_MAX: usize = 4;
/// How often the loop polls for changes that do not wake it. It checks the memory pressure, whether
/// the node has been barred from voting and serving (fenced), and whether the node's handles and
/// its disk thread still exist.
const LOOP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the node takes an early snapshot, to free its log, while memory is tight but not
/// exhausted. This is longer than `LOOP_POLL_INTERVAL`, because memory may stay tight indefinitely.
const TIGHT_MEMORY_SNAPSHOT_INTERVAL: Duration = Duration::from_millis(150);
/// The minimum time that a stopping node waits for its last commits.
const STOP_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The state of the node loop: the driver, its channels, and the monitors that observe it.
pub(super) struct EventLoop<M: RuntimeMachine> {
    driver: ReplicaDriver<M>,
    router: Arc<OutputRouter<M>>,
    inbox: NodeLoopInbox<M>,
    publish: NodeStatePublishers<M>,
    signals: Arc<NodeThreadSignals>,
    jobs: Sender<DiskJob<M>>,
    completions: Receiver<DiskJobCompletion<M>>,
    iterations: u64,
    /// The time at which the loop's own thread will wake up if no input arrives earlier.
    wakes_at: Instant,
    /// The latest value in `inbox.admission`, copied so that the loop can read it without a lock.
    current_admission: ParticipationStatus,
    /// The status that was last published, copied so that the loop can read it without a lock.
    status: Status,
    leadership: LeaderChangeLogger,
    contact: PeerSilenceTracker,
    differences: SettingsMismatchLogger,
    next_health_sample_at: Instant,
    next_memory_check_at: Instant,
    memory_guard: MemoryGuard,
    stale_snapshot: StaleSnapshotDetector,
    log_limiter: LogSizeSnapshotTrigger,
    disagreement: differing_state::StateDisagreement<M>,
    options: Options,
    /// The options as configured, before the memory quota limits them. `None` if no quota applies.
    configured: Option<Options>,
    /// Set once the node has been told to stop.
    stop: Option<StopDeadline>,
}

/// How long a stopping node waits for its last commits.
#[derive(Clone, Copy)]
struct StopDeadline {
    at: Instant,
    timeout: Duration,
}

/// The node loop's ends of its channels to the other threads.
pub(super) struct LoopChannels<M: RuntimeMachine> {
    pub(super) inbox: NodeLoopInbox<M>,
    pub(super) publish: NodeStatePublishers<M>,
    pub(super) signals: Arc<NodeThreadSignals>,
    pub(super) jobs: Sender<DiskJob<M>>,
    pub(super) completions: Receiver<DiskJobCompletion<M>>,
}

impl<M: RuntimeMachine> EventLoop<M> {
    pub(super) fn new(
        driver: ReplicaDriver<M>,
        router: Arc<OutputRouter<M>>,
        Settings { id, configuration, options, .. }: &Settings,
        configured: Option<Options>,
        settings_hint: &'static str,
        LoopChannels { inbox, publish, signals, jobs, completions }: LoopChannels<M>,
    ) -> Self {
        let begin = now();
        let mut event_loop = EventLoop {
            memory_guard: MemoryGuard::new(router.memory),
            driver,
            router,
            inbox,
            publish,
            signals,
            jobs,
            completions,
            iterations: 0,
            wakes_at: begin,
            current_admission: ParticipationStatus::default(),
            status: Status::default(),
            leadership: LeaderChangeLogger::new(*id, begin),
            contact: PeerSilenceTracker::new(*id, configuration.members.keys().copied(), options.election.end, begin),
            differences: SettingsMismatchLogger::new(CommonSettings::of_file(configuration, options), settings_hint),
            next_health_sample_at: begin,
            next_memory_check_at: begin,
            stale_snapshot: StaleSnapshotDetector::new(begin),
            log_limiter: LogSizeSnapshotTrigger::default(),
            disagreement: Default::default(),
            options: options.clone(),
            configured,
            stop: None,
        };
        event_loop.refresh_admission_state();
        event_loop
    }

    /// Runs until nothing is left to do. Returns when to run again, or `None` if the node stopped.
    pub(super) fn run(&mut self) -> Result<Option<Instant>, Failure> {
        // Other threads may run the loop only while `wakes_at` is in the future. Set `wakes_at` to
        // the present first, so that no other thread runs the loop after this call has stopped the
        // node.
        self.wakes_at = now();
        if let Some(stop) = self.stop {
            return self.continue_stop(stop);
        }
        loop {
            self.iterations += 1;
            self.router.keepalive.begin_iteration(self.iterations);
            if self.inbox.admission.has_changed().unwrap_or(false) {
                self.refresh_admission_state();
            }
            match self.completions.try_recv() {
                Ok(completion) => self.handle_disk_completion(completion)?,
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => {
                    return Err(Failure::Other(
                        "the disk thread ended unexpectedly, so the node cannot save its state".into(),
                    ));
                }
            }
            if self.inbox.stop.try_recv() != Err(TryRecvError::Empty) {
                return self.begin_stop();
            }
            while let Ok(to) = self.inbox.handover_requests.try_recv() {
                self.driver.hand_over(to, now());
            }
            self.update_memory_pressure();
            self.run_inspections();
            self.drain_inputs();
            self.driver.run_timers(now());
            self.submit_disk_job();
            if let Some(slot) = self.publish_status() {
                return Err(Failure::NeedsReplacement(differing_state::state_differs_message(slot)));
            }
            self.log_leader_and_peer_changes();
            if self.prepare_to_sleep() {
                let next_check = now() + LOOP_POLL_INTERVAL;
                self.wakes_at = self.driver.next_wake().map_or(next_check, |at| at.min(next_check));
                return Ok(Some(self.wakes_at));
            }
        }
    }

    /// Whether the calling thread may run the loop itself for one small input, instead of waking
    /// the actor thread. This requires that no other input is queued, and that no slow work is
    /// pending.
    pub(super) fn can_handle_input_inline(&self, now: Instant) -> bool {
        let NodeLoopInbox { peers, requests, urgent, admission, .. } = &self.inbox;
        let is_idle = peers.is_empty() && requests.is_empty() && urgent.is_empty() && self.completions.is_empty();
        let is_undisturbed =
            self.router.memory.pressure() == MemoryPressure::Low && !admission.has_changed().unwrap_or(false);
        is_idle && is_undisturbed && now < self.wakes_at && self.driver.has_only_quick_work()
    }

    /// Handles `input` on the calling thread, to avoid a thread switch. Returns whether work
    /// remains for which the loop's own thread must be woken.
    pub(super) fn handle_input_inline(&mut self, input: NodeLoopInput<M>, now: Instant) -> bool {
        self.iterations += 1;
        self.router.keepalive.begin_iteration(self.iterations);
        match input {
            NodeLoopInput::Message(delivered) => self.handle_peer_message(delivered, now),
            NodeLoopInput::Request(request) => self.driver.take_request(request, now),
            NodeLoopInput::Committed(completion) => self
                .driver
                .handle_disk_completion(completion, now)
                .expect("completing the commit should succeed, because only successful commits are handled here"),
        }
        for _ in 0..SELF_MESSAGE_PASSES_MAX {
            while self.driver.take_own(now) {}
            self.driver.run_timers(now);
            self.submit_disk_job();
            let has_waiting_input = self.driver.has_own() || self.driver.next_wake().is_some_and(|at| at <= now);
            if !has_waiting_input || !self.driver.has_only_quick_work() {
                break;
            }
        }
        let leader = self.status.leader;
        let has_status_to_handle = self.publish_status().is_some() || self.status.leader != leader;
        !self.prepare_to_sleep() || has_status_to_handle || self.driver.next_wake().is_some_and(|at| at < self.wakes_at)
    }

    /// Calls `inspection` with the replica's state, and with what the node may do now.
    pub(super) fn inspect(&self, inspection: impl FnOnce(&State<M>, Participation)) {
        let state = self.driver.state();
        let is_out = state.differs.is_some() || self.signals.is_fenced_for_memory.load(Ordering::Relaxed);
        let participation = if is_out { Participation::Excluded } else { self.inbox.admission.borrow().participation };
        inspection(state, participation);
    }

    /// Runs the inspections that are queued now. Later ones wait, so that they cannot starve the
    /// replica.
    fn run_inspections(&self) {
        for inspection in self.inbox.inspections.try_iter().take(self.inbox.inspections.len()) {
            self.inspect(inspection);
        }
    }

    pub(super) fn is_waiting_for_disk(&self) -> bool {
        self.driver.awaits_disk()
    }

    fn refresh_admission_state(&mut self) {
        self.current_admission = self.inbox.admission.borrow_and_update().clone();
        self.driver.set_participation(self.current_admission.participation);
    }

    /// Passes the memory pressure to the driver, and requests an early snapshot if one is needed.
    fn update_memory_pressure(&mut self) {
        let now = now();
        let pressure = self.router.memory.pressure();
        self.driver.set_memory_pressure(pressure);
        if now >= self.next_memory_check_at {
            self.next_memory_check_at = now
                + if pressure == MemoryPressure::Tight { TIGHT_MEMORY_SNAPSHOT_INTERVAL } else { LOOP_POLL_INTERVAL };
            self.apply_memory_quota();
            self.memory_guard.update_fencing(&self.signals.is_fenced_for_memory, now);
            let has_long_log =
                M::HAS_COSTLY_SNAPSHOTS && self.log_limiter.check_snapshot_due(self.driver.state(), &self.options, now);
            self.router.health_samples.snapshot_failure.send_replace(self.log_limiter.snapshot_failure.clone());
            if has_long_log
                || pressure >= MemoryPressure::Tight
                || self.stale_snapshot.check_snapshot_due(self.driver.state(), now)
            {
                self.driver.request_snapshot();
            }
        }
    }

    /// Adapts the replica's limits on the bytes that it keeps and proposes to the current memory
    /// quota.
    fn apply_memory_quota(&mut self) {
        let Some(configured) = &self.configured else { return };
        let options = self.router.memory.cap_replica_options(configured);
        if options != self.options {
            self.driver.set_options(&options);
            self.options = options;
        }
    }

    /// Whether a queued input is ready for the driver. The loop must not sleep then, because the
    /// wake-up signal for that input may already have been consumed.
    fn has_waiting_input(&self) -> bool {
        let has_request = || !self.inbox.urgent.is_empty() || self.driver.admits() && !self.inbox.requests.is_empty();
        !self.driver.is_stalled() && (self.driver.has_own() || !self.inbox.peers.is_empty() || has_request())
    }

    /// Hands the waiting inputs to the driver.
    fn drain_inputs(&mut self) {
        while self.driver.take_own(now()) {}
        for _ in 0..INPUT_PASSES_PER_TIMER_CHECK {
            if self.driver.is_stalled() {
                return;
            }
            let peer = self.inbox.peers.try_recv();
            let urgent = self.inbox.urgent.try_recv();
            let request = if self.driver.admits() { self.inbox.requests.try_recv().ok() } else { None };
            if peer.is_err() && urgent.is_err() && request.is_none() {
                return;
            }
            if let Ok(delivered) = peer {
                self.handle_peer_message(delivered, now());
            }
            for request in urgent.into_iter().chain(request) {
                self.driver.take_request(request, now());
            }
        }
    }

    fn handle_peer_message(&mut self, message: PeerMessage<M>, now: Instant) {
        let PeerMessage { src, mut envelope, bytes } = message;
        self.signals.inbox_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.contact.record_message(src, now);
        if !self.memory_guard.should_accept_message::<M>(&envelope.0, bytes, now)
            || self.log_limiter.is_futile_fetch(self.driver.state(), src, &envelope.0)
        {
            return;
        }
        // The node keeps its old state in memory until the whole snapshot has arrived. To save
        // memory, let each arriving item share the allocation of an equal item in the old state.
        if let Message::Part { pieces, .. } = &mut envelope.0 {
            for (_, piece) in pieces {
                if let SnapshotItem::Item(item) = piece {
                    self.driver.applied().machine.deduplicate_snapshot_item(item);
                }
            }
        }
        self.driver.take_with_report(src, envelope, now);
    }

    fn handle_disk_completion(&mut self, completion: DiskJobCompletion<M>) -> Result<(), Failure> {
        if completion.why_full.is_some() {
            self.leadership.record_restart();
        }
        self.driver.handle_disk_completion(completion, now())
    }

    /// Gives the disk thread its next job, if it is idle and there is one.
    fn submit_disk_job(&mut self) {
        // Publish the applied state before any answer is sent, because a thread that sees an answer
        // or a new status may read the state immediately.
        self.publish.state.publish_if_subscribed(self.driver.applied());
        observe(|observer| observer.applied(self.driver.applied()));
        if self.driver.take_state_changed_flag() {
            self.publish_replica_state();
        }
        if let Some(job) = self.driver.next_disk_job(now()) {
            self.jobs.send(job).expect("the disk thread should accept a job, because it outlives the node loop");
            self.signals.disk.notify();
        }
    }

    /// Publishes to other threads what they need from the replica: the users' permissions, the
    /// replica's state as used to check peers' disk IDs, and the cluster-wide settings. Call this
    /// before the replica's latest messages are sent.
    fn publish_replica_state(&mut self) {
        // Other threads check against these permissions whether a client may see an answer: see
        // `NodeHandle::permissions`.
        let permissions = self.driver.applied().machine.permissions();
        if self.publish.permissions.borrow().as_ref().is_none_or(|(version, _)| *version != permissions.0) {
            self.publish.permissions.send_replace(Some(permissions));
        }
        // Publish this node's votes and new ballots before any peer receives them, because the code
        // that checks peers' disk IDs relies on knowing them.
        let view = self.driver.view();
        self.publish.view.send_if_modified(|known| {
            *known = view;
            false
        });
        self.publish_cluster_settings();
    }

    /// Prepares the loop to sleep. Returns true if no input is waiting, and every later input will
    /// wake the loop.
    fn prepare_to_sleep(&self) -> bool {
        self.router.keepalive.begin_iteration(0);
        // The disk thread sends its completion before it swaps `awaits_completion`. So either this
        // thread sees the completion below, or the disk thread sees the flag and wakes the loop.
        self.signals.awaits_completion.swap(self.driver.has_outputs(), Ordering::SeqCst);
        self.completions.is_empty() && self.inbox.inspections.is_empty() && !self.has_waiting_input()
    }

    /// Begins to stop the node: commits the replica's unsaved state, and sends the messages that
    /// waited for it. Returns what [`Self::run`] does.
    fn begin_stop(&mut self) -> Result<Option<Instant>, Failure> {
        let timeout = STOP_TIMEOUT_MIN.max(self.driver.disk_hang_timeout());
        let stop = *self.stop.insert(StopDeadline { at: now() + timeout, timeout });
        self.router.keepalive.begin_iteration(0);
        self.driver.save_decisions_before_stop(now());
        self.continue_stop(stop)
    }

    /// Handles the last commits of a stopping node. Returns what [`Self::run`] does.
    fn continue_stop(&mut self, stop: StopDeadline) -> Result<Option<Instant>, Failure> {
        loop {
            self.submit_disk_job();
            if !self.driver.awaits_disk() {
                self.router.dispatch_messages(Default::default(), stop.at);
                return Ok(None);
            }
            // Set the flag before looking for the completion: see `prepare_to_sleep`.
            self.signals.awaits_completion.swap(true, Ordering::SeqCst);
            match self.completions.try_recv() {
                // The last batch did not fit in the store, so its messages are never sent. A
                // running node would now restart its replica, but this node is stopping anyway.
                Ok(DiskJobCompletion { why_full: Some(_), result: Ok(_), .. }) => return Ok(None),
                Ok(completion) => self.driver.handle_disk_completion(completion, now())?,
                Err(TryRecvError::Disconnected) => {
                    return Err(Failure::Other(
                        "the disk thread ended during shutdown, before the last commit was done".into(),
                    ));
                }
                Err(TryRecvError::Empty) if now() >= stop.at => {
                    return Err(format!(
                        "the disk did not respond for {:.0?}, so the node stopped without its last commit; \
                        no acknowledged write is lost",
                        stop.timeout
                    )
                    .into());
                }
                Err(TryRecvError::Empty) => {
                    // No request is handled any more, but their deadlines must still be enforced.
                    self.router.clients().time_out_overdue_requests(now());
                    return Ok(Some(stop.at.min(now() + LOOP_POLL_INTERVAL)));
                }
            }
        }
    }

    /// Logs a change of the leader, and peers that have fallen silent.
    fn log_leader_and_peer_changes(&mut self) {
        let now = now();
        self.publish_health_samples(now);
        // A node that is excluded from the cluster (fenced) ignores all messages from its peers. It
        // therefore cannot tell whether a peer or the leader has really fallen silent.
        if self.current_admission.participation == Participation::Excluded {
            self.leadership.record_fenced(now);
            self.contact.log_silent_peers(false, now);
            return;
        }
        self.leadership.log_if_changed(self.driver.leader_view(), &self.router.health_samples, now);
        self.contact.log_silent_peers(self.leadership.expects_messages_from_all_peers(), now);
    }

    fn publish_health_samples(&mut self, now: Instant) {
        if now >= self.next_health_sample_at {
            self.next_health_sample_at = now + LOOP_POLL_INTERVAL;
            self.router.health_samples.silent_peers.send_replace(self.contact.silent_peers());
            self.router
                .health_samples
                .disagreement
                .store(self.disagreement.update_from_comparison(self.driver.state()));
            if self.driver.state().following.is_some() {
                self.router.health_samples.leader_known_at.store(Some(now));
            }
            self.contact.silent_time = self.driver.timeouts().quorum_loss_timeout();
            let durable = &self.driver.state().durable;
            let heard = self.contact.last_message_times();
            let silent_time = self.contact.silent_time;
            let votes = durable.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect();
            self.router.health_samples.record_loop_sample(
                EventLoopHealthSample {
                    heard,
                    silent_time,
                    resend: self.options.resend,
                    decided: durable.decided,
                    votes,
                },
                now,
            );
        }
    }

    /// Publishes the cluster-wide settings, if they have changed.
    fn publish_cluster_settings(&mut self) {
        let common = Common::from_state(self.driver.applied());
        if *self.publish.common.borrow() == common {
            return;
        }
        if let Some(settings) = &common.settings {
            let before = self.publish.common.borrow().settings.as_ref().map_or(0, |before| before.level);
            if before < settings.level {
                tracing::info!(level = settings.level, "the cluster has this feature level");
            }
            if let Some(before) = &self.publish.common.borrow().settings {
                member_events::describe_role_changes(before, settings)
                    .into_iter()
                    .for_each(|text| self.router.health_samples.record_event(ClusterEventKind::Other, text));
            }
            self.differences.log_if_changed(settings);
            self.contact.set_watched_peers(settings.latest().members.keys().copied(), now());
        }
        self.publish.common.send_replace(common);
    }

    /// Publishes the node's status, if it has changed. If this node's state was found to differ
    /// from that of a majority, returns the slot at which the states were compared.
    fn publish_status(&mut self) -> Option<Slot> {
        let mut status = self.driver.status();
        status.removed |= self.current_admission.is_removed;
        let differs = status.differs;
        if status.removed && !self.status.removed {
            tracing::warn!("this node was removed from the cluster, and can be switched off");
            self.router.clients().fail_admitted_as_unknown();
        }
        if status != self.status {
            self.publish.status.send_replace(status.clone());
            if (status.leader, status.ballot) != (self.status.leader, self.status.ballot) {
                self.router.health_samples.leader_changed.notify_one();
            }
            self.status = status;
        }
        differs
    }
}

/// When the loop ends, even by a panic, sets the published status to "follower, no leader known".
impl<M: RuntimeMachine> Drop for EventLoop<M> {
    fn drop(&mut self) {
        self.publish.status.send_modify(|status| (status.role, status.leader) = ("follower", None));
    }
}
