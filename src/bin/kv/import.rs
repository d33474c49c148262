//! `kv import`: copies a running etcd into an empty cluster.
//!
//! The command first reads etcd into a temporary backup, and then restores that backup. So etcd
//! must keep the copied revision uncompacted only during the first step. Nothing is written to the
//! cluster unless all data was read, and fits into the cluster.
//!
//! The cluster serves the data only after a last look at etcd has shown that the copy is current.

#![allow(clippy::disallowed_types, reason = "this module reads or writes files")]

use super::backup_input::BackupInput;
use super::etcd::{EtcdClient, EtcdPage, KeyCount};
use super::etcd_cursor::RangeCursor;
use super::import_options::ImportArgs;
use super::output::{self, ErrorExit};
use super::protection::Protection;
use super::restore::{self, RestoreObserver};
use super::resume::RestoreSource;
use paxos::backup::format2::{BackupPreamble, Writer};
use paxos::etcd_snapshot::check_users_are_restorable;
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use paxos_store::limits::{KEY_BYTES_MAX, TTL_MAX};
use paxos_store::{Account, LeaseId, Record, RequestLimits, Revision, Roles, UserRolesAndPassword};
use serde_json::json;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, BufWriter};
use std::time::{Duration, Instant};

/// The minimum interval between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const RESUME_COMMAND: &str = "the same `kv import` command plus `--resume`";

/// Runs the import, and prints a summary.
pub(crate) fn run(client: &Client, task: &ImportArgs) -> Result<(), ErrorExit> {
    let mut etcd = EtcdClient::connect(task, client.timeout_ms).map_err(add_nothing_written_note)?;
    if !task.resume {
        restore::require_empty_cluster(client)?;
    }
    let is_protected = etcd.needs_login() || task.etcd_cert.is_some();
    if is_protected && !task.open {
        Protection::Lost.check_target(client)?;
    }
    let roles = importable_roles(client, &mut etcd);
    let copied = roles.as_ref().map(|roles| roles.holders.len() + roles.roles.len()).map_err(Clone::clone);
    let (file, summary) = read_into_backup(&mut etcd, task.revision, roles.clone().unwrap_or_default())
        .map_err(add_nothing_written_note)?;
    let mut observer = ImportObserver {
        etcd: &mut etcd,
        summary: &summary,
        roles: roles.ok(),
        accepts_changes: task.revision.is_some(),
        progress: ProgressPrinter::new("wrote", summary.keys, "keys"),
    };
    let bad_copy = |why| Failure::Refused(format!("nothing was written, since the copy of etcd {why}"));
    let resume = task.resume.then_some(RestoreSource::Etcd);
    let restored = restore::restore_from_input(
        client,
        BackupInput::from(file),
        bad_copy,
        resume,
        RESUME_COMMAND,
        task.open,
        &mut observer,
    )?;
    match &copied {
        Ok(0) => {}
        Ok(_) => output::print_to_stderr(
            "warning: authentication is off. etcd's users and roles are copied without passwords, since etcd's API \
             does not reveal them; only a snapshot has them. Set the passwords with `etcdctl user passwd`, and run \
             `etcdctl auth enable`. For these commands, `node` must run with --etcd-auth",
        ),
        Err(why) => output::print_to_stderr(&format!("etcd's users and roles are not copied: {why}")),
    }
    if is_protected {
        restore::warn_if_access_control_is_off(client, "you gave credentials for etcd");
    }
    output::print_write_result(&json!({
        "revision": summary.revision,
        "imported": restored["restored"],
        "present": restored["present"],
        "expired": summary.expired,
        "leases": summary.leases.values().flatten().count(),
    }));
    Ok(())
}

/// Returns etcd's users and roles, or the reason why they cannot be copied. The keys are copied in
/// either case.
fn importable_roles(client: &Client, etcd: &mut EtcdClient) -> Result<Roles, String> {
    let roles = etcd.roles().map_err(|exit| exit.why.unwrap_or_default())?;
    if roles == Roles::default() {
        return Ok(roles);
    }
    // In a cluster that has users, the copied users would take effect at once, and any certificate
    // with the name `root` would log in as that user.
    let is_unused =
        restore::fetch_users(client).is_ok_and(|users| users["users"].as_array().is_some_and(Vec::is_empty));
    if is_unused { Ok(roles) } else { Err("the target cluster already has users of its own".into()) }
}

fn add_nothing_written_note(exit: ErrorExit) -> ErrorExit {
    ErrorExit { why: exit.why.map(|why| format!("nothing was written: {why}")), ..exit }
}

/// The revision at which etcd was copied, and the keys and leases that the copy has found.
#[derive(Default)]
struct ImportSummary {
    revision: Revision,
    /// The number of keys that were copied.
    keys: u64,
    /// The number of keys that existed at `revision`, but were skipped because their lease has
    /// expired or been revoked since.
    expired: u64,
    /// The TTL of each lease, or `None` if it has ended.
    leases: BTreeMap<LeaseId, Option<i64>>,
    /// The number of copied keys for each lease. Those without a lease count under the ID 0.
    keys_by_lease: BTreeMap<LeaseId, u64>,
}

/// Writes etcd's leases and keys to a temporary backup. The keys are read at `revision`, or else at
/// the current revision.
fn read_into_backup(
    etcd: &mut EtcdClient,
    revision: Option<Revision>,
    roles: Roles,
) -> Result<(File, ImportSummary), ErrorExit> {
    let KeyCount { current_revision, keys: count } = etcd.count_keys(revision.unwrap_or(0))?;
    let revision = revision.unwrap_or(current_revision);
    let keys = if count == 1 { "key" } else { "keys" };
    output::print_to_stderr(&format!("etcd has {count} {keys} at revision {revision}"));
    let file = tempfile::tempfile().map_err(temporary_file_error)?;
    let account = |holder: &UserRolesAndPassword| Account {
        name: holder.name.clone(),
        permissions: Vec::new(),
        tokens: Vec::new(),
    };
    let beginning = BackupPreamble {
        revision,
        accounts: roles.holders.iter().map(account).collect(),
        roles,
        ..BackupPreamble::default()
    };
    check_users_are_restorable(&beginning.accounts, &beginning.roles, false)
        .map_err(|why| ErrorExit::new(2, format!("etcd {why}")))?;
    let writer = Writer::with_preamble(BufWriter::new(&file), "etcd", &beginning).map_err(temporary_file_error)?;
    let mut copier = EtcdCopier { etcd, writer, summary: ImportSummary { revision, ..ImportSummary::default() } };
    copier.copy_keys(count)?;
    copier.copy_leases()?;
    let summary = copier.finish()?;
    Ok((file, summary))
}

fn temporary_file_error(error: io::Error) -> ErrorExit {
    let directory = std::env::temp_dir();
    ErrorExit::new(
        1,
        format!("cannot write a file in {}: {error}. Set TMPDIR to use another directory", directory.display()),
    )
}

/// Copies etcd's keys and leases into a temporary backup.
struct EtcdCopier<'a> {
    etcd: &'a mut EtcdClient,
    writer: Writer<BufWriter<&'a File>>,
    summary: ImportSummary,
}

impl EtcdCopier<'_> {
    /// Copies all keys and their leases. `count` is the number of keys that etcd has reported.
    fn copy_keys(&mut self, count: u64) -> Result<(), ErrorExit> {
        let mut progress = ProgressPrinter::new("read", count, "keys");
        let mut next_cursor = Some(RangeCursor::new());
        while let Some(cursor) = next_cursor {
            let EtcdPage { records, has_more } =
                self.etcd.read_page(&cursor.next_page_range(), self.summary.revision)?;
            next_cursor = cursor.advance_past_page(&records, has_more);
            records.into_iter().try_for_each(|record| self.copy_key(record))?;
            let read = self.summary.keys + self.summary.expired;
            if read > count || next_cursor.is_none() && read < count {
                return Err(ErrorExit::new(
                    1,
                    format!("etcd reported that it has {count} keys, but has sent {read} keys during the import"),
                ));
            }
            progress.print_if_due(read);
        }
        Ok(())
    }

    fn copy_key(&mut self, record: Record) -> Result<(), ErrorExit> {
        let Record { key, value, lease, .. } = &record;
        if *lease != 0 && !self.copy_lease(*lease)? {
            self.summary.expired += 1;
            return Ok(());
        }
        let bytes_max = RequestLimits::HARD_LIMITS.bytes;
        if key.len() > KEY_BYTES_MAX || key.len() + value.len() > bytes_max {
            let name = format!("{key:?}");
            let key = key.len();
            let value = value.len();
            let limits = format!(
                "The limits are {KEY_BYTES_MAX} bytes for a key, and {bytes_max} bytes for a key and its value together"
            );
            return Err(ErrorExit::new(
                2,
                format!(
                    "the key {name:.120} has {key} bytes, and its value {value} bytes, which is too large to import. \
                     {limits}"
                ),
            ));
        }
        self.summary.keys += 1;
        *self.summary.keys_by_lease.entry(*lease).or_default() += 1;
        self.writer.key(record).map_err(temporary_file_error)
    }

    /// Copies the leases that have no keys.
    fn copy_leases(&mut self) -> Result<(), ErrorExit> {
        let leases = self.etcd.leases()?;
        let mut progress = ProgressPrinter::new("read", leases.len() as u64, "leases");
        for (lease, done) in leases.into_iter().zip(1..) {
            self.copy_lease(lease)?;
            progress.print_if_due(done);
        }
        Ok(())
    }

    fn finish(self) -> Result<ImportSummary, ErrorExit> {
        self.writer.finish().map(|()| self.summary).map_err(temporary_file_error)
    }

    /// Copies a lease, unless it was copied already. Returns false if the lease has ended.
    ///
    /// The copy gets the granted TTL, not the remaining time, since the lease's holder renews it at
    /// an interval based on that TTL.
    fn copy_lease(&mut self, lease: LeaseId) -> Result<bool, ErrorExit> {
        let ttl = match self.summary.leases.entry(lease) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let ttl = self.etcd.granted_ttl(lease)?.map(|ttl| ttl.min(TTL_MAX));
                ttl.map(|ttl| self.writer.lease(lease, ttl)).transpose().map_err(temporary_file_error)?;
                *new.insert(ttl)
            }
        };
        Ok(ttl.is_some())
    }
}

/// Prints the progress of an import's restore, and lets it finish only if etcd has not changed.
struct ImportObserver<'a> {
    etcd: &'a mut EtcdClient,
    summary: &'a ImportSummary,
    /// The users and roles that were copied, if they could be.
    roles: Option<Roles>,
    /// Whether the user has asked for one revision, whatever came after it.
    accepts_changes: bool,
    progress: ProgressPrinter,
}

impl RestoreObserver for ImportObserver<'_> {
    fn on_progress(&mut self, keys: u64) {
        self.progress.print_if_due(keys);
    }

    fn before_finish(&mut self) -> Result<(), ErrorExit> {
        if self.accepts_changes {
            return Ok(());
        }
        let revision = self.summary.revision;
        match self.find_change() {
            Ok(None) => Ok(()),
            Ok(Some(change)) => Err(ErrorExit::new(
                3,
                format!(
                    "the import is not finished, because etcd has changed since revision {revision} was copied: \
                     {change}. Stop etcd's clients, and import again into a new cluster. To give up the later changes \
                     instead, run {RESUME_COMMAND} and `--revision {revision}`"
                ),
            )),
            Err(ErrorExit { why, .. }) => Err(ErrorExit::new(
                4,
                format!(
                    "the import is not finished, because etcd may have changed since revision {revision} was copied; \
                     resume with {RESUME_COMMAND}: {}",
                    why.unwrap_or_default()
                ),
            )),
        }
    }
}

impl ImportObserver<'_> {
    /// Describes something that a client has changed in etcd since the copy. The end of a lease
    /// does not count: nobody renews the copy of that lease, so it ends too.
    fn find_change(&mut self) -> Result<Option<String>, ErrorExit> {
        if let Some(roles) = &self.roles
            && *roles != self.etcd.roles()?
        {
            return Ok(Some("a user or a role was changed".into()));
        }
        if let Some(lease) = self.etcd.leases()?.into_iter().find(|lease| !self.summary.leases.contains_key(lease)) {
            return Ok(Some(format!("the lease {lease:016x} was granted")));
        }
        // Look at the keys last, so that as few writes as possible can follow unnoticed.
        match self.etcd.count_keys(0)?.current_revision {
            revision if revision == self.summary.revision => Ok(None),
            revision if revision < self.summary.revision => Ok(Some(format!("its revision fell to {revision}"))),
            revision => self.find_changed_key(revision),
        }
    }

    /// Compares the copy with etcd's keys at the later `revision`.
    fn find_changed_key(&mut self, revision: Revision) -> Result<Option<String>, ErrorExit> {
        let mut unseen_by_lease = self.summary.keys_by_lease.clone();
        let mut next_cursor = Some(RangeCursor::new());
        while let Some(cursor) = next_cursor {
            let EtcdPage { records, has_more } = self.etcd.read_page_of_keys(&cursor.next_page_range(), revision)?;
            next_cursor = cursor.advance_past_page(&records, has_more);
            for Record { key, mod_revision, lease, .. } in records {
                if mod_revision > self.summary.revision {
                    return Ok(Some(format!("the key {:.120} was written", format!("{key:?}"))));
                }
                unseen_by_lease.entry(lease).and_modify(|unseen| *unseen = unseen.saturating_sub(1));
            }
        }
        for (lease, _) in unseen_by_lease.into_iter().filter(|(_, unseen)| *unseen > 0) {
            if lease == 0 || self.etcd.granted_ttl(lease)?.is_some() {
                return Ok(Some("a key was deleted".into()));
            }
        }
        Ok(None)
    }
}

/// Prints lines such as `read 500 of 2000 keys`: periodically, and once more when the total is
/// reached.
struct ProgressPrinter {
    verb: &'static str,
    total: u64,
    unit: &'static str,
    /// The count in the last line that was printed.
    shown: u64,
    shown_at: Instant,
}

#[allow(clippy::disallowed_methods, reason = "the time decides only what a person is shown")]
impl ProgressPrinter {
    fn new(verb: &'static str, total: u64, unit: &'static str) -> ProgressPrinter {
        ProgressPrinter { verb, total, unit, shown: 0, shown_at: Instant::now() }
    }

    fn print_if_due(&mut self, done: u64) {
        if done > self.shown && (done == self.total || self.shown_at.elapsed() >= PROGRESS_INTERVAL) {
            output::print_to_stderr(&format!("{} {done} of {} {}", self.verb, self.total, self.unit));
            self.shown = done;
            self.shown_at = Instant::now();
        }
    }
}
