//! Scopes in which the checker's record of history keeps every vote ever cast. The other scopes
//! forget the votes for a chosen value ([`Scope::collapse`]), which gives them fewer states.

use super::{ballots, decisions};
use crate::scopes::Scope;

/// The scopes of this file: copies of others that forget no vote.
pub(super) fn scopes() -> Vec<Scope> {
    let others: Vec<Scope> = ballots::scopes().into_iter().chain(decisions::scopes()).collect();
    let whole = |name, description, of: &str| {
        let of = others.iter().find(|scope| scope.name == of).expect("there is one of that name");
        Scope { name, description, collapse: false, ..of.clone() }
    };
    vec![
        Scope {
            restarts: Some(1),
            ..whole(
                "invariant-decided",
                "Two leaders follow each other in one slot, and the record keeps every vote.",
                "decided-mark",
            )
        },
        whole(
            "invariant-three-ballots",
            "Three nodes compete for one slot, and the record keeps every vote.",
            "one-slot-three-owners",
        ),
        // `hole` checks progress from the same states of the replicas.
        Scope {
            progress: Vec::new(),
            ..whole("invariant-hole", "A new leader fills a hole, and the record keeps every vote.", "hole")
        },
    ]
}
