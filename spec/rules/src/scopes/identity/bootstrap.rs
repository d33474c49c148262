//! The property `no-second-bootstrap`, and the scopes of a first start.
//!
//! An empty disk with the default settings does not promise or vote in place of a lost one while
//! another initial member still has its disk. That member need not run, and need not have voted.

use super::IdentityScope;
use super::action::Action::{
    self, AllBackgroundTasks, Call, Damage, Empty, Listen, Meet, Remove, Restart, Restore, Stop,
};
use super::action::Bootstrap::{Implicit, Init};
use super::catalogue::{bootstrapped, hosts_in, joined, read, scope, write};
use super::recovery::EVERY_MEMBER_VOTES;
use super::repair_scopes::at_newest_level;
use super::safety::{NEW_STORE_FENCED, UNDETECTABLE, WRITE_ANSWERED};
use super::world::{Disk, HostConfig, World};

pub(super) const NO_SECOND_BOOTSTRAP: &str = "no-second-bootstrap";
const LATE_MEMBER_VOTES: &str = "sometimes an initial member votes although another was removed before it started";

impl World {
    /// Whether `host` started on an empty disk with the default settings, in a list of several.
    pub(super) fn waits_for_all(&self, host: usize) -> bool {
        self.history(host).bootstrap_mode == Some(Implicit) && self.host_config(host).file > 1
    }

    /// The hosts of the other initial members in the configuration of `host`, with their disks.
    fn other_initial_disks(&self, host: usize) -> impl Iterator<Item = (usize, &Disk)> {
        let HostConfig { addresses, file, node, .. } = self.host_config(host);
        let others = addresses[..*file].iter().enumerate().filter(move |(other, _)| other != node);
        others.filter_map(|(_, address)| Some((*address, self.hosts.get(*address)?.disk.as_ref()?)))
    }

    /// Checks that `host` may promise or vote. `is_first_voter` says that no other disk has done so
    /// under its node number.
    pub(super) fn check_bootstrap(&mut self, host: usize, is_first_voter: bool) {
        let own = self.history(host);
        if !self.waits_for_all(host) || own.is_admitted || own.is_old_copy || own.has_voted {
            return;
        }
        // A disk that was put into its host later than this one was created may have missed it.
        let has_stayed = |disk: &Disk| !disk.history.is_successor || disk.history.mounted_at < own.store;
        let stayed = self.other_initial_disks(host).filter(|(_, disk)| has_stayed(disk));
        if is_first_voter {
            let hosts = Vec::from_iter(stayed.map(|(other, _)| other));
            let is_late = self.site(host).removed.keys().any(|node| usize::from(*node) < self.host_config(host).file);
            if is_late {
                self.findings.seen.insert(LATE_MEMBER_VOTES);
            } else {
                hosts.into_iter().for_each(|other| self.history_mut(other).has_seen_bootstrap = true);
            }
            return;
        }
        let is_survivor = |disk: &Disk| {
            let history = &disk.history;
            history.mounted_at < own.store && (history.has_voted || history.has_seen_bootstrap)
        };
        let survivor = stayed.filter(|(_, disk)| is_survivor(disk)).map(|(other, _)| other).next();
        // An empty disk that the operator has declared new records any peer.
        let is_declared_new = |disk: &Disk| disk.history.is_successor && disk.history.bootstrap_mode == Some(Init);
        let is_operators_doing = self.other_initial_disks(host).any(|(_, disk)| is_declared_new(disk));
        self.findings.require(NO_SECOND_BOOTSTRAP, survivor.is_none() || is_operators_doing, || {
            let survivor = survivor.unwrap_or_default();
            format!("host {host} takes part in place of a lost disk, although host {survivor} still has its disk")
        });
    }

    /// Checks that a disk which has not voted yet, but has taken part in the first start, needs
    /// only a majority after a restart.
    pub(super) fn check_bootstrap_is_kept(&mut self, host: usize) {
        let has_accepted_peer = !self.history(host).last_admitted.is_empty();
        if self.waits_for_all(host) && has_accepted_peer && self.site(host).removed.is_empty() {
            let awaited = self.hosts[host].process().identity.awaited_members(&self.view(host));
            self.findings.require(EVERY_MEMBER_VOTES, awaited.is_none(), || {
                format!("host {host} has taken part in the first start, and waits for all members again")
            });
        }
    }
}

pub(super) fn scopes() -> Vec<IdentityScope> {
    vec![first_start(), first_start_then_losses(), empty_majority(), late_initial_member()]
}

fn all_empty() -> [Action; 3] {
    [0, 1, 2].map(|host| Empty(host, Implicit))
}

fn first_start() -> IdentityScope {
    let description = "Three empty nodes shake hands in any order, while they restart.";
    let calls = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)].map(|(caller, callee)| Call(caller, callee));
    IdentityScope {
        moves: vec![(4, calls.into()), (1, vec![Restart(0), Restart(2)])],
        recovering: hosts_in("012"),
        ..scope("first-start", description, HostConfig::cluster(3, 3), &[&all_empty(), &[Listen]])
    }
}

fn first_start_then_losses() -> IdentityScope {
    let description = "Two nodes serve as soon as they may, lose their disks, and meet the third, which has not voted.";
    // Both have heard node 0, which has not heard both since its restart.
    let heard = [Listen, Call(1, 0), Restart(0), Call(2, 0)];
    IdentityScope {
        moves: vec![
            (1, vec![Call(1, 0), Meet(hosts_in("012"))]),
            (2, vec![Empty(1, Implicit), Empty(2, Implicit)]),
            (1, vec![Listen]),
            (2, vec![write("12"), read("120")]),
        ],
        witnesses: vec![WRITE_ANSWERED],
        ..scope("first-start-then-losses", description, HostConfig::cluster(3, 3), &[&all_empty(), &heard])
    }
}

fn empty_majority() -> IdentityScope {
    let description = "Two of three members come back with empty disks. The third runs, is down, damaged or lost.";
    let lost = [Empty(1, Implicit), Empty(2, Implicit)];
    IdentityScope {
        moves: vec![
            (1, vec![Stop(0), Damage(0), Empty(0, Implicit)]),
            (4, vec![Listen, Meet(hosts_in("120")), write("12"), read("120"), Restart(1), Restore(1, 1)]),
        ],
        witnesses: vec![NEW_STORE_FENCED, UNDETECTABLE],
        ..scope("empty-majority", description, HostConfig::short_horizon(3, 3), &[&at_newest_level("012"), &lost])
    }
}

fn late_initial_member() -> IdentityScope {
    let description = "An initial member first starts after another was replaced, and then loses its disk.";
    let changed = [Remove(1, hosts_in("031")), Stop(1), Empty(2, Implicit), Listen];
    let script: [&[Action]; 4] =
        [&bootstrapped("01", Init), &[AllBackgroundTasks(hosts_in("01"))], &joined("013"), &changed];
    IdentityScope {
        moves: vec![
            (4, vec![Meet(hosts_in("20")), Meet(hosts_in("203")), write("32"), read("20"), Listen]),
            (1, vec![Empty(2, Implicit)]),
        ],
        witnesses: vec![LATE_MEMBER_VOTES, NEW_STORE_FENCED],
        ..scope("late-initial-member", description, HostConfig::cluster(4, 3), &script)
    }
}
