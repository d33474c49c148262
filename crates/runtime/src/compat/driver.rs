//! [`Order`] and [`Report`], with which library users run a [`ReplicaDriver`] themselves.
//!
//! These two types carry less information than the internal [`DiskJob`] and [`DiskJobCompletion`].
//! A driver that is run with them therefore differs in three ways. It counts the time until the
//! report arrives as part of a commit's duration. It passes the applied state to the store with
//! every commit. And it asks a full store only whether any space is free, not whether a particular
//! state fits.

use crate::host::now;
use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::node::driver::batch::Batch;
use crate::node::driver::disk::{DiskJob, DiskJobCompletion, Outcome};
use crate::node::thread::Thread;
use crate::node::{self, NodeHandle, OutputRouter, Peers, ReplicaDriver, Settings};
use crate::options::Options;
use crate::storage::{Store, Usage};
use crate::telemetry::trace::Trace;
use crate::{MessageOf, StoredOf};
use paxos_model::kv::Kv;
use stateright::actor::Id;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;
use tokio::sync::watch;

/// A disk operation that the driver asks its caller to perform: a commit, or a check for free
/// space.
#[derive(Debug)]
pub enum Order<M: Hosted = Kv> {
    /// Write the batch's durable state to disk, and then send the messages that wait for this
    /// write.
    Commit(Batch<M>),
    /// Check whether a store that was full has free space again.
    Probe,
}

/// The result of an [`Order`].
#[derive(Debug)]
pub enum Report<M: Hosted = Kv> {
    /// The state is synced to disk, and the messages that waited for the sync have been sent. The
    /// fields are the messages that the node sent to itself, the durable state that is now stored,
    /// and how full the store is.
    Committed(Vec<MessageOf<M>>, StoredOf<M>, Usage),
    /// The store had no space for the new state. None of the waiting messages was sent.
    Full {
        /// The store's error message.
        why: String,
        /// The durable state that did not fit.
        failed: StoredOf<M>,
        /// The durable state that the store holds now.
        stored: Option<StoredOf<M>>,
    },
    /// The node must stop. Either a commit failed for a reason other than lack of space, so the
    /// content of the disk is unknown, or the store cannot be read.
    Failed(String),
    /// The result of [`Order::Probe`]. The fields are whether the store has free space again, and
    /// how full the store is.
    Room(bool, Usage),
}

impl<M: Hosted> Order<M> {
    /// Returns the durable state that this order writes to disk, if any.
    pub fn saves(&self) -> Option<&StoredOf<M>> {
        match self {
            Order::Commit(batch) => batch.save.as_ref(),
            Order::Probe => None,
        }
    }

    /// Commits a batch to `store`, or probes `store` for free space. The messages that wait for the
    /// commit are sent through `router`, but only after `store` has synced the commit.
    pub fn carry_out<S: Store<M> + ?Sized>(self, store: &mut S, router: &OutputRouter<M>) -> Report<M> {
        let job = match self {
            Order::Commit(batch) => DiskJob::Commit(batch),
            Order::Probe => DiskJob::Probe(None),
        };
        match job.run(store, router, &now).outcome {
            Outcome::Committed(to_self, stored) => Report::Committed(to_self, stored, store.usage()),
            Outcome::Full { why, failed, stored } => Report::Full { why, failed, stored },
            Outcome::Failed(failure) => Report::Failed(failure.into()),
            Outcome::Probed { has_room } => Report::Room(has_room, store.usage()),
        }
    }
}

impl<M: Hosted> ReplicaDriver<M> {
    /// Returns the next job for the disk, if any: a commit, or a probe for free space. Also sends
    /// the pending messages that do not depend on unsaved state.
    ///
    /// While the previous job is still running, this returns `None` and sends nothing, because any
    /// pending message may depend on a commit that is still in progress.
    pub fn next_order(&mut self, now: Instant) -> Option<Order<M>> {
        Some(match self.next_disk_job(now)? {
            DiskJob::Commit(batch) => Order::Commit(batch),
            DiskJob::Probe(_) => Order::Probe,
        })
    }

    /// Handles the result of the last job that [`ReplicaDriver::next_order`] returned. An error
    /// says why the node must stop.
    pub fn take_report(&mut self, report: Report<M>, now: Instant) -> Result<(), String> {
        let (outcome, usage) = match report {
            Report::Committed(to_self, stored, usage) => (Outcome::Committed(to_self, stored), Some(usage)),
            Report::Full { why, failed, stored } => (Outcome::Full { why, failed, stored }, None),
            Report::Failed(why) => (Outcome::Failed(why.into()), None),
            Report::Room(has_room, usage) => (Outcome::Probed { has_room }, Some(usage)),
        };
        Ok(self.handle_disk_completion(DiskJobCompletion { outcome, usage, at: now, wants_applied: true }, now)?)
    }
}

impl<M: Hosted> OutputRouter<M> {
    /// Creates a router for node `id` that reaches other nodes through `peers`. If `trace` is
    /// given, the node's actions are recorded in it.
    pub fn new(id: Id, peers: Arc<dyn Peers<M>>, trace: Option<Trace<M>>) -> Self {
        OutputRouter::with_memory_gauge(id, peers, trace, Gauge::default())
    }
}

/// How a node ended: an error says why it had to stop.
pub type Ended = Result<(), String>;

/// Starts a node on `store`, with its threads. The node runs until it is told to stop, or fails.
/// Join the returned thread to learn how it ended.
pub fn start<M: Hosted, S: Store<M>>(
    settings: Settings,
    mut store: S,
    peers: Arc<dyn Peers<M>>,
    trace: Option<Trace<M>>,
) -> Result<(NodeHandle<M>, JoinHandle<Ended>), String> {
    let stored = store.load().map_err(|error| error.to_string())?;
    let admission = watch::channel(Default::default()).1;
    let (handle, thread) = node::spawn_node_threads(
        settings,
        None,
        node::NodeIo { store: Box::new(store), stored, peers, trace },
        admission,
        &Options::default(),
    )?;
    match thread {
        Thread::Real(thread) => Ok((handle, thread)),
        Thread::Simulated(_) => Err("this function starts threads, which a simulated host does not have".into()),
    }
}
