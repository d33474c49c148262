//! Why a store could not be opened, and why a commit failed.
//!
//! This module sorts the errors of the operating system and of LMDB into a few causes, so that a
//! caller can decide what to do next.

use super::identity;
use super::lmdb::file_names::DATA_FILE;
use super::space::full_disk::is_lmdb_disk_full_error;
use crate::errors::Failure;
use crate::util::private_files::file_of_another_owner;
use heed::MdbError;
use paxos_storage::Fault;
use std::io;
use std::path::{Path, PathBuf};

/// The error text for when LMDB's memory map cannot be created. It names the cause and the remedy.
const MAP_TOO_LARGE_MESSAGE: &str = "LMDB's memory map does not fit into this process's address space: raise the limit (`ulimit -v`), or lower store_max_mib";

/// Why a store cannot be opened or read. The store was not changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The directory does not exist, cannot be created, or cannot be written.
    #[error(
        "cannot use the data directory {0}: {1}. Make sure that the path is a directory which this node can write to, or choose another one"
    )]
    Directory(PathBuf, String),
    /// Another process has the store open.
    #[error(
        "the data directory {0} is in use by another process: stop that process first, or choose another directory"
    )]
    InUse(PathBuf),
    /// A later version of this binary wrote the store.
    #[error(
        "{path} is in format {found}, and this binary reads up to {}: run the version that wrote it, or a later one",
        identity::FORMAT
    )]
    Newer {
        /// The directory of the store.
        path: PathBuf,
        /// The version number of the disk format that the store has.
        found: u32,
    },
    /// A later version of the state machine wrote the store.
    #[error(
        "{path} is at feature level {found}, but this program's state machine supports only level {supported}: run the version that wrote it, or a later one"
    )]
    HigherLevel {
        /// The directory of the store.
        path: PathBuf,
        /// The feature level that the store has recorded.
        found: u32,
        /// The highest feature level of this program's state machine.
        supported: u32,
    },
    /// The store belongs to another node or cluster.
    #[error(
        "{path} is another node's store: {why}. Start the node that owns this data directory, or choose another directory"
    )]
    Foreign {
        /// The directory of the store.
        path: PathBuf,
        /// Describes the mismatch, for example which node owns the store and which node tried to
        /// open it.
        why: String,
    },
    /// The disk has too little free space for the writes that opening a store requires.
    #[error("there is no space for a store (the node's database) in {0}: {1}. Nothing was changed")]
    NoRoom(PathBuf, String),
    /// The data does not fit into the process's memory.
    #[error("cannot use the data directory {0}: {1}")]
    OutOfMemory(PathBuf, String),
    /// The content of the store cannot be trusted.
    #[error("{}", damaged_store_failure(_0, _1))]
    Damaged(PathBuf, String),
}

impl OpenError {
    /// Converts an error of the storage model (`paxos-storage`) for the store in `path`.
    pub(super) fn from_fault(path: &Path, fault: Fault) -> OpenError {
        match fault {
            Fault::Full(why) | Fault::Unsettled(why) => OpenError::NoRoom(path.into(), why),
            Fault::Damaged(why) => OpenError::Damaged(path.into(), why),
            Fault::Failed(why) => OpenError::Directory(path.into(), why),
        }
    }

    pub(super) fn into_fault(self) -> Fault {
        match self {
            OpenError::NoRoom(_, why) => Fault::Full(why),
            // Report this as `Fault::Full`, because the node retries after that fault. The other
            // process will eventually close the store.
            OpenError::InUse(_) => Fault::Full(self.to_string()),
            OpenError::Damaged(_, why) => Fault::Damaged(why),
            OpenError::Directory(_, why) | OpenError::OutOfMemory(_, why) => Fault::Failed(why),
            OpenError::Newer { .. } | OpenError::HigherLevel { .. } | OpenError::Foreign { .. } => {
                Fault::Failed(self.to_string())
            }
        }
    }

    /// Classifies an I/O `error` of the operating system.
    pub(super) fn from_io(path: &Path, error: &io::Error) -> OpenError {
        if is_lmdb_disk_full_error(path, error, 0) {
            let advice = match error.kind() {
                io::ErrorKind::FileTooLarge => "let this process write larger files (`ulimit -f`)",
                _ => "free some space",
            };
            OpenError::NoRoom(path.into(), format!("{error}: {advice}"))
        } else if error.kind() == io::ErrorKind::OutOfMemory {
            OpenError::NoRoom(path.into(), MAP_TOO_LARGE_MESSAGE.into())
        } else if error.kind() == io::ErrorKind::PermissionDenied
            && let Some(file) = file_of_another_owner(path)
        {
            let why = format!(
                "{error}: the file {file} belongs to another user than the data directory, which can happen after \
                 the node was started as root. The user who runs this node must own both (`chown`)"
            );
            OpenError::Directory(path.into(), why)
        } else {
            OpenError::Directory(path.into(), error.to_string())
        }
    }

    /// Classifies an `error` that LMDB returned when it opened or read its file.
    pub(super) fn from_lmdb(path: &Path, error: heed::Error) -> OpenError {
        match error {
            // LMDB locks one byte of its lock file, using the process's PID as the offset. Locking
            // fails with `WouldBlock` if a process in another container has the same PID and uses
            // the store.
            heed::Error::Io(error) if error.kind() == io::ErrorKind::WouldBlock => OpenError::InUse(path.into()),
            heed::Error::Mdb(MdbError::ReadersFull) => OpenError::InUse(path.into()),
            heed::Error::Io(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                OpenError::NoRoom(path.into(), MAP_TOO_LARGE_MESSAGE.into())
            }
            heed::Error::Io(error) => OpenError::Directory(path.into(), error.to_string()),
            error => OpenError::Damaged(path.into(), error.to_string()),
        }
    }
}

fn damaged_store_failure(path: &Path, why: &str) -> Failure {
    Failure::Damaged(format!("{} is damaged: {why}", path.display()))
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Failure {
        match &error {
            OpenError::Damaged(path, why) => damaged_store_failure(path, why),
            OpenError::OutOfMemory(..) => Failure::OutOfMemory(error.to_string()),
            _ => Failure::Other(error.to_string()),
        }
    }
}

/// Why a commit failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaveError {
    /// There was not enough space. The store holds the previous state or, after a failed sync,
    /// possibly the new one.
    #[error("no space in the store: {0}")]
    Full(String),
    /// The commit failed in a way that leaves the disk's contents unknown, so the node must not
    /// commit again.
    #[error(transparent)]
    Fatal(Failure),
}

impl SaveError {
    pub(super) fn from_fault(path: &Path, fault: Fault) -> SaveError {
        match fault {
            Fault::Full(why) | Fault::Unsettled(why) => SaveError::Full(why),
            Fault::Damaged(why) => SaveError::Fatal(damaged_store_failure(path, &why)),
            Fault::Failed(why) => SaveError::Fatal(why.into()),
        }
    }
}

/// Classifies an `error` that LMDB returned while it committed `bytes` bytes to the store in
/// `path`.
pub(super) fn classify_commit_error(path: &Path, error: heed::Error, bytes: u64) -> Fault {
    use MdbError::{Corrupted, CursorFull, MapFull, PageFull, PageNotFound};
    match &error {
        heed::Error::Mdb(MapFull) => Fault::Full("LMDB's memory map has no space for the changed pages".into()),
        heed::Error::Io(io) if is_lmdb_disk_full_error(path, io, bytes) => Fault::Full("the disk is full".into()),
        heed::Error::Mdb(Corrupted | PageNotFound | CursorFull | PageFull) => {
            Fault::Damaged(format!("{DATA_FILE}: {error}"))
        }
        _ => Fault::Failed(error.to_string()),
    }
}
