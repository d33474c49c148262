//! Checks that the search drops only messages that can never matter again. This is the property
//! `dead-stays-dead`.
//!
//! To save states, the [`reduction`](crate::reduction) removes dead messages from the network.
//! Roughly, a message is *quiet* if its delivery changes nothing at the receiver. It is *dead* if,
//! in addition, the receiver's replies add nothing new to the network. Removing it is sound only if
//! it stays dead in all later states.
//!
//! For each local state of a node, this module tracks the messages that were dead there. A node may
//! still reply to a dead message, as long as the reply adds nothing new to the network. So each
//! dead message has a set of harmless replies, its *known outputs*. At first these are the messages
//! that its delivery would send, all of which are in flight or dead. Any message that the node
//! sends in a later step joins the set: the network can duplicate that message, so sending it again
//! adds nothing. A message that is delivered at most once does not join the set.
//!
//! Whenever the node steps from one local state to another, every message that was dead before the
//! step must be quiet after it, and its delivery must send known outputs only. If several steps
//! lead to the same local state, their sets of known outputs are intersected.
//!
//! This module examines each node separately, so it may track a dead message along a sequence of
//! steps that occurs in no real run. The property may therefore reject a harmless reduction, but it
//! never accepts a harmful one.

use crate::interner::{InternedNumbers, Interner};
use crate::reduction::DeliveryEffect;
use crate::text::node_name;
use crate::{Ghost, Subject};
use actor_step::Input;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;

/// The maximum number of descriptions that are kept of messages that the search dropped wrongly.
const DESCRIBED_VIOLATIONS_MAX: usize = 16;

/// The messages that the model checker has dropped as ineffective, and the nodes' state transitions
/// that it has explored so far. All threads share these tables.
pub(crate) type DroppedMessages = Mutex<DroppedMessageTables>;

#[derive(Default)]
pub(crate) struct DroppedMessageTables {
    /// Maps a node's local state to the messages that have no effect in it (its *dead* messages).
    /// Each message maps to the sorted list of replies that its delivery may send without adding
    /// anything new to the network.
    dead_messages: FxHashMap<u32, FxHashMap<u32, InternedNumbers>>,
    /// For each local state of a node, the known steps that take the node to a different local
    /// state.
    edges: FxHashMap<u32, Vec<u32>>,
    violations: Vec<String>,
}

/// A message, and a local state of its receiver in which the message has no effect. Both fields are
/// interned numbers.
struct DeadMessage {
    local: u32,
    message: u32,
}

impl<A: Subject, G: Ghost<A>> Interner<A, G> {
    /// Records that `message` has no effect on a node in the local state `local`, so that the
    /// search drops it. Returns true if that violates `dead-stays-dead`: the steps explored so far
    /// lead from `local` to a local state in which delivering the message has an effect.
    ///
    /// Later calls with the same arguments return the first call's result, even if more steps have
    /// been explored since. So replaying a path finds the same violation at the same step.
    #[inline]
    pub(crate) fn record_drop_and_detect_violation(&self, local: u32, message: u32) -> bool {
        *self.step(self.find_or_run_step(local, message)).violates_dead_stays_dead.get_or_init(|| {
            let DeliveryEffect::Quiet(outputs) = self.delivery_effect(local, message) else {
                unreachable!("a dropped message should have no effect, because the search drops only such messages")
            };
            let tables = &mut *self.lock_dropped_messages();
            record_message_without_effect(tables, local, message, outputs)
                && self.propagate_dead_messages(tables, vec![DeadMessage { local, message }])
        })
    }

    /// Records that a node has taken `step`. Returns true if that violates `dead-stays-dead`: a
    /// message that was dropped as ineffective before the step has an effect after the step, or
    /// after further steps that are already known.
    #[inline]
    pub(crate) fn record_step_and_detect_violation(&self, step: u32) -> bool {
        *self.step(step).violates_dead_stays_dead.get_or_init(|| {
            let tables = &mut *self.lock_dropped_messages();
            let local = self.step(step).local;
            tables.edges.entry(local).or_default().push(step);
            let dead: Vec<u32> = tables
                .dead_messages
                .get(&local)
                .map(|dead_messages| dead_messages.keys().copied().collect())
                .unwrap_or_default();
            let mut is_violated = false;
            let mut work = Vec::new();
            for message in dead {
                is_violated |= self.propagate_over_step(tables, step, message, &mut work);
            }
            self.propagate_dead_messages(tables, work) || is_violated
        })
    }

    fn lock_dropped_messages(&self) -> MutexGuard<'_, DroppedMessageTables> {
        self.dropped_messages.lock()
    }

    /// Follows each dropped message in `work` along all known steps of its receiver. Returns true
    /// if one of the messages has an effect in a local state that these steps lead to.
    #[inline]
    fn propagate_dead_messages(&self, tables: &mut DroppedMessageTables, mut work: Vec<DeadMessage>) -> bool {
        let mut is_violated = false;
        while let Some(DeadMessage { local, message }) = work.pop() {
            let count = tables.edges.get(&local).map_or(0, Vec::len);
            for index in 0..count {
                let step = tables.edges[&local][index];
                is_violated |= self.propagate_over_step(tables, step, message, &mut work);
            }
        }
        is_violated
    }

    /// Checks whether `message`, which has no effect on its receiver before the transition `step`,
    /// has an effect after that transition. Returns true if so.
    ///
    /// Otherwise records that the message has no effect in the receiver's new state either. If that
    /// changes the table, adds the message to the queue `work`, because the transitions from the
    /// new state must be checked again.
    #[inline]
    fn propagate_over_step(
        &self,
        tables: &mut DroppedMessageTables,
        step: u32,
        message: u32,
        work: &mut Vec<DeadMessage>,
    ) -> bool {
        let taken = self.step(step);
        let delivery_effect = self.delivery_effect(taken.next, message);
        let mut outputs = tables.dead_messages[&taken.local][&message].clone();
        outputs.extend(taken.sends.iter().copied().filter(|send| !self.envelope(*send).once));
        outputs.sort_unstable();
        outputs.dedup();
        let new_output = match delivery_effect {
            DeliveryEffect::Live => None,
            DeliveryEffect::Quiet(now) => match now.iter().find(|output| outputs.binary_search(output).is_err()) {
                None => {
                    if record_message_without_effect(tables, taken.next, message, &outputs) {
                        work.push(DeadMessage { local: taken.next, message });
                    }
                    return false;
                }
                Some(new) => Some(*new),
            },
        };
        if tables.violations.len() < DESCRIBED_VIOLATIONS_MAX {
            tables.violations.push(self.describe_violation(step, message, new_output));
        }
        true
    }

    /// Describes how the search dropped `message` wrongly: it had no effect before the transition
    /// `step`, but has one afterwards. This violates the property `dead-stays-dead`.
    ///
    /// `new_output` is the new reply that delivering the message would send. It is `None` if the
    /// delivery changes the receiver, breaks a rule or panics instead.
    #[cold]
    fn describe_violation(&self, step: u32, message: u32, new_output: Option<u32>) -> String {
        let describe = |message: &A::Msg| self.ghost.describe_message(message);
        let cause = match self.decode_input(self.step(step).input) {
            Input::Start => "restarts".to_string(),
            Input::Timeout(timer) => format!("handles its {} timer", self.ghost.describe_timer(&timer)),
            Input::Deliver { src, msg } => format!("receives {} from {}", describe(&msg), node_name(self, src.into())),
        };
        let effect = match new_output {
            None => "is not ignored".to_string(),
            Some(new) => {
                format!("is answered with {}, which was not in the network before", describe(&self.envelope(new).msg))
            }
        };
        let envelope = self.envelope(message);
        format!(
            "The search dropped {} from {}, which had no effect on {receiver}. But after {receiver} {cause}, \
             the dropped message {effect}.",
            describe(&envelope.msg),
            node_name(self, envelope.src.into()),
            receiver = node_name(self, envelope.dst.into()),
        )
    }

    /// Returns descriptions of the first violations of `dead-stays-dead`: messages that the search
    /// dropped as ineffective, but that would have had an effect later.
    #[inline]
    pub fn revived(&self) -> Vec<String> {
        self.lock_dropped_messages().violations.clone()
    }
}

/// Records that `message` has no effect in the local state `local`. `outputs` lists the replies
/// that its delivery may send without harm. If the message already has an entry, the stored list is
/// intersected with `outputs`. Returns whether the entry is new or changed.
#[inline]
fn record_message_without_effect(
    tables: &mut DroppedMessageTables,
    local: u32,
    message: u32,
    outputs: &InternedNumbers,
) -> bool {
    let dead_messages = tables.dead_messages.entry(local).or_default();
    match dead_messages.get_mut(&message) {
        None => {
            dead_messages.insert(message, outputs.clone());
            true
        }
        Some(present) => {
            let before = present.len();
            present.retain(|output| outputs.binary_search(output).is_ok());
            present.len() < before
        }
    }
}
