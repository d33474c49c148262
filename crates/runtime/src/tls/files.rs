//! Reads certificates, keys and revocation lists, and says in words what is wrong with them.

use super::revocation::List;
use crate::options::{TlsOptions, TlsRules};
use paxos_certificates::check_pair;
use paxos_certificates::pem::{self, Part, certificates, key, read_pem};
use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

const LIST_BYTES_MAX: u64 = 4 << 20;

/// The options that name a certificate and its private key.
#[derive(Clone, Copy)]
pub(super) struct PairOptions {
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
}

/// The certificate that the node presents when others connect to it.
pub(super) const INCOMING: PairOptions = PairOptions { certificate: "certificate", key: "key" };
/// See [`TlsRules::outgoing`].
pub(super) const OUTGOING: PairOptions = PairOptions { certificate: "client_certificate", key: "client_key" };

/// A certificate chain, and the private key of its first certificate.
pub(super) struct Pair {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

#[derive(Clone, PartialEq, Eq)]
struct File {
    path: PathBuf,
    text: String,
    is_pipe: bool,
}

/// The texts of all files of a node, by the names of their options.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Texts(BTreeMap<&'static str, File>);

/// The revocation list of a file in DER, which is the form that etcd takes, as PEM.
fn list_in_der(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|about| about.is_file() && about.len() <= LIST_BYTES_MAX)?;
    let text = ::pem::encode(&::pem::Pem::new("X509 CRL", std::fs::read(path).ok()?));
    List::all(&text).is_ok().then_some(text)
}

/// The revocation lists that a regular file has now. A reload reports a file that is unusable.
pub(super) fn lists_now(path: &Path) -> Vec<List> {
    let text = path.is_file().then(|| read_pem(path).ok().or_else(|| list_in_der(path))).flatten();
    text.and_then(|text| List::all(&text).ok()).unwrap_or_default()
}

impl Texts {
    /// Reads each file once. A pipe has its text only once, so that stays as it was `before`.
    pub(super) fn read(options: &TlsOptions, rules: &TlsRules, before: Option<&Texts>) -> Result<Texts, String> {
        let mut texts = Texts::default();
        let outgoing =
            rules.outgoing.iter().flat_map(|it| [(OUTGOING.certificate, &*it.certificate), (OUTGOING.key, &*it.key)]);
        for (option, path) in options.files().chain(outgoing) {
            let pipe = before.and_then(|before| before.0.get(option)).filter(|file| file.is_pipe);
            let file = match pipe.or_else(|| texts.0.values().find(|file| file.path == path)) {
                Some(file) => file.clone(),
                None => {
                    let is_pipe = path.metadata().is_ok_and(|about| about.file_type().is_fifo());
                    if is_pipe && before.is_some() {
                        return Err(format!("{option}: {}: a pipe is read only at the start", path.display()));
                    }
                    let text = read_pem(path)
                        .or_else(|why| (option == "revoked").then(|| list_in_der(path)).flatten().ok_or(why));
                    File { path: path.into(), text: text.map_err(|why| format!("{option}: {why}"))?, is_pipe }
                }
            };
            texts.0.insert(option, file);
        }
        Ok(texts)
    }

    /// An error that names an option and its file.
    pub(super) fn wrong(&self, option: &'static str, why: impl AsRef<str>) -> String {
        format!("{option}: {}: {}", self.path(option).display(), why.as_ref())
    }

    /// The text of an option. If `revoked` shares its file with others, each gets its own parts.
    fn text(&self, option: &'static str) -> Result<Option<String>, String> {
        let Some(file) = self.0.get(option) else { return Ok(None) };
        let sharing = self.0.values().filter(|other| other.path == file.path).count();
        if sharing == 1 || self.path("revoked") != file.path {
            return Ok(Some(file.text.clone()));
        }
        let parts = pem::parts(file.text.as_bytes()).map_err(|why| self.wrong(option, why))?;
        Ok(Some(parts.iter().filter(|part| part.is_list() == (option == "revoked")).map(Part::text).collect()))
    }

    /// The certificates in the file of this option. There are none if the option is not set.
    pub(super) fn certificates(&self, option: &'static str) -> Result<Vec<CertificateDer<'static>>, String> {
        self.text(option)?.map_or(Ok(Vec::new()), |text| certificates(&text)).map_err(|why| self.wrong(option, why))
    }

    /// The chain and the key in the files of these options. They may not belong together.
    pub(super) fn pair(&self, options: PairOptions) -> Result<Pair, String> {
        let chain = self.certificates(options.certificate)?;
        let key = key(self.key_text(options)).map_err(|why| self.wrong(options.key, why))?;
        Ok(Pair { chain, key })
    }

    /// Fails unless the key of `pair`, which these options name, belongs to its certificate.
    pub(super) fn check_pair(&self, pair: &Pair, options: PairOptions) -> Result<(), String> {
        check_pair(&pair.chain, self.path(options.certificate), pair.key.clone_key())
            .map_err(|(part, why)| self.wrong(if part == "key" { options.key } else { options.certificate }, why))
    }

    /// The text of the file with the private key.
    pub(super) fn key_text(&self, options: PairOptions) -> &str {
        self.0.get(options.key).map_or("", |file| &file.text)
    }

    pub(super) fn revocation_lists(&self) -> Result<Vec<List>, String> {
        self.text("revoked")?.map_or(Ok(Vec::new()), |text| List::all(&text)).map_err(|why| self.wrong("revoked", why))
    }

    /// The path of the file of an option.
    pub(super) fn path(&self, option: &'static str) -> &Path {
        self.0.get(option).map_or(Path::new(""), |file| &file.path)
    }
}
