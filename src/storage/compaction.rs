//! Moves decided entries from the stored log into the stored snapshot, a part with each
//! transaction.
//!
//! A replica takes a snapshot once in some hundred slots. The commit of a snapshot writes all
//! values since the one before, and the log keeps many of them as well. This has two drawbacks, and
//! in both cases the store advances its own snapshot instead, by applying entries of its log:
//!
//! - *A snapshot with many changes* takes long to write. Meanwhile no message leaves the node, and
//!   its peers may take it for dead. The store writes such a snapshot in several transactions.
//! - *A disk with little room* has no place for a log and a whole snapshot beside each other. There
//!   the store also drops the log before its snapshot. See [`super::space_budget`].
//!
//! A replica that starts does the same: it applies the decided entries after its snapshot. So a
//! start from what is stored leads to the same state as one from the value that the replica saved.
//! Nothing else of that value changes: promises, votes and undecided entries stay.

use super::delta::changes;
use crate::StoredOf;
use crate::machine::Hosted;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::operation::entry_bytes;
use std::sync::Arc;

/// A snapshot that changes fewer bytes is written at once.
const GRADUAL_BYTES_MIN: u64 = 16 << 20;
/// The number of transactions over which a large snapshot is spread. More than this many occur
/// between snapshots, because the journal is much smaller than that stretch of log.
const PARTS: u64 = 8;
/// If operations average less than [`GRADUAL_BYTES_MIN`] divided by this number (16 KiB), the
/// snapshot is written at once. Reapplying many small operations would cost more time than it
/// saves.
const OPERATION_PART: u64 = 1024;

/// How a store writes the snapshots of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// Each one at once, because it makes room for values.
    AtOnce,
    /// Those with many changes in parts.
    InParts,
    /// The replica's snapshots are skipped because disk space is low. Instead, each transaction
    /// applies about this many bytes of log to the stored snapshot and truncates the log.
    Compacting(u64),
}

pub(super) struct Compaction<M: Hosted> {
    /// The rules by which entries are applied.
    configurations: Configurations,
    /// The last committed value, as the replica saved it. None until the replica has loaded or
    /// committed a value.
    saved: Option<StoredOf<M>>,
    /// The snapshot of the replica that is being written in parts.
    gradual: Option<Gradual>,
    gradual_bytes_min: u64,
}

struct Gradual {
    /// The slot of the replica's snapshot.
    to: Slot,
    /// About how many bytes of the log each transaction moves into the stored snapshot.
    step: u64,
}

impl<M: Hosted> Compaction<M> {
    pub(super) fn new(configurations: Configurations, saved: Option<StoredOf<M>>) -> Compaction<M> {
        Compaction { configurations, saved, gradual: None, gradual_bytes_min: GRADUAL_BYTES_MIN }
    }

    /// Records the last value that the replica saved, or that it starts from.
    pub(super) fn set_saved(&mut self, saved: Option<StoredOf<M>>) {
        self.saved = saved;
    }

    /// The value to write when the replica saves `value` and the store holds `stored`.
    ///
    /// This is `value` itself, unless the store has a snapshot of its own or begins one now. In
    /// that case the stored snapshot stays, and [`Self::advanced`] moves it on. Entries that were
    /// dropped are not written again.
    pub(super) fn continued(&mut self, stored: &StoredOf<M>, value: &StoredOf<M>, pace: Pace) -> StoredOf<M> {
        let Some(saved) = self.saved.clone() else { return value.clone() };
        // The stored log covers every slot decided at the last save. If the log of `value` starts
        // later, the replica has installed a peer's snapshot, and the slots in between are
        // unavailable.
        if value.first() > saved.decided {
            return value.clone();
        }
        let (own, new) = (stored.snapshot.applied, value.snapshot.applied);
        let keeps_own = new < own
            || new > own
                && match pace {
                    Pace::AtOnce => false,
                    Pace::InParts => self.is_gradual(stored, value),
                    Pace::Compacting(_) => true,
                };
        if !keeps_own && value.first() >= stored.first() {
            return value.clone();
        }
        let mut next = Durable::clone(value);
        if keeps_own {
            next.snapshot = stored.snapshot.clone();
        }
        // Cloning lets the two logs share structure, which keeps later diffs fast.
        next.log = stored.log.clone();
        for (slot, entry) in changes(&saved.log, &value.log) {
            if let Some(entry) = entry {
                next.log.insert(slot, entry);
            }
        }
        drop_before(&mut next, value.first());
        Arc::new(next)
    }

    /// Whether the snapshot of `value` is to be written in parts. This is decided once for each
    /// snapshot.
    fn is_gradual(&mut self, stored: &StoredOf<M>, value: &StoredOf<M>) -> bool {
        let (own, new) = (stored.snapshot.applied, value.snapshot.applied);
        if self.gradual.as_ref().is_some_and(|gradual| gradual.to == new) {
            return true;
        }
        let (mut operations, mut bytes) = (0, 0);
        for entry in (own..new).filter_map(|slot| value.log.get(&slot).or_else(|| stored.log.get(&slot))) {
            operations += entry.operations().len() as u64;
            bytes += entry_bytes::<M>(entry) as u64;
        }
        // If clients wrote the same keys again and again, the parts would be much larger than the
        // snapshot as a whole.
        let mut changed = 0;
        let is_gradual = bytes >= self.gradual_bytes_min
            && bytes >= operations * (self.gradual_bytes_min / OPERATION_PART)
            && value.snapshot.machine.changes(&stored.snapshot.machine).any(|(place, item)| {
                changed += item.map_or(0, |item| M::item_size(&place, &item) as u64);
                2 * changed >= bytes
            });
        self.gradual = is_gradual.then_some(Gradual { to: new, step: (bytes / PARTS).max(self.gradual_bytes_min / 4) });
        is_gradual
    }

    /// Advances the snapshot of `value`, a result of [`Self::continued`], for the next transaction.
    /// None if the snapshot need not advance.
    pub(super) fn advanced(&self, value: &StoredOf<M>, pace: Pace) -> Option<StoredOf<M>> {
        match (pace, &self.gradual) {
            (Pace::Compacting(bytes), _) => self.compacted(value, bytes),
            (Pace::InParts, Some(Gradual { to, step })) if value.snapshot.applied < *to => {
                Some(Arc::new(self.apply(value, *to, *step)))
            }
            (Pace::InParts | Pace::AtOnce, _) => None,
        }
    }

    /// `value` with a later snapshot, which takes the place of about `bytes` bytes of decided
    /// entries. The log before it is dropped. None if the log has no decided entry.
    pub(super) fn compacted(&self, value: &StoredOf<M>, bytes: u64) -> Option<StoredOf<M>> {
        if value.first() == value.decided {
            return None;
        }
        let mut next = self.apply(value, value.decided, bytes);
        let applied = next.snapshot.applied;
        drop_before(&mut next, applied);
        Some(Arc::new(next))
    }

    /// Applies the entries of `value` up to slot `to` to its snapshot, but only about `bytes` bytes
    /// of them.
    fn apply(&self, value: &Durable<M>, to: Slot, bytes: u64) -> Durable<M> {
        let mut next = value.clone();
        let mut moved = 0;
        while next.snapshot.applied < to && moved < bytes {
            let slot = next.snapshot.applied;
            let entry = value.log.get(&slot).expect("the log holds every slot from the snapshot to the decided mark");
            moved += entry_bytes::<M>(entry) as u64;
            next.snapshot.apply(slot, entry, self.configurations.at(slot));
        }
        next
    }

    /// Writes every later snapshot in parts, or none.
    #[cfg(test)]
    pub(super) fn set_gradual(&mut self, is_gradual: bool) {
        self.gradual_bytes_min = if is_gradual { 0 } else { u64::MAX };
    }
}

/// Drops the log before slot `first`, except for what the snapshot needs.
fn drop_before<M: Hosted>(value: &mut Durable<M>, first: Slot) {
    let first = first.min(value.snapshot.applied);
    while let Some(slot) = value.log.get_min().map(|(slot, _)| *slot).filter(|slot| *slot < first) {
        value.log.remove(&slot);
    }
}
