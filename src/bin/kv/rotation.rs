//! A directory of backups: `kv backup --into DIR --keep N` names a backup after the time and
//! deletes older ones, and `kv restore DIR` finds the newest.
//!
//! Nothing is deleted before the new backup is durable. A backup is deleted only if it is a regular
//! file, its name matches [`BACKUP_NAME_PATTERN`], and it is from the same cluster.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]
#![allow(clippy::disallowed_methods, reason = "a backup is named after the time")]

use super::backup::{self, BackupSource};
use super::destination::file_operation_failure;
use super::output;
use paxos::backup::format2::{Line, Reader};
use paxos_client::answer::Failure;
use serde_json::Value;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The pattern of a backup's file name, with `0` for any digit. The milliseconds keep the names of
/// quick successive runs distinct.
const BACKUP_NAME_PATTERN: &str = "backup-00000000T000000.000Z.ndjson";
const SECONDS_PER_DAY: u64 = 86_400;
/// A temporary file that has not changed for this long belongs to a run that was killed.
const ABANDONED_FILE_AGE_MIN: Duration = Duration::from_secs(SECONDS_PER_DAY);

pub(crate) fn back_up_and_rotate(source: BackupSource<'_>, directory: &Path, keep: Option<u64>) -> Result<(), Failure> {
    // Do not create a missing directory: it may be on a volume that is not mounted.
    fs::read_dir(directory).map_err(|error| {
        file_operation_failure("--into needs an existing directory: cannot read", directory, &error)
    })?;
    let name = backup_file_name_for_time(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    let file = directory.join(&name);
    let mut summary = backup::write_backup(source, &file, false)?;
    let expired =
        keep.map_or(Ok(Vec::new()), |keep| expired_and_abandoned_files(directory, &name, &summary["cluster"], keep));
    let expired = expired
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
    output::print(&summary.to_string())?;
    outcome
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
    let mut names = Vec::from_iter(names.filter(|name| is_backup_name(name)));
    names.sort();
    let newest = names.pop().ok_or_else(|| refused("is a directory without files of `kv backup --into`".into()))?;
    let file = path.join(&newest);
    // Do not pick an empty backup. A scheduled job may already have backed up the new, empty
    // cluster, and that newest file is not the one that the user wants to restore.
    if has_no_keys(&file) {
        let older = names.iter().rev().find(|name| !has_no_keys(&path.join(name)));
        let advice = older.map_or(String::new(), |name| format!(". The newest backup with keys is {name}"));
        return Err(refused(format!(
            "has an empty backup as its newest file, {newest}. Name the file to restore{advice}"
        )));
    }
    output::print_to_stderr(&format!("restoring {}", file.display()));
    Ok(file)
}

/// Returns whether the backup has no keys. Returns false for a damaged file, so that the restore
/// reports the damage.
fn has_no_keys(file: &Path) -> bool {
    let is_no_key = |line| matches!(line, Ok(line) if !matches!(line, Line::Key(_) | Line::Entry(_)));
    open_backup_reader(file).is_some_and(|mut reader| reader.all(is_no_key))
}

fn open_backup_reader(file: &Path) -> Option<Reader<BufReader<File>>> {
    Reader::new(BufReader::new(File::open(file).ok()?)).ok()
}

/// Returns the files to delete: the oldest backups, and abandoned temporary files. `keep` is the
/// number of backups that remain, counting the one named `newest`.
fn expired_and_abandoned_files(directory: &Path, newest: &str, cluster: &Value, keep: u64) -> io::Result<Vec<String>> {
    let mut older = Vec::new();
    let mut abandoned = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let Some(metadata) = entry.metadata().ok().filter(fs::Metadata::is_file) else { continue };
        // Ignore backups that are dated later than `newest`, which can happen if a clock was wrong.
        // If they counted towards the number of backups to keep, recent backups would be deleted.
        if is_backup_name(&name) && name.as_str() < newest && is_backup_of_cluster(&entry.path(), cluster) {
            older.push(name);
        } else if is_temporary_name(&name)
            && metadata.modified()?.elapsed().is_ok_and(|age| age > ABANDONED_FILE_AGE_MIN)
        {
            abandoned.push(name);
        }
    }
    older.sort();
    older.truncate(older.len().saturating_sub(usize::try_from(keep - 1).unwrap_or(usize::MAX)));
    older.extend(abandoned);
    Ok(older)
}

fn is_backup_name(name: &str) -> bool {
    let fits = |(found, form): (u8, u8)| if form == b'0' { found.is_ascii_digit() } else { found == form };
    name.len() == BACKUP_NAME_PATTERN.len() && name.bytes().zip(BACKUP_NAME_PATTERN.bytes()).all(fits)
}

/// Returns whether `name` is the temporary file of an unfinished backup; see `destination.rs`.
fn is_temporary_name(name: &str) -> bool {
    let random = name.strip_prefix(".backup-").and_then(|rest| rest.strip_suffix(".part"));
    random.is_some_and(|random| random.len() == 6 && random.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

fn is_backup_of_cluster(file: &Path, cluster: &Value) -> bool {
    open_backup_reader(file).is_some_and(|reader| *cluster == *reader.head.cluster)
}

/// Returns the file name for a backup that begins at `time`, counted from the Unix epoch.
fn backup_file_name_for_time(time: Duration) -> String {
    let date = date_from_epoch_days(time.as_secs() / SECONDS_PER_DAY);
    let hour = time.as_secs() / 3600 % 24;
    let minute = time.as_secs() / 60 % 60;
    let second = time.as_secs() % 60;
    format!("backup-{date}T{hour:02}{minute:02}{second:02}.{:03}Z.ndjson", time.subsec_millis())
}

/// Returns the date that is `days` after 1 January 1970, as YYYYMMDD.
fn date_from_epoch_days(mut days: u64) -> String {
    let mut year: u64 = 1970;
    loop {
        let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let february = if is_leap { 29 } else { 28 };
        for (month, length) in (1..).zip([31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]) {
            if days < length {
                return format!("{year:04}{month:02}{:02}", days + 1);
            }
            days -= length;
        }
        year += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_the_time_in_utc() {
        for (ms, time) in [
            (0, "19700101T000000.000"),
            (951_868_799_999, "20000229T235959.999"),
            (1_798_761_599_007, "20261231T235959.007"),
            (4_107_542_400_000, "21000301T000000.000"),
        ] {
            let name = backup_file_name_for_time(Duration::from_millis(ms));
            assert_eq!(name, format!("backup-{time}Z.ndjson"));
            assert!(is_backup_name(&name));
        }
    }
}
