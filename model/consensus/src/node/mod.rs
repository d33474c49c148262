//! The node: a [`Replica`] whose saves take time, and may fail for lack of space.
//!
//! The replica assumes that a save is durable before any message of the same step is seen. [`Node`]
//! makes that true. It also decides which inputs reach the replica, and what a client is told when
//! its request does not. The server, the library and the check all run this code.
//!
//! | file | what it decides |
//! |---|---|
//! | `mod.rs` | which inputs reach the replica, and which steps are undone |
//! | `requests.rs` | which requests are refused |
//! | `limits.rs` | what a request or a peer's message may contain |
//! | `batch.rs` | which messages wait for which commit |
//! | `disk.rs` | what a commit releases, and what a failed one undoes |
//! | `space_class.rs` | which saves are still tried on a full disk |
//! | `own_messages.rs` | the order of the node's messages to itself |
//!
//! The caller has the clock, the network and the disk. It repeats these calls in any order:
//!
//! 1. [`Node::on_message`], [`Node::on_request`], [`Node::on_timer`] or
//!    [`Node::deliver_own_message`] takes one input.
//! 2. [`Node::poll`] returns the messages that may leave, and the next job for the disk.
//! 3. [`DiskJob::run`] does that job, on any thread, and returns the messages that waited for it.
//! 4. [`Node::on_completion`] takes its result.
//!
//! # Invariants
//!
//! - No message or answer leaves before the save of its step, and of every earlier step, is synced.
//!   Local reads and refusals are no steps.
//! - A request is refused only if it was not executed, and never will be.

mod batch;
mod disk;
pub mod limits;
mod own_messages;
mod requests;
mod space_class;

pub use batch::Released;
pub use disk::{Completion, DataDirectory, DiskJob, DiskJobEnd, Ready, Saved, initial_grant};
pub use requests::{AdmittedRequest, ClientAnswer};
pub use space_class::SpaceClass;

use crate::identity::Participation;
use crate::machine::StateMachine;
use crate::replica::durable::Durable;
use crate::replica::executor::Executor;
use crate::replica::free_space::{GrantedSpaceCredit, Report, SpaceReports};
use crate::replica::inputs::RuntimeMeasurements;
use crate::replica::message::{Message, MessageOf};
use crate::replica::retained::RetainedState;
use crate::replica::unsaved::UnsavedDecisions;
use crate::replica::{Options, Replica, Role, State, Timer};
use crate::trace::{Input, OutputOf};
use batch::Batch;
use own_messages::OwnMessages;
use stateright::actor::{Actor, Command as Output, Id, Out};
use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The sender of the requests of a node's own clients. No node has this number.
pub const CLIENT: usize = u32::MAX as usize;

/// The input of one step of a replica.
pub type InputOf<S> = Input<MessageOf<S>, Timer>;

/// The timers, the measurements and the waiting clients of a node. Whatever an implementation
/// measures, delays or drops, the node stays safe.
pub trait Environment<S: StateMachine> {
    /// The replica is about to start from `stored`. All timers end.
    fn before_start(&mut self, replica: &Replica<S>, stored: &Arc<Durable<S>>);

    /// The replica is about to handle `input`. Returns the measurements of the links and the
    /// memory. The node adds those of the disk.
    fn before_step(&mut self, input: &InputOf<S>, replica: &Replica<S>, state: &State<S>) -> RuntimeMeasurements;

    /// A start or a step has taken effect, and its timers are set.
    fn after_step(&mut self, replica: &Replica<S>, state: &State<S>, outputs: &[OutputOf<Replica<S>>]);

    /// A step has been undone, because the disk has no space for its save.
    fn after_undone_step(&mut self) {}

    /// Lets `timer` fire after any time in `delay`, in place of an earlier time.
    fn set_timer(&mut self, timer: &Timer, delay: &Range<Duration>);

    /// Stops `timer`, if it is set.
    fn cancel_timer(&mut self, timer: &Timer);

    /// Whether `message` is worth sending. The answer is ignored for the node's own messages.
    fn should_send(&mut self, dst: Id, message: &MessageOf<S>, state: &State<S>) -> bool;

    /// Answers [`ClientAnswer::Interrupted`] to all requests that the node has taken.
    fn interrupt_requests(&mut self);
}

/// Why an input has had no effect. A timer must then be set again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    /// The node's [`Participation`] forbids the input.
    NotParticipating,
    /// The input needs a save for which the disk has no space.
    NoSpace,
}

/// A running replica, with the outputs that wait for its disk.
#[derive(Clone, Debug)]
pub struct Node<S: StateMachine> {
    id: Id,
    replica: Replica<S>,
    /// `None` only during a step. The handler owns the state, so that it need not clone it.
    state: Option<State<S>>,
    /// The state of the last commit.
    stored: Arc<Durable<S>>,
    batch: Batch<S>,
    awaits_disk: bool,
    own_messages: OwnMessages<S>,
    participation: Participation,
    /// The lowest class of commits that has failed, until a probe finds space.
    failed_class: Option<SpaceClass>,
    grant: GrantedSpaceCredit,
    /// See [`Node::limit_free_space`].
    free_bytes_max: u64,
    reports: SpaceReports,
    /// A cache of [`SpaceReports::quorum_free_space`], which every value needs.
    free_at_quorum: Option<u64>,
    retained: RetainedState<S>,
    unsaved: UnsavedDecisions,
}

/// Leaves out the replica's configuration, which no input changes, and the cache.
impl<S: StateMachine> Hash for Node<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.state, &self.stored, &self.batch, self.awaits_disk, &self.own_messages).hash(hasher);
        (self.participation, self.failed_class, self.grant, self.free_bytes_max, &self.reports).hash(hasher);
        (&self.retained, self.unsaved).hash(hasher);
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts node `id` from the durable state `stored`, with the result of [`initial_grant`].
    pub fn start(
        id: Id,
        replica: Replica<S>,
        stored: Arc<Durable<S>>,
        grant: GrantedSpaceCredit,
        environment: &mut dyn Environment<S>,
    ) -> Node<S> {
        let mut node = Node {
            id,
            replica,
            state: None,
            stored,
            batch: Batch::default(),
            awaits_disk: false,
            own_messages: OwnMessages::default(),
            participation: Participation::default(),
            failed_class: None,
            grant,
            free_bytes_max: u64::MAX,
            reports: SpaceReports::default(),
            free_at_quorum: None,
            retained: RetainedState::default(),
            unsaved: UnsavedDecisions::default(),
        };
        node.start_replica(environment);
        node.record_own_report();
        node
    }

    /// Handles a message from `src`, with the report of free space that it has carried.
    pub fn on_message(
        &mut self,
        src: Id,
        message: MessageOf<S>,
        report: Option<Report>,
        environment: &mut dyn Environment<S>,
    ) -> Result<(), Dropped> {
        if Report::goes_with::<S>(&message) {
            self.reports.record_report(src, report.unwrap_or(Report::UNLIMITED));
            self.free_at_quorum = None;
        }
        self.step(Input::Deliver { src, msg: message }, environment)
    }

    /// Handles a timer that has fired.
    pub fn on_timer(&mut self, timer: Timer, environment: &mut dyn Environment<S>) -> Result<(), Dropped> {
        self.step(Input::Timeout(timer), environment)
    }

    /// Handles the next message that the node has sent to itself. Returns false if there is none.
    pub fn deliver_own_message(&mut self, environment: &mut dyn Environment<S>) -> bool {
        let Some(msg) = self.own_messages.pop(self.id, self.state().durable.decided) else { return false };
        let _ = self.step(Input::Deliver { src: self.id, msg }, environment);
        true
    }

    /// Sets which messages and timers reach the replica from now on. Initially, all of them do.
    pub fn set_participation(&mut self, participation: Participation, environment: &mut dyn Environment<S>) {
        if participation == Participation::Excluded && self.participation != participation {
            environment.interrupt_requests();
        }
        self.participation = participation;
    }

    /// Saves the decisions that are so far only in memory. A cluster that is recovered from this
    /// disk would otherwise lack them. The caller then finishes the disk's jobs, and stops.
    pub fn save_before_stop(&mut self, environment: &mut dyn Environment<S>) {
        let durable = self.state().durable.clone();
        if let Some(timer) = self.unsaved.timer_before_stop(&self.stored, &durable, self.is_full()) {
            let _ = self.run_replica(Input::Timeout(timer), environment);
        }
    }

    /// Makes the node refuse values of `bytes` or more, even if its disk has space for them.
    pub fn limit_free_space(&mut self, bytes: u64) {
        self.free_bytes_max = bytes;
        self.record_own_report();
    }

    /// Replaces the replica's options. That is safe, because a restart may change them too.
    pub fn set_options(&mut self, options: Options) {
        self.replica.options = options;
    }

    /// The replica's configuration.
    pub fn replica(&self) -> &Replica<S> {
        &self.replica
    }

    /// The replica's state.
    pub fn state(&self) -> &State<S> {
        self.state.as_ref().expect("no step is running")
    }

    /// The durable state of the last commit.
    pub fn stored(&self) -> &Arc<Durable<S>> {
        &self.stored
    }

    /// The newest state that the node has applied since it started. A decision is never undone, so
    /// the state may be shown before it is saved, and after its save has failed.
    pub fn applied(&self) -> &Executor<S> {
        self.retained.latest_state(self.state())
    }

    /// Which inputs reach the replica.
    pub fn participation(&self) -> Participation {
        self.participation
    }

    /// The node's messages to itself that no longer wait for the disk, in order.
    pub fn own_messages(&self) -> impl ExactSizeIterator<Item = &MessageOf<S>> {
        self.own_messages.ready.iter()
    }

    /// The node's report of its free space.
    pub fn report(&self) -> Report {
        Report { free: self.grant.report.free.min(self.free_bytes_max), ..self.grant.report }
    }

    /// Whether a commit has failed for lack of space, and no probe has found space since.
    pub fn is_full(&self) -> bool {
        self.failed_class.is_some()
    }

    /// The size in bytes from which the node refuses a value, whatever space the others have.
    pub fn free_bytes(&self) -> u64 {
        if self.is_full() { 0 } else { self.report().free }
    }

    fn record_own_report(&mut self) {
        self.reports.record_report(self.id, self.report());
        self.free_at_quorum = None;
    }

    fn start_replica(&mut self, environment: &mut dyn Environment<S>) {
        self.unsaved = UnsavedDecisions::default();
        environment.before_start(&self.replica, &self.stored);
        let mut out = Out::new();
        let state = self.replica.on_start(self.id, &Some(self.stored.clone()), &mut out);
        self.take_outputs(state, out, environment);
    }

    /// Passes `input` to the replica, if the node takes part in what it is about.
    fn step(&mut self, input: InputOf<S>, environment: &mut dyn Environment<S>) -> Result<(), Dropped> {
        let takes_part = match &input {
            Input::Deliver { msg, .. } => self.participation.takes_message(msg),
            Input::Timeout(timer) => self.participation.takes_timer(timer, self.state().executor.applied),
            Input::Start => unreachable!("only `start_replica` starts the replica"),
        };
        if takes_part { self.run_replica(input, environment) } else { Err(Dropped::NotParticipating) }
    }

    /// Runs one step of the replica. Undoes it if its save would fail, as if the input was lost.
    fn run_replica(&mut self, input: InputOf<S>, environment: &mut dyn Environment<S>) -> Result<(), Dropped> {
        let state = self.state.take().expect("no step is running");
        let mut measured = environment.before_step(&input, &self.replica, &state);
        self.add_disk_measurements(&input, &state, &mut measured);
        self.replica.set_measurements(measured);
        let before = self.is_full().then(|| state.clone());
        let mut state = Cow::Owned(state);
        let mut out = Out::new();
        match input {
            Input::Deliver { src, msg } => self.replica.on_msg(self.id, &mut state, src, msg, &mut out),
            Input::Timeout(timer) => self.replica.on_timeout(self.id, &mut state, &timer, &mut out),
            Input::Start => unreachable!("only `start_replica` starts the replica"),
        }
        if before.is_some() && last_save(&out).is_some_and(|value| self.lacks_space_to_save(value)) {
            self.state = before;
            environment.after_undone_step();
            return Err(Dropped::NoSpace);
        }
        if measured.credit.is_some() {
            self.reports.cache_proposal_sizes(&state);
        }
        self.take_outputs(state.into_owned(), out, environment);
        Ok(())
    }

    fn add_disk_measurements(&mut self, input: &InputOf<S>, state: &State<S>, measured: &mut RuntimeMeasurements) {
        measured.is_full = self.is_full();
        measured.credit = None;
        if !matches!(input, Input::Deliver { msg: Message::Request { .. }, .. }) {
            self.free_at_quorum = None;
        }
        match input {
            Input::Timeout(Timer::Flush) if may_propose(state) => {
                measured.credit = self.reports.quorum_reserved_bytes_left(&self.replica, state);
            }
            Input::Timeout(Timer::Resend) => {
                measured.saves_decisions |= self.unsaved.must_save_on_tick(&self.stored, &state.durable);
                self.grant.report.free_at_quorum = self.reports.quorum_free_space(&self.replica, state);
            }
            Input::Timeout(Timer::Election) => {
                self.reports.forget_silent_nodes();
                self.record_own_report();
            }
            Input::Timeout(Timer::Flush | Timer::Deadline(_)) | Input::Deliver { .. } | Input::Start => {}
        }
    }

    /// Adopts the result of a step. Timers are set at once. The save enters the batch before the
    /// messages, because none of them may leave before it is synced.
    fn take_outputs(&mut self, state: State<S>, out: Out<Replica<S>>, environment: &mut dyn Environment<S>) {
        self.retained.release(&state);
        self.own_messages.release_early_votes(state.durable.decided);
        for output in out.iter() {
            match output {
                Output::SetTimer(timer, delay) => environment.set_timer(timer, delay),
                Output::CancelTimer(timer) => environment.cancel_timer(timer),
                Output::Save(value) => self.batch.record_save(value.clone()),
                Output::Send(..) | Output::ChooseRandom(..) => {}
            }
        }
        environment.after_step(&self.replica, &state, &out);
        for output in out {
            let Output::Send(dst, message) = output else { continue };
            let is_sent = matches!(message, Message::Reply { .. }) || environment.should_send(dst, &message, &state);
            let queue = self.batch.queue_for_next_message();
            if dst == self.id {
                queue.to_self.push(message);
            } else if is_sent {
                queue.to_others.push((dst, message));
            }
        }
        self.state = Some(state);
    }
}

fn last_save<S: StateMachine>(out: &Out<Replica<S>>) -> Option<&Arc<Durable<S>>> {
    out.iter().rev().find_map(|output| if let Output::Save(value) = output { Some(value) } else { None })
}

/// Whether a flush can propose an entry. One that only confirms reads needs no credit.
fn may_propose<S: StateMachine>(state: &State<S>) -> bool {
    let is_changing_members =
        state.executor.settings.as_ref().is_some_and(|it| state.executor.applied < it.complete_at());
    matches!(&state.role, Role::Leading(leader) if !leader.queue.is_empty())
        || !state.gateway.writes.is_empty()
        || is_changing_members
}
