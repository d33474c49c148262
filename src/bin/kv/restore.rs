//! `kv restore`: writes a backup to an empty cluster.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::saved;
use paxos::RESTORE_MAX;
use paxos::backup::{Entries, Head};
use paxos::model::kv::Entry;
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::Client;
use serde_json::{Value, json};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::Duration;

/// Entries are collected until they have about this many bytes, and then sent as one request.
const REQUEST_BYTES: usize = 256 << 10;
/// How many times a request is sent to all nodes in turn before the restore gives up.
const ROUNDS: u64 = 10;
/// The pause between two such rounds.
const PAUSE: Duration = Duration::from_millis(500);

/// Writes all entries of the backup in `path` with their versions, and then restores the version
/// floor, which is the version reported for keys without an entry. Returns a summary.
///
/// Values are written before tombstones (entries of deleted keys). Once the cluster has tombstones,
/// it may garbage-collect them, even during the restore. That raises the floor, and the cluster
/// then rejects entries with older versions. A rejected value would be lost. A rejected tombstone
/// is harmless: the key reads as deleted, just as if its tombstone had been collected.
pub(crate) fn restore(client: &Client, path: &Path, resume: bool) -> Result<Value, Failure> {
    let bad_file = |why: String| Failure::Refused(format!("nothing was written, since {} {why}", path.display()));
    let mut input = saved::open(path).map_err(|error| bad_file(format!("cannot be read: {error}")))?;
    let head = read_all(&mut input, |_| Ok(())).map_err(|stopped| stopped.into_failure(bad_file))?;
    if !resume {
        refuse_unless_empty(client)?;
    }
    let mut restore = Restore { client, session: client.open_session()?, sequence: 0, restored: 0, present: 0 };
    let floor = restore.run(&mut input, &head);
    client.end_session(&restore.session);
    let Restore { restored, present, sequence, .. } = restore;
    let floor = floor.map_err(|failure| match failure {
        Failure::Conflict(entry) => Failure::Conflict(entry),
        Failure::Usage(why) => Failure::Usage(format!(
            "{restored} entries were restored; the cluster refuses the next ones for good: {why}"
        )),
        Failure::Refused(why) | Failure::Declined(why) if sequence == 1 => {
            Failure::Refused(format!("nothing was written: {why}"))
        }
        Failure::Refused(why) | Failure::Declined(why) | Failure::Unknown(why) | Failure::SessionLost(why) => {
            Failure::Unknown(format!("{restored} entries were restored; go on with --resume: {why}"))
        }
    })?;
    Ok(json!({"cluster": head.cluster, "restored": restored, "present": present, "floor": floor}))
}

/// Why [`read_all`] stopped before the end of the file.
enum Stopped {
    /// The file cannot be read, or is damaged.
    File(String),
    /// The function that was called for an entry failed.
    Entry(Failure),
}

impl Stopped {
    fn into_failure(self, bad_file: impl FnOnce(String) -> Failure) -> Failure {
        match self {
            Stopped::File(why) => bad_file(why),
            Stopped::Entry(failure) => failure,
        }
    }
}

/// Reads the whole file from its beginning and calls `each` for every entry.
fn read_all(input: &mut File, mut each: impl FnMut(Entry) -> Result<(), Failure>) -> Result<Head, Stopped> {
    let text = saved::from_beginning(input).map_err(|error| Stopped::File(format!("cannot be read: {error}")))?;
    let mut entries = Entries::new(text).map_err(Stopped::File)?;
    for entry in &mut entries {
        each(entry.map_err(Stopped::File)?).map_err(Stopped::Entry)?;
    }
    Ok(entries.head)
}

/// Fails unless the cluster is empty, meaning that no key was ever written or deleted. To find out,
/// it starts a backup of the cluster: the backup must have no entries, and its version floor must
/// be 0.
fn refuse_unless_empty(client: &Client) -> Result<(), Failure> {
    let failed = |why| Failure::Refused(format!("nothing was written; the backup of the cluster {why}"));
    let mut entries = Entries::new(BufReader::new(client.stream("/backup")?)).map_err(failed)?;
    let floor = entries.head.floor;
    match entries.next().transpose().map_err(failed)? {
        None if floor == 0 => Ok(()),
        None => Err(Failure::Refused("nothing was written: the cluster has had keys, which were deleted".into())),
        Some(entry) => {
            let kind = if entry.val.is_empty() { "a deleted key" } else { "a key" };
            let why = format!("nothing was written: the cluster is not empty, it has {kind}, {:?}", entry.key);
            Err(Failure::Refused(why))
        }
    }
}

/// A restore that is under way. All its requests are operations of one session.
struct Restore<'a> {
    client: &'a Client,
    session: String,
    /// The number of the latest operation.
    sequence: u64,
    /// Entries that were written.
    restored: u64,
    /// Entries that the cluster had already.
    present: u64,
}

impl Restore<'_> {
    /// Restores the entries that have a value, then the tombstones, and then the version floor.
    /// Returns the cluster's resulting floor.
    fn run(&mut self, input: &mut File, head: &Head) -> Result<u64, Failure> {
        for deleted in [false, true] {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            let read = read_all(input, |entry| {
                if entry.val.is_empty() != deleted {
                    return Ok(());
                }
                let size = entry.key.len() + entry.val.len();
                if batch.len() >= RESTORE_MAX || !batch.is_empty() && bytes + size > REQUEST_BYTES {
                    self.write(&std::mem::take(&mut batch))?;
                    bytes = 0;
                }
                bytes += size;
                batch.push(entry);
                Ok(())
            });
            read.map_err(|stopped| {
                stopped.into_failure(|why| Failure::Refused(format!("the file changed during the restore: it {why}")))
            })?;
            if !batch.is_empty() {
                self.write(&batch)?;
            }
        }
        let answer = self.send(&json!({"floor": head.floor}))?;
        answer["floor"].as_u64().ok_or_else(|| Failure::Unknown(format!("the floor was answered with {answer}")))
    }

    fn write(&mut self, batch: &[Entry]) -> Result<(), Failure> {
        let answer = self.send(&json!({"entries": batch}))?;
        self.restored += answer["restored"].as_u64().unwrap_or_default();
        self.present += answer["present"].as_u64().unwrap_or_default();
        Ok(())
    }

    /// Sends the next operation of the session, again and again until it is done.
    fn send(&mut self, body: &Value) -> Result<Value, Failure> {
        self.sequence += 1;
        let body = body.to_string();
        let mut round = 1;
        // Why an earlier attempt may have been done.
        let mut unknown = None;
        loop {
            let mut request = self.client.request("POST", "/restore", answer::is_restored);
            request.body.clone_from(&body);
            match self.client.write_in(&self.session, self.sequence, request) {
                Err(Failure::Refused(_)) if round < ROUNDS => {}
                Err(Failure::Unknown(why)) if round < ROUNDS => unknown = Some(why),
                done => return done.map_err(|failure| failure.after_unknown(unknown.as_deref())),
            }
            round += 1;
            std::thread::park_timeout(PAUSE);
        }
    }
}
