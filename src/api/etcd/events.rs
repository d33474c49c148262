//! The events of a watch, encoded straight from the store's records.
//!
//! One write may go to thousands of watchers. Building `prost`'s messages for each of them would
//! take longer than all else that the node does for an event.

use super::encoding::{Answer, Field};
use super::messages::{Event, WatchResponse};
use paxos_model::mvcc::{self, Record};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, int32, int64};

/// The numbers of the two kinds of event, and of the filters that leave them out.
pub(super) const PUT: i32 = 0;
pub(super) const DELETE: i32 = 1;

/// A [`WatchResponse`] whose events are apart from its other fields.
pub(super) struct Events {
    pub(super) head: WatchResponse,
    pub(super) events: Vec<mvcc::Event>,
}

pub(super) fn kind(event: &mvcc::Event) -> i32 {
    if event.record.exists() { PUT } else { DELETE }
}

/// How many of the first `events` fit into `bytes`; at least one.
pub(super) fn fitting(events: &[mvcc::Event], bytes: usize) -> usize {
    let mut sum = 0;
    let fits = |event: &&mvcc::Event| {
        sum += event_len(event);
        sum <= bytes
    };
    events.iter().take_while(fits).count().max(1)
}

/// The size of a field that has a tag below 16 and `length` bytes of content.
fn field_len(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn begin_field(tag: u32, length: usize, to: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, to);
    encode_varint(length as u64, to);
}

/// The fields of a `KeyValue` that are bytes and not empty, with their tags.
fn texts(record: &Record) -> impl Iterator<Item = (u32, &[u8])> {
    [(1, &*record.key), (5, &*record.value)].into_iter().filter(|(_, bytes)| !bytes.is_empty())
}

/// The same for its numbers.
fn numbers(record: &Record) -> impl Iterator<Item = (u32, i64)> {
    let all = [(2, record.create_revision), (3, record.mod_revision), (4, record.version), (6, record.lease)];
    all.into_iter().filter(|(_, number)| *number != 0)
}

fn record_len(record: &Record) -> usize {
    let texts: usize = texts(record).map(|(_, bytes)| field_len(bytes.len())).sum();
    texts + numbers(record).map(|(tag, number)| int64::encoded_len(tag, &number)).sum::<usize>()
}

fn event_len(event: &mvcc::Event) -> usize {
    let kind = if kind(event) == PUT { 0 } else { int32::encoded_len(1, &DELETE) };
    kind + field_len(record_len(&event.record)) + event.previous.as_ref().map_or(0, |it| field_len(record_len(it)))
}

fn write_record(tag: u32, record: &Record, to: &mut Vec<u8>) {
    begin_field(tag, record_len(record), to);
    numbers(record).for_each(|(tag, number)| int64::encode(tag, &number, to));
    for (tag, bytes) in texts(record) {
        begin_field(tag, bytes.len(), to);
        to.extend_from_slice(bytes);
    }
}

impl From<Events> for WatchResponse {
    fn from(Events { head, events }: Events) -> WatchResponse {
        let event = |event: mvcc::Event| Event {
            kind: kind(&event),
            kv: Some(event.record.into()),
            prev_kv: event.previous.map(Into::into),
        };
        WatchResponse { events: events.into_iter().map(event).collect(), ..head }
    }
}

/// The size of `events` as fields of a [`WatchResponse`].
pub(super) fn events_len(events: &[mvcc::Event]) -> usize {
    events.iter().map(|event| field_len(event_len(event))).sum()
}

pub(super) fn write_events(events: &[mvcc::Event], to: &mut Vec<u8>) {
    for event in events {
        begin_field(11, event_len(event), to);
        if kind(event) == DELETE {
            int32::encode(1, &DELETE, to);
        }
        write_record(2, &event.record, to);
        event.previous.iter().for_each(|previous| write_record(3, previous, to));
    }
}

impl Answer for Events {
    fn protobuf_len(&self) -> usize {
        self.head.encoded_len() + events_len(&self.events)
    }

    fn write_protobuf(&self, to: &mut Vec<u8>) {
        self.head.encode_raw(to);
        write_events(&self.events, to);
    }

    fn into_json(self, to: &mut String) {
        WatchResponse::from(self).write_json(&[], to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_model::machine::StateMachine;
    use paxos_model::mvcc::{Call, Caller, KeyRange, LEVEL, Mvcc, Request, WithLease, Write};

    #[test]
    fn events_decode_to_what_prost_would_have_encoded() {
        let mut store = Mvcc::default();
        store.raise_level(LEVEL);
        store.apply(&Call::new(Caller::Anonymous, Request::Grant { id: -5, ttl: 9 }).into());
        for (bytes, lease) in [(1, 0), (127, -5), (20_000, 0), (0, 0), (100, -5)] {
            let (key, value) = ("k".into(), vec![0; bytes].into());
            let write = Write { key, value, lease: WithLease::Existing(lease), ..Write::default() };
            store.apply(&Call::new(Caller::Anonymous, Request::Write(write)).into());
        }
        let batch = store.poll(&Caller::Anonymous, &store.watch(KeyRange::all(), 1), usize::MAX).expect("allowed");
        assert_eq!([0, 1000, usize::MAX].map(|bytes| fitting(&batch.events, bytes)), [1, 2, 5]);
        let events = Events { head: WatchResponse { watch_id: 3, ..WatchResponse::default() }, events: batch.events };
        let mut bytes = Vec::new();
        events.write_protobuf(&mut bytes);
        assert_eq!(bytes.len(), events.protobuf_len());
        assert_eq!(WatchResponse::decode(&bytes[..]), Ok(events.into()));
    }
}
