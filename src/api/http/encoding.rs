//! The parameter `encoding`: whether keys and values are text or base64.

use super::errors::{ErrorCode, HttpError};
use super::request::HttpRequest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_store::Bytes;

/// How keys and values are represented in a request and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyValueEncoding {
    Text,
    Base64,
}

impl KeyValueEncoding {
    pub(super) fn from_request(request: &HttpRequest) -> Result<KeyValueEncoding, HttpError> {
        match request.parameter("encoding")? {
            None => Ok(KeyValueEncoding::Text),
            Some("base64") => Ok(KeyValueEncoding::Base64),
            Some(other) => Err(HttpError::new(
                ErrorCode::BadParameter,
                format!("the parameter encoding is {other:?}, but the only supported value is base64"),
            )),
        }
    }

    /// Decodes `text` to bytes. `name` identifies the parameter or field in the error message.
    pub(super) fn decode(self, name: &str, text: &str) -> Result<Bytes, String> {
        match self {
            KeyValueEncoding::Text => Ok(text.into()),
            KeyValueEncoding::Base64 => STANDARD.decode(text).map(Bytes::from).map_err(|_| {
                format!(
                    "{name} is not base64 with the standard alphabet and padding; in a query parameter, write + as %2B"
                )
            }),
        }
    }
}
