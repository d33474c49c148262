//! The encoding of records in LMDB: a four-byte checksum of the key and the value, then the encoded
//! value.

use crate::machine::{append_encoded, decode_exact};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) const CHECKSUM_BYTES: usize = 4;
/// The initial buffer capacity. Most records then need no reallocation.
const RECORD_BUFFER_INITIAL_BYTES: usize = 256;

fn checksum(key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize().to_le_bytes()
}

/// Encodes `value` as the record of `key`.
pub(crate) fn encode<T: Serialize>(key: &[u8], value: &T) -> Vec<u8> {
    encode_into_buffer(key, Vec::with_capacity(RECORD_BUFFER_INITIAL_BYTES), |record| append_encoded(value, record))
}

/// Builds the record for `key`. `append` writes the encoded value, and `record` is a buffer to
/// reuse.
pub(crate) fn encode_into_buffer(key: &[u8], mut record: Vec<u8>, append: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    record.resize(CHECKSUM_BYTES, 0);
    let mut record = append(record);
    let sum = checksum(key, &record[CHECKSUM_BYTES..]);
    record[..CHECKSUM_BYTES].copy_from_slice(&sum);
    record
}

/// Decodes the record of `key`. An error says what is wrong with the record.
pub(crate) fn decode<T: DeserializeOwned>(key: &[u8], record: &[u8]) -> Result<T, String> {
    decode_exact(verify_and_strip_checksum(key, record)?)
}

/// Verifies the checksum of the record for `key`, and returns its encoded value. An error says what
/// is wrong with the record.
pub(crate) fn verify_and_strip_checksum<'r>(key: &[u8], record: &'r [u8]) -> Result<&'r [u8], String> {
    let Some((sum, value)) = record.split_at_checked(CHECKSUM_BYTES) else {
        return Err(format!("a record of {} bytes is too short for its checksum", record.len()));
    };
    if checksum(key, value) != sum { Err("a record's checksum does not match its contents".into()) } else { Ok(value) }
}

/// A callback that gets the size of each record before it is decoded, and fails if memory runs out.
pub(crate) type DecodeMemoryCheck<'a> = &'a mut dyn FnMut(usize) -> Result<(), String>;
