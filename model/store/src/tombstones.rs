//! Decides when a node proposes to remove tombstones.
//!
//! A tombstone outlives its key and its history, and holds the whole key. So their size is limited
//! as well as their number. Otherwise deleted keys could fill a store that has none left.

use super::{Command, Mvcc};
use paxos_consensus::kv::FLOOR_MAX;

/// What a tombstone takes beside two copies of its key, on disk or in memory.
const TOMBSTONE_OVERHEAD_BYTES: u64 = 40;

/// How many tombstones a store may keep.
#[derive(Clone, Copy, Debug)]
pub struct TombstoneLimits {
    /// Their number.
    pub count: usize,
    /// Their size in bytes.
    pub bytes: u64,
    /// The most that one command may remove.
    pub per_command: usize,
}

fn tombstone_bytes(count: usize, key_bytes: u64) -> u64 {
    TOMBSTONE_OVERHEAD_BYTES * count as u64 + 2 * key_bytes
}

impl Mvcc {
    /// Returns the command that brings the tombstones closer to `limits`, or `None` if they are
    /// within them or none can be removed. Beyond the size, it frees half, so that it is not needed
    /// after each delete. The call visits the tombstones that the command removes.
    pub fn tombstone_collection(&self, limits: TombstoneLimits) -> Option<Command> {
        let keyspace = &self.keyspace;
        let mut bytes = tombstone_bytes(keyspace.deleted.len(), keyspace.tombstone_key_bytes);
        let bytes_to_keep = if bytes > limits.bytes { limits.bytes / 2 } else { bytes };
        let by_size = keyspace.collectable_tombstones().take(limits.per_command).take_while(|key| {
            let before = bytes;
            bytes -= tombstone_bytes(1, key.len() as u64);
            before > bytes_to_keep
        });
        let excess = by_size.count().max(self.tombstones().saturating_sub(limits.count)).min(limits.per_command);
        let has_collectable = keyspace.collectable_tombstones().next().is_some()
            || keyspace.base.lowest_tombstone().is_some_and(|lowest| lowest.ver <= FLOOR_MAX);
        (excess > 0 && has_collectable).then(|| Command::Collect { keep: (self.tombstones() - excess) as u64 })
    }
}
