//! Tells the task that connects to a peer when that peer has connected to this node.
//!
//! An incoming connection shows that the peer is up, so the task ends its backoff and reconnects.
//! This matters because a node sends only on connections that it opened. Until it has reconnected,
//! a restarted peer gets no messages from it, not even the promise that the peer may need to become
//! leader.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// One notification for each peer. It fires when this node has accepted a connection from that
/// peer.
#[derive(Debug, Default)]
pub(crate) struct PeerConnectionSignals(Mutex<BTreeMap<u64, Arc<Notify>>>);

impl PeerConnectionSignals {
    /// Returns the notification that fires when `peer` connects to this node. If no task is waiting
    /// at that moment, the next task that waits is woken immediately.
    pub(crate) fn signal_for(&self, peer: u64) -> Arc<Notify> {
        self.0.lock().entry(peer).or_default().clone()
    }

    /// Ends the backoff of every task that connects to a peer.
    pub(crate) fn signal_all(&self) {
        self.0.lock().values().for_each(|signal| signal.notify_one());
    }
}
