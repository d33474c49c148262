//! The byte format of messages between nodes, and of the frames around them.
//!
//! Decoding accepts any bytes, and returns either a message or `None`. It never panics, and its
//! memory use is bounded.

use crate::Msg;
use crate::machine::RuntimeMachine;
use crate::machine::sizes;
use crate::machine::sizes::{BYTES_PER_DECODED_ELEMENT, COMMAND_BYTES_MAX};
use crate::node::Envelope;
use crate::storage::identity::StoreId;
use paxos_consensus::encoding::{self, Bounds};
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::acceptor::VOTES_BYTES_MAX;
use paxos_consensus::replica::free_space::Report;
use paxos_consensus::replica::message::MessageOf;
use paxos_consensus::replica::settings::WINDOW_MAX;
use serde::{Deserialize, Serialize};

/// An encoded message that is cheap to clone. This is `Bytes` and not `Arc<[u8]>`, because
/// converting a `Vec` to an `Arc` would copy the message.
pub(crate) type EncodedMessage = bytes::Bytes;

/// The protocol version that a node states in its handshake (`HandshakeHeader`). It stays fixed,
/// because nodes of the first release refuse any other. [`super::versions`] explains how nodes
/// agree on a later version.
pub const PROTOCOL: u16 = 3;
/// The maximum size of a message between nodes, in bytes. The largest message is a promise, which
/// reports the acceptor's votes. This size allows for a full batch in every slot in which an
/// acceptor may vote, plus a few entries that are larger than a batch.
pub const MESSAGE_MAX: usize = 104 << 20;
const _: () = assert!(2 * WINDOW_MAX as usize * ((1 << 20) + 4096) + VOTES_BYTES_MAX + COMMAND_BYTES_MAX < MESSAGE_MAX);
/// The maximum total size, in bytes, of the batched log entries in one promise message. A batched
/// entry consists of many small elements, such as operations or writes, so this size determines
/// [`ELEMENTS_MAX`].
///
/// If a single request makes an entry larger than 1 MiB, each element of that request counts as 80
/// bytes towards this size.
const BATCHED_ENTRIES_BYTES_MAX: usize = 72 << 20;
/// The maximum number of elements in all sequences of one message together. The decoder enforces
/// this limit to bound its memory use. An element that is large in memory counts as several, so a
/// decoded message takes a few hundred MiB at most. A valid message never reaches the limit,
/// because log entries are limited in size, and each write in an entry adds more than 16 bytes to
/// that size.
pub const ELEMENTS_MAX: usize = BATCHED_ENTRIES_BYTES_MAX / 16;

/// The size of a frame's header, in bytes. The header has the length of the body, a checksum of
/// that length, and a checksum of the body. The length has its own checksum so that the receiver
/// detects a corrupted length at once, instead of waiting for bytes that were never sent.
pub const HEADER: usize = 12;

/// The handshake message, with which a node identifies itself to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandshakeHeader {
    /// The version of the protocol that the node speaks.
    pub protocol: u16,
    /// The name of the node's cluster.
    pub cluster: String,
    /// The number of nodes in the cluster.
    pub nodes: u64,
    /// The node's number.
    pub from: u64,
    /// The number of the peer that the node wants to talk to.
    pub to: u64,
    /// The disk ID, which identifies the node's data directory.
    pub store: StoreId,
}

/// Encodes `message`. Returns `None` if it takes more than [`MESSAGE_MAX`] bytes.
#[inline]
pub fn encode(message: &Msg) -> Option<Vec<u8>> {
    encode_for::<Kv>(message)
}

/// Encodes a message of the state machine `M`. Returns `None` if it takes more than [`MESSAGE_MAX`]
/// bytes.
pub fn encode_for<M: RuntimeMachine>(message: &MessageOf<M>) -> Option<Vec<u8>> {
    let buffer = Vec::with_capacity(sizes::message_memory_bytes::<M>(message) + 2 * size_of::<Report>());
    let bytes = crate::machine::append_encoded(message, buffer);
    (bytes.len() <= MESSAGE_MAX).then_some(bytes)
}

/// Decodes `bytes`, which must be exactly one message. Returns `None` for a kind of message that
/// nodes do not exchange, and for a message with a key or a value that no client may write.
#[inline]
pub fn decode(bytes: &[u8]) -> Option<Msg> {
    decode_for::<Kv>(bytes)
}

/// Decodes `bytes`, which must be exactly one message of the state machine `M`. Returns `None` in
/// the same cases as [`decode`].
pub fn decode_for<M: RuntimeMachine>(bytes: &[u8]) -> Option<MessageOf<M>> {
    decode_envelope::<M>(bytes).filter(|(_, report)| report.is_none()).map(|(message, _)| message)
}

/// Returns the `encoded` message followed by `report`, the sender's report of its free disk space.
pub fn with_report(encoded: &[u8], report: &Report) -> Vec<u8> {
    postcard::serialize_with_flavor(report, encoded.to_vec())
        .expect("a free-space report should serialize, because it holds only plain data")
}

/// Decodes a message, and the sender's report of its free disk space if one follows the message.
/// Returns `None` if `bytes` are invalid.
pub fn decode_envelope<M: RuntimeMachine>(bytes: &[u8]) -> Option<Envelope<M>> {
    let bounds = match M::IS_KEY_VALUE_STORE {
        true => Bounds { elements: ELEMENTS_MAX, element_bytes: BYTES_PER_DECODED_ELEMENT, nesting: M::NESTING_MAX },
        false => Bounds::for_encoded_length(bytes.len(), ELEMENTS_MAX, M::NESTING_MAX),
    };
    let mut bytes = postcard::Deserializer::from_bytes(bytes);
    let message = encoding::deserialize(&mut bytes, bounds).ok()?;
    let (report, rest) = match bytes.finalize().ok()? {
        rest if rest.is_empty() || !Report::goes_with::<M>(&message) => (None, rest),
        rest => postcard::take_from_bytes(rest).ok().map(|(report, rest)| (Some(report), rest))?,
    };
    (rest.is_empty() && paxos_consensus::node::limits::is_allowed_from_peer::<M>(&message)).then_some((message, report))
}

/// A seed for the checksums of all frames on a connection: the CRC-32 of the sender's
/// `HandshakeHeader`, which identifies its node, store, cluster and protocol version. A frame that
/// was written for a connection with a different `HandshakeHeader` therefore fails its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal(u32);

impl Seal {
    /// The checksum seed for handshake frames, which are sent before any `HandshakeHeader` is
    /// known. Datagrams also use it, because each datagram contains its own `HandshakeHeader`.
    pub const NONE: Seal = Seal(0);

    /// Returns the checksum seed for the frames that follow `hello` on a connection.
    pub fn of(hello: &HandshakeHeader) -> Seal {
        Seal(crc32fast::hash(
            &postcard::to_vec(hello).expect("a handshake message should serialize, because it holds only plain data"),
        ))
    }

    /// Returns the checksum of `body`, or of any other part of a frame.
    pub fn checksum(self, body: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.0.to_le_bytes());
        hasher.update(body);
        hasher.finalize()
    }
}

/// Appends a whole frame, its header and its `body`, to the buffer `to`.
pub fn frame(to: &mut Vec<u8>, seal: Seal, body: &[u8]) {
    append_frame_header(to, seal, body);
    to.extend_from_slice(body);
}

/// Appends the header of a frame with `body` to `to`, without the body.
pub(crate) fn append_frame_header(to: &mut Vec<u8>, seal: Seal, body: &[u8]) {
    let length = u32::try_from(body.len())
        .expect("a frame's body should be shorter than 4 GiB, because messages are limited in size");
    to.extend_from_slice(&length.to_le_bytes());
    to.extend_from_slice(&seal.checksum(&length.to_le_bytes()).to_le_bytes());
    to.extend_from_slice(&seal.checksum(body).to_le_bytes());
}

/// Parses a frame's header. Returns the length and the checksum of the body, or `None` if the
/// length does not match its own checksum.
pub fn header(seal: Seal, bytes: [u8; HEADER]) -> Option<(usize, u32)> {
    let [a, b, c, d, e, f, g, h, i, j, k, l] = bytes;
    let length = [a, b, c, d];
    let is_intact = seal.checksum(&length) == u32::from_le_bytes([e, f, g, h]);
    is_intact.then(|| (u32::from_le_bytes(length) as usize, u32::from_le_bytes([i, j, k, l])))
}

#[cfg(test)]
mod mvcc_tests;
#[cfg(test)]
mod tests;
