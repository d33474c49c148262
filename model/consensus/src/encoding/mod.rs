//! Which values of a user's machine nodes can store, send and compare.
//!
//! Values are encoded by `postcard`, which writes no names and no types. Some of serde's attributes
//! need those, and produce bytes that nobody can read. Nodes and the check both call [`check_round_trip`]
//! to find such a value before anything depends on it.

mod bounded;
mod digest;
pub(crate) mod in_trace;

pub use bounded::{Bounds, deserialize};
pub use digest::Digest;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::Cell;

/// The largest command of a machine of one's own, in bytes.
pub const COMMAND_MAX: usize = 1 << 20;
/// The largest item with its key, and the largest reply, in bytes. A frame carries that much.
pub const ITEM_MAX: usize = 64 << 20;
/// The most parts of a message within which a value lies: those of a promise around a command.
pub const MESSAGE_NESTING: usize = 7;
/// The elements that a value may have beyond one for each byte, as in a `Vec<()>`.
const EMPTY_ELEMENTS_MAX: usize = 16;

/// The form in which a machine's values enter digests and traces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// JSON, as released. It has the names of fields, and cannot express every value.
    #[default]
    Json,
    /// A [`Digest`] for comparisons, and the bytes of the wire in traces.
    Nameless,
}

/// What a digest depends on beside the state. Nodes compare their states only if this is equal.
/// The default is that of a node which does not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestKind {
    pub form: Form,
    /// The version of the user's machine.
    pub version: u32,
}

impl Bounds {
    /// One element for each of `bytes`, and `more`. These bounds add up, so a message of values
    /// that were each read back is within its own. The memory that a message can fill is therefore
    /// its length times the size of the machine's largest element.
    pub fn by_length(bytes: usize, more: usize, nesting: usize) -> Bounds {
        Bounds { elements: bytes + more, element_bytes: usize::MAX, nesting }
    }
}

/// The length of `value` in a message or on disk; 0 if it cannot be encoded.
pub fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).unwrap_or(0)
}

/// Fails unless a peer decodes `value` as equal, with no bytes left. The error completes a sentence
/// about the value, and has the remedy.
pub fn check_round_trip<T: Serialize + DeserializeOwned + Eq>(
    value: &T,
    bytes_max: usize,
    nesting_max: usize,
) -> Result<(), String> {
    let bytes = postcard::to_stdvec(value).map_err(|_| encoding_error("cannot be encoded"))?;
    if bytes.len() > bytes_max {
        return Err(format!("has {} bytes, and the limit is {bytes_max}: split it", bytes.len()));
    }
    let left =
        Cell::new(Bounds::by_length(bytes.len(), EMPTY_ELEMENTS_MAX, nesting_max.saturating_sub(MESSAGE_NESTING)));
    let mut decoder = postcard::Deserializer::from_bytes(&bytes);
    let read = bounded::deserialize_within::<T, _>(&mut decoder, &left);
    match read.ok().filter(|_| decoder.finalize().is_ok_and(<[u8]>::is_empty)) {
        Some(read) if read == *value => Ok(()),
        Some(_) => {
            Err("is read back as another value: encode every field that `==` compares, without `serde(skip)`".into())
        }
        None if left.get().nesting == 0 => Err("is nested more deeply than `Hosted::NESTING_MAX` allows".into()),
        None => Err(encoding_error("cannot be read as it is written")),
    }
}

fn encoding_error(fault: &str) -> String {
    format!(
        "{fault}. The encoding has no names or types, which serde's `tag`, `untagged`, `flatten` and \
         `skip_serializing_if` need, and takes no long list of empty values. Remove these, or wrap the type in \
         `paxos_embed::Json`, which needs strings or numbers as the keys of maps, and less than 128 levels of nesting"
    )
}
