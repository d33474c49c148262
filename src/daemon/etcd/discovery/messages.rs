//! The messages of etcd's API that discovery exchanges, with only the fields that it uses.

use prost::Message;

#[derive(Message)]
pub(super) struct AuthenticateRequest {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) password: String,
}

#[derive(Message)]
pub(super) struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    pub(super) token: String,
}

#[derive(Message)]
pub(super) struct RangeRequest {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(string, tag = "2")]
    pub(super) range_end: String,
}

impl RangeRequest {
    /// Returns a request for all keys that begin with `prefix`, which must end with a slash.
    pub(super) fn for_prefix(prefix: &str) -> RangeRequest {
        // To end the range after all keys with the prefix, replace its final `/` by the next ASCII
        // character, `0`.
        RangeRequest { key: prefix.into(), range_end: format!("{}0", &prefix[..prefix.len() - 1]) }
    }
}

#[derive(Message)]
pub(super) struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub(super) kvs: Vec<KeyValue>,
}

impl RangeResponse {
    pub(super) fn revision(&self) -> i64 {
        self.header.as_ref().map_or(0, |header| header.revision)
    }
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes, tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub(super) create_revision: i64,
    #[prost(bytes, tag = "5")]
    pub(super) value: Vec<u8>,
}

#[derive(Message)]
pub(super) struct PutRequest {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(string, tag = "2")]
    pub(super) value: String,
}

#[derive(Message)]
pub(super) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) create_request: Option<WatchCreateRequest>,
}

#[derive(Message)]
pub(super) struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    pub(super) key: String,
    #[prost(string, tag = "2")]
    pub(super) range_end: String,
    #[prost(int64, tag = "3")]
    pub(super) start_revision: i64,
}
