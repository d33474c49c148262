//! Who sends a request: its credentials, and the user that they stand for.

use super::error::{Error, Rejection, Unknown};
use super::session_name::SessionName;
use paxos_model::mvcc::{self, Permission, Required, Users};
use paxos_runtime::machine::users::{hash, peer_token};
use paxos_runtime::tls::{ClientCertificate, Holder};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

/// The credentials that a caller presents.
#[derive(Clone)]
pub(crate) enum Credentials {
    None,
    Token(String),
    Certificate(ClientCertificate),
    /// The node itself, as it restores the snapshot of the founders. No API makes this.
    Founder,
}

/// The sender of one request.
#[derive(Clone)]
pub(crate) struct Caller {
    credentials: Credentials,
    /// Where its connection comes from. It tells connections apart, and goes into the audit trail.
    pub(crate) address: Option<SocketAddr>,
    /// The hash of its token.
    hash: OnceLock<Arc<str>>,
    /// Who it is, once its token is known to be that of a login.
    login: OnceLock<mvcc::Caller>,
    /// The token's user, cached from the first authorization. A request is authorized more than
    /// once, and nearly always against the same users.
    cached: OnceLock<Arc<Identity>>,
}

/// A caller as one version of the users knows it.
pub(crate) struct Identity {
    caller: mvcc::Caller,
    name: Arc<str>,
    permissions: Vec<Permission>,
    users: Arc<Users>,
}

impl Caller {
    pub(crate) fn new(credentials: Credentials) -> Caller {
        Caller { credentials, address: None, hash: OnceLock::new(), login: OnceLock::new(), cached: OnceLock::new() }
    }

    pub(crate) fn at(self, address: Option<SocketAddr>) -> Caller {
        Caller { address, ..self }
    }

    /// Its token, unless that is known to be one of a login.
    pub(crate) fn unrecognised_token(&self) -> Option<&str> {
        self.token().filter(|_| self.login.get().is_none())
    }

    pub(crate) fn token(&self) -> Option<&str> {
        if let Credentials::Token(token) = &self.credentials { Some(token) } else { None }
    }

    pub(crate) fn recognise(&self, login: mvcc::Caller) {
        let _ = self.login.set(login);
    }

    /// Its name, also if permissions are not enforced, or if it was removed after its admission.
    pub(crate) fn name_among(&self, users: &Users) -> Option<String> {
        match self.for_store() {
            mvcc::Caller::Certificate(name) => Some(name.to_string()),
            shown => users
                .identify(&shown)
                .map(|(name, _)| name)
                .ok()
                .or(self.cached.get().map(|it| &*it.name))
                .map(Into::into),
        }
    }

    /// The user of its token, once an authorization has found that.
    pub(crate) fn user_of_token(&self) -> Option<&Arc<str>> {
        self.cached.get().map(|identity| &identity.name)
    }

    /// The user that its certificate names.
    pub(crate) fn user_of_certificate(&self) -> Option<Arc<str>> {
        match self.has_certificate().then(|| self.for_store())? {
            mvcc::Caller::Certificate(name) => Some(name),
            mvcc::Caller::Node => Some("a node".into()),
            _ => None,
        }
    }

    /// This caller as the state machine sees it. A certificate is checked on each call, since it
    /// may expire or be revoked while its request waits.
    pub(crate) fn for_store(&self) -> mvcc::Caller {
        if let Some(login) = self.login.get() {
            return login.clone();
        }
        match &self.credentials {
            Credentials::Founder => mvcc::Caller::Founder,
            Credentials::Token(_) if self.cached.get().is_some_and(|cached| cached.caller == mvcc::Caller::Node) => {
                mvcc::Caller::Node
            }
            Credentials::Token(token) => mvcc::Caller::Token(self.hash.get_or_init(|| hash(token).into()).clone()),
            Credentials::Certificate(certificate) => match certificate.holder() {
                Some(Holder::User(name)) => mvcc::Caller::Certificate(name.as_str().into()),
                Some(Holder::Node(_)) => mvcc::Caller::Node,
                None => mvcc::Caller::Anonymous,
            },
            Credentials::None => mvcc::Caller::Anonymous,
        }
    }

    /// Who this is among `users`. `None` if permissions are not enforced, so that everybody may do
    /// everything.
    pub(crate) fn identify(&self, users: &Arc<Users>) -> Result<Option<Arc<Identity>>, Error> {
        if !users.are_enforced() {
            return Ok(None);
        }
        if let Some(cached) = self.cached.get().filter(|cached| Arc::ptr_eq(&cached.users, users)) {
            return Ok(Some(cached.clone()));
        }
        let mut caller = self.for_store();
        let (name, permissions) = match (users.identify(&caller), &caller) {
            (Ok(found), _) => found,
            // Hashes are compared, so that the time says nothing about the token. Users that cannot
            // be read have no secret.
            (Err(_), mvcc::Caller::Token(shown))
                if !users.secret().is_empty() && **shown == hash(&peer_token(users.secret())) =>
            {
                caller = mvcc::Caller::Node;
                users.identify(&caller)?
            }
            (Err(_), mvcc::Caller::Token(_) | mvcc::Caller::Login(..)) => {
                return Err(Rejection::UnknownCaller.because("no user has this token"));
            }
            (Err(_), mvcc::Caller::Certificate(name)) => {
                let why = format!("the certificate is that of {name:?}, who is no user here");
                return Err(Rejection::UnknownCaller.because(why));
            }
            (Err(error), _) => return Err(error.into()),
        };
        let name = name.into();
        let permissions = permissions.to_vec();
        let identity = Arc::new(Identity { caller, name, permissions, users: users.clone() });
        if self.has_token() {
            let _ = self.cached.set(identity.clone());
        }
        Ok(Some(identity))
    }

    pub(crate) fn has_token(&self) -> bool {
        matches!(self.credentials, Credentials::Token(_))
    }

    pub(crate) fn has_certificate(&self) -> bool {
        matches!(self.credentials, Credentials::Certificate(_))
    }

    pub(crate) fn has_credentials(&self) -> bool {
        !matches!(self.credentials, Credentials::None)
    }
}

/// Shows no token.
impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").finish_non_exhaustive()
    }
}

impl Identity {
    /// Refuses what this user may not do. What a lease requires is granted to administrators only:
    /// see [`Required::is_granted_by`].
    pub(crate) fn check(&self, required: &Required) -> Result<(), Error> {
        let by_roles = || self.caller != mvcc::Caller::Node && self.users.roles().allow(&self.name, required);
        if required.is_granted_by(&self.permissions) || by_roles() {
            return Ok(());
        }
        Err(mvcc::Error::Denied(self.name.clone(), required.clone()).into())
    }

    /// Refuses a session that this user has not opened. `None` stands for a name that none has.
    pub(crate) fn check_session(&self, session: Option<&SessionName>) -> Result<(), Error> {
        if session.zip(self.users.user_of(&self.caller)).is_some_and(|(it, user)| it.is_of_user(&self.users, user)) {
            return Ok(());
        }
        // The caller may have opened it before there were users. Then it opens another one.
        Err(Unknown::SessionLost.because("the session is not open, or not that of this user"))
    }
}
