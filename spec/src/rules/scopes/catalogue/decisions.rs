//! Scopes about how nodes learn decisions, from a leader's heartbeats or by fetching them. The node
//! that learns may be a deposed leader.

use super::{base, for_leader, majorities, one_operation_each, options};
use crate::rules::properties::participants::Client;
use crate::rules::scopes::blocks::{elect_without, quiet, read_at, script};
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope};
use paxos_consensus::replica::{Options, Timer};

/// Node 0 was elected without node 2, and node 1 may follow it. Each has an operation to propose.
pub(super) fn successive_leaders(name: &'static str, description: &'static str) -> Scope {
    Scope {
        elections: vec![0, 1, 0],
        overfull: false,
        prefix: vec![elect_without(0, &[2])],
        clients: vec![one_operation_each(&[0, 1])],
        ..quiet(name, description)
    }
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    vec![
        Scope {
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::AllApplied],
            restarts: None,
            restarting: vec![0, 1, 2],
            ..successive_leaders(
                "decided-mark",
                "Two leaders follow each other in one slot, and heartbeats announce the decision to all nodes.",
            )
        },
        Scope {
            progress: majorities(),
            witnesses: vec![Witness::Chosen, Witness::AllApplied],
            ..successive_leaders(
                "leader-behind",
                "A leader learns that the others decided a slot without it, and the system makes progress.",
            )
        },
        Scope {
            slots: 2,
            options: Options { window: 2, ..options() },
            losses: Losses::Third,
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2]), for_leader(1, &[3])])],
            progress: majorities(),
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleFilled],
            ..successive_leaders("hole", "A new leader finds a hole in the log, and the system makes progress.")
        },
        // Node 0 asks node 3 for decisions, and then leads with the promises of nodes 1 and 3.
        // Nodes 2 to 4 elect another leader, and node 0 does not hear of it. Only then does node 3
        // answer the delayed request. It sends node 0 a decision that differs from the value that
        // nodes 0 and 1 voted for.
        Scope {
            replicas: 5,
            restarting: vec![0, 1],
            elections: vec![0, 0, 1, 0, 0],
            overfull: false,
            losses: Losses::Sides,
            prefix: vec![
                SetupStep::Admit(5).so_that(Goal::Unanswered(5)),
                SetupStep::FireWithLateFetch(0, Timer::Resend, 3),
                elect_without(0, &[2, 4]),
            ],
            clients: vec![
                script([read_at(0)]),
                script([read_at(0)]),
                Client::Source(vec![for_leader(0, &[1]), for_leader(2, &[3])]),
            ],
            witnesses: vec![Witness::Chosen],
            ..base(
                "overruled-leader",
                "A deposed leader of five replicas learns of a decision that it did not propose.",
            )
        },
    ]
}
