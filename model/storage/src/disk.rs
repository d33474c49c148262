//! The actions that a disk carries out for [`crate::Storage`], and the facts that it supplies.

use crate::delta::Delta;
use crate::{Start, Stored};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::durable::Durable;

/// Why an action has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// There is no space.
    Full(String),
    /// There is no space, and the database may have the transaction or not.
    Unsettled(String),
    /// The content of a file cannot be trusted.
    Damaged(String),
    /// Any other failure.
    Failed(String),
}

/// The rules that the store's format has for its journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Store formats 3 to 6: a fixed size, and no checkpoints.
    Linear,
    /// Store format 7: a ring that grows. A sector of zeros was never written.
    Ring,
    /// Store format 8: every sector of the ring has a checksum, so zeros are damage.
    Checksummed,
}

/// How much space a store has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// Enough to write the database in the background.
    Ample,
    /// A commit must know at once whether its snapshot fits.
    Scarce,
    /// Only the database can tell whether a commit fits.
    NearlyFull,
}

/// Classifies a commit by its most demanding change. The variants are ordered from least to most
/// demanding: a store that has no room for one class may still accept the earlier ones.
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

/// What a disk may log or count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    /// A record is synced.
    Appended,
    /// A record has reached the end of the ring.
    Wrapped,
    /// The journal's file has grown.
    Grown,
    /// A checkpoint has freed the records that it covers.
    Checkpointed,
    /// The sync of a record of so many bytes has found no space.
    SyncFull(usize),
    /// A commit is about to wait for much earlier data to be written.
    LongCommit,
    /// Recovery has dropped a torn record.
    Torn,
    /// Recovery has ignored an unreadable sector that no record needs.
    DeadSector,
    /// The outcome of a failed sync is known.
    Settled,
}

/// The sizes at which storage acts, in bytes. Only the size of a sector is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// A sector.
    pub sector: usize,
    /// A journal of [`Format::Linear`]. Every store has space to move that much to its database.
    pub linear: usize,
    /// A ring that has not grown. At most `linear`.
    pub ring: usize,
    /// A ring that is half full grows by this factor.
    pub growth: usize,
    /// The largest ring. Every start reads and writes it whole.
    pub ring_max: usize,
    /// The part of the journal that is kept for records without log entries, such as promises. In
    /// a full store, the journal may be the only place with space for them.
    pub for_marks: usize,
    /// The entries before the snapshot that a checkpoint stores. They serve only peers that lag
    /// when this node restarts, and storing all would write each value once more.
    pub tail: usize,
    /// After so many bytes of records, storage takes a snapshot of its own.
    pub early_snapshot: usize,
    /// The least that a full store compacts in a step that follows a successful one.
    pub compaction_step: u64,
}

impl Limits {
    /// The limits of a node.
    pub const SHIPPED: Limits = Limits {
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
        ..Limits::SHIPPED
    };
}

/// A journal file and a database. When it is opened, the database's last transaction is synced.
pub trait Disk<S: StateMachine> {
    /// Reads the whole journal, unsynced writes included.
    fn read(&mut self) -> Result<Vec<u8>, Fault>;
    /// Writes to the journal. After a failure, any part of `bytes` may have been written.
    fn write(&mut self, at: usize, bytes: &[u8]) -> Result<(), Fault>;
    /// Cuts the journal to so many bytes.
    fn truncate(&mut self, bytes: usize) -> Result<(), Fault>;
    /// Syncs the journal. After a failure, no later sync covers the writes so far.
    fn sync(&mut self) -> Result<(), Fault>;

    /// Reads the database. `None` if nothing was ever committed to it.
    fn load(&mut self) -> Result<Option<Stored<S>>, Fault>;
    /// Commits `value` to the database and syncs it, with a journal that begins again at a higher
    /// base. If that journal is a ring, it has `sectors` sectors.
    fn commit(&mut self, value: &Stored<S>, class: SpaceClass, sectors: usize) -> Result<(), Fault>;
    /// Begins to commit `value` in the background, with a journal that goes on at `next`. No other
    /// transaction may begin before [`Disk::end_checkpoint`]. Returns false if it cannot begin.
    fn begin_checkpoint(&mut self, value: &Stored<S>, next: Start) -> bool;
    /// Whether [`Disk::end_checkpoint`] would wait.
    fn is_writing(&mut self) -> bool;
    /// Waits for the checkpoint.
    fn end_checkpoint(&mut self) -> Result<(), Fault>;
    /// Syncs and opens the database again, which settles its last transaction.
    fn reopen(&mut self) -> Result<(), Fault>;

    /// The start of the journal, as of the last transaction that has ended.
    fn start(&self) -> Start;
    /// The slot of the snapshot in that transaction.
    fn snapshot_slot(&self) -> Option<Slot>;
    /// The format, as of that transaction.
    fn format(&self) -> Format;
    /// The format after a commit of `value` to the database.
    fn format_with(&self, value: &Durable<S>) -> Format;
    /// The record for `delta`. `None` if the database must first raise the store's format.
    fn encode(&mut self, delta: &Delta<S>) -> Option<Vec<u8>>;
    /// The opposite of [`Disk::encode`].
    fn decode(&self, record: &[u8]) -> Result<Delta<S>, String>;

    /// The space that is left if the journal holds so many records, of so many bytes.
    fn space(&self, held: (u64, usize)) -> Space;
    /// The class of a commit of `value` to a store that holds `before`.
    fn class(&self, before: &Durable<S>, value: &Durable<S>) -> SpaceClass;
    /// The largest journal that the store's size limit allows, in bytes.
    fn journal_max(&self) -> usize;
    /// Holds back the space that a full journal of `bytes` takes in the database, if there is any.
    fn reserve(&mut self, bytes: usize) -> bool;
    /// If a snapshot may not fit beside the log: the bytes of log that a transaction compacts.
    fn low_space_step(&self) -> Option<u64>;
    /// If the snapshot of `value` is too far from that of `stored` for one transaction: the bytes
    /// of log that a transaction applies.
    fn gradual_step(&self, stored: &Durable<S>, value: &Durable<S>) -> Option<u64>;
    /// Tells what has happened.
    fn note(&mut self, event: Event);
}
