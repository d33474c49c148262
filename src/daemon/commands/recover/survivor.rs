//! A recovery without an operator's dialogue, for `--force-new-cluster`.

use super::replace_secret;
use crate::StoredOf;
use crate::config::{Config, cluster_name};
use crate::daemon::retired;
use crate::server::limit_store;
use crate::service::revision_jump;
use crate::storage::disk::DiskStore;
use crate::storage::identity::Identity;
use crate::storage::{Store, identity_in};
use crate::transport::pins::Pins;
use paxos_model::identity::History;
use paxos_model::identity::succession::Predecessor;
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::Replica;
use paxos_model::replica::configuration::Configuration;
use paxos_runtime::transport::predecessors::PredecessorFile;
use stateright::actor::{Actor, Id, Out};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The data of a stopped node. Its directory is locked while this value exists.
pub struct Survivor {
    /// Whether its cluster has another member, or needs one to complete a change of members.
    pub has_peers: bool,
    /// See [`Mvcc::is_seeded`].
    pub is_seeded: bool,
    data: PathBuf,
    store: DiskStore<Mvcc>,
    stored: StoredOf<Mvcc>,
    replica: Replica<Mvcc>,
    config: Config,
    predecessor: Predecessor,
}

impl Survivor {
    /// Opens the directory `data` of a node that was one of so many `founders`; 0 if it has joined.
    pub fn open(data: &Path, config: &Config, founders: usize) -> Result<Survivor, String> {
        retired::refuse(data)?;
        let mut config = config.clone();
        limit_store(&mut config, 2)?;
        let Identity { cluster, node, .. } = identity_in(data).map_err(|error| error.to_string())?;
        let store = DiskStore::<Mvcc>::of_machine(data, &cluster, node, config.store_max_mib << 20);
        let mut store = store.map_err(|error| error.to_string())?;
        let stored = store.load().map_err(|error| error.to_string())?.unwrap_or_default();
        let id = Id::from(node as usize);
        let replica = Replica::<Mvcc>::new(Configuration::of_voters(founders), config.options());
        let decided = replica.on_start(id, &Some(stored.clone()), &mut Out::new()).executor;
        let voted = replica.with_votes(id, stored.clone());
        let has_peers = [&decided, &voted].into_iter().any(|state| {
            let all = state.configurations(&replica.configurations);
            [all.at(state.applied), all.latest().1].into_iter().any(|it| !it.members.keys().eq([&id]))
        });
        let cluster = voted.settings.as_ref().map(|settings| settings.cluster_id);
        let predecessor = Predecessor { cluster, survivor: id, store: store.identity().store.0 };
        let is_seeded = voted.machine.is_seeded();
        Ok(Survivor { has_peers, is_seeded, data: data.into(), store, stored, replica, config, predecessor })
    }

    /// Makes the store of a new cluster in the directory `into`, and returns the cluster's name.
    pub fn recover_into(&self, into: &Path) -> Result<String, String> {
        if History::of_stored(&self.stored) == History::Blank {
            let data = self.data.display();
            return Err(format!("{data} has no data to make a new cluster of: use a member that has served"));
        }
        let unwritten = |error: &dyn Display| format!("{}: {error}", into.display());
        let Identity { cluster, node, .. } = self.store.identity();
        let name = cluster_name::recovered(&cluster);
        let new = DiskStore::<Mvcc>::of_machine(into, &name, node, self.config.store_max_mib << 20);
        let mut new = new.map_err(|error| error.to_string())?;
        new.load().map_err(|error| error.to_string())?;
        let mut recovered = self.replica.recover(self.predecessor.survivor, (*self.stored).clone());
        revision_jump::begin_again(&mut recovered, &[], self.config.serving().revision_jump);
        replace_secret(&mut recovered.snapshot.machine);
        Pins::open(Some(into), 0, false)?;
        let predecessors = PredecessorFile::open(&self.data).get().after(self.predecessor);
        PredecessorFile::write(into, &predecessors).map_err(|error| unwritten(&error))?;
        new.commit(&Arc::new(recovered)).map_err(|error| unwritten(&error))?;
        Ok(name)
    }
}
