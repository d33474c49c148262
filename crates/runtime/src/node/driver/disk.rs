//! Runs the node's disk jobs on a [`Store`], and sends the messages that they release.

use super::output_router::OutputRouter;
use crate::StoredOf;
use crate::errors::Failure;
use crate::machine::RuntimeMachine;
use crate::node::observer::observe;
use crate::storage::{SaveError, Store, Usage};
use paxos_consensus::node::{self, Completion, DataDirectory, DiskJobEnd, Saved};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::{FreeSpace, GrantedSpaceCredit};
use std::time::Instant;

/// A task for the disk thread.
#[derive(Debug)]
pub struct DiskJob<M: RuntimeMachine> {
    pub(super) job: node::DiskJob<M>,
    /// The applied state, if the store has asked for it: see [`Store::wants_applied`].
    pub(super) applied: Option<Box<Executor<M>>>,
}

/// The result of a [`DiskJob`].
#[derive(Debug)]
pub struct DiskJobCompletion<M: RuntimeMachine> {
    /// After an error, the node must stop.
    pub(crate) result: Result<Completion<M>, Failure>,
    /// The store's message, if a commit has failed for lack of space.
    pub(crate) why_full: Option<String>,
    /// How full the store is. `None` if the commit failed.
    pub(crate) usage: Option<Usage>,
    /// When the job finished. The loop may receive the completion much later.
    pub(crate) at: Instant,
    /// Whether the store wants the applied state with the next commit, for an extra snapshot.
    pub(crate) wants_applied: bool,
}

/// A store, as the node sees it.
struct StoreDirectory<'a, M: RuntimeMachine, S: ?Sized> {
    store: &'a mut S,
    router: &'a OutputRouter<M>,
    clock: &'a dyn Fn() -> Instant,
    committed_at: Option<Instant>,
    why_full: Option<String>,
}

impl<M: RuntimeMachine, S: Store<M> + ?Sized> DataDirectory<M> for StoreDirectory<'_, M, S> {
    type Failure = Failure;

    fn commit(&mut self, value: &StoredOf<M>) -> Result<Saved<M>, Failure> {
        let begin = (self.clock)();
        let committed = self.store.commit(value);
        let end = *self.committed_at.insert((self.clock)());
        self.router.commit_seconds.record(end - begin);
        match committed {
            Ok(()) => {
                observe::<M>(|observer| observer.committed(value));
                self.router.trace().into_iter().for_each(|trace| trace.record_commit());
                Ok(Saved::Synced)
            }
            Err(SaveError::Full(why)) => {
                self.why_full = Some(why);
                let stored = self.store.load()?;
                Ok(Saved::NoSpace(stored.unwrap_or_else(|| self.store.identity().initial_durable_state())))
            }
            Err(SaveError::Fatal(failure)) => Err(failure.context("a commit failed")),
        }
    }

    fn has_space_for(&mut self, value: Option<&StoredOf<M>>) -> bool {
        let has_space = if let Some(value) = value { self.store.has_room_for(value) } else { self.store.has_room() };
        self.router.health_samples.set_too_full_to_vote(value.is_some() && !has_space);
        has_space
    }

    fn free_space(&mut self) -> Option<FreeSpace> {
        self.router.lock_space_credit().measure(self.store)
    }

    fn set_grant(&mut self, grant: GrantedSpaceCredit) {
        self.store.owe(grant.owed_credit);
        self.router.lock_space_credit().grant = grant;
    }
}

impl<M: RuntimeMachine> OutputRouter<M> {
    /// Computes the credit with which a node starts from `stored`, the state that `store` holds.
    /// Call this before the driver starts.
    pub fn start_granting<S: Store<M> + ?Sized>(&self, store: &mut S, stored: &StoredOf<M>) {
        let clock = &crate::host::now;
        node::initial_grant(
            &mut StoreDirectory { store, router: self, clock, committed_at: None, why_full: None },
            stored,
        );
    }
}

impl<M: RuntimeMachine> DiskJob<M> {
    /// Returns the state that this job saves, or `None` if the job is not a commit.
    pub fn saves(&self) -> Option<&StoredOf<M>> {
        self.job.saves()
    }

    /// Runs the job on `store`, and sends the messages that it releases through `router`.
    pub fn run<S: Store<M> + ?Sized>(
        self,
        store: &mut S,
        router: &OutputRouter<M>,
        clock: &dyn Fn() -> Instant,
    ) -> DiskJobCompletion<M> {
        if let Some(applied) = self.applied
            && store.wants_applied()
        {
            store.offer_applied(*applied);
        }
        let mut directory = StoreDirectory { store, router, clock, committed_at: None, why_full: None };
        let ended = self.job.run(&mut directory);
        let StoreDirectory { committed_at, why_full, .. } = directory;
        let at = committed_at.unwrap_or_else(clock);
        let result = ended.map(|DiskJobEnd { released, completion }| {
            router.dispatch_messages(released, at);
            completion
        });
        let usage = (result.is_ok() && why_full.is_none()).then(|| store.usage());
        DiskJobCompletion { result, why_full, usage, at, wants_applied: store.wants_applied() }
    }
}
