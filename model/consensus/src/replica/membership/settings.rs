//! The settings that are replicated through the log, and the feature level that they belong to.
//!
//! - *Level 0* is the behaviour of the first release. Every node uses its own configuration file,
//!   so the files must agree.
//! - *Level 1*: the settings that decide how entries are applied are part of the applied state. An
//!   operation raises the level and sets their initial values, and further operations change them.
//!   So nodes with different files still have one state. The settings travel in snapshots.
//! - *Higher levels* are defined by the state machine, for example by the key-value store `Mvcc`.
//!   Raising the level to one of them changes no other setting.
//!
//! The cluster's level is never lowered. A leader proposes to raise it only once every member has
//! reported that it supports the next level ([`super::level`]). Until the level is raised, each
//! node can be downgraded to the previous release. A new cluster starts above level 0: see
//! [`super::bootstrap`].

use super::configuration::{Configuration, Configurations, Role};
use super::registration::Registration;
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::executor::Executor;
use crate::replica::options::Options;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The highest feature level (the replicated version number that enables newer features) that the
/// consensus layer itself defines. A state machine may define higher levels: see
/// [`StateMachine::highest_level`].
pub const LEVEL: u32 = 1;
/// The upper limit on `window`, the number of slots that a leader may have undecided at a time. The
/// limit ensures that a `Promise` fits into one message: a promise reports at most `horizon` votes,
/// and a node sets `horizon` to at most twice this limit.
pub const WINDOW_MAX: u64 = 32;

/// The upper limit on [`Settings::horizon`]: the number of slots, counted from the first undecided
/// one, in which an acceptor may vote.
const HORIZON_SLOTS_MAX: u64 = 1 << 16;

/// The replicated settings, which determine how entries are applied from level 1 on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Settings {
    /// The cluster's feature level: a replicated version number that enables newer features once
    /// all members support them.
    pub level: u32,
    /// A random number, which tells this cluster from others of the same name.
    pub cluster_id: u64,
    /// The first slot for which these settings hold.
    pub since: Slot,
    /// The cluster's membership and its limits on client sessions, by the log slot from which they
    /// apply.
    #[serde(with = "configuration_list")]
    pub configurations: Configurations,
    /// The next unused node number. No member has ever had this number or a higher one.
    pub next_number: usize,
    /// The addresses and the disk ID that each member has recorded in the log, sorted by node
    /// number.
    pub registered: Vec<(Id, Registration)>,
    /// How many slots a leader may have proposed and undecided at a time.
    pub window: u64,
    /// The number of slots in which an acceptor may vote, counted from its first undecided slot.
    /// This setting never changes, because it also fixes the delay of membership changes: a change
    /// in slot s takes effect at slot s + `horizon` + 1.
    pub horizon: u64,
    /// The number of slots from one snapshot to the next; 0 means that none is taken.
    pub snapshot_every: u64,
}

/// A change of one setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// Sets [`Settings::window`].
    Window(u64),
    /// Sets [`Settings::snapshot_every`].
    SnapshotEvery(u64),
    /// Sets [`Configuration::sessions_max`]. If more sessions are open than the new limit allows,
    /// the least recently used ones end.
    SessionsMax(u64),
    /// Raises [`Configuration::replies_max`]. It is never lowered, since a session must not forget
    /// a result that its client may still ask for.
    RepliesMax(u64),
}

impl Change {
    /// Returns the range of allowed values for the setting that this change sets.
    pub fn range(self) -> RangeInclusive<u64> {
        match self {
            Change::Window(_) => 1..=WINDOW_MAX,
            Change::SnapshotEvery(_) => 0..=1 << 20,
            Change::SessionsMax(_) | Change::RepliesMax(_) => 1..=1 << 16,
        }
    }

    /// Returns a change that sets the same setting as `self`, but to `value`.
    pub fn to(self, value: u64) -> Change {
        match self {
            Change::Window(_) => Change::Window(value),
            Change::SnapshotEvery(_) => Change::SnapshotEvery(value),
            Change::SessionsMax(_) => Change::SessionsMax(value),
            Change::RepliesMax(_) => Change::RepliesMax(value),
        }
    }

    /// Returns the value that this change assigns to its setting.
    pub fn value(self) -> u64 {
        let (Change::Window(value)
        | Change::SnapshotEvery(value)
        | Change::SessionsMax(value)
        | Change::RepliesMax(value)) = self;
        value
    }
}

impl Settings {
    /// Builds the replicated settings for feature level 1 from the members and options in a node's
    /// configuration file.
    pub fn of_file(configuration: &Configuration, options: &Options) -> Settings {
        let next_number = configuration.members.get_max().map_or(0, |(node, _)| usize::from(*node) + 1);
        Settings {
            level: 1,
            cluster_id: 0,
            since: 0,
            configurations: Configurations::new(configuration.clone()),
            next_number,
            registered: Vec::new(),
            window: options.window,
            horizon: options.horizon.max(2 * WINDOW_MAX),
            snapshot_every: options.snapshot_every,
        }
    }

    /// Returns the newest configuration. It includes all decided membership changes, even one that
    /// has not taken effect yet.
    pub fn latest(&self) -> &Configuration {
        self.configurations.latest().1
    }

    /// Returns every node that is a member in `slot` or in any later slot.
    pub fn members_from(&self, slot: Slot) -> BTreeSet<Id> {
        let configurations = self.configurations.over(slot..Slot::MAX);
        configurations.flat_map(|configuration| configuration.members.keys().copied()).collect()
    }

    /// An upper bound on the encoded size, in bytes.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        let members = |(_, configuration): (Slot, &Configuration)| 32 + 16 * configuration.members.len();
        let registered =
            self.registered.iter().map(|(_, registration)| registration.encoded_bytes_max()).sum::<usize>();
        64 + self.configurations.iter().map(members).sum::<usize>() + registered
    }

    /// The current value of each changeable setting, as a [`Change`].
    pub fn values(&self) -> [Change; 4] {
        let Configuration { sessions_max, replies_max, .. } = *self.latest();
        [
            Change::Window(self.window),
            Change::SnapshotEvery(self.snapshot_every),
            Change::SessionsMax(sessions_max as u64),
            Change::RepliesMax(replies_max),
        ]
    }

    /// Whether every setting is within its allowed range.
    pub fn are_valid(&self) -> bool {
        self.configurations.iter().all(|(_, configuration)| configuration.voters().next().is_some())
            && (self.window..=HORIZON_SLOTS_MAX).contains(&self.horizon)
            && self.latest().members.keys().all(|node| self.has_had(*node))
            && self.values().iter().all(|change| change.range().contains(&change.value()))
    }

    /// The settings after `changes`. `None` if one of them is not allowed.
    pub fn changed(&self, changes: &[Change]) -> Option<Settings> {
        let mut next = self.clone();
        let Configuration { mut sessions_max, mut replies_max, .. } = *self.latest();
        for change in changes {
            match *change {
                Change::Window(slots) => next.window = slots,
                Change::SnapshotEvery(slots) => next.snapshot_every = slots,
                Change::SessionsMax(count) => sessions_max = usize::try_from(count).ok()?,
                Change::RepliesMax(count) => replies_max = count,
            }
        }
        let lowers_replies_max = replies_max < self.latest().replies_max;
        next.configurations.set_session_limits(sessions_max, replies_max);
        (!lowers_replies_max && next.are_valid()).then_some(next)
    }
}

/// Serializes [`Configurations`] as lists instead of maps, because messages between nodes must not
/// contain maps.
mod configuration_list {
    use super::{Configuration, Configurations, Id, Role, Slot};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// The serialized form of a configuration: its first slot, its members, `sessions_max` and
    /// `replies_max`.
    type SerializedConfiguration = (Slot, Vec<(Id, Role)>, usize, u64);

    pub(crate) fn serialize<S: Serializer>(configurations: &Configurations, to: S) -> Result<S::Ok, S::Error> {
        let list = |(from, configuration): (Slot, &Configuration)| -> SerializedConfiguration {
            let Configuration { members, sessions_max, replies_max, quorums: _ } = configuration;
            (from, members.iter().map(|(node, role)| (*node, *role)).collect(), *sessions_max, *replies_max)
        };
        configurations.iter().map(list).collect::<Vec<_>>().serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Configurations, D::Error> {
        let configuration_list = Vec::<SerializedConfiguration>::deserialize(from)?;
        let configuration = |(from, members, sessions_max, replies_max): SerializedConfiguration| {
            (
                from,
                Configuration {
                    members: members.into_iter().collect(),
                    sessions_max,
                    replies_max,
                    quorums: Default::default(),
                },
            )
        };
        Configurations::from_schedule(configuration_list.into_iter().map(configuration))
            .ok_or_else(|| serde::de::Error::custom("the settings list no members for slot 0"))
    }
}

impl<S: StateMachine> Executor<S> {
    /// Returns the cluster's feature level: the replicated version number that enables newer
    /// features.
    pub fn level(&self) -> u32 {
        self.settings.as_ref().map_or(0, |settings| settings.level)
    }

    /// Returns the membership and the session limits for each log slot, from the replicated
    /// settings. If the cluster has no replicated settings yet (feature level 0), returns `file`,
    /// which comes from the node's configuration file.
    pub fn configurations<'a>(&'a self, file: &'a Configurations) -> &'a Configurations {
        self.settings.as_ref().map_or(file, |settings| &settings.configurations)
    }

    /// How many slots a leader may have proposed and undecided at a time.
    pub fn window(&self, file: &Options) -> u64 {
        self.settings.as_ref().map_or(file.window, |settings| settings.window)
    }

    /// Returns the number of slots, counted from the first undecided one, in which a replica may
    /// vote.
    pub fn horizon(&self, file: &Options) -> u64 {
        self.settings.as_ref().map_or(file.horizon, |settings| settings.horizon)
    }

    /// The number of slots from one snapshot to the next; 0 means that none is taken.
    pub fn snapshot_every(&self, file: &Options) -> u64 {
        self.settings.as_ref().map_or(file.snapshot_every, |settings| settings.snapshot_every)
    }

    /// Raises the feature level to `settings.level`, puts `settings` into effect from slot `since`
    /// on, and returns true. Returns false and changes nothing if the settings are invalid, or if
    /// their level is not exactly one above the current level.
    ///
    /// When the new level is above 1, only the level changes, and the other settings are kept. In
    /// that case `settings` lists the members that confirmed their support for the level. The
    /// operation is refused if another node has become a member since.
    pub(crate) fn raise_feature_level(&mut self, since: Slot, settings: &Settings) -> bool {
        if let Some(present) = self.settings.clone() {
            let asked = settings.members_from(0);
            let is_allowed = settings.level == present.level + 1 && present.members_from(since).is_subset(&asked);
            if is_allowed {
                self.settings = Some(Arc::new(Settings { level: settings.level, ..Settings::clone(&present) }));
                self.machine.raise_level(settings.level);
                self.machine.set_cluster_id(present.cluster_id);
            }
            return is_allowed;
        }
        let is_next = settings.level == self.level() + 1 && settings.are_valid();
        if is_next {
            CoveragePoint::LevelRaised.hit();
            self.replace_settings(Settings { since, ..settings.clone() });
            self.machine.raise_level(settings.level);
        }
        is_next
    }

    /// Returns this state at [`StateMachine::lowest_level`] or above, for a reader that has no
    /// quorum to raise it. `first` are the settings to begin with if the state has none. The raise
    /// goes level by level, as it does in the log.
    pub fn raised_to_lowest_level(mut self, first: &Settings) -> Self {
        for level in self.level() + 1..=S::lowest_level() {
            let settings = Settings { level, ..self.settings.as_deref().unwrap_or(first).clone() };
            self.raise_feature_level(self.applied, &settings);
        }
        self
    }

    /// Applies `changes` atomically, with effect from slot `since`. Returns false and changes
    /// nothing if any of them is not allowed.
    pub(crate) fn change_settings(&mut self, since: Slot, changes: &[Change]) -> bool {
        let changed = self.settings.as_ref().and_then(|settings| settings.changed(changes));
        let is_allowed = changed.is_some();
        match changed {
            Some(settings) => {
                CoveragePoint::SettingsChanged.hit();
                self.replace_settings(Settings { since, ..settings });
            }
            None => CoveragePoint::SettingsRefused.hit(),
        }
        is_allowed
    }

    /// Applies the membership change that was decided in `slot`. Returns false, and changes
    /// nothing, if the change is not allowed.
    pub(crate) fn change_members(&mut self, slot: Slot, based_on: Slot, members: &[(Id, Role)]) -> bool {
        let changed = self.settings.as_ref().and_then(|settings| settings.with_members(slot, based_on, members));
        let is_allowed = changed.is_some();
        match changed {
            Some(settings) => self.replace_settings(settings),
            None => CoveragePoint::MembersRefused.hit(),
        }
        is_allowed
    }

    /// Records the addresses and the disk ID of `node`, as decided in `slot`. Returns false, and
    /// changes nothing, if that registration is not allowed.
    pub(crate) fn register_node(&mut self, slot: Slot, based_on: Slot, node: Id, registration: &Registration) -> bool {
        let settings = self.settings.as_ref();
        let changed = settings.and_then(|settings| settings.with_registration(slot, based_on, node, registration));
        let is_allowed = changed.is_some();
        match changed {
            Some(settings) => {
                CoveragePoint::Registered.hit();
                self.replace_settings(settings);
            }
            None => CoveragePoint::RegistrationRefused.hit(),
        }
        is_allowed
    }

    /// Replaces the current settings with `settings`. If more sessions are open than the new limit
    /// allows, ends the least recently used ones.
    fn replace_settings(&mut self, settings: Settings) {
        let excess = self.sessions.len().saturating_sub(settings.latest().sessions_max);
        let mut by_use: Vec<_> = self.sessions.iter().map(|(id, session)| (session.used, *id)).collect();
        by_use.sort_unstable();
        for (_, id) in by_use.into_iter().take(excess) {
            CoveragePoint::SessionBeyondLimit.hit();
            self.sessions.remove(&id);
        }
        self.settings = Some(Arc::new(settings));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_session_limit_also_applies_to_a_pending_configuration() {
        let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
        let two: Vec<_> = (0..2).map(|node| (Id::from(node), Role::Voter)).collect();
        let named = settings.with_members(9, 0, &two).expect("the change is allowed");
        let changed = named.changed(&[Change::SessionsMax(7)]).expect("the change is allowed");
        let limits: Vec<usize> = changed.configurations.iter().map(|(_, all)| all.sessions_max).collect();
        assert_eq!(limits, [7, 7]);
    }

    #[test]
    fn a_change_is_made_as_a_whole_or_not_at_all() {
        let settings = Settings::of_file(&Configuration::of_voters(3), &Options::default());
        assert!(settings.are_valid());
        let changed = settings.changed(&[Change::Window(5), Change::SessionsMax(7)]).expect("the change is allowed");
        assert_eq!((changed.window, changed.latest().sessions_max), (5, 7));
        for refused in
            [Change::Window(0), Change::Window(WINDOW_MAX + 1), Change::SessionsMax(0), Change::RepliesMax(5)]
        {
            assert_eq!(settings.changed(&[Change::SnapshotEvery(9), refused]), None, "{refused:?}");
        }
    }
}
