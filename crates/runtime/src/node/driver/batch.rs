//! Holds back the outputs of the replica's steps until they may leave the node. A step handles one
//! input, and may save the durable state and send messages.
//!
//! **No output of a step leaves before the save of that step, and of every earlier step, is synced
//! to disk.** [`Batch`] enforces this rule: once it holds a save, every message added to it waits
//! in `after_save`. The answer to a client's PUT waits there in the same way as a vote for another
//! node.
//!
//! The disk commits one batch at a time. Meanwhile the driver fills the next one, so the saves of
//! several steps share one sync.

use crate::machine::Hosted;
use crate::{MessageOf, StoredOf};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::executor::Executor;
use stateright::actor::Id;

/// Messages that the replica has sent, each with its receiver, in the order of sending.
#[derive(Debug, Default)]
pub(crate) struct OutgoingMessages<M: Hosted> {
    pub(crate) messages: Vec<(Id, MessageOf<M>)>,
    /// The number of messages that the replica has sent. This includes messages that flow control
    /// has suppressed, because the execution trace counts those too.
    pub(crate) count: usize,
}

/// The messages that the replica has sent and the state that it has saved since the last commit
/// began. The messages are divided into those before and those after the first save.
#[derive(Debug, Default)]
pub struct Batch<M: Hosted = Kv> {
    /// Messages that the replica sent before the first save of this batch. They may leave the node
    /// once all earlier batches are synced.
    pub(crate) before_save: OutgoingMessages<M>,
    /// Messages that the replica sent after the first save of this batch. They may leave the node
    /// only once this batch's state is synced to disk as well.
    pub(crate) after_save: OutgoingMessages<M>,
    /// The durable state from the latest save in this batch. A replica saves its whole durable
    /// state each time, so the latest save replaces the earlier ones.
    pub(crate) save: Option<StoredOf<M>>,
    /// The durable state that the store holds before `save` is committed.
    pub(crate) replaces: Option<StoredOf<M>>,
    /// A copy of the applied state for the storage layer. It is set only if the storage layer has
    /// asked to receive that state with the next commit: see `Store::wants_applied`.
    pub(crate) applied: Option<Box<Executor<M>>>,
}

impl<M: Hosted> Batch<M> {
    /// Records that the replica has saved the durable state `value` while handling an input. Call
    /// this before [`Batch::queue_message`] for the messages caused by the same input, so that they
    /// wait until the state is on disk.
    pub(crate) fn record_state_to_save(&mut self, value: StoredOf<M>) {
        self.save = Some(value);
    }

    /// Records that a step sends a message. `message` is `None` if flow control has suppressed it.
    pub(crate) fn queue_message(&mut self, message: Option<(Id, MessageOf<M>)>) {
        let outputs = if self.save.is_some() { &mut self.after_save } else { &mut self.before_save };
        outputs.messages.extend(message);
        outputs.count += 1;
    }

    /// The number of messages that wait in this batch.
    pub(crate) fn len(&self) -> usize {
        self.before_save.count + self.after_save.count
    }
}
