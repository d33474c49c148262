//! etcd's `Watch` service. One stream carries any number of watches.
//!
//! The store determines the events and the progress of each watch. In a response with events or
//! progress, the header's revision means that all events up to that revision have been sent. There
//! is one exception under `paxos-etcd`, as in etcd: a response with events that are older than
//! their watch carries the store's current revision.

use super::answers::{DELETE, Events, PUT, event_len, event_type};
use super::call::{Call, LongLivedGuard};
use super::encoding::WireFormat;
use super::inbox::Inbox;
use super::kv::key_range;
use super::messages::{WatchCreateRequest, WatchResponse};
use super::outbox::Outbox;
use super::slow_reader::{READ_TIMEOUT, until_outdated};
use super::status::{COMPACTED, STALLED, Status};
use super::watch_requests::{Request, RequestQueue};
use crate::api::body;
use crate::api::shares::Reservation;
use crate::service::{self, BarrierPosition, Error, Paged, PinnedResource, PollResult, WatchGroup};
use futures_util::future::OptionFuture;
use paxos_model::mvcc::{self, Event, Revision};
use paxos_runtime::memory::Pressure;
use std::collections::BTreeMap;
use std::mem::replace;
use std::pin::pin;
use tokio::sync::watch::Receiver;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

/// The watch ID in a response that concerns no watch, or all watches.
const NO_ID: i64 = -1;
/// Maximum size of the events in one fragment, in bytes.
const FRAGMENT_BYTES: usize = 1 << 20;
/// Maximum number of events in one fragment.
const FRAGMENT_EVENTS: usize = 4096;
/// Maximum number of batches that a watch may need to catch up. If it needs more, a progress
/// request gets no response.
const CATCH_UP_BATCHES_MAX: usize = 16;
/// While a watch catches up, its batches are merged into responses of about this many bytes, if the
/// client can accept large responses.
const MERGED_BYTES_MAX: usize = 16 << 20;
/// The size of a merged response that every client accepts, in bytes.
const MERGED_BYTES_SAFE: usize = 256 << 10;
/// The approximate memory of an event, excluding its keys and values, in bytes.
const EVENT_BYTES: usize = 2 * size_of::<Event>();

struct Watch {
    id: i64,
    /// Whether the client chose the watch ID.
    has_client_id: bool,
    /// The types of events that the client wants.
    filter: EventFilter,
    wants_progress: bool,
    accepts_fragments: bool,
    /// Whether the watch has had no events since the last progress interval.
    is_quiet: bool,
    /// The store's revision when the watch was created.
    created: Revision,
    /// The revision last reported to the client. After a reconnect, the client resumes after this
    /// revision or a later one.
    reported: Revision,
    _reservation: Reservation,
}

impl Watch {
    fn note_events(&mut self, last: Option<Revision>) {
        self.is_quiet = false;
        self.reported = last.unwrap_or(self.reported);
    }
}

/// The types of events that a watch receives.
#[derive(Clone, Copy)]
struct EventFilter {
    puts: bool,
    deletes: bool,
}

impl EventFilter {
    fn accepts(self, event: &Event) -> bool {
        if event_type(event) == PUT { self.puts } else { self.deletes }
    }

    fn accepts_all(self) -> bool {
        self.puts && self.deletes
    }
}

/// A batch of events, restricted to the types that a watch wants.
#[derive(Clone)]
struct FilteredEvents {
    events: service::Events,
    filter: EventFilter,
}

impl Paged for FilteredEvents {
    type Item = Event;

    fn next_page(&mut self) -> Option<Vec<Event>> {
        let mut page = self.events.next_page()?;
        page.retain(|event| self.filter.accepts(event));
        Some(page)
    }

    fn pins(&self) -> PinnedResource {
        self.events.pins()
    }
}

impl FilteredEvents {
    /// Copies the remaining events, so that they no longer keep their version of the store in
    /// memory. Returns `None` if they do not fit in the connection's memory share.
    async fn copy(&mut self, call: &Call) -> Option<Reservation> {
        let reservation = call.share.reserve(body::total_bytes(self, |event| EVENT_BYTES + event_len(event)).await)?;
        let mut all = Vec::new();
        while let Some(page) = self.next_page() {
            all.extend(page);
            yield_now().await;
        }
        self.events.replace_pages(all);
        Some(reservation)
    }
}

/// The state of one `Watch` call.
struct WatchStream<'a> {
    call: &'a Call,
    outbox: &'a Outbox,
    group: WatchGroup,
    /// The watches, by their number in `group`.
    watches: BTreeMap<u64, Watch>,
    /// Maps the client's watch IDs to numbers in `group`.
    numbers: BTreeMap<i64, u64>,
    next_id: i64,
    /// Marks the call as long-lived while the stream has watches.
    long_lived: Option<LongLivedGuard>,
}

pub(super) async fn watch(call: &Call, inbox: &mut Inbox, outbox: &Outbox) -> Result<(), Status> {
    outbox.open()?;
    let group = call.service().watches.group();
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
    // Watches continue after the client's last request, and a stream continues after its last
    // watch. The Java client closes a stream by ending both its requests and its watches, and then
    // waits for the node to end the stream.
    while has_requests || !stream.watches.is_empty() || outbox.format() == WireFormat::Json && was_used {
        if stream.watches.is_empty() {
            stream.long_lived = None;
            idle_eviction.get_or_insert_with(|| Box::pin(call.until_call_evicted()));
        } else {
            idle_eviction = None;
            was_used = true;
        }
        let needs_ticks = expiring.is_some();
        tokio::select! {
            request = requests.next(), if has_requests => match request? {
                Some(Request::Create(create, reservation, confirmed)) => {
                    if create.progress_notify && !needs_ticks {
                        ticks.reset();
                        expiring = Some(call.service().watches.expiring());
                    }
                    Box::pin(stream.create(create, reservation, confirmed)).await?;
                }
                Some(Request::Cancel(id)) => stream.cancel(id).await?,
                Some(Request::Progress) => stream.report_all().await?,
                None => has_requests = false,
            },
            (numbers, batch) = stream.group.next() => stream.deliver_to_all(numbers, batch).await?,
            _ = ticks.tick(), if needs_ticks => stream.report(|watch| replace(&mut watch.is_quiet, true)).await?,
            Some(revision) = next_value(&mut expiring) => stream.report(|watch| watch.reported < revision).await?,
            Some(()) = OptionFuture::from(idle_eviction.as_mut()) => return Err(STALLED),
        }
    }
    Ok(())
}

async fn next_value(values: &mut Option<Receiver<Revision>>) -> Option<Revision> {
    let values = values.as_mut()?;
    values.changed().await.ok()?;
    Some(*values.borrow())
}

/// Formats `error` as a `cancel_reason`, in the form that Go clients expect. Returns `Err` if the
/// error must end the whole stream instead.
fn reason(call: &Call, error: Error) -> Result<String, Status> {
    let cancels = matches!(error, Error::Rejected(..) | Error::Store(_)) && !call.has_lost_certificate();
    let status = call.adjust_error_for_caller(error.into());
    if !cancels {
        return Err(status);
    }
    call.note_if_denied("/etcdserverpb.Watch/Watch", &status);
    Ok(format!("rpc error: code = {:?} desc = {}", status.code, status.message))
}

impl WatchStream<'_> {
    fn response(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.call.header(revision), watch_id, ..WatchResponse::default() }
    }

    /// Whether the node runs as `paxos-etcd` and `events` begin before their watch was created.
    fn is_in_past(&self, number: u64, events: &service::Events) -> bool {
        let first = events.batch.events.first().map(|event| event.record.mod_revision);
        self.call.service().is_like_etcd() && first.is_some_and(|first| first <= self.watches[&number].created)
    }

    /// Whether the response with `events` may exceed the 4 MiB that most clients accept.
    fn allows_large_response(&self, number: u64, events: &service::Events) -> bool {
        self.watches[&number].accepts_fragments || self.is_in_past(number, events)
    }

    fn head(&self, watch_id: i64, is_in_past: bool, events: &service::Events) -> WatchResponse {
        self.response(watch_id, if is_in_past { events.revision } else { events.batch.cursor.next - 1 })
    }

    async fn refuse(&self, revision: Revision, cancel_reason: String) -> Result<(), Status> {
        let response = self.response(NO_ID, revision);
        self.outbox.send(WatchResponse { created: true, canceled: true, cancel_reason, ..response }).await
    }

    async fn create(
        &mut self,
        request: WatchCreateRequest,
        reservation: Reservation,
        confirmed: BarrierPosition,
    ) -> Result<(), Status> {
        let keys = key_range(if request.key.is_empty() { &[0] } else { &request.key }, &request.range_end);
        let invalid_reason = match () {
            () if request.start_revision < 0 => Some(COMPACTED.message),
            () if !keys.contains(&keys.key) => Some("mvcc: watcher range is empty".into()),
            () if request.watch_id != 0 && self.numbers.contains_key(&request.watch_id) => {
                Some("mvcc: duplicate watch ID provided on the WatchStream".into())
            }
            () => None,
        };
        let context = self.call.context();
        let added = match invalid_reason {
            None => self.group.add(&context, confirmed, keys, request.start_revision, request.prev_kv).await,
            Some(invalid_reason) => match self.call.service().monitor.revision(&context).await {
                Ok(revision) => return self.refuse(revision, invalid_reason.into()).await,
                Err(error) => Err(error),
            },
        };
        let added = match added {
            Ok(added) => added,
            Err(error) => return self.refuse(0, reason(self.call, error)?).await,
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
            filter: EventFilter { puts: !request.filters.contains(&PUT), deletes: !request.filters.contains(&DELETE) },
            wants_progress: request.progress_notify,
            accepts_fragments: request.fragment,
            is_quiet: true,
            created: added.revision,
            reported: if request.start_revision > 0 { request.start_revision - 1 } else { added.revision },
            _reservation: reservation,
        };
        if self.long_lived.is_none() {
            self.long_lived = Some(self.call.long_lived()?);
        }
        self.numbers.insert(id, added.value);
        self.watches.insert(added.value, watch);
        self.outbox.send(WatchResponse { created: true, ..self.response(id, added.revision) }).await
    }

    fn remove(&mut self, id: i64) -> Option<Revision> {
        let number = self.numbers.remove(&id)?;
        self.watches.remove(&number);
        Some(self.group.remove(number))
    }

    async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        let Some(known) = self.remove(id) else { return Ok(()) };
        let revision = self.call.service().monitor.revision(&self.call.context()).await.unwrap_or(known);
        self.outbox.send(WatchResponse { canceled: true, ..self.response(id, revision) }).await
    }

    /// Delivers `events` to several watches. If all of them receive the same events, their messages
    /// share frames.
    async fn deliver_to_all(
        &mut self,
        numbers: Vec<u64>,
        events: Result<service::Events, Error>,
    ) -> Result<(), Status> {
        let wants_all = |number| self.watches.get(number).is_some_and(|watch| watch.filter.accepts_all());
        let is_whole = |it: &service::Events| {
            (it.batch.progress.is_some() || numbers.len() > 1)
                && it.batch.rest.is_none()
                && it.batch.events.iter().map(event_len).sum::<usize>() <= FRAGMENT_BYTES
        };
        let whole = match events {
            Ok(events) if numbers.iter().all(wants_all) && is_whole(&events) => events,
            events => {
                for polled in numbers.iter().copied().zip(std::iter::repeat_n(events, numbers.len())) {
                    self.deliver(polled).await?;
                }
                return Ok(());
            }
        };
        let format = self.outbox.format();
        let mut ids = Vec::new();
        for number in &numbers {
            if let Some(watch) = self.watches.get_mut(number) {
                watch.note_events(whole.batch.events.last().map(|event| event.record.mod_revision));
                ids.push(watch.id);
            }
        }
        let is_in_past = numbers.iter().all(|number| self.is_in_past(*number, &whole));
        let head = self.head(NO_ID, is_in_past, &whole);
        let events = Events::new(format, whole.batch.events);
        let message = move |watch_id| events.message(format, &WatchResponse { watch_id, ..head.clone() });
        self.outbox.send_each(ids.into_iter().map(message)).await
    }

    /// Sends the events of a batch, or tells the client why its watch has ended.
    ///
    /// etcd sends all missed events of a watch that starts in the past in one response. That may
    /// exceed the client's size limit, so the `node` binary does the same only for watches that
    /// accept fragments.
    async fn deliver(&mut self, (number, events): PollResult) -> Result<(), Status> {
        if !self.watches.contains_key(&number) {
            return Ok(());
        }
        let mut events = match events {
            Ok(events) => events,
            Err(error) => return self.end(number, error).await,
        };
        // Merged events are encoded all at once, and stay in memory until the client has read them.
        // So merge many only while memory is plentiful.
        let allows_large_response =
            self.allows_large_response(number, &events) && self.call.service().memory().pressure() == Pressure::Low;
        let max_bytes = if allows_large_response { MERGED_BYTES_MAX } else { MERGED_BYTES_SAFE };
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
                    self.send(number, events).await?;
                    return self.end(number, error).await;
                }
                None => break,
            }
        }
        self.send(number, events).await
    }

    async fn send(&mut self, number: u64, mut events: service::Events) -> Result<(), Status> {
        let is_large =
            events.batch.rest.is_some() || events.batch.events.iter().map(event_len).sum::<usize>() > FRAGMENT_BYTES;
        // Send the earlier revisions separately, since the last revision alone may still fit in one
        // message.
        if is_large
            && !self.allows_large_response(number, &events)
            && let Some(earlier) = events.split_off_earlier()
        {
            self.send_as_one(number, earlier).await?;
        }
        self.send_as_one(number, events).await
    }

    async fn send_as_one(&mut self, number: u64, events: service::Events) -> Result<(), Status> {
        let Watch { id, filter, accepts_fragments, .. } = self.watches[&number];
        let last_revision = events.batch.events.iter().rfind(|it| filter.accepts(it)).map(|it| it.record.mod_revision);
        let format = self.outbox.format();
        let head = self.head(id, self.is_in_past(number, &events), &events);
        let mut wanted = FilteredEvents { events, filter };
        let last = if accepts_fragments {
            let events = Box::pin(self.send_fragments(wanted, &head)).await?;
            (!events.is_empty()).then(|| Events::new(format, events).message(format, &head))
        } else if wanted.events.batch.rest.is_some() {
            Events::from_pages(wanted).await.map(|events| events.message(format, &head))
        } else {
            wanted
                .next_page()
                .filter(|it| !it.is_empty())
                .map(|events| Events::new(format, events).message(format, &head))
        };
        if last.is_some() {
            self.watches.entry(number).and_modify(|watch| watch.note_events(last_revision));
        }
        self.outbox.send_each(last).await
    }

    /// Sends all fragments except the last, and returns the events for the last one.
    async fn send_fragments(&self, mut wanted: FilteredEvents, head: &WatchResponse) -> Result<Vec<Event>, Status> {
        let format = self.outbox.format();
        let head = WatchResponse { fragment: true, ..head.clone() };
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut _copied = None;
        let mut outdated =
            (wanted.pins() != PinnedResource::Nothing).then(|| Box::pin(until_outdated(self.call.service(), || false)));
        while let Some(page) = wanted.next_page() {
            let _pending = self.call.share.pending(page.iter().map(event_len).sum());
            for event in page {
                bytes += event_len(&event);
                if !events.is_empty() && (bytes > FRAGMENT_BYTES || events.len() == FRAGMENT_EVENTS) {
                    let fragment = Events::new(format, std::mem::take(&mut events)).message(format, &head);
                    let mut sent = pin!(self.outbox.send_each([fragment]));
                    loop {
                        // As in `slow_reader.rs`: after a compaction, copy the remaining events. If
                        // they do not fit, abort the call once the client stops reading.
                        let keeps_old_version = outdated.is_none() && wanted.pins() != PinnedResource::Nothing;
                        tokio::select! {
                            sent = &mut sent => break sent?,
                            Some(()) = OptionFuture::from(outdated.as_mut()) => {
                                _copied = wanted.copy(self.call).await;
                                outdated = None;
                            }
                            () = sleep(READ_TIMEOUT), if keeps_old_version => return Err(self.outbox.abort()),
                        }
                    }
                    bytes = event_len(&event);
                }
                events.push(event);
            }
            if wanted.events.batch.rest.is_some() {
                yield_now().await;
            }
        }
        Ok(events)
    }

    /// Cancels a watch because of `error`, and notifies the client.
    async fn end(&mut self, number: u64, error: Error) -> Result<(), Status> {
        let Watch { id, has_client_id, .. } = self.watches[&number];
        // As in etcd, an ID that the client chose stays in use after a compaction, until the client
        // cancels it.
        if has_client_id && matches!(error, Error::Store(mvcc::Error::Compacted(_))) {
            self.group.remove(number);
        } else {
            self.remove(id);
        }
        let mut response = WatchResponse { canceled: true, ..self.response(id, 0) };
        match error {
            Error::Store(mvcc::Error::Compacted(oldest)) => response.compact_revision = oldest,
            _ => response.cancel_reason = reason(self.call, error)?,
        }
        self.outbox.send(response).await
    }

    /// Sends a progress notification to each watch that has asked for them and for which `needs_it`
    /// returns true.
    async fn report(&mut self, needs_it: impl Fn(&mut Watch) -> bool) -> Result<(), Status> {
        let is_due = |watch: &mut Watch| needs_it(watch) && watch.wants_progress;
        let due = self.watches.iter_mut().filter_map(|(number, watch)| is_due(watch).then_some((*number, watch.id)));
        for (number, id) in due.collect::<Vec<_>>() {
            let Some(batch) = self.group.poll(number) else { continue };
            match batch.as_ref().ok().filter(|it| it.batch.events.is_empty()).and_then(|it| it.batch.progress) {
                Some(revision) => {
                    self.watches.entry(number).and_modify(|watch| watch.reported = revision);
                    self.outbox.send(self.response(id, revision)).await?;
                }
                None => self.deliver((number, batch)).await?,
            }
        }
        Ok(())
    }

    /// Answers a progress request with the revision that all watches have reached. As in etcd,
    /// there is no response if the stream has no watch, or if a watch lags or starts in the future.
    async fn report_all(&mut self) -> Result<(), Status> {
        self.group.catch_up(&self.call.context()).await;
        for _ in 0..CATCH_UP_BATCHES_MAX {
            let (batches, progress) = self.group.poll_all();
            let has_moved = !batches.is_empty();
            for polled in batches {
                self.deliver(polled).await?;
            }
            match progress {
                Some(revision) => return self.outbox.send(self.response(NO_ID, revision)).await,
                None if has_moved => {}
                None => break,
            }
        }
        Ok(())
    }
}
