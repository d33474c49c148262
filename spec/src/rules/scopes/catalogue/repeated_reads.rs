//! Scopes about several reads at one node: a confirmation of one read must not count for a later
//! one.

use super::{elect, item};
use crate::rules::properties::participants::{Client, Item, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{put_at, quiet, read_at, session, takeover, trio};
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope};
use paxos_consensus::kv::Query;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let local_read_at = |node| item(Want::LocalRead(Query::Get("k".into())), &[node]);
    let scripts = |scripts: Vec<Vec<Item>>| scripts.into_iter().map(Client::Script).collect();
    vec![
        Scope {
            rounds: 2,
            // Node 0 leads in two successive ballots. In each, it confirms its leadership for reads
            // in rounds numbered from 1. When the script ends, round 1 of the later ballot is
            // complete, but the acknowledgements for round 2 of the earlier ballot are still in
            // flight.
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::Admit(5),
                SetupStep::AdmitUnheard(5, vec![0]).so_that(Goal::Unanswered(5)),
                SetupStep::Restart(0),
                elect(),
                SetupStep::Admit(4),
            ],
            clients: scripts(vec![
                vec![session(0), put_at(1)],
                vec![read_at(0), read_at(0)],
                vec![read_at(0), read_at(0)],
            ]),
            witnesses: vec![Witness::CommandDone],
            losses: Losses::HeartbeatsToThird,
            ..takeover(
                "second-read",
                "A client reads a second time at a leader that may have been deposed after the first read.",
            )
        },
        Scope {
            slots: 9,
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::AdmitUnheard(4, vec![2]).so_that(Goal::Unanswered(4)),
            ],
            clients: scripts(vec![vec![session(0), put_at(0)], vec![read_at(2)], vec![read_at(2)]]),
            witnesses: vec![Witness::CommandDone, Witness::ReadAnswered],
            // The others can confirm a read for node 2 before node 2 hears what is decided.
            losses: Losses::HeartbeatsToThird,
            ..trio("reads-side-by-side", "Two clients read at one node while another client writes elsewhere.")
        },
        Scope {
            slots: 2,
            rounds: 1,
            clients: scripts(vec![vec![read_at(0)], vec![read_at(0)], vec![read_at(1)]]),
            witnesses: vec![Witness::ReadAnswered],
            losses: Losses::Third,
            progress: vec![Links::among(&[0, 1])],
            ..trio(
                "next-round",
                "Reads wait for the next round while one is under way, and faults may end at any point.",
            )
        },
        Scope {
            elections: vec![0, 0, 1],
            slots: 9,
            // A client has read the result of a put at node 2. Node 2 then restarts, which leaves
            // it with its vote for the put but not the decision. Node 1 has not even voted for the
            // put.
            prefix: vec![
                elect(),
                SetupStep::Admit(3),
                SetupStep::Admit(4),
                SetupStep::AdmitWithout(3, vec![1]),
                SetupStep::Admit(4),
                SetupStep::Restart(2),
            ],
            clients: scripts(vec![
                vec![session(0), put_at(0)],
                vec![local_read_at(2), local_read_at(2), local_read_at(2)],
                vec![local_read_at(2)],
            ]),
            witnesses: vec![Witness::Recovered, Witness::ScriptDone],
            ..quiet("local-read-elected", "Clients read locally at a node that restarts and is elected.")
        },
    ]
}
