//! Translates between the history's types and the JSON of `docs/reference/revisions.md`.

use crate::checker::history::val_of;
use crate::checker::revisions::history::{
    Act, Compare, Event, Field, KeyRecord, Keys, Op, Outcome, Relation, Response, Revision, Txn, TxnResponse,
};
use serde_json::{Value, json};

/// The name and the value of the field or parameter that names `keys`.
pub(super) fn keys(keys: &Keys) -> (&'static str, &str) {
    match keys {
        Keys::One(key) => ("key", key),
        Keys::Prefix(prefix) => ("prefix", prefix),
    }
}

fn with_keys(of: &Keys, mut object: Value) -> Value {
    let (name, value) = keys(of);
    object[name] = value.into();
    object
}

fn compare(Compare { keys, field, relation, operand }: &Compare) -> Value {
    let op = match relation {
        Relation::Equal => "=",
        Relation::NotEqual => "!=",
        Relation::Less => "<",
        Relation::Greater => ">",
    };
    let object = match field {
        Field::Val => json!({"op": op, "val": operand.to_string()}),
        Field::Version => json!({"op": op, "version": operand}),
        Field::CreateRevision => json!({"op": op, "create_revision": operand}),
        Field::ModRevision => json!({"op": op, "mod_revision": operand}),
        Field::Lease => json!({"op": op, "lease": operand}),
    };
    with_keys(keys, object)
}

fn op(op: &Op) -> Value {
    match op {
        Op::Get { keys, revision, limit } => {
            json!({"get": with_keys(keys, json!({"revision": revision, "limit": limit}))})
        }
        Op::Put { key, val, lease } => json!({"put": {"key": key, "val": val.to_string(), "lease": lease}}),
        Op::Delete(keys) => json!({"delete": with_keys(keys, json!({}))}),
        Op::Txn(nested) => json!({"txn": txn(nested)}),
    }
}

fn txn(txn: &Txn) -> Value {
    let ops = |ops: &[Op]| ops.iter().map(op).collect::<Value>();
    let compares: Value = txn.compares.iter().map(compare).collect();
    json!({"compare": compares, "success": ops(&txn.success), "failure": ops(&txn.failure)})
}

pub(super) struct HttpRequest {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: String,
}

/// Returns the request that performs `act`. A single get goes to `/range`.
pub(super) fn request(act: &Act) -> HttpRequest {
    match act {
        Act::Txn(asked) | Act::Local(asked) => {
            let consistency = if matches!(act, Act::Local(_)) { "local" } else { "linearizable" };
            if let ([], [Op::Get { keys: of, revision, limit }], []) =
                (&asked.compares[..], &asked.success[..], &asked.failure[..])
            {
                let (name, value) = keys(of);
                let path = format!("/range?{name}={value}&revision={revision}&limit={limit}&consistency={consistency}");
                return HttpRequest { method: "GET", path, body: String::new() };
            }
            let path = if matches!(act, Act::Local(_)) { "/txn?consistency=local" } else { "/txn" };
            HttpRequest { method: "POST", path: path.into(), body: txn(asked).to_string() }
        }
        Act::Compact(revision) => {
            HttpRequest { method: "POST", path: "/compact".into(), body: json!({"revision": revision}).to_string() }
        }
        Act::Grant { lease, ttl } => HttpRequest {
            method: "POST",
            path: "/leases".into(),
            body: json!({"id": lease, "ttl": ttl / 1_000_000}).to_string(),
        },
        Act::Renew(lease) => HttpRequest { method: "PUT", path: format!("/leases/{lease}"), body: String::new() },
        Act::Revoke(lease) => HttpRequest { method: "DELETE", path: format!("/leases/{lease}"), body: String::new() },
        Act::Lease(lease) => HttpRequest { method: "GET", path: format!("/leases/{lease}"), body: String::new() },
    }
}

fn record(body: &Value) -> Option<KeyRecord> {
    Some(KeyRecord {
        key: body["key"].as_str()?.to_owned(),
        val: val_of(body["val"].as_str()?)?,
        create_revision: body["create_revision"].as_i64()?,
        mod_revision: body["mod_revision"].as_i64()?,
        version: body["version"].as_i64()?,
        lease: body["lease"].as_i64()?,
    })
}

pub(super) fn event(body: &Value) -> Option<Event> {
    let previous = if body["previous"].is_null() { None } else { Some(record(&body["previous"])?) };
    let record = record(body)?;
    (body["type"] == if record.version == 0 { "delete" } else { "put" }).then_some(Event { record, previous })
}

fn range(body: &Value) -> Option<Response> {
    let records: Vec<KeyRecord> = body["records"].as_array()?.iter().map(record).collect::<Option<_>>()?;
    let count = body["count"].as_u64()? as usize;
    (body["more"] == (records.len() < count)).then_some(Response::Get { records, count })
}

fn response(body: &Value) -> Option<Response> {
    match body.as_object()?.iter().next().map(|(name, body)| (name.as_str(), body))? {
        ("get", body) => range(body),
        ("put", _) => Some(Response::Put),
        ("delete", body) => Some(Response::Deleted(body["deleted"].as_u64()? as usize)),
        ("txn", body) => txn_response(body).map(Response::Txn),
        _ => None,
    }
}

fn txn_response(body: &Value) -> Option<TxnResponse> {
    let responses = body["responses"].as_array()?.iter().map(response).collect::<Option<_>>()?;
    Some(TxnResponse { succeeded: body["succeeded"].as_bool()?, responses })
}

/// Converts an answer to an outcome. Returns `None` if the answer is invalid. `revision` comes from
/// its header.
pub(super) fn outcome(act: &Act, status: u16, revision: Option<Revision>, body: &Value) -> Option<Outcome> {
    if status != 200 {
        return refusal(status, body);
    }
    let response = match act {
        Act::Txn(_) | Act::Local(_) if body["records"].is_array() => {
            Some(TxnResponse { succeeded: true, responses: vec![range(body)?] })
        }
        Act::Txn(_) | Act::Local(_) => Some(txn_response(body)?),
        _ => None,
    };
    let revision = revision.filter(|revision| body["revision"].is_null() || body["revision"] == *revision)?;
    Some(Outcome::Done { revision, response })
}

/// Converts an error answer to an outcome. Returns `None` if these clients must never get that
/// error.
pub(super) fn refusal(status: u16, body: &Value) -> Option<Outcome> {
    match (status, body["code"].as_str()?) {
        (410, "compacted") => Some(Outcome::Compacted { oldest: body["oldest"].as_i64()? }),
        (400, "future_revision") => Some(Outcome::FutureRevision),
        (404, "lease_not_found") => Some(Outcome::NoLease),
        (401, "unauthorized") | (403, "forbidden") => Some(Outcome::Denied),
        (408 | 503, _) => Some(Outcome::Refused),
        (504, _) => Some(Outcome::Unknown),
        _ => None,
    }
}
