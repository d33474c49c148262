//! Writes the fields of a trace line that contain a machine's values, in the machine's [`Form`].

use super::Form;
use crate::machine::StateMachine;
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

pub(crate) fn write<M: StateMachine, T: Serialize, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    if const { matches!(M::FORM, Form::Json) } {
        value.serialize(to)
    } else {
        postcard::to_stdvec(value).map_err(ser::Error::custom)?.serialize(to)
    }
}

pub(crate) fn read<'de, M: StateMachine, T: DeserializeOwned, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    if const { matches!(M::FORM, Form::Json) } {
        T::deserialize(from)
    } else {
        postcard::from_bytes(&Vec::deserialize(from)?).map_err(de::Error::custom)
    }
}
