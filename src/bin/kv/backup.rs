//! `kv backup`: writes a point-in-time copy of a cluster's state to a file or a pipe.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use super::destination::{self, OutputDestination, StagedFile};
use super::output;
use super::refusals::RejectionReason;
use paxos::backup::format2::{Line, Reader, Users};
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, ResponseStream, with};
use paxos_runtime::cluster::retirement::Successor;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;

/// Where a backup comes from.
#[derive(Clone, Copy)]
pub(crate) enum BackupSource<'a> {
    Cluster(&'a Client),
    /// The local state of one node, which can be read without a quorum.
    Node(&'a Client),
    Directory(&'a Path),
}

/// A backup that has begun.
pub(super) struct BackupStream {
    bytes: Box<dyn Read>,
    /// The ID of the cluster. Feature level 0 has none, and nodes up to 0.6 do not report it.
    pub(super) cluster_id: Option<u64>,
}

impl From<ResponseStream> for BackupStream {
    fn from(response: ResponseStream) -> BackupStream {
        let cluster_id = response.cluster_id.as_ref().and_then(|id| u64::from_str_radix(id, 16).ok());
        BackupStream { bytes: Box::new(response), cluster_id }
    }
}

impl BackupSource<'_> {
    /// Starts the backup, and returns the stream of its bytes. Warns the user if the backup comes
    /// from a single node, and may therefore be stale.
    pub(super) fn open_stream(self) -> Result<BackupStream, Failure> {
        let staleness_warning = "The backup lacks the writes that this node has missed, even acknowledged ones. If \
        another node is left, back that node up too, and use the backup with the highest `slot`";
        match self {
            BackupSource::Cluster(client) => match request_backup_stream(client, "") {
                Ok(stream) => Ok(stream.into()),
                Err(Failure::Refused(why)) if !RejectionReason::RestoreUnfinished.matches_error_message(&why) => {
                    Err(Failure::Refused(format!(
                        "{why}. Without a quorum, `kv backup --local` backs up the state of one running node, and \
                     `kv backup --data DIR` backs up a stopped node"
                    )))
                }
                Err(failure) => Err(failure),
            },
            BackupSource::Node(client) => {
                let stream = request_backup_stream(client, "consistency=local").map_err(|failure| match failure {
                    Failure::Refused(why) if !RejectionReason::RestoreUnfinished.matches_error_message(&why) => {
                        Failure::Refused(format!("{why}. Alternatively, `kv backup --data DIR` takes the backup directly from a node's data directory"))
                    }
                    other => other,
                })?;
                output::print_to_stderr(&format!("warning: no quorum has confirmed this backup. {staleness_warning}"));
                Ok(stream.into())
            }
            BackupSource::Directory(data) => {
                let data = paxos_runtime::storage::resolve_data_directory(data);
                let paxos::DirectoryBackup { origin, stream } =
                    paxos::backup_of_directory(&data, paxos::daemon::was_guarded(&data)).map_err(Failure::Refused)?;
                let votes = origin.undecided_entries;
                let entries = if votes == 1 { "entry" } else { "entries" };
                output::print_to_stderr(&format!(
                    "warning: this is a backup of one node's disk. {staleness_warning}. It includes {votes} {entries} that the \
                     node has only voted for, so it may contain a write for which the client got a conflict or a refusal"
                ));
                // Only warn: a backup replaces nothing, and it is how an operator keeps the data of
                // a directory before moving it aside.
                if let Some(successor) = Successor::find(&data) {
                    output::print_to_stderr(&format!(
                        "warning: {} is retired: a recovery has replaced its cluster, so this backup lacks all later \
                         writes. {successor}",
                        data.display()
                    ));
                }
                Ok(BackupStream { bytes: stream, cluster_id: origin.cluster_id })
            }
        }
    }
}

/// Starts a backup. `parameter` is an extra query parameter, or empty.
pub(super) fn request_backup_stream(client: &Client, parameter: &str) -> Result<ResponseStream, Failure> {
    let path = "/backup?format=2";
    client.stream(&if parameter.is_empty() { path.to_owned() } else { with(path, parameter) })
}

/// Runs `kv backup FILE`.
pub(crate) fn run(source: BackupSource<'_>, file: &Path, force: bool) -> Result<(), Failure> {
    let destination = OutputDestination::open(file, force, "backup")?;
    destination::print_summary(file, "backup", &write_backup(source.open_stream()?, destination)?)
}

/// Writes a backup to `destination`, and returns a summary.
pub(super) fn write_backup(backup: BackupStream, destination: OutputDestination) -> Result<Value, Failure> {
    let summary = match destination {
        OutputDestination::Stream(output) => write_to_stream(backup, output)?,
        OutputDestination::File(staged) => write_to_file(backup, staged)?,
    };
    if summary["users"] == json!(Users::LeftOut) {
        output::print_to_stderr(
            "warning: the users are not in this backup, since only an administrator may back them up",
        );
    }
    Ok(summary)
}

/// A reader that copies everything it reads to `output`, like `tee`.
struct TeeReader<R, W> {
    input: R,
    output: W,
    /// The error from writing to `output`, if any.
    write_error: Option<io::Error>,
}

impl<R: Read, W: Write> Read for TeeReader<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let written = self.output.write_all(&buffer[..length]).and_then(|()| self.output.flush());
        if let Err(error) = written {
            self.write_error = Some(error);
            return Err(io::Error::other("the output failed"));
        }
        Ok(length)
    }
}

/// Streams a backup to `output`, verifying it on the way. If the backup is incomplete, the command
/// fails and leaves partial output.
fn write_to_stream(backup: BackupStream, output: impl Write) -> Result<Value, Failure> {
    let mut tee = TeeReader { input: backup.bytes, output, write_error: None };
    let read = verify_and_summarize(&mut tee);
    read.map_err(|why| {
        Failure::Refused(match tee.write_error {
            Some(error) => format!("the output is not a complete backup: cannot write to the output: {error}"),
            None => format!("the output is not a complete backup: it {why}"),
        })
    })
}

/// Writes a backup to a temporary file, verifies it by reading it back, and only then renames it.
fn write_to_file(mut backup: BackupStream, mut staged: StagedFile) -> Result<Value, Failure> {
    let copied = io::copy(&mut backup.bytes, staged.file());
    copied.map_err(|error| {
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let remedy = if is_full { ". Free some space, or write the backup to another file system" } else { "" };
        Failure::Refused(format!("the backup was interrupted: {error}{remedy}"))
    })?;
    let summary = verify_file(staged.file()).map_err(|why| Failure::Refused(format!("the received backup {why}")))?;
    staged.commit()?;
    Ok(summary)
}

/// Verifies the backup in a file from its beginning, and returns a summary.
fn verify_file(backup: &mut File) -> Result<Value, String> {
    backup.rewind().map_err(|error| format!("cannot be read: {error}"))?;
    verify_and_summarize(backup)
}

/// Reads a backup to its end, which verifies its checksum. Returns a summary.
fn verify_and_summarize(backup: impl Read) -> Result<Value, String> {
    let mut reader = Reader::new(BufReader::new(backup))?;
    let mut count = 0u64;
    for line in &mut reader {
        count += u64::from(matches!(line?, Line::Key(_) | Line::Entry(_)));
    }
    let mut summary = json!({"cluster": reader.head.cluster, "slot": reader.head.slot, "entries": count});
    if let Some(state) = reader.state {
        summary["users"] = json!(state.users);
    }
    Ok(summary)
}
