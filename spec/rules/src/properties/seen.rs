//! One step of a replica, as the rules see it.

use super::audit::Audit;
use super::participants::Stored;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::message::MessageOf;
use paxos_consensus::replica::{State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::ptr;

/// One step of one replica: its input, its state and storage before and after, and its messages.
pub struct Seen<'a, S: StateMachine = Audit> {
    /// The node of the replica.
    pub node: Id,
    /// The input that caused the step.
    pub input: &'a Input<MessageOf<S>, Timer>,
    /// The replica's state before the step.
    pub before: &'a State<S>,
    /// The replica's storage before the step.
    pub stored_before: &'a Option<Stored<S>>,
    /// The replica's state after the step.
    pub after: &'a State<S>,
    /// The replica's storage after the step.
    pub stored_after: &'a Option<Stored<S>>,
    /// The messages that the replica sent, each with its destination.
    pub sends: &'a [(Id, MessageOf<S>)],
}

impl<S: StateMachine> Seen<'_, S> {
    /// The sender and the message, if the step's input is a message.
    pub fn delivered(&self) -> Option<(Id, &MessageOf<S>)> {
        match self.input {
            Input::Deliver { src, msg } => Some((*src, msg)),
            Input::Start | Input::Timeout(_) => None,
        }
    }

    /// Whether the step is known to have changed nothing and sent nothing. The states before and
    /// after the step are compared by address, which suffices because the model checker stores
    /// equal states only once. Outside of the model checker, this may return false for an idle
    /// step.
    pub(super) fn is_idle(&self) -> bool {
        let stays = ptr::eq(self.before, self.after) && ptr::eq(self.stored_before, self.stored_after);
        stays && self.sends.is_empty() && !self.is_restart()
    }

    /// Whether the replica crashed and started again.
    pub fn is_restart(&self) -> bool {
        *self.input == Input::Start
    }
}

/// How much of a replica's state the rules examine after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The rules examine the whole state. This is affordable because the states of a scope are
    /// small.
    Everywhere,
    /// The rules examine only the parts of the state that the step may have changed. A deployed
    /// node has too many log entries and keys to examine them all after each step.
    ///
    /// The rule `promises-kept` is unaffected: it still compares all stored decisions. The rule
    /// `snapshots` does less:
    ///
    /// - It does not test that the applied state can be split into snapshot items and restored.
    /// - It checks the byte counters of an outgoing snapshot transfer only in steps that start or
    ///   advance that transfer.
    /// - It lets a node start with a snapshot of any slot, since storage takes its own.
    AtWhatChanges,
}
