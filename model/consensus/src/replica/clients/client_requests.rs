//! The requests of this node's clients, from their arrival to their one answer. The node that takes
//! a request from a client is the *origin* of the request.
//!
//! Every write runs in a session and has a sequence number there. Together they form its operation
//! id, by which duplicates are recognised. A client may open its own session and number its writes,
//! and can then safely retry them. The writes of all other clients run in the origin's session,
//! which the origin opens with an operation in the log when it first needs it.
//!
//! [`super::forwarding`] sends writes to the leader, and asks the leader for the read index: the
//! slot up to which the log must be applied before a read is served. The origin applies the log
//! itself and answers from its own applied state.
//!
//! A write counts as *forwarded* ([`PendingWrite::handed_on`]) once this node has sent it to the
//! leader, or has queued it as the leader itself. Before that, the node can refuse the write: it
//! was not carried out and never will be. After that, only the log can tell what became of it.

use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::ballot::Slot;
use crate::replica::executor::{Executor, Verdict};
use crate::replica::message::{Message, Outcome, OutcomeOf, ReadId, Refusal, Request, Uncertainty};
use crate::replica::operation::{Act, Done, OperationId, OperationKey, SessionId};
use crate::replica::{Handler, Timer, pairs};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::BTreeMap;
use std::time::Duration;

/// An upper bound on how many incarnation numbers a node uses with one disk; it takes a new one
/// after each restart. After its disk is replaced, the node skips this many numbers, so that it
/// reuses none from the old disk.
const INCARNATIONS_PER_DISK_MAX: u64 = 1 << 32;
/// A new disk also skips up to this many numbers, depending on its own random first number. That
/// leaves space in a `u64` for more than 40,000 disks of one node.
const VARIABLE_SKIP_MAX: u64 = 1 << 48;

/// This node's own session, in which it performs the writes of clients that have no session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeSession {
    /// There is no session: it was not needed yet, or it has ended.
    #[default]
    None,
    /// The node is opening the session through the log.
    Opening,
    /// The session is open. The fields are its ID and the sequence number of its next operation.
    Open(SessionId, u64),
}

/// A client that waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Client {
    /// The actor ID to which the answer is sent.
    pub id: Id,
    /// The request number that the client chose. The reply carries the same number.
    pub number: u64,
}

/// A write that is not answered yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct PendingWrite<S: StateMachine> {
    /// The client that waits for the answer.
    pub client: Client,
    /// The action to perform.
    pub act: Act<S::Command>,
    /// The operation's id, and the sequence number below which all results of its session are
    /// acknowledged. `None` until this node has assigned the id.
    pub id: Option<(OperationId, u64)>,
    /// Whether the write runs in this node's session, and not in the client's.
    pub by_node: bool,
    /// Whether the write was forwarded to the leader. From then on it may be carried out at any
    /// time.
    pub handed_on: bool,
}

/// The progress of a read towards its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReadStage {
    /// This node has not yet asked the leader for a read index.
    Waiting,
    /// The leader was asked for a read index, in the batch of reads (the *round*) with this number.
    Asked(u64),
    /// The leader has confirmed the read. The first field is the number of the round of reads in
    /// which the leader was asked, and the second is the read index. The read is served once every
    /// slot below the index is applied.
    From(u64, Slot),
}

/// A read that is not answered yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct PendingRead<S: StateMachine> {
    /// The client that waits for the answer.
    pub client: Client,
    /// The query, or `None` for a barrier.
    pub query: Option<S::Query>,
    /// Whether the read index has been requested from the leader, and whether it has arrived.
    pub stage: ReadStage,
}

/// The requests that wait at this node, and the node's session. A crash loses them, as it closes
/// the connections of the clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "S: StateMachine")]
pub struct ClientRequests<S: StateMachine> {
    /// The incarnation number. It tells this node's current session and reads apart from those that
    /// the node began before a restart or before it lost a session; see
    /// [`crate::replica::durable::Durable::incarnation`]. It is `None` after a start and after the
    /// node has lost its session. The node then takes a new number when a request next needs one.
    pub incarnation: Option<u64>,
    /// This node's own session, which it uses for the writes of clients that have no session.
    pub session: NodeSession,
    /// A counter of the requests that this node could not answer at once, since it started. Each
    /// such request takes its local request number from this counter. That number also identifies
    /// the request's deadline timer.
    pub requests: u64,
    /// The writes that are not answered yet, by their number at this node.
    pub writes: BTreeMap<u64, PendingWrite<S>>,
    /// Finds a pending write by its operation id. The value is the write's key in `writes`. Writes
    /// that have no id yet are not listed.
    ///
    /// The `bool` is [`PendingWrite::by_node`]: true if this node assigned the id, false if the
    /// client supplied it. It keeps two writes apart if a client supplies an id that this node has
    /// also assigned.
    #[serde(with = "pairs")]
    pub named: BTreeMap<(OperationId, bool), u64>,
    /// The reads that are not answered yet, by their number at this node.
    pub reads: BTreeMap<u64, PendingRead<S>>,
    /// How many batches of reads (*rounds*) this node has requested a read index for since it
    /// started.
    pub read_rounds: u64,
    /// Whether this node has served a linearizable read since it started. While this is false,
    /// local reads are handled as linearizable reads; afterwards they are answered at once. A
    /// restart can set the applied state back, so a local read could otherwise return older data
    /// than the node returned before the restart.
    pub current: bool,
}

impl<S: StateMachine> Default for ClientRequests<S> {
    fn default() -> Self {
        ClientRequests {
            incarnation: None,
            session: NodeSession::None,
            requests: 0,
            writes: BTreeMap::new(),
            named: BTreeMap::new(),
            reads: BTreeMap::new(),
            read_rounds: 0,
            current: false,
        }
    }
}

impl<S: StateMachine> ClientRequests<S> {
    /// Whether any write has not been forwarded yet, or any read has not been sent to the leader.
    pub(crate) fn has_unforwarded_requests(&self) -> bool {
        // Such requests are usually the newest, so search from the end.
        self.writes.values().rev().any(|write| !write.handed_on)
            || self.reads.values().rev().any(|read| read.stage == ReadStage::Waiting)
    }

    /// Whether this node has no unanswered client requests.
    pub(crate) fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.reads.is_empty()
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Takes a client's request. It is answered at once, or it waits until it is done or its
    /// deadline passes.
    pub(crate) fn on_request(&mut self, client: Client, timeout: Duration, request: Request<S::Command, S::Query>) {
        match request {
            Request::Read(query) => self.add_read(client, timeout, Some(query)),
            Request::Barrier => self.add_read(client, timeout, None),
            Request::LocalRead(query) => self.read_locally(client, timeout, Some(query)),
            Request::LocalBarrier => self.read_locally(client, timeout, None),
            Request::Write { session, act } => self.add_write(client, timeout, session, act),
        }
    }

    /// Adds a client's write to the pending writes, unless the node is too busy.
    ///
    /// If the client supplied an operation id in `session`, the request may be a retry. If the
    /// session still has the operation's result, the client gets that result at once. If an earlier
    /// request with the same id is pending here, this one replaces it, and the earlier one is
    /// answered with an unknown outcome.
    fn add_write(
        &mut self,
        client: Client,
        timeout: Duration,
        session: Option<(OperationId, u64)>,
        act: Act<S::Command>,
    ) {
        let mut handed_on = false;
        if let Some((id, _)) = session {
            if let Some(done) = self.state.executor.answer(&id, false) {
                CoveragePoint::RetryAnsweredAtOnce.hit();
                let done = done.clone();
                self.reply_to_client(client, Outcome::Done(done));
                return;
            }
            if let Some(earlier) = self.state.gateway.named.get(&(id, false)).copied() {
                CoveragePoint::AttemptSuperseded.hit();
                handed_on = self.state.gateway.writes[&earlier].handed_on;
                self.finish_write(earlier, Outcome::Unknown(Uncertainty::Superseded));
            }
        }
        if self.refuse_if_busy(client) {
            return;
        }
        let number = self.register_request(timeout);
        let gateway = &mut self.state.to_mut().gateway;
        let by_node = session.is_none();
        if let Some((id, _)) = session {
            gateway.named.insert((id, by_node), number);
        }
        gateway.writes.insert(number, PendingWrite { client, act, id: session, by_node, handed_on });
    }

    /// Refuses the request if too many are waiting. Returns whether it did.
    fn refuse_if_busy(&mut self, client: Client) -> bool {
        let gateway = &self.state.gateway;
        let busy = gateway.writes.len() + gateway.reads.len() >= self.replica.options.requests_max;
        if busy {
            CoveragePoint::RequestRefusedBusy.hit();
            self.reply_to_client(client, Outcome::Refused(Refusal::Busy));
        }
        busy
    }

    fn read_locally(&mut self, client: Client, timeout: Duration, query: Option<S::Query>) {
        if self.state.gateway.current {
            CoveragePoint::LocalRead.hit();
            self.answer_read(client, query.as_ref());
        } else {
            CoveragePoint::LocalReadConfirmed.hit();
            self.add_read(client, timeout, query);
        }
    }

    fn add_read(&mut self, client: Client, timeout: Duration, query: Option<S::Query>) {
        if self.refuse_if_busy(client) {
            return;
        }
        let number = self.register_request(timeout);
        let read = PendingRead { client, query, stage: ReadStage::Waiting };
        self.state.to_mut().gateway.reads.insert(number, read);
    }

    /// Takes a new incarnation number and saves it, unless the node already has one. The number is
    /// never reused, neither after a restart nor for another session.
    pub(crate) fn claim_incarnation(&mut self) {
        if self.state.gateway.incarnation.is_none() {
            let lowest = self
                .blocking_session_incarnation()
                .map_or(0, |opened_by| opened_by.saturating_add(self.incarnations_to_skip()));
            let durable = self.durable_mut();
            durable.incarnation = durable.incarnation.max(lowest) + 1;
            self.request_save();
            self.state.to_mut().gateway.incarnation = Some(self.state.durable.incarnation);
        }
    }

    /// How far a new disk moves beyond the incarnation that has opened this node's session.
    ///
    /// The node may still be catching up, and an earlier disk may have moved beyond the same
    /// session. With the same distance, this disk would then take that disk's session for its own,
    /// and the replies to that disk's writes for the replies to its own.
    fn incarnations_to_skip(&self) -> u64 {
        let variable = self.state.durable.incarnation % VARIABLE_SKIP_MAX;
        INCARNATIONS_PER_DISK_MAX + variable
    }

    /// Checks whether this node's incarnation number is too low to open a new session. If so,
    /// returns the incarnation number that the node must exceed. Otherwise returns `None`.
    ///
    /// The applied state records which incarnation opened the node's session, and a lower
    /// incarnation cannot replace that session. The node's number can be the lower one after its
    /// disk was replaced, because a new disk starts counting at an arbitrary number.
    pub(crate) fn blocking_session_incarnation(&self) -> Option<u64> {
        let opened_by = self.state.executor.session_of_node(self.id)?.opened_by;
        (opened_by > self.state.durable.incarnation).then_some(opened_by)
    }

    /// Assigns a local request number, starts the request's deadline timer, and returns the number.
    /// Also schedules a flush, so that requests which arrive together go to the leader together.
    fn register_request(&mut self, timeout: Duration) -> u64 {
        self.claim_incarnation();
        let gateway = &mut self.state.to_mut().gateway;
        gateway.requests += 1;
        let number = gateway.requests;
        self.out.set_timer(Timer::Deadline(number), timeout..timeout);
        self.out.set_timer(Timer::Flush, crate::replica::IMMEDIATELY);
        number
    }

    /// Sets the flush timer if a request waits to be forwarded to the leader, or if this node leads
    /// and has a membership change to complete.
    pub(crate) fn set_flush_timer_if_needed(&mut self) {
        self.is_all_forwarded = self.is_all_forwarded || !self.state.gateway.has_unforwarded_requests();
        if !self.is_all_forwarded || self.is_leading_membership_change() {
            self.out.set_timer(Timer::Flush, crate::replica::IMMEDIATELY);
        }
    }

    /// Handles the leader's confirmation of a round of reads. The reads may be served once every
    /// slot below `slot` is applied. If the reads belong to another node, the confirmation is
    /// relayed to that node.
    pub(crate) fn on_read_slot(&mut self, read: ReadId, slot: Slot) {
        if read.origin != self.id {
            CoveragePoint::ReadSlotRelayed.hit();
            self.out.send(read.origin, Message::ReadSlot { read, slot });
            return;
        }
        let gateway = &self.state.gateway;
        let asked = |pending: &PendingRead<S>| match pending.stage {
            ReadStage::Waiting => false,
            ReadStage::Asked(number) => number == read.number,
            ReadStage::From(number, known_slot) => number == read.number && slot < known_slot,
        };
        if gateway.incarnation != Some(read.incarnation) || !gateway.reads.values().any(asked) {
            CoveragePoint::ReadSlotOutdated.hit();
            return;
        }
        for pending in self.state.to_mut().gateway.reads.values_mut() {
            if asked(pending) {
                pending.stage = ReadStage::From(read.number, slot);
            }
        }
        if self.state.executor.applied < slot {
            CoveragePoint::ReadWaitsForApply.hit();
        }
        self.serve_reads();
    }

    /// Answers the reads for which the log has been applied up to their read index.
    pub(crate) fn serve_reads(&mut self) {
        let applied = self.state.executor.applied;
        let ready = |read: &PendingRead<S>| matches!(read.stage, ReadStage::From(_, slot) if slot <= applied);
        let numbers: Vec<u64> =
            self.state.gateway.reads.iter().filter(|(_, read)| ready(read)).map(|(number, _)| *number).collect();
        for number in numbers {
            let gateway = &mut self.state.to_mut().gateway;
            gateway.current = true;
            if let Some(read) = gateway.reads.remove(&number) {
                self.out.cancel_timer(Timer::Deadline(number));
                self.answer_read(read.client, read.query.as_ref());
            }
        }
    }

    /// Handles the result of a decided operation, after this node has applied its entry or
    /// installed a snapshot that covers it. If a client waits for the operation here, it gets its
    /// answer. **A write is never answered as done before this point**: its entry is decided, and
    /// this node's state includes it.
    ///
    /// If the operation opened this node's own session, a flush is scheduled. The flush assigns
    /// operation ids to the writes that waited for the session, and sends them to the leader.
    pub(crate) fn complete_operation(&mut self, key: OperationKey, verdict: Verdict<S>) {
        match key {
            OperationKey::Open { node, incarnation } => {
                let gateway = &self.state.gateway;
                if node == self.id
                    && gateway.incarnation == Some(incarnation)
                    && gateway.session == NodeSession::Opening
                    && let Verdict::Done(Done::Opened(session)) = verdict
                {
                    self.state.to_mut().gateway.session = NodeSession::Open(session, 1);
                    self.set_flush_timer_if_needed();
                }
            }
            OperationKey::InSession(id, by_node) => {
                let Some(number) = self.state.gateway.named.get(&(id, by_node)).copied() else { return };
                let outcome = match verdict {
                    Verdict::Done(done) => Outcome::Done(done),
                    Verdict::Expired if by_node => {
                        CoveragePoint::NodeSessionExpired.hit();
                        self.forget_ended_session(id.session);
                        Outcome::Refused(Refusal::SessionExpired)
                    }
                    Verdict::Expired => Outcome::Unknown(Uncertainty::SessionExpired),
                    Verdict::Stale => Outcome::Unknown(Uncertainty::Acknowledged),
                    Verdict::BeyondWindow => Outcome::Unknown(Uncertainty::BeyondWindow),
                };
                self.finish_write(number, outcome);
            }
        }
    }

    /// Stops using the session `ended`, if it is still this node's own session. The next write then
    /// opens a new session, under a new incarnation number.
    pub(crate) fn forget_ended_session(&mut self, ended: SessionId) {
        if matches!(self.state.gateway.session, NodeSession::Open(session, _) if session == ended) {
            let gateway = &mut self.state.to_mut().gateway;
            gateway.session = NodeSession::None;
            gateway.incarnation = None;
        }
    }

    /// Answers a request whose deadline has passed.
    ///
    /// A read is refused. A write is refused if it was never forwarded to a leader, since it can
    /// then never be carried out. Any other write may still be applied, so its client is told that
    /// the outcome is unknown.
    pub(crate) fn on_request_deadline(&mut self, number: u64) {
        if let Some(read) = self.state.gateway.reads.get(&number) {
            CoveragePoint::DeadlineOfRead.hit();
            let client = read.client;
            self.state.to_mut().gateway.reads.remove(&number);
            self.reply_to_client(client, Outcome::Refused(Refusal::Deadline));
            return;
        }
        let Some(write) = self.state.gateway.writes.get(&number) else {
            return;
        };
        let outcome = if !write.handed_on {
            CoveragePoint::DeadlineRefused.hit();
            Outcome::Refused(Refusal::Deadline)
        } else {
            CoveragePoint::DeadlineUnknown.hit();
            Outcome::Unknown(Uncertainty::Deadline)
        };
        self.finish_write(number, outcome);
    }

    /// Sends `outcome` to the client of the pending write with the local request number `number`.
    /// Removes that write, and cancels its deadline timer.
    pub(crate) fn finish_write(&mut self, number: u64, outcome: OutcomeOf<S>) {
        let gateway = &mut self.state.to_mut().gateway;
        if let Some(write) = gateway.writes.remove(&number) {
            if let Some((id, _)) = write.id {
                gateway.named.remove(&(id, write.by_node));
            }
            self.out.cancel_timer(Timer::Deadline(number));
            self.reply_to_client(write.client, outcome);
        }
        self.set_flush_timer_if_needed();
    }

    fn answer_read(&mut self, client: Client, query: Option<&S::Query>) {
        let outcome = outcome_of_read(&self.state.executor, query);
        self.reply_to_client(client, outcome);
    }

    fn reply_to_client(&mut self, client: Client, outcome: OutcomeOf<S>) {
        self.out.send(client.id, Message::Reply { number: client.number, outcome });
    }
}

/// Answers a read from the applied state `executor`. A read without a query is a barrier.
pub(crate) fn outcome_of_read<S: StateMachine>(executor: &Executor<S>, query: Option<&S::Query>) -> OutcomeOf<S> {
    let applied = executor.applied;
    match query {
        Some(query) => Outcome::Answer { applied, answer: executor.machine.query(query) },
        None => Outcome::Passed { applied },
    }
}
