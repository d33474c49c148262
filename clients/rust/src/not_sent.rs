//! Tells whether a request that got no answer can have reached a node.
//!
//! The kind of an error does not tell: a timeout or a reset can come before or after the request.
//! So the agent marks each error that occurs while it looks up a name, connects, asks a proxy for a
//! tunnel, or makes the TLS handshake.

use rustls::AlertDescription as Alert;
use std::fmt;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{ConnectionDetails, Connector, DefaultConnector, NextTimeout};
use ureq::{Agent, Error};

/// An agent whose errors [`cause`] can judge.
pub(crate) fn agent(config: Config) -> Agent {
    Agent::with_parts(config, Marking(DefaultConnector::new()), Marking(DefaultResolver::default()))
}

/// The cause of `error`, if the request has certainly reached no node.
pub(crate) fn cause(error: &Error) -> Option<&Error> {
    match error {
        // The connection to a proxy is marked, and so is the tunnel that needs it.
        Error::Other(other) => other.downcast_ref().map(|NotSent(inner)| cause(inner).unwrap_or(inner)),
        Error::Io(io) => io.get_ref()?.downcast_ref().is_some_and(refuses_handshake).then_some(error),
        Error::BadUri(_) | Error::InvalidProxyUrl | Error::TlsRequired => Some(error),
        _ => None,
    }
}

/// In TLS 1.3 a client sends its request before it learns that its certificate is refused. The
/// server has not read that request.
fn refuses_handshake(error: &rustls::Error) -> bool {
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

#[derive(Debug)]
struct NotSent(Error);

impl fmt::Display for NotSent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for NotSent {}

fn mark(error: Error) -> Error {
    Error::Other(Box::new(NotSent(error)))
}

/// A connector or a resolver whose errors are marked.
#[derive(Debug)]
struct Marking<T>(T);

impl<C: Connector> Connector for Marking<C> {
    type Out = C::Out;

    fn connect(&self, details: &ConnectionDetails, chained: Option<()>) -> Result<Option<C::Out>, Error> {
        self.0.connect(details, chained).map_err(mark)
    }
}

impl<R: Resolver> Resolver for Marking<R> {
    fn resolve(&self, uri: &Uri, config: &Config, timeout: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        self.0.resolve(uri, config, timeout).map_err(mark)
    }
}
