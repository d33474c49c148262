//! The state that survives a crash. All of it is in one type, [`Durable`].
//!
//! In one step, a replica handles one message or timer. If the step changes a promise, a vote or
//! the entry voted for, it saves the change. The runtime holds back the step's messages until that
//! save is synced. So no other node ever sees a promise or a vote that a crash could undo.
//!
//! `decided` and `snapshot` are saved lazily, together with whatever is saved next. A crash may
//! take them back to an older value; no decision is lost, because it follows from the durable votes
//! of a quorum. A non-voter saves both fields each time the resend timer fires. A voter does the
//! same if it has learned entries that are not among its saved votes, because disaster recovery
//! reads only one disk and cannot ask a quorum.
//!
//! Each chunk of another replica's snapshot is saved as it arrives.

use super::executor::Executor;
use super::operation::Entry;
use super::snapshot::Arriving;
use crate::machine::StateMachine;
use crate::replica::ballot::{Ballot, Slot};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};

/// The durable state of one replica.
///
/// Invariants:
///
/// - `accepted` holds votes only for slots from `decided` on, and `log` holds the entry of each of
///   these votes.
/// - A vote in slot 0 at the default ballot is not a real vote. It marks the disk of an initial
///   member of a new cluster: see [`crate::replica::bootstrap`].
/// - `log` holds the decided entry of every slot in `snapshot.applied..decided`.
/// - `log` may also hold entries that the snapshot already covers. They are kept for replicas that
///   are a little behind, and for members that are being sent an older snapshot and will need the
///   entries after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct Durable<S: StateMachine> {
    /// The highest promised ballot. This acceptor promises and votes in no lower ballot. It is
    /// saved before the `Promise` message is sent.
    pub promised: Ballot,
    /// The first undecided slot at the time when this acceptor promised the ballot `promised`. Its
    /// `Promise` message reported the votes from this slot on.
    pub promised_at: Slot,
    /// For each undecided slot, the ballot of the latest vote. It is saved before the `Accepted`
    /// message is sent.
    pub accepted: OrdMap<Slot, Ballot>,
    /// For each slot, the entry decided, or the entry voted for if the slot is not decided here.
    pub log: OrdMap<Slot, Entry<S::Command>>,
    /// The first slot that is not known to be decided; all slots below it are decided. A change of
    /// this field is not saved at once, but together with the next save.
    pub decided: Slot,
    /// The node's incarnation number. A node opens a session of its own for clients that have none.
    /// That session and the node's read requests carry this number, so that they are not confused
    /// with earlier ones, such as those from before a restart.
    ///
    /// The node takes a new number at the first client request after a start, and again after
    /// losing its session. The number is saved before any message that carries it is sent. So no
    /// two incarnations use the same number, unless the node lost its disk: see
    /// [`Durable::of_new_store`].
    pub incarnation: u64,
    /// The latest snapshot: the applied state at a slot no later than `decided`. This replica no
    /// longer needs the entries below that slot to rebuild its state. A new snapshot is not saved
    /// at once, but together with the next save.
    pub snapshot: Executor<S>,
    /// The part of another replica's snapshot that has arrived so far. That snapshot was taken at a
    /// slot above `decided`.
    pub arriving: Option<Arriving<S>>,
}

impl<S: StateMachine> Default for Durable<S> {
    fn default() -> Self {
        Durable {
            promised: Ballot::default(),
            promised_at: 0,
            accepted: OrdMap::new(),
            log: OrdMap::new(),
            decided: 0,
            incarnation: 0,
            snapshot: Executor::default(),
            arriving: None,
        }
    }
}

impl<S: StateMachine> Durable<S> {
    /// Returns the initial state of a node whose disk is new. The node's first incarnation number
    /// is derived from `number`, which must differ for each disk that the node ever has. A random
    /// number will do.
    ///
    /// The node may have opened sessions and requested reads with an earlier disk. If it reused an
    /// incarnation number, its new requests could be mistaken for duplicates of the old ones, and a
    /// late answer to an old read could confirm a new read.
    pub fn of_new_store(number: u64) -> Self {
        // Start in the lowest quarter of the `u64` range. If this disk is replaced, the node must
        // continue with a higher incarnation number, and that number must not overflow.
        Durable { incarnation: number >> 2, ..Durable::default() }
    }

    /// The first decided slot whose entry is still in the log, or `decided` if there is none.
    pub fn first(&self) -> Slot {
        self.log.get_min().map_or(self.decided, |(slot, _)| self.decided.min(*slot))
    }
}

/// Written by hand to hash the lengths of `accepted` and `log` too, because the `imbl` crate hashes
/// only the elements of a map. Without the lengths, the hash would not show where one map ends and
/// the next begins, so different states could hash alike.
impl<S: StateMachine> Hash for Durable<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.promised.hash(state);
        state.write_u64(self.promised_at);
        state.write_usize(self.accepted.len());
        self.accepted.hash(state);
        state.write_usize(self.log.len());
        self.log.hash(state);
        state.write_u64(self.decided);
        state.write_u64(self.incarnation);
        self.snapshot.hash(state);
        self.arriving.hash(state);
    }
}
