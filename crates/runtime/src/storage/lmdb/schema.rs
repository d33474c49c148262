//! The LMDB tables of a store, and how they hold the durable state that a replica keeps on disk.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | `identity` | the [`Identity`] of the store |
//! | `meta` | `level` | from format 11 on, [`Identity::level`] |
//! | `meta` | `marks` | the [`ReplicaMetadata`]: all durable fields that are not maps |
//! | `meta` | `stamp` | the number of the transaction |
//! | `meta` | `settings` | from feature level 1 on, the settings of each snapshot below |
//! | `meta` | `journal` | from format 7 on, the [`Start`] of the journal's records |
//! | `log` | slot, big-endian for the order | the entry that was voted for or decided |
//! | `votes` | slot, big-endian | the ballot of the vote |
//! | `items0`, `sessions0` | see [`super::state_tables`] | a snapshot |
//! | `items1`, `sessions1` | see [`super::state_tables`] | another snapshot |
//! | `log-rests` | as in `log` | the ends of its long records: see [`super::split_table`] |
//! | `items0-rests`, `items1-rests` | as in `items0`, `items1` | the ends of their long records |
//!
//! Each snapshot has a pair of tables. One pair holds this replica's snapshot, and the `marks`
//! record says which. The other pair collects the chunks of a snapshot that is arriving from a
//! peer. When that snapshot is complete, the pairs swap roles, so it need not be written a second
//! time. The tables of the old snapshot are then cleared.
//!
//! Every released format has these tables.

use super::codec::DecodeMemoryCheck;
use super::codec::{decode, encode};
use super::map::TableOpener;
use super::split_table::{SplitTable, Table, write_changes};
use super::state_tables::{SnapshotHeader, SnapshotTables};
use crate::machine::RuntimeMachine;
use crate::storage::identity::{Identity, KEY_VALUE_FORMAT};
use crate::storage::journal;
use heed::{CommitToken, OnCommit, RoTxn, RwTxn, WithoutTls};
use imbl::OrdMap;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::operation::{Entry, entry_level};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::snapshot::Arriving;
use paxos_consensus::replica::snapshot_items::SnapshotKeyOf;
use paxos_storage::Start;
use paxos_storage::delta::changes;
use paxos_storage::recovery::check_durable_state;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const IDENTITY_KEY: &[u8] = b"identity";
pub(crate) const JOURNAL_START_KEY: &[u8] = b"journal";
pub(crate) const LEVEL_KEY: &[u8] = b"level";
pub(crate) const REPLICA_METADATA_KEY: &[u8] = b"marks";
pub(crate) const TRANSACTION_NUMBER_KEY: &[u8] = b"stamp";
pub(crate) const SETTINGS_KEY: &[u8] = b"settings";

pub(crate) const META_TABLE: &str = "meta";
const LOG_TABLE: &str = "log";
const VOTES_TABLE: &str = "votes";
const SNAPSHOT_TABLES: [[&str; 2]; 2] = [["items0", "sessions0"], ["items1", "sessions1"]];
/// Pairs each table that splits long records with a second table. The second table holds the last
/// bytes of each split record, called its *rest*.
const RECORD_TAIL_TABLES: [(&str, &str); 3] =
    [(LOG_TABLE, "log-rests"), (SNAPSHOT_TABLES[0][0], "items0-rests"), (SNAPSHOT_TABLES[1][0], "items1-rests")];

/// A long record is split across two tables. Returns the name of the second table, which holds the
/// last bytes of the long records of table `name`. Returns `None` if that table splits no records.
pub(crate) fn record_tail_table_name(name: &str) -> Option<&'static str> {
    RECORD_TAIL_TABLES.into_iter().find(|(table, _)| *table == name).map(|(_, rests)| rests)
}

/// Whether `name` is an auxiliary table, which holds the last bytes of the records that are too
/// long to be stored whole in their main table.
pub(crate) fn is_record_tail_table(name: &str) -> bool {
    RECORD_TAIL_TABLES.iter().any(|(_, rests)| *rests == name)
}

/// The serialized form of a [`Start`]: the position of the first journal record whose changes are
/// not yet in the LMDB database.
#[derive(Serialize, Deserialize)]
struct JournalStartRecord {
    base: u64,
    record: u32,
    sector: usize,
    /// The size of the journal in sectors. `None` stands for the initial size,
    /// `journal::SECTOR_COUNT`.
    sectors: Option<usize>,
}

/// Returns the position of the first journal record that is newer than the LMDB transaction number
/// `transaction`. `record` is the `journal` record of the `meta` table, which new stores and
/// formats before 7 lack.
pub(crate) fn decode_journal_start(record: Option<&[u8]>, transaction: u64) -> Result<Start, String> {
    let Some(record) = record else { return Ok(Start::after(transaction, journal::SECTOR_COUNT)) };
    let JournalStartRecord { base, record, sector, sectors } = decode(JOURNAL_START_KEY, record)
        .map_err(|why| format!("the record of the journal's start position cannot be decoded: {why}"))?;
    Ok(Start { base, record, sector, sectors: sectors.unwrap_or(journal::SECTOR_COUNT) })
}

/// Returns the names of all LMDB tables, sorted bytewise.
pub(crate) fn table_names() -> Vec<&'static str> {
    let mut names = vec![LOG_TABLE, META_TABLE, VOTES_TABLE];
    names.extend(SNAPSHOT_TABLES.as_flattened());
    names.extend(RECORD_TAIL_TABLES.map(|(_, rests)| rests));
    names.sort_unstable();
    names
}

/// Returns the undecoded bytes of the record `key` of the `meta` table. Works for every version of
/// the disk format.
pub(crate) fn read_meta_record<'t, 'e>(
    opener: &TableOpener<'e>,
    txn: &'t RoTxn<'e, WithoutTls>,
    key: &[u8],
) -> Result<Option<&'t [u8]>, String> {
    let meta: Option<Table> = opener.open_database(txn, Some(META_TABLE)).map_err(error_text)?;
    meta.map_or(Ok(None), |meta| meta.get(txn, key).map_err(error_text))
}

/// The replica's small durable fields, such as its promised ballot and its first undecided slot,
/// and the headers of its snapshots. They are stored together in one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
struct ReplicaMetadata<M: RuntimeMachine> {
    promised: Ballot,
    promised_at: Slot,
    decided: Slot,
    incarnation: u64,
    states: SnapshotHeaders<M>,
}

/// Describes the snapshots that the two pairs of state tables hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
struct SnapshotHeaders<M: RuntimeMachine> {
    /// Whether the replica's own snapshot is stored in the second pair of snapshot tables (`items1`
    /// and `sessions1`).
    #[serde(rename = "in_second")]
    uses_second_pair: bool,
    snapshot: SnapshotHeader,
    /// The snapshot that is being received from a peer into the other pair of tables: its header,
    /// and the key of the last snapshot entry received so far.
    arriving: Option<(SnapshotHeader, Option<SnapshotKeyOf<M>>)>,
}

/// The replica's durable state as [`Tables::read_durable_state`] has loaded it, and which tables
/// hold its snapshot.
pub(crate) struct LoadedState<M: RuntimeMachine> {
    pub(crate) value: Durable<M>,
    /// Whether the snapshot is stored in the second pair of snapshot tables (`items1` and
    /// `sessions1`).
    pub(crate) uses_second_pair: bool,
}

/// What [`Tables::write_durable_state`] has done: how many bytes it wrote, and which tables now
/// hold the snapshot.
pub(crate) struct TablesWriteSummary {
    /// Whether the snapshot is now stored in the second pair of snapshot tables (`items1` and
    /// `sessions1`).
    pub(crate) uses_second_pair: bool,
    /// The total size of the written keys and records.
    pub(crate) bytes: u64,
}

/// The handles of all LMDB tables of a store.
#[derive(Clone, Copy)]
pub(crate) struct Tables<'e> {
    meta: Table<'e>,
    log: SplitTable<'e>,
    votes: SplitTable<'e>,
    /// The two pairs of snapshot tables.
    states: [SnapshotTables<'e>; 2],
}

impl OnCommit for Tables<'_> {
    type Committed = Tables<'static>;

    fn on_commit(self, token: &CommitToken) -> Tables<'static> {
        let (meta, log, votes, states) = (self.meta, self.log, self.votes, self.states).on_commit(token);
        Tables { meta, log, votes, states }
    }
}

/// The size in bytes of the pages that the tables occupy: all tables, and the log alone.
#[derive(Clone, Copy)]
pub(crate) struct TableSizes {
    pub(crate) all: u64,
    pub(crate) log: u64,
}

impl<'e> Tables<'e> {
    /// Opens the tables of a store.
    pub(crate) fn open(opener: &TableOpener<'e>, txn: &RoTxn<'e, WithoutTls>) -> Result<Self, String> {
        Tables::collect_table_handles(|name| match opener.open_database(txn, Some(name)).map_err(error_text)? {
            Some(records) => Ok(records),
            None => Err(format!("the database lacks the table {name}")),
        })
    }

    /// Opens the tables of a store, and creates the missing ones.
    pub(crate) fn create(opener: &TableOpener<'e>, txn: &mut RwTxn<'e>) -> heed::Result<Self> {
        Tables::collect_table_handles(|name| opener.create_database(txn, Some(name)))
    }

    /// Collects the handles of all tables. `find` opens one table by its name.
    fn collect_table_handles<E>(mut find: impl FnMut(&'static str) -> Result<Table<'e>, E>) -> Result<Self, E> {
        let mut table = |name| {
            let rests = record_tail_table_name(name).map(&mut find).transpose()?;
            Ok(SplitTable { records: find(name)?, rests })
        };
        let mut state = |[items, sessions]: [&'static str; 2]| {
            Ok(SnapshotTables { items: table(items)?, sessions: table(sessions)? })
        };
        let states = [state(SNAPSHOT_TABLES[0])?, state(SNAPSHOT_TABLES[1])?];
        Ok(Tables { log: table(LOG_TABLE)?, votes: table(VOTES_TABLE)?, states, meta: find(META_TABLE)? })
    }

    /// Writes the store's [`Identity`], and the number of the current transaction, to the `meta`
    /// table.
    pub(crate) fn write_identity(&self, txn: &mut RwTxn<'_>, identity: &Identity) -> heed::Result<()> {
        self.meta.put(txn, IDENTITY_KEY, &encode(IDENTITY_KEY, identity))?;
        if identity.format > KEY_VALUE_FORMAT {
            self.meta.put(txn, LEVEL_KEY, &encode(LEVEL_KEY, &identity.level))?;
        } else {
            self.meta.delete(txn, LEVEL_KEY)?;
        }
        self.write_transaction_number(txn)
    }

    /// Writes the transaction's number into the `stamp` record. When the file is verified, this
    /// number is compared with the one in LMDB's meta page to detect corruption.
    pub(crate) fn write_transaction_number(&self, txn: &mut RwTxn<'_>) -> heed::Result<()> {
        let number = txn.id() as u64;
        self.meta.put(txn, TRANSACTION_NUMBER_KEY, &encode(TRANSACTION_NUMBER_KEY, &number))
    }

    pub(crate) fn write_journal_start(&self, txn: &mut RwTxn<'_>, start: Start) -> heed::Result<()> {
        let Start { base, record, sector, sectors } = start;
        let start = JournalStartRecord { base, record, sector, sectors: Some(sectors) };
        self.meta.put(txn, JOURNAL_START_KEY, &encode(JOURNAL_START_KEY, &start))
    }

    /// Returns the position of the first journal record whose changes are not yet in the database,
    /// as `txn` sees the database.
    pub(crate) fn read_journal_start(&self, txn: &RoTxn<'_, WithoutTls>) -> Result<Start, String> {
        decode_journal_start(self.meta.get(txn, JOURNAL_START_KEY).map_err(error_text)?, txn.id() as u64)
    }

    /// How many bytes of the data file the tables occupy.
    pub(crate) fn used_bytes(&self, txn: &RoTxn<'_, WithoutTls>) -> heed::Result<TableSizes> {
        let add = |bytes: u64, table: Table| {
            let stat = table.stat(txn)?;
            // Saturate, because a corrupt page count can be any number.
            let pages = stat.branch_pages.saturating_add(stat.leaf_pages).saturating_add(stat.overflow_pages);
            heed::Result::Ok(bytes.saturating_add((pages as u64).saturating_mul(stat.page_size.into())))
        };
        let log = self.log.underlying_tables().try_fold(0, add)?;
        let states = self.states.iter().flat_map(|state| [state.items, state.sessions]);
        let other_tables =
            [self.votes].into_iter().chain(states).flat_map(|table| table.underlying_tables()).chain([self.meta]);
        Ok(TableSizes { all: other_tables.into_iter().try_fold(log, add)?, log })
    }

    /// Whether anything was ever committed. This checks for the metadata record (`marks`), which
    /// every commit writes.
    pub(crate) fn has_metadata_record(&self, txn: &RoTxn<'_, WithoutTls>) -> heed::Result<bool> {
        Ok(self.meta.get(txn, REPLICA_METADATA_KEY)?.is_some())
    }

    fn read_metadata_record<M: RuntimeMachine>(
        &self,
        txn: &RoTxn<'_, WithoutTls>,
    ) -> Result<Option<ReplicaMetadata<M>>, String> {
        let Some(record) = self.meta.get(txn, REPLICA_METADATA_KEY).map_err(error_text)? else { return Ok(None) };
        decode(REPLICA_METADATA_KEY, record)
            .map(Some)
            .map_err(|why| format!("the replica's metadata record (marks) cannot be decoded: {why}"))
    }

    /// Returns the first slot that is not recorded as decided.
    pub(crate) fn first_undecided_slot<M: RuntimeMachine>(&self, txn: &RoTxn<'_, WithoutTls>) -> Result<Slot, String> {
        Ok(self.read_metadata_record::<M>(txn)?.map_or(0, |marks| marks.decided))
    }

    /// Reads the cluster settings of the replica's snapshot and of the incoming snapshot.
    fn read_settings(&self, txn: &RoTxn<'_, WithoutTls>) -> Result<SettingsRecord, String> {
        let Some(record) = self.meta.get(txn, SETTINGS_KEY).map_err(error_text)? else {
            return Ok(SettingsRecord::default());
        };
        decode(SETTINGS_KEY, record).map_err(|why| format!("its settings: {why}"))
    }

    /// Whether the stored snapshot lists the members of the cluster. The members are part of the
    /// cluster settings, so this checks whether the snapshot has settings.
    pub(crate) fn snapshot_lists_members(&self, txn: &RoTxn<'_, WithoutTls>) -> Result<bool, String> {
        self.read_settings(txn).map(|settings| settings.own.is_some())
    }

    fn write_settings<M: RuntimeMachine>(&self, txn: &mut RwTxn<'_>, value: &Durable<M>) -> heed::Result<()> {
        let settings = build_settings_record(value);
        if settings == SettingsRecord::default() {
            return self.meta.delete(txn, SETTINGS_KEY).map(drop);
        }
        self.meta.put(txn, SETTINGS_KEY, &encode(SETTINGS_KEY, &settings))
    }

    fn is_empty(&self, txn: &RoTxn<'_, WithoutTls>) -> heed::Result<bool> {
        let mut empty = self.log.is_empty(txn)? && self.votes.is_empty(txn)?;
        for state in &self.states {
            empty &= state.is_empty(txn)?;
        }
        Ok(empty)
    }

    /// Reads the committed durable state. Returns `None` if nothing was committed. An error says
    /// what is wrong with the stored data.
    pub(crate) fn read_durable_state<M: RuntimeMachine>(
        &self,
        txn: &RoTxn<'_, WithoutTls>,
        check_memory: DecodeMemoryCheck<'_>,
    ) -> Result<Option<LoadedState<M>>, String> {
        let Some(marks) = self.read_metadata_record::<M>(txn)? else {
            let empty = self.is_empty(txn).unwrap_or(false);
            return if empty {
                Ok(None)
            } else {
                Err("the database's tables have data, but there is no marks record, which holds the replica's metadata"
                    .into())
            };
        };
        let ReplicaMetadata {
            promised,
            promised_at,
            decided,
            incarnation,
            states: SnapshotHeaders { uses_second_pair, snapshot, arriving },
        } = marks;
        let SettingsRecord { own: settings, arriving: arriving_settings } = self.read_settings(txn)?;
        let log = read_table_by_slot(txn, LOG_TABLE, self.log, check_memory)?;
        let accepted = read_table_by_slot(txn, VOTES_TABLE, self.votes, check_memory)?;
        let SnapshotTablesByRole { active, other } = active_and_other_tables(&self.states, uses_second_pair);
        let mut read = |state: &SnapshotTables, header| state.read(txn, header, check_memory);
        let snapshot = read(active, snapshot).map_err(|why| format!("its snapshot: {why}"))?;
        let snapshot = Executor { settings, ..snapshot };
        let arriving = match arriving {
            Some((header, after)) => {
                let executor = read(other, header).map_err(|why| {
                    format!("the snapshot that this node had partly received from a peer cannot be read: {why}")
                })?;
                Some(Arriving { executor: Executor { settings: arriving_settings, ..executor }, after })
            }
            None if other.is_empty(txn).map_err(error_text)? => None,
            None => {
                return Err(
                    "the database has part of a snapshot from a peer, but its metadata lists no such snapshot".into()
                );
            }
        };
        let value = Durable { promised, promised_at, accepted, log, decided, incarnation, snapshot, arriving };
        check_durable_state(&value)?;
        Ok(Some(LoadedState { value, uses_second_pair }))
    }

    /// Updates the tables from the durable state `before` to `value`, writing only the differences.
    ///
    /// There are two pairs of snapshot tables, and this write may change which pair holds the
    /// replica's snapshot. `uses_second_pair` is true if the second pair holds it before the write.
    pub(crate) fn write_durable_state<M: RuntimeMachine>(
        &self,
        txn: &mut RwTxn<'_>,
        before: &Durable<M>,
        uses_second_pair: bool,
        value: &Durable<M>,
    ) -> heed::Result<TablesWriteSummary> {
        let swaps_pairs = should_build_on_received_snapshot(before, value);
        let Durable { promised, promised_at, accepted, log, decided, incarnation, snapshot, arriving } = value;
        let states = SnapshotHeaders::<M> {
            uses_second_pair: uses_second_pair != swaps_pairs,
            snapshot: SnapshotHeader::from_state(snapshot),
            arriving: arriving
                .as_ref()
                .map(|arriving| (SnapshotHeader::from_state(&arriving.executor), arriving.after.clone())),
        };
        let promised = *promised;
        let promised_at = *promised_at;
        let decided = *decided;
        let incarnation = *incarnation;
        let marks = ReplicaMetadata { promised, promised_at, decided, incarnation, states };
        self.meta.put(txn, REPLICA_METADATA_KEY, &encode(REPLICA_METADATA_KEY, &marks))?;
        self.write_settings(txn, value)?;
        self.write_transaction_number(txn)?;
        let key = |slot: &Slot| slot.to_be_bytes();
        let mut bytes = write_changes(txn, self.log, &before.log, log, key, encode)?;
        bytes += write_changes(txn, self.votes, &before.accepted, accepted, key, encode)?;
        let SnapshotTablesByRole { active, other } =
            active_and_other_tables(&self.states, marks.states.uses_second_pair);
        let arrived = before.arriving.as_ref().map(|arriving| &arriving.executor);
        let (in_active, in_other) = match arrived {
            Some(arrived) if swaps_pairs => (arrived, Some(&before.snapshot)),
            arrived => (&before.snapshot, arrived),
        };
        bytes += active.write(txn, in_active, snapshot)?;
        let arriving = arriving.as_ref().map(|arriving| &arriving.executor);
        match (in_other, arriving) {
            (Some(in_other), Some(arriving)) if in_other.applied == arriving.applied => {
                bytes += other.write(txn, in_other, arriving)?;
            }
            (in_other, arriving) => {
                if in_other.is_some() {
                    other.clear(txn)?;
                }
                if let Some(arriving) = arriving {
                    bytes += other.write(txn, &Executor::default(), arriving)?;
                }
            }
        }
        Ok(TablesWriteSummary { uses_second_pair: marks.states.uses_second_pair, bytes })
    }
}

/// The cluster settings of the replica's own snapshot, and of the one arriving from a peer.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct SettingsRecord {
    own: Option<Arc<Settings>>,
    arriving: Option<Arc<Settings>>,
}

fn build_settings_record<M: RuntimeMachine>(value: &Durable<M>) -> SettingsRecord {
    let arriving = value.arriving.as_ref().and_then(|arriving| arriving.executor.settings.clone());
    SettingsRecord { own: value.snapshot.settings.clone(), arriving }
}

/// Returns the highest feature level of the data that a commit from `before` to `value` stores: the
/// new log entries, the replica's snapshot, and any snapshot arriving from a peer. A snapshot's
/// cluster settings normally state its feature level. The snapshot's data is checked too, because a
/// peer sends the data before the settings.
pub(crate) fn highest_feature_level_in_commit<M: RuntimeMachine>(before: &Durable<M>, value: &Durable<M>) -> u32 {
    let snapshots = [&value.snapshot].into_iter().chain(value.arriving.as_ref().map(|arriving| &arriving.executor));
    let levels = snapshots.map(|snapshot| snapshot.level().max(snapshot.machine.level()));
    let log_level = highest_feature_level_of_entries::<M>(
        changes(&before.log, &value.log).iter().filter_map(|(_, entry)| entry.as_ref()),
    );
    levels.fold(log_level, u32::max).min(M::highest_level())
}

/// Returns the highest feature level that any of the log `entries` needs, but at most the highest
/// level that the state machine supports.
pub(crate) fn highest_feature_level_of_entries<'a, M: RuntimeMachine>(
    entries: impl Iterator<Item = &'a Entry<M::Command>>,
) -> u32 {
    entries.map(entry_level::<M>).max().unwrap_or(0).min(M::highest_level())
}

/// The two pairs of snapshot tables, named by what they currently hold.
struct SnapshotTablesByRole<'a> {
    /// The tables with the replica's own snapshot.
    active: &'a SnapshotTables<'a>,
    /// The tables for a snapshot that is arriving from a peer.
    other: &'a SnapshotTables<'a>,
}

/// Returns the two pairs of snapshot tables by their roles. `uses_second_pair` says whether the
/// second pair holds the replica's own snapshot.
fn active_and_other_tables<'a>(states: &'a [SnapshotTables; 2], uses_second_pair: bool) -> SnapshotTablesByRole<'a> {
    let [first, last] = states;
    if uses_second_pair {
        SnapshotTablesByRole { active: last, other: first }
    } else {
        SnapshotTablesByRole { active: first, other: last }
    }
}

/// Chooses the cheaper place to write the new snapshot, that of `value`. One pair of tables holds
/// the replica's old snapshot. The other may hold part of a snapshot received from a peer. Returns
/// true to build on the received one, in which case the two pairs swap roles.
///
/// `value` does not say whether its snapshot came from the peer or was taken locally. So this
/// function compares the contents. It builds on the received snapshot if both of these hold:
///
/// - The new snapshot is at least as recent as the received one.
/// - Fewer items must be changed in the received snapshot than in the old one.
fn should_build_on_received_snapshot<M: RuntimeMachine>(before: &Durable<M>, value: &Durable<M>) -> bool {
    let Some(arrived) = before.arriving.as_ref().map(|arriving| &arriving.executor) else { return false };
    if value.snapshot.applied < arrived.applied {
        return false;
    }
    let mut changes_from_own = value.snapshot.machine.changes(&before.snapshot.machine);
    let mut changes_from_received = value.snapshot.machine.changes(&arrived.machine);
    loop {
        if changes_from_own.next().is_none() {
            return false;
        }
        if changes_from_received.next().is_none() {
            return true;
        }
    }
}

fn error_text(error: heed::Error) -> String {
    error.to_string()
}

fn read_table_by_slot<T: DeserializeOwned + Clone>(
    txn: &RoTxn<'_, WithoutTls>,
    name: &str,
    from: SplitTable,
    check_memory: DecodeMemoryCheck<'_>,
) -> Result<OrdMap<Slot, T>, String> {
    let mut values = OrdMap::new();
    for record in from.iter(txn).map_err(error_text)? {
        let (key, record) = record.map_err(error_text)?;
        check_memory(record.len())?;
        let slot: [u8; 8] = key.try_into().map_err(|_| format!("table {name} has a key that is not a slot number"))?;
        let slot = Slot::from_be_bytes(slot);
        let value = decode(key, &record).map_err(|why| format!("cannot decode slot {slot} in table {name}: {why}"))?;
        values.insert(slot, value);
    }
    Ok(values)
}
