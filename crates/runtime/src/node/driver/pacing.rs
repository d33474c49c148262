//! Leaves out or delays messages that would cost the peers more than they tell them.
//!
//! The network of the check loses and delays any message, so none of this bears on safety.
//!
//! - A follower acknowledges the heartbeat that follows each decision. An acknowledgement that says
//!   what one has just said is left out.
//! - While one proposal closely follows the other, that heartbeat waits to travel with the next
//!   proposal, unless clients of the peers wait for it.

use crate::MessageOf;
use crate::machine::Hosted;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::message::Message;
use stateright::actor::Id;
use std::time::{Duration, Instant};

/// The longest time for which a heartbeat waits.
const HOLD: Duration = Duration::from_millis(2);
/// None waits for so long after a peer has forwarded a request.
const FORWARDING_TIME: Duration = Duration::from_secs(1);

type Addressed<M> = (Vec<Id>, MessageOf<M>);

pub(super) struct Pace<M: Hosted> {
    /// The least time between two equal acknowledgements.
    ack_pause: Duration,
    last_ack: Option<((Ballot, u64), Instant)>,
    last_heartbeat: Option<((Ballot, u64), Slot, Instant)>,
    /// Whether the last proposal came within [`HOLD`] of a heartbeat.
    is_busy: bool,
    forwarded: Option<Instant>,
    held: Option<(Addressed<M>, Instant)>,
}

impl<M: Hosted> Pace<M> {
    /// `resend` is the time between two resend ticks.
    pub(super) fn new(resend: Duration) -> Self {
        let (last_ack, last_heartbeat, is_busy, forwarded, held) = Default::default();
        Pace { ack_pause: resend / 4, last_ack, last_heartbeat, is_busy, forwarded, held }
    }

    fn is_needless(&mut self, message: &MessageOf<M>, now: Instant) -> bool {
        let Message::HeartbeatAck { ballot, round } = *message else { return false };
        self.last_ack.take_if(|(said, at)| *said != (ballot, round) || now >= *at + self.ack_pause);
        let is_repeated = self.last_ack.is_some();
        self.last_ack.get_or_insert(((ballot, round), now));
        is_repeated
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
    pub(super) fn pass(&mut self, mut messages: Vec<Addressed<M>>, now: Instant) -> Vec<Addressed<M>> {
        let mut may_wait = false;
        messages.retain_mut(|(to, message)| {
            may_wait = self.may_wait(message, now);
            to.retain(|_| !self.is_needless(message, now));
            !to.is_empty()
        });
        if may_wait && messages.len() == 1 && self.held.is_none() {
            self.held = messages.pop().map(|heartbeat| (heartbeat, now + HOLD));
        } else if let Some((heartbeat, ..)) = self.held.take_if(|(_, until)| !messages.is_empty() || *until <= now) {
            messages.insert(0, heartbeat);
        }
        messages
    }

    /// Notes that a peer has forwarded a request.
    pub(super) fn note_forwarded(&mut self, now: Instant) {
        self.forwarded = Some(now);
    }

    /// When a heartbeat will have waited long enough.
    pub(super) fn held_until(&self) -> Option<Instant> {
        self.held.as_ref().map(|(_, until)| *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::timers::now;
    use paxos_model::kv::Kv;
    use paxos_model::replica::message::Entry;

    /// Whether each message leaves for its peer at its time in milliseconds, and how many do then.
    fn leaving<const N: usize>(pace: &mut Pace<Kv>, sent: [(u64, usize, MessageOf<Kv>); N]) -> [usize; N] {
        let begin = now();
        sent.map(|(ms, peer, message)| {
            pace.pass(vec![(vec![peer.into()], message)], begin + Duration::from_millis(ms)).len()
        })
    }

    fn new() -> (Pace<Kv>, Ballot) {
        (Pace::new(Duration::from_millis(40)), Ballot::default())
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
