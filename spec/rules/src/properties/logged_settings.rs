//! A simple reference implementation that derives the settings and the members from a log. Unlike
//! the replica, it uses plain lists and keeps the members of every slot.
//!
//! The rule `members` compares replicas with this reference. A replica that proposes in a slot must
//! use the membership that the log defines for that slot.

use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::{Configuration, Role};
use paxos_model::replica::registration::Registration;
use paxos_model::replica::settings::{Change, Settings, WINDOW_MAX};
use stateright::actor::Id;
use std::collections::BTreeMap;

type Members = BTreeMap<Id, Role>;

/// The settings from feature level 1 on.
#[derive(Clone, Debug)]
pub struct LoggedSettings {
    level: u32,
    since: Slot,
    window: u64,
    horizon: u64,
    snapshot_every: u64,
    /// The limits on sessions. The members in here are not looked at.
    pub limits: Configuration,
    /// Who was named, under the first slot in which they rule.
    members: Vec<(Slot, Members)>,
    /// Every lower number was given to some member.
    next_number: usize,
    registered: BTreeMap<Id, Registration>,
}

fn members_of(configuration: &Configuration) -> Members {
    configuration.members.iter().map(|(node, role)| (*node, *role)).collect()
}

impl LoggedSettings {
    /// The settings after an operation in `slot` has raised the level to 1.
    pub fn raised(slot: Slot, to: &Settings) -> Self {
        let Settings { level, window, horizon, snapshot_every, next_number, .. } = *to;
        let limits = to.latest().clone();
        let members = vec![(0, members_of(&limits))];
        let registered = to.registered.iter().cloned().collect();
        let since = slot + 1;
        LoggedSettings { level, since, window, horizon, snapshot_every, limits, members, next_number, registered }
    }

    /// The settings after `changes` in `slot`, which are made together or not at all.
    pub fn changed(&self, slot: Slot, changes: &[Change]) -> Option<Self> {
        let mut all = LoggedSettings { since: slot + 1, ..self.clone() };
        for change in changes {
            let is_allowed = match *change {
                Change::Window(slots) => {
                    all.window = slots;
                    (1..=WINDOW_MAX).contains(&slots) && slots <= self.horizon
                }
                Change::SnapshotEvery(slots) => {
                    all.snapshot_every = slots;
                    slots <= 1 << 20
                }
                Change::SessionsMax(count) => {
                    all.limits.sessions_max = count as usize;
                    (1..=1 << 16).contains(&count)
                }
                Change::RepliesMax(count) => {
                    all.limits.replies_max = count;
                    (self.limits.replies_max..=1 << 16).contains(&count)
                }
            };
            if !is_allowed {
                return None;
            }
        }
        Some(all)
    }

    /// The settings after an operation in `slot` has named members, if it may do so.
    pub fn renamed(&self, slot: Slot, based_on: Slot, named: &[(Id, Role)]) -> Option<Self> {
        let (ruling, present) = self.members.last().expect("somebody rules from the beginning");
        let members: Members = named.iter().copied().collect();
        let begins = |node: &Id, role: &Role| *role == Role::Learner && usize::from(*node) >= self.next_number;
        let is_allowed = based_on == self.since
            && (*ruling == 0 || ruling + self.horizon <= slot)
            && members.len() == named.len()
            && members.values().any(|role| *role == Role::Voter)
            && members.keys().all(|node| usize::from(*node) < 1 << 16)
            && members.iter().all(|(node, role)| present.contains_key(node) || begins(node, role));
        let mut next = LoggedSettings { since: slot + 1, ..self.clone() };
        next.next_number = members.keys().map(|node| usize::from(*node) + 1).fold(self.next_number, usize::max);
        next.registered.retain(|node, _| present.contains_key(node) || members.contains_key(node));
        next.members.push((slot + self.horizon + 1, members));
        is_allowed.then_some(next)
    }

    /// The settings after an operation in `slot` has registered a member, if it may do so.
    pub fn registered(&self, slot: Slot, based_on: Slot, node: Id, registration: &Registration) -> Option<Self> {
        let (_, present) = self.members.last().expect("somebody rules from the beginning");
        let is_allowed = based_on == self.since && present.contains_key(&node);
        let mut next = LoggedSettings { since: slot + 1, ..self.clone() };
        next.registered.insert(node, registration.clone());
        is_allowed.then_some(next)
    }

    fn members_at(&self, slot: Slot) -> &Members {
        let ruling = self.members.iter().rev().find(|(from, _)| *from <= slot);
        &ruling.expect("somebody rules from the beginning").1
    }

    /// Returns each set of voters with the first slot in which it is in effect. `decided` is the
    /// number of decided slots, which determines how far ahead the membership is known. The list
    /// ends with an empty set, at the first slot whose members are still unknown.
    pub fn ruling(&self, decided: Slot) -> Vec<(Slot, Vec<Id>)> {
        let voters = |members: &Members| {
            members.iter().filter(|(_, role)| **role == Role::Voter).map(|(node, _)| *node).collect()
        };
        let ruling = self.members.iter().map(|(from, members)| (*from, voters(members)));
        ruling.chain([(decided + self.horizon + 1, Vec::new())]).collect()
    }

    /// The configuration of a slot.
    pub fn at(&self, slot: Slot) -> Configuration {
        let members = self.members_at(slot).iter().map(|(node, role)| (*node, *role)).collect();
        Configuration { members, ..self.limits.clone() }
    }

    /// How a replica that has applied the slots below `applied` has other settings, if it does.
    pub fn differ(&self, applied: Slot, settings: &Settings) -> Option<String> {
        let Settings { level, since, window, horizon, snapshot_every, next_number, .. } = *settings;
        let own = (self.level, self.since, self.window, self.horizon, self.snapshot_every, self.next_number);
        let limits = |of: &Configuration| (of.sessions_max, of.replies_max);
        let registered: BTreeMap<Id, Registration> = settings.registered.iter().cloned().collect();
        if (level, since, window, horizon, snapshot_every, next_number) != own
            || registered != self.registered
            || limits(settings.latest()) != limits(&self.limits)
        {
            return Some("has other settings than the log implies".into());
        }
        let is_other = |slot: &Slot| members_of(settings.configurations.at(*slot)) != *self.members_at(*slot);
        let slot = (applied..=applied + self.horizon + 1).find(is_other)?;
        Some(format!("takes other members for slot {slot} than the log implies"))
    }
}
