//! The keys that callers may name.

use super::error::{Error, Rejection};
use paxos_runtime::KEY_MAX;
use std::sync::Arc;

/// A key of 1 to [`KEY_MAX`] bytes. No caller can name the empty key, which holds the users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key(Arc<str>);

impl Key {
    pub(crate) fn new(text: impl Into<Arc<str>>) -> Result<Key, Error> {
        let text = text.into();
        match text.len() {
            0 => Err(Rejection::InvalidKey.because("the key is empty")),
            1..=KEY_MAX => Ok(Key(text)),
            length => {
                Err(Rejection::InvalidKey.because(format!("the key is {length} bytes long, and may have {KEY_MAX}")))
            }
        }
    }

    pub(crate) fn text(&self) -> &Arc<str> {
        &self.0
    }
}
