//! Re-verifies the certificates that the other side of an open connection presented.

use super::names::Content;
use super::{Chain, Credentials, Secured, Tls};
use crate::util::mutex::Mutex;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// How often an idle connection checks whether a certificate has expired.
const CHECK_AGAIN: Duration = Duration::from_secs(1);

/// The certificates presented on a connection. They are verified again when one expires, and after
/// a reload, which may remove a CA or revoke a certificate.
pub(crate) struct PresentedChain {
    tls: Arc<Tls>,
    chain: Vec<CertificateDer<'static>>,
    /// The earliest expiry time in the chain.
    ends: Option<SystemTime>,
    /// The credentials with which the chain was last verified successfully.
    accepted: Mutex<Option<Arc<Credentials>>>,
}

impl PresentedChain {
    /// Returns the chain that the other side of `stream` presented. Returns `None` if the
    /// connection is not encrypted, or if no certificate was presented.
    pub(crate) fn of<S>(tls: Option<&Arc<Tls>>, stream: &Secured<S>) -> Option<PresentedChain>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let chain = stream.certificates()?;
        let ends =
            chain.iter().filter_map(|certificate| Content::parse(certificate).ok()).map(|content| content.ends).min();
        Some(PresentedChain { tls: tls?.clone(), chain, ends, accepted: Mutex::default() })
    }

    pub(crate) fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Verifies the chain with `check`. A success is cached until the next reload or expiry, so
    /// `check` must be the same function on every call.
    pub(crate) fn check(&self, check: impl Fn(&Credentials, &Chain) -> Result<(), String>) -> Result<(), String> {
        let present = self.tls.present();
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let has_ended = self.ends.is_some_and(|ends| ends < SystemTime::now());
        let mut accepted = self.accepted.lock();
        if has_ended || !accepted.as_ref().is_some_and(|verified_with| Arc::ptr_eq(verified_with, &present)) {
            check(&present, &self.chain)?;
            *accepted = Some(present);
        }
        Ok(())
    }

    /// Waits until `check` fails, and returns the error. A reload triggers a check immediately.
    pub(crate) async fn until_refused(&self, check: impl Fn(&Credentials, &Chain) -> Result<(), String>) -> String {
        let mut reloads = self.tls.present.subscribe();
        loop {
            if let Err(why) = self.check(&check) {
                return why;
            }
            let _ = timeout(CHECK_AGAIN, reloads.changed()).await;
        }
    }
}
