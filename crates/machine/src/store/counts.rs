//! Counts the operations on keys that a node has performed, as etcd's metrics do.

use paxos_store::{Command, Operation, OperationResponse, Read, Reply, Request, Response, Txn, TxnResponse};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counters of key operations. Every member counts a write when it applies it. A read is counted
/// only by the member that answers it.
#[derive(Default)]
pub struct OperationCounts {
    puts: AtomicU64,
    deletes: AtomicU64,
    ranges: AtomicU64,
    /// Counts only transactions that have more than one comparison or operation.
    transactions: AtomicU64,
}

/// The values of [`OperationCounts`] at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperationTotals {
    /// The number of writes of a key.
    pub puts: u64,
    /// The number of deletes.
    pub deletes: u64,
    /// The number of reads of a range.
    pub ranges: u64,
    /// The number of transactions.
    pub transactions: u64,
}

impl OperationCounts {
    /// Returns the numbers of puts, deletes, ranges and transactions.
    pub fn totals(&self) -> OperationTotals {
        OperationTotals {
            puts: self.puts.load(Relaxed),
            deletes: self.deletes.load(Relaxed),
            ranges: self.ranges.load(Relaxed),
            transactions: self.transactions.load(Relaxed),
        }
    }

    /// Counts a read request that this node has accepted.
    pub fn count_read(&self, read: &Read) {
        match read {
            Read::Get(_) | Read::Range(_) => _ = self.ranges.fetch_add(1, Relaxed),
            Read::Txn(txn) => self.count_txn(txn, None),
            _ => {}
        }
    }

    pub(super) fn count_command(&self, command: &Command, reply: Option<&Reply>) {
        let Command::Call(call) = command else { return };
        let result = if let Some(Reply::Returned(returned)) = reply { Some(&returned.result) } else { None };
        match (&call.request, result) {
            (Request::Txn(txn), Some(Ok(Response::Txn(response) | Response::Abridged(response)))) => {
                self.count_txn(txn, Some(response))
            }
            (Request::Txn(txn), None) => self.count_txn(txn, None),
            (Request::Write(write), Some(Ok(Response::Written(_))) | None) => {
                if write.value.is_empty() { &self.deletes } else { &self.puts }.fetch_add(1, Relaxed);
            }
            _ => {}
        }
    }

    fn count_txn(&self, txn: &Txn, response: Option<&TxnResponse>) {
        if self.count_executed_branch(txn, response) > 1 {
            self.transactions.fetch_add(1, Relaxed);
        }
    }

    /// Counts the operations in the branch of `txn` that ran, and returns the number of its
    /// comparisons and operations. Without a response, the success branch is assumed.
    fn count_executed_branch(&self, txn: &Txn, response: Option<&TxnResponse>) -> usize {
        let branch = if response.is_none_or(|response| response.succeeded) { &txn.success } else { &txn.failure };
        let add = |(index, operation): (usize, &Operation)| {
            let count = match (operation, response.and_then(|response| response.responses.get(index))) {
                (Operation::Txn(nested), Some(OperationResponse::Txn(response))) => {
                    return self.count_executed_branch(nested, Some(response));
                }
                (Operation::Txn(nested), _) => return self.count_executed_branch(nested, None),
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
