//! Scopes in which a node misses a membership change or the raise of the feature level, and is
//! needed afterwards. Most judge `progress` with a minority down and after restarts.
//!
//! They begin like those of [`super::members`].

use super::levels::acts;
use super::members::{Nodes, RAISED, begun, name, named, narrow};
use super::{base, command, item, options, put, read};
use crate::properties::participants::{Client, Want};
use crate::properties::progress::Links;
use crate::scopes::prefix::Play;
use crate::scopes::witness::Witness;
use crate::scopes::{Losses, Scope};
use paxos_model::replica::message::Act;
use paxos_model::replica::{Options, Timer};

/// The first client of a scope with four nodes.
const CLIENT: usize = 4;

fn polling() -> Options {
    Options { pre_vote: true, ..narrow() }
}

/// The plays that carry out a promotion while the nodes in `cut` are cut off. The leader drops the
/// first attempt, and asks the learners how far they are.
fn promoting(client: usize, cut: &[usize]) -> Vec<Play> {
    vec![Play::AdmitWithout(client, cut.to_vec()), Play::FireWithout(0, Timer::Resend, cut.to_vec())]
}

/// Node 2 of the voters 0, 1 and 2 is cut off while node 3 joins and these members are named. Then
/// only nodes 2 and 3 are left. A restart takes node 2 back to feature level 0.
fn left_with_a_stranger(name: &'static str, description: &'static str, voters: &[usize], learners: &[usize]) -> Scope {
    let added = (Want::Members(RAISED, named(&[0, 1, 2], &[3])), vec![Play::AdmitWithout(CLIENT, vec![2])]);
    let promoted = (Want::Members(RAISED + 1, named(voters, learners)), promoting(CLIENT, &[2]));
    Scope {
        elections: vec![0, 0, 0, 1],
        restarts: Some(1),
        restarting: vec![2, 3],
        slots: 9,
        losses: Losses::Sides,
        progress: vec![Links::among(&[2, 3])],
        ..begun(name, description, polling(), (&[0, 1, 2], &[], &[3]), vec![added, promoted], vec![])
    }
}

/// Node 2 is cut off while node 3, a learner of the file, takes the place of node 0.
fn left_with_a_learner(name: &'static str, description: &'static str) -> Scope {
    let promoted = (Want::Members(RAISED, named(&[1, 2, 3], &[])), vec![Play::AdmitWithout(CLIENT, vec![2])]);
    Scope {
        slots: 6,
        progress: vec![Links::among(&[2, 3])],
        ..begun(name, description, polling(), (&[0, 1, 2], &[3], &[]), vec![promoted], vec![])
    }
}

fn at_level_0() -> Vec<Scope> {
    let mut never_raised = Scope {
        differing: vec![(3, Options { bytes_max: 200, ..narrow() })],
        restarting: vec![2],
        ..left_with_a_stranger(
            "voter-never-raised",
            "A voter that has no entry at all gets a snapshot, chunk by chunk, from a candidate that its file lacks.",
            &[1, 2, 3],
            &[],
        )
    };
    // Node 2 hears only the question which levels it supports.
    never_raised.prefix[0] = Play::FireWithout(0, Timer::Election, vec![2]);
    never_raised.prefix[1] = Play::AdmitWithout(CLIENT, vec![2]);
    never_raised.prefix[3] = Play::FireWithout(0, Timer::Resend, vec![2]);
    vec![
        left_with_a_stranger(
            "voter-back-at-level-0",
            "A voter restarts at feature level 0, and the only other voter that is left is not in its file.",
            &[1, 2, 3],
            &[],
        ),
        never_raised,
        Scope {
            elections: vec![0, 0, 0, 1],
            restarts: Some(1),
            restarting: vec![2, 3],
            losses: Losses::Sides,
            ..left_with_a_learner(
                "voter-at-level-0-beside-a-learner",
                "A voter restarts at feature level 0, and its file has the only other voter that is left as a learner.",
            )
        },
        Scope {
            restarting: vec![2],
            ..left_with_a_stranger(
                "leader-unknown",
                "A demoted node restarts at feature level 0, while a node that is not in its file leads alone.",
                &[3],
                &[2],
            )
        },
    ]
}

fn outbidding() -> Vec<Scope> {
    // Node 3 has said that it has caught up when the level was raised.
    let promoted = vec![Play::AdmitWithout(CLIENT, vec![3])];
    let alone = || Play::FireWithout(2, Timer::Election, vec![0, 1]);
    let demoted = vec![Play::AdmitWithout(3, vec![2]), alone(), alone(), Play::Restart(2)];
    let mut learns = Scope {
        elections: vec![1, 0, 1],
        slots: 8,
        losses: Losses::Heartbeats,
        progress: vec![Links::among(&[0, 1, 2])],
        ..begun(
            "demoted-with-a-higher-promise",
            "A node has promised a higher ballot than the leader's, and then learns that it is a learner.",
            narrow(),
            (&[0, 1, 2], &[], &[]),
            vec![(Want::Members(RAISED, named(&[0, 1], &[2])), demoted)],
            vec![],
        )
    };
    // A request makes node 2 fetch the change.
    learns.clients.push(Client::Script(vec![item(read("k"), &[2])]));
    learns.prefix.extend([Play::Admit(5), Play::Fire(2, Timer::Resend)]);
    let mut unknown = Scope {
        differing: vec![(1, narrow())],
        ..left_with_a_stranger(
            "leader-unknown-and-outbid",
            "A demoted node has promised a higher ballot than a leader that it never heard of.",
            &[3],
            &[2],
        )
    };
    // Node 1 has not heard that the new members rule.
    unknown.prefix.extend(vec![Play::FireWithout(1, Timer::Election, vec![0, 3]); 2]);
    vec![
        unknown,
        learns,
        Scope {
            elections: vec![0, 0, 1, 0],
            differing: vec![(2, narrow())],
            slots: 6,
            losses: Losses::FirstApart,
            progress: vec![Links::among(&[1, 3])],
            ..begun(
                "outbid-among-learners",
                "A voter that takes itself and a candidate for learners has promised a higher ballot.",
                polling(),
                (&[0], &[1, 2, 3], &[]),
                vec![(Want::Members(RAISED, named(&[1, 2, 3], &[])), promoted)],
                vec![],
            )
        },
        // The ballot of node 1 must be two rounds ahead to outbid the next one of node 3.
        Scope {
            elections: vec![0, 2, 0, 0],
            differing: vec![(1, narrow())],
            losses: Losses::Heartbeats,
            ..left_with_a_learner(
                "outbid-as-a-learner",
                "A voter that takes a candidate for a learner has promised a higher ballot.",
            )
        },
    ]
}

/// Node 2 promises a ballot to node 1 and loses its disk. It is demoted and promoted again in lower
/// ballots, and helps to choose a write. Node 1 then gets a third promise from node 3, which lacks
/// that write, and learns of both changes from it.
fn promise_of_a_lost_disk(name: &'static str, description: &'static str, options: Options) -> Scope {
    let (client, all) = (5, [0, 1, 2, 3, 4]);
    let mut demoted = vec![Play::FireWithout(1, Timer::Election, vec![0, 3, 4]); 3];
    demoted.extend([Play::ReplaceDisk(2, 1 << 4), Play::AdmitWithout(client, vec![1, 2])]);
    let promoted = [vec![Play::FireWithout(0, Timer::Resend, vec![1])], promoting(client, &[1])].concat();
    // The restart makes node 2 forget that the write is decided, so that it would vote again.
    let written = vec![
        Play::AdmitWithout(client, vec![1, 3]),
        Play::Restart(2),
        Play::FireWithout(1, Timer::Resend, vec![0, 2, 4]),
    ];
    let earlier = vec![
        (Want::Members(RAISED, named(&[0, 1, 3, 4], &[2])), demoted),
        (Want::Members(RAISED + 1, named(&all, &[])), promoted),
        (Want::Command(put(1, "k", "a", None)), written),
    ];
    let other = acts(1, 5, vec![Act::Apply(put(2, "k", "b", None))]);
    Scope {
        elections: vec![0, 1, 0, 0, 0],
        slots: 10,
        losses: Losses::Counting,
        witnesses: vec![Witness::Recovered],
        ..begun(name, description, options, (&all, &[], &[]), earlier, vec![other])
    }
}

/// Node 0 makes `voters` the only members, while node 2 hears nothing. Each group in `left` is a
/// majority of the old and of the new voters.
fn amid(
    title: &'static str,
    description: &'static str,
    nodes: Nodes<'_>,
    voters: &[usize],
    left: &[&[usize]],
) -> Scope {
    let change = acts(0, 2, vec![name(RAISED, voters, &[])]);
    let mut scope = begun(title, description, polling(), nodes, vec![], vec![change]);
    scope.elections[0] = 1;
    Scope {
        restarts: Some(1),
        restarting: vec![0, 1],
        slots: 6,
        losses: Losses::Third,
        progress: left.iter().map(|nodes| Links::among(nodes)).collect(),
        ..scope
    }
}

/// Node 1 joins node 0. The client has opened a second session in slot 2, at feature level 0. That
/// ends its first one under the limit in the file, and would not under that of a node without a
/// file.
fn joins(name: &'static str, description: &'static str) -> Scope {
    let added = (Want::Members(RAISED + 1, named(&[0], &[1])), vec![]);
    let mut scope = begun(name, description, narrow(), (&[0], &[], &[1]), vec![added], vec![]);
    if let Client::Script(script) = &mut scope.clients[0] {
        script.insert(0, item(Want::Session, &[0]));
    }
    scope.prefix.insert(1, Play::Admit(2));
    Scope {
        elections: vec![1, 0],
        restarts: Some(1),
        restarting: vec![0, 1],
        sessions: (2, 4),
        progress: vec![Links::among(&[0, 1])],
        ..scope
    }
}

/// The scopes of this file.
pub(super) fn scopes() -> Vec<Scope> {
    let always = |options| Options { snapshot_every: 1, ..options };
    let others = vec![
        promise_of_a_lost_disk(
            "promise-of-a-lost-disk",
            "A candidate learns from entries that a voter which promised its ballot was demoted and promoted again.",
            narrow(),
        ),
        promise_of_a_lost_disk(
            "promise-of-a-lost-disk-in-a-snapshot",
            "The demotion and the promotion of a voter that lost its disk reach a candidate in one snapshot.",
            always(narrow()),
        ),
        joins("joins-with-other-limits", "A node joins that would apply the entries of feature level 0 differently."),
        Scope {
            differing: vec![(0, Options { snapshot_every: 2, ..narrow() })],
            ..joins("joins-past-an-old-snapshot", "A node joins while the latest snapshot is one of feature level 0.")
        },
        amid(
            "restart-amid-a-promotion",
            "A node restarts and a minority fails for good, at each point of the promotion of two learners.",
            (&[0], &[1, 2], &[]),
            &[0, 1, 2],
            &[&[0, 1], &[0, 2]],
        ),
        amid(
            "restart-amid-a-removal",
            "A node restarts at each point of the removal of a voter, which stays down or returns.",
            (&[0, 1, 2], &[], &[]),
            &[0, 1],
            &[&[0, 1], &[0, 1, 2]],
        ),
        Scope {
            restarting: vec![1, 3],
            ..amid(
                "minority-down-amid-an-exchange",
                "A node restarts and a minority fails for good, at each point of the exchange of a voter.",
                (&[0, 1, 2], &[3], &[]),
                &[1, 2, 3],
                &[&[1, 2], &[0, 2, 3]],
            )
        },
        // Node 2 lacks both slots, which the others have truncated.
        Scope {
            elections: vec![0, 0, 0],
            restarts: Some(0),
            restarting: vec![],
            slots: 2,
            rounds: 1,
            options: always(options()),
            prefix: vec![Play::FireWithout(0, Timer::Election, vec![2]), Play::AdmitUnheard(3, vec![2])],
            clients: vec![Client::Script(vec![command(1, "a", &[0])]), Client::Script(vec![item(read("k"), &[2])])],
            progress: vec![Links::among(&[0, 2])],
            witnesses: vec![Witness::Installed, Witness::ReadAnswered],
            ..base("read-past-a-snapshot", "A read waits for slots that reach its node in a snapshot.")
        },
    ];
    [at_level_0(), outbidding(), others].concat()
}
