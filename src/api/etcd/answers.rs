//! The answers that have records, in both encodings, straight from the store.
//!
//! They may have any size, and one write may go to thousands of watchers. So they are not built as
//! messages of `prost`. The tags and names are those of etcd's messages.

use super::encoding::{Answer, Form, Message};
use super::messages::{Header, LeaseTimeToLiveResponse, WatchResponse};
use super::range_stream::Ending;
use crate::api::body::{self, Body, Encoded};
use crate::service::{Listed, Paged, Records, Stored};
use bytes::Bytes;
use paxos_model::mvcc::{self, Event, OperationResponse, Record, Revision};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, int64};

/// The numbers of the two kinds of event, and of the filters that leave them out.
pub(super) const PUT: i32 = 0;
pub(super) const DELETE: i32 = 1;

/// Records of up to so many bytes are written at once. Pages would cost more than they do.
const AT_ONCE_BYTES: usize = 6 << 10;

/// The tag of a field, which is below 16, and its name in JSON.
type Name = (u32, &'static str);

/// The size of a field with `length` bytes of content.
fn field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn begin_field(tag: u32, length: usize, to: &mut Body) {
    encode_key(tag, WireType::LengthDelimited, &mut to.end);
    encode_varint(length as u64, &mut to.end);
}

/// Writes the fields of one message, and leaves out those that are zero or empty.
struct Fields<'a> {
    form: Form,
    to: &'a mut Body,
    /// What comes before the next name in JSON.
    before: &'static str,
}

impl<'a> Fields<'a> {
    fn of(form: Form, to: &'a mut Body) -> Fields<'a> {
        Fields { form, to, before: "{\"" }
    }

    /// Goes on after the fields of `message`, which has some.
    fn after(message: &impl Message, form: Form, to: &'a mut Body) -> Fields<'a> {
        to.append(form.encode(message));
        if form == Form::Json {
            to.end.pop();
        }
        Fields { form, to, before: ",\"" }
    }

    /// Begins a field whose content has `length` bytes in protobuf.
    fn begin(&mut self, (tag, name): Name, length: Option<usize>) {
        match (self.form, length) {
            (Form::Json, _) => {
                [std::mem::replace(&mut self.before, ",\""), name, "\":"].iter().for_each(|it| self.to.text(it))
            }
            (Form::Protobuf, Some(length)) => begin_field(tag, length, self.to),
            (Form::Protobuf, None) => encode_key(tag, WireType::Varint, &mut self.to.end),
        }
    }

    /// A field that is `number` in protobuf.
    fn scalar(&mut self, name: Name, number: i64, json: impl std::fmt::Display) {
        if number != 0 {
            self.begin(name, None);
            match self.form {
                Form::Protobuf => encode_varint(number as u64, &mut self.to.end),
                Form::Json => drop(std::io::Write::write_fmt(&mut self.to.end, format_args!("{json}"))),
            }
        }
    }

    fn number(&mut self, name: Name, number: i64) {
        self.scalar(name, number, format_args!("\"{number}\""));
    }

    fn flag(&mut self, name: Name, is_set: bool) {
        self.scalar(name, is_set.into(), "true");
    }

    fn bytes(&mut self, name: Name, bytes: &mvcc::Bytes) {
        if !bytes.is_empty() {
            self.begin(name, Some(bytes.len()));
            write_bytes(self.form, bytes, self.to);
        }
    }

    fn message(&mut self, name: Name, message: Body) {
        self.begin(name, Some(message.len()));
        self.to.append(message);
    }

    fn record(&mut self, name: Name, record: &Record) {
        self.begin(name, Some(record_len(record)));
        write_record(self.form, record, self.to);
    }

    /// A field that is repeated. `write` appends all of its occurrences.
    fn repeated(&mut self, name: Name, write: impl FnOnce(&mut Body)) {
        if self.form == Form::Json {
            self.begin(name, None);
            self.to.text("[");
        }
        write(self.to);
        if self.form == Form::Json {
            self.to.text("]");
        }
    }

    /// The same for `items`, whose fields have `length` bytes in protobuf.
    fn list<P: Paged<Item: Content>>(&mut self, name: Name, (items, length): (P, usize)) {
        let form = self.form;
        if length > 0 {
            self.repeated(name, |to| {
                to.list((items, length), form.between(), move |item, to| item.write_field(form, name.0, to))
            });
        }
    }

    /// The same for the records that a response has `kept`, or else for the next of `lists`.
    fn records(&mut self, name: Name, kept: &[Record], lists: &mut impl Iterator<Item = (Records, usize)>) {
        if kept.is_empty() {
            return self.list(name, lists.next().unwrap_or_default());
        }
        let form = self.form;
        self.repeated(name, |to| {
            to.end.reserve(kept.iter().map(Record::size).sum());
            for (index, record) in kept.iter().enumerate() {
                to.text(if index == 0 { "" } else { form.between() });
                record.write_field(form, name.0, to);
            }
        });
    }

    fn end(self) {
        if self.form == Form::Json {
            self.to.text(if self.before == ",\"" { "}" } else { "{}" });
        }
    }
}

/// What a repeated field has.
trait Content {
    /// Its size in protobuf.
    fn length(&self) -> usize;

    fn write(&self, form: Form, to: &mut Body);

    fn write_field(&self, form: Form, tag: u32, to: &mut Body) {
        if form == Form::Protobuf {
            begin_field(tag, self.length(), to);
        }
        self.write(form, to);
    }
}

/// `items`, and the size of their fields in protobuf.
async fn measured<P: Paged<Item: Content>>(items: P) -> (P, usize) {
    let length = body::sum(&items, |item| field_len(item.length())).await;
    (items, length)
}

fn write_bytes(form: Form, bytes: &mvcc::Bytes, to: &mut Body) {
    match form {
        Form::Protobuf => to.raw(bytes),
        Form::Json => to.string(bytes, false),
    }
}

impl Content for mvcc::Bytes {
    fn length(&self) -> usize {
        self.len()
    }

    fn write(&self, form: Form, to: &mut Body) {
        write_bytes(form, self, to);
    }
}

fn record_len(record: &Record) -> usize {
    let texts = [&record.key, &record.value].into_iter().filter(|bytes| !bytes.is_empty());
    let numbers = [record.create_revision, record.mod_revision, record.version, record.lease];
    let numbers = numbers.into_iter().filter(|number| *number != 0).map(|number| int64::encoded_len(1, &number));
    texts.map(|bytes| field_len(bytes.len())).chain(numbers).sum()
}

fn write_record(form: Form, record: &Record, to: &mut Body) {
    let mut fields = Fields::of(form, to);
    fields.bytes((1, "key"), &record.key);
    fields.number((2, "create_revision"), record.create_revision);
    fields.number((3, "mod_revision"), record.mod_revision);
    fields.number((4, "version"), record.version);
    fields.bytes((5, "value"), &record.value);
    fields.number((6, "lease"), record.lease);
    fields.end();
}

impl Content for Record {
    fn length(&self) -> usize {
        record_len(self)
    }

    fn write(&self, form: Form, to: &mut Body) {
        write_record(form, self, to);
    }
}

pub(super) fn kind(event: &Event) -> i32 {
    if event.record.exists() { PUT } else { DELETE }
}

/// The size of `event` in protobuf.
pub(super) fn event_len(event: &Event) -> usize {
    let kind = if kind(event) == PUT { 0 } else { 2 };
    kind + field_len(record_len(&event.record)) + event.previous.as_ref().map_or(0, |it| field_len(record_len(it)))
}

impl Content for Event {
    fn length(&self) -> usize {
        event_len(self)
    }

    fn write(&self, form: Form, to: &mut Body) {
        let mut fields = Fields::of(form, to);
        fields.scalar((1, "type"), kind(self).into(), "\"DELETE\"");
        fields.record((2, "kv"), &self.record);
        self.previous.iter().for_each(|previous| fields.record((3, "prev_kv"), previous));
        fields.end();
    }
}

/// The answer to a call of the service KV.
pub(super) struct Done {
    pub(super) header: Header,
    pub(super) response: OperationResponse,
    pub(super) stored: Stored,
}

/// The size of the records that the ranges and deletions in `response` have.
fn listed_bytes(response: &OperationResponse) -> usize {
    match response {
        OperationResponse::Range(mvcc::RangeResponse { records, .. })
        | OperationResponse::Delete { previous: records, .. } => records.iter().map(Record::size).sum(),
        OperationResponse::Txn(txn) => txn.responses.iter().map(listed_bytes).sum(),
        _ => 0,
    }
}

/// Takes the records of each range and deletion out of `response`.
fn take_lists(response: &mut OperationResponse, stored: &mut Stored, lists: &mut Vec<(Records, usize)>) {
    match response {
        OperationResponse::Range(mvcc::RangeResponse { records, .. })
        | OperationResponse::Delete { previous: records, .. } => {
            lists.push((stored.next_or(std::mem::take(records)), 0))
        }
        OperationResponse::Txn(txn) => txn.responses.iter_mut().for_each(|it| take_lists(it, stored, lists)),
        _ => {}
    }
}

/// The message for `response`. Within a transaction, its header has nothing but a revision.
fn of_operation(
    form: Form,
    (header, response): (Option<Header>, &OperationResponse),
    lists: &mut impl Iterator<Item = (Records, usize)>,
) -> (Name, Body) {
    let (name, revision): (Name, Revision) = match response {
        OperationResponse::Range(range) => ((1, "response_range"), range.revision),
        OperationResponse::Put { revision, .. } => ((2, "response_put"), *revision),
        OperationResponse::Delete { revision, .. } => ((3, "response_delete_range"), *revision),
        _ => ((4, "response_txn"), 0),
    };
    let mut body = Body::from(Vec::with_capacity(64));
    let mut fields = Fields::of(form, &mut body);
    fields.message((1, "header"), form.encode(&header.unwrap_or(Header { revision, ..Header::default() })));
    match response {
        OperationResponse::Range(range) => {
            fields.records((2, "kvs"), &range.records, lists);
            fields.flag((3, "more"), range.more);
            fields.number((4, "count"), range.count);
        }
        OperationResponse::Put { previous, .. } => previous.iter().for_each(|it| fields.record((2, "prev_kv"), it)),
        OperationResponse::Delete { deleted, previous, .. } => {
            fields.number((2, "deleted"), *deleted);
            fields.records((3, "prev_kvs"), previous, lists);
        }
        OperationResponse::Txn(txn) => {
            fields.flag((2, "succeeded"), txn.succeeded);
            if !txn.responses.is_empty() {
                fields.repeated((3, "responses"), |to| write_responses(form, &txn.responses, lists, to));
            }
        }
        _ => {}
    }
    fields.end();
    (name, body)
}

fn write_responses(
    form: Form,
    responses: &[OperationResponse],
    lists: &mut impl Iterator<Item = (Records, usize)>,
    to: &mut Body,
) {
    for (index, response) in responses.iter().enumerate() {
        let (name, message) = of_operation(form, (None, response), lists);
        match form {
            Form::Protobuf => begin_field(3, field_len(message.len()), to),
            Form::Json => to.text(if index == 0 { "" } else { "," }),
        }
        let mut fields = Fields::of(form, to);
        fields.message(name, message);
        fields.end();
    }
}

impl Answer for Done {
    async fn encode(mut self, form: Form) -> Body {
        let mut lists = Vec::new();
        if !self.stored.is_empty() || listed_bytes(&self.response) > AT_ONCE_BYTES {
            take_lists(&mut self.response, &mut self.stored, &mut lists);
        }
        for (records, length) in lists.iter_mut().filter(|(records, _)| !records.is_empty()) {
            *length = if form == Form::Json { 1 } else { Box::pin(measured(records.clone())).await.1 };
        }
        of_operation(form, (Some(self.header), &self.response), &mut lists.into_iter()).1
    }
}

/// The size of `record` in a list, in protobuf.
pub(super) fn record_field_len(record: &Record) -> usize {
    field_len(record_len(record))
}

/// One message of `RangeStream`, which only gRPC has.
pub(super) fn range_part(records: &[Record], ending: Option<&Ending>) -> Body {
    let form = Form::Protobuf;
    let mut range = Body::default();
    let mut fields = Fields::of(form, &mut range);
    if let Some(ending) = ending {
        fields.message((1, "header"), form.encode(&ending.header));
    }
    fields.records((2, "kvs"), records, &mut std::iter::empty());
    if let Some(ending) = ending {
        fields.flag((3, "more"), ending.more);
        fields.number((4, "count"), ending.count);
    }
    let mut part = Body::default();
    Fields::of(form, &mut part).message((1, "range_response"), range);
    part
}

/// A [`LeaseTimeToLiveResponse`] with its keys.
pub(super) struct WithKeys(pub(super) LeaseTimeToLiveResponse, pub(super) Vec<mvcc::Bytes>);

impl Answer for WithKeys {
    async fn encode(self, form: Form) -> Body {
        let mut body = Body::default();
        let keys = measured(Listed::from(self.1)).await;
        let mut fields = Fields::after(&self.0, form, &mut body);
        fields.list((5, "keys"), keys);
        fields.end();
        body
    }
}

/// The events of a [`WatchResponse`].
#[derive(Clone)]
pub(super) enum Events<P = Listed<Event>> {
    /// They are encoded once for all their watchers.
    Shared(Bytes),
    /// With the size of their fields.
    Large(P, usize),
}

const EVENTS: Name = (11, "events");
/// The other fields of a [`WatchResponse`] with events fit in so many bytes of protobuf.
const WATCH_HEAD_BYTES: usize = 64;

impl Events {
    pub(super) fn of(form: Form, events: Vec<Event>) -> Events {
        static ENCODED: [Encoded; 2] = [Encoded::new(), Encoded::new()];
        let write = |event: &Event, to: &mut Body| event.write_field(form, EVENTS.0, to);
        ENCODED[form as usize].of(&events, form.between(), write).map(Events::Shared).unwrap_or_else(|| {
            let length = events.iter().map(|event| field_len(event_len(event))).sum();
            Events::Large(events.into(), length)
        })
    }
}

impl<P: Paged<Item = Event>> Events<P> {
    /// `None` if there are none.
    pub(super) async fn of_pages(events: P) -> Option<Events<P>> {
        let (events, length) = measured(events).await;
        (length > 0).then_some(Events::Large(events, length))
    }

    /// The message with these events and the other fields of `head`.
    pub(super) fn message(&self, form: Form, head: &WatchResponse) -> Body {
        // This runs for each watcher, so the buffer has its size from the start.
        let shared = if let Events::Shared(bytes) = self { bytes.len() } else { 0 };
        let mut body = Body::from(Vec::with_capacity(WATCH_HEAD_BYTES + shared));
        let mut fields = Fields::after(head, form, &mut body);
        match self {
            Events::Shared(bytes) => fields.repeated(EVENTS, |to| to.end.extend_from_slice(bytes)),
            Events::Large(events, length) => fields.list(EVENTS, (events.clone(), *length)),
        }
        fields.end();
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::etcd::encoding::{self, messages};
    use crate::api::etcd::messages::KeyValue;
    use paxos_model::machine::StateMachine;
    use paxos_model::mvcc::{Call, Caller, KeyRange, LEVEL, Mvcc, Request, WithLease, Write};
    use serde_json::Value;

    // What `prost` and the macro make of etcd's declarations.
    messages! {
        Range { 1 header: Header, 2 kvs: list(KeyValue), 3 more: bool, 4 count: int64 }
        Put { 1 header: Header, 2 prev_kv: KeyValue }
        Delete { 1 header: Header, 2 deleted: int64, 3 prev_kvs: list(KeyValue) }
        Step {
            1 response_range: boxed(Range), 2 response_put: boxed(Put), 3 response_delete_range: boxed(Delete),
            4 response_txn: boxed(Txn),
        }
        Txn { 1 header: Header, 2 succeeded: bool, 3 responses: list(Step) }
        Change { 1 kind "type": one_of(PUT DELETE), 2 kv: KeyValue, 3 prev_kv: KeyValue }
        Watched { 2 watch_id: int64, 11 events: list(Change) }
    }

    fn events() -> Vec<Event> {
        let mut store = Mvcc::default();
        store.raise_level(LEVEL);
        store.apply(&Call::new(Caller::Anonymous, Request::Grant { id: -5, ttl: 9 }).into());
        for (bytes, lease) in [(1, 0), (127, -5), (0, 0), (100, -5), (70_000, 0)] {
            let key = "k".into();
            let value = vec![0; bytes].into();
            let write = Write { key, value, lease: WithLease::Existing(lease), ..Write::default() };
            store.apply(&Call::new(Caller::Anonymous, Request::Write(write)).into());
        }
        store.poll(&Caller::Anonymous, &store.watch(KeyRange::all(), 1), usize::MAX).expect("allowed").events
    }

    fn assert_same(form: Form, body: Body, wanted: &impl Message) {
        let length = body.len();
        let wanted = form.encode(wanted).end;
        assert!(body.into_vec() == wanted && (form == Form::Json || length == wanted.len()), "{form:?}");
    }

    #[test]
    fn events_are_what_prost_would_have_encoded() {
        for (form, count) in [Form::Protobuf, Form::Json].into_iter().flat_map(|form| [(form, 4), (form, 4), (form, 5)])
        {
            let events = events()[..count].to_vec();
            let change = |it: Event| Change {
                kind: kind(&it),
                kv: Some(it.record.into()),
                prev_kv: it.previous.map(Into::into),
            };
            let wanted = Watched { watch_id: 3, events: events.iter().cloned().map(change).collect() };
            let events = Events::of(form, events);
            assert_eq!(matches!(events, Events::Shared(_)), count == 4);
            assert_same(
                form,
                events.message(form, &WatchResponse { watch_id: 3, ..WatchResponse::default() }),
                &wanted,
            );
        }
    }

    #[tokio::test]
    async fn transactions_are_what_prost_would_have_encoded() {
        let records = Vec::from_iter(events().into_iter().map(|event| event.record).cycle().take(300));
        let kvs = Vec::from_iter(records.iter().cloned().map(KeyValue::from));
        let last = records[4].clone();
        let txn = |succeeded, responses| OperationResponse::Txn(mvcc::TxnResponse { succeeded, responses });
        let responses = vec![
            OperationResponse::Range(mvcc::RangeResponse {
                revision: 1,
                records: records.clone(),
                more: true,
                count: 9,
            }),
            OperationResponse::Range(mvcc::RangeResponse::default()),
            txn(false, vec![]),
            txn(true, vec![OperationResponse::Put { revision: 2, previous: Some(last.clone().into()) }]),
            OperationResponse::Delete { revision: 2, deleted: 300, previous: records },
        ];
        let at = |revision| Some(Header { revision, ..Header::default() });
        let range = |range: Range| Step { response_range: Some(range.into()), ..Step::default() };
        let nested = |succeeded, responses| Step {
            response_txn: Some(Txn { header: at(0), succeeded, responses }.into()),
            ..Step::default()
        };
        let put =
            Step { response_put: Some(Put { header: at(2), prev_kv: Some(last.into()) }.into()), ..Step::default() };
        let delete = Delete { header: at(2), deleted: 300, prev_kvs: kvs.clone() };
        let steps = vec![
            range(Range { header: at(1), kvs, more: true, count: 9 }),
            range(Range { header: at(0), ..Range::default() }),
            nested(false, vec![]),
            nested(true, vec![put]),
            Step { response_delete_range: Some(delete.into()), ..Step::default() },
        ];
        let header = Header { member_id: 7, revision: 2, ..Header::default() };
        let wanted = Txn { header: Some(header.clone()), succeeded: true, responses: steps };
        for form in [Form::Protobuf, Form::Json] {
            let done =
                Done { header: header.clone(), response: txn(true, responses.clone()), stored: Stored::default() };
            assert_same(form, done.encode(form).await, &wanted);
        }
    }
}
