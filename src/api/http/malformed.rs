//! Responds to malformed HTTP requests with an error that explains the problem.
//!
//! Such a request never reaches the routes: hyper responds with a status and an empty body, and
//! closes the connection. [`HyperErrorFilter`] suppresses hyper's response, and `connection.rs`
//! sends a response with an explanation instead.
//!
//! This module deliberately does not parse requests before hyper does. It would have to parse the
//! bodies too, to find where the next request starts. Its parser and hyper's could then disagree on
//! where a request ends.

use super::errors::{ErrorCode, HttpError};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum size of a request's head (its request line and headers), in bytes.
pub(in crate::api) const HEAD_BYTES_MAX: usize = 128 << 10;
/// Maximum length of a request's path and query, in bytes. This is hyper's limit.
const REQUEST_TARGET_BYTES_MAX: usize = 65_534;
/// Maximum number of headers in a request. This is hyper's limit.
const HEADER_COUNT_MAX: usize = 100;

/// A stream that suppresses hyper's built-in responses to malformed requests.
pub(super) struct HyperErrorFilter<S> {
    stream: S,
    suppressed_status: Option<u16>,
}

impl<S> HyperErrorFilter<S> {
    pub(super) fn new(stream: S) -> Self {
        HyperErrorFilter { stream, suppressed_status: None }
    }

    /// Returns the inner stream, and the status of the suppressed response, if any.
    pub(super) fn into_parts(self) -> (S, Option<u16>) {
        (self.stream, self.suppressed_status)
    }

    /// Suppresses hyper's built-in response if `bytes` begin with one, and returns its length.
    fn suppress_builtin_response(&mut self, bytes: &[u8]) -> Option<usize> {
        let BuiltinResponse { status, length } = parse_hyper_error(bytes)?;
        self.suppressed_status = Some(status);
        Some(length)
    }
}

/// A response that hyper generates for a malformed request.
struct BuiltinResponse {
    status: u16,
    /// The length of the response, in bytes.
    length: usize,
}

/// If `bytes` begin with the response that hyper generates for a malformed request, returns that
/// response's status and its length in bytes.
///
/// hyper's response is recognized by status 400, 414 or 431 with `content-length: 0`. hyper writes
/// all headers at once, so it is enough to inspect one write. The API's own responses cannot match,
/// because with these statuses they always have a body. A part of a JSON body cannot match either,
/// because the API's JSON never contains a raw CRLF.
fn parse_hyper_error(bytes: &[u8]) -> Option<BuiltinResponse> {
    let rest = bytes.strip_prefix(b"HTTP/1.1 ").or_else(|| bytes.strip_prefix(b"HTTP/1.0 "))?;
    let status = [400, 414, 431].into_iter().find(|status: &u16| rest.starts_with(status.to_string().as_bytes()))?;
    let length = bytes.windows(4).position(|end| end == b"\r\n\r\n")? + 4;
    let empty = b"\r\ncontent-length: 0\r\n";
    bytes[..length].windows(empty.len()).any(|line| line == empty).then_some(BuiltinResponse { status, length })
}

/// Chooses the error response for a connection that hyper ended with `error`. Returns `None` if
/// there was no request to answer. `suppressed_status` is the status of the response that hyper
/// generated and that we suppressed. `unread` holds the bytes that hyper did not accept as a
/// request.
pub(super) fn response_for_hyper_error(
    error: &hyper::Error,
    suppressed_status: Option<u16>,
    unread: &[u8],
) -> Option<HttpError> {
    let answer = |code, message: String| Some(HttpError::new(code, message));
    let unreadable = || answer(ErrorCode::Malformed, format!("the request is not valid HTTP/1.1: {error}"));
    match suppressed_status {
        Some(414) => answer(
            ErrorCode::TargetTooLong,
            format!("the request's path and query are longer than {REQUEST_TARGET_BYTES_MAX} bytes"),
        ),
        // hyper answers 431 in two cases: the request head is too long, or its content-length is
        // too large for hyper's integers. In the second case hyper has consumed the head, so
        // `unread` does not hold one.
        Some(431) if !starts_with_request_head(unread) => {
            answer(ErrorCode::TooLarge, "the content-length exceeds the maximum size of a body".into())
        }
        Some(431) => answer(
            ErrorCode::HeadTooLarge,
            format!(
                "the request's headers are longer than {HEAD_BYTES_MAX} bytes, or it has more than {HEADER_COUNT_MAX} headers"
            ),
        ),
        Some(_) => unreadable(),
        None if error.is_parse() => unreadable(),
        None if error.is_timeout() && !unread.is_empty() => Some(headers_timeout_error()),
        None if error.is_incomplete_message() && !unread.is_empty() => {
            answer(ErrorCode::Malformed, "the connection broke off in the middle of the request's headers".into())
        }
        None => None,
    }
}

/// Returns the 408 error for a request whose headers did not arrive completely in time.
pub(super) fn headers_timeout_error() -> HttpError {
    let message = "the request's headers did not arrive in time; the request was not carried out";
    HttpError::new(ErrorCode::RequestTimeout, message)
}

/// Whether `bytes` begin with a request head, that is, a request line and headers. The head need
/// not be complete, since hyper stops reading one that is too long.
fn starts_with_request_head(bytes: &[u8]) -> bool {
    let first = bytes.split(|byte| *byte == b'\n').find(|line| !line.trim_ascii().is_empty());
    let version = b" HTTP/1.";
    bytes.len() >= HEAD_BYTES_MAX || first.is_some_and(|line| line.windows(version.len()).any(|part| part == version))
}

impl<S: AsyncRead + Unpin> AsyncRead for HyperErrorFilter<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HyperErrorFilter<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.suppress_builtin_response(bytes) {
            Some(length) => Poll::Ready(Ok(length)),
            None => Pin::new(&mut self.stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let first = bytes.iter().find(|part| !part.is_empty());
        match first.and_then(|first| self.suppress_builtin_response(first)) {
            Some(length) => Poll::Ready(Ok(length)),
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, bytes),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    const HYPER_ERROR_RESPONSE: &[u8] =
        b"HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-length: 0\r\ndate: x\r\n\r\n";

    #[tokio::test]
    async fn only_hypers_built_in_response_is_suppressed() {
        for other in [
            &b"HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: 12\r\n\r\n{\"error\": \"\"}"[..],
            b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n",
            b"HTTP/1.1 400 Bad Request\r\ncontent-length: 12\r\n\r\n\r\ncontent-length: 0\r\n",
            b"HTTP/1.1 100 Continue\r\n\r\n",
            b"{\"val\":\"HTTP/1.1 400 Bad Request\\r\\ncontent-length: 0\\r\\n\\r\\n\"}",
            &HYPER_ERROR_RESPONSE[1..],
            b"",
        ] {
            let mut filter = HyperErrorFilter::new(Vec::new());
            filter.write_all(other).await.unwrap();
            assert_eq!(filter.into_parts(), (other.to_vec(), None));
        }
        let mut filter = HyperErrorFilter::new(Vec::new());
        filter.write_all(b"before").await.unwrap();
        filter.write_all(HYPER_ERROR_RESPONSE).await.unwrap();
        assert_eq!(filter.into_parts(), (b"before".to_vec(), Some(431)));
        let mut filter = HyperErrorFilter::new(Vec::new());
        let parts = [IoSlice::new(b""), IoSlice::new(HYPER_ERROR_RESPONSE), IoSlice::new(b"after")];
        assert_eq!(filter.write_vectored(&parts).await.unwrap(), HYPER_ERROR_RESPONSE.len());
        filter.write_all(b"after").await.unwrap();
        assert_eq!(filter.into_parts(), (b"after".to_vec(), Some(431)));
    }
}
