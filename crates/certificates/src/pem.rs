//! Reads PEM files with certificates and keys, and reports problems in plain language.
//!
//! A file is either used completely or rejected. The PEM reader of rustls silently skips what it
//! does not recognise, such as a block whose first line begins with a byte order mark. So this
//! module finds the blocks itself, and uses rustls only to decode them.

use rustls::pki_types::pem::{PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs;
use std::io::Read;
use std::path::Path;

/// The maximum file size, in bytes. The CA bundle of an operating system takes about 300 KB.
const PEM_FILE_BYTES_MAX: u64 = 4 << 20;
const BEGIN_MARKER: &str = "-----BEGIN ";
const PEM_BOUNDARY_DASHES: &str = "-----";
/// The bytes with which an attribute of an X.509 name begins in the binary DER format. A file that
/// contains them holds a binary certificate or revocation list, rather than PEM text.
const DER_X509_ATTRIBUTE_PREFIX: [u8; 4] = [0x06, 0x03, 0x55, 0x04];
const ENCRYPTED_KEY_LABEL: &str = "ENCRYPTED PRIVATE KEY";

/// A PEM block: the text from a `-----BEGIN` line to its `-----END` line.
#[doc(hidden)]
#[derive(Clone)]
pub struct PemBlock {
    label: String,
    base64: String,
}

impl PemBlock {
    /// Returns whether the block's label marks it as an X.509 certificate.
    pub fn is_certificate(&self) -> bool {
        self.label == "CERTIFICATE"
    }

    /// Returns whether the block's label marks it as a certificate revocation list (CRL).
    pub fn is_revocation_list(&self) -> bool {
        self.label == "X509 CRL"
    }

    fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// Returns the block in the strict format of RFC 7468.
    pub fn text(&self) -> String {
        let PemBlock { label, base64 } = self;
        let lines: Vec<_> = base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        format!(
            "{BEGIN_MARKER}{label}{PEM_BOUNDARY_DASHES}\n{}\n-----END {label}{PEM_BOUNDARY_DASHES}\n",
            lines.join("\n")
        )
    }

    /// Decodes the block's base64 content.
    pub fn decode_der(&self) -> Result<Vec<u8>, String> {
        let decoded = <(SectionKind, Vec<u8>)>::from_pem_slice(self.text().as_bytes());
        decoded
            .map(|(_, der)| der)
            .map_err(|_| format!("the PEM block `{}` is damaged: copy the file again", self.label))
    }

    /// Returns the error message for a block of this type in a file where it does not belong.
    pub fn unexpected_block_error(&self) -> String {
        let remedy = match &*self.label {
            "CERTIFICATE" => "a certificate must be revoked by its CA, for example with `node certs --revoke`",
            "X509 CRL" => "a revocation list belongs in the file that the node's option `revoked` names",
            "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => "convert the certificate with `openssl x509 -in FILE`",
            "PKCS7" | "CMS" => "convert the PKCS #7 bundle with `openssl pkcs7 -print_certs -in FILE`",
            "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
                "use the certificate that the CA issues for this signing request"
            }
            _ => "remove it",
        };
        format!("the file has a PEM block `{}`, which does not belong in this file: {remedy}", self.label)
    }
}

/// Reads a PEM file with certificates or a key. The file may be a pipe. Returns the file's PEM
/// blocks in the strict format of RFC 7468, without the text between the blocks.
#[allow(clippy::disallowed_types, reason = "a pipe has no length, so the read itself is bounded")]
pub fn read_pem(file: &Path) -> Result<String, String> {
    let file_error = |why: String| format!("{}: {why}", file.display());
    let opened = fs::File::open(file).map_err(|error| match std::path::absolute(file) {
        // Show the absolute path too, because the working directory may not be the expected one.
        Ok(absolute) if file.is_relative() => file_error(format!("{error} (looked for at {})", absolute.display())),
        _ => file_error(error.to_string()),
    })?;
    let mut bytes = Vec::new();
    opened.take(PEM_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| file_error(error.to_string()))?;
    if bytes.is_empty() {
        return Err(file_error("it is empty".into()));
    }
    if bytes.len() as u64 > PEM_FILE_BYTES_MAX {
        return Err(file_error(format!("the file is too large: at most {PEM_FILE_BYTES_MAX} bytes are read")));
    }
    let blocks = parse_pem_blocks(&bytes).map_err(file_error)?;
    if blocks.is_empty() {
        return Err(file_error(not_pem_error("it")));
    }
    Ok(blocks.iter().map(PemBlock::text).collect())
}

fn not_pem_error(what: &str) -> String {
    format!(
        "{what} is not in PEM format, which begins with `-----BEGIN`. `openssl x509 -inform der` converts a \
         certificate, `openssl crl -inform der` a revocation list, and `openssl pkcs12 -nodes` a .p12 or .pfx file"
    )
}

/// Splits a file into its PEM blocks. Text between blocks is ignored as a comment, unless it looks
/// like a fragment of a damaged block.
#[doc(hidden)]
pub fn parse_pem_blocks(bytes: &[u8]) -> Result<Vec<PemBlock>, String> {
    // PEM is ASCII. Dropping zero bytes and non-ASCII bytes turns UTF-8 and UTF-16, with or without
    // byte order marks, into the same text. This also works for concatenated files with different
    // encodings.
    let text: String = bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect();
    if bytes.windows(DER_X509_ATTRIBUTE_PREFIX.len()).any(|window| window == DER_X509_ATTRIBUTE_PREFIX) {
        return Err(not_pem_error(if text.contains(BEGIN_MARKER) { "a part of the file" } else { "it" }));
    }
    let line_error = |offset: usize, why: &str| format!("line {}: {why}", 1 + text[..offset].matches('\n').count());
    let mut blocks = Vec::new();
    let mut offset = 0;
    loop {
        let comment = text[offset..].split(BEGIN_MARKER).next().unwrap_or_default();
        if let Some(found) = find_damaged_block_fragment(comment) {
            return Err(line_error(
                offset + found,
                "a PEM block is damaged, or has no beginning (`-----BEGIN`): copy the file again",
            ));
        }
        offset += comment.len();
        let Some(rest) = text[offset..].strip_prefix(BEGIN_MARKER) else { return Ok(blocks) };
        if comment.rsplit(['\n', '\r']).next().is_some_and(|line| line.contains('#')) {
            return Err(line_error(offset, "a PEM block begins in a comment: remove the block, or the `#`"));
        }
        let no_end = || line_error(offset, "a PEM block is damaged, or has no end (`-----END`): copy the file again");
        let (label, rest) = rest.split_once(PEM_BOUNDARY_DASHES).ok_or_else(no_end)?;
        let (body, rest) = rest.split_once(&format!("-----END {label}{PEM_BOUNDARY_DASHES}")).ok_or_else(no_end)?;
        if body.contains(PEM_BOUNDARY_DASHES) || label.contains(|char: char| char.is_ascii_control()) {
            return Err(no_end());
        }
        let base64: String = body.split_ascii_whitespace().collect();
        if base64.starts_with("Proc-Type:4,ENCRYPTED") {
            blocks.push(PemBlock { label: ENCRYPTED_KEY_LABEL.into(), base64: String::new() });
        } else if base64.chars().all(is_base64) {
            blocks.push(PemBlock { label: label.into(), base64 });
        } else {
            return Err(line_error(offset, "a PEM block contains characters that are not base64: copy the file again"));
        }
        offset = text.len() - rest.len();
    }
}

fn is_base64(char: char) -> bool {
    char.is_ascii_alphanumeric() || matches!(char, '+' | '/' | '=')
}

/// Searches `comment`, the text between two PEM blocks, for the remains of a damaged block: a piece
/// of a `-----BEGIN` or `-----END` line, or a line of base64. Returns the offset of the first one
/// found.
fn find_damaged_block_fragment(comment: &str) -> Option<usize> {
    let marks = ["-----BEG", "-----END", "BEGIN CERTIFICATE", "END CERTIFICATE", "BEGIN X509", "END X509", "KEY---"];
    let capitals = comment.to_ascii_uppercase();
    let marked = marks.iter().filter_map(|mark| if mark.contains('-') { &capitals } else { comment }.find(mark));
    // Recognise the first line of a certificate or key: a long DER sequence (over 127 bytes) begins
    // with `MI` when it is encoded in base64.
    let is_content = |line: &&str| line.starts_with("MI") && line.len() >= 60 && line.chars().all(is_base64);
    let content = comment.lines().map(str::trim).find(is_content).and_then(|line| comment.find(line));
    marked.chain(content).min()
}

/// Returns the certificates in the PEM `text`, or an error if there are none. A private key in
/// `text` is ignored.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut found = Vec::new();
    for block in parse_pem_blocks(text.as_bytes())? {
        if block.is_certificate() {
            found.push(block.decode_der()?.into());
        } else if !block.is_private_key() && !block.label.ends_with("PARAMETERS") {
            return Err(block.unexpected_block_error());
        }
    }
    if found.is_empty() { Err("the PEM text has no certificate (`BEGIN CERTIFICATE`)".into()) } else { Ok(found) }
}

/// Returns the private key in a PEM text, which may also hold certificates.
pub fn key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(private_key_pem(text)?.as_bytes())
        .map_err(|_| "the key is damaged, or has an unknown format: convert it with `openssl pkey -in FILE`".into())
}

/// Returns the PEM block with the private key. Fails unless `text` has exactly one key, which must
/// not be encrypted.
#[doc(hidden)]
pub fn private_key_pem(text: &str) -> Result<String, String> {
    let keys: Vec<PemBlock> = parse_pem_blocks(text.as_bytes())?.into_iter().filter(PemBlock::is_private_key).collect();
    match &keys[..] {
        [] => Err("the PEM text has no private key (`BEGIN PRIVATE KEY`)".into()),
        [key] if key.label == ENCRYPTED_KEY_LABEL => Err("the key is encrypted: remove the passphrase with \
                                                    `openssl pkey -in FILE`, and make the file \
                                                    readable only by its owner"
            .into()),
        [key] => Ok(key.text()),
        _ => Err(format!("the PEM text has {} private keys: keep only the certificate's key", keys.len())),
    }
}
