//! Repairs a node whose files on disk are damaged: it gets an empty store, and then catches up from
//! its peers. `paxos_consensus::identity::repair` decides when a repair is allowed. This module
//! collects the facts for that decision, and moves the damaged files aside.

use crate::cluster::maintenance::submit_in_own_session;
use crate::errors::Failure;
use crate::host;
use crate::identity::advice::Advice;
use crate::identity::identity_files::{self, IdentityContent, IdentityFiles, binary_version};
use crate::identity::peer_disk_ids::{self, PeerDiskIds};
use crate::machine::RuntimeMachine;
use crate::node::NodeHandle;
use crate::options::Options;
use crate::storage::directory::{Lock, lock};
use crate::storage::disk::DiskStore;
use crate::storage::identity::{Identity as StoreIdentity, StoreId};
use crate::storage::memory::MemoryStore;
use crate::storage::{OpenError, Store, set_aside};
use crate::util::text_file;
use paxos_consensus::identity::repair::{Damage, RepairObstacle};
use paxos_consensus::identity::{Identity, Record};
use stateright::actor::Id;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// A repair of this node's damaged store that is in progress. It holds the lock on the data
/// directory.
pub struct Repair {
    data: PathBuf,
    content: IdentityContent,
    granted: watch::Receiver<Option<Record>>,
    _lock: Lock,
}

/// What a node with a damaged store needs to ask its peers for a repair.
pub struct StartedRepair<M: RuntimeMachine> {
    /// The state of the repair, which decides each step.
    pub repair: Repair,
    /// An empty store in memory, on which the node runs until the peers grant the repair.
    pub store: MemoryStore<M>,
    /// The node's identity and its record of the peers' disk IDs. They are set up so that each
    /// handshake with a peer includes the request for the repair.
    pub peer_disk_ids: PeerDiskIds,
}

impl Repair {
    /// Tries to begin a repair of node `number`, which has stopped or failed to start with
    /// `failure`.
    ///
    /// If the node's store is damaged and may be repaired, returns what the node needs to ask its
    /// peers for the repair. Otherwise returns the message of `failure`, with the reason why no
    /// repair is possible.
    pub fn begin<M: RuntimeMachine>(
        config: &Options,
        index: usize,
        number: u64,
        is_enabled: bool,
        mut failure: Failure,
        advice: &dyn Advice,
    ) -> Result<StartedRepair<M>, String> {
        let data = &config.nodes[index].data;
        let cause = failure.message_mut().clone();
        let steps = advice.lost_store();
        let error = advice.store_failure(&failure, &cause);
        let advise_replacement = |note: &str| format!("{error}{note}. {steps}");
        let damage_in_disk_ids = match failure {
            Failure::Damaged(_) => None,
            Failure::DamagedDiskIds(_) => {
                identity_files::find_identity_file_damage(|name| text_file::read_bytes(data.join(name)))
            }
            Failure::NeedsReplacement(_) => return Err(advise_replacement("")),
            Failure::OutOfMemory(_) | Failure::Other(_) => return Err(error),
        };
        let Ok(Some(content)) = IdentityFiles::new(data).read_identity_file() else {
            return Err(advise_replacement(""));
        };
        let damage = Damage {
            may_repair: is_enabled,
            has_files_aside: set_aside::has_files_aside(data),
            is_new_version: content.opened_by != Some(binary_version()),
            second_store_fits: set_aside::has_space_for_second_store(data),
        };
        let identity =
            Identity::start_damaged(Id::from(number as usize), content.record.clone(), damage, host::random());
        // Open the store again. It counts as damaged only if this second read fails too.
        let cluster = config.cluster_of::<M>();
        let opened = DiskStore::<M>::open_with_options(
            data,
            &cluster,
            number,
            config.store_max_mib << 20,
            config.storage_options(),
        );
        let loaded = opened.and_then(|mut store| store.load());
        let loaded =
            loaded.and_then(|_| damage_in_disk_ids.map_or(Ok(()), |why| Err(OpenError::Damaged(data.clone(), why))));
        if loaded.is_ok() {
            return Err(format!(
                "{cause}. But a second check of the data directory found no damage: start the node again"
            ));
        }
        let identity = identity.map_err(|why| advise_replacement(&format!(". {}", explain_repair_obstacle(why))))?;
        let (Err(OpenError::Damaged(_, why)), Ok(lock)) = (loaded, lock(data)) else {
            return Err(advise_replacement(""));
        };
        // The peers demote this node before it moves any file, so check now that it can.
        set_aside::check_can_move_aside(data).map_err(|why| {
            advise_replacement(&format!(". No repair begins, because the damaged files cannot be set aside: {why}"))
        })?;
        tracing::error!(path = %data.display(), why, "the store is damaged, so this node asks its peers for a repair");
        let store = StoreIdentity { store: StoreId(content.record.store), ..StoreIdentity::new(&cluster, number) };
        let peer_disk_ids = PeerDiskIds::for_repair(number, identity, content.clone())?;
        let repair = Repair { data: data.clone(), content, granted: peer_disk_ids.successor.subscribe(), _lock: lock };
        Ok(StartedRepair { repair, store: MemoryStore::with_identity(store), peer_disk_ids })
    }

    /// Waits until the peers have granted the repair by registering this node's new disk ID.
    /// Returns the identity record for the new, empty store.
    pub async fn wait_for_repair_grant(&mut self) -> Record {
        wait_for_grant(&mut self.granted).await
    }

    /// Saves `record`, the identity record of the new store. The next time that the data directory
    /// is opened, the damaged files are moved aside and the new store is created.
    pub fn save_new_identity(self, record: Record) -> Result<(), String> {
        save_record_of_new_store(&self.data, self.content, record)
    }
}

/// Waits until `granted` has the identity record of the new store.
pub(super) async fn wait_for_grant(granted: &mut watch::Receiver<Option<Record>>) -> Record {
    let record = granted.wait_for(Option::is_some).await.ok().and_then(|record| record.clone());
    match record {
        Some(record) => record,
        None => std::future::pending().await,
    }
}

/// Like [`Repair::save_new_identity`], for a node that has asked for its repair with its store
/// open, and has now stopped.
pub fn save_successor(data: &Path, record: Record) -> Result<(), String> {
    let _lock = lock(data).map_err(|error| error.to_string())?;
    let content = IdentityFiles::new(data).read_identity_file()?.unwrap_or_default();
    save_record_of_new_store(data, content, record)
}

fn save_record_of_new_store(data: &Path, content: IdentityContent, record: Record) -> Result<(), String> {
    let path = data.display();
    if !set_aside::has_space_for_second_store(data) {
        return Err(format!("{path} needs a repair. {}", explain_repair_obstacle(RepairObstacle::NoSpace)));
    }
    let content = IdentityContent { record, opened_by: None, awaits_store: true, ..content };
    let saved = set_aside::prepare_move_aside(data, &[peer_disk_ids::RECORD_FILE, peer_disk_ids::FILE]);
    let saved = saved.and_then(|()| IdentityFiles::new(data).write_identity_file(&content));
    saved.map_err(|error| format!("{path} needs a repair, and its files cannot be set aside: {error}"))
}

/// Finishes a repair if the identity record of the new store has been saved: moves the damaged
/// files aside, and creates the new store. `joins` says whether the node joined a running cluster.
pub(crate) fn finish_pending_repair<M: RuntimeMachine>(
    config: &Options,
    index: usize,
    number: u64,
    joins: bool,
) -> Result<(), String> {
    let data = &config.nodes[index].data;
    let accepted =
        || IdentityFiles::new(data).read_identity_file().ok().flatten().filter(|content| content.awaits_store);
    let Some(_lock) = accepted().map(|_| lock(data)).transpose().map_err(|error| error.to_string())? else {
        return Ok(());
    };
    // Read the record again: another process may have finished the repair before this process got
    // the lock.
    let Some(content) = accepted() else { return Ok(()) };
    let store =
        StoreIdentity { store: StoreId(content.record.store), ..StoreIdentity::new(&config.cluster_of::<M>(), number) };
    let store = store.at_level::<M>(0);
    set_aside::finish_move_aside(data, &store, config.store_max_mib << 20).map_err(|error| error.to_string())?;
    let nodes = if joins { 0 } else { config.nodes.len() as u64 };
    let saved =
        IdentityFiles::new(data).write_for_new_store(nodes, &IdentityContent { awaits_store: false, ..content });
    saved.map_err(|error| format!("{} cannot be written: {error}", peer_disk_ids::RECORD_FILE))?;
    let path = data.join(set_aside::DAMAGED_FILES_DIRECTORY);
    tracing::warn!(
        path = %path.display(),
        "the damaged files are set aside. Once this node has caught up and votes again, move those files out of \
         the data directory"
    );
    Ok(())
}

/// Whether the data directory `data` has the file by which a node asks for a repair.
pub fn has_identity_file(data: &Path) -> bool {
    data.join(peer_disk_ids::RECORD_FILE).exists()
}

/// Returns which of the `count` initial members owns the data directory `data`, for when its store
/// is too damaged to tell. A node records the disk ID of every member but itself. Returns `None` if
/// that leaves several candidates.
pub fn initial_member_by_identity_file(data: &Path, count: usize) -> Option<usize> {
    let by_file_in = |directory: PathBuf| {
        let peers = IdentityFiles::new(&directory).read_identity_file().ok()??.record.peer_disk_ids;
        let mut candidates = (0..count).filter(|node| !peers.contains_key(&Id::from(*node)));
        candidates.next().filter(|_| candidates.next().is_none())
    };
    // In an unfinished repair, only the file that is being set aside has those disk IDs.
    let aside = [set_aside::TEMPORARY_DIRECTORY, set_aside::DAMAGED_FILES_DIRECTORY].map(|name| data.join(name));
    [data.into()].into_iter().chain(aside).find_map(by_file_in)
}

pub(super) fn explain_repair_obstacle(why: RepairObstacle) -> String {
    let why = match why {
        RepairObstacle::TurnedOff => "the node was started with --no-repair",
        RepairObstacle::Fenced => {
            "this store is fenced (barred from voting and from serving clients), or belongs to another node"
        }
        RepairObstacle::Unsupported => {
            "a repair needs at least three voters, and a log that has registered this node's disk"
        }
        RepairObstacle::FilesAside => {
            "the files of an earlier repair are still in the subdirectory `damaged`. To allow a repair, \
             check the disk, move that subdirectory out of the data directory, and start the node again"
        }
        RepairObstacle::NewVersion => {
            "this version of the program has never opened the store, so it may mistake an intact store for a \
             damaged one. First try to start the node with the version that it ran before"
        }
        RepairObstacle::NoSpace => {
            "the disk has no space for a second store next to the damaged one. To allow a repair, free some space \
             and start the node again"
        }
    };
    format!("The peers do not repair this node, because {why}")
}

/// Serves the repair requests that peers with damaged stores send in their handshakes. For each
/// request, proposes the operation that advances the repair, if there is one. Runs until the task
/// is aborted.
pub(crate) async fn serve_repair_requests<M: RuntimeMachine>(peer_disk_ids: Arc<PeerDiskIds>, node: NodeHandle<M>) {
    let mut requests = peer_disk_ids.repair_requests.subscribe();
    while requests.changed().await.is_ok() {
        let mut taken = Default::default();
        peer_disk_ids.repair_requests.send_if_modified(|requests| {
            taken = std::mem::take(requests);
            false
        });
        for request in taken.into_values() {
            if let Some(act) = peer_disk_ids.apply_identity_rule(|identity, view| identity.repair(&request, view)) {
                submit_in_own_session(&node, act).await;
            }
        }
    }
}
