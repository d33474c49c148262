//! Tells the task that connects to a peer when that peer has connected to this node.
//!
//! This cuts the reconnection backoff short. Otherwise a restarted peer would hear nothing from
//! this node until the backoff ended, and if asked to lead, would have to wait for promises.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// For each peer, a signal that it was let in.
#[derive(Debug, Default)]
pub(super) struct Arrivals(Mutex<BTreeMap<u64, Arc<Notify>>>);

impl Arrivals {
    /// The signal of `peer`. It lasts until somebody waits for it.
    pub(super) fn of(&self, peer: u64) -> Arc<Notify> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(peer).or_default().clone()
    }
}
