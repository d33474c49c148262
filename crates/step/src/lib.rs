//! One step of any stateright [`Actor`], as data: its input, the state after it, and its outputs.
//!
//! The checker caches steps, counterexamples print them, and a node records them in trace files.
//! This crate does not depend on any protocol, so that the checker's engine can stay generic.

#![forbid(unsafe_code)]

use serde::{Deserialize, Serialize};
use stateright::actor::{Actor, Command, Id, Out};
use std::borrow::Cow;

/// An input, which makes an actor take a step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Input<M, T> {
    /// The node starts, from its saved state if it has any.
    Start,
    /// A message arrives.
    Deliver {
        /// The sender.
        src: Id,
        /// The message.
        msg: M,
    },
    /// A timer fires.
    Timeout(T),
}

/// An output of an actor.
pub type OutputOf<A> = Command<<A as Actor>::Msg, <A as Actor>::Timer, <A as Actor>::Random, <A as Actor>::Storage>;

/// The result of a step.
pub struct Step<A: Actor> {
    /// The state after the step; `None` if the step did not change it.
    pub state: Option<A::State>,
    /// The outputs, in the order in which the actor produced them. If several of them save state,
    /// the last of those determines the node's stored state after the step.
    pub outputs: Vec<OutputOf<A>>,
}

/// Runs one handler of `actor`, as node `id`.
///
/// `state` is the state before the step; it is not read for [`Input::Start`]. `stored` is what the
/// node has saved; it is read for [`Input::Start`] only.
pub fn step<A: Actor>(
    actor: &A,
    id: Id,
    state: Option<&A::State>,
    stored: &Option<A::Storage>,
    input: &Input<A::Msg, A::Timer>,
) -> Step<A> {
    let mut out = Out::new();
    let after = match input {
        Input::Start => Some(actor.on_start(id, stored, &mut out)),
        Input::Deliver { src, msg } => {
            let mut after =
                Cow::Borrowed(state.expect("a node should have a state, because it starts before it gets messages"));
            actor.on_msg(id, &mut after, *src, msg.clone(), &mut out);
            state_if_changed(after)
        }
        Input::Timeout(timer) => {
            let mut after =
                Cow::Borrowed(state.expect("a node should have a state, because it starts before its timers fire"));
            actor.on_timeout(id, &mut after, timer, &mut out);
            state_if_changed(after)
        }
    };
    Step { state: after, outputs: out.into_iter().collect() }
}

/// Returns the state if the handler changed it.
fn state_if_changed<S: Clone>(state: Cow<'_, S>) -> Option<S> {
    match state {
        Cow::Owned(state) => Some(state),
        Cow::Borrowed(_) => None,
    }
}
