//! Decides whether `--resume` may continue a restore, by comparing a backup of the cluster with the
//! input.
//!
//! The cluster knows whether a restore is unfinished, but not which backup it came from. So the
//! cluster must hold only data that a restore of this input would have written. Then resuming
//! overwrites no client's write, and ends in the same state as an uninterrupted restore.

use super::{backup, output};
use paxos::backup::format2::{Line, Reader};
use paxos::model::mvcc::{Account, LeaseId, Record, Revision, Roles};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::sync::Arc;

/// A restore at feature level 2 first raises the revision at least this far above the backup's.
const RAISED_REVISION: Revision = 1 << 30;

/// Where the input comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InputKind {
    File,
    /// A running etcd, whose leases may have ended since the interrupted import read it.
    Etcd,
}

/// The state in which an earlier run has left the cluster.
pub(super) enum EarlierRun {
    /// The run was interrupted, or resuming would only repeat its writes.
    Resumable,
    /// The run has finished. Resuming would undo later changes to users, settings and leases, and
    /// compact the history.
    Complete { keys: u64, floor: u64 },
}

/// Reads the keys of a backup in order, and collects the leases and token hashes that it passes.
struct BackupKeys<R, F> {
    reader: Reader<R>,
    /// Builds the error for a backup that cannot be read.
    unreadable: F,
    leases: BTreeSet<LeaseId>,
    token_hashes: BTreeSet<Arc<str>>,
}

impl<R: BufRead, F: Fn(String) -> Failure> BackupKeys<R, F> {
    fn new(input: R, unreadable: F) -> Result<Self, Failure> {
        let reader = Reader::new(input).map_err(&unreadable)?;
        Ok(BackupKeys { reader, unreadable, leases: BTreeSet::new(), token_hashes: BTreeSet::new() })
    }

    /// Returns the backup's revision, or `None` in format 1.
    fn revision(&self) -> Option<Revision> {
        self.reader.state.as_ref().map(|state| state.revision)
    }

    /// Returns the next key, which may be a tombstone. Records of format 1 have no revisions.
    fn next(&mut self) -> Result<Option<Record>, Failure> {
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
                    self.token_hashes.extend(holders.filter_map(|it| Some(it.password?.reveal().as_text()?.into())));
                }
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Fails unless everything in the cluster is part of `input`. Returns how far the earlier run got.
pub(super) fn check(
    client: &Client,
    input: impl BufRead,
    bad_input: impl Fn(String) -> Failure,
    input_kind: InputKind,
) -> Result<EarlierRun, Failure> {
    let mut input = BackupKeys::new(input, bad_input)?;
    let bad_backup = |why| Failure::Refused(format!("nothing was written: the backup of the cluster {why}"));
    // Earlier releases do not know this parameter, and back up an unfinished restore without it.
    let stream = match backup::begin(client, "unfinished=true") {
        Err(Failure::Usage(_)) => backup::begin(client, ""),
        begun => begun,
    };
    let stream = stream.map_err(|failure| match failure {
        Failure::Refused(why) => Failure::Refused(format!("nothing was written: {why}")),
        other => other,
    })?;
    let mut cluster = BackupKeys::new(BufReader::new(stream), bad_backup)?;
    let revision = input.revision();
    let refusal = |record: &Record| refusal(input_kind, revision, record);
    let has_revisions = revision.and(cluster.revision()).is_some();
    let is_raised = cluster.revision() >= Some(RAISED_REVISION);
    let may_have_ended_leases = input_kind == InputKind::Etcd && is_raised;
    // `first_missing` is the first key without a lease that the cluster lacks. `leased_extras` are the
    // cluster's leased keys that the input lacks.
    let mut first_missing = None;
    let mut leased_extras = Vec::<Record>::new();
    let mut keys = 0;
    let mut next_present = cluster.next()?;
    let floor = cluster.reader.head.floor;
    let is_empty = next_present.is_none() && floor == 0;
    let mut has_all = floor >= input.reader.head.floor;
    loop {
        let wanted = input.next()?;
        while let Some(extra) = next_present.take_if(|it| wanted.as_ref().is_none_or(|wanted| it.key < wanted.key)) {
            if !may_have_ended_leases || extra.exists() && (extra.lease == 0 || Some(extra.mod_revision) > revision) {
                return Err(refusal(&extra));
            }
            if extra.exists() {
                leased_extras.push(Record { key: extra.key, lease: extra.lease, ..Record::default() });
            }
            next_present = cluster.next()?;
        }
        let Some(wanted) = wanted else { break };
        keys += 1;
        match next_present.take_if(|present| present.key == wanted.key) {
            Some(present) if is_restored(&wanted, &present, has_revisions) => next_present = cluster.next()?,
            Some(present) if input_kind == InputKind::File && present.ver >= wanted.ver => {
                return Err(conflict(&present));
            }
            Some(present) => return Err(refusal(&present)),
            None if wanted.exists() && wanted.lease == 0 => first_missing = first_missing.or(Some(wanted)),
            // The cluster may have collected a tombstone.
            None => has_all &= !wanted.exists() && wanted.ver <= floor,
        }
    }
    // An extra key is harmless only if its lease has ended in etcd, since that lease will then
    // expire here, too.
    if let Some(extra) = leased_extras.iter().find(|extra| input.leases.contains(&extra.lease)) {
        return Err(refusal(extra));
    }
    // A restore raises the revision according to the clock. If the backup's own cluster was
    // restored shortly before, the revision rises only a little.
    let follows_clock = is_raised
        && revision >= Some(RAISED_REVISION)
        && is_unfinished(client)?.is_some_and(|is_unfinished| is_unfinished || input_kind == InputKind::File);
    let jump_min = if follows_clock { 1 } else { RAISED_REVISION };
    // Equal keys do not prove that a restore began: the cluster from which the backup was taken has
    // them, too.
    let never_begun =
        revision.zip(cluster.revision()).is_some_and(|(backup, now)| now.saturating_sub(backup) < jump_min);
    let has_users = !input.token_hashes.is_disjoint(&cluster.token_hashes);
    // If the backup has no keys, an empty cluster may be the one from which it was taken.
    if never_begun && (!is_empty || has_users || keys == 0) {
        let is_new = is_empty && cluster.token_hashes.is_empty() && cluster.leases.is_empty();
        let remedy = if is_new { "To begin one, leave out --resume" } else { "Use an empty cluster" };
        let why = format!("no restore of this data was begun in this cluster. {remedy}");
        return Err(Failure::Refused(format!("nothing was written: {why}")));
    }
    // An import brings no users and no settings, so it may continue with keys that etcd has gained
    // since.
    let is_idle =
        input_kind == InputKind::File && cluster.revision().is_some() && is_unfinished(client)? == Some(false);
    let has_ended = has_users || is_idle && has_revisions && !never_begun;
    match first_missing {
        // A restore writes these values before anything that raises the floor, and before it ends.
        // So a client has deleted the key, or the cluster has restored another backup.
        Some(first_missing) if floor > 0 || has_ended => Err(refusal(&first_missing)),
        None if has_ended => {
            if !has_all || !has_users && !input.token_hashes.is_empty() {
                output::note(
                    "warning: nothing was written, since a restore has ended here. The cluster lacks tokens or keys of \
                     this backup: they were removed since, or that restore was of another backup",
                );
            }
            Ok(EarlierRun::Complete { keys, floor })
        }
        // A restore of format 1 may have begun below feature level 2, where nothing records it.
        None if is_idle && has_all && (is_raised || !is_empty) => Ok(EarlierRun::Complete { keys, floor }),
        _ => Ok(EarlierRun::Resumable),
    }
}

/// Returns whether the cluster has an unfinished restore. Returns `None` for a node of version 0.2,
/// which lacks the route.
fn is_unfinished(client: &Client) -> Result<Option<bool>, Failure> {
    let request = client.request("GET", "/restore/status", |body| body["unfinished"].is_boolean());
    Ok(client.read_or_error(request, &["not_found"])?["unfinished"].as_bool())
}

/// Returns whether the cluster's record `present` is the result of restoring `wanted`.
fn is_restored(wanted: &Record, present: &Record, has_revisions: bool) -> bool {
    match (wanted.exists(), present.exists()) {
        (true, true) if has_revisions => wanted == present,
        (true, true) | (false, false) => (&wanted.value, wanted.ver) == (&present.value, present.ver),
        // The key was restored, and then deleted when its lease ended.
        (true, false) => wanted.lease != 0 && present.ver > wanted.ver,
        (false, true) => false,
    }
}

fn refusal(input_kind: InputKind, revision: Option<Revision>, record: &Record) -> Failure {
    let why = match input_kind {
        InputKind::File => {
            "the backup, so the cluster is in use or has a part of another backup. Restore into an empty \
                         cluster"
                .into()
        }
        InputKind::Etcd => format!(
            "etcd at revision {}. Add --revision with the one that the interrupted import has printed, or use an empty \
             cluster",
            revision.unwrap_or_default()
        ),
    };
    let name = format!("{:?}", record.key);
    Failure::Refused(format!("nothing was written: the cluster's key {name:.120} differs from {why}"))
}

/// Builds the error that the cluster itself returns for a key whose version forbids the write.
fn conflict(Record { key, value, ver, .. }: &Record) -> Failure {
    match key.as_text().zip(value.as_text()) {
        Some((key, val)) => Failure::Conflict(json!({"key": key, "val": val, "ver": ver})),
        None => Failure::Usage(format!("nothing was written: the key {key:?} has another value or a greater version")),
    }
}
