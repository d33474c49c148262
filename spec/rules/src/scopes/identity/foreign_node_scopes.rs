//! Scopes in which foreign, old, empty and restored nodes start beside a cluster that serves.

use super::IdentityScope;
use super::action::Action::{
    self, AllBackgroundTasks, Call, Empty, Image, Listen, Meet, Raise, Remove, Restart, Restore, Stop,
};
use super::action::Bootstrap::{self, Implicit, Init};
use super::catalogue::{bootstrapped, hosts_in, joined, read, scope, write};
use super::safety::{FOREIGN_HANDSHAKE, NEW_STORE_FENCED, WRITE_ANSWERED};
use super::serving::PAUSED;
use super::world::HostConfig;

pub(super) fn scopes() -> Vec<IdentityScope> {
    vec![forgotten_node(), strangers_at_level_0(), wiped_and_alone(), witness_without_a_quorum(), restored_twice()]
}

fn forgotten_node() -> IdentityScope {
    let description = "A cluster runs on two hosts of an earlier trial. Old, empty and restored disks start beside it.";
    let mut host_configs = HostConfig::cluster(3, 3);
    host_configs.push(HostConfig { addresses: hosts_in("013"), ..host_configs[2].clone() });
    let script: [&[Action]; 3] = [&bootstrapped("013", Implicit), &[Stop(3)], &bootstrapped("012", Implicit)];
    let starts = vec![
        Restart(3),
        Restore(1, 1),
        Restore(2, 2),
        Restore(2, 3),
        Empty(2, Init),
        Empty(2, Bootstrap::Restore),
        Empty(3, Implicit),
    ];
    IdentityScope {
        moves: vec![(2, starts), (2, vec![Meet(hosts_in("0123")), Meet(hosts_in("3210")), write("31"), Restart(0)])],
        witnesses: vec![FOREIGN_HANDSHAKE],
        ..scope("forgotten-node", description, host_configs, &[&script.concat(), &[Image(2)]])
    }
}

fn strangers_at_level_0() -> IdentityScope {
    let description = "A cluster of old disks has the addresses of one that serves. It may raise its level.";
    let mut host_configs = HostConfig::cluster(3, 3);
    let strangers = HostConfig::old_disks(3, 3).into_iter().zip(["345", "045", "015"]);
    host_configs.extend(strangers.map(|(host_config, to)| HostConfig {
        site: 1,
        addresses: hosts_in(to),
        ..host_config
    }));
    IdentityScope {
        moves: vec![
            (2, vec![Raise(hosts_in("345")), AllBackgroundTasks(hosts_in("345")), Remove(3, hosts_in("435")), Stop(2)]),
            (2, vec![Meet(hosts_in("012345")), Call(5, 0), Call(4, 0), write("345")]),
        ],
        witnesses: vec![FOREIGN_HANDSHAKE],
        ..scope(
            "strangers-at-level-0",
            description,
            host_configs,
            &[&bootstrapped("012", Implicit), &bootstrapped("345", Implicit)],
        )
    }
}

/// `kubeadm upgrade` leaves each member with flags that name only itself.
fn wiped_and_alone() -> IdentityScope {
    let description = "A member that joined is wiped, and starts at its address as node 0 of a cluster of one.";
    let mut host_configs = HostConfig::cluster(3, 1);
    host_configs.push(HostConfig { addresses: vec![3], site: 1, in_place_of: Some(2), ..host_configs[0].clone() });
    let grown: [&[Action]; 4] =
        [&bootstrapped("0", Implicit), &[AllBackgroundTasks(hosts_in("0"))], &joined("01"), &joined("012")];
    IdentityScope {
        moves: vec![
            (1, vec![Empty(3, Implicit), Empty(3, Init)]),
            (5, vec![Listen, Call(0, 3), Call(1, 3), write("3"), read("3"), write("013"), Restart(3)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, PAUSED, WRITE_ANSWERED],
        ..scope("wiped-and-alone", description, host_configs, &[&grown.concat(), &[Stop(2)]])
    }
}

fn witness_without_a_quorum() -> IdentityScope {
    let description = "A cluster of one runs at the address of a member of four, of which one or two call it.";
    let mut host_configs = HostConfig::cluster(4, 4);
    host_configs.push(HostConfig {
        file: 1,
        addresses: vec![4],
        site: 1,
        in_place_of: Some(3),
        ..host_configs[0].clone()
    });
    let script: [&[Action]; 3] = [&bootstrapped("0123", Implicit), &[Stop(3)], &bootstrapped("4", Implicit)];
    IdentityScope {
        moves: vec![(4, vec![Call(0, 4), write("014"), Listen, write("4")])],
        witnesses: vec![PAUSED, WRITE_ANSWERED],
        ..scope("witness-without-a-quorum", description, host_configs, &script)
    }
}

fn restored_twice() -> IdentityScope {
    let description = "One snapshot is restored a second time, while a node of the first restore still runs.";
    let again = [Empty(0, Bootstrap::Restore), Empty(1, Bootstrap::Restore)];
    IdentityScope {
        moves: vec![(5, vec![Meet(hosts_in("012")), Listen, write("01"), Restart(0)])],
        witnesses: vec![PAUSED, FOREIGN_HANDSHAKE],
        ..scope(
            "restored-twice",
            description,
            HostConfig::cluster(3, 3),
            &[&bootstrapped("012", Bootstrap::Restore), &again],
        )
    }
}
