//! Counts the operations on keys that a node has performed, as etcd's metrics do.

use paxos_model::mvcc::{Command, Operation, OperationResponse, Read, Reply, Request, Response, Txn, TxnResponse};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Every member counts a write when it applies it. Only the member that answers a read counts it.
#[derive(Default)]
pub struct OperationCounts {
    puts: AtomicU64,
    deletes: AtomicU64,
    ranges: AtomicU64,
    /// Those of more than one compare or operation.
    transactions: AtomicU64,
}

impl OperationCounts {
    /// The puts, deletes, ranges and transactions so far.
    pub fn get(&self) -> [u64; 4] {
        [&self.puts, &self.deletes, &self.ranges, &self.transactions].map(|count| count.load(Relaxed))
    }

    /// Counts a read that this node has admitted.
    pub fn add_read(&self, read: &Read) {
        match read {
            Read::Get(_) | Read::Range(_) => _ = self.ranges.fetch_add(1, Relaxed),
            Read::Txn(txn) => self.add_txn(txn, None),
            _ => {}
        }
    }

    pub(super) fn add_command(&self, command: &Command, reply: Option<&Reply>) {
        let Command::Call(call) = command else { return };
        let result = if let Some(Reply::Returned(returned)) = reply { Some(&returned.result) } else { None };
        match (&call.request, result) {
            (Request::Txn(txn), Some(Ok(Response::Txn(done) | Response::Abridged(done)))) => {
                self.add_txn(txn, Some(done))
            }
            (Request::Txn(txn), None) => self.add_txn(txn, None),
            (Request::Write(write), Some(Ok(Response::Written(_))) | None) => {
                if write.value.is_empty() { &self.deletes } else { &self.puts }.fetch_add(1, Relaxed);
            }
            _ => {}
        }
    }

    fn add_txn(&self, txn: &Txn, done: Option<&TxnResponse>) {
        if self.add_branch(txn, done) > 1 {
            self.transactions.fetch_add(1, Relaxed);
        }
    }

    /// Returns the number of compares and operations. Without a response, the compares hold.
    fn add_branch(&self, txn: &Txn, done: Option<&TxnResponse>) -> usize {
        let branch = if done.is_none_or(|done| done.succeeded) { &txn.success } else { &txn.failure };
        let add = |(index, operation): (usize, &Operation)| {
            let count = match (operation, done.and_then(|done| done.responses.get(index))) {
                (Operation::Txn(nested), Some(OperationResponse::Txn(done))) => {
                    return self.add_branch(nested, Some(done));
                }
                (Operation::Txn(nested), _) => return self.add_branch(nested, None),
                (Operation::Put(_), _) => &self.puts,
                (Operation::Delete(_), _) => &self.deletes,
                _ => &self.ranges,
            };
            count.fetch_add(1, Relaxed);
            1
        };
        txn.compares.len() + branch.iter().enumerate().map(add).sum::<usize>()
    }
}
