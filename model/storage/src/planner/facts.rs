//! What the planner is asked, and what it is told about the files.

use paxos_consensus::identity::StoreNumber;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::durable::Durable;
use serde::{Deserialize, Serialize};

/// What the operator has typed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// `node recover`, which builds a new store in another directory.
    Recover {
        /// Whether it has `--accept-lost-writes`.
        accepts_loss: bool,
    },
    /// A start on that directory, at the address of the survivor.
    Succeed,
    /// A start of `paxos-etcd`.
    Start {
        /// Whether it has `--force-new-cluster`.
        forces: bool,
    },
}

/// The files of a host.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Whether the node's data directory has a store.
    pub has_store: bool,
    /// Whether a process runs on that store.
    pub is_in_use: bool,
    /// Whether a recovered node has taken its place.
    pub is_retired: bool,
    /// What that store holds, if [`Request::reads_store`] says so.
    pub survivor: Option<Survivor>,
    /// The directory of the new store: `--into`, or `member/paxos.new`.
    pub new: NewStore,
    /// The stores that `--force-new-cluster` has set aside. They matter only without a store.
    pub set_aside: Vec<Source>,
    /// etcd's `db` and WAL.
    pub etcd: EtcdFiles,
    /// Whether `member/restore` has the *seed*: etcd's `db`, from which the log gets its data.
    pub has_seed: bool,
    /// Whether the store was made for a seed.
    pub uses_seed: bool,
    /// Whether the previous start had `--force-new-cluster`.
    pub had_flag: bool,
}

/// A store from which a new cluster may be made.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// Which disk it is, and how far its log goes.
    pub source: Source,
    /// The disks from which it was recovered itself.
    pub ancestors: Vec<StoreNumber>,
    /// Whether it has voted, decided or imported anything.
    pub has_data: bool,
    /// Whether its cluster has another member, or needs one to complete a change of members.
    pub has_peers: bool,
    /// Whether it has all the data of its seed.
    pub is_seeded: bool,
}

/// What a new store is made from. It changes with each write, but not with a start without a
/// quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Source {
    /// The disk ID.
    pub disk: StoreNumber,
    /// The first slot that is not stored as decided.
    pub decided: Slot,
    /// The votes from there on.
    pub votes: Vec<(Slot, Ballot)>,
    /// A digest of the command of the recovered node that has taken this store's place.
    pub retired_for: Option<u32>,
}

impl Source {
    /// The `disk` that holds `stored`.
    pub fn of<S: StateMachine>(disk: StoreNumber, stored: &Durable<S>, retired_for: Option<u32>) -> Source {
        let votes = stored.accepted.iter().map(|(slot, ballot)| (*slot, *ballot)).collect();
        Source { disk, decided: stored.decided, votes, retired_for }
    }
}

/// What is in the directory of a new store.
#[derive(Clone, Debug, Default)]
pub enum NewStore {
    /// No file of a store.
    #[default]
    Absent,
    /// The files of an attempt that was interrupted before it had data.
    Unfinished,
    /// A whole store that names what it was made from.
    Built {
        /// What it was made from.
        from: Source,
        /// The digest of the command that starts it: see [`Source::retired_for`].
        command: u32,
        /// Whether its revisions are those that this request would give it.
        has_same_options: bool,
        /// Whether a node has run on it, as in a drill.
        has_run: bool,
    },
    /// Any other store, or files that no recovery has made.
    Used {
        /// The disk from which it was recovered, if it was.
        from: Option<StoreNumber>,
    },
}

/// What is in the place of etcd's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum EtcdFiles {
    /// Nothing.
    #[default]
    Absent,
    /// The data of a stopped etcd, or of `etcdutl snapshot restore`.
    Data,
    /// Files on which etcd cannot start, because this program has taken the directory over.
    Blocked,
}
