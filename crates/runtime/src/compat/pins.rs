//! Methods that check peers' disk IDs ([`Pins`]), for library users whose own transport does not
//! use this crate's handshake.

use crate::identity::pins::{Pins, node_id_from_number};
use crate::storage::identity::StoreId;
use paxos_model::identity::{Contact, Greeting, Holder, Identity, Pin};
use std::path::Path;

impl Pins {
    /// Reads the peers' disk IDs from `directory`. Without a directory, they are kept only in
    /// memory.
    ///
    /// Fails if the file of disk IDs, `peers.json`, is damaged or belongs to a cluster with another
    /// number of nodes. Also fails if the file is missing although `used` is true, which means that
    /// this node's store already holds data.
    pub fn open(directory: Option<&Path>, nodes: u64, used: bool) -> Result<Pins, String> {
        Pins::load_from_directory(directory, nodes, used, false).map_err(String::from)
    }

    /// Like [`Pins::open`], for a node that takes the cluster's members from the replicated log
    /// instead of its configuration file. Does not check the number of nodes in `peers.json`.
    pub fn open_in_log(directory: &Path, used: bool) -> Result<Pins, String> {
        Pins::load_from_directory(Some(directory), 0, used, true).map_err(String::from)
    }

    /// Returns whether the peer `node` may connect with the disk ID `store`, that is, whether this
    /// is the ID recorded for the peer. At the first contact with a peer, saves its ID to disk
    /// before returning. A peer whose disk was declared replaced is refused until [`Pins::clear`]
    /// is called.
    pub fn admit(&self, node: u64, store: StoreId) -> bool {
        let mut state = self.lock();
        // This method is called without a handshake, so this node's own number is unknown. Use a
        // placeholder that differs from the peer's number.
        if state.identity.record().store == 0 {
            state.node = node.wrapping_add(1);
            state.edit_record(|_| ());
        }
        drop(state);
        let greeting = Greeting::new(node_id_from_number(node), store.0, None, None);
        let verdict = self.apply_identity_rule_with_node_count(node.saturating_add(1), |identity, view| {
            identity.admit(&greeting, Contact::default(), view)
        });
        self.apply_admission_decision(&greeting, verdict).is_ok()
    }

    /// Records `store` as the new disk ID of a replaced peer, so that it is admitted from now on.
    /// The caller must ensure that this is safe.
    pub fn clear(&self, node: u64, store: StoreId) {
        // Do nothing unless `store` is the disk ID with which the peer last connected. The peer may
        // meanwhile have lost that disk too, and connected with another one.
        if self.newcomers.borrow().get(&node) != Some(&store) {
            return;
        }
        let own = node_id_from_number(self.lock().node);
        self.apply_identity_rule(|identity, _| {
            let mut record = identity.record().clone();
            if let Some(pin) =
                record.pins.get_mut(&node_id_from_number(node)).filter(|pin| pin.holder == Holder::Expected)
            {
                *pin = Pin::new(Holder::Admitted(store.0));
                *identity = Identity::start(own, record, None);
            }
        });
    }
}
