//! Who a client is, by its certificate.

use super::{Credentials, Holder, PresentedChain, Secured, Tls};
use crate::options::CertificateLogin;
use std::fmt;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// The certificate of a client's connection.
#[derive(Clone)]
pub struct ClientCertificate {
    shown: Arc<PresentedChain>,
    holder: Holder,
}

impl ClientCertificate {
    /// The certificate that the client of `stream` has shown, if certificates stand for users.
    pub fn of<S: AsyncRead + AsyncWrite + Unpin>(tls: &Arc<Tls>, stream: &Secured<S>) -> Option<ClientCertificate> {
        let shown = PresentedChain::of((tls.rules().login != CertificateLogin::Off).then_some(tls), stream)?;
        let holder = tls.holder(shown.chain())?;
        Some(ClientCertificate { shown: Arc::new(shown), holder })
    }

    /// Resolves when the node must close the connection `stream`, since it demands a certificate,
    /// and that has expired or was revoked.
    pub fn until_invalid<S: AsyncRead + AsyncWrite + Unpin>(
        tls: Option<&Arc<Tls>>,
        stream: &Secured<S>,
    ) -> impl Future<Output = String> + use<S> {
        let shown = PresentedChain::of(tls.filter(|tls| tls.rules().requires_client_certificate), stream);
        async move {
            let Some(shown) = shown else { return std::future::pending().await };
            shown.until_refused(|now, chain| now.check_peer(chain).or_else(|_| now.check_user(chain))).await
        }
    }

    /// Whom the certificate belongs to, if it is still valid.
    pub fn holder(&self) -> Option<&Holder> {
        let check = match self.holder {
            Holder::Node(_) => Credentials::check_peer,
            Holder::User(_) => Credentials::check_user,
        };
        self.shown.check(check).is_ok().then_some(&self.holder)
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientCertificate").field(&self.holder).finish()
    }
}
