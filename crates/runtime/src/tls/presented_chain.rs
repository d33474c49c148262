//! Re-verifies the certificates that the other side of an open connection presented.

use super::names::CertificateInfo;
use super::{Chain, Credentials, MaybeTlsStream, Tls};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// How often an idle connection checks whether a certificate has expired.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The certificates that the other side of a connection presented. They are verified again when one
/// of them expires. They are also verified again after the node reloads its TLS files, because a
/// reload may remove a CA or revoke a certificate.
pub(crate) struct PresentedChain {
    tls: Arc<Tls>,
    chain: Vec<CertificateDer<'static>>,
    /// The earliest expiry time in the chain.
    not_after: Option<SystemTime>,
    /// The credentials with which the chain was last verified successfully.
    last_verified_with: Mutex<Option<Arc<Credentials>>>,
}

impl PresentedChain {
    /// Returns the chain that the other side of `stream` presented. Returns `None` if the
    /// connection is not encrypted, or if no certificate was presented.
    pub(crate) fn from_stream<S>(tls: Option<&Arc<Tls>>, stream: &MaybeTlsStream<S>) -> Option<PresentedChain>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let chain = stream.peer_certificates()?;
        let not_after = chain
            .iter()
            .filter_map(|certificate| CertificateInfo::parse(certificate).ok())
            .map(|content| content.not_after)
            .min();
        Some(PresentedChain { tls: tls?.clone(), chain, not_after, last_verified_with: Mutex::default() })
    }

    pub(crate) fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Verifies the chain by calling `check`. A success is cached until the node reloads its TLS
    /// files or a certificate expires. Because of this cache, callers must pass the same `check`
    /// every time.
    pub(crate) fn verify_cached(
        &self,
        check: impl Fn(&Credentials, &Chain) -> Result<(), String>,
    ) -> Result<(), String> {
        let credentials = self.tls.credentials();
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let has_expired = self.not_after.is_some_and(|not_after| not_after < SystemTime::now());
        let mut last_verified_with = self.last_verified_with.lock();
        if has_expired
            || !last_verified_with.as_ref().is_some_and(|verified_with| Arc::ptr_eq(verified_with, &credentials))
        {
            check(&credentials, &self.chain)?;
            *last_verified_with = Some(credentials);
        }
        Ok(())
    }

    /// Waits until `check` rejects the chain, and returns the error. A reload of the node's TLS
    /// files triggers a new check immediately.
    pub(crate) async fn wait_until_chain_rejected(
        &self,
        check: impl Fn(&Credentials, &Chain) -> Result<(), String>,
    ) -> String {
        let mut reloads = self.tls.credentials.subscribe();
        loop {
            if let Err(why) = self.verify_cached(&check) {
                return why;
            }
            let _ = timeout(EXPIRY_CHECK_INTERVAL, reloads.changed()).await;
        }
    }
}
