//! Tells the task that connects to a peer when that peer has connected to this node.
//!
//! An incoming connection shows that the peer is up, so the task ends its backoff and reconnects.
//! This matters because a node sends only on connections that it opened. Until it has reconnected,
//! a restarted peer gets no messages from it, not even the promise that the peer may need to become
//! leader.

use crate::util::mutex::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// For each peer, a signal that is notified when this node has admitted the peer.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(Mutex<BTreeMap<u64, Arc<Notify>>>);

impl Arrivals {
    /// Returns the signal of `peer`. A notification is stored until a task waits for it.
    pub(crate) fn signal_for(&self, peer: u64) -> Arc<Notify> {
        self.0.lock().entry(peer).or_default().clone()
    }
}
