//! The service Watch: one stream carries any number of watches.
//!
//! The store decides what each watch is shown, and what its progress is. The revision in the header
//! of events or of progress is one up to which all events were sent. But as in etcd, events of
//! `paxos-etcd` have the store's revision there, also while their watch catches up.

use super::answers::{DELETE, Events, PUT, event_len, kind};
use super::call::Call;
use super::inbox::Inbox;
use super::kv::key_range;
use super::messages::{WatchCreateRequest, WatchRequest, WatchResponse};
use super::outbox::Outbox;
use super::status::{COMPACTED, Code, OVERLOADED, Status};
use crate::api::listener::IDLE_TIMEOUT;
use crate::api::shares::Held;
use crate::service::{self, Error, Paged, Polled, WatchGroup};
use paxos_model::mvcc::{self, Event, Revision};
use paxos_runtime::memory::{self, Pressure};
use std::collections::BTreeMap;
use std::pin::pin;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

/// The ID in an answer that is about no watch, or about all.
const NO_ID: i64 = -1;
/// About what a watch takes of memory beside its keys, in bytes.
const WATCH_BYTES: usize = 1 << 10;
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
const NEVER_USED: Status = Code::Unavailable.of("the stream has had no watch");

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
    _held: Held,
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
    has_had_watch: bool,
}

pub(super) async fn watch(call: &Call, inbox: &mut Inbox, outbox: &Outbox) -> Result<(), Status> {
    outbox.open()?;
    let (group, every) = (call.service().watches.group(), call.service().watches.progress_interval());
    let mut stream = Stream {
        call,
        outbox,
        group,
        watches: BTreeMap::new(),
        numbers: BTreeMap::new(),
        next_id: 0,
        has_had_watch: false,
    };
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut has_requests, mut needs_ticks) = (true, false);
    let mut unused = pin!(sleep(IDLE_TIMEOUT));
    // Watches go on after the last request, and a stream after its last watch. Java's client ends a
    // stream by ending both, and waits for the node to end it, too.
    while has_requests || !stream.watches.is_empty() || !matches!(outbox, Outbox::Grpc(_)) {
        tokio::select! {
            request = inbox.receive::<WatchRequest>(), if has_requests => match request? {
                Some(WatchRequest { create_request: Some(create), .. }) => {
                    if create.progress_notify && !std::mem::replace(&mut needs_ticks, true) {
                        ticks.reset();
                    }
                    stream.create(create).await?;
                }
                Some(WatchRequest { cancel_request: Some(cancel), .. }) => stream.cancel(cancel.watch_id).await?,
                Some(WatchRequest { progress_request: Some(_), .. }) => stream.report_all().await?,
                Some(_) => {}
                None => has_requests = false,
            },
            (numbers, batch) = stream.group.next() => stream.deliver_to_all(numbers, batch).await?,
            _ = ticks.tick(), if needs_ticks => stream.report_quiet().await?,
            // Otherwise a stranger, whose watches are refused, could keep the connection for ever.
            () = &mut unused, if !stream.has_had_watch => return Err(NEVER_USED),
        }
    }
    Ok(())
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

    fn head(&self, watch_id: i64, events: &service::Events) -> WatchResponse {
        let is_like_etcd = self.call.service().is_like_etcd();
        self.response(watch_id, if is_like_etcd { events.revision } else { events.batch.cursor.next - 1 })
    }

    async fn refuse(&self, revision: Revision, cancel_reason: String) -> Result<(), Status> {
        let response = self.response(NO_ID, revision);
        self.outbox.send(WatchResponse { created: true, canceled: true, cancel_reason, ..response }).await
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        let keys = key_range(if request.key.is_empty() { &[0] } else { &request.key }, &request.range_end);
        let held = self.call.share.hold(WATCH_BYTES + 2 * (keys.key.len() + keys.end.len())).ok_or(OVERLOADED)?;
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
            None => self.group.add(&context, keys, request.start_revision, request.prev_kv).await,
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
            _held: held,
        };
        self.has_had_watch = true;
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
        let (form, mut ids) = (self.outbox.form(), Vec::new());
        for number in &numbers {
            if let Some(watch) = self.watches.get_mut(number) {
                watch.is_quiet = false;
                ids.push(watch.id);
            }
        }
        let (head, events) = (self.head(NO_ID, &whole), Events::of(form, whole.batch.events));
        let message = move |watch_id| events.message(form, &WatchResponse { watch_id, ..head.clone() });
        self.outbox.send_each(ids.into_iter().map(message)).await
    }

    /// Sends the events of a batch, or says why its watch has ended.
    ///
    /// etcd gives a watch that catches up all it has missed in one answer. That may be more than a
    /// client takes, so `node` does it only for one that takes fragments.
    async fn deliver(&mut self, (number, events): Polled) -> Result<(), Status> {
        let Some(&Watch { takes_fragments, .. }) = self.watches.get(&number) else { return Ok(()) };
        let mut events = match events {
            Ok(events) => events,
            Err(error) => return self.end(number, error).await,
        };
        let is_like_etcd = self.call.service().is_like_etcd();
        // They are encoded at once, and stay in memory until the client has read them.
        let joins_many = (takes_fragments || is_like_etcd) && memory::pressure() == Pressure::Low;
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

    async fn send(&mut self, number: u64, events: service::Events) -> Result<(), Status> {
        let Watch { id, wants, takes_fragments, .. } = self.watches[&number];
        let mut wanted = Wanted(events, wants);
        let (form, head) = (self.outbox.form(), self.head(id, &wanted.0));
        let last = if wanted.0.batch.rest.is_some() && !takes_fragments {
            Events::of_pages(wanted).await.map(|events| events.message(form, &head))
        } else {
            let (mut events, mut bytes) = (Vec::new(), 0);
            while let Some(page) = wanted.next_page() {
                for event in page {
                    bytes += event_len(&event);
                    if takes_fragments
                        && !events.is_empty()
                        && (bytes > FRAGMENT_BYTES || events.len() == FRAGMENT_EVENTS)
                    {
                        let fragment = Events::of(form, std::mem::take(&mut events));
                        self.outbox
                            .send_each([fragment.message(form, &WatchResponse { fragment: true, ..head.clone() })])
                            .await?;
                        bytes = event_len(&event);
                    }
                    events.push(event);
                }
                if wanted.0.batch.rest.is_some() {
                    yield_now().await;
                }
            }
            (!events.is_empty()).then(|| Events::of(form, events).message(form, &head))
        };
        self.watches.entry(number).and_modify(|watch| watch.is_quiet &= last.is_none());
        self.outbox.send_each(last).await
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

    /// Reports the progress of each watch that wants it and has been quiet.
    async fn report_quiet(&mut self) -> Result<(), Status> {
        let is_due = |watch: &mut Watch| std::mem::replace(&mut watch.is_quiet, true) && watch.wants_progress;
        let due = self.watches.iter_mut().filter_map(|(number, watch)| is_due(watch).then_some((*number, watch.id)));
        for (number, id) in due.collect::<Vec<_>>() {
            let Some(batch) = self.group.poll(number) else { continue };
            match batch.as_ref().ok().filter(|it| it.batch.events.is_empty()).and_then(|it| it.batch.progress) {
                Some(revision) => self.outbox.send(self.response(id, revision)).await?,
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
