//! Leaves out or delays messages that would cost the peers more than they tell them.
//!
//! The network of the check loses and delays any message, so none of this bears on safety.
//!
//! - The replica repeats a message on each resend tick. A large one is still on its way then, and
//!   each copy takes its size in memory several times on both nodes. It is left out.
//! - A follower acknowledges the heartbeat that follows each decision. An acknowledgement that says
//!   what one has just said is left out.
//! - While one proposal closely follows the other, that heartbeat waits to travel with the next
//!   proposal, unless clients of the peers wait for it.

use super::output_router::Peers;
use super::timers::now;
use crate::MessageOf;
use crate::machine::Hosted;
use crate::node::requests::sizes;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::message::Message;
use paxos_model::replica::operation::OperationKey;
use paxos_model::replica::room::Report;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const LARGE_BYTES: u32 = 256 << 10;
/// A copy of a large message waits this long for each byte, and [`COPY_PAUSE_MAX`] at most.
const BYTE_TIME: Duration = Duration::from_nanos(100);
const COPY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// So many messages are remembered.
const SENT_MAX: usize = 64;
/// The longest time for which a heartbeat waits.
const HOLD: Duration = Duration::from_millis(2);
/// None waits for so long after a peer has forwarded a request.
const FORWARDING_TIME: Duration = Duration::from_secs(1);

type Addressed<M> = (Vec<Id>, MessageOf<M>);

/// What a message carries, whatever its kind.
#[derive(PartialEq, Eq)]
enum Content {
    Entry(Id, Slot),
    /// For whichever peer: all pass them on to the leader.
    Operations(OperationKey),
    Votes(Id, Ballot),
}

struct Pace<M: Hosted> {
    /// The least time between two equal acknowledgements.
    ack_pause: Duration,
    sent: VecDeque<(Content, Id, Instant)>,
    last_ack: Option<((Ballot, u64), Instant)>,
    last_heartbeat: Option<((Ballot, u64), Slot, Instant)>,
    /// Whether the last proposal came within [`HOLD`] of a heartbeat.
    is_busy: bool,
    forwarded: Option<Instant>,
    held: Option<(Addressed<M>, Report, Instant)>,
}

impl<M: Hosted> Pace<M> {
    fn new(resend: Duration) -> Self {
        let (sent, last_ack, last_heartbeat, is_busy, forwarded, held) = Default::default();
        Pace { ack_pause: resend / 4, sent, last_ack, last_heartbeat, is_busy, forwarded, held }
    }

    /// Whether `message` is a copy that comes too soon. Otherwise it counts as sent. One tick sends
    /// it to several peers, and the copies of several ticks may have waited for one commit.
    fn is_early_copy(&mut self, content: Content, peer: Id, message: &MessageOf<M>, now: Instant) -> bool {
        let is_before = |(other, to, at): &&(Content, Id, Instant)| *other == content && (*at < now || *to == peer);
        if let Some((.., at)) = self.sent.iter().rfind(is_before) {
            let bytes = u32::try_from(sizes::of_message::<M>(message)).unwrap_or(u32::MAX);
            if bytes >= LARGE_BYTES && now < *at + COPY_PAUSE_MAX.min(BYTE_TIME * bytes) {
                return true;
            }
        }
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((content, peer, now));
        false
    }

    fn is_needless(&mut self, peer: Id, message: &MessageOf<M>, now: Instant) -> bool {
        match message {
            Message::Accept { slot, .. } | Message::Decided { from: slot, .. } => {
                self.is_early_copy(Content::Entry(peer, *slot), peer, message, now)
            }
            Message::Forward { operations, .. } => operations
                .first()
                .is_some_and(|first| self.is_early_copy(Content::Operations(first.key()), peer, message, now)),
            Message::Promise { ballot, .. } => self.is_early_copy(Content::Votes(peer, *ballot), peer, message, now),
            &Message::HeartbeatAck { ballot, round } => {
                self.last_ack.take_if(|(said, at)| *said != (ballot, round) || now >= *at + self.ack_pause);
                let is_repeated = self.last_ack.is_some();
                self.last_ack.get_or_insert(((ballot, round), now));
                is_repeated
            }
            _ => false,
        }
    }

    /// Whether `message` is a heartbeat that only announces a decision, and may wait.
    fn may_wait(&mut self, message: &MessageOf<M>, now: Instant) -> bool {
        match *message {
            Message::Accept { .. } => {
                self.is_busy = self.last_heartbeat.is_some_and(|(.., at)| now < at + HOLD);
                false
            }
            Message::Heartbeat { ballot, decided, round } => {
                let before = self.last_heartbeat.replace(((ballot, round), decided, now));
                before.is_some_and(|(of, known, _)| of == (ballot, round) && known < decided)
                    && self.is_busy
                    && self.forwarded.is_none_or(|at| now >= at + FORWARDING_TIME)
            }
            _ => false,
        }
    }

    /// Those of `messages` that leave at `now`, after the heartbeat that has waited for them.
    fn pass(&mut self, mut messages: Vec<Addressed<M>>, report: Report, now: Instant) -> Vec<Addressed<M>> {
        let mut may_wait = false;
        messages.retain_mut(|(to, message)| {
            may_wait = self.may_wait(message, now);
            to.retain(|peer| !self.is_needless(*peer, message, now));
            !to.is_empty()
        });
        if may_wait && messages.len() == 1 && self.held.is_none() {
            self.held = messages.pop().map(|heartbeat| (heartbeat, report, now + HOLD));
        } else if let Some((heartbeat, ..)) = self.held.take_if(|_| !messages.is_empty()) {
            messages.insert(0, heartbeat);
        }
        messages
    }
}

/// Sends to `peers` at that pace.
pub(crate) struct Paced<M: Hosted> {
    peers: Arc<dyn Peers<M>>,
    pace: Mutex<Pace<M>>,
}

impl<M: Hosted> Paced<M> {
    /// `resend` is the time between two resend ticks.
    pub(crate) fn new(peers: Arc<dyn Peers<M>>, resend: Duration) -> Self {
        Paced { peers, pace: Mutex::new(Pace::new(resend)) }
    }

    fn pace(&self) -> MutexGuard<'_, Pace<M>> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a `message` of a peer.
    pub(crate) fn received(&self, message: &MessageOf<M>, now: Instant) {
        if matches!(message, Message::Forward { .. } | Message::ReadIndex { .. }) {
            self.pace().forwarded = Some(now);
        }
    }

    /// Sends the heartbeat that has waited long enough, or says when it will have.
    pub(crate) fn flush(&self, now: Instant) -> Option<Instant> {
        let mut pace = self.pace();
        let Some((heartbeat, report, _)) = pace.held.take_if(|(.., until)| *until <= now) else {
            return pace.held.as_ref().map(|(.., until)| *until);
        };
        drop(pace);
        self.peers.send_with_report(vec![heartbeat], report);
        None
    }
}

impl<M: Hosted> Peers<M> for Paced<M> {
    fn send(&self, dst: Id, message: MessageOf<M>) {
        self.peers.send(dst, message);
    }

    fn send_with_report(&self, messages: Vec<Addressed<M>>, report: Report) {
        if !messages.is_empty() {
            let messages = self.pace().pass(messages, report, now());
            self.peers.send_with_report(messages, report);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::requests::sizes::tests::large;
    use paxos_model::kv::Kv;
    use paxos_model::replica::message::Entry;

    /// Whether each message leaves for its peer at its time in milliseconds, and how many do then.
    fn leaving<const N: usize>(pace: &mut Pace<Kv>, sent: [(u64, usize, MessageOf<Kv>); N]) -> [usize; N] {
        let begin = now();
        sent.map(|(ms, peer, message)| {
            pace.pass(vec![(vec![peer.into()], message)], Report::UNLIMITED, begin + Duration::from_millis(ms)).len()
        })
    }

    fn new() -> (Pace<Kv>, Ballot) {
        (Pace::new(Duration::from_millis(40)), Ballot::default())
    }

    #[test]
    fn a_copy_waits_for_as_long_as_its_size_takes() {
        let (mut pace, ballot) = new();
        let accept = |slot, entry| Message::Accept { ballot, slot, entry };
        let (big, small) = (|| accept(1, Entry::Batch([large()].into())), || accept(2, Entry::Noop));
        let sent =
            [(0, 1, big()), (50, 1, big()), (50, 2, big()), (150, 1, big()), (151, 1, small()), (152, 1, small())];
        assert_eq!(leaving(&mut pace, sent), [1, 0, 1, 1, 1, 1]);
        let forward = || Message::Forward { operations: [large()].into(), relayed: false };
        let sent = [(0, 1, forward()), (50, 2, forward()), (150, 1, forward()), (150, 2, forward())];
        assert_eq!(leaving(&mut pace, sent), [1, 0, 1, 1]);
        let of_two_ticks = [1, 2, 1, 2].map(|peer| (500, peer, forward()));
        assert_eq!(leaving(&mut pace, of_two_ticks), [1, 1, 0, 0]);
    }

    #[test]
    fn an_acknowledgement_leaves_if_it_is_new_or_the_last_one_is_old() {
        let (mut pace, ballot) = new();
        let ack = |ms, round| (ms, 1, Message::HeartbeatAck { ballot, round });
        assert_eq!(leaving(&mut pace, [ack(0, 1), ack(1, 1), ack(2, 2), ack(11, 2), ack(12, 2)]), [1, 0, 1, 0, 1]);
    }

    #[test]
    fn only_a_decision_between_close_proposals_of_the_leader_waits() {
        let (mut pace, ballot) = new();
        let beat = |ms, decided, round| (ms, 1, Message::Heartbeat { ballot, decided, round });
        let accept = |ms, slot| (ms, 1, Message::Accept { ballot, slot, entry: Entry::Noop });
        let busy = || [beat(0, 1, 0), accept(1, 1), beat(2, 2, 0), accept(3, 2), beat(4, 3, 1)];
        assert_eq!(leaving(&mut pace, busy()), [1, 1, 0, 2, 1], "a round of reads leaves at once");
        assert_eq!(leaving(&mut pace, [accept(50, 3), beat(51, 4, 1)]), [1, 1]);
        pace.forwarded = Some(now());
        assert_eq!(leaving(&mut pace, busy()), [1; 5]);
    }
}
