//! The certificates that the other side of a connection has shown.

use super::names::Content;
use super::{Chain, Material, Secured, Tls};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::pki_types::CertificateDer;

type Checked = (Arc<Material>, Result<(), String>);

/// The certificates presented on a connection. They are verified again when one expires, and after
/// a reload, which may remove a CA or revoke a certificate.
pub(crate) struct Shown {
    tls: Arc<Tls>,
    chain: Vec<CertificateDer<'static>>,
    /// When the first of them ends.
    ends: Option<SystemTime>,
    /// What the node had when it checked them last, and the result.
    checked: Mutex<Option<Checked>>,
}

impl Shown {
    /// `None` if the connection is not encrypted, or if the other side has shown none.
    pub(crate) fn of<S>(tls: Option<&Arc<Tls>>, stream: &Secured<S>) -> Option<Shown>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let chain = stream.certificates()?;
        let ends =
            chain.iter().filter_map(|certificate| Content::of(certificate).ok()).map(|content| content.ends).min();
        Some(Shown { tls: tls?.clone(), chain, ends, checked: Mutex::default() })
    }

    pub(crate) fn chain(&self) -> &Chain {
        &self.chain
    }

    /// The result of `check`, which must be the same function each time.
    pub(crate) fn check(&self, check: impl Fn(&Material, &Chain) -> Result<(), String>) -> Result<(), String> {
        let present = self.tls.present();
        #[allow(clippy::disallowed_methods, reason = "certificates end by the clock")]
        let has_ended = self.ends.is_some_and(|ends| ends < SystemTime::now());
        let mut checked = self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        match &*checked {
            Some((before, result)) if Arc::ptr_eq(before, &present) && !has_ended => result.clone(),
            _ => {
                let result = check(&present, &self.chain);
                *checked = Some((present, result.clone()));
                result
            }
        }
    }
}
