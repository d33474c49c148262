//! Stands in for the first two releases, in order to make the data directories that they leave.
//!
//! A node of those releases only records its peers' disk IDs. It exchanges no message with a node
//! of the present release, which refuses its handshake.

use super::background_tasks::SAVE;
use super::transport::Transport;
use super::world::{Disk, World};
use paxos_consensus::identity::{HandshakeMessage, Holder, Identity, Opened, PeerDiskId, Refusal, StoreNumber};
use stateright::actor::Id;

impl World {
    pub(super) fn upgrade(&mut self, host: usize) {
        if std::mem::take(&mut self.hosts[host].is_release) {
            self.hosts[host].stop();
            let joins = self.host_config(host).file == 0;
            if let Some(Disk { durable, record, history, .. }) = &mut self.hosts[host].disk {
                // Such a data directory has the peers' disk IDs, but no identity record.
                let store = std::mem::take(&mut record.store);
                record.adopt(store, Opened::of(durable, joins), history.store);
            }
            self.start(host);
        }
    }

    /// Returns the verdict of `host` on `peer`: it accepts only the first disk that it has seen.
    pub(super) fn meet_as_release(&mut self, host: usize, peer: &HandshakeMessage) -> Result<(), Refusal> {
        match self.change_pin(host, peer.node, peer.store, |pin| pin.holder.store()) {
            None => Err(Refusal::NotAdmittedYet),
            Some(store) => (store == peer.store).ok_or(Refusal::OtherStore),
        }
    }

    /// Calls `change` on what `host` has recorded for `peer`, which is `store` at a first contact.
    fn change_pin<T>(
        &mut self,
        host: usize,
        peer: Id,
        store: StoreNumber,
        change: impl FnOnce(&mut PeerDiskId) -> T,
    ) -> T {
        let node = self.node(host);
        let identity = &mut self.hosts[host].process_mut().identity;
        let mut record = identity.record().clone();
        let result = change(record.peer_disk_ids.entry(peer).or_insert_with(|| PeerDiskId::new(Holder::Met(store))));
        *identity = Identity::start(node, record, None);
        result
    }
}

impl Transport<'_> {
    /// Admits `store` at `host` alone, after a quorum without the lost disk has decided a slot.
    pub(super) fn replace_as_release(&mut self, host: usize, peer: Id, store: StoreNumber) -> bool {
        let Some(barrier) = self.read(host) else { return false };
        let is_decided = self.submit(host, SAVE);
        if is_decided {
            self.world.change_pin(host, peer, store, |pin| {
                pin.holder = Holder::Admitted(store);
                pin.floor = barrier;
            });
        }
        is_decided
    }
}
