//! Says in words why TLS failed, and what to do about it. Nodes and clients share these texts.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::fmt::Debug;
use std::io;

/// The keys that `ring` supports.
pub(crate) const KEYS: &str = "P-256, P-384, Ed25519, or RSA of 2048 to 4096 bits";

/// What the texts say of a revoked certificate, on both sides of a connection.
pub const REVOKED: &str = "it was revoked";

/// The name of an error's variant, as words: `BadDer` is "bad der".
fn spelled(error: &dyn Debug) -> String {
    let mut words = String::new();
    let mut in_word = false;
    for char in format!("{error:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if in_word && char.is_ascii_uppercase() {
            words.push(' ');
        }
        in_word = !char.is_ascii_uppercase();
        words.push(char.to_ascii_lowercase());
    }
    words
}

/// What is wrong with a certificate that was checked here.
fn of_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired: renew it".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet: is the clock right?".into()
        }
        CertificateError::Revoked => format!("{REVOKED}: its holder needs a new one"),
        CertificateError::UnknownIssuer => {
            "it is self-signed, or was signed by no CA that is trusted here: add its CA to the trusted ones (`ca` or \
             `client_ca` of a node, --ca of kv), and put any intermediate certificates after it in its file"
                .into()
        }
        CertificateError::BadSignature => {
            "its signature is wrong: the trusted CA has the name of its signer but another key, or an RSA key of less \
             than 2048 bits. Trust the right CA, or issue the certificate again"
                .into()
        }
        CertificateError::BadEncoding => "it is damaged, or no X.509 certificate: copy it again".into(),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "it was signed with an algorithm that is not supported, such as P-521, Ed448 or SHA-1: issue it with \
             SHA-256 or SHA-384, from a CA whose key is {KEYS}"
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            // `DnsName("db-1")`
            let plain = |name: &String| name.split(['(', ')', '"']).rfind(|part| !part.is_empty()).map(str::to_owned);
            let presented: Vec<String> = presented.iter().filter_map(plain).collect();
            let name = expected.to_str();
            let kind = if name.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
            let cause = if presented.is_empty() {
                "it has no subject alternative names, and the common name does not count".into()
            } else if presented.iter().any(|other| *other == name) {
                format!("it has {name} as a name of another kind than {kind}")
            } else {
                format!("it belongs to {}, and not to {name}", presented.join(", "))
            };
            format!("{cause}: issue it with `subjectAltName={kind}:{name}`")
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "it is not meant for this side of a connection (extended key usage): a node needs \
             `extendedKeyUsage=serverAuth,clientAuth`, and a user `clientAuth`"
                .into()
        }
        CertificateError::Other(other) => of_webpki(&spelled(&other.0)),
        other => of_webpki(&spelled(other)),
    }
}

/// The causes for which rustls has no variant, and passes on the error of its verifier.
fn of_webpki(name: &str) -> String {
    match name {
        "ca used as end entity" => {
            "it is the certificate of a CA (CA:TRUE), as the self-signed ones of `openssl req -x509` are: issue one \
             with `basicConstraints=CA:FALSE` from a CA, as `node certs` does, and put it first in its file"
        }
        "unsupported cert version" => {
            "it is of X.509 version 1, and version 3 is needed: issue it with extensions, as by `openssl x509 -req \
             -extfile FILE` with `extendedKeyUsage=serverAuth,clientAuth` and a node's `subjectAltName` in FILE"
        }
        "end entity used as ca" => "its signer is no CA: give that one `basicConstraints=CA:TRUE`",
        "path len constraint violated" => "its chain is longer than a CA allows (pathlen): issue it from a higher CA",
        "name constraint violation" => {
            "it has a name that its CA may not certify (name constraints): issue it with permitted names only"
        }
        "unsupported critical extension" | "unhandled critical extension" => {
            "it has a critical extension that is not supported: issue it without that one"
        }
        _ => return format!("it cannot be used ({name}): issue it again"),
    }
    .into()
}

/// Why a certificate was refused here. The text calls the certificate "it".
pub fn of_refused(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => of_certificate(error),
        other => of(other),
    }
}

fn of_alert(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateExpired => "it has expired, or is not valid yet: renew it, or set the clock",
        AlertDescription::CertificateRevoked => &format!("{REVOKED}: get a new one"),
        AlertDescription::UnknownCA => {
            "it was signed by no CA that is trusted there: add its CA there, or its intermediate certificates here"
        }
        AlertDescription::CertificateRequired => "there was none",
        AlertDescription::UnsupportedCertificate => {
            "it is not meant for this side of a connection: issue it with the right `extendedKeyUsage`"
        }
        AlertDescription::DecryptError => {
            "its signature is wrong, or has an algorithm that is not supported, such as P-521: see the log there"
        }
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            "it may be self-signed, or lack a name or an extension: see the log there"
        }
        other => return format!("the other side ended the TLS handshake ({}): see the log there", spelled(&other)),
    };
    format!("the other side refused the certificate of this one: {why}")
}

/// Why a connection failed.
pub fn of(error: &Error) -> String {
    let broken = |how: &dyn Debug| format!("the other side does not follow the TLS protocol ({})", spelled(how));
    match error {
        Error::InvalidCertificate(error) => format!("the certificate of the other side: {}", of_certificate(error)),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::NoCertificatesPresented => "the other side has no certificate".into(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "the other side does not speak TLS: turn on TLS there, or use http:// in place of https://".into()
        }
        Error::InvalidMessage(how) => broken(how),
        Error::PeerMisbehaved(how) => broken(how),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => broken(error),
        Error::PeerIncompatible(how) => format!(
            "the two sides have no TLS version or algorithm in common ({}): use TLS 1.3, and keys that are {KEYS}",
            spelled(how)
        ),
        Error::General(why) => why.clone(),
        other => format!("TLS failed ({})", spelled(other)),
    }
}

/// The same for an error of a connection, which may have another cause than TLS.
pub fn of_io(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return "the other side closed the connection".into();
    }
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    inner.map_or_else(|| error.to_string(), of)
}
