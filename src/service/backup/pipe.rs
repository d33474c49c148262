//! Lets `kv backup --data` get its backup from the node that runs on the data directory.
//!
//! The command creates a named pipe in the directory. The node opens it, deletes its name, and
//! writes a line with the [`BackupOrigin`] and then the backup. A node that has no backup to give
//! closes the pipe without a line.
//!
//! This needs no address, login or quorum, and works at a fenced node. The permission is write
//! access to the data directory, with which `node token` could make an administrator anyway.

#![allow(clippy::disallowed_types, reason = "a named pipe is a file")]

use super::backups::BackupService;
use super::stored::{BackupOrigin, DirectoryBackup, start_backup_with_votes};
use paxos_runtime::{host, platform};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe::Sender;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The name of the pipe in the data directory.
const PIPE_FILE: &str = "backup.pipe";
/// How often the node looks for a pipe.
const NODE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the command looks whether the node has opened the pipe, or has written to it.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the command waits for the node to open the pipe.
const OPEN_TIMEOUT: Duration = NODE_POLL_INTERVAL.saturating_mul(5);
/// How long each end of the pipe waits for the other one to go on.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

/// Opens one end of the pipe `path`, without waiting for the other end.
fn open_pipe(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.custom_flags(libc::O_NONBLOCK | libc::O_NOFOLLOW).open(path)?;
    file.metadata()?.file_type().is_fifo().then_some(file).ok_or_else(|| ErrorKind::InvalidInput.into())
}

/// Asks the node that runs on `data` for a backup. Returns `None` if it gives none: it may hang,
/// have no data in memory, or be of an earlier release.
pub(super) fn request_backup(data: &Path) -> Option<DirectoryBackup> {
    let path = data.join(PIPE_FILE);
    // The request of another command goes first.
    wait_until_taken(&path);
    platform::create_named_pipe(&path).ok()?;
    let opened = open_pipe(File::options().read(true), &path);
    if let (Ok(pipe), Ok(directory)) = (&opened, data.metadata()) {
        // If this command runs as root, the node could not open the pipe otherwise.
        let _ = fchown(pipe, Some(directory.uid()), None);
    }
    wait_until_taken(&path);
    let mut stream = BufReader::new(PipeReader(opened.ok()?));
    let mut line = String::new();
    stream.read_line(&mut line).ok()?;
    Some(DirectoryBackup { origin: serde_json::from_str(&line).ok()?, stream: Box::new(stream) })
}

/// Waits until the node has deleted the name `path`. Deletes it if the node does not.
fn wait_until_taken(path: &Path) {
    let deadline = host::now() + OPEN_TIMEOUT;
    while path.exists() {
        if host::now() >= deadline {
            let _ = fs::remove_file(path);
            return;
        }
        thread::park_timeout(COMMAND_POLL_INTERVAL);
    }
}

/// Reads a pipe that does not block, and fails if nothing arrives for [`STALL_TIMEOUT`].
struct PipeReader(File);

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let deadline = host::now() + STALL_TIMEOUT;
        // Wait in short steps, because `poll` on macOS may miss the events of a named pipe.
        let step = Timespec::try_from(COMMAND_POLL_INTERVAL).map_err(io::Error::other)?;
        while host::now() < deadline {
            match self.0.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let _ = poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&step));
                }
                read => return read,
            }
        }
        Err(io::Error::new(ErrorKind::TimedOut, "the node has stopped writing it"))
    }
}

/// Writes a backup into each pipe that appears in the data directory. Runs until the task is
/// aborted.
pub(crate) async fn serve_backup_pipes(backups: Arc<BackupService>) {
    let mut writers = JoinSet::new();
    loop {
        sleep(NODE_POLL_INTERVAL).await;
        while writers.try_join_next().is_some() {}
        // Use a blocking thread, because the disk may hang.
        let path = backups.node.about.data.join(PIPE_FILE);
        let Ok(Some(pipe)) = host::spawn_blocking(move || take_pipe(&path)).await else { continue };
        let backups = backups.clone();
        host::spawn_in(&mut writers, async move {
            if let Err(error) = write_backup(&backups, pipe).await {
                tracing::warn!(%error, "this node has not written the backup that `kv backup --data` asked for");
            }
        });
    }
}

/// Opens the pipe `path`, and deletes its name. Returns `None` if there is no pipe, or if its
/// command has ended.
fn take_pipe(path: &Path) -> Option<File> {
    path.symlink_metadata().ok()?;
    let pipe = open_pipe(File::options().write(true), path);
    let _ = fs::remove_file(path);
    pipe.ok()
}

async fn write_backup(backups: &BackupService, pipe: File) -> io::Result<()> {
    let _permit = backups.acquire_permit().map_err(|error| io::Error::other(error.to_string()))?;
    let mut pipe = Sender::from_file(pipe)?;
    let node = backups.node.clone();
    let stored = node.durable_state().await.ok_or_else(|| io::Error::other("the node is stopping or overloaded"))?;
    let is_guarded = node.deployment.is_guarded();
    let start =
        move || start_backup_with_votes(&node.about.data, &node.about.cluster, node.about.node, stored, is_guarded);
    let (origin, parts): (BackupOrigin, _) = host::spawn_blocking(start).await?.map_err(io::Error::other)?;
    backups.audit.begin_record(None, "take backup", "the data directory, by `kv backup --data`").log_as_done();
    let first_line = serde_json::to_string(&origin)? + "\n";
    for part in [first_line.into_bytes()].into_iter().chain(parts) {
        timeout(STALL_TIMEOUT, pipe.write_all(&part)).await??;
    }
    Ok(())
}
