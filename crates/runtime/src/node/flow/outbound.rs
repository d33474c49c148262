//! Decides which messages are sent to each peer, and keeps a [`PeerProgress`] for each. Forwarded
//! client requests are the exception: they belong to no particular peer, so `route.rs` repeats
//! them.
//!
//! | when | method | decides |
//! |---|---|---|
//! | before a step | `mark_due_resends`, `record_received_message` | what the replica sends again, and how many chunks |
//! | after a step | `should_send` | which of its messages are useless to a peer now |
//! | after their commit | `messages_to_send_now` | which heartbeats and acknowledgements wait, or are left out |
//! | during long work | `keepalives_to_resend` | which heartbeats and acknowledgements repeat |
//!
//! None of this affects safety, because the protocol is model-checked with a network that may lose,
//! delay and duplicate any message. The assertions state the conditions on which progress depends.

use super::catch_up::CatchUpTransfer;
use super::conditions::LinkAndDiskConditions;
use super::links::time_since;
use super::overlap::LONG_LINK_ROUND_TRIP_MIN;
use super::proposals::ProposalTracker;
use super::retry::ResendTimer;
use crate::MessageOf;
use crate::machine::{RuntimeMachine, sizes};
use parking_lot::Mutex;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::inputs::{SendLimits, Window};
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Role, State};
use smallvec::SmallVec;
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time for which a heartbeat is held back, to be sent with the next proposal.
const HEARTBEAT_HOLD_TIME: Duration = Duration::from_millis(2);
/// For this long after a peer has forwarded a request, the leader informs that peer of decisions as
/// early as possible, because one of the peer's clients may be waiting.
const FORWARDED_REQUEST_RECENCY_WINDOW: Duration = Duration::from_secs(1);

type Receivers = SmallVec<Id, 4>;
/// Messages, each with its receivers. The messages for one request fit without a heap allocation.
pub type AddressedMessages<M> = SmallVec<(Receivers, MessageOf<M>), 2>;

/// The flow control state for one peer: which proposals, log or snapshot chunks, and promise are in
/// flight to it.
#[derive(Default)]
struct PeerProgress<M: RuntimeMachine> {
    replication: ProposalTracker,
    transfer: CatchUpTransfer<M>,
    promise: Option<PromiseResendState>,
    /// Whether the link was disconnected or congested at the last tick.
    is_blocked: bool,
    /// When the peer last forwarded a write.
    forwarded_write_at: Option<Instant>,
    /// When the peer last forwarded a write or a read.
    forwarded_at: Option<Instant>,
    lag: Option<LaggingLeaderTracker>,
    /// The last heartbeat, or acknowledgement of a heartbeat, that the replica addressed to the
    /// peer. The tuple holds the message's ballot, the message, and when it was passed on for
    /// sending.
    last_heartbeat_or_ack: Option<(Ballot, MessageOf<M>, Instant)>,
    /// The ballot and round number of the last heartbeat whose acknowledgement was actually sent to
    /// the peer, and when that acknowledgement was sent.
    last_ack: Option<((Ballot, u64), Instant)>,
}

/// Tracks a leader that knows of fewer decided slots than this node. Usually such a leader already
/// has the missing entries, and will soon receive the votes that decide them. So this node sends
/// the decided entries only if the leader makes no progress.
struct LaggingLeaderTracker {
    decided: Slot,
    retry: ResendTimer,
    is_due: bool,
}

/// Tracks a promise sent to a candidate. The candidate repeats its prepare on each tick, but the
/// promise may be large, so it is repeated only when a retry is due.
struct PromiseResendState {
    ballot: Ballot,
    bytes: usize,
    retry: ResendTimer,
    is_due: bool,
}

impl<M: RuntimeMachine> PeerProgress<M> {
    fn accepts_proposals(&self) -> bool {
        !self.is_blocked && !self.transfer.is_catching_up()
    }
}

/// The contents of the leader's latest heartbeat, and when that heartbeat was passed on for
/// sending.
#[derive(Clone, Copy)]
struct LastHeartbeat {
    ballot: Ballot,
    round: u64,
    decided: Slot,
    released_at: Instant,
}

/// Flow control for outgoing messages: tracks what is in flight to each peer, and decides what to
/// send, hold back or repeat.
#[derive(Default)]
pub(crate) struct OutboundMessageFilter<M: RuntimeMachine> {
    peers: BTreeMap<Id, PeerProgress<M>>,
    /// The minimum time between two identical acknowledgements of a heartbeat. `None` if flow
    /// control is off: no heartbeat is then held back, and no acknowledgement is dropped.
    pub(super) ack_pause: Option<Duration>,
    /// The last heartbeat. Heartbeats are the same for all peers.
    last_heartbeat: Option<LastHeartbeat>,
    /// The heartbeat that is held back, and when it must be sent.
    held_heartbeat: Option<((Receivers, MessageOf<M>), Instant)>,
    /// Whether proposals follow each other closely: the last proposal came within
    /// [`HEARTBEAT_HOLD_TIME`] of the heartbeat before it. Only then are heartbeats held back.
    is_busy: bool,
    /// Whether all further messages to peers are suppressed. This is set when the node stops. The
    /// replica then runs once more to save its state, and that run must send nothing, because the
    /// node may be barred from taking part in the cluster.
    pub(crate) is_closed: bool,
}

/// [`OutboundMessageFilter`] behind a lock, because the loop, the disk thread and the keepalive
/// thread all send messages. None of them holds the lock during a step or during I/O.
pub(crate) type SharedOutboundFilter<M> = Arc<Mutex<OutboundMessageFilter<M>>>;

/// What flow control has measured when a message is sent.
#[derive(Clone, Copy)]
pub(crate) struct Measurements<'a> {
    /// The conditions of the links and the disk.
    pub(crate) conditions: &'a LinkAndDiskConditions,
    /// The next node on the route to the leader.
    pub(crate) next_hop: Option<Id>,
}

impl<M: RuntimeMachine> OutboundMessageFilter<M> {
    /// Forgets what is in flight. Call this when the replica restarts from its store.
    pub(crate) fn clear_peer_progress(&mut self) {
        self.peers.clear();
    }

    /// Forgets the proposals in flight. Also forgets each peer's last heartbeat or acknowledgement,
    /// unless it belongs to `following`, the new leader's ballot. Call this when the replica
    /// follows a new leader, or loses its leader.
    pub(crate) fn on_leader_change(&mut self, following: Option<Ballot>) {
        for peer in self.peers.values_mut() {
            peer.replication = ProposalTracker::default();
            peer.last_heartbeat_or_ack.take_if(|(ballot, ..)| Some(*ballot) != following);
        }
    }

    /// Returns the peers that are catching up if `are_behind` is true, and otherwise all other
    /// peers.
    pub(super) fn peers_by_catch_up_state(&self, are_behind: bool) -> impl Iterator<Item = Id> + Clone {
        self.peers.iter().filter(move |(_, it)| it.transfer.is_catching_up() == are_behind).map(|(peer, _)| *peer)
    }

    /// Determines which unanswered messages are due to be sent again, and records the due proposals
    /// in `flow`. Call this each time the resend timer fires.
    pub(super) fn mark_due_resends(
        &mut self,
        flow: &mut SendLimits,
        state: &State<M>,
        conditions: &LinkAndDiskConditions,
        backlog: Duration,
    ) {
        for (peer, progress) in &mut self.peers {
            progress.is_blocked = !conditions.link(*peer).is_connected || conditions.is_link_congested(*peer, backlog);
            progress.transfer.expire_overdue_chunks(conditions);
            flow.awaits_chunk |=
                state.serving.contains_key(peer) && progress.transfer.can_still_expect_answer(conditions);
            if let Some(promise) = progress.promise.as_mut().filter(|promise| !promise.is_due) {
                promise.is_due = promise.retry.poll_resend_due(conditions, promise.bytes, Duration::ZERO);
            }
            if let Some(lag) = progress.lag.as_mut().filter(|lag| !lag.is_due) {
                lag.is_due = lag.retry.poll_resend_due(conditions, 0, Duration::ZERO);
            }
            if let Role::Leading(leader) = &state.role
                && flow.proposals.is_none()
                && progress.accepts_proposals()
            {
                flow.proposals = progress.replication.proposals_to_send(*peer, leader, conditions);
            }
        }
        assert!(
            flow.proposals.is_none_or(|due| self.peers[&due.voter].accepts_proposals()),
            "proposals should be resent only to a voter that can currently accept them"
        );
    }

    /// Records `message` from `src`. If the replica may answer it with chunks of the log or of a
    /// snapshot, returns the limits on those chunks.
    pub(super) fn record_received_message(
        &mut self,
        src: Id,
        message: &MessageOf<M>,
        state: &State<M>,
        conditions: &LinkAndDiskConditions,
        now: Instant,
    ) -> Option<Window> {
        let (from, arrived) = match message {
            Message::Fetch { from, arriving } => (*from, arriving.as_ref()),
            Message::Heartbeat { decided, .. } if *decided < state.durable.decided => {
                let lag = &mut self.peers.entry(src).or_default().lag;
                let retry = ResendTimer::new(src, conditions);
                lag.take_if(|lag| lag.decided != *decided);
                if !lag.get_or_insert(LaggingLeaderTracker { decided: *decided, retry, is_due: false }).is_due {
                    return Some(Window::default());
                }
                (*decided, None)
            }
            Message::Forward { .. } | Message::ReadIndex { .. } if src != conditions.id => {
                let peer = self.peers.entry(src).or_default();
                let write = matches!(message, Message::Forward { .. }).then_some(conditions.now);
                peer.forwarded_at = Some(now);
                peer.forwarded_write_at = write.or(peer.forwarded_write_at);
                return None;
            }
            _ => return None,
        };
        Some(self.peers.entry(src).or_default().transfer.next_send_window(src, from, arrived, conditions))
    }

    /// Returns whether to send `message`, which the replica in `state` has just addressed to `dst`.
    /// `measured` is `None` if flow control is off.
    pub(crate) fn should_send(
        &mut self,
        dst: Id,
        message: &MessageOf<M>,
        state: &State<M>,
        measured: Option<Measurements<'_>>,
    ) -> bool {
        let Some(Measurements { conditions, next_hop }) = measured.filter(|_| !self.is_closed) else {
            return !self.is_closed;
        };
        assert!(
            dst != conditions.id && !matches!(message, Message::Reply { .. }),
            "flow control should never see a reply to a client, or a message from this node to itself"
        );
        let peer = self.peers.entry(dst).or_default();
        match message {
            Message::Accept { slot, .. } if !peer.accepts_proposals() => {
                peer.replication.record_withheld_proposal(*slot);
                return false;
            }
            // The leader is sending its own vote to a follower, so that the follower learns the
            // decision sooner. Followers of old releases cannot use this vote. They are recognized
            // by not sending link probes.
            Message::Accepted { ballot, .. } if dst != ballot.node => {
                let link = conditions.link(dst);
                let idle = time_since(peer.forwarded_write_at, conditions.now);
                let helps = link.base_round_trip >= LONG_LINK_ROUND_TRIP_MIN || idle < FORWARDED_REQUEST_RECENCY_WINDOW;
                return helps && link.last_received_probe().is_some() && peer.accepts_proposals();
            }
            Message::Promise { ballot, votes, .. } if !votes.is_empty() => match &mut peer.promise {
                Some(promise) if promise.ballot == *ballot => return std::mem::take(&mut promise.is_due),
                promise => {
                    let bytes = sizes::message_memory_bytes::<M>(message);
                    let retry = ResendTimer::new(dst, conditions);
                    *promise = Some(PromiseResendState { ballot: *ballot, bytes, retry, is_due: false });
                }
            },
            // A follower fetches from only one node: the node that is sending it a snapshot, or
            // else its leader.
            Message::Fetch { .. } if state.following.is_some_and(|leader| next_hop == Some(leader.node)) => {
                let is_sending = state.stalled < conditions.options.source_patience;
                return state.source.filter(|it| is_sending && conditions.is_peer_reachable(*it)).or(next_hop)
                    == Some(dst);
            }
            _ => peer.transfer.record_sent(dst, message, state.durable.decided, conditions),
        }
        true
    }

    /// Returns those of `messages` that are to be sent at `now`, preceded by any heartbeat that was
    /// held back earlier.
    pub(crate) fn messages_to_send_now(
        &mut self,
        messages: AddressedMessages<M>,
        now: Instant,
    ) -> AddressedMessages<M> {
        for (to, message) in &messages {
            if let Message::Heartbeat { ballot, .. } | Message::HeartbeatAck { ballot, .. } = *message {
                to.iter().for_each(|it| {
                    self.peers.entry(*it).or_default().last_heartbeat_or_ack = Some((ballot, message.clone(), now))
                });
            }
        }
        self.coalesce_heartbeats_and_acks(messages, now)
    }

    /// Returns the heartbeats and acknowledgements to repeat while the node is busy with long work
    /// (see `keepalive.rs`). For each peer that is the last such message, if its age is within
    /// `ages`.
    pub(crate) fn keepalives_to_resend(&mut self, ages: Range<Duration>, now: Instant) -> AddressedMessages<M> {
        let last = self.peers.iter().filter_map(|(peer, it)| Some((*peer, it.last_heartbeat_or_ack.as_ref()?)));
        let due = last.filter(|(_, (.., at))| ages.contains(&(now - *at)));
        self.coalesce_heartbeats_and_acks(
            due.map(|(peer, (_, message, _))| ([peer].into(), message.clone())).collect(),
            now,
        )
    }

    /// Reduces the number of heartbeats and acknowledgements. The leader sends a heartbeat after
    /// each decision. While proposals follow each other closely, that heartbeat is held back to be
    /// sent with the next proposal. An acknowledgement that duplicates a recent one is dropped.
    fn coalesce_heartbeats_and_acks(
        &mut self,
        mut messages: AddressedMessages<M>,
        now: Instant,
    ) -> AddressedMessages<M> {
        let Some(ack_pause) = self.ack_pause else { return messages };
        let mut may_wait = false;
        messages.retain_mut(|(to, message)| {
            may_wait = false;
            match *message {
                Message::Accept { .. } => {
                    self.is_busy = self.last_heartbeat.is_some_and(|last| now < last.released_at + HEARTBEAT_HOLD_TIME);
                }
                Message::Heartbeat { ballot, decided, round } => {
                    let previous =
                        self.last_heartbeat.replace(LastHeartbeat { ballot, round, decided, released_at: now });
                    let only_announces_decision = previous
                        .is_some_and(|last| last.ballot == ballot && last.round == round && last.decided < decided);
                    may_wait = only_announces_decision
                        && self.is_busy
                        && self
                            .peers
                            .values()
                            .all(|peer| time_since(peer.forwarded_at, now) >= FORWARDED_REQUEST_RECENCY_WINDOW);
                }
                Message::HeartbeatAck { ballot, round } => to.retain(|peer| {
                    let last = &mut self.peers.entry(*peer).or_default().last_ack;
                    last.take_if(|(acknowledged, at)| *acknowledged != (ballot, round) || now >= *at + ack_pause);
                    last.is_none() && last.replace(((ballot, round), now)).is_none()
                }),
                _ => {}
            }
            !to.is_empty()
        });
        if may_wait && messages.len() == 1 && self.held_heartbeat.is_none() {
            self.held_heartbeat = messages.pop().map(|heartbeat| (heartbeat, now + HEARTBEAT_HOLD_TIME));
        } else if let Some((heartbeat, ..)) =
            self.held_heartbeat.take_if(|(_, until)| !messages.is_empty() || *until <= now)
        {
            messages.insert(0, heartbeat);
        }
        if let Some(((_, held_heartbeat), until)) = &self.held_heartbeat {
            assert!(
                matches!(held_heartbeat, Message::Heartbeat { .. }) && now < *until,
                "the held-back message should be a heartbeat whose deadline has not passed"
            );
            assert!(
                messages.is_empty(),
                "no message should be sent while a heartbeat is held back, because messages must stay in order"
            );
        }
        messages
    }

    /// Returns when the held heartbeat must be sent, if there is one.
    pub(crate) fn held_heartbeat_deadline(&self) -> Option<Instant> {
        self.held_heartbeat.as_ref().map(|(_, until)| *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::now;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::replica::message::Entry;

    /// Passes each `(time in milliseconds, peer, message)` of `sent` through `outbound`. Returns,
    /// for each of them, how many messages `outbound` lets out at that time.
    fn sent_counts<const N: usize>(
        outbound: &mut OutboundMessageFilter<Kv>,
        sent: [(u64, usize, MessageOf<Kv>); N],
    ) -> [usize; N] {
        let begin = now();
        sent.map(|(ms, peer, message)| {
            outbound
                .messages_to_send_now([([peer.into()].into(), message)].into(), begin + Duration::from_millis(ms))
                .len()
        })
    }

    fn paced_outbound() -> (OutboundMessageFilter<Kv>, Ballot) {
        (
            OutboundMessageFilter { ack_pause: Some(Duration::from_millis(10)), ..OutboundMessageFilter::default() },
            Ballot::default(),
        )
    }

    #[test]
    fn an_acknowledgement_is_sent_if_it_is_new_or_the_last_one_is_old() {
        let (mut outbound, ballot) = paced_outbound();
        let ack = |ms, round| (ms, 1, Message::HeartbeatAck { ballot, round });
        assert_eq!(
            sent_counts(&mut outbound, [ack(0, 1), ack(1, 1), ack(2, 2), ack(11, 2), ack(12, 2)]),
            [1, 0, 1, 0, 1]
        );
    }

    #[test]
    fn a_heartbeat_is_held_only_if_it_announces_a_decision_between_close_proposals() {
        let (mut outbound, ballot) = paced_outbound();
        let beat = |ms, decided, round| (ms, 1, Message::Heartbeat { ballot, decided, round });
        let accept = |ms, slot| (ms, 1, Message::Accept { ballot, slot, entry: Entry::Noop });
        let busy = || [beat(0, 1, 0), accept(1, 1), beat(2, 2, 0), accept(3, 2), beat(4, 3, 1)];
        assert_eq!(sent_counts(&mut outbound, busy()), [1, 1, 0, 2, 1], "a read round is sent at once");
        assert_eq!(sent_counts(&mut outbound, [accept(50, 3), beat(51, 4, 1)]), [1, 1]);
        outbound.peers.entry(1.into()).or_default().forwarded_at = Some(now());
        assert_eq!(sent_counts(&mut outbound, busy()), [1; 5]);
    }
}
