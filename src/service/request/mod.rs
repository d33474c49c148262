//! The inputs and outputs of operations: callers, arguments, results and errors.

mod at_revision;
mod caller;
mod context;
mod error;
mod idempotency_key;
mod key;
mod session_name;
mod store_options;
pub(crate) mod tokens;
mod user_change;
mod write;

pub(crate) use at_revision::WithRevision;
pub(crate) use caller::{Caller, Credentials, Identity};
pub(crate) use context::{Context, SessionOperationId};
pub(crate) use error::{Error, RejectionReason, UnavailableReason, UnknownOutcomeReason};
pub(crate) use idempotency_key::{IdempotencyKey, hash_idempotency_key};
pub(crate) use key::Key;
pub(crate) use session_name::SessionName;
pub use store_options::{PasswordLogin, RequestLimitOverrides, StoreOptions, WATCH_PROGRESS};
pub(crate) use user_change::{UserChangeOutcome, UserChangeResult};
pub(crate) use write::{VersionCondition, WriteRequest, WriteResult, fail_if_write_skips_version, has_condition};
