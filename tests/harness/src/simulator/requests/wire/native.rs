//! Generated calls in the native HTTP API, as text or in base64.

use super::document::decode_base64;
use crate::simulator::clients::Client;
use crate::simulator::cluster::Member;
use crate::simulator::journal;
use crate::simulator::requests::call::{Answer, Call, Outcome, Request};
use crate::simulator::requests::keyspace::{KEYS, LEASES};
use crate::simulator::requests::timeline::Event;
use crate::simulator::requests::users::Rights;
use crate::simulator::requests::watch::Options;
use crate::workload::http::{Attempt, HttpRequest, HttpResponse, Timeouts, client_timeout};
use crate::workload::keys::GENERATED_PREFIX;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use paxos_store::limits::REMEMBERED_BYTES_MAX;
use paxos_store::{
    Bytes, Compare, KeyRange, Operation, OperationResponse, Range, RangeResponse, Record, Relation, Response,
    SortOrder, SortTarget, Target, Txn, TxnResponse, Versions, WithLease,
};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use std::time::Duration;

/// How keys and values are written in one call.
#[derive(Clone, Copy)]
pub(in crate::simulator::requests) enum Encoding {
    Text,
    Base64,
}

pub(super) async fn send(client: &mut Client, member: &Member, call: &Call, timeout: Duration) -> Outcome {
    let encoding = Encoding::draw(client);
    let (method, path, mut parameters, body) = encoding.request(&call.request);
    if call.is_local {
        parameters["consistency"] = "local".into();
    }
    let mut headers = conditions(&call.request);
    let has_key = call.may_write() && client.random.percent(30);
    headers.extend(has_key.then(|| ("idempotency-key", client.random.next_u64().to_string())));
    let (path, body) = (with_query(&path, &parameters), if body.is_null() { String::new() } else { body.to_string() });
    let server_ms = timeout.as_millis() as u64;
    let timeouts = Timeouts { server_ms, client: client_timeout(server_ms) };
    let other = client.any_member();
    let attempt = async |at: &Member| {
        let request = HttpRequest::new(method, &path, &body);
        match client.sender.exchange(at.client_address(), request, &headers, timeouts).await {
            Ok(response) => encoding.decode(&call.request, response),
            Err(Attempt::NotSent) => Outcome::Unavailable("not sent".into()),
            Err(_) => Outcome::Unknown("lost".into()),
        }
    };
    let first = attempt(member).await;
    if has_key && (is_remembered(&first) || matches!(first, Outcome::Unknown(_))) {
        return outcome_of_both(call, first, attempt(other).await);
    }
    first
}

/// Whether a repetition with the same idempotency key must get this outcome again.
fn is_remembered(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Answered(_, it) if !matches!(it, Answer::Entry { status: 409, .. } | Answer::ConditionFailed(_)))
}

/// Two attempts with one idempotency key count as one call.
fn outcome_of_both(call: &Call, first: Outcome, second: Outcome) -> Outcome {
    journal::count("generated calls: repeated");
    // Of a large response to a transaction, the store remembers only the revision and the branch.
    let is_abridged =
        |answer: &Answer| matches!(answer, Answer::Operation(OperationResponse::Txn(it)) if it.responses.is_empty());
    let is_large = |answer: &Answer| {
        let txn = match answer {
            Answer::Operation(OperationResponse::Txn(txn)) => txn.clone(),
            Answer::Operation(only) => TxnResponse { succeeded: true, responses: vec![only.clone()] },
            _ => return false,
        };
        Response::Txn(txn).size() > REMEMBERED_BYTES_MAX
    };
    let is_admin = matches!(call.user.rights, Rights::Admin);
    match (&first, &second) {
        (_, Outcome::Invalid(_)) => second,
        (Outcome::Unknown(_), Outcome::Answered(_, answer)) if is_remembered(&second) && !is_abridged(answer) => second,
        (Outcome::Unknown(_), _) | (_, Outcome::Unknown(_) | Outcome::Unavailable(_)) => first,
        // A repetition is authorized again, and the keys of its lease may have changed.
        (_, Outcome::Refused(refusal)) if refusal == "403 forbidden" && !is_admin => first,
        (Outcome::Answered(revision, answer), Outcome::Answered(same_revision, same))
            if revision == same_revision && (answer == same || is_large(answer) && is_abridged(same)) =>
        {
            first
        }
        _ => Outcome::Invalid(format!("{first:?}, and its repetition {second:?}")),
    }
}

pub(in crate::simulator::requests) fn outcome_of_error(status: u16, body: &Value) -> Outcome {
    match status {
        // A paused member reads the request too late.
        408 | 503 => Outcome::Unavailable(body.to_string()),
        400..500 => Outcome::Refused(format!("{status} {}", body["code"].as_str().unwrap_or_default())),
        504 => Outcome::Unknown(body.to_string()),
        _ => Outcome::Invalid(format!("{status} {body}")),
    }
}

fn escaped(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}

fn with_query(path: &str, parameters: &Value) -> String {
    let given = parameters.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    given.enumerate().fold(path.to_owned(), |path, (position, (name, value))| {
        let text = value.as_str().map_or_else(|| value.to_string(), |text| escaped(text.as_bytes()));
        format!("{path}{}{name}={text}", if position == 0 { '?' } else { '&' })
    })
}

fn conditions(request: &Request) -> Vec<(&'static str, String)> {
    let (one_of, none_of) = match request {
        Request::Write(write) => (&write.one_of, &write.none_of),
        Request::Get { one_of, none_of, .. } => (one_of, none_of),
        _ => return Vec::new(),
    };
    let tags = |versions: &Versions| match versions {
        Versions::Listed(listed) => Vec::from_iter(listed.iter().map(|ver| format!("\"{ver}\""))).join(", "),
        _ => "*".to_owned(),
    };
    let headers = [("if-match", one_of), ("if-none-match", none_of)].into_iter();
    headers.filter_map(|(name, versions)| Some((name, tags(versions.as_ref()?)))).collect()
}

/// Adds the fields of `more` to `object`.
fn joined(mut object: Value, more: Value) -> Value {
    object.as_object_mut().into_iter().zip(more.as_object()).for_each(|(all, more)| all.extend(more.clone()));
    object
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn number(number: &Value) -> i64 {
    number.as_i64().unwrap_or(0)
}

impl Encoding {
    pub(in crate::simulator::requests) fn draw(client: &mut Client) -> Encoding {
        let has_binary_values = client.cluster.plan.features.requests.is_some_and(|it| it.has_binary_values);
        if has_binary_values || client.random.percent(50) { Encoding::Base64 } else { Encoding::Text }
    }

    fn text(self, bytes: &[u8]) -> String {
        match self {
            Encoding::Text => String::from_utf8_lossy(bytes).into(),
            Encoding::Base64 => BASE64_STANDARD.encode(bytes),
        }
    }

    fn parameter(self) -> Value {
        json!({"encoding": matches!(self, Encoding::Base64).then_some("base64")})
    }

    fn keys(self, keys: &KeyRange) -> Value {
        match () {
            () if keys.end.is_empty() => json!({"key": self.text(&keys.key)}),
            () if *keys == KeyRange::prefix(&keys.key) => json!({"prefix": self.text(&keys.key)}),
            () => json!({"key": self.text(&keys.key), "end": self.text(&keys.end)}),
        }
    }

    /// Returns the method, the path, the parameters and the body.
    fn request(self, request: &Request) -> (&'static str, String, Value, Value) {
        let encoded = |parameters| joined(self.parameter(), parameters);
        let (none, empty) = (json!({}), Value::Null);
        match request {
            Request::Operation(Operation::Range(range)) => ("GET", "/range".into(), encoded(self.range(range)), empty),
            Request::Operation(Operation::Txn(txn)) => ("POST", "/txn".into(), encoded(none), self.txn(txn)),
            Request::Operation(write) => {
                ("POST", "/txn".into(), encoded(none), self.txn(&Txn::of(vec![write.clone()])))
            }
            Request::Write(write) if write.value.is_empty() => {
                ("DELETE", format!("/kvstore/{}", escaped(&write.key)), encoded(json!({"ver": write.ver})), empty)
            }
            Request::Write(write) => {
                let lease = match write.lease {
                    WithLease::Existing(id) => json!({ "lease": id }),
                    WithLease::New(ttl) => json!({ "ttl": ttl }),
                    _ => none,
                };
                let mut body = json!({"val": self.text(&write.value)});
                write.ver.into_iter().for_each(|ver| body["ver"] = ver.into());
                ("PUT", format!("/kvstore/{}", escaped(&write.key)), encoded(lease), body)
            }
            Request::Get { key, .. } => ("GET", "/kvstore/".into(), encoded(json!({"key": self.text(key)})), empty),
            Request::List { prefix, start, limit } => {
                let parameters = json!({"prefix": self.text(prefix), "start": self.text(start), "limit": limit});
                ("GET", "/kvstore/".into(), encoded(parameters), empty)
            }
            Request::Grant { id, ttl } => ("POST", "/leases".into(), none, json!({"id": id, "ttl": ttl})),
            Request::Revoke(id) => ("DELETE", format!("/leases/{id}"), none, empty),
            Request::Renew(id) => ("PUT", format!("/leases/{id}"), none, empty),
            Request::Lease { id, keys } => ("GET", format!("/leases/{id}"), encoded(json!({ "keys": keys })), empty),
            Request::Leases => ("GET", "/leases".into(), none, empty),
            Request::Compact(revision) => ("POST", "/compact".into(), none, json!({ "revision": revision })),
            Request::Election(_) => unreachable!("only etcd's API has elections"),
            Request::Backup => ("GET", "/backup".into(), json!({"format": 2}), empty),
        }
    }

    fn range(self, range: &Range) -> Value {
        let sort = match range.sort_target {
            SortTarget::Key => "key",
            SortTarget::Version => "version",
            SortTarget::Create => "create",
            SortTarget::Mod => "mod",
            _ => "value",
        };
        let options = json!({
            "limit": range.limit,
            "revision": range.revision,
            "sort": sort,
            "order": if range.sort_order == SortOrder::Descend { "descend" } else { "ascend" },
            "keys_only": range.keys_only,
            "count_only": range.count_only,
            "min_mod_revision": range.min_mod_revision,
            "max_mod_revision": range.max_mod_revision,
            "min_create_revision": range.min_create_revision,
            "max_create_revision": range.max_create_revision,
        });
        joined(self.keys(&range.keys), options)
    }

    fn compare(self, Compare { keys, relation, target }: &Compare) -> Value {
        let op = match relation {
            Relation::Equal => "=",
            Relation::Greater => ">",
            Relation::Less => "<",
            _ => "!=",
        };
        let compared = match target {
            Target::Version(it) => json!({"op": op, "version": it}),
            Target::Create(it) => json!({"op": op, "create_revision": it}),
            Target::Mod(it) => json!({"op": op, "mod_revision": it}),
            Target::Value(it) => json!({"op": op, "val": self.text(it)}),
            Target::Lease(it) => json!({"op": op, "lease": it}),
            other => unreachable!("{other:?} is not generated"),
        };
        joined(self.keys(keys), compared)
    }

    fn operation(self, operation: &Operation) -> Value {
        match operation {
            Operation::Range(range) => json!({"get": self.range(range)}),
            Operation::Put(put) => json!({"put": {
                "key": self.text(&put.key),
                "val": self.text(&put.value),
                "lease": put.lease,
                "previous": put.previous,
                "ignore_value": put.ignore_value,
                "ignore_lease": put.ignore_lease,
            }}),
            Operation::Delete(it) => json!({"delete": joined(self.keys(&it.keys), json!({"previous": it.previous}))}),
            Operation::Txn(txn) => json!({"txn": self.txn(txn)}),
            other => unreachable!("{other:?} is not generated"),
        }
    }

    fn txn(self, txn: &Txn) -> Value {
        let compares = Value::from_iter(txn.compares.iter().map(|compare| self.compare(compare)));
        let [success, failure] =
            [&txn.success, &txn.failure].map(|all| Value::from_iter(all.iter().map(|it| self.operation(it))));
        json!({"compare": compares, "success": success, "failure": failure})
    }

    fn decode(self, request: &Request, HttpResponse { status, revision, body }: HttpResponse) -> Outcome {
        let [id, ttl] = ["lease", "ttl"].map(|name| number(&body[name]));
        let keys = |list| items(list).map(|key| self.bytes(key)).collect();
        let answer = match (request, status) {
            (Request::Write(_) | Request::Get { .. }, 200 | 409) => {
                let Record { key, value, ver, lease, .. } = self.record(&body);
                Answer::Entry { status, key, value, ver, lease }
            }
            (Request::Write(_) | Request::Get { .. }, 304 | 412) => Answer::ConditionFailed(status),
            (&Request::Renew(id) | &Request::Lease { id, .. }, 404) => Answer::Lease { id, ttl: 0, keys: Vec::new() },
            _ if status != 200 => return outcome_of_error(status, &body),
            (Request::Operation(Operation::Range(_)), _) => Answer::Operation(self.range_response(&body)),
            (Request::Operation(Operation::Txn(_)), _) => Answer::Operation(self.txn_response(&body)),
            (Request::Operation(_), _) => Answer::Operation(self.response(&body["responses"][0])),
            (Request::List { .. }, _) => Answer::Keys(keys(&body)),
            (Request::Grant { id: 0, .. }, _) if id > 0 => Answer::Granted { id: 0, ttl },
            (Request::Grant { .. }, _) => Answer::Granted { id, ttl },
            (Request::Lease { .. }, _) if number(&body["remaining"]) > ttl => {
                return Outcome::Invalid(body.to_string());
            }
            (Request::Renew(_) | Request::Lease { .. }, _) => Answer::Lease { id, ttl, keys: keys(&body["keys"]) },
            (Request::Leases, _) => {
                Answer::Leases(items(&body["leases"]).map(number).filter(|id| LEASES.contains(id)).collect())
            }
            (Request::Backup, _) => return read_backup(body.as_str().unwrap_or_default()),
            _ => Answer::Done,
        };
        if revision.is_none() && status == 200 || body.get("revision").is_some_and(|it| it.as_i64() != revision) {
            return Outcome::Invalid(format!("the header has the revision {revision:?}: {body}"));
        }
        Outcome::Answered(revision, answer)
    }

    fn bytes(self, text: &Value) -> Bytes {
        match self {
            Encoding::Text => text.as_str().unwrap_or_default().into(),
            Encoding::Base64 => decode_base64(text),
        }
    }

    fn record(self, record: &Value) -> Record {
        Record {
            key: self.bytes(&record["key"]),
            value: record.get("val_base64").map_or_else(|| self.bytes(&record["val"]), decode_base64),
            create_revision: number(&record["create_revision"]),
            mod_revision: number(&record["mod_revision"]),
            version: number(&record["version"]),
            lease: number(&record["lease"]),
            ver: number(&record["ver"]) as u64,
        }
    }

    fn records(self, list: &Value) -> Vec<Record> {
        items(list).map(|record| self.record(record)).collect()
    }

    fn range_response(self, range: &Value) -> OperationResponse {
        OperationResponse::Range(RangeResponse {
            revision: number(&range["revision"]),
            records: self.records(&range["records"]),
            more: range["more"] == true,
            count: number(&range["count"]),
        })
    }

    fn txn_response(self, txn: &Value) -> OperationResponse {
        let responses = items(&txn["responses"]).map(|response| self.response(response)).collect();
        OperationResponse::Txn(TxnResponse { succeeded: txn["succeeded"] == true, responses })
    }

    fn response(self, response: &Value) -> OperationResponse {
        if let Some(range) = response.get("get") {
            self.range_response(range)
        } else if let Some(put) = response.get("put") {
            OperationResponse::Put { revision: 0, previous: put.get("previous").map(|it| self.record(it).into()) }
        } else if let Some(delete) = response.get("delete") {
            let previous = self.records(&delete["previous"]);
            OperationResponse::Delete { revision: 0, deleted: number(&delete["deleted"]), previous }
        } else {
            self.txn_response(&response["txn"])
        }
    }

    pub(in crate::simulator::requests) fn watch_path(self, options: &Options) -> String {
        let parameters =
            json!({"revision": (options.start > 0).then_some(options.start), "previous": options.previous});
        with_query("/watch", &joined(joined(self.keys(&options.keys), self.parameter()), parameters))
    }

    pub(in crate::simulator::requests) fn events(self, line: &Value) -> Vec<Event> {
        let event = |event: &Value| {
            // An event whose type contradicts its record matches no expected one.
            let record = Some(self.record(event)).filter(|record| record.exists() == (event["type"] == "put"));
            Event { record: record.unwrap_or_default(), previous: event.get("previous").map(|it| self.record(it)) }
        };
        items(&line["events"]).map(event).collect()
    }
}

fn read_backup(text: &str) -> Outcome {
    // Other clients' values may be large, so their lines are not parsed.
    let lines = |start: &str| {
        let lines = text.lines().filter(|line| line.starts_with(&format!("{{\"{start}")));
        Vec::from_iter(lines.filter_map(|line| serde_json::from_str::<Value>(line).ok()))
    };
    let listed =
        Vec::from_iter(lines(&format!("key\":\"{GENERATED_PREFIX}")).iter().map(|it| Encoding::Text.record(it)));
    // A key without a line has the version in the header.
    let floor = lines("format").first().map_or(0, |line| number(&line["floor"]) as u64);
    let record = |key: &str| match listed.iter().find(|it| *it.key == *key.as_bytes()) {
        Some(record) if record.exists() => record.clone(),
        deleted => Record { key: key.into(), ver: deleted.map_or(floor, |it| it.ver), ..Record::default() },
    };
    let records = KEYS.map(record).into();
    let leases = lines("lease").into_iter().map(|line| (number(&line["lease"]), number(&line["ttl"])));
    let revision = lines("revision").first().map_or(0, |line| number(&line["revision"]));
    Outcome::Answered(
        Some(revision),
        Answer::Backup { records, leases: leases.filter(|(id, _)| LEASES.contains(id)).collect() },
    )
}
