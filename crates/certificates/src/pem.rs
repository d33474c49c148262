//! Reads PEM files with certificates and keys, and reports problems in plain language.
//!
//! A file is either used completely or rejected. The PEM reader of rustls silently skips what it
//! does not recognise, so this module checks that it has decoded as many blocks as the text begins.

use rustls::pki_types::pem::{self, PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs;
use std::io::Read;
use std::path::Path;

/// The maximum file size, in bytes. The CA bundle of an operating system takes about 300 KB.
const PEM_FILE_BYTES_MAX: u64 = 4 << 20;
/// The bytes with which an attribute of an X.509 name begins in the binary DER format. A file that
/// contains them holds a binary certificate or revocation list, rather than PEM text.
const DER_X509_ATTRIBUTE_PREFIX: [u8; 4] = [0x06, 0x03, 0x55, 0x04];
const ENCRYPTED_KEY_ERROR: &str = "the key is encrypted: remove the passphrase with `openssl pkey -in FILE`, and make \
                                   the file readable only by its owner";

/// A decoded PEM block.
pub struct PemBlock {
    kind: SectionKind,
    /// The content of the block.
    pub der: Vec<u8>,
}

impl PemBlock {
    /// Returns whether the block's label marks it as a certificate revocation list (CRL).
    pub fn is_revocation_list(&self) -> bool {
        self.kind == SectionKind::Crl
    }

    /// Returns the error message for a block of this type in a file where it does not belong.
    pub fn unexpected_block_error(&self) -> String {
        let (what, remedy) = match self.kind {
            SectionKind::Certificate => {
                ("a certificate", "a certificate must be revoked by its CA, for example with `node certs --revoke`")
            }
            SectionKind::Crl => ("a revocation list", "put it into the file that the node's option `revoked` names"),
            SectionKind::Csr => ("a signing request", "use the certificate that the CA issues for it"),
            _ => ("a key", "remove it"),
        };
        format!("the file has {what}, which does not belong in this file: {remedy}")
    }
}

/// Reads a PEM file with certificates or a key. The file may be a pipe. Returns the file's text
/// as ASCII, with the beginning and the end of each block on lines of their own.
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
    let text = normalize(&bytes);
    if !text.contains("-----") || bytes.array_windows().any(|window| *window == DER_X509_ATTRIBUTE_PREFIX) {
        return Err(file_error(
            "it is not in PEM format, which begins with `-----BEGIN`, or a part of it is not. `openssl x509 -inform \
             der` converts a certificate, `openssl crl -inform der` a revocation list, and `openssl pkcs12 -nodes` a \
             .p12 or .pfx file"
                .into(),
        ));
    }
    parse_pem_blocks(&text).map_err(file_error)?;
    Ok(text)
}

/// Undoes what editors, templates and `cat` do to PEM files.
fn normalize(bytes: &[u8]) -> String {
    // Concatenated files may differ in their encodings, so the first byte order mark cannot decide.
    // But PEM is ASCII, which is what remains of UTF-8 and UTF-16 without zero and non-ASCII bytes.
    let text: String = bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect();
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN").replace("----- ", "-----\n");
    let text = text.replace("-----END", "\n-----END");
    text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).flat_map(|line| [line, "\n"]).collect()
}

/// Decodes the PEM blocks in `text`. Text between blocks is ignored, and so are the blocks that
/// OpenSSL writes beside others: parameters, and an encrypted key.
pub fn parse_pem_blocks(text: &str) -> Result<Vec<PemBlock>, String> {
    let text = normalize(text.as_bytes());
    let blocks: Result<Vec<_>, _> = <(SectionKind, Vec<u8>)>::pem_slice_iter(text.as_bytes()).collect();
    let blocks = blocks.map_err(|error| match error {
        pem::Error::MissingSectionEnd { .. } => {
            "a PEM block is damaged, or has no end (`-----END`): copy the file again"
        }
        pem::Error::Base64Decode(_) if text.contains("Proc-Type: 4,ENCRYPTED") => ENCRYPTED_KEY_ERROR,
        _ => "a PEM block is damaged, or its content is not base64: copy the file again",
    })?;
    // A damaged block may have lost its first line, or its dashes.
    let count = |marks: [&str; 3]| text.lines().filter(|line| marks.iter().any(|mark| line.contains(mark))).count();
    let begun = count(["-----BEGIN", "BEGIN CERTIFICATE", "BEGIN X509"]);
    let ended = count(["-----END", "END CERTIFICATE", "END X509"]);
    let is_ignored = |line: &&str| line.ends_with(" PARAMETERS-----") || line.ends_with(" ENCRYPTED PRIVATE KEY-----");
    let ignored = text.lines().filter(|line| line.starts_with("-----BEGIN")).filter(is_ignored).count();
    let expected = begun.max(ended) - ignored;
    if blocks.len() != expected {
        return Err(format!(
            "only {} of {expected} PEM blocks can be read: a block is damaged, is in a comment, or has a type that is \
             not supported. `openssl x509 -in FILE` converts a `TRUSTED CERTIFICATE`, and `openssl pkcs7 -print_certs \
             -in FILE` a `PKCS7` bundle",
            blocks.len()
        ));
    }
    Ok(blocks.into_iter().map(|(kind, der)| PemBlock { kind, der }).collect())
}

/// Returns the certificates in the PEM `text`, or an error if there are none. A private key in
/// `text` is ignored.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates_among(parse_pem_blocks(text)?)
}

/// Like [`certificates`], for blocks that are already decoded.
pub fn certificates_among(blocks: Vec<PemBlock>) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut found = Vec::new();
    for block in blocks {
        match block.kind {
            SectionKind::Certificate => found.push(block.der.into()),
            SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey => {}
            _ => return Err(block.unexpected_block_error()),
        }
    }
    if found.is_empty() { Err("the PEM text has no certificate (`BEGIN CERTIFICATE`)".into()) } else { Ok(found) }
}

/// Returns the private key in a PEM text, which may also hold certificates. Fails unless `text` has
/// exactly one key, which must not be encrypted.
pub fn key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    let blocks = parse_pem_blocks(text)?.into_iter();
    let mut keys = Vec::from_iter(blocks.filter_map(|block| PrivateKeyDer::from_pem(block.kind, block.der)));
    match keys.len() {
        0 if text.contains("BEGIN ENCRYPTED PRIVATE KEY") => Err(ENCRYPTED_KEY_ERROR.into()),
        0 => Err("the PEM text has no private key (`BEGIN PRIVATE KEY`)".into()),
        1 => Ok(keys.remove(0)),
        count => Err(format!("the PEM text has {count} private keys: keep only the certificate's key")),
    }
}
