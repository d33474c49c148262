//! Tokens, the tags that tie a session to its user, and the rules for user names.

use ring::hmac;
use sha2::{Digest, Sha256};

/// The longest name of a user, in bytes.
const USER_NAME_BYTES_MAX: usize = 64;
/// The size of the HMAC tag that proves who owns a session, in bytes. The tag is part of the
/// session's name. See [`owner_tag`].
const OWNER_TAG_BYTES: usize = 16;
/// The pseudo user name from which the token for requests between nodes is derived. No real user
/// can have this name, because it contains a slash.
pub(crate) const PEER_TOKEN_OWNER_NAME: &str = "nodes/";
/// The prefix of every token, by which secret scanners can recognize it.
const TOKEN_PREFIX: &str = "pxs_";

/// Returns the HMAC tag that proves that `owner` opened `session`, signed with the cluster's
/// `secret`.
pub(crate) fn owner_tag(secret: &str, owner: &str, session: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let tag = hmac::sign(&key, format!("{session} {owner}").as_bytes());
    hex::encode(&tag.as_ref()[..OWNER_TAG_BYTES])
}

/// Returns the token that authenticates HTTP requests between nodes, derived from the cluster's
/// `secret`.
pub(crate) fn peer_token(secret: &str) -> String {
    format!("{TOKEN_PREFIX}node_{}", owner_tag(secret, PEER_TOKEN_OWNER_NAME, ""))
}

/// Whether `text` has the format of a session tag. See [`owner_tag`].
pub(crate) fn has_owner_tag_format(text: &str) -> bool {
    text.len() == 2 * OWNER_TAG_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Validates a user name. User names also appear in certificates and in log messages.
pub(crate) fn check_user_name(name: &str) -> Result<(), String> {
    let is_plain = (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(|c| c.is_control() || c == '/');
    if is_plain {
        Ok(())
    } else {
        Err(format!("a user name must have 1 to {USER_NAME_BYTES_MAX} bytes, and contain no / or control characters"))
    }
}

/// Returns 32 random bytes in hexadecimal.
pub(crate) fn random_hex() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

/// Generates a new token.
pub(crate) fn new_token() -> String {
    TOKEN_PREFIX.to_owned() + &random_hex()
}

/// Returns the hash under which `token` is stored. Tokens are random, so a token cannot be found
/// from its hash.
pub(crate) fn hash(token: &str) -> String {
    hex::encode(Sha256::digest(token))
}
