//! What the key-value store does for its clients, whichever API they use: reads, writes, watches,
//! sessions, users, backups and administration.
//!
//! [`Service`] consists of components, such as the store, the watches and the backups. Each
//! operation is a method of one component.
//! An operation takes a [`Context`] with the caller and the deadline, and returns a typed result or
//! an [`Error`]. [`crate::api`] parses requests and writes responses, and `paxos-runtime` runs the
//! replica.
//!
//! Each module imports only the modules listed above it:
//!
//! | module | purpose |
//! |---|---|
//! | [`request`] | callers, arguments, results and errors |
//! | [`node`] | submits writes to the node loop, performs read barriers, gets applied states |
//! | [`auth`] | authorizes callers, and writes the audit trail |
//! | [`migration`] | reads what clusters stored below the feature level that serves |
//! | [`upkeep`] | background tasks: lease expiry, compaction and quotas |
//! | [`store`] | keys, ranges, transactions, leases and sessions |
//! | [`watch`] | watches, and reads that wait for a change |
//! | [`backup`] | backups and restores |
//! | [`admin`] | settings, members and users |
//! | [`monitor`] | readiness, status, metrics and diagnosis |
//! | [`assembly`] | builds the components |
//! | [`lifecycle`] | writes etcd's log lines when a member is ready, mismatched or removed |
//!
//! # Invariants
//!
//! - Every operation authorizes its caller, so an API cannot forget to do so.
//! - Data is returned only if the caller may read it in the same applied state that it comes from.
//! - An operation has one of three outcomes: executed, refused (it will never be executed), or
//!   unknown. The variant of the `Error` distinguishes the last two.
//! - Keys are read and written only once the node has applied the lowest level that serves:
//!   `node/gate.rs` holds requests back until then. Only `migration` knows lower levels.

mod admin;
mod assembly;
mod auth;
mod backup;
mod lifecycle;
mod migration;
mod monitor;
mod node;
mod request;
mod store;
#[cfg(test)]
mod tests;
mod upkeep;
mod watch;

pub use admin::root_password::hash_password_in_file as hash_of_password_file;
pub(crate) use admin::{
    ClusterSettings, ListedMember, LoginOutcome, MemberChangeReport, MemberLabels, MemberState,
    MembershipChangeOptions, NewMember, PreparedMembershipChange, TokenAction, UserUpdateResult,
};
pub use admin::{first_token, join_command};
pub use assembly::Service;
pub use backup::etcd_snapshot;
pub use backup::format as backup_format;
pub use backup::restore_size;
pub(crate) use backup::{
    BackupFormat, BackupSource, RestoreBatchResult, permissions_required_for_restore, revision_jump,
};
pub use backup::{DirectoryBackup, backup_from_data_directory as backup_of_directory};
pub(crate) use lifecycle::LifecyclePhase;
pub(crate) use monitor::{ApiLimits, EtcdMetrics, NodeStatus};
pub use monitor::{checked_build, diagnosis};
pub use node::About;
pub(crate) use node::queue_deadline;
#[cfg(test)]
pub(crate) use node::{Node, NodeEnvironment};
pub(crate) use paxos_runtime::cluster::desired::Desired;
pub(crate) use paxos_runtime::node::Consistency;
pub(crate) use paxos_store::Required;
pub(crate) use request::{
    Caller, Context, Error, IdempotencyKey, Identity, Key, RejectionReason, SessionOperationId, UnavailableReason,
    UnknownOutcomeReason, UserChangeOutcome, VersionCondition, WithRevision, WriteRequest, WriteResult,
};
pub(crate) use request::{PasswordLogin, tokens};
pub use request::{RequestLimitOverrides, StoreOptions, WATCH_PROGRESS};
#[cfg(test)]
pub(crate) use store::KEYS_PER_PAGE;
pub(crate) use store::{
    DeferredRecords, InMemoryPages, KeyReadResult, MemoryHeldByResponse, PageIterator, PagedRecords,
};
pub(crate) use watch::{
    EventOptions, PolledEvents, ReadBarrierPosition, SharedPollResult, WatchArrival, WatchGroup, WatchPollResult,
    Watcher,
};
