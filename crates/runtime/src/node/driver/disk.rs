//! The disk work of the node loop. It commits the state that a batch of replica steps has saved,
//! and then releases the messages that waited for this commit.
//!
//! The driver (`driver.rs`), which runs the replica, requests this work with an [`Order`]. It sends
//! the next order only after it has received the [`Report`] on the previous one.

use super::batch::Batch;
use super::output_router::OutputRouter;
use super::timers::now;
use crate::machine::Hosted;
use crate::node::doorbell::Doorbell;
use crate::storage::{CommitError, Store, Usage};
use crate::{MessageOf, StoredOf};
use crossbeam_channel::{Receiver, Sender, TryRecvError};
use paxos_model::kv::Kv;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// After this time without an order, the store is idle.
const IDLE: Duration = Duration::from_millis(500);

/// What the disk is told to do.
#[derive(Debug)]
pub enum Order<M: Hosted = Kv> {
    /// Commit the save of this batch, and then release the messages after it.
    Commit(Batch<M>),
    /// Find out whether a store that was short of space has some again.
    Probe,
}

/// The result of an [`Order`].
#[derive(Debug)]
pub enum Report<M: Hosted = Kv> {
    /// The save is synced, and the messages that waited for it are released. Holds the messages
    /// that the node sent to itself, the durable state that is now stored, and how full the store
    /// is.
    Committed(Vec<MessageOf<M>>, StoredOf<M>, Usage),
    /// The store had no room for the save. No message was released.
    Full {
        /// The store's own message.
        why: String,
        /// The value that did not fit.
        failed: StoredOf<M>,
        /// The value that the store holds.
        stored: Option<StoredOf<M>>,
    },
    /// The node must stop. Either a commit failed for a reason other than lack of space, so the
    /// content of the disk is unknown, or the store cannot be read.
    Failed(String),
    /// Answers [`Order::Probe`]: whether the store has free space again, and how full it is.
    Room(bool, Usage),
}

impl<M: Hosted> Order<M> {
    /// The value that this order commits, if it is a commit.
    pub fn saves(&self) -> Option<&StoredOf<M>> {
        match self {
            Order::Commit(batch) => batch.save.as_ref(),
            Order::Probe => None,
        }
    }

    /// Commits a batch to `store`, or probes `store` for free space. The messages that wait for the
    /// commit leave through `router`, and only after `store` has synced it.
    pub fn carry_out<S: Store<M> + ?Sized>(self, store: &mut S, router: &OutputRouter<M>) -> Report<M> {
        self.carry_out_with(store, router, &now)
    }

    /// The same with the `clock` of a simulation.
    #[doc(hidden)]
    pub fn carry_out_with<S: Store<M> + ?Sized>(
        self,
        store: &mut S,
        router: &OutputRouter<M>,
        clock: &dyn Fn() -> Instant,
    ) -> Report<M> {
        let batch = match self {
            Order::Commit(batch) => batch,
            Order::Probe => {
                let unsaved = router.unsaved().take();
                let has_room = match &unsaved {
                    Some(value) => store.has_room_for(value),
                    None => store.has_room(),
                };
                router.vitals.set_too_full_to_vote(unsaved.is_some() && !has_room);
                router.granted().renew(store, None);
                return Report::Room(has_room, store.usage());
            }
        };
        let value = batch.save.expect("a batch that saves nothing does not go to the disk");
        if let Some(applied) = batch.applied {
            store.offer_applied(*applied);
        }
        let begin = clock();
        let committed = store.commit(&value);
        let end = *router.disk_done().insert(clock());
        metrics::histogram!("paxos_commit_seconds").record(end - begin);
        router.store_wants_applied.store(store.wants_applied(), Relaxed);
        match committed {
            Ok(()) => {
                if let Some(trace) = router.trace() {
                    trace.committed();
                }
                router.granted().renew(store, Some(&*value));
                Report::Committed(router.release(batch.after_save, end), value, store.usage())
            }
            Err(CommitError::Full(why)) => match store.load() {
                Ok(stored) => {
                    router.granted().renew(store, stored.as_deref());
                    Report::Full { why, failed: value, stored }
                }
                Err(error) => Report::Failed(error.to_string()),
            },
            Err(error @ CommitError::Failed(_)) => Report::Failed(error.to_string()),
        }
    }
}

/// Runs the disk thread, until the actor thread is gone.
pub(crate) fn work<M: Hosted>(
    store: &mut dyn Store<M>,
    router: &OutputRouter<M>,
    (orders, own_bell): (&Receiver<Order<M>>, &Doorbell),
    (reports, actor_bell): (&Sender<Report<M>>, &Doorbell),
) {
    let (mut last, mut idle_at) = (Weak::new(), now() + IDLE);
    loop {
        let carry_out = |order: Order<M>| {
            // A store does not sync the value that it was given last.
            let Some(value) = order.saves().map(Arc::downgrade).filter(|value| !value.ptr_eq(&last)) else {
                return order.carry_out(store, router);
            };
            last = value;
            router.vitals.time_commit(|| order.carry_out(store, router))
        };
        let tell = |report: Report<M>| {
            let has_work = !matches!(&report, Report::Committed(to_self, ..) if to_self.is_empty());
            reports.send(report).ok().map(|()| has_work || router.awaits_report.swap(false, SeqCst))
        };
        match orders.try_recv().map(carry_out).map(tell) {
            Ok(Some(true)) => actor_bell.ring(),
            Ok(Some(false)) => {}
            Err(TryRecvError::Empty) if now() >= idle_at => store.while_idle(),
            Err(TryRecvError::Empty) => {
                own_bell.wait(idle_at.saturating_duration_since(now()));
                continue;
            }
            Ok(None) | Err(TryRecvError::Disconnected) => return,
        }
        idle_at = now() + IDLE;
    }
}
