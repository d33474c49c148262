//! The planner's inputs: the operator's request, and the state of the files on the host.

use paxos_consensus::identity::StoreNumber;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use serde::{Deserialize, Serialize};

/// The command that the operator has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// `node recover`, which builds a new store in another directory.
    Recover {
        /// Whether `--accept-lost-writes` was given.
        accepts_loss: bool,
        /// Whether `--allow-retired` was given.
        allows_retired: bool,
    },
    /// Starting a node on the store that `node recover` has built. The node takes over the network
    /// address of the surviving node whose data was recovered.
    StartRecovered,
    /// Starting a `paxos-etcd` member.
    Start {
        /// Whether `--force-new-cluster` was given.
        force_new_cluster: bool,
    },
}

/// What a node finds in its data directory and in the directory of the new store, before it plans
/// an operation.
#[derive(Clone, Debug, Default)]
pub struct DataDirectoryState {
    /// Whether the node's data directory has a store.
    pub has_store: bool,
    /// Whether a running process uses the store in the data directory.
    pub is_in_use: bool,
    /// Whether the store in the data directory is out of service, because a node that was recovered
    /// from it has taken its place.
    pub is_retired: bool,
    /// Whether the store's directory cannot be exchanged for another one by renaming, because it is
    /// a mount point or a link to another mount.
    pub is_store_immovable: bool,
    /// Whether the path of the store or of etcd's data leads through a symbolic link whose target
    /// is missing. It matters only if the data directory has no store.
    pub has_broken_link: bool,
    /// A summary of the store in the data directory. It is set only if
    /// [`Request::needs_to_read_store`] is true.
    pub survivor: Option<SurvivingStore>,
    /// The contents of the directory in which a recovery builds the new store: the one given with
    /// `--into`, or `member/paxos.new`.
    pub new: NewStoreContents,
    /// The stores that `--force-new-cluster` has replaced and moved aside. They matter only if the
    /// data directory has no store.
    pub set_aside: Vec<Source>,
    /// The state of etcd's `db` and WAL.
    pub etcd: EtcdFilesState,
    /// Whether `member/restore` contains a copy of etcd's database file, whose data is imported
    /// through the replicated log.
    pub has_seed: bool,
    /// Whether the store in the data directory was created to import a copy of etcd's database.
    pub uses_seed: bool,
    /// Whether the previous start had `--force-new-cluster`.
    pub had_force_flag: bool,
}

/// A surviving store from which a new cluster may be built.
#[derive(Clone, Debug)]
pub struct SurvivingStore {
    /// The store's disk ID and log position.
    pub source: Source,
    /// The IDs of the disks from which this store's data came in earlier recoveries.
    pub ancestors: Vec<StoreNumber>,
    /// Whether the store has any votes, decided entries or imported data.
    pub has_data: bool,
    /// Whether the store's cluster has another member, or needs another member to complete a
    /// membership change.
    pub has_peers: bool,
    /// Whether the store has finished importing the copy of etcd's database.
    pub is_seeded: bool,
}

/// Identifies the exact state from which a new store is built. This value changes with each write
/// to the old store, so a comparison shows whether the new store is outdated. It does not change
/// when the old node merely starts without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Source {
    /// The ID of the old store's disk.
    pub disk: StoreNumber,
    /// The first slot that the old store does not record as decided.
    pub decided: Slot,
    /// The votes in the undecided slots.
    pub votes: Vec<(Slot, Ballot)>,
    /// If a recovered node has replaced the old store, this is a digest of the command line that
    /// starts the recovered node.
    pub retired_for: Option<u32>,
}

impl Source {
    /// Returns the value that identifies the state `stored` of the store on the disk `disk`.
    pub fn from_state<S: StateMachine>(disk: StoreNumber, stored: &Durable<S>, retired_for: Option<u32>) -> Source {
        let votes = stored.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect();
        Source { disk, decided: stored.decided, votes, retired_for }
    }
}

/// The contents of a new store's directory.
#[derive(Clone, Debug, Default)]
pub enum NewStoreContents {
    /// The directory has no files of a store.
    #[default]
    Absent,
    /// The files of a recovery that was interrupted before it wrote any data to the new store.
    Unfinished,
    /// A complete store that records what it was built from.
    Built {
        /// The state of the old store from which the new store was built.
        from: Source,
        /// The digest of the command line that starts a node on the new store: see
        /// [`Source::retired_for`].
        command: u32,
        /// Whether repeating the recovery with the current command's options would give the same
        /// revision numbers as this store has.
        has_same_options: bool,
        /// Whether a node has already run on the store, for example in a recovery drill.
        has_run: bool,
    },
    /// The directory holds something other than a newly recovered store: either another store, or
    /// files that no recovery has created.
    Used {
        /// The ID of the disk from which the store was recovered, if any.
        from: Option<StoreNumber>,
    },
}

/// The state of etcd's files in the data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum EtcdFilesState {
    /// The data directory has no files of etcd.
    #[default]
    Absent,
    /// The data of a stopped etcd, or of `etcdutl snapshot restore`.
    Data,
    /// Placeholder files that keep etcd from starting, because `paxos-etcd` has taken over the
    /// directory.
    Blocked,
}
