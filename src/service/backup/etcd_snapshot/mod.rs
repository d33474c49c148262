//! Reads and writes snapshots in etcd's format: a bbolt file followed by its SHA-256.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | a revision and a number within it, then `t` for a deletion | a record |
//! | `meta` | the finished and the scheduled compaction, and the applied WAL index | a number |
//! | `lease` | the ID | the lease |
//! | `auth` | whether authentication is enabled, and its revision | a number |
//! | `authUsers`, `authRoles` | the name | the user or the role |
//! | `paxos` | `state` | `ExtraStoreState`, in JSON |
//! | `paxos` | `v` and a counter | a `ver` that differs from its key's version, then that key |
//!
//! The `paxos` bucket holds state that etcd's format cannot represent. etcd preserves this bucket
//! but never updates it. An import therefore uses the bucket only if etcd has changed nothing since
//! the export.

mod directory;
mod export;
mod import;
mod messages;
mod users;
mod wal;

pub use crate::service::backup::bbolt::MAGIC;
pub(crate) use export::EtcdSnapshotExport;
pub use import::{EtcdSnapshot, SnapshotDigestAndSize};
pub use users::check_users_are_restorable;
pub use wal::{RestoredCluster, RestoredMember, wal_files};

use crate::service::backup::format::format2::{RolesLine, User};
use paxos_store::Revision;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const EXTRA_STATE_BUCKET: &str = "paxos";
const COMPACTION_REVISION_KEYS: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];

/// The part of this store's state that etcd's snapshot format cannot represent. An export saves it
/// in an additional bbolt bucket named `paxos`.
#[derive(Serialize, Deserialize)]
struct ExtraStoreState {
    changes: EtcdModificationCounters,
    floor: u64,
    settings: BTreeMap<String, u64>,
    users: Vec<User>,
    roles: RolesLine,
    /// See [`Head::protected`](crate::service::backup::format::Head::protected).
    #[serde(default)]
    protected: bool,
}

/// Values that show whether etcd has modified the data since this store exported the snapshot. Each
/// write of a key, a user or a role changes one of these fields.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
struct EtcdModificationCounters {
    last_write: Revision,
    auth_revision: u64,
    is_enforced: bool,
}
