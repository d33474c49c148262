//! The [`Disk`] trait, through which [`crate::Storage`] does all its I/O, and the types that it
//! uses.

use crate::delta::Delta;
use crate::{Start, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::node::SpaceClass;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;

/// The reason why a disk operation has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// The disk is out of space.
    Full(String),
    /// The disk is out of space, and it is unknown whether the transaction reached the database.
    Unsettled(String),
    /// A file is corrupt.
    Damaged(String),
    /// Any other failure.
    Failed(String),
}

/// How much disk space is left for a node's database. Storage chooses how to write each commit by
/// this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// There is enough space for checkpoints, which write the database in the background.
    Ample,
    /// Space is too low to write snapshots in the background (checkpoints). Each snapshot is
    /// written during its commit instead, so that the commit fails at once if the snapshot does not
    /// fit.
    Scarce,
    /// Space is so low that commits skip the journal and go directly to the database. Only a
    /// database transaction shows for certain whether a commit still fits.
    NearlyFull,
}

/// An event in the storage layer. It is passed to [`Disk::note`], which may log it or count it in a
/// metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    /// A record was appended to the journal and synced.
    Appended,
    /// An appended record has reached the end of the journal's ring buffer, so writing continues at
    /// the beginning of the file.
    Wrapped,
    /// The journal's file has grown.
    Grown,
    /// A checkpoint has copied journal records to the database, so their sectors can be reused.
    Checkpointed,
    /// Syncing a record of this many bytes has failed for lack of space.
    SyncFull(usize),
    /// A commit is about to take long, because it must first write a large amount of data.
    LongCommit,
    /// Recovery has dropped a torn (partly written) record.
    Torn,
    /// Recovery has ignored an unreadable journal sector, because no committed record can have been
    /// stored in it.
    DeadSector,
    /// After a failed sync had left the outcome of a commit unknown, storage has found out whether
    /// that commit reached the disk.
    Settled,
}

/// The size thresholds of storage, in bytes. Only the sector size is part of the file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// The size of a sector.
    pub sector: usize,
    /// The database always keeps enough free space to store this many bytes of journal records.
    pub reserved: usize,
    /// The initial size of the journal's ring buffer. It must not exceed [`Limits::reserved`].
    pub ring: usize,
    /// The factor by which the journal's ring buffer grows when it is half full.
    pub growth: usize,
    /// The maximum size of the journal's ring buffer. The node reads and rewrites the whole buffer
    /// each time it starts.
    pub ring_max: usize,
    /// The bytes of the journal that are reserved for records without log entries, such as a
    /// promise. When the database is full, the journal may be the only place where such a record
    /// fits.
    pub for_marks: usize,
    /// The maximum total size of the log entries that a checkpoint writes to the database even
    /// though the new snapshot already includes their effects. These entries are kept only so that
    /// lagging peers can catch up after this node restarts. Keeping all of them would write each
    /// value twice, to the log and to the snapshot.
    pub tail: usize,
    /// After this many bytes of journal records, storage takes an extra snapshot instead of waiting
    /// for the replica's next one.
    pub early_snapshot: usize,
    /// The minimum number of bytes of log that one transaction compacts after the previous one has
    /// succeeded. This applies when the disk is full, and storage compacts the log in a series of
    /// transactions.
    pub compaction_step: u64,
}

impl Limits {
    /// The limits that a real node uses.
    pub const PRODUCTION: Limits = Limits {
        sector: 512,
        reserved: 1 << 20,
        ring: 1 << 20,
        growth: 8,
        ring_max: 32 << 20,
        for_marks: 64 << 10,
        tail: 1 << 20,
        early_snapshot: 4 << 20,
        compaction_step: 256 << 10,
    };

    /// Small limits for tests. A few dozen commits are enough to make the journal grow, wrap around
    /// and be checkpointed.
    pub const SMALL: Limits = Limits {
        ring: 2 << 10,
        growth: 2,
        ring_max: 8 << 10,
        for_marks: 512,
        tail: 256,
        early_snapshot: 1 << 10,
        compaction_step: 256,
        ..Limits::PRODUCTION
    };
}

/// The I/O interface to a journal file and a database. When an implementation opens these files,
/// the implementation must sync the database's last transaction to disk.
pub trait Disk<S: StateMachine> {
    /// Reads the whole journal, unsynced writes included.
    fn read(&mut self) -> Result<Vec<u8>, Fault>;
    /// Writes to the journal. After a failure, any part of `bytes` may have been written.
    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), Fault>;
    /// Truncates the journal to a length of `bytes`.
    fn truncate(&mut self, bytes: usize) -> Result<(), Fault>;
    /// Syncs the journal. If this fails, a later sync does not make the earlier writes durable.
    fn sync(&mut self) -> Result<(), Fault>;

    /// Reads the database. Returns `None` if nothing was ever committed to it.
    fn load(&mut self) -> Result<Option<Stored<S>>, Fault>;
    /// Commits `value` to the database and syncs it. The same transaction empties the journal: it
    /// raises [`Start::base`], which makes all existing journal records obsolete. `sectors` is the
    /// journal's new size in sectors.
    fn commit(&mut self, value: &Stored<S>, class: SpaceClass, sectors: usize) -> Result<(), Fault>;
    /// Begins a checkpoint: a commit of `value` to the database that runs in the background. Once
    /// the checkpoint has finished, the journal starts at `next`. Returns false if the checkpoint
    /// cannot begin.
    ///
    /// No other transaction may begin until [`Disk::end_checkpoint`] has been called.
    fn begin_checkpoint(&mut self, value: &Stored<S>, next: Start) -> bool;
    /// Whether a checkpoint is still being written, so that [`Disk::end_checkpoint`] would block.
    fn is_writing(&mut self) -> bool;
    /// Waits for the checkpoint to finish, and returns its result.
    fn end_checkpoint(&mut self) -> Result<(), Fault>;
    /// Syncs and reopens the database, after which the outcome of its last transaction is known.
    fn reopen(&mut self) -> Result<(), Fault>;

    /// Returns the position of the journal's first record that is not yet in the database, as of
    /// the last finished transaction.
    fn start(&self) -> Start;
    /// Returns the slot of the database's snapshot, as of the last finished transaction.
    fn snapshot_slot(&self) -> Option<Slot>;
    /// Encodes `delta` as a journal record. Returns `None` if the delta has entries of a higher
    /// feature level than the store has recorded, which only a commit to the database can raise.
    fn encode(&mut self, delta: &Delta<S>) -> Option<Vec<u8>>;
    /// Decodes a record that [`Disk::encode`] has produced.
    fn decode(&self, record: &[u8]) -> Result<Delta<S>, String>;

    /// Returns how much disk space would be left if the journal held the given number of records,
    /// with the given total size in bytes.
    fn space(&self, journal_records_and_bytes: (u64, usize)) -> Space;
    /// Returns the [`SpaceClass`] of a commit that changes the stored state from `before` to
    /// `value`.
    fn class(&self, before: &Durable<S>, value: &Durable<S>) -> SpaceClass;
    /// Returns the largest journal size that the store's size limit allows, in bytes.
    fn journal_max(&self) -> usize;
    /// Reserves enough space in the database to store all records of a full journal of `bytes`
    /// bytes. Returns false if that space is not available.
    fn reserve(&mut self, bytes: usize) -> bool;
    /// If disk space is so low that a new snapshot may not fit beside the log, returns how many
    /// bytes of log each transaction should compact. Otherwise returns `None`.
    fn tight_step(&self) -> Option<u64>;
    /// Decides whether to write the snapshot of `value` in several transactions, because it differs
    /// too much from the snapshot of `stored`. If so, returns how many bytes of log entries each
    /// transaction should apply to the stored snapshot.
    fn gradual_step(&self, stored: &Durable<S>, value: &Durable<S>) -> Option<u64>;
    /// Reports an event, for logs and metrics.
    fn note(&mut self, event: Event);
}
