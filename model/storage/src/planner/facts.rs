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
    },
    /// A start of the store that `node recover` has built, at the address of the surviving node.
    StartRecovered,
    /// A start of `paxos-etcd`.
    Start {
        /// Whether `--force-new-cluster` was given.
        force_new_cluster: bool,
    },
}

/// The state of the files on a host.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Whether the node's data directory has a store.
    pub has_store: bool,
    /// Whether a running process uses that store.
    pub is_in_use: bool,
    /// Whether a recovered node has replaced that store.
    pub is_retired: bool,
    /// A summary of that store's contents. It is set only if [`Request::reads_store`] is true.
    pub survivor: Option<Survivor>,
    /// The contents of the new store's directory: `--into`, or `member/paxos.new`.
    pub new: NewStore,
    /// The stores that `--force-new-cluster` has moved aside. They matter only if the data
    /// directory has no store.
    pub set_aside: Vec<Source>,
    /// The state of etcd's `db` and WAL.
    pub etcd: EtcdFiles,
    /// Whether `member/restore` contains the *seed*: a copy of etcd's `db` whose data is imported
    /// through the log.
    pub has_seed: bool,
    /// Whether the store was created to import a seed.
    pub uses_seed: bool,
    /// Whether the previous start had `--force-new-cluster`.
    pub had_force_flag: bool,
}

/// A surviving store from which a new cluster may be built.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// The store's disk ID and log position.
    pub source: Source,
    /// The IDs of the disks from which this store was itself recovered.
    pub ancestors: Vec<StoreNumber>,
    /// Whether the store has any votes, decided entries or imported data.
    pub has_data: bool,
    /// Whether its cluster has another member, or needs one to complete a change of members.
    pub has_peers: bool,
    /// Whether the store has imported all the data of its seed.
    pub is_seeded: bool,
}

/// Identifies the exact state from which a new store is built. It changes with each write, but not
/// when the node merely starts without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Source {
    /// The disk ID.
    pub disk: StoreNumber,
    /// The first slot that is not stored as decided.
    pub decided: Slot,
    /// The votes in the undecided slots.
    pub votes: Vec<(Slot, Ballot)>,
    /// If a recovered node has replaced this store, a digest of the command that starts that node.
    pub retired_for: Option<u32>,
}

impl Source {
    /// Describes the `disk` whose durable state is `stored`.
    pub fn of<S: StateMachine>(disk: StoreNumber, stored: &Durable<S>, retired_for: Option<u32>) -> Source {
        let votes = stored.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect();
        Source { disk, decided: stored.decided, votes, retired_for }
    }
}

/// The contents of a new store's directory.
#[derive(Clone, Debug, Default)]
pub enum NewStore {
    /// The directory has no files of a store.
    #[default]
    Absent,
    /// The files of an attempt that was interrupted before it had data.
    Unfinished,
    /// A complete store that records what it was built from.
    Built {
        /// The state from which it was built.
        from: Source,
        /// The digest of the command that starts it: see [`Source::retired_for`].
        command: u32,
        /// Whether this request's options would give the store the same revisions.
        has_same_options: bool,
        /// Whether a node has already run on the store, for example in a recovery drill.
        has_run: bool,
    },
    /// Any other store, or files that no recovery has made.
    Used {
        /// The ID of the disk from which the store was recovered, if any.
        from: Option<StoreNumber>,
    },
}

/// The state of etcd's files in the data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum EtcdFiles {
    /// There are no such files.
    #[default]
    Absent,
    /// The data of a stopped etcd, or of `etcdutl snapshot restore`.
    Data,
    /// Placeholder files that keep etcd from starting, because `paxos-etcd` has taken over the
    /// directory.
    Blocked,
}
