//! Response bodies that are generated lazily, as the client reads them.
//!
//! A [`ResponseBody`] consists of parts that are already encoded, and parts that are encoded later,
//! directly from the store's memory. A response therefore needs memory for only one chunk, whatever
//! its size, and other clients are served between chunks.

use super::shares::PendingMessageGuard;
use crate::service::{MemoryHeldByResponse, PageIterator};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::unfold;
use parking_lot::Mutex;
use paxos_runtime::memory::Gauge;
use paxos_runtime::memory::MemoryPressure;
use paxos_store::{Event, Revision};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::Instant;

/// The target size in bytes of a chunk, the unit in which a response is generated and sent. A chunk
/// may be larger, because the last piece added to it is not split.
pub(super) const CHUNK_BYTES: usize = 32 << 10;
/// Maximum number of bytes of a value that are copied or encoded at once. It must be a multiple of
/// 3, so that the pieces of a longer value can be encoded in base64 separately.
const VALUE_PIECE_BYTES_MAX: usize = 12 << 10;
/// Maximum number of queued body parts or list elements that are processed to fill one chunk of a
/// response. This bounds the work per chunk even if they produce no output.
const PARTS_PER_CHUNK_MAX: usize = 256;
/// [`sum_item_bytes`] yields to other tasks each time it has scanned this many bytes.
const SCANNED_BYTES_PER_YIELD: usize = 1 << 20;
/// When memory is short, a response that has been sending for longer than this is aborted, because
/// it keeps an old version of the store in memory.
///
/// Exception: a response whose size is charged to its connection (see [`ResponseBody::pending`]) is
/// spared while that connection stays within its fair share of memory.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_secs(10);

/// A closure that appends the next piece of a body on each call, and returns whether more follows.
trait LazyWriter: FnMut(&mut ResponseBody) -> bool + Send + Sync {
    fn clone_boxed(&self) -> Box<dyn LazyWriter>;
}

impl<F: FnMut(&mut ResponseBody) -> bool + Clone + Send + Sync + 'static> LazyWriter for F {
    fn clone_boxed(&self) -> Box<dyn LazyWriter> {
        Box::new(self.clone())
    }
}

enum BodyPart {
    Encoded(Bytes),
    Lazy(Box<dyn LazyWriter>),
    External(Arc<dyn ChunkSource>),
}

/// A chunk from a [`ChunkSource`].
pub(super) struct SourceChunk {
    pub(super) bytes: Bytes,
    /// Whether more chunks follow.
    pub(super) has_more: bool,
}

/// A source of response chunks that is shared with another task. While the client is not reading,
/// that task may copy the unsent data or discard it. See `etcd/slow_reader.rs`.
pub(super) trait ChunkSource: Send + Sync {
    /// Returns the next chunk, of about `bytes` bytes.
    fn next_chunk(&self, bytes: usize) -> SourceChunk;

    /// Whether the remaining chunks were discarded, so that the response must be aborted.
    fn is_aborted(&self) -> bool;
}

impl Clone for BodyPart {
    fn clone(&self) -> BodyPart {
        match self {
            BodyPart::Encoded(bytes) => BodyPart::Encoded(bytes.clone()),
            BodyPart::Lazy(write) => BodyPart::Lazy(LazyWriter::clone_boxed(&**write)),
            BodyPart::External(chunks) => BodyPart::External(chunks.clone()),
        }
    }
}

/// A response body: a queue of parts, followed by a buffer that receives appended bytes.
#[derive(Clone, Default)]
pub(super) struct ResponseBody {
    parts: VecDeque<BodyPart>,
    /// The total length of `parts` in bytes. A part that is encoded only when it is sent counts
    /// with the length that was supplied when it was queued, which may be 0.
    length: usize,
    /// The encoded bytes that follow `parts`.
    pub(super) tail: Vec<u8>,
    /// When sending began. `None` before that, and for a body that fits in one chunk.
    started_at: Option<Instant>,
    /// What this body keeps in memory for the parts that it has not encoded yet, such as an old
    /// version of the store.
    pub(super) pinned_resource: MemoryHeldByResponse,
    /// The node's memory gauge. It is set when sending begins.
    pub(super) memory: Option<Gauge>,
    /// Counts this body's size towards the memory use of its connection, until the body is sent.
    pub(super) pending: Option<Arc<PendingMessageGuard>>,
}

/// Converts the store's `bytes` to [`Bytes`] without copying them.
pub(super) fn to_shared_bytes(bytes: paxos_store::Bytes) -> Bytes {
    struct StoreBytesOwner(paxos_store::Bytes);

    impl AsRef<[u8]> for StoreBytesOwner {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    if bytes.is_empty() { Bytes::new() } else { Bytes::from_owner(StoreBytesOwner(bytes)) }
}

/// Attaches `guard` to `bytes`. The guard is then dropped together with the bytes, which happens
/// after they have been written to the socket.
pub(super) fn attach_drop_guard(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct BytesWithGuard<G>(Bytes, #[allow(dead_code, reason = "it is only dropped")] G);

    impl<G> AsRef<[u8]> for BytesWithGuard<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(BytesWithGuard(bytes, guard))
}

/// Returns the total size of `items`, where `item_bytes` gives the size of one item. Yields to
/// other tasks periodically.
pub(super) async fn sum_item_bytes<P: PageIterator>(items: &P, mut item_bytes: impl FnMut(&P::Item) -> usize) -> usize {
    let mut items = items.clone();
    let mut sum = 0;
    let mut work = 0;
    while let Some(page) = items.next_page() {
        // Count each page as some work even if it is empty, so that this task also yields during a
        // long run of empty pages.
        work += SCANNED_BYTES_PER_YIELD / 16;
        for item in page.iter().map(Some).chain([None]) {
            if work >= SCANNED_BYTES_PER_YIELD {
                work = 0;
                yield_now().await;
            }
            let bytes = item.map_or(0, &mut item_bytes);
            sum += bytes;
            work += bytes;
        }
    }
    sum
}

impl From<Vec<u8>> for ResponseBody {
    fn from(tail: Vec<u8>) -> ResponseBody {
        ResponseBody { tail, ..ResponseBody::default() }
    }
}

impl ResponseBody {
    /// Attaches the node's `memory` gauge, so that sending can react to memory pressure.
    pub(super) fn with_memory_gauge(self, memory: Gauge) -> ResponseBody {
        ResponseBody { memory: Some(memory), ..self }
    }

    /// Creates a body that reads its bytes from `chunks`. Its length is unknown.
    pub(super) fn from_chunk_source(chunks: Arc<dyn ChunkSource>) -> ResponseBody {
        ResponseBody { parts: [BodyPart::External(chunks)].into(), ..ResponseBody::default() }
    }

    /// Returns the body's length in bytes. The result is correct only before the first chunk is
    /// taken. It also requires that each part that is encoded later was queued with its encoded
    /// length.
    pub(super) fn len(&self) -> usize {
        self.length + self.tail.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.is_fully_buffered() && self.tail.is_empty()
    }

    /// Whether the whole body is already encoded and lies in one contiguous buffer.
    pub(super) fn is_fully_buffered(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn push_str(&mut self, text: &str) {
        self.tail.extend_from_slice(text.as_bytes());
    }

    /// Moves the bytes buffered in `tail` to the end of `parts`, and then appends `part`, if given.
    /// `length` is added to the body's total length.
    fn queue_part(&mut self, length: usize, part: Option<BodyPart>) {
        self.length += self.tail.len() + length;
        if !self.tail.is_empty() {
            self.parts.push_back(BodyPart::Encoded(std::mem::take(&mut self.tail).into()));
        }
        self.parts.extend(part);
    }

    pub(super) fn append(&mut self, mut other: ResponseBody) {
        if !other.is_fully_buffered() {
            self.queue_part(other.length, None);
            self.parts.append(&mut other.parts);
            self.pinned_resource = self.pinned_resource.max(other.pinned_resource);
        }
        self.tail.append(&mut other.tail);
    }

    /// Appends `bytes` without encoding them. Long values are shared rather than copied.
    pub(super) fn push_bytes(&mut self, bytes: &paxos_store::Bytes) {
        match bytes.len() {
            ..=VALUE_PIECE_BYTES_MAX => self.tail.extend_from_slice(bytes),
            length => self.queue_part(length, Some(BodyPart::Encoded(to_shared_bytes(bytes.clone())))),
        }
    }

    /// Appends `bytes` as a JSON string: as escaped text if `is_text`, and otherwise in base64.
    pub(super) fn push_json_string(&mut self, bytes: &paxos_store::Bytes, is_text: bool) {
        /// Encodes up to [`VALUE_PIECE_BYTES_MAX`] of `bytes`. Returns the number of input bytes
        /// consumed.
        fn encode_value_piece(bytes: &[u8], is_text: bool, to: &mut Vec<u8>) -> usize {
            let part = &bytes[..bytes.len().min(VALUE_PIECE_BYTES_MAX)];
            let start = to.len();
            if !is_text {
                to.resize(start + part.len().div_ceil(3) * 4, 0);
                STANDARD
                    .encode_slice(part, &mut to[start..])
                    .expect("the base64 text should fit, because the buffer was resized for it");
                return part.len();
            }
            // A UTF-8 character that straddles the boundary is left for the next part.
            let text = part.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            serde_json::to_writer(&mut *to, text).expect("writing a string to memory as JSON should not fail");
            // Remove the quotes that serde_json has put around this piece.
            to.pop();
            to.remove(start);
            text.len().max(part.len().min(1))
        }

        self.push_str("\"");
        if bytes.len() <= VALUE_PIECE_BYTES_MAX {
            encode_value_piece(bytes, is_text, &mut self.tail);
        } else {
            let bytes = bytes.clone();
            let mut consumed = 0;
            let write = move |to: &mut ResponseBody| {
                consumed += encode_value_piece(&bytes[consumed..], is_text, &mut to.tail);
                consumed < bytes.len()
            };
            self.queue_part(0, Some(BodyPart::Lazy(Box::new(write))));
        }
        self.push_str("\"");
    }

    /// Appends a list whose items are encoded only when the client reads them. `write` encodes one
    /// item, and `separator` is placed between items. `length` is the encoded length of the whole
    /// list, or 0 if the caller does not need [`ResponseBody::len`].
    pub(super) fn push_list<P: PageIterator>(
        &mut self,
        mut items: P,
        length: usize,
        separator: &'static str,
        write: impl Fn(&P::Item, &mut ResponseBody) + Clone + Send + Sync + 'static,
    ) {
        self.pinned_resource = self.pinned_resource.max(items.pinned_resource());
        let mut page = Vec::new().into_iter();
        let mut next_separator = "";
        let write_next = move |to: &mut ResponseBody| match page.next() {
            Some(item) => {
                to.push_str(std::mem::replace(&mut next_separator, separator));
                write(&item, to);
                true
            }
            None => items.next_page().map(|next| page = next.into_iter()).is_some(),
        };
        self.queue_part(length, Some(BodyPart::Lazy(Box::new(write_next))));
    }

    /// Removes and returns the next chunk, of about `bytes` bytes. An empty chunk does not mean
    /// that the body has ended.
    pub(super) fn next_chunk(&mut self, bytes: usize) -> Bytes {
        if self.is_fully_buffered() {
            return std::mem::take(&mut self.tail).into();
        }
        self.queue_part(0, None);
        let mut chunk = Vec::new();
        for _ in 0..PARTS_PER_CHUNK_MAX {
            match self.parts.pop_front() {
                None => break,
                Some(BodyPart::Encoded(ready)) if ready.len() <= VALUE_PIECE_BYTES_MAX => {
                    chunk.extend_from_slice(&ready)
                }
                Some(BodyPart::Encoded(ready)) if chunk.is_empty() => return ready,
                Some(BodyPart::External(chunks)) if chunk.is_empty() => {
                    let SourceChunk { bytes: next, has_more } = chunks.next_chunk(bytes);
                    if has_more {
                        self.parts.push_front(BodyPart::External(chunks));
                    }
                    return next;
                }
                Some(part @ (BodyPart::Encoded(_) | BodyPart::External(_))) => {
                    self.parts.push_front(part);
                    break;
                }
                Some(BodyPart::Lazy(mut write)) => {
                    let mut next = ResponseBody::from(std::mem::take(&mut chunk));
                    if write(&mut next) {
                        self.parts.push_front(BodyPart::Lazy(write));
                    }
                    if next.is_fully_buffered() {
                        chunk = next.tail;
                    } else {
                        next.queue_part(0, None);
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

    /// Encodes the whole body into one buffer. Use this only for bodies that are known to be small.
    pub(super) fn into_vec(mut self) -> Vec<u8> {
        let mut all = Vec::new();
        while !self.is_fully_buffered() {
            all.extend_from_slice(&self.next_chunk(usize::MAX));
        }
        if all.is_empty() { self.tail } else { all }
    }

    /// Determines the length by encoding the whole body and discarding the output. Returns `None`
    /// if the length exceeds `max`, or if the response is aborted.
    pub(super) async fn measure_length(mut self, max: usize) -> Option<usize> {
        let mut length = 0;
        while !self.is_empty() && length <= max {
            length += self.next_chunk(CHUNK_BYTES).len();
            self.yield_and_check_for_abort().await.ok()?;
        }
        (length <= max).then_some(length)
    }

    /// Yields to other tasks between two chunks. Returns an error with the reason if the response
    /// must be aborted.
    pub(super) async fn yield_and_check_for_abort(&mut self) -> Result<(), String> {
        if self.is_empty() {
            self.pending = None;
            return Ok(());
        }
        let is_too_slow = self.started_at.get_or_insert_with(Instant::now).elapsed() > SLOW_RESPONSE_THRESHOLD
            && self.memory.is_some_and(|memory| memory.pressure() >= MemoryPressure::Short)
            && self.pending.as_ref().is_none_or(|pending| pending.share.bytes_over_fair_share() > 0);
        if is_too_slow || matches!(self.parts.front(), Some(BodyPart::External(chunks)) if chunks.is_aborted()) {
            return Err(
                "the response was aborted, because the client reads slowly and the node is short of memory".into()
            );
        }
        yield_now().await;
        Ok(())
    }
}

/// Converts `bodies` to a stream of chunks. At most two chunks are in memory at a time: the next
/// one is generated only after the connection has written an earlier one.
pub(super) fn to_chunk_stream(
    bodies: impl Stream<Item = ResponseBody> + Send + Sync + 'static,
) -> impl Stream<Item = Result<Bytes, String>> + Send + Sync + 'static {
    let state = (Box::pin(bodies), ResponseBody::default(), Arc::new(Semaphore::new(2)));
    unfold(state, |(mut bodies, mut body, chunk_permits)| async move {
        let permit = chunk_permits.clone().acquire_owned().await.ok()?;
        loop {
            if let Err(why) = body.yield_and_check_for_abort().await {
                return Some((Err(why), (bodies, ResponseBody::default(), chunk_permits)));
            }
            if body.is_empty() {
                body = futures_util::StreamExt::next(&mut bodies).await?;
            }
            let is_tight = body.memory.is_some_and(|memory| memory.pressure() >= MemoryPressure::Tight);
            let chunk = body.next_chunk(if is_tight { CHUNK_BYTES / 4 } else { CHUNK_BYTES });
            if !chunk.is_empty() {
                metrics::counter!("paxos_http_sent_bytes_total").increment(chunk.len() as u64);
                return Some((Ok(attach_drop_guard(chunk, permit)), (bodies, body, chunk_permits)));
            }
        }
    })
}

/// Caches the encodings of the most recent batches of events, so that a batch is encoded once for
/// all its watchers.
pub(super) struct EventEncodingCache(Mutex<VecDeque<CachedEventBatch>>);

/// Identifies an event in the [`EventEncodingCache`].
struct EventId {
    mod_revision: Revision,
    version: i64,
    /// Whether the event includes the previous record, which changes its encoding.
    has_previous: bool,
    key: paxos_store::Bytes,
}

impl EventId {
    fn new(event: &Event) -> EventId {
        EventId {
            mod_revision: event.record.mod_revision,
            version: event.record.version,
            has_previous: event.previous.is_some(),
            key: event.record.key.clone(),
        }
    }

    fn matches(&self, event: &Event) -> bool {
        self.mod_revision == event.record.mod_revision
            && self.version == event.record.version
            && self.has_previous == event.previous.is_some()
            && self.key == event.record.key
    }
}

struct CachedEventBatch {
    ids: Vec<EventId>,
    encoded: Bytes,
}

impl EventEncodingCache {
    /// Maximum total size of the records in one cached batch, in bytes.
    pub(super) const BATCH_BYTES_MAX: usize = 2 * CHUNK_BYTES;
    /// The maximum number of encoded batches of watch events that the cache holds.
    const CACHED_BATCHES_MAX: usize = 16;

    pub(super) const fn new() -> EventEncodingCache {
        EventEncodingCache(Mutex::new(VecDeque::new()))
    }

    /// Returns the cached encoding of `events`, or encodes them with `write`, separated by
    /// `separator`. Returns `None` if they are too large to cache.
    pub(super) fn get_or_encode(
        &self,
        events: &[Event],
        separator: &str,
        write: impl Fn(&Event, &mut ResponseBody),
    ) -> Option<Bytes> {
        let has_same_events = |batch: &&CachedEventBatch| {
            batch.ids.len() == events.len() && batch.ids.iter().zip(events).all(|(id, event)| id.matches(event))
        };
        let mut batches = self.0.lock();
        if let Some(batch) = batches.iter().find(has_same_events) {
            return Some(batch.encoded.clone());
        }
        let records = events.iter().flat_map(|event| [&event.record].into_iter().chain(&event.previous));
        if records.map(paxos_store::Record::size).sum::<usize>() > EventEncodingCache::BATCH_BYTES_MAX {
            return None;
        }
        let mut body = ResponseBody::default();
        let mut next_separator = "";
        for event in events {
            body.push_str(std::mem::replace(&mut next_separator, separator));
            write(event, &mut body);
        }
        let bytes = Bytes::from(body.into_vec());
        batches.truncate(EventEncodingCache::CACHED_BATCHES_MAX - 1);
        batches.push_front(CachedEventBatch { ids: events.iter().map(EventId::new).collect(), encoded: bytes.clone() });
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::InMemoryPages;

    #[test]
    fn strings_and_lists_come_out_the_same_in_chunks_of_any_size() {
        let texts = [
            "",
            "a\"\n",
            &"é\u{1}€".repeat(VALUE_PIECE_BYTES_MAX),
            &"x".repeat(VALUE_PIECE_BYTES_MAX),
            &"y".repeat(VALUE_PIECE_BYTES_MAX + 1),
        ];
        let texts: Vec<&str> = texts.into_iter().chain(std::iter::repeat_n("z", 1000)).collect();
        let items = InMemoryPages::from(Vec::from_iter(texts.iter().map(|text| paxos_store::Bytes::from(*text))));
        for (is_text, bytes) in [(true, 1), (true, CHUNK_BYTES), (false, 1), (false, CHUNK_BYTES)] {
            let mut body = ResponseBody::from(b"[".to_vec());
            let mut all = Vec::new();
            body.push_list(items.clone(), 0, ",", move |item, to| to.push_json_string(item, is_text));
            body.push_str("]");
            while !body.is_empty() {
                let chunk = body.next_chunk(bytes);
                assert!(chunk.len() <= bytes + 6 * VALUE_PIECE_BYTES_MAX, "{}", chunk.len());
                all.extend(chunk);
            }
            let expected = texts.iter().map(|text| if is_text { text.to_string() } else { STANDARD.encode(text) });
            assert_eq!(all, serde_json::to_vec(&Vec::from_iter(expected)).unwrap());
        }
    }
}
