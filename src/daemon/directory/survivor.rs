//! Reads the store of a stopped node (the survivor), and builds a new cluster's state from it in
//! memory.

use super::origin::RecoveryOrigin;
use crate::StoredOf;
use crate::daemon::commands::recovered_members::Addresses;
use crate::daemon::started_with::{LastStartOptions, absolute_or_unchanged};
use crate::service::revision_jump;
use crate::service::tokens::random_hex;
use paxos_consensus::identity::lineage;
use paxos_consensus::identity::succession::Predecessors;
use paxos_consensus::machine::StateMachine;
use paxos_runtime::options::Options;
use paxos_runtime::storage::identity::Identity;
use paxos_store::{Item, ItemKey, Mvcc, RevisionBumpOptions, TableItem};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;

/// The settings that are needed to read an old store and to recover from it. They come from the
/// command line or from `bootstrap.json`.
#[derive(Default)]
pub struct Settings {
    pub config: Options,
    /// The number of the cluster's initial members; 0 if this node joined later.
    pub initial_member_count: usize,
    /// Whether the store was created to restore an etcd snapshot.
    pub uses_seed: bool,
    pub jump: RevisionBumpOptions,
}

pub type OldStore = paxos_runtime::cluster::recovery::OldStore<Mvcc>;

/// The initial state of the cluster that a recovery creates: everything that is written into the
/// new data directory.
pub struct RecoveredClusterState {
    pub name: String,
    pub node: u64,
    pub(crate) state: StoredOf<Mvcc>,
    pub(crate) origin: RecoveryOrigin,
    pub(crate) started: LastStartOptions,
    pub(super) predecessors: Predecessors,
    pub(super) jump: RevisionBumpOptions,
    pub(super) config: Options,
}

impl Settings {
    pub(super) fn read_old_store(&self, data: &Path) -> Result<OldStore, String> {
        let mut old =
            OldStore::read(data, self.initial_member_count, &self.config).map_err(|error| error.to_string())?;
        old.facts.is_seeded = old.voted.machine.has_finished_initial_load();
        Ok(old)
    }

    /// Builds, in memory, a new cluster that consists of the `old` node and of new nodes at the
    /// `added` addresses.
    pub fn build_recovered_cluster(&self, old: &OldStore, added: &[Addresses]) -> RecoveredClusterState {
        let added = &added.iter().map(|node| [node.rpc.clone(), node.http.clone()]).collect::<Vec<_>>();
        let Settings { config, jump, .. } = self;
        let Identity { ref cluster, node, store, .. } = old.identity;
        let mut state =
            revision_jump::recover_cluster_state(&old.replica, node as usize, old.stored.clone(), added, *jump);
        replace_session_secret(&mut state.snapshot.machine);

        RecoveredClusterState {
            name: lineage::recovered_cluster_name(cluster, rand::random()),
            node,
            state: Arc::new(state),
            origin: RecoveryOrigin {
                data: absolute_or_unchanged(&old.data),
                store: store.to_string(),
                source: Some(old.facts.source.clone()),
                jump: Some((jump.prefers_14_digits, jump.floor)),
                ..RecoveryOrigin::default()
            },
            started: LastStartOptions::default(),
            predecessors: old.predecessors(),
            jump: *jump,
            config: config.clone(),
        }
    }
}

/// Replaces the secret in the user table with a random one, as restoring a backup does. The secret
/// signs the session names that are given to users. The new cluster may reuse the IDs of sessions
/// that the recovery lost, so the names that the old cluster signed must become invalid.
fn replace_session_secret(store: &mut Mvcc) {
    let mut users = json!(store.users());
    users["secret"] = random_hex().into();
    let users =
        serde_json::from_value(users).expect("the user table should deserialize, because only its secret was replaced");
    store.put(ItemKey::Users, Item::Table(TableItem::Users(users)));
}
