//! Scopes in which a node misses a membership change or a raise of the feature level, and is needed
//! afterwards. Most check `progress` with a minority down and after restarts.
//!
//! They start from the same state as the scopes in [`super::members`].

use super::members::{
    Nodes, RAISED_SINCE, ScopeBuilder, change_members, level_1_scope, membership, narrow_horizon, promotion_steps,
    with_pre_votes,
};
use super::{options, put};
use crate::rules::properties::participants::{Client, Want};
use crate::rules::properties::progress::Links;
use crate::rules::scopes::blocks::{elect_without, lose_election, read_at, script, session, trio, writer};
use crate::rules::scopes::prefix::{Goal, SetupStep};
use crate::rules::scopes::witness::Witness;
use crate::rules::scopes::{Losses, Scope};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::{Options, Timer};

/// The first client of a scope with four nodes.
const CLIENT: usize = 4;

/// Builds a scope with the voters 0, 1 and 2, in which node 2 is cut off while node 3 joins and the
/// membership changes to `voters` and `learners`. Then only nodes 2 and 3 stay up. A restart takes
/// node 2 back to feature level 0.
fn only_unknown_peer_survives(voters: &[usize], learners: &[usize]) -> Scope {
    Scope {
        elections: vec![0, 0, 0, 1],
        slots: 9,
        losses: Losses::Sides,
        progress: vec![Links::among(&[2, 3])],
        ..level_1_scope(with_pre_votes(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[3] })
            .after_request(
                Want::Members(RAISED_SINCE, membership(&[0, 1, 2], &[3])),
                vec![SetupStep::AdmitWithout(CLIENT, vec![2])],
            )
            .after_request(Want::Members(RAISED_SINCE + 1, membership(voters, learners)), promotion_steps(CLIENT, &[2]))
            .with_restart(&[2, 3])
    }
}

/// Builds a scope in which node 2 is cut off while node 3, a learner in the configuration file,
/// replaces node 0.
fn only_learner_survives() -> Scope {
    Scope {
        slots: 6,
        progress: vec![Links::among(&[2, 3])],
        ..level_1_scope(with_pre_votes(), Nodes { voters: &[0, 1, 2], learners: &[3], joining: &[] }).after_request(
            Want::Members(RAISED_SINCE, membership(&[1, 2, 3], &[])),
            vec![SetupStep::AdmitWithout(CLIENT, vec![2])],
        )
    }
}

fn level_0_scopes() -> Vec<Scope> {
    let mut never_raised = Scope {
        name: "voter-never-raised",
        description: "A voter with an empty log receives a snapshot in chunks from a candidate that is not in its configuration file.",
        differing: vec![(3, Options { bytes_max: 200, ..narrow_horizon() })],
        restarting: vec![2],
        ..only_unknown_peer_survives(&[1, 2, 3], &[])
    };
    // Node 2 receives only the message that asks which feature levels it supports.
    never_raised.prefix[0] = elect_without(0, &[2]);
    never_raised.prefix[1] = SetupStep::AdmitWithout(CLIENT, vec![2]);
    never_raised.prefix[3] = SetupStep::FireWithout(0, Timer::Resend, vec![2]).so_that(Goal::Served(CLIENT));
    vec![
        Scope {
            name: "voter-back-at-level-0",
            description: "A voter restarts at feature level 0, and the only other voter that is left is not in its file.",
            ..only_unknown_peer_survives(&[1, 2, 3], &[])
        },
        never_raised,
        Scope {
            name: "voter-at-level-0-beside-a-learner",
            description: "A voter restarts at feature level 0, and its file has the only other voter that is left as a learner.",
            elections: vec![0, 0, 0, 1],
            losses: Losses::Sides,
            ..only_learner_survives().with_restart(&[2, 3])
        },
        Scope {
            name: "leader-unknown",
            description: "A demoted node restarts at feature level 0, while a node that is not in its file leads alone.",
            restarting: vec![2],
            ..only_unknown_peer_survives(&[3], &[2])
        },
    ]
}

fn outbid_scopes() -> Vec<Scope> {
    // Node 3 already reported that it had caught up, when the level was raised.
    let promoted = vec![SetupStep::AdmitWithout(CLIENT, vec![3])];
    let alone = || lose_election(2, &[0, 1]);
    let demoted = vec![SetupStep::AdmitWithout(3, vec![2]), alone(), alone(), SetupStep::Restart(2)];
    let mut learns = Scope {
        name: "demoted-with-a-higher-promise",
        description: "A node has promised a higher ballot than the leader's, and then learns that it is a learner.",
        elections: vec![1, 0, 1],
        slots: 8,
        losses: Losses::Heartbeats,
        progress: vec![Links::among(&[0, 1, 2])],
        ..level_1_scope(narrow_horizon(), Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] })
            .after_request(Want::Members(RAISED_SINCE, membership(&[0, 1], &[2])), demoted)
    };
    // A request makes node 2 fetch the change.
    learns.clients.push(script([read_at(2)]));
    learns.prefix.extend([SetupStep::Admit(5).so_that(Goal::Unanswered(5)), SetupStep::Fire(2, Timer::Resend)]);
    let mut unknown = Scope {
        name: "leader-unknown-and-outbid",
        description: "A demoted node has promised a higher ballot than a leader that it never heard of.",
        differing: vec![(1, narrow_horizon())],
        ..only_unknown_peer_survives(&[3], &[2])
    };
    // Node 1 does not know that the new membership is in effect.
    unknown.prefix.extend(vec![lose_election(1, &[0, 3]); 2]);
    vec![
        unknown,
        learns,
        Scope {
            name: "outbid-among-learners",
            description: "A voter has promised a higher ballot, and regards itself and a candidate as learners.",
            elections: vec![0, 0, 1, 0],
            differing: vec![(2, narrow_horizon())],
            slots: 6,
            losses: Losses::FirstApart,
            progress: vec![Links::among(&[1, 3])],
            ..level_1_scope(with_pre_votes(), Nodes { voters: &[0], learners: &[1, 2, 3], joining: &[] })
                .after_request(Want::Members(RAISED_SINCE, membership(&[1, 2, 3], &[])), promoted)
        },
        // The ballot of node 1 must be two rounds ahead to outbid the next one of node 3.
        Scope {
            name: "outbid-as-a-learner",
            description: "A voter has promised a higher ballot, and regards a candidate as a learner.",
            elections: vec![0, 2, 0, 0],
            differing: vec![(1, narrow_horizon())],
            losses: Losses::Heartbeats,
            ..only_learner_survives()
        },
    ]
}

/// Node 2 promises a ballot to node 1 and loses its disk. It is demoted and promoted again in lower
/// ballots, and helps to choose a write. Node 1 then gets a third promise from node 3, which lacks
/// that write, and learns of both changes from it.
fn promise_of_a_lost_disk(name: &'static str, description: &'static str, options: Options) -> Scope {
    let client = 5;
    let all = [0, 1, 2, 3, 4];
    let mut demoted = vec![lose_election(1, &[0, 3, 4]); 3];
    demoted.extend([SetupStep::ReplaceDisk(2, 1 << 4), SetupStep::AdmitWithout(client, vec![1, 2])]);
    let promoted = [vec![SetupStep::FireWithout(0, Timer::Resend, vec![1])], promotion_steps(client, &[1])].concat();
    // The restart makes node 2 forget that the write is decided, so that it would vote again.
    let written = vec![
        SetupStep::AdmitWithout(client, vec![1, 3]),
        SetupStep::Restart(2),
        SetupStep::FireWithout(1, Timer::Resend, vec![0, 2, 4]),
    ];
    Scope {
        name,
        description,
        elections: vec![0, 1, 0, 0, 0],
        slots: 10,
        losses: Losses::Counting,
        witnesses: vec![Witness::Recovered],
        ..level_1_scope(options, Nodes { voters: &all, learners: &[], joining: &[] })
            .after_request(Want::Members(RAISED_SINCE, membership(&[0, 1, 3, 4], &[2])), demoted)
            .after_request(Want::Members(RAISED_SINCE + 1, membership(&all, &[])), promoted)
            .after_request(Want::Command(put(1, "k", "a", None)), written)
            .with_forward(1, 5, vec![Act::Apply(put(2, "k", "b", None))])
    }
}

/// Builds a scope in which node 0 makes `voters` the only members, while node 2 receives nothing.
/// Progress is checked for each group in `survivors`, which is a majority of both the old and the
/// new voters.
fn during_membership_change(nodes: Nodes<'_>, voters: &[usize], survivors: &[&[usize]]) -> Scope {
    let mut scope =
        level_1_scope(with_pre_votes(), nodes).with_forward(0, 2, vec![change_members(RAISED_SINCE, voters, &[])]);
    scope.elections[0] = 1;
    Scope {
        slots: 6,
        losses: Losses::Third,
        progress: survivors.iter().map(|nodes| Links::among(nodes)).collect(),
        ..scope.with_restart(&[0, 1])
    }
}

/// Builds a scope in which node 1 joins node 0. The client has opened a second session in slot 2,
/// at feature level 0. Under the session limit in the configuration file, that evicts its first
/// session. Under the limit of a node without a file, it would not.
fn join_after_level_0_entries(name: &'static str, description: &'static str) -> Scope {
    let mut scope = level_1_scope(narrow_horizon(), Nodes { voters: &[0], learners: &[], joining: &[1] })
        .after_request(Want::Members(RAISED_SINCE + 1, membership(&[0], &[1])), vec![]);
    if let Client::Script(script) = &mut scope.clients[0] {
        script.insert(0, session(0));
    }
    scope.prefix.insert(1, SetupStep::Admit(2));
    Scope {
        name,
        description,
        elections: vec![1, 0],
        sessions: (2, 4),
        progress: vec![Links::among(&[0, 1])],
        ..scope.with_restart(&[0, 1])
    }
}

/// Returns the scopes of this module.
pub(super) fn scopes() -> Vec<Scope> {
    let snapshot_every_slot = |options| Options { snapshot_every: 1, ..options };
    let others = vec![
        promise_of_a_lost_disk(
            "promise-of-a-lost-disk",
            "A candidate learns from entries that a voter which promised its ballot was demoted and promoted again.",
            narrow_horizon(),
        ),
        promise_of_a_lost_disk(
            "promise-of-a-lost-disk-in-a-snapshot",
            "The demotion and the promotion of a voter that lost its disk reach a candidate in one snapshot.",
            snapshot_every_slot(narrow_horizon()),
        ),
        join_after_level_0_entries(
            "joins-with-other-limits",
            "A node joins that would apply the entries of feature level 0 differently.",
        ),
        Scope {
            differing: vec![(0, Options { snapshot_every: 2, ..narrow_horizon() })],
            ..join_after_level_0_entries(
                "joins-past-an-old-snapshot",
                "A node joins while the latest snapshot is one of feature level 0.",
            )
        },
        Scope {
            name: "restart-amid-a-promotion",
            description: "A node restarts and a minority fails for good, at each point of the promotion of two learners.",
            ..during_membership_change(
                Nodes { voters: &[0], learners: &[1, 2], joining: &[] },
                &[0, 1, 2],
                &[&[0, 1], &[0, 2]],
            )
        },
        Scope {
            name: "restart-amid-a-removal",
            description: "A node restarts at each point of the removal of a voter, which stays down or returns.",
            ..during_membership_change(
                Nodes { voters: &[0, 1, 2], learners: &[], joining: &[] },
                &[0, 1],
                &[&[0, 1], &[0, 1, 2]],
            )
        },
        Scope {
            name: "minority-down-amid-an-exchange",
            description: "A node restarts and a minority fails for good, at each point of the exchange of a voter.",
            restarting: vec![1, 3],
            ..during_membership_change(
                Nodes { voters: &[0, 1, 2], learners: &[3], joining: &[] },
                &[1, 2, 3],
                &[&[1, 2], &[0, 2, 3]],
            )
        },
        // Node 2 lacks both slots, which the others have truncated.
        Scope {
            slots: 2,
            rounds: 1,
            options: snapshot_every_slot(options()),
            prefix: vec![elect_without(0, &[2]), SetupStep::AdmitUnheard(3, vec![2])],
            clients: vec![writer(1, 0), script([read_at(2)])],
            progress: vec![Links::among(&[0, 2])],
            witnesses: vec![Witness::Installed, Witness::ReadAnswered],
            ..trio("read-past-a-snapshot", "A read waits for slots that reach its node in a snapshot.")
        },
    ];
    [level_0_scopes(), outbid_scopes(), others].concat()
}
