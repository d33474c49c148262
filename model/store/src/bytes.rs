//! The byte string type of keys and values, which is cheap to clone.

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// A key or a value. Clones share their memory.
#[derive(Clone)]
pub struct Bytes(BytesRepr);

/// The storage of a [`Bytes`]. The enum is no larger than an `Arc<[u8]>`: two machine words.
#[derive(Clone)]
enum BytesRepr {
    /// A short string that is stored in place: its length, and its bytes padded with zeros. It
    /// needs no allocation, and no reference count for threads to contend on.
    Inline(u8, InlineBytes),
    Shared(Arc<[u8]>),
}

type InlineBytes = [u8; size_of::<usize>() - 1];

/// Packs an inline string into an integer that sorts in the same order as the string.
#[inline]
fn inline_sort_key(length: u8, bytes: &InlineBytes) -> usize {
    let mut number = [length; size_of::<usize>()];
    number[..bytes.len()].copy_from_slice(bytes);
    usize::from_be_bytes(number)
}

impl Bytes {
    /// Returns the bytes as text, if they are valid UTF-8.
    pub fn as_text(&self) -> Option<&str> {
        str::from_utf8(self).ok()
    }
}

impl Default for Bytes {
    fn default() -> Bytes {
        Bytes(BytesRepr::Inline(0, InlineBytes::default()))
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            BytesRepr::Inline(length, bytes) => &bytes[..usize::from(*length)],
            BytesRepr::Shared(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Bytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Bytes {
    #[inline]
    fn eq(&self, other: &Bytes) -> bool {
        std::ptr::eq::<[u8]>(&**self, &**other) || **self == **other
    }
}

impl Eq for Bytes {}

impl PartialOrd for Bytes {
    #[inline]
    fn partial_cmp(&self, other: &Bytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Bytes {
    #[inline]
    fn cmp(&self, other: &Bytes) -> Ordering {
        match (&self.0, &other.0) {
            // Inline strings are padded with zeros, so one integer comparison can replace a call to
            // compare the slices.
            (BytesRepr::Inline(length, bytes), BytesRepr::Inline(other_length, others)) => {
                inline_sort_key(*length, bytes).cmp(&inline_sort_key(*other_length, others))
            }
            _ => (**self).cmp(&**other),
        }
    }
}

impl Hash for Bytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Bytes {
        let mut inline = InlineBytes::default();
        let Some(start) = inline.get_mut(..bytes.len()) else { return Bytes(BytesRepr::Shared(bytes.into())) };
        start.copy_from_slice(bytes);
        Bytes(BytesRepr::Inline(bytes.len() as u8, inline))
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Bytes {
        bytes.as_slice().into()
    }
}

impl From<&str> for Bytes {
    fn from(text: &str) -> Bytes {
        text.as_bytes().into()
    }
}

/// Shares the allocation of `text` instead of copying it.
impl From<Arc<str>> for Bytes {
    fn from(text: Arc<str>) -> Bytes {
        Bytes(BytesRepr::Shared(text.into()))
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.as_text() {
            Some(text) => text.fmt(f),
            None => write!(f, "b\"{}\"", self.escape_ascii()),
        }
    }
}

/// In JSON, writes a string if the bytes are valid UTF-8, and a list of numbers otherwise.
///
/// In binary formats, always writes one byte string. With a list, the decoder would count each byte
/// as a separate element.
impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable()
            && let Some(text) = self.as_text()
        {
            return serializer.serialize_str(text);
        }
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        deserializer.deserialize_bytes(BytesVisitor)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(bytes.into())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Bytes, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut numbers: A) -> Result<Bytes, A::Error> {
        std::iter::from_fn(|| numbers.next_element().transpose()).collect::<Result<Vec<u8>, _>>().map(Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inline_and_shared_strings_compare_alike_and_take_two_words() {
        assert_eq!(size_of::<Bytes>(), size_of::<Arc<[u8]>>());
        let texts = ["", "\0", "a", "a\0", "abcdefg", "abcdefgh", "b"];
        for (one, other) in texts.iter().flat_map(|one| texts.map(|other| (*one, other))) {
            let inline = Bytes::from(one);
            let shared = Bytes::from(Arc::<str>::from(other));
            assert_eq!(
                (&*inline, inline.cmp(&shared), inline == shared),
                (one.as_bytes(), one.cmp(other), one == other)
            );
            assert_eq!(inline.cmp(&Bytes::from(other)), one.cmp(other));
        }
    }
}
