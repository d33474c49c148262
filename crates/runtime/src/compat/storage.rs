//! The public error type of [`Store::commit`](crate::storage::Store::commit). It has no separate
//! variant for a damaged store: only the error's message shows that cause.

use crate::storage::SaveError;

/// Why a commit failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    /// The store is full. It normally still holds the previously committed state, but after a
    /// failed sync it may hold the new state. Call [`Store::load`](crate::storage::Store::load) to
    /// find out which state it holds.
    #[error("no space in the store: {0}")]
    Full(String),
    /// Any other failure. It is unknown whether the disk holds the new state or the previous one,
    /// so nothing more may be committed.
    #[error("a commit failed in the node's storage: {0}")]
    Failed(String),
}

impl From<SaveError> for CommitError {
    fn from(error: SaveError) -> CommitError {
        match error {
            SaveError::Full(why) => CommitError::Full(why),
            SaveError::Fatal(failure) => CommitError::Failed(failure.into()),
        }
    }
}

impl From<CommitError> for SaveError {
    fn from(error: CommitError) -> SaveError {
        match error {
            CommitError::Full(why) => SaveError::Full(why),
            CommitError::Failed(why) => SaveError::Fatal(why.into()),
        }
    }
}
