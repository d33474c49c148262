//! `/usage` and `/clients`: reports the space used by each prefix, and the load caused by each
//! client.

use super::encoding::KeyValueEncoding;
use super::records::{streamed_response_with_revision, write_field};
use super::request::HttpRequest;
use super::response::{HandlerResult, json_response};
use crate::api::body::ResponseBody;
use crate::api::listener::{ClientIdentity, LoadTotals};
use crate::service::{Required, Service};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The length of the interval over which the load is measured.
const LOAD_SAMPLE_DURATION: Duration = Duration::from_secs(1);
/// Maximum number of clients in a response.
const LISTED_CLIENTS_MAX: usize = 100;
/// The weight of one request, in bytes, when clients are sorted by load. A client's load is the
/// bytes that it transferred plus this weight for each of its requests.
const REQUEST_WEIGHT_BYTES: u64 = 4096;

/// The load that one client caused during the measurement.
struct MeasuredClientLoad {
    requests: u64,
    received_bytes: u64,
    sent_bytes: u64,
}

/// `GET /usage`: returns the number of keys and bytes under a prefix, and its largest sub-prefixes
/// and keys.
pub(super) async fn space_usage(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["prefix", "encoding", "consistency"])?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let prefix = request.bytes_parameter("prefix")?;
    let found = service.store.prefix_usage(&request.context(), prefix, request.consistency()?).await?;
    let usage = &found.value;
    let revision = found.revision;
    let mut body = ResponseBody::default();
    body.push_str(&format!(r#"{{"revision":{revision},"keys":{},"bytes":{},"largest":["#, usage.keys, usage.bytes));
    for (index, part) in usage.largest.iter().enumerate() {
        body.push_str(if index == 0 { "{" } else { ",{" });
        write_field(encoding, if part.is_prefix { "prefix" } else { "key" }, &part.name, &mut body);
        body.push_str(&format!(r#","keys":{},"bytes":{}}}"#, part.keys, part.bytes));
    }
    body.push_str("]}");
    Ok(streamed_response_with_revision(&found, body))
}

/// `GET /clients`: measures the load of each client of this node for one second, and returns the
/// busiest clients.
pub(super) async fn list_busiest_clients(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&[])?;
    let context = request.context();
    let sample = || request.connection.as_ref().map(|own| own.load_of_all_clients()).unwrap_or_default();
    let before = sample();
    let started_at = Instant::now();
    sleep(LOAD_SAMPLE_DURATION.min(context.deadline.saturating_duration_since(started_at) / 2)).await;
    let after = sample();
    let seconds = started_at.elapsed().as_secs_f64().max(1e-3);
    service.users.local_users(&context, &Required::Admin).await?;
    let mut clients = Vec::from_iter(after.into_iter().map(|(client, now)| {
        let earlier = before.get(&client).copied().unwrap_or_default();
        let since = |count: fn(&LoadTotals) -> u64| count(&now).saturating_sub(count(&earlier));
        let load = MeasuredClientLoad {
            requests: since(|it| it.requests),
            received_bytes: since(|it| it.received_bytes),
            sent_bytes: since(|it| it.sent_bytes),
        };
        (client, now, load)
    }));
    clients.sort_by_key(|(_, now, load)| {
        Reverse((load.requests * REQUEST_WEIGHT_BYTES + load.received_bytes + load.sent_bytes, now.requests))
    });
    let rate = |count: u64| (count as f64 / seconds).round() as u64;
    let listed = clients.iter().take(LISTED_CLIENTS_MAX).map(|(ClientIdentity { host, user }, now, load)| {
        json!({
            "host": host, "user": user, "other_users": now.has_other_users, "connections": now.connections,
            "requests": now.requests, "requests_per_second": rate(load.requests),
            "received_bytes_per_second": rate(load.received_bytes), "sent_bytes_per_second": rate(load.sent_bytes),
        })
    });
    let listed: Vec<Value> = listed.collect();
    Ok(json_response(200, &json!({"node": service.monitor.node_number(), "count": clients.len(), "clients": listed})))
}
