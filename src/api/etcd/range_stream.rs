//! The call RangeStream: the answer to a range, in many small messages.
//!
//! All messages are one lazy [`Body`], as the single message of a large range is. So they are read
//! from one state as the client takes them, and `slow_reader.rs` deals with a client that stalls.

use super::answers::{Done, range_part, record_field_len};
use super::call::Call;
use super::inbox::Inbox;
use super::kv;
use super::messages::{Header, RangeRequest};
use super::outbox::{Outbox, append_framed};
use super::status::{Code, Status};
use crate::api::body::{self, Body, CHUNK_BYTES};
use crate::service::{Paged, Pins, Records};
use paxos_model::mvcc::{OperationResponse, Record};
use std::collections::VecDeque;

/// The numbers of `ASCEND` and `KEY` in a request. `NONE` is 0.
const ASCEND: i32 = 1;
const BY_KEY: i32 = 0;
/// A part has this many bytes of records at most, unless it has only one record.
const PART_BYTES: usize = CHUNK_BYTES;
/// As in etcd, the first part has this many records at most, and the limit then doubles.
const FIRST_PART_RECORDS: usize = 10;

/// What only the last part has.
#[derive(Clone)]
pub(super) struct Ending {
    pub(super) header: Header,
    pub(super) more: bool,
    pub(super) count: i64,
}

/// One message of the stream.
#[derive(Clone)]
struct Part {
    records: Vec<Record>,
    ending: Option<Ending>,
}

/// Divides records into parts. Only the single part of an empty range has no record, and the last
/// records come together with the header: Kubernetes stops reading once it has `limit` keys.
#[derive(Clone)]
struct Parts {
    unread: Records,
    /// Records that are read, and in no part yet.
    pending: VecDeque<Record>,
    pending_bytes: usize,
    records_max: usize,
    /// `None` after the last part.
    ending: Option<Ending>,
}

impl Parts {
    fn take_part(&mut self) -> Part {
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.pending.front().map(record_field_len) {
            let is_full = records.len() == self.records_max || bytes + next > PART_BYTES;
            if is_full && !records.is_empty() {
                break;
            }
            records.extend(self.pending.pop_front());
            bytes += next;
        }
        self.pending_bytes -= bytes;
        self.records_max = self.records_max.saturating_mul(2);
        let is_last = self.pending.is_empty() && self.unread.is_empty();
        Part { records, ending: self.ending.take_if(|_| is_last) }
    }
}

impl Paged for Parts {
    type Item = Part;

    fn next_page(&mut self) -> Option<Vec<Part>> {
        self.ending.as_ref()?;
        // With a record to spare, a part that is not the last never leaves the last one empty.
        let has_enough = self.pending.len() > 1 && self.pending_bytes > PART_BYTES;
        if has_enough || self.unread.is_empty() {
            return Some(vec![self.take_part()]);
        }
        for record in self.unread.next_page().unwrap_or_default() {
            self.pending_bytes += record_field_len(&record);
            self.pending.push_back(record);
        }
        Some(Vec::new())
    }

    fn pins(&self) -> Pins {
        self.unread.pins()
    }
}

/// Refuses what etcd cannot stream, so that a client which works here also works there.
fn refuse_unsupported(request: &RangeRequest) -> Result<(), Status> {
    let is_in_key_order = request.sort_order == 0 || request.sort_order == ASCEND && request.sort_target == BY_KEY;
    if !is_in_key_order {
        return Err(Code::Unimplemented.of("RangeStream does not support custom sort orders"));
    }
    let bounds =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    if bounds != [0; 4] {
        return Err(Code::Unimplemented.of("RangeStream does not support revision filters"));
    }
    Ok(())
}

pub(super) async fn range_stream(call: &Call, inbox: &mut Inbox, outbox: &Outbox) -> Result<(), Status> {
    let request: RangeRequest = inbox.only().await?;
    // An empty key and an unknown sort option are reported first, as `Range` reports them.
    if !request.key.is_empty() {
        kv::to_range(&request)?;
        refuse_unsupported(&request)?;
    }
    // It is a read, and shares the memory of its connection's other reads.
    let _turn = call.share.turn(false, call.service().writes_under_way()).await;
    let Done { header, response, mut stored } = kv::range(call, request).await?;
    inbox.release();
    let OperationResponse::Range(range) = response else {
        return Err(Code::Internal.of("a range has got another answer"));
    };
    let records = stored.next_or(range.records);
    let bytes = body::sum(&records, record_field_len).await;
    let parts = Parts {
        unread: records,
        pending: VecDeque::new(),
        pending_bytes: 0,
        records_max: FIRST_PART_RECORDS,
        ending: Some(Ending { header, more: range.more, count: range.count }),
    };
    let mut messages = Body::default();
    // The length leaves out the few bytes of each part. It only serves to account for memory.
    messages.list((parts, bytes), "", |part, to| append_framed(range_part(&part.records, part.ending.as_ref()), to));
    outbox.send_framed(messages).await
}
