//! A key from a request, with its length validated.

use super::error::{Error, RejectionReason};
use paxos_runtime::KEY_MAX;
use paxos_store::{Bytes, KeyRange};
use std::fmt::Debug;

/// A key of 1 to [`KEY_MAX`] bytes. The empty key is reserved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key(Bytes);

impl Key {
    pub(crate) fn new(key: impl Into<Bytes>) -> Result<Key, Error> {
        let key = key.into();
        match key.len() {
            0 => Err(RejectionReason::InvalidKey.into_error("the key is empty")),
            1..=KEY_MAX => Ok(Key(key)),
            length => Err(RejectionReason::InvalidKey
                .into_error(format!("the key is {length} bytes long, but the maximum is {KEY_MAX}"))),
        }
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the range that contains only this key.
    pub(crate) fn to_single_key_range(&self) -> KeyRange {
        KeyRange::one(self.0.clone())
    }
}
