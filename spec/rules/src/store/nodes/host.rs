//! One process: a node, its lease driver, its timers and its disk.

use super::clients::Waiting;
use super::disk::Disk;
use super::leases::Round;
use super::step::Step;
use crate::properties::inputs::proposals_beyond_credit;
use paxos_consensus::node::{self, Completion, DiskJob, Environment, InputOf, Node};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::{RuntimeMeasurements, SendLimits};
use paxos_consensus::replica::message::{Message, MessageOf, ReadId};
use paxos_consensus::replica::{Replica, Role, State, Timer};
use paxos_consensus::trace::{Input, OutputOf};
use paxos_store::Mvcc;
use paxos_store::delegation::{ForwardedLeaseRenewals, Ticket};
use paxos_store::lease_driver::LeaseDriver;
use paxos_store::lease_quorum::LeaseVoter;
use stateright::actor::{Command as Output, Id};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A set of nodes, with one bit for each.
pub(super) type NodeSet = u8;
pub(super) const ALL_NODES: NodeSet = NodeSet::MAX;

#[derive(Clone, Debug, Hash)]
pub(in crate::store) struct Host {
    pub(in crate::store) node: Node<Mvcc>,
    pub(in crate::store) environment: HostEnvironment,
    pub(in crate::store) disk: Disk,
    pub(super) job: Option<DiskJob<Mvcc>>,
    pub(super) completion: Option<Completion<Mvcc>>,
    /// The requests that the node has taken and not answered, by their numbers.
    pub(super) waiting: BTreeMap<u64, Waiting>,
    pub(in crate::store) last_request: u64,
    /// Whether this process has answered a read.
    pub(super) has_served_reads: bool,
    pub(in crate::store) leases: LeaseDriver,
    pub(super) voter: LeaseVoter,
    pub(super) leases_ticked_at: u64,
    pub(super) tickets: ForwardedLeaseRenewals<()>,
    pub(super) rounds: BTreeMap<Ticket, Round>,
}

/// The timers and measurements of a node. It also notes the node's steps for the checks.
#[derive(Clone, Debug, Hash)]
pub(in crate::store) struct HostEnvironment {
    id: Id,
    pub(super) now: u64,
    /// When each timer is due, in milliseconds.
    pub(in crate::store) timers: BTreeMap<Timer, u64>,
    /// The peers to which the node repeats its messages.
    pub(super) reachable: NodeSet,
    /// Whether the node begins batches and rounds of reads while others are in flight.
    overlaps: bool,
    pub(super) measured: Option<RuntimeMeasurements>,
    pub(super) has_interrupted: bool,
    running: StepNote,
    /// The steps since the cluster last looked.
    pub(super) steps: Vec<StepNote>,
}

/// What the checks need to know of one step of the replica.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct StepNote {
    /// The kind of the message, or the empty text for a timer or a start.
    pub(super) message: &'static str,
    pub(super) is_tick: bool,
    is_flush: bool,
    pub(super) applied_before: Slot,
    pub(super) has_applied: bool,
    pub(super) has_saved: bool,
    /// How many operations a leader knew of before the step, and its next slot.
    known_before: Option<(usize, Slot)>,
    pub(super) has_dropped_operations: bool,
    /// How the step has proposed more than its credit, if it has.
    pub(super) excess: Option<String>,
    /// The node's own reads for which the step has asked for a read index.
    pub(super) reads: Vec<ReadId>,
}

fn known_operations(state: &State<Mvcc>) -> Option<(usize, Slot)> {
    if let Role::Leading(leader) = &state.role { Some((leader.known.len(), leader.next)) } else { None }
}

impl Host {
    /// Starts a process at time `now`. `run` differs for each start of this node.
    pub(super) fn start(id: Id, replica: Replica<Mvcc>, mut disk: Disk, overlaps: bool, now: u64, run: u64) -> Host {
        let mut environment = HostEnvironment {
            id,
            now,
            timers: BTreeMap::new(),
            reachable: ALL_NODES,
            overlaps,
            measured: None,
            has_interrupted: false,
            running: StepNote::default(),
            steps: Vec::new(),
        };
        let stored = disk.stored.clone();
        let grant = node::initial_grant(&mut disk, &stored);
        Host {
            node: Node::start(id, replica, stored, grant, &mut environment),
            environment,
            disk,
            job: None,
            completion: None,
            waiting: BTreeMap::new(),
            last_request: 0,
            has_served_reads: false,
            leases: LeaseDriver::default(),
            voter: LeaseVoter::default(),
            leases_ticked_at: now,
            tickets: ForwardedLeaseRenewals::new(run),
            rounds: BTreeMap::new(),
        }
    }

    pub(in crate::store) fn leads(&self) -> bool {
        matches!(self.node.state().role, Role::Leading(_))
    }

    /// Adds to `steps` those that this host, number `at`, can take without an input.
    pub(super) fn list_work(&self, at: usize, steps: &mut Vec<Step>) {
        steps.extend(self.job.is_some().then_some(Step::FinishJob(at)));
        steps.extend(self.completion.is_some().then_some(Step::Complete(at)));
        steps.extend((self.node.has_outputs() && !self.node.awaits_disk()).then_some(Step::Poll(at)));
        steps.extend((self.node.own_messages().len() > 0).then_some(Step::DeliverOwn(at)));
        steps.extend(self.is_due(&Timer::Flush).then_some(Step::Fire(at, Timer::Flush)));
    }

    pub(super) fn is_due(&self, timer: &Timer) -> bool {
        self.environment.timers.get(timer).is_some_and(|due| *due <= self.environment.now)
    }
}

impl Environment<Mvcc> for HostEnvironment {
    fn before_start(&mut self, _: &Replica<Mvcc>, stored: &Arc<Durable<Mvcc>>) {
        self.timers.clear();
        self.running = StepNote { applied_before: stored.snapshot.applied, ..StepNote::default() };
    }

    fn before_step(
        &mut self,
        input: &InputOf<Mvcc>,
        replica: &Replica<Mvcc>,
        state: &State<Mvcc>,
    ) -> RuntimeMeasurements {
        self.running = StepNote {
            message: if let Input::Deliver { msg, .. } = input { msg.properties().name } else { "" },
            is_tick: *input == Input::Timeout(Timer::Resend),
            is_flush: *input == Input::Timeout(Timer::Flush),
            applied_before: state.executor.applied,
            known_before: known_operations(state),
            ..StepNote::default()
        };
        let mut measured = self.measured.unwrap_or_default();
        if measured.flow.is_none() && matches!(input, Input::Timeout(Timer::Resend | Timer::Flush)) {
            let reaches = |peer: Id| !self.running.is_tick || self.reachable >> usize::from(peer) & 1 == 1;
            let limits = replica.send_limits_for_reachable_peers(self.id, state, &reaches);
            let wait = self.overlaps.then_some(Duration::ZERO);
            measured.flow = Some(SendLimits { next_batch: wait, next_round: wait, ..limits });
        }
        measured
    }

    fn after_step(&mut self, replica: &Replica<Mvcc>, state: &State<Mvcc>, outputs: &[OutputOf<Replica<Mvcc>>]) {
        let mut note = std::mem::take(&mut self.running);
        note.has_applied = state.executor.applied != note.applied_before;
        if let (Some((known_before, next_before)), Some((known, next))) = (note.known_before, known_operations(state)) {
            note.has_dropped_operations = known < known_before && next > next_before && !note.has_applied;
            if note.is_flush {
                note.excess = proposals_beyond_credit(&replica.measurements(), next_before, state);
            }
        }
        for output in outputs {
            match output {
                Output::Save(_) => note.has_saved = true,
                Output::Send(_, Message::ReadIndex { read, .. }) if read.origin == self.id => note.reads.push(*read),
                _ => {}
            }
        }
        self.steps.push(note);
    }

    fn set_timer(&mut self, timer: &Timer, delay: &Range<Duration>) {
        // Nodes need different election timeouts, and a step must have the same effect each time.
        let spread_ms = (delay.end - delay.start).as_millis() as u64;
        let extra_ms = (self.now / 50 * 211 + usize::from(self.id) as u64 * 379).checked_rem(spread_ms).unwrap_or(0);
        self.timers.insert(timer.clone(), self.now + delay.start.as_millis() as u64 + extra_ms);
    }

    fn cancel_timer(&mut self, timer: &Timer) {
        self.timers.remove(timer);
    }

    fn should_send(&mut self, _: Id, _: &MessageOf<Mvcc>, _: &State<Mvcc>) -> bool {
        true
    }

    fn interrupt_requests(&mut self) {
        self.has_interrupted = true;
    }
}
