//! Tells the violations that a user would see from those that only differ from the proved protocol.
//!
//! Most properties describe how *this* protocol keeps its guarantees. A changed protocol may break
//! them and still be safe. So after such a violation the checker searches again, for harm alone.

use super::rule::Rule;
use crate::engine::NO_PANIC;
use crate::scopes::oracle::INDUCTIVE_INVARIANT;

/// Asks a search for any of the properties in [`HARMS`], in place of one property's name.
pub const HARM: &str = "harm";

/// The properties that need no notion of a quorum, each with what a violation does.
pub const HARMS: [(&str, &str); 7] = [
    (Rule::Agreement.name(), "splits the log"),
    (Rule::Prefix.name(), "lets the states of replicas differ"),
    (Rule::Linearizable.name(), "gives an answer that is not linearizable"),
    (Rule::ExactlyOnce.name(), "applies a command twice"),
    (Rule::RefusedIsNeverApplied.name(), "applies a command that it has refused"),
    (Rule::LocalReadsNeverGoBack.name(), "lets a local read go back"),
    (NO_PANIC, "panics"),
];

/// The properties that compare the replica with the proved protocol, or with its quorums.
pub const DIFFERENCES: [&str; 6] = [
    Rule::RefinesSpec.name(),
    Rule::Agreement.name(),
    Rule::DecidedIsChosen.name(),
    Rule::PromisesKept.name(),
    Rule::OneValueABallot.name(),
    INDUCTIVE_INVARIANT,
];

/// What a violation of `property` does, if it is one of [`HARMS`].
pub fn harm_of(property: &str) -> Option<&'static str> {
    HARMS.into_iter().find(|(name, _)| *name == property).map(|(_, harm)| harm)
}

/// Whether a violation of `property` ends a search for `sought`.
pub fn is_sought(sought: Option<&str>, property: &str) -> bool {
    sought.is_none_or(|sought| sought == property || sought == HARM && harm_of(property).is_some())
}
