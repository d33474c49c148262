//! Publishes the applied state to readers outside the node loop.
//!
//! A published state shares its memory with the replica's. While it exists, each write must copy
//! the tree paths that it changes. So the loop publishes only for subscribers, at most once per
//! iteration, and only if the state has changed. It withdraws a state that is out of date and has
//! no subscriber. A state that is still current stays, and can be read without waking the loop.
//!
//! # Invariants
//!
//! - The loop publishes or withdraws before the outputs of its steps leave, and before it publishes
//!   its status. So a new subscriber gets a state that is at least as new as every answer and
//!   status that it has seen, unless the replica has restarted since.
//! - A state holds decided entries only. A decision follows from durable votes, so the state may be
//!   shown before this node has saved it.
//! - The next state may skip any number of slots. It is older than the last one if the replica has
//!   restarted from a full store.

use super::pending_requests::Overloaded;
use crate::machine::RuntimeMachine;
use crate::node::notifier::Notifier;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::watch;

enum PublishedState<M: RuntimeMachine> {
    /// No state is published. A subscriber must wake the loop to get one.
    Nothing,
    State(Arc<Executor<M>>),
    /// The loop has ended.
    Closed,
}

/// The channel through which the node's event loop publishes the applied state to subscribers.
#[derive(Clone)]
pub(crate) struct StateChannel<M: RuntimeMachine> {
    published: watch::Sender<PublishedState<M>>,
    /// The highest revision that the loop has applied. It is updated even without subscribers.
    revision: Arc<AtomicI64>,
    /// Wakes the node loop so that it publishes a state, even while the loop accepts no other
    /// input.
    wake: Notifier,
}

impl<M: RuntimeMachine> StateChannel<M> {
    pub(crate) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    pub(crate) fn subscribe(&self) -> AppliedStates<M> {
        let mut published = self.published.subscribe();
        published.mark_changed();
        AppliedStates { published, wake: self.wake.clone() }
    }
}

/// A subscription to the applied state. It slows writes down, so drop it when it is not needed.
pub struct AppliedStates<M: RuntimeMachine> {
    published: watch::Receiver<PublishedState<M>>,
    wake: Notifier,
}

impl<M: RuntimeMachine> AppliedStates<M> {
    /// Returns the current state on the first call. Each later call waits for a change, and returns
    /// the latest state. Fails once the loop has ended. No state is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Arc<Executor<M>>, Overloaded> {
        while !matches!(*self.published.borrow(), PublishedState::Closed) && self.published.changed().await.is_ok() {
            match &*self.published.borrow_and_update() {
                PublishedState::State(state) => return Ok(state.clone()),
                PublishedState::Nothing => self.wake.notify(),
                PublishedState::Closed => {}
            }
        }
        Err(Overloaded)
    }
}

/// The sending end of the channel through which the event loop publishes the applied state.
/// Dropping it closes the channel.
pub(crate) struct StatePublisher<M: RuntimeMachine> {
    pub(crate) channel: StateChannel<M>,
    /// The first slot that the published state has not applied; `None` if no state is published.
    /// Comparing this slot with the replica's shows whether the published state is current.
    slot: Option<Slot>,
}

impl<M: RuntimeMachine> StatePublisher<M> {
    pub(crate) fn new(wake: Notifier) -> Self {
        let channel =
            StateChannel { published: watch::Sender::new(PublishedState::Nothing), revision: Arc::default(), wake };
        StatePublisher { channel, slot: None }
    }

    /// Publishes `state` if there are subscribers. If there are none, only drops the previously
    /// published state once it is out of date.
    pub(crate) fn publish_if_subscribed(&mut self, state: &Executor<M>) {
        self.channel.revision.fetch_max(state.machine.applied_revision(), Ordering::Release);
        if self.slot == Some(state.applied) {
            return;
        }
        if self.channel.published.receiver_count() > 0 {
            let machine = state.machine.clone_for_background_tasks();
            let sessions = state.sessions.clone();
            let settings = state.settings.clone();
            self.publish(Executor { applied: state.applied, machine, sessions, settings });
        } else if self.slot.take().is_some() {
            self.channel.published.send_replace(PublishedState::Nothing);
        }
    }

    pub(crate) fn publish(&mut self, state: Executor<M>) {
        self.slot = Some(state.applied);
        self.channel.published.send_replace(PublishedState::State(Arc::new(state)));
    }
}

impl<M: RuntimeMachine> Drop for StatePublisher<M> {
    fn drop(&mut self) {
        self.channel.published.send_replace(PublishedState::Closed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use paxos_store::Mvcc;

    fn state_at(applied: Slot) -> Executor<Mvcc> {
        Executor { applied, ..Executor::default() }
    }

    /// The next state, if there is one without waiting.
    fn next(states: &mut AppliedStates<Mvcc>) -> Option<Arc<Executor<Mvcc>>> {
        states.next().now_or_never().map(|state| state.expect("the loop runs"))
    }

    #[test]
    fn a_state_is_published_only_for_a_subscriber_and_kept_only_while_it_is_current() {
        let mut publisher = StatePublisher::new(Notifier::default());
        publisher.publish_if_subscribed(&state_at(1));
        let mut states = publisher.channel.subscribe();
        assert!(next(&mut states).is_none(), "nothing was published without a subscriber");
        assert!(publisher.channel.wake.take_notification(), "the subscriber wakes the loop");
        publisher.publish_if_subscribed(&state_at(1));
        let first = Arc::downgrade(&next(&mut states).expect("it is published"));
        drop(states);
        publisher.publish_if_subscribed(&state_at(1));
        let again = next(&mut publisher.channel.subscribe()).map(|state| Arc::as_ptr(&state));
        assert_eq!(again, Some(first.as_ptr()));
        assert!(!publisher.channel.wake.take_notification(), "a current state is read without the loop");
        publisher.publish_if_subscribed(&state_at(2));
        assert!(first.upgrade().is_none(), "the state that is out of date is freed");
        assert!(next(&mut publisher.channel.subscribe()).is_none());
    }

    #[test]
    fn a_subscriber_gets_the_latest_state_after_each_change_until_the_loop_ends() {
        let mut publisher = StatePublisher::new(Notifier::default());
        let mut states = publisher.channel.subscribe();
        for (slots, expected) in [(&[3][..], Some(3)), (&[3], None), (&[4, 900], Some(900)), (&[2], Some(2))] {
            slots.iter().for_each(|slot| publisher.publish_if_subscribed(&state_at(*slot)));
            assert_eq!(next(&mut states).map(|state| state.applied), expected);
        }
        let channel = publisher.channel.clone();
        drop(publisher);
        for states in [&mut states, &mut channel.subscribe()] {
            for _ in 0..2 {
                assert_eq!(states.next().now_or_never().map(Result::err), Some(Some(Overloaded)));
            }
        }
    }
}
