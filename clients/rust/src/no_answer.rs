//! Explains why a node did not answer an HTTP request. The HTTP library's own errors, such as
//! `timeout: global`, mean little to users.

use crate::{proxies, tls_errors};
use std::io::{self, ErrorKind, Read};
use std::time::Duration;
use ureq::Error;

/// Describes, for users, why a request with the timeout `time` got no answer.
pub fn in_words(error: &Error, time: Duration) -> String {
    match error {
        Error::Timeout(_) => format!("no answer within {} s", time.as_secs_f64()),
        Error::HostNotFound => "its host name cannot be resolved".into(),
        Error::Protocol(_) => format!("the server at this address does not speak HTTP ({error})"),
        Error::Io(error) => match error.kind() {
            ErrorKind::ConnectionRefused => "connection refused: no node listens there".into(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the connection was closed before the answer was complete".into()
            }
            _ => tls_errors::describe_io_error(error),
        },
        Error::Rustls(error) => tls_errors::describe_tls_error(error),
        other => other.to_string(),
    }
}

/// Describes a failure to connect to the proxy, so that the user does not look for it at the node.
pub(crate) fn describe_unreachable_proxy(error: &Error, time: Duration) -> String {
    format!("cannot connect to the proxy that {} names: {}", proxies::variable_in_use(), proxy_cause(error, time))
}

/// Like [`in_words`], but does not blame the node for a refused connection.
fn proxy_cause(error: &Error, time: Duration) -> String {
    match error {
        Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused => "connection refused".into(),
        other => in_words(other, time),
    }
}

/// Describes a failure to connect while a SOCKS proxy is set. `ureq` then either ignores the proxy,
/// or reports a refused connection without having tried one.
pub(crate) fn describe_socks_failure(error: &Error, time: Duration) -> String {
    let cause = proxy_cause(error, time);
    let variable = proxies::variable_in_use();
    format!("{cause}; {variable} names a SOCKS proxy, which is not supported: unset it, or list the node in no_proxy")
}

/// A reader for a streamed response body that rewrites read errors with [`in_words`].
#[derive(Debug)]
pub struct InWords<R> {
    /// The response body.
    pub body: R,
    /// The timeout for each read, which the error message names.
    pub pause_max: Duration,
}

impl<R: Read> Read for InWords<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // `ureq` wraps its own errors in `io::Error`, and `Error::from` unwraps them.
        self.body.read(buffer).map_err(|error| io::Error::other(in_words(&Error::from(error), self.pause_max)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailingReader(Option<Error>);

    impl Read for FailingReader {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(self.0.take().expect("the reader is used only once").into_io())
        }
    }

    #[test]
    fn errors_are_described_in_plain_words() {
        for (error, message) in [
            (Error::Timeout(ureq::Timeout::Global), "no answer within 2.5 s"),
            (Error::Io(ErrorKind::ConnectionRefused.into()), "connection refused: no node listens there"),
            (Error::Io(ErrorKind::ConnectionReset.into()), "the connection was closed before the answer was complete"),
        ] {
            let time = Duration::from_millis(2500);
            assert_eq!(in_words(&error, time), message);
            let mut answer = InWords { body: FailingReader(Some(error)), pause_max: time };
            assert_eq!(answer.read(&mut [0]).expect_err("the read fails").to_string(), message);
        }
    }
}
