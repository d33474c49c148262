//! A model checker for systems of [`stateright`] actors, made to visit every state of a bounded
//! system quickly. It knows no protocol: the rules come from the caller, as a [`Ghost`].
//!
//! `stateright`'s own `ActorModel` copies and sorts sets of messages at each step, and runs every
//! handler again. This engine stores each component of a state (a node's local state, a message,
//! the recorded history of the run) once and refers to it by a number. A state is then a short
//! sequence of numbers, and a handler runs only once for each pair of local state and input. The
//! engine checks the same actor code that is deployed.
//!
//! The files on the search's hot path mark their functions `#[inline]`. These functions are
//! compiled in the crate that checks an actor, in several codegen units. Without the attribute,
//! calls between the units take a quarter of the run time.
//!
//! - [`System`] is the model, and [`Settings`] are its bounds. [`State`] and [`Action`] are its
//!   states and transitions.
//! - [`Ghost`] is the checker, named after ghost variables in program verification. It records the
//!   history of a run (the *record*) and checks it against the rules. Actors cannot see the record.
//! - [`run`] visits every state, [`seek`] looks for a violation of one property, [`shorten`] and
//!   [`thin`] shorten a counterexample.
//! - [`System::breadth_first`] shows each transition to a caller who has a question of their own.
//! - [`simulate`] performs random runs of systems that are too large for an exhaustive search.
//! - [`replay`] returns the details of each step of a path, and [`encode`] returns a link to the
//!   path in stateright's web interface, the Explorer.

#![forbid(unsafe_code)]

mod arena;
mod breadth_first;
mod cache;
mod depth_first;
mod dropped_messages;
mod facts;
mod ghost;
mod initial_state;
mod interner;
mod path;
mod properties;
mod reduction;
mod run;
mod settings;
mod simulate;
mod state;
mod step;
mod system;
mod text;
mod variants;

pub use arena::{Arena, stable_hash};
pub use breadth_first::{Transition, Tree, breadth_first};
pub use ghost::{
    Cost, Depends, Ghost, NoGhost, Observed, Part, Predicate, Rule, StepView, TopicFacts, TopicFactsOf, View,
};
pub use initial_state::{InitialNode, InitialState};
pub use interner::{Envelope, Interner, Local, LocalParts};
pub use path::{Fate, StepRecord, decode, encode, replay, walk};
pub use properties::{DEAD_STAYS_DEAD, NO_PANIC, PREDICATES_MAX, RULES_MAX};
pub use run::{
    Limits, Outcome, Progress, RunOptions, Stop, Strategy, now, resident_bytes, run, seek, seek_any, shorten, thin,
};
pub use settings::Settings;
pub use simulate::{Random, Simulation, SimulationOptions, random_path, simulate};
pub use state::{Action, State};
pub use step::panic_text;
pub use system::{Svg, System};
pub use text::changes;

use stateright::actor::Actor;

/// An actor that the engine can check. Its messages and timers can be ordered, and its state and
/// storage can be compared for equality. Threads can share all of these, and the actor itself.
pub trait Subject:
    Actor<
        Msg: Ord + Send + Sync + 'static,
        Timer: Ord + Send + Sync + 'static,
        State: Eq + Send + Sync + 'static,
        Storage: Eq + Send + Sync + 'static,
    > + Send
    + Sync
    + 'static
{
}

impl<A> Subject for A where
    A: Actor<
            Msg: Ord + Send + Sync + 'static,
            Timer: Ord + Send + Sync + 'static,
            State: Eq + Send + Sync + 'static,
            Storage: Eq + Send + Sync + 'static,
        > + Send
        + Sync
        + 'static
{
}
