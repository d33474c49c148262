//! Keeps full disks from blocking the log, by credit-based flow control.
//!
//! A leader cannot withdraw a proposal, and all later slots wait for it. So a value that no quorum
//! can store would block the very deletes that free space. Three rules prevent that:
//!
//! 1. Each node grants a [`Credit`]: the bytes of entries for which it has reserved disk space. It
//!    sends the credit in a [`Report`] with its votes and acknowledgements.
//! 2. The leader proposes a value only within the credit of a quorum ([`Reports::credit`]). Entries
//!    without values need none.
//! 3. A node stores what it has granted credit for, even if its disk has filled up since
//!    ([`Grant::owed`]).
//!
//! A credit states the slot from which it counts, and all entries from that slot on use it up. So a
//! late report, or the report of a node that lags or has failed, expires without a clock.
//!
//! Only progress depends on these rules. No vote or decision does.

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
pub struct Room {
    /// The reserved space: this many bytes of entries can be stored even if another process fills
    /// the disk.
    pub held: u64,
    /// An upper bound on the value that `held` had before a restart.
    pub held_max: u64,
    /// The space for new values once the history and the log are dropped. 0 if the disk is full.
    pub free: u64,
    /// Whether space is so low that the history and the log must be dropped now.
    pub is_tight: bool,
}

/// A node can store `bytes` bytes of entries in the slots from `from` on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Credit {
    /// The first slot that the node had not stored as decided.
    pub from: Slot,
    /// The size of the entries, as [`entry_bytes`] counts it.
    pub bytes: u64,
}

impl Credit {
    /// The bytes of this credit that remain after the entries that `value` has below slot `end`.
    /// `None` if those entries exceed the credit.
    fn left<S: StateMachine>(self, value: &Durable<S>, end: Slot) -> Option<u64> {
        // These are few slots, and a range of the map would allocate twice.
        let end = end.min(value.log.get_max().map_or(0, |(last, _)| last + 1));
        let mut entries = (self.from.max(value.first())..end).filter_map(|slot| value.log.get_key_value(&slot));
        entries.try_fold(self.bytes, |left, (_, entry)| left.checked_sub(entry_bytes::<S>(entry) as u64))
    }

    /// Whether a leader may have proposed the entry that `value` has in `slot` on this credit.
    pub fn covers<S: StateMachine>(self, value: &Durable<S>, slot: Slot) -> bool {
        slot >= self.from && self.left(value, slot + 1).is_some()
    }
}

/// A node's report of its free space to its peers. The encoding is append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The node's current credit.
    pub credit: Credit,
    /// See [`Room::free`].
    pub free: u64,
    /// Set by a leader: the free space of its quorum ([`Reports::free`]).
    pub free_at_quorum: u64,
}

impl Report {
    /// Stands in for the report of a node that sends none, such as one of an earlier release.
    pub const UNLIMITED: Report =
        Report { credit: Credit { from: Slot::MAX, bytes: u64::MAX }, free: u64::MAX, free_at_quorum: u64::MAX };

    /// Whether a report travels with `message`.
    pub fn goes_with<S: StateMachine>(message: &MessageOf<S>) -> bool {
        use Message::{Accepted, Heartbeat, HeartbeatAck, Promise};
        matches!(message, Promise { .. } | Accepted { .. } | Heartbeat { .. } | HeartbeatAck { .. })
    }
}

/// The credit that a node grants: its current report, and what its earlier reports oblige it to
/// store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Grant {
    /// The report to attach to outgoing messages.
    pub report: Report,
    /// The node must store the entries that this credit covers, in the space that it has reserved.
    pub owed: Credit,
}

impl Grant {
    /// The grant of a node that starts with `stored`. It has forgotten what it granted before, so
    /// it assumes the largest credit that it can have granted.
    pub fn at_start<S: StateMachine>(stored: &Durable<S>, space: Room) -> Grant {
        let mut grant = Grant { owed: Credit { from: stored.decided, bytes: space.held_max }, ..Grant::default() };
        grant.offer(space);
        grant
    }

    /// Refreshes the credit after a commit has replaced `before` with `stored`. Call this before
    /// sending the messages that waited for the commit.
    pub fn renew<S: StateMachine>(&mut self, before: &Durable<S>, stored: &Durable<S>, space: Room) {
        let from = stored.decided;
        let owed = self.owed;
        // A leader may still use an earlier credit, even if a snapshot has replaced its slots here.
        let may_be_more = owed.bytes > space.held;
        let left = may_be_more.then(|| owed.left(stored, from)?.checked_sub(replaced_votes(before, stored))).flatten();
        self.owed = Credit { from, bytes: left.unwrap_or(0) };
        self.offer(space);
    }

    /// Updates the credit when the free space has changed without a commit.
    pub fn offer(&mut self, space: Room) {
        self.owed.bytes = self.owed.bytes.max(space.held);
        self.report = Report { credit: Credit { bytes: space.held, ..self.owed }, free: space.free, ..self.report };
    }
}

/// The size of the votes of `before` that the snapshot of `stored` has replaced. A vote of an
/// earlier ballot does not count: the leader may have proposed a smaller entry instead.
fn replaced_votes<S: StateMachine>(before: &Durable<S>, stored: &Durable<S>) -> u64 {
    let end = before.accepted.get_max().map_or(0, |(last, _)| stored.first().min(last + 1));
    let slots = (before.decided..end).filter(|slot| before.accepted.get(slot) == Some(&stored.promised));
    slots.filter_map(|slot| Some(entry_bytes::<S>(before.log.get(&slot)?) as u64)).sum()
}

/// The latest free-space report of each node that was heard recently, including this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reports {
    latest: BTreeMap<Id, Report>,
    /// The nodes that have reported since the last call of [`Reports::age`].
    heard: BTreeSet<Id>,
    /// A cache of the sizes of recent entries. Each size is needed many times, and possibly after
    /// the entry was truncated from the log.
    sizes: BTreeMap<Slot, u64>,
    /// The ballot in which the replica led when it filled `sizes`.
    ballot: Ballot,
}

impl Reports {
    /// Notes the report of `node`. Call this before the replica gets the message that brought it.
    pub fn note(&mut self, node: Id, report: Report) {
        self.latest.insert(node, report);
        self.heard.insert(node);
    }

    /// Forgets the nodes that have been silent since the last call. Call this whenever the
    /// election timer fires.
    pub fn age(&mut self) {
        let heard = std::mem::take(&mut self.heard);
        self.latest.retain(|node, _| heard.contains(node));
    }

    /// Caches the sizes of the leader's proposals. Call this after each flush, because a snapshot
    /// may replace a proposal as soon as it is decided.
    pub fn note_proposals<S: StateMachine>(&mut self, state: &State<S>) {
        let Role::Leading(leader) = &state.role else { return };
        self.sizes.extend(leader.proposals.iter().map(|(slot, proposal)| (*slot, proposal.bytes as u64)));
    }

    /// The bytes of entries for which a quorum has credit left, if the replica leads.
    pub fn credit<S: StateMachine>(&mut self, replica: &Replica<S>, state: &State<S>) -> Option<u64> {
        let Role::Leading(leader) = &state.role else { return None };
        let Durable { decided, log, .. } = &*state.durable;
        if std::mem::replace(&mut self.ballot, leader.ballot) != leader.ballot {
            self.sizes.clear();
        }
        // A node that is further behind cannot vote.
        let oldest = decided.saturating_sub(state.executor.horizon(&replica.options));
        self.sizes = self.sizes.split_off(&oldest);
        let undecided: u64 = leader.proposals.values().map(|proposal| proposal.bytes as u64).sum();
        let Reports { latest, sizes, .. } = self;
        let mut size = |slot: Slot| {
            let size = sizes.get(&slot).copied().or_else(|| Some(entry_bytes::<S>(log.get(&slot)?) as u64))?;
            sizes.insert(slot, size);
            Some(size)
        };
        let mut left = |Credit { from, bytes }: Credit| {
            let spent: Option<u64> = if from < oldest { None } else { (from..*decided).map(&mut size).sum() };
            spent.map_or(0, |spent| bytes.saturating_sub(spent + undecided))
        };
        let voters = state.executor.configurations(&replica.configurations).at(leader.next);
        Some(quorum_amount(voters, |node| Some(left(latest.get(&node)?.credit))).unwrap_or(0))
    }

    /// The largest value that a quorum has space for, as far as this node knows. The node refuses
    /// larger ones at once, so that their clients know that they were not written.
    pub fn free<S: StateMachine>(&self, replica: &Replica<S>, state: &State<S>) -> u64 {
        let known = match (&state.role, state.following) {
            (Role::Leading(leader), _) => {
                let voters = state.executor.configurations(&replica.configurations).at(leader.next);
                quorum_amount(voters, |node| Some(self.latest.get(&node)?.free))
            }
            (_, leader) => leader.and_then(|leader| Some(self.latest.get(&leader.node)?.free_at_quorum)),
        };
        known.unwrap_or(u64::MAX)
    }
}

/// The largest amount that every voter of some quorum has. `None` if the voters that have an
/// `amount` are not a quorum.
fn quorum_amount(voters: &Configuration, mut amount: impl FnMut(Id) -> Option<u64>) -> Option<u64> {
    let mut amounts: Vec<(u64, Id)> = voters.voters().filter_map(|node| Some((amount(node)?, node))).collect();
    amounts.sort_unstable();
    let mut top_voters = BTreeSet::new();
    amounts.into_iter().rev().find_map(|(amount, node)| {
        top_voters.insert(node);
        voters.is_quorum(&top_voters).then_some(amount)
    })
}

fn adds_data<S: StateMachine>(operation: &Operation<S::Command>) -> bool {
    matches!(operation, Operation::InSession { act: Act::Apply(command), .. } if S::adds_data(command))
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// How many of the first `count` queued operations need no more than `credit`. `None` if the
    /// first one needs more.
    pub(crate) fn within_credit(&self, count: usize, credit: Option<u64>) -> Option<usize> {
        let (Role::Leading(leader), Some(credit)) = (&self.state.role, credit) else { return Some(count) };
        // A batch has at most `bytes_max` bytes, unless it is one operation.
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

    /// Asks the voters for new credit. Called when the first queued operation adds data for which
    /// no quorum has credit.
    ///
    /// Each vote brings a new credit. So the leader waits for the open proposals, and then proposes
    /// a no-op. If the votes for the no-op bring too little credit, the leader drops the queued
    /// writes that add data, so that deletes do not wait behind them. Their origins resend those
    /// writes until their deadlines.
    pub(crate) fn ask_for_credit(&mut self) {
        let Durable { log, decided, .. } = &*self.state.durable;
        // A snapshot may have replaced the no-op.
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
