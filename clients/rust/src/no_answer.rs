//! Explains why a node did not answer an HTTP request. The HTTP library's own errors, such as
//! `timeout: global`, mean little to users.

use crate::tls_errors;
use std::io::{self, ErrorKind, Read};
use std::time::Duration;
use ureq::Error;

/// Why there is no answer to a request that could take `time`.
pub fn in_words(error: &Error, time: Duration) -> String {
    match error {
        Error::Timeout(_) => format!("no answer within {} s", time.as_secs_f64()),
        Error::HostNotFound => "the name of its host has no address".into(),
        Error::Protocol(_) => format!("what answers there does not speak HTTP ({error})"),
        Error::Io(error) => match error.kind() {
            ErrorKind::ConnectionRefused => "connection refused: no node listens there".into(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                "the connection was closed before the answer was complete".into()
            }
            _ => tls_errors::of_io(error),
        },
        Error::Rustls(error) => tls_errors::of(error),
        other => other.to_string(),
    }
}

/// Reads an answer that arrives in parts. An error says in words why the rest is missing.
#[derive(Debug)]
pub struct InWords<R> {
    /// The body of the answer.
    pub body: R,
    /// The longest pause between two parts.
    pub pause_max: Duration,
}

impl<R: Read> Read for InWords<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The library hides its own errors in those of this kind.
        self.body.read(buffer).map_err(|error| io::Error::other(in_words(&Error::from(error), self.pause_max)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fails(Option<Error>);

    impl Read for Fails {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(self.0.take().expect("it is read once").into_io())
        }
    }

    #[test]
    fn a_failure_is_told_in_words() {
        for (error, words) in [
            (Error::Timeout(ureq::Timeout::Global), "no answer within 2.5 s"),
            (Error::Io(ErrorKind::ConnectionRefused.into()), "connection refused: no node listens there"),
            (Error::Io(ErrorKind::ConnectionReset.into()), "the connection was closed before the answer was complete"),
        ] {
            let time = Duration::from_millis(2500);
            assert_eq!(in_words(&error, time), words);
            let mut answer = InWords { body: Fails(Some(error)), pause_max: time };
            assert_eq!(answer.read(&mut [0]).expect_err("it fails").to_string(), words);
        }
    }
}
