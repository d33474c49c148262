//! The bytes of an answer, which are made as the client takes them.
//!
//! A [`Body`] has parts that are written already, and parts that are written later from the store's
//! own memory. So an answer costs a chunk and not its size, and other clients run between chunks.

use super::shares::Pending;
use crate::service::{Paged, Pins};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::unfold;
use paxos_model::mvcc::{self, Event, Revision};
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::Pressure;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::Instant;

/// A chunk ends with the part in which it has reached this many bytes.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// A longer value is not copied at once. Base64 needs a multiple of 3.
const PART_BYTES: usize = 12 << 10;
/// The most parts or items for one chunk. Some write nothing.
const STEPS_MAX: usize = 256;
/// Other tasks run after so many bytes were looked at.
const TURN_BYTES: usize = 1 << 20;
/// An answer keeps the state that it is made from. A node that is short of memory gives up one that
/// has taken this long, unless it is [`Body::pending`] within its connection's share.
const SLOW: Duration = Duration::from_secs(10);

/// Writes a little with each call, and returns whether more follows.
trait Later: FnMut(&mut Body) -> bool + Send + Sync {
    fn boxed(&self) -> Box<dyn Later>;
}

impl<F: FnMut(&mut Body) -> bool + Clone + Send + Sync + 'static> Later for F {
    fn boxed(&self) -> Box<dyn Later> {
        Box::new(self.clone())
    }
}

enum Part {
    Ready(Bytes),
    Later(Box<dyn Later>),
    External(Arc<dyn Chunks>),
}

/// A part of a body that another task may change while the client is not reading.
pub(super) trait Chunks: Send + Sync {
    /// As [`Body::next_chunk`], and whether more follows.
    fn next_chunk(&self, bytes: usize) -> (Bytes, bool);

    /// Whether the rest was dropped, so that the answer must break off.
    fn is_given_up(&self) -> bool;
}

impl Clone for Part {
    fn clone(&self) -> Part {
        match self {
            Part::Ready(bytes) => Part::Ready(bytes.clone()),
            Part::Later(write) => Part::Later(Later::boxed(&**write)),
            Part::External(chunks) => Part::External(chunks.clone()),
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Body {
    parts: VecDeque<Part>,
    /// The length of `parts`, if that of each was told.
    length: usize,
    /// What follows them.
    pub(super) end: Vec<u8>,
    /// When the first of several chunks was made.
    begun: Option<Instant>,
    pub(super) pins: Pins,
    /// Set when it begins to be sent.
    pub(super) memory: Option<Gauge>,
    /// Counts it towards its connection until it is sent.
    pub(super) pending: Option<Arc<Pending>>,
}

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

/// The same bytes, which keep `guard` until they are written.
pub(super) fn guarded(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Owner<G>(Bytes, #[allow(dead_code, reason = "it is only dropped")] G);

    impl<G> AsRef<[u8]> for Owner<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Owner(bytes, guard))
}

/// The sum of `bytes` over all of `items`. Other tasks run meanwhile.
pub(super) async fn sum<P: Paged>(items: &P, mut bytes: impl FnMut(&P::Item) -> usize) -> usize {
    let mut items = items.clone();
    let mut sum = 0;
    let mut work = 0;
    while let Some(page) = items.next_page() {
        work += TURN_BYTES / 16;
        for item in page.iter().map(Some).chain([None]) {
            if work >= TURN_BYTES {
                work = 0;
                yield_now().await;
            }
            let bytes = item.map_or(0, &mut bytes);
            (sum, work) = (sum + bytes, work + bytes);
        }
    }
    sum
}

impl From<Vec<u8>> for Body {
    fn from(end: Vec<u8>) -> Body {
        Body { end, ..Body::default() }
    }
}

impl Body {
    /// The same body, to be sent by a node with this `memory`.
    pub(super) fn within(self, memory: Gauge) -> Body {
        Body { memory: Some(memory), ..self }
    }

    /// A body that takes its bytes from `chunks`. It does not know its length.
    pub(super) fn external(chunks: Arc<dyn Chunks>) -> Body {
        Body { parts: [Part::External(chunks)].into(), ..Body::default() }
    }

    /// The length before the first chunk is taken, if that of each later part was told.
    pub(super) fn len(&self) -> usize {
        self.length + self.end.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.is_written() && self.end.is_empty()
    }

    /// Whether all of it is in `end`.
    pub(super) fn is_written(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn text(&mut self, text: &str) {
        self.end.extend_from_slice(text.as_bytes());
    }

    fn push(&mut self, length: usize, part: Option<Part>) {
        self.length += self.end.len() + length;
        if !self.end.is_empty() {
            self.parts.push_back(Part::Ready(std::mem::take(&mut self.end).into()));
        }
        self.parts.extend(part);
    }

    pub(super) fn append(&mut self, mut other: Body) {
        if !other.is_written() {
            self.push(other.length, None);
            self.parts.append(&mut other.parts);
            self.pins = self.pins.max(other.pins);
        }
        self.end.append(&mut other.end);
    }

    /// Appends `bytes` as they are.
    pub(super) fn raw(&mut self, bytes: &mvcc::Bytes) {
        match bytes.len() {
            ..=PART_BYTES => self.end.extend_from_slice(bytes),
            length => self.push(length, Some(Part::Ready(shared(bytes.clone())))),
        }
    }

    /// Appends a string of JSON with `bytes` in base64, or as the text that they are.
    pub(super) fn string(&mut self, bytes: &mvcc::Bytes, is_text: bool) {
        /// Returns how many of the `bytes` it has written.
        fn write_part(bytes: &[u8], is_text: bool, to: &mut Vec<u8>) -> usize {
            let part = &bytes[..bytes.len().min(PART_BYTES)];
            let start = to.len();
            if !is_text {
                to.resize(start + part.len().div_ceil(3) * 4, 0);
                STANDARD.encode_slice(part, &mut to[start..]).expect("there is room");
                return part.len();
            }
            // A character that is cut goes to the next part.
            let text = part.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            serde_json::to_writer(&mut *to, text).expect("text can be written as JSON");
            to.pop();
            to.remove(start);
            text.len().max(part.len().min(1))
        }

        self.text("\"");
        if bytes.len() <= PART_BYTES {
            write_part(bytes, is_text, &mut self.end);
        } else {
            let bytes = bytes.clone();
            let mut done = 0;
            let write = move |to: &mut Body| {
                done += write_part(&bytes[done..], is_text, &mut to.end);
                done < bytes.len()
            };
            self.push(0, Some(Part::Later(Box::new(write))));
        }
        self.text("\"");
    }

    /// Appends what `write` makes of each of `items`, with `between` between them.
    pub(super) fn list<P: Paged>(
        &mut self,
        (mut items, length): (P, usize),
        between: &'static str,
        write: impl Fn(&P::Item, &mut Body) + Clone + Send + Sync + 'static,
    ) {
        self.pins = self.pins.max(items.pins());
        let mut page = Vec::new().into_iter();
        let mut before = "";
        let write_next = move |to: &mut Body| match page.next() {
            Some(item) => {
                to.text(std::mem::replace(&mut before, between));
                write(&item, to);
                true
            }
            None => items.next_page().map(|next| page = next.into_iter()).is_some(),
        };
        self.push(length, Some(Part::Later(Box::new(write_next))));
    }

    /// The next chunk of about `bytes`, which may be empty although more follows.
    pub(super) fn next_chunk(&mut self, bytes: usize) -> Bytes {
        if self.is_written() {
            return std::mem::take(&mut self.end).into();
        }
        self.push(0, None);
        let mut chunk = Vec::new();
        for _ in 0..STEPS_MAX {
            match self.parts.pop_front() {
                None => break,
                Some(Part::Ready(ready)) if ready.len() <= PART_BYTES => chunk.extend_from_slice(&ready),
                Some(Part::Ready(ready)) if chunk.is_empty() => return ready,
                Some(Part::External(chunks)) if chunk.is_empty() => {
                    let (next, has_more) = chunks.next_chunk(bytes);
                    if has_more {
                        self.parts.push_front(Part::External(chunks));
                    }
                    return next;
                }
                Some(part @ (Part::Ready(_) | Part::External(_))) => {
                    self.parts.push_front(part);
                    break;
                }
                Some(Part::Later(mut write)) => {
                    let mut next = Body::from(std::mem::take(&mut chunk));
                    if write(&mut next) {
                        self.parts.push_front(Part::Later(write));
                    }
                    if next.is_written() {
                        chunk = next.end;
                    } else {
                        next.push(0, None);
                        next.parts.into_iter().rev().for_each(|part| self.parts.push_front(part));
                    }
                }
            }
            if chunk.len() >= bytes {
                break;
            }
        }
        chunk.into()
    }

    /// All of a body that is known to be small.
    pub(super) fn into_vec(mut self) -> Vec<u8> {
        let mut all = Vec::new();
        while !self.is_written() {
            all.extend_from_slice(&self.next_chunk(usize::MAX));
        }
        if all.is_empty() { self.end } else { all }
    }

    /// The length, found by writing all of it in vain. `None` if it is above `most`.
    pub(super) async fn measure(mut self, most: usize) -> Option<usize> {
        let mut length = 0;
        while !self.is_empty() && length <= most {
            length += self.next_chunk(CHUNK_BYTES).len();
            self.pause().await.ok()?;
        }
        (length <= most).then_some(length)
    }

    /// Lets other tasks run, unless nothing is left. An error says why the answer is given up.
    pub(super) async fn pause(&mut self) -> Result<(), String> {
        if self.is_empty() {
            self.pending = None;
            return Ok(());
        }
        let is_in_the_way = self.begun.get_or_insert_with(Instant::now).elapsed() > SLOW
            && self.memory.is_some_and(|memory| memory.pressure() >= Pressure::Short)
            && self.pending.as_ref().is_none_or(|pending| pending.share.excess() > 0);
        if is_in_the_way || matches!(self.parts.front(), Some(Part::External(chunks)) if chunks.is_given_up()) {
            return Err("the client reads slowly, and the node is short of memory".into());
        }
        yield_now().await;
        Ok(())
    }
}

/// The chunks of `bodies`. Each is made only once the connection has written the last but one.
pub(super) fn chunks(
    bodies: impl Stream<Item = Body> + Send + Sync + 'static,
) -> impl Stream<Item = Result<Bytes, String>> + Send + Sync + 'static {
    let state = (Box::pin(bodies), Body::default(), Arc::new(Semaphore::new(2)));
    unfold(state, |(mut bodies, mut body, turns)| async move {
        let turn = turns.clone().acquire_owned().await.ok()?;
        loop {
            if let Err(why) = body.pause().await {
                return Some((Err(why), (bodies, Body::default(), turns)));
            }
            if body.is_empty() {
                body = futures_util::StreamExt::next(&mut bodies).await?;
            }
            let is_tight = body.memory.is_some_and(|memory| memory.pressure() >= Pressure::Tight);
            let chunk = body.next_chunk(if is_tight { CHUNK_BYTES / 4 } else { CHUNK_BYTES });
            if !chunk.is_empty() {
                metrics::counter!("paxos_http_sent_bytes_total").increment(chunk.len() as u64);
                return Some((Ok(guarded(chunk, turn)), (bodies, body, turns)));
            }
        }
    })
}

/// The encodings of the last few events, so that all their watchers share one.
pub(super) struct Encoded(Mutex<VecDeque<(Vec<EventId>, Bytes)>>);

/// Tells an event from all others, and says whether it has the previous record.
type EventId = (Revision, i64, bool, mvcc::Bytes);

impl Encoded {
    /// The most bytes of events that are kept together.
    pub(super) const BYTES_MAX: usize = 2 * CHUNK_BYTES;
    const KEPT: usize = 16;

    pub(super) const fn new() -> Encoded {
        Encoded(Mutex::new(VecDeque::new()))
    }

    /// What `write` makes of each of `events`, with `between` between them. `None` if they are too
    /// large to keep.
    pub(super) fn of(&self, events: &[Event], between: &str, write: impl Fn(&Event, &mut Body)) -> Option<Bytes> {
        let is = |(id, it): (&EventId, &Event)| {
            (id.0, id.1, id.2, &id.3)
                == (it.record.mod_revision, it.record.version, it.previous.is_some(), &it.record.key)
        };
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, bytes)) =
            kept.iter().find(|(ids, _)| ids.len() == events.len() && ids.iter().zip(events).all(is))
        {
            return Some(bytes.clone());
        }
        let records = events.iter().flat_map(|event| [&event.record].into_iter().chain(&event.previous));
        if records.map(mvcc::Record::size).sum::<usize>() > Encoded::BYTES_MAX {
            return None;
        }
        let mut body = Body::default();
        let mut before = "";
        for event in events {
            body.text(std::mem::replace(&mut before, between));
            write(event, &mut body);
        }
        let bytes = Bytes::from(body.into_vec());
        let id = |it: &Event| (it.record.mod_revision, it.record.version, it.previous.is_some(), it.record.key.clone());
        kept.truncate(Encoded::KEPT - 1);
        kept.push_front((events.iter().map(id).collect(), bytes.clone()));
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Listed;

    #[test]
    fn strings_and_lists_come_out_the_same_in_chunks_of_any_size() {
        let texts = ["", "a\"\n", &"é\u{1}€".repeat(PART_BYTES), &"x".repeat(PART_BYTES), &"y".repeat(PART_BYTES + 1)];
        let texts: Vec<&str> = texts.into_iter().chain(std::iter::repeat_n("z", 1000)).collect();
        let items = Listed::from(Vec::from_iter(texts.iter().map(|text| mvcc::Bytes::from(*text))));
        for (is_text, bytes) in [(true, 1), (true, CHUNK_BYTES), (false, 1), (false, CHUNK_BYTES)] {
            let mut body = Body::from(b"[".to_vec());
            let mut all = Vec::new();
            body.list((items.clone(), 0), ",", move |item, to| to.string(item, is_text));
            body.text("]");
            while !body.is_empty() {
                let chunk = body.next_chunk(bytes);
                assert!(chunk.len() <= bytes + 6 * PART_BYTES, "{}", chunk.len());
                all.extend(chunk);
            }
            let shown = texts.iter().map(|text| if is_text { text.to_string() } else { STANDARD.encode(text) });
            assert_eq!(all, serde_json::to_vec(&Vec::from_iter(shown)).unwrap());
        }
    }
}
