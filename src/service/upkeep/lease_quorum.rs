//! Runs this node's voter for the leases that are renewed in memory, and asks the voters of the
//! cluster. The rules are in [`paxos_store::lease_quorum`].
//!
//! Nothing here waits for a disk or for a leader. A voter answers from the replica's own state
//! ([`NodeHandle::inspect`]), and the messages pass large values: see
//! `crates/runtime/src/transport/peers/reverse.rs`.

use crate::service::node::peer_messages::LeaseMessage;
use parking_lot::Mutex;
use parking_lot::MutexGuard;
use paxos_consensus::identity::Participation;
use paxos_consensus::replica::State;
use paxos_runtime::node::{Lane, Listening, NodeHandle};
use paxos_runtime::telemetry::log_throttle::count_dropped;
use paxos_store::delegation::{ForwardedLeaseRenewals, Ticket};
use paxos_store::lease_driver;
use paxos_store::lease_quorum::{LeaseVoter, Question, ReplicaView, Tally, VoterAnswer};
use paxos_store::{Caller, Lease, LeaseId, Mvcc};
use stateright::actor::Id;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// How long a node waits for the voters, besides [`ANSWER_TIMEOUT_ROUND_TRIPS`]. It is enough for
/// TCP to repeat a lost packet.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
const ANSWER_TIMEOUT_ROUND_TRIPS: u32 = 4;
/// For this long after a quorum has answered, the node assumes that it still reaches one.
const QUORUM_CONTACT_LIFETIME: Duration = Duration::from_secs(1);

type AnswerSender = mpsc::Sender<(Id, VoterAnswer)>;

/// One node's voter, and the questions that the node waits to have answered.
pub(super) struct LeaseQuorum {
    voter: Mutex<LeaseVoter>,
    rounds: Mutex<ForwardedLeaseRenewals<AnswerSender>>,
    /// The node, while [`LeaseQuorum::attach`] has it.
    node: Mutex<Option<Arc<NodeHandle<Mvcc>>>>,
    quorum_answered_at: Mutex<Option<Instant>>,
}

impl Default for LeaseQuorum {
    fn default() -> LeaseQuorum {
        LeaseQuorum {
            voter: Mutex::default(),
            rounds: Mutex::new(ForwardedLeaseRenewals::new(rand::random())),
            node: Mutex::default(),
            quorum_answered_at: Mutex::default(),
        }
    }
}

impl fmt::Debug for LeaseQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseQuorum").field("voter", &self.voter).finish_non_exhaustive()
    }
}

/// Connects a voter to its node until it is dropped.
pub(super) struct AttachedVoter<'a> {
    quorum: &'a LeaseQuorum,
    _listening: Listening<'a>,
}

impl Drop for AttachedVoter<'_> {
    fn drop(&mut self) {
        *self.quorum.node.lock() = None;
    }
}

/// Forgets a question when its future completes or is dropped.
struct OpenRound<'a>(&'a LeaseQuorum, Ticket);

impl Drop for OpenRound<'_> {
    fn drop(&mut self) {
        self.0.rounds.lock().end(self.1);
    }
}

fn view_of(node: Id, replica: &State<Mvcc>, participation: Participation) -> ReplicaView<'_> {
    ReplicaView { node: node.into(), participation, state: &replica.executor, log: &replica.durable.log }
}

fn voters(node: &NodeHandle<Mvcc>) -> Option<Vec<Id>> {
    let numbers = lease_driver::voters(node.common().borrow().settings.as_deref())?;
    Some(numbers.into_iter().map(Id::from).collect())
}

pub(super) fn longest_round_trip_to_a_voter(node: &NodeHandle<Mvcc>) -> Duration {
    let peers = voters(node).into_iter().flatten().filter(|voter| *voter != node.id);
    peers.map(|peer| node.round_trip(peer)).max().unwrap_or_default()
}

impl LeaseQuorum {
    pub(super) fn voter(&self) -> MutexGuard<'_, LeaseVoter> {
        self.voter.lock()
    }

    /// Starts a voter that knows nothing, as after a restart, and lets it answer for `node`.
    pub(super) fn attach<'a>(self: &'a Arc<Self>, node: &'a NodeHandle<Mvcc>) -> AttachedVoter<'a> {
        *self.voter() = LeaseVoter::default();
        let shared = Arc::new(node.clone());
        *self.node.lock() = Some(shared.clone());
        let quorum = self.clone();
        let listening = node.side_channels.listen(Lane::Reverse, move |peer, payload| {
            LeaseMessage::decode(payload).map(|message| quorum.handle_message(&shared, peer, message)).is_some()
        });
        AttachedVoter { quorum: self, _listening: listening }
    }

    /// Shows the voter the replica's log, from which it tells a change of learners from one of
    /// voters.
    pub(super) async fn notice_replica(self: &Arc<Self>, node: &NodeHandle<Mvcc>) {
        let (done, noticed) = oneshot::channel();
        let quorum = self.clone();
        let id = node.id;
        node.inspect(move |replica, participation| {
            quorum.voter().notice(view_of(id, replica, participation));
            let _ = done.send(());
        });
        let _ = noticed.await;
    }

    fn handle_message(self: &Arc<Self>, node: &Arc<NodeHandle<Mvcc>>, peer: Id, message: LeaseMessage) {
        match message {
            LeaseMessage::Question { .. } if !node.is_listed(peer) => count_dropped("unlisted"),
            LeaseMessage::Question { ticket, question } => {
                let sender = node.clone();
                let reply = move |answer| {
                    if !sender.send_side_message(peer, Lane::Reverse, &LeaseMessage::Answer { ticket, answer }.encode())
                    {
                        count_dropped("not_connected");
                    }
                };
                if !self.answer(node, question, reply) {
                    count_dropped("inputs_full");
                }
            }
            LeaseMessage::Answer { ticket, answer } => {
                if let Some(round) = self.rounds.lock().waiter(ticket) {
                    let _ = round.try_send((peer, answer));
                }
            }
        }
    }

    /// Passes this node's answer to `reply`, now or soon. Returns false if there will be none.
    fn answer(
        self: &Arc<Self>,
        node: &NodeHandle<Mvcc>,
        question: Question,
        reply: impl FnOnce(VoterAnswer) + Send + 'static,
    ) -> bool {
        let quorum = self.clone();
        let id = node.id;
        node.inspect(move |replica, participation| {
            let answer = quorum.voter().answer(&question, view_of(id, replica, participation));
            reply(answer);
        })
    }

    /// Asks all voters, and counts their answers until the result is settled or time is up. No
    /// voter is asked until the node runs, and has applied a level that serves.
    pub(super) async fn ask(self: &Arc<Self>, question: Question) -> Tally {
        let node = self.node.lock().clone();
        let Some((voters, node)) = node.and_then(|node| Some((voters(&node)?, node))) else {
            return Tally::new(question, 0);
        };
        let (sender, mut answers) = mpsc::channel(voters.len());
        let round = OpenRound(self, self.rounds.lock().begin(sender.clone()));
        let mut tally = Tally::new(question.clone(), voters.len());
        let frame = LeaseMessage::Question { ticket: round.1, question: question.clone() }.encode();
        let mut round_trip = Duration::ZERO;
        for peer in voters.iter().copied().filter(|voter| *voter != node.id) {
            if node.send_side_message(peer, Lane::Reverse, &frame) {
                round_trip = round_trip.max(node.round_trip(peer));
            } else {
                tally.record(peer.into(), VoterAnswer::default());
            }
        }
        let id = node.id;
        if voters.contains(&id) && !self.answer(&node, question, move |answer| drop(sender.try_send((id, answer)))) {
            tally.record(id.into(), VoterAnswer::default());
        }
        let deadline = Instant::now() + ANSWER_TIMEOUT + ANSWER_TIMEOUT_ROUND_TRIPS * round_trip;
        while !tally.is_settled()
            && let Ok(Some((voter, answer))) = timeout_at(deadline, answers.recv()).await
        {
            tally.record(voter.into(), answer);
        }
        if tally.has_quorum() {
            *self.quorum_answered_at.lock() = Some(Instant::now());
        }
        tally
    }

    pub(super) async fn renew(self: &Arc<Self>, caller: Caller, leases: &[LeaseId]) -> Vec<Option<Lease>> {
        self.ask(Question::Renew { caller, leases: leases.into() }).await.renewals()
    }

    pub(super) async fn reaches_quorum(self: &Arc<Self>) -> bool {
        let is_recent = self.quorum_answered_at.lock().is_some_and(|at| at.elapsed() < QUORUM_CONTACT_LIFETIME);
        let question = Question::Renew { caller: Caller::Anonymous, leases: Vec::new() };
        is_recent || self.ask(question).await.has_quorum()
    }

    /// Whether this node is a voter, and so is asked to renew.
    pub(super) fn is_voter(&self) -> bool {
        let node = self.node.lock().clone();
        node.is_some_and(|node| voters(&node).is_some_and(|voters| voters.contains(&node.id)))
    }
}
