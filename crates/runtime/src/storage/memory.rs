//! An in-memory store, for tests and for clusters that need not outlive their process.

use super::identity::Identity;
use super::{OpenError, SaveError, Store, Usage};
use crate::StoredOf;
use crate::machine::RuntimeMachine;
use parking_lot::Mutex;
use paxos_consensus::kv::Kv;
use std::sync::Arc;

/// Keeps a replica's durable state in memory. All clones of the store share that state, so a caller
/// can keep a clone and restart a node from it, as from a disk.
#[derive(Clone, Debug)]
pub struct MemoryStore<M: RuntimeMachine = Kv> {
    identity: Identity,
    value: Arc<Mutex<Option<StoredOf<M>>>>,
}

impl MemoryStore {
    /// Creates an empty store for node `node` of `cluster`.
    pub fn new(cluster: &str, node: u64) -> Self {
        MemoryStore::of_machine(cluster, node)
    }
}

impl<M: RuntimeMachine> MemoryStore<M> {
    /// Like [`MemoryStore::new`], for any state machine.
    pub fn of_machine(cluster: &str, node: u64) -> Self {
        MemoryStore::with_identity(Identity::new(cluster, node))
    }

    pub(crate) fn with_identity(identity: Identity) -> Self {
        MemoryStore { identity, value: Arc::default() }
    }
}

impl<M: RuntimeMachine> Store<M> for MemoryStore<M> {
    fn identity(&self) -> Identity {
        self.identity.clone()
    }

    fn load(&mut self) -> Result<Option<StoredOf<M>>, OpenError> {
        Ok(self.value.lock().clone())
    }

    fn commit(&mut self, value: &StoredOf<M>) -> Result<(), SaveError> {
        *self.value.lock() = Some(value.clone());
        Ok(())
    }
    fn usage(&self) -> Usage {
        Usage { used: 0, limit: u64::MAX }
    }

    fn has_room(&mut self) -> bool {
        true
    }
}
