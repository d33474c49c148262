//! `/watch`: the changes of a range of keys, as a stream of lines of JSON.
//!
//! A line is written in chunks, and each chunk only once the connection has taken the one before.
//! So a client that does not read holds one chunk, and the rest of one batch, whose keys and values
//! are those of the store and not copies.

use super::encoding::{Encoding, base64};
use super::errors::{ErrorCode, HttpError};
use super::records::{Form, Shown, key_range, signed};
use super::request::HttpRequest;
use super::response::{self, Handled};
use crate::service::{Service, Watcher};
use futures_util::stream;
use paxos_model::mvcc::{Bytes, Event, Record, Revision};
use std::iter::{Peekable, once};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use warp::http::header::{CONNECTION, HeaderValue};

/// A watch without events says this often how far it has come.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// A chunk ends with the part in which it has reached this many bytes.
const CHUNK_BYTES: usize = 16 << 10;
/// The most bytes of a value in one part. Base64 needs a multiple of 3.
const PART_BYTES: usize = 12 << 10;

/// The parts of a line, each of which is made when it is asked for.
type Parts = Box<dyn Iterator<Item = String> + Send + Sync>;

/// The inside of the JSON string for `value`.
fn value_parts(value: Bytes, is_text: bool) -> impl Iterator<Item = String> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let rest = Some(&value[done..]).filter(|rest| !rest.is_empty())?;
        let part = &rest[..rest.len().min(PART_BYTES)];
        if !is_text {
            done += part.len();
            return Some(base64(part));
        }
        // A character that is cut goes to the next part.
        let text = part.utf8_chunks().next()?.valid();
        done += text.len();
        let quoted = serde_json::to_string(text).expect("text can be written as JSON");
        Some(quoted[1..quoted.len() - 1].to_owned())
    })
}

/// The fields of a record, without braces.
fn record_parts(encoding: Encoding, record: Record) -> impl Iterator<Item = String> {
    let object = serde_json::to_string(&Shown::new(encoding, &record).without_value()).expect("a record is JSON");
    let form = Form::of(encoding, &record.value);
    let (head, is_text) =
        (format!("{},\"{}\":\"", &object[1..object.len() - 1], form.val()), matches!(form, Form::Text(_)));
    once(head).chain(value_parts(record.value, is_text)).chain(once("\"".into()))
}

fn event_parts(encoding: Encoding, record: Record, previous: Option<Record>) -> impl Iterator<Item = String> {
    let head = format!("{{\"type\":\"{}\",", if record.exists() { "put" } else { "delete" });
    let previous = previous.into_iter().flat_map(move |previous| {
        once(",\"previous\":{".into()).chain(record_parts(encoding, previous)).chain(once("}".into()))
    });
    once(head).chain(record_parts(encoding, record)).chain(previous).chain(once("}".into()))
}

fn line(encoding: Encoding, wants_previous: bool, events: Vec<Event>, next: Revision) -> Parts {
    if events.is_empty() {
        return Box::new(once(format!("{{\"next\":{next}}}\n")));
    }
    let events = events.into_iter().enumerate().flat_map(move |(index, Event { record, previous, .. })| {
        let before = if index == 0 { "{\"events\":[" } else { "," };
        once(before.into()).chain(event_parts(encoding, record, previous.filter(|_| wants_previous)))
    });
    Box::new(events.chain(once(format!("],\"next\":{next}}}\n"))))
}

/// A part of the body. Its permit comes back when the connection has taken it.
struct Chunk {
    text: String,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// The body of the response.
struct Lines {
    /// `None` after the error that ends the stream.
    watcher: Option<Watcher>,
    encoding: Encoding,
    wants_previous: bool,
    /// What is left of the line that is being sent.
    line: Option<Peekable<Parts>>,
    /// Has one permit while no chunk is under way.
    turn: Arc<Semaphore>,
}

impl Lines {
    async fn next_line(&mut self) -> Option<Parts> {
        Some(match self.watcher.as_mut()?.next(Instant::now() + PROGRESS_EVERY).await {
            Ok(batch) => line(self.encoding, self.wants_previous, batch.events, batch.cursor.next),
            Err(error) => {
                self.watcher = None;
                Box::new(once(format!("{}\n", String::from_utf8_lossy(&HttpError::from(error).body()))))
            }
        })
    }

    async fn next_chunk(&mut self) -> Option<bytes::Bytes> {
        let permit = self.turn.clone().acquire_owned().await.ok()?;
        let mut line = match self.line.take() {
            Some(rest) => rest,
            None => self.next_line().await?.peekable(),
        };
        let mut text = String::new();
        while let Some(part) = line.next_if(|_| text.len() < CHUNK_BYTES) {
            text.push_str(&part);
        }
        self.line = line.peek().is_some().then_some(line);
        metrics::counter!("paxos_http_sent_bytes_total").increment(text.len() as u64);
        Some(bytes::Bytes::from_owner(Chunk { text, _permit: permit }))
    }
}

/// `GET /watch`: streams the changes of a range of keys, until an error ends the watch.
pub(super) async fn watch(service: &Service, request: &HttpRequest, _: &str) -> Handled {
    request.allow_parameters(&["key", "prefix", "end", "revision", "previous", "encoding"])?;
    let (encoding, wants_previous) = (Encoding::of(request)?, request.flag("previous")?);
    let named = [request.parameter("key")?, request.parameter("prefix")?, request.parameter("end")?];
    let keys = key_range(encoding, named).map_err(|why| HttpError::new(ErrorCode::BadParameter, why))?;
    let mut begun =
        service.watches.watch(&request.context(), keys, request.number("revision")?.map_or(0, signed)).await?;
    begun.value.set_wants_previous(wants_previous);
    let first = line(encoding, wants_previous, Vec::new(), begun.value.next_revision()).peekable();
    let (revision, turn) = (begun.revision, Arc::new(Semaphore::new(1)));
    let lines = Lines { watcher: Some(begun.value), encoding, wants_previous, line: Some(first), turn };
    let chunks = stream::unfold(lines, |mut lines| async { Some((lines.next_chunk().await?, lines)) });
    let mut response = response::with_revision(response::endless(chunks), revision);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(response::with_cluster_id(response, service.monitor.cluster_id()))
}
