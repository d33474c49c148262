//! Scopes in which some nodes start with stores that were created for a new cluster.

use super::{CORE, base, item, read};
use crate::properties::participants::Client;
use crate::properties::progress::Links;
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use crate::scopes::{Losses, Scope, Timers};

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    // A candidate that has not heard every voter founds the cluster at a resend tick.
    let founded_by = |founders: &[usize], name, description| Scope {
        elections: vec![1, 1, 0],
        restarts: Some(0),
        restarting: vec![],
        timers: Timers { resend: true, ..CORE },
        losses: Losses::Heartbeats,
        prefix: founders.iter().copied().map(Play::found).collect(),
        witnesses: vec![Witness::Chosen],
        ..base(name, description)
    };
    vec![
        Scope {
            restarts: Some(1),
            restarting: vec![0, 1],
            witnesses: vec![Witness::Chosen, Witness::Recovered],
            ..founded_by(
                &[0, 1, 2],
                "founded",
                "A new cluster starts at feature level 1, over a change of the leader and a restart.",
            )
        },
        Scope {
            elections: vec![1, 0, 0],
            losses: Losses::Third,
            rounds: 1,
            clients: vec![Client::Script(vec![item(read("k"), &[0])])],
            progress: vec![Links::among(&[0, 1])],
            witnesses: vec![Witness::ReadAnswered],
            ..founded_by(&[0, 1, 2], "founded-by-two", "Two of three nodes found a cluster while a client reads.")
        },
        Scope {
            old: vec![2],
            ..founded_by(
                &[0],
                "founder-among-old",
                "A node with a new store does not raise the feature level of a cluster that was never written to.",
            )
        },
        Scope {
            old: vec![2],
            elections: vec![1, 0, 1],
            losses: Losses::None,
            ..founded_by(
                &[0, 1],
                "founders-beside-old",
                "Two new nodes and one of the first release start together, and agree on the feature level.",
            )
        },
    ]
}
