//! Keeps peers from considering a node dead while it is busy with a long operation.
//!
//! No message is sent during a replica step or a disk commit. With a large command, a snapshot or a
//! slow disk, that can take longer than an election timeout. Meanwhile, a separate thread repeats
//! the last heartbeat, or the last heartbeat acknowledgement.
//!
//! Repeating a message is safe: the protocol is model-checked with a network that may duplicate any
//! message. The repeats stop after a time limit, so that a leader whose disk hangs is replaced.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// How much longer the last heartbeat or acknowledgement is repeated if the running commit writes a
/// snapshot.
const EXTRA_HEARTBEAT_REPEAT_TIME_FOR_SNAPSHOT: Duration = Duration::from_secs(5);
/// How long the last heartbeat or acknowledgement is repeated while the replica handles a single
/// input. Handling an input never waits for the disk, but can take long, for example to delete
/// millions of keys.
const HEARTBEAT_REPEAT_TIME_DURING_STEP: Duration = Duration::from_secs(30);

/// Tracks whether the node is busy, for the keepalive thread.
#[derive(Default)]
pub(crate) struct KeepaliveState {
    /// Changes with each iteration of the node loop, and is 0 while the loop sleeps.
    iteration: AtomicU64,
    /// The value of `iteration` when the keepalive thread last checked.
    checked_iteration: AtomicU64,
    /// How long to repeat the last heartbeat or acknowledgement during the running commit, in
    /// milliseconds. 0 if no commit is running.
    commit_repeat_ms: AtomicU64,
    writes_snapshot: AtomicBool,
}

impl KeepaliveState {
    /// Records that the node loop begins the iteration with this number. Pass 0 when the loop goes
    /// to sleep.
    pub(crate) fn begin_iteration(&self, iteration: u64) {
        self.iteration.store(iteration, Relaxed);
    }

    /// Records whether the running commit writes a snapshot.
    pub(crate) fn set_is_writing_snapshot(&self, writes: bool) {
        self.writes_snapshot.store(writes, Relaxed);
    }

    /// Sets how long the last heartbeat or acknowledgement is repeated during the commit that
    /// begins now. Pass zero when the commit ends.
    pub(crate) fn set_heartbeat_repeat_time_for_commit(&self, time: Duration) {
        self.commit_repeat_ms.store(time.as_millis() as u64, Relaxed);
    }

    /// Returns for how long after its first sending the last heartbeat or acknowledgement may still
    /// be repeated. The result is zero if the node is not busy. Call this once per heartbeat
    /// interval.
    pub(super) fn heartbeat_repeat_window(&self) -> Duration {
        let iteration = self.iteration.load(Relaxed);
        let is_in_long_iteration = self.checked_iteration.swap(iteration, Relaxed) == iteration && iteration != 0;
        let snapshot_allowance =
            if self.writes_snapshot.load(Relaxed) { EXTRA_HEARTBEAT_REPEAT_TIME_FOR_SNAPSHOT } else { Duration::ZERO };
        let commit_allowance = snapshot_allowance + Duration::from_millis(self.commit_repeat_ms.load(Relaxed));
        if is_in_long_iteration { HEARTBEAT_REPEAT_TIME_DURING_STEP } else { commit_allowance }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::now;
    use crate::node::flow::SharedOutboundFilter;
    use paxos_consensus::replica::{ballot::Ballot, message::Message};
    use stateright::actor::Id;

    #[test]
    fn a_heartbeat_is_repeated_only_while_the_node_is_busy_and_up_to_a_limit() {
        let keepalive = KeepaliveState::default();
        let pause = Duration::from_secs(1);
        let peer = Id::from(1);
        let ballot = Ballot { round: 1, node: Id::from(0) };
        let heartbeat = Message::Heartbeat { ballot, decided: 3, round: 2 };
        let before = now();
        let outbound = SharedOutboundFilter::<paxos_consensus::kv::Kv>::default();
        outbound.lock().messages_to_send_now(
            [([peer].into(), heartbeat.clone()), ([peer].into(), Message::Prepare { ballot })].into(),
            before,
        );
        let later = before + pause;
        let due = |at| outbound.lock().keepalives_to_resend(pause..keepalive.heartbeat_repeat_window(), at).into_vec();
        assert_eq!(due(later), [], "the loop sleeps");
        keepalive.begin_iteration(1);
        assert_eq!(due(later), [], "the iteration has just begun");
        assert_eq!(due(later), [([peer].into(), heartbeat)]);
        assert_eq!([due(before), due(later + HEARTBEAT_REPEAT_TIME_DURING_STEP)], [[], []]);
        keepalive.begin_iteration(0);
        keepalive.set_heartbeat_repeat_time_for_commit(2 * pause);
        assert_eq!([due(later).len(), due(later + pause).len()], [1, 0]);
        keepalive.set_heartbeat_repeat_time_for_commit(Duration::ZERO);
        keepalive.set_is_writing_snapshot(true);
        outbound.lock().on_leader_change(Some(ballot));
        assert_eq!([due(later).len(), due(later + EXTRA_HEARTBEAT_REPEAT_TIME_FOR_SNAPSHOT).len()], [1, 0]);
        outbound.lock().on_leader_change(None);
        assert_eq!(due(later), [], "the node has stepped down");
    }
}
