//! Signs certificates and revocation lists as a CA, which any tool may have made.

use super::signed::Signed;
use paxos_certificates::load_key;
use rcgen::{CertificateParams, CertificateRevocationListParams, KeyIdMethod, KeyPair, SignatureAlgorithm};
use std::time::SystemTime;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::Signer;
use x509_cert::der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use x509_cert::der::{self, Decode, Encode};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, SubjectKeyIdentifier};
use x509_cert::name::Name;
use x509_cert::{Certificate, TbsCertificate, Version};

/// The key of a CA. rustls reads it, because `rcgen` knows only the form PKCS #8.
#[derive(Debug)]
pub(super) struct Key {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    /// The public key as a certificate has it.
    info: Vec<u8>,
    public: Vec<u8>,
}

impl Key {
    pub(super) fn new(key: PrivateKeyDer<'static>) -> Result<Key, String> {
        let key = load_key(key)?;
        let algorithms = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        let usable = || {
            let mut fitting = algorithms.into_iter().filter_map(|(of, kind)| Some((key.choose_scheme(&[of])?, kind)));
            let (signer, algorithm) = fitting.next()?;
            let info = key.public_key()?.to_vec();
            let public = x509_cert::SubjectPublicKeyInfo::from_der(&info).ok()?.subject_public_key.raw_bytes().to_vec();
            Some(Key { signer, algorithm, info, public })
        };
        usable().ok_or_else(|| "this kind of key cannot sign certificates: use one on the curve P-256".into())
    }

    /// Whether this is the key of `certificate`.
    pub(super) fn belongs_to(&self, certificate: &CertificateDer<'_>) -> bool {
        let info =
            Certificate::from_der(certificate).and_then(|it| it.tbs_certificate().subject_public_key_info().to_der());
        info.is_ok_and(|info| info == self.info)
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RingUnspecified)
    }
}

/// A CA with its key.
#[derive(Debug)]
pub(super) struct Issuer {
    certificate: CertificateDer<'static>,
    content: TbsCertificate,
    key_id: KeyIdMethod,
    /// Has the key, but not the name: `rcgen` cannot write one like `DC=com,DC=example`.
    nameless: rcgen::Issuer<'static, Key>,
}

fn damaged(_: der::Error) -> String {
    "it is damaged, or no X.509 certificate: copy it again".into()
}

impl Issuer {
    pub(super) fn new(certificate: CertificateDer<'static>, key: Key) -> Result<Issuer, String> {
        let content = Certificate::from_der(&certificate).map_err(damaged)?.tbs_certificate().clone();
        // OpenSSL finds the CA of a certificate by this identifier.
        let key_id = match content.get_extension::<SubjectKeyIdentifier>().map_err(damaged)? {
            Some((_, id)) => KeyIdMethod::PreSpecified(id.0.as_bytes().to_vec()),
            None => KeyIdMethod::Sha256,
        };
        let mut params = CertificateParams::default();
        params.key_identifier_method = key_id.clone();
        let issuer = Issuer { certificate, content, key_id, nameless: rcgen::Issuer::new(params, key) };
        issuer.check_purpose().map(|()| issuer)
    }

    /// Checks what OpenSSL demands of a CA. rustls takes any certificate that it is told to trust.
    fn check_purpose(&self) -> Result<(), String> {
        let content = &self.content;
        let constraints = content.get_extension::<BasicConstraints>().map_err(damaged)?;
        if !constraints.map_or(content.version() == Version::V1, |(_, constraints)| constraints.ca) {
            return Err("it is no CA: make it with `basicConstraints=critical,CA:TRUE`".into());
        }
        if content.get_extension::<KeyUsage>().map_err(damaged)?.is_some_and(|(_, usage)| !usage.key_cert_sign()) {
            return Err("it may not sign certificates: make it with `keyUsage=keyCertSign,cRLSign`".into());
        }
        let purposes = content.get_extension::<ExtendedKeyUsage>().map_err(damaged)?;
        if purposes.is_some_and(|(_, all)| !all.0.contains(&ID_KP_SERVER_AUTH) || !all.0.contains(&ID_KP_CLIENT_AUTH)) {
            return Err("it is not meant for both servers and clients: make it without `extendedKeyUsage`".into());
        }
        Ok(())
    }

    /// Fails unless the CA is valid at `now`.
    pub(super) fn check_time(&self, now: SystemTime) -> Result<(), String> {
        let validity = self.content.validity();
        if now < validity.not_before.to_system_time() {
            return Err(format!("the CA is not valid before {}: is the clock right?", validity.not_before));
        }
        if now > validity.not_after.to_system_time() {
            return Err(format!("the CA has expired at {}: make another with --new-authority", validity.not_after));
        }
        Ok(())
    }

    pub(super) fn name(&self) -> &Name {
        self.content.subject()
    }

    /// The certificate of the CA, in the form PEM.
    pub(super) fn text(&self) -> String {
        encode("CERTIFICATE", self.certificate.to_vec())
    }

    /// What a revocation list must name as the key that has signed it.
    pub(super) fn key_id(&self) -> KeyIdMethod {
        self.key_id.clone()
    }

    /// A certificate for `key`, in the form PEM.
    pub(super) fn certificate(&self, params: &CertificateParams, key: &KeyPair) -> Result<String, String> {
        self.named("CERTIFICATE", params.signed_by(key, &self.nameless).map_err(|error| error.to_string())?.der())
    }

    /// A revocation list, in the form PEM.
    pub(super) fn list(&self, params: &CertificateRevocationListParams) -> Result<String, String> {
        self.named("X509 CRL", params.signed_by(&self.nameless).map_err(|error| error.to_string())?.der())
    }

    /// Puts the name of the CA into what `rcgen` has made, and signs that again.
    fn named(&self, label: &str, der: &[u8]) -> Result<String, String> {
        let sign = |message: &[u8]| self.nameless.key().signer.sign(message).ok();
        let named = Signed::read(der).and_then(|made| made.issued_by(&Signed::read(&self.certificate)?, sign));
        named.map(|der| encode(label, der)).map_err(|error| error.to_string())
    }
}

fn encode(label: &str, der: Vec<u8>) -> String {
    pem::encode_config(&pem::Pem::new(label, der), pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}
