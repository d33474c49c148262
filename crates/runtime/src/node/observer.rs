//! Shows a simulation what a node stores, sends and applies, so that it can check invariants that
//! no client would notice.

use crate::host;
use crate::machine::RuntimeMachine;
use crate::node::NodeHandle;
use crate::{MessageOf, StoredOf};
use paxos_consensus::replica::executor::Executor;
use stateright::actor::Id;

/// Watches the nodes that run on one simulated machine, one after the other.
pub trait Observer<M: RuntimeMachine>: Send + Sync {
    /// The node `id` starts with the state `stored`.
    fn started(&self, id: Id, node: &NodeHandle<M>, stored: &StoredOf<M>);

    /// The node's store has reported that `value` is durable.
    fn committed(&self, value: &StoredOf<M>);

    /// The node sends `message` to a peer.
    fn sent(&self, message: &MessageOf<M>);

    /// The node is about to answer from the applied state `state`.
    fn applied(&self, state: &Executor<M>);
}

/// Calls `report` with the observer of the caller's simulated machine, if it has one.
pub(crate) fn observe<M: RuntimeMachine>(report: impl FnOnce(&dyn Observer<M>)) {
    let Some(host) = host::simulated() else { return };
    if let Some(observer) = host.observer().and_then(|it| it.downcast_ref::<Box<dyn Observer<M>>>()) {
        report(&**observer);
    }
}
