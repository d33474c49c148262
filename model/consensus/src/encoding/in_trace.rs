//! Serde adapters for the fields of a trace line that contain values of the state machine. The
//! machine's [`EncodingFormat`] selects the encoding: plain JSON, or an array of `postcard` bytes.

use super::EncodingFormat;
use crate::machine::StateMachine;
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

/// Serializes `value` in the encoding that the state machine `M` uses in traces.
pub(crate) fn serialize<M: StateMachine, T: Serialize, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if const { matches!(M::ENCODING_FORMAT, EncodingFormat::Json) } {
        value.serialize(serializer)
    } else {
        postcard::to_vec(value).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

/// Deserializes a value that [`serialize()`] has serialized.
pub(crate) fn deserialize<'de, M: StateMachine, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    if const { matches!(M::ENCODING_FORMAT, EncodingFormat::Json) } {
        T::deserialize(deserializer)
    } else {
        postcard::from_bytes(&Vec::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}
