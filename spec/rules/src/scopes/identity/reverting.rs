//! The property `reverted-disk-is-refused`, and the scopes in which disks go back.
//!
//! No node connects with a disk that lacks a promise, a vote or a decision that it held when it
//! last reported to that node, or that has started without one. And as long as no host has run on
//! an image, no disk is refused as a copy, whenever the hosts crash.

use super::IdentityScope;
use super::action::Action::{
    self, AllBackgroundTasks, BackgroundTask, Call, Meet, Restart, Restore, RevertMachine, Run, SnapshotMachine, Stop,
    WriteAndBreak,
};
use super::action::Bootstrap::Implicit;
use super::catalogue::{bootstrapped, hosts_in, read, scope, write};
use super::repair::FILES_SET_ASIDE;
use super::repair_scopes::at_newest_level;
use super::safety::{COPY_FENCED, HEALTHY_NOT_FENCED, NEW_STORE_VOTES, UNDETECTABLE, WRITE_ANSWERED};
use super::world::{Disk, HostConfig, Process, World};
use paxos_consensus::identity::Refusal;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use std::sync::Arc;

pub(super) const REVERTED_DISK_REFUSED: &str = "reverted-disk-is-refused";

/// What a disk holds that it must never lose.
#[derive(Clone, Debug, Hash)]
pub(super) struct DiskContent {
    store: u64,
    promised: Ballot,
    decided: Slot,
    /// The undecided slots in which the disk has voted.
    votes: Vec<Slot>,
    /// A start that has found the disk without some of this. Catching up does not undo that.
    missed_in_run: Option<u64>,
}

impl DiskContent {
    fn of(Disk { durable, history, .. }: &Disk) -> DiskContent {
        let votes = durable.accepted.keys().copied().collect();
        DiskContent {
            store: history.store,
            promised: durable.promised,
            decided: durable.decided,
            votes,
            missed_in_run: None,
        }
    }

    fn is_missing_from(&self, Disk { durable, history, .. }: &Disk) -> bool {
        let lacks_vote = |slot: &Slot| *slot >= durable.decided && !durable.accepted.contains_key(slot);
        let is_missing =
            durable.promised < self.promised || durable.decided < self.decided || self.votes.iter().any(lacks_vote);
        history.store == self.store && (is_missing || self.missed_in_run.is_some_and(|run| history.runs.contains(&run)))
    }
}

impl World {
    /// See [`Action::SnapshotMachine`].
    pub(super) fn snapshot_machine(&mut self, host: usize) {
        if self.hosts[host].process.as_ref().is_some_and(|process| process.repairs.successor.is_none()) {
            self.take_image(host);
            self.hosts[host].memory_image = self.hosts[host].process.clone().map(Arc::new);
        }
    }

    /// See [`Action::RevertMachine`].
    pub(super) fn revert_machine(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        let (Some(disk), Some(process)) = (&at.image, &at.memory_image) else { return };
        at.disk = Some(Disk::clone(disk));
        at.process = Some(Process::clone(process));
        self.held.retain(|held| held.to != host);
        self.note_mounted_image(host);
    }

    /// Whether the disk of `peer` lacks something that it held when it last reported to `host`.
    pub(super) fn has_seen_further(&self, host: usize, peer: usize) -> bool {
        let seen = self.history(host).seen_disks.get(&self.node(peer));
        seen.is_some_and(|seen| seen.is_missing_from(self.hosts[peer].disk()))
    }

    /// Records at each host that has seen the disk of `peer` further that it starts in `run`.
    pub(super) fn note_missing_content(&mut self, peer: usize, run: u64) {
        let node = self.node(peer);
        for host in 0..self.hosts.len() {
            if self.hosts[host].disk.is_some() && self.has_seen_further(host, peer) {
                let seen = self.history_mut(host).seen_disks.get_mut(&node).expect("the host has seen the disk");
                seen.missed_in_run = Some(run);
            }
        }
    }

    /// Records that `peer` has reported its position to `host`.
    pub(super) fn note_reported_position(&mut self, host: usize, peer: usize) {
        let node = self.node(peer);
        let admitted = self.history(host).last_admitted.get(&node);
        let is_admitted =
            admitted.is_some_and(|it| it.run.is_some() && it.run.as_ref() == self.history(peer).runs.last());
        if self.reports_positions && is_admitted && !self.has_seen_further(host, peer) {
            let content = DiskContent::of(self.hosts[peer].disk());
            self.history_mut(host).seen_disks.insert(node, content);
        }
    }

    /// Checks a connection that both hosts have accepted.
    pub(super) fn check_connection(&mut self, caller: usize, callee: usize) {
        for (host, peer) in [(caller, callee), (callee, caller)] {
            let holds = !self.has_seen_further(host, peer);
            self.findings.require_at_event(REVERTED_DISK_REFUSED, self.history(peer).is_old_copy, holds, || {
                format!("host {host} connects with host {peer}, whose disk lacks what it has reported")
            });
        }
    }

    /// Checks the `verdict` of `host` on `peer`.
    pub(super) fn check_refusal(&mut self, host: usize, peer: usize, verdict: Result<(), Refusal>) {
        if verdict.is_err() && self.has_seen_further(host, peer) {
            self.findings.seen.insert(REVERTED_DISK_REFUSED);
        }
        if matches!(verdict, Err(Refusal::Copy | Refusal::Displaced)) {
            self.findings.require(HEALTHY_NOT_FENCED, self.ghost.has_mounted_image, || {
                format!("host {host} refuses host {peer} as a copy, and no disk was ever copied")
            });
        }
    }
}

pub(super) fn scopes() -> Vec<IdentityScope> {
    vec![reverted(), reverted_and_caught_up(), reverted_and_repaired(), power_cuts()]
}

fn of_three(name: &'static str, description: &'static str, script: &[Action]) -> IdentityScope {
    let started: [&[Action]; 3] = [&bootstrapped("012", Implicit), &[AllBackgroundTasks(hosts_in("012"))], script];
    scope(name, description, HostConfig::cluster(3, 3), &started)
}

fn reverted() -> IdentityScope {
    let description = "A running node is reverted, with or without its memory, and meets peers that may know better.";
    IdentityScope {
        moves: vec![
            (2, vec![write("012"), write("01"), Run(hosts_in("21")), Restart(2)]),
            (1, vec![Restore(1, 1), RevertMachine(1)]),
            (2, vec![Call(2, 1), Call(1, 2), read("21"), read("012")]),
        ],
        witnesses: vec![COPY_FENCED, UNDETECTABLE],
        ..of_three("disk-reverted", description, &[SnapshotMachine(1)])
    }
}

fn reverted_and_caught_up() -> IdentityScope {
    let description = "A reverted node votes with a peer that knows no better, before it meets one that does.";
    IdentityScope {
        moves: vec![(3, vec![write("21"), Restart(1)]), (1, vec![Call(0, 1), Call(1, 0)])],
        witnesses: vec![UNDETECTABLE],
        ..of_three("reverted-and-caught-up", description, &[SnapshotMachine(1), write("01"), Restore(1, 1)])
    }
}

fn reverted_and_repaired() -> IdentityScope {
    let description = "A reverted node returns as a voter without an operator, while it and a peer restart.";
    let script: [&[Action]; 2] = [&at_newest_level("012"), &[SnapshotMachine(1), write("012"), Stop(1), write("02")]];
    IdentityScope {
        moves: vec![
            (1, vec![Restore(1, 1), RevertMachine(1)]),
            (1, vec![Restart(1), Restart(2), Meet(hosts_in("12"))]),
            (3, vec![BackgroundTask(hosts_in("201")), AllBackgroundTasks(hosts_in("021"))]),
        ],
        recovering: hosts_in("012"),
        witnesses: vec![FILES_SET_ASIDE, NEW_STORE_VOTES],
        ..scope("reverted-and-repaired", description, HostConfig::short_horizon(3, 3), &script)
    }
}

fn power_cuts() -> IdentityScope {
    let description =
        "Up to all three nodes crash after they have reported their positions, and lose unsaved decisions.";
    IdentityScope {
        moves: vec![
            (2, vec![write("012"), WriteAndBreak(hosts_in("12")), Run(hosts_in("20")), Meet(hosts_in("012"))]),
            (3, vec![Restart(0), Restart(1), Restart(2)]),
        ],
        recovering: hosts_in("012"),
        witnesses: vec![WRITE_ANSWERED],
        ..of_three("power-cuts", description, &[])
    }
}
