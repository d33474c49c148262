//! Idempotency keys, which make retries safe. If a caller repeats a request with the same key, at
//! any node, the request is executed only once and the caller gets the first response. The state
//! machine stores the keys.

use super::context::Context;
use super::error::{Error, RejectionReason};
use crc32fast::Hasher;
use paxos_store::{Request, WithLease};
use sha2::{Digest, Sha256};

/// The longest idempotency key, in bytes.
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// The idempotency key of a write, as the caller gave it.
pub(crate) struct IdempotencyKey<'a> {
    pub(crate) text: &'a str,
    /// The write's condition, exactly as the caller sent it. It is part of the write's checksum, so
    /// a retry must send the same condition.
    pub(crate) condition: Vec<&'a [u8]>,
}

/// Returns the hash under which the cluster stores the idempotency key `text`.
pub(crate) fn hash_idempotency_key(text: &str) -> u128 {
    u128::from_be_bytes(*Sha256::digest(text).first_chunk().expect("a SHA-256 hash should have at least 16 bytes"))
}

impl IdempotencyKey<'_> {
    /// Rejects an idempotency key that has an invalid length, or is combined with a session.
    pub(crate) fn validate(&self, context: &Context<'_>) -> Result<(), Error> {
        let refused = |why: &str| Err(RejectionReason::InvalidIdempotencyKey.into_error(why));
        if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&self.text.len()) {
            return refused(&format!("an idempotency key must have 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"));
        }
        if context.session.is_some() {
            return refused("a request cannot have both an idempotency key and a session");
        }
        Ok(())
    }

    /// Returns the checksum of `write`, which distinguishes a retry from another write with the
    /// same idempotency key. For a write without a lease, it equals the checksum that earlier
    /// releases store.
    pub(crate) fn write_request_checksum(&self, write: &paxos_store::Write) -> u32 {
        let ver = write.ver.map(|ver| ver.to_string()).unwrap_or_default();
        let lease = (write.lease != WithLease::None).then(|| request_to_json_bytes(&write.lease));
        let parts = [&write.key, &write.value, ver.as_bytes()].into_iter().chain(self.condition.iter().copied());
        let mut checksum = Hasher::new();
        for part in parts.chain(lease.as_deref()) {
            checksum.update(&part.len().to_le_bytes());
            checksum.update(part);
        }
        checksum.finalize()
    }

    /// Validates this key, and converts it to the form that the state machine stores: its hash, and
    /// a checksum of `request`.
    pub(crate) fn to_stored_key(
        &self,
        context: &Context<'_>,
        request: &Request,
    ) -> Result<paxos_store::IdempotencyKey, Error> {
        self.validate(context)?;
        let checksum = match request {
            Request::Write(write) => self.write_request_checksum(write),
            _ => crc32fast::hash(&request_to_json_bytes(request)),
        };
        let name = hash_idempotency_key(self.text);
        Ok(paxos_store::IdempotencyKey { name: ((name >> 64) as u64, name as u64), checksum })
    }
}

fn request_to_json_bytes(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("serializing a request as JSON should not fail")
}
