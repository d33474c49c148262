//! Reads certificates and keys as people save them, and explains the errors of TLS.

#![forbid(unsafe_code)]

pub mod pem;
#[doc(hidden)]
pub mod tls_errors;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use tls_errors::{KEYS, of_refused};

/// The crypto provider, `ring`. The alternative, `aws-lc-rs`, adds post-quantum algorithms but
/// takes minutes to build.
#[allow(deprecated, reason = "see above")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The file in which this system lists the CAs that it trusts, if it has one.
#[doc(hidden)]
pub fn system_ca_file() -> Option<&'static Path> {
    let usual = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
    usual.into_iter().map(Path::new).find(|file| file.exists())
}

/// A store that trusts all of `roots`. Fails if one of them cannot be used.
#[doc(hidden)]
pub fn root_store(roots: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, String> {
    let mut store = RootCertStore::empty();
    for (number, root) in (1..).zip(roots) {
        store.add(root.clone()).map_err(|error| format!("certificate {number}: {}", of_refused(&error)))?;
    }
    Ok(store.into())
}

/// Makes a private key ready to sign.
#[doc(hidden)]
pub fn load_key(key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, String> {
    provider().key_provider.load_private_key(key).map_err(|_| {
        format!("the key is damaged, or of a kind that is not supported, such as P-521: make one that is {KEYS}")
    })
}

/// Checks that `key` belongs to the first certificate of `chain`, from the file `of_chain`.
/// An error says which is at fault, "certificate" or "key", and why.
#[doc(hidden)]
pub fn check_pair(
    chain: &[CertificateDer<'static>],
    of_chain: &Path,
    key: PrivateKeyDer<'static>,
) -> Result<(), (&'static str, String)> {
    root_store(chain).map_err(|why| ("certificate", why))?;
    let key = load_key(key).map_err(|why| ("key", why))?;
    let fits = |from: usize| CertifiedKey::new(chain[from..].to_vec(), key.clone()).keys_match();
    let Err(error) = fits(0) else { return Ok(()) };
    if let Some(at) = (1..chain.len()).find(|at| fits(*at).is_ok()) {
        let why = format!(
            "the chain is in the wrong order: the key belongs to certificate {} of {}. Put that one first, and after \
             each certificate the one that has signed it",
            at + 1,
            chain.len()
        );
        return Err(("certificate", why));
    }
    Err(match error {
        Error::InconsistentKeys(_) => {
            ("key", format!("it does not belong to the certificate {}: copy both files again", of_chain.display()))
        }
        other => ("certificate", of_refused(&other)),
    })
}
