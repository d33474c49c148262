//! A wrapper that encodes a value as JSON, with its field names, inside the otherwise compact
//! binary encoding.

mod floats;
mod non_finite;

pub(crate) use floats::FloatFindings;

use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use std::ops::{Deref, DerefMut};

/// Stores and sends `T` as JSON, with the names of its fields and variants.
///
/// Use this wrapper for a type that has serde's `default`, `tag`, `untagged`, `flatten` or
/// `skip_serializing_if`, or that will get more fields. The keys of its maps must be strings or
/// numbers, and only strings within `tag`, `untagged` or `flatten`. Its floats must be finite.
/// Wrapping a type changes its encoding, so wrap it before it is first stored.
///
/// In human-readable formats, such as JSON itself, the wrapper is transparent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

impl<T: Serialize> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // The serializer that hashes a state to compare it between nodes also takes this branch.
        // That serializer ignores field names.
        if serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        serializer.serialize_str(&floats::to_json(&self.0).map_err(ser::Error::custom)?)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return T::deserialize(deserializer).map(Json);
        }
        floats::from_json(&String::deserialize(deserializer)?).map(Json).map_err(de::Error::custom)
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
