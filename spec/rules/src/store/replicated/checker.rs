//! The names of the properties and witnesses, and the checks of proposals and applied states.

use super::leases::LEASE;
use super::serial::{ClientResult, Row, SerialStore, describe_rows, row};
use super::world::{VOTERS, World};
use crate::collections::{VecMap, VecSet};
use crate::store::nodes::{ALL_RULES, witness};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Act, Entry, Operation};
use paxos_store::{Command, KeyRange, Maintenance, Request, Revision};
use stateright::actor::Id;
use std::sync::Arc;

pub(super) const SERIALIZABLE: &str = "strictly-serializable";
pub(super) const REVISIONS: &str = "revisions-never-go-back";
pub(super) const WATCHES: &str = "watches-show-history";
pub(super) const WATCH_PROGRESS: &str = "watch-progress-is-true";
pub(super) const LEASE_LASTS: &str = "lease-lasts-its-ttl";
pub(super) const LEASE_KEYS: &str = "lease-takes-its-keys";
pub(super) const LEASE_ENDS: &str = "lease-ends";
pub(super) const PERMISSIONS: &str = "removed-permission-holds";
pub(super) const OUTDATED: &str = "outdated-write-is-void";
pub(super) const MEMBERS_KEPT: &str = "raise-keeps-members";
pub(super) const RAISE_WAITS: &str = "raise-waits-for-all";
pub(super) const NO_EARLY_COMMAND: &str = "commands-wait-for-level";
pub(super) const BOOTSTRAPPED: &str = "founded-as-marked";

pub(super) const PROPERTIES: [&str; 14] = [
    SERIALIZABLE,
    REVISIONS,
    WATCHES,
    WATCH_PROGRESS,
    LEASE_LASTS,
    LEASE_KEYS,
    LEASE_ENDS,
    PERMISSIONS,
    OUTDATED,
    MEMBERS_KEPT,
    RAISE_WAITS,
    NO_EARLY_COMMAND,
    BOOTSTRAPPED,
    ALL_RULES,
];

pub(super) const SNAPSHOT_INSTALLED: &str = witness::BY_SNAPSHOT;
pub(super) const SET_BACK: &str = "sometimes an applied state goes back";
pub(super) const INHERITED: &str = "sometimes a new leader proposes the entry of an earlier one";
pub(super) const OVERLAPPED: &str = "sometimes a request is answered after a later one";
pub(super) const REPLY_KEPT: &str = "sometimes a retry gets the reply that its session has kept";
pub(super) const REPLY_WITHHELD: &str = "sometimes a kept reply is withheld";
pub(super) const WRITE_DENIED: &str = "sometimes a write is denied";
pub(super) const READ_DENIED: &str = "sometimes a read is denied";
pub(super) const WATCH_DENIED: &str = "sometimes a watch is denied";
pub(super) const WATCH_AHEAD: &str = "sometimes a watcher polls a host that is behind it";
pub(super) const WATCH_CUT: &str = "sometimes a batch ends before the newest revision";
pub(super) const WATCH_WOKEN: &str = "sometimes a waiting watcher is woken";
pub(super) const WATCH_COMPACTED: &str = "sometimes a watcher is told of a compaction";
pub(super) const EXPIRED: &str = "sometimes a lease expires";
pub(super) const EXPIRY_VOID: &str = "sometimes a late expiry spares the lease";
pub(super) const FOLLOWER_EXPIRES: &str = "sometimes a follower proposes an expiry";
pub(super) const REPORTED: &str = "sometimes a host reports the age of the lease";
pub(super) const ANSWERED_BEHIND: &str = "sometimes a lagging host answers a renewal with its leader's outcome";
pub(super) const OUTCOME_IGNORED: &str = "sometimes a late outcome answers nobody";
pub(super) const RENEWED_TWICE: &str = "sometimes both attempts of a delegated renewal are applied";
pub(super) const RAISED: &str = "sometimes the level is raised above 1";
pub(super) const RAISE_REFUSED: &str = "sometimes a raise is refused";
pub(super) const RAISE_OVERTAKEN: &str = "sometimes a raise is done that names earlier members";
pub(super) const SENT_AGAIN: &str = "sometimes an outdated write is done in the new form";
pub(super) const BOOTSTRAPPED_AT: [&str; 6] = [
    "sometimes a cluster begins at level 0",
    "sometimes a cluster begins at level 1",
    "sometimes a cluster begins at level 2",
    "sometimes a cluster begins at level 3",
    "sometimes a cluster begins at level 4",
    "sometimes a cluster begins at level 5",
];

type Members = Vec<(Id, Role)>;

/// Ghost state: what the checker has derived from the messages between hosts.
#[derive(Clone, Debug, Hash)]
pub(super) struct Checker {
    /// The reference store and the members before each slot, and after the last decided slot.
    history: Vec<Arc<(SerialStore, Members)>>,
    /// For each undecided slot, the proposal of the highest ballot. No other can be decided.
    proposed: VecMap<Slot, (Ballot, Entry<Command>)>,
    /// Until slot 0 is decided: the promises that have arrived. `first_entries` has the entries
    /// proposed for that slot.
    promises: VecSet<(Ballot, usize)>,
    first_entries: VecSet<Entry<Command>>,
    /// The result of each applied command, by its sequence number.
    pub(super) done: VecMap<u64, ClientResult>,
    /// The last slot in which a command was outdated, by its sequence number.
    pub(super) outdated: VecMap<u64, Slot>,
    /// The milliseconds that have passed outside of outages.
    pub(super) now: u64,
    /// The slot of the last grant or renewal of the lease.
    pub(super) renewed_in: Slot,
    /// The latest time at which an applied grant or renewal was sent.
    pub(super) renewal_sent_at: u64,
}

impl Checker {
    pub(super) fn new() -> Checker {
        let members = (0..VOTERS).map(|host| (host.into(), Role::Voter)).collect();

        let history = vec![Arc::new((SerialStore::new(), members))];
        Checker {
            history,
            proposed: VecMap::new(),
            promises: VecSet::new(),
            first_entries: VecSet::new(),
            done: VecMap::new(),
            outdated: VecMap::new(),
            now: 0,
            renewed_in: 0,
            renewal_sent_at: 0,
        }
    }

    /// The first slot that no host has applied.
    pub(super) fn decided(&self) -> Slot {
        self.history.len() as Slot - 1
    }

    /// The reference store before `slot`.
    pub(super) fn at(&self, slot: Slot) -> &SerialStore {
        &self.history[slot as usize].0
    }

    pub(super) fn latest(&self) -> &SerialStore {
        self.at(self.decided())
    }

    /// The states of the reference store from just before `slot` until now.
    pub(super) fn since(&self, slot: Slot) -> impl Iterator<Item = &SerialStore> {
        (slot..=self.decided()).map(|slot| self.at(slot))
    }

    pub(super) fn note_promise(&mut self, ballot: Ballot, host: usize) {
        if self.decided() == 0 {
            self.promises.insert((ballot, host));
        }
    }
}

/// The acts of an entry, each with its sequence number.
fn acts(entry: &Entry<Command>) -> impl Iterator<Item = (u64, &Act<Command>)> {
    entry.operations().iter().filter_map(|operation| match operation {
        Operation::InSession { id, act, .. } => Some((id.sequence, act)),
        Operation::Open { .. } => None,
    })
}

/// The highest level that an entry asks for.
fn level_asked(entry: &Entry<Command>) -> u32 {
    acts(entry).map(|(_, act)| if let Act::RaiseLevel(settings) = act { settings.level } else { 0 }).max().unwrap_or(0)
}

impl World {
    pub(super) fn witness(&mut self, name: &'static str, is_reached: bool) {
        self.findings.seen.extend(is_reached.then_some(name));
    }

    /// Checks an `Accept` that a leader sends.
    pub(super) fn check_proposal(&mut self, ballot: Ballot, slot: Slot, entry: &Entry<Command>) {
        let level_needed = |(_, act): (u64, &Act<Command>)| match act {
            Act::Apply(Command::Maintain(work))
                if matches!(**work, Maintenance::Ages(_) | Maintenance::Declare(..)) =>
            {
                Some(3)
            }
            Act::Apply(Command::Call(_) | Command::Maintain(_)) => Some(2),
            _ => None,
        };
        if let Some(needed) = acts(entry).filter_map(level_needed).max() {
            let level = self.checker.latest().level;
            let why = || format!("a command of level {needed} is proposed for slot {slot} at level {level}");
            self.findings.require(NO_EARLY_COMMAND, level >= needed, why);
        }
        if slot < self.checker.decided() {
            return;
        }
        if slot == 0 && self.checker.first_entries.insert(entry.clone()) {
            let promised = self.checker.promises.iter().filter(|(to, _)| *to == ballot).map(|(_, host)| *host);
            let marks: Vec<u32> =
                promised.chain([ballot.node.into()]).map(|host| self.host_configs[host].mark).collect();
            let level = level_asked(entry);
            let why = || format!("nodes with the marks {marks:?} bootstrap a cluster at level {level}");
            self.findings.require(BOOTSTRAPPED, marks.iter().min() == Some(&level), why);
        }
        let earlier = self.checker.proposed.get(&slot);
        if earlier.is_none_or(|(earlier, _)| *earlier < ballot) {
            self.witness(INHERITED, earlier.is_some_and(|(by, same)| by.node != ballot.node && same == entry));
            self.checker.proposed.insert(slot, (ballot, entry.clone()));
        }
    }

    /// Compares the state that `host` has applied with the reference store at the same slot.
    pub(super) fn check_applied(&mut self, host: usize) {
        let slot = self.applied(host);
        let property = if slot > self.checker.decided() { self.decide(host) } else { SERIALIZABLE };
        let serial = self.checker.at(slot);
        let store = self.store(host);
        let rows: Vec<Row> = store.records(&KeyRange::all()).map(|record| row(&record)).collect();
        let found = (store.revision(), rows, store.lease(LEASE).is_some(), store.unmigrated().is_none());
        let expected = (serial.revision, serial.rows(), serial.has_lease, serial.level > 1);
        let describe = |(revision, rows, has_lease, is_raised): &(Revision, Vec<Row>, bool, bool)| {
            let lease = if *has_lease { "the" } else { "no" };
            let level = if *is_raised { "at" } else { "below" };
            format!("{} and {lease} lease at revision {revision}, {level} level 2", describe_rows(rows))
        };
        let why = || {
            format!("before slot {slot}, host {host} has {}; it should have {}", describe(&found), describe(&expected))
        };
        // Only an answer to a client exercises `strictly-serializable`.
        self.findings.require_at_event(property, property != SERIALIZABLE, found == expected, why);
    }

    /// The level and the latest members that `host` has applied.
    fn settings(&self, host: usize) -> (u32, Members) {
        let executor = &self.state(host).executor;
        let (_, latest) = executor.configurations(&self.replica(host).configurations).latest();
        (executor.level(), latest.members.iter().map(|(node, role)| (*node, *role)).collect())
    }

    /// Applies to the reference store the slot that `host` is the first to apply. Returns the
    /// property that is violated if the host's keys then differ.
    fn decide(&mut self, host: usize) -> &'static str {
        let slot = self.checker.decided();
        let (_, entry) = self.checker.proposed.remove(&slot).expect("a slot is proposed before it is applied");
        let (mut serial, mut members) = (*self.checker.history[slot as usize]).clone();
        let mut property = SERIALIZABLE;
        if slot == 0 {
            let level = self.settings(host).0;
            let asked = level_asked(&entry);
            self.findings
                .require(BOOTSTRAPPED, level == asked, || format!("bootstrap at level {asked} gives level {level}"));
            self.witness(BOOTSTRAPPED_AT[asked as usize], true);
            serial.level = asked;
            self.checker.promises = VecSet::new();
            self.checker.first_entries = VecSet::new();
        } else if let Some((sequence, act)) = acts(&entry).next() {
            match act {
                Act::Apply(command) if !self.checker.done.contains_key(&sequence) => {
                    property = self.decide_command(host, sequence, command, &mut serial);
                }
                Act::RaiseLevel(settings) => {
                    let level = self.settings(host).0;
                    let is_raised = std::mem::replace(&mut serial.level, level) < level;
                    self.witness(RAISE_REFUSED, level < settings.level);
                    let is_overtaken = is_raised && !settings.latest().members.clone().into_iter().eq(members.clone());
                    self.witness(RAISE_OVERTAKEN, is_overtaken);
                    if is_raised && level > 1 {
                        self.check_raise(host, &members);
                    }
                }
                // Trust the host here: `settings-as-specified` checks when a change is refused.
                Act::ChangeMembers { .. } => members = self.settings(host).1,
                _ => {}
            }
        }
        self.checker.history.push(Arc::new((serial, members)));
        property
    }

    fn check_raise(&mut self, host: usize, members: &Members) {
        self.witness(RAISED, true);
        let (level, after) = self.settings(host);
        let why = || format!("the raise changes the members from {members:?} to {after:?}");
        self.findings.require(MEMBERS_KEPT, after == *members, why);
        for member in members.iter().map(|(node, _)| usize::from(*node)) {
            let why = || format!("the level is raised to {level}, which the member at host {member} does not support");
            let is_supported = self.replica(member).level >= level;
            self.findings.require(RAISE_WAITS, is_supported, why);
        }
    }

    fn decide_command(
        &mut self,
        host: usize,
        sequence: u64,
        command: &Command,
        serial: &mut SerialStore,
    ) -> &'static str {
        let had_lease = serial.has_lease;
        if had_lease && matches!(command, Command::Maintain(work) if matches!(**work, Maintenance::Expire(_))) {
            self.check_expiry(host, serial);
        }
        let before = serial.revision;
        let shown = serial.apply(command);
        self.check_second_attempt(sequence, serial.revision != before);
        if shown == ClientResult::Outdated {
            self.checker.outdated.insert(sequence, self.checker.decided());
            return OUTDATED;
        }
        if let (Command::Call(call), ClientResult::Result { failed: false, .. }) = (command, &shown)
            && matches!(call.request, Request::Grant { .. } | Request::Renew(_))
        {
            self.note_renewal(sequence);
        }
        self.witness(SENT_AGAIN, self.checker.outdated.contains_key(&sequence));
        let property = match shown {
            ClientResult::Denied => PERMISSIONS,
            _ if had_lease && !serial.has_lease => LEASE_KEYS,
            _ => SERIALIZABLE,
        };
        self.checker.done.insert(sequence, shown);
        property
    }
}
