//! Session names, the strings by which clients refer to their sessions.
//!
//! A session's ID is a position in the log, so a rebuilt, restored or recovered cluster reuses the
//! IDs of its predecessor. To tell such sessions apart, the name also contains a signature. The
//! signature is derived from the user table's secret if a user opened the session, and otherwise
//! from the cluster ID. The new cluster has a new secret and a new ID, so its signatures differ.

use super::tokens::{has_owner_tag_format, owner_tag};
use paxos_consensus::replica::message::SessionId;
use paxos_store::{Caller, User, Users};
use std::fmt::{self, Debug, Display};
use std::str::FromStr;

/// A session name, written as `slot.position.signature`. The signature may be missing if no user
/// opened the session: clusters at feature level 0 and releases up to 0.3.0 omit it then.
#[derive(Clone, Debug)]
pub(crate) struct SessionName {
    pub(crate) id: SessionId,
    /// An HMAC that ties the session to the user who opened it, or else to its cluster.
    signature: Option<String>,
}

fn sign_session_id(id: SessionId, secret: &str, owner: &str) -> String {
    owner_tag(secret, owner, &format!("{}.{}", id.slot, id.position))
}

fn sign_with_cluster_id(id: SessionId, cluster_id: Option<u64>) -> Option<String> {
    Some(sign_session_id(id, &cluster_id?.to_string(), ""))
}

impl SessionName {
    /// Creates the name of a session that `caller` has opened.
    pub(crate) fn new(id: SessionId, cluster_id: Option<u64>, users: &Users, caller: &Caller) -> SessionName {
        let user_signature = users.user_of(caller).map(|user| sign_session_id(id, users.secret(), &user.owner));
        SessionName { id, signature: user_signature.or_else(|| sign_with_cluster_id(id, cluster_id)) }
    }

    /// Whether `user` has opened the session.
    pub(super) fn was_opened_by_user(&self, users: &Users, user: &User) -> bool {
        self.signature == Some(sign_session_id(self.id, users.secret(), &user.owner))
    }

    /// Whether the cluster with this ID and these `users` may have issued this name.
    pub(crate) fn may_be_issued_by_cluster(&self, cluster_id: Option<u64>, users: &Users, caller: &Caller) -> bool {
        let is_owner = |user| self.was_opened_by_user(users, user);
        self.signature.is_none()
            || users.user_of(caller).or(users.former_user_of(caller)).is_some_and(is_owner)
            || self.signature == sign_with_cluster_id(self.id, cluster_id)
            // Until permissions are enforced, a caller may use any user's session without
            // credentials.
            || users.all().iter().any(is_owner)
    }
}

impl FromStr for SessionName {
    type Err = String;

    fn from_str(text: &str) -> Result<SessionName, String> {
        let parse = || {
            let mut parts = text.splitn(3, '.');
            let id = SessionId { slot: parts.next()?.parse().ok()?, position: parts.next()?.parse().ok()? };
            let signature = parts.next();
            signature
                .is_none_or(has_owner_tag_format)
                .then(|| SessionName { id, signature: signature.map(str::to_owned) })
        };
        parse().ok_or_else(|| format!("{text:?} is not a session name: expected slot.position"))
    }
}

impl Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id.slot, self.id.position)?;
        self.signature.as_ref().map_or(Ok(()), |signature| write!(f, ".{signature}"))
    }
}
