//! Local steps: what a node does on one input in one local state. The engine runs the handler once
//! for each such pair and remembers the step.

use crate::arena::number;
use crate::universe::{InputNumber, Numbers, RESTART, TIMER, Universe};
use crate::{Cost, Ghost, StepView, Subject};
use actor_step::Input;
use smallvec::SmallVec;
use stateright::actor::{Command, Id};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU8;

/// A node's reaction to one input in one local state.
pub(crate) struct Step {
    pub(crate) node: usize,
    /// The number of the node's local state before the step. A node has no state before its first
    /// start, so for that step this field equals `next`.
    pub(crate) local: u32,
    pub(crate) input: InputNumber,
    /// The number of the local state after the step.
    pub(crate) next: u32,
    /// The messages that the step sends and that can be delivered, in the order of sending and
    /// without duplicates. Messages to unknown nodes and messages that the network always loses are
    /// left out.
    pub(crate) sends: Numbers,
    /// All messages that were sent, each once.
    pub(crate) sends_all: Numbers,
    /// The timers that the step set, including those that were set already.
    pub(crate) timers_set: Numbers,
    /// The timers that the step cancelled.
    pub(crate) timers_cancelled: Numbers,
    /// Whether the handler saved something.
    pub(crate) saved: bool,
    /// Whether the handler asked for mutable access to the actor's state.
    pub(crate) touched: bool,
    /// Whether this is the first start of a node.
    pub(crate) first: bool,
    /// The number of the step's effect on the record. `None` if the step cannot affect any record.
    pub(crate) effect: Option<u32>,
    /// The bits of the rules that the step breaks whatever happened before it.
    pub(crate) breaks: u32,
    /// The allowance that the step uses up.
    pub(crate) cost: Cost,
    /// The text of the handler's panic, if it panicked.
    pub(crate) panicked: Option<String>,
    /// If the step is the delivery of a message: whether that message is live or quiet here.
    pub(crate) verdict: OnceLock<crate::reduction::Verdict>,
    /// Flags of the [`graveyard`](crate::graveyard).
    pub(crate) marks: AtomicU8,
}

/// The outputs of a handler, sorted by kind.
struct HandlerOutputs<S> {
    stored: Option<Option<S>>,
    saved: bool,
    timers: Vec<u32>,
    sends: Numbers,
    sends_all: Numbers,
    set: Numbers,
    cancelled: Numbers,
}

impl<A: Subject, G: Ghost<A>> Universe<A, G> {
    /// Takes the first start of a node and returns the number of the step.
    #[inline]
    pub(crate) fn first_start(&self, node: usize) -> u32 {
        let (after, next, out) = self.start(node, &None);
        let (local, panicked) = match after {
            Ok(()) => (next.expect("a started node has a local state"), None),
            Err(said) => panic!("node {node} panics at its first start: {said}"),
        };
        number(self.steps.push(self.finish(node, local, RESTART, local, out, (true, true), panicked)))
    }

    /// Runs `on_start`.
    #[allow(clippy::type_complexity)]
    #[inline]
    fn start(
        &self,
        node: usize,
        stored: &Option<A::Storage>,
    ) -> (Result<(), String>, Option<u32>, HandlerOutputs<A::Storage>) {
        let ran = catch_unwind(AssertUnwindSafe(|| {
            actor_step::step(&self.actors[node], Id::from(node), None, stored, &Input::Start)
        }));
        match ran {
            Ok(step) => {
                let mut out = self.digest(node, Vec::new(), step.outputs);
                let stored = out.stored.take().unwrap_or_else(|| stored.clone());
                let state = step.state.expect("a start yields a state");
                let next = self.intern_local(node, state, stored, &out.timers);
                (Ok(()), Some(next), out)
            }
            Err(said) => (Err(panic_text(&*said)), None, HandlerOutputs::empty()),
        }
    }

    /// Runs the handler for an input.
    #[inline(never)]
    pub(crate) fn take(&self, local: u32, input: InputNumber) -> Step {
        let before = self.local(local);
        let node = before.node;
        if input == RESTART {
            let (ran, next, out) = self.start(node, &before.stored);
            return self.finish(node, local, input, next.unwrap_or(local), out, (true, false), ran.err());
        }
        let ran = catch_unwind(AssertUnwindSafe(|| {
            let actor = &self.actors[node];
            actor_step::step(actor, Id::from(node), Some(&before.state), &before.stored, &self.input(input))
        }));
        let step = match ran {
            Ok(step) => step,
            Err(said) => {
                let said = Some(panic_text(&*said));
                return self.finish(node, local, input, local, HandlerOutputs::empty(), (false, false), said);
            }
        };
        let mut timers = before.timer_numbers.to_vec();
        if input & TIMER != 0 {
            timers.retain(|timer| *timer != input & !TIMER);
        }
        let mut out = self.digest(node, timers, step.outputs);
        let touched = step.state.is_some();
        let stored = out.stored.take();
        let next = if !touched && stored.is_none() && out.timers[..] == before.timer_numbers[..] {
            local
        } else {
            let state = step.state.unwrap_or_else(|| before.state.clone());
            self.intern_local(node, state, stored.unwrap_or_else(|| before.stored.clone()), &out.timers)
        };
        self.finish(node, local, input, next, out, (touched, false), None)
    }

    #[allow(clippy::too_many_arguments)]
    #[inline]
    fn finish(
        &self,
        node: usize,
        local: u32,
        input: InputNumber,
        next: u32,
        out: HandlerOutputs<A::Storage>,
        (touched, first): (bool, bool),
        panicked: Option<String>,
    ) -> Step {
        let mut step = Step {
            node,
            local,
            input,
            next,
            sends: out.sends,
            sends_all: out.sends_all,
            timers_set: out.set,
            timers_cancelled: out.cancelled,
            saved: out.saved,
            touched,
            first,
            effect: None,
            breaks: 0,
            cost: Cost::Free,
            panicked,
            verdict: OnceLock::new(),
            marks: AtomicU8::new(0),
        };
        if step.panicked.is_none() {
            (step.effect, step.breaks, step.cost) = self.view(&step, |view| {
                let effect = self.ghost.effect(view).map(|effect| self.effects.intern(effect));
                (effect, self.ghost.breaks(view), self.ghost.cost(view))
            });
        }
        step
    }

    /// Sorts the outputs of a handler by kind. `timers` are those that were set before.
    #[allow(clippy::type_complexity)]
    #[inline]
    fn digest(
        &self,
        node: usize,
        mut timers: Vec<u32>,
        outputs: Vec<Command<A::Msg, A::Timer, A::Random, A::Storage>>,
    ) -> HandlerOutputs<A::Storage> {
        let mut out = HandlerOutputs::empty();
        for output in outputs {
            match output {
                Command::Send(dst, msg) => {
                    let envelope = self.intern_envelope(Id::from(node), dst, msg);
                    if !out.sends_all.contains(&envelope) {
                        out.sends_all.push(envelope);
                        // A message to an unknown node, or one that the network always loses, can
                        // never be delivered.
                        let lost = (self.settings.lost)(Id::from(node), dst, &self.envelope(envelope).msg);
                        if usize::from(dst) < self.actors.len() && !lost {
                            out.sends.push(envelope);
                        }
                    }
                }
                Command::SetTimer(timer, _) => {
                    if (self.settings.timers)(node, &timer) {
                        let timer = self.timers.intern(timer);
                        push_new(&mut out.set, timer);
                        if !timers.contains(&timer) {
                            timers.push(timer);
                        }
                    }
                }
                Command::CancelTimer(timer) => {
                    let timer = self.timers.intern(timer);
                    push_new(&mut out.cancelled, timer);
                    timers.retain(|set| *set != timer);
                }
                Command::Save(storage) => {
                    out.stored = Some(Some(storage));
                    out.saved = true;
                }
                Command::ChooseRandom(_, choices) => {
                    assert!(choices.is_empty(), "the engine gives no random choices to actors");
                }
            }
        }
        timers.sort_by(|a, b| self.timer(*a).cmp(self.timer(*b)));
        out.timers = timers;
        out
    }

    #[inline]
    pub(crate) fn view<T>(&self, step: &Step, f: impl FnOnce(&StepView<'_, A>) -> T) -> T {
        let (before, after) = (self.local(step.local), self.local(step.next));
        let sends: SmallVec<[(Id, &A::Msg); 8]> = step
            .sends_all
            .iter()
            .map(|send| {
                let envelope = self.envelope(*send);
                (envelope.dst, &envelope.msg)
            })
            .collect();
        f(&StepView {
            node: step.node,
            input: &self.input(step.input),
            before: &before.state,
            stored_before: if step.first { &None } else { &before.stored },
            after: &after.state,
            stored_after: &after.stored,
            sends: &sends,
            restart: step.input == RESTART,
            first: step.first,
        })
    }
}

impl<S> HandlerOutputs<S> {
    #[inline]
    fn empty() -> Self {
        HandlerOutputs {
            stored: None,
            saved: false,
            timers: Vec::new(),
            sends: Numbers::new(),
            sends_all: Numbers::new(),
            set: Numbers::new(),
            cancelled: Numbers::new(),
        }
    }
}

#[inline]
fn push_new(list: &mut Numbers, item: u32) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// The text of a panic.
#[inline]
pub fn panic_text(said: &(dyn std::any::Any + Send)) -> String {
    let text = said.downcast_ref::<&str>().map(|text| (*text).to_string());
    text.or_else(|| said.downcast_ref::<String>().cloned()).unwrap_or_else(|| "a panic without a text".to_string())
}
