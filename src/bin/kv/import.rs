//! `kv import`: copies a running etcd into an empty cluster.
//!
//! It first reads etcd into a temporary backup, and then restores that. So etcd need keep the
//! revision only while it is read, and nothing is written unless all of it was read and fits.

#![allow(clippy::disallowed_types, reason = "this is where files are")]

use super::etcd::Etcd;
use super::etcd_cursor::Cursor;
use super::import_options::ImportTask;
use super::output::{self, Exit};
use super::restore;
use super::resume::Origin;
use super::saved::Saved;
use paxos::backup::format2::{Beginning, Writer};
use paxos::etcd_snapshot::check_users;
use paxos::model::mvcc::limits::{KEY_BYTES_MAX, LEASES_MAX, TTL_MAX};
use paxos::model::mvcc::{Account, Holder, LEVEL_3, LeaseId, Record, RequestLimits, Revision, Roles};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::json;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, BufWriter};
use std::time::{Duration, Instant};

/// The least time between two lines of progress.
const PROGRESS_PAUSE: Duration = Duration::from_secs(1);

/// Imports, and prints a summary.
pub(crate) fn run(client: &Client, task: &ImportTask) -> Result<(), Exit> {
    let mut etcd = Etcd::connect(task, client.timeout_ms).map_err(before_writing)?;
    // The restore would refuse, too, but only after etcd was read.
    if restore::is_below_level_2(client) {
        let why = "an import needs feature level 2. Upgrade all nodes, and run `kv upgrade finish`";
        return Err(before_writing(Exit::new(1, why)));
    }
    if !task.resume {
        restore::refuse_unless_empty(client)?;
    }
    let roles = roles(client, &mut etcd);
    let copied = roles.as_ref().map(|roles| roles.holders.len() + roles.roles.len()).map_err(Clone::clone);
    let (file, found) = read(&mut etcd, task.revision, roles.unwrap_or_default()).map_err(before_writing)?;
    let mut progress = Progress::new("wrote", found.keys, "keys");
    let bad_copy = |why| Failure::Refused(format!("nothing was written, since the copy of etcd {why}"));
    let next = format!("the same `kv import` and `--resume --revision {}`", found.revision);
    let resume = (task.resume.then_some(Origin::Etcd), next.as_str());
    let restored = restore::load(client, Saved::from(file), bad_copy, resume, &mut |done| progress.show(done))?;
    warn_of_writes(&mut etcd, found.revision);
    match &copied {
        Ok(0) => {}
        Ok(_) => output::note(
            "warning: the cluster is open to everybody. etcd's users and roles are copied without passwords, which only \
             a snapshot has. Set them with `etcdctl user passwd`, and run `etcdctl auth enable`. `node` needs \
             --etcd-auth for that",
        ),
        Err(why) => output::note(&format!("etcd's users and roles are not copied: {why}")),
    }
    if (task.etcd_user.is_some() || task.etcd_cert.is_some()) && !copied.is_ok_and(|count| count > 0) {
        restore::warn_if_open(client, "you gave credentials for etcd");
    }
    output::print_written(&json!({
        "revision": found.revision,
        "imported": restored["restored"],
        "present": restored["present"],
        "expired": found.expired,
        "leases": found.leases.values().flatten().count(),
    }));
    Ok(())
}

/// etcd's users and roles, or why they cannot come along. The keys are copied in any case.
fn roles(client: &Client, etcd: &mut Etcd) -> Result<Roles, String> {
    let roles = etcd.roles().map_err(|exit| exit.why.unwrap_or_default())?;
    if roles == Roles::default() {
        return Ok(roles);
    }
    if restore::is_below_level(client, LEVEL_3) {
        return Err(format!("they need feature level {LEVEL_3}"));
    }
    // They would count at once there, and `root` with any certificate of that name.
    let is_unused = restore::users_of(client).is_ok_and(|users| users["users"].as_array().is_some_and(Vec::is_empty));
    if is_unused { Ok(roles) } else { Err("the cluster has users of its own".into()) }
}

fn before_writing(exit: Exit) -> Exit {
    Exit { why: exit.why.map(|why| format!("nothing was written: {why}")), ..exit }
}

/// What was read from etcd.
#[derive(Default)]
struct Found {
    revision: Revision,
    /// The keys that were copied.
    keys: u64,
    /// The keys that were left out, since their lease has ended after the revision.
    expired: u64,
    /// The TTL of each lease, or `None` if it has ended.
    leases: BTreeMap<LeaseId, Option<i64>>,
}

/// Writes etcd's leases, and its keys at `revision` or the present one, to a temporary backup.
fn read(etcd: &mut Etcd, revision: Option<Revision>, roles: Roles) -> Result<(File, Found), Exit> {
    let (present, count) = etcd.count(revision.unwrap_or(0))?;
    let revision = revision.unwrap_or(present);
    let keys = if count == 1 { "key" } else { "keys" };
    output::note(&format!("etcd has {count} {keys} at revision {revision}"));
    let file = tempfile::tempfile().map_err(unwritable)?;
    let account = |holder: &Holder| Account { name: holder.name.clone(), permissions: Vec::new(), tokens: Vec::new() };
    let beginning =
        Beginning { revision, accounts: roles.holders.iter().map(account).collect(), roles, ..Beginning::default() };
    check_users(&beginning.accounts, &beginning.roles, false).map_err(|why| Exit::new(2, format!("etcd {why}")))?;
    let writer = Writer::with(BufWriter::new(&file), "etcd", &beginning).map_err(unwritable)?;
    let mut copy = Copying { etcd, writer, found: Found { revision, ..Found::default() } };
    copy.keys(count)?;
    copy.leases()?;
    let found = copy.finish()?;
    Ok((file, found))
}

fn unwritable(error: io::Error) -> Exit {
    let directory = std::env::temp_dir();
    Exit::new(1, format!("cannot write a file in {}: {error}. TMPDIR names another directory", directory.display()))
}

struct Copying<'a> {
    etcd: &'a mut Etcd,
    writer: Writer<BufWriter<&'a File>>,
    found: Found,
}

impl Copying<'_> {
    /// Copies the keys, of which there are `count`, and the leases that they have.
    fn keys(&mut self, count: u64) -> Result<(), Exit> {
        let mut progress = Progress::new("read", count, "keys");
        let mut next = Some(Cursor::new());
        while let Some(cursor) = next {
            let (records, has_more) = self.etcd.page(&cursor.range(), self.found.revision)?;
            next = cursor.after(&records, has_more);
            records.into_iter().try_for_each(|record| self.key(record))?;
            let read = self.found.keys + self.found.expired;
            if read > count || next.is_none() && read < count {
                return Err(Exit::new(1, format!("etcd has counted {count} keys, and has sent {read}")));
            }
            progress.show(read);
        }
        Ok(())
    }

    fn key(&mut self, record: Record) -> Result<(), Exit> {
        let Record { key, value, lease, .. } = &record;
        if *lease != 0 && !self.lease(*lease)? {
            self.found.expired += 1;
            return Ok(());
        }
        let bytes_max = RequestLimits::CEILING.bytes;
        if key.len() > KEY_BYTES_MAX || key.len() + value.len() > bytes_max {
            let name = format!("{key:?}");
            let key = key.len();
            let value = value.len();
            let limits = format!("A key may have {KEY_BYTES_MAX} bytes, and {bytes_max} together with its value");
            return Err(Exit::new(2, format!("the key {name:.120} has {key} bytes, and its value {value}. {limits}")));
        }
        self.found.keys += 1;
        self.writer.key(record).map_err(unwritable)
    }

    /// Copies the leases that have no keys.
    fn leases(&mut self) -> Result<(), Exit> {
        let leases = self.etcd.leases()?;
        let mut progress = Progress::new("read", leases.len() as u64, "leases");
        for (lease, done) in leases.into_iter().zip(1..) {
            self.lease(lease)?;
            progress.show(done);
        }
        match self.found.leases.values().flatten().count() {
            0..=LEASES_MAX => Ok(()),
            count => Err(Exit::new(2, format!("etcd has {count} leases, and a cluster may have {LEASES_MAX}"))),
        }
    }

    fn finish(self) -> Result<Found, Exit> {
        self.writer.finish().map(|()| self.found).map_err(unwritable)
    }

    /// Copies a lease when it is first met. Returns false if it has ended.
    ///
    /// The lease gets its granted TTL, not the remaining one: its holder renews it at that pace.
    fn lease(&mut self, lease: LeaseId) -> Result<bool, Exit> {
        let ttl = match self.found.leases.entry(lease) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let ttl = self.etcd.granted_ttl(lease)?.map(|ttl| ttl.min(TTL_MAX));
                ttl.map(|ttl| self.writer.lease(lease, ttl)).transpose().map_err(unwritable)?;
                *new.insert(ttl)
            }
        };
        Ok(ttl.is_some())
    }
}

fn warn_of_writes(etcd: &mut Etcd, copied: Revision) {
    match etcd.count(0) {
        Ok((present, _)) if present == copied => {}
        Ok((present, _)) => output::note(&format!(
            "warning: etcd is at revision {present}, and its changes after revision {copied} are not copied. A client \
             has written to it, or a lease has ended"
        )),
        Err(Exit { why, .. }) => output::note(&format!(
            "warning: etcd may have changes after revision {copied}, which are not copied: {}",
            why.unwrap_or_default()
        )),
    }
}

/// Prints how far a step has come: from time to time, and at its end.
struct Progress {
    verb: &'static str,
    total: u64,
    things: &'static str,
    shown: u64,
    shown_at: Instant,
}

#[allow(clippy::disallowed_methods, reason = "the time decides only what a person is shown")]
impl Progress {
    fn new(verb: &'static str, total: u64, things: &'static str) -> Progress {
        Progress { verb, total, things, shown: 0, shown_at: Instant::now() }
    }

    fn show(&mut self, done: u64) {
        if done > self.shown && (done == self.total || self.shown_at.elapsed() >= PROGRESS_PAUSE) {
            output::note(&format!("{} {done} of {} {}", self.verb, self.total, self.things));
            (self.shown, self.shown_at) = (done, Instant::now());
        }
    }
}
