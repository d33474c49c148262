//! Revocation lists. A certificate is revoked if any list of its CA names it.
//!
//! rustls is not given the lists, because it reads only the first one of each CA.

use super::signed::Signed;
use paxos_certificates::pem;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_cert::der::oid::db::rfc5280::ID_CE_CERTIFICATE_ISSUER;
use x509_cert::der::{self, Decode, Encode};
use x509_cert::ext::Extensions;
use x509_cert::name::Name;

/// One revocation list.
#[derive(Debug)]
pub(super) struct List {
    pub(super) issuer: Name,
    pub(super) serials: BTreeSet<Vec<u8>>,
    /// The list in the form PEM.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the CA needs it"))]
    pub(super) text: String,
    signed: Signed,
}

impl List {
    /// The lists in a text, which must hold at least one, and nothing else.
    pub(super) fn all(text: &str) -> Result<Vec<List>, String> {
        let parts = pem::parts(text.as_bytes())?;
        if !parts.iter().any(pem::Part::is_list) {
            return Err("it has no revocation list (`BEGIN X509 CRL`)".into());
        }
        parts.iter().map(|part| if part.is_list() { List::read(part) } else { Err(part.misplaced()) }).collect()
    }

    fn read(part: &pem::Part) -> Result<List, String> {
        let damaged = |_: der::Error| "a revocation list is damaged: copy the file again".to_owned();
        let signed = Signed::read(&part.der()?).map_err(damaged)?;
        let issuer = signed.issuer().map_err(damaged)?;
        let mut serials = BTreeSet::new();
        for (serial, extensions) in signed.revoked().map_err(damaged)? {
            let extensions = extensions.map(|all| Extensions::from_der(&all.to_der()?)).transpose().map_err(damaged)?;
            if extensions.iter().flatten().any(|extension| extension.extn_id == ID_CE_CERTIFICATE_ISSUER) {
                return Err(format!("the list of {issuer} revokes for other CAs (indirect CRL): use their own lists"));
            }
            serials.insert(serial);
        }
        Ok(List { issuer, serials, text: part.text(), signed })
    }
}

/// All that the lists of a node revoke.
#[derive(Debug, Default)]
pub(super) struct Revoked {
    /// Each list with the CA that has signed it. That of an intermediate CA may be unknown here.
    lists: Vec<(List, Option<Signed>)>,
    /// The CAs in the node's files that are revoked themselves.
    cas: Vec<Signed>,
}

impl Revoked {
    /// Fails if a list claims to be from one of `cas`, and is not.
    pub(super) fn new<'a>(
        lists: Vec<List>,
        cas: impl Iterator<Item = &'a CertificateDer<'static>>,
    ) -> Result<Revoked, String> {
        let cas: Vec<Signed> = cas.filter_map(|ca| Signed::read(ca).ok()).collect();
        let mut revoked = Revoked::default();
        for list in lists {
            let named: Vec<_> = cas.iter().filter(|ca| ca.subject().is_ok_and(|name| name == list.issuer)).collect();
            let signer = named.iter().copied().find(|ca| list.signed.is_signed_by(ca)).cloned();
            if signer.is_none() && !named.is_empty() {
                return Err(format!(
                    "the list of {} was not signed by the trusted CA of that name, or with an algorithm that is not \
                     supported, such as SHA-1: remove it, or make it again",
                    list.issuer
                ));
            }
            revoked.lists.push((list, signer));
        }
        revoked.cas = cas.into_iter().filter(|ca| revoked.names(ca).unwrap_or(false)).collect();
        Ok(revoked)
    }

    /// Whether a list names the certificate, or its CA.
    fn names(&self, certificate: &Signed) -> der::Result<bool> {
        let issuer = certificate.issuer()?;
        let serial = certificate.serial()?;
        let mut naming = self.lists.iter().filter(|(list, _)| list.issuer == issuer && list.serials.contains(&serial));
        // Two CAs may have one name, and use the same serial numbers.
        Ok(naming.any(|(_, signer)| signer.as_ref().is_none_or(|ca| certificate.is_signed_by(ca)))
            || self.cas.iter().any(|ca| certificate.is_signed_by(ca)))
    }

    /// Fails if any certificate of a chain is revoked.
    pub(super) fn check(&self, first: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }
        for certificate in others.iter().map(|other| &other[..]).chain([&first[..]]) {
            let named = Signed::read(certificate).and_then(|certificate| self.names(&certificate));
            if named.map_err(|_| CertificateError::BadEncoding)? {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(())
    }
}

/// Accepts the client certificates that `verifier` accepts, unless they are revoked.
#[derive(Debug)]
pub(super) struct UnlessRevoked {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) revoked: Arc<Revoked>,
}

impl ClientCertVerifier for UnlessRevoked {
    fn client_auth_mandatory(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.verifier.verify_client_cert(certificate, others, now)?;
        self.revoked.check(certificate, others).map(|()| verified)
    }

    super::rules::delegate_signatures!();
}
