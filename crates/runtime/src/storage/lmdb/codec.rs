//! The form of records in LMDB: four bytes of checksum over key and value, then the encoded value.

use crate::machine::{append_encoded, decode_exact};
use serde::Serialize;
use serde::de::DeserializeOwned;

const CHECKSUM_BYTES: usize = 4;
/// Most records fit into this many bytes, so their memory need not grow.
const USUAL_BYTES: usize = 256;

fn checksum(key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize().to_le_bytes()
}

/// Encodes `value` as the record of `key`.
pub(crate) fn encode<T: Serialize>(key: &[u8], value: &T) -> Vec<u8> {
    encode_by(key, Vec::with_capacity(USUAL_BYTES), |record| append_encoded(value, record))
}

/// The record of `key` whose value is what `append` appends. It reuses the memory of `record`.
pub(crate) fn encode_by(key: &[u8], mut record: Vec<u8>, append: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    record.resize(CHECKSUM_BYTES, 0);
    let mut record = append(record);
    let sum = checksum(key, &record[CHECKSUM_BYTES..]);
    record[..CHECKSUM_BYTES].copy_from_slice(&sum);
    record
}

/// Decodes the record of `key`. An error says what is wrong with the record.
pub(crate) fn decode<T: DeserializeOwned>(key: &[u8], record: &[u8]) -> Result<T, String> {
    decode_exact(value_in(key, record)?)
}

/// The encoded value in the record of `key`. An error says what is wrong with the record.
pub(crate) fn value_in<'r>(key: &[u8], record: &'r [u8]) -> Result<&'r [u8], String> {
    let Some((sum, value)) = record.split_at_checked(CHECKSUM_BYTES) else {
        return Err(format!("a record of {} bytes", record.len()));
    };
    if checksum(key, value) != sum { Err("a checksum does not match".into()) } else { Ok(value) }
}

/// Gets the size of each record before it is decoded, and fails if the memory is used up.
pub(crate) type Fits<'a> = &'a mut dyn FnMut(usize) -> Result<(), String>;
