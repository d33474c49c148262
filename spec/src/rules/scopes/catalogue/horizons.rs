//! Scopes in which the members change with a horizon that is wider than the window, as on real
//! nodes. They add restarts, registrations and changes of settings while a change is pending.
//!
//! They begin like those in `members.rs`. With a horizon of 2 slots, a change in slot 3 takes
//! effect at slot 6, and is complete once 8 slots are decided.

use super::members::{Nodes, RAISED_SINCE, ScopeBuilder, change_members, level_1_scope, membership};
use super::{CORE, options, put};
use crate::rules::properties::participants::Want;
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::{Promotion, Registration};
use paxos_consensus::replica::settings::Change;
use paxos_consensus::replica::{Options, Timer};

fn wide_horizon() -> Options {
    Options { horizon: 2, ..options() }
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let write = |tag: u8| put(tag, "k", "a", None);
    let register = |based_on, node: usize| {
        let registration = Registration { rpc: "a:1".into(), promotion: Promotion::Votes, ..Registration::default() };
        Act::Register { based_on, node: node.into(), registration: registration.into() }
    };
    let pending = vec![
        register(RAISED_SINCE, 1),
        change_members(RAISED_SINCE + 1, &[0], &[]),
        Act::ChangeSettings(vec![Change::Window(2), Change::RepliesMax(9)]),
        register(RAISED_SINCE + 3, 0),
        change_members(RAISED_SINCE + 4, &[0], &[2]),
        register(RAISED_SINCE + 4, 1),
    ];
    let writes = (1..=3).map(|tag| Act::Apply(write(tag))).collect();
    let missed = || SetupStep::AdmitWithout(2, vec![1]);
    // All three voters have voted to make node 0 the only voter. No node knows that this change is
    // chosen.
    let shrinking = |options| {
        level_1_scope(options, Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] }).after_request(
            Want::Members(RAISED_SINCE, membership(&[0], &[])),
            vec![SetupStep::AdmitUnheard(3, vec![0]).so_that(Goal::Unanswered(3))],
        )
    };
    // Node 0 can propose in its first slot as the only voter while the slot before is undecided. In
    // that first slot, its own vote is a quorum. Node 1 needs a promise from node 0 to learn of
    // that vote.
    let overtaken = Scope {
        name: "last-voter-overtaken",
        description: "Three voters are to become one, while a removed one is elected by the old majority.",
        elections: vec![0, 1, 0],
        losses: Losses::Heartbeats,
        witnesses: vec![Witness::Recovered],
        ..shrinking(Options { window: 2, pipeline: 2, ..wide_horizon() }).with_forward(0, 3, writes)
    };
    vec![
        Scope {
            name: "voter-replaced-over-a-restart",
            description: "The only voter is replaced by another one, either of them restarts, and the old one leaves.",
            elections: vec![1, 1],
            slots: 8,
            witnesses: vec![Witness::NamedRule, Witness::Left],
            ..level_1_scope(wide_horizon(), Nodes { voters: &[0], learners: &[1], joining: &[] })
                .with_forward(0, 2, vec![change_members(RAISED_SINCE, &[1], &[])])
                .with_restart(&[0, 1])
        },
        // The leader takes the operations in their order, one for each slot. The second change of
        // members comes too early, and the last registration is that of a removed node.
        Scope {
            name: "settings-amid-members",
            description: "Members register and settings change while a removal is pending, with snapshots and a restart.",
            elections: vec![2, 0],
            losses: Losses::Heartbeats,
            slots: 9,
            witnesses: vec![Witness::NamedRule, Witness::Truncated],
            ..level_1_scope(
                Options { horizon: 3, snapshot_every: 2, requests_max: 6, ..options() },
                Nodes { voters: &[0], learners: &[1], joining: &[] },
            )
            .with_forward(0, 2, pending)
            .with_restart(&[0])
        },
        // Node 1 has missed three slots, which is one more than the horizon. The leader's timer
        // expires the report that node 1 gave when the level was raised.
        Scope {
            name: "learner-far-behind",
            description: "A learner that is too far behind is to vote, catches up, and restarts.",
            elections: vec![1, 0],
            timers: Timers { resend: true, ..CORE },
            witnesses: vec![Witness::AllApplied],
            ..level_1_scope(wide_horizon(), Nodes { voters: &[0], learners: &[1], joining: &[] })
                .after_request(Want::Command(write(1)), vec![missed()])
                .after_request(Want::Command(write(2)), vec![missed()])
                .after_request(Want::Command(write(3)), vec![missed(), SetupStep::Fire(0, Timer::Election)])
                .with_forward(0, 5, vec![change_members(RAISED_SINCE, &[0, 1], &[])])
                .with_restart(&[1])
        },
        Scope {
            name: "last-voter-apart",
            description: "Two of three voters take over a change that removes them both, and do not hear the one that is left.",
            elections: vec![0, 2, 0],
            losses: Losses::FirstApart,
            witnesses: vec![Witness::Recovered],
            ..shrinking(wide_horizon())
        },
        overtaken.clone(),
        Scope {
            name: "last-voter-overtaken-twice",
            description: "Three voters become one, while a removed one is elected by the old majority, and then by both.",
            default: false,
            elections: vec![0, 2, 0],
            ..overtaken
        },
    ]
}
