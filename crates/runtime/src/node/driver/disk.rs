//! The disk jobs of the node's event loop. A job commits the state that a batch of replica steps
//! has saved, and then sends the messages that waited for this commit.
//!
//! The driver asks for the next [`DiskJob`] only after it has the [`DiskJobCompletion`] of the
//! previous one.

use super::batch::Batch;
use super::output_router::OutputRouter;
use super::space_credit::DurableStateChange;
use crate::errors::Failure;
use crate::machine::Hosted;
use crate::node::observer::observe;
use crate::storage::{SaveError, Store, Usage};
use crate::{MessageOf, StoredOf};
use std::time::Instant;

/// A task for the disk thread.
#[derive(Debug)]
pub enum DiskJob<M: Hosted> {
    /// Commit the state that this batch saves, and then send the messages that waited for the
    /// commit.
    Commit(Batch<M>),
    /// Check whether a store that was full or nearly full has free space again. If an unsaved
    /// durable state is given, check whether that state fits.
    Probe(Option<StoredOf<M>>),
}

/// The result of a [`DiskJob`].
#[derive(Debug)]
pub struct DiskJobCompletion<M: Hosted> {
    /// How the job ended.
    pub outcome: Outcome<M>,
    /// How full the store is. `None` if the commit failed.
    pub(crate) usage: Option<Usage>,
    /// When the job finished. The loop may receive the completion much later.
    pub(crate) at: Instant,
    /// Whether the store wants to write an extra snapshot. If so, the node should pass the
    /// replica's applied state to the store with the next commit.
    pub(crate) wants_applied: bool,
}

/// How a [`DiskJob`] ended. The outgoing messages that waited for the job are sent only if the
/// outcome is `Committed`.
#[derive(Debug)]
pub enum Outcome<M: Hosted> {
    /// The commit succeeded. Holds the messages that the node sent to itself, and the state that is
    /// now stored.
    Committed(Vec<MessageOf<M>>, StoredOf<M>),
    /// The disk is full. `failed` is the state that did not fit, and `stored` is the state that the
    /// store still holds.
    #[allow(missing_docs, reason = "the variant's comment describes them")]
    Full { why: String, failed: StoredOf<M>, stored: Option<StoredOf<M>> },
    /// The disk failed, and the node must stop.
    Failed(Failure),
    /// The check for free space is done.
    Probed {
        /// Whether the disk has free space again.
        has_room: bool,
    },
}

impl<M: Hosted> DiskJob<M> {
    /// Returns the state that this job saves, or `None` if the job is not a commit.
    pub fn saves(&self) -> Option<&StoredOf<M>> {
        if let DiskJob::Commit(batch) = self { batch.save.as_ref() } else { None }
    }

    /// Runs the job on `store`. After a commit is synced, sends the messages that waited for it
    /// through `router`.
    pub fn run<S: Store<M> + ?Sized>(
        self,
        store: &mut S,
        router: &OutputRouter<M>,
        clock: &dyn Fn() -> Instant,
    ) -> DiskJobCompletion<M> {
        let (outcome, at) = match self {
            DiskJob::Commit(batch) => commit_batch_and_send_messages(batch, store, router, clock),
            DiskJob::Probe(unsaved) => {
                let has_room = if let Some(value) = &unsaved { store.has_room_for(value) } else { store.has_room() };
                router.health_samples.set_too_full_to_vote(unsaved.is_some() && !has_room);
                router.lock_space_credit().refresh_from_free_space(store, None);
                (Outcome::Probed { has_room }, clock())
            }
        };
        let usage = matches!(outcome, Outcome::Committed(..) | Outcome::Probed { .. }).then(|| store.usage());
        DiskJobCompletion { outcome, usage, at, wants_applied: store.wants_applied() }
    }
}

/// Commits the state that `batch` saves, and sends the messages that waited for it. Returns the
/// outcome, and the time at which the commit ended.
fn commit_batch_and_send_messages<M: Hosted, S: Store<M> + ?Sized>(
    mut batch: Batch<M>,
    store: &mut S,
    router: &OutputRouter<M>,
    clock: &dyn Fn() -> Instant,
) -> (Outcome<M>, Instant) {
    let value = batch.save.expect("a commit job should have a state to save, because other batches skip the disk");
    if let Some(applied) = batch.applied.filter(|_| store.wants_applied()) {
        store.offer_applied(*applied);
    }
    let begin = clock();
    let committed = store.commit(&value);
    let end = clock();
    if committed.is_ok() {
        observe::<M>(|observer| observer.committed(&value));
    }
    router.commit_seconds.record(end - begin);
    let outcome = match committed {
        Ok(()) => {
            router.trace().into_iter().for_each(|trace| trace.record_commit());
            let change = DurableStateChange::<M> { before: batch.replaces.as_ref().unwrap_or(&value), after: &value };
            router.lock_space_credit().refresh_from_free_space(store, Some(change));
            Outcome::Committed(router.dispatch_messages(&mut batch.after_save, end), value)
        }
        Err(SaveError::Full(why)) => match store.load() {
            Ok(stored) => {
                let unchanged = stored.as_deref().map(|stored| DurableStateChange { before: stored, after: stored });
                router.lock_space_credit().refresh_from_free_space(store, unchanged);
                Outcome::Full { why, failed: value, stored }
            }
            Err(error) => Outcome::Failed(error.into()),
        },
        Err(SaveError::Fatal(failure)) => Outcome::Failed(failure.context("a commit failed")),
    };
    (outcome, end)
}
