//! Reads the current keys, the leases and the users of an etcd snapshot. The history is dropped, as
//! in every restore.
//!
//! Error messages are written to follow the file's name, as in "FILE is damaged".

#![allow(clippy::disallowed_types, reason = "this module reads files")]

use super::messages::{self, KeyValue, KeyWithoutValue, decode};
use super::users::{check_users_are_restorable, read_users_and_roles};
use super::{COMPACTION_REVISION_KEYS, EXTRA_STATE_BUCKET, EtcdModificationCounters, ExtraStoreState};
use crate::service::backup::bbolt::Reader;
use crate::service::backup::format::format2::{BackupPreamble, Writer};
use crate::service::backup::restore_size::{RestoreSize, RestoreSizeCounter};
use paxos_store::limits::{KEY_BYTES_MAX, TTL_MAX};
use paxos_store::{Account, LeaseId, Record, Request, RequestLimits, Restore, Revision, RevisionBumpOptions};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};

/// The maximum memory for sorting keys, in bytes. If the keys need more, the file is read in
/// several passes. The file orders its records by revision, but a backup needs them in key order.
const SORT_MEMORY_BYTES_MAX: usize = 96 << 20;
/// The memory overhead of each key during sorting, in bytes.
const SORT_OVERHEAD_BYTES_PER_KEY: usize = 96;

/// An etcd snapshot, or the `db` file that `etcdutl snapshot restore` has created from one.
pub struct EtcdSnapshot {
    file: Reader<File>,
    /// Everything in the snapshot except the keys and the leases.
    pub(crate) preamble: BackupPreamble,
    pub(crate) leases: BTreeMap<LeaseId, i64>,
    /// The index of the last entry of etcd's WAL that the snapshot includes.
    pub applied: u64,
    /// Whether the snapshot carries valid data that only this store uses
    /// ([`ExtraStoreState`]). That is the case if this store exported the snapshot, and etcd
    /// has not modified it since.
    has_extra_state: bool,
    sort_memory_bytes_max: usize,
}

/// The digest of a snapshot, and the disk space and memory that restoring it takes.
pub struct SnapshotDigestAndSize {
    /// A hash of the snapshot's contents.
    pub digest: u64,
    /// What the restored data takes of a node's limits.
    pub size: RestoreSize,
}

/// The place of a record in the snapshot's file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RecordLocation {
    /// The revision under which etcd has stored the record.
    revision: u64,
    offset: u64,
    length: usize,
}

/// The location of one key's latest record in the snapshot, and the key's version in the HTTP API.
#[derive(Default, PartialEq, Eq)]
struct KeyLocationAndVersion {
    /// `None` if the key is deleted.
    location: Option<RecordLocation>,
    /// The key's version in this store's HTTP API ([`Record::ver`]), if it differs from etcd's
    /// `version` of the key.
    ver: Option<u64>,
}

/// One pass of sorting the snapshot's keys. It collects the smallest keys from `start` on, as many
/// as fit into the memory budget.
struct KeySortPass {
    keys: BTreeMap<Vec<u8>, KeyLocationAndVersion>,
    bytes_left: isize,
    start: Vec<u8>,
    /// The first key that did not fit, at which the next pass starts.
    end: Option<Vec<u8>>,
}

impl KeySortPass {
    /// Applies `change` to the entry of `key`, if the key is in the range that this sorting pass
    /// covers. If the memory budget is then exceeded, leaves the last keys in sort order to the
    /// next pass.
    fn update_key(&mut self, key: Vec<u8>, change: impl FnOnce(&mut KeyLocationAndVersion)) {
        if key < self.start || self.end.as_ref().is_some_and(|end| key >= *end) {
            return;
        }
        let bytes = (key.len() + SORT_OVERHEAD_BYTES_PER_KEY) as isize;
        let count = self.keys.len();
        change(self.keys.entry(key).or_default());
        self.bytes_left -= bytes * (self.keys.len() - count) as isize;
        while self.bytes_left < 0 && self.keys.len() > 1 {
            self.end = self.keys.pop_last().map(|(key, _)| key);
            self.bytes_left += self.end.as_ref().map_or(0, |key| (key.len() + SORT_OVERHEAD_BYTES_PER_KEY) as isize);
        }
    }
}

fn read_big_endian_u64(bytes: &[u8]) -> Result<u64, String> {
    bytes
        .first_chunk()
        .map(|bytes| u64::from_be_bytes(*bytes))
        .ok_or_else(|| "is damaged: a revision or counter in it is shorter than 8 bytes".into())
}

fn conversion_error(error: io::Error) -> String {
    format!("cannot be converted in {}: {error}. Set TMPDIR to use another directory", std::env::temp_dir().display())
}

impl EtcdSnapshot {
    /// Opens the snapshot in the first `length` bytes of `file`, and reads everything except the
    /// keys.
    pub fn open(file: File, length: u64) -> Result<EtcdSnapshot, String> {
        let file = Reader::open(file, length)?;
        if !file.has_bucket("key") || !file.has_bucket("meta") {
            return Err("is a bbolt file, but not an etcd database".into());
        }
        let mut revision = 1;
        let mut applied = 0;
        let mut changes = EtcdModificationCounters::default();
        file.for_each_entry("key", &mut |key, value, _| {
            revision = revision.max(read_big_endian_u64(key)? as Revision);
            // Do not count an empty record as a write: `etcdutl snapshot restore --bump-revision`
            // adds one only to raise the revision.
            changes.last_write =
                if value.is_empty() { changes.last_write } else { read_big_endian_u64(key)? as Revision };
            Ok(())
        })?;
        file.for_each_entry("meta", &mut |key, value, _| {
            if COMPACTION_REVISION_KEYS.iter().any(|mark| mark.as_bytes() == key) {
                revision = revision.max(read_big_endian_u64(value)? as Revision);
            }
            applied = if key == b"consistent_index" { read_big_endian_u64(value)? } else { applied };
            Ok(())
        })?;
        file.for_each_entry("auth", &mut |key, value, _| {
            changes.is_enforced |= key == b"authEnabled" && value != [0];
            changes.auth_revision =
                if key == b"authRevision" { read_big_endian_u64(value)? } else { changes.auth_revision };
            Ok(())
        })?;
        if revision > RevisionBumpOptions::backup_revision_max() {
            let revision_max = RevisionBumpOptions::backup_revision_max();
            return Err(format!(
                "has the revision {revision}, which exceeds the limit of {revision_max}. Use a smaller \
                 `--bump-revision` with `etcdutl snapshot restore`"
            ));
        }
        let mut leases = BTreeMap::new();
        file.for_each_entry("lease", &mut |_, value, _| {
            let messages::Lease { id, ttl } = decode(value, "a lease")?;
            // Early versions of etcd granted any TTL.
            leases.insert(id, ttl.min(TTL_MAX));
            Ok(())
        })?;
        let mut extra_state = None;
        file.for_each_entry(EXTRA_STATE_BUCKET, &mut |key, value, _| {
            if key == b"state" {
                extra_state = Some(
                    serde_json::from_slice::<ExtraStoreState>(value)
                        .map_err(|_| "is damaged: the store settings recorded in the snapshot cannot be read")?,
                );
            }
            Ok(())
        })?;
        let extra_state = extra_state.filter(|extra_state| extra_state.changes == changes);
        let has_extra_state = extra_state.is_some();
        let mut preamble = BackupPreamble { revision, enforced: changes.is_enforced, ..BackupPreamble::default() };
        if let Some(ExtraStoreState { floor, settings, users, roles, protected, .. }) = extra_state {
            let accounts = users.into_iter().map(Account::from).collect();
            let roles = roles.try_into()?;
            preamble = BackupPreamble { floor, settings, accounts, roles, protected, ..preamble };
        } else {
            (preamble.accounts, preamble.roles) = read_users_and_roles(&file)?;
        }
        check_users_are_restorable(&preamble.accounts, &preamble.roles, preamble.enforced)?;
        Ok(EtcdSnapshot {
            file,
            preamble,
            leases,
            applied,
            has_extra_state,
            sort_memory_bytes_max: SORT_MEMORY_BYTES_MAX,
        })
    }

    /// Calls `visit` for each existing key, in key order. Also visits each deleted key for which
    /// the snapshot records a version of this store's HTTP API ([`Record::ver`]).
    pub(crate) fn for_each_record(&self, mut visit: impl FnMut(Record) -> Result<(), String>) -> Result<(), String> {
        self.for_each_key(|key, found| visit(self.read_record(key, found)?))
    }

    /// Visits the same records as [`Self::for_each_record`]: first the existing keys in the order
    /// of their revisions, and then the deleted keys.
    pub(crate) fn for_each_record_by_revision(
        &self,
        mut visit: impl FnMut(Record) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut existing = Vec::new();
        let mut deleted = Vec::new();
        self.for_each_key(|key, found| {
            if found.location.is_some() {
                existing.push(found)
            } else {
                deleted.push((key, found))
            }
            Ok(())
        })?;
        existing.sort_unstable_by_key(|found| found.location);
        // An existing key is read from its record, so that only its location had to be kept.
        let mut all = existing.into_iter().map(|found| (Vec::new(), found)).chain(deleted);
        all.try_for_each(|(key, found)| visit(self.read_record(key, found)?))
    }

    /// Calls `visit` for each key of [`Self::for_each_record`], without reading its value.
    fn for_each_key(
        &self,
        mut visit: impl FnMut(Vec<u8>, KeyLocationAndVersion) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut next = Some(Vec::new());
        while let Some(start) = next {
            let mut sorted = KeySortPass {
                keys: BTreeMap::new(),
                bytes_left: self.sort_memory_bytes_max as isize,
                start,
                end: None,
            };
            self.file.for_each_entry("key", &mut |revision, value, at| {
                let location =
                    RecordLocation { revision: read_big_endian_u64(revision)?, offset: at, length: value.len() };
                let location = revision.get(17..).is_none_or(|mark| mark != b"t").then_some(location);
                let KeyWithoutValue { key } = decode(value, "a record")?;
                (!value.is_empty()).then(|| sorted.update_key(key, |found| found.location = location));
                Ok(())
            })?;
            self.file.for_each_entry(EXTRA_STATE_BUCKET, &mut |key, value, _| {
                if self.has_extra_state && key.starts_with(b"v") {
                    let ver = read_big_endian_u64(value)?;
                    sorted.update_key(value[8..].to_vec(), |found| found.ver = Some(ver));
                }
                Ok(())
            })?;
            for (key, found) in sorted.keys.into_iter().filter(|(_, found)| *found != KeyLocationAndVersion::default())
            {
                visit(key, found)?;
            }
            next = sorted.end;
        }
        Ok(())
    }

    /// Reads the record of an existing key, or builds that of `deleted_key`.
    fn read_record(
        &self,
        deleted_key: Vec<u8>,
        KeyLocationAndVersion { location, ver }: KeyLocationAndVersion,
    ) -> Result<Record, String> {
        let bytes = location.map(|it| self.file.read_bytes(it.offset, it.length)).transpose()?.unwrap_or_default();
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = decode(&bytes, "a record")?;
        let key = if location.is_some() { key } else { deleted_key };
        // etcd keeps a key even if the key's lease no longer exists. Import such a key without a
        // lease.
        let lease = if self.leases.contains_key(&lease) { lease } else { 0 };
        let ver = ver.unwrap_or(version.unsigned_abs());
        Ok(Record { key: key.into(), value: value.into(), create_revision, mod_revision, version, lease, ver })
    }

    /// Computes the snapshot's digest, and the disk space and memory that restoring it needs. Fails
    /// if a key or a value exceeds these `limits`.
    pub fn compute_digest_and_size(&self, limits: RequestLimits) -> Result<SnapshotDigestAndSize, String> {
        let mut sum = HashingWriter(Sha256::new());
        let mut size = RestoreSizeCounter::default();
        size.add_leases(self.leases.len());
        self.write_backup_within_limits(BufWriter::new(&mut sum), limits, |record| size.add_record(record))?;
        Ok(SnapshotDigestAndSize { digest: read_big_endian_u64(&sum.0.finalize())?, size: size.finish() })
    }

    /// Converts the snapshot to this store's backup format, and writes it to `output`.
    pub fn write_backup(&self, output: impl Write) -> Result<(), String> {
        self.write_backup_within_limits(output, RequestLimits::HARD_LIMITS, |_| ())
    }

    /// Writes the snapshot as a backup, and calls `on_record` for each record. Fails if anything
    /// exceeds the `limits`.
    fn write_backup_within_limits(
        &self,
        output: impl Write,
        limits: RequestLimits,
        mut on_record: impl FnMut(&Record),
    ) -> Result<(), String> {
        let BackupPreamble { accounts, roles, enforced, .. } = self.preamble.clone();
        let users = Request::Restore(BackupPreamble::final_restore_request(accounts, roles, enforced));
        if users.validate_with_limits(Some(limits)).is_err() {
            return Err(format!(
                "has {} bytes of users and roles: raise `--max-request-bytes` to at least that size",
                users.size()
            ));
        }
        let mut writer = Writer::with_preamble(output, "etcd", &self.preamble).map_err(conversion_error)?;
        self.leases.iter().try_for_each(|(id, ttl)| writer.lease(*id, *ttl)).map_err(conversion_error)?;
        self.for_each_record(|record| {
            let refusal =
                Request::Restore(Restore::Records(vec![record.clone()])).validate_with_limits(Some(limits)).err();
            if refusal.is_none() && record.mod_revision <= self.preamble.revision {
                on_record(&record);
                return writer.key(record).map_err(conversion_error);
            }
            let name = format!("{:?}", record.key);
            let key = record.key.len();
            let value = record.value.len();
            Err(if key > KEY_BYTES_MAX || key + value > limits.bytes {
                format!(
                    "has the key {name:.120} of {key} bytes with a value of {value} bytes. A key is limited to \
                     {KEY_BYTES_MAX} bytes, and a key plus its value to `--max-request-bytes`, which is {}",
                    limits.bytes
                )
            } else {
                format!("is damaged: its record of the key {name:.120} is invalid")
            })
        })?;
        writer.finish().map_err(conversion_error)
    }
}

/// A writer that hashes its input.
struct HashingWriter(Sha256);

impl Write for HashingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::backup::etcd_snapshot::EtcdSnapshotExport;
    use paxos_consensus::machine::StateMachine;
    use paxos_store::{Call, Caller, Delete, KeyRange, Mvcc, Operation, Put, Txn};

    fn call(store: &mut Mvcc, operation: Operation) {
        store.apply(&Call::new(Caller::Anonymous, Request::Txn(Txn::of(vec![operation]))).into());
    }

    #[test]
    fn the_keys_come_back_in_order_however_few_are_sorted_at_a_time() {
        let mut store = Mvcc::default();
        store.raise_level(Mvcc::highest_level());
        for number in 0..300_u32 {
            let key = format!("k{}", number * 7919 % 101).as_str().into();
            match number % 4 {
                3 => call(&mut store, Operation::Delete(Delete { keys: KeyRange::one(key), previous: false })),
                _ => call(
                    &mut store,
                    Operation::Put(Put { key, value: vec![1; number as usize].into(), ..Put::default() }),
                ),
            }
        }
        let export = EtcdSnapshotExport::new(store.clone(), BTreeMap::new(), false).unwrap();
        let file = tempfile::tempfile().unwrap();
        export.write(&file).unwrap();
        let mut snapshot = EtcdSnapshot::open(file, export.file_bytes()).unwrap();
        assert_eq!(snapshot.preamble.revision, store.revision());
        for bytes in [0, 1000, SORT_MEMORY_BYTES_MAX] {
            let mut found = Vec::new();
            snapshot.sort_memory_bytes_max = bytes;
            let visit = |record| {
                found.push(record);
                Ok(())
            };
            snapshot.for_each_record(visit).unwrap();
            assert_eq!(found, Vec::from_iter(store.records_with_deleted(&KeyRange::all())), "with {bytes} bytes");
        }
    }

    #[test]
    fn the_backup_of_a_guarded_nodes_snapshot_says_that_its_data_was_protected() {
        for is_guarded in [false, true] {
            let export = EtcdSnapshotExport::new(Mvcc::default(), BTreeMap::new(), is_guarded).unwrap();
            let file = tempfile::tempfile().unwrap();
            export.write(&file).unwrap();
            let mut backup = Vec::new();
            EtcdSnapshot::open(file, export.file_bytes()).unwrap().write_backup(&mut backup).unwrap();
            assert_eq!(String::from_utf8(backup).unwrap().contains(r#""protected":true"#), is_guarded);
        }
    }
}
