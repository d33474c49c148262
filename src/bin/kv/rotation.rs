//! A directory of backups: `kv backup --into DIR --keep N` names a backup after the time and the
//! cluster's ID and deletes older ones, and `kv restore DIR` finds the newest.
//!
//! A cluster that has lost its data comes back under the same name, and the schedule goes on. So a
//! later file is not always a better one, and neither command goes by the time alone.
//!
//! Nothing is deleted before the new backup is durable.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]
#![allow(clippy::disallowed_methods, reason = "a backup is named after the time")]

use super::backup::{self, BackupSource};
use super::destination::{OutputDestination, file_operation_failure};
use super::output;
use super::resume::RESTORE_REVISION_JUMP_MIN;
use paxos::backup::format2::{Line, Reader};
use paxos_client::answer::Failure;
use paxos_store::Revision;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How a backup's file name begins, with `0` for any digit. The milliseconds keep the names of
/// quick successive runs distinct. A dash and the cluster's ID follow, if that is known.
const NAME_START_PATTERN: &str = "backup-00000000T000000.000Z";
const NAME_END: &str = ".ndjson";
const CLUSTER_ID_DIGITS: usize = 16;
/// A temporary file that has not changed for this long belongs to a run that was killed.
const ABANDONED_FILE_AGE_MIN: Duration = Duration::from_hours(24);

/// A file whose name is one that `kv backup --into` gives.
struct BackupFile {
    name: String,
    cluster_id: Option<u64>,
    /// Where in its cluster's history the backup was taken. `None` if the file does not begin like
    /// a backup.
    position: Option<HistoryPosition>,
}

#[derive(Clone, Copy)]
struct HistoryPosition {
    slot: u64,
    /// 0 in backup format 1, which has no revisions.
    revision: Revision,
}

impl BackupFile {
    /// Reads the beginning of the file `name`. Returns `None` if that is not the name of a backup.
    fn read(directory: &Path, name: String) -> Option<BackupFile> {
        let (start, rest) = name.strip_suffix(NAME_END)?.split_at_checked(NAME_START_PATTERN.len())?;
        let fits = |(found, form): (u8, u8)| if form == b'0' { found.is_ascii_digit() } else { found == form };
        let cluster_id = rest.strip_prefix('-').and_then(|digits| u64::from_str_radix(digits, 16).ok());
        if !start.bytes().zip(NAME_START_PATTERN.bytes()).all(fits) || rest != cluster_id_suffix(cluster_id) {
            return None;
        }
        let position = open_backup_reader(&directory.join(&name)).map(|reader| HistoryPosition {
            slot: reader.head.slot,
            revision: reader.state.map_or(0, |state| state.revision),
        });
        Some(BackupFile { name, cluster_id, position })
    }

    /// Whether this backup is known to have a state of the same cluster as `older`, and no earlier
    /// one. A node that lags or whose disk was reverted has an earlier one.
    fn supersedes(&self, older: &BackupFile) -> bool {
        let is_same_cluster = self.cluster_id.is_some() && self.cluster_id == older.cluster_id;
        is_same_cluster && self.position.zip(older.position).is_some_and(|(own, older)| own.slot >= older.slot)
    }

    /// Whether the data of this backup may have developed from that of `older`. Another cluster can
    /// have got that data only by a restore or a recovery, which raise the revision.
    fn may_descend_from(&self, older: &BackupFile) -> bool {
        // The restore reports the damage of a file that cannot be read.
        let Some((own, earlier)) = self.position.zip(older.position) else { return true };
        let is_other_cluster = self.cluster_id.zip(older.cluster_id).is_some_and(|(own, other)| own != other);
        own.revision >= earlier.revision && (!is_other_cluster || own.revision >= RESTORE_REVISION_JUMP_MIN)
    }
}

pub(crate) fn back_up_and_rotate(source: BackupSource<'_>, directory: &Path, keep: Option<u64>) -> Result<(), Failure> {
    // Do not create a missing directory: it may be on a volume that is not mounted.
    fs::read_dir(directory).map_err(|error| {
        file_operation_failure("--into needs an existing directory: cannot read", directory, &error)
    })?;
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let stream = source.open_stream()?;
    if keep.is_some() && stream.cluster_id.is_none() {
        output::print_to_stderr(
            "warning: --keep deletes no backups, because the node does not report the ID of its cluster. Upgrade all \
             nodes, and run `kv upgrade finish`",
        );
    }
    let name = backup_file_name(time, stream.cluster_id);
    let file = directory.join(&name);
    let mut summary = backup::write_backup(stream, OutputDestination::open(&file, false, "backup")?)?;
    let Rotation { expired, spared } = keep
        .map_or(Ok(Rotation::default()), |keep| plan_rotation(directory, &name, keep))
        .map_err(|error| file_operation_failure("the backup is complete, but kv cannot list", directory, &error))?;

    let mut deleted = Vec::new();
    let mut outcome = Ok(());
    for name in expired {
        let old = directory.join(&name);
        match fs::remove_file(&old) {
            Ok(()) => deleted.push(name),
            // A concurrent run has already deleted the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                outcome = Err(file_operation_failure("the backup is complete, but kv cannot delete", &old, &error))
            }
        }
    }
    summary["file"] = file.display().to_string().into();
    summary["deleted"] = deleted.into();
    summary["spared"] = spared.into();
    output::print(&summary.to_string())?;
    outcome
}

/// What `--keep` does with the files of a directory.
#[derive(Default)]
struct Rotation {
    /// The files to delete.
    expired: Vec<String>,
    /// The older backups that stay in addition to the number to keep.
    spared: Vec<String>,
}

/// Decides which files to delete, after the backup `newest` was written.
fn plan_rotation(directory: &Path, newest: &str, keep: u64) -> io::Result<Rotation> {
    let mut backups = Vec::new();
    let mut abandoned = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let Some(metadata) = entry.metadata().ok().filter(fs::Metadata::is_file) else { continue };
        if is_temporary_name(&name) {
            let is_abandoned = metadata.modified()?.elapsed().is_ok_and(|age| age > ABANDONED_FILE_AGE_MIN);
            abandoned.extend(is_abandoned.then_some(name));
        } else if name.as_str() < newest {
            // Backups that are dated later, because a clock was wrong, are left out. If they
            // counted towards the number of backups to keep, recent backups would be deleted.
            backups.extend(BackupFile::read(directory, name));
        }
    }
    backups.sort_by(|one, other| one.name.cmp(&other.name));
    let newest = BackupFile::read(directory, newest.into()).ok_or(io::ErrorKind::InvalidInput)?;
    let (series, others): (Vec<_>, Vec<_>) = backups.iter().partition(|older| newest.supersedes(older));
    let mut spared = Vec::from_iter(others.iter().map(|other| other.name.clone()));
    let expired_count = series.len().saturating_sub(usize::try_from(keep - 1).unwrap_or(usize::MAX));
    // The same cluster may have lost its keys, too: to a mistaken delete.
    let mut newest_first = [&newest].into_iter().chain(series.iter().rev().copied());
    let last_with_keys = newest_first.find(|backup| has_keys(&directory.join(&backup.name)) == Some(true));
    let mut expired = Vec::new();
    for backup in &series[..expired_count] {
        let is_last_with_keys = last_with_keys.is_some_and(|last| last.name == backup.name);
        if is_last_with_keys { &mut spared } else { &mut expired }.push(backup.name.clone());
    }
    expired.extend(abandoned);
    Ok(Rotation { expired, spared })
}

/// Returns the file that `kv restore` reads: `path` itself, or the newest backup in it if it is a
/// directory.
pub(crate) fn file_to_restore(path: &Path) -> Result<PathBuf, Failure> {
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    let refused = |why: String| Failure::Refused(format!("nothing was written, since {} {why}", path.display()));
    let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| refused(format!("cannot be read: {error}")))?;
    let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
    let mut backups = Vec::from_iter(names.filter_map(|name| BackupFile::read(path, name)));
    backups.sort_by(|one, other| other.name.cmp(&one.name));
    let (newest, older) =
        backups.split_first().ok_or_else(|| refused("is a directory without files of `kv backup --into`".into()))?;
    let file = path.join(&newest.name);
    let has_data = |backup: &&BackupFile| has_keys(&path.join(&backup.name)) == Some(true);
    // A scheduled job may already have backed up the new cluster, and that newest file is not the
    // one that the user wants to restore.
    if has_keys(&file) == Some(false) {
        let advice =
            older.iter().find(has_data).map_or_default(|it| format!(". The newest backup with keys is {}", it.name));
        return Err(refused(format!(
            "has an empty backup as its newest file, {}. Name the file to restore{advice}",
            newest.name
        )));
    }
    if let Some(other) = older.iter().filter(|older| !newest.may_descend_from(older)).find(has_data) {
        return Err(refused(format!(
            "has a newest file, {}, that lacks the data of the earlier {}: it is from another cluster, or from an \
             earlier state. Name the file to restore",
            newest.name, other.name
        )));
    }
    output::print_to_stderr(&format!("restoring {}", file.display()));
    Ok(file)
}

/// Returns whether the backup has a key that is not deleted, or `None` if the file is damaged.
fn has_keys(file: &Path) -> Option<bool> {
    let is_key = |line| match line {
        Line::Key(key) => key.record().exists(),
        Line::Entry(entry) => !entry.val.is_empty(),
        _ => false,
    };
    open_backup_reader(file)?.try_fold(false, |has_keys, line| Some(is_key(line.ok()?) || has_keys))
}

fn open_backup_reader(file: &Path) -> Option<Reader<BufReader<File>>> {
    Reader::new(BufReader::new(File::open(file).ok()?)).ok()
}

/// Returns whether `name` is the temporary file of an unfinished backup; see `destination.rs`.
fn is_temporary_name(name: &str) -> bool {
    let random = name.strip_prefix(".backup-").and_then(|rest| rest.strip_suffix(".part"));
    random.is_some_and(|random| random.len() == 6 && random.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

fn cluster_id_suffix(cluster_id: Option<u64>) -> String {
    cluster_id.map_or_default(|id| format!("-{id:0CLUSTER_ID_DIGITS$x}"))
}

/// Returns the file name for a backup that begins at `since_epoch`, counted from the Unix epoch.
fn backup_file_name(since_epoch: Duration, cluster_id: Option<u64>) -> String {
    let time = time::UtcDateTime::UNIX_EPOCH + since_epoch;
    let date = format!("{:04}{:02}{:02}", time.year(), u8::from(time.month()), time.day());
    let (hour, minute, second, millisecond) = time.as_hms_milli();
    let cluster = cluster_id_suffix(cluster_id);
    format!("backup-{date}T{hour:02}{minute:02}{second:02}.{millisecond:03}Z{cluster}{NAME_END}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_the_time_in_utc_and_the_id_of_the_cluster() {
        for (ms, time) in [
            (0, "19700101T000000.000"),
            (951_868_799_999, "20000229T235959.999"),
            (1_798_761_599_007, "20261231T235959.007"),
            (4_107_542_400_000, "21000301T000000.000"),
        ] {
            for (cluster_id, suffix) in [(None, ""), (Some(0xab), "-00000000000000ab")] {
                let name = backup_file_name(Duration::from_millis(ms), cluster_id);
                assert_eq!(name, format!("backup-{time}Z{suffix}.ndjson"));
                assert_eq!(BackupFile::read(Path::new(""), name).map(|file| file.cluster_id), Some(cluster_id));
            }
        }
    }
}
