//! Applies the [`TlsRules`]: the restrictions on cipher suites, on TLS versions, and on the names
//! in certificates. Signatures are verified in `credentials.rs`.

use super::credentials::{Chain, is_valid_for_any_name};
use super::names::CertificateInfo;
use crate::options::TlsRules;
use paxos_certificates::provider;
use std::sync::Arc;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// Returns the cipher suites and the TLS versions that clients may use.
pub(super) fn client_suites_and_versions(
    rules: &TlsRules,
) -> Result<(Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>), String> {
    let is_allowed = |suite: &SupportedCipherSuite| match (suite.tls13(), &rules.tls12_suites) {
        (Some(_), _) => !rules.disables_tls13,
        (None, None) => true,
        // Go, and therefore etcd, also accepts suite names without the hash suffix.
        (None, Some(names)) => suite
            .suite()
            .as_str()
            .is_some_and(|own| names.iter().any(|name| own == name || own.strip_suffix("_SHA256") == Some(name))),
    };
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.cipher_suites.retain(is_allowed);
    let mut versions = vec![&TLS13, &TLS12];
    versions.retain(|version| provider.cipher_suites.iter().any(|suite| suite.version() == *version));
    if versions.is_empty() {
        return Err(
            "none of the allowed cipher suites is supported: TLS 1.2 needs ECDHE, with AES-GCM or ChaCha20-Poly1305"
                .into(),
        );
    }
    Ok((Arc::new(provider), versions))
}

/// Returns whether the first certificate of `chain` names `host`. The chain must already be
/// verified.
pub(super) fn is_chain_valid_for_host(chain: &Chain, host: &str) -> bool {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    chain.first().zip(name.ok()).is_some_and(|(certificate, name)| is_valid_for_any_name(certificate, &[name]))
}

/// Returns whether a peer that connects with `chain` is accepted even if its certificate does not
/// name the peer's host. The chain must already be verified.
pub(super) fn is_exempt_from_host_check(rules: &TlsRules, chain: &Chain) -> bool {
    // If the nodes have separate certificates for outgoing connections, accept a certificate that
    // names no host, as etcd does. Otherwise refuse it: such a certificate probably belongs to a
    // user, who must not be able to act as a peer.
    let names_no_host = || {
        let content = chain.first().and_then(|certificate| CertificateInfo::parse(certificate).ok());
        let is_wildcard = |name: &String| name.starts_with('*');
        content.is_some_and(|content| content.names.iter().all(is_wildcard) && content.addresses.is_empty())
    };
    let has_shared_name = rules.shared_name.as_ref().is_some_and(|name| is_chain_valid_for_host(chain, name));
    rules.allows_any_peer_host || has_shared_name || rules.outgoing.is_some() && names_no_host()
}

/// Refuses a certificate that has none of the allowed names or hosts.
pub(super) fn check_allowed_names_and_hosts(rules: &TlsRules, chain: &Chain) -> Result<(), String> {
    let TlsRules { allowed_names, allowed_hosts, .. } = rules;
    let subject = || {
        chain
            .first()
            .and_then(|certificate| CertificateInfo::parse(certificate).ok())
            .map(|content| content.with_common_name_chosen_by_rules(rules).subject)
    };
    if !allowed_names.is_empty() && !subject().is_some_and(|name| allowed_names.contains(&name)) {
        return Err(format!("the presented certificate has none of the allowed common names {allowed_names:?}"));
    }
    if !allowed_hosts.is_empty() && !allowed_hosts.iter().any(|host| is_chain_valid_for_host(chain, host)) {
        return Err(format!("the presented certificate has none of the allowed hosts {allowed_hosts:?}"));
    }
    Ok(())
}

/// Implements a verifier's methods for handshake signatures by delegating to its field `verifier`.
macro_rules! delegate_signatures {
    () => {
        super::rules::delegate_signatures!(verify_tls12_signature verify_tls13_signature);
        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.verifier.supported_verify_schemes()
        }
    };
    ($($name:ident)+) => {$(
        fn $name(
            &self, message: &[u8], certificate: &CertificateDer<'_>, signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.verifier.$name(message, certificate, signed)
        }
    )+};
}
pub(super) use delegate_signatures;
