//! Advances the stored snapshot in small steps, by applying decided entries of the stored log to
//! it.
//!
//! A replica takes a snapshot every few hundred slots. Normally the store writes everything that
//! changed since the previous snapshot in one transaction. In two cases it instead keeps the older
//! snapshot and applies some log entries to it with each transaction:
//!
//! - *The snapshot has many changes, and no checkpoint can write it.* One transaction would take
//!   long, and no message would leave the node meanwhile.
//! - *The disk has little room.* The new data might not fit twice, in the log and in the snapshot.
//!   Here the store also drops the entries that it has applied. See [`super::space_budget`].
//!
//! The stored snapshot may therefore be of a different slot than the one that the replica saved.
//! This is safe because a starting replica applies all decided entries after its snapshot, and so
//! reaches the same state from either one. Promises, votes and undecided entries are not affected.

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
/// The number of LMDB transactions over which a large snapshot is spread. A full journal forces a
/// transaction, and the journal fills up more than `PARTS` times between two large snapshots. So
/// each snapshot is fully written before the next.
const PARTS: u64 = 8;
/// A snapshot is written in parts only if the operations in the log average at least
/// 16 KiB each. That threshold is [`GRADUAL_BYTES_MIN`] divided by this constant.
///
/// Writing in parts applies every operation a second time, which would take too long for many small
/// operations.
const OPERATION_PART: u64 = 1024;

/// How a store writes the snapshots of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// Each one at once, because it makes room for values, or because no commit waits for it.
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
    /// The last committed durable state, as the replica saved it: without the store's own changes
    /// to the snapshot and the log. `None` until the replica has loaded or committed a state.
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

    /// Returns the durable state to write when the replica saves `value` and the store holds
    /// `stored`.
    ///
    /// Usually this is `value` itself. But the result keeps the stored snapshot in two cases.
    /// Either that snapshot is newer than the one in `value`, or it is older and [`Self::advanced`]
    /// will bring it up to date in steps. The result also omits log entries that the store has
    /// already dropped.
    pub(super) fn continued(&mut self, stored: &StoredOf<M>, value: &StoredOf<M>, pace: Pace) -> StoredOf<M> {
        let Some(saved) = self.saved.clone() else { return value.clone() };
        // To advance its snapshot, the store needs a log without gaps. The store's decided entries
        // end at `saved.decided`. The log of `value` may start later, for example after the replica
        // has installed a peer's snapshot. That leaves a gap, so write `value` as it is.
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

    /// Whether the snapshot in the durable state `value` is to be written in parts, over several
    /// transactions. Once the answer is yes, later calls for that snapshot reuse it.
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
        // Write in parts only if the snapshot's changes take at least half as many bytes as the log
        // entries. If clients overwrote the same keys again and again, the parts together would be
        // much larger than the snapshot written at once.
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

    /// Returns a copy of the durable state `value` with more of the log applied to its snapshot.
    /// `pace` decides how much; the result is `None` if it calls for nothing more. The caller must
    /// have passed `value` through [`Self::continued`].
    pub(super) fn advanced(&self, value: &StoredOf<M>, pace: Pace) -> Option<StoredOf<M>> {
        match (pace, &self.gradual) {
            (Pace::Compacting(bytes), _) => self.compacted(value, bytes),
            (Pace::InParts, Some(Gradual { to, step })) if value.snapshot.applied < *to => {
                Some(Arc::new(self.apply(value, *to, *step)))
            }
            (Pace::InParts | Pace::AtOnce, _) => None,
        }
    }

    /// Returns a compacted copy of the durable state `value`: applies about `bytes` bytes of
    /// decided entries to the snapshot, then drops the entries that the snapshot covers. Returns
    /// `None` if the log has no decided entry.
    pub(super) fn compacted(&self, value: &StoredOf<M>, bytes: u64) -> Option<StoredOf<M>> {
        if value.first() == value.decided {
            return None;
        }
        let mut next = self.apply(value, value.decided, bytes);
        let applied = next.snapshot.applied;
        drop_before(&mut next, applied);
        Some(Arc::new(next))
    }

    /// Returns a copy of the durable state `value` with log entries applied to its snapshot. Stops
    /// when the snapshot reaches slot `to`, or after about `bytes` bytes of entries.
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
pub(super) fn drop_before<M: Hosted>(value: &mut Durable<M>, first: Slot) {
    let first = first.min(value.snapshot.applied);
    while let Some(slot) = value.log.get_min().map(|(slot, _)| *slot).filter(|slot| *slot < first) {
        value.log.remove(&slot);
    }
}
