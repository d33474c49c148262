//! Keeps full disks from blocking the log. The leader proposes new data only if a quorum has
//! reserved disk space for it (credit-based flow control).
//!
//! A leader cannot withdraw a proposal, and all later slots wait for it. So a value that no quorum
//! can store would block the very deletes that free space. Three rules prevent that:
//!
//! 1. Each node grants a [`Credit`]: the bytes of entries for which it has reserved disk space. It
//!    sends the credit in a [`Report`] with its votes and acknowledgements.
//! 2. The leader proposes a value only within the credit of a quorum
//!    ([`SpaceReports::quorum_reserved_bytes_left`]). Entries without values need none.
//! 3. A node stores every entry for which it has granted credit, even if its disk has filled up
//!    since ([`GrantedSpaceCredit::owed_credit`]).
//!
//! A credit states the slot from which it counts, and all entries from that slot on use it up. So
//! an outdated report needs no timeout: if a node lags or has failed, new entries simply use up its
//! last credit.
//!
//! These rules are needed only for liveness. The safety of votes and decisions does not depend on
//! them.

use super::durable::Durable;
use super::operation::{Act, Entry, Operation, entry_bytes, operation_bytes};
use crate::machine::StateMachine;
use crate::replica::ballot::{Ballot, Slot};
use crate::replica::configuration::Configuration;
use crate::replica::message::{Message, MessageOf};
use crate::replica::{Handler, Replica, Role, State};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// The free space of a node's data directory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct FreeSpace {
    /// The reserved space: this many bytes of entries can be stored even if another process fills
    /// the disk.
    pub held: u64,
    /// An upper bound on the space that the node had reserved before its last restart. A restarted
    /// node does not know how much space it had promised to the leader, so it assumes this amount.
    pub held_max: u64,
    /// The space that would be available for new values after dropping the old revisions and
    /// truncating the log. 0 if the disk is full.
    pub free: u64,
    /// Whether space is so low that the node must drop old revisions and truncate the log now.
    pub is_tight: bool,
}

/// A node's promise to the leader that it has reserved disk space for `bytes` bytes of log entries,
/// counted from slot `from` on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Credit {
    /// The first slot whose entry uses up the reserved space. It was the first undecided slot on
    /// the node's disk when the node made the reservation.
    pub from: Slot,
    /// The reserved space, in bytes. Entries are measured with [`entry_bytes`].
    pub bytes: u64,
}

/// A node's report of its free space to its peers. For compatibility between releases, new fields
/// may only be added at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The disk space that the node has reserved for new entries.
    pub credit: Credit,
    /// The node's space for new values, in bytes; see [`FreeSpace::free`].
    pub free: u64,
    /// The largest amount of free space, in bytes, that a quorum of voters has: see
    /// [`SpaceReports::quorum_free_space`]. Only a leader sets this field.
    pub free_at_quorum: u64,
}

/// The disk space that this node has promised to the leader, in its current report and in earlier
/// ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct GrantedSpaceCredit {
    /// The free-space report that this node attaches to its outgoing messages.
    pub report: Report,
    /// The space that the node has promised, including what remains of earlier promises. The node
    /// must store the entries that fit within it, even if its disk has filled up since.
    pub owed_credit: Credit,
}

/// The latest free-space report of each node that was heard recently, including this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SpaceReports {
    latest: BTreeMap<Id, Report>,
    /// The nodes that have reported since the last call of [`SpaceReports::forget_silent_nodes`].
    recent_reporters: BTreeSet<Id>,
    /// A cache of the sizes of recent entries. Each size is needed many times, and possibly after
    /// the entry was truncated from the log.
    entry_sizes: BTreeMap<Slot, u64>,
    /// The ballot in which this replica was the leader when it cached `entry_sizes`. The cache is
    /// cleared when the ballot changes.
    ballot: Ballot,
}

impl Credit {
    /// Returns how many of the reserved bytes remain after subtracting the log entries from slot
    /// `self.from` up to but excluding `end`. `value` is the durable state that holds the log.
    /// Returns `None` if those entries need more than was reserved.
    fn remaining_bytes<S: StateMachine>(self, value: &Durable<S>, end: Slot) -> Option<u64> {
        // Look up each slot on its own. There are only a few, and `OrdMap::range` would allocate
        // twice.
        let end = end.min(value.log.get_max().map_or(0, |(last, _)| last + 1));
        let mut entries = (self.from.max(value.first())..end).filter_map(|slot| value.log.get_key_value(&slot));
        entries.try_fold(self.bytes, |left, (_, entry)| left.checked_sub(entry_bytes::<S>(entry) as u64))
    }

    /// Returns whether the reserved disk space is enough for all log entries from slot `self.from`
    /// through `slot`. If so, a leader may have proposed the entry in `slot` because it relied on
    /// this reservation. `value` is the durable state that holds the log.
    pub fn covers_slot<S: StateMachine>(self, value: &Durable<S>, slot: Slot) -> bool {
        slot >= self.from && self.remaining_bytes(value, slot + 1).is_some()
    }
}

impl Report {
    /// A report of unlimited space. It is assumed for a node that sends no reports, such as a node
    /// that runs an earlier release.
    pub const UNLIMITED: Report =
        Report { credit: Credit { from: Slot::MAX, bytes: u64::MAX }, free: u64::MAX, free_at_quorum: u64::MAX };

    /// Whether the sender attaches its free-space report to this kind of message.
    pub fn goes_with<S: StateMachine>(message: &MessageOf<S>) -> bool {
        use Message::{Accepted, Heartbeat, HeartbeatAck, Promise};
        matches!(message, Promise { .. } | Accepted { .. } | Heartbeat { .. } | HeartbeatAck { .. })
    }
}

impl GrantedSpaceCredit {
    /// The grant of a node that reserves no space, and so owes none.
    pub const UNLIMITED: GrantedSpaceCredit =
        GrantedSpaceCredit { report: Report::UNLIMITED, owed_credit: Credit { from: 0, bytes: 0 } };

    /// Returns the disk space that a node owes the leader when it starts with the state `stored` on
    /// its disk. The node does not remember how much space it promised before the restart, so it
    /// assumes the largest amount possible.
    pub fn assumed_after_restart<S: StateMachine>(stored: &Durable<S>, space: FreeSpace) -> GrantedSpaceCredit {
        let mut grant = GrantedSpaceCredit {
            owed_credit: Credit { from: stored.decided, bytes: space.held_max },
            ..GrantedSpaceCredit::default()
        };
        grant.update_free_space(space);
        grant
    }

    /// Recomputes the promised space after a commit has changed the state on disk from `before` to
    /// `stored`. Call this before sending the messages that waited for the commit, because they
    /// carry the new report.
    pub fn renew_after_commit<S: StateMachine>(&mut self, before: &Durable<S>, stored: &Durable<S>, space: FreeSpace) {
        let from = stored.decided;
        let owed_credit = self.owed_credit;
        // The leader may still rely on an earlier, larger promise of space, so the unused part of
        // that promise stays owed. This holds even if a snapshot has since replaced the slots that
        // it covered.
        let may_be_more = owed_credit.bytes > space.held;
        let left = may_be_more
            .then(|| owed_credit.remaining_bytes(stored, from)?.checked_sub(bytes_of_replaced_votes(before, stored)))
            .flatten();
        self.owed_credit = Credit { from, bytes: left.unwrap_or(0) };
        self.update_free_space(space);
    }

    /// Updates this node's free-space report from `space`. If more disk space is now reserved than
    /// was promised to the leader, raises the promise. Call this when the free space has changed
    /// without a commit.
    pub fn update_free_space(&mut self, space: FreeSpace) {
        self.owed_credit.bytes = self.owed_credit.bytes.max(space.held);
        self.report =
            Report { credit: Credit { bytes: space.held, ..self.owed_credit }, free: space.free, ..self.report };
    }
}

/// Returns the total size, in bytes, of the entries that this node had voted for in the old state
/// `before`, and that the new state `stored` has replaced with a snapshot. Only votes in the
/// promised ballot count: where the vote is from an earlier ballot, the current leader may have
/// proposed a smaller entry.
fn bytes_of_replaced_votes<S: StateMachine>(before: &Durable<S>, stored: &Durable<S>) -> u64 {
    let end = before.accepted.get_max().map_or(0, |(last, _)| stored.first().min(last + 1));
    let slots = (before.decided..end).filter(|slot| before.accepted.get(slot) == Some(&stored.promised));
    slots.filter_map(|slot| Some(entry_bytes::<S>(before.log.get(&slot)?) as u64)).sum()
}

impl SpaceReports {
    /// Records the latest free-space report of `node`. Call this before passing the message that
    /// carried the report to the replica.
    pub fn record_report(&mut self, node: Id, report: Report) {
        self.latest.insert(node, report);
        self.recent_reporters.insert(node);
    }

    /// Forgets the nodes that have been silent since the last call. Call this whenever the
    /// election timer fires.
    pub fn forget_silent_nodes(&mut self) {
        let recent_reporters = std::mem::take(&mut self.recent_reporters);
        self.latest.retain(|node, _| recent_reporters.contains(node));
    }

    /// Caches the sizes of the leader's proposals, because a snapshot may remove an entry from the
    /// log as soon as it is decided. Call this each time the flush timer, on which the leader
    /// proposes queued operations, has fired.
    pub fn cache_proposal_sizes<S: StateMachine>(&mut self, state: &State<S>) {
        let Role::Leading(leader) = &state.role else { return };
        self.entry_sizes.extend(leader.proposals.iter().map(|(slot, proposal)| (*slot, proposal.bytes as u64)));
    }

    /// Returns how many more bytes of entries the leader may propose without exceeding the disk
    /// space that a quorum has reserved. Returns `None` if the replica does not lead.
    pub fn quorum_reserved_bytes_left<S: StateMachine>(
        &mut self,
        replica: &Replica<S>,
        state: &State<S>,
    ) -> Option<u64> {
        let Role::Leading(leader) = &state.role else { return None };
        let Durable { decided, log, .. } = &*state.durable;
        if std::mem::replace(&mut self.ballot, leader.ballot) != leader.ballot {
            self.entry_sizes.clear();
        }
        // A node whose reservation starts at a slot below `oldest` lags too far behind to vote, so
        // its reserved space counts as 0.
        let oldest = decided.saturating_sub(state.executor.horizon(&replica.options));
        self.entry_sizes = self.entry_sizes.split_off(&oldest);
        let undecided: u64 = leader.proposals.values().map(|proposal| proposal.bytes as u64).sum();
        let SpaceReports { latest, entry_sizes, .. } = self;
        let mut size = |slot: Slot| {
            let size = entry_sizes.get(&slot).copied().or_else(|| Some(entry_bytes::<S>(log.get(&slot)?) as u64))?;
            entry_sizes.insert(slot, size);
            Some(size)
        };
        let mut left = |Credit { from, bytes }: Credit| {
            let spent: Option<u64> = if from < oldest { None } else { (from..*decided).map(&mut size).sum() };
            spent.map_or(0, |spent| bytes.saturating_sub(spent + undecided))
        };
        let voters = state.executor.configurations(&replica.configurations).at(leader.next);
        Some(largest_amount_at_quorum(voters, |node| Some(left(latest.get(&node)?.credit))).unwrap_or(0))
    }

    /// Returns the size in bytes of the largest value that a quorum has disk space for, or
    /// `u64::MAX` if that is unknown. The node refuses a larger value at once, so that the client
    /// knows for certain that it was not written.
    pub fn quorum_free_space<S: StateMachine>(&self, replica: &Replica<S>, state: &State<S>) -> u64 {
        let known = match (&state.role, state.following) {
            (Role::Leading(leader), _) => {
                let voters = state.executor.configurations(&replica.configurations).at(leader.next);
                largest_amount_at_quorum(voters, |node| Some(self.latest.get(&node)?.free))
            }
            (_, leader) => leader.and_then(|leader| Some(self.latest.get(&leader.node)?.free_at_quorum)),
        };
        known.unwrap_or(u64::MAX)
    }
}

/// Returns the largest number `n` such that the voters with an `amount` of at least `n` form a
/// quorum. For example, three voters with the amounts 1, 5 and 9 give 5. Returns `None` if the
/// voters whose `amount` is known do not form a quorum.
fn largest_amount_at_quorum(voters: &Configuration, mut amount: impl FnMut(Id) -> Option<u64>) -> Option<u64> {
    let mut amounts: Vec<(u64, Id)> = voters.voters().filter_map(|node| Some((amount(node)?, node))).collect();
    amounts.sort_unstable();
    let mut top_voters = BTreeSet::new();
    amounts.into_iter().rev().find_map(|(amount, node)| {
        top_voters.insert(node);
        voters.is_majority(&top_voters).then_some(amount)
    })
}

pub(crate) fn adds_data<S: StateMachine>(operation: &Operation<S::Command>) -> bool {
    matches!(operation, Operation::InSession { act: Act::Apply(command), .. } if S::adds_data(command))
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Returns how many of the first `count` queued operations fit into `credit`, the bytes of disk
    /// space that a quorum has reserved. Operations always fit as long as none of them adds data.
    /// Returns `None` if not even the first operation fits.
    pub(crate) fn count_operations_within_reserved_space(&self, count: usize, credit: Option<u64>) -> Option<usize> {
        let (Role::Leading(leader), Some(credit)) = (&self.state.role, credit) else { return Some(count) };
        // Fast path: a batch of several operations never exceeds `bytes_max` bytes, so it fits if
        // at least that much space is reserved.
        if count > 1 && credit >= self.replica.options.bytes_max as u64 {
            return Some(count);
        }
        let mut bytes = 0;
        let mut has_values = false;
        let fits = |operation: &&Operation<S::Command>| {
            bytes += operation_bytes::<S>(operation) as u64;
            has_values |= adds_data::<S>(operation);
            bytes <= credit || !has_values
        };
        Some(leader.queue.iter().take(count).take_while(fits).count()).filter(|count| *count > 0)
    }

    /// Prompts the voters to report their reserved disk space (their credit) again. Called when the
    /// first queued operation adds more data than a quorum has reserved space for.
    ///
    /// Each vote carries a new report. So the leader waits until its proposals are decided, and
    /// then proposes a no-op. If the votes for the no-op still report too little space, the leader
    /// drops the queued writes that add data, so that deletes do not wait behind them. The nodes
    /// that took those writes from clients resend them until their deadlines pass.
    pub(crate) fn request_space_reports(&mut self) {
        let Durable { log, decided, .. } = &*self.state.durable;
        // The leader requests new space reports by proposing a no-op. So if the last decided entry
        // is a no-op, the voters have just reported. If a snapshot has already replaced that entry,
        // assume that it was a no-op.
        let has_asked = log.get(&decided.saturating_sub(1)).is_none_or(|last| *last == Entry::Noop);
        let leader = self.leader_mut();
        if !leader.proposals.is_empty() {
            return;
        }
        if has_asked {
            for dropped in leader.queue.iter().filter(|operation| adds_data::<S>(operation)) {
                leader.known.remove(&dropped.key());
            }
            leader.queue.retain(|operation| !adds_data::<S>(operation));
        }
        self.propose(Entry::Noop);
    }
}
