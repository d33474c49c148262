//! Decides how a replica's durable state reaches the disk, and what a restart finds there.
//!
//! A data directory has two parts. The *database* (LMDB in a node) holds a whole state, and changes
//! atomically. The *journal* is a write-ahead log with one record for each later commit.
//!
//! [`Storage`] is a pure state machine without files, threads or clocks. It passes each write, sync
//! and transaction to a [`Disk`], and its next step depends only on its state and on the result. In
//! a node, the disk uses real files. In the model check, the disk returns every possible result,
//! and simulates a power loss after every action.
//!
//! | file | decides |
//! |---|---|
//! | `storage.rs` | whether a commit goes to the journal or the database; growth; failed syncs |
//! | `journal.rs` | where a record is written, when it is synced, and when it may be overwritten |
//! | `sector.rs` | the bytes of a sector |
//! | `recovery.rs` | which records count after a restart: torn write, or damage |
//! | `delta.rs` | what a record holds |
//! | `checkpoint.rs`, `compaction.rs` | which snapshot is stored, and which entries are dropped |
//! | `migration/` | how a journal of an earlier format is read, and converted |
//! | `planner/` | the steps of a recovery, a swap or a restore, which replace a whole store |
//!
//! **Guarantee.** After any crash, recovery yields the last completed commit or the one that was in
//! progress. If a sector is damaged, recovery either still does so or reports the damage.
//!
//! **Assumptions.** A disk writes a sector whole or not at all. A sync that succeeds has stored the
//! writes before it. A damaged sector fails its checksum. The database's transactions are atomic.

#![forbid(unsafe_code)]

mod checkpoint;
mod compaction;
pub mod delta;
mod disk;
pub mod equivalence;
mod journal;
pub mod migration;
pub mod planner;
pub mod recovery;
pub mod sector;
mod storage;

pub use disk::{Disk, Event, Fault, Limits, Space};
pub use journal::Start;
pub use paxos_consensus::node::SpaceClass;
pub use storage::Storage;

/// A replica's whole durable state.
pub type Stored<S> = std::sync::Arc<paxos_consensus::replica::durable::Durable<S>>;
