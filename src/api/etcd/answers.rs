//! Encodes the responses that contain records, as protobuf or JSON, directly from the store.
//!
//! These responses can be arbitrarily large, and one write may be sent to thousands of watchers, so
//! they are not built as `prost` messages. The field tags and names match etcd's messages.

use super::encoding::{EncodeResponse, Message, WireFormat};
use super::messages::{Header, LeaseTimeToLiveResponse, WatchResponse};
use super::range_stream::FinalRangeMessageFields;
use crate::api::body::{self, EventEncodingCache, ResponseBody};
use crate::service::{DeferredRecords, InMemoryPages, PageIterator, PagedRecords};
use bytes::Bytes;
use paxos_runtime::host::PerProcess;
use paxos_store::{Event, OperationResponse, Record, Revision};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, int64};

/// etcd's enum values for the two event types. The watch filters `NOPUT` and `NODELETE` have the
/// same values.
pub(super) const EVENT_TYPE_PUT: i32 = 0;
pub(super) const EVENT_TYPE_DELETE: i32 = 1;

/// If a response has at most this many bytes of records, they are encoded immediately rather than
/// as the client reads them. For so little data, deferring the work would cost more than it saves.
const EAGER_ENCODING_BYTES_MAX: usize = 6 << 10;

/// Identifies a message field by its tag in protobuf and by its name in JSON.
#[derive(Clone, Copy)]
struct FieldId {
    /// The protobuf tag. It must be below 16, so that it is encoded in one byte.
    tag: u32,
    json: &'static str,
}

const fn field_id(tag: u32, json: &'static str) -> FieldId {
    FieldId { tag, json }
}

/// The elements of a repeated field, and their total size in protobuf.
#[derive(Default)]
struct MeasuredList<P> {
    items: P,
    length: usize,
}

/// Returns the size in protobuf of a length-delimited field with `length` bytes of content.
fn length_delimited_field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn write_tag_and_length(tag: u32, length: usize, to: &mut ResponseBody) {
    encode_key(tag, WireType::LengthDelimited, &mut to.tail);
    encode_varint(length as u64, &mut to.tail);
}

/// Writes the fields of one message, omitting those that are zero or empty.
struct FieldWriter<'a> {
    format: WireFormat,
    to: &'a mut ResponseBody,
    /// The JSON punctuation that precedes the next field name.
    next_prefix: &'static str,
}

impl<'a> FieldWriter<'a> {
    fn new(format: WireFormat, to: &'a mut ResponseBody) -> FieldWriter<'a> {
        FieldWriter { format, to, next_prefix: "{\"" }
    }

    /// Encodes `message`, and returns a writer that adds further fields to it. `message` must have
    /// at least one non-empty field.
    fn append_to_message(message: &impl Message, format: WireFormat, to: &'a mut ResponseBody) -> FieldWriter<'a> {
        to.append(format.encode(message));
        if format == WireFormat::Json {
            // Remove the closing brace.
            to.tail.pop();
        }
        FieldWriter { format, to, next_prefix: ",\"" }
    }

    /// Writes what precedes a field's value: its name in JSON, or its tag and length in protobuf.
    /// `length` is the size of the value in protobuf, or `None` if the value is a varint.
    fn write_field_prefix(&mut self, FieldId { tag, json }: FieldId, length: Option<usize>) {
        match (self.format, length) {
            (WireFormat::Json, _) => {
                self.to.push_str(std::mem::replace(&mut self.next_prefix, ",\""));
                self.to.push_str(json);
                self.to.push_str("\":");
            }
            (WireFormat::Protobuf, Some(length)) => write_tag_and_length(tag, length, self.to),
            (WireFormat::Protobuf, None) => encode_key(tag, WireType::Varint, &mut self.to.tail),
        }
    }

    /// Writes a scalar field. Its value is `number` if the output format is protobuf, and `json` if
    /// the format is JSON.
    fn write_scalar(&mut self, name: FieldId, number: i64, json: impl std::fmt::Display) {
        if number != 0 {
            self.write_field_prefix(name, None);
            match self.format {
                WireFormat::Protobuf => encode_varint(number as u64, &mut self.to.tail),
                WireFormat::Json => drop(std::io::Write::write_fmt(&mut self.to.tail, format_args!("{json}"))),
            }
        }
    }

    fn write_int64(&mut self, name: FieldId, number: i64) {
        self.write_scalar(name, number, format_args!("\"{number}\""));
    }

    fn write_bool(&mut self, name: FieldId, is_set: bool) {
        self.write_scalar(name, is_set.into(), "true");
    }

    fn write_bytes(&mut self, name: FieldId, bytes: &paxos_store::Bytes) {
        if !bytes.is_empty() {
            self.write_field_prefix(name, Some(bytes.len()));
            write_bytes(self.format, bytes, self.to);
        }
    }

    fn write_message(&mut self, name: FieldId, message: ResponseBody) {
        self.write_field_prefix(name, Some(message.len()));
        self.to.append(message);
    }

    fn write_record(&mut self, name: FieldId, record: &Record) {
        self.write_field_prefix(name, Some(record_len(record)));
        write_record(self.format, record, self.to);
    }

    /// Writes a repeated field. `write` appends all its elements.
    fn write_repeated(&mut self, name: FieldId, write: impl FnOnce(&mut ResponseBody)) {
        if self.format == WireFormat::Json {
            self.write_field_prefix(name, None);
            self.to.push_str("[");
        }
        write(self.to);
        if self.format == WireFormat::Json {
            self.to.push_str("]");
        }
    }

    /// Writes a repeated field whose elements are encoded later, as the client reads the response.
    fn write_lazy_list<P: PageIterator<Item: ListElement>>(
        &mut self,
        name: FieldId,
        MeasuredList { items, length }: MeasuredList<P>,
    ) {
        let format = self.format;
        if length > 0 {
            self.write_repeated(name, |to| {
                to.push_list(items, length, format.list_separator(), move |item, to| {
                    item.write_field(format, name.tag, to)
                })
            });
        }
    }

    /// Writes a repeated field of key-value records.
    ///
    /// If `inline` is not empty, its records are encoded now. Otherwise the function takes the next
    /// list from `lists`, whose records are encoded later, as the client reads the response.
    fn write_records(
        &mut self,
        name: FieldId,
        inline: &[Record],
        lists: &mut impl Iterator<Item = MeasuredList<PagedRecords>>,
    ) {
        if inline.is_empty() {
            return self.write_lazy_list(name, lists.next().unwrap_or_default());
        }
        let format = self.format;
        self.write_repeated(name, |to| {
            to.tail.reserve(inline.iter().map(Record::size).sum());
            for (index, record) in inline.iter().enumerate() {
                to.push_str(if index == 0 { "" } else { format.list_separator() });
                record.write_field(format, name.tag, to);
            }
        });
    }

    fn finish_message(self) {
        if self.format == WireFormat::Json {
            self.to.push_str(if self.next_prefix == ",\"" { "}" } else { "{}" });
        }
    }
}

/// An element of a repeated field.
trait ListElement {
    /// Returns the element's size in protobuf, without its tag and length prefix.
    fn protobuf_len(&self) -> usize;

    fn write(&self, format: WireFormat, to: &mut ResponseBody);

    fn write_field(&self, format: WireFormat, tag: u32, to: &mut ResponseBody) {
        if format == WireFormat::Protobuf {
            write_tag_and_length(tag, self.protobuf_len(), to);
        }
        self.write(format, to);
    }
}

/// Computes the size of `items` as a repeated protobuf field.
async fn measure_protobuf_list<P: PageIterator<Item: ListElement>>(items: P) -> MeasuredList<P> {
    let length = body::sum_item_bytes(&items, |item| length_delimited_field_len(item.protobuf_len())).await;
    MeasuredList { items, length }
}

fn write_bytes(format: WireFormat, bytes: &paxos_store::Bytes, to: &mut ResponseBody) {
    match format {
        WireFormat::Protobuf => to.push_bytes(bytes),
        WireFormat::Json => to.push_json_string(bytes, false),
    }
}

impl ListElement for paxos_store::Bytes {
    fn protobuf_len(&self) -> usize {
        self.len()
    }

    fn write(&self, format: WireFormat, to: &mut ResponseBody) {
        write_bytes(format, self, to);
    }
}

fn record_len(record: &Record) -> usize {
    let texts = [&record.key, &record.value].into_iter().filter(|bytes| !bytes.is_empty());
    let numbers = [record.create_revision, record.mod_revision, record.version, record.lease];
    let numbers = numbers.into_iter().filter(|number| *number != 0).map(|number| int64::encoded_len(1, &number));
    texts.map(|bytes| length_delimited_field_len(bytes.len())).chain(numbers).sum()
}

fn write_record(format: WireFormat, record: &Record, to: &mut ResponseBody) {
    let mut fields = FieldWriter::new(format, to);
    fields.write_bytes(field_id(1, "key"), &record.key);
    fields.write_int64(field_id(2, "create_revision"), record.create_revision);
    fields.write_int64(field_id(3, "mod_revision"), record.mod_revision);
    fields.write_int64(field_id(4, "version"), record.version);
    fields.write_bytes(field_id(5, "value"), &record.value);
    fields.write_int64(field_id(6, "lease"), record.lease);
    fields.finish_message();
}

impl ListElement for Record {
    fn protobuf_len(&self) -> usize {
        record_len(self)
    }

    fn write(&self, format: WireFormat, to: &mut ResponseBody) {
        write_record(format, self, to);
    }
}

/// Returns etcd's type of `event`: [`PUT`] or [`DELETE`].
pub(super) fn event_type(event: &Event) -> i32 {
    if event.record.exists() { EVENT_TYPE_PUT } else { EVENT_TYPE_DELETE }
}

/// Returns the size of `event` in protobuf.
pub(super) fn event_len(event: &Event) -> usize {
    let type_len = if event_type(event) == EVENT_TYPE_PUT { 0 } else { 2 };
    type_len
        + length_delimited_field_len(record_len(&event.record))
        + event.previous.as_ref().map_or(0, |it| length_delimited_field_len(record_len(it)))
}

impl ListElement for Event {
    fn protobuf_len(&self) -> usize {
        event_len(self)
    }

    fn write(&self, format: WireFormat, to: &mut ResponseBody) {
        let mut fields = FieldWriter::new(format, to);
        fields.write_scalar(field_id(1, "type"), event_type(self).into(), "\"DELETE\"");
        fields.write_record(field_id(2, "kv"), &self.record);
        self.previous.iter().for_each(|previous| fields.write_record(field_id(3, "prev_kv"), previous));
        fields.finish_message();
    }
}

/// The response to a `Range`, `Put`, `DeleteRange` or `Txn` call.
pub(super) struct KvResponse {
    pub(super) header: Header,
    pub(super) response: OperationResponse,
    pub(super) deferred_records: DeferredRecords,
}

/// Returns the total size of the records in the range and delete results of `response`.
fn operation_result_record_bytes(response: &OperationResponse) -> usize {
    match response {
        OperationResponse::Range(paxos_store::RangeResponse { records, .. })
        | OperationResponse::Delete { previous: records, .. } => records.iter().map(Record::size).sum(),
        OperationResponse::Txn(txn) => txn.responses.iter().map(operation_result_record_bytes).sum(),
        _ => 0,
    }
}

/// Appends the records of each range and delete result to `lists`, in the order of the operations.
/// The records come from `deferred_records` if they are yet to be read from the store, and are
/// otherwise moved out of `response`.
fn take_record_lists(
    response: &mut OperationResponse,
    deferred_records: &mut DeferredRecords,
    lists: &mut Vec<MeasuredList<PagedRecords>>,
) {
    match response {
        OperationResponse::Range(paxos_store::RangeResponse { records, .. })
        | OperationResponse::Delete { previous: records, .. } => lists
            .push(MeasuredList { items: deferred_records.next_deferred_or_inline(std::mem::take(records)), length: 0 }),
        OperationResponse::Txn(txn) => {
            txn.responses.iter_mut().for_each(|it| take_record_lists(it, deferred_records, lists))
        }
        _ => {}
    }
}

/// Encodes the result of one operation. Returns the field of etcd's `ResponseOp` message that holds
/// this kind of result, and the encoded result.
///
/// `header` is `None` for an operation inside a transaction. Its result then gets a header that
/// contains only a revision.
fn encode_operation_response(
    format: WireFormat,
    header: Option<Header>,
    response: &OperationResponse,
    lists: &mut impl Iterator<Item = MeasuredList<PagedRecords>>,
) -> (FieldId, ResponseBody) {
    let (name, revision): (FieldId, Revision) = match response {
        OperationResponse::Range(range) => (field_id(1, "response_range"), range.revision),
        OperationResponse::Put { revision, .. } => (field_id(2, "response_put"), *revision),
        OperationResponse::Delete { revision, .. } => (field_id(3, "response_delete_range"), *revision),
        _ => (field_id(4, "response_txn"), 0),
    };
    let mut body = ResponseBody::from(Vec::with_capacity(64));
    let mut fields = FieldWriter::new(format, &mut body);
    fields.write_message(
        field_id(1, "header"),
        format.encode(&header.unwrap_or(Header { revision, ..Header::default() })),
    );
    match response {
        OperationResponse::Range(range) => {
            fields.write_records(field_id(2, "kvs"), &range.records, lists);
            fields.write_bool(field_id(3, "more"), range.more);
            fields.write_int64(field_id(4, "count"), range.count);
        }
        OperationResponse::Put { previous, .. } => {
            previous.iter().for_each(|it| fields.write_record(field_id(2, "prev_kv"), it))
        }
        OperationResponse::Delete { deleted, previous, .. } => {
            fields.write_int64(field_id(2, "deleted"), *deleted);
            fields.write_records(field_id(3, "prev_kvs"), previous, lists);
        }
        OperationResponse::Txn(txn) => {
            fields.write_bool(field_id(2, "succeeded"), txn.succeeded);
            if !txn.responses.is_empty() {
                fields.write_repeated(field_id(3, "responses"), |to| {
                    write_operation_responses(format, &txn.responses, lists, to)
                });
            }
        }
        _ => {}
    }
    fields.finish_message();
    (name, body)
}

fn write_operation_responses(
    format: WireFormat,
    responses: &[OperationResponse],
    lists: &mut impl Iterator<Item = MeasuredList<PagedRecords>>,
    to: &mut ResponseBody,
) {
    for (index, response) in responses.iter().enumerate() {
        let (name, message) = encode_operation_response(format, None, response, lists);
        match format {
            WireFormat::Protobuf => write_tag_and_length(3, length_delimited_field_len(message.len()), to),
            WireFormat::Json => to.push_str(if index == 0 { "" } else { "," }),
        }
        let mut fields = FieldWriter::new(format, to);
        fields.write_message(name, message);
        fields.finish_message();
    }
}

impl EncodeResponse for KvResponse {
    async fn encode(mut self, format: WireFormat) -> ResponseBody {
        let mut lists = Vec::new();
        if !self.deferred_records.is_empty() || operation_result_record_bytes(&self.response) > EAGER_ENCODING_BYTES_MAX
        {
            take_record_lists(&mut self.response, &mut self.deferred_records, &mut lists);
        }
        for list in lists.iter_mut().filter(|list| !list.items.is_empty()) {
            // JSON has no length prefixes, so skip measuring. The length 1 only marks the list as
            // non-empty.
            list.length = if format == WireFormat::Json {
                1
            } else {
                Box::pin(measure_protobuf_list(list.items.clone())).await.length
            };
        }
        encode_operation_response(format, Some(self.header), &self.response, &mut lists.into_iter()).1
    }
}

/// Returns the size of `record` as an element of a repeated protobuf field.
pub(super) fn record_field_len(record: &Record) -> usize {
    length_delimited_field_len(record_len(record))
}

/// Encodes one message of a `RangeStream` response. `last_message_fields` is set for the last
/// message. The encoding is always protobuf, since the JSON gateway does not offer this call.
pub(super) fn encode_range_stream_message(
    records: &[Record],
    last_message_fields: Option<&FinalRangeMessageFields>,
) -> ResponseBody {
    let format = WireFormat::Protobuf;
    let mut range = ResponseBody::default();
    let mut fields = FieldWriter::new(format, &mut range);
    if let Some(last_message_fields) = last_message_fields {
        fields.write_message(field_id(1, "header"), format.encode(&last_message_fields.header));
    }
    fields.write_records(field_id(2, "kvs"), records, &mut std::iter::empty());
    if let Some(last_message_fields) = last_message_fields {
        fields.write_bool(field_id(3, "more"), last_message_fields.more);
        fields.write_int64(field_id(4, "count"), last_message_fields.count);
    }
    let mut part = ResponseBody::default();
    FieldWriter::new(format, &mut part).write_message(field_id(1, "range_response"), range);
    part
}

/// A [`LeaseTimeToLiveResponse`] together with the keys attached to the lease.
pub(super) struct LeaseWithKeys {
    pub(super) response: LeaseTimeToLiveResponse,
    pub(super) keys: Vec<paxos_store::Bytes>,
}

impl EncodeResponse for LeaseWithKeys {
    async fn encode(self, format: WireFormat) -> ResponseBody {
        let mut body = ResponseBody::default();
        let keys = measure_protobuf_list(InMemoryPages::from(self.keys)).await;
        let mut fields = FieldWriter::append_to_message(&self.response, format, &mut body);
        fields.write_lazy_list(field_id(5, "keys"), keys);
        fields.finish_message();
        body
    }
}

/// The events of a [`WatchResponse`].
#[derive(Clone)]
pub(super) enum Events<P = InMemoryPages<Event>> {
    /// Events that are already encoded. The bytes are cached, and shared by all watchers that
    /// receive the same events.
    Shared(Bytes),
    /// Events that are too large to cache, and their total size in protobuf. They are encoded
    /// separately for each watcher, as it reads them.
    Lazy(P, usize),
}

const EVENTS_FIELD: FieldId = field_id(11, "events");
/// An upper bound on the protobuf size of a [`WatchResponse`] without its events, in bytes.
const WATCH_RESPONSE_OVERHEAD_BYTES: usize = 64;

impl Events {
    pub(super) fn new(format: WireFormat, events: Vec<Event>) -> Events {
        static CACHES: PerProcess<[EventEncodingCache; 2]> =
            PerProcess::new(|| [EventEncodingCache::new(), EventEncodingCache::new()]);
        let write = |event: &Event, to: &mut ResponseBody| event.write_field(format, EVENTS_FIELD.tag, to);
        CACHES.get()[format as usize]
            .get_or_encode(&events, format.list_separator(), write)
            .map(Events::Shared)
            .unwrap_or_else(|| {
                let length = events.iter().map(|event| length_delimited_field_len(event_len(event))).sum();
                Events::Lazy(events.into(), length)
            })
    }
}

impl<P: PageIterator<Item = Event>> Events<P> {
    /// Measures `events`, which are read page by page, so that they can be encoded as the client
    /// reads them. Returns `None` if there are no events.
    pub(super) async fn from_pages(events: P) -> Option<Events<P>> {
        let MeasuredList { items: events, length } = measure_protobuf_list(events).await;
        (length > 0).then_some(Events::Lazy(events, length))
    }

    /// Encodes a watch response with these events. The other fields are taken from `head`.
    pub(super) fn encode_response(&self, format: WireFormat, head: &WatchResponse) -> ResponseBody {
        // This runs once for each watcher, so allocate the full buffer up front.
        let shared = if let Events::Shared(bytes) = self { bytes.len() } else { 0 };
        let mut body = ResponseBody::from(Vec::with_capacity(WATCH_RESPONSE_OVERHEAD_BYTES + shared));
        let mut fields = FieldWriter::append_to_message(head, format, &mut body);
        match self {
            Events::Shared(bytes) => fields.write_repeated(EVENTS_FIELD, |to| to.tail.extend_from_slice(bytes)),
            Events::Lazy(events, length) => {
                fields.write_lazy_list(EVENTS_FIELD, MeasuredList { items: events.clone(), length: *length })
            }
        }
        fields.finish_message();
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::etcd::encoding::{self, messages};
    use crate::api::etcd::messages::KeyValue;
    use paxos_consensus::machine::StateMachine;
    use paxos_store::{Call, Caller, KeyRange, LEVEL_MIN, Mvcc, Request, WithLease, Write};
    use serde_json::Value;

    // etcd's messages, declared with `prost`. The tests compare this module's hand-written encoding
    // with the encoding of these types.
    messages! {
        Range { 1 header: Header, 2 kvs: list(KeyValue), 3 more: bool, 4 count: int64 }
        Put { 1 header: Header, 2 prev_kv: KeyValue }
        Delete { 1 header: Header, 2 deleted: int64, 3 prev_kvs: list(KeyValue) }
        ResponseOp {
            1 response_range: boxed(Range), 2 response_put: boxed(Put), 3 response_delete_range: boxed(Delete),
            4 response_txn: boxed(Txn),
        }
        Txn { 1 header: Header, 2 succeeded: bool, 3 responses: list(ResponseOp) }
        Change { 1 kind "type": one_of(PUT DELETE), 2 kv: KeyValue, 3 prev_kv: KeyValue }
        WatchEvents { 2 watch_id: int64, 11 events: list(Change) }
    }

    fn events() -> Vec<Event> {
        let mut store = Mvcc::default();
        store.raise_level(LEVEL_MIN);
        store.apply(&Call::new(Caller::Anonymous, Request::Grant { id: -5, ttl: 9 }).into());
        for (bytes, lease) in [(1, 0), (127, -5), (0, 0), (100, -5), (70_000, 0)] {
            let key = "k".into();
            let value = vec![0; bytes].into();
            let write = Write { key, value, lease: WithLease::Existing(lease), ..Write::default() };
            store.apply(&Call::new(Caller::Anonymous, Request::Write(write)).into());
        }
        store.poll(&Caller::Anonymous, &store.watch(KeyRange::all(), 1), usize::MAX).expect("allowed").events
    }

    fn assert_encodes_as(format: WireFormat, body: ResponseBody, expected: &impl Message) {
        let length = body.len();
        let expected = format.encode(expected).tail;
        assert!(body.into_vec() == expected && (format == WireFormat::Json || length == expected.len()), "{format:?}");
    }

    #[test]
    fn events_are_what_prost_would_have_encoded() {
        for (format, count) in [WireFormat::Protobuf, WireFormat::Json]
            .into_iter()
            .flat_map(|format| [(format, 4), (format, 4), (format, 5)])
        {
            let events = events()[..count].to_vec();
            let change = |it: Event| Change {
                kind: event_type(&it),
                kv: Some(it.record.into()),
                prev_kv: it.previous.map(Into::into),
            };
            let expected = WatchEvents { watch_id: 3, events: events.iter().cloned().map(change).collect() };
            let events = Events::new(format, events);
            assert_eq!(matches!(events, Events::Shared(_)), count == 4);
            assert_encodes_as(
                format,
                events.encode_response(format, &WatchResponse { watch_id: 3, ..WatchResponse::default() }),
                &expected,
            );
        }
    }

    #[tokio::test]
    async fn transactions_are_what_prost_would_have_encoded() {
        let records = Vec::from_iter(events().into_iter().map(|event| event.record).cycle().take(300));
        let kvs = Vec::from_iter(records.iter().cloned().map(KeyValue::from));
        let last = records[4].clone();
        let txn = |succeeded, responses| OperationResponse::Txn(paxos_store::TxnResponse { succeeded, responses });
        let responses = vec![
            OperationResponse::Range(paxos_store::RangeResponse {
                revision: 1,
                records: records.clone(),
                more: true,
                count: 9,
            }),
            OperationResponse::Range(paxos_store::RangeResponse::default()),
            txn(false, vec![]),
            txn(true, vec![OperationResponse::Put { revision: 2, previous: Some(last.clone().into()) }]),
            OperationResponse::Delete { revision: 2, deleted: 300, previous: records },
        ];
        let at = |revision| Some(Header { revision, ..Header::default() });
        let range = |range: Range| ResponseOp { response_range: Some(range.into()), ..ResponseOp::default() };
        let nested = |succeeded, responses| ResponseOp {
            response_txn: Some(Txn { header: at(0), succeeded, responses }.into()),
            ..ResponseOp::default()
        };
        let put = ResponseOp {
            response_put: Some(Put { header: at(2), prev_kv: Some(last.into()) }.into()),
            ..ResponseOp::default()
        };
        let delete = Delete { header: at(2), deleted: 300, prev_kvs: kvs.clone() };
        let steps = vec![
            range(Range { header: at(1), kvs, more: true, count: 9 }),
            range(Range { header: at(0), ..Range::default() }),
            nested(false, vec![]),
            nested(true, vec![put]),
            ResponseOp { response_delete_range: Some(delete.into()), ..ResponseOp::default() },
        ];
        let header = Header { member_id: 7, revision: 2, ..Header::default() };
        let expected = Txn { header: Some(header.clone()), succeeded: true, responses: steps };
        for format in [WireFormat::Protobuf, WireFormat::Json] {
            let done = KvResponse {
                header: header.clone(),
                response: txn(true, responses.clone()),
                deferred_records: DeferredRecords::default(),
            };
            assert_encodes_as(format, done.encode(format).await, &expected);
        }
    }
}
