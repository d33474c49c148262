//! Keeps peers from taking a node for dead while it does a long piece of work.
//!
//! No message leaves while the replica is in one step, or while the disk commits. A large command,
//! a snapshot or a slow disk can make that take longer than an election timeout. Meanwhile a thread
//! of its own repeats the last heartbeat, or the last acknowledgement of one.
//!
//! That is safe, since the network of the check may duplicate any message, too. The repeats end
//! after a while, so that a leader whose disk hangs is replaced.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// While a snapshot is written, a message is repeated for this much longer.
const REPEATED_MAX: Duration = Duration::from_secs(5);
/// The limit during one step, which waits for no disk, and may delete millions of keys.
const STEP_MAX: Duration = Duration::from_secs(30);

/// What the node is doing.
#[derive(Default)]
pub(crate) struct Keepalive {
    /// Changes with each iteration of the node loop, and is 0 while the loop sleeps.
    iteration: AtomicU64,
    /// The iteration at the last look.
    seen: AtomicU64,
    commit_ms: AtomicU64,
    writes_snapshot: AtomicBool,
}

impl Keepalive {
    /// Notes that the node loop begins the iteration with this number, or with 0 that it sleeps.
    pub(crate) fn begin_iteration(&self, iteration: u64) {
        self.iteration.store(iteration, Relaxed);
    }

    /// Notes whether the commit that is under way changes a snapshot.
    pub(crate) fn set_writes_snapshot(&self, writes: bool) {
        self.writes_snapshot.store(writes, Relaxed);
    }

    /// Says for how long messages are repeated during the commit that begins; zero when it ends.
    pub(crate) fn allow_commit(&self, time: Duration) {
        self.commit_ms.store(time.as_millis() as u64, Relaxed);
    }

    /// The age up to which a message is repeated. Call this once between two heartbeats.
    pub(super) fn age_max(&self) -> Duration {
        let iteration = self.iteration.load(Relaxed);
        let is_in_long_iteration = self.seen.swap(iteration, Relaxed) == iteration && iteration != 0;
        let of_snapshot = if self.writes_snapshot.load(Relaxed) { REPEATED_MAX } else { Duration::ZERO };
        let of_commit = of_snapshot + Duration::from_millis(self.commit_ms.load(Relaxed));
        if is_in_long_iteration { STEP_MAX } else { of_commit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::timers::now;
    use crate::node::flow::SharedOutbound;
    use paxos_model::replica::{ballot::Ballot, message::Message};
    use smallvec::smallvec;
    use stateright::actor::Id;

    #[test]
    fn a_heartbeat_is_repeated_only_during_work_and_not_for_long() {
        let keepalive = Keepalive::default();
        let pause = Duration::from_secs(1);
        let peer = Id::from(1);
        let ballot = Ballot { round: 1, node: Id::from(0) };
        let heartbeat = Message::Heartbeat { ballot, decided: 3, round: 2 };
        let before = now();
        let outbound = SharedOutbound::<paxos_model::kv::Kv>::default();
        outbound.lock().release(
            smallvec![(smallvec![peer], heartbeat.clone()), (smallvec![peer], Message::Prepare { ballot })],
            before,
        );
        let later = before + pause;
        let due = |at| outbound.lock().repeats(pause..keepalive.age_max(), at).into_vec();
        assert_eq!(due(later), [], "the loop sleeps");
        keepalive.begin_iteration(1);
        assert_eq!(due(later), [], "the iteration has just begun");
        assert_eq!(due(later), [(smallvec![peer], heartbeat)]);
        assert_eq!([due(before), due(later + STEP_MAX)], [[], []]);
        keepalive.begin_iteration(0);
        keepalive.allow_commit(2 * pause);
        assert_eq!([due(later).len(), due(later + pause).len()], [1, 0]);
        keepalive.allow_commit(Duration::ZERO);
        keepalive.set_writes_snapshot(true);
        outbound.lock().follow(Some(ballot));
        assert_eq!([due(later).len(), due(later + REPEATED_MAX).len()], [1, 0]);
        outbound.lock().follow(None);
        assert_eq!(due(later), [], "the node has stepped down");
    }
}
