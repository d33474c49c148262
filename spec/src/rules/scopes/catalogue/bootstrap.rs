//! Scopes about bootstrap: some nodes start with data directories that were created for a new
//! cluster.

use super::CORE;
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{quiet, read_at, script};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    // A candidate that has not heard from every voter bootstraps the cluster at a resend tick.
    let bootstrapped_by = |initial_members: &[usize]| Scope {
        elections: vec![1, 1, 0],
        timers: Timers { resend: true, ..CORE },
        losses: Losses::Heartbeats,
        prefix: initial_members.iter().copied().map(SetupStep::found).collect(),
        witnesses: vec![Witness::Chosen],
        ..quiet("", "")
    };
    vec![
        Scope {
            name: "founded",
            description: "A new cluster starts at feature level 1, over a change of the leader and a restart.",
            witnesses: vec![Witness::Chosen, Witness::Recovered],
            ..bootstrapped_by(&[0, 1, 2]).with_restart(&[0, 1])
        },
        Scope {
            name: "founded-by-two",
            description: "Two of three nodes bootstrap a cluster while a client reads.",
            elections: vec![1, 0, 0],
            losses: Losses::Third,
            rounds: 1,
            clients: vec![script([read_at(0)])],
            progress: vec![Links::among(&[0, 1])],
            witnesses: vec![Witness::ReadAnswered],
            ..bootstrapped_by(&[0, 1, 2])
        },
        Scope {
            name: "founder-among-old",
            description: "A node with a new store does not raise the feature level of a cluster that was never written to.",
            old: vec![2],
            ..bootstrapped_by(&[0])
        },
        Scope {
            name: "founders-beside-old",
            description: "Two new nodes and one of the first release start together, and agree on the feature level.",
            old: vec![2],
            elections: vec![1, 0, 1],
            losses: Losses::None,
            ..bootstrapped_by(&[0, 1])
        },
    ]
}
