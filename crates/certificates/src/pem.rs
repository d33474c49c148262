//! Reads files with certificates and keys, and says in words what is wrong with them.
//!
//! A file is used whole or refused. The reader of rustls skips what it does not recognise, such as
//! a part whose first line begins with a byte order mark. So the parts are found here, and rustls
//! only decodes them.

use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs;
use std::io::Read;
use std::path::Path;

/// The largest file, in bytes. The authorities of a whole operating system take 300 KB.
const BYTES_MAX: u64 = 4 << 20;
const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// Begins each attribute of a name in DER, so binary certificates and revocation lists have it.
const DER_NAME: [u8; 4] = [0x06, 0x03, 0x55, 0x04];
const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";

/// What stands between a line `BEGIN` and its line `END`.
#[doc(hidden)]
#[derive(Clone)]
pub struct Part {
    label: String,
    base64: String,
}

impl Part {
    /// Whether it is a certificate.
    pub fn is_certificate(&self) -> bool {
        self.label == "CERTIFICATE"
    }

    /// Whether it is a revocation list.
    pub fn is_list(&self) -> bool {
        self.label == "X509 CRL"
    }

    fn is_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// The part in the strict form of RFC 7468.
    pub fn text(&self) -> String {
        let Part { label, base64 } = self;
        let lines: Vec<_> = base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        format!("{BEGIN}{label}{DASHES}\n{}\n-----END {label}{DASHES}\n", lines.join("\n"))
    }

    /// The bytes that the part encodes.
    pub fn der(&self) -> Result<Vec<u8>, String> {
        let decoded = <(SectionKind, Vec<u8>)>::from_pem_slice(self.text().as_bytes());
        decoded.map(|(_, der)| der).map_err(|_| format!("a part `{}` is damaged: copy the file again", self.label))
    }

    /// Why the part cannot be used in a file that is read for something else.
    pub fn misplaced(&self) -> String {
        let remedy = match &*self.label {
            "CERTIFICATE" => "a certificate is revoked by its CA, as with `node certs --revoke`",
            "X509 CRL" => "a revocation list counts only in the file that a node's option `revoked` names",
            "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => "convert it with `openssl x509 -in FILE`",
            "PKCS7" | "CMS" => "convert it with `openssl pkcs7 -print_certs -in FILE`",
            "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => "use the certificate that the CA issues for it",
            _ => "remove it",
        };
        format!("it has a part `{}`, which is of no use here: {remedy}", self.label)
    }
}

/// Reads a file with certificates or a key, which must be in the form PEM. The file may be a pipe.
/// Returns its parts in the strict form, without the text between them.
#[allow(clippy::disallowed_types, reason = "a pipe has no length, so the read itself is bounded")]
pub fn read_pem(file: &Path) -> Result<String, String> {
    let wrong = |why: String| format!("{}: {why}", file.display());
    let opened = fs::File::open(file).map_err(|error| match std::path::absolute(file) {
        // A relative path is easily taken for another one.
        Ok(whole) if file.is_relative() => wrong(format!("{error} (looked for at {})", whole.display())),
        _ => wrong(error.to_string()),
    })?;
    let mut bytes = Vec::new();
    opened.take(BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| wrong(error.to_string()))?;
    if bytes.is_empty() {
        return Err(wrong("it is empty".into()));
    }
    if bytes.len() as u64 > BYTES_MAX {
        return Err(wrong(format!("it is too large: at most {BYTES_MAX} bytes are read")));
    }
    let parts = parts(&bytes).map_err(wrong)?;
    if parts.is_empty() {
        return Err(wrong(not_pem("it")));
    }
    Ok(parts.iter().map(Part::text).collect())
}

fn not_pem(what: &str) -> String {
    format!(
        "{what} is not in the form PEM, which begins with `-----BEGIN`. `openssl x509 -inform der` converts a \
         certificate, `openssl crl -inform der` a revocation list, and `openssl pkcs12 -nodes` a .p12 or .pfx file"
    )
}

/// All parts of a file. Text between them is a comment, unless it looks like the remains of a part.
#[doc(hidden)]
pub fn parts(bytes: &[u8]) -> Result<Vec<Part>, String> {
    // PEM is ASCII. Without the other bytes, UTF-8 and UTF-16 with or without byte order marks are
    // the same text, also where files of several encodings were joined.
    let text: String = bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect();
    if bytes.windows(DER_NAME.len()).any(|window| window == DER_NAME) {
        return Err(not_pem(if text.contains(BEGIN) { "a part of it" } else { "it" }));
    }
    let wrong = |at: usize, why: &str| format!("line {}: {why}", 1 + text[..at].matches('\n').count());
    let mut parts = Vec::new();
    let mut at = 0;
    loop {
        let comment = text[at..].split(BEGIN).next().unwrap_or_default();
        if let Some(found) = remains(comment) {
            return Err(wrong(at + found, "a part is damaged, or has no beginning (`-----BEGIN`): copy it again"));
        }
        at += comment.len();
        let Some(rest) = text[at..].strip_prefix(BEGIN) else { return Ok(parts) };
        if comment.rsplit(['\n', '\r']).next().is_some_and(|line| line.contains('#')) {
            return Err(wrong(at, "a part begins in a comment: remove the part, or the `#`"));
        }
        let no_end = || wrong(at, "a part is damaged, or has no end (`-----END`): copy it again");
        let (label, rest) = rest.split_once(DASHES).ok_or_else(no_end)?;
        let (body, rest) = rest.split_once(&format!("-----END {label}{DASHES}")).ok_or_else(no_end)?;
        if body.contains(DASHES) || label.contains(|char: char| char.is_ascii_control()) {
            return Err(no_end());
        }
        let base64: String = body.split_ascii_whitespace().collect();
        if base64.starts_with("Proc-Type:4,ENCRYPTED") {
            parts.push(Part { label: ENCRYPTED_KEY.into(), base64: String::new() });
        } else if base64.chars().all(is_base64) {
            parts.push(Part { label: label.into(), base64 });
        } else {
            return Err(wrong(at, "a part is damaged by characters that are not base64: copy it again"));
        }
        at = text.len() - rest.len();
    }
}

fn is_base64(char: char) -> bool {
    char.is_ascii_alphanumeric() || matches!(char, '+' | '/' | '=')
}

/// Where a comment has the first or last line of a part, or its content.
fn remains(comment: &str) -> Option<usize> {
    let marks = ["-----BEG", "-----END", "BEGIN CERTIFICATE", "END CERTIFICATE", "BEGIN X509", "END X509", "KEY---"];
    let capitals = comment.to_ascii_uppercase();
    let marked = marks.iter().filter_map(|mark| if mark.contains('-') { &capitals } else { comment }.find(mark));
    // DER of more than 127 bytes begins like this in base64.
    let is_content = |line: &&str| line.starts_with("MI") && line.len() >= 60 && line.chars().all(is_base64);
    let content = comment.lines().map(str::trim).find(is_content).and_then(|line| comment.find(line));
    marked.chain(content).min()
}

/// The certificates in a text; at least one. The text may also hold their key.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut found = Vec::new();
    for part in parts(text.as_bytes())? {
        if part.is_certificate() {
            found.push(part.der()?.into());
        } else if !part.is_key() && !part.label.ends_with("PARAMETERS") {
            return Err(part.misplaced());
        }
    }
    if found.is_empty() { Err("it has no certificate (`BEGIN CERTIFICATE`)".into()) } else { Ok(found) }
}

/// The private key in a text, which may also hold its certificates.
pub fn key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(key_text(text)?.as_bytes())
        .map_err(|_| "the key is damaged, or has an unknown form: convert it with `openssl pkey -in FILE`".into())
}

/// The one part of a text that is a private key.
#[doc(hidden)]
pub fn key_text(text: &str) -> Result<String, String> {
    let keys: Vec<Part> = parts(text.as_bytes())?.into_iter().filter(Part::is_key).collect();
    match &keys[..] {
        [] => Err("it has no private key (`BEGIN PRIVATE KEY`)".into()),
        [key] if key.label == ENCRYPTED_KEY => Err("the key is encrypted: write it without a passphrase, with \
                                                    `openssl pkey -in FILE`, readable for its user alone"
            .into()),
        [key] => Ok(key.text()),
        _ => Err(format!("it has {} private keys: keep only that of the certificate", keys.len())),
    }
}
