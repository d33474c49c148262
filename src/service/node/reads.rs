//! Tracks the reads that wait for a *read barrier*: a check that this node has applied every write
//! that a read has to see. One barrier serves many reads. A node has one queue for each consistency
//! level.

use crate::service::request::Error;
use paxos_consensus::replica::executor::Executor;
use paxos_store::Mvcc;
use paxos_store::{BegunBarrier, ReadBarrierQueue};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// A view of the applied state. It shares memory with the node's own state, so it is cheap to get.
pub(crate) type AppliedState = Arc<Executor<Mvcc>>;

/// A client's read that waits for a read barrier to confirm that this node's state is recent
/// enough.
pub(super) struct WaitingRead {
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<AppliedState, Error>>,
}

/// A read barrier that is in progress, with a summary of the reads that wait for it.
pub(super) struct RunningBarrier {
    /// The latest deadline among the barrier's reads.
    pub(super) deadline: Instant,
    pub(super) read_count: usize,
}

/// The waiting reads and the running barriers of one consistency level.
#[derive(Default)]
pub(super) struct ReadQueue {
    pub(super) barriers: ReadBarrierQueue<WaitingRead>,
    /// Whether a task has been spawned for the next barrier, and has not begun that barrier yet.
    pub(super) has_pending_task: bool,
    /// Whether reads are arriving concurrently. True if there was more than one read when the last
    /// barrier ended, counting both the reads that it served and those that waited for the next
    /// barrier.
    pub(super) has_concurrent_reads: bool,
    /// Shows whether a read is running a read barrier by itself, in its own task. Such a read holds
    /// a clone of this `Arc` until its barrier ends, which raises the reference count.
    pub(super) single_read_guard: Arc<()>,
    /// When the latest read barrier began. `None` before the first one.
    pub(super) last_begun: Option<Instant>,
    /// The read barriers in progress, keyed by the number that [`ReadQueue::begin_barrier`]
    /// returned.
    pub(super) running_barriers: watch::Sender<BTreeMap<u64, RunningBarrier>>,
    /// The number of reads that wait for the next barrier.
    pub(super) next_barrier_reads: usize,
}

/// A read barrier that has begun, and must be submitted to the node loop.
pub(super) struct BarrierToSubmit {
    pub(super) number: u64,
    /// The latest deadline of the barrier's reads.
    pub(super) deadline: Instant,
}

impl ReadQueue {
    /// Assigns the waiting reads to a new barrier, and returns the barrier's number and deadline.
    /// The caller must then submit the barrier to the node loop.
    pub(super) fn begin_barrier(&mut self) -> BarrierToSubmit {
        let BegunBarrier { number, reads: begun } = self.barriers.begin();
        let now = Instant::now();
        let deadline = begun.iter().map(|read| read.deadline).max().unwrap_or(now);
        let barrier = RunningBarrier { deadline, read_count: begun.len() };
        self.running_barriers.send_modify(|all| _ = all.insert(number, barrier));
        self.has_pending_task = false;
        self.last_begun = Some(now);
        self.next_barrier_reads = 0;
        BarrierToSubmit { number, deadline }
    }

    /// Ends barrier `number`, and returns the reads that it serves.
    pub(super) fn finish_barrier(&mut self, number: u64) -> Vec<WaitingRead> {
        self.running_barriers.send_modify(|all| _ = all.remove(&number));
        let served = self.barriers.end(number);
        self.has_concurrent_reads = served.len() + self.next_barrier_reads > 1;
        served
    }
}
