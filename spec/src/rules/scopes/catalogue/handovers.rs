//! Scopes about a new leader: which votes it takes over from its predecessor, and what happens to
//! requests that were forwarded to the predecessor.

use super::decisions::successive_leaders;
use super::{CORE, command, elect, for_leader, majorities, options};
use crate::rules::properties::participants::Client;
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{admit_in_vain, elect_without, lose_election, script, session, writer};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::Options;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let handover = |name, description| Scope {
        slots: 2,
        losses: Losses::Heartbeats,
        clients: vec![Client::Source(vec![for_leader(0, &[1, 2]), for_leader(1, &[3])])],
        witnesses: vec![Witness::Chosen, Witness::Recovered],
        ..successive_leaders(name, description)
    };
    vec![
        handover("vote-beyond-window", "A new leader that is behind takes over a vote beyond its own window."),
        Scope {
            options: Options { window: 2, ..options() },
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleFilled],
            ..handover(
                "shorter-promise",
                "A new leader keeps its own vote, though a promise that begins later reports none.",
            )
        },
        // Node 2 was elected with the promise of node 1, and their votes chose its operation. Node
        // 0 heard none of this and still acts as the leader. Node 1 has since restarted, so it has
        // forgotten the decision but still has its vote. Node 0 then learns from node 1 that a
        // higher ballot was promised.
        Scope {
            elections: vec![1, 1, 0],
            slots: 9,
            overfull: true,
            options: Options { pre_vote: true, ..options() },
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::Admit(4),
                admit_in_vain(3, &[1, 2]),
                lose_election(1, &[0, 2]),
                elect_without(2, &[0]),
                SetupStep::AdmitWithout(4, vec![0]),
                SetupStep::Restart(1),
            ],
            clients: vec![script([session(0), command(1, "a", &[0])]), script([session(2), command(2, "b", &[2])])],
            losses: Losses::Third,
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::ThirdBallot],
            ..handover(
                "outbid-leader",
                "A leader hears that another node promised a higher ballot, and prepares one that is higher still.",
            )
        },
        Scope {
            slots: 9,
            prefix: vec![elect(), SetupStep::Admit(3)],
            timers: Timers { deadline: true, ..CORE },
            clients: vec![script([session(1), command(1, "a", &[1])])],
            losses: Losses::Third,
            overfull: true,
            progress: majorities(),
            witnesses: vec![Witness::CommandDone, Witness::Refused],
            ..handover(
                "handed-to-the-last",
                "A request is forwarded to one leader, and its deadline passes under the next.",
            )
        },
        Scope {
            options: Options { window: 2, ..options() },
            prefix: vec![elect()],
            clients: vec![writer(1, 0)],
            overfull: true,
            progress: vec![Links::among(&[0, 1])],
            ..handover(
                "told-below-chosen",
                "A new leader learns of a decision below a slot that was chosen in its own ballot.",
            )
        },
        // Nodes 3 and 4 have restarted, and have forgotten that the last slot is decided. Only node
        // 0 still knows of that decision; nodes 1 and 2 never learned of it.
        Scope {
            replicas: 5,
            elections: vec![0, 1, 0, 0, 0],
            slots: 4,
            losses: Losses::Counting,
            prefix: vec![
                elect(),
                SetupStep::Admit(5),
                SetupStep::Admit(6),
                SetupStep::AdmitWithout(5, vec![1, 2]),
                SetupStep::Restart(3),
                SetupStep::Restart(4),
            ],
            clients: vec![script([session(0), command(1, "a", &[0])]), script([session(0), command(2, "b", &[1])])],
            ..handover(
                "highest-beginning",
                "A candidate of five may receive the promise that begins highest before the others.",
            )
        },
    ]
}
