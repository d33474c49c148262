//! How requests reach the leader. A node forwards its clients' requests to the leader that it
//! follows, or to one peer if it cannot reach the leader directly: see [`crate::replica::inputs`].
//! A follower that receives them relays them to its leader. No message is relayed twice, so none
//! can circulate.

use super::client_requests::{NodeSession, PendingWrite, ReadStage};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::inputs::SendLimits;
use crate::replica::message::{Message, ReadId};
use crate::replica::operation::{Act, Operation, OperationId, count_within_byte_limit, operation_bytes};
use crate::replica::{Handler, Role};
use stateright::actor::Id;
use std::sync::Arc;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Forwards the waiting requests, if this node knows a leader or leads itself.
    pub(crate) fn flush_requests(&mut self) {
        if self.state.following.is_none() || !self.state.gateway.has_unforwarded_requests() {
            return;
        }
        let leader = self.state.following.map(|leader| leader.node);
        let Some(route) = self.forwarding_send_limits().map_or(leader, |flow| flow.route) else { return };
        let operations = self.operations_to_forward(false, usize::MAX);
        let reads = self.read_index_rounds_to_request(false);
        if let Role::Leading(_) = &self.state.role {
            self.enqueue_local_client_requests(operations, reads);
        } else {
            self.forward_requests_to_peer(route, operations, reads);
        }
    }

    /// The maximum size of the operations in one `Forward` or one proposal, in bytes. A single
    /// operation may exceed it.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        let flow_limit = self.send_limits().and_then(|flow| flow.batch_bytes);
        flow_limit.unwrap_or(usize::MAX).min(self.replica.options.bytes_max)
    }

    /// The flow control for forwarded requests. `None` at a leader, whose own requests do not cross
    /// the network.
    fn forwarding_send_limits(&self) -> Option<SendLimits> {
        self.send_limits().filter(|_| !matches!(self.state.role, Role::Leading(_)))
    }

    /// Whether flow control allows a request to be forwarded again when the resend timer fires.
    /// `number` is the number that this node gave the request.
    fn is_due_for_resend(&self, number: u64) -> bool {
        CoveragePoint::RequestNotDue
            .hit_if(self.forwarding_send_limits().is_some_and(|flow| number >= flow.requests_below));
        self.forwarding_send_limits().is_none_or(|flow| number < flow.requests_below)
    }

    /// Resends the unanswered requests of this node's clients:
    ///
    /// - A leader puts them into its own queue.
    /// - Any other replica lets flow control ([`SendLimits`]) select the requests and the peer that gets
    ///   them.
    /// - Without flow control, the oldest requests go to all other members, up to
    ///   [`crate::replica::Options::bytes_max`] bytes.
    ///
    /// A peer that is asked to relay requests to the leader also gets a `Fetch` for decided
    /// entries, because this replica must apply the log before it can answer its clients. Asking
    /// only the leader would not be enough: the link may fail in one direction, so that heartbeats
    /// arrive here but no `Fetch` reaches the leader.
    pub(crate) fn resend_requests(&mut self) {
        if self.state.gateway.is_idle() {
            return;
        }
        if let Some(flow) = self.forwarding_send_limits() {
            CoveragePoint::RequestsLackRoute.hit_if(flow.route.is_none());
            let Some(route) = flow.route else { return };
            let operations = self.operations_to_forward(true, usize::MAX);
            let reads = self.read_index_rounds_to_request(true);
            self.forward_requests_to_peer(route, operations, reads);
            if self.state.following.is_none_or(|leader| leader.node != route) {
                CoveragePoint::RequestsTakeDetour.hit();
                self.fetch_missing_entries(route);
            }
            return;
        }
        let leads = matches!(self.state.role, Role::Leading(_));
        let mut peers = self.members();
        // Include the leader explicitly: a replica that joins knows no members yet.
        peers.extend(self.state.following.map(|leader| leader.node));
        peers.remove(&self.id);
        if !leads && peers.is_empty() {
            return;
        }
        let operations =
            self.operations_to_forward(true, if leads { usize::MAX } else { self.replica.options.bytes_max });
        let reads = self.read_index_rounds_to_request(true);
        if leads {
            self.enqueue_local_client_requests(operations, reads);
            return;
        }
        for peer in peers {
            self.forward_requests_to_peer(peer, operations.clone(), reads.clone());
            self.fetch_missing_entries(peer);
        }
    }

    /// Sends `operations`, and a request for a read index for each of `reads`, to `peer`. Splits
    /// them into several messages if necessary.
    fn forward_requests_to_peer(&mut self, peer: Id, mut operations: Vec<Operation<S::Command>>, reads: Vec<ReadId>) {
        while !operations.is_empty() {
            let count = count_within_byte_limit(operations.iter().map(operation_bytes::<S>), self.batch_bytes_max());
            let rest = operations.split_off(count);
            if !rest.is_empty() {
                CoveragePoint::ForwardFullOfBytes.hit();
            }
            self.out.send(peer, Message::Forward { operations: operations.into(), relayed: false });
            operations = rest;
        }
        for read in reads {
            self.out.send(peer, Message::ReadIndex { read, relayed: self.read_index_confirms_leader(peer) });
        }
    }

    /// Adds the writes and reads of this node's own clients to its queues. Used when this node is
    /// the leader, and so need not forward them.
    fn enqueue_local_client_requests(&mut self, operations: Vec<Operation<S::Command>>, reads: Vec<ReadId>) {
        for operation in operations {
            self.enqueue_operation(operation);
        }
        for read in reads {
            self.enqueue_read(self.id, read);
        }
    }

    /// Returns the client writes to forward to the leader, as operations, and marks them as sent
    /// (`handed_on`). Returns those not sent yet and, if `again` is true, the unanswered ones that
    /// are due. The returned list is cut off at `bytes_max` bytes, but its first operation may
    /// be of any size.
    ///
    /// A write whose client has no session uses this node's session, and needs an operation id from
    /// that session. It is left out until it has an id. If the session is not open yet, the list
    /// begins with the operation that opens it.
    fn operations_to_forward(&mut self, again: bool, bytes_max: usize) -> Vec<Operation<S::Command>> {
        self.assign_operation_ids();
        let mut operations = Vec::new();
        let gateway = &self.state.gateway;
        if let Some(incarnation) = gateway.incarnation
            && gateway.session == NodeSession::Opening
            && (again || gateway.writes.values().any(|write| write.by_node && !write.handed_on))
        {
            operations.push((None, Operation::Open { node: self.id, incarnation }));
        }
        // Before the leader raises the feature level or changes the membership, it asks the members
        // which level they support (`AskLevel`). It drops such an operation until they have
        // answered, and forgets their answers at each election timeout. So these operations are
        // resent whenever the resend timer fires, regardless of flow control. They are small, so
        // this is cheap.
        let needs_poll = |write: &PendingWrite<S>| matches!(write.act, Act::RaiseLevel(_) | Act::ChangeMembers { .. });
        let repeats =
            |number: u64, write: &PendingWrite<S>| again && (self.is_due_for_resend(number) || needs_poll(write));
        for (number, write) in
            gateway.writes.iter().filter(|(number, write)| repeats(**number, write) || !write.handed_on)
        {
            if let Some((id, acknowledged_below)) = write.id {
                CoveragePoint::PollRepeated.hit_if(write.handed_on && !self.is_due_for_resend(*number));
                let by_node = write.by_node;
                let act = write.act.clone();
                operations.push((Some(*number), Operation::InSession { id, by_node, acknowledged_below, act }));
            }
        }
        let count =
            count_within_byte_limit(operations.iter().map(|(_, operation)| operation_bytes::<S>(operation)), bytes_max);
        if count < operations.len() {
            CoveragePoint::ForwardAgainFullOfBytes.hit();
        }
        operations.truncate(count);
        for number in operations.iter().filter_map(|(number, _)| *number) {
            if let Some(write) = self.state.to_mut().gateway.writes.get_mut(&number) {
                write.handed_on = true;
            }
        }
        operations.into_iter().map(|(_, operation)| operation).collect()
    }

    /// Gives each pending write that has no operation id the next sequence number of this node's
    /// session. Stops once the number of unacknowledged operations reaches the option
    /// `replies_max`, because a session caches no more results than that.
    ///
    /// If the session is not open, only marks it as opening. The caller then sends the operation
    /// that opens it.
    fn assign_operation_ids(&mut self) {
        let gateway = &self.state.gateway;
        let without_id: Vec<u64> =
            gateway.writes.iter().filter(|(_, write)| write.id.is_none()).map(|(number, _)| *number).collect();
        if without_id.is_empty() {
            return;
        }
        match gateway.session {
            NodeSession::None => {
                self.claim_incarnation();
                self.state.to_mut().gateway.session = NodeSession::Opening;
            }
            NodeSession::Opening => {
                if self.blocking_session_incarnation().is_some() {
                    CoveragePoint::StoreReplaced.hit();
                    self.state.to_mut().gateway.incarnation = None;
                    self.claim_incarnation();
                }
            }
            NodeSession::Open(session, mut next) => {
                // Find the lowest sequence number that still waits for its result. This node has
                // the results of all operations below it, so it can acknowledge them.
                let from = (OperationId { session, sequence: 0 }, false);
                let outstanding =
                    gateway.named.range(from..).find(|((id, by_node), _)| id.session != session || *by_node);
                let acknowledged_below = match outstanding {
                    Some(((id, _), _)) if id.session == session => id.sequence,
                    _ => next,
                };
                let replies_max = self.all_configurations().at(self.state.durable.decided).replies_max;
                let gateway = &mut self.state.to_mut().gateway;
                for number in without_id {
                    if next - acknowledged_below >= replies_max {
                        CoveragePoint::SessionWindowFull.hit();
                        break;
                    }
                    if let Some(write) = gateway.writes.get_mut(&number) {
                        let id = OperationId { session, sequence: next };
                        write.id = Some((id, acknowledged_below));
                        gateway.named.insert((id, true), number);
                        next += 1;
                    }
                }
                gateway.session = NodeSession::Open(session, next);
            }
        }
    }

    /// Returns the rounds for which to request a read index from the leader. A round is a group of
    /// reads that share one request. All reads that are not in a round yet form one new round. If
    /// `again`, the earlier rounds that still have unanswered reads are returned too.
    ///
    /// Even a round that already has a read index is requested again, because its reads could
    /// otherwise wait for ever. The leader that gave the index may have been deposed before it
    /// decided every slot below the index, and an idle cluster may never fill those slots. The new
    /// leader may give a lower index. Either index is safe, so the reads use the lower one.
    fn read_index_rounds_to_request(&mut self, again: bool) -> Vec<ReadId> {
        if self.state.gateway.reads.is_empty() {
            return Vec::new();
        }
        self.claim_incarnation();
        let incarnation = self.state.durable.incarnation;
        let mut numbers = Vec::new();
        if again {
            let due = self.state.gateway.reads.iter().filter(|(number, _)| self.is_due_for_resend(**number));
            numbers.extend(due.filter_map(|(_, read)| match read.stage {
                ReadStage::Asked(number) | ReadStage::From(number, _) => Some(number),
                ReadStage::Waiting => None,
            }));
            numbers.dedup();
        }
        if self.state.gateway.reads.values().any(|read| read.stage == ReadStage::Waiting) {
            let gateway = &mut self.state.to_mut().gateway;
            gateway.read_rounds += 1;
            let number = gateway.read_rounds;
            for read in gateway.reads.values_mut().filter(|read| read.stage == ReadStage::Waiting) {
                read.stage = ReadStage::Asked(number);
            }
            numbers.push(number);
        }
        numbers.into_iter().map(|number| ReadId { origin: self.id, incarnation, number }).collect()
    }

    /// Handles operations that another node has forwarded. A leader queues them. A follower passes
    /// them on to its leader, unless they came from that leader or another follower has already
    /// passed them on (`relayed` is true).
    pub(crate) fn on_forward(&mut self, src: Id, operations: Arc<[Operation<S::Command>]>, relayed: bool) {
        match (&self.state.role, self.state.following) {
            (Role::Leading(_), _) => {
                for operation in operations.iter() {
                    self.enqueue_operation(operation.clone());
                }
            }
            (_, Some(leader)) if !relayed && leader.node != src => {
                CoveragePoint::ForwardRelayed.hit();
                self.out.send(leader.node, Message::Forward { operations, relayed: true });
            }
            (Role::Following | Role::Polling { .. } | Role::Preparing(_), _) => {}
        }
    }

    /// Handles another node's request for a read index. A leader queues the request, and answers
    /// once a quorum has confirmed its leadership. A follower passes the request on to its leader,
    /// unless it came from that leader or another follower has already passed it on (`relayed` is
    /// true).
    pub(crate) fn on_read_index(&mut self, src: Id, read: ReadId, relayed: bool) {
        if relayed && self.try_answer_read_without_heartbeats(src, read) {
            return;
        }
        match (&self.state.role, self.state.following) {
            (Role::Leading(_), _) => self.enqueue_read(src, read),
            (_, Some(leader)) if !relayed && leader.node != src => {
                CoveragePoint::ReadRelayed.hit();
                self.out.send(leader.node, Message::ReadIndex { read, relayed: true });
            }
            (Role::Following | Role::Polling { .. } | Role::Preparing(_), _) => {}
        }
    }
}
