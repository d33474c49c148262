//! A watch stream that uses little CPU time per event. It decodes only the fields that the
//! benchmark verifies, and copies neither keys nor values.

use crate::api::{MESSAGE_MAX, grpc};
use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use prost::Message;
use prost::bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::{StreamExt, iter, pending};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

/// etcd's `WatchCreateRequest`.
#[derive(Message)]
pub(crate) struct Create {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
    #[prost(int64, tag = "3")]
    pub(crate) start_revision: i64,
    #[prost(bool, tag = "6")]
    pub(crate) prev_kv: bool,
    #[prost(int64, tag = "7")]
    pub(crate) watch_id: i64,
}

#[derive(Message)]
struct WatchRequest {
    #[prost(message, required, tag = "1")]
    create: Create,
}

/// The parts of etcd's `KeyValue` that the benchmark verifies.
pub(crate) struct Record {
    pub(crate) mod_revision: i64,
    pub(crate) value_bytes: usize,
}

/// Calls `visit` for each field of the Protobuf `message`. The arguments are the field's tag, its
/// integer value or its length, and its bytes (empty for an integer).
fn each_field(mut message: &[u8], mut visit: impl FnMut(u32, u64, &[u8]) -> Result<()>) -> Result<()> {
    while !message.is_empty() {
        let (tag, kind) = decode_key(&mut message)?;
        let number = decode_varint(&mut message)?;
        ensure!(matches!(kind, WireType::Varint | WireType::LengthDelimited), "an event has an unexpected wire type");
        let length = if kind == WireType::Varint { 0 } else { usize::try_from(number)? };
        visit(tag, number, message.split_off(..length).context("an event is cut off")?)?;
    }
    Ok(())
}

/// The records in a watch event: the key after the change, and before it.
#[derive(Default)]
pub(crate) struct EventRecords {
    pub(crate) current: Option<Record>,
    pub(crate) previous: Option<Record>,
}

/// Decodes the records of `event`. This is written by hand, because a derived decoder uses as much
/// time as the nodes do.
pub(crate) fn records(event: &[u8]) -> Result<EventRecords> {
    let mut records = EventRecords::default();
    each_field(event, |tag, _, fields| {
        // In etcd's `Event`, field 2 is `kv` and field 3 is `prev_kv`.
        let record = match tag {
            2 => &mut records.current,
            3 => &mut records.previous,
            _ => return Ok(()),
        };
        let record = record.insert(Record { mod_revision: 0, value_bytes: 0 });
        each_field(fields, |tag, number, bytes| {
            match tag {
                3 => record.mod_revision = number as i64,
                5 => record.value_bytes = bytes.len(),
                _ => {}
            }
            Ok(())
        })
    })?;
    Ok(records)
}

#[derive(Message)]
pub(crate) struct WatchResponse {
    #[prost(int64, tag = "2")]
    pub(crate) watch_id: i64,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(int64, tag = "5")]
    compact_revision: i64,
    #[prost(string, tag = "6")]
    cancel_reason: String,
    /// The encoded events, which [`records`] decodes.
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub(crate) events: Vec<Bytes>,
}

/// A gRPC stream that carries many watches, on a connection of its own.
pub(crate) struct WatchStream(Streaming<WatchResponse>);

impl WatchStream {
    /// Creates `watches` at the leader, and waits until all are confirmed.
    pub(crate) async fn open(cluster: &Cluster, watches: Vec<Create>) -> Result<WatchStream> {
        let count = watches.len();
        let mut stream = WatchStream::request(cluster, watches).await?;
        for _ in 0..count {
            ensure!(stream.next().await?.created, "received a watch response before all watches were confirmed");
        }
        Ok(stream)
    }

    /// Requests `watches` at the leader. The stream begins with their confirmations.
    pub(crate) async fn request(cluster: &Cluster, watches: Vec<Create>) -> Result<WatchStream> {
        let mut client = grpc(cluster.has_tls(), cluster.address()).await?.max_decoding_message_size(MESSAGE_MAX);
        let requests = iter(watches).map(|create| WatchRequest { create }).chain(pending());
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let answers = client.streaming(Request::new(requests), path, ProstCodec::default()).await?;
        Ok(WatchStream(answers.into_inner()))
    }

    pub(crate) async fn next(&mut self) -> Result<WatchResponse> {
        let answer = self.0.message().await?.context("a watch stream ended unexpectedly")?;
        let WatchResponse { cancel_reason, compact_revision, .. } = &answer;
        ensure!(!answer.canceled, "a watch was canceled: {cancel_reason:?}, compacted revision {compact_revision}");
        Ok(answer)
    }
}
