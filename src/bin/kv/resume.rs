//! Decides whether `--resume` may continue a restore, by comparing a backup of the cluster with the
//! input.
//!
//! The cluster knows whether a restore is unfinished, but not which backup it came from. So the
//! cluster must hold only data that a restore of this input would have written. Then resuming
//! overwrites no client's write, and ends in the same state as an uninterrupted restore.

use super::{backup, output};
use paxos::backup::format2::{Line, Reader};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use paxos_store::{Account, LeaseId, Record, Revision, Roles};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::sync::Arc;

/// A restore begins by raising the cluster's revision to at least the
/// backup's revision plus this amount.
pub(super) const RESTORE_REVISION_JUMP_MIN: Revision = 1 << 30;

/// Where the data to restore comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoreSource {
    File,
    /// A running etcd that is being imported. Some of its leases may have ended since the earlier,
    /// interrupted import.
    Etcd,
}

/// The state in which an earlier run of the restore has left the cluster.
pub(super) enum EarlierRestoreState {
    /// It is safe to resume: the earlier restore was interrupted, or running it again would only
    /// repeat the same writes.
    Resumable,
    /// The restore has finished. Resuming would undo later changes to users, settings and leases,
    /// and compact the history. `keys` counts the keys of the input. `floor` is the cluster's
    /// version floor: the version that absent keys report.
    Complete { keys: u64, floor: u64 },
}

/// Reads the keys of a backup in order. On the way, it collects the IDs of the backup's leases, and
/// the hashes of its users' tokens and passwords.
struct BackupKeyReader<R, F> {
    reader: Reader<R>,
    /// Builds the error for a backup that cannot be read.
    unreadable: F,
    leases: BTreeSet<LeaseId>,
    token_hashes: BTreeSet<Arc<str>>,
}

impl<R: BufRead, F: Fn(String) -> Failure> BackupKeyReader<R, F> {
    fn new(input: R, unreadable: F) -> Result<Self, Failure> {
        let reader = Reader::new(input).map_err(&unreadable)?;
        Ok(BackupKeyReader { reader, unreadable, leases: BTreeSet::new(), token_hashes: BTreeSet::new() })
    }

    /// Returns the backup's revision, or `None` in format 1.
    fn revision(&self) -> Option<Revision> {
        self.reader.state.as_ref().map(|state| state.revision)
    }

    /// Returns the next key, which may be a tombstone. Records of format 1 have no revisions.
    fn next_record(&mut self) -> Result<Option<Record>, Failure> {
        for line in &mut self.reader {
            match line.map_err(&self.unreadable)? {
                Line::Key(key) => return Ok(Some(key.record().clone())),
                Line::Entry(entry) => {
                    let version = i64::from(!entry.val.is_empty());
                    let key = entry.key.into();
                    let value = entry.val.into();
                    return Ok(Some(Record { key, value, ver: entry.ver, version, ..Record::default() }));
                }
                Line::Lease(lease) => drop(self.leases.insert(<(LeaseId, i64)>::from(lease).0)),
                Line::User(user) => self.token_hashes.extend(Account::from(user).tokens),
                Line::Roles(roles) => {
                    let holders = Roles::try_from(roles).unwrap_or_default().holders.into_iter();
                    self.token_hashes
                        .extend(holders.filter_map(|it| Some(it.password?.expose_secret().as_text()?.into())));
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Compares the cluster with `input`, the backup to restore, and returns whether an earlier restore
/// of it has finished or can be resumed. Fails if the cluster has data that is not in `input`.
pub(super) fn check_earlier_restore(
    client: &Client,
    input: impl BufRead,
    bad_input: impl Fn(String) -> Failure,
    input_kind: RestoreSource,
) -> Result<EarlierRestoreState, Failure> {
    let mut input = BackupKeyReader::new(input, bad_input)?;
    let bad_backup = |why| Failure::Refused(format!("nothing was written: the backup of the cluster {why}"));
    let stream = backup::request_backup_stream(client, "unfinished=true");
    let stream = stream.map_err(|failure| match failure {
        Failure::Refused(why) => Failure::Refused(format!("nothing was written: {why}")),
        other => other,
    })?;
    let mut cluster = BackupKeyReader::new(BufReader::new(stream), bad_backup)?;
    let revision = input.revision();
    let refusal = |record: &Record| key_mismatch_error(input_kind, revision, record);
    let has_revisions = revision.is_some();
    let cluster_revision = cluster.revision().ok_or_else(|| bad_backup("has no revision".into()))?;
    let is_revision_raised = cluster_revision >= RESTORE_REVISION_JUMP_MIN;
    let may_have_ended_leases = input_kind == RestoreSource::Etcd && is_revision_raised;
    // The first key without a lease that is in the backup but missing from the cluster.
    let mut first_missing = None;
    // The keys with a lease that are in the cluster but not in the backup.
    let mut leased_extras = Vec::<Record>::new();
    let mut keys = 0;
    let mut next_present = cluster.next_record()?;
    let floor = cluster.reader.head.floor;
    let is_empty = next_present.is_none() && floor == 0;
    let mut has_all_keys = floor >= input.reader.head.floor;
    loop {
        let wanted = input.next_record()?;
        while let Some(extra) = next_present.take_if(|it| wanted.as_ref().is_none_or(|wanted| it.key < wanted.key)) {
            if !may_have_ended_leases || extra.exists() && (extra.lease == 0 || Some(extra.mod_revision) > revision) {
                return Err(refusal(&extra));
            }
            if extra.exists() {
                leased_extras.push(Record { key: extra.key, lease: extra.lease, ..Record::default() });
            }
            next_present = cluster.next_record()?;
        }
        let Some(wanted) = wanted else { break };
        keys += 1;
        match next_present.take_if(|present| present.key == wanted.key) {
            Some(present) if matches_backup_record(&wanted, &present, has_revisions) => {
                next_present = cluster.next_record()?
            }
            Some(present) if input_kind == RestoreSource::File && present.ver >= wanted.ver => {
                return Err(version_conflict_error(&present));
            }
            Some(present) => return Err(refusal(&present)),
            None if wanted.exists() && wanted.lease == 0 => first_missing = first_missing.or(Some(wanted)),
            // The cluster lacks a leased key or a tombstone of the backup. A missing tombstone
            // still counts as restored if the cluster may have garbage-collected it. In that case
            // `floor`, the version that absent keys report, is at least the tombstone's version.
            None => has_all_keys &= !wanted.exists() && wanted.ver <= floor,
        }
    }
    // A leased key that the input lacks is harmless only if its lease has ended in etcd. Then
    // nobody renews the lease, so the key will expire in this cluster, too.
    if let Some(extra) = leased_extras.iter().find(|extra| input.leases.contains(&extra.lease)) {
        return Err(refusal(extra));
    }
    // A restore raises the cluster's revision to a value that depends on the current time. Usually
    // that is far above the backup's revision. But if the backed-up cluster was itself restored
    // shortly before, its revision was raised in the same way, and the difference may be small.
    let follows_clock = is_revision_raised
        && revision >= Some(RESTORE_REVISION_JUMP_MIN)
        && (input_kind == RestoreSource::File || has_unfinished_restore(client)?);
    let jump_min = if follows_clock { 1 } else { RESTORE_REVISION_JUMP_MIN };
    // A restore begins by raising the revision, so only a raised revision shows that one began in
    // this cluster. Matching keys do not show that, since the cluster from which the backup was
    // taken has the same keys.
    let never_begun = revision.is_some_and(|backup| cluster_revision.saturating_sub(backup) < jump_min);
    let has_restored_users = !input.token_hashes.is_disjoint(&cluster.token_hashes);
    // Refuse if no restore has begun here, unless the cluster is empty and has none of the backup's
    // users. If the backup has no keys, refuse even an empty cluster, because the backup may have
    // been taken from that very cluster.
    if never_begun && (!is_empty || has_restored_users || keys == 0) {
        let is_new = is_empty && cluster.token_hashes.is_empty() && cluster.leases.is_empty();
        let remedy = if is_new {
            "To begin a restore, leave out --resume"
        } else {
            "Use an empty cluster as the target of the restore"
        };
        let why = format!("no restore of this data was begun in this cluster. {remedy}");
        return Err(Failure::Refused(format!("nothing was written: {why}")));
    }
    // Only the restore of a file can count as finished here. An import may always be resumed, to
    // add keys that etcd has gained since: it has no users or settings to overwrite.
    let has_no_restore_running = input_kind == RestoreSource::File && !has_unfinished_restore(client)?;
    let has_ended = has_restored_users || has_no_restore_running && has_revisions && !never_begun;
    match first_missing {
        // A restore writes all keys without a lease before it raises the version floor (the version
        // that absent keys report), and before it ends. So if such a key is missing now, a client
        // has deleted it, or the cluster was restored from another backup.
        Some(first_missing) if floor > 0 || has_ended => Err(refusal(&first_missing)),
        None if has_ended => {
            if !has_all_keys || !has_restored_users && !input.token_hashes.is_empty() {
                output::print_to_stderr(
                    "warning: nothing was written, since a restore has already finished in this cluster. The \
                     cluster lacks tokens or keys of this backup: either those were removed after the restore, or \
                     another backup was restored",
                );
            }
            Ok(EarlierRestoreState::Complete { keys, floor })
        }
        // A backup of format 1 has no revision that shows whether its restore has begun. So treat
        // it as finished if no key is missing.
        None if has_no_restore_running && has_all_keys && (is_revision_raised || !is_empty) => {
            Ok(EarlierRestoreState::Complete { keys, floor })
        }
        _ => Ok(EarlierRestoreState::Resumable),
    }
}

fn has_unfinished_restore(client: &Client) -> Result<bool, Failure> {
    let request = client.request("GET", "/restore/status", |body| body["unfinished"].is_boolean());
    Ok(client.read(request)?["unfinished"] == true)
}

/// Returns whether the cluster's record `present` is the result of restoring `wanted`.
fn matches_backup_record(wanted: &Record, present: &Record, has_revisions: bool) -> bool {
    match (wanted.exists(), present.exists()) {
        (true, true) if has_revisions => wanted == present,
        (true, true) | (false, false) => (&wanted.value, wanted.ver) == (&present.value, present.ver),
        // The key was restored, and then deleted when its lease ended.
        (true, false) => wanted.lease != 0 && present.ver > wanted.ver,
        (false, true) => false,
    }
}

/// Builds the error for a `record` in the cluster that does not match the data being restored.
fn key_mismatch_error(input_kind: RestoreSource, revision: Option<Revision>, record: &Record) -> Failure {
    let why = match input_kind {
        RestoreSource::File => {
            "the backup, so the cluster is in use by clients or holds a part of another backup. Restore into an \
             empty cluster"
                .into()
        }
        RestoreSource::Etcd => format!(
            "etcd at revision {}. Import into a new cluster. To give up etcd's later changes instead, add --revision \
             with the revision that the interrupted import has printed",
            revision.unwrap_or_default()
        ),
    };
    let name = format!("{:?}", record.key);
    Failure::Refused(format!("nothing was written: the cluster's key {name:.120} differs from {why}"))
}

/// Builds the error that the cluster itself returns for a key whose version forbids the write.
fn version_conflict_error(Record { key, value, ver, .. }: &Record) -> Failure {
    match key.as_text().zip(value.as_text()) {
        Some((key, val)) => Failure::Conflict(json!({"key": key, "val": val, "ver": ver})),
        None => Failure::Usage(format!(
            "nothing was written: the key {key:?} has another value or a greater version in the cluster than in \
             the backup"
        )),
    }
}
