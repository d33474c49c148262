//! Scopes in which a new cluster is recovered from each state that a node stores.

use super::members::{Nodes, RAISED_SINCE, ScopeBuilder, change_members, level_1_scope, narrow_horizon};
use super::one_operation_each;
use crate::rules::scopes::blocks::quiet;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope};

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    vec![
        Scope {
            elections: vec![1, 0, 0],
            slots: 2,
            overfull: false,
            losses: Losses::Third,
            clients: vec![one_operation_each(&[0])],
            witnesses: vec![Witness::Chosen],
            ..quiet(
                "recovered-from-slot-0",
                "A cluster is recovered from a node that has stored no decision, and a new node joins it.",
            )
        },
        Scope {
            name: "recovered-amid-a-change",
            description: "A cluster is recovered from a node that stays, leaves or is promoted, at each point of that change.",
            elections: vec![1, 0, 0],
            witnesses: vec![Witness::Left],
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1], learners: &[2], joining: &[] }).with_forward(
                0,
                2,
                vec![change_members(RAISED_SINCE, &[0, 2], &[])],
            )
        },
    ]
}
