//! Accepts the server certificate of a peer when that peer connects.
//!
//! Public CAs issue no certificates for clients. A peer that has none is still identified, by the
//! certificate that it also presents when others connect to it.

use paxos_certificates::provider;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

/// Accepts what `verifier` accepts, and also a server certificate that one of `roots` has signed.
#[derive(Debug)]
pub(super) struct ServerAsCaller {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    pub(super) roots: Arc<RootCertStore>,
}

impl ClientCertVerifier for ServerAsCaller {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A peer has only one certificate, and a system trusts more than a hundred CAs.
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
