//! Saves the chunks of an arriving snapshot in batches, for an application's own state machine.
//!
//! Its items arrive in the order of their keys, but LMDB orders them by their encoding, in which
//! consecutive integers are far apart. A commit for each chunk would rewrite several pages per
//! item.
//!
//! Chunks are saved only so that a transfer can resume after a restart. No promise depends on them,
//! and the sender continues from wherever the receiver asks.

use crate::StoredOf;
use crate::machine::RuntimeMachine;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::snapshot::Arriving;
use std::time::{Duration, Instant};

/// How long chunks are collected between two commits. A longer time would make a commit so long
/// that the sender gives up on the receiver.
const COLLECTING_TIME: Duration = Duration::from_millis(500);

pub(super) struct ChunkPacer<M: RuntimeMachine> {
    /// The part of the snapshot that the store has, and when its commit ended. The box keeps the
    /// store `Unpin`.
    saved: Option<(Box<Arriving<M>>, Instant)>,
    /// Is set once a commit has failed. Larger commits need more free space.
    saves_each_chunk: bool,
}

impl<M: RuntimeMachine> ChunkPacer<M> {
    pub(super) fn new() -> Self {
        ChunkPacer { saved: None, saves_each_chunk: M::HAS_CLUSTERED_KEYS }
    }

    /// Returns `value` without its unsaved chunks, if those can wait.
    pub(super) fn without_recent_chunks(&self, value: &StoredOf<M>, now: Instant) -> Option<StoredOf<M>> {
        let (saved, saved_at) = self.saved.as_ref()?;
        let is_same_snapshot = value.arriving.as_ref()?.executor.applied == saved.executor.applied;
        (is_same_snapshot && now < *saved_at + COLLECTING_TIME)
            .then(|| Durable { arriving: Some(Arriving::clone(saved)), ..Durable::clone(value) }.into())
    }

    /// Notes that all of `value` was saved.
    pub(super) fn record_commit(&mut self, value: &StoredOf<M>, now: Instant) {
        if !self.saves_each_chunk {
            self.saved = value.arriving.clone().map(|arriving| (Box::new(arriving), now));
        }
    }

    pub(super) fn record_failure(&mut self) {
        *self = ChunkPacer { saved: None, saves_each_chunk: true };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_consensus::kv::{Command, Kv, Put};
    use paxos_consensus::machine::StateMachine;
    use paxos_consensus::replica::executor::Executor;

    /// A state with some chunks of the snapshot of `slot`. The incarnation stands for other fields.
    fn receiving(slot: u64, chunks: u64, incarnation: u64) -> StoredOf<Kv> {
        let mut executor = Executor::<Kv> { applied: slot, ..Executor::default() };
        for chunk in 0..chunks {
            let puts = vec![Put { key: chunk.to_string().into(), val: "v".into(), ver: None }];
            StateMachine::apply(&mut executor.machine, &Command::Write { puts, atomic: false });
        }
        let arriving = Arriving { executor, after: None };
        Durable { arriving: Some(arriving), incarnation, ..Durable::default() }.into()
    }

    #[test]
    fn only_further_chunks_of_the_saved_snapshot_wait_and_not_for_long() {
        let begin = crate::host::now();
        let mut pacer = ChunkPacer::<Kv> { saved: None, saves_each_chunk: false };
        assert_eq!(pacer.without_recent_chunks(&receiving(5, 1, 1), begin), None);
        pacer.record_commit(&receiving(5, 1, 1), begin);

        assert_eq!(pacer.without_recent_chunks(&receiving(5, 2, 2), begin), Some(receiving(5, 1, 2)));
        assert_eq!(pacer.without_recent_chunks(&receiving(5, 2, 2), begin + COLLECTING_TIME), None);
        assert_eq!(pacer.without_recent_chunks(&receiving(6, 2, 2), begin), None, "another snapshot");
        assert_eq!(pacer.without_recent_chunks(&StoredOf::<Kv>::default(), begin), None, "the end of the transfer");

        pacer.record_failure();
        pacer.record_commit(&receiving(5, 1, 1), begin);
        assert_eq!(pacer.without_recent_chunks(&receiving(5, 2, 2), begin), None);
    }
}
