//! The scopes in which the operator runs `node replace` in the first cluster.

use super::IdentityScope;
use super::action::Action::{
    self, Add, AllBackgroundTasks, Arrive, BackgroundTask, BackgroundTaskAndBreak, Call, Empty, Hold, Image, Listen,
    Meet, Raise, Read, Replace, Restart, Restore, Run, Stop, WriteAndBreak,
};
use super::action::Bootstrap::{Implicit, RequireInit};
use super::catalogue::{bootstrapped, hosts_in, joined, read, registered, scope, with_second_host_1, write};
use super::safety::{NEW_STORE_FENCED, NEW_STORE_VOTES, OLD_STORE_FENCED, WRITE_ANSWERED};
use super::world::HostConfig;

pub(super) fn scopes() -> Vec<IdentityScope> {
    vec![
        replaced_at_level_0(),
        replaced_at_level_1(),
        replaced_again("replaced-twice", "The successor of a lost disk is lost, too, and the first disk returns.", 1),
        replaced_again("two-replaced-in-turn", "A new store helps to replace a second lost disk.", 2),
        replaced_store_returns(),
        declared_lost_in_error(),
        leader_declared_lost(),
        replaced_during_demotion(),
        first_node_replaced(),
        replaced_in_a_pair(),
        replaced_by_an_empty_store(),
        both_of_a_pair_lost(),
        pair_lost_after_a_copy(),
        pair_lost_in_turn(
            "pair-lost-after-a-vote",
            "One of two nodes is replaced, and then the other.",
            AllBackgroundTasks(hosts_in("01")),
        ),
        pair_lost_in_turn(
            "pair-lost-before-a-vote",
            "As pair-lost-after-a-vote, where the first new store has only caught up.",
            Run(hosts_in("10")),
        ),
        replaced_after_growth(),
        replaced_among_five(),
    ]
}

fn declared_lost_in_error() -> IdentityScope {
    let description = "The operator declares a store lost that still runs, and may lead.";
    let script = [Stop(1), Image(1), Restart(1), write("102")];
    IdentityScope {
        moves: vec![
            (1, vec![Replace(0, 1)]),
            (
                4,
                vec![
                    BackgroundTask(hosts_in("120")),
                    BackgroundTask(hosts_in("201")),
                    AllBackgroundTasks(hosts_in("120")),
                    AllBackgroundTasks(hosts_in("201")),
                ],
            ),
            (1, vec![Restore(1, 3)]),
            (1, vec![Meet(hosts_in("03"))]),
        ],
        ..scope(
            "declared-lost-in-error",
            description,
            with_second_host_1(HostConfig::short_horizon(3, 3)),
            &[&registered("012"), &script],
        )
    }
}

fn leader_declared_lost() -> IdentityScope {
    let description =
        "Before the raise, the leader is reported to a node as lost. The leader stays, and must be admitted.";
    let actions = vec![BackgroundTask(hosts_in("120")), Restart(0), Restart(2), write("12"), Raise(hosts_in("12"))];
    let script: [&[Action]; 2] = [&bootstrapped("012", Implicit), &[write("102"), Replace(0, 1)]];
    IdentityScope {
        moves: vec![(3, actions)],
        recovering: hosts_in("012"),
        ..scope("leader-declared-lost", description, HostConfig::old_disks(3, 3), &script)
    }
}

fn replaced_during_demotion() -> IdentityScope {
    let description = "With the shipped horizon, connections break while a lost store's demotion is not complete.";
    let lost =
        [AllBackgroundTasks(hosts_in("012")), Empty(1, Implicit), Replace(0, 1), BackgroundTask(hosts_in("021"))];
    IdentityScope {
        moves: vec![
            (3, vec![BackgroundTaskAndBreak(hosts_in("021"))]),
            (1, vec![Run(hosts_in("021")), AllBackgroundTasks(hosts_in("021"))]),
        ],
        witnesses: vec![NEW_STORE_VOTES],
        ..scope(
            "replaced-during-demotion",
            description,
            HostConfig::cluster(3, 3),
            &[&bootstrapped("012", Implicit), &lost],
        )
    }
}

fn first_node_replaced() -> IdentityScope {
    let description = "The node from which a cluster has grown is replaced. By its file it is a quorum by itself.";
    let lost = [Empty(0, Implicit), Replace(1, 0)];
    let script: [&[Action]; 4] = [&registered("0"), &joined("01"), &joined("012"), &lost];
    IdentityScope {
        moves: vec![
            (4, vec![BackgroundTask(hosts_in("120"))]),
            (2, vec![Call(1, 0), Call(2, 0), Restart(0), write("0")]),
        ],
        recovering: hosts_in("012"),
        ..scope("first-node-replaced", description, HostConfig::short_horizon(3, 1), &script)
    }
}

fn replaced_at_level_0() -> IdentityScope {
    let description =
        "A loss is declared at level 0, at a node that has missed a write. It is made good after the raise.";
    let script = [write("01"), Hold(hosts_in("1")), Empty(1, RequireInit), Replace(2, 1)];
    IdentityScope {
        moves: vec![
            (1, vec![Raise(hosts_in("021"))]),
            (2, vec![BackgroundTask(hosts_in("021")), AllBackgroundTasks(hosts_in("201"))]),
            (2, vec![Restart(2), Meet(hosts_in("12")), read("21"), write("12"), write("02"), Arrive]),
        ],
        recovering: hosts_in("012"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope(
            "replaced-at-level-0",
            description,
            HostConfig::old_disks(3, 3),
            &[&bootstrapped("012", Implicit), &script],
        )
    }
}

fn replaced_at_level_1() -> IdentityScope {
    let description = "A lost disk is replaced through the log, while nodes restart and lag.";
    let script = [write("01"), Empty(1, Implicit), Replace(2, 1)];
    IdentityScope {
        moves: vec![
            (5, vec![BackgroundTask(hosts_in("201"))]),
            (2, vec![Restart(2), Meet(hosts_in("12")), read("21"), Empty(1, RequireInit)]),
        ],
        recovering: hosts_in("012"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-at-level-1", description, HostConfig::short_horizon(3, 3), &[&registered("012"), &script])
    }
}

/// Host 1 was replaced, and its first disk waits at host 3. Then host `next` loses its disk.
fn replaced_again(name: &'static str, description: &'static str, next: usize) -> IdentityScope {
    let first = [Empty(1, Implicit), Restore(1, 3), Replace(0, 1), AllBackgroundTasks(hosts_in("021")), write("12")];
    let script: [&[Action]; 3] = [&registered("012"), &first, &[Empty(next, RequireInit)]];
    IdentityScope {
        moves: vec![
            (3, vec![Replace(0, next), BackgroundTask(hosts_in("012")), AllBackgroundTasks(hosts_in("012"))]),
            (2, vec![Restart(0), Read(next, vec![next, 0]), write("30")]),
        ],
        witnesses: vec![NEW_STORE_FENCED, NEW_STORE_VOTES, OLD_STORE_FENCED],
        ..scope(name, description, with_second_host_1(HostConfig::short_horizon(3, 3)), &script)
    }
}

pub(super) fn replaced_store_returns() -> IdentityScope {
    let description = "A node has missed a write, the growth to five, and a replacement. Both disks connect to it.";
    let host_configs = with_second_host_1(HostConfig::short_horizon(5, 3));
    let lost = [Empty(1, Implicit), Replace(0, 1), BackgroundTask(hosts_in("0341")), BackgroundTask(hosts_in("0341"))];
    let script: [&[Action]; 5] = [&registered("012"), &[write("01")], &joined("013"), &joined("0134"), &lost];
    IdentityScope {
        moves: vec![
            (2, vec![BackgroundTask(hosts_in("0341")), AllBackgroundTasks(hosts_in("0341"))]),
            (2, vec![Call(0, 1), Call(2, 1), read("21"), write("02"), write("52"), Meet(hosts_in("05"))]),
            (1, vec![Restore(1, 5)]),
        ],
        witnesses: vec![NEW_STORE_VOTES, OLD_STORE_FENCED],
        ..scope("replaced-store-returns", description, host_configs, &script)
    }
}

fn replaced_in_a_pair() -> IdentityScope {
    let description = "One of two nodes loses its disk, or gets an old copy, and is replaced without a quorum.";
    let script = [Image(1), Restart(1), write("10")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(1, Implicit), Empty(1, RequireInit)]),
            (3, vec![Replace(0, 1), Restart(0), Call(0, 1), write("10"), BackgroundTask(hosts_in("01"))]),
        ],
        recovering: hosts_in("01"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-in-a-pair", description, HostConfig::short_horizon(2, 2), &[&registered("01"), &script])
    }
}

fn replaced_by_an_empty_store() -> IdentityScope {
    let description = "A new store is fenced, the other of two nodes loses its disk, and `node replace` runs there.";
    let script = [Empty(1, Implicit), Call(0, 1), Empty(0, Implicit), Replace(0, 1)];
    IdentityScope {
        moves: vec![(3, vec![Listen, Call(0, 1), write("10"), write("01")])],
        witnesses: vec![NEW_STORE_FENCED],
        ..scope(
            "replaced-by-a-blank-store",
            description,
            HostConfig::short_horizon(2, 2),
            &[&registered("01"), &script],
        )
    }
}

fn both_of_a_pair_lost() -> IdentityScope {
    let description = "One of two nodes is being replaced, and the other loses its disk, too.";
    let script = [Empty(1, RequireInit), Replace(0, 1)];
    IdentityScope {
        moves: vec![
            (1, vec![Call(0, 1), AllBackgroundTasks(hosts_in("01"))]),
            (3, vec![Empty(0, RequireInit), Replace(1, 0), read("01"), read("10")]),
        ],
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("both-of-a-pair-lost", description, HostConfig::short_horizon(2, 2), &[&registered("01"), &script])
    }
}

fn pair_lost_after_a_copy() -> IdentityScope {
    let description = "An old copy replaces one of two nodes before it is fenced, and the other loses its disk.";
    let script = [Image(0), write("10"), write("10"), write("10"), Restore(0, 0), Replace(1, 0)];
    IdentityScope {
        moves: vec![
            (2, vec![Call(0, 1), Call(1, 0), Run(hosts_in("10")), WriteAndBreak(hosts_in("10")), Restart(0)]),
            (1, vec![Empty(1, RequireInit)]),
            (1, vec![Replace(0, 1)]),
            (1, vec![write("01"), read("01")]),
        ],
        witnesses: vec![NEW_STORE_VOTES],
        ..scope(
            "pair-lost-after-a-copy",
            description,
            HostConfig::short_horizon(2, 2),
            &[&bootstrapped("01", Implicit), &script],
        )
    }
}

/// The new store of host 1 catches up in an idle cluster. After `last`, host 0 loses its disk.
fn pair_lost_in_turn(name: &'static str, description: &'static str, last: Action) -> IdentityScope {
    let script =
        [Run(hosts_in("10")), Empty(1, RequireInit), Replace(0, 1), Run(hosts_in("01")), last, Empty(0, RequireInit)];
    IdentityScope {
        moves: vec![(2, vec![Restart(1), Call(1, 0), Replace(1, 0), write("10")])],
        recovering: hosts_in("10"),
        ..scope(name, description, HostConfig::short_horizon(2, 2), &[&bootstrapped("01", Implicit), &script])
    }
}

fn replaced_after_growth() -> IdentityScope {
    let description = "A cluster grows from two nodes to three, and a lost disk is reported to a node that lags.";
    let script = [Add(2, hosts_in("01")), Empty(2, Implicit), Run(hosts_in("012")), BackgroundTask(hosts_in("012"))];
    IdentityScope {
        moves: vec![
            (1, vec![BackgroundTask(hosts_in("012")), BackgroundTask(hosts_in("102"))]),
            (1, vec![write("12")]),
            (1, vec![Empty(1, Implicit)]),
            (1, vec![Replace(0, 1)]),
            (1, vec![read("01"), write("10"), AllBackgroundTasks(hosts_in("021"))]),
        ],
        witnesses: vec![NEW_STORE_VOTES, WRITE_ANSWERED],
        ..scope("replaced-after-growth", description, HostConfig::short_horizon(3, 2), &[&registered("01"), &script])
    }
}

fn replaced_among_five() -> IdentityScope {
    let description = "A candidate holds the promise of a lost disk, while three others replace that disk.";
    let ballots: Vec<Action> = (0..6).flat_map(|_| [Run(hosts_in("4")), Restart(4)]).collect();
    let lost = [Run(hosts_in("41")), Empty(1, Implicit), Replace(0, 1)];
    IdentityScope {
        moves: vec![
            (1, vec![AllBackgroundTasks(hosts_in("0231"))]),
            (3, vec![WriteAndBreak(hosts_in("021")), write("43"), write("432"), read("143"), Call(4, 1)]),
        ],
        witnesses: vec![NEW_STORE_VOTES],
        ..scope(
            "replaced-among-five",
            description,
            HostConfig::short_horizon(5, 5),
            &[&registered("01234"), &ballots, &lost],
        )
    }
}
