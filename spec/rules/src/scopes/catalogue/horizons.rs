//! Scopes in which the members change with a horizon that is wider than the window, as on real
//! nodes. They add restarts, registrations and changes of settings while a change is pending.
//!
//! They begin like those in `members.rs`. With a horizon of 2 slots, a change in slot 3 takes
//! effect at slot 6, and is complete once 8 slots are decided.

use super::levels::acts;
use super::members::{RAISED, begun, name, named};
use super::{CORE, options, put};
use crate::properties::participants::Want;
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use crate::scopes::{Losses, Scope, Timers};
use paxos_model::replica::message::Act;
use paxos_model::replica::registration::{Promotion, Registration};
use paxos_model::replica::settings::Change;
use paxos_model::replica::{Options, Timer};

fn wide() -> Options {
    Options { horizon: 2, ..options() }
}

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    let write = |tag: u8| put(tag, "k", "a", None);
    let register = |based_on, node: usize| {
        let registration = Registration { rpc: "a:1".into(), promotion: Promotion::Votes, ..Registration::default() };
        Act::Register { based_on, node: node.into(), registration: registration.into() }
    };
    let missed = |tag, then: Option<Play>| {
        (Want::Command(write(tag)), [Play::AdmitWithout(2, vec![1])].into_iter().chain(then).collect::<Vec<_>>())
    };
    // All three voters have voted to leave node 0 as the only one. Nobody knows that it is chosen.
    let shrinking = |name, description, options, sources| {
        let removal = (Want::Members(RAISED, named(&[0], &[])), vec![Play::AdmitUnheard(3, vec![0])]);
        begun(name, description, options, (&[0, 1, 2], &[], &[]), vec![removal], sources)
    };
    // Node 0 can propose in its first slot as the only voter while the slot before is open. Its own
    // vote chooses there. Node 1 needs a promise of node 0 to learn of that.
    let overtaken = |name, description, elections| Scope {
        elections,
        losses: Losses::Heartbeats,
        witnesses: vec![Witness::Recovered],
        ..shrinking(
            name,
            description,
            Options { window: 2, pipeline: 2, ..wide() },
            vec![acts(0, 3, (1..=3).map(|tag| Act::Apply(write(tag))).collect())],
        )
    };
    vec![
        Scope {
            elections: vec![1, 1],
            restarts: Some(1),
            restarting: vec![0, 1],
            slots: 8,
            witnesses: vec![Witness::NamedRule, Witness::Left],
            ..begun(
                "voter-replaced-over-a-restart",
                "The only voter is replaced by another one, either of them restarts, and the old one leaves.",
                wide(),
                (&[0], &[1], &[]),
                vec![],
                vec![acts(0, 2, vec![name(RAISED, &[1], &[])])],
            )
        },
        // The leader takes the operations in their order, one for each slot. The second change of
        // members comes too early, and the last registration is that of a removed node.
        Scope {
            elections: vec![2, 0],
            restarts: Some(1),
            restarting: vec![0],
            losses: Losses::Heartbeats,
            slots: 9,
            witnesses: vec![Witness::NamedRule, Witness::Truncated],
            ..begun(
                "settings-amid-members",
                "Members register and settings change while a removal is pending, with snapshots and a restart.",
                Options { horizon: 3, snapshot_every: 2, requests_max: 6, ..options() },
                (&[0], &[1], &[]),
                vec![],
                vec![acts(
                    0,
                    2,
                    vec![
                        register(RAISED, 1),
                        name(RAISED + 1, &[0], &[]),
                        Act::ChangeSettings(vec![Change::Window(2), Change::RepliesMax(9)]),
                        register(RAISED + 3, 0),
                        name(RAISED + 4, &[0], &[2]),
                        register(RAISED + 4, 1),
                    ],
                )],
            )
        },
        // Node 1 has missed three slots, which is one more than the horizon. The leader's timer
        // ends the report that node 1 gave when the level was raised.
        Scope {
            elections: vec![1, 0],
            restarts: Some(1),
            restarting: vec![1],
            timers: Timers { resend: true, ..CORE },
            slots: 7,
            witnesses: vec![Witness::AllApplied],
            ..begun(
                "learner-far-behind",
                "A learner that is too far behind is to vote, catches up, and restarts.",
                wide(),
                (&[0], &[1], &[]),
                vec![missed(1, None), missed(2, None), missed(3, Some(Play::Fire(0, Timer::Election)))],
                vec![acts(0, 5, vec![name(RAISED, &[0, 1], &[])])],
            )
        },
        Scope {
            elections: vec![0, 2, 0],
            losses: Losses::FirstApart,
            witnesses: vec![Witness::Recovered],
            ..shrinking(
                "last-voter-apart",
                "Two of three voters take over a change that removes them both, and do not hear the one that is left.",
                wide(),
                vec![],
            )
        },
        overtaken(
            "last-voter-overtaken",
            "Three voters are to become one, while a removed one is elected by the old majority.",
            vec![0, 1, 0],
        ),
        Scope {
            default: false,
            ..overtaken(
                "last-voter-overtaken-twice",
                "Three voters become one, while a removed one is elected by the old majority, and then by both.",
                vec![0, 2, 0],
            )
        },
    ]
}
