//! The `RangeStream` call, which returns the result of a range in many small messages.
//!
//! All messages form one lazy [`ResponseBody`], like the single message of a large `Range`
//! response. They are therefore read from one version of the store as the client consumes them, and
//! `slow_reader.rs` handles a client that stalls.

use super::answers::{KvResponse, encode_range_stream_message, record_field_len};
use super::call::Call;
use super::inbox::RequestReceiver;
use super::kv;
use super::messages::{Header, RangeRequest};
use super::outbox::{ResponseSender, append_length_prefixed_message};
use super::status::{Code, Status};
use crate::api::body::{self, CHUNK_BYTES, ResponseBody};
use crate::service::{MemoryHeldByResponse, PageIterator, PagedRecords};
use paxos_store::{OperationResponse, Record};
use std::collections::VecDeque;

/// The value of `ASCEND` in etcd's enum `RangeRequest.SortOrder`, in which `NONE` is 0.
const SORT_ORDER_ASCEND: i32 = 1;
/// The value of `KEY` in etcd's enum `RangeRequest.SortTarget`.
const SORT_TARGET_KEY: i32 = 0;
/// Maximum size of the records in one message of the stream, in bytes. A message with a single
/// record may be larger.
const MESSAGE_RECORD_BYTES_MAX: usize = CHUNK_BYTES;
/// Maximum number of records in the first message of the stream. As in etcd, the limit doubles with
/// each message.
const FIRST_MESSAGE_RECORDS_MAX: usize = 10;

/// The response fields that only the last message of a `RangeStream` contains.
#[derive(Clone)]
pub(super) struct FinalRangeMessageFields {
    pub(super) header: Header,
    pub(super) more: bool,
    pub(super) count: i64,
}

/// One message of a `RangeStream` response.
#[derive(Clone)]
struct RangeStreamMessage {
    records: Vec<Record>,
    last_message_fields: Option<FinalRangeMessageFields>,
}

/// Divides the records of a range into the messages of a `RangeStream`. Every message has at least
/// one record, unless the range is empty. The response header is sent in the same message as the
/// last records, because Kubernetes stops reading once it has `limit` keys.
#[derive(Clone)]
struct RangeSplitter {
    unread: PagedRecords,
    /// Records that have been read from the store, but not yet assigned to a message.
    pending: VecDeque<Record>,
    pending_bytes: usize,
    records_max: usize,
    /// The fields for the last message. `None` once that message has been produced.
    last_message_fields: Option<FinalRangeMessageFields>,
}

impl RangeSplitter {
    fn take_message(&mut self) -> RangeStreamMessage {
        let mut records = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.pending.front().map(record_field_len) {
            let is_full = records.len() == self.records_max || bytes + next > MESSAGE_RECORD_BYTES_MAX;
            if is_full && !records.is_empty() {
                break;
            }
            records.extend(self.pending.pop_front());
            bytes += next;
        }
        self.pending_bytes -= bytes;
        self.records_max = self.records_max.saturating_mul(2);
        let is_last = self.pending.is_empty() && self.unread.is_empty();
        RangeStreamMessage { records, last_message_fields: self.last_message_fields.take_if(|_| is_last) }
    }
}

impl PageIterator for RangeSplitter {
    type Item = RangeStreamMessage;

    fn next_page(&mut self) -> Option<Vec<RangeStreamMessage>> {
        self.last_message_fields.as_ref()?;
        // Produce a message only when more records are pending than fit in it, so that at least one
        // record remains for the last message.
        let has_enough = self.pending.len() > 1 && self.pending_bytes > MESSAGE_RECORD_BYTES_MAX;
        if has_enough || self.unread.is_empty() {
            return Some(vec![self.take_message()]);
        }
        for record in self.unread.next_page().unwrap_or_default() {
            self.pending_bytes += record_field_len(&record);
            self.pending.push_back(record);
        }
        Some(Vec::new())
    }

    fn pinned_resource(&self) -> MemoryHeldByResponse {
        self.unread.pinned_resource()
    }
}

/// Refuses the options that etcd's `RangeStream` does not support, so that a client which works
/// with this node also works with etcd.
fn refuse_unsupported_options(request: &RangeRequest) -> Result<(), Status> {
    let is_in_key_order =
        request.sort_order == 0 || request.sort_order == SORT_ORDER_ASCEND && request.sort_target == SORT_TARGET_KEY;
    if !is_in_key_order {
        return Err(Code::Unimplemented.with_static_message("RangeStream does not support custom sort orders"));
    }
    let bounds =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    if bounds != [0; 4] {
        return Err(Code::Unimplemented.with_static_message("RangeStream does not support revision filters"));
    }
    Ok(())
}

pub(super) async fn range_stream(
    call: &Call,
    inbox: &mut RequestReceiver,
    outbox: &ResponseSender,
) -> Result<(), Status> {
    let request: RangeRequest = inbox.receive_single_request().await?;
    // Report an empty key or an unknown sort option first, with the same error as `Range`.
    if !request.key.is_empty() {
        kv::to_store_range(&request)?;
        refuse_unsupported_options(&request)?;
    }
    // Count this call towards the connection's limit on concurrent reads, since it needs as much
    // memory as an ordinary `Range` call.
    let _permit = call.share.acquire_call_permit(false, call.service().writes_in_flight_max()).await;
    let KvResponse { header, response, mut deferred_records } = kv::range(call, request).await?;
    inbox.release_upload_memory();
    let OperationResponse::Range(range) = response else {
        return Err(Code::Internal
            .with_static_message("the state machine answered a range request with a response of the wrong type"));
    };
    let records = deferred_records.next_deferred_or_inline(range.records);
    let bytes = body::sum_item_bytes(&records, record_field_len).await;
    let parts = RangeSplitter {
        unread: records,
        pending: VecDeque::new(),
        pending_bytes: 0,
        records_max: FIRST_MESSAGE_RECORDS_MAX,
        last_message_fields: Some(FinalRangeMessageFields { header, more: range.more, count: range.count }),
    };
    let mut messages = ResponseBody::default();
    // `bytes` omits the few bytes of framing in each message. That is harmless, because the length
    // is used only for memory accounting.
    messages.push_list(parts, bytes, "", |part, to| {
        append_length_prefixed_message(
            encode_range_stream_message(&part.records, part.last_message_fields.as_ref()),
            to,
        )
    });
    outbox.send_length_prefixed_messages(messages).await
}
