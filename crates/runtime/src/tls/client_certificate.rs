//! Identifies a client by its TLS certificate.

use super::{Credentials, Holder, MaybeTlsStream, PresentedChain, Tls};
use crate::options::CertificateLogin;
use std::fmt;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// The certificate that a client presented on its connection.
#[derive(Clone)]
pub struct ClientCertificate {
    presented_chain: Arc<PresentedChain>,
    holder: Holder,
}

impl ClientCertificate {
    /// Returns the certificate that the client of `stream` presented. Returns `None` if the client
    /// presented no certificate, or if login by certificate is off.
    pub fn from_stream<S: AsyncRead + AsyncWrite + Unpin>(
        tls: &Arc<Tls>,
        stream: &MaybeTlsStream<S>,
    ) -> Option<ClientCertificate> {
        let presented_chain =
            PresentedChain::from_stream((tls.rules().login != CertificateLogin::Off).then_some(tls), stream)?;
        let holder = tls.certificate_holder(presented_chain.chain())?;
        Some(ClientCertificate { presented_chain: Arc::new(presented_chain), holder })
    }

    /// Returns a future that completes when the client's certificate on `stream` expires or is
    /// revoked. Its output is the reason, and the caller must then close the connection. The future
    /// never completes if the node does not require client certificates.
    pub fn wait_until_invalid<S: AsyncRead + AsyncWrite + Unpin>(
        tls: Option<&Arc<Tls>>,
        stream: &MaybeTlsStream<S>,
    ) -> impl Future<Output = String> + use<S> {
        let presented_chain =
            PresentedChain::from_stream(tls.filter(|tls| tls.rules().requires_client_certificate), stream);
        async move {
            let Some(presented_chain) = presented_chain else { return std::future::pending().await };
            presented_chain
                .wait_until_chain_rejected(|credentials, chain| {
                    credentials.verify_incoming_peer_chain(chain).or_else(|_| credentials.verify_user_chain(chain))
                })
                .await
        }
    }

    /// Returns the node or user that the certificate identifies, if the certificate is still valid.
    pub fn holder(&self) -> Option<&Holder> {
        let check = match self.holder {
            Holder::Node(_) => Credentials::verify_incoming_peer_chain,
            Holder::User(_) => Credentials::verify_user_chain,
        };
        self.presented_chain.verify_cached(check).is_ok().then_some(&self.holder)
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientCertificate").field(&self.holder).finish()
    }
}
