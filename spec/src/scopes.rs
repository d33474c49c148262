//! Scopes: bounded systems of replicas and clients that are small enough to visit every state.
//!
//! This module only re-exports. [`crate::rules::scopes`] defines and searches the scopes; the
//! modules below add the tools that work on them.

pub use crate::rules::scopes::{
    Losses, Scope, ScopeOf, SystemOf, Timers, Variation, anywhere, arrives_once, catalogue, comparisons, display,
    explanation, laws, machine, oracle, prefix, standalone, witness,
};

/// The scopes of any state machine, for the command line.
pub mod any_machine {
    pub use crate::catalogues::any_machine::ScopesOf;
}

/// The exact inputs and outputs of a counterexample, so that real nodes can repeat it.
pub mod exact_steps {
    pub use crate::report::exact_steps::{Replay, Saved, Seen, Step};
}

/// The scopes of the key-value store, for the command line.
pub mod run {
    pub use crate::catalogues::kv::Scopes;
}

/// The steps of a path through a scope, in words and as a sequence diagram.
pub mod story {
    pub use crate::explorer::svg;
    pub use crate::rules::scopes::story::{played, steps, why};
}
