//! Reads certificates and keys, tolerating common variations in encoding and layout, and explains
//! TLS errors in plain language.

#![forbid(unsafe_code)]

pub mod pem;
pub mod tls_errors;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use tls_errors::{SUPPORTED_KEY_TYPES, describe_certificate_rejection};

/// Returns the crypto provider, `ring`. The alternative, `aws-lc-rs`, adds post-quantum algorithms,
/// but takes 48 s to build where `ring` takes 13 s.
#[allow(deprecated, reason = "the alternative would add 35 s to the first build")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Loads the CAs that the operating system trusts, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR`
/// name. The user cannot fix the system's list, so unusable certificates are left out.
pub fn system_roots() -> Result<Vec<CertificateDer<'static>>, String> {
    let rustls_native_certs::CertificateResult { mut certs, errors, .. } = rustls_native_certs::load_native_certs();
    certs.retain(|root| webpki::anchor_from_trusted_cert(root).is_ok());
    if certs.is_empty() {
        let cause = errors.first().map_or_default(|error| format!(" ({error})"));
        return Err(format!("this system has no trusted CAs{cause}"));
    }
    Ok(certs)
}

/// Builds a store that trusts all of `roots`. Fails if one of them is unusable.
pub fn root_store(roots: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, String> {
    let mut store = RootCertStore::empty();
    for (number, root) in (1..).zip(roots) {
        store
            .add(root.clone())
            .map_err(|error| format!("certificate {number}: {}", describe_certificate_rejection(&error)))?;
    }
    Ok(store.into())
}

/// Parses a private key so that it can be used for signing.
pub fn load_key(key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, String> {
    provider().key_provider.load_private_key(key).map_err(|_| {
        format!(
            "the key is damaged, or has an unsupported type, such as P-521: create one that is {SUPPORTED_KEY_TYPES}"
        )
    })
}

/// Why a certificate and a key cannot be used together.
#[derive(Debug)]
pub struct KeyPairError {
    /// The file that is at fault: "certificate" or "key".
    pub part: &'static str,
    /// What is wrong with that file.
    pub why: String,
}

/// Checks that `key` belongs to the first certificate of `chain`, which was read from `chain_path`.
pub fn check_key_matches_certificate(
    chain: &[CertificateDer<'static>],
    chain_path: &Path,
    key: PrivateKeyDer<'static>,
) -> Result<(), KeyPairError> {
    root_store(chain).map_err(|why| KeyPairError { part: "certificate", why })?;
    let key = load_key(key).map_err(|why| KeyPairError { part: "key", why })?;
    let check_match_at = |start: usize| CertifiedKey::new(chain[start..].to_vec(), key.clone()).keys_match();
    let Err(error) = check_match_at(0) else { return Ok(()) };
    if let Some(index) = (1..chain.len()).find(|index| check_match_at(*index).is_ok()) {
        let why = format!(
            "the chain is in the wrong order: the key belongs to certificate {} of {}. Put that one first, and follow \
             each certificate with its issuer",
            index + 1,
            chain.len()
        );
        return Err(KeyPairError { part: "certificate", why });
    }
    Err(match error {
        Error::InconsistentKeys(_) => KeyPairError {
            part: "key",
            why: format!(
                "the private key does not belong to the certificate {}: copy both files again",
                chain_path.display()
            ),
        },
        other => KeyPairError { part: "certificate", why: describe_certificate_rejection(&other) },
    })
}
