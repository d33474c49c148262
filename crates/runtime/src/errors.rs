//! Why a node cannot start or go on, by what must be done about it.

use std::fmt::Display;
use std::io;

/// Why a damaged store is not simply replaced by an empty one, or by a copy.
pub(crate) const LOST_VOTES: &str = "a node that lost votes must not take part under its old number, and a copy of \
                                     its data from before those votes lacks them too";

/// Each variant has a message that names the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The store cannot be trusted. Its peers may repair it.
    #[error("{0}. It is left as it is. Replace the node (`node replace`): {LOST_VOTES}")]
    Damaged(String),
    /// The same for the file with the disk IDs of the peers.
    #[error("{0}")]
    DamagedDiskIds(String),
    /// The operator must replace the node.
    #[error("{0}")]
    Lost(String),
    /// The data does not fit into the memory.
    #[error("{0}")]
    OutOfMemory(String),
    /// The operator must fix the cause, and start the node again.
    #[error("{0}")]
    Other(String),
}

impl Failure {
    /// The message, without the remedy that only [`Failure::Damaged`] adds.
    pub fn cause(&mut self) -> &mut String {
        let (Self::Damaged(it) | Self::DamagedDiskIds(it) | Self::Lost(it) | Self::OutOfMemory(it) | Self::Other(it)) =
            self;
        it
    }

    /// Puts `context` before the message.
    pub fn context(mut self, context: impl Display) -> Failure {
        self.cause().insert_str(0, &format!("{context}: "));
        self
    }

    /// For a `file` of the data directory. A bad sector makes it a failure of this `kind`.
    pub(crate) fn unreadable(file: impl Display, error: &io::Error, kind: fn(String) -> Failure) -> Failure {
        let why = format!("{file} cannot be read: {error}");
        if error.raw_os_error() == Some(libc::EIO) { kind(why) } else { Failure::Other(why) }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::Other(why)
    }
}
