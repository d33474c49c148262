//! The text by which clients name a session.
//!
//! A session's ID is a position in the log, which a rebuilt, restored or recovered cluster uses
//! again. The mark in its name tells them apart: it depends on the secret of the users, or else on
//! the ID of the cluster, and such a cluster has new ones.

use paxos_model::mvcc::{Caller, User, Users};
use paxos_model::replica::message::SessionId;
use paxos_runtime::machine::users::{is_mark, mark};
use std::fmt::{self, Debug, Display};
use std::str::FromStr;

/// `slot.position.mark`. Without a user, level 0 and releases up to 0.3.0 give no mark.
#[derive(Clone, Debug)]
pub(crate) struct SessionName {
    pub(crate) id: SessionId,
    /// An HMAC that ties the session to the user who opened it, or else to its cluster.
    mark: Option<String>,
}

fn mark_of(id: SessionId, secret: &str, owner: &str) -> String {
    mark(secret, owner, &format!("{}.{}", id.slot, id.position))
}

fn mark_of_cluster(id: SessionId, cluster_id: Option<u64>) -> Option<String> {
    Some(mark_of(id, &cluster_id?.to_string(), ""))
}

impl SessionName {
    /// The name of a session that `caller` has opened.
    pub(crate) fn new(id: SessionId, cluster_id: Option<u64>, users: &Users, caller: &Caller) -> SessionName {
        let of_user = users.user_of(caller).map(|user| mark_of(id, users.secret(), &user.owner));
        SessionName { id, mark: of_user.or_else(|| mark_of_cluster(id, cluster_id)) }
    }

    /// Whether `user` has opened the session.
    pub(super) fn is_of_user(&self, users: &Users, user: &User) -> bool {
        self.mark == Some(mark_of(self.id, users.secret(), &user.owner))
    }

    /// Whether the cluster with this ID and these `users` may have given out the name.
    pub(crate) fn is_of_cluster(&self, cluster_id: Option<u64>, users: &Users, caller: &Caller) -> bool {
        let is_owner = |user| self.is_of_user(users, user);
        self.mark.is_none()
            || users.user_of(caller).or(users.former_user_of(caller)).is_some_and(is_owner)
            || self.mark == mark_of_cluster(self.id, cluster_id)
            // Until permissions are enforced, a session needs no credentials.
            || users.all().iter().any(is_owner)
    }
}

impl FromStr for SessionName {
    type Err = String;

    fn from_str(text: &str) -> Result<SessionName, String> {
        let parse = || {
            let mut parts = text.splitn(3, '.');
            let id = SessionId { slot: parts.next()?.parse().ok()?, position: parts.next()?.parse().ok()? };
            let mark = parts.next();
            mark.is_none_or(is_mark).then(|| SessionName { id, mark: mark.map(str::to_owned) })
        };
        parse().ok_or_else(|| format!("{text:?} is not a session: slot.position"))
    }
}

impl Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id.slot, self.id.position)?;
        self.mark.as_ref().map_or(Ok(()), |mark| write!(f, ".{mark}"))
    }
}
