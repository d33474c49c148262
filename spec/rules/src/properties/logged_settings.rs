//! A simple reference implementation that derives the settings and the members from a log. Unlike
//! the replica, it uses plain lists and keeps the members of every slot.
//!
//! The rule `members` compares replicas with this reference. A replica that proposes in a slot must
//! use the membership that the log defines for that slot. The rules `sessions` and
//! `settings-as-specified` compare the applied settings with it. The reference states each limit
//! itself, so that a wrong limit in the replica cannot hide itself.

use crate::collections::{VecMap, collect};
use paxos_consensus::machine::Value;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::message::Act;
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::{Change, Settings};
use stateright::actor::Id;
use std::collections::BTreeMap;

type Members = BTreeMap<Id, Role>;

/// The settings from feature level 1 on.
#[derive(Clone, Debug)]
pub struct LoggedSettings {
    level: u32,
    cluster_id: u64,
    since: Slot,
    window: u64,
    horizon: u64,
    snapshot_every: u64,
    /// The limits on sessions. The members in this value are ignored.
    pub limits: Configuration,
    /// Each set of members, with the first slot in which it is in effect.
    members: Vec<(Slot, Members)>,
    /// The next unused node number. Every lower number has been given to some member.
    next_number: usize,
    registered: VecMap<Id, Registration>,
}

fn members_of(configuration: &Configuration) -> Members {
    collect(configuration.members.iter().map(|(node, role)| (*node, *role)))
}

impl LoggedSettings {
    /// The settings after `act` in `slot`, where `before` is `None` at feature level 0. Returns
    /// `None` if the act is refused, or is not about settings.
    pub fn after<C: Value>(before: Option<&Self>, slot: Slot, act: &Act<C>) -> Option<Self> {
        match act {
            Act::RaiseLevel(to) => match before {
                None => (to.level == 1).then(|| Self::raised(slot, to)).filter(Self::is_valid),
                Some(before) => before.raised_again(slot, to),
            },
            Act::ChangeSettings(changes) => before?.changed(slot, changes),
            Act::ChangeMembers { based_on, members } => before?.renamed(slot, *based_on, members),
            Act::Register { based_on, node, registration } => before?.registered(slot, *based_on, *node, registration),
            Act::Apply(_) | Act::OpenSession | Act::ExpireSession(_) | Act::ExpireUnused(_) => None,
        }
    }

    /// The settings after an operation in `slot` has raised the level.
    pub fn raised(slot: Slot, to: &Settings) -> Self {
        let Settings { level, cluster_id, window, horizon, snapshot_every, next_number, .. } = *to;
        LoggedSettings {
            level,
            cluster_id,
            since: slot + 1,
            window,
            horizon,
            snapshot_every,
            limits: to.latest().clone(),
            members: to.configurations.iter().map(|(from, configuration)| (from, members_of(configuration))).collect(),
            next_number,
            registered: to.registered.iter().cloned().collect(),
        }
    }

    /// The settings after an operation in `slot` has raised the level above 1. Only the level
    /// changes. Returns `None` unless `to` has the next level, and lists every member of every
    /// later slot.
    fn raised_again(&self, slot: Slot, to: &Settings) -> Option<Self> {
        let is_named = |node: &Id| to.configurations.iter().any(|(_, named)| named.members.contains_key(node));
        let ruling = self.members.iter().rposition(|(from, _)| *from <= slot + 1).unwrap_or(0);
        let names_all = self.members[ruling..].iter().all(|(_, members)| members.keys().all(is_named));
        (to.level == self.level + 1 && names_all).then(|| LoggedSettings { level: to.level, ..self.clone() })
    }

    fn is_valid(&self) -> bool {
        (1..=32).contains(&self.window)
            && (self.window..=1 << 16).contains(&self.horizon)
            && self.snapshot_every <= 1 << 20
            && (1..=1 << 16).contains(&self.limits.sessions_max)
            && (1..=1 << 16).contains(&self.limits.replies_max)
            && self.members.iter().all(|(_, members)| members.values().any(|role| *role == Role::Voter))
            && self.latest().1.keys().all(|node| usize::from(*node) < self.next_number)
    }

    /// The settings after `changes` in `slot`, which are made together or not at all. Of several
    /// changes of one setting, only the last counts.
    pub fn changed(&self, slot: Slot, changes: &[Change]) -> Option<Self> {
        let mut all = LoggedSettings { since: slot + 1, ..self.clone() };
        for change in changes {
            match *change {
                Change::Window(slots) => all.window = slots,
                Change::SnapshotEvery(slots) => all.snapshot_every = slots,
                Change::SessionsMax(count) => all.limits.sessions_max = count.try_into().unwrap_or(usize::MAX),
                Change::RepliesMax(count) => all.limits.replies_max = count,
            }
        }
        (all.is_valid() && all.limits.replies_max >= self.limits.replies_max).then_some(all)
    }

    /// The settings after an operation in `slot` has changed the members, or `None` if the change
    /// is not allowed.
    pub fn renamed(&self, slot: Slot, based_on: Slot, named: &[(Id, Role)]) -> Option<Self> {
        let (_, present) = self.latest();
        let members: Members = collect(named.iter().copied());
        let begins = |node: &Id, role: &Role| *role == Role::Learner && usize::from(*node) >= self.next_number;
        let is_allowed = based_on == self.since
            && self.complete_at() <= slot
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

    /// The settings after an operation in `slot` has registered a member, or `None` if that is not
    /// allowed.
    pub fn registered(&self, slot: Slot, based_on: Slot, node: Id, registration: &Registration) -> Option<Self> {
        let (_, present) = self.latest();
        let Registration { rpc, http, store, promotion: _ } = registration;
        let longest = rpc.len().max(http.len()).max(store.len());
        let is_allowed = based_on == self.since && present.contains_key(&node) && longest <= 260;
        let mut next = LoggedSettings { since: slot + 1, ..self.clone() };
        next.registered.insert(node, registration.clone());
        is_allowed.then_some(next)
    }

    /// The first slot for which these settings hold.
    pub fn since(&self) -> Slot {
        self.since
    }

    /// The latest members, with the first slot in which they are in effect.
    pub fn latest(&self) -> &(Slot, Members) {
        self.members.last().expect("somebody rules from the beginning")
    }

    /// The number of decided slots at which the latest membership change is complete.
    pub fn complete_at(&self) -> Slot {
        if self.members.len() == 1 { 0 } else { self.latest().0 + self.horizon }
    }

    /// Whether `node` may be switched off once `decided` slots are decided.
    pub fn has_left(&self, node: Id, decided: Slot) -> bool {
        usize::from(node) < self.next_number && !self.latest().1.contains_key(&node) && self.complete_at() <= decided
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
        let members = collect(self.members_at(slot).iter().map(|(node, role)| (*node, *role)));
        Configuration { members, ..self.limits.clone() }
    }

    /// Describes how `settings` differ from this reference, at a replica that has applied the slots
    /// below `applied`. Derived values are compared too, such as when a membership change is
    /// complete.
    pub fn differ(&self, applied: Slot, settings: &Settings) -> Option<String> {
        let numbers = [
            ("feature level", settings.level.into(), self.level.into()),
            ("cluster ID", settings.cluster_id, self.cluster_id),
            ("first slot of its settings", settings.since, self.since),
            ("window", settings.window, self.window),
            ("horizon", settings.horizon, self.horizon),
            ("snapshot interval", settings.snapshot_every, self.snapshot_every),
            ("next node number", settings.next_number as u64, self.next_number as u64),
            ("slot at which its members have changed completely", settings.complete_at(), self.complete_at()),
        ];
        if let Some((name, has, implied)) = numbers.into_iter().find(|(_, has, implied)| has != implied) {
            return Some(format!("has {has} as the {name}, but the log implies {implied}"));
        }
        let Configuration { sessions_max, replies_max, .. } = self.limits;
        let values = [
            Change::Window(self.window),
            Change::SnapshotEvery(self.snapshot_every),
            Change::SessionsMax(sessions_max as u64),
            Change::RepliesMax(replies_max),
        ];
        if settings.values() != values {
            return Some(format!("shows {:?}, but the log implies {values:?}", settings.values()));
        }
        if !settings.registered.iter().eq(&self.registered) {
            return Some("has other registrations than the log implies".into());
        }
        let last = self.next_number.saturating_sub(1);
        let mut nodes = self.latest().1.keys().copied().chain([last, self.next_number].map(Id::from));
        if let Some(node) = nodes.find(|node| {
            settings.registration(*node) != self.registered.get(node)
                || settings.has_had(*node) != (usize::from(*node) < self.next_number)
        }) {
            return Some(format!("is wrong about the number or the registration of node {}", usize::from(node)));
        }
        // It suffices to compare the slots at which either side changes its configuration.
        let firsts = settings.configurations.iter().map(|(from, _)| from);
        let mut slots = firsts.chain(self.members.iter().map(|(from, _)| *from)).map(|from| from.max(applied));
        let slot = slots.find(|slot| {
            let has = settings.configurations.at(*slot);
            !has.members.iter().eq(self.members_at(*slot))
                || (has.sessions_max, has.replies_max) != (sessions_max, replies_max)
        })?;
        Some(format!("takes other members or limits for slot {slot} than the log implies"))
    }
}
