//! Reads and signs the DER structure that certificates and revocation lists share (RFC 5280).
//!
//! The fields are kept as raw DER, because `x509-cert` cannot read version 1 revocation lists,
//! which `openssl ca` writes by default, and `rcgen` cannot write every name that a CA may have.

use paxos_certificates::provider;
use x509_cert::der::asn1::{Any, BitString};
use x509_cert::der::{Decode, Encode, Result, Tag, Tagged};
use x509_cert::name::Name;

/// The index of the issuer among the fields of type `SEQUENCE`, in both certificates and revocation
/// lists.
const ISSUER_FIELD_INDEX: usize = 1;
/// The index of the revoked entries among a revocation list's fields of type `SEQUENCE`.
const REVOKED_ENTRIES_FIELD_INDEX: usize = 2;
/// The index of the subject among a certificate's fields of type `SEQUENCE`.
const SUBJECT_FIELD_INDEX: usize = 3;
/// The index of the public key among a certificate's fields of type `SEQUENCE`.
const PUBLIC_KEY_FIELD_INDEX: usize = 4;

/// A certificate or a revocation list, split into its signed fields (as raw DER), the signature
/// algorithm and the signature.
#[derive(Clone, Debug)]
pub(super) struct SignedDer {
    fields: Vec<Any>,
    algorithm: Any,
    signature: BitString,
}

/// Returns the elements of a DER sequence.
fn sequence_elements(sequence: &Any) -> Result<Vec<Any>> {
    Vec::from_der(&sequence.to_der()?)
}

fn missing_field_error() -> x509_cert::der::Error {
    Tag::Sequence.value_error().into()
}

fn find_serial(fields: &[Any]) -> Result<Vec<u8>> {
    fields
        .iter()
        .find(|field| field.tag() == Tag::Integer)
        .map(|field| field.value().to_vec())
        .ok_or_else(missing_field_error)
}

impl SignedDer {
    pub(super) fn from_der(der: &[u8]) -> Result<SignedDer> {
        let [fields, algorithm, signature] =
            <[Any; 3]>::try_from(Vec::<Any>::from_der(der)?).map_err(|_| missing_field_error())?;
        Ok(SignedDer {
            fields: sequence_elements(&fields)?,
            algorithm,
            signature: BitString::from_der(&signature.to_der()?)?,
        })
    }

    fn nth_sequence_field(&self, position: usize) -> Result<&Any> {
        self.fields.iter().filter(|field| field.tag() == Tag::Sequence).nth(position).ok_or_else(missing_field_error)
    }

    pub(super) fn issuer(&self) -> Result<Name> {
        Name::from_der(&self.nth_sequence_field(ISSUER_FIELD_INDEX)?.to_der()?)
    }

    /// Returns the subject of a certificate.
    pub(super) fn subject(&self) -> Result<Name> {
        Name::from_der(&self.nth_sequence_field(SUBJECT_FIELD_INDEX)?.to_der()?)
    }

    /// Returns the serial number of a certificate.
    pub(super) fn serial(&self) -> Result<Vec<u8>> {
        find_serial(&self.fields)
    }

    /// Returns the serial numbers in a revocation list, each with the extensions of its entry.
    pub(super) fn revoked_entries(&self) -> Result<Vec<(Vec<u8>, Option<Any>)>> {
        let entries = self.nth_sequence_field(REVOKED_ENTRIES_FIELD_INDEX).map_or(Ok(Vec::new()), sequence_elements)?;
        entries
            .iter()
            .map(|entry| {
                sequence_elements(entry).and_then(|fields| Ok((find_serial(&fields)?, fields.get(2).cloned())))
            })
            .collect()
    }

    /// Returns whether the signature was made with the key of the certificate `ca`.
    pub(super) fn is_signed_by(&self, ca: &SignedDer) -> bool {
        let check = || -> Result<bool> {
            let [key_algorithm, key] =
                <[Any; 2]>::try_from(sequence_elements(ca.nth_sequence_field(PUBLIC_KEY_FIELD_INDEX)?)?)
                    .map_err(|_| missing_field_error())?;
            let key = BitString::from_der(&key.to_der()?)?;
            let message = self.fields.to_der()?;
            Ok(provider().signature_verification_algorithms.all.iter().any(|algorithm| {
                *algorithm.signature_alg_id() == *self.algorithm.value()
                    && *algorithm.public_key_alg_id() == *key_algorithm.value()
                    && algorithm.verify_signature(key.raw_bytes(), &message, self.signature.raw_bytes()).is_ok()
            }))
        };
        check().unwrap_or(false)
    }

    /// Copies the subject of `ca` into the issuer field, byte for byte, and signs the result.
    /// Returns the new DER encoding.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the CA needs it"))]
    pub(super) fn set_issuer_and_sign(
        mut self,
        ca: &SignedDer,
        sign: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<Vec<u8>> {
        let issuer = self.fields.iter_mut().filter(|field| field.tag() == Tag::Sequence).nth(ISSUER_FIELD_INDEX);
        *issuer.ok_or_else(missing_field_error)? = ca.nth_sequence_field(SUBJECT_FIELD_INDEX)?.clone();
        let message = self.fields.to_der()?;
        let signature = BitString::from_bytes(&sign(&message).ok_or_else(missing_field_error)?)?;
        vec![Any::from_der(&message)?, self.algorithm, Any::from_der(&signature.to_der()?)?].to_der()
    }
}
