//! Reads a node's certificates, keys and revocation lists, and reports problems in plain language.

use super::revocation::RevocationList;
use crate::options::{TlsOptions, TlsRules};
use paxos_certificates::check_key_matches_certificate;
use paxos_certificates::pem::{self, PemBlock, certificates_among, key, read_pem};
use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The maximum size of a revocation list in DER format, in bytes.
const CRL_BYTES_MAX: u64 = 4 << 20;

/// The names of the two TLS options that give the paths of a certificate and of its private key.
#[derive(Clone, Copy)]
pub(super) struct KeyPairOptionNames {
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
}

/// The options for the certificate that the node presents when others connect to it.
pub(super) const INCOMING_CERTIFICATE_OPTIONS: KeyPairOptionNames =
    KeyPairOptionNames { certificate: "certificate", key: "key" };
/// The options for the certificate that the node presents when it connects to others: see
/// [`TlsRules::outgoing`].
pub(super) const OUTGOING_CERTIFICATE_OPTIONS: KeyPairOptionNames =
    KeyPairOptionNames { certificate: "client_certificate", key: "client_key" };

/// A certificate chain, and the private key of its first certificate.
pub(super) struct ChainAndKey {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

#[derive(Clone, PartialEq, Eq)]
struct LoadedFile {
    path: PathBuf,
    text: String,
    is_pipe: bool,
}

/// The contents of all TLS files of a node, keyed by the name of the option that sets the path.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct TlsFiles(BTreeMap<&'static str, LoadedFile>);

/// Reads a revocation list in DER, the format that etcd accepts, and converts it to PEM.
fn read_der_revocation_list(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|metadata| metadata.is_file() && metadata.len() <= CRL_BYTES_MAX)?;
    let text = ::pem::encode(&::pem::Pem::new("X509 CRL", std::fs::read(path).ok()?));
    RevocationList::parse_all(&text).is_ok().then_some(text)
}

/// Reads the revocation lists from the file at `path`. Returns an empty vector if the file is not a
/// regular file or cannot be parsed. The periodic reload of the TLS files reports such errors.
pub(super) fn read_revocation_lists(path: &Path) -> Vec<RevocationList> {
    let text = path.is_file().then(|| read_pem(path).ok().or_else(|| read_der_revocation_list(path))).flatten();
    text.and_then(|text| RevocationList::parse_all(&text).ok()).unwrap_or_default()
}

impl TlsFiles {
    /// Reads each file once, even if several options name it. A pipe can be read only once, so a
    /// reload reuses the pipe's text from `previous`.
    pub(super) fn read(
        options: &TlsOptions,
        rules: &TlsRules,
        previous: Option<&TlsFiles>,
    ) -> Result<TlsFiles, String> {
        let mut texts = TlsFiles::default();
        let outgoing = rules.outgoing.iter().flat_map(|pair| {
            [
                (OUTGOING_CERTIFICATE_OPTIONS.certificate, &*pair.certificate),
                (OUTGOING_CERTIFICATE_OPTIONS.key, &*pair.key),
            ]
        });
        for (option, path) in options.files().chain(outgoing) {
            let pipe = previous.and_then(|previous| previous.0.get(option)).filter(|file| file.is_pipe);
            let file = match pipe.or_else(|| texts.0.values().find(|file| file.path == path)) {
                Some(file) => file.clone(),
                None => {
                    let is_pipe = path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo());
                    if is_pipe && previous.is_some() {
                        return Err(format!(
                            "{option}: {}: this path is a pipe and cannot be reloaded: a pipe can only be \
                         read at startup",
                            path.display()
                        ));
                    }
                    let text = read_pem(path).or_else(|why| {
                        (option == "revoked").then(|| read_der_revocation_list(path)).flatten().ok_or(why)
                    });
                    LoadedFile { path: path.into(), text: text.map_err(|why| format!("{option}: {why}"))?, is_pipe }
                }
            };
            texts.0.insert(option, file);
        }
        Ok(texts)
    }

    /// Formats an error message that names `option` and its file.
    pub(super) fn option_error(&self, option: &'static str, why: impl AsRef<str>) -> String {
        format!("{option}: {}: {}", self.path(option).display(), why.as_ref())
    }

    /// Returns the PEM blocks of the file that `option` names. One file may hold both certificates
    /// and revocation lists. In that case, the option `revoked` gets only the revocation lists, and
    /// the other options get the remaining blocks.
    fn blocks_for_option(&self, option: &'static str) -> Result<Option<Vec<PemBlock>>, String> {
        let Some(file) = self.0.get(option) else { return Ok(None) };
        let mut blocks = pem::parse_pem_blocks(&file.text).map_err(|why| self.option_error(option, why))?;
        let options_with_path = self.0.values().filter(|other| other.path == file.path).count();
        if options_with_path > 1 && self.path("revoked") == file.path {
            blocks.retain(|block| block.is_revocation_list() == (option == "revoked"));
        }
        Ok(Some(blocks))
    }

    /// Returns the certificates in the file that `option` names, or an empty vector if the option
    /// is not set.
    pub(super) fn certificates(&self, option: &'static str) -> Result<Vec<CertificateDer<'static>>, String> {
        self.blocks_for_option(option)?
            .map_or(Ok(Vec::new()), certificates_among)
            .map_err(|why| self.option_error(option, why))
    }

    /// Returns the certificate chain and the key that `options` name. Does not check that the key
    /// belongs to the certificate.
    pub(super) fn chain_and_key(&self, options: KeyPairOptionNames) -> Result<ChainAndKey, String> {
        let chain = self.certificates(options.certificate)?;
        let key = key(self.private_key_text(options)).map_err(|why| self.option_error(options.key, why))?;
        Ok(ChainAndKey { chain, key })
    }

    /// Fails unless the key of `pair` belongs to its certificate. `options` supplies the names for
    /// the error message.
    pub(super) fn check_key_matches_certificate(
        &self,
        pair: &ChainAndKey,
        options: KeyPairOptionNames,
    ) -> Result<(), String> {
        check_key_matches_certificate(&pair.chain, self.path(options.certificate), pair.key.clone_key()).map_err(
            |error| self.option_error(if error.part == "key" { options.key } else { options.certificate }, error.why),
        )
    }

    /// Returns the text of the file with the private key.
    pub(super) fn private_key_text(&self, options: KeyPairOptionNames) -> &str {
        self.0.get(options.key).map_or("", |file| &file.text)
    }

    pub(super) fn revocation_lists(&self) -> Result<Vec<RevocationList>, String> {
        self.blocks_for_option("revoked")?
            .map_or(Ok(Vec::new()), |blocks| RevocationList::from_pem_blocks(&blocks))
            .map_err(|why| self.option_error("revoked", why))
    }

    /// Returns the path that `option` names, or an empty path if the option is not set.
    pub(super) fn path(&self, option: &'static str) -> &Path {
        self.0.get(option).map_or(Path::new(""), |file| &file.path)
    }
}
