//! Determines whether a request that got no answer may have reached a node.
//!
//! The kind of error does not show this: a timeout or a reset can happen before or after the
//! request is sent. So the HTTP client wraps in [`NotSent`] every error that occurs while it
//! resolves a name, connects, asks a proxy for a tunnel, or performs the TLS handshake.

use rustls::AlertDescription as Alert;
use std::fmt;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{ConnectionDetails, Connector, DefaultConnector, NextTimeout};
use ureq::{Agent, Error};

/// Builds an HTTP client that marks its connection errors, so that [`cause`] can recognize them.
pub(crate) fn agent(config: Config) -> Agent {
    Agent::with_parts(config, MarkNotSent(DefaultConnector::new()), MarkNotSent(DefaultResolver::default()))
}

/// Returns the underlying error if the request certainly reached no node, and `None` if it may
/// have.
pub(crate) fn cause(error: &Error) -> Option<&Error> {
    match error {
        // With a proxy, an error can be wrapped twice: once for the connection to the proxy, and
        // once for the tunnel through it.
        Error::Other(_) => unwrap_not_sent(error).map(|inner| cause(inner).unwrap_or(inner)),
        Error::Io(io) => io.get_ref()?.downcast_ref().is_some_and(is_handshake_rejection).then_some(error),
        Error::BadUri(_) | Error::InvalidProxyUrl | Error::TlsRequired => Some(error),
        _ => None,
    }
}

/// Returns whether the client has failed to connect to its proxy, and so never tried the node. Only
/// that connection is opened from inside another connector, so only its errors are wrapped twice.
pub(crate) fn is_proxy_unreachable(error: &Error) -> bool {
    unwrap_not_sent(error).and_then(unwrap_not_sent).is_some()
}

fn unwrap_not_sent(error: &Error) -> Option<&Error> {
    let Error::Other(other) = error else { return None };
    other.downcast_ref().map(|NotSent(inner)| inner)
}

/// Returns whether `error` is an alert with which the server rejects the TLS handshake. In TLS 1.3,
/// a client sends its request before it learns that its certificate was refused, but the server
/// never reads that request.
fn is_handshake_rejection(error: &rustls::Error) -> bool {
    matches!(
        error,
        rustls::Error::AlertReceived(
            Alert::AccessDenied
                | Alert::BadCertificate
                | Alert::CertificateExpired
                | Alert::CertificateRequired
                | Alert::CertificateRevoked
                | Alert::CertificateUnknown
                | Alert::DecryptError
                | Alert::HandshakeFailure
                | Alert::UnknownCA
                | Alert::UnsupportedCertificate
        )
    )
}

/// An error that occurred before the request was sent.
#[derive(Debug)]
struct NotSent(Error);

impl fmt::Display for NotSent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for NotSent {}

fn mark_not_sent(error: Error) -> Error {
    Error::Other(Box::new(NotSent(error)))
}

/// A connector or a resolver that wraps all its errors in [`NotSent`].
#[derive(Debug)]
struct MarkNotSent<T>(T);

impl<C: Connector> Connector for MarkNotSent<C> {
    type Out = C::Out;

    fn connect(&self, details: &ConnectionDetails, chained: Option<()>) -> Result<Option<C::Out>, Error> {
        self.0.connect(details, chained).map_err(mark_not_sent)
    }
}

impl<R: Resolver> Resolver for MarkNotSent<R> {
    fn resolve(&self, uri: &Uri, config: &Config, timeout: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        self.0.resolve(uri, config, timeout).map_err(mark_not_sent)
    }
}
