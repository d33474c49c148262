//! Generated calls in etcd's API, over gRPC or through the JSON gateway.

use super::document::{Document, Received};
use crate::random::Random;
use crate::simulator::clients::{Client, monitoring};
use crate::simulator::cluster::Member;
use crate::simulator::etcdutl;
use crate::simulator::requests::call::{Answer, Api, Call, Outcome, Request};
use crate::simulator::requests::elections::Election;
use crate::simulator::requests::keyspace::LEASES;
use crate::simulator::requests::timeline::Event;
use crate::simulator::requests::watch::{Options, WatchRequest, WatchResponse};
use crate::workload::grpc::Failure;
use crate::workload::http::{Attempt, HttpRequest};
use crate::workload::keys::GENERATED_PREFIX;
use crate::workload::protobuf::Message;
use paxos_store::{
    Compare, KeyRange, Operation, OperationResponse, Range, RangeResponse, Record, Relation, SortOrder, SortTarget,
    Target, Txn, TxnResponse,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) async fn send(client: &mut Client, member: &Member, call: &Call, timeout: Duration) -> Outcome {
    try_send(client, member, call, timeout).await.unwrap_or_else(|failure| match (&call.request, &failure) {
        (Request::Election(Election::Leader { .. }), Failure::Status { message, .. })
            if message == "election: no leader" =>
        {
            Outcome::Answered(None, Answer::NotLeader)
        }
        (Request::Election(Election::Proclaim { .. }), Failure::Status { message, .. })
            if message == "election: not leader" =>
        {
            Outcome::Answered(None, Answer::NotLeader)
        }
        _ => outcome_of_failure(failure),
    })
}

async fn try_send(client: &mut Client, member: &Member, call: &Call, timeout: Duration) -> Result<Outcome, Failure> {
    if matches!(call.request, Request::Backup) {
        let snapshot = monitoring::save_snapshot(client, member, timeout).await?;
        return Ok(Outcome::Answered(None, read_snapshot(&snapshot)));
    }
    let is_json = call.api == Api::Gateway;
    let (method, route, request) = Encoder { is_json, random: &mut client.random }.call(call);
    if is_json {
        let body = request.into_json().to_string();
        return match client.send(member, HttpRequest::new("POST", &format!("/v3/{route}"), &body), timeout).await {
            Attempt::Answer(_, body) => Ok(decode(&call.request, &gateway_response(&body)?)),
            Attempt::NotSent => Err(Failure::NotSent),
            Attempt::Lost => Err(Failure::Lost),
        };
    }
    let request = request.into_protobuf();
    let response = match &call.request {
        Request::Operation(Operation::Range(range)) if can_be_streamed(range) && client.random.percent(50) => {
            // Protobuf merges messages that are concatenated.
            let mut merged = Vec::new();
            let merge = |part: Message| merged.extend(part.at(1).0);
            client.receive_all(member, "/etcdserverpb.KV/RangeStream", request, timeout, merge).await?;
            Message(merged)
        }
        Request::Election(_) => client.call(member, method, request, timeout).await?,
        _ => client.call(member, &format!("/etcdserverpb.{method}"), request, timeout).await?,
    };
    Ok(decode(&call.request, &Received::Protobuf(response)))
}

fn can_be_streamed(range: &Range) -> bool {
    let bounds = [range.min_mod_revision, range.max_mod_revision, range.min_create_revision, range.max_create_revision];
    bounds == [0; 4] && range.sort_target == SortTarget::Key && range.sort_order != SortOrder::Descend
}

/// Reads the body of a unary call's answer, or a line of a stream.
pub(in crate::simulator::requests) fn gateway_response(body: &Value) -> Result<Received<'_>, Failure> {
    let error = if body["error"].is_object() { &body["error"] } else { body };
    match (error["code"].as_u64().or(error["grpc_code"].as_u64()), error["message"].as_str()) {
        (Some(code), Some(message)) => Err(Failure::Status { code: code as u32, message: message.into() }),
        // The error of a node that serves nobody, and so has not looked at the path.
        _ if body["code"].is_string() => Err(Failure::NotSent),
        _ => Ok(Received::Json(body.get("result").unwrap_or(body))),
    }
}

pub(in crate::simulator::requests) fn outcome_of_failure(failure: Failure) -> Outcome {
    use crate::workload::grpc::code::INTERNAL;
    match &failure {
        Failure::Status { code: INTERNAL, .. } => Outcome::Invalid(format!("{failure:?}")),
        Failure::Status { code, message } if !failure.is_temporary() => Outcome::Refused(format!("{code} {message}")),
        _ if failure.is_outcome_unknown() => Outcome::Unknown(format!("{failure:?}")),
        _ => Outcome::Unavailable(format!("{failure:?}")),
    }
}

struct Encoder<'a> {
    is_json: bool,
    random: &'a mut Random,
}

impl Encoder<'_> {
    fn empty(&self) -> Document {
        Document::new(self.is_json)
    }

    fn keys(&self, keys: &KeyRange) -> Document {
        self.empty().bytes(1, "key", &keys.key).bytes(2, "range_end", &keys.end)
    }

    /// Returns the gRPC method, the gateway's route, and the request.
    fn call(&mut self, call: &Call) -> (&'static str, &'static str, Document) {
        let lease = |id: &i64| self.empty().number(1, "ID", *id);
        match &call.request {
            Request::Operation(operation) => {
                let (method, route) = match operation {
                    Operation::Range(_) => ("KV/Range", "kv/range"),
                    Operation::Put(_) => ("KV/Put", "kv/put"),
                    Operation::Delete(_) => ("KV/DeleteRange", "kv/deleterange"),
                    _ => ("KV/Txn", "kv/txn"),
                };
                (method, route, self.operation(operation, call.is_local).2)
            }
            Request::Grant { id, ttl } => {
                ("Lease/LeaseGrant", "lease/grant", self.empty().number(1, "TTL", *ttl).number(2, "ID", *id))
            }
            Request::Revoke(id) => ("Lease/LeaseRevoke", "lease/revoke", lease(id)),
            Request::Renew(id) => ("Lease/LeaseKeepAlive", "lease/keepalive", lease(id)),
            Request::Lease { id, keys } => {
                ("Lease/LeaseTimeToLive", "lease/timetolive", lease(id).flag(2, "keys", *keys))
            }
            Request::Leases => ("Lease/LeaseLeases", "lease/leases", self.empty()),
            Request::Compact(revision) => {
                let request = self.empty().number(1, "revision", *revision);
                ("KV/Compact", "kv/compaction", request.flag(2, "physical", self.random.percent(50)))
            }
            Request::Election(election) => self.election(election),
            other => unreachable!("{other:?} is no call of etcd's API"),
        }
    }

    /// Like [`Encoder::call`], but the method has its package.
    fn election(&self, election: &Election) -> (&'static str, &'static str, Document) {
        let with_leader = |key: &[u8], token: i64, lease: i64| {
            let leader = self.empty().bytes(2, "key", key).number(3, "rev", token).number(4, "lease", lease);
            self.empty().child(1, "leader", leader)
        };
        match election {
            Election::Leader { name } => {
                ("/v3electionpb.Election/Leader", "election/leader", self.empty().bytes(1, "name", name))
            }
            Election::Proclaim { key, token, lease, value } => {
                let request = with_leader(key, *token, *lease).bytes(2, "value", value);
                ("/v3electionpb.Election/Proclaim", "election/proclaim", request)
            }
            Election::Resign { key, token } => {
                ("/v3electionpb.Election/Resign", "election/resign", with_leader(key, *token, 0))
            }
            Election::Unlock { key } => ("/v3lockpb.Lock/Unlock", "lock/unlock", self.empty().bytes(1, "key", key)),
        }
    }

    /// Returns the tag and the name that `operation` has in a transaction, and its request.
    fn operation(&mut self, operation: &Operation, is_local: bool) -> (u64, &'static str, Document) {
        match operation {
            Operation::Range(range) => (1, "request_range", self.range(range).flag(7, "serializable", is_local)),
            Operation::Put(put) => {
                let request = self.empty().bytes(1, "key", &put.key).bytes(2, "value", &put.value);
                let request = request.number(3, "lease", put.lease).flag(4, "prev_kv", put.previous);
                (
                    2,
                    "request_put",
                    request.flag(5, "ignore_value", put.ignore_value).flag(6, "ignore_lease", put.ignore_lease),
                )
            }
            Operation::Delete(delete) => {
                (3, "request_delete_range", self.keys(&delete.keys).flag(3, "prev_kv", delete.previous))
            }
            Operation::Txn(txn) => (4, "request_txn", self.txn(txn, is_local)),
            other => unreachable!("{other:?} is not generated"),
        }
    }

    fn range(&self, range: &Range) -> Document {
        let order = match range.sort_order {
            SortOrder::None => (0, "NONE"),
            SortOrder::Ascend => (1, "ASCEND"),
            _ => (2, "DESCEND"),
        };
        let target = match range.sort_target {
            SortTarget::Key => (0, "KEY"),
            SortTarget::Version => (1, "VERSION"),
            SortTarget::Create => (2, "CREATE"),
            SortTarget::Mod => (3, "MOD"),
            _ => (4, "VALUE"),
        };
        self.keys(&range.keys)
            .number(3, "limit", range.limit)
            .number(4, "revision", range.revision)
            .variant(5, "sort_order", order)
            .variant(6, "sort_target", target)
            .flag(8, "keys_only", range.keys_only)
            .flag(9, "count_only", range.count_only)
            .number(10, "min_mod_revision", range.min_mod_revision)
            .number(11, "max_mod_revision", range.max_mod_revision)
            .number(12, "min_create_revision", range.min_create_revision)
            .number(13, "max_create_revision", range.max_create_revision)
    }

    fn compare(&self, Compare { keys, relation, target }: &Compare) -> Document {
        let relation = match relation {
            Relation::Equal => (0, "EQUAL"),
            Relation::Greater => (1, "GREATER"),
            Relation::Less => (2, "LESS"),
            _ => (3, "NOT_EQUAL"),
        };
        let compare = self.empty().variant(1, "result", relation).bytes(3, "key", &keys.key);
        let compare = compare.bytes(64, "range_end", &keys.end);
        match target {
            Target::Version(it) => compare.variant(2, "target", (0, "VERSION")).number(4, "version", *it),
            Target::Create(it) => compare.variant(2, "target", (1, "CREATE")).number(5, "create_revision", *it),
            Target::Mod(it) => compare.variant(2, "target", (2, "MOD")).number(6, "mod_revision", *it),
            Target::Value(it) => compare.variant(2, "target", (3, "VALUE")).bytes(7, "value", it),
            Target::Lease(it) => compare.variant(2, "target", (4, "LEASE")).number(8, "lease", *it),
            other => unreachable!("{other:?} is not generated"),
        }
    }

    /// A transaction is local only if all its operations are. Otherwise any of them may be, but
    /// one.
    fn txn(&mut self, txn: &Txn, is_local: bool) -> Document {
        let all = txn.success.iter().chain(&txn.failure);
        let linearizable = self.random.below(all.clone().count().max(1) as u64);
        let mut success = Vec::from_iter((0..).zip(all).map(|(position, operation)| {
            let is_local = is_local || position != linearizable && self.random.percent(60);
            let (tag, name, request) = self.operation(operation, is_local);
            self.empty().child(tag, name, request)
        }));
        let failure = success.split_off(txn.success.len());
        let compares = txn.compares.iter().map(|compare| self.compare(compare)).collect();
        self.empty().children(1, "compare", compares).children(2, "success", success).children(3, "failure", failure)
    }
}

pub(in crate::simulator::requests) fn decode(request: &Request, response: &Received<'_>) -> Outcome {
    let [id, ttl] = [(2, "ID"), (3, "TTL")].map(|(tag, name)| response.number(tag, name));
    let answer = match request {
        Request::Operation(Operation::Range(_)) => Answer::Operation(range_response(response)),
        Request::Operation(Operation::Put(_)) => Answer::Operation(put_response(response)),
        Request::Operation(Operation::Delete(_)) => Answer::Operation(delete_response(response)),
        Request::Operation(_) => Answer::Operation(txn_response(response)),
        Request::Grant { id: 0, .. } if id > 0 => Answer::Granted { id: 0, ttl },
        Request::Grant { .. } => Answer::Granted { id, ttl },
        Request::Renew(_) => Answer::Lease { id, ttl, keys: Vec::new() },
        Request::Lease { .. } => {
            let granted = response.number(4, "grantedTTL");
            if !(if granted == 0 { -1..0 } else { 0..granted }).contains(&ttl) {
                return Outcome::Invalid(format!("{ttl} s remain of {granted}"));
            }
            let keys = response.all(5, "keys").into_iter().map(Received::into_bytes).collect();
            Answer::Lease { id, ttl: granted, keys }
        }
        Request::Election(Election::Leader { .. }) => {
            Answer::Leader(records(response, 2, "kv").pop().unwrap_or_default())
        }
        Request::Leases => {
            let mut ids = Vec::from_iter(response.all(2, "leases").iter().map(|lease| lease.number(1, "ID")));
            ids.retain(|id| LEASES.contains(id));
            ids.sort_unstable();
            Answer::Leases(ids)
        }
        _ => Answer::Done,
    };
    Outcome::Answered(Some(response.revision()), answer)
}

fn record(record: &Received<'_>) -> Record {
    Record {
        key: record.bytes(1, "key"),
        create_revision: record.number(2, "create_revision"),
        mod_revision: record.number(3, "mod_revision"),
        version: record.number(4, "version"),
        value: record.bytes(5, "value"),
        lease: record.number(6, "lease"),
        ver: 0,
    }
}

fn records(response: &Received<'_>, tag: u64, name: &str) -> Vec<Record> {
    response.all(tag, name).iter().map(record).collect()
}

fn range_response(response: &Received<'_>) -> OperationResponse {
    OperationResponse::Range(RangeResponse {
        revision: response.revision(),
        records: records(response, 2, "kvs"),
        more: response.flag(3, "more"),
        count: response.number(4, "count"),
    })
}

fn put_response(response: &Received<'_>) -> OperationResponse {
    OperationResponse::Put {
        revision: response.revision(),
        previous: records(response, 2, "prev_kv").pop().map(Box::new),
    }
}

fn delete_response(response: &Received<'_>) -> OperationResponse {
    let previous = records(response, 3, "prev_kvs");
    OperationResponse::Delete { revision: response.revision(), deleted: response.number(2, "deleted"), previous }
}

fn txn_response(response: &Received<'_>) -> OperationResponse {
    let mut responses = Vec::new();
    for operation in response.all(3, "responses") {
        responses.extend(operation.all(1, "response_range").iter().map(range_response));
        responses.extend(operation.all(2, "response_put").iter().map(put_response));
        responses.extend(operation.all(3, "response_delete_range").iter().map(delete_response));
        responses.extend(operation.all(4, "response_txn").iter().map(txn_response));
    }
    OperationResponse::Txn(TxnResponse { succeeded: response.flag(2, "succeeded"), responses })
}

/// The bucket `key` has the writes in the order of their revisions. A deletion has no version.
fn read_snapshot(file: &[u8]) -> Answer {
    let values = |bucket| etcdutl::read_bucket(file, bucket).into_iter().map(|(_, it)| Received::Protobuf(Message(it)));
    let latest = BTreeMap::from_iter(values("key").map(|it| record(&it)).map(|it| (it.key.clone(), it)));
    let records =
        latest.into_values().filter(|it| it.exists() && it.key.starts_with(GENERATED_PREFIX.as_bytes())).collect();
    let leases = values("lease").map(|lease| (lease.number(1, "ID"), lease.number(2, "TTL")));
    Answer::Backup { records, leases: leases.filter(|(id, _)| LEASES.contains(id)).collect() }
}

pub(in crate::simulator::requests) fn encode_watch_request(request: &WatchRequest, is_json: bool) -> Document {
    let empty = || Document::new(is_json);
    match request {
        WatchRequest::Create(Options { keys, start, id, puts, deletes, previous, fragments, progress }) => {
            let filters = [(!puts).then_some((0, "NOPUT")), (!deletes).then_some((1, "NODELETE"))];
            let create = empty()
                .bytes(1, "key", &keys.key)
                .bytes(2, "range_end", &keys.end)
                .number(3, "start_revision", *start)
                .flag(4, "progress_notify", *progress)
                .variants(5, "filters", &Vec::from_iter(filters.into_iter().flatten()))
                .flag(6, "prev_kv", *previous)
                .number(7, "watch_id", *id)
                .flag(8, "fragment", *fragments);
            empty().child(1, "create_request", create)
        }
        WatchRequest::Cancel(id) => empty().child(2, "cancel_request", empty().number(1, "watch_id", *id)),
        WatchRequest::Progress => empty().child(3, "progress_request", empty()),
    }
}

pub(in crate::simulator::requests) fn decode_watch_response(response: &Received<'_>) -> WatchResponse {
    let event = |event: &Received<'_>| {
        let record = records(event, 2, "kv").pop().unwrap_or_default();
        // An event whose type contradicts its record matches no expected one.
        let record = if event.flag(1, "type") == record.exists() { Record::default() } else { record };
        Event { record, previous: records(event, 3, "prev_kv").pop() }
    };
    WatchResponse {
        revision: response.revision(),
        id: response.number(2, "watch_id"),
        is_created: response.flag(3, "created"),
        is_canceled: response.flag(4, "canceled"),
        compacted: response.number(5, "compact_revision"),
        reason: response.text(6, "cancel_reason"),
        is_fragment: response.flag(7, "fragment"),
        events: response.all(11, "events").iter().map(event).collect(),
    }
}
