//! The fatal errors of a node, classified by their remedy.

use std::fmt::Display;
use std::io;

/// Explains why a damaged store must not be replaced with an empty one or with an older copy.
pub(crate) const LOST_VOTES_EXPLANATION: &str = "a node that has lost its record of votes must not rejoin under its \
    old node ID. An older copy of its data directory is no remedy, because the copy lacks those votes too";

/// Why a node cannot start or must stop. Each variant holds a message that names the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The data directory is damaged. The node's peers may be able to repair it.
    #[error("{0}. The damaged data is left as it is. Replace the node (`node replace`): {LOST_VOTES_EXPLANATION}")]
    Damaged(String),
    /// The file that holds the peers' disk IDs is damaged.
    #[error("{0}")]
    DamagedDiskIds(String),
    /// The node cannot continue with its data directory, so the operator must replace the node.
    #[error("{0}")]
    NeedsReplacement(String),
    /// The data does not fit into the memory.
    #[error("{0}")]
    OutOfMemory(String),
    /// Any other fatal error. The operator must fix the cause, and start the node again.
    #[error("{0}")]
    Other(String),
}

impl Failure {
    /// Returns the message, without the remedy that [`Failure::Damaged`] appends when displayed.
    pub fn message_mut(&mut self) -> &mut String {
        let (Self::Damaged(message)
        | Self::DamagedDiskIds(message)
        | Self::NeedsReplacement(message)
        | Self::OutOfMemory(message)
        | Self::Other(message)) = self;
        message
    }

    /// Prefixes the message with `context`.
    pub fn context(mut self, context: impl Display) -> Failure {
        self.message_mut().insert_str(0, &format!("{context}: "));
        self
    }

    /// Converts an `error` from reading `file` in the data directory. The error `EIO`, which a bad
    /// sector causes, is wrapped with the constructor `kind`. Any other error becomes
    /// [`Failure::Other`].
    pub(crate) fn from_read_error(file: impl Display, error: &io::Error, kind: fn(String) -> Failure) -> Failure {
        let why = format!("{file} cannot be read: {error}");
        if error.raw_os_error() == Some(libc::EIO) { kind(why) } else { Failure::Other(why) }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::Other(why)
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> String {
        failure.to_string()
    }
}
