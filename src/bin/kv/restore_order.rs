//! Sorts the lines of a backup into the order in which they are restored, and groups them into
//! requests.
//!
//! A backup is sorted by key, but a store keeps its records in the order of their revisions. In the
//! backup's order they would leave a third of each page empty, and the restored store could be
//! larger than its original. Only the place of each line is kept in memory.

use super::backup_input::{BackupInput, LinePlace};
use paxos::backup::format2::Line;
use paxos_store::Revision;

/// The target size of one restore request, in bytes of keys and values.
const RESTORE_BATCH_TARGET_BYTES: usize = 256 << 10;

/// The stages of a restore, in order. Each stage writes one kind of line of the backup. After the
/// last stage, the restore sets the version floor (the version that absent keys report), the
/// settings and the users.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RestoreStage {
    /// Keys without a lease, if the TTL of a lease starts to run as soon as it is restored.
    ValuesBeforeLeases,
    Leases,
    Values,
    /// Tombstones (deleted keys) come last. The cluster may garbage-collect them during the
    /// restore, and then rejects entries with older versions. A rejected value would be lost,
    /// whereas a rejected tombstone is harmless: the key reads as deleted either way.
    Tombstones,
}

/// A line that is restored in one of the stages.
pub(super) struct StagedLine {
    stage: RestoreStage,
    revision: Revision,
    /// The approximate size of its key and value.
    bytes: u32,
    place: LinePlace,
}

/// The lines of a backup, without those of users and roles.
#[derive(Default)]
pub(super) struct RestoreOrder(Vec<StagedLine>);

impl RestoreOrder {
    /// Adds `line`, which is at `place`. Returns false if it belongs to no stage.
    pub(super) fn try_add(&mut self, line: &Line, place: LinePlace) -> bool {
        let stage_of_key = |exists, lease| match (exists, lease) {
            (true, 0) => RestoreStage::ValuesBeforeLeases,
            (true, _) => RestoreStage::Values,
            (false, _) => RestoreStage::Tombstones,
        };
        let (stage, revision, bytes) = match line {
            Line::Entry(entry) => (stage_of_key(!entry.val.is_empty(), 0), 0, entry.key.len() + entry.val.len()),
            Line::Key(key) => {
                let record = key.record();
                (stage_of_key(record.exists(), record.lease), record.mod_revision, record.size())
            }
            Line::Lease(_) => (RestoreStage::Leases, 0, 0),
            _ => return false,
        };
        self.0.push(StagedLine { stage, revision, bytes: bytes as u32, place });
        true
    }

    /// Sorts the lines, and returns those of each stage. `do_leases_wait` says whether the cluster
    /// lets no lease expire until the restore ends. All keys can then be restored in one order.
    pub(super) fn stages(&mut self, do_leases_wait: bool) -> impl Iterator<Item = (RestoreStage, &[StagedLine])> {
        for line in self.0.iter_mut().filter(|line| do_leases_wait && line.stage == RestoreStage::ValuesBeforeLeases) {
            line.stage = RestoreStage::Values;
        }
        self.0.sort_unstable_by_key(|line| (line.stage, line.revision, line.place));
        self.0.chunk_by(|one, next| one.stage == next.stage).map(|lines| (lines[0].stage, lines))
    }
}

/// Returns the bodies of the requests that restore `lines`. Each has up to `count_max` lines in the
/// JSON field `name`.
pub(super) fn request_bodies<'a>(
    input: &'a BackupInput,
    mut lines: &'a [StagedLine],
    name: &'a str,
    count_max: usize,
) -> impl Iterator<Item = Result<String, String>> + 'a {
    std::iter::from_fn(move || {
        let mut bytes = lines.first()?.bytes as usize;
        let fits = |line: &&StagedLine| {
            bytes += line.bytes as usize;
            bytes <= RESTORE_BATCH_TARGET_BYTES
        };
        let count = 1 + lines[1..].iter().take(count_max - 1).take_while(fits).count();
        let batch = lines.split_off(..count)?;
        let texts: Result<Vec<String>, String> = batch.iter().map(|line| input.read_line(line.place)).collect();
        Some(texts.map(|texts| format!("{{\"{name}\":[{}]}}", texts.join(","))))
    })
}
