//! Computes and caches local steps. A local step is what one node does when it gets one input in
//! one state of its own. The model checker runs the node's handler only once for each such pair of
//! state and input.

use crate::arena::index_to_u32;
use crate::interner::{INPUT_IS_TIMER_BIT, InputNumber, InternedNumbers, Interner, RESTART_INPUT};
use crate::variants::{VARIANT_MASK, variant_of};
use crate::{Cost, Ghost, StepView, Subject};
use actor_step::OutputOf;
use smallvec::SmallVec;
use stateright::actor::{Command, Id};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

/// A node's reaction to one input in one local state.
#[derive(Default)]
pub(crate) struct NodeLocalStep {
    pub(crate) node: usize,
    /// The ID of the node's state before the step, as an index into the table of all node states
    /// seen. A node has no state before its first start, so for that step this field equals `next`.
    pub(crate) local: u32,
    pub(crate) input: InputNumber,
    /// The ID of the node's state after the step, as an index into the table of all node states
    /// seen.
    pub(crate) next: u32,
    /// The messages that the step sends and that can be delivered, in the order of sending and
    /// without duplicates. Messages to unknown nodes and messages that the network always loses are
    /// left out.
    pub(crate) sends: InternedNumbers,
    /// All messages that the step sends, including undeliverable ones, without duplicates.
    pub(crate) sends_all: InternedNumbers,
    /// The timers that the step set, including those that were set already.
    pub(crate) timers_set: InternedNumbers,
    /// The timers that the step cancelled.
    pub(crate) timers_cancelled: InternedNumbers,
    /// Whether the handler wrote to storage.
    pub(crate) saved: bool,
    /// Whether the handler asked for mutable access to the actor's state.
    pub(crate) touched: bool,
    /// The ID of the data (a `Ghost::Effect`) with which the model checker updates its record of
    /// the execution's history after this step. `None` if the step cannot affect that record.
    pub(crate) effect: Option<u32>,
    /// One bit for each safety rule that this step violates by itself, whatever steps came before
    /// it.
    pub(crate) breaks: u32,
    /// One bit for each event that this step may be: see [`Ghost::events`].
    pub(crate) events: u32,
    /// Which bound on the search, if any, this step counts against: see [`Cost`].
    pub(crate) cost: Cost,
    /// The text of the handler's panic, if it panicked.
    pub(crate) panicked: Option<String>,
    /// If the step delivers a message, caches whether that delivery can change the node or break a
    /// rule.
    pub(crate) delivery_effect: OnceLock<crate::reduction::DeliveryEffect>,
    /// Caches whether this step violates `dead-stays-dead`, the rule that a message which the
    /// search has dropped as ineffective never has an effect later. See
    /// [`dropped_messages`](crate::dropped_messages).
    ///
    /// The rule is checked for steps that change their node, and for steps that deliver a dropped
    /// message. No step is of both kinds, so one field is enough.
    pub(crate) violates_dead_stays_dead: OnceLock<bool>,
    /// The search can run a node with alternative implementations (variants). This field caches
    /// which variants give this step a different result: see [`Interner::distinct_variants`].
    pub(crate) distinct_variants: OnceLock<Box<[InputNumber]>>,
}

impl<A: Subject, G: Ghost<A>> Interner<A, G> {
    /// Starts a node for the first time, and returns the index of that step in `Interner::steps`.
    #[inline]
    pub(crate) fn run_first_start_step(&self, node: usize) -> u32 {
        let step = self.run_handler(node, None, RESTART_INPUT);
        if let Some(message) = &step.panicked {
            panic!("node {node} panics at its first start: {message}");
        }
        index_to_u32(self.steps.push(step))
    }

    /// Runs the handler of `node` on `input`, and returns the resulting step. `local` is the ID of
    /// the node's state before the step, or `None` at the node's first start.
    #[inline(never)]
    pub(crate) fn run_handler(&self, node: usize, local: Option<u32>, input: InputNumber) -> NodeLocalStep {
        let before = local.map(|local| self.local_state(local));
        let restart = input == RESTART_INPUT;
        // A restart loses the actor's state and its timers.
        let running = before.filter(|_| !restart);
        let stored = before.map_or(&None, |before| &before.stored);
        let state = running.map(|running| &running.state);
        let decoded_input = self.decode_input(input);
        let mut step = NodeLocalStep {
            node,
            input,
            local: local.unwrap_or_default(),
            touched: restart,
            ..NodeLocalStep::default()
        };
        let variant = variant_of(input);
        let actor = variant.map_or(&self.actors[node], |variant| &self.ghost.variants(node)[variant]);
        let run = || actor_step::step(actor, Id::from(node), state, stored, &decoded_input);
        let result = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(result) => result,
            Err(payload) => return NodeLocalStep { next: step.local, panicked: Some(panic_text(&*payload)), ..step },
        };
        let timers_before = running.map_or(&[][..], |running| &running.timer_numbers);
        // A timer that has just fired is no longer set.
        let mut timers: InternedNumbers =
            timers_before.iter().copied().filter(|timer| INPUT_IS_TIMER_BIT | timer != input & !VARIANT_MASK).collect();
        let saved = self.record_outputs(&mut step, &mut timers, result.outputs);
        step.touched = result.state.is_some();
        step.saved = saved.is_some();
        step.next = if !step.touched && !step.saved && timers[..] == *timers_before {
            step.local
        } else {
            let state = result
                .state
                .or_else(|| state.cloned())
                .expect("the node should have a state, because starting a node always creates one");
            self.intern_local_state(node, state, saved.or_else(|| stored.clone()), &timers)
        };
        step.local = local.unwrap_or(step.next);

        let after = self.local_state(step.next);
        let sent = step.sends_all.iter().map(|send| self.envelope(*send));
        let sends: SmallVec<(Id, &A::Msg), 8> = sent.map(|envelope| (envelope.dst, &envelope.msg)).collect();
        let view = StepView {
            node,
            input: &decoded_input,
            before: &before.unwrap_or(after).state,
            stored_before: stored,
            after: &after.state,
            stored_after: &after.stored,
            sends: &sends,
            restart,
            first: local.is_none(),
        };
        let effect = self.ghost.effect(&view);
        NodeLocalStep {
            events: self.ghost.events(&view, effect.as_ref()),
            effect: effect.map(|effect| self.effects.intern(effect)),
            breaks: self.ghost.rules_broken_by_variant(variant, &view),
            cost: self.ghost.cost(&view),
            ..step
        }
    }

    /// Records a handler's outputs in `step`, and applies its timer commands to `timers`. Returns
    /// the storage that the handler saved, if any.
    #[inline]
    fn record_outputs(
        &self,
        step: &mut NodeLocalStep,
        timers: &mut InternedNumbers,
        outputs: Vec<OutputOf<A>>,
    ) -> Option<A::Storage> {
        let node = step.node;
        let mut saved = None;
        for output in outputs {
            match output {
                Command::Send(dst, msg) => {
                    let envelope = self.intern_envelope(Id::from(node), dst, msg);
                    if !step.sends_all.contains(&envelope) {
                        step.sends_all.push(envelope);
                        // A message to an unknown node, or one that the network always loses, can
                        // never be delivered.
                        let lost = (self.settings.lost)(Id::from(node), dst, &self.envelope(envelope).msg);
                        if usize::from(dst) < self.actors.len() && !lost {
                            step.sends.push(envelope);
                        }
                    }
                }
                Command::SetTimer(timer, _) => {
                    if (self.settings.timers)(node, &timer) {
                        let timer = self.timers.intern(timer);
                        push_if_absent(&mut step.timers_set, timer);
                        push_if_absent(timers, timer);
                    }
                }
                Command::CancelTimer(timer) => {
                    let timer = self.timers.intern(timer);
                    push_if_absent(&mut step.timers_cancelled, timer);
                    timers.retain(|set| *set != timer);
                }
                Command::Save(storage) => saved = Some(storage),
                Command::ChooseRandom(_, choices) => {
                    assert!(choices.is_empty(), "the engine does not support actors that make random choices");
                }
            }
        }
        timers.sort_by(|a, b| self.timer(*a).cmp(self.timer(*b)));
        saved
    }
}

#[inline]
fn push_if_absent(list: &mut InternedNumbers, item: u32) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// Extracts the message from the payload of a panic.
#[inline]
pub fn panic_text(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_string());
    text.or_else(|| payload.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_string())
}
