//! Keeps the transport in step with the members that the log names.

use super::address_book::AddressBook;
use super::peer_queue::PeerQueues;
use super::pins::Pins;
use super::roster::new_stores;
use crate::node::Common;
use paxos_model::replica::settings::Settings;
use std::sync::Arc;
use tokio::sync::watch;

/// Watches `log`, the cluster settings that this node has applied. When they change, updates the
/// peers' send queues, their pinned store IDs and the feature level that peers must support. Runs
/// until the task is aborted.
pub(crate) async fn follow_log(
    book: Arc<AddressBook>,
    pins: Arc<Pins>,
    queues: [PeerQueues; 2],
    mut log: watch::Receiver<Common>,
) {
    let mut known = pins.roster.known.subscribe();
    let mut before: Option<Arc<Settings>> = None;
    loop {
        let present = log.borrow_and_update().clone();
        if let Some(settings) = &present.settings {
            pins.versions.set_level(settings.level);
            let stores = new_stores(before.as_deref(), settings).into_iter();
            for (node, store) in stores.filter(|(node, _)| *node != book.me.from) {
                pins.follow_log(node, store, before.is_some());
            }
        }
        before.clone_from(&present.settings);
        pins.roster.known.send_modify(|known| known.log = present);
        let addresses = known.borrow_and_update().addresses(&book);
        queues.iter().for_each(|queues| queues.follow(&addresses));
        let changed = tokio::select! {
            changed = log.changed() => changed,
            changed = known.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
