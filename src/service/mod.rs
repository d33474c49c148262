//! What the key-value store does for its clients, whichever API they use: reads, writes, watches,
//! sessions, users, backups and administration.
//!
//! [`Service`] has a part for each topic, and each operation is a method of one part. It takes a
//! [`Context`] with the caller and the deadline, and returns a typed result or an [`Error`].
//! Parsing requests and writing responses is left to [`crate::api`]; running the replica to
//! `paxos-runtime`.
//!
//! Each module imports only those above it:
//!
//! | module | its job |
//! |---|---|
//! | [`request`] | callers, arguments, results and errors |
//! | [`node`] | submits to the node loop, passes read barriers, and gets applied states |
//! | [`auth`] | authorizes callers, and writes the audit trail |
//! | [`legacy`] | feature levels 0 and 1 |
//! | [`level`] | the one entry into `legacy`, which every request passes |
//! | [`store`] | keys, ranges, transactions, leases and sessions |
//! | [`watch`] | watches, and reads that wait for a change |
//! | [`backup`] | backups and restores |
//! | [`admin`] | settings, members and users |
//! | [`monitor`] | readiness, status, metrics and diagnosis |
//! | [`assembly`] | builds the parts |
//! | [`lifecycle`] | logs etcd's lines when a member serves, or is none |
//!
//! # Invariants
//!
//! - Every operation of a part authorizes its caller, so no API can forget to.
//! - What a caller is shown is authorized against the applied state that it is taken from.
//! - An operation ends as done, as refused (it will never be done), or as unknown. The variant of
//!   the `Error` says which.
//! - The code is written for the newest feature level. Only `level` and `legacy` know of others.

mod admin;
mod assembly;
mod auth;
mod backup;
mod legacy;
mod level;
mod lifecycle;
mod monitor;
mod node;
mod request;
mod store;
#[cfg(test)]
mod tests;
mod watch;

#[doc(hidden)]
pub use admin::root_password::hash_of_file as hash_of_password_file;
pub(crate) use admin::{
    Changed, ClusterSettings, How, ListedMember, Login, NewMember, Prepared, SetUser, Standing, Token,
};
pub use admin::{first_token, join_command};
pub use assembly::Service;
#[doc(hidden)]
pub use backup::etcd_snapshot;
pub use backup::format as backup_format;
#[doc(hidden)]
pub use backup::of_directory as backup_of_directory;
pub(crate) use backup::{BackupFormat, BackupSource, Restored, required_to_restore, revision_jump};
pub(crate) use lifecycle::Phase;
pub(crate) use monitor::{Figures, NodeStatus};
pub use monitor::{checked_build, diagnosis};
pub use node::About;
pub(crate) use node::{Link, queue_deadline};
pub(crate) use paxos_model::mvcc::Required;
pub(crate) use paxos_runtime::cluster::desired::Desired;
pub(crate) use paxos_runtime::node::Consistency;
pub(crate) use request::{
    Answered, AtRevision, Caller, Condition, Context, Credentials, Error, IdempotencyKey, Identity, InSession, Key,
    Progress, Rejection, Unavailable, Unknown, Write,
};
#[cfg(test)]
pub(crate) use store::PAGE_VISITS;
pub(crate) use store::{Found, Listed, Paged, Pins, Records, Stored};
pub(crate) use watch::{Confirmed, Events, Polled, WatchGroup, Watcher};
