//! Reads the data directory of a surviving node, from which a recovery creates a new cluster.
//! [`paxos_storage::planner`] decides what is done with the data.

mod survey;

use crate::StoredOf;
use crate::identity::predecessors::PredecessorFile;
use crate::machine::RuntimeMachine;
use crate::options::Options;
use crate::storage::disk::peek_with_optional_lock;
use crate::storage::identity::Identity;
use crate::storage::{Lock, OpenError, lock_for_reading};
use crate::util::text_file;
use paxos_consensus::identity::History;
use paxos_consensus::identity::succession::{Predecessor, Predecessors};
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_storage::planner::{Source, SurvivingStore};
use stateright::actor::{Actor, Id, Out};
use std::path::{Path, PathBuf};

/// The file that marks a data directory as retired, which means that a new node has taken over its
/// data. The file holds the command that starts the new node.
pub const RETIREMENT_MARKER_FILE: &str = "retired";

/// Returns a checksum of `command`, the command line that starts a new node. A recovery compares
/// such commands by their checksums.
pub fn digest(command: &[u8]) -> u32 {
    crc32fast::hash(command)
}

/// If the directory `data` has a [`RETIREMENT_MARKER_FILE`], returns the checksum of the command in
/// that file, which starts the node that has taken over the data.
pub fn retirement_marker_checksum(data: &Path) -> Option<u32> {
    let path = data.join(RETIREMENT_MARKER_FILE);
    path.exists().then(|| digest(&text_file::read_bytes(path).unwrap_or_default()))
}

/// The contents of the data directory of a surviving node, from which a recovery creates a new
/// cluster. No node can start on the directory while this value exists.
pub struct OldStore<M: RuntimeMachine> {
    /// The node's disk ID, and those of its peers.
    pub identity: Identity,
    /// The replica's durable state.
    pub stored: StoredOf<M>,
    /// The replica that runs on that state.
    pub replica: Replica<M>,
    /// The state after all entries that the node voted for are applied, including undecided ones.
    pub voted: Executor<M>,
    /// Whether the node has applied its own removal.
    pub has_left: bool,
    /// The facts about this node's data that the recovery planner needs.
    pub facts: SurvivingStore,
    /// The data directory.
    pub data: PathBuf,
    _lock: Option<Lock>,
}

impl<M: RuntimeMachine> OldStore<M> {
    /// Reads the directory `data` without writing to it, so that an earlier release can still open
    /// the store. `initial_members` is the size of the cluster at bootstrap, or 0 if the node
    /// joined later.
    pub fn read(data: &Path, initial_members: usize, config: &Options) -> Result<Self, OpenError> {
        let _lock = lock_for_reading(data);
        let (identity, stored) = peek_with_optional_lock::<M>(data, _lock.as_ref())?;
        let id = Id::from(identity.node as usize);
        let stored = stored.unwrap_or_default();
        let replica = Replica::<M>::new(Configuration::of_voters(initial_members), config.replica_options());
        let decided = replica.on_start(id, &Some(stored.clone()), &mut Out::new());
        let voted = replica.state_with_votes_applied(id, stored.clone());
        let facts = SurvivingStore {
            source: Source::from_state(identity.store.0, &stored, retirement_marker_checksum(data)),
            ancestors: PredecessorFile::open(data).get().survivor_disk_ids(),
            has_data: History::of_stored(&stored) != History::Empty || stored.snapshot.machine != M::default(),
            has_peers: [&decided.executor, &voted].into_iter().any(|state| {
                let all = state.configurations(&replica.configurations);
                [all.at(state.applied), all.latest().1].into_iter().any(|it| !it.members.keys().eq([&id]))
            }),
            is_seeded: false,
        };
        Ok(OldStore {
            has_left: decided.has_left(id),
            identity,
            stored,
            replica,
            voted,
            facts,
            data: data.into(),
            _lock,
        })
    }

    /// Returns the clusters that the recovered cluster replaces: the surviving node's cluster, and
    /// any that this one had replaced earlier. The recovered cluster bars their nodes from voting
    /// and serving.
    pub fn predecessors(&self) -> Predecessors {
        let cluster = self.voted.settings.as_ref().map(|it| it.cluster_id);
        let survivor = Id::from(self.identity.node as usize);
        PredecessorFile::open(&self.data).get().with_newest_predecessor(Predecessor {
            cluster,
            survivor,
            store: self.identity.store.0,
        })
    }
}
