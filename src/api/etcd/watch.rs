//! The service Watch: one stream carries any number of watches.
//!
//! The store decides what each watch is shown, and what its progress is. The revision in the header
//! of events or of progress is one up to which all events were sent. But as in etcd, events from
//! before their watch was created have the store's revision there under `paxos-etcd`.

use super::answers::{DELETE, Events, PUT, event_len, kind};
use super::call::{Call, Kept};
use super::encoding::Form;
use super::inbox::Inbox;
use super::kv::key_range;
use super::messages::{WatchCreateRequest, WatchResponse};
use super::outbox::Outbox;
use super::slow_reader::{UNREAD_MAX, until_outdated};
use super::status::{COMPACTED, STALLED, Status};
use super::watch_requests::{Request, Requests};
use crate::api::body;
use crate::api::shares::Held;
use crate::service::{self, Confirmed, Error, Paged, Pins, Polled, WatchGroup};
use futures_util::future::OptionFuture;
use paxos_model::mvcc::{self, Event, Revision};
use paxos_runtime::memory::Pressure;
use std::collections::BTreeMap;
use std::mem::replace;
use std::pin::pin;
use tokio::sync::watch::Receiver;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

/// The ID in an answer that is about no watch, or about all.
const NO_ID: i64 = -1;
/// The most bytes of events in a fragment.
const FRAGMENT_BYTES: usize = 1 << 20;
/// The most events in a fragment.
const FRAGMENT_EVENTS: usize = 4096;
/// How many batches each watch may need to catch up before a request for progress is dropped.
const CATCH_UP_MAX: usize = 16;
/// The batches of a watch that catches up are joined until they have so many bytes, or as many as
/// any client takes.
const JOINED_BYTES: usize = 16 << 20;
const JOINED_BYTES_FOR_ANY: usize = 256 << 10;
/// About what an event takes of memory beside its keys and values, in bytes.
const EVENT_BYTES: usize = 2 * size_of::<Event>();

struct Watch {
    id: i64,
    /// Whether the client has chosen the ID.
    is_named: bool,
    /// Whether it wants puts, and deletions.
    wants: [bool; 2],
    wants_progress: bool,
    takes_fragments: bool,
    /// Whether it has had no event since the last time for progress.
    is_quiet: bool,
    /// The store's revision at its creation.
    created: Revision,
    /// Its client would resume it after this revision, or a later one.
    reported: Revision,
    _held: Held,
}

impl Watch {
    fn note_events(&mut self, last: Option<Revision>) {
        (self.is_quiet, self.reported) = (false, last.unwrap_or(self.reported));
    }
}

/// The events of the kinds that a watch wants.
#[derive(Clone)]
struct Wanted(service::Events, [bool; 2]);

impl Paged for Wanted {
    type Item = Event;

    fn next_page(&mut self) -> Option<Vec<Event>> {
        let mut page = self.0.next_page()?;
        page.retain(|event| self.1[kind(event) as usize]);
        Some(page)
    }

    fn pins(&self) -> Pins {
        self.0.pins()
    }
}

impl Wanted {
    /// Takes the events out of their state, if they fit into the share of the connection.
    async fn copy(&mut self, call: &Call) -> Option<Held> {
        let held = call.share.hold(body::sum(self, |event| EVENT_BYTES + event_len(event)).await)?;
        let mut all = Vec::new();
        while let Some(page) = self.next_page() {
            all.extend(page);
            yield_now().await;
        }
        self.0.replace_pages(all);
        Some(held)
    }
}

struct Stream<'a> {
    call: &'a Call,
    outbox: &'a Outbox,
    group: WatchGroup,
    /// By their numbers in `group`.
    watches: BTreeMap<u64, Watch>,
    /// The numbers by ID.
    numbers: BTreeMap<i64, u64>,
    next_id: i64,
    /// While it has watches.
    lasting: Option<Kept>,
}

pub(super) async fn watch(call: &Call, inbox: &mut Inbox, outbox: &Outbox) -> Result<(), Status> {
    outbox.open()?;
    let group = call.service().watches.group();
    let every = call.service().watches.progress_interval();
    let mut stream =
        Stream { call, outbox, group, watches: BTreeMap::new(), numbers: BTreeMap::new(), next_id: 0, lasting: None };
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut requests = Requests::new(call, inbox);
    let mut has_requests = true;
    let mut expiring = None;
    let mut unused = None;
    let mut was_used = false;
    // Watches go on after the last request, and a stream after its last watch. Java's client ends a
    // stream by ending both, and waits for the node to end it, too.
    while has_requests || !stream.watches.is_empty() || outbox.form() == Form::Json && was_used {
        if stream.watches.is_empty() {
            stream.lasting = None;
            unused.get_or_insert_with(|| Box::pin(call.until_yields()));
        } else {
            (unused, was_used) = (None, true);
        }
        let needs_ticks = expiring.is_some();
        tokio::select! {
            request = requests.next(), if has_requests => match request? {
                Some(Request::Create(create, held, confirmed)) => {
                    if create.progress_notify && !needs_ticks {
                        ticks.reset();
                        expiring = Some(call.service().watches.expiring());
                    }
                    Box::pin(stream.create(create, held, confirmed)).await?;
                }
                Some(Request::Cancel(id)) => stream.cancel(id).await?,
                Some(Request::Progress) => stream.report_all().await?,
                None => has_requests = false,
            },
            (numbers, batch) = stream.group.next() => stream.deliver_to_all(numbers, batch).await?,
            _ = ticks.tick(), if needs_ticks => stream.report(|watch| replace(&mut watch.is_quiet, true)).await?,
            Some(revision) = next_value(&mut expiring) => stream.report(|watch| watch.reported < revision).await?,
            Some(()) = OptionFuture::from(unused.as_mut()) => return Err(STALLED),
        }
    }
    Ok(())
}

async fn next_value(values: &mut Option<Receiver<Revision>>) -> Option<Revision> {
    let values = values.as_mut()?;
    values.changed().await.ok()?;
    Some(*values.borrow())
}

/// Why a watch is canceled, as Go clients expect it, or else the error that ends its stream.
fn reason(call: &Call, error: Error) -> Result<String, Status> {
    let cancels = matches!(error, Error::Rejected(..) | Error::Store(_)) && !call.has_lost_certificate();
    let status = call.for_this_caller(error.into());
    if !cancels {
        return Err(status);
    }
    call.note_if_denied("/etcdserverpb.Watch/Watch", &status);
    Ok(format!("rpc error: code = {:?} desc = {}", status.code, status.message))
}

impl Stream<'_> {
    fn response(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.call.header(revision), watch_id, ..WatchResponse::default() }
    }

    /// Whether `events` begin before the creation of their watch, under `paxos-etcd`.
    fn is_in_past(&self, number: u64, events: &service::Events) -> bool {
        let first = events.batch.events.first().map(|event| event.record.mod_revision);
        self.call.service().is_like_etcd() && first.is_some_and(|first| first <= self.watches[&number].created)
    }

    /// Whether `events` may grow to more than the 4 MiB that most clients take.
    fn joins_many(&self, number: u64, events: &service::Events) -> bool {
        self.watches[&number].takes_fragments || self.is_in_past(number, events)
    }

    fn head(&self, watch_id: i64, is_in_past: bool, events: &service::Events) -> WatchResponse {
        self.response(watch_id, if is_in_past { events.revision } else { events.batch.cursor.next - 1 })
    }

    async fn refuse(&self, revision: Revision, cancel_reason: String) -> Result<(), Status> {
        let response = self.response(NO_ID, revision);
        self.outbox.send(WatchResponse { created: true, canceled: true, cancel_reason, ..response }).await
    }

    async fn create(&mut self, request: WatchCreateRequest, held: Held, confirmed: Confirmed) -> Result<(), Status> {
        let keys = key_range(if request.key.is_empty() { &[0] } else { &request.key }, &request.range_end);
        let mistake = match () {
            () if request.start_revision < 0 => Some(COMPACTED.message),
            () if !keys.contains(&keys.key) => Some("mvcc: watcher range is empty".into()),
            () if request.watch_id != 0 && self.numbers.contains_key(&request.watch_id) => {
                Some("mvcc: duplicate watch ID provided on the WatchStream".into())
            }
            () => None,
        };
        let context = self.call.context();
        let added = match mistake {
            None => self.group.add(&context, confirmed, (keys, request.start_revision), request.prev_kv).await,
            Some(mistake) => match self.call.service().monitor.revision(&context).await {
                Ok(revision) => return self.refuse(revision, mistake.into()).await,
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
            (id, self.next_id) = (self.next_id, self.next_id + 1);
        }
        let watch = Watch {
            id,
            is_named: request.watch_id != 0,
            wants: [PUT, DELETE].map(|kind| !request.filters.contains(&kind)),
            wants_progress: request.progress_notify,
            takes_fragments: request.fragment,
            is_quiet: true,
            created: added.revision,
            reported: if request.start_revision > 0 { request.start_revision - 1 } else { added.revision },
            _held: held,
        };
        if self.lasting.is_none() {
            self.lasting = Some(self.call.lasting()?);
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

    /// [`Stream::deliver`] for several watches. If all get the same, their messages share frames.
    async fn deliver_to_all(
        &mut self,
        numbers: Vec<u64>,
        events: Result<service::Events, Error>,
    ) -> Result<(), Status> {
        let wants_all = |number| self.watches.get(number).is_some_and(|watch| watch.wants == [true; 2]);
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
        let form = self.outbox.form();
        let mut ids = Vec::new();
        for number in &numbers {
            if let Some(watch) = self.watches.get_mut(number) {
                watch.note_events(whole.batch.events.last().map(|event| event.record.mod_revision));
                ids.push(watch.id);
            }
        }
        let is_in_past = numbers.iter().all(|number| self.is_in_past(*number, &whole));
        let head = self.head(NO_ID, is_in_past, &whole);
        let events = Events::of(form, whole.batch.events);
        let message = move |watch_id| events.message(form, &WatchResponse { watch_id, ..head.clone() });
        self.outbox.send_each(ids.into_iter().map(message)).await
    }

    /// Sends the events of a batch, or says why its watch has ended.
    ///
    /// etcd gives a watch that starts in the past all it has missed in one answer. That may be more
    /// than a client takes, so `node` does it only for one that takes fragments.
    async fn deliver(&mut self, (number, events): Polled) -> Result<(), Status> {
        if !self.watches.contains_key(&number) {
            return Ok(());
        }
        let mut events = match events {
            Ok(events) => events,
            Err(error) => return self.end(number, error).await,
        };
        // They are encoded at once, and stay in memory until the client has read them.
        let joins_many = self.joins_many(number, &events) && self.call.service().memory().pressure() == Pressure::Low;
        let most = if joins_many { JOINED_BYTES } else { JOINED_BYTES_FOR_ANY };
        for _ in 0..CATCH_UP_MAX {
            let batch = &mut events.batch;
            let has_room = batch.events.iter().map(event_len).sum::<usize>() < most;
            match (has_room && batch.progress.is_none() && batch.rest.is_none())
                .then(|| self.group.poll(number))
                .flatten()
            {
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
        // The last revision may just fit into a message by itself.
        if is_large
            && !self.joins_many(number, &events)
            && let Some(earlier) = events.split_off_earlier()
        {
            self.send_as_one(number, earlier).await?;
        }
        self.send_as_one(number, events).await
    }

    async fn send_as_one(&mut self, number: u64, events: service::Events) -> Result<(), Status> {
        let Watch { id, wants, takes_fragments, .. } = self.watches[&number];
        let shown = events.batch.events.iter().rfind(|it| wants[kind(it) as usize]).map(|it| it.record.mod_revision);
        let form = self.outbox.form();
        let head = self.head(id, self.is_in_past(number, &events), &events);
        let mut wanted = Wanted(events, wants);
        let last = if takes_fragments {
            let events = Box::pin(self.send_fragments(wanted, &head)).await?;
            (!events.is_empty()).then(|| Events::of(form, events).message(form, &head))
        } else if wanted.0.batch.rest.is_some() {
            Events::of_pages(wanted).await.map(|events| events.message(form, &head))
        } else {
            wanted.next_page().filter(|it| !it.is_empty()).map(|events| Events::of(form, events).message(form, &head))
        };
        if last.is_some() {
            self.watches.entry(number).and_modify(|watch| watch.note_events(shown));
        }
        self.outbox.send_each(last).await
    }

    /// Sends all fragments but the last, and returns the events of that.
    async fn send_fragments(&self, mut wanted: Wanted, head: &WatchResponse) -> Result<Vec<Event>, Status> {
        let form = self.outbox.form();
        let head = WatchResponse { fragment: true, ..head.clone() };
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut _copied = None;
        let mut outdated =
            (wanted.pins() != Pins::Nothing).then(|| Box::pin(until_outdated(self.call.service(), || false)));
        while let Some(page) = wanted.next_page() {
            let _pending = self.call.share.pending(page.iter().map(event_len).sum());
            for event in page {
                bytes += event_len(&event);
                if !events.is_empty() && (bytes > FRAGMENT_BYTES || events.len() == FRAGMENT_EVENTS) {
                    let fragment = Events::of(form, std::mem::take(&mut events)).message(form, &head);
                    let mut sent = pin!(self.outbox.send_each([fragment]));
                    loop {
                        // As in `slow_reader.rs`.
                        let is_in_the_way = outdated.is_none() && wanted.pins() != Pins::Nothing;
                        tokio::select! {
                            sent = &mut sent => break sent?,
                            Some(()) = OptionFuture::from(outdated.as_mut()) => (outdated, _copied) = (None, wanted.copy(self.call).await),
                            () = sleep(UNREAD_MAX), if is_in_the_way => return Err(self.outbox.break_off()),
                        }
                    }
                    bytes = event_len(&event);
                }
                events.push(event);
            }
            if wanted.0.batch.rest.is_some() {
                yield_now().await;
            }
        }
        Ok(events)
    }

    async fn end(&mut self, number: u64, error: Error) -> Result<(), Status> {
        let Watch { id, is_named, .. } = self.watches[&number];
        // As in etcd, such an ID stays in use until the client cancels it.
        if is_named && matches!(error, Error::Store(mvcc::Error::Compacted(_))) {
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

    /// Reports the progress of each watch that wants it and `needs_it`.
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

    /// Reports the revision that all watches have reached. As in etcd, nothing is reported if there
    /// is no watch, or one that lags or starts in the future.
    async fn report_all(&mut self) -> Result<(), Status> {
        self.group.catch_up(&self.call.context()).await;
        for _ in 0..CATCH_UP_MAX {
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
