//! The requests of the light client, and the checks of their answers. The messages are those of
//! etcd's `rpc.proto`, with only the fields that are used.

use super::channel::Channel;
use super::{Load, Operation};
use crate::api::name;
use crate::load::Rng;
use anyhow::{Result, ensure};
use prost::Message;
use prost::bytes::Bytes;
use std::time::Instant;

/// The value of `Compare.target` for the revision of a key's last write.
const MOD_REVISION: i32 = 2;

#[derive(Message)]
struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Message)]
struct RangeRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

/// A comparison for equality, which is the default.
#[derive(Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(string, tag = "3")]
    key: String,
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
}

#[derive(Message)]
struct RequestOp {
    #[prost(message, optional, tag = "1")]
    range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Message)]
struct TxnRequest {
    #[prost(message, required, tag = "1")]
    compare: Compare,
    #[prost(message, required, tag = "2")]
    success: RequestOp,
    #[prost(message, required, tag = "3")]
    failure: RequestOp,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(int64, tag = "3")]
    revision: i64,
}

/// A `PutResponse` or a `TxnResponse`. Only the latter has the second field.
#[derive(Message)]
struct WriteResponse {
    #[prost(message, required, tag = "1")]
    header: ResponseHeader,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, optional, tag = "2")]
    entry: Option<KeyValue>,
}

/// What the client remembers about a request until its response arrives.
pub(super) struct Call {
    /// The instant from which the request's latency is measured.
    pub(super) due: Instant,
    key: u64,
    /// The highest revision that was acknowledged when the request was sent.
    acknowledged_revision: i64,
}

/// Builds the requests of one connection, and checks their responses.
pub(super) struct Requests {
    operation: Operation,
    keys: u64,
    value: Bytes,
    rng: Rng,
    /// The highest revision that was acknowledged on this connection.
    revision: i64,
    /// The numbers of the keys that may be updated next, each with its revision. Each key belongs
    /// to one connection, and is removed from this list while its update is in flight. So no
    /// comparison should ever fail.
    updatable: Vec<(u64, i64)>,
}

impl Operation {
    pub(super) fn path(self) -> &'static str {
        match self {
            Operation::Put => "/etcdserverpb.KV/Put",
            Operation::Read | Operation::LocalRead => "/etcdserverpb.KV/Range",
            Operation::Update => "/etcdserverpb.KV/Txn",
        }
    }
}

impl Requests {
    /// Creates the request generator for connection `number` out of `connections`.
    pub(super) fn new(load: &Load, number: usize, connections: usize) -> Requests {
        Requests {
            operation: load.operation,
            keys: load.keys,
            value: Bytes::copy_from_slice(load.val.as_bytes()),
            rng: Rng::from_seed(number as u64),
            revision: 0,
            updatable: (0..).zip(load.revisions.iter().copied()).skip(number).step_by(connections).collect(),
        }
    }

    pub(super) fn send(&mut self, channel: &mut Channel<Call>, due: Instant) -> Result<()> {
        let (key, known_revision) = match self.operation {
            Operation::Update => {
                ensure!(!self.updatable.is_empty(), "updates need more keys than clients: raise --keys");
                self.updatable.swap_remove(self.rng.below(self.updatable.len() as u64) as usize)
            }
            _ => (self.rng.below(self.keys), 0),
        };
        let call = Call { due, key, acknowledged_revision: self.revision };
        let put = || PutRequest { key: name(key), value: self.value.clone() };
        let range = || RangeRequest { key: name(key), serializable: self.operation == Operation::LocalRead };
        match self.operation {
            Operation::Put => channel.call(&put(), call),
            Operation::Read | Operation::LocalRead => channel.call(&range(), call),
            Operation::Update => {
                let request = TxnRequest {
                    compare: Compare { target: MOD_REVISION, key: name(key), mod_revision: Some(known_revision) },
                    success: RequestOp { range: None, put: Some(put()) },
                    failure: RequestOp { range: Some(range()), put: None },
                };
                channel.call(&request, call)
            }
        }
    }

    /// Checks a response: a read must return its key with the expected value, and a write must
    /// increase the revision.
    pub(super) fn check(&mut self, call: &Call, answer: &[u8]) -> Result<()> {
        if matches!(self.operation, Operation::Read | Operation::LocalRead) {
            let entry = RangeResponse::decode(answer)?.entry;
            let key = name(call.key);
            let is_right = entry.is_some_and(|entry| entry.key == key && entry.value == self.value);
            ensure!(is_right, "a read of {key} did not return its value");
            return Ok(());
        }
        let WriteResponse { header: ResponseHeader { revision }, succeeded } = WriteResponse::decode(answer)?;
        if self.operation == Operation::Update {
            ensure!(succeeded, "{} does not have the revision of its last write", name(call.key));
            self.updatable.push((call.key, revision));
        }
        ensure!(
            revision > call.acknowledged_revision,
            "a write got revision {revision} after {} was acknowledged",
            call.acknowledged_revision
        );
        self.revision = self.revision.max(revision);
        Ok(())
    }
}
