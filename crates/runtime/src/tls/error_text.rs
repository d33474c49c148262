//! Says in words why a connection could not be encrypted.

use std::io;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// What is wrong with a certificate that was checked here.
pub(super) fn of_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired".into(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet: is the clock right?".into()
        }
        CertificateError::Revoked => "it was revoked".into(),
        CertificateError::UnknownIssuer => "it was signed by no CA that is trusted here".into(),
        CertificateError::BadSignature => "its signature is wrong".into(),
        CertificateError::NotValidForNameContext { expected, presented } => {
            // `DnsName("db-1")`
            let plain = |name: &String| name.split(['(', ')', '"']).rfind(|part| !part.is_empty()).map(str::to_owned);
            let presented: Vec<String> = presented.iter().filter_map(plain).collect();
            format!("it belongs to {}, and not to {}", presented.join(", "), expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "it is not meant for this side of a connection (extended key usage)".into()
        }
        other => format!("it was refused: {other:?}"),
    }
}

fn of_alert(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateExpired => "it has expired",
        AlertDescription::CertificateRevoked => "it was revoked",
        AlertDescription::UnknownCA => "it was signed by no CA that is trusted there",
        AlertDescription::CertificateRequired => "there was none",
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => "see the log there",
        other => return format!("the other side ended the handshake: {other:?}"),
    };
    format!("the other side refused the certificate of this one: {why}")
}

pub(super) fn of(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => format!("the certificate of the other side: {}", of_certificate(error)),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::NoCertificatesPresented => "the other side has no certificate".into(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the other side does not speak TLS".into(),
        other => other.to_string(),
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
