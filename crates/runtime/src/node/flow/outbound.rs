//! The one place that decides what goes to a peer, with one [`Progress`] for each. Requests of
//! clients are repeated by `route.rs`, since they belong to no peer.
//!
//! | when | method | decides |
//! |---|---|---|
//! | before a step | `tick`, `receive` | what the replica sends again, and how many chunks |
//! | after a step | `admits` | which of its messages a peer has no use for now |
//! | after their commit | `release` | which heartbeats and acknowledgements wait, or are left out |
//! | during long work | `repeats` | what is said again |
//!
//! The network of the check loses, delays and duplicates any message, so none of this bears on
//! safety. The assertions state what progress depends on.

use super::catch_up::Transfer;
use super::conditions::Conditions;
use super::links::since;
use super::overlap::LONG_ROUND_TRIP;
use super::proposals::Replication;
use super::retry::Retry;
use crate::MessageOf;
use crate::machine::{Hosted, sizes};
use crate::util::mutex::Mutex;
use paxos_model::replica::ballot::{Ballot, Slot};
use paxos_model::replica::inputs::{Flow, Window};
use paxos_model::replica::message::Message;
use paxos_model::replica::{Role, State};
use smallvec::{SmallVec, smallvec};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time for which a heartbeat waits.
const HOLD: Duration = Duration::from_millis(2);
/// For so long after it has forwarded a request, a peer is told of decisions as early as possible.
const FORWARDING_TIME: Duration = Duration::from_secs(1);

type Receivers = SmallVec<[Id; 4]>;
/// Messages with their receivers. Those of one request need no allocation.
pub type Addressed<M> = SmallVec<[(Receivers, MessageOf<M>); 2]>;

/// What is in flight to one peer.
#[derive(Default)]
struct Progress<M: Hosted> {
    replication: Replication,
    transfer: Transfer<M>,
    promise: Option<SentPromise>,
    /// Whether the link took no values at the last tick.
    is_blocked: bool,
    /// When the peer last forwarded a write, and any request.
    forwarded_write: Option<Instant>,
    forwarded: Option<Instant>,
    lag: Option<LeaderLag>,
    /// The last heartbeat or acknowledgement that the replica has sent it.
    last_beat: Option<(Ballot, MessageOf<M>, Instant)>,
    /// The ballot and the round of the last acknowledgement that has left for it.
    last_ack: Option<((Ballot, u64), Instant)>,
}

/// A leader that has decided less than this node. It usually has the entries, and the votes for
/// them are on their way. So it is sent the entries only if it stands still.
struct LeaderLag {
    decided: Slot,
    retry: Retry,
    is_due: bool,
}

/// A candidate repeats its prepare on each tick, and the answer may be large.
struct SentPromise {
    ballot: Ballot,
    bytes: usize,
    retry: Retry,
    is_due: bool,
}

impl<M: Hosted> Progress<M> {
    fn takes_proposals(&self) -> bool {
        !self.is_blocked && !self.transfer.is_behind()
    }
}

#[derive(Default)]
pub(crate) struct Outbound<M: Hosted> {
    peers: BTreeMap<Id, Progress<M>>,
    /// The least time between two equal acknowledgements. Without flow control nothing is paced.
    pub(super) ack_pause: Option<Duration>,
    /// Heartbeats are the same for all peers. These are the last one, and the one that waits.
    last_heartbeat: Option<((Ballot, u64), Slot, Instant)>,
    held: Option<((Receivers, MessageOf<M>), Instant)>,
    /// Whether the last proposal came within [`HOLD`] of a heartbeat.
    is_busy: bool,
    /// A node that stops takes a last step only to save. It may be fenced.
    pub(crate) is_closed: bool,
}

/// The loop, the disk and the keepalive thread all send. None keeps the lock during a step or I/O.
pub(crate) type SharedOutbound<M> = Arc<Mutex<Outbound<M>>>;

impl<M: Hosted> Outbound<M> {
    /// Call this when the replica starts again from its store.
    pub(crate) fn restart(&mut self) {
        self.peers.clear();
    }

    /// Forgets what was sent under another ballot than the one that the replica is now `following`.
    pub(crate) fn follow(&mut self, following: Option<Ballot>) {
        for peer in self.peers.values_mut() {
            peer.replication = Replication::default();
            peer.last_beat.take_if(|(ballot, ..)| Some(*ballot) != following);
        }
    }

    /// The peers that are catching up, or else the others.
    pub(super) fn peers(&self, are_behind: bool) -> impl Iterator<Item = Id> + Clone {
        self.peers.iter().filter(move |(_, it)| it.transfer.is_behind() == are_behind).map(|(peer, _)| *peer)
    }

    /// Adds what is due to the `flow` of a resend tick.
    pub(super) fn tick(&mut self, flow: &mut Flow, state: &State<M>, conditions: &Conditions, backlog: Duration) {
        for (peer, progress) in &mut self.peers {
            progress.is_blocked = !conditions.link(*peer).is_connected || conditions.is_congested(*peer, backlog);
            progress.transfer.tick(conditions);
            flow.awaits_chunk |= state.serving.contains_key(peer) && progress.transfer.expects_answer(conditions);
            if let Some(promise) = progress.promise.as_mut().filter(|promise| !promise.is_due) {
                promise.is_due = promise.retry.is_due(conditions, promise.bytes, Duration::ZERO);
            }
            if let Some(lag) = progress.lag.as_mut().filter(|lag| !lag.is_due) {
                lag.is_due = lag.retry.is_due(conditions, 0, Duration::ZERO);
            }
            if let Role::Leading(leader) = &state.role
                && flow.proposals.is_none()
                && progress.takes_proposals()
            {
                flow.proposals = progress.replication.due(*peer, leader, conditions);
            }
        }
        assert!(flow.proposals.is_none_or(|due| self.peers[&due.voter].takes_proposals()), "no repeat is withheld");
    }

    /// Notes `message` from `src`. Returns the window for its step, if that may send chunks.
    pub(super) fn receive(
        &mut self,
        (src, message): (Id, &MessageOf<M>),
        state: &State<M>,
        conditions: &Conditions,
        now: Instant,
    ) -> Option<Window> {
        let (from, arrived) = match message {
            Message::Fetch { from, arriving } => (*from, arriving.as_ref()),
            Message::Heartbeat { decided, .. } if *decided < state.durable.decided => {
                let lag = &mut self.peers.entry(src).or_default().lag;
                let retry = Retry::new(src, conditions);
                lag.take_if(|lag| lag.decided != *decided);
                if !lag.get_or_insert(LeaderLag { decided: *decided, retry, is_due: false }).is_due {
                    return Some(Window::default());
                }
                (*decided, None)
            }
            Message::Forward { .. } | Message::ReadIndex { .. } if src != conditions.id => {
                let peer = self.peers.entry(src).or_default();
                let write = matches!(message, Message::Forward { .. }).then_some(conditions.now);
                (peer.forwarded, peer.forwarded_write) = (Some(now), write.or(peer.forwarded_write));
                return None;
            }
            _ => return None,
        };
        Some(self.peers.entry(src).or_default().transfer.open(src, from, arrived, conditions))
    }

    /// Whether `message`, which the replica in `state` has just sent, leaves for `dst`. With flow
    /// control, `measured` has the conditions and the next hop to the leader.
    pub(crate) fn admits(
        &mut self,
        (dst, message): (Id, &MessageOf<M>),
        state: &State<M>,
        measured: Option<(&Conditions, Option<Id>)>,
    ) -> bool {
        let Some((conditions, next_hop)) = measured.filter(|_| !self.is_closed) else { return !self.is_closed };
        assert!(dst != conditions.id && !matches!(message, Message::Reply { .. }), "nobody repeats these");
        let peer = self.peers.entry(dst).or_default();
        match message {
            Message::Accept { slot, .. } if !peer.takes_proposals() => {
                peer.replication.withhold(*slot);
                return false;
            }
            // The leader's own vote. Releases that send no probes have no use for it.
            Message::Accepted { ballot, .. } if dst != ballot.node => {
                let link = conditions.link(dst);
                let idle = since(peer.forwarded_write, conditions.now);
                let helps = link.distance >= LONG_ROUND_TRIP || idle < FORWARDING_TIME;
                return helps && link.probe().is_some() && peer.takes_proposals();
            }
            Message::Promise { ballot, votes, .. } if !votes.is_empty() => match &mut peer.promise {
                Some(promise) if promise.ballot == *ballot => return std::mem::take(&mut promise.is_due),
                promise => {
                    let bytes = sizes::of_message::<M>(message);
                    let retry = Retry::new(dst, conditions);
                    *promise = Some(SentPromise { ballot: *ballot, bytes, retry, is_due: false });
                }
            },
            // A follower catches up from one node: the sender of its snapshot, else its leader.
            Message::Fetch { .. } if state.following.is_some_and(|leader| next_hop == Some(leader.node)) => {
                let is_sending = state.stalled < conditions.options.source_patience;
                return state.source.filter(|it| is_sending && conditions.reaches(*it)).or(next_hop) == Some(dst);
            }
            _ => peer.transfer.sent(dst, message, state.durable.decided, conditions),
        }
        true
    }

    /// Those of `messages` that leave at `now`, after the heartbeat that has waited for them.
    pub(crate) fn release(&mut self, messages: Addressed<M>, now: Instant) -> Addressed<M> {
        for (to, message) in &messages {
            if let Message::Heartbeat { ballot, .. } | Message::HeartbeatAck { ballot, .. } = *message {
                to.iter()
                    .for_each(|it| self.peers.entry(*it).or_default().last_beat = Some((ballot, message.clone(), now)));
            }
        }
        self.pace(messages, now)
    }

    /// The last heartbeats or acknowledgements, if their age is among `ages`: see `keepalive.rs`.
    pub(crate) fn repeats(&mut self, ages: Range<Duration>, now: Instant) -> Addressed<M> {
        let last = self.peers.iter().filter_map(|(peer, it)| Some((*peer, it.last_beat.as_ref()?)));
        let due = last.filter(|(_, (.., at))| ages.contains(&(now - *at)));
        self.pace(due.map(|(peer, (_, message, _))| (smallvec![peer], message.clone())).collect(), now)
    }

    /// A heartbeat follows each decision. While one proposal closely follows the other, it waits to
    /// travel with the next, and an acknowledgement that says what one has just said is left out.
    fn pace(&mut self, mut messages: Addressed<M>, now: Instant) -> Addressed<M> {
        let (Some(ack_pause), mut may_wait) = (self.ack_pause, false) else { return messages };
        messages.retain_mut(|(to, message)| {
            may_wait = false;
            match *message {
                Message::Accept { .. } => self.is_busy = self.last_heartbeat.is_some_and(|(.., at)| now < at + HOLD),
                Message::Heartbeat { ballot, decided, round } => {
                    let before = self.last_heartbeat.replace(((ballot, round), decided, now));
                    may_wait = before.is_some_and(|(of, known, _)| of == (ballot, round) && known < decided)
                        && self.is_busy
                        && self.peers.values().all(|peer| since(peer.forwarded, now) >= FORWARDING_TIME);
                }
                Message::HeartbeatAck { ballot, round } => to.retain(|peer| {
                    let last = &mut self.peers.entry(*peer).or_default().last_ack;
                    last.take_if(|(said, at)| *said != (ballot, round) || now >= *at + ack_pause);
                    last.is_none() && last.replace(((ballot, round), now)).is_none()
                }),
                _ => {}
            }
            !to.is_empty()
        });
        if may_wait && messages.len() == 1 && self.held.is_none() {
            self.held = messages.pop().map(|heartbeat| (heartbeat, now + HOLD));
        } else if let Some((heartbeat, ..)) = self.held.take_if(|(_, until)| !messages.is_empty() || *until <= now) {
            messages.insert(0, heartbeat);
        }
        if let Some(((_, held), until)) = &self.held {
            assert!(matches!(held, Message::Heartbeat { .. }) && now < *until, "only a heartbeat waits, and briefly");
            assert!(messages.is_empty(), "nothing overtakes it");
        }
        messages
    }

    /// When a heartbeat will have waited long enough.
    pub(crate) fn held_until(&self) -> Option<Instant> {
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
    fn leaving<const N: usize>(outbound: &mut Outbound<Kv>, sent: [(u64, usize, MessageOf<Kv>); N]) -> [usize; N] {
        let begin = now();
        sent.map(|(ms, peer, message)| {
            outbound.release(smallvec![(smallvec![peer.into()], message)], begin + Duration::from_millis(ms)).len()
        })
    }

    fn new() -> (Outbound<Kv>, Ballot) {
        (Outbound { ack_pause: Some(Duration::from_millis(10)), ..Outbound::default() }, Ballot::default())
    }

    #[test]
    fn an_acknowledgement_leaves_if_it_is_new_or_the_last_one_is_old() {
        let (mut outbound, ballot) = new();
        let ack = |ms, round| (ms, 1, Message::HeartbeatAck { ballot, round });
        assert_eq!(leaving(&mut outbound, [ack(0, 1), ack(1, 1), ack(2, 2), ack(11, 2), ack(12, 2)]), [1, 0, 1, 0, 1]);
    }

    #[test]
    fn only_a_decision_between_close_proposals_of_the_leader_waits() {
        let (mut outbound, ballot) = new();
        let beat = |ms, decided, round| (ms, 1, Message::Heartbeat { ballot, decided, round });
        let accept = |ms, slot| (ms, 1, Message::Accept { ballot, slot, entry: Entry::Noop });
        let busy = || [beat(0, 1, 0), accept(1, 1), beat(2, 2, 0), accept(3, 2), beat(4, 3, 1)];
        assert_eq!(leaving(&mut outbound, busy()), [1, 1, 0, 2, 1], "a round of reads leaves at once");
        assert_eq!(leaving(&mut outbound, [accept(50, 3), beat(51, 4, 1)]), [1, 1]);
        outbound.peers.entry(1.into()).or_default().forwarded = Some(now());
        assert_eq!(leaving(&mut outbound, busy()), [1; 5]);
    }
}
