//! etcd's `KV` service: ranges, puts, deletions, transactions and compaction.

use super::answers::KvResponse;
use super::call::Call;
use super::messages::{
    Compare, DeleteRangeRequest, HeaderResponse, KeyValue, PutRequest, RangeRequest, RequestOp, RevisionRequest,
    TxnRequest,
};
use super::status::{Code, KEY_NOT_FOUND, LEASE_NOT_FOUND, Status};
use crate::api::body::to_shared_bytes;
use crate::service::{Consistency, DeferredRecords, WithRevision};
use paxos_store::limits::KEY_BYTES_MAX;
use paxos_store::{
    Delete, KeyRange, Operation, OperationResponse, Put, Range, Record, Relation, SortOrder, SortTarget, Target, Txn,
};

impl From<Record> for KeyValue {
    fn from(Record { key, value, create_revision, mod_revision, version, lease, .. }: Record) -> KeyValue {
        KeyValue {
            key: to_shared_bytes(key),
            create_revision,
            mod_revision,
            version,
            value: to_shared_bytes(value),
            lease,
        }
    }
}

pub(super) fn key_range(key: &[u8], end: &[u8]) -> KeyRange {
    KeyRange { key: key.into(), end: end.into() }
}

fn read_consistency(is_serializable: bool) -> Consistency {
    if is_serializable { Consistency::Local } else { Consistency::Linearizable }
}

/// Converts the protobuf enum value `number` to the element of `variants` at that index. Fails with
/// the message `error_text` if the index is out of range.
fn decode_protobuf_enum<T: Clone>(variants: &[T], number: i32, error_text: &'static str) -> Result<T, Status> {
    usize::try_from(number)
        .ok()
        .and_then(|at| variants.get(at))
        .cloned()
        .ok_or(Code::InvalidArgument.with_static_message(error_text))
}

pub(super) fn to_store_range(request: &RangeRequest) -> Result<Range, Status> {
    use SortTarget::{Create, Key, Mod, Value, Version};
    let error_text = "etcdserver: invalid sort option";
    Ok(Range {
        keys: key_range(&request.key, &request.range_end),
        limit: request.limit,
        revision: request.revision,
        sort_order: decode_protobuf_enum(
            &[SortOrder::None, SortOrder::Ascend, SortOrder::Descend],
            request.sort_order,
            error_text,
        )?,
        sort_target: decode_protobuf_enum(&[Key, Version, Create, Mod, Value], request.sort_target, error_text)?,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

fn to_put_operation(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }: PutRequest) -> Operation {
    let key = key[..].into();
    let value = value[..].into();
    Operation::Put(Put { key, value, lease, previous: prev_kv, ignore_value, ignore_lease })
}

fn to_delete_operation(request: &DeleteRangeRequest) -> Operation {
    Operation::Delete(Delete { keys: key_range(&request.key, &request.range_end), previous: request.prev_kv })
}

fn to_store_compare(compare: &Compare) -> Result<paxos_store::Compare, Status> {
    let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
    let targets = [
        Target::Version(compare.version),
        Target::Create(compare.create_revision),
        Target::Mod(compare.mod_revision),
        Target::Value(compare.value[..].into()),
        Target::Lease(compare.lease),
    ];
    Ok(paxos_store::Compare {
        keys: key_range(&compare.key, &compare.range_end),
        relation: decode_protobuf_enum(
            &relations,
            compare.result,
            "a comparison in the transaction has an unknown value in its `result` field",
        )?,
        target: decode_protobuf_enum(
            &targets,
            compare.target,
            "a comparison in the transaction has an unknown value in its `target` field",
        )?,
    })
}

/// Converts etcd's transaction request to the store's [`Txn`]. The store cannot represent an empty
/// operation (one with no request set), so a placeholder is substituted, and is also stored in
/// `empty_placeholder`.
///
/// etcd rejects an empty operation, but only if validation finds no other error before it. To
/// report the same error as etcd, the placeholder is a put whose key is too long. That error has no
/// equivalent in etcd, so the caller takes it to mean that the empty operation came first.
fn to_store_txn(request: TxnRequest, empty_placeholder: &mut Option<Operation>) -> Result<Txn, Status> {
    let too_long = || Operation::Put(Put { key: vec![0; KEY_BYTES_MAX + 1].into(), ..Put::default() });
    let mut operation = |operation| match operation {
        RequestOp { request_txn: Some(txn), .. } => Ok(Operation::Txn(to_store_txn(*txn, empty_placeholder)?.into())),
        RequestOp { request_delete_range: Some(delete), .. } => Ok(to_delete_operation(&delete)),
        RequestOp { request_put: Some(put), .. } => Ok(to_put_operation(*put)),
        RequestOp { request_range: Some(range), .. } => Ok(Operation::Range(to_store_range(&range)?.into())),
        _ => Ok(empty_placeholder.get_or_insert_with(too_long).clone()),
    };
    Ok(Txn {
        compares: request.compare.iter().map(to_store_compare).collect::<Result<_, _>>()?,
        success: request.success.into_iter().map(&mut operation).collect::<Result<_, Status>>()?,
        failure: request.failure.into_iter().map(&mut operation).collect::<Result<_, Status>>()?,
    })
}

fn to_kv_response<T>(
    call: &Call,
    done: WithRevision<(T, DeferredRecords)>,
    as_operation: impl FnOnce(T) -> OperationResponse,
) -> KvResponse {
    let header = call.response_header(done.revision).unwrap_or_default();
    let (response, deferred_records) = done.value;
    KvResponse { header, response: as_operation(response), deferred_records }
}

pub(super) async fn range(call: &Call, request: RangeRequest) -> Result<KvResponse, Status> {
    // `etcdctl endpoint health` reads the key "health". That is the only read that is served on a
    // connection that exceeds the limit on client connections (`connections_max`).
    if *request.key != *b"health" || !request.range_end.is_empty() {
        call.check_connection_limit()?;
    }
    let found = call
        .service()
        .store
        .range(&call.context(), to_store_range(&request)?, read_consistency(request.serializable))
        .await?;
    Ok(to_kv_response(call, found, OperationResponse::Range))
}

/// Executes a single write as a transaction.
async fn execute_single_write(call: &Call, operation: Operation) -> Result<KvResponse, Status> {
    let txn = Txn::of(vec![operation]);
    let written = call.service().store.transact(&call.context(), txn, Consistency::Linearizable, None).await?;
    Ok(to_kv_response(call, written, |mut txn| txn.responses.pop().unwrap_or(OperationResponse::Txn(txn))))
}

pub(super) async fn put(call: &Call, request: PutRequest) -> Result<KvResponse, Status> {
    let lease = request.lease;
    match execute_single_write(call, to_put_operation(request)).await {
        // If both the key and the lease are missing, the store reports the missing key, as etcd
        // does in a transaction. In a plain put, however, etcd reports the missing lease.
        Err(error) if error == KEY_NOT_FOUND && lease != 0 => {
            let found =
                Box::pin(call.service().store.get_lease(&call.context(), lease, false, Consistency::Local)).await;
            Err(if found.is_ok_and(|found| found.value.is_none()) { LEASE_NOT_FOUND } else { error })
        }
        done => done,
    }
}

pub(super) async fn delete_range(call: &Call, request: DeleteRangeRequest) -> Result<KvResponse, Status> {
    execute_single_write(call, to_delete_operation(&request)).await
}

pub(super) async fn txn(call: &Call, request: TxnRequest) -> Result<KvResponse, Status> {
    let operations = || request.success.iter().chain(&request.failure);
    let is_serializable = |operation: &RequestOp| operation.request_range.as_ref().is_some_and(|it| it.serializable);
    let consistency = read_consistency(operations().next().is_some() && operations().all(is_serializable));
    let mut empty_placeholder = None;
    let txn = to_store_txn(request, &mut empty_placeholder)?;
    if empty_placeholder.is_some() {
        let other = paxos_store::Request::Txn(txn)
            .validate_with_limits(Some(call.service().request_limits()))
            .err()
            .filter(|error| *error != paxos_store::Error::KeyTooLong);
        return Err(other.map_or(KEY_NOT_FOUND, Status::from));
    }
    let answer = call.service().store.transact(&call.context(), txn, consistency, None).await?;
    Ok(to_kv_response(call, answer, OperationResponse::Txn))
}

pub(super) async fn compact(call: &Call, request: RevisionRequest) -> Result<HeaderResponse, Status> {
    let done = call.service().store.compact(&call.context(), request.revision, None).await?;
    Ok(HeaderResponse { header: call.response_header(done.revision) })
}
