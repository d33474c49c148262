//! Why a store could not be opened, and why a commit failed.
//!
//! This module sorts the errors of the operating system and of LMDB into a few causes, so that a
//! caller can decide what to do next.

use super::identity;
use super::space::full_disk::is_disk_full;
use crate::util::private_files::file_of_another_owner;
use heed::MdbError;
use paxos_model::storage::Fault;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// What is wrong, and what to do, if the system has no memory for a store.
const MAP_TOO_LARGE: &str =
    "LMDB's map does not fit into the address space: allow this process more (`ulimit -v`), or lower store_max_mib";

/// Why a store cannot be opened or read. The store was not changed.
#[derive(Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The directory does not exist, cannot be created, or cannot be written.
    Directory(PathBuf, String),
    /// Another process has the store open.
    InUse(PathBuf),
    /// A later version of this program wrote the store.
    Newer {
        /// The directory of the store.
        path: PathBuf,
        /// The format of the store.
        found: u32,
    },
    /// The store belongs to another node or cluster.
    Foreign {
        /// The directory of the store.
        path: PathBuf,
        /// The owner of the store, and the node that tried to open it.
        why: String,
    },
    /// The disk lacks room for the bytes that opening a store writes.
    NoRoom(PathBuf, String),
    /// The content of the store cannot be trusted.
    Damaged(PathBuf, String),
}

impl OpenError {
    pub(super) fn of_fault(path: &Path, fault: Fault) -> OpenError {
        match fault {
            Fault::Full(why) | Fault::Unsettled(why) => OpenError::NoRoom(path.into(), why),
            Fault::Damaged(why) => OpenError::Damaged(path.into(), why),
            Fault::Failed(why) => OpenError::Directory(path.into(), why),
        }
    }

    pub(super) fn into_fault(self) -> Fault {
        match self {
            OpenError::NoRoom(_, why) => Fault::Full(why),
            // Like a lack of space, a reader goes away by itself.
            OpenError::InUse(_) => Fault::Full(self.to_string()),
            OpenError::Damaged(_, why) => Fault::Damaged(why),
            OpenError::Directory(_, why) => Fault::Failed(why),
            OpenError::Newer { .. } | OpenError::Foreign { .. } => Fault::Failed(self.to_string()),
        }
    }

    /// Whether `message` has the text of [`OpenError::Damaged`] for the store in `path`. The
    /// released functions that start and run a node return only text.
    pub(crate) fn tells_damage(message: &str, path: &Path) -> bool {
        message.contains(&format!("{} is damaged: ", path.display()))
    }

    /// The meaning of an `error` of the operating system.
    pub(super) fn from_io(path: &Path, error: &io::Error) -> OpenError {
        if is_disk_full(path, error, 0) {
            let advice = match error.kind() {
                io::ErrorKind::FileTooLarge => "let this process write larger files (`ulimit -f`)",
                _ => "free some space",
            };
            OpenError::NoRoom(path.into(), format!("{error}: {advice}"))
        } else if error.kind() == io::ErrorKind::OutOfMemory {
            OpenError::NoRoom(path.into(), MAP_TOO_LARGE.into())
        } else if error.kind() == io::ErrorKind::PermissionDenied
            && let Some(file) = file_of_another_owner(path)
        {
            let why = format!(
                "{error}: its file {file} belongs to another user than the directory, as after a start by root. The user of this node \
                 must own both (`chown`)"
            );
            OpenError::Directory(path.into(), why)
        } else {
            OpenError::Directory(path.into(), error.to_string())
        }
    }

    /// The meaning of an `error` that LMDB returned when it opened or read its file.
    pub(super) fn from_lmdb(path: &Path, error: heed::Error) -> OpenError {
        match error {
            // LMDB locks one byte of its lock file, using the process's PID as the offset. Locking
            // fails with `WouldBlock` if a process in another container has the same PID and uses
            // the store.
            heed::Error::Io(error) if error.kind() == io::ErrorKind::WouldBlock => OpenError::InUse(path.into()),
            heed::Error::Mdb(MdbError::ReadersFull) => OpenError::InUse(path.into()),
            heed::Error::Io(error) if error.kind() == io::ErrorKind::OutOfMemory => {
                OpenError::NoRoom(path.into(), MAP_TOO_LARGE.into())
            }
            heed::Error::Io(error) => OpenError::Directory(path.into(), error.to_string()),
            error => OpenError::Damaged(path.into(), error.to_string()),
        }
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::Directory(path, why) => write!(
                f,
                "cannot use the data directory {}: {why}. Make it a directory that this node can write, or name another one",
                path.display()
            ),
            OpenError::InUse(path) => write!(
                f,
                "the data directory {} is in use by another process: stop that first, or name another directory",
                path.display()
            ),
            OpenError::Newer { path, found } if identity::is_known(*found) => write!(
                f,
                "{} is in format {found}, of a feature level that this program's state machine lacks: run the program that wrote it",
                path.display()
            ),
            OpenError::Newer { path, found } if *found > identity::DRAFT_FACTOR => write!(
                f,
                "{} is in draft {} of format {}, which no release reads: run the version that wrote it, \
                 and move its data by a backup",
                path.display(),
                found % identity::DRAFT_FACTOR,
                found / identity::DRAFT_FACTOR
            ),
            OpenError::Newer { path, found } => write!(
                f,
                "{} is in format {found}, and this binary reads up to {}: run the version that wrote it, or a later one",
                path.display(),
                identity::FORMAT
            ),
            OpenError::Foreign { path, why } => write!(
                f,
                "{} is another node's store: {why}. Start the node that it belongs to, or name another directory",
                path.display()
            ),
            OpenError::NoRoom(path, why) => {
                write!(f, "there is no space for a store in {}: {why}. Nothing was changed", path.display())
            }
            OpenError::Damaged(path, why) => write!(
                f,
                "{} is damaged: {why}. It is left as it is. Replace the node (`node replace`): a node that lost votes must \
                 not take part under its old number, and a copy of its data from before those votes lacks them too",
                path.display()
            ),
        }
    }
}

impl std::error::Error for OpenError {}

/// Why a commit failed.
#[derive(Debug, PartialEq, Eq)]
pub enum CommitError {
    /// There is no room. The store normally still holds the previously committed state, but after a
    /// failed sync it may hold the new one. [`Store::load`](super::Store::load) tells which.
    Full(String),
    /// Any other failure. It is unknown whether the disk holds the new state or the previous one,
    /// so nothing more may be committed.
    Failed(String),
}

impl CommitError {
    pub(super) fn of_fault(path: &Path, fault: Fault) -> CommitError {
        match fault {
            Fault::Full(why) | Fault::Unsettled(why) => CommitError::Full(why),
            Fault::Damaged(why) => CommitError::damaged(path, why),
            Fault::Failed(why) => CommitError::Failed(why),
        }
    }

    pub(super) fn damaged(path: &Path, why: String) -> CommitError {
        CommitError::Failed(OpenError::Damaged(path.into(), why).to_string())
    }

    /// The meaning of an `error` that LMDB returned for a commit of `bytes` bytes to the store in
    /// `path`.
    pub(super) fn from_lmdb(path: &Path, error: heed::Error, bytes: u64) -> CommitError {
        match &error {
            heed::Error::Mdb(MdbError::MapFull) => {
                CommitError::Full("LMDB's map has no space for the changed pages".into())
            }
            heed::Error::Io(io) if is_disk_full(path, io, bytes) => CommitError::Full("the disk is full".into()),
            heed::Error::Mdb(
                MdbError::Corrupted | MdbError::PageNotFound | MdbError::CursorFull | MdbError::PageFull,
            ) => CommitError::damaged(path, format!("{}: {error}", super::lmdb::file_names::FILE)),
            _ => CommitError::Failed(error.to_string()),
        }
    }
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommitError::Full(why) => write!(f, "no space in the store: {why}"),
            CommitError::Failed(why) => write!(f, "a commit failed: {why}"),
        }
    }
}

impl std::error::Error for CommitError {}
