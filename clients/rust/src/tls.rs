//! Builds the TLS configuration for HTTP clients of the nodes, such as `kv`, or a node that queries
//! another node.

use crate::pem;
use paxos_certificates::system_roots;
pub use paxos_certificates::{check_key_matches_certificate, load_key, provider, root_store};
use rustls::pki_types::CertificateDer;
use std::collections::btree_map::{BTreeMap, Entry};
use std::path::Path;

use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

/// Builds the TLS client configuration with which a node sends requests to other nodes. It presents
/// the certificate `chain` with the PEM private key `key`. It trusts `roots`, or the system's CAs
/// if `roots` is empty.
pub fn of_node(
    roots: &[CertificateDer<'static>],
    chain: &[CertificateDer<'static>],
    key: &str,
) -> Result<TlsConfig, String> {
    let fallback_roots = if roots.is_empty() { system_roots().unwrap_or_default() } else { Vec::new() };
    config(if roots.is_empty() { &fallback_roots } else { roots }, Some(ClientIdentity { chain, key }))
}

/// The certificate chain and the private key with which a client authenticates itself.
struct ClientIdentity<'a> {
    chain: &'a [CertificateDer<'static>],
    /// The private key, as [`pem::read_pem`] returns it.
    key: &'a str,
}

/// Builds a TLS client configuration that trusts `roots`, and presents `identity` if it is given.
fn config(roots: &[CertificateDer<'static>], identity: Option<ClientIdentity<'_>>) -> Result<TlsConfig, String> {
    let certificate = |der: &CertificateDer<'static>| Certificate::from_der(der).to_owned();
    let client_cert = identity.map(|ClientIdentity { chain, key }| {
        let key = PrivateKey::from_pem(key.as_bytes()).map_err(|error| format!("key: {error}"))?;
        Ok::<_, String>(ClientCert::new_with_certs(&chain.iter().map(certificate).collect::<Vec<_>>(), key))
    });
    let roots = RootCerts::from(roots.iter().map(certificate));
    let config = TlsConfig::builder().root_certs(roots).client_cert(client_cert.transpose()?);
    Ok(config.unversioned_rustls_crypto_provider(provider()).build())
}

/// Builds a TLS client configuration that trusts the CAs in the file `ca`, or the system's CAs if
/// `ca` is `None`. `own` holds the paths of an optional client certificate and its private key.
pub fn of_files(ca: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<TlsConfig, String> {
    // Read each path only once: two of the paths may name the same pipe, which cannot be read
    // twice.
    let mut texts = BTreeMap::new();
    for file in ca.into_iter().chain(own.into_iter().flat_map(<[&Path; 2]>::from)) {
        if let Entry::Vacant(unread) = texts.entry(file) {
            unread.insert(pem::read_pem(file)?);
        }
    }
    let file_error = |file: &Path, why: String| format!("{}: {why}", file.display());
    let certificates = |file: &Path| {
        // Check the certificates here, because `ureq` would silently skip a damaged CA.
        let all = pem::certificates(&texts[file]).and_then(|all| root_store(&all).map(|_| all));
        all.map_err(|why| file_error(file, why))
    };
    let roots = match ca {
        Some(file) => certificates(file)?,
        None => system_roots().map_err(|why| format!("{why}: name the cluster's CA with --ca"))?,
    };
    let Some((certificate, key)) = own else { return config(&roots, None) };
    let chain = certificates(certificate)?;
    let parsed = pem::key(&texts[key]).map_err(|why| file_error(key, why))?;
    // Check that the key matches the certificate, because `ureq` would panic on a mismatch.
    check_key_matches_certificate(&chain, certificate, parsed)
        .map_err(|error| file_error(if error.part == "key" { key } else { certificate }, error.why))?;
    config(&roots, Some(ClientIdentity { chain: &chain, key: &texts[key] }))
}
