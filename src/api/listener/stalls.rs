//! Decides which stalled clients of etcd's API yield in a shortage of memory or connections.
//!
//! A client is *stalled* while the node has waited long for it: for a request, or for room to send
//! an answer. Without a shortage it may stay so for any time, as in etcd.

use crate::api::shares::Share;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::Pressure;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A client is stalled after this time.
const STALL_TIME: Duration = Duration::from_secs(2);
/// The same once the memory quota is used up.
const EXHAUSTED_STALL_TIME: Duration = Duration::from_millis(250);

/// Why a connection may have to yield. The greatest goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// With the bytes by which it exceeds its share.
    Stalled(usize),
    /// It is stalled, and none of its calls was ever authorized.
    Unauthorized,
    /// It has had no call for so many milliseconds.
    Unused(u64),
}

/// What the calls of etcd's API on one connection are doing.
#[derive(Debug)]
pub(in crate::api) struct Stalls {
    pub(in crate::api) share: Arc<Share>,
    is_of_etcd: AtomicBool,
    is_authorized: AtomicBool,
    /// Has a receiver for each stall. A change ends them all.
    stalled: watch::Sender<()>,
    /// Has a further owner for each [`Lasting`].
    lasting: Arc<()>,
}

/// An authorized watch, lock or lease stream. Within its share, its connection never yields.
pub(in crate::api) struct Lasting(#[allow(dead_code, reason = "it is only counted")] Arc<()>);

/// Resolves when a client counts as stalled for which the node has waited `since` then.
pub(super) async fn until_stalled(memory: Gauge, since: Instant) {
    sleep_until(since + EXHAUSTED_STALL_TIME).await;
    let _ = timeout_at(since + STALL_TIME, memory.until(|pressure| pressure == Pressure::Exhausted)).await;
}

impl Stalls {
    pub(super) fn new(share: Share) -> Stalls {
        let (is_of_etcd, is_authorized, stalled, lasting) = Default::default();
        Stalls { share: share.into(), is_of_etcd, is_authorized, stalled, lasting }
    }

    /// Whether the connection follows the rules here, and not the timeouts of our own API.
    pub(in crate::api) fn is_of_etcd(&self) -> bool {
        self.is_of_etcd.load(Relaxed)
    }

    pub(in crate::api) fn set_of_etcd(&self, is_of_etcd: bool) {
        self.is_of_etcd.store(is_of_etcd, Relaxed);
    }

    pub(in crate::api) fn is_authorized(&self) -> bool {
        self.is_authorized.load(Relaxed)
    }

    pub(in crate::api) fn note_authorized(&self) {
        self.is_authorized.store(true, Relaxed);
    }

    pub(in crate::api) fn lasting(&self) -> Lasting {
        Lasting(self.lasting.clone())
    }

    pub(super) fn has_lasting(&self) -> bool {
        self.is_authorized() && Arc::strong_count(&self.lasting) > 1
    }

    /// Resolves when a call must end that has waited for its client `since` then.
    pub(in crate::api) async fn until_yields(&self, since: Instant) {
        until_stalled(self.share.pools.memory, since).await;
        let _ = self.stalled.subscribe().changed().await;
    }

    /// `None` if none of its calls may be ended.
    pub(super) fn rank(&self) -> Option<Rank> {
        match self.share.excess() {
            _ if self.stalled.receiver_count() == 0 => None,
            _ if !self.is_authorized() => Some(Rank::Unauthorized),
            0 if self.has_lasting() => None,
            excess => Some(Rank::Stalled(excess)),
        }
    }

    /// Ends the calls that are stalled.
    pub(super) fn end_stalled(&self) {
        self.stalled.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stalled_connection_yields_and_a_lasting_call_only_beyond_its_share() {
        let stalls = Stalls::new(Share::new(crate::api::shares::Pools::of(Default::default())));
        assert_eq!(stalls.rank(), None);
        let _stall = stalls.stalled.subscribe();
        assert_eq!(stalls.rank(), Some(Rank::Unauthorized));
        stalls.note_authorized();
        assert_eq!(stalls.rank(), Some(Rank::Stalled(0)));
        let _watch = (stalls.lasting(), stalls.share.pending(1000));
        assert_eq!(stalls.rank(), None);
        let _large = stalls.share.pending(2 << 30);
        assert!(stalls.rank() > Some(Rank::Stalled(1 << 30)) && stalls.rank() < Some(Rank::Unauthorized));
    }
}
