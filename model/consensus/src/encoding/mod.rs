//! Checks that nodes can store, send and compare the values of a user-defined state machine.
//!
//! Values are encoded by `postcard`, which writes no names and no types. Some of serde's attributes
//! need names or types, and produce bytes that cannot be decoded. Nodes and the model checker both
//! call [`check_round_trip`] to find such a value before anything depends on it.

mod bounded;
mod digest;
pub(crate) mod in_trace;

pub use bounded::{Bounds, deserialize};
pub use digest::Digest;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::Cell;

/// The maximum size of a command of a user-defined state machine, in bytes.
pub const COMMAND_MAX: usize = 1 << 20;
/// The maximum size of one reply, and of one snapshot item (an entry of the state machine) with its
/// key, in bytes. A value of this size fits in one network frame.
pub const ITEM_MAX: usize = 64 << 20;
/// The maximum number of nesting levels that a message adds around a value of the state machine.
/// The worst case is a command inside a `Promise`.
pub const MESSAGE_NESTING_LEVELS: usize = 7;
/// A decoded value may have at most one collection element for each encoded byte, plus this many.
/// The extra elements allow for short lists whose elements take no bytes, such as a `Vec<()>`.
const EMPTY_ELEMENTS_MAX: usize = 16;

/// How the values of a state machine are encoded for digests and traces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EncodingFormat {
    /// JSON, as in earlier releases. It includes field names, and cannot express every value.
    #[default]
    Json,
    /// A compact format without field names. States are compared by their [`Digest`], and traces
    /// contain values in the encoding that is used on the network.
    Nameless,
}

/// Identifies how a node computes digests of its state. Two nodes compare their digests only if
/// they have the same `DigestKind`. A node that reports none is assumed to have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestKind {
    /// The format in which the value is encoded.
    pub form: EncodingFormat,
    /// The version number that the application has declared for its state machine.
    pub version: u32,
}

impl Bounds {
    /// Returns the limits for decoding an input of length `bytes`: at most one collection element
    /// for each byte, plus `extra_elements`. This bounds the memory of the decoded value by its
    /// encoded length times the size of the largest element type.
    ///
    /// The limit is proportional to the length. So if each value in a message has passed
    /// [`check_round_trip`], the whole message is within the limits for its own length.
    pub fn for_encoded_length(bytes: usize, extra_elements: usize, nesting: usize) -> Bounds {
        Bounds { elements: bytes + extra_elements, element_bytes: usize::MAX, nesting }
    }
}

/// Returns the encoded length of `value` in a message or on disk, in bytes; 0 if it cannot be
/// encoded.
pub fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).unwrap_or(0)
}

/// Checks that `value` can be encoded and decoded again to an equal value, with no bytes left over.
/// The error text has no subject, as in "cannot be encoded", so the caller puts a description of
/// the value before it.
pub fn check_round_trip<T: Serialize + DeserializeOwned + Eq>(
    value: &T,
    bytes_max: usize,
    nesting_max: usize,
) -> Result<(), String> {
    let bytes = postcard::to_vec(value).map_err(|_| encoding_error("cannot be encoded"))?;
    if bytes.len() > bytes_max {
        return Err(format!(
            "has {} bytes, but the limit is {bytes_max} bytes: split it into smaller values",
            bytes.len()
        ));
    }
    let remaining = Cell::new(Bounds::for_encoded_length(
        bytes.len(),
        EMPTY_ELEMENTS_MAX,
        nesting_max.saturating_sub(MESSAGE_NESTING_LEVELS),
    ));
    let mut decoder = postcard::Deserializer::from_bytes(&bytes);
    let decoded = bounded::deserialize_with_shared_bounds::<T, _>(&mut decoder, &remaining);
    match decoded.ok().filter(|_| decoder.finalize().is_ok_and(<[u8]>::is_empty)) {
        Some(decoded) if decoded == *value => Ok(()),
        Some(_) => {
            Err("decodes to a different value: encode every field that `==` compares, without `serde(skip)`".into())
        }
        None if remaining.get().nesting == 0 => Err("is nested more deeply than `Hosted::NESTING_MAX` allows".into()),
        None => Err(encoding_error("cannot be decoded after it was encoded")),
    }
}

fn encoding_error(problem: &str) -> String {
    format!(
        "{problem}. The encoding stores no field names or types, so it does not support serde's `tag`, `untagged`, \
         `flatten` and `skip_serializing_if`. It also rejects long lists of empty values, such as a `Vec<()>`. Avoid \
         these, or wrap the type in `paxos_embed::Json`. That wrapper requires map keys to be strings or numbers, finite \
         floats, and fewer than 128 levels of nesting"
    )
}
