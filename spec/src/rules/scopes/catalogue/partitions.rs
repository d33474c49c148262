//! Scopes about partial partitions, in which some pairs of nodes cannot reach each other. As long
//! as some node can still exchange messages with a quorum in both directions, a leader must emerge,
//! whatever state the replicas are in.

use super::{CORE, command, elect, options};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{elect_without, lose_election, quiet, script, session};
use crate::rules::scopes::prefix::SetupStep;
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope, Timers};
use paxos_consensus::replica::Options;

/// Sets of working links that connect five replicas as a star or as a chain. The node in the center
/// is the leader, the candidate for the next leader, or another node.
fn stars_and_chains() -> Vec<Links> {
    let chains = [[0, 1, 2, 3, 4], [2, 0, 1, 3, 4], [1, 2, 0, 3, 4], [0, 2, 1, 3, 4], [0, 2, 3, 4, 1]];
    let stars = (0..3).map(|center| Links::star(center, 5));
    stars.chain(chains.iter().map(|chain| Links::chain(chain))).collect()
}

/// Every set of three of five replicas, and all five.
fn majorities_of_five() -> impl Iterator<Item = Links> {
    let threes = (0..1u32 << 5).filter(|bits| bits.count_ones() == 3);
    let threes = threes.map(|bits| (0..5).filter(|node| bits >> node & 1 == 1).collect::<Vec<usize>>());
    threes.chain([vec![0, 1, 2, 3, 4]]).map(|nodes| Links::among(&nodes))
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let as_shipped = Timers { step_down: true, ..CORE };
    let three = |name, description| Scope {
        options: Options { pre_vote: true, ..options() },
        timers: as_shipped,
        losses: Losses::Heartbeats,
        progress: Links::every(3),
        prefix: vec![elect(), lose_election(2, &[0, 1])],
        witnesses: vec![Witness::SteppedDown],
        ..quiet(name, description)
    };
    vec![
        Scope {
            elections: vec![0, 1, 0],
            ..three(
                "partitions-of-three",
                "Another leader is elected among three nodes, and a leader must emerge over every set of links.",
            )
        },
        Scope {
            elections: vec![0, 2, 0],
            ..three(
                "partitions-of-three-twice",
                "Another leader is elected twice among three nodes, and a leader must emerge over every set of links.",
            )
        },
        Scope {
            elections: vec![0, 0, 1],
            slots: 3,
            prefix: vec![elect_without(0, &[2]), SetupStep::AdmitWithout(3, vec![2]), lose_election(1, &[0, 2])],
            clients: vec![script([session(0), command(1, "a", &[1])])],
            ..three(
                "partitions-behind",
                "A node that was cut off wants to lead while a request waits, and a leader must emerge over every set of links.",
            )
        },
        Scope {
            replicas: 5,
            elections: vec![0, 1, 0, 0, 0],
            timers: CORE,
            prefix: vec![
                elect_without(0, &[1]),
                SetupStep::AdmitWithout(5, vec![1]),
                lose_election(2, &[0, 1, 3, 4]),
                lose_election(3, &[0, 1, 2, 4]),
            ],
            clients: vec![script([session(0)])],
            progress: [(1, 2, 3), (0, 2, 3), (2, 0, 1)]
                .map(|(center, a, b)| Links::both_ways(&[(center, a), (center, b)]))
                .to_vec(),
            witnesses: vec![],
            ..three(
                "partitions-of-five",
                "Only one of five nodes reaches a quorum, and must lead even if it is behind or has promised less.",
            )
        },
        Scope {
            replicas: 5,
            elections: vec![0; 5],
            prefix: vec![
                elect(),
                lose_election(2, &[0, 1, 3, 4]),
                lose_election(3, &[0, 1, 2, 4]),
                elect_without(1, &[0, 4]),
            ],
            timers: Timers { resend: true, ..as_shipped },
            losses: Losses::None,
            progress: stars_and_chains().into_iter().chain(majorities_of_five()).collect(),
            ..three(
                "two-leaders-of-five",
                "Two of five nodes lead, and one leader must emerge over stars, chains and majorities.",
            )
        },
    ]
}
