//! The data of a stopped node, and the new cluster that is made of it in memory.

use super::origin::{Origin, retired_for};
use crate::StoredOf;
use crate::daemon::started_with::{StartedWith, absolute};
use crate::service::revision_jump;
use crate::storage::disk::peek_locked;
use crate::storage::identity::Identity;
use paxos_model::identity::succession::{Predecessor, Predecessors};
use paxos_model::identity::{History, lineage};
use paxos_model::kv::Versioned;
use paxos_model::machine::StateMachine;
use paxos_model::mvcc::{Item, ItemKey, Mvcc, RevisionJump, TableItem};
use paxos_model::replica::Replica;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::executor::Executor;
use paxos_model::storage::planner::{Source, Survivor};
use paxos_runtime::machine::users::{USERS_KEY, random_text};
use paxos_runtime::options::Options;
use paxos_runtime::storage::{Lock, lock_for_reading};
use paxos_runtime::transport::predecessors::PredecessorFile;
use serde_json::{Value, json};
use stateright::actor::{Actor, Id, Out};
use std::path::{Path, PathBuf};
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

/// A store as it was read. No node can start on it while this value exists.
pub struct OldStore {
    pub(crate) identity: Identity,
    pub(crate) stored: StoredOf<Mvcc>,
    pub(crate) replica: Replica<Mvcc>,
    /// Its state with its votes applied.
    pub(crate) voted: Executor<Mvcc>,
    /// Whether it knows that it was removed.
    pub(crate) has_left: bool,
    pub(super) facts: Survivor,
    data: PathBuf,
    _lock: Option<Lock>,
}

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

impl OldStore {
    /// Only reads, so a store of an earlier format stays one that its release can open.
    pub(super) fn read(data: &Path, settings: &Settings) -> Result<OldStore, String> {
        let _lock = lock_for_reading(data);
        let (identity, stored) = peek_locked::<Mvcc>(data, _lock.as_ref()).map_err(|error| error.to_string())?;
        let (id, stored) = (Id::from(identity.node as usize), stored.unwrap_or_default());
        let replica = Replica::<Mvcc>::new(Configuration::of_voters(settings.founders), settings.config.of_replica());
        let decided = replica.on_start(id, &Some(stored.clone()), &mut Out::new());
        let voted = replica.with_votes(id, stored.clone());
        let facts = Survivor {
            source: Source::of(identity.store.0, &stored, retired_for(data)),
            ancestors: PredecessorFile::open(data).get().disks(),
            has_data: History::of_stored(&stored) != History::Blank || stored.snapshot.machine != Mvcc::default(),
            has_peers: [&decided.executor, &voted].into_iter().any(|state| {
                let all = state.configurations(&replica.configurations);
                [all.at(state.applied), all.latest().1].into_iter().any(|it| !it.members.keys().eq([&id]))
            }),
            is_seeded: voted.machine.is_seeded(),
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

    /// A cluster of this node and the `added` ones.
    pub fn recovered(&self, added: &[[Arc<str>; 2]], Settings { config, jump, .. }: &Settings) -> NewCluster {
        let Identity { ref cluster, node, store, .. } = self.identity;
        let mut state = revision_jump::recover((&self.replica, node as usize), self.stored.clone(), added, *jump);
        replace_secret(&mut state.snapshot.machine);
        let cluster_id = self.voted.settings.as_ref().map(|settings| settings.cluster_id);
        let latest = Predecessor { cluster: cluster_id, survivor: Id::from(node as usize), store: store.0 };
        NewCluster {
            name: lineage::recovered(cluster, rand::random()),
            node,
            state: Arc::new(state),
            origin: Origin {
                data: absolute(&self.data),
                store: store.to_string(),
                source: Some(self.facts.source.clone()),
                jump: Some((jump.is_short, jump.floor)),
                ..Origin::default()
            },
            started: StartedWith::default(),
            predecessors: PredecessorFile::open(&self.data).get().after(latest),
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
