//! Decides when the driver hands a client request to the node, and manages their deadlines.

use super::ReplicaDriver;
use crate::machine::RuntimeMachine;
use crate::memory::MemoryPressure;
use crate::node::channels::NumberedRequest;
use crate::node::flow::UNMEASURED_LINK_BUDGET_BYTES;
use paxos_consensus::identity::Participation;
use paxos_consensus::node::{AdmittedRequest, ClientAnswer};
use paxos_consensus::replica::message::{Act, Outcome, Request};
use std::time::{Duration, Instant};

/// The timeout of a settings change that this node proposes by itself, in milliseconds.
const SETTINGS_CHANGE_TIMEOUT_MS: u32 = 30_000;

impl<M: RuntimeMachine> ReplicaDriver<M> {
    /// Whether the driver accepts another client write now. Reads are always accepted.
    pub fn admits(&self) -> bool {
        self.router.clients().can_admit_write(|admitted| {
            self.has_space_in_flight(admitted.space_bytes as u64)
                && self.environment.flow.as_ref().map_or(admitted.bytes < UNMEASURED_LINK_BUDGET_BYTES, |flow| {
                    flow.can_admit_write(self.state(), admitted)
                })
        })
    }

    /// Hands a client's request to the node, unless it has waited too long.
    pub fn take_request(&mut self, (number, request): NumberedRequest<M>, now: Instant) {
        let Some(time_left) = self.router.clients().try_admit(number, now) else { return };
        let value_bytes = match &request {
            Request::Write { act: Act::Apply(it), .. } if M::adds_data(it) => M::size(it) + M::space_overhead_bytes(it),
            _ => 0,
        };
        // Rounded up, so that the replica's deadline is never earlier than the client's.
        let timeout_ms = u32::try_from(time_left.as_millis() + 1).unwrap_or(u32::MAX);
        let lacks_memory =
            self.request_constraints.lacks_memory || self.environment.pressure == MemoryPressure::Exhausted;
        let request = AdmittedRequest { number, timeout_ms, request };
        let Some(answer) = self.node.on_request(request, lacks_memory, self.environment.at(now)) else {
            self.space_admission.admitted_since_tick += value_bytes as u64;
            return;
        };
        if matches!(answer, ClientAnswer::Outcome(Outcome::Answer { .. } | Outcome::Passed { .. })) {
            return self.local_answers.push((number, answer));
        }
        // Each API checks the limits itself, and names the one that is exceeded.
        if matches!(answer, ClientAnswer::Outcome(Outcome::Refused(_)))
            && self.node.participation() != Participation::Excluded
        {
            tracing::error!("refused a write that exceeds the limits of the peer protocol");
        }
        self.router.clients().answer(number, answer);
    }

    /// Extends the expired deadline of the pending write with the replica's request number
    /// `number`. Returns the time until the new deadline, or `None` if the write is unknown or its
    /// kind of deadline cannot be extended.
    pub(super) fn extend_deadline(&self, number: u64, now: Instant) -> Option<Duration> {
        let write = self.state().gateway.writes.get(&number)?;
        self.router.clients().extend_deadline(
            write.client.number,
            now,
            self.timeouts().deadline_extension().filter(|_| write.handed_on),
        )
    }

    /// Updates the deadlines and the overload detection of the pending requests, and sends a
    /// barrier behind overdue writes. Call this each time the replica's resend timer fires.
    pub(super) fn update_request_deadlines(&mut self, now: Instant) {
        let can_store_entries = !self.node.is_full() && self.environment.pressure != MemoryPressure::Exhausted;
        let is_receiving_entries_or_snapshot = can_store_entries
            && self.environment.flow.as_ref().is_some_and(|flow| flow.is_receiving_entries_or_snapshot(self.state()));
        self.router.clients().update_progress_and_overload(
            self.timeouts(),
            self.environment.flow.as_ref().and_then(|flow| flow.shared_links()),
            &self.router.health_samples.write_queues,
            is_receiving_entries_or_snapshot,
            now,
        );
        // Values that were sent to a lost leader do not occupy the links to the next one.
        if !self.environment.flow.as_ref().is_some_and(|flow| flow.reaches_leader(self.state())) {
            self.router.clients().forget_overdue_writes();
        } else if let Some(barrier) = self.router.clients().begin_barrier_if_needed(now) {
            self.take_request(barrier, now);
        }
    }

    /// Asks the cluster to raise the setting `replies_max` (the number of replies that a session
    /// caches) if that setting limits this node's write rate. The request gets number 0, so its
    /// answer goes to no client.
    pub(super) fn raise_replies_max_if_needed(&mut self, now: Instant) {
        let Some(flow) = &mut self.environment.flow else { return };
        let state = self.node.state();
        let Some(change) =
            flow.request_higher_replies_max(state, Duration::from_millis(SETTINGS_CHANGE_TIMEOUT_MS.into()))
        else {
            return;
        };
        tracing::info!(
            to = change.value(),
            "raising replies_max: at the measured network and disk latency, the current value limits the write rate"
        );
        let request = Request::Write { session: None, act: Act::ChangeSettings(vec![change]) };
        let request = AdmittedRequest { number: 0, timeout_ms: SETTINGS_CHANGE_TIMEOUT_MS, request };
        self.node.on_request(request, false, self.environment.at(now));
    }
}
