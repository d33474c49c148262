//! What surrounds the checked node in a running process: its timers, flow control and the trace.

use super::output_router::OutputRouter;
use super::space_credit::SpaceCredit;
use super::timers::Timers;
use crate::machine::RuntimeMachine;
use crate::memory::{MemoryHeadroom, MemoryPressure};
use crate::node::flow::{FlowControl, is_leader_without_vote};
use crate::telemetry::log_throttle::count_and_log_dropped;
use crate::{MessageOf, StoredOf};
use paxos_consensus::node::{CLIENT, Environment, InputOf};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Act, Done, Entry, Message, Operation};
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::{Input, OutputOf};
use stateright::actor::{Command as Output, Id};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Log entries that the snapshot already covers are kept for lagging peers, up to the size of the
/// state. If the state is smaller than this many bytes, this value is the limit instead.
const RETAINED_LOG_BYTES_MIN: usize = 4 << 20;

pub(super) struct LoopEnvironment<M: RuntimeMachine> {
    id: Id,
    /// The time of the current input.
    now: Instant,
    pub(super) router: Arc<OutputRouter<M>>,
    pub(super) timers: Timers,
    /// `None` if the transport does not measure its links.
    pub(super) flow: Option<FlowControl<M>>,
    /// The store's free space, as the disk thread last reported it.
    pub(super) space: SpaceCredit,
    pub(super) pressure: MemoryPressure,
    /// Whether the replica is to take a snapshot when its resend timer next fires.
    pub(super) is_snapshot_requested: bool,
    /// Whether the applied state, or the summary that identity checks read, may have changed since
    /// it was last published.
    pub(super) has_progressed: bool,
    /// `None` while the replica starts.
    step: Option<RunningStep<M>>,
}

/// What a step's result is compared with.
struct RunningStep<M: RuntimeMachine> {
    leader: Option<Ballot>,
    applied: Slot,
    was_leaving: bool,
    is_from_peer: bool,
    /// The input, if the node writes a trace.
    traced: Option<InputOf<M>>,
}

impl<M: RuntimeMachine> LoopEnvironment<M> {
    pub(super) fn new(router: Arc<OutputRouter<M>>, flow: Option<FlowControl<M>>, seed: u64, now: Instant) -> Self {
        let space = *router.lock_space_credit();
        LoopEnvironment {
            id: router.id,
            now,
            router,
            timers: Timers::new(seed),
            flow,
            space,
            pressure: MemoryPressure::Low,
            is_snapshot_requested: false,
            has_progressed: true,
            step: None,
        }
    }

    /// Returns the environment for an input that arrives at `now`.
    pub(super) fn at(&mut self, now: Instant) -> &mut Self {
        self.now = now;
        self
    }

    /// Lets the resend timer fire at once, if it is set.
    pub(super) fn resend_now(&mut self) {
        if self.timers.cancel(&Timer::Resend) {
            self.timers.set(Timer::Resend, Duration::ZERO..Duration::ZERO, self.now);
        }
    }

    /// Whether this node, if it leads, proposes no values of other nodes. Beyond its quota it still
    /// does, as it would still vote for them: they were admitted, and can no longer be refused.
    pub(super) fn holds_back_values(&self) -> bool {
        self.pressure == MemoryPressure::Exhausted && self.router.memory.headroom() != MemoryHeadroom::Enough
    }

    /// Measures the links and the memory, which limit what the replica does with `input`.
    fn measure(&mut self, input: &InputOf<M>, replica: &Replica<M>, state: &State<M>) -> RuntimeMeasurements {
        let now = self.now;
        // A lagging peer can fetch these entries instead of a snapshot. Keeping more bytes of them
        // than the state has would save nothing.
        let tail_bytes = state.executor.machine.state_bytes().map(|bytes| RETAINED_LOG_BYTES_MIN.max(bytes as usize));
        let mut measured = RuntimeMeasurements {
            saves_decisions: self.space.compacts,
            lacks_memory: self.pressure == MemoryPressure::Exhausted,
            tail: self.flow.as_ref().and_then(|flow| flow.tail),
            tail_bytes: tail_bytes.filter(|bytes| *bytes < replica.options.tail_bytes),
            ..RuntimeMeasurements::default()
        };
        match input {
            Input::Timeout(Timer::Flush) => {
                measured.flow = self.flow.as_ref().map(|flow| flow.batch_pacing_and_route(state, now));
                // A write that has already reached this replica can no longer be refused, so
                // holding it back would only make it time out. Its memory is already reserved, and
                // new writes of values are refused.
                let is_value = |act: &Act<M::Command>| matches!(act, Act::Apply(it) if M::adds_data(it));
                measured.lacks_memory =
                    self.holds_back_values() && !state.gateway.writes.values().any(|write| is_value(&write.act));
            }
            Input::Timeout(Timer::Resend) => {
                let admitted = self.router.clients().admitted_writes();
                let health_samples = &self.router.health_samples;
                measured.flow = self.flow.as_mut().map(|flow| flow.tick(replica, state, admitted, health_samples, now));
                measured.takes_snapshot = std::mem::take(&mut self.is_snapshot_requested);
                // Sending or receiving a snapshot keeps a whole old state in memory. So while
                // memory is exhausted, do not wait longer than usual for a slow transfer.
                measured.flow.iter_mut().for_each(|flow| flow.awaits_chunk &= !measured.lacks_memory);
            }
            Input::Deliver { src, msg } => {
                if matches!(msg, Message::KnownLevel { decided: Some(_), .. }) {
                    measured.slots_in_transit =
                        self.flow.as_ref().and_then(|flow| flow.slots_in_transit(*src, state, now));
                }
                measured.window =
                    self.flow.as_mut().and_then(|flow| flow.record_received_message(*src, msg, state, now));
            }
            Input::Timeout(Timer::Election | Timer::Deadline(_)) | Input::Start => {}
        }
        measured
    }

    /// Adds the operations that were just applied, in slot `first` and later slots, to the node's
    /// operation counters.
    fn count_applied_operations(&self, first: Slot, State { durable, executor, .. }: &State<M>) {
        // Slots that were applied by installing a snapshot have no log entries, so stop at the
        // first gap.
        let entries = (first..executor.applied).rev().map_while(|slot| durable.log.get(&slot));
        for operation in entries.flat_map(Entry::operations) {
            if let Operation::InSession { id, by_node, act: Act::Apply(command), .. } = operation {
                let reply = if let Some(Done::Applied(it)) = executor.answer(id, *by_node) { Some(it) } else { None };
                M::count_operations(command, reply, &self.router.gauges);
            }
        }
    }
}

impl<M: RuntimeMachine> Environment<M> for LoopEnvironment<M> {
    fn before_start(&mut self, replica: &Replica<M>, stored: &StoredOf<M>) {
        self.timers.clear();
        self.flow.iter_mut().for_each(FlowControl::reset_route);
        self.router.outbound.lock().clear_peer_progress();
        self.has_progressed = true;
        self.step = None;
        if let Some(trace) = self.router.trace() {
            trace.record_start(self.id, replica, &Some(stored.clone()));
        }
    }

    fn before_step(&mut self, input: &InputOf<M>, replica: &Replica<M>, state: &State<M>) -> RuntimeMeasurements {
        self.step = Some(RunningStep {
            leader: state.following,
            applied: state.executor.applied,
            was_leaving: is_leader_without_vote(self.id, state),
            is_from_peer: matches!(input, Input::Deliver { src, .. } if *src != Id::from(CLIENT)),
            traced: self.router.trace().map(|_| input.clone()),
        });
        self.measure(input, replica, state)
    }

    fn after_step(&mut self, replica: &Replica<M>, state: &State<M>, outputs: &[OutputOf<Replica<M>>]) {
        let mut before = self.step.take();
        if let Some(trace) = self.router.trace() {
            let input = before.as_mut().and_then(|before| before.traced.take());
            trace.record_step(input.unwrap_or(Input::Start), replica, outputs, state);
        }
        let Some(before) = before else { return };
        let now = self.now;
        self.flow.iter_mut().for_each(|flow| flow.record_round_starts(state, now));
        // Until the first slot is applied, the checks of disk IDs also read whether the replica has
        // voted, which any input may change.
        self.has_progressed |= before.applied == 0 || state.executor.applied != before.applied;
        self.count_applied_operations(before.applied, state);
        if state.following != before.leader {
            self.router.outbound.lock().on_leader_change(state.following);
            self.flow.iter_mut().for_each(|flow| flow.on_leader_change(state, now));
        }
        if before.is_from_peer && outputs.iter().any(|output| matches!(output, Output::Send(_, Message::Reply { .. })))
        {
            self.flow.iter_mut().for_each(FlowControl::record_peer_answer);
        }
        // The previous leader may have lost the requests that this node forwarded to it.
        let has_waiting_requests = !state.gateway.writes.is_empty() || !state.gateway.reads.is_empty();
        let must_resend_requests =
            has_waiting_requests && state.following.is_some() && state.following != before.leader;
        // A leader that has just ceased to be a voter must transfer its leadership at once. With
        // fast disks, its removal would complete before the resend timer next fires. The peers
        // would then refuse the transfer, and wait for an election timeout.
        let must_hand_over = !before.was_leaving && is_leader_without_vote(self.id, state);
        if must_resend_requests || must_hand_over {
            self.resend_now();
        }
    }

    fn after_undone_step(&mut self) {
        count_and_log_dropped(
            "store_full",
            "an input to the replica, because the state that it would save does not fit into the store",
        );
    }

    fn set_timer(&mut self, timer: &Timer, delay: &Range<Duration>) {
        let drawn = self.timers.set(timer.clone(), delay.clone(), self.now);
        if let (Timer::Election, Some(flow)) = (timer, &mut self.flow) {
            flow.start_election_timer(drawn, self.now);
        }
    }

    fn cancel_timer(&mut self, timer: &Timer) {
        self.timers.cancel(timer);
    }

    fn should_send(&mut self, dst: Id, message: &MessageOf<M>, state: &State<M>) -> bool {
        let measured = self.flow.as_mut().map(|flow| flow.record_sent_message(dst, message, state));
        dst == self.id || self.router.outbound.lock().should_send(dst, message, state, measured)
    }

    fn interrupt_requests(&mut self) {
        self.router.clients().fail_admitted_as_unknown();
    }
}
