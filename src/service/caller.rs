//! Who sends a request: its credentials, and the user that they stand for.

use super::error::{Error, Rejection, Unknown};
use super::permission::Required;
use super::session_name::SessionName;
use paxos_model::replica::message::SessionId;
use paxos_runtime::machine::users::{NODES, Permission, Users, hash};
use paxos_runtime::tls::{ClientCertificate, Holder};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// What a caller has shown.
pub(crate) enum Credentials {
    None,
    Token(String),
    Certificate(ClientCertificate),
}

/// The sender of one request.
pub(crate) struct Caller {
    credentials: Credentials,
    /// Whose token it was at the first look. A request is authorized more than once, and nearly
    /// always against the same users.
    first: OnceLock<Arc<Identity>>,
}

/// A caller as one version of the users knows it.
pub(crate) struct Identity {
    /// The name of the user. That of a node has a slash, which no user's has.
    name: String,
    permissions: Vec<Permission>,
    users: Arc<Users>,
}

/// Counts a request that is refused for its credentials or permissions.
fn denied(rejection: Rejection, why: impl Into<String>) -> Error {
    metrics::counter!("paxos_http_denied_total").increment(1);
    rejection.because(why)
}

impl Caller {
    pub(crate) fn new(credentials: Credentials) -> Caller {
        Caller { credentials, first: OnceLock::new() }
    }

    /// Who this is among `users`. `None` if there are no users, so that everybody may do
    /// everything.
    pub(super) fn identify(&self, users: &Arc<Users>) -> Result<Option<Arc<Identity>>, Error> {
        if !users.are_enforced() {
            return Ok(None);
        }
        if let Some(first) = self.first.get().filter(|first| Arc::ptr_eq(&first.users, users)) {
            return Ok(Some(first.clone()));
        }
        let (name, permissions) = self.look_up(users)?;
        let identity = Arc::new(Identity { name, permissions, users: users.clone() });
        // A certificate is looked at each time: it may end or be revoked while its request waits.
        if self.has_token() {
            let _ = self.first.set(identity.clone());
        }
        Ok(Some(identity))
    }

    pub(super) fn has_token(&self) -> bool {
        matches!(self.credentials, Credentials::Token(_))
    }

    pub(super) fn has_credentials(&self) -> bool {
        !matches!(self.credentials, Credentials::None)
    }

    /// The owner that this caller was when all `users` were removed.
    pub(super) fn former_owner<'a>(&self, users: &'a Users) -> Option<&'a str> {
        match &self.credentials {
            Credentials::Token(token) => users.former_owner_of_token(token),
            Credentials::Certificate(certificate) => match certificate.holder()? {
                Holder::User(name) => users.former_owner_of_name(name),
                Holder::Node(_) => None,
            },
            Credentials::None => None,
        }
    }

    fn look_up(&self, users: &Users) -> Result<(String, Vec<Permission>), Error> {
        let holder = match &self.credentials {
            Credentials::Token(token) => {
                if let Some((name, user)) = users.by_token(token) {
                    return Ok((name.clone(), user.rights.clone()));
                }
                // Hashes are compared, so that the time says nothing about the token.
                if users.token_of_nodes().is_some_and(|known| hash(&known) == hash(token)) {
                    return Ok((NODES.to_owned(), vec![Permission::Health]));
                }
                return Err(denied(Rejection::UnknownCaller, "no user has this token"));
            }
            Credentials::Certificate(certificate) => certificate.holder(),
            Credentials::None => None,
        };
        match holder {
            Some(Holder::Node(name)) => Ok((format!("node/{name}"), vec![Permission::Health])),
            Some(Holder::User(name)) => match users.users.get(name) {
                Some(user) => Ok((name.clone(), user.rights.clone())),
                None => {
                    let why = format!("the certificate is that of {name:?}, who is no user here");
                    Err(denied(Rejection::UnknownCaller, why))
                }
            },
            None => Err(denied(Rejection::NoCredentials, "this needs a token or a certificate")),
        }
    }
}

/// Shows no token.
impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").finish_non_exhaustive()
    }
}

impl Identity {
    /// Refuses what this user may not do.
    pub(crate) fn check(&self, required: &Required) -> Result<(), Error> {
        if required.is_granted_by(&self.permissions) {
            return Ok(());
        }
        Err(denied(Rejection::Denied, format!("{} has no right to {required}", self.name)))
    }

    /// Refuses a session that this user has not opened. `None` stands for a name that none has.
    pub(crate) fn check_session(&self, session: Option<&SessionName>) -> Result<(), Error> {
        if session.is_some_and(|session| session.mark.as_ref() == Some(&self.mark(session.id))) {
            return Ok(());
        }
        // The caller may have opened it before there were users. Then it opens another one.
        Err(Unknown::SessionLost.because("the session is not open, or not that of this user"))
    }

    /// Whose sessions and idempotency keys this user has: see [`Users::owner`].
    pub(super) fn owner(&self) -> String {
        self.users.owner(&self.name)
    }

    /// Whether both come from one version of the users.
    pub(super) fn is_of_same_users(&self, other: &Identity) -> bool {
        Arc::ptr_eq(&self.users, &other.users)
    }

    /// The mark in the name of a session that this user has opened.
    pub(super) fn mark(&self, session: SessionId) -> String {
        self.users.mark(&self.owner(), &format!("{}.{}", session.slot, session.position))
    }
}
