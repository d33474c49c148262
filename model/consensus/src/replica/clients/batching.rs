//! The leader's queue: it gathers operations into batches, and decides when each is proposed.

use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::inputs::SendLimits;
use crate::replica::operation::{Entry, Operation, count_within_byte_limit, operation_bytes};
use crate::replica::{Handler, Role, Timer};
use std::sync::Arc;
use std::time::Duration;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Puts an operation into the queue, unless it is already queued, proposed or applied. The
    /// operation is dropped if the queue is full, or if the cluster is not ready for it, for
    /// example because the feature level is too low (see `feature_level_allows_operation`). The
    /// node that took a dropped operation from the client forwards it again when its resend timer
    /// fires.
    pub(crate) fn enqueue_operation(&mut self, operation: Operation<S::Command>) {
        if !self.feature_level_allows_operation(&operation) {
            CoveragePoint::LevelTooLow.hit();
            return;
        }
        let key = operation.key();
        let Role::Leading(leader) = &self.state.role else {
            return;
        };
        if leader.known.contains(&key) {
            CoveragePoint::ForwardKnown.hit();
        } else if self.state.executor.has_answer(&key) {
            CoveragePoint::ForwardApplied.hit();
        } else if leader.queue.len() >= self.replica.options.requests_max {
            CoveragePoint::QueueFull.hit();
        } else {
            let leader = self.leader_mut();
            leader.known.insert(key);
            leader.queue.push_back(operation);
            self.out.set_timer(Timer::Flush, crate::replica::IMMEDIATELY);
        }
    }

    /// Proposes the queued operations in batches until the window is full. The window limits the
    /// number and the total size of undecided proposals. Then begins a round of heartbeats to
    /// confirm the waiting reads, unless it must wait for a round that is in progress.
    ///
    /// A batch that is not full waits while [`crate::replica::Options::pipeline`] entries are
    /// undecided, because a few large entries cost less than many small ones. J. Nagle proposed the
    /// same for TCP segments (RFC 896). On high-latency links, flow control ([`SendLimits`]) lets a
    /// partial batch or a round of reads start earlier. A write that adds data also waits until a
    /// quorum has [reserved disk space](crate::replica::free_space) for it.
    pub(crate) fn flush_leader_queues(&mut self) {
        let measured = self.replica.measured;
        let mut credit = if measured.lacks_memory { Some(0) } else { measured.credit };
        let SendLimits { next_batch, next_round, .. } = self.send_limits().unwrap_or_default();
        let mut batch_delay = None;
        while let Role::Leading(leader) = &self.state.role {
            if leader.queue.is_empty() {
                break;
            }
            if leader.next >= self.state.durable.decided + self.state.executor.window(&self.replica.options) {
                CoveragePoint::WindowFull.hit();
                break;
            }
            let undecided = leader.proposals.values().map(|proposal| proposal.bytes).fold(0, usize::saturating_add);
            if undecided > self.replica.options.window_bytes_max {
                CoveragePoint::WindowFullOfBytes.hit();
                break;
            }
            let waiting = leader.queue.len();
            let batch_max = self.replica.options.batch_max;
            let gathered = waiting.min(batch_max);
            let sizes = leader.queue.iter().take(gathered).map(operation_bytes::<S>);
            let count = count_within_byte_limit(sizes, self.batch_bytes_max());
            let is_full = count == batch_max || count < waiting;
            let is_large = |threshold| leader.queue.iter().map(operation_bytes::<S>).sum::<usize>() >= threshold;
            let is_full = is_full || self.send_limits().and_then(|flow| flow.batch_bytes).is_some_and(is_large);
            let is_due = is_full || next_batch == Some(Duration::ZERO);
            if !is_due && leader.proposals.len() as u64 >= self.replica.options.pipeline {
                CoveragePoint::BatchWaits.hit();
                CoveragePoint::BatchWaitsForTime.hit_if(next_batch.is_some());
                batch_delay = next_batch;
                break;
            }
            CoveragePoint::BatchOverlaps
                .hit_if(!is_full && leader.proposals.len() as u64 >= self.replica.options.pipeline);
            CoveragePoint::BatchFullByFlow.hit_if(is_full && count == waiting && count < batch_max);
            if count < gathered {
                CoveragePoint::BatchFullOfBytes.hit();
            }
            let Some(count) = self.count_operations_within_reserved_space(count, credit) else {
                CoveragePoint::ValueLacksCredit.hit();
                self.request_space_reports();
                break;
            };
            if count > 1 {
                CoveragePoint::BatchOfSeveral.hit();
            }
            let batch: Arc<[_]> = self.leader_mut().queue.drain(..count).collect();
            let bytes = self.propose(Entry::Batch(batch));
            credit = credit.map(|credit| credit.saturating_sub(bytes as u64));
        }
        if let Some(wait) = batch_delay.into_iter().chain(self.begin_read_index_round(next_round)).min() {
            self.out.set_timer(Timer::Flush, wait..wait);
        }
        self.propose_noops_for_membership_change();
    }
}
