//! Creates a single-node cluster from a backup, or from the data directory of a surviving node.
//!
//! All checks are made before anything is changed. A recovery at the survivor's address first
//! *retires* the survivor's directory: it writes a marker file that prevents any node from starting
//! there. Only then does it save the file that the new node needs to start (its ticket). So an
//! interruption never leaves two directories that can both start. If the survivor's disk is
//! read-only, its directory cannot be retired, and a warning is logged. If the new directory cannot
//! be completed, for example on a full disk, it is removed again.

use crate::Hosted;
use crate::node::{
    bind_node_sockets, refuse_retired_directory, start_error_from_inspection_error, start_error_from_open_error,
};
use crate::shared::SharedMachine;
use crate::{Backup, Config, Node, StartError, Ticket};
use paxos_consensus::identity::lineage;
use paxos_consensus::identity::succession::must_retire_survivor_directory;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::cluster::recovery::{OldStore, RETIREMENT_MARKER_FILE};
use paxos_runtime::cluster::retirement::write_retirement_marker;
use paxos_runtime::host;
use paxos_runtime::storage::disk::DiskStore;
use paxos_runtime::storage::location::{
    check_can_create_store, check_no_broken_link, check_writable_directory, is_read_only,
};
use paxos_runtime::storage::unused_directory::UnusedDirectory;
use paxos_runtime::storage::{OpenError, STORE_FILE, Store, has_no_earlier_store_files, is_in_use, refuse_network};
use paxos_runtime::tls;
use paxos_runtime::transport::peer_disk_ids::{PeerDiskIds, joined_existing_cluster, last_configured_peer_address};
use paxos_runtime::transport::predecessors::PredecessorFile;
use paxos_storage::planner::{DataDirectoryState, Refusal, Request, plan};
use stateright::actor::Id;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// [`Node::restore`] and [`Node::recover`] both start a single-node cluster at `address`, in an
/// unused `directory`. Grow the cluster with [`Handle::add`](crate::Handle::add), and restart the
/// node with [`Node::open`]. No node of the old cluster can take part in the new one. Stop all old
/// nodes first, or both clusters may serve clients.
impl<M: Hosted> Node<M> {
    /// Creates a new cluster with the state of `backup`. The node has the number 0.
    pub async fn restore(
        config: &Config,
        backup: Backup<M>,
        address: &str,
        directory: impl Into<PathBuf>,
    ) -> Result<Node<M>, StartError> {
        let initial = Settings::of_file(&Configuration::of_voters(1), &config.options.clone().replica_options());
        // Treat the restored state as the result of applying slot 0. No log has an entry for that
        // slot, so every member that joins later must fetch the state as a snapshot.
        let settings = Some(Arc::new(Settings { level: backup.level.max(initial.level), since: 1, ..initial }));
        let snapshot = Executor {
            applied: 1,
            machine: SharedMachine(backup.state.into()),
            settings,
            sessions: Default::default(),
        };
        Node::start_new_cluster(
            config,
            Durable { decided: 1, snapshot, ..Durable::default() },
            None,
            address,
            &directory.into(),
        )
        .await
    }

    /// Creates a new cluster from the data of the stopped node in the directory `survivor`, after a
    /// majority was permanently lost. **Acknowledged writes that the survivor lacks are lost.**
    ///
    /// The node keeps its number, and the survivor's data is not modified. If `address` is the
    /// survivor's address, the survivor's directory is marked so that no node can start on it
    /// again. Members of the old cluster that connect to the new node then stop voting and serving.
    /// So the call fails if the members that answer form a majority with the survivor, or if one of
    /// them has more data.
    pub async fn recover(
        config: &Config,
        survivor: impl AsRef<Path>,
        address: &str,
        directory: impl Into<PathBuf>,
    ) -> Result<Node<M>, StartError> {
        let survivor = survivor.as_ref();
        check_no_broken_link(survivor).map_err(StartError::Storage)?;
        let is_in_use = is_in_use(survivor);
        if !survivor.join(STORE_FILE).exists() {
            return Err(StartError::Storage(format!("{} contains no node's data", survivor.display())));
        }
        // Refuse a directory whose cluster an earlier recovery has already replaced, because it
        // lacks the writes of the newer cluster.
        refuse_retired_directory(survivor)?;
        let initial_members = if joined_existing_cluster(survivor) == Ok(true) { 0 } else { config.addresses.len() };
        let read = || OldStore::<SharedMachine<M>>::read(survivor, initial_members, &config.options.clone());
        let old = (!is_in_use).then(read).transpose().map_err(start_error_from_inspection_error)?;
        let facts = DataDirectoryState {
            is_in_use,
            survivor: old.as_ref().map(|old| old.facts.clone()),
            ..DataDirectoryState::default()
        };
        let old = match (plan(Request::Recover { accepts_loss: true, allows_retired: false }, &facts), old) {
            (Ok(_), Some(old)) => old,
            (Err(Refusal::InUse), _) => return Err(start_error_from_open_error(OpenError::InUse(survivor.into()))),
            _ => {
                return Err(StartError::Storage(format!(
                    "{} has no data: use the directory of a member that has served requests",
                    survivor.display()
                )));
            }
        };
        let listed = Vec::from_iter(config.addresses.iter().take(initial_members).map(String::as_str));
        old.refuse_if_cluster_runs(&[address], &listed, &config.options.clone())
            .await
            .map_err(|why| StartError::Config(format!("nothing was changed: {why}")))?;
        let id = Id::from(old.identity.node as usize);
        let mut state = old.replica.recover(id, old.replica.treat_votes_as_decided(id, old.stored.clone()));
        // Drop all sessions. Their clients ran in the processes of the old nodes, which have
        // stopped. A session may also hold a reply that cannot be saved, which would make the
        // recovery fail.
        state.snapshot.sessions.clear();
        Node::start_new_cluster(config, state, Some(old), address, &directory.into()).await
    }

    /// Creates the data directory of a new cluster with `state`, and starts its node. `old` is the
    /// survivor's data in a recovery, and `None` in a restore.
    pub(crate) async fn start_new_cluster(
        config: &Config,
        mut state: Durable<SharedMachine<M>>,
        old: Option<OldStore<SharedMachine<M>>>,
        address: &str,
        directory: &Path,
    ) -> Result<Node<M>, StartError> {
        let (name, number) = old
            .as_ref()
            .map_or((config.full_cluster_name::<M>(), 0), |old| (old.identity.cluster.clone(), old.identity.node));
        let ticket = Ticket {
            cluster: lineage::recovered_cluster_name(&name, host::random()),
            machine: M::NAME.into(),
            cluster_id: host::random::<u64>().max(1),
            number,
            address: address.into(),
            hosts: Default::default(),
        };
        state
            .snapshot
            .settings
            .iter_mut()
            .for_each(|settings| Arc::make_mut(settings).prepare_recovered_cluster(ticket.cluster_id, &[]));

        let options = config.joining_options::<M>(&ticket, directory).map_err(StartError::Config)?;
        if !has_no_earlier_store_files(directory) {
            let remedy = "If a node has already run in this directory, call `Node::open`. Otherwise move the \
                          directory aside, or pass an unused directory";
            return Err(StartError::Storage(format!(
                "nothing was changed: {} is not empty. {remedy}",
                directory.display()
            )));
        }
        refuse_network(directory, false).map_err(StartError::Storage)?;
        let refuse = |why: String| StartError::Storage(format!("nothing was changed: {why}"));
        check_can_create_store(directory).map_err(refuse)?;
        let to_retire = old.as_ref().filter(|old| must_retire(old, address)).map(|old| old.data.as_path());
        // A failing disk may never become writable again, and that should not block the recovery.
        let read_only = to_retire.filter(|data| is_read_only(data));
        let to_retire = to_retire.filter(|_| read_only.is_none());
        to_retire.map_or(Ok(()), check_writable_directory).map_err(refuse)?;
        SharedMachine::check_snapshot(&state.snapshot, &Executor::default()).map_err(refuse)?;
        options
            .tls
            .iter()
            .try_for_each(|files| tls::open(&options, files, Default::default(), number, address).map(drop))
            .map_err(StartError::Launch)?;
        let sockets = bind_node_sockets(config, &options, 0).await?;

        let unused = UnusedDirectory::record(directory);
        let mut building = None;
        let mut marker = None;
        let build = || -> Result<(), Box<dyn std::error::Error>> {
            let bytes_max = options.store_max_mib << 20;
            let store =
                building.insert(DiskStore::<SharedMachine<M>>::open(directory, &ticket.cluster, number, bytes_max)?);
            store.load()?;
            PeerDiskIds::load_from_directory(Some(directory), 0, false, false)?;
            old.iter().try_for_each(|old| PredecessorFile::write(directory, &old.predecessors()))?;
            store.commit(&Arc::new(state))?;
            if let Some(data) = to_retire {
                let path = marker.insert(data.join(RETIREMENT_MARKER_FILE));
                write_retirement_marker(data, &format!("{}\n", std::path::absolute(directory)?.display()))
                    .map_err(|error| format!("{} cannot be written: {error}", path.display()))?;
            }
            Ok(ticket.save(directory)?)
        };
        if let Err(why) = build() {
            // The new directory goes before the marker, so that at most one of the two can start.
            let undone = unused.restore(building, None);
            let undone = undone.and_then(|()| marker.filter(|it| it.is_file()).map_or(Ok(()), fs::remove_file));
            let directory = directory.display();
            return Err(match undone {
                Ok(()) => {
                    refuse(format!("{why}. Check the free space and the permissions of {directory}, and try again"))
                }
                Err(_) => StartError::Storage(format!("{why}. Move {directory} aside, and try again")),
            });
        }
        drop(building);
        if let Some(data) = read_only {
            tracing::warn!(data = %data.display(), "the surviving node's old data directory is read-only, so it cannot \
                                                    be marked as replaced: do not start a node on it");
        }
        drop(old);
        Node::launch(config, options, 0, sockets, Some(&ticket)).await
    }
}

/// Whether a recovery at `address` must mark the surviving node's directory, so that the old
/// cluster cannot start again. It must not if that node had another address, as in a drill.
fn must_retire<M: Hosted>(old: &OldStore<SharedMachine<M>>, address: &str) -> bool {
    let registration =
        old.voted.settings.as_ref().and_then(|settings| settings.registration(Id::from(old.identity.node as usize)));
    let old_addresses = last_configured_peer_address(&old.data, old.identity.node)
        .into_iter()
        .chain(registration.map(|member| member.rpc.to_string()));
    must_retire_survivor_directory(address, &Vec::from_iter(old_addresses))
}
