//! The protobuf messages in etcd's database and WAL. etcd's format dictates the tags.

use prost::Message;

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "vec", tag = 1)]
    pub(super) key: Vec<u8>,
    #[prost(int64, tag = 2)]
    pub(super) create_revision: i64,
    #[prost(int64, tag = 3)]
    pub(super) mod_revision: i64,
    #[prost(int64, tag = 4)]
    pub(super) version: i64,
    #[prost(bytes = "vec", tag = 5)]
    pub(super) value: Vec<u8>,
    #[prost(int64, tag = 6)]
    pub(super) lease: i64,
}

/// The key of a [`KeyValue`]. Decoding only the key avoids copying the value.
#[derive(Message)]
pub(super) struct KeyWithoutValue {
    #[prost(bytes = "vec", tag = 1)]
    pub(super) key: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Lease {
    #[prost(int64, tag = 1)]
    pub(super) id: i64,
    #[prost(int64, tag = 2)]
    pub(super) ttl: i64,
}

#[derive(Message)]
pub(super) struct User {
    #[prost(bytes = "vec", tag = 1)]
    pub(super) name: Vec<u8>,
    #[prost(bytes = "vec", tag = 2)]
    pub(super) password: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = 3)]
    pub(super) roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = 4)]
    pub(super) options: Option<UserOptions>,
}

#[derive(Message)]
pub(super) struct UserOptions {
    #[prost(bool, tag = 1)]
    pub(super) no_password: bool,
}

#[derive(Message)]
pub(super) struct Role {
    #[prost(bytes = "vec", tag = 1)]
    pub(super) name: Vec<u8>,
    #[prost(message, repeated, tag = 2)]
    pub(super) permissions: Vec<Permission>,
}

#[derive(Message)]
pub(super) struct Permission {
    /// The numeric value of an [`Access`](paxos_store::Access).
    #[prost(int32, tag = 1)]
    pub(super) kind: i32,
    #[prost(bytes = "vec", tag = 2)]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = 3)]
    pub(super) end: Vec<u8>,
}

/// Stands for either of two protobuf messages in etcd's WAL that have the same field types. In the
/// metadata, `first` is the member ID and `second` the cluster ID. In a snapshot marker, they are
/// the index and the term.
#[derive(Message)]
pub(super) struct WalMetadataOrSnapshotMarker {
    #[prost(uint64, tag = 1)]
    pub(super) first: u64,
    #[prost(uint64, tag = 2)]
    pub(super) second: u64,
}

#[derive(Message)]
pub(super) struct WalRecord {
    #[prost(int64, tag = 1)]
    pub(super) kind: i64,
    #[prost(uint32, tag = 2)]
    pub(super) checksum: u32,
    #[prost(bytes = "vec", tag = 3)]
    pub(super) data: Vec<u8>,
}

/// Decodes any of three protobuf messages in etcd's WAL, whose field types are compatible. The
/// meaning of the fields `first`, `second` and `third` depends on the message:
///
/// In a log entry, they are the kind, the term and the index. In a membership change, they are the
/// change's ID, its kind and the member ID. In Raft's hard state, they are the term, the vote and
/// the commit index.
#[derive(Message)]
pub(super) struct WalEntry {
    #[prost(uint64, tag = 1)]
    pub(super) first: u64,
    #[prost(uint64, tag = 2)]
    pub(super) second: u64,
    #[prost(uint64, tag = 3)]
    pub(super) third: u64,
    #[prost(bytes = "vec", tag = 4)]
    pub(super) data: Vec<u8>,
}

pub(super) fn decode<M: Message + Default>(bytes: &[u8], what: &str) -> Result<M, String> {
    M::decode(bytes).map_err(|error| format!("is damaged: {what} cannot be read: {error}"))
}
