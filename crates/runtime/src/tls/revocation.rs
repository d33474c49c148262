//! Parses and applies certificate revocation lists (CRLs). A certificate is revoked if any list
//! from its CA has its serial number.
//!
//! The lists are not passed to rustls, because rustls only reads the first list of each CA.

use super::signed::SignedDer;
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

/// A parsed certificate revocation list (CRL): the certificates that one CA has revoked.
#[derive(Debug)]
pub(super) struct RevocationList {
    pub(super) issuer: Name,
    pub(super) serials: BTreeSet<Vec<u8>>,
    /// The list in DER format.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the CA needs it"))]
    pub(super) der: Vec<u8>,
    signed: SignedDer,
}

impl RevocationList {
    /// Parses the revocation lists in a PEM text. Fails if the text has no revocation list, or also
    /// has other kinds of PEM blocks.
    pub(super) fn parse_all(text: &str) -> Result<Vec<RevocationList>, String> {
        RevocationList::from_pem_blocks(&pem::parse_pem_blocks(text)?)
    }

    pub(super) fn from_pem_blocks(blocks: &[pem::PemBlock]) -> Result<Vec<RevocationList>, String> {
        if !blocks.iter().any(pem::PemBlock::is_revocation_list) {
            return Err("the file has no revocation list (`BEGIN X509 CRL`)".into());
        }
        blocks
            .iter()
            .map(|block| {
                if block.is_revocation_list() {
                    RevocationList::from_pem_block(block)
                } else {
                    Err(block.unexpected_block_error())
                }
            })
            .collect()
    }

    fn from_pem_block(block: &pem::PemBlock) -> Result<RevocationList, String> {
        let damaged = |_: der::Error| "a revocation list is damaged: copy the file again".to_owned();
        let signed = SignedDer::from_der(&block.der).map_err(damaged)?;
        let issuer = signed.issuer().map_err(damaged)?;
        let mut serials = BTreeSet::new();
        for (serial, extensions) in signed.revoked_entries().map_err(damaged)? {
            let extensions = extensions.map(|all| Extensions::from_der(&all.to_der()?)).transpose().map_err(damaged)?;
            if extensions.iter().flatten().any(|extension| extension.extn_id == ID_CE_CERTIFICATE_ISSUER) {
                return Err(format!(
                    "the revocation list of {issuer} revokes certificates of other CAs (indirect \
                     CRL): use those CAs' own lists"
                ));
            }
            serials.insert(serial);
        }
        Ok(RevocationList { issuer, serials, der: block.der.clone(), signed })
    }
}

/// All revocation lists of a node.
#[derive(Debug, Default)]
pub(super) struct RevocationLists {
    /// Each list, with the CA that signed it. The CA is `None` if it is not in the node's files, as
    /// may happen for an intermediate CA.
    lists: Vec<(RevocationList, Option<SignedDer>)>,
    /// The CAs in the node's files that are themselves revoked.
    revoked_cas: Vec<SignedDer>,
}

impl RevocationLists {
    /// Collects the revocation `lists`, and finds the CA among `cas` that signed each list. Fails
    /// if a list names one of `cas` as its issuer, but was not signed by that CA.
    pub(super) fn new<'a>(
        lists: Vec<RevocationList>,
        cas: impl Iterator<Item = &'a CertificateDer<'static>>,
    ) -> Result<RevocationLists, String> {
        let cas: Vec<SignedDer> = cas.filter_map(|ca| SignedDer::from_der(ca).ok()).collect();
        let mut revoked = RevocationLists::default();
        for list in lists {
            let cas_with_name: Vec<_> =
                cas.iter().filter(|ca| ca.subject().is_ok_and(|name| name == list.issuer)).collect();
            let signer = cas_with_name.iter().copied().find(|ca| list.signed.is_signed_by(ca)).cloned();
            if signer.is_none() && !cas_with_name.is_empty() {
                return Err(format!(
                    "the revocation list of {} was not signed by the trusted CA of that name, or \
                     uses an algorithm that is not supported, such as SHA-1: remove or regenerate the list",
                    list.issuer
                ));
            }
            revoked.lists.push((list, signer));
        }
        revoked.revoked_cas = cas.into_iter().filter(|ca| revoked.is_revoked(ca).unwrap_or(false)).collect();
        Ok(revoked)
    }

    /// Returns whether `certificate` or its CA is revoked.
    fn is_revoked(&self, certificate: &SignedDer) -> der::Result<bool> {
        let issuer = certificate.issuer()?;
        let serial = certificate.serial()?;
        let mut matching_lists =
            self.lists.iter().filter(|(list, _)| list.issuer == issuer && list.serials.contains(&serial));
        // Check the signature too, because two CAs may have the same name and reuse serial numbers.
        Ok(matching_lists.any(|(_, signer)| signer.as_ref().is_none_or(|ca| certificate.is_signed_by(ca)))
            || self.revoked_cas.iter().any(|ca| certificate.is_signed_by(ca)))
    }

    /// Fails if any certificate of a chain is revoked.
    pub(super) fn check_chain_not_revoked(
        &self,
        first: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }
        for certificate in intermediates.iter().map(|other| &other[..]).chain([&first[..]]) {
            let lookup = SignedDer::from_der(certificate).and_then(|certificate| self.is_revoked(&certificate));
            if lookup.map_err(|_| CertificateError::BadEncoding)? {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(())
    }
}

/// Accepts the client certificates that `verifier` accepts, unless they are revoked.
#[derive(Debug)]
pub(super) struct RevocationCheckingVerifier {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) revoked: Arc<RevocationLists>,
}

impl ClientCertVerifier for RevocationCheckingVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.verifier.verify_client_cert(certificate, intermediates, now)?;
        self.revoked.check_chain_not_revoked(certificate, intermediates).map(|()| verified)
    }

    super::rules::delegate_signatures!();
}
