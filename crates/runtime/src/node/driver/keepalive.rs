//! Keeps peers from taking a node for dead while it does a long piece of work.
//!
//! No message leaves while the replica is in one step, or while the disk commits. A large command,
//! a snapshot or a slow disk can make that take longer than an election timeout. Meanwhile a thread
//! of its own repeats the last heartbeat, or the last acknowledgement of one.
//!
//! That is safe, since the network of the check may duplicate any message, too. The repeats end
//! after a while, so that a leader whose disk hangs is replaced.

use super::output_router::OutputRouter;
use super::timers::now;
use crate::MessageOf;
use crate::machine::Hosted;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use paxos_model::replica::ballot::Ballot;
use paxos_model::replica::message::Message;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// While a snapshot is written, a message is repeated for this much longer.
const REPEATED_MAX: Duration = Duration::from_secs(5);
/// The limit during one step, which waits for no disk, and may delete millions of keys.
const STEP_MAX: Duration = Duration::from_secs(30);

/// What the node is doing, and what it has last told each peer.
#[derive(Default)]
pub(crate) struct Keepalive<M: Hosted> {
    last: Mutex<BTreeMap<Id, (Instant, MessageOf<M>)>>,
    /// Changes with each turn of the node loop, and is 0 while the loop sleeps.
    turn: AtomicU64,
    /// The turn at the last look.
    seen: AtomicU64,
    commit_ms: AtomicU64,
    writes_snapshot: AtomicBool,
}

impl<M: Hosted> Keepalive<M> {
    fn last(&self) -> MutexGuard<'_, BTreeMap<Id, (Instant, MessageOf<M>)>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that `message` leaves for `peer`.
    pub(crate) fn sent(&self, peer: Id, message: &MessageOf<M>, now: Instant) {
        if matches!(message, Message::Heartbeat { .. } | Message::HeartbeatAck { .. }) {
            self.last().insert(peer, (now, message.clone()));
        }
    }

    /// Forgets what the node has said under another ballot than the one that it is `following`.
    pub(crate) fn follow(&self, following: Option<Ballot>) {
        self.last().retain(|_, (_, message)| match message {
            Message::Heartbeat { ballot, .. } | Message::HeartbeatAck { ballot, .. } => Some(*ballot) == following,
            _ => false,
        });
    }

    /// Notes that the node loop begins the turn with this number, or with 0 that it sleeps.
    pub(crate) fn begin_turn(&self, turn: u64) {
        self.turn.store(turn, Relaxed);
    }

    /// Notes whether the commit that is under way changes a snapshot.
    pub(crate) fn set_writes_snapshot(&self, writes: bool) {
        self.writes_snapshot.store(writes, Relaxed);
    }

    /// Says for how long messages are repeated during the commit that begins; zero when it ends.
    pub(crate) fn allow_commit(&self, time: Duration) {
        self.commit_ms.store(time.as_millis() as u64, Relaxed);
    }

    /// The messages to repeat at a look that comes `pause` after the last one.
    pub(super) fn due(&self, pause: Duration, now: Instant) -> Vec<(Vec<Id>, MessageOf<M>)> {
        let turn = self.turn.load(Relaxed);
        let is_in_long_turn = self.seen.swap(turn, Relaxed) == turn && turn != 0;
        let of_snapshot = if self.writes_snapshot.load(Relaxed) { REPEATED_MAX } else { Duration::ZERO };
        let of_commit = of_snapshot + Duration::from_millis(self.commit_ms.load(Relaxed));
        let most = if is_in_long_turn { STEP_MAX } else { of_commit };
        let last = self.last();
        let due = last.iter().filter(|(_, (sent, _))| (*sent + pause..*sent + most).contains(&now));
        due.map(|(peer, (_, message))| (vec![*peer], message.clone())).collect()
    }
}

/// Runs the thread, until the sender of `ended` is dropped. `pause` is that between heartbeats.
pub(crate) fn work<M: Hosted>(router: &OutputRouter<M>, pause: Duration, ended: &Receiver<()>) {
    while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        router.keep_alive(pause, now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_model::kv::Kv;

    #[test]
    fn a_heartbeat_is_repeated_only_during_work_and_not_for_long() {
        let (keepalive, pause) = (Keepalive::<Kv>::default(), Duration::from_secs(1));
        let (peer, ballot) = (Id::from(1), Ballot { round: 1, node: Id::from(0) });
        let heartbeat = Message::Heartbeat { ballot, decided: 3, round: 2 };
        let before = now();
        keepalive.sent(peer, &heartbeat, before);
        keepalive.sent(peer, &Message::Prepare { ballot }, before);
        let later = before + pause;
        let due = |at| keepalive.due(pause, at);
        assert_eq!(due(later), [], "the loop sleeps");
        keepalive.begin_turn(1);
        assert_eq!(due(later), [], "the turn has just begun");
        assert_eq!(due(later), [(vec![peer], heartbeat)]);
        assert_eq!([due(before), due(later + STEP_MAX)], [[], []]);
        keepalive.begin_turn(0);
        keepalive.allow_commit(2 * pause);
        assert_eq!([due(later).len(), due(later + pause).len()], [1, 0]);
        keepalive.allow_commit(Duration::ZERO);
        keepalive.set_writes_snapshot(true);
        keepalive.follow(Some(ballot));
        assert_eq!([due(later).len(), due(later + REPEATED_MAX).len()], [1, 0]);
        keepalive.follow(None);
        assert_eq!(due(later), [], "the node has stepped down");
    }
}
