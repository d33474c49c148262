//! `/watch`: the changes of a range of keys, as a stream of lines of JSON.
//!
//! A client that does not read holds two chunks, and the rest of one batch, whose keys and values
//! are those of the store and not copies.

use super::encoding::Encoding;
use super::errors::{ErrorCode, HttpError};
use super::records::{key_range, signed, write_field, write_numbers};
use super::request::HttpRequest;
use super::response::{self, Handled};
use crate::api::body::{self, Body, Encoded};
use crate::service::{Events, Service, Watcher};
use futures_util::{StreamExt, stream};
use paxos_model::mvcc::{Event, Record, Revision};
use std::time::Duration;
use tokio::time::Instant;
use warp::http::header::{CONNECTION, HeaderValue};

/// A watch without events says this often how far it has come.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Writes the fields of a record, without braces.
fn write_fields(encoding: Encoding, record: &Record, to: &mut Body) {
    write_field(encoding, "key", &record.key, to);
    write_numbers(record, to);
    to.text(",");
    write_field(encoding, "val", &record.value, to);
}

fn write_event(encoding: Encoding, Event { record, previous, .. }: &Event, to: &mut Body) {
    to.text(if record.exists() { r#"{"type":"put","# } else { r#"{"type":"delete","# });
    write_fields(encoding, record, to);
    if let Some(previous) = previous {
        to.text(r#","previous":{"#);
        write_fields(encoding, previous, to);
        to.text("}");
    }
    to.text("}");
}

fn progress(next: Revision) -> Body {
    format!("{{\"next\":{next}}}\n").into_bytes().into()
}

fn line(encoding: Encoding, events: Events) -> Body {
    static ENCODED: [Encoded; 2] = [Encoded::new(), Encoded::new()];
    let batch = &events.batch;
    let next = events.batch.cursor.next;
    if batch.events.is_empty() {
        return progress(next);
    }
    let mut body = Body::from(br#"{"events":["#.to_vec());
    let write = move |event: &_, to: &mut _| write_event(encoding, event, to);
    match batch.rest.is_none().then(|| ENCODED[encoding as usize].of(&batch.events, ",", write)).flatten() {
        Some(bytes) => body.end.extend_from_slice(&bytes),
        None => body.list((events, 0), ",", write),
    }
    body.text(&format!("],\"next\":{next}}}\n"));
    body
}

/// The next line, and the watcher unless an error has ended it.
async fn next_line(encoding: Encoding, watcher: Option<Watcher>) -> Option<(Body, Option<Watcher>)> {
    let mut watcher = watcher?;
    Some(match watcher.next(Instant::now() + PROGRESS_EVERY).await {
        Ok(events) => (line(encoding, events), Some(watcher)),
        Err(error) => ([HttpError::from(error).body(), b"\n".into()].concat().into(), None),
    })
}

/// `GET /watch`: streams the changes of a range of keys, until an error ends the watch.
pub(super) async fn watch(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&["key", "prefix", "end", "revision", "previous", "encoding"])?;
    let encoding = Encoding::of(request)?;
    let wants_previous = request.flag("previous")?;
    let named = [request.parameter("key")?, request.parameter("prefix")?, request.parameter("end")?];
    let keys = key_range(encoding, named).map_err(|why| HttpError::new(ErrorCode::BadParameter, why))?;
    let mut begun =
        service.watches.watch(&request.context(), keys, request.number("revision")?.map_or(0, signed)).await?;
    begun.value.set_wants_previous(wants_previous);
    let first = stream::iter([progress(begun.value.next_revision())]);
    let lines = first.chain(stream::unfold(Some(begun.value), move |watcher| next_line(encoding, watcher)));
    let memory = service.memory();
    let lines = StreamExt::map(lines, move |line| line.within(memory));
    let mut response = response::with_revision(response::endless(body::chunks(lines)), begun.revision);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(response::with_cluster_id(response, service.monitor.cluster_id()))
}
