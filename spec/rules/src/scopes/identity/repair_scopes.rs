//! The scopes in which nodes report their disks as damaged.

use super::IdentityScope;
use super::action::Action::{
    self, AllBackgroundTasks, BackgroundTask, BackgroundTaskAndBreak, Call, Damage, Image, Meet, RaiseAgain, Remove,
    Restart, Restore, Stop,
};
use super::catalogue::{hosts_in, read, registered, scope, with_second_host_1, write};
use super::repair::{DAMAGED_FENCED, FILES_SET_ASIDE};
use super::safety::NEW_STORE_VOTES;
use super::world::HostConfig;

pub(super) fn scopes() -> Vec<IdentityScope> {
    vec![repaired(), interrupted(), false_alarms(), two_of_five(), copy(), not_repaired(), false_alarms_longer()]
}

pub(super) fn at_newest_level(group: &str) -> Vec<Action> {
    [registered(group), vec![RaiseAgain(hosts_in(group)); paxos_store::NEWEST_LEVEL as usize - 1], vec![write(group)]]
        .concat()
}

fn of_three(name: &'static str, description: &'static str, script: &[Action]) -> IdentityScope {
    scope(name, description, HostConfig::short_horizon(3, 3), &[&at_newest_level("012"), script])
}

fn repaired() -> IdentityScope {
    let description = "A damaged node returns as a voter without an operator, while it and a lagging peer restart.";
    IdentityScope {
        moves: vec![
            (5, vec![BackgroundTask(hosts_in("201"))]),
            (1, vec![Restart(2), Restart(0), Meet(hosts_in("12")), read("21"), write("20")]),
        ],
        recovering: hosts_in("012"),
        witnesses: vec![FILES_SET_ASIDE, NEW_STORE_VOTES],
        ..scope(
            "repaired",
            description,
            HostConfig::short_horizon(3, 3),
            &[&registered("012"), &[write("01"), Damage(1)]],
        )
    }
}

fn interrupted() -> IdentityScope {
    let description = "A damaged node crashes during its repair and asks again, while a peer holds its old request.";
    let script = [Damage(1), BackgroundTask(hosts_in("021")), BackgroundTask(hosts_in("021")), Call(2, 1)];
    IdentityScope {
        moves: vec![
            (4, vec![Damage(1), Call(0, 1), BackgroundTask(hosts_in("02")), AllBackgroundTasks(hosts_in("021"))]),
            (1, vec![Restart(1)]),
        ],
        witnesses: vec![FILES_SET_ASIDE, NEW_STORE_VOTES],
        ..of_three("repair-interrupted", description, &script)
    }
}

fn false_alarms() -> IdentityScope {
    let description = "Up to all three nodes call their disks damaged at once, and then start on them again.";
    IdentityScope {
        moves: vec![
            (4, vec![Damage(0), Damage(2), Restart(0), Restart(2)]),
            (1, vec![AllBackgroundTasks(hosts_in("201")), read("201")]),
        ],
        witnesses: vec![DAMAGED_FENCED, FILES_SET_ASIDE],
        ..of_three("false-alarms", description, &[write("01"), Damage(1)])
    }
}

fn false_alarms_longer() -> IdentityScope {
    let name = "false-alarms-longer";
    let description = "As false-alarms, with an alarm at each step of a repair.";
    let mut scope = IdentityScope { name, description, default: false, ..false_alarms() };
    scope.moves.push((3, vec![BackgroundTask(hosts_in("201")), BackgroundTaskAndBreak(hosts_in("201"))]));
    scope
}

fn two_of_five() -> IdentityScope {
    let description = "Two of five nodes are damaged, and are repaired one after the other.";
    let script: [&[Action]; 2] = [&at_newest_level("01234"), &[write("012"), Damage(2)]];
    IdentityScope {
        moves: vec![(4, vec![BackgroundTask(hosts_in("34012"))]), (1, vec![Damage(1)])],
        recovering: hosts_in("34012"),
        witnesses: vec![FILES_SET_ASIDE],
        ..scope("two-of-five-repaired", description, HostConfig::short_horizon(5, 5), &script)
    }
}

fn copy() -> IdentityScope {
    let description = "A copy of a disk is damaged, beside its original or in the place of it.";
    let script: [&[Action]; 2] = [&at_newest_level("012"), &[Image(1), Stop(1), Restore(1, 3)]];
    IdentityScope {
        moves: vec![
            (3, vec![Meet(hosts_in("023")), Restart(1), Meet(hosts_in("021")), Damage(1), Damage(3)]),
            (1, vec![AllBackgroundTasks(hosts_in("0231")), AllBackgroundTasks(hosts_in("021"))]),
        ],
        witnesses: vec![DAMAGED_FENCED],
        ..scope("damaged-copy", description, with_second_host_1(HostConfig::short_horizon(3, 3)), &script)
    }
}

fn not_repaired() -> IdentityScope {
    let description = "A node is damaged after its removal, or as one of two voters.";
    let script: [&[Action]; 1] = [&registered("012")];
    IdentityScope {
        moves: vec![
            (3, vec![Remove(1, hosts_in("02")), Remove(2, hosts_in("012")), Damage(1)]),
            (1, vec![AllBackgroundTasks(hosts_in("021"))]),
        ],
        witnesses: vec![DAMAGED_FENCED],
        ..scope("not-repaired", description, HostConfig::short_horizon(3, 3), &script)
    }
}
