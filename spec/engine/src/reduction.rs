//! Reduces the number of states by removing *dead* messages from the network: messages that can no
//! longer have any effect.
//!
//! To find out whether a message is dead, the engine runs the receiver's handler. A rule about the
//! contents of messages would have to assume that the handler is right, and could hide the very
//! bugs that the check must find.
//!
//! *Terms.*
//!
//! - A *local state* is the state of one node, with its storage and timers.
//! - The *record* is the history that the checker keeps in order to evaluate properties.
//! - A message is *quiet* in a local state if delivering it leaves that state unchanged and breaks
//!   no rule. If the receiver may restart, the same must hold for a delivery after a restart. The
//!   receiver may send messages in response. A message that is not quiet is *live*.
//! - A message is *dead* if it belongs to a set D that meets three conditions. Every message in D
//!   is quiet. Delivering it adds nothing to the record. Every message sent in response is either
//!   in D or already in flight.
//!
//! In the last condition, a message counts as in flight only if it stays in the network after
//! delivery. Most messages do, since the network duplicates them. A response that is delivered at
//! most once does not, so it must be in D.
//!
//! *Why removing dead messages is sound.* As long as D meets the conditions, delivering one of its
//! messages changes only which messages of D are in flight. So these deliveries can be left out of
//! any run. The shorter run passes through the same local states and records, and every property of
//! local states and records has the same verdict in both runs.
//!
//! *What is checked instead of proved.* D must still meet the conditions in all later states. Every
//! search checks this as the property `dead-stays-dead`: see
//! [`dropped_messages`](crate::dropped_messages).

use crate::cache::{self, CachedStep, DeliveryLiveness};
use crate::interner::{HistoryUpdate, InternedNumbers, Interner, RESTART_INPUT};
use crate::state::{State, copy_of};
use crate::step::NodeLocalStep;
use crate::{Ghost, Subject, properties};
use smallvec::SmallVec;
use std::rc::Rc;

/// What happens when a message is delivered to a node that is in a given state.
pub(crate) enum DeliveryEffect {
    /// The delivery has an effect: it changes the receiver's state or breaks a checked rule, either
    /// now or after the receiver has restarted.
    Live,
    /// The delivery leaves the receiver unchanged. The sorted list holds the IDs of all messages
    /// that the receiver may send in response.
    Quiet(InternedNumbers),
}

/// What delivering each message in flight does in one state. The search computes this once, and
/// uses it for all successors of that state.
pub(crate) struct DeliveryEffectsInState {
    locals: SmallVec<u32, 8>,
    network: SmallVec<u32, 24>,
    /// For each message in `network`, the index in `Interner::steps` of the step that delivers it.
    deliveries: SmallVec<u32, 24>,
    /// The messages in flight whose delivery changes the receiver or breaks a rule. Each pair holds
    /// the receiver and the message.
    live: SmallVec<(usize, u32), 24>,
}

impl DeliveryEffectsInState {
    #[inline]
    fn is_for_state(&self, state: &State) -> bool {
        self.locals[..] == state.locals[..] && self.network[..] == state.network[..]
    }

    /// Returns the index in `Interner::steps` of the step that delivers `message`, or `None` if the
    /// message is not in flight.
    #[inline]
    pub(crate) fn delivery_step_index(&self, message: u32) -> Option<u32> {
        let index = self.network.iter().position(|present| *present == message)?;
        Some(self.deliveries[index])
    }

    /// Returns the live messages in flight (those whose delivery has an effect), except those
    /// addressed to `node`. A step of `node` changes no other node, so these messages are still
    /// live after it.
    #[inline]
    pub(crate) fn live_messages_except_to(&self, node: Option<usize>) -> impl Iterator<Item = u32> {
        self.live.iter().filter(move |(dst, _)| Some(*dst) != node).map(|(_, message)| *message)
    }
}

impl<A: Subject, G: Ghost<A>> Interner<A, G> {
    /// Looks up the effect of delivering each message in flight in `state`. All successors of the
    /// state need this data, so the thread caches it until it expands another state.
    #[inline]
    pub(crate) fn delivery_effects_in_state(&self, state: &State) -> Rc<DeliveryEffectsInState> {
        let cached = cache::with_thread_cache(self.number, |cache| {
            cache.expansion.as_ref().filter(|expansion| expansion.is_for_state(state)).map(Rc::clone)
        });
        cached.unwrap_or_else(|| {
            let mut expansion = DeliveryEffectsInState {
                locals: copy_of(&state.locals),
                network: copy_of(&state.network),
                deliveries: SmallVec::new(),
                live: SmallVec::new(),
            };
            for message in &state.network {
                let dst = self.destination_node(*message);
                let (step, outputs) = self.delivery_step_and_replies(state.locals[dst], *message);
                expansion.deliveries.push(step);
                if outputs.is_none() {
                    expansion.live.push((dst, *message));
                }
            }
            let expansion = Rc::new(expansion);
            cache::with_thread_cache(self.number, |cache| cache.expansion = Some(Rc::clone(&expansion)));
            expansion
        })
    }

    /// Looks up the step that delivers `message` to a node in the local state `local`. Returns the
    /// step's ID, and the messages that the node may send in response. Returns `None` in place of
    /// these messages if the delivery changes the node or breaks a rule.
    #[inline]
    fn delivery_step_and_replies(&self, local: u32, message: u32) -> (u32, Option<&InternedNumbers>) {
        let cached = cache::with_thread_cache(self.number, |cache| cache.get_step(local, message));
        if let Some(CachedStep { step, delivery_kind: DeliveryLiveness::Live }) = cached {
            return (step, None);
        }
        let step = cached.map_or_else(|| self.find_or_run_step(local, message), |cached| cached.step);
        match self.step(step).delivery_effect.get_or_init(|| self.classify_delivery(local, message)) {
            DeliveryEffect::Quiet(outputs) => (step, Some(outputs)),
            DeliveryEffect::Live => {
                self.cache_delivery_liveness(local, message, step, DeliveryLiveness::Live);
                (step, None)
            }
        }
    }

    #[cold]
    #[inline]
    fn cache_delivery_liveness(&self, local: u32, message: u32, step: u32, delivery_kind: DeliveryLiveness) {
        cache::with_thread_cache(self.number, |cache| {
            cache.insert_step(local, message, CachedStep { step, delivery_kind })
        });
    }

    /// Returns whether delivering `message` to a node in the local state `local` can change the
    /// node or break a rule, and if not, which replies the node sends. The result is computed once
    /// and cached.
    #[inline]
    pub(crate) fn delivery_effect(&self, local: u32, message: u32) -> &DeliveryEffect {
        let step = self.step(self.find_or_run_step(local, message));
        step.delivery_effect.get_or_init(|| self.classify_delivery(local, message))
    }

    /// Finds out whether delivering `message` can change its receiver or break a rule. Runs the
    /// handler in the receiver's state `local`. If the receiver may restart, runs the handler again
    /// in the state after a restart.
    ///
    /// The second run is needed because the message may arrive after a crash. A node that has
    /// forgotten what it did not save may react to a message that it ignored before.
    #[cold]
    #[inline]
    fn classify_delivery(&self, local: u32, message: u32) -> DeliveryEffect {
        let now = self.step(self.find_or_run_step(local, message));
        let envelope = self.envelope(message);
        let is_quiet = |step: &NodeLocalStep| {
            (step.next, step.breaks) == (step.local, 0)
                && step.panicked.is_none()
                && self.ghost.may_remove(envelope.src, self.local_state(step.local), &envelope.msg, envelope.reducible)
                && self.distinct_variants(step).is_empty()
        };
        if !is_quiet(now) {
            return DeliveryEffect::Live;
        }
        let mut outputs = now.sends.clone();
        if self.settings.may_restart(now.node) {
            let restart = self.step(self.find_or_run_step(local, RESTART_INPUT));
            let after_restart = self.step(self.find_or_run_step(restart.next, message));
            if restart.panicked.is_some() || !is_quiet(after_restart) {
                return DeliveryEffect::Live;
            }
            outputs.extend_from_slice_copy(&after_restart.sends);
        }
        outputs.sort_unstable();
        outputs.dedup();
        DeliveryEffect::Quiet(outputs)
    }

    /// Whether `message` is dead in `state`: neither it nor any message that it triggers has an
    /// effect. If so, `closure` holds all these messages on return. (The module documentation calls
    /// this set D.)
    ///
    /// The search collects `message`, the responses to it, the responses to those, and so on. It
    /// skips a response that is already in flight and can be delivered repeatedly. Each collected
    /// message must be quiet, that is, leave its receiver unchanged and break no rule. It must also
    /// leave the recorded history unchanged.
    #[inline]
    fn is_dead_message(&self, state: &State, message: u32, closure: &mut InternedNumbers) -> bool {
        closure.clear();
        closure.push(message);
        let mut done = 0;
        while done < closure.len() {
            let member = closure[done];
            done += 1;
            let (step, Some(outputs)) =
                self.delivery_step_and_replies(state.locals[self.destination_node(member)], member)
            else {
                return false;
            };
            if self.update_history(state.ghost, self.step(step).effect) != HistoryUpdate::unchanged(state.ghost) {
                return false;
            }
            for output in outputs {
                let stays = state.network.contains(output) && !self.envelope(*output).once;
                if !stays && !closure.contains(output) {
                    closure.push(*output);
                }
            }
        }
        true
    }

    /// Removes from `state` the dead messages, which can no longer have any effect. Returns a bit
    /// mask of violated properties: the bit of `dead-stays-dead` if a removed message turns out to
    /// have an effect in a later state, or else 0.
    ///
    /// `live` lists messages that are known to have an effect. They are kept without being
    /// examined, and must come in the same order as in `state.network`.
    ///
    /// The result does not depend on the order in which messages are examined, because the network
    /// is changed only after all of them have been examined.
    #[inline]
    pub(crate) fn remove_dead_messages(&self, state: &mut State, mut live: impl Iterator<Item = u32>) -> u32 {
        let mut next_live = live.next();
        let mut broken = 0;
        let mut closure = InternedNumbers::new();
        let mut kept: SmallVec<u32, 24> = SmallVec::new();
        for message in &state.network {
            if next_live == Some(*message) {
                next_live = live.next();
                kept.push(*message);
                continue;
            }
            let local = state.locals[self.destination_node(*message)];
            let cached = cache::with_thread_cache(self.number, |cache| cache.get_step(local, *message));
            match cached.map_or(DeliveryLiveness::Unknown, |cached| cached.delivery_kind) {
                DeliveryLiveness::Live => kept.push(*message),
                DeliveryLiveness::Ignored(effect)
                    if self.update_history(state.ghost, effect) == HistoryUpdate::unchanged(state.ghost) => {}
                DeliveryLiveness::Ignored(_) => kept.push(*message),
                DeliveryLiveness::Unknown if !self.is_dead_message(state, *message, &mut closure) => {
                    kept.push(*message)
                }
                DeliveryLiveness::Unknown => {
                    for member in &closure {
                        if self.record_drop_and_detect_violation(state.locals[self.destination_node(*member)], *member)
                        {
                            broken |= properties::DROPPED_MESSAGE_VIOLATION_BIT;
                        }
                    }
                    self.cache_message_as_ignored(local, *message);
                }
            }
        }
        if kept.len() < state.network.len() {
            state.network = kept;
        }
        broken
    }

    /// Caches, for this thread, that `message` has no effect on a node in the local state `local`.
    /// Caches nothing if the node replies to the message: whether the message can be dropped then
    /// depends on the other messages in flight, which differ from state to state.
    #[inline]
    fn cache_message_as_ignored(&self, local: u32, message: u32) {
        if let (number, Some(outputs)) = self.delivery_step_and_replies(local, message)
            && outputs.is_empty()
            && !self.record_drop_and_detect_violation(local, message)
        {
            self.cache_delivery_liveness(local, message, number, DeliveryLiveness::Ignored(self.step(number).effect));
        }
    }
}
