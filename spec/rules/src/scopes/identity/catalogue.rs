//! The scopes of identity. A group is written as its hosts, the candidate first.

use super::action::Action::{
    self, Add, Arrive, Call, Chore, Chores, Empty, ForceReplace, Hold, Image, Listen, Meet, Raise, Read, Remove,
    Replace, Restart, Restore, Run, Stop, Upgrade, Write,
};
use super::action::Founding::{self, Implicit, Init, RequireInit};
use super::judge::{
    COPY_FENCED, FOREIGN_MET, NEW_STORE_FENCED, NEW_STORE_VOTES, OLD_STORE_FENCED, REMOVED_FENCED,
    SECOND_CLUSTER_FENCED, UNDETECTABLE, WRITE_ANSWERED,
};
use super::search::IdentityScope;
use super::world::Seat;

/// All scopes of identity.
pub fn scopes() -> Vec<IdentityScope> {
    vec![
        lost_after_growth(),
        two_disks_lost("two-disks-lost", "Two of three founders come back with empty disks.", true),
        two_disks_lost("two-disks-lost-at-level-0", "As two-disks-lost, where clusters have no ID.", false),
        lost_without_witness(),
        replaced_at_level_0(),
        replaced_at_level_1(),
        replaced_store_returns(),
        replaced_in_a_pair(),
        replaced_after_growth(),
        replaced_by_force(),
        replaced_among_five(),
        copies(),
        copies_of_all(),
        removed_node_returns(),
        foreign_cluster(),
        beside_a_release(),
    ]
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<IdentityScope> {
    scopes().into_iter().find(|scope| scope.name == name)
}

/// The hosts with these digits.
fn g(hosts: &str) -> Vec<usize> {
    hosts.bytes().map(|digit| usize::from(digit - b'0')).collect()
}

/// A client writes at the candidate.
fn write(group: &str) -> Action {
    Write(g(group)[0], g(group))
}

/// A client reads at the candidate.
fn read(group: &str) -> Action {
    Read(g(group)[0], g(group))
}

fn scope(name: &'static str, description: &'static str, seats: Vec<Seat>, script: &[&[Action]]) -> IdentityScope {
    let (moves, recovering, witnesses) = Default::default();
    IdentityScope { name, description, default: true, seats, script: script.concat(), moves, recovering, witnesses }
}

/// The hosts start for the first time, and answer a write.
fn founded(group: &str, founding: Founding) -> Vec<Action> {
    g(group).into_iter().map(|host| Empty(host, founding)).chain([Listen, write(group)]).collect()
}

/// The hosts begin at level 0, raise the level, and register their stores.
fn raised(group: &str) -> Vec<Action> {
    [founded(group, Implicit), vec![Raise(g(group)), Chores(g(group)), write(group)]].concat()
}

/// The last host of `group` joins the others, and becomes a voter.
fn joined(group: &str) -> Vec<Action> {
    let mut before = g(group);
    let host = before.pop().expect("a group has a host");
    vec![Add(host, before), Empty(host, Implicit), Run(g(group)), Chores(g(group))]
}

fn lost_after_growth() -> IdentityScope {
    let description = "A cluster has grown from one node to three, and the first node or another loses its disk.";
    let script: [&[Action]; 4] = [&founded("0", Implicit), &[Chores(g("0"))], &joined("01"), &joined("012")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(0, Implicit), Empty(0, RequireInit), Empty(1, Implicit)]),
            (3, vec![Listen, Call(1, 0), write("0"), read("012"), read("210"), Restart(0)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, SECOND_CLUSTER_FENCED],
        ..scope("lost-after-growth", description, Seat::cluster(3, 1, true), &script)
    }
}

fn two_disks_lost(name: &'static str, description: &'static str, is_marked: bool) -> IdentityScope {
    let lost = [Chores(g("012")), Empty(1, Implicit), Empty(2, Implicit)];
    IdentityScope {
        moves: vec![
            (4, vec![Listen, Call(0, 1), Call(2, 0), write("12"), read("21"), read("012")]),
            (1, vec![Restart(1), Restore(1, 1)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, SECOND_CLUSTER_FENCED],
        ..scope(name, description, Seat::cluster(3, 3, is_marked), &[&founded("012", Implicit), &lost])
    }
}

fn lost_without_witness() -> IdentityScope {
    let description = "A node loses its disk, and meets a node that never knew the lost store.";
    let script = [Empty(2, Init), write("02"), write("01")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(1, Implicit), Empty(1, RequireInit), Empty(1, Init)]),
            (3, vec![Listen, Call(0, 1), write("12"), write("21"), read("02"), read("012"), Restore(1, 1)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, UNDETECTABLE],
        ..scope("lost-without-witness", description, Seat::cluster(3, 3, true), &[&founded("01", Init), &script])
    }
}

fn replaced_at_level_0() -> IdentityScope {
    let description = "A lost disk is replaced at level 0, by a node that has missed a write and may restart.";
    let script = [write("01"), Hold(g("1")), Empty(1, RequireInit), Replace(2, 1)];
    IdentityScope {
        moves: vec![
            (3, vec![Chore(g("021")), Chore(g("201"))]),
            (2, vec![Restart(2), Meet(g("12")), read("21"), write("12"), write("02"), Arrive]),
        ],
        recovering: g("012"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-at-level-0", description, Seat::cluster(3, 3, false), &[&founded("012", Implicit), &script])
    }
}

fn replaced_at_level_1() -> IdentityScope {
    let description = "A lost disk is replaced through the log, while nodes restart and lag.";
    let script = [write("01"), Empty(1, Implicit), Replace(2, 1)];
    IdentityScope {
        moves: vec![
            (5, vec![Chore(g("201"))]),
            (2, vec![Restart(2), Restart(0), Meet(g("12")), read("21"), write("10"), Empty(1, RequireInit)]),
        ],
        recovering: g("012"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-at-level-1", description, Seat::cluster(3, 3, false), &[&raised("012"), &script])
    }
}

fn replaced_store_returns() -> IdentityScope {
    let description = "A store that was declared lost returns, and a lagging node knows only that one.";
    let mut seats = Seat::cluster(4, 4, false);
    seats.push(seats[1].clone());
    let script = [Remove(3, g("0123")), Empty(1, Implicit), Replace(0, 1)];
    IdentityScope {
        moves: vec![
            (2, vec![Chore(g("021")), Chores(g("021"))]),
            (1, vec![Restore(1, 4), Restore(1, 1)]),
            (2, vec![Restart(2), Call(2, 1), Meet(g("04")), write("42"), write("10"), Chores(g("024"))]),
        ],
        witnesses: vec![NEW_STORE_VOTES, OLD_STORE_FENCED],
        ..scope("replaced-store-returns", description, seats, &[&raised("0123"), &script])
    }
}

fn replaced_in_a_pair() -> IdentityScope {
    let description = "One of two nodes loses its disk, or gets an old copy, and is replaced without a quorum.";
    let script = [Image(1), Restart(1), write("10")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(1, Implicit), Empty(1, RequireInit)]),
            (3, vec![Replace(0, 1), Restart(0), Restart(1), Call(0, 1), write("10"), read("01"), Chore(g("01"))]),
        ],
        recovering: g("01"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-in-a-pair", description, Seat::cluster(2, 2, false), &[&raised("01"), &script])
    }
}

fn replaced_after_growth() -> IdentityScope {
    let description = "A cluster grows from two nodes to three, and a node that lags is told of a lost disk.";
    let script = [Add(2, g("01")), Empty(2, Implicit), Run(g("012")), Chore(g("012"))];
    IdentityScope {
        moves: vec![
            (1, vec![Chore(g("012")), Chore(g("102"))]),
            (1, vec![write("12")]),
            (1, vec![Empty(1, Implicit)]),
            (1, vec![Replace(0, 1)]),
            (1, vec![read("01"), write("10"), Chores(g("021"))]),
        ],
        witnesses: vec![NEW_STORE_VOTES, WRITE_ANSWERED],
        ..scope("replaced-after-growth", description, Seat::cluster(3, 2, false), &[&raised("01"), &script])
    }
}

fn replaced_by_force() -> IdentityScope {
    let description = "Two of three disks are lost, and the operator accepts lost writes.";
    let script = [Empty(1, Implicit), Empty(2, RequireInit), ForceReplace(0, 1), ForceReplace(0, 2)];
    IdentityScope {
        moves: vec![(
            3,
            vec![Restart(0), Restart(1), Call(0, 1), Call(2, 0), write("10"), write("12"), Chore(g("01"))],
        )],
        recovering: g("012"),
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-by-force", description, Seat::cluster(3, 3, false), &[&raised("012"), &script])
    }
}

fn replaced_among_five() -> IdentityScope {
    let description = "A candidate holds the promise of a lost disk, while three others replace that disk.";
    let script = [Run(g("41")), Empty(1, Implicit), Replace(0, 1)];
    IdentityScope {
        moves: vec![
            (1, vec![Chores(g("0231")), Chores(g("2031"))]),
            (3, vec![write("021"), write("43"), write("432"), write("41"), read("143"), Call(4, 1)]),
        ],
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("replaced-among-five", description, Seat::cluster(5, 5, false), &[&raised("01234"), &script])
    }
}

fn copies() -> IdentityScope {
    let description = "A cold or hot copy of a disk starts, in the place of the original or beside it.";
    let mut seats = Seat::cluster(3, 3, true);
    seats.push(seats[1].clone());
    let script = [Chores(g("012")), Stop(1), Image(1), Restart(1)];
    IdentityScope {
        moves: vec![
            (1, vec![Restore(1, 1), Restore(1, 3)]),
            (3, vec![Image(1), Restart(1), write("01"), write("32"), write("21"), read("0123")]),
        ],
        witnesses: vec![COPY_FENCED, UNDETECTABLE],
        ..scope("disk-copied", description, seats, &[&founded("012", Implicit), &script])
    }
}

fn copies_of_all() -> IdentityScope {
    let description = "Copies of all hosts run at other addresses, and one of them has a live node's address.";
    let mut seats = Seat::cluster(2, 2, true);
    seats.extend([(0, [2, 1]), (1, [2, 3])].map(|(node, to)| Seat { addresses: to.into(), ..seats[node].clone() }));
    let script = [Chores(g("01")), Stop(0), Stop(1), Image(0), Image(1), Restart(0), Restart(1), write("01")];
    IdentityScope {
        moves: vec![(
            3,
            vec![write("23"), write("21"), write("10"), read("0123"), Restart(1), Restore(0, 0), Meet(g("01"))],
        )],
        witnesses: vec![COPY_FENCED, WRITE_ANSWERED],
        ..scope(
            "all-disks-copied",
            description,
            seats,
            &[&founded("01", Implicit), &script, &[Restore(0, 2), Restore(1, 3)]],
        )
    }
}

fn removed_node_returns() -> IdentityScope {
    let description = "A node is removed, with or without its knowledge, and returns with its disk or an empty one.";
    IdentityScope {
        moves: vec![
            (1, vec![Remove(2, g("01")), Remove(2, g("012")), Remove(2, g("201"))]),
            (2, vec![Write(2, g("012")), write("21"), Restart(2), Restart(0), Hold(g("2")), Arrive]),
            (1, vec![Empty(2, Implicit), write("01")]),
        ],
        witnesses: vec![REMOVED_FENCED],
        ..scope("removed-node-returns", description, Seat::cluster(3, 3, false), &[&raised("012")])
    }
}

fn foreign_cluster() -> IdentityScope {
    let description = "Another cluster of the same name has the address of a node of this one.";
    let mut seats = Seat::cluster(2, 2, true);
    let foreign = |node| Seat { node, site: 1, addresses: vec![2, 3, 4], ..Seat::cluster(3, 3, true).remove(0) };
    seats.extend([Seat { addresses: vec![2, 1, 4], ..foreign(0) }, foreign(1), foreign(2)]);
    IdentityScope {
        moves: vec![(3, vec![write("01"), write("214"), write("324"), read("12"), Chores(g("324")), Restart(1)])],
        witnesses: vec![FOREIGN_MET, WRITE_ANSWERED],
        ..scope("foreign-cluster", description, seats, &[&founded("01", Init), &founded("42", Implicit)])
    }
}

fn beside_a_release() -> IdentityScope {
    let description = "Nodes of an earlier release meet a new store, replace a lost one, and are upgraded.";
    let mut seats = Seat::cluster(3, 3, true);
    (seats[0].is_release, seats[2].is_release) = (true, true);
    let script = [Empty(2, Implicit), write("02"), write("01")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(1, Implicit), Empty(1, RequireInit)]),
            (3, vec![Call(1, 0), read("21"), write("10"), Replace(0, 1), Chores(g("021")), Upgrade(0)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, NEW_STORE_VOTES],
        ..scope("beside-a-release", description, seats, &[&founded("01", Implicit), &script])
    }
}
