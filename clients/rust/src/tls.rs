//! TLS for programs that ask nodes over HTTP: `kv`, and nodes that ask each other.

use crate::pem;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

/// The crypto provider, `ring`. The alternative, `aws-lc-rs`, adds post-quantum algorithms but
/// takes minutes to build.
#[allow(deprecated, reason = "see above")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Where systems keep the authorities that everybody believes.
const SYSTEM: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The authorities that this system believes, if it has a list of them.
fn of_system() -> Result<Vec<CertificateDer<'static>>, String> {
    let file = SYSTEM.iter().map(Path::new).find(|file| file.exists());
    read(file.ok_or("this system has no trusted CAs: name the cluster's CA with --ca")?)
}

/// The certificates in a file.
fn read(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    pem::certificates(&pem::read_pem(file)?).map_err(|why| format!("{}: {why}", file.display()))
}

/// For a node that asks others. If it has no authority for nodes, it believes those of the system.
pub fn of_node(
    roots: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
    key: &str,
) -> Result<TlsConfig, String> {
    let of_system = if roots.is_empty() { of_system().unwrap_or_default() } else { Vec::new() };
    config(if roots.is_empty() { &of_system } else { roots }, Some((chain, key)))
}

/// Builds a TLS client configuration that trusts `roots`. `own`, if given, holds the client's
/// certificate chain and its private key. The key is PEM text.
fn config(
    roots: &[CertificateDer<'static>],
    own: Option<(&[CertificateDer<'static>], &str)>,
) -> Result<TlsConfig, String> {
    let certificate = |der: &CertificateDer<'static>| Certificate::from_der(der).to_owned();
    let own = own.map(|(chain, key)| {
        let key = PrivateKey::from_pem(key.as_bytes()).map_err(|error| format!("key: {error}"))?;
        Ok::<_, String>(ClientCert::new_with_certs(&chain.iter().map(certificate).collect::<Vec<_>>(), key))
    });
    let roots = RootCerts::from(roots.iter().map(certificate));
    let config = TlsConfig::builder().root_certs(roots).client_cert(own.transpose()?);
    Ok(config.unversioned_rustls_crypto_provider(provider()).build())
}

/// Builds a TLS client configuration that trusts the CAs in the file `ca`, or the system's CAs if
/// `ca` is `None`. `own` holds the paths of an optional client certificate and its private key.
pub fn of_files(ca: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<TlsConfig, String> {
    let roots = ca.map_or_else(of_system, read)?;
    let Some((certificate, key)) = own else { return config(&roots, None) };
    let text = pem::read_pem(key)?;
    let wrong = |why: String| format!("{}: {why}", key.display());
    let (chain, parsed) = (read(certificate)?, pem::key(&text).map_err(wrong)?);
    // Checks the key against the certificate now, because `ureq` would panic on a bad pair.
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(RootCertStore::empty());
    builder.with_client_auth_cert(chain.clone(), parsed).map_err(|error| match error {
        Error::InconsistentKeys(_) => wrong(format!("it does not belong to the certificate {}", certificate.display())),
        other => wrong(other.to_string()),
    })?;
    config(&roots, Some((&chain, &text)))
}
