//! Decides which nodes may take part in a cluster: bootstrap, admission and fencing.
//!
//! Paxos is safe only if a voter remembers its promises and votes. A node that restarts with an
//! empty data directory, or with an old copy of one, has forgotten some of them. It must not vote
//! as if it were the same member. [`Identity`] enforces that by filtering the connections and
//! inputs that reach the replica. Like the replica, it does no I/O: the runtime (the crate
//! `paxos-runtime`) passes in handshakes and the replica's state, and carries out the decisions.
//!
//! # If you know etcd
//!
//! etcd sends a cluster ID and a member ID with its peer traffic, and rejects another cluster or a
//! removed member. With static bootstrap it computes both IDs from its flags. So a member that is
//! wiped and started with the same flags gets the same IDs again, and they don't reveal the loss.
//!
//! Here a member has two IDs: its node number, and a random *disk ID*. "Disk" means the data
//! directory. A wiped node keeps its number but gets a new disk ID, so its peers notice. In the
//! names of public items, a disk is called a `store`.
//!
//! | in etcd | here | in the code |
//! |---|---|---|
//! | cluster ID | the same, decided in the log | [`Record::cluster`] |
//! | member ID | node number and disk ID | [`Id`], [`StoreNumber`] |
//! | IDs in peer requests | a handshake on each connection | [`HandshakeMessage`], [`Evidence`] |
//! | `--initial-cluster-state new` | a first start, or `node init` | [`Origin`] |
//! | "cluster ID mismatch" | the connection is refused | [`Refusal`] |
//! | a removed member stops | the node is *fenced*: it stops voting and serving | [`Fence`] |
//! | `member remove`, `member add` | the same, or `node replace` to keep the number | [`Step`] |
//!
//! # An example
//!
//! 1. Nodes 0, 1 and 2 start with empty disks. They bootstrap a cluster once each has saved the
//!    disk IDs of all others (`bootstrap.rs`), a [`PeerDiskId`] for each peer. Each refuses any
//!    other disk under those numbers (`admission.rs`). The log also *registers* each member's disk
//!    ID.
//! 2. Node 2 loses its disk, and restarts with a new disk ID. That looks like a first start
//!    (`opening.rs`), so the node waits for all other initial members. It also listens for a while
//!    for members that have joined later (`participation.rs`).
//! 3. Node 0 dials node 2. Its handshake says which disk ID it has recorded for that number
//!    (`handshake.rs`). Node 2 sees that this is another disk, and fences itself (`fencing.rs`).
//! 4. The operator declares the old disk lost. The cluster admits the new one, with a *floor*: the
//!    first slot in which the lost disk's votes cannot matter (`replacement.rs`).
//!
//! Once a disk has voted, no other cluster can fence it. A freshly restored disk and a single-node
//! cluster only pause where an empty disk would be fenced (`pausing.rs`). Disks from before
//! clusters had IDs need further rules (`migration/`).
//!
//! A damaged or reverted disk whose [`Record`] is intact is replaced without the operator
//! (`repair.rs`). A cluster that `node recover` has replaced is fenced (`succession.rs`). A new
//! member that was given no node number asks for it (`joining.rs`).
//!
//! A copy of a disk has the same disk ID as the original. So each start also gets a random number,
//! a *run*, and peers refuse a disk that lacks the last run they saw (`runs.rs`), or a promise or
//! vote that it has reported (`position.rs`). If a whole cluster is copied to new addresses, it
//! does not dial the original (`dialing.rs`).
//!
//! # What the runtime does
//!
//! 1. At each start it calls [`Record::adopt`], [`Identity::start`] and [`Dialer::start`]. It
//!    dials an address that only the log has if [`Dialer::calls`] says so.
//! 2. In a handshake the dialer sends [`Identity::handshake_message`]. The listener passes that to
//!    [`Identity::meet`], and answers with the verdict and its own message. The dialer passes both
//!    to [`Identity::answered`]. Messages flow only if neither side refuses. A connection that was
//!    meant for another node goes to [`Identity::handle_misdirected_dial`].
//! 3. When the replica's [`View`] changes, it calls [`Identity::observe`]. After any change it asks
//!    [`Identity::admit`] again for each open connection.
//! 4. It passes the replica only the inputs that [`Identity::participation`] allows.
//! 5. It syncs a changed [`Record`] before it sends a handshake. It refuses a peer until that
//!    peer's disk ID, [`PeerDiskId::floor`] and [`Record::floor`] are synced. It waits at most 250
//!    ms for the sync of a peer's recent starts ([`Runs`]), so that a full or hanging disk does not
//!    isolate the node.
//! 6. It reports the node's synced [`Position`] on each connection from time to time, passes such
//!    reports to [`Identity::record_position`], and saves [`Identity::seen_positions`] lazily.
//!    Before its first handshake, it calls [`Identity::end_earlier_runs`].
//!
//! # What cannot be detected
//!
//! A *witness* is a node that has voted or decided, and has recorded the ID of the lost disk.
//!
//! - If all initial members have lost their disks, and no witness dials them in time, they serve as
//!   a second cluster.
//! - An old copy looks like the original to a node that has seen no later run or position, unless
//!   the original answers. A node that crashes has not seen what it had not synced.
//!
//! `spec/README.md` states the guarantees and their assumptions exactly.

mod admission;
mod bootstrap;
mod dialing;
mod fencing;
mod handshake;
mod joining;
pub mod lineage;
mod migration;
mod opening;
mod participation;
mod pausing;
mod position;
pub mod repair;
mod replacement;
mod runs;
pub mod succession;
mod view;

pub use admission::{Holder, PeerDiskId, Refusal};
pub use bootstrap::AwaitedMembers;
pub use dialing::{ABANDONED_MAX, Abandoned, Addresses, Dialer};
pub use fencing::Fence;
pub use handshake::{Contact, Evidence, HandshakeMessage, Known};
pub use joining::JoinAnswer;
pub use opening::Opened;
pub use participation::Participation;
pub use position::{Position, RunEnds, SeenPosition, SeenPositions};
pub use replacement::{Step, is_pair};
pub use runs::Runs;
pub use view::{History, Standing, View};

use crate::replica::ballot::Slot;
use bootstrap::Bootstrap;
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeMap;

/// A disk ID: the random number that identifies a data directory. It is generated when the
/// directory is created.
pub type StoreNumber = u128;

/// How a disk came to be part of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Origin {
    /// The node found its data directory empty. It takes that for a first start once all other
    /// initial members have recorded the disk: see `bootstrap.rs`.
    Implicit,
    /// The operator initialized the disk for a new cluster.
    Explicit,
    /// The node found its data directory empty, and `--require-init` forbids it to bootstrap a
    /// cluster. It neither votes nor serves until the operator initializes the disk, or a peer
    /// admits the disk in place of a lost one.
    Awaiting,
    /// The disk joined an existing cluster, or an earlier release created it.
    Existing,
}

/// The part of an [`Identity`] that is saved in the data directory. If the directory is lost or
/// copied, so is this record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The ID of the disk (data directory) that this record belongs to.
    pub store: StoreNumber,
    /// How the disk came to be part of its cluster.
    pub origin: Origin,
    /// When the disk was created, by the node's own clock; 0 if an earlier release created it. No
    /// rule reads it, but the file's checksum and the handshake include it.
    pub created: u64,
    /// Whether the disk's cluster was bootstrapped at feature level 1, or will be if it is not
    /// bootstrapped yet.
    pub begins_at_level_1: bool,
    /// The ID of the disk's cluster, once that is known.
    pub cluster: Option<u64>,
    /// The log slot of the settings change that registered this disk's ID; 0 if the node knows of
    /// no such change.
    pub registered: Slot,
    /// Whether a peer has admitted the disk in place of a lost one.
    pub is_replacement: bool,
    /// Whether the disk was in use under one of the first two releases. Those did not record
    /// whether it replaced a lost one.
    pub is_admitted_by_release: bool,
    /// If this disk replaced a lost one: the first log slot that is unaffected by any vote that the
    /// lost disk may have cast. It is reset to 0 once this disk has voted in that slot or a later
    /// one. For a disk that replaced none, it is always 0.
    pub floor: Slot,
    /// Why the node must not vote or serve clients; `None` if it is not fenced.
    pub fence: Option<Fence>,
    /// The random IDs of the node's recent starts on this disk. Peers use them to tell the disk
    /// from an old copy of it.
    pub runs: Runs,
    /// The disk ID that the node has recorded for each peer.
    #[serde(rename = "pins")]
    pub peer_disk_ids: BTreeMap<Id, PeerDiskId>,
    /// Whether this disk can be replaced automatically if it is damaged: its ID is registered in
    /// the log, and the cluster supports repairs. Earlier releases fail to read a record with this
    /// field, so it is saved only if it is true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repairable: bool,
    /// Another initial member that has restored the same snapshot as this disk, but with a
    /// different member list, typically only itself. While this is set, this node neither votes nor
    /// serves. Earlier releases fail to read a record with this field, so it is saved only if it is
    /// set.
    #[serde(rename = "lone_founder", default, skip_serializing_if = "Option::is_none")]
    pub member_restored_alone: Option<Id>,
}

impl Record {
    /// Creates the record of a new disk. `has_marker` says whether the disk holds the bootstrap
    /// marker, the placeholder vote that lets a new cluster start above feature level 0: see
    /// [`crate::replica::bootstrap`].
    pub fn new(store: StoreNumber, origin: Origin, has_marker: bool, created: u64) -> Record {
        Record {
            store,
            origin,
            created,
            begins_at_level_1: has_marker,
            cluster: None,
            registered: 0,
            is_replacement: false,
            is_admitted_by_release: false,
            floor: 0,
            fence: None,
            runs: Runs::default(),
            peer_disk_ids: BTreeMap::new(),
            is_repairable: false,
            member_restored_alone: None,
        }
    }

    /// Records the operator's declaration that this disk belongs to a new cluster (`node init`).
    ///
    /// If the disk is fenced (barred from voting and serving), returns false and changes nothing.
    /// The exception is a fence that another cluster may have caused: `force` lifts such a fence.
    pub fn init(&mut self, force: bool) -> bool {
        let is_overruled = match self.fence {
            None => true,
            Some(Fence::SecondCluster { .. } | Fence::Succeeded { .. }) => force,
            Some(Fence::OtherStore { .. } | Fence::Removed) => force && self.cluster.is_none(),
            Some(Fence::Copy { .. } | Fence::Damaged { .. }) => false,
        };
        if is_overruled {
            self.fence = None;
            if self.origin != Origin::Existing {
                self.origin = Origin::Explicit;
            }
        }
        is_overruled
    }

    /// Prevents a disk that has not voted yet from bootstrapping a cluster, until the operator
    /// initializes the disk with [`Record::init`].
    pub fn require_init(&mut self, history: History) {
        if self.origin == Origin::Implicit && history == History::Empty {
            self.origin = Origin::Awaiting;
        }
    }
}

/// What a node knows about its own disk and those of its peers. Decides which peers the node
/// accepts, and whether the node may vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    node: Id,
    record: Record,
    seen_positions: SeenPositions,
    run_ends: RunEnds,
    bootstrap: Bootstrap,
    /// If this node runs on a copy and asks for a repair, the ID of the disk that is to replace it.
    successor_of_copy: Option<StoreNumber>,
    /// Whether the node has been up for long enough that, if it is a member that lost its disk, the
    /// other members would have dialed it by now.
    has_waited_for_dials: bool,
    /// Set while a node that was restored from a snapshot pauses, neither voting nor serving. Holds
    /// the peer that caused the pause, by reporting that this node was removed or has another disk.
    /// See `pausing.rs`.
    paused_by_peer: Option<Id>,
    /// Whether a peer has again given this node a reason to pause voting and serving, since the
    /// last call of [`Identity::end_pause_unless_renewed`]. If so, the next call does not end the
    /// pause.
    is_pause_renewed: bool,
}

impl Identity {
    /// Creates the identity of a starting node from its number and its saved `record`. `run` is a
    /// random ID for this start. A node that cannot save a new ID passes `None`, and keeps the ID
    /// of its previous start.
    pub fn start(node: Id, mut record: Record, run: Option<u64>) -> Identity {
        if let Some(run) = run {
            record.runs.record_start(run);
        }
        Identity {
            node,
            record,
            seen_positions: SeenPositions::new(),
            run_ends: RunEnds::new(),
            bootstrap: Bootstrap::default(),
            successor_of_copy: None,
            has_waited_for_dials: false,
            paused_by_peer: None,
            is_pause_renewed: false,
        }
    }

    /// The part of the identity that the node must save.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Updates the node's identity [`Record`] from the state that the replica has applied and
    /// stored.
    pub fn observe(&mut self, view: &View) {
        let record = &mut self.record;
        if view.history == History::AtLevel0 {
            record.begins_at_level_1 = false;
        }
        // `floor` guards against the votes of the lost disk that this disk replaced. It is no
        // longer needed once this disk has voted in that slot or a later one: with that vote, the
        // node has promised the ballot of a leader that knows of the replacement.
        if view.stored >= record.floor && view.has_stored_vote {
            record.floor = 0;
        }
        let Some(settings) = &view.settings else { return };
        record.cluster = Some(settings.cluster_id);
        if view.membership_status(self.node) == Some(Standing::Removed) {
            record.fence = Some(Fence::Removed);
        }
        for (node, store) in view.registered_disk_ids() {
            if node == self.node {
                self.apply_own_registration(store, settings.since);
            } else {
                self.apply_disk_id_registration(node, store, settings.since);
            }
        }
        self.record.is_repairable = self.record.registered > 0 && repair::settings_allow_auto_repair(settings);
    }
}
