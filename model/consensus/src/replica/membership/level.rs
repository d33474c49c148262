//! How the feature level is raised. [`super::settings`] says what a level is.
//!
//! A client asks for a higher level with [`Act::RaiseLevel`]. The leader proposes that operation
//! only once every member has recently confirmed that it supports the level. Until then it drops
//! the operation and asks the members that have not confirmed. The node that took the client's
//! request forwards the operation again when its resend timer fires.
//!
//! A raise up to [`StateMachine::lowest_level`] needs no confirmation, because no admitted peer
//! lacks that level. So a member that is down does not keep an old cluster from serving.
//!
//! A member may be downgraded to an older release after it has confirmed. It then ignores every
//! entry and every snapshot that it cannot apply, and catches up once it runs the newer release
//! again.

use super::settings::Settings;
use crate::coverage::CoveragePoint;
use crate::machine::{StateMachine, Value};
use crate::replica::ballot::{Ballot, Slot};
use crate::replica::message::{Message, MessageOf, Payload};
use crate::replica::operation::{Act, Entry, Operation};
use crate::replica::snapshot_items::SnapshotItem;
use crate::replica::{Handler, Role};
use stateright::actor::Id;

/// A learner's lag is excused up to this many horizons, whatever delay the node has measured.
/// Writes may have to wait until a new voter has made up for its lag.
const HORIZONS_IN_TRANSIT_MAX: u64 = 16;

/// Whether `entry` has an operation that raises the feature level above `supported`.
pub(crate) fn raises_level_beyond_supported<C: Value>(supported: u32, entry: &Entry<C>) -> bool {
    let raises = |operation: &Operation<C>| match operation {
        Operation::InSession { act: Act::RaiseLevel(settings), .. } => settings.level > supported,
        Operation::InSession { .. } | Operation::Open { .. } => false,
    };
    entry.operations().iter().any(raises)
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Whether a message brings an entry or a snapshot of a feature level that this replica does
    /// not support.
    pub(crate) fn needs_unsupported_level(&self, message: &MessageOf<S>) -> bool {
        let supported = self.replica.level;
        let is_above = |entry| raises_level_beyond_supported(supported, entry);
        match message.properties().payload {
            Payload::Entries(entries) => entries.iter().any(is_above),
            Payload::Votes(votes) => votes.iter().any(|vote| is_above(&vote.entry)),
            Payload::Chunk(_, pieces) => pieces
                .iter()
                .any(|(_, item)| matches!(item, SnapshotItem::Settings(settings) if settings.level > supported)),
            Payload::Numbers | Payload::Request(_) | Payload::Outcome | Payload::Operations(_) | Payload::Key(_) => {
                false
            }
        }
    }

    /// Whether this leader may propose an operation at the present feature level.
    pub(crate) fn feature_level_allows_operation(&mut self, operation: &Operation<S::Command>) -> bool {
        match operation {
            Operation::InSession { act: Act::RaiseLevel(settings), .. } => {
                self.is_level_supported_by_all_members(settings)
            }
            Operation::InSession { act: Act::Apply(command), .. } => {
                S::command_level(command) <= self.state.executor.level()
            }
            Operation::InSession { act: Act::ChangeMembers { members, .. }, .. } => {
                self.state.executor.level() > 0 && self.have_promoted_learners_caught_up(members)
            }
            Operation::InSession { .. } | Operation::Open { .. } => operation.level() <= self.state.executor.level(),
        }
    }

    /// Whether every member has reported that it supports the feature level `settings.level`. Sends
    /// an `AskLevel` to each member that has not.
    ///
    /// For a level above 1, the members to ask are those listed in `settings`. If another node has
    /// joined by the time the operation is applied, the executor refuses to raise the level.
    fn is_level_supported_by_all_members(&mut self, settings: &Settings) -> bool {
        let Role::Leading(leader) = &self.state.role else { return false };
        let level = settings.level;
        if level <= self.state.executor.level().max(self.replica.lowest_level) {
            return true;
        }
        let mut is_supported = level <= self.replica.level;
        let members = match level {
            1 => self.all_configurations().at(leader.next).members.keys().copied().collect(),
            _ => settings.members_from(0),
        };
        for member in members.iter().filter(|member| **member != self.id) {
            if leader.levels.get(member).is_none_or(|supported| *supported < level) {
                is_supported = false;
                self.out.send(*member, Message::AskLevel { ballot: leader.ballot });
            }
        }
        is_supported
    }

    /// Answers a leader's `AskLevel` with the highest feature level that this replica supports. A
    /// replica that is not a voter also reports its first undecided slot, so that the leader can
    /// tell whether it has caught up.
    pub(crate) fn on_feature_level_request(&mut self, src: Id, ballot: Ballot) {
        let decided = (!self.is_voter()).then_some(self.state.durable.decided);
        let level = self.replica.level;
        self.out.send(src, Message::KnownLevel { ballot, level, decided });
    }

    /// Records the feature level that a member supports, and whether the member has caught up.
    pub(crate) fn on_feature_level_report(&mut self, src: Id, ballot: Ballot, level: u32, decided: Option<Slot>) {
        match &self.state.role {
            Role::Leading(leader) if leader.ballot == ballot => {
                let horizon = self.state.executor.horizon(&self.replica.options);
                // The report is old when it arrives, and this leader has gone on proposing.
                let in_transit = self.replica.measured.slots_in_transit.unwrap_or(0);
                let in_transit = in_transit.min(horizon.saturating_mul(HORIZONS_IN_TRANSIT_MAX));
                let decided = decided.map(|decided| decided.saturating_add(in_transit));
                let is_within_horizon = decided.is_some_and(|decided| decided.saturating_add(horizon) >= leader.next);
                // A learner whose release does not support the cluster's feature level cannot apply
                // the log. So it never counts as caught up, however few slots it is behind.
                let is_within_horizon = is_within_horizon && level >= self.state.executor.level();
                let is_news = is_within_horizon && !leader.caught_up.contains(&src);
                if leader.levels.get(&src) != Some(&level) || is_news {
                    let leader = self.leader_mut();
                    leader.levels.insert(src, level);
                    if is_within_horizon {
                        leader.caught_up.insert(src);
                    }
                }
            }
            _ => CoveragePoint::KnownLevelOutdated.hit(),
        }
    }
}
