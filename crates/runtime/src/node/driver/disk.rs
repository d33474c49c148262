//! The disk work of the node loop. It commits the state that a batch of replica steps has saved,
//! and then releases the messages that waited for this commit.
//!
//! The driver asks for the next [`Job`] only after it has the [`Completion`] of the previous one.

use super::batch::Batch;
use super::output_router::OutputRouter;
use crate::errors::Failure;
use crate::machine::Hosted;
use crate::storage::{SaveError, Store, Usage};
use crate::{MessageOf, StoredOf};
use std::time::Instant;

/// What the disk is told to do.
#[derive(Debug)]
pub enum Job<M: Hosted> {
    /// Commit the save of this batch, and then release the messages after it.
    Commit(Batch<M>),
    /// Find out whether a store that was short of space has some again, for this value if any.
    Probe(Option<StoredOf<M>>),
}

/// The result of a [`Job`].
#[derive(Debug)]
pub struct Completion<M: Hosted> {
    /// How it has ended.
    pub outcome: Outcome<M>,
    pub(crate) usage: Option<Usage>,
    /// When the disk was done. The loop may hear of that much later.
    pub(crate) at: Instant,
    pub(crate) wants_applied: bool,
}

/// Unless a save is `Committed`, no message was released.
#[derive(Debug)]
#[doc(hidden)]
pub enum Outcome<M: Hosted> {
    /// With the messages that the node sent to itself, and the value that is now stored.
    Committed(Vec<MessageOf<M>>, StoredOf<M>),
    Full {
        why: String,
        failed: StoredOf<M>,
        stored: Option<StoredOf<M>>,
    },
    Failed(Failure),
    Probed {
        has_room: bool,
    },
}

impl<M: Hosted> Job<M> {
    /// The value that this job commits, if it is a commit.
    pub fn saves(&self) -> Option<&StoredOf<M>> {
        if let Job::Commit(batch) = self { batch.save.as_ref() } else { None }
    }

    /// The messages that wait for a commit leave through `router`, after `store` has synced it.
    pub fn run<S: Store<M> + ?Sized>(
        self,
        store: &mut S,
        router: &OutputRouter<M>,
        clock: &dyn Fn() -> Instant,
    ) -> Completion<M> {
        let (outcome, at) = match self {
            Job::Commit(batch) => commit(batch, store, router, clock),
            Job::Probe(unsaved) => {
                let has_room = if let Some(value) = &unsaved { store.has_room_for(value) } else { store.has_room() };
                router.vitals.set_too_full_to_vote(unsaved.is_some() && !has_room);
                router.granted().renew(store, None);
                (Outcome::Probed { has_room }, clock())
            }
        };
        let usage = matches!(outcome, Outcome::Committed(..) | Outcome::Probed { .. }).then(|| store.usage());
        Completion { outcome, usage, at, wants_applied: store.wants_applied() }
    }
}

fn commit<M: Hosted, S: Store<M> + ?Sized>(
    mut batch: Batch<M>,
    store: &mut S,
    router: &OutputRouter<M>,
    clock: &dyn Fn() -> Instant,
) -> (Outcome<M>, Instant) {
    let value = batch.save.expect("a batch that saves nothing does not go to the disk");
    if let Some(applied) = batch.applied.filter(|_| store.wants_applied()) {
        store.offer_applied(*applied);
    }
    let begin = clock();
    let committed = store.commit_with_cause(&value);
    let end = clock();
    router.commit_seconds.record(end - begin);
    let outcome = match committed {
        Ok(()) => {
            router.trace().into_iter().for_each(|trace| trace.committed());
            router.granted().renew(store, Some([batch.replaces.as_ref().unwrap_or(&value), &value]));
            Outcome::Committed(router.release(&mut batch.after_save, end), value)
        }
        Err(SaveError::Full(why)) => match store.load() {
            Ok(stored) => {
                router.granted().renew(store, stored.as_deref().map(|stored| [stored; 2]));
                Outcome::Full { why, failed: value, stored }
            }
            Err(error) => Outcome::Failed(error.into()),
        },
        Err(SaveError::Fatal(failure)) => Outcome::Failed(failure.context("a commit failed")),
    };
    (outcome, end)
}
