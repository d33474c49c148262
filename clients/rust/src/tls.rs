//! TLS for programs that ask nodes over HTTP: `kv`, and nodes that ask each other.

use crate::pem;
pub use paxos_certificates::{check_pair, load_key, provider, root_store};
use rustls::pki_types::CertificateDer;
use std::collections::btree_map::{BTreeMap, Entry};
use std::path::Path;

use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

/// The authorities that this system believes, if it has a list of them.
fn of_system() -> Result<Vec<CertificateDer<'static>>, String> {
    let file = paxos_certificates::system_ca_file();
    let file = file.ok_or("this system has no trusted CAs: name the cluster's CA with --ca")?;
    // The system's list is not the user's to fix, so parts of other kinds are skipped.
    let parts = pem::parts(pem::read_pem(file)?.as_bytes())?;
    Ok(parts.iter().filter(|part| part.is_certificate()).filter_map(|part| part.der().ok()).map(Into::into).collect())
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
        let key = pem::key_text(key).map_err(|why| format!("key: {why}"))?;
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
    // Two of the files may be one pipe, which has its text only once.
    let mut texts = BTreeMap::new();
    for file in ca.into_iter().chain(own.into_iter().flat_map(<[&Path; 2]>::from)) {
        if let Entry::Vacant(unread) = texts.entry(file) {
            unread.insert(pem::read_pem(file)?);
        }
    }
    let wrong = |file: &Path, why: String| format!("{}: {why}", file.display());
    let certificates = |file: &Path| {
        // `ureq` would skip a damaged CA without a word.
        let all = pem::certificates(&texts[file]).and_then(|all| root_store(&all).map(|_| all));
        all.map_err(|why| wrong(file, why))
    };
    let roots = ca.map_or_else(of_system, certificates)?;
    let Some((certificate, key)) = own else { return config(&roots, None) };
    let chain = certificates(certificate)?;
    let parsed = pem::key(&texts[key]).map_err(|why| wrong(key, why))?;
    // `ureq` would panic on a bad pair.
    check_pair(&chain, certificate, parsed)
        .map_err(|(which, why)| wrong(if which == "key" { key } else { certificate }, why))?;
    config(&roots, Some((&chain, &texts[key])))
}
