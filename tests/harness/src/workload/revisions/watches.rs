//! Clients that watch. Each stream lasts a short time, and is resumed at any node.

use super::client::Client;
use super::transactions::{any_keys, any_revision};
use super::{SHUTDOWN_TIMEOUT, all_keys, grpc, json};
use crate::checker::revisions::history::{Act, Batch, CompactedNotice, Keys, Op, Outcome, Revision, Txn, Watch};
use crate::workload::grpc::{Call, Failure, WATCH};
use crate::workload::http::HttpRequest;
use crate::workload::protobuf::message;
use serde_json::Value;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// How long a stream lasts at most, in milliseconds. The longer ones get progress notifications,
/// and meet the faults.
const STREAM_MS: [u64; 4] = [200, 600, 1500, 3000];

/// A client of etcd's API asks for the progress of a watch that was silent for this long.
const PROGRESS_REQUEST_AFTER: Duration = Duration::from_millis(300);

/// Watches all keys without a gap, which gives the serial order.
pub(super) async fn record(mut client: Client<'_>) {
    let workload = client.workload;
    let mut next = 1;
    let mut end = None;
    while next <= workload.last.load(Ordering::Relaxed) {
        let now = workload.load.now();
        let last = workload.last.load(Ordering::Relaxed);
        if last != Revision::MAX && now > *end.get_or_insert(now + SHUTDOWN_TIMEOUT) {
            return workload
                .load
                .report_invalid_answer(format!("a watch stays at revision {next}, and does not show {last}"));
        }
        let should_continue = |next| {
            workload.recorded.fetch_max(next, Ordering::Relaxed);
            next <= workload.last.load(Ordering::Relaxed)
        };
        if let Some(resumed) = stream(&mut client, &all_keys(), next, should_continue).await {
            next = resumed;
        } else if next < workload.recorded.load(Ordering::Relaxed) {
            // Another watch has shown what this one missed.
            next = workload.recorded.load(Ordering::Relaxed);
        } else {
            let all = Txn::unconditional(vec![Op::Get { keys: all_keys(), revision: 0, limit: 0 }]);
            if let Outcome::Done { revision, .. } = client.ask(Act::Txn(all)).await {
                next = revision + 1;
            }
        }
    }
}

/// Follows some keys for a few streams, from the present or from any revision, and then others.
pub(super) async fn follow(mut client: Client<'_>) {
    let workload = client.workload;
    while !workload.is_stopped() {
        client.choose_user(50);
        let keys = any_keys(&mut client);
        let mut next = if client.random.percent(30) { 0 } else { any_revision(&mut client) };
        for _ in 0..client.random.within(1..4) {
            let Some(resumed) = stream(&mut client, &keys, next, |_| !workload.is_stopped()).await else { break };
            next = resumed;
            workload.pause(client.random.below(200)).await;
        }
    }
}

/// Records one stream, while `should_continue` with its next revision. Returns the revision from
/// which to resume, or `None` if that is compacted.
async fn stream(
    client: &mut Client<'_>,
    keys: &Keys,
    start: Revision,
    should_continue: impl Fn(Revision) -> bool,
) -> Option<Revision> {
    let load = client.workload.load;
    let node = load.any(&mut client.random);
    let previous = client.random.percent(50);
    let wait = Duration::from_millis(*client.random.pick(&STREAM_MS));
    let user = client.guest.as_ref().map(|guest| guest.user);
    let begin = load.now();
    let uses_grpc = client.random.percent(load.grpc_percent);
    let is_linearizable = !uses_grpc;
    let mut watch = Watch {
        node,
        user,
        begin,
        keys: keys.clone(),
        start,
        is_linearizable,
        previous,
        batches: Vec::new(),
        compacted: None,
    };
    if uses_grpc {
        // The client ends the stream, so reaching the timeout is no error.
        let _ = timeout(wait, receive_by_grpc(client, &mut watch, wait, should_continue)).await;
    } else {
        receive_by_http(client, &mut watch, wait, should_continue).await;
    }
    let next = watch.compacted.is_none().then(|| watch.batches.last().map_or(start, |batch| batch.next));
    if watch.batches.is_empty() {
        load.think(Duration::from_millis(20)).await;
    }
    client.workload.history().watches.push(watch);
    next
}

async fn receive_by_http(
    client: &Client<'_>,
    watch: &mut Watch,
    wait: Duration,
    should_continue: impl Fn(Revision) -> bool,
) {
    let load = client.workload.load;
    let node = watch.node;
    let (name, value) = json::keys(&watch.keys);
    let path = format!("/watch?{name}={value}&revision={}&previous={}", watch.start, watch.previous);
    let record_line = |status, text: &str| {
        let line = serde_json::from_str::<Value>(text).unwrap_or_default();
        let at = load.now();
        let events = line["events"].as_array().into_iter().flatten().map(json::event).collect();
        if let (200, Some(next), Some(events)) = (status, line["next"].as_i64(), events) {
            watch.batches.push(Batch { at, events, next });
            return should_continue(next);
        }
        match line["code"].as_str() {
            Some("compacted") => watch.compacted = Some(CompactedNotice { at, oldest: line["oldest"].as_i64() }),
            Some("unauthorized" | "forbidden") if !client.is_allowed() => {}
            Some("no_leader" | "no_answer" | "not_ready" | "removed" | "stopping" | "busy") => {}
            _ if json::refusal(status, &line) == Some(Outcome::Refused) => {}
            _ => load.report_invalid_answer(format!("{path} at node {node}: {status} {text:.300}")),
        }
        false
    };
    client.user_sender().stream(load.http_addresses[node], HttpRequest::new("GET", &path, ""), wait, record_line).await;
}

/// Records the responses of etcd's `Watch` call, until the stream or the connection ends.
async fn receive_by_grpc(
    client: &mut Client<'_>,
    watch: &mut Watch,
    wait: Duration,
    should_continue: impl Fn(Revision) -> bool,
) -> Result<(), Failure> {
    let load = client.workload.load;
    let token = client.user_sender().token().map(str::to_owned);
    let to = load.http_addresses[watch.node];
    let call = Call { to, path: WATCH, token: token.as_deref(), timeout: wait };
    let mut stream = client.grpc.open(call).await?;
    stream.send(grpc::watch_request(watch));
    loop {
        let Ok(response) = timeout(PROGRESS_REQUEST_AFTER, stream.next()).await else {
            stream.send(message().with(3, message()));
            continue;
        };
        let response = response?;
        let at = load.now();
        match grpc::watch_response(watch, &response) {
            Some(grpc::WatchResponse::Nothing) => {}
            Some(grpc::WatchResponse::Events { events, next }) => {
                watch.batches.push(Batch { at, events, next });
                if !should_continue(next) {
                    return Ok(());
                }
            }
            Some(grpc::WatchResponse::Compacted { oldest }) => {
                watch.compacted = Some(CompactedNotice { at, oldest: Some(oldest) });
                return Ok(());
            }
            Some(grpc::WatchResponse::Denied) if !client.is_allowed() => return Ok(()),
            Some(grpc::WatchResponse::Denied) | None => {
                load.report_invalid_answer(format!("{watch} gets {response:?}"));
                return Ok(());
            }
        }
    }
}
