//! Reads certificates, keys and revocation lists, and says in words what is wrong with them.

use crate::config::TlsOptions;
use paxos_client::pem::{certificates, key, read_pem};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

/// The texts of all files of a node, by the names of their options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Texts(BTreeMap<&'static str, (PathBuf, String)>);

impl Texts {
    pub(super) fn read(options: &TlsOptions) -> Result<Texts, String> {
        let read = |(name, file): (&'static str, &Path)| {
            let text = read_pem(file).map_err(|why| format!("{name}: {why}"))?;
            Ok((name, (file.to_owned(), text)))
        };
        options.files().map(read).collect::<Result<_, String>>().map(Texts)
    }

    /// The certificates in the file of this option. There are none if the option is not set.
    pub(super) fn certificates(&self, option: &'static str) -> Result<Vec<CertificateDer<'static>>, String> {
        let Some((file, text)) = self.0.get(option) else { return Ok(Vec::new()) };
        certificates(text).map_err(|why| format!("{option}: {}: {why}", file.display()))
    }

    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let (file, text) = self.0.get("key").ok_or("key: it is missing")?;
        key(text).map_err(|why| format!("key: {}: {why}", file.display()))
    }

    /// The text of the file with the private key.
    pub(super) fn key_text(&self) -> &str {
        self.0.get("key").map_or("", |(_, text)| text)
    }

    pub(super) fn revocation_lists(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
        let Some((file, text)) = self.0.get("revoked") else { return Ok(Vec::new()) };
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        let wrong = |why: &str| format!("revoked: {}: {why}", file.display());
        let lists = lists.map_err(|_| wrong("a part of it is damaged, or has no end (`-----END`)"))?;
        if lists.is_empty() { Err(wrong("it has no revocation list (`BEGIN X509 CRL`)")) } else { Ok(lists) }
    }

    /// The path of the file of an option.
    pub(super) fn path(&self, option: &'static str) -> &Path {
        self.0.get(option).map_or(Path::new(""), |(file, _)| file)
    }
}
