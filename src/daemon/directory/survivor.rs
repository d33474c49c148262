//! The data of a stopped node, and the new cluster that is made of it in memory.

use super::origin::Origin;
use crate::StoredOf;
use crate::daemon::started_with::{StartedWith, absolute};
use crate::service::revision_jump;
use crate::storage::identity::Identity;
use paxos_model::identity::lineage;
use paxos_model::identity::succession::Predecessors;
use paxos_model::kv::Versioned;
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{Item, ItemKey, Mvcc, RevisionJump, TableItem};
use paxos_runtime::machine::users::{USERS_KEY, random_text};
use paxos_runtime::options::Options;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;

/// What the command line, or `bootstrap.json`, says about a store.
#[derive(Default)]
pub struct Settings {
    pub config: Options,
    /// The number of nodes with which its cluster began; 0 if the node has joined.
    pub founders: usize,
    /// Whether it was made for a snapshot of etcd.
    pub uses_seed: bool,
    pub jump: RevisionJump,
}

pub type OldStore = paxos_runtime::cluster::recovery::OldStore<Mvcc>;

/// All that goes into a new store.
pub struct NewCluster {
    pub name: String,
    pub node: u64,
    pub(crate) state: StoredOf<Mvcc>,
    pub(crate) origin: Origin,
    pub(crate) started: StartedWith,
    pub(super) predecessors: Predecessors,
    pub(super) jump: RevisionJump,
    pub(super) config: Options,
}

impl Settings {
    pub(super) fn read(&self, data: &Path) -> Result<OldStore, String> {
        let mut old = OldStore::read(data, self.founders, &self.config).map_err(|error| error.to_string())?;
        old.facts.is_seeded = old.voted.machine.is_seeded();
        Ok(old)
    }

    /// A cluster of the `old` node and the `added` ones.
    pub fn recovered(&self, old: &OldStore, added: &[[Arc<str>; 2]]) -> NewCluster {
        let Settings { config, jump, .. } = self;
        let Identity { ref cluster, node, store, .. } = old.identity;
        let mut state = revision_jump::recover((&old.replica, node as usize), old.stored.clone(), added, *jump);
        replace_secret(&mut state.snapshot.machine);

        NewCluster {
            name: lineage::recovered(cluster, rand::random()),
            node,
            state: Arc::new(state),
            origin: Origin {
                data: absolute(&old.data),
                store: store.to_string(),
                source: Some(old.facts.source.clone()),
                jump: Some((jump.is_short, jump.floor)),
                ..Origin::default()
            },
            started: StartedWith::default(),
            predecessors: old.predecessors(),
            jump: *jump,
            config: config.clone(),
        }
    }
}

/// Gives the users a new secret, as a restore does. It signs the names of their sessions, and the
/// new cluster uses the IDs of those that were lost again.
fn replace_secret(store: &mut Mvcc) {
    let replaced = |mut users: Value| {
        users["secret"] = random_text().into();
        users
    };
    let (ver, record) = store.permissions();
    if store.released().is_none() {
        let users = serde_json::from_value(replaced(json!(store.users()))).expect("only a text has changed");
        store.put(ItemKey::Users, Item::Table(TableItem::Users(users)));
    } else if let Ok(users @ Value::Object(_)) = serde_json::from_str(&record) {
        let val = replaced(users).to_string().into();
        store.put(ItemKey::Key(USERS_KEY.into()), Item::Released(Versioned { val, ver }));
    }
}
