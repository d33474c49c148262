//! Scopes in which some nodes start with stores that were created for a new cluster.

use super::CORE;
use crate::properties::progress::Links;
use crate::scopes::blocks::{quiet, read_at, script};
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use crate::scopes::{Losses, Scope, Timers};

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    // A candidate that has not heard every voter founds the cluster at a resend tick.
    let founded_by = |founders: &[usize]| Scope {
        elections: vec![1, 1, 0],
        timers: Timers { resend: true, ..CORE },
        losses: Losses::Heartbeats,
        prefix: founders.iter().copied().map(Play::found).collect(),
        witnesses: vec![Witness::Chosen],
        ..quiet("", "")
    };
    vec![
        Scope {
            name: "founded",
            description: "A new cluster starts at feature level 1, over a change of the leader and a restart.",
            witnesses: vec![Witness::Chosen, Witness::Recovered],
            ..founded_by(&[0, 1, 2]).with_restart(&[0, 1])
        },
        Scope {
            name: "founded-by-two",
            description: "Two of three nodes found a cluster while a client reads.",
            elections: vec![1, 0, 0],
            losses: Losses::Third,
            rounds: 1,
            clients: vec![script([read_at(0)])],
            progress: vec![Links::among(&[0, 1])],
            witnesses: vec![Witness::ReadAnswered],
            ..founded_by(&[0, 1, 2])
        },
        Scope {
            name: "founder-among-old",
            description: "A node with a new store does not raise the feature level of a cluster that was never written to.",
            old: vec![2],
            ..founded_by(&[0])
        },
        Scope {
            name: "founders-beside-old",
            description: "Two new nodes and one of the first release start together, and agree on the feature level.",
            old: vec![2],
            elections: vec![1, 0, 1],
            losses: Losses::None,
            ..founded_by(&[0, 1])
        },
    ]
}
