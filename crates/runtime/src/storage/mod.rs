//! Keeps the durable state of a replica: its votes, its log and its snapshot.
//!
//! The replica saves its whole durable state at once. This module calls that state the *value*. A
//! [`Store`] finds what changed since the last commit, and writes only that. Once [`Store::commit`]
//! has returned `Ok`, the state survives a crash of the process and of the machine. A crash during
//! a commit leaves either the old state or the new one, never a mix.
//!
//! A commit that runs out of space fails with [`SaveError::Full`]. The store then usually holds
//! the old state, but after some failed syncs it holds the new one. [`Store::load`] tells which.
//! Any other failed commit stops the node, because the contents of the disk are then unknown.
//!
//! A store that reaches its configured limit, or has nearly filled its disk, refuses log entries
//! that write client data. It still accepts deletes and snapshots, because they free space. When
//! disk space is low, the store shortens the log step by step, by applying decided entries to the
//! stored snapshot. If other programs fill the disk, the store deletes its *reserve*, a file whose
//! only purpose is to hold disk space. This frees space for small commits, such as promises and
//! deletes.
//!
//! This module decides nothing about the protocol. The node decides what to refuse while a store is
//! full.

mod chunk_pacing;
pub(crate) mod directory;
pub mod disk;
mod errors;
mod file_system;
pub mod identity;
mod journal;
mod lmdb;
pub mod location;
pub mod memory;
mod migration;
pub mod process_limits;
pub(crate) mod scrub;
pub(crate) mod set_aside;
pub(crate) mod space;
#[cfg(test)]
mod tests;
pub mod unused_directory;

use crate::StoredOf;
use crate::machine::RuntimeMachine;
pub use directory::{
    BOOTSTRAP_BACKUP_FILE, BOOTSTRAP_FILE, ETCD_SUBDIRECTORY, Lock, NEW_TOKEN_HASH_FILE, STORE_FILE,
    has_no_earlier_store_files, is_in_use, lock_for_reading, resolve_data_directory,
};
pub use errors::OpenError;
pub use errors::SaveError;
pub use file_system::refuse_network;
use identity::Identity;
pub(crate) use journal::gradual::INCREMENTAL_SNAPSHOT_BYTES_MIN;
pub use journal::{decode as decode_record, encode as encode_record};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::{Credit, FreeSpace};
pub(crate) use paxos_storage::{SpaceClass, delta::changes_snapshots};
pub use space::{
    budget::{DataSpace, restore_limit_bytes},
    estimates::free_bytes_required_for_store,
    etcd_quota::EtcdQuota,
    full_disk::free_disk_bytes,
    item_pages::{StoredItem, page_bytes},
};
use std::path::Path;

/// The highest limit that can be configured for a store, in MiB. The memory map of such a store
/// fits well within the address space.
pub const STORE_MIB_MAX: usize = 4 << 20;

/// Stores the durable state of one replica.
pub trait Store<M: RuntimeMachine = Kv>: Send + 'static {
    /// The cluster and node that own the store, its disk format, and its disk ID.
    fn identity(&self) -> Identity;

    /// Reads the durable state that was last committed. Returns `None` if nothing was ever
    /// committed. The node calls this when it starts, and after a commit that ran out of space.
    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError>;

    /// Atomically commits `value`, the replica's whole durable state. A store that is too full for
    /// new client data still accepts other commits, such as promises and deletes, if they fit on
    /// the disk. The newest chunks of a snapshot that is still arriving may be left for a later
    /// commit.
    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), SaveError>;

    /// How full the store is.
    fn usage(&self) -> Usage;

    /// Whether it is worth retrying after a commit has run out of space: returns true if a similar
    /// commit may succeed now.
    fn has_room(&mut self) -> bool;

    /// Whether a commit of `value` is likely to succeed now. Even a full store may accept a commit
    /// that frees more space than it takes.
    fn has_room_for(&mut self, _value: &StoredOf<M>) -> bool {
        self.has_room()
    }

    /// Returns how much disk space the store has free, and how much it has reserved for log
    /// entries. `None` means that the store reserves no space, and accepts client data until it is
    /// nearly full.
    fn free_space(&self) -> Option<FreeSpace> {
        None
    }

    /// Returns how the store's space is divided between the data and its history.
    fn data_space(&self) -> DataSpace {
        DataSpace::default()
    }

    /// Whether the store compacts its log with each commit, so that deletes free space at once.
    fn compacts(&self) -> bool {
        self.free_space().is_some_and(|space| space.is_tight)
    }

    /// Tells the store how many bytes of log entries this node has promised the leader to accept.
    /// Later commits may use the store's reserved disk space for those entries.
    fn owe(&mut self, _credit: Credit) {}

    /// Asks the store to reserve enough space for an entry of `bytes` bytes.
    fn expect_entries(&mut self, _bytes: usize) {}

    /// Tells the store how many nodes share its free space, because they all admit values.
    fn expect_writers(&mut self, _count: u64) {}

    /// Allows the store to compact its log by itself, by applying decided entries to the stored
    /// snapshot.
    ///
    /// After such a compaction, [`Store::load`] may return a newer snapshot and a shorter log than
    /// were committed. This is harmless: a replica that applies the remaining decided entries
    /// reaches the same state.
    fn allow_compaction(&mut self, _configurations: Configurations) {}

    /// Registers a callback that the store calls before a commit that will be slow, because it must
    /// wait for a large write of earlier data. The node uses the callback to keep its peers from
    /// treating it as failed.
    fn on_long_commit(&mut self, _announce: Box<dyn Fn() + Send + Sync>) {}

    /// Whether the node should call [`Store::offer_applied`] before the next commit, to give the
    /// store a newer snapshot.
    fn wants_applied(&self) -> bool {
        false
    }

    /// Offers the replica's applied state, including its sessions, for use as the store's next
    /// snapshot, which shortens the stored log. The store uses the state only if compaction is
    /// allowed, and only after a commit has recorded all of the state's slots as decided.
    fn offer_applied(&mut self, _applied: Executor<M>) {}

    /// Lets the store continue its background work between commits. If that work fails, the next
    /// commit reports the error.
    fn while_idle(&mut self) {}

    /// The scrubber, which checks the store's files for damage while the node runs. `None` if the
    /// store has no files.
    fn scrub(&self) -> Option<scrub::Scrubber> {
        None
    }
}

/// Reads the identity of the store in the directory `path`. Changes no file.
pub fn identity_in(path: &Path) -> Result<Identity, OpenError> {
    lmdb::open_check::verify_store(path).map(|store| store.identity)
}

/// How full a store is, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The size of the stored data in bytes, including the overhead of its tables.
    pub used: u64,
    /// The configured maximum size of the stored data, in bytes.
    pub limit: u64,
}

impl Usage {
    /// The size that one more value may bring the store to, in bytes: 95% of `limit`.
    fn limit_for_client_data(self) -> u64 {
        self.limit - self.limit / 20
    }

    /// Whether at least 90% of `limit` is used. The node then refuses client writes that add data.
    /// The remaining 10% is kept for deletes, and for requests that are already in flight.
    pub fn is_nearly_full(self) -> bool {
        self.used >= self.limit - self.limit / 10
    }
}
