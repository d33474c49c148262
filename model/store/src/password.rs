//! Password hashes, and the lifetime of a login.
//!
//! The state machine never computes or verifies a hash. A node does that, and then signs a token
//! that names the password's serial number: see [`Caller::Login`](super::Caller::Login).

use super::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

/// The maximum length of a hash, in bytes. A bcrypt hash has 60.
const PASSWORD_HASH_BYTES_MAX: usize = 96;

/// The salted hash of a password. A leaked hash allows offline guessing, so logs, JSON and traces
/// show only a checksum of the hash. The state machine compares only checksums, so it behaves the
/// same when it is replayed from a trace.
#[derive(Clone, Eq)]
pub struct PasswordHash {
    checksum: u64,
    bytes: Bytes,
}

impl PasswordHash {
    /// Wraps a hash. Returns `None` if it is too long.
    pub fn new(bytes: &[u8]) -> Option<PasswordHash> {
        // The checksum is FNV-1a. It has fewer bits than the salt, so it cannot confirm a guessed
        // password.
        let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let checksum = bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix);
        (bytes.len() <= PASSWORD_HASH_BYTES_MAX).then(|| PasswordHash { checksum, bytes: bytes.into() })
    }

    /// Returns the secret bytes of the hash. They are empty if this value was deserialized from
    /// JSON, which holds only the hash's checksum.
    pub fn expose_secret(&self) -> &Bytes {
        &self.bytes
    }

    pub(super) fn set_hash_bytes(&mut self, bytes: Bytes) {
        self.bytes = bytes;
    }

    /// Returns an upper bound on the encoded size of an optional hash, in bytes.
    pub(super) fn encoded_size(hash: Option<&PasswordHash>) -> usize {
        hash.map_or(1, |_| PASSWORD_HASH_BYTES_MAX + 12)
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PasswordHash({:x})", self.checksum)
    }
}

impl PartialEq for PasswordHash {
    fn eq(&self, other: &PasswordHash) -> bool {
        self.checksum == other.checksum
    }
}

impl PartialOrd for PasswordHash {
    fn partial_cmp(&self, other: &PasswordHash) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PasswordHash {
    fn cmp(&self, other: &PasswordHash) -> Ordering {
        self.checksum.cmp(&other.checksum)
    }
}

impl Hash for PasswordHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.checksum.hash(state);
    }
}

impl Serialize for PasswordHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return self.checksum.serialize(serializer);
        }
        (self.checksum, &self.bytes).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PasswordHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PasswordHash, D::Error> {
        if deserializer.is_human_readable() {
            return Ok(PasswordHash { checksum: u64::deserialize(deserializer)?, bytes: Bytes::default() });
        }
        let (checksum, bytes) = <(u64, Bytes)>::deserialize(deserializer)?;
        let hash = PasswordHash::new(&bytes).filter(|hash| hash.checksum == checksum);
        hash.ok_or_else(|| serde::de::Error::custom("the stored hash of a password is damaged"))
    }
}

/// How long a login token is accepted for new calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginLifetime {
    /// The token expires after this many milliseconds without use at this node.
    Unused(u64),
    /// The token expires this many milliseconds after the login, regardless of use.
    Fixed(u64),
}

/// Five minutes without use, as in etcd.
impl Default for LoginLifetime {
    fn default() -> LoginLifetime {
        LoginLifetime::Unused(300_000)
    }
}

impl LoginLifetime {
    /// Whether a login token that was issued `age` milliseconds ago is still valid. `unused` is the
    /// number of milliseconds since this node last accepted the token, or `None` if the node has no
    /// record of a use.
    pub fn is_token_valid(self, age: u64, unused: Option<u64>) -> bool {
        match self {
            LoginLifetime::Unused(limit) => unused.unwrap_or(age) < limit,
            LoginLifetime::Fixed(most) => age < most,
        }
    }
}
