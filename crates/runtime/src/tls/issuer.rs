//! Signs certificates and revocation lists with a CA, which may have been created by another tool.

use super::signed::SignedDer;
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

/// The private key of a CA. It is parsed by rustls, because `rcgen` only reads the PKCS #8 format.
#[derive(Debug)]
pub(super) struct CaKey {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    /// The DER-encoded `SubjectPublicKeyInfo`, as it appears in a certificate.
    public_key_info: Vec<u8>,
    public_key_bytes: Vec<u8>,
}

impl CaKey {
    pub(super) fn new(key: PrivateKeyDer<'static>) -> Result<CaKey, String> {
        let key = load_key(key)?;
        let algorithms = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        ];
        let usable = || {
            let mut supported = algorithms
                .into_iter()
                .filter_map(|(scheme, algorithm)| Some((key.choose_scheme(&[scheme])?, algorithm)));
            let (signer, algorithm) = supported.next()?;
            let public_key_info = key.public_key()?.to_vec();
            let public_key_bytes = x509_cert::SubjectPublicKeyInfo::from_der(&public_key_info)
                .ok()?
                .subject_public_key
                .raw_bytes()
                .to_vec();
            Some(CaKey { signer, algorithm, public_key_info, public_key_bytes })
        };
        usable().ok_or_else(|| "this kind of key cannot sign certificates: use an ECDSA key on the curve P-256".into())
    }

    /// Returns whether this is the private key of `certificate`.
    pub(super) fn matches_certificate(&self, certificate: &CertificateDer<'_>) -> bool {
        let public_key_info = Certificate::from_der(certificate)
            .and_then(|parsed| parsed.tbs_certificate().subject_public_key_info().to_der());
        public_key_info.is_ok_and(|public_key_info| public_key_info == self.public_key_info)
    }
}

impl rcgen::PublicKeyData for CaKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key_bytes
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for CaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RingUnspecified)
    }
}

/// A certificate authority (CA) together with its private key, with which it signs certificates and
/// revocation lists.
#[derive(Debug)]
pub(super) struct Issuer {
    certificate: CertificateDer<'static>,
    content: TbsCertificate,
    key_id: KeyIdMethod,
    /// Holds the CA's key, but only a placeholder for its name, because `rcgen` cannot encode names
    /// such as `DC=com,DC=example`. `resign_with_ca_name` inserts the real name.
    unnamed_issuer: rcgen::Issuer<'static, CaKey>,
}

fn damaged_certificate_error(_: der::Error) -> String {
    "the CA certificate is damaged, or is not an X.509 certificate: copy the file again".into()
}

impl Issuer {
    pub(super) fn new(certificate: CertificateDer<'static>, key: CaKey) -> Result<Issuer, String> {
        let content = Certificate::from_der(&certificate).map_err(damaged_certificate_error)?.tbs_certificate().clone();
        // OpenSSL uses the key identifier to find the CA that signed a certificate, so keep the
        // identifier that the CA's own certificate states.
        let key_id = match content.get_extension::<SubjectKeyIdentifier>().map_err(damaged_certificate_error)? {
            Some((_, id)) => KeyIdMethod::PreSpecified(id.0.as_bytes().to_vec()),
            None => KeyIdMethod::Sha256,
        };
        let mut params = CertificateParams::default();
        params.key_identifier_method = key_id.clone();
        let issuer = Issuer { certificate, content, key_id, unnamed_issuer: rcgen::Issuer::new(params, key) };
        issuer.check_ca_extensions().map(|()| issuer)
    }

    /// Checks that the CA's certificate has the extensions that OpenSSL requires of a CA. rustls
    /// does not check them, because it accepts any certificate as a trust anchor.
    fn check_ca_extensions(&self) -> Result<(), String> {
        let content = &self.content;
        let constraints = content.get_extension::<BasicConstraints>().map_err(damaged_certificate_error)?;
        let is_ca = constraints.map_or(content.version() == Version::V1, |(_, constraints)| constraints.ca);
        if !is_ca {
            return Err("this is not a CA certificate: create it with `basicConstraints=critical,CA:TRUE`".into());
        }
        if content
            .get_extension::<KeyUsage>()
            .map_err(damaged_certificate_error)?
            .is_some_and(|(_, usage)| !usage.key_cert_sign())
        {
            return Err("this CA may not sign certificates: create it with `keyUsage=keyCertSign,cRLSign`".into());
        }
        let purposes = content.get_extension::<ExtendedKeyUsage>().map_err(damaged_certificate_error)?;
        if purposes.is_some_and(|(_, all)| !all.0.contains(&ID_KP_SERVER_AUTH) || !all.0.contains(&ID_KP_CLIENT_AUTH)) {
            return Err("this CA does not permit both server and client authentication: create it without \
                 `extendedKeyUsage`"
                .into());
        }
        Ok(())
    }

    /// Fails unless the CA is valid at `now`.
    pub(super) fn check_validity_period(&self, now: SystemTime) -> Result<(), String> {
        let validity = self.content.validity();
        if now < validity.not_before.to_system_time() {
            return Err(format!("the CA is not valid before {}: check this host's clock", validity.not_before));
        }
        if now > validity.not_after.to_system_time() {
            return Err(format!(
                "the CA has expired (valid until {}): create a new one with \
                                --new-authority",
                validity.not_after
            ));
        }
        Ok(())
    }

    pub(super) fn name(&self) -> &Name {
        self.content.subject()
    }

    /// Returns the CA's certificate in PEM format.
    pub(super) fn certificate_pem(&self) -> String {
        encode_pem("CERTIFICATE", self.certificate.to_vec())
    }

    /// Returns the identifier by which a revocation list refers to the CA's key.
    pub(super) fn key_id(&self) -> KeyIdMethod {
        self.key_id.clone()
    }

    /// Signs a certificate for `key`, and returns it in PEM format.
    pub(super) fn sign_certificate(&self, params: &CertificateParams, key: &KeyPair) -> Result<String, String> {
        self.resign_with_ca_name(
            "CERTIFICATE",
            params.signed_by(key, &self.unnamed_issuer).map_err(|error| error.to_string())?.der(),
        )
    }

    /// Signs a revocation list, and returns it in PEM format.
    pub(super) fn sign_revocation_list(&self, params: &CertificateRevocationListParams) -> Result<String, String> {
        self.resign_with_ca_name(
            "X509 CRL",
            params.signed_by(&self.unnamed_issuer).map_err(|error| error.to_string())?.der(),
        )
    }

    /// Replaces the issuer name in `der`, a DER-encoded certificate or revocation list, with the
    /// CA's name, and signs the result again. Returns a PEM block of the type `label`.
    fn resign_with_ca_name(&self, label: &str, der: &[u8]) -> Result<String, String> {
        let sign = |message: &[u8]| self.unnamed_issuer.key().signer.sign(message).ok();
        let reissued = SignedDer::from_der(der)
            .and_then(|original| original.set_issuer_and_sign(&SignedDer::from_der(&self.certificate)?, sign));
        reissued.map(|der| encode_pem(label, der)).map_err(|error| error.to_string())
    }
}

pub(super) fn encode_pem(label: &str, der: Vec<u8>) -> String {
    pem::encode_config(&pem::Pem::new(label, der), pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF))
}
