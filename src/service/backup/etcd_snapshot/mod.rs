//! Snapshots in etcd's own format: a file of bbolt, and then its SHA-256.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | a revision and a number within it, then `t` for a deletion | a record |
//! | `meta` | the two marks of compaction, and the last applied entry of the WAL | a number |
//! | `lease` | the ID | the lease |
//! | `auth` | whether it is enabled, and its revision | a number |
//! | `authUsers`, `authRoles` | the name | the user or the role |
//! | `paxos` | `state` | `Own`, in JSON |
//! | `paxos` | `v` and a counter | a `ver` that is not its key's version, then that key |
//!
//! etcd ignores the last bucket and keeps it. It counts only while etcd has changed nothing.

mod directory;
mod export;
mod import;
mod messages;
mod users;
mod wal;

pub use crate::service::backup::bbolt::MAGIC;
pub(crate) use export::Export;
pub use import::{Measure, Snapshot};
pub use users::check_users;
pub use wal::{RestoredCluster, RestoredMember, wal_files};

use crate::service::backup::format::format2::{RolesLine, User};
use paxos_model::mvcc::Revision;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const OWN_BUCKET: &str = "paxos";
const MARKS: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];

/// What etcd has no place for.
#[derive(Serialize, Deserialize)]
struct Own {
    changes: Changes,
    floor: u64,
    settings: BTreeMap<String, u64>,
    users: Vec<User>,
    roles: RolesLine,
}

/// etcd changes one of these with each write of a key, a user or a role.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
struct Changes {
    last_write: Revision,
    auth_revision: u64,
    is_enforced: bool,
}
