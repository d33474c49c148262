//! Read barriers, which determine how recent a state must be to answer a read.
//!
//! A barrier passes once this node has applied everything that the read must see. It returns the
//! first slot that was unapplied at that moment. Any applied state that has reached this slot may
//! answer the read.

use super::pending_requests::{ClientAnswer, Overloaded};
use crate::machine::RuntimeMachine;
use crate::node::handle::NodeHandle;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::{Outcome, Refusal, Request};

/// How recent the state that answers a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before the read began. This needs a quorum.
    Linearizable,
    /// The read sees the state that this node has applied. That state may be stale, but is never
    /// older than what an earlier read at this node saw.
    Local,
}

/// Why a read barrier has failed. A barrier changes nothing, so it may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierError {
    /// The replica has refused the barrier.
    Refused(Refusal),
    /// The disk is full. Before its first read, the replica must save a new incarnation number, and
    /// there is no space to do so.
    Full,
    /// The replica restarted, the node stopped, or the disk hangs.
    Interrupted,
}

impl<M: RuntimeMachine> NodeHandle<M> {
    /// Starts a read barrier. The future completes once this node has applied everything that a
    /// read with this `consistency` must see, and returns the first unapplied slot at that moment.
    pub fn queue_read_barrier(
        &self,
        consistency: Consistency,
        timeout_ms: u32,
    ) -> Result<impl Future<Output = Result<Slot, BarrierError>> + Send + use<M>, Overloaded> {
        let request = match consistency {
            Consistency::Linearizable => Request::Barrier,
            Consistency::Local => Request::LocalBarrier,
        };
        let answer = self.queue_with_wait_mode(super::waiter::WaitMode::Detached, true, request, timeout_ms)?;
        Ok(async move {
            match answer.await {
                Ok(ClientAnswer::Outcome(Outcome::Passed { applied })) => Ok(applied),
                Ok(ClientAnswer::Outcome(Outcome::Refused(refusal))) => Err(BarrierError::Refused(refusal)),
                Ok(ClientAnswer::Full) => Err(BarrierError::Full),
                // These outcomes belong to writes and queries, so they cannot occur.
                Ok(
                    ClientAnswer::Outcome(Outcome::Done(_) | Outcome::Unknown(_) | Outcome::Answer { .. })
                    | ClientAnswer::Interrupted,
                )
                | Err(_) => Err(BarrierError::Interrupted),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::fake::FakeLoop;
    use futures_util::FutureExt;

    #[test]
    fn a_barrier_requests_its_consistency_and_returns_a_slot_or_an_error() {
        let node = <FakeLoop>::default();
        let passed = ClientAnswer::Outcome(Outcome::Passed { applied: 7 });
        let refused = ClientAnswer::Outcome(Outcome::Refused(Refusal::Deadline));
        for (consistency, answer, expected) in [
            (Consistency::Linearizable, passed.clone(), Ok(7)),
            (Consistency::Local, passed, Ok(7)),
            (Consistency::Linearizable, refused, Err(BarrierError::Refused(Refusal::Deadline))),
            (Consistency::Linearizable, ClientAnswer::Full, Err(BarrierError::Full)),
            (Consistency::Local, ClientAnswer::Interrupted, Err(BarrierError::Interrupted)),
        ] {
            let barrier = node.handle.queue_read_barrier(consistency, 1000).expect("the queue has space");
            let (number, request) = node.asked.try_recv().expect("the barrier is queued");
            assert_eq!(request == Request::Barrier, consistency == Consistency::Linearizable);
            node.answer(number, answer);
            assert_eq!(barrier.now_or_never(), Some(expected));
        }
    }
}
