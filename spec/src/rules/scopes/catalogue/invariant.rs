//! Scopes in which the checker's record of history keeps every vote ever cast. The other scopes
//! forget the votes for a chosen value ([`Scope::collapse`]), which gives them fewer states.

use super::{ballots, decisions};
use crate::rules::scopes::Scope;

/// Returns copies of other scopes that keep every vote.
pub(super) fn scopes() -> Vec<Scope> {
    let others: Vec<Scope> = ballots::scopes().into_iter().chain(decisions::scopes()).collect();
    let keeping_votes = |name, description, original: &str| {
        let original = others.iter().find(|scope| scope.name == original).expect("the original scope exists");
        Scope { name, description, collapse: false, ..original.clone() }
    };
    vec![
        Scope {
            restarts: Some(1),
            ..keeping_votes(
                "invariant-decided",
                "Two leaders follow each other in one slot, and the record keeps every vote.",
                "decided-mark",
            )
        },
        keeping_votes(
            "invariant-three-ballots",
            "Three nodes compete for one slot, and the record keeps every vote.",
            "one-slot-three-owners",
        ),
        // `hole` checks progress from the same states of the replicas.
        Scope {
            progress: Vec::new(),
            ..keeping_votes("invariant-hole", "A new leader fills a hole, and the record keeps every vote.", "hole")
        },
    ]
}
