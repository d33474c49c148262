//! What the key-value store does for its clients, whichever API they use: reads, writes, watches,
//! sessions, users, backups and administration.
//!
//! Each operation is a method of [`Service`]. It takes a [`Context`] with the caller and the
//! deadline, and returns a typed result or an [`Error`]. Parsing requests and writing responses is
//! left to [`crate::api`]; running the replica to `paxos-runtime`.
//!
//! # Invariants
//!
//! - Every method that takes a `Context` authorizes its caller, so no API can forget to.
//! - What a caller is shown is authorized against the applied state that it is taken from.
//! - An operation ends as done, as refused (it will never be done), or as unknown. The variant of
//!   the `Error` says which.

mod at_revision;
mod audit;
mod auth_cache;
mod authorization;
mod backup;
pub mod backup_format;
mod caller;
mod calls;
pub mod checked_build;
mod checksum;
mod cluster;
mod context;
mod deduplication;
#[doc(hidden)]
pub mod diagnosis;
mod error;
pub mod first_token;
mod idempotency;
pub mod join_command;
mod key;
mod leases;
mod members;
mod node;
mod ranges;
mod reads;
mod restore;
mod restore_released;
mod session_name;
mod sessions;
mod state;
mod status;
mod streams;
mod submit;
mod summary;
mod survey;
#[cfg(test)]
mod tests;
mod transactions;
mod users;
mod users_released;
mod watch_group;
mod watches;
mod writes;
mod writes_released;

pub(crate) use at_revision::AtRevision;
pub(crate) use backup::BackupFormat;
pub(crate) use caller::{Caller, Credentials, Identity};
pub(crate) use cluster::ClusterSettings;
pub(crate) use context::{Consistency, Context, InSession};
pub(crate) use error::{Error, Rejection, Unavailable, Unknown};
pub(crate) use idempotency::IdempotencyKey;
pub(crate) use key::Key;
pub(crate) use members::{Changed, How, ListedMember, NewMember, Standing};
pub(crate) use node::Node;
pub(crate) use paxos_model::mvcc::Required;
pub(crate) use ranges::HISTORY_MIB;
pub(crate) use reads::Found;
#[cfg(test)]
pub(crate) use reads::KEYS_PER_PAGE;
pub(crate) use restore::{Restored, required_to_restore};
pub use state::{About, Service};
pub(crate) use status::NodeStatus;
pub(crate) use streams::Watcher;
pub(crate) use users::{Progress, SetUser, Token};
pub(crate) use watch_group::{Polled, WatchGroup};
pub(crate) use writes::{Answered, Condition, Write};
