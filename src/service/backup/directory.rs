//! Backs up a data directory, whether its node is running or not.
//!
//! Reading a store takes as much memory as its node needs, and a container's limit does not hold
//! that twice. So a running node is asked to write the backup from the state that it has in memory:
//! see [`super::pipe`]. The files are read only if no node does that.

use super::format::Parts;
use super::pipe;
use super::stored::{DirectoryBackup, start_backup_with_votes};
use paxos_runtime::memory::run_beside_node;
use paxos_runtime::storage::disk::{peek_of, peek_with_optional_lock};
use paxos_runtime::storage::location::check_no_broken_link;
use paxos_runtime::storage::{OpenError, is_in_use, lock_for_reading};
use paxos_store::Mvcc;
use std::io::{self, BufRead, Read};
use std::path::Path;

/// Creates a backup from the data directory `data`.
/// The backup includes the log entries that the node has accepted but does not know to be decided.
/// `was_guarded` says that the node refused strangers even without users when it last ran.
pub fn backup_from_data_directory(data: &Path, was_guarded: bool) -> Result<DirectoryBackup, String> {
    check_no_broken_link(data)?;
    if !is_in_use(data) {
        return read_files(data, was_guarded);
    }
    if let Some(backup) = pipe::request_backup(data) {
        return Ok(backup);
    }
    let path = data.to_owned();
    run_beside_node(move || read_files(&path, was_guarded)).map_err(|why| {
        format!(
            "the node that runs on {} does not write the backup itself, and {why}. Stop the node and run this \
             command again, or use `kv backup --local`",
            data.display()
        )
    })?
}

fn read_files(data: &Path, was_guarded: bool) -> Result<DirectoryBackup, String> {
    let read = peek_of::<Mvcc>(data).or_else(|error| match error {
        // A read beside a running node writes to LMDB's reader table, which needs permission and
        // space. A stopped node can be locked out instead.
        OpenError::Directory(..) | OpenError::NoRoom(..) => {
            peek_with_optional_lock(data, Some(&lock_for_reading(data).ok_or(error)?))
        }
        _ => Err(error),
    });
    let (identity, stored) = read.map_err(|error| error.to_string())?;
    let (origin, parts) =
        start_backup_with_votes(data, &identity.cluster, identity.node, stored.unwrap_or_default(), was_guarded)?;
    Ok(DirectoryBackup { origin, stream: Box::new(PartsReader { parts, part: io::Cursor::default() }) })
}

/// Adapts [`Parts`], an iterator over the byte chunks of a backup, to the [`Read`] trait.
struct PartsReader {
    parts: Parts,
    part: io::Cursor<Vec<u8>>,
}

impl Read for PartsReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.fill_buf()?.is_empty()
            && let Some(part) = self.parts.next()
        {
            self.part = io::Cursor::new(part);
        }
        self.part.read(buffer)
    }
}
