//! Idempotency keys: a caller who sends a request again with the same key, to any node, gets the
//! first answer, and the request is carried out once. The state machine remembers the keys.

use super::context::Context;
use super::error::{Error, Rejection};
use crc32fast::Hasher;
use paxos_model::mvcc::{self, Request, WithLease};
use sha2::{Digest, Sha256};

/// The longest idempotency key, in bytes.
const LENGTH_MAX: usize = 255;

/// The idempotency key of a write, as the caller gave it.
pub(crate) struct IdempotencyKey<'a> {
    pub(crate) text: &'a str,
    /// The write's condition as it was sent. A retry must repeat it, like the key and the value.
    pub(crate) condition: Vec<&'a [u8]>,
}

/// The hash by which the cluster knows the idempotency key `text`.
pub(crate) fn hash_of(text: &str) -> u128 {
    u128::from_be_bytes(*Sha256::digest(text).first_chunk().expect("the hash is longer"))
}

impl IdempotencyKey<'_> {
    pub(crate) fn check(&self, context: &Context<'_>) -> Result<(), Error> {
        let refused = |why: &str| Err(Rejection::InvalidIdempotencyKey.because(why));
        if !(1..=LENGTH_MAX).contains(&self.text.len()) {
            return refused(&format!("an idempotency key must have 1 to {LENGTH_MAX} bytes"));
        }
        if context.session.is_some() {
            return refused("a request has either an idempotency key or a session");
        }
        Ok(())
    }

    /// The checksum of `write`. Without a lease it is the one that earlier releases store.
    pub(crate) fn checksum(&self, write: &mvcc::Write) -> u32 {
        let ver = write.ver.map(|ver| ver.to_string()).unwrap_or_default();
        let lease = (write.lease != WithLease::None).then(|| json_of(&write.lease));
        let parts = [&write.key, &write.value, ver.as_bytes()].into_iter().chain(self.condition.iter().copied());
        let mut checksum = Hasher::new();
        for part in parts.chain(lease.as_deref()) {
            checksum.update(&part.len().to_le_bytes());
            checksum.update(part);
        }
        checksum.finalize()
    }

    /// The form in which the state machine remembers this key of `request`.
    pub(crate) fn of_request(&self, context: &Context<'_>, request: &Request) -> Result<mvcc::IdempotencyKey, Error> {
        self.check(context)?;
        let checksum = match request {
            Request::Write(write) => self.checksum(write),
            _ => crc32fast::hash(&json_of(request)),
        };
        let name = hash_of(self.text);
        Ok(mvcc::IdempotencyKey { name: ((name >> 64) as u64, name as u64), checksum })
    }
}

fn json_of(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("every request has a form in JSON")
}
