//! Turns TLS errors into messages with a cause and a remedy. Nodes and clients share these
//! messages.

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::io;

/// The key types that `ring` supports, for use in error messages.
pub(crate) const SUPPORTED_KEY_TYPES: &str = "P-256, P-384, Ed25519, or RSA of 2048 to 4096 bits";

/// The phrase that says that a certificate is revoked. It is part of the error message both at the
/// side that rejects the certificate and at the side that presented it.
pub const CERTIFICATE_REVOKED_MESSAGE: &str = "it was revoked";

/// Explains why this side of the connection rejected a certificate.
fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired: renew it".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate is not valid yet: is this host's clock right?".into()
        }
        CertificateError::Revoked => format!("{CERTIFICATE_REVOKED_MESSAGE}: its holder needs a new one"),
        CertificateError::UnknownIssuer => {
            "the certificate is self-signed, or was signed by no CA that is trusted here: add its CA to the trusted \
             ones (`ca` or `client_ca` of a node, --ca of kv), and put any intermediate certificates after it in its \
             file"
                .into()
        }
        CertificateError::BadSignature => {
            "the certificate's signature is wrong: the trusted CA has the same name as its issuer but a different \
             key, or the CA's RSA key has less than 2048 bits. Trust the right CA, or issue the certificate again"
                .into()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "the certificate was signed with an algorithm that is not supported, such as P-521, Ed448 or SHA-1: issue \
             it with SHA-256 or SHA-384, from a CA whose key is {SUPPORTED_KEY_TYPES}"
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let name = expected.to_str();
            let kind = if matches!(expected, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
            let cause = if presented.is_empty() {
                "the certificate has no subject alternative names, and the common name is ignored".into()
            } else {
                format!("the certificate belongs to {}, and not to {name}", presented.join(", "))
            };
            format!("{cause}: issue it with `subjectAltName={kind}:{name}`")
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate is not meant for this side of a connection (extended key usage): a node needs \
             `extendedKeyUsage=serverAuth,clientAuth`, and a user `clientAuth`"
                .into()
        }
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "it is the certificate of a CA (CA:TRUE), as the self-signed ones of `openssl req -x509` are: issue \
                 one with `basicConstraints=CA:FALSE` from a CA, as `node certs` does, and put it first in its file"
                    .into()
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "the certificate is of X.509 version 1, and version 3 is needed: issue it with extensions, as by \
                 `openssl x509 -req -extfile FILE`"
                    .into()
            }
            Some(webpki::Error::NameConstraintViolation) => {
                "the name constraints of the CA do not allow a name of the certificate: use another name or CA".into()
            }
            _ => format!("the certificate cannot be used ({other}): issue it again"),
        },
        other => format!("the certificate cannot be used ({other}): issue it again"),
    }
}

/// Explains why this side rejected a certificate. The message does not say which certificate, so
/// the caller must name the certificate first.
pub fn describe_certificate_rejection(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => describe_certificate_error(error),
        other => describe_tls_error(other),
    }
}

/// Explains an alert with which the other side ended the handshake.
fn describe_alert(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateExpired => {
            "it has expired, or is not valid yet: renew it, or correct the other side's clock"
        }
        AlertDescription::CertificateRevoked => &format!("{CERTIFICATE_REVOKED_MESSAGE}: get a new certificate"),
        AlertDescription::UnknownCA => {
            "the certificate was signed by no CA that the other side trusts: make the other side trust its CA, or add \
             the intermediate certificates to this side's certificate file"
        }
        AlertDescription::CertificateRequired => "no certificate was sent",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError
        | AlertDescription::UnsupportedCertificate => "the other side's log says why",
        other => return format!("the other side ended the TLS handshake ({other:?}): see its log"),
    };
    format!("the other side refused this side's certificate: {why}")
}

/// Explains why a TLS connection failed.
pub fn describe_tls_error(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => {
            format!("the certificate of the other side: {}", describe_certificate_error(error))
        }
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::NoCertificatesPresented => "the other side has no certificate".into(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "the other side does not speak TLS: turn on TLS there, or use http:// in place of https://".into()
        }
        Error::General(why) => why.clone(),
        other => format!("TLS failed: {other}"),
    }
}

/// Explains an I/O error on a connection, whether or not TLS caused it.
pub fn describe_io_error(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return "the other side closed the connection".into();
    }
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    inner.map_or_else(|| error.to_string(), describe_tls_error)
}
