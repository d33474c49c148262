//! Accepts a peer's server certificate in place of a client certificate when that peer connects.
//!
//! Public CAs do not issue client certificates. A peer that has no client certificate can still
//! identify itself with its server certificate.

use paxos_certificates::provider;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

/// Accepts the certificates that `verifier` accepts, and also server certificates signed by one of
/// `roots`.
#[derive(Debug)]
pub(super) struct ServerCertAsClientVerifier {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) roots: Arc<RootCertStore>,
}

impl ClientCertVerifier for ServerCertAsClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Send no list of acceptable CAs. A peer has only one certificate to choose from, and the
        // system's trust store has more than a hundred CAs.
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verifier.verify_client_cert(certificate, intermediates, now).or_else(|_| {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let algorithms = provider().signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    super::rules::delegate_signatures!();
}
