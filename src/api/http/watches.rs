//! `/watch`: streams the changes to a range of keys, as lines of JSON.
//!
//! If a client stops reading, the node holds only two encoded chunks for it, plus the unsent events
//! of the current batch. These events share their keys and values with the store, so they take
//! little extra memory.

use super::encoding::KeyValueEncoding;
use super::errors::{ErrorCode, HttpError};
use super::records::{parse_key_range, saturating_i64, write_field, write_numeric_fields};
use super::request::HttpRequest;
use super::response::{self, HandlerResult};
use crate::api::body::{self, EventEncodingCache, ResponseBody};
use crate::service::{EventOptions, PolledEvents, Service, Watcher};
use futures_util::{StreamExt, stream};
use paxos_runtime::host::PerProcess;
use paxos_store::{Event, Record, Revision};
use std::time::Duration;
use tokio::time::Instant;
use warp::http::header::{CONNECTION, HeaderValue};

/// How often an idle watch sends a progress line, which tells the client the next revision that the
/// watch will deliver.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Writes the fields of `record` as members of a JSON object, without the enclosing braces.
fn write_record_fields(encoding: KeyValueEncoding, record: &Record, to: &mut ResponseBody) {
    write_field(encoding, "key", &record.key, to);
    write_numeric_fields(record, to);
    to.push_str(",");
    write_field(encoding, "val", &record.value, to);
}

fn write_event(encoding: KeyValueEncoding, Event { record, previous, .. }: &Event, to: &mut ResponseBody) {
    to.push_str(if record.exists() { r#"{"type":"put","# } else { r#"{"type":"delete","# });
    write_record_fields(encoding, record, to);
    if let Some(previous) = previous {
        to.push_str(r#","previous":{"#);
        write_record_fields(encoding, previous, to);
        to.push_str("}");
    }
    to.push_str("}");
}

fn progress_line(next: Revision) -> ResponseBody {
    format!("{{\"next\":{next}}}\n").into_bytes().into()
}

fn encode_events_line(encoding: KeyValueEncoding, events: PolledEvents) -> ResponseBody {
    static EVENT_ENCODING_CACHES: PerProcess<[EventEncodingCache; 2]> =
        PerProcess::new(|| [EventEncodingCache::new(), EventEncodingCache::new()]);
    let batch = &events.batch;
    let next = events.batch.cursor.next;
    if batch.events.is_empty() {
        return progress_line(next);
    }
    let mut body = ResponseBody::from(br#"{"events":["#.to_vec());
    let write = move |event: &_, to: &mut _| write_event(encoding, event, to);
    match batch
        .rest
        .is_none()
        .then(|| EVENT_ENCODING_CACHES.get()[encoding as usize].get_or_encode(&batch.events, ",", write))
        .flatten()
    {
        Some(bytes) => body.tail.extend_from_slice(&bytes),
        None => body.push_list(events, 0, ",", write),
    }
    body.push_str(&format!("],\"next\":{next}}}\n"));
    body
}

/// Waits for the next line of the watch's response. Also returns the watcher to use for the line
/// after it. If the line reports an error, the watch has ended, and the returned watcher is `None`.
async fn next_watch_response_line(
    encoding: KeyValueEncoding,
    watcher: Option<Watcher>,
) -> Option<(ResponseBody, Option<Watcher>)> {
    let mut watcher = watcher?;
    Some(match watcher.next_events(Instant::now() + PROGRESS_INTERVAL).await {
        Ok(events) => (encode_events_line(encoding, events), Some(watcher)),
        Err(error) => ([HttpError::from(error).body(), b"\n".into()].concat().into(), None),
    })
}

/// `GET /watch`: streams the changes of a range of keys, until an error ends the watch.
pub(super) async fn watch(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(&["key", "prefix", "end", "revision", "previous", "encoding"])?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let previous_records = request.bool_parameter("previous")?;
    let key = request.parameter("key")?;
    let prefix = request.parameter("prefix")?;
    let end = request.parameter("end")?;
    let keys =
        parse_key_range(encoding, key, prefix, end).map_err(|why| HttpError::new(ErrorCode::BadParameter, why))?;
    let mut started_watch = service
        .watches
        .watch(&request.context(), keys, request.number_parameter("revision")?.map_or(0, saturating_i64))
        .await?;
    started_watch.value.set_event_options(EventOptions { previous_records, ..EventOptions::default() });
    let first = stream::iter([progress_line(started_watch.value.next_revision())]);
    let lines = first
        .chain(stream::unfold(Some(started_watch.value), move |watcher| next_watch_response_line(encoding, watcher)));
    let memory = service.memory_gauge();
    let lines = StreamExt::map(lines, move |line| line.with_memory_gauge(memory));
    let mut response =
        response::with_revision(response::long_lived_response(body::to_chunk_stream(lines)), started_watch.revision);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(response::with_cluster_id(response, service.monitor.cluster_id()))
}
