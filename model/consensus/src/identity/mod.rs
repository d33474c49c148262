//! Who may take part in a cluster: founding, admission and fencing.
//!
//! Paxos is safe only if a voter remembers its promises and votes. So a node is its number *and*
//! its store. [`Identity`] stands in front of the replica, and decides with which peers the node
//! talks and whether it votes and serves. Like the replica it is pure: the runtime supplies the
//! facts, and carries out the results.
//!
//! - `opening.rs`: a store without a record gets one, with its [`Origin`].
//! - `participation.rs`: a new store listens for evidence before it founds a cluster, or never
//!   founds one.
//! - `admission.rs`: a node *pins* the store of each peer, and refuses any other store under that
//!   number.
//! - `fencing.rs`: a node that learns that it holds another store's number is *fenced*. It stops
//!   voting and serving.
//! - `replacement.rs`: a new store takes the place of a lost one only above a *floor* in the log.
//! - `runs.rs`: each start of a store is a *run*. A copy lacks the later runs of the original.
//! - `calling.rs`: copies that were all given new addresses do not call the old ones.
//!
//! # What the runtime does
//!
//! 1. At each start it calls [`Record::adopt`], [`Identity::start`] and [`Calling::start`]. It
//!    calls an address that only the log has if [`Calling::calls`] says so.
//! 2. In a handshake the caller sends [`Identity::greet`]. The callee passes that to
//!    [`Identity::meet`], and answers with the verdict and its own greeting. The caller passes both
//!    to [`Identity::answered`]. Messages flow only if neither side refuses.
//! 3. When the replica's [`View`] changes, it calls [`Identity::observe`]. After any change it asks
//!    [`Identity::admit`] again for each open connection.
//! 4. It hands the replica only the inputs that [`Identity::participation`] takes.
//! 5. It syncs a changed [`Record`] before it sends a greeting. It refuses a peer until that peer's
//!    store and floor, and its own floor, are synced. For the sync of a peer's runs it waits 250 ms
//!    at most, so that a full or hanging disk does not cut it off.
//!
//! # What cannot be detected
//!
//! A *witness* is a node that has voted or decided, and has pinned the lost store.
//!
//! - An empty store that may found by itself looks like a first start until it hears a witness.
//! - An old copy looks like the original to a node that has met no later run. So does a copy that
//!   was taken while the node ran, unless the original answers. A node that crashes before it has
//!   synced a peer's run has not met that run.
//!
//! `spec/README.md` states the guarantees and their assumptions exactly.

mod admission;
mod calling;
mod fencing;
mod greeting;
mod opening;
mod participation;
mod replacement;
mod runs;
mod view;

pub use admission::{Holder, Pin, Refusal};
pub use calling::{ABANDONED_MAX, Abandoned, Addresses, Calling};
pub use fencing::Fence;
pub use greeting::{Contact, Greeting, Known, Testimony};
pub use opening::Opened;
pub use participation::Participation;
pub use replacement::{Step, is_pair};
pub use runs::Runs;
pub use view::{History, Standing, View};

use crate::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeMap;

/// The random number that a store gets when it is created.
pub type StoreNumber = u128;

/// How a store came to be part of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Origin {
    /// The node found its directory empty, and took that for a first start.
    Implicit,
    /// The operator made the store for a new cluster.
    Explicit,
    /// The node found its directory empty, and was told not to found. It takes no part until the
    /// operator makes it explicit, or a peer admits it in place of a lost store.
    Awaiting,
    /// The store joined a cluster that existed, or an earlier release made it.
    Existing,
}

/// The part of an [`Identity`] that survives a crash. It is lost and copied with the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The store that this record belongs to.
    pub store: StoreNumber,
    /// How the store came to be.
    pub origin: Origin,
    /// When the store was created, by any clock; 0 if an earlier release did that. It only decides
    /// which of two stores yields where nothing else does.
    pub created: u64,
    /// Whether the store's cluster began at feature level 1, if it began at all.
    pub begins_at_level_1: bool,
    /// The ID of the store's cluster, once that is known.
    pub cluster: Option<u64>,
    /// The log had this store under its node's number in the settings of this slot; 0 if it is not
    /// known to.
    pub registered: Slot,
    /// Whether a peer has admitted the store in place of a lost one.
    pub is_replacement: bool,
    /// Whether a node of an earlier release has admitted the store while it was blank. Such a node
    /// does not say why.
    pub is_admitted_by_release: bool,
    /// The lost store's votes count below this slot; 0 once this store has voted above it.
    pub floor: Slot,
    /// Why the node must not vote or serve.
    pub fence: Option<Fence>,
    /// The starts of the store.
    pub runs: Runs,
    /// What the node knows of the store of each peer.
    pub pins: BTreeMap<Id, Pin>,
}

impl Record {
    /// The record of a store that has never run. `is_marked` says whether the store has the
    /// founder's mark: see [`crate::replica::founding`].
    pub fn new(store: StoreNumber, origin: Origin, is_marked: bool, created: u64) -> Record {
        Record {
            store,
            origin,
            created,
            begins_at_level_1: is_marked,
            cluster: None,
            registered: 0,
            is_replacement: false,
            is_admitted_by_release: false,
            floor: 0,
            fence: None,
            runs: Runs::default(),
            pins: BTreeMap::new(),
        }
    }

    /// The operator declares that the store belongs to a new cluster. Returns false, and changes
    /// nothing, if a peer has said that its number belongs to another store. `force` overrules the
    /// evidence of another cluster, but never that of the store's own.
    pub fn init(&mut self, force: bool) -> bool {
        let is_overruled = match self.fence {
            None => true,
            Some(Fence::SecondCluster { .. }) => force,
            Some(Fence::OtherStore { .. } | Fence::Removed) => force && self.cluster.is_none(),
            Some(Fence::Copy { .. }) => false,
        };
        if is_overruled {
            self.fence = None;
            if self.origin != Origin::Existing {
                self.origin = Origin::Explicit;
            }
        }
        is_overruled
    }

    /// Keeps a store that has not voted yet from founding a cluster by itself.
    pub fn require_init(&mut self, history: History) {
        if self.origin == Origin::Implicit && history == History::Blank {
            self.origin = Origin::Awaiting;
        }
    }
}

/// A node's knowledge of its own store, and of those of its peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    node: Id,
    record: Record,
    /// Whether this run has lasted longer than members take to call a lost node's address.
    has_listened: bool,
}

impl Identity {
    /// Node `node` starts with `record`. `run` is a random number that names this start; `None`
    /// goes on with the last run, for a node that cannot save a new one.
    pub fn start(node: Id, mut record: Record, run: Option<u64>) -> Identity {
        if let Some(run) = run {
            record.runs.begin(run);
        }
        Identity { node, record, has_listened: false }
    }

    /// What must be saved.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Follows what the replica has applied and stored.
    pub fn observe(&mut self, view: &View) {
        let record = &mut self.record;
        if view.history == History::AtLevel0 {
            record.begins_at_level_1 = false;
        }
        // A vote in that slot or above has also promised the ballot of a leader that knows of the
        // replacement.
        if view.stored >= record.floor && view.has_stored_vote {
            record.floor = 0;
        }
        let Some(settings) = &view.settings else { return };
        record.cluster = Some(settings.cluster_id);
        if view.standing_in_log(self.node) == Some(Standing::Removed) {
            record.fence = Some(Fence::Removed);
        }
        for (node, store) in view.registered_stores() {
            if node == self.node {
                self.follow_own_registration(store, settings.since);
            } else {
                self.follow_registration(node, store, settings.since);
            }
        }
    }
}
