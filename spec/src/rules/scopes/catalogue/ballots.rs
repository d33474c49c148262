//! Scopes about ballots and votes: which value may be chosen in a slot.

use super::{base, for_leader, item, one_operation_each, options};
use crate::rules::properties::participants::{Client, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::admit_in_vain;
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope};
use paxos_consensus::replica::{Options, Timer};

/// One client for each of these nodes, which asks that node to open a session.
fn session_openings(nodes: &[usize]) -> Vec<Client> {
    nodes.iter().map(|node| Client::Script(vec![item(Want::Session, &[*node])])).collect()
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let votes = |name, description| Scope { overfull: false, losses: Losses::Heartbeats, ..base(name, description) };
    // Quorums that are wrong only in larger clusters show here, as a split log.
    let voters = |replicas: usize, name, description| Scope {
        replicas,
        restarts: Some(0),
        restarting: vec![],
        clients: vec![one_operation_each(&[0, replicas - 1])],
        // The first and the last, since a wrong quorum is likely to keep neighbours together.
        elections: (0..replicas).map(|node| u8::from(node == 0 || node == replicas - 1)).collect(),
        witnesses: vec![Witness::Chosen, Witness::Recovered],
        ..votes(name, description)
    };
    let two_slots = |name, description| Scope {
        slots: 2,
        options: Options { window: 2, ..options() },
        clients: vec![Client::Source(vec![for_leader(0, &[1, 2])])],
        ..votes(name, description)
    };
    // Node 0 leads in the first ballot, then node 1 in the second. Their `Accept` messages reach no
    // other node, so each proposal has only its leader's vote. The scope has two slots: node 0 has
    // voted in both, and node 1 in the first only.
    let half_voted = |name, description, elections: Vec<u8>| Scope {
        elections,
        prefix: vec![
            SetupStep::FireWithout(0, Timer::Election, vec![2]),
            admit_in_vain(3, &[1, 2]),
            admit_in_vain(4, &[1, 2]),
            SetupStep::FireWithout(1, Timer::Election, vec![0]),
            admit_in_vain(5, &[0, 2]),
        ],
        clients: session_openings(&[0, 0, 1]),
        witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::ThirdBallot],
        ..two_slots(name, description)
    };
    let plain = |name, description| Scope {
        elections: vec![1, 1, 0],
        clients: vec![one_operation_each(&[0, 1])],
        witnesses: vec![Witness::Chosen, Witness::Recovered],
        ..base(name, description)
    };
    let rivals = |name, description| Scope {
        elections: vec![1, 1, 0],
        clients: vec![Client::Source(vec![for_leader(0, &[1, 2]), for_leader(1, &[3])])],
        witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleFilled],
        ..two_slots(name, description)
    };
    let large = |name, description, slots, elections: &[u8]| Scope {
        default: false,
        replicas: elections.len(),
        elections: elections.into(),
        slots,
        options: Options { window: slots, ..options() },
        restarts: Some(0),
        restarting: vec![],
        losses: Losses::Counting,
        witnesses: vec![Witness::Chosen, Witness::Recovered],
        ..rivals(name, description)
    };
    vec![
        Scope {
            restarts: Some(1),
            ..plain(
                "one-slot-two-ballots",
                "Two of three nodes compete for one slot, and any message may be lost or late.",
            )
        },
        Scope {
            default: false,
            ..plain(
                "one-slot-two-ballots-restarts",
                "Two of three nodes compete for one slot, all nodes restart at every point, and any message may be lost or late.",
            )
        },
        Scope {
            clients: vec![one_operation_each(&[0, 1, 2])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::ThirdBallot],
            ..votes("one-slot-three-owners", "Three nodes compete for one slot, each with one ballot.")
        },
        Scope {
            clients: vec![one_operation_each(&[0, 1])],
            elections: vec![2, 1, 0],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::ThirdBallot],
            ..votes("one-slot-owner-twice", "Two nodes compete for one slot, and one of them begins two ballots.")
        },
        rivals("two-slots-two-ballots", "Two nodes compete for two slots, and a new leader fills a hole with a no-op."),
        Scope {
            losses: Losses::None,
            overfull: true,
            ..large(
                "two-slots-all-messages",
                "Two nodes compete for two slots, and any message may arrive.",
                2,
                &[1, 1, 0],
            )
        },
        Scope {
            default: false,
            slots: 3,
            options: Options { window: 3, ..options() },
            ..rivals("three-slots-two-ballots", "Two nodes compete for three slots, and any node restarts.")
        },
        large("five-replicas-two-slots", "Two of five replicas compete for two slots.", 2, &[1, 1, 0, 0, 0]),
        large("three-slots-three-ballots", "Three nodes compete for three slots.", 3, &[1, 1, 1]),
        Scope {
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(1, &[3])])],
            ..large("five-replicas-three-owners", "Three of five replicas compete for one slot.", 1, &[1, 1, 1, 0, 0])
        },
        // Candidates ask for pre-votes, as in production. An operation takes 90 bytes and
        // `bytes_max` is 100, so a message holds only one operation.
        Scope {
            elections: vec![0, 1, 0],
            restarts: Some(0),
            restarting: vec![],
            losses: Losses::Counting,
            options: Options { window: 2, pre_vote: true, bytes_max: 100, window_bytes_max: 100, ..options() },
            prefix: vec![SetupStep::FireWithout(0, Timer::Election, vec![2])],
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2]), for_leader(1, &[3])])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleProposed],
            ..two_slots(
                "two-slots-pre-vote",
                "The second of two leaders asks for pre-votes first, and a message holds only one operation.",
            )
        },
        Scope {
            losses: Losses::Counting,
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2]), for_leader(1, &[3])])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleProposed, Witness::ThirdBallot],
            ..two_slots("two-slots-three-ballots", "Three nodes compete for two slots, and propose no-ops for holes.")
        },
        // Node 0 is elected before the exploration begins. Votes in its ballot may still arrive at
        // any point of the exploration, even after another node has been elected.
        Scope {
            elections: vec![0, 1, 1],
            restarts: Some(0),
            restarting: vec![],
            default: false,
            prefix: vec![SetupStep::FireWithout(0, Timer::Election, vec![2])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleFilled, Witness::ThirdBallot],
            ..two_slots(
                "two-slots-three-ballots-decided",
                "Three leaders follow each other over two slots, and decide what they propose.",
            )
        },
        Scope {
            elections: vec![0, 1, 1],
            restarts: Some(1),
            restarting: vec![0, 1],
            default: false,
            prefix: vec![SetupStep::FireWithout(0, Timer::Election, vec![2])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleFilled, Witness::ThirdBallot],
            ..two_slots(
                "two-slots-three-ballots-restart",
                "Three leaders follow each other over two slots, and a node restarts.",
            )
        },
        Scope {
            elections: vec![2, 1, 1],
            restarts: Some(0),
            restarting: vec![],
            losses: Losses::Counting,
            default: false,
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2]), for_leader(1, &[3])])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleProposed, Witness::ThirdBallot],
            ..two_slots(
                "two-slots-four-ballots-free",
                "Four ballots compete for two slots from the start, and no node counts votes.",
            )
        },
        half_voted(
            "two-slots-four-ballots",
            "After two ballots in which only their leaders voted, two more compete for two slots.",
            vec![1, 0, 1],
        ),
        Scope {
            default: false,
            ..half_voted(
                "two-slots-five-ballots",
                "After two ballots in which only their leaders voted, three more compete for two slots.",
                vec![2, 0, 1],
            )
        },
        voters(4, "four-voters", "Two of four voters compete for one slot, and both may decide."),
        voters(5, "five-voters", "Two of five voters compete for one slot, and both may decide."),
        Scope {
            replicas: 5,
            restarting: vec![0, 1, 2, 3, 4],
            clients: vec![one_operation_each(&[0, 1])],
            elections: vec![1, 1, 0, 0, 0],
            witnesses: vec![Witness::Chosen, Witness::Recovered],
            ..votes("five-replicas", "Two of five replicas compete for one slot.")
        },
        Scope {
            replicas: 5,
            restarts: Some(0),
            restarting: vec![],
            clients: vec![one_operation_each(&[0, 1, 2])],
            elections: vec![0, 1, 1, 0, 0],
            prefix: vec![SetupStep::FireWithout(0, Timer::Election, vec![3, 4])],
            losses: Losses::Counting,
            default: false,
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::ThirdBallot],
            ..votes(
                "five-replicas-three-ballots",
                "Three of five replicas lead one after the other, and compete for one slot.",
            )
        },
        Scope {
            elections: vec![0, 1, 0],
            slots: 3,
            overfull: false,
            options: Options { window: 3, ..options() },
            prefix: vec![SetupStep::FireWithout(0, Timer::Election, vec![2])],
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2, 3]), for_leader(1, &[4])])],
            witnesses: vec![Witness::Chosen, Witness::Recovered, Witness::HoleFilled],
            losses: Losses::Third,
            default: false,
            ..base(
                "window-of-three",
                "A leader proposes in three slots at a time, and the next leader fills the holes.",
            )
        },
        Scope {
            clients: vec![Client::Source(vec![for_leader(0, &[1]), for_leader(0, &[2]), for_leader(0, &[3])])],
            elections: vec![1, 1, 0],
            slots: 2,
            restarts: Some(1),
            restarting: vec![1],
            options: Options { window: 2, pipeline: 2, batch_max: 2, requests_max: 2, ..options() },
            witnesses: vec![Witness::Chosen, Witness::Recovered],
            losses: Losses::Third,
            ..base("batches", "A leader puts up to two operations into an entry, and proposes two entries at a time.")
        },
        // An operation takes 90 bytes. So two operations fill an entry, and two such entries fill
        // the window.
        Scope {
            replicas: 2,
            elections: vec![1, 0],
            restarting: vec![0, 1],
            slots: 3,
            overfull: false,
            options: Options {
                window: 4,
                batch_max: 3,
                bytes_max: 180,
                window_bytes_max: 180,
                requests_max: 7,
                ..options()
            },
            clients: vec![Client::Source(vec![for_leader(0, &[1, 2, 3, 4, 5, 6, 7])])],
            witnesses: vec![Witness::Chosen],
            progress: vec![Links::among(&[0, 1])],
            ..base(
                "full-of-bytes",
                "Entries and the leader's window reach their limits in bytes before their limits in count.",
            )
        },
    ]
}
