//! The service KV: ranges, puts, deletions, transactions and compaction.

use super::call::Call;
use super::messages::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, Header, HeaderResponse, KeyValue, PutRequest, PutResponse,
    RangeRequest, RangeResponse, RequestOp, ResponseOp, RevisionRequest, TxnRequest, TxnResponse,
};
use super::status::{Code, KEY_NOT_FOUND, LEASE_NOT_FOUND, Status};
use crate::service::{AtRevision, Consistency};
use bytes::Bytes;
use paxos_model::mvcc::limits::KEY_BYTES_MAX;
use paxos_model::mvcc::{
    self, Delete, KeyRange, Operation, OperationResponse, Put, Range, Record, Relation, Revision, SortOrder,
    SortTarget, Target, Txn,
};

/// Shares the memory of `bytes`.
pub(super) fn shared(bytes: mvcc::Bytes) -> Bytes {
    struct Owner(mvcc::Bytes);

    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    if bytes.is_empty() { Bytes::new() } else { Bytes::from_owner(Owner(bytes)) }
}

impl From<Record> for KeyValue {
    fn from(Record { key, value, create_revision, mod_revision, version, lease, .. }: Record) -> KeyValue {
        KeyValue { key: shared(key), create_revision, mod_revision, version, value: shared(value), lease }
    }
}

pub(super) fn key_range(key: &[u8], end: &[u8]) -> KeyRange {
    KeyRange { key: key.into(), end: end.into() }
}

fn consistency(is_serializable: bool) -> Consistency {
    if is_serializable { Consistency::Local } else { Consistency::Linearizable }
}

fn numbered<T: Clone>(all: &[T], number: i32, wrong: &'static str) -> Result<T, Status> {
    usize::try_from(number).ok().and_then(|at| all.get(at)).cloned().ok_or(Code::InvalidArgument.of(wrong))
}

fn to_range(request: &RangeRequest) -> Result<Range, Status> {
    use SortTarget::{Create, Key, Mod, Value, Version};
    let wrong = "etcdserver: invalid sort option";
    Ok(Range {
        keys: key_range(&request.key, &request.range_end),
        limit: request.limit,
        revision: request.revision,
        sort_order: numbered(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend], request.sort_order, wrong)?,
        sort_target: numbered(&[Key, Version, Create, Mod, Value], request.sort_target, wrong)?,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

fn to_put(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }: PutRequest) -> Operation {
    let (key, value) = (key[..].into(), value[..].into());
    Operation::Put(Put { key, value, lease, previous: prev_kv, ignore_value, ignore_lease })
}

fn to_delete(request: &DeleteRangeRequest) -> Operation {
    Operation::Delete(Delete { keys: key_range(&request.key, &request.range_end), previous: request.prev_kv })
}

fn to_compare(compare: &Compare) -> Result<mvcc::Compare, Status> {
    let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
    let targets = [
        Target::Version(compare.version),
        Target::Create(compare.create_revision),
        Target::Mod(compare.mod_revision),
        Target::Value(compare.value[..].into()),
        Target::Lease(compare.lease),
    ];
    Ok(mvcc::Compare {
        keys: key_range(&compare.key, &compare.range_end),
        relation: numbered(&relations, compare.result, "a compare has an unknown result")?,
        target: numbered(&targets, compare.target, "a compare has an unknown target")?,
    })
}

/// `in_place_of_empty` is set if an operation is empty, which the store has no form for. etcd
/// reports that unless another mistake comes first. So the operation becomes a mistake that etcd
/// doesn't have, a key that is too long, and the store finds the first.
fn to_txn(request: TxnRequest, in_place_of_empty: &mut Option<Operation>) -> Result<Txn, Status> {
    let too_long = || Operation::Put(Put { key: vec![0; KEY_BYTES_MAX + 1].into(), ..Put::default() });
    let mut operation = |operation| match operation {
        RequestOp { request_txn: Some(txn), .. } => Ok(Operation::Txn(to_txn(*txn, in_place_of_empty)?.into())),
        RequestOp { request_delete_range: Some(delete), .. } => Ok(to_delete(&delete)),
        RequestOp { request_put: Some(put), .. } => Ok(to_put(*put)),
        RequestOp { request_range: Some(range), .. } => Ok(Operation::Range(to_range(&range)?.into())),
        _ => Ok(in_place_of_empty.get_or_insert_with(too_long).clone()),
    };
    Ok(Txn {
        compares: request.compare.iter().map(to_compare).collect::<Result<_, _>>()?,
        success: request.success.into_iter().map(&mut operation).collect::<Result<_, Status>>()?,
        failure: request.failure.into_iter().map(&mut operation).collect::<Result<_, Status>>()?,
    })
}

/// Within a transaction, a header has nothing but a revision.
fn inner_header(revision: Revision) -> Option<Header> {
    Some(Header { revision, ..Header::default() })
}

fn of_range(mvcc::RangeResponse { revision, records, more, count }: mvcc::RangeResponse) -> RangeResponse {
    RangeResponse { header: inner_header(revision), kvs: records.into_iter().map(Into::into).collect(), more, count }
}

fn of_operation(response: OperationResponse) -> ResponseOp {
    let mut operation = ResponseOp::default();
    match response {
        OperationResponse::Range(range) => operation.response_range = Some(of_range(range).into()),
        OperationResponse::Put { revision, previous } => {
            let put = PutResponse { header: inner_header(revision), prev_kv: previous.map(|record| (*record).into()) };
            operation.response_put = Some(put.into());
        }
        OperationResponse::Delete { revision, deleted, previous } => {
            let prev_kvs = previous.into_iter().map(Into::into).collect();
            let delete = DeleteRangeResponse { header: inner_header(revision), deleted, prev_kvs };
            operation.response_delete_range = Some(delete.into());
        }
        OperationResponse::Txn(txn) => operation.response_txn = Some(of_txn(txn).into()),
        _ => {}
    }
    operation
}

fn of_txn(mvcc::TxnResponse { succeeded, responses }: mvcc::TxnResponse) -> TxnResponse {
    TxnResponse { header: inner_header(0), succeeded, responses: responses.into_iter().map(of_operation).collect() }
}

pub(super) async fn range(call: &Call, request: RangeRequest) -> Result<RangeResponse, Status> {
    let found =
        call.service().store.range(&call.context(), to_range(&request)?, consistency(request.serializable)).await?;
    Ok(RangeResponse { header: call.header(found.revision), ..of_range(found.value) })
}

pub(super) async fn transact(call: &Call, txn: Txn) -> Result<AtRevision<mvcc::TxnResponse>, Status> {
    Ok(call.service().store.transact(&call.context(), txn, Consistency::Linearizable, None).await?)
}

/// Does one write as a transaction.
async fn write(call: &Call, operation: Operation) -> Result<(Option<Header>, ResponseOp), Status> {
    let mut done = transact(call, Txn::of(vec![operation])).await?;
    Ok((call.header(done.revision), done.value.responses.pop().map(of_operation).unwrap_or_default()))
}

pub(super) async fn put(call: &Call, request: PutRequest) -> Result<PutResponse, Status> {
    let lease = request.lease;
    match write(call, to_put(request)).await {
        Ok((header, done)) => Ok(PutResponse { header, ..*done.response_put.unwrap_or_default() }),
        // If both are missing, etcd names the key in a transaction, and here the lease.
        Err(error) if error == KEY_NOT_FOUND && lease != 0 => {
            let found = Box::pin(call.service().store.lease(&call.context(), lease, false, Consistency::Local)).await;
            Err(if found.is_ok_and(|found| found.value.is_none()) { LEASE_NOT_FOUND } else { error })
        }
        Err(error) => Err(error),
    }
}

pub(super) async fn delete_range(call: &Call, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
    let (header, done) = write(call, to_delete(&request)).await?;
    Ok(DeleteRangeResponse { header, ..*done.response_delete_range.unwrap_or_default() })
}

pub(super) async fn txn(call: &Call, request: TxnRequest) -> Result<TxnResponse, Status> {
    let operations = || request.success.iter().chain(&request.failure);
    let is_serializable = |operation: &RequestOp| operation.request_range.as_ref().is_some_and(|it| it.serializable);
    let consistency = consistency(operations().next().is_some() && operations().all(is_serializable));
    let mut in_place_of_empty = None;
    let txn = to_txn(request, &mut in_place_of_empty)?;
    if in_place_of_empty.is_some() {
        let other = mvcc::Request::Txn(txn).validate().err().filter(|error| *error != mvcc::Error::KeyTooLong);
        return Err(other.map_or(KEY_NOT_FOUND, Status::from));
    }
    let done = call.service().store.transact(&call.context(), txn, consistency, None).await?;
    Ok(TxnResponse { header: call.header(done.revision), ..of_txn(done.value) })
}

pub(super) async fn compact(call: &Call, request: RevisionRequest) -> Result<HeaderResponse, Status> {
    let done = call.service().store.compact(&call.context(), request.revision, None).await?;
    Ok(HeaderResponse { header: call.header(done.revision) })
}
