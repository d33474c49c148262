//! Sends HTTP requests to a node, either through an HTTP library or as raw bytes.

use crate::WAIT_TIMEOUT;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;

/// The status and the body of an answer. A body that is not JSON is a [`Value::String`].
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    pub status: u16,
    pub body: Value,
}

/// Sends a request and returns the answer, or `None` if no answer arrives.
pub fn request(url: &str, method: &str, body: Option<Value>) -> Option<Answer> {
    let agent: ureq::Agent =
        ureq::Agent::config_builder().http_status_as_error(false).timeout_global(Some(WAIT_TIMEOUT)).build().into();
    let request = ureq::http::Request::builder().method(method).uri(url);
    let mut response = match body {
        Some(body) => agent.run(request.body(body.to_string()).ok()?),
        None => agent.run(request.body(()).ok()?),
    }
    .ok()?;
    let status = response.status().as_u16();
    let text = response.body_mut().read_to_string().ok()?;
    Some(Answer { status, body: serde_json::from_str(&text).unwrap_or(Value::String(text)) })
}

/// Sends `request` to `address` byte for byte, and reads until the other side closes the
/// connection. Returns `None` if it sent no HTTP answer.
pub fn raw(address: &str, request: &[u8]) -> Option<Answer> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
    stream.write_all(request).ok()?;
    answer(stream)
}

/// Reads to the end of a connection, and parses that as one answer.
pub fn answer(mut stream: impl Read) -> Option<Answer> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some(Answer { status, body: serde_json::from_str(body).unwrap_or_else(|_| Value::String(body.to_owned())) })
}
