//! Decides whether a snapshot is too large for one LMDB transaction, and must be written in parts.

use crate::machine::RuntimeMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::operation::entry_bytes;

/// The size threshold for writing a snapshot in parts. If the log entries since the stored snapshot
/// have fewer bytes than this, the new snapshot is written in one transaction.
pub(crate) const INCREMENTAL_SNAPSHOT_BYTES_MIN: u64 = 16 << 20;
/// The number of parts in which a large snapshot is written. Each part is one LMDB transaction, and
/// one part is written each time the journal (the write-ahead log) is full. The number is small
/// enough that a snapshot is complete before the next one is taken.
const PARTS_PER_SNAPSHOT: u64 = 8;
/// Dividing [`INCREMENTAL_SNAPSHOT_BYTES_MIN`] by this constant gives 16 KiB. A snapshot is written
/// in parts only if the average operation in the log has at least that size.
///
/// Writing in parts applies every operation a second time, which would take too long for many small
/// operations.
const LARGE_OPERATION_THRESHOLD_DIVISOR: u64 = 1024;

/// Decides whether the snapshot of `value` is written in parts, on top of the older one in
/// `stored`. Returns how many bytes of log entries each part applies, or `None` to write the
/// snapshot at once. See [`paxos_storage::Disk::gradual_step`]. Outside tests, `bytes_min`
/// is [`INCREMENTAL_SNAPSHOT_BYTES_MIN`].
pub(crate) fn log_bytes_per_snapshot_part<M: RuntimeMachine>(
    stored: &Durable<M>,
    value: &Durable<M>,
    bytes_min: u64,
) -> Option<u64> {
    let stored_slot = stored.snapshot.applied;
    let new_slot = value.snapshot.applied;
    let mut operations = 0;
    let mut bytes = 0;
    for entry in (stored_slot..new_slot).filter_map(|slot| value.log.get(&slot).or_else(|| stored.log.get(&slot))) {
        operations += entry.operations().len() as u64;
        bytes += entry_bytes::<M>(entry) as u64;
    }
    // Write in parts only if the snapshot's changes take at least half as many bytes as the log
    // entries. If clients overwrote the same keys again and again, the parts together would be
    // much larger than the snapshot written at once.
    let mut changed_bytes = 0;
    let is_gradual = bytes >= bytes_min
        && bytes >= operations * (bytes_min / LARGE_OPERATION_THRESHOLD_DIVISOR)
        && value.snapshot.machine.changes(&stored.snapshot.machine).any(|(place, item)| {
            changed_bytes += item.map_or(0, |item| M::item_size(&place, &item) as u64);
            2 * changed_bytes >= bytes
        });
    is_gradual.then_some((bytes / PARTS_PER_SNAPSHOT).max(bytes_min / 4))
}
