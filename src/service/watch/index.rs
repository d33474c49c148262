//! Holds the index of the history that a node's watches share while they catch up, and frees it
//! once none needs it. The index takes 32 bytes for each record.

use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use paxos_store::dispatcher::HistoryIndex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// An unused index is kept for at least this long, and at most twice as long. After the restart of
/// a node, its clients come back over several seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct SharedHistoryIndex {
    index: Mutex<HistoryIndex>,
    used: Notify,
}

impl SharedHistoryIndex {
    /// Locks the index for one lookup.
    pub(super) fn lock(&self) -> MutexGuard<'_, HistoryIndex> {
        let index = self.index.lock();
        self.used.notify_one();
        index
    }

    /// Empties the index whenever it has not been used for [`IDLE_TIMEOUT`]. Never returns.
    pub(super) async fn free_when_idle(self: Arc<Self>) {
        loop {
            self.used.notified().await;
            sleep(IDLE_TIMEOUT).await;
            while self.used.notified().now_or_never().is_some() {
                sleep(IDLE_TIMEOUT).await;
            }
            let _dropped_after_unlock = std::mem::take(&mut *self.index.lock());
        }
    }
}
