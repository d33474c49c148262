//! Holds back the outputs of the replica's steps until they may leave the node.
//!
//! Once a [`Batch`] holds a save, every message that is added to it waits for that save. The answer
//! to a client waits in the same way as a vote. The disk commits one batch while the node fills the
//! next one, so the saves of several steps share one sync.

use crate::machine::StateMachine;
use crate::replica::durable::Durable;
use crate::replica::message::MessageOf;
use stateright::actor::Id;
use std::sync::Arc;

/// Messages that wait for the same commit, in the order of sending.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct MessageQueue<S: StateMachine> {
    pub(super) to_self: Vec<MessageOf<S>>,
    pub(super) to_others: Vec<(Id, MessageOf<S>)>,
    /// Also counts the messages that were not worth sending.
    count: usize,
}

/// Messages to peers and answers to clients, which may leave the node now.
#[derive(Debug, Default)]
#[must_use]
pub struct Released<S: StateMachine> {
    /// Each message with its receiver, in the order of sending.
    pub messages: Vec<(Id, MessageOf<S>)>,
    /// How many messages of the replica no longer wait, including those to itself and those that
    /// were not worth sending. A trace records this number.
    pub count: usize,
}

/// What the replica has sent and saved since the last commit began.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Batch<S: StateMachine> {
    /// These wait only for the commit that is in progress.
    pub(super) before_save: MessageQueue<S>,
    /// These also wait for the commit of `save`.
    pub(super) after_save: MessageQueue<S>,
    /// The latest save. A replica saves its whole durable state, so this replaces earlier ones.
    pub(super) save: Option<Arc<Durable<S>>>,
}

impl<S: StateMachine> MessageQueue<S> {
    /// Separates the messages to the node itself from those that leave it.
    pub(super) fn release(self) -> (Vec<MessageOf<S>>, Released<S>) {
        (self.to_self, Released { messages: self.to_others, count: self.count })
    }
}

impl<S: StateMachine> Batch<S> {
    pub(super) fn record_save(&mut self, value: Arc<Durable<S>>) {
        self.save = Some(value);
    }

    /// Counts one more message, and returns the queue in which it must wait.
    pub(super) fn queue_for_next_message(&mut self) -> &mut MessageQueue<S> {
        let queue = if self.save.is_some() { &mut self.after_save } else { &mut self.before_save };
        queue.count += 1;
        queue
    }

    pub(super) fn len(&self) -> usize {
        self.before_save.count + self.after_save.count
    }
}
