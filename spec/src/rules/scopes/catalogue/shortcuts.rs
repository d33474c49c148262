//! Scopes about the two shortcuts that let a follower answer in one round trip: deciding on its own
//! vote and the leader's, and vouching for the leader in a read.

use super::decisions::successive_leaders;
use super::members::{Nodes, RAISED_SINCE, ScopeBuilder, change_members, level_1_scope, membership, narrow_horizon};
use super::{CORE, elect, for_leader, one_operation_each, options, put};
use crate::rules::properties::participants::{Client, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{elect_without, put_at, read_at, script, session, takeover};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::Options;
use paxos_consensus::replica::message::Act;

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let rivals =
        |name, description| Scope { witnesses: vec![Witness::Chosen], ..successive_leaders(name, description) };
    let moved_on = |cut: &[usize], client| {
        vec![elect(), SetupStep::Admit(client), elect_without(2, cut), SetupStep::AdmitWithout(client, cut.to_vec())]
    };
    let deposed = |name, description| Scope {
        elections: vec![0; 3],
        timers: Timers { resend: true, ..CORE },
        prefix: moved_on(&[0], 3),
        clients: vec![script([session(0), put_at(2), read_at(1)])],
        witnesses: vec![Witness::CommandDone],
        ..takeover(name, description)
    };
    vec![
        Scope {
            losses: Losses::Third,
            progress: vec![Links::among(&[0, 1])],
            ..rivals("shortcuts-write", "A follower decides before its leader, and takes over. Either may restart.")
                .with_restart(&[0, 1])
        },
        Scope {
            elections: vec![0, 0, 1],
            losses: Losses::Chain,
            clients: vec![one_operation_each(&[0, 2])],
            ..rivals("shortcuts-two-leaders", "Two leaders send their votes to the same follower.").with_restart(&[1])
        },
        Scope {
            elections: vec![1, 0, 0],
            losses: Losses::HeartbeatsToThird,
            prefix: vec![elect()],
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(0, &[2])])],
            ..rivals("second-ballot-write", "A leader restarts, and proposes again in a slot in its second ballot.")
                .with_restart(&[0])
        },
        Scope {
            elections: vec![1, 0, 0],
            clients: vec![script([session(0), put_at(1), read_at(1)]), script([read_at(0)])],
            ..takeover(
                "second-ballot-read",
                "A leader restarts and leads again, while its votes and rounds are under way.",
            )
            .with_restart(&[0])
        },
        Scope {
            elections: vec![1, 1, 0],
            losses: Losses::Counting,
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(0, &[2])])],
            witnesses: vec![Witness::Chosen, Witness::Recovered],
            ..rivals(
                "second-ballot-recovered",
                "A node proposes two values in two ballots, and its successor hears of both.",
            )
            .with_restart(&[0])
        },
        Scope {
            name: "shortcuts-leader-demoted",
            description: "A leader that was demoted goes on leading, while a follower writes and reads.",
            slots: 9,
            rounds: 1,
            losses: Losses::HeartbeatsToThird,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] })
                .after_request(Want::Members(RAISED_SINCE, membership(&[1, 2], &[0])), vec![SetupStep::Admit(3)])
                .with_forward(0, 3, vec![Act::Apply(put(2, "other", "b", None))])
                .with_client(read_at(1))
        },
        Scope {
            default: false,
            restarts: None,
            restarting: vec![0, 1, 2],
            ..rivals("shortcuts-all-messages", "Two leaders send their votes to all, and any node restarts.")
        },
        Scope {
            slots: 2,
            elections: vec![0; 3],
            options: Options { window: 2, ..options() },
            losses: Losses::Third,
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2])])],
            progress: vec![Links::among(&[0, 1])],
            ..rivals("shortcuts-two-slots", "The leader's votes in two slots arrive in any order.").with_restart(&[1])
        },
        Scope {
            clients: vec![script([session(0), put_at(1), read_at(0), read_at(1)])],
            ..takeover("shortcuts-read", "A client writes at a follower, which may take over, and reads at both nodes.")
                .with_restart(&[1])
        },
        Scope {
            elections: vec![0; 3],
            losses: Losses::None,
            clients: vec![script([session(0), put_at(1), read_at(2)])],
            ..takeover(
                "shortcuts-ahead",
                "A follower answers a write before its leader decides, and the other one reads.",
            )
        },
        Scope {
            prefix: [moved_on(&[0], 3), vec![SetupStep::Restart(1)]].concat(),
            ..deposed("shortcuts-deposed", "A node that has forgotten a write asks a deposed leader for a read.")
        },
        deposed("shortcuts-deposed-followed", "The follower of a new leader also asks the deposed one for a read."),
        Scope {
            replicas: 5,
            elections: vec![0; 5],
            losses: Losses::Sides,
            prefix: moved_on(&[0, 1], 5),
            clients: vec![script([session(0), put_at(2), read_at(1)]), Client::Source(vec![for_leader(0, &[2])])],
            witnesses: vec![Witness::CommandDone],
            ..takeover("shortcuts-five-voters", "A deposed leader and its last follower are no quorum of five.")
        },
        Scope {
            name: "shortcuts-members",
            description: "A follower reads while it is demoted.",
            elections: vec![1, 0],
            rounds: 1,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1], learners: &[], joining: &[] })
                .with_forward(0, 2, vec![change_members(RAISED_SINCE, &[0], &[1])])
                .with_client(read_at(1))
        },
        Scope {
            name: "shortcuts-members-missed",
            description: "A follower serves a read without knowing that it was demoted.",
            losses: Losses::Third,
            rounds: 1,
            ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] })
                .after_request(
                    Want::Members(RAISED_SINCE, membership(&[0, 2], &[1])),
                    vec![SetupStep::AdmitWithout(3, vec![1])],
                )
                .with_client(read_at(1))
        },
    ]
}
