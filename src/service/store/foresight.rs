//! Refuses a write that this node could not bear, while that is still possible: before it is
//! proposed. The keys are counted in the present state, so all this is an estimate.

use super::answers::{FEW_VISITS, sorted_bytes_max};
use super::calls::Store;
use crate::service::request::{Context, Error, Unavailable};
use paxos_model::mvcc::{self, KeyRange, Mvcc, Operation, Record, Request, Txn};
use paxos_runtime::memory::{self, DELETION_BYTES};
use paxos_runtime::telemetry::log_throttle;

/// The number of keys in a range.
type Count<'a> = &'a dyn Fn(&KeyRange) -> u64;

/// The greatest sum of `weight` over the operations that `txn` may perform.
fn heaviest(txn: &Txn, weight: &dyn Fn(&Operation) -> u64) -> u64 {
    let of = |operation: &Operation| match operation {
        Operation::Txn(nested) => heaviest(nested, weight),
        other => weight(other),
    };
    let sum = |branch: &[Operation]| branch.iter().map(of).fold(0, u64::saturating_add);
    sum(&txn.success).max(sum(&txn.failure))
}

fn deleted_keys(request: &Request, count: Count<'_>) -> u64 {
    let Request::Txn(txn) = request else { return 0 };
    heaviest(txn, &|operation| if let Operation::Delete(delete) = operation { count(&delete.keys) } else { 0 })
}

fn sort_bytes(request: &Request, count: Count<'_>) -> u64 {
    let Request::Txn(txn) = request else { return 0 };
    let records = heaviest(txn, &|operation| match operation {
        Operation::Range(range) if !range.count_only && !range.is_in_key_order() => {
            count(&range.keys).min(range.most() as u64)
        }
        _ => 0,
    });
    records.saturating_mul(2 * size_of::<Record>() as u64)
}

impl Store {
    /// Returns `request`, unless its answer could not be sorted, or its deletions would get this
    /// node killed. Only a store from before the quota can have too much data for the latter.
    pub(super) async fn bearable(&self, context: &Context<'_>, request: Request) -> Result<Request, Error> {
        let at_most = |keys: &KeyRange| if keys.is_one() { 1 } else { u64::MAX };
        let lacks_headroom = self.node.vitals().request_constraints().lacks_headroom;
        let sorted_max = sorted_bytes_max(self.node.memory());
        let is_large = move |request: &Request, count: Count<'_>, as_short_keys: Count<'_>| {
            let deleted = if lacks_headroom { deleted_keys(request, as_short_keys) } else { 0 };
            (sort_bytes(request, count) > sorted_max, Some(deleted).filter(|keys| *keys > FEW_VISITS as u64))
        };
        if is_large(&request, &at_most, &at_most) == (false, None) {
            return Ok(request);
        }
        let count = move |store: &Mvcc, _: &_| {
            let bytes = |keys: &KeyRange| store.records(keys).map(|it| memory::deletion_bytes(&it.key)).sum::<u64>();
            (is_large(&request, &|keys| store.count(keys) as u64, &|keys| bytes(keys) / DELETION_BYTES), request)
        };
        let ((sorts_too_much, deleted), request) = Box::pin(self.scan(context, 0, count)).await?;
        if sorts_too_much {
            return Err(mvcc::Error::ReplyTooLarge(sorted_max).into());
        }
        let most = deleted.map_or(0, |_| self.node.memory().left() / DELETION_BYTES);
        let Some(keys) = deleted.filter(|keys| *keys > most) else { return Ok(request) };
        let most = (most / 2).max(FEW_VISITS as u64);
        let why = format!("this node has no memory to delete {keys} keys at once: delete up to {most} at a time");
        let why = why + ", where a long key counts as several";
        // etcd's error has no room for this.
        log_throttle::warn("a delete is refused", "deletion", &why);
        Err(Unavailable::StoreFull.because(format!("{why}; the request was not carried out")))
    }
}
