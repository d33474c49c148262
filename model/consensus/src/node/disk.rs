//! The jobs of a node's disk, and what follows from their results. One job runs at a time.
//!
//! When a commit fails for lack of space, the disk is *full*. The node drops every step that is not
//! committed, and restarts the replica from the stored state, as after a crash. That is safe,
//! because no message of those steps has left. Their clients are told that the outcome is unknown.
//!
//! From then on, the node drops each input whose save would need as much space as the failed one.
//! Saves that need less, such as those of deletes, are still tried. The replica
//! [catches up](crate::replica::catching_up) in memory. The disk counts as full until a *probe*
//! finds space.

use super::batch::{Batch, MessageQueue, Released};
use super::own_messages::OwnMessages;
use super::{CLIENT, Environment, Node, SpaceClass};
use crate::machine::StateMachine;
use crate::replica::catching_up::has_unstored_snapshot_data;
use crate::replica::durable::Durable;
use crate::replica::free_space::{FreeSpace, GrantedSpaceCredit, Report};
use crate::replica::message::{Message, MessageOf, Request};
use crate::trace::Input;
use std::mem::take;
use std::sync::Arc;

/// The place where a node keeps its durable state.
pub trait DataDirectory<S: StateMachine> {
    /// An error after which the node must stop.
    type Failure;

    /// Stores `value`, and syncs it.
    fn commit(&mut self, value: &Arc<Durable<S>>) -> Result<Saved<S>, Self::Failure>;

    /// Whether `value` would fit now. Without a value, whether commits are worth trying again.
    fn has_space_for(&mut self, value: Option<&Arc<Durable<S>>>) -> bool;

    /// Measures the free space. Returns `None` if the directory reserves none.
    fn free_space(&mut self) -> Option<FreeSpace>;

    /// Takes the node's promise to the leader. The directory must accept the entries that it
    /// covers, and the messages that leave from now on must carry its report.
    fn set_grant(&mut self, grant: GrantedSpaceCredit);
}

/// The result of [`DataDirectory::commit`].
#[derive(Clone, Debug, Hash)]
pub enum Saved<S: StateMachine> {
    /// The state is durable.
    Synced,
    /// The state did not fit. The directory holds this one.
    NoSpace(Arc<Durable<S>>),
}

/// What a node can do without a further input.
#[derive(Debug, Default)]
#[must_use]
pub struct Ready<S: StateMachine> {
    /// The messages that depend on no unsynced state.
    pub released: Released<S>,
    /// The next job for the disk.
    pub job: Option<DiskJob<S>>,
}

/// A commit or a probe.
#[derive(Clone, Debug, Hash)]
pub struct DiskJob<S: StateMachine> {
    work: Work<S>,
    grant: GrantedSpaceCredit,
}

#[derive(Clone, Debug, Hash)]
enum Work<S: StateMachine> {
    Commit { before: Arc<Durable<S>>, value: Arc<Durable<S>>, waiting: MessageQueue<S> },
    Probe(Option<Arc<Durable<S>>>),
}

/// What a finished [`DiskJob`] leaves to do.
#[derive(Debug)]
#[must_use]
pub struct DiskJobEnd<S: StateMachine> {
    /// The messages that have waited for the commit. They may be sent before the node has the
    /// completion.
    pub released: Released<S>,
    /// The argument for [`Node::on_completion`].
    pub completion: Completion<S>,
}

/// The result of a [`DiskJob`].
#[derive(Clone, Debug, Hash)]
pub struct Completion<S: StateMachine> {
    outcome: Outcome<S>,
    grant: GrantedSpaceCredit,
}

#[derive(Clone, Debug, Hash)]
enum Outcome<S: StateMachine> {
    Committed { value: Arc<Durable<S>>, to_self: Vec<MessageOf<S>> },
    NoSpace { value: Arc<Durable<S>>, stored: Arc<Durable<S>> },
    Probed { has_space: bool },
}

/// Returns the credit with which a node starts from `stored`, the state that `directory` holds.
pub fn initial_grant<S: StateMachine>(
    directory: &mut impl DataDirectory<S>,
    stored: &Durable<S>,
) -> GrantedSpaceCredit {
    let mut grant = match directory.free_space() {
        Some(space) => GrantedSpaceCredit::assumed_after_restart(stored, space),
        None => GrantedSpaceCredit::UNLIMITED,
    };
    // The space of the others is not known yet, and is no reason to refuse a value.
    grant.report.free_at_quorum = u64::MAX;
    directory.set_grant(grant);
    grant
}

impl<S: StateMachine> DiskJob<S> {
    /// The state that this job saves, or `None` for a probe.
    pub fn saves(&self) -> Option<&Arc<Durable<S>>> {
        if let Work::Commit { value, .. } = &self.work { Some(value) } else { None }
    }

    /// Does the job, and renews the node's credit.
    pub fn run<D: DataDirectory<S>>(self, directory: &mut D) -> Result<DiskJobEnd<S>, D::Failure> {
        let DiskJob { work, mut grant } = self;
        let mut released = Released::default();
        let mut renew = |directory: &mut D, before: &Durable<S>, stored: &Durable<S>| {
            if let Some(space) = directory.free_space() {
                grant.renew_after_commit(before, stored, space);
            }
        };
        let outcome = match work {
            Work::Commit { before, value, waiting } => match directory.commit(&value)? {
                Saved::Synced => {
                    renew(directory, &before, &value);
                    let to_self;
                    (to_self, released) = waiting.release();
                    Outcome::Committed { value, to_self }
                }
                Saved::NoSpace(stored) => {
                    renew(directory, &stored, &stored);
                    Outcome::NoSpace { value, stored }
                }
            },
            Work::Probe(value) => {
                let has_space = directory.has_space_for(value.as_ref());
                if let Some(space) = directory.free_space() {
                    grant.update_free_space(space);
                }
                Outcome::Probed { has_space }
            }
        };
        directory.set_grant(grant);
        Ok(DiskJobEnd { released, completion: Completion { outcome, grant } })
    }
}

impl<S: StateMachine> Completion<S> {
    /// Whether the job was a commit that has succeeded.
    pub fn is_committed(&self) -> bool {
        matches!(self.outcome, Outcome::Committed { .. })
    }

    /// Whether the completion gives the node something to do, even if it has no further outputs.
    pub fn is_urgent(&self) -> bool {
        !matches!(&self.outcome, Outcome::Committed { to_self, .. } if to_self.is_empty())
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the messages that may leave, and the next job for the disk. While a job runs, there
    /// are neither: any message may depend on that commit.
    ///
    /// A probe comes before a commit. Otherwise a steady load of small saves would postpone it for
    /// ever.
    pub fn poll(&mut self, is_probe_due: bool) -> Ready<S> {
        if self.awaits_disk {
            return Ready::default();
        }
        let (mut to_self, released) = take(&mut self.batch.before_save).release();
        self.own_messages.ready.extend(to_self.drain(..));
        let work = if is_probe_due {
            Some(Work::Probe(self.state_awaiting_space()))
        } else {
            let Batch { save, after_save, .. } = take(&mut self.batch);
            save.map(|value| Work::Commit { before: self.stored.clone(), value, waiting: after_save })
        };
        // Keep the buffer, or each read would allocate several.
        self.batch.before_save.to_self = to_self;
        self.awaits_disk = work.is_some();
        Ready { released, job: work.map(|work| DiskJob { work, grant: self.grant }) }
    }

    /// Handles the result of the disk's job.
    pub fn on_completion(&mut self, completion: Completion<S>, environment: &mut dyn Environment<S>) {
        assert!(take(&mut self.awaits_disk), "a completion belongs to a job");
        let Completion { outcome, grant } = completion;
        let report = Report { free_at_quorum: self.grant.report.free_at_quorum, ..grant.report };
        self.grant = GrantedSpaceCredit { report, ..grant };
        self.record_own_report();
        match outcome {
            Outcome::Committed { value, to_self } => {
                self.own_messages.ready.extend(to_self);
                self.stored = value;
            }
            Outcome::NoSpace { value, stored } => {
                let class = SpaceClass::of_commit(&stored, &value, self.grant.owed_credit);
                self.failed_class = Some(self.failed_class.map_or(class, |earlier| class.min(earlier)));
                self.stored = stored;
                self.restart_replica(environment);
            }
            Outcome::Probed { has_space: true } => self.failed_class = None,
            Outcome::Probed { has_space: false } => {}
        }
    }

    /// Whether a job has begun, and its completion has not arrived.
    pub fn awaits_disk(&self) -> bool {
        self.awaits_disk
    }

    /// Whether a save or a message waits for [`Node::poll`].
    pub fn has_outputs(&self) -> bool {
        self.batch.save.is_some() || self.batch.len() > 0
    }

    /// The number of messages that wait for [`Node::poll`]. A caller bounds it by holding back
    /// further inputs.
    pub fn waiting_messages(&self) -> usize {
        self.batch.len()
    }

    fn restart_replica(&mut self, environment: &mut dyn Environment<S>) {
        self.batch = Batch::default();
        self.own_messages = OwnMessages::default();
        self.retained.keep(self.state.as_ref().expect("no step is running"));
        self.start_replica(environment);
        environment.interrupt_requests();
        // A restarted replica saves a new incarnation number with its first request, even a read.
        // Cause that save now, while it is small. A later one would include all that the replica
        // has learned, and might not fit. No client has the request number 0.
        let msg = Message::Request { number: 0, timeout_ms: 1, request: Request::Barrier };
        let _ = self.run_replica(Input::Deliver { src: CLIENT.into(), msg }, environment);
    }

    /// Whether the disk is full, and `value` needs as much space as a save that has failed.
    pub(super) fn lacks_space_to_save(&self, value: &Durable<S>) -> bool {
        let Some(failed_class) = self.failed_class else { return false };
        // A snapshot of slots that the disk never held may contain any amount of data. Only a probe
        // can show that it fits.
        let covers_missed_slots =
            value.first() > self.stored.decided && !self.stored.accepted.contains_key(&(value.first() - 1));
        covers_missed_slots || SpaceClass::of_commit(&self.stored, value, self.grant.owed_credit) >= failed_class
    }

    /// Returns the durable state if it has a snapshot or values that a full disk lacks. A probe
    /// then tests that state. Trying to save it would cost more, because a failure loses that data.
    fn state_awaiting_space(&self) -> Option<Arc<Durable<S>>> {
        let value = &self.state().durable;
        let has_values = || SpaceClass::of_commit(&self.stored, value, self.grant.owed_credit) == SpaceClass::Values;
        (self.is_full() && (has_unstored_snapshot_data(&self.stored, value) || has_values())).then(|| value.clone())
    }
}
