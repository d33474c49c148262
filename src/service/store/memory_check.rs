//! Refuses a write that would need too much memory on this node. The check runs before the write is
//! proposed, since it cannot be refused afterwards. Keys are counted in the current state, so the
//! result is only an estimate.

use super::answers::{INLINE_READ_KEYS_MAX, sort_memory_bytes_max};
use super::calls::Store;
use crate::service::request::{Context, Error, UnavailableReason};
use paxos_machine::store::{MEMORY_BYTES_PER_DELETED_KEY, deletion_record_memory_bytes};
use paxos_runtime::telemetry::log_throttle;
use paxos_store::{KeyRange, Mvcc, Operation, Record, Request, Txn};

/// A function that counts the keys in a range.
type RangeKeyCountFn<'a> = &'a dyn Fn(&KeyRange) -> u64;

/// Returns the largest sum of `weight` over the operations that `txn` may execute. Of the success
/// and failure branches of each (nested) transaction, the one with the larger sum counts.
fn max_weight_over_txn_branches(txn: &Txn, weight: &dyn Fn(&Operation) -> u64) -> u64 {
    let weight_of = |operation: &Operation| match operation {
        Operation::Txn(nested) => max_weight_over_txn_branches(nested, weight),
        other => weight(other),
    };
    let sum = |branch: &[Operation]| branch.iter().map(weight_of).fold(0, u64::saturating_add);
    sum(&txn.success).max(sum(&txn.failure))
}

/// Returns the maximum number of keys that `request` may delete.
fn deleted_key_count_max(request: &Request, count: RangeKeyCountFn<'_>) -> u64 {
    let Request::Txn(txn) = request else { return 0 };
    max_weight_over_txn_branches(txn, &|operation| {
        if let Operation::Delete(delete) = operation { count(&delete.keys) } else { 0 }
    })
}

/// Returns the maximum number of bytes needed to sort the ranges that `request` reads.
fn range_sort_memory_bytes(request: &Request, count: RangeKeyCountFn<'_>) -> u64 {
    let Request::Txn(txn) = request else { return 0 };
    let records = max_weight_over_txn_branches(txn, &|operation| match operation {
        Operation::Range(range) if !range.count_only && !range.is_in_key_order() => {
            count(&range.keys).min(range.result_records_max() as u64)
        }
        _ => 0,
    });
    records.saturating_mul(2 * size_of::<Record>() as u64)
}

/// The ways in which a request may need too much memory.
struct MemoryEstimate {
    /// Whether sorting the response would exceed the memory limit for sorting.
    sorts_too_much: bool,
    /// The number of keys that the request deletes, if that may exhaust the memory. A long key
    /// counts as several keys. `None` if the deletion is small, or if memory is reserved for
    /// deletions.
    large_deletion: Option<u64>,
}

impl Store {
    /// Returns `request` unchanged if this node has enough memory for it. Fails if its response is
    /// too large to sort, or if its deletions would use up the node's memory. The latter can happen
    /// only if the store grew without a memory quota, or well beyond it, so that no memory is
    /// reserved for deletions.
    pub(super) async fn check_memory_needs(&self, context: &Context<'_>, request: Request) -> Result<Request, Error> {
        let upper_bound = |keys: &KeyRange| if keys.is_one() { 1 } else { u64::MAX };
        let lacks_headroom = self.node.gauges().constraints().lacks_headroom;
        let sorted_max = sort_memory_bytes_max(self.node.memory_gauge());
        let estimate = move |request: &Request, count: RangeKeyCountFn<'_>, as_short_keys: RangeKeyCountFn<'_>| {
            let deleted = if lacks_headroom { deleted_key_count_max(request, as_short_keys) } else { 0 };
            MemoryEstimate {
                sorts_too_much: range_sort_memory_bytes(request, count) > sorted_max,
                large_deletion: Some(deleted).filter(|keys| *keys > INLINE_READ_KEYS_MAX as u64),
            }
        };
        // First estimate the worst case, in which every range has infinitely many keys. Most
        // requests pass even then, so their keys need not be counted.
        let worst_case = estimate(&request, &upper_bound, &upper_bound);
        if !worst_case.sorts_too_much && worst_case.large_deletion.is_none() {
            return Ok(request);
        }
        let count = move |store: &Mvcc, _: &_| {
            let bytes =
                |keys: &KeyRange| store.records(keys).map(|it| deletion_record_memory_bytes(&it.key)).sum::<u64>();
            (
                estimate(&request, &|keys| store.count(keys) as u64, &|keys| {
                    bytes(keys) / MEMORY_BYTES_PER_DELETED_KEY
                }),
                request,
            )
        };
        let (MemoryEstimate { sorts_too_much, large_deletion }, request) =
            Box::pin(self.run_blocking_scan(context, 0, count)).await?;
        if sorts_too_much {
            return Err(paxos_store::Error::ReplyTooLarge(sorted_max).into());
        }
        let deletable =
            large_deletion.map_or(0, |_| self.node.memory_gauge().allocatable_bytes() / MEMORY_BYTES_PER_DELETED_KEY);
        let Some(keys) = large_deletion.filter(|keys| *keys > deletable) else { return Ok(request) };
        let advised = (deletable / 2).max(INLINE_READ_KEYS_MAX as u64);
        let why =
            format!("this node has too little memory to delete {keys} keys at once: delete up to {advised} at a time");
        let why = why + ", where a long key counts as several keys";
        // Also log the advice, because clients of the etcd API get only etcd's fixed error text.
        log_throttle::warn("a delete is refused for lack of memory on this node", "deletion", &why);
        Err(UnavailableReason::StoreFull.into_error(format!("{why}; the request was not carried out")))
    }
}
