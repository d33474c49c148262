//! The parameter `encoding`: whether keys and values are text or base64.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_model::mvcc::Bytes;

/// How a request and its answer write keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Text,
    Base64,
}

impl Encoding {
    pub(super) fn of(request: &HttpRequest) -> Result<Encoding, HttpError> {
        match request.parameter("encoding")? {
            None => Ok(Encoding::Text),
            Some("base64") => Ok(Encoding::Base64),
            Some(other) => {
                Err(HttpError::new(ErrorCode::BadParameter, format!("encoding is {other:?}, and can only be base64")))
            }
        }
    }

    /// The bytes that `text` stands for. The error calls it by `name`.
    pub(super) fn decode(self, name: &str, text: &str) -> Result<Bytes, String> {
        match self {
            Encoding::Text => Ok(text.into()),
            Encoding::Base64 => STANDARD.decode(text).map(Bytes::from).map_err(|_| {
                format!("{name} is not base64 with the standard alphabet and padding; a parameter writes + as %2B")
            }),
        }
    }
}
