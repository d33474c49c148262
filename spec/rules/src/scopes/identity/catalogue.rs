//! The scopes that check node identity. A group of hosts is written as a string of digits, such as
//! `"201"`, and its first host is the one that tries to lead.

use super::IdentityScope;
use super::action::Action::{
    self, Add, AllBackgroundTasks, Arrive, BackgroundTask, BackgroundTaskAndBreak, Call, Empty, Hold, Image, Listen,
    Meet, Raise, Read, Remove, Replace, Restart, Restore, Run, Stop, Upgrade, Write, WriteAndBreak,
};
use super::action::Bootstrap::{self, Implicit, Init, Majority, RequireInit};
use super::replace_scopes::{self, replaced_store_returns};
use super::safety::{
    COPY_FENCED, FOREIGN_HANDSHAKE, NEW_STORE_FENCED, NEW_STORE_VOTES, REMOVED_FENCED, UNDETECTABLE, WRITE_ANSWERED,
};
use super::serving::PAUSED;
use super::world::HostConfig;

/// All scopes of identity.
pub fn scopes() -> Vec<IdentityScope> {
    let mut scopes = vec![
        lost_after_growth(),
        two_disks_lost(),
        second_cluster_raised(),
        replaced_in_a_second_cluster(),
        second_cluster_replaced(),
        lost_without_witness(),
        late_node_at_level_0(),
    ];
    scopes.extend(super::bootstrap::scopes());
    scopes.extend(super::reverting::scopes());
    scopes.extend(super::foreign_node_scopes::scopes());
    scopes.extend(replace_scopes::scopes());
    scopes.extend([
        copies(),
        copied_beside_a_new_member(),
        copies_of_all(),
        copies_remove_a_node(),
        cluster_cloned(),
        removed_node_returns(),
        removed_from_a_pair(),
        removed_nodes_found(),
        foreign_cluster(),
        replaced_before_an_upgrade(),
        in_any_group(),
        longer("lost-without-witness-longer", "As lost-without-witness, with two more steps.", lost_without_witness()),
        longer(
            "replaced-store-returns-longer",
            "As replaced-store-returns, with two more steps.",
            replaced_store_returns(),
        ),
        longer("disk-copied-longer", "As disk-copied, with two more steps.", copies()),
    ]);
    scopes.extend(super::repair_scopes::scopes());
    scopes
}

/// The scope called `name`.
pub fn find(name: &str) -> Option<IdentityScope> {
    scopes().into_iter().find(|scope| scope.name == name)
}

/// Parses a group of hosts: `"201"` is hosts 2, 0 and 1.
pub(super) fn hosts_in(hosts: &str) -> Vec<usize> {
    hosts.bytes().map(|digit| usize::from(digit - b'0')).collect()
}

/// The action in which `group` runs and a client writes at its first host.
pub(super) fn write(group: &str) -> Action {
    Write(hosts_in(group)[0], hosts_in(group))
}

/// The action in which `group` runs and a client reads at its first host.
pub(super) fn read(group: &str) -> Action {
    Read(hosts_in(group)[0], hosts_in(group))
}

pub(super) fn scope(
    name: &'static str,
    description: &'static str,
    host_configs: Vec<HostConfig>,
    script: &[&[Action]],
) -> IdentityScope {
    let (moves, recovering, witnesses) = Default::default();
    IdentityScope {
        name,
        description,
        default: true,
        host_configs,
        script: script.concat(),
        moves,
        recovering,
        witnesses,
    }
}

/// Adds a host that has the same command line as host 1, but another address.
pub(super) fn with_second_host_1(mut host_configs: Vec<HostConfig>) -> Vec<HostConfig> {
    host_configs.push(host_configs[1].clone());
    host_configs
}

/// The actions that bootstrap a cluster: the hosts start for the first time, and answer a write.
pub(super) fn bootstrapped(group: &str, bootstrap_mode: Bootstrap) -> Vec<Action> {
    hosts_in(group).into_iter().map(|host| Empty(host, bootstrap_mode)).chain([Listen, write(group)]).collect()
}

/// The actions that bootstrap a cluster, and register the disk IDs.
pub(super) fn registered(group: &str) -> Vec<Action> {
    [bootstrapped(group, Implicit), vec![AllBackgroundTasks(hosts_in(group)), write(group)]].concat()
}

/// Like [`registered`] for old disks, whose cluster begins at feature level 0 and is raised.
fn raised(group: &str) -> Vec<Action> {
    [bootstrapped(group, Implicit), vec![Raise(hosts_in(group)), AllBackgroundTasks(hosts_in(group)), write(group)]]
        .concat()
}

/// The actions by which the last host of `group` joins the others and becomes a voter.
pub(super) fn joined(group: &str) -> Vec<Action> {
    let mut before = hosts_in(group);
    let host = before.pop().expect("a group has a host");
    vec![Add(host, before), Empty(host, Implicit), Run(hosts_in(group)), AllBackgroundTasks(hosts_in(group))]
}

fn lost_after_growth() -> IdentityScope {
    let description = "A cluster has grown from one node to three, and the first node or another loses its disk.";
    let script: [&[Action]; 4] =
        [&bootstrapped("0", Implicit), &[AllBackgroundTasks(hosts_in("0"))], &joined("01"), &joined("012")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(0, Implicit), Empty(0, RequireInit), Empty(1, Implicit)]),
            (3, vec![Listen, Call(1, 0), write("0"), read("210"), Restart(0)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, PAUSED],
        ..scope("lost-after-growth", description, HostConfig::cluster(3, 1), &script)
    }
}

fn two_disks_lost() -> IdentityScope {
    let description = "Two of three members come back empty, and may bootstrap with a majority.";
    let lost = [AllBackgroundTasks(hosts_in("012")), Empty(1, Majority), Empty(2, Majority)];
    IdentityScope {
        moves: vec![
            (4, vec![Listen, Call(0, 1), Call(1, 0), Call(2, 1), write("12"), read("012")]),
            (1, vec![Restart(1), Restore(1, 1)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, FOREIGN_HANDSHAKE],
        ..scope("two-disks-lost", description, HostConfig::cluster(3, 3), &[&bootstrapped("012", Implicit), &lost])
    }
}

fn second_cluster_raised() -> IdentityScope {
    let description = "A second cluster raises its level and registers its stores, and a disk of the first returns.";
    let second = [Empty(0, Implicit), Empty(1, Implicit), Empty(2, Implicit), Listen, Raise(hosts_in("012"))];
    IdentityScope {
        moves: vec![
            (
                2,
                vec![
                    AllBackgroundTasks(hosts_in("012")),
                    BackgroundTaskAndBreak(hosts_in("02")),
                    BackgroundTaskAndBreak(hosts_in("20")),
                ],
            ),
            (1, vec![Restore(1, 1)]),
            (3, vec![Call(1, 0), Call(2, 0), write("02"), write("20")]),
        ],
        witnesses: vec![FOREIGN_HANDSHAKE],
        default: false,
        ..scope(
            "second-cluster-raised",
            description,
            HostConfig::old_disks(3, 3),
            &[&bootstrapped("012", Init), &second],
        )
    }
}

fn replaced_in_a_second_cluster() -> IdentityScope {
    let description = "A second cluster replaces a node, and a disk of the first, which is at level 0, returns.";
    let second = [Empty(0, Implicit), Empty(1, Implicit), Empty(2, Implicit), Listen, Raise(hosts_in("201"))];
    let replaced = [Empty(2, RequireInit), Replace(0, 2), AllBackgroundTasks(hosts_in("102"))];
    let script = [&bootstrapped("012", Implicit)[..], &second, &replaced];
    IdentityScope {
        moves: vec![(1, vec![Restore(0, 0)]), (3, vec![Call(0, 2), Call(2, 0), Call(0, 1), write("21"), write("12")])],
        witnesses: vec![FOREIGN_HANDSHAKE],
        ..scope("replaced-in-a-second-cluster", description, HostConfig::old_disks(3, 3), &script)
    }
}

fn second_cluster_replaced() -> IdentityScope {
    let description = "An old disk holds a second cluster at level 0, is replaced with an empty one, and returns.";
    let second = [Empty(0, Implicit), Listen, write("0"), Empty(0, Implicit), Replace(1, 0)];
    let script = [&raised("0")[..], &joined("01"), &second];
    IdentityScope {
        moves: vec![
            (1, vec![Restore(0, 0)]),
            (3, vec![Call(1, 0), Meet(hosts_in("01")), AllBackgroundTasks(hosts_in("10")), write("0")]),
        ],
        witnesses: vec![FOREIGN_HANDSHAKE],
        ..scope("second-cluster-replaced", description, HostConfig::old_disks(2, 1), &script)
    }
}

fn lost_without_witness() -> IdentityScope {
    let description = "A node loses its disk, and connects to a node that never knew the lost disk.";
    let script = [Empty(2, Init), write("02"), write("01")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(1, Implicit), Empty(1, Majority), Empty(1, RequireInit), Empty(1, Init)]),
            (3, vec![Listen, Call(0, 1), write("12"), write("21"), read("02"), read("012"), Restore(1, 1)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, UNDETECTABLE],
        ..scope("lost-without-witness", description, HostConfig::cluster(3, 3), &[&bootstrapped("01", Init), &script])
    }
}

fn late_node_at_level_0() -> IdentityScope {
    let description =
        "At level 0, a node that starts late connects to an empty disk before the one that it stands in for.";
    let mut host_configs = HostConfig::cluster(3, 3);
    host_configs[0].is_marked = false;
    let script = [Empty(1, Majority), Empty(2, Majority), Listen];
    IdentityScope {
        moves: vec![(4, vec![write("02"), write("12"), Meet(hosts_in("12")), Restore(1, 1), Call(0, 1)])],
        witnesses: vec![FOREIGN_HANDSHAKE, NEW_STORE_FENCED],
        ..scope("late-node-at-level-0", description, host_configs, &[&bootstrapped("01", Majority), &script])
    }
}

fn copies() -> IdentityScope {
    let description = "A cold or hot copy of a disk starts, in the place of the original or beside it.";
    let host_configs = with_second_host_1(HostConfig::cluster(3, 3));
    let script = [AllBackgroundTasks(hosts_in("012")), Stop(1), Image(1), Restart(1)];
    IdentityScope {
        moves: vec![
            (1, vec![Restore(1, 1), Restore(1, 3)]),
            (3, vec![Image(1), Restart(1), write("01"), write("32"), write("21"), read("0123")]),
        ],
        witnesses: vec![COPY_FENCED, UNDETECTABLE],
        ..scope("disk-copied", description, host_configs, &[&bootstrapped("012", Implicit), &script])
    }
}

fn copied_beside_a_new_member() -> IdentityScope {
    let description = "An old copy of a disk reaches a member whose only handshake came before it knew any member.";
    let copied =
        [AllBackgroundTasks(hosts_in("01")), Add(2, hosts_in("01")), write("01"), Stop(1), Image(1), Restart(1)];
    let joins = [Empty(2, Implicit), Run(hosts_in("012"))];
    IdentityScope {
        moves: vec![
            (1, vec![Restore(1, 3)]),
            (2, vec![Restart(2), Call(3, 2), write("32"), write("03"), AllBackgroundTasks(hosts_in("012"))]),
        ],
        witnesses: vec![COPY_FENCED],
        ..scope(
            "copied-after-a-join",
            description,
            with_second_host_1(HostConfig::cluster(3, 2)),
            &[&bootstrapped("01", Implicit), &copied, &joins],
        )
    }
}

fn copies_of_all() -> IdentityScope {
    let description = "Copies of all hosts run at other addresses, and some have the address of a live node.";
    let mut host_configs = HostConfig::cluster(2, 2);
    let copies = [(0, [2, 1]), (1, [2, 3]), (1, [0, 4])];
    host_configs.extend(
        copies.map(|(node, addresses)| HostConfig { addresses: addresses.into(), ..host_configs[node].clone() }),
    );
    let imaged =
        [AllBackgroundTasks(hosts_in("01")), Stop(0), Stop(1), Image(0), Image(1), Restart(0), Restart(1), write("01")];
    let script: [&[Action]; 3] =
        [&bootstrapped("01", Implicit), &imaged, &[Restore(0, 2), Restore(1, 3), Restore(1, 4)]];
    IdentityScope {
        moves: vec![(
            3,
            vec![write("23"), write("21"), write("10"), read("0123"), Restore(0, 0), Meet(hosts_in("04"))],
        )],
        witnesses: vec![COPY_FENCED, WRITE_ANSWERED],
        ..scope("all-disks-copied", description, host_configs, &script)
    }
}

fn copies_remove_a_node() -> IdentityScope {
    let description = "Two of three nodes go back to old copies, and remove the third, which may know that.";
    let images = [Image(0), Image(1), Restart(0), Restart(1)];
    IdentityScope {
        moves: vec![
            (1, vec![Meet(hosts_in("012")), Meet(hosts_in("02"))]),
            (2, vec![Restore(0, 0), Restore(1, 1)]),
            (2, vec![Remove(2, hosts_in("01")), Call(2, 0), Call(2, 1)]),
        ],
        witnesses: vec![COPY_FENCED],
        ..scope("copies-remove-a-node", description, HostConfig::short_horizon(3, 3), &[&registered("012"), &images])
    }
}

fn cluster_cloned() -> IdentityScope {
    let description = "Hot copies of all hosts get new addresses. Their logs have the old ones, and one has no file.";
    let mut host_configs = HostConfig::short_horizon(3, 2);
    host_configs.extend(
        host_configs.clone().into_iter().map(|host_config| HostConfig { addresses: vec![3, 4, 5], ..host_config }),
    );
    let cloned = [Image(0), Image(1), Image(2), Restore(0, 3), Restore(1, 4), Restore(2, 5), Call(3, 5), Listen];
    IdentityScope {
        moves: vec![
            (1, vec![write("12"), write("02"), write("345")]),
            (2, vec![Restore(2, 5), Restart(5), Restart(4)]),
            (1, vec![read("04"), read("15"), read("345")]),
        ],
        witnesses: vec![WRITE_ANSWERED],
        ..scope("cluster-cloned", description, host_configs, &[&registered("01"), &joined("012"), &cloned])
    }
}

fn removed_node_returns() -> IdentityScope {
    let description = "A node is removed, with or without its knowledge, and returns with its disk or an empty one.";
    IdentityScope {
        moves: vec![
            (1, vec![Remove(2, hosts_in("01")), Remove(2, hosts_in("012")), Remove(2, hosts_in("201"))]),
            (2, vec![Write(2, hosts_in("012")), write("21"), Restart(2), Restart(0), Hold(hosts_in("2")), Arrive]),
            (1, vec![Empty(2, Implicit), write("01")]),
        ],
        witnesses: vec![REMOVED_FENCED],
        ..scope("removed-node-returns", description, HostConfig::short_horizon(3, 3), &[&registered("012")])
    }
}

fn removed_from_a_pair() -> IdentityScope {
    let description = "One of two nodes is removed. The other needs its vote until the removal is complete.";
    IdentityScope {
        moves: vec![(2, vec![write("10"), write("0"), Restart(0), Restart(1), Empty(1, Implicit)])],
        recovering: hosts_in("0"),
        witnesses: vec![REMOVED_FENCED],
        ..scope(
            "removed-from-a-pair",
            description,
            HostConfig::short_horizon(2, 2),
            &[&registered("01"), &[Remove(1, hosts_in("01"))]],
        )
    }
}

fn removed_nodes_found() -> IdentityScope {
    let description = "Two of three nodes are removed, and bootstrap a second cluster on empty disks.";
    let removed = [Remove(1, hosts_in("012")), Remove(2, hosts_in("02")), Empty(1, Majority), Empty(2, Majority)];
    IdentityScope {
        moves: vec![(4, vec![Listen, write("12"), Call(1, 0), read("012")])],
        witnesses: vec![REMOVED_FENCED, FOREIGN_HANDSHAKE],
        ..scope(
            "removed-nodes-found",
            description,
            HostConfig::cluster(3, 3),
            &[&bootstrapped("012", Implicit), &removed],
        )
    }
}

fn foreign_cluster() -> IdentityScope {
    let description = "Two clusters have the same name, and their files have addresses of each other.";
    let hosts = [(0, 0, [0, 1, 5]), (0, 1, [0, 1, 4]), (1, 0, [2, 3, 4]), (1, 1, [0, 3, 4]), (1, 2, [0, 1, 4])];
    let of_three = HostConfig::cluster(3, 3);
    let host_configs =
        hosts.map(|(site, node, to)| HostConfig { site, addresses: to.into(), ..of_three[node].clone() });
    let first = [Empty(0, Init), Empty(1, Majority), Listen, write("01"), Empty(3, Majority)];
    let actions =
        vec![write("01"), write("412"), write("234"), Remove(3, hosts_in("24")), Meet(hosts_in("043")), read("14")];
    IdentityScope {
        moves: vec![(3, actions)],
        witnesses: vec![FOREIGN_HANDSHAKE, WRITE_ANSWERED],
        ..scope("foreign-cluster", description, host_configs.into(), &[&first, &bootstrapped("24", Majority)])
    }
}

fn replaced_before_an_upgrade() -> IdentityScope {
    let description = "An earlier release has replaced a disk at one peer, and the other is notified after an upgrade.";
    let host_configs = HostConfig::old_disks(3, 3)
        .into_iter()
        .map(|host_config| HostConfig { is_release: true, ..host_config })
        .collect();
    let script = [Empty(1, Implicit), Replace(0, 1), AllBackgroundTasks(hosts_in("021")), write("01")];
    IdentityScope {
        moves: vec![(4, vec![Upgrade(0), Upgrade(1), Upgrade(2), Replace(2, 1), Meet(hosts_in("012"))])],
        recovering: hosts_in("012"),
        ..scope("replaced-before-an-upgrade", description, host_configs, &[&bootstrapped("012", Implicit), &script])
    }
}

fn in_any_group() -> IdentityScope {
    let description = "As replaced-at-level-1, with every group.";
    let lost = [WriteAndBreak(hosts_in("01")), Hold(hosts_in("1")), Empty(1, RequireInit), Replace(2, 1)];
    let runs =
        ["01", "10", "02", "20", "12", "21"].into_iter().flat_map(|pair| [WriteAndBreak(hosts_in(pair)), read(pair)]);
    let others =
        [Restart(0), Restart(1), Restart(2), Replace(0, 1), Meet(hosts_in("012")), Empty(1, RequireInit), Arrive];
    IdentityScope {
        default: false,
        moves: vec![(4, vec![BackgroundTask(hosts_in("021"))]), (3, runs.chain(others).collect())],
        witnesses: vec![NEW_STORE_VOTES],
        ..scope("any-group-at-level-1", description, HostConfig::short_horizon(3, 3), &[&registered("012"), &lost])
    }
}

/// A copy of `scope` that allows two more steps from its second set of actions.
fn longer(name: &'static str, description: &'static str, mut scope: IdentityScope) -> IdentityScope {
    scope.moves[1].0 += 2;
    IdentityScope { name, description, default: false, ..scope }
}
