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

mod auth_cache;
mod authorization;
mod backup;
pub mod backup_format;
mod caller;
pub mod checked_build;
mod cluster;
mod context;
mod deduplication;
mod error;
pub mod first_token;
mod idempotency;
pub mod join_command;
mod key;
mod members;
mod permission;
mod reads;
mod session_name;
mod sessions;
mod state;
mod status;
mod submit;
#[cfg(test)]
mod tests;
mod users;
mod watches;
mod writes;

pub(crate) use backup::Restored;
pub(crate) use caller::{Caller, Credentials};
pub(crate) use cluster::ClusterSettings;
pub(crate) use context::{Consistency, Context, InSession};
pub(crate) use error::{Error, Rejection, Unavailable, Unknown};
pub(crate) use idempotency::{Answered, IdempotencyKey};
pub(crate) use key::Key;
pub(crate) use members::{Changed, How, ListedMember, NewMember, Standing};
pub(crate) use permission::{Keys, Required};
#[cfg(test)]
pub(crate) use reads::KEYS_PER_PAGE;
pub use state::{About, Service};
pub(crate) use status::NodeStatus;
pub(crate) use users::{Progress, SetUser, Token, warn_if_open};
pub(crate) use writes::{Condition, Versions, Write};
