//! The [`Disk`] trait, through which [`crate::Storage`] does all its I/O, and the types that it
//! uses.

use crate::delta::Delta;
use crate::{Start, Stored};
use paxos_consensus::machine::StateMachine;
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

/// The layout of the journal, which depends on the store format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Store formats 3 to 6: a file of fixed size, without checkpoints.
    Linear,
    /// Store format 7: a ring buffer that can grow. A sector of zeros means "never written".
    Ring,
    /// Store format 8: every sector of the ring has a checksum, so zeros are damage.
    Checksummed,
}

/// How much space a store has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// There is enough space for checkpoints, which write the database in the background.
    Ample,
    /// Snapshots must be written synchronously, so that a commit learns at once whether its
    /// snapshot fits.
    Scarce,
    /// Every commit must go to the database, because only the database can tell whether it fits.
    NearlyFull,
}

/// Classifies a commit by its most demanding change. The variants are ordered from least to most
/// demanding: a store that has no space for one class may still accept the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceClass {
    /// Only ballots, slot numbers and counts change.
    Marks,
    /// The log gets entries without values: deletes, operations on sessions, or no-ops.
    Entries,
    /// The snapshot changes, or an incoming snapshot grows. A newer snapshot frees space by
    /// replacing part of the log.
    Snapshot,
    /// The log gets entries with values.
    Values,
}

/// An event that storage reports to the disk, for logs and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    /// A record was appended to the journal and synced.
    Appended,
    /// A record has reached the end of the ring.
    Wrapped,
    /// The journal's file has grown.
    Grown,
    /// A checkpoint has freed the records that it covers.
    Checkpointed,
    /// Syncing a record of this many bytes has failed for lack of space.
    SyncFull(usize),
    /// A commit is about to take long, because it must first write a large amount of data.
    LongCommit,
    /// Recovery has dropped a torn (partly written) record.
    Torn,
    /// Recovery has ignored an unreadable sector that no record needs.
    DeadSector,
    /// Storage has found out whether a commit with a failed sync reached the disk.
    Settled,
}

/// The size thresholds of storage, in bytes. Only the sector size is part of the file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// The size of a sector.
    pub sector: usize,
    /// The size of a [`Format::Linear`] journal. Every store has enough space to move this much to
    /// its database.
    pub linear: usize,
    /// The initial size of a ring. It must not exceed `linear`.
    pub ring: usize,
    /// A ring that is half full grows by this factor.
    pub growth: usize,
    /// The maximum size of a ring. Every start reads and rewrites the whole ring.
    pub ring_max: usize,
    /// The part of the journal that is kept for records without log entries, such as promises. In
    /// a full store, the journal may be the only place with space for them.
    pub for_marks: usize,
    /// The maximum size of the log entries before the snapshot that a checkpoint keeps. They only
    /// help lagging peers after this node restarts, and keeping all would write each value once
    /// more.
    pub tail: usize,
    /// Storage takes a snapshot of its own after this many bytes of journal records.
    pub early_snapshot: usize,
    /// The minimum amount of log that a full store compacts in a step, if the previous step
    /// succeeded.
    pub compaction_step: u64,
}

impl Limits {
    /// The limits that a real node uses.
    pub const PRODUCTION: Limits = Limits {
        sector: 512,
        linear: 1 << 20,
        ring: 1 << 20,
        growth: 8,
        ring_max: 32 << 20,
        for_marks: 64 << 10,
        tail: 1 << 20,
        early_snapshot: 4 << 20,
        compaction_step: 256 << 10,
    };

    /// For tests: a few dozen commits cause growth, checkpoints and wrap-around.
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

/// The I/O interface to a journal file and a database. The database's last transaction must be
/// synced when the disk is opened.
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
    /// Commits `value` to the database and syncs it. The same transaction restarts the journal with
    /// a higher [`Start::base`] and, if it is a ring, with `sectors` sectors.
    fn commit(&mut self, value: &Stored<S>, class: SpaceClass, sectors: usize) -> Result<(), Fault>;
    /// Begins to commit `value` in the background, with `next` as the journal's new start. No other
    /// transaction may begin before [`Disk::end_checkpoint`]. Returns false if the checkpoint
    /// cannot begin.
    fn begin_checkpoint(&mut self, value: &Stored<S>, next: Start) -> bool;
    /// Whether a checkpoint is still being written, so that [`Disk::end_checkpoint`] would block.
    fn is_writing(&mut self) -> bool;
    /// Waits for the checkpoint to finish, and returns its result.
    fn end_checkpoint(&mut self) -> Result<(), Fault>;
    /// Syncs and reopens the database, after which the outcome of its last transaction is known.
    fn reopen(&mut self) -> Result<(), Fault>;

    /// Returns the start of the journal, as of the last finished transaction.
    fn start(&self) -> Start;
    /// Returns the slot of the database's snapshot, as of the last finished transaction.
    fn snapshot_slot(&self) -> Option<Slot>;
    /// Returns the journal's format, as of the last finished transaction.
    fn format(&self) -> Format;
    /// Returns the format that the journal would have after a commit of `value` to the database.
    fn format_with(&self, value: &Durable<S>) -> Format;
    /// Encodes `delta` as a journal record. Returns `None` if a database commit must first raise
    /// the store format.
    fn encode(&mut self, delta: &Delta<S>) -> Option<Vec<u8>>;
    /// Decodes a record that [`Disk::encode`] has produced.
    fn decode(&self, record: &[u8]) -> Result<Delta<S>, String>;

    /// Returns how much space would be left if the journal held the given number of records and
    /// bytes.
    fn space(&self, held: (u64, usize)) -> Space;
    /// Classifies a commit of `value` to a store that holds `before`.
    fn class(&self, before: &Durable<S>, value: &Durable<S>) -> SpaceClass;
    /// Returns the largest journal size that the store's size limit allows, in bytes.
    fn journal_max(&self) -> usize;
    /// Reserves the database space needed to absorb a full journal of `bytes`. Returns false if
    /// that space is not available.
    fn reserve(&mut self, bytes: usize) -> bool;
    /// Returns the bytes of log that each transaction should compact, if space is so low that a
    /// snapshot may not fit beside the log.
    fn low_space_step(&self) -> Option<u64>;
    /// Returns the bytes of log that each transaction should apply, if the snapshots of `stored`
    /// and `value` differ too much for one transaction.
    fn gradual_step(&self, stored: &Durable<S>, value: &Durable<S>) -> Option<u64>;
    /// Reports an event, for logs and metrics.
    fn note(&mut self, event: Event);
}
