//! etcd's `Watch` service. One stream carries any number of watches.
//!
//! The store determines the events and the progress of each watch. In a response with events or
//! progress, the header's revision means that all events up to that revision have been sent. There
//! is one exception under `paxos-etcd`, as in etcd: a response with events that are older than
//! their watch carries the store's current revision.

use super::answers::{EVENT_TYPE_DELETE, EVENT_TYPE_PUT, Events, event_len};
use super::call::{Call, LongLivedCallGuard};
use super::encoding::WireFormat;
use super::inbox::RequestReceiver;
use super::kv::key_range;
use super::messages::{WatchCreateRequest, WatchResponse};
use super::outbox::ResponseSender;
use super::slow_reader::{CLIENT_READ_STALL_TIMEOUT, wait_for_large_compaction};
use super::status::{CLIENT_STALLED, REVISION_COMPACTED, Status};
use super::watch_requests::{ReadyWatchRequest, RequestQueue};
use crate::api::body;
use crate::api::shares::MemoryReservation;
use crate::service::{
    self, Error, EventOptions, MemoryHeldByResponse, PageIterator, ReadBarrierPosition, SharedPollResult, WatchArrival,
    WatchGroup, WatchPollResult,
};
use futures_util::future::OptionFuture;
use paxos_runtime::memory::MemoryPressure;
use paxos_store::{Event, Revision};
use std::collections::BTreeMap;
use std::mem::replace;
use std::pin::pin;
use tokio::sync::watch::Receiver;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

/// The watch ID in a response that concerns no watch, or all watches.
const NO_WATCH_ID: i64 = -1;
/// Maximum size of the events in one message, in bytes, when a large watch response is split into
/// fragments.
const FRAGMENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of events in one message when a large watch response is split into fragments.
const FRAGMENT_EVENTS_MAX: usize = 4096;
/// Maximum number of event batches that are fetched in a row for a lagging watch. If the watch
/// still lags after that, a progress request gets no response.
const CATCH_UP_BATCHES_MAX: usize = 16;
/// The approximate size limit, in bytes, up to which the event batches of a lagging watch are
/// merged into one response, if the client can accept large responses.
const LARGE_MERGED_RESPONSE_BYTES: usize = 16 << 20;
/// The size limit, in bytes, for a response that merges several event batches of a lagging watch.
/// This lower limit applies if the client may reject large responses, or if the node is short of
/// memory.
const SMALL_MERGED_RESPONSE_BYTES: usize = 256 << 10;
/// The approximate memory of an event, excluding its keys and values, in bytes.
const EVENT_MEMORY_OVERHEAD_BYTES: usize = 2 * size_of::<Event>();

struct Watch {
    id: i64,
    /// Whether the client chose the watch ID.
    has_client_id: bool,
    wants_progress: bool,
    accepts_fragments: bool,
    /// Whether the watch has had no events since the last progress interval.
    is_quiet: bool,
    /// The store's revision when the watch was created.
    created: Revision,
    /// The revision last sent to the client, in an event or a progress notification. If the client
    /// reconnects, it resumes the watch after this revision or a later one.
    reported_revision: Revision,
    _reservation: MemoryReservation,
}

impl Watch {
    fn record_sent_events(&mut self, last: Option<Revision>) {
        self.is_quiet = false;
        self.reported_revision = last.unwrap_or(self.reported_revision);
    }
}

/// Copies the remaining `events`, so that they no longer keep their version of the store in memory.
/// Returns the memory reserved for the copy, or `None` if the connection cannot reserve that much.
async fn copy_out_of_store(events: &mut service::PolledEvents, call: &Call) -> Option<MemoryReservation> {
    let bytes = body::sum_item_bytes(events, |event| EVENT_MEMORY_OVERHEAD_BYTES + event_len(event)).await;
    let reservation = call.share.reserve(bytes)?;
    let mut all = Vec::new();
    while let Some(page) = events.next_page() {
        all.extend(page);
        yield_now().await;
    }
    events.replace_unread_events(all);
    Some(reservation)
}

/// The state of one `Watch` call.
struct WatchStream<'a> {
    call: &'a Call,
    outbox: &'a ResponseSender,
    group: WatchGroup,
    /// The stream's watches, keyed by their internal numbers. These are assigned by the stream's
    /// watch group, and differ from the watch IDs that the client sees.
    watches: BTreeMap<u64, Watch>,
    /// Maps each watch ID that the client sees to the watch's internal number, its key in
    /// `watches`.
    numbers: BTreeMap<i64, u64>,
    next_id: i64,
    /// Marks the call as long-lived while the stream has watches.
    long_lived: Option<LongLivedCallGuard>,
}

/// The next thing that a stream does. Each may wait for the client to read.
enum StreamTask {
    Answer(ReadyWatchRequest),
    Deliver(SharedPollResult),
    /// Sends progress to the watches that had no events in the last progress interval.
    NotifyQuietWatches,
    /// Sends progress to the watches whose clients would resume before this revision.
    NotifyWatchesBefore(Revision),
}

pub(super) async fn watch(call: &Call, inbox: &mut RequestReceiver, outbox: &ResponseSender) -> Result<(), Status> {
    outbox.send_headers()?;
    let group = call.service().watches.new_watch_group();
    let progress_interval = call.service().watches.progress_interval();
    let mut stream = WatchStream {
        call,
        outbox,
        group,
        watches: BTreeMap::new(),
        numbers: BTreeMap::new(),
        next_id: 0,
        long_lived: None,
    };
    let mut ticks = interval_at(Instant::now() + progress_interval, progress_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut requests = RequestQueue::new(call, inbox);
    let mut has_requests = true;
    let mut expiring = None;
    let mut idle_eviction = None;
    let mut was_used = false;
    // Keep the stream open while the client may send requests or still has watches. At the JSON
    // gateway, a stream that has had a watch stays open even after that. A gRPC stream must end
    // then, because the Java client cancels its watches, closes its side, and waits for the node to
    // end the stream.
    while has_requests || !stream.watches.is_empty() || outbox.format() == WireFormat::Json && was_used {
        if stream.watches.is_empty() {
            stream.long_lived = None;
            idle_eviction.get_or_insert_with(|| Box::pin(call.wait_until_evicted()));
        } else {
            idle_eviction = None;
            was_used = true;
        }
        let needs_ticks = expiring.is_some();
        let task = tokio::select! {
            request = requests.next(), if has_requests => {
                let Some(request) = request? else {
                    has_requests = false;
                    continue;
                };
                if !needs_ticks && matches!(&request, ReadyWatchRequest::Create(create, ..) if create.progress_notify) {
                    ticks.reset();
                    expiring = Some(call.service().watches.subscribe_to_expiring_revision());
                }
                StreamTask::Answer(request)
            }
            polled = stream.group.next_events() => StreamTask::Deliver(polled),
            _ = ticks.tick(), if needs_ticks => StreamTask::NotifyQuietWatches,
            Some(revision) = next_changed_revision(&mut expiring) => StreamTask::NotifyWatchesBefore(revision),
            Some(()) = OptionFuture::from(idle_eviction.as_mut()) => return Err(CLIENT_STALLED),
        };
        // Boxed, so that an idle stream does not hold the memory of this future.
        requests.read_during(Box::pin(stream.run(task)).as_mut()).await?;
    }
    Ok(())
}

async fn next_changed_revision(values: &mut Option<Receiver<Revision>>) -> Option<Revision> {
    let values = values.as_mut()?;
    values.changed().await.ok()?;
    Some(*values.borrow())
}

/// Formats `error` as a `cancel_reason`, in the form that Go clients expect. Returns `Err` if the
/// error must end the whole stream instead.
fn to_cancel_reason(call: &Call, error: Error) -> Result<String, Status> {
    let cancels = matches!(error, Error::Rejected(..) | Error::Store(_)) && !call.has_invalid_certificate();
    let status = call.remap_auth_error_if_no_token(error.into());
    if !cancels {
        return Err(status);
    }
    call.audit_if_denied("/etcdserverpb.Watch/Watch", &status);
    Ok(format!("rpc error: code = {:?} desc = {}", status.code, status.message))
}

impl WatchStream<'_> {
    async fn run(&mut self, task: StreamTask) -> Result<(), Status> {
        match task {
            StreamTask::Answer(ReadyWatchRequest::Create(create, reservation, arrival, confirmed)) => {
                Box::pin(self.create_watch(create, reservation, arrival, confirmed)).await
            }
            StreamTask::Answer(ReadyWatchRequest::Cancel(id)) => self.cancel_watch(id).await,
            StreamTask::Answer(ReadyWatchRequest::Progress) => self.answer_progress_request().await,
            StreamTask::Deliver(polled) => self.deliver_to_watches(polled.numbers, polled.events).await,
            StreamTask::NotifyQuietWatches => {
                self.send_progress_notifications(|watch| replace(&mut watch.is_quiet, true)).await
            }
            StreamTask::NotifyWatchesBefore(revision) => {
                self.send_progress_notifications(|watch| watch.reported_revision < revision).await
            }
        }
    }

    fn empty_response(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.call.response_header(revision), watch_id, ..WatchResponse::default() }
    }

    /// Whether to send `events` the way etcd sends past events: merged into large responses, with
    /// the store's current revision in the header. True if the node runs as `paxos-etcd`, and the
    /// first event happened before the watch with the internal number `number` was created.
    fn sends_past_events_like_etcd(&self, number: u64, events: &service::PolledEvents) -> bool {
        let first = events.batch.events.first().map(|event| event.record.mod_revision);
        self.call.service().uses_etcd_flags() && first.is_some_and(|first| first <= self.watches[&number].created)
    }

    /// Whether the response with `events` may exceed the 4 MiB that most clients accept.
    fn allows_large_response(&self, number: u64, events: &service::PolledEvents) -> bool {
        self.watches[&number].accepts_fragments || self.sends_past_events_like_etcd(number, events)
    }

    fn response_for_events(
        &self,
        watch_id: i64,
        sends_past_events_like_etcd: bool,
        events: &service::PolledEvents,
    ) -> WatchResponse {
        self.empty_response(
            watch_id,
            if sends_past_events_like_etcd { events.revision } else { events.batch.cursor.next - 1 },
        )
    }

    async fn refuse_watch_creation(&self, revision: Revision, cancel_reason: String) -> Result<(), Status> {
        let response = self.empty_response(NO_WATCH_ID, revision);
        self.outbox.send(WatchResponse { created: true, canceled: true, cancel_reason, ..response }).await
    }

    async fn create_watch(
        &mut self,
        request: WatchCreateRequest,
        reservation: MemoryReservation,
        arrival: Option<WatchArrival>,
        confirmed: ReadBarrierPosition,
    ) -> Result<(), Status> {
        let keys = key_range(if request.key.is_empty() { &[0] } else { &request.key }, &request.range_end);
        let invalid_reason = match () {
            () if request.start_revision < 0 => Some(REVISION_COMPACTED.message),
            () if !keys.contains(&keys.key) => Some("mvcc: watcher range is empty".into()),
            () if request.watch_id != 0 && self.numbers.contains_key(&request.watch_id) => {
                Some("mvcc: duplicate watch ID provided on the WatchStream".into())
            }
            () => None,
        };
        let options = EventOptions {
            puts: !request.filters.contains(&EVENT_TYPE_PUT),
            deletions: !request.filters.contains(&EVENT_TYPE_DELETE),
            previous_records: request.prev_kv,
        };
        let context = self.call.context();
        let added = match invalid_reason {
            None => self.group.add(&context, arrival, confirmed, keys, request.start_revision, options).await,
            Some(invalid_reason) => match self.call.service().monitor.applied_revision(&context).await {
                Ok(revision) => return self.refuse_watch_creation(revision, invalid_reason.into()).await,
                Err(error) => Err(error),
            },
        };
        let added = match added {
            Ok(added) => added,
            Err(error) => return self.refuse_watch_creation(0, to_cancel_reason(self.call, error)?).await,
        };
        let mut id = request.watch_id;
        if id == 0 {
            while self.numbers.contains_key(&self.next_id) {
                self.next_id += 1;
            }
            id = self.next_id;
            self.next_id += 1;
        }
        let watch = Watch {
            id,
            has_client_id: request.watch_id != 0,
            wants_progress: request.progress_notify,
            accepts_fragments: request.fragment,
            is_quiet: true,
            created: added.revision,
            reported_revision: if request.start_revision > 0 { request.start_revision - 1 } else { added.revision },
            _reservation: reservation,
        };
        if self.long_lived.is_none() {
            self.long_lived = Some(self.call.mark_long_lived()?);
        }
        self.numbers.insert(id, added.value);
        self.watches.insert(added.value, watch);
        self.outbox.send(WatchResponse { created: true, ..self.empty_response(id, added.revision) }).await
    }

    fn remove_watch(&mut self, id: i64) -> Option<Revision> {
        let number = self.numbers.remove(&id)?;
        self.watches.remove(&number);
        Some(self.group.remove(number))
    }

    async fn cancel_watch(&mut self, id: i64) -> Result<(), Status> {
        let Some(known) = self.remove_watch(id) else { return Ok(()) };
        let revision = self.call.service().monitor.applied_revision(&self.call.context()).await.unwrap_or(known);
        self.outbox.send(WatchResponse { canceled: true, ..self.empty_response(id, revision) }).await
    }

    /// Sends `events` to each watch whose internal number is in `numbers`. If the batch is small,
    /// the events are encoded only once, and the messages are combined into a few HTTP/2 frames.
    async fn deliver_to_watches(
        &mut self,
        numbers: Vec<u64>,
        events: Result<service::PolledEvents, Error>,
    ) -> Result<(), Status> {
        let is_open = |number| self.watches.contains_key(number);
        let is_whole = |it: &service::PolledEvents| {
            (it.batch.progress.is_some() || numbers.len() > 1)
                && it.batch.rest.is_none()
                && it.batch.events.iter().map(event_len).sum::<usize>() <= FRAGMENT_BYTES_MAX
        };
        let whole = match events {
            Ok(events) if numbers.iter().all(is_open) && is_whole(&events) => events,
            events => {
                for (number, events) in numbers.iter().copied().zip(std::iter::repeat_n(events, numbers.len())) {
                    self.send_polled_events(WatchPollResult { number, events }).await?;
                }
                return Ok(());
            }
        };
        let format = self.outbox.format();
        let mut ids = Vec::new();
        for number in &numbers {
            if let Some(watch) = self.watches.get_mut(number) {
                watch.record_sent_events(whole.batch.events.last().map(|event| event.record.mod_revision));
                ids.push(watch.id);
            }
        }
        let sends_past_events_like_etcd =
            numbers.iter().all(|number| self.sends_past_events_like_etcd(*number, &whole));
        let head = self.response_for_events(NO_WATCH_ID, sends_past_events_like_etcd, &whole);
        let events = Events::new(format, whole.batch.events);
        let message = move |watch_id| events.encode_response(format, &WatchResponse { watch_id, ..head.clone() });
        self.outbox.send_encoded_messages(ids.into_iter().map(message)).await
    }

    /// Sends the polled events to their watch, merged with further batches if the watch lags. If
    /// `polled` holds an error instead, tells the client why the watch has ended.
    ///
    /// If a watch starts at a past revision, etcd sends all its missed events in one response,
    /// which may exceed the client's size limit. `paxos-etcd` imitates that. The `node` binary
    /// sends such large responses only to watches that accept fragments.
    async fn send_polled_events(&mut self, polled: WatchPollResult) -> Result<(), Status> {
        let WatchPollResult { number, events } = polled;
        if !self.watches.contains_key(&number) {
            return Ok(());
        }
        let mut events = match events {
            Ok(events) => events,
            Err(error) => return self.end_watch_with_error(number, error).await,
        };
        // Merged events are encoded all at once, and stay in memory until the client has read them.
        // So allow a large merged response only while the node has plenty of free memory.
        let allows_large_response = self.allows_large_response(number, &events)
            && self.call.service().memory_gauge().pressure() == MemoryPressure::Low;
        let max_bytes = if allows_large_response { LARGE_MERGED_RESPONSE_BYTES } else { SMALL_MERGED_RESPONSE_BYTES };
        for _ in 0..CATCH_UP_BATCHES_MAX {
            let batch = &mut events.batch;
            let has_capacity = batch.events.iter().map(event_len).sum::<usize>() < max_bytes;
            let can_merge = has_capacity && batch.progress.is_none() && batch.rest.is_none();
            let next_batch = if can_merge { self.group.poll(number) } else { None };
            match next_batch {
                Some(Ok(mut next)) => {
                    next.batch.events.splice(..0, std::mem::take(&mut batch.events));
                    events = next;
                }
                Some(Err(error)) => {
                    self.send_events(number, events).await?;
                    return self.end_watch_with_error(number, error).await;
                }
                None => break,
            }
        }
        self.send_events(number, events).await
    }

    async fn send_events(&mut self, number: u64, mut events: service::PolledEvents) -> Result<(), Status> {
        let is_large = events.batch.rest.is_some()
            || events.batch.events.iter().map(event_len).sum::<usize>() > FRAGMENT_BYTES_MAX;
        // The batch may exceed the client's message size limit. Send the events of the earlier
        // revisions in a separate message, since those of the last revision alone may fit.
        if is_large
            && !self.allows_large_response(number, &events)
            && let Some(earlier) = events.split_off_earlier_revisions()
        {
            self.send_as_one_response(number, earlier).await?;
        }
        self.send_as_one_response(number, events).await
    }

    async fn send_as_one_response(&mut self, number: u64, mut events: service::PolledEvents) -> Result<(), Status> {
        let Watch { id, accepts_fragments, .. } = self.watches[&number];
        let last_revision = events.batch.events.last().map(|it| it.record.mod_revision);
        let format = self.outbox.format();
        let head = self.response_for_events(id, self.sends_past_events_like_etcd(number, &events), &events);
        let last = if accepts_fragments {
            let events = Box::pin(self.send_fragments(events, &head)).await?;
            (!events.is_empty()).then(|| Events::new(format, events).encode_response(format, &head))
        } else if events.batch.rest.is_some() {
            Events::from_pages(events).await.map(|events| events.encode_response(format, &head))
        } else {
            events
                .next_page()
                .filter(|it| !it.is_empty())
                .map(|events| Events::new(format, events).encode_response(format, &head))
        };
        if last.is_some() {
            self.watches.entry(number).and_modify(|watch| watch.record_sent_events(last_revision));
        }
        self.outbox.send_encoded_messages(last).await
    }

    /// Splits the events `wanted` into fragments, and sends all but the last. Returns the events of
    /// the last fragment, which the caller sends.
    async fn send_fragments(
        &self,
        mut wanted: service::PolledEvents,
        head: &WatchResponse,
    ) -> Result<Vec<Event>, Status> {
        let format = self.outbox.format();
        let head = WatchResponse { fragment: true, ..head.clone() };
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut _copied = None;
        let mut outdated = (wanted.pinned_resource() != MemoryHeldByResponse::Nothing)
            .then(|| Box::pin(wait_for_large_compaction(self.call.service(), || false)));
        while let Some(page) = wanted.next_page() {
            let _pending = self.call.share.track_pending_message(page.iter().map(event_len).sum());
            for event in page {
                bytes += event_len(&event);
                if !events.is_empty() && (bytes > FRAGMENT_BYTES_MAX || events.len() == FRAGMENT_EVENTS_MAX) {
                    let fragment = Events::new(format, std::mem::take(&mut events)).encode_response(format, &head);
                    let mut sent = pin!(self.outbox.send_encoded_messages([fragment]));
                    loop {
                        // The unsent events may keep an old version of the store in memory. After a
                        // compaction, copy them to release that version, as `slow_reader.rs` does.
                        // If there is no memory for the copy, abort the call once the client stops
                        // reading.
                        let keeps_old_version =
                            outdated.is_none() && wanted.pinned_resource() != MemoryHeldByResponse::Nothing;
                        tokio::select! {
                            sent = &mut sent => break sent?,
                            Some(()) = OptionFuture::from(outdated.as_mut()) => {
                                _copied = copy_out_of_store(&mut wanted, self.call).await;
                                outdated = None;
                            }
                            () = sleep(CLIENT_READ_STALL_TIMEOUT), if keeps_old_version => return Err(self.outbox.abort()),
                        }
                    }
                    bytes = event_len(&event);
                }
                events.push(event);
            }
            if wanted.batch.rest.is_some() {
                yield_now().await;
            }
        }
        Ok(events)
    }

    /// Cancels a watch because of `error`, and notifies the client.
    async fn end_watch_with_error(&mut self, number: u64, error: Error) -> Result<(), Status> {
        let Watch { id, has_client_id, .. } = self.watches[&number];
        // As in etcd, if a compaction ends a watch whose ID the client chose, that ID stays in use
        // until the client cancels the watch.
        if has_client_id && matches!(error, Error::Store(paxos_store::Error::Compacted(_))) {
            self.group.remove(number);
        } else {
            self.remove_watch(id);
        }
        let mut response = WatchResponse { canceled: true, ..self.empty_response(id, 0) };
        match error {
            Error::Store(paxos_store::Error::Compacted(oldest)) => response.compact_revision = oldest,
            _ => response.cancel_reason = to_cancel_reason(self.call, error)?,
        }
        self.outbox.send(response).await
    }

    /// Sends a progress notification to each watch that was created with `progress_notify` and for
    /// which `needs_progress` returns true. A watch with undelivered events gets those instead.
    async fn send_progress_notifications(&mut self, needs_progress: impl Fn(&mut Watch) -> bool) -> Result<(), Status> {
        let is_due = |watch: &mut Watch| needs_progress(watch) && watch.wants_progress;
        let due = self.watches.iter_mut().filter_map(|(number, watch)| is_due(watch).then_some((*number, watch.id)));
        for (number, id) in due.collect::<Vec<_>>() {
            let Some(batch) = self.group.poll(number) else { continue };
            match batch.as_ref().ok().filter(|it| it.batch.events.is_empty()).and_then(|it| it.batch.progress) {
                Some(revision) => {
                    self.watches.entry(number).and_modify(|watch| watch.reported_revision = revision);
                    self.outbox.send(self.empty_response(id, revision)).await?;
                }
                None => self.send_polled_events(WatchPollResult { number, events: batch }).await?,
            }
        }
        Ok(())
    }

    /// Answers a progress request with the revision that all watches have reached. As in etcd,
    /// there is no response if the stream has no watch, or if a watch lags or starts in the future.
    async fn answer_progress_request(&mut self) -> Result<(), Status> {
        self.group.catch_up(&self.call.context()).await;
        for _ in 0..CATCH_UP_BATCHES_MAX {
            let (batches, progress) = self.group.poll_all();
            let has_moved = !batches.is_empty();
            for polled in batches {
                self.send_polled_events(polled).await?;
            }
            match progress {
                Some(revision) => return self.outbox.send(self.empty_response(NO_WATCH_ID, revision)).await,
                None if has_moved => {}
                None => break,
            }
        }
        Ok(())
    }
}
