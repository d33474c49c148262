//! The sender of a request: its credentials, and the user that they identify.

use super::error::{Error, RejectionReason, UnknownOutcomeReason};
use super::session_name::SessionName;
use super::tokens::{hash, peer_token};
use paxos_runtime::tls::{ClientCertificate, Holder};
use paxos_store::{Permission, Required, Users};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

/// The credentials that a caller presents.
#[derive(Clone)]
pub(crate) enum Credentials {
    None,
    Token(String),
    Certificate(ClientCertificate),
    /// The node itself, as an initial member of a new cluster, while it restores the snapshot from
    /// which the cluster is bootstrapped. A client can never present these credentials.
    InitialMember,
}

/// The sender of one request.
#[derive(Clone)]
pub(crate) struct Caller {
    credentials: Credentials,
    /// The client's address. It identifies the connection, and is recorded in the audit trail.
    pub(crate) address: Option<SocketAddr>,
    /// The certificate of the connection, if the request identifies its user by a token instead.
    unused_certificate: Option<ClientCertificate>,
    /// The hash of the caller's token, computed on first use.
    token_hash: OnceLock<Arc<str>>,
    /// The logged-in user. Set once the token has been verified as a login token.
    login: OnceLock<paxos_store::Caller>,
    /// The token's user, cached by the first authorization. A request is authorized several times,
    /// nearly always against the same version of the user table.
    cached_identity: OnceLock<Arc<Identity>>,
}

/// A caller's name and permissions, according to one version of the user table.
pub(crate) struct Identity {
    caller: paxos_store::Caller,
    name: Arc<str>,
    permissions: Vec<Permission>,
    users: Arc<Users>,
}

impl Caller {
    pub(crate) fn new(credentials: Credentials) -> Caller {
        Caller {
            credentials,
            address: None,
            unused_certificate: None,
            token_hash: OnceLock::new(),
            login: OnceLock::new(),
            cached_identity: OnceLock::new(),
        }
    }

    /// Returns the client that has sent `token` on a connection with `certificate`. The token takes
    /// precedence.
    pub(crate) fn of_client(
        token: Option<String>,
        certificate: Option<ClientCertificate>,
        address: Option<SocketAddr>,
    ) -> Caller {
        match (token, certificate) {
            (Some(token), unused_certificate) => {
                Caller { address, unused_certificate, ..Caller::new(Credentials::Token(token)) }
            }
            (None, Some(certificate)) => Caller { address, ..Caller::new(Credentials::Certificate(certificate)) },
            (None, None) => Caller { address, ..Caller::new(Credentials::None) },
        }
    }

    /// Whether the caller's connection has a certificate that is still valid.
    pub(crate) fn has_valid_certificate(&self) -> bool {
        let certificate = match &self.credentials {
            Credentials::Certificate(certificate) => Some(certificate),
            _ => self.unused_certificate.as_ref(),
        };
        certificate.is_some_and(|certificate| certificate.holder().is_some())
    }

    /// Returns the caller's token, unless it has already been verified as a login token.
    pub(crate) fn unverified_token(&self) -> Option<&str> {
        self.token().filter(|_| self.login.get().is_none())
    }

    pub(crate) fn token(&self) -> Option<&str> {
        if let Credentials::Token(token) = &self.credentials { Some(token) } else { None }
    }

    /// Marks the caller as the logged-in user `login`. Call this after verifying the caller's
    /// token.
    pub(crate) fn set_verified_login(&self, login: paxos_store::Caller) {
        let _ = self.login.set(login);
    }

    /// Returns the caller's user name. This also works if permissions are not enforced, or if the
    /// user was removed after the request was authorized.
    pub(crate) fn user_name(&self, users: &Users) -> Option<String> {
        match self.to_store_caller() {
            paxos_store::Caller::Certificate(name) => Some(name.to_string()),
            presented => users
                .identify(&presented)
                .map(|(name, _)| name)
                .ok()
                .or(self.cached_identity.get().map(|it| &*it.name))
                .map(Into::into),
        }
    }

    /// Returns the name of the token's user, if an earlier authorization has looked it up.
    pub(crate) fn user_of_token(&self) -> Option<&Arc<str>> {
        self.cached_identity.get().map(|identity| &identity.name)
    }

    /// Returns the user name in the caller's certificate, or "a node" for a node's certificate.
    pub(crate) fn user_of_certificate(&self) -> Option<Arc<str>> {
        match self.has_certificate().then(|| self.to_store_caller())? {
            paxos_store::Caller::Certificate(name) => Some(name),
            paxos_store::Caller::Node => Some("a node".into()),
            _ => None,
        }
    }

    /// Converts the credentials to the [`paxos_store::Caller`] whose permissions the state machine
    /// checks. A certificate is checked again on each call, since it may expire or be revoked while
    /// the request waits.
    pub(crate) fn to_store_caller(&self) -> paxos_store::Caller {
        if let Some(login) = self.login.get() {
            return login.clone();
        }
        match &self.credentials {
            Credentials::InitialMember => paxos_store::Caller::InitialMember,
            Credentials::Token(_)
                if self.cached_identity.get().is_some_and(|cached| cached.caller == paxos_store::Caller::Node) =>
            {
                paxos_store::Caller::Node
            }
            Credentials::Token(token) => {
                paxos_store::Caller::Token(self.token_hash.get_or_init(|| hash(token).into()).clone())
            }
            Credentials::Certificate(certificate) => match certificate.holder() {
                Some(Holder::User(name)) => paxos_store::Caller::Certificate(name.as_str().into()),
                Some(Holder::Node(_)) => paxos_store::Caller::Node,
                None => paxos_store::Caller::Anonymous,
            },
            Credentials::None => paxos_store::Caller::Anonymous,
        }
    }

    /// Looks up this caller in `users`. Returns `None` if permissions are not enforced, in which
    /// case every caller may do everything.
    pub(crate) fn identify(&self, users: &Arc<Users>) -> Result<Option<Arc<Identity>>, Error> {
        if !users.are_enforced() {
            return Ok(None);
        }
        if let Some(cached) = self.cached_identity.get().filter(|cached| Arc::ptr_eq(&cached.users, users)) {
            return Ok(Some(cached.clone()));
        }
        let mut caller = self.to_store_caller();
        let (name, permissions) = match (users.identify(&caller), &caller) {
            (Ok(found), _) => found,
            // No user has this token, but it may be the token with which nodes authenticate to each
            // other. That token is derived from the user table's secret, which is empty if the
            // table could not be parsed. Compare hashes, so that timing reveals nothing about the
            // token.
            (Err(_), paxos_store::Caller::Token(presented))
                if !users.secret().is_empty() && **presented == hash(&peer_token(users.secret())) =>
            {
                caller = paxos_store::Caller::Node;
                users.identify(&caller)?
            }
            (Err(_), paxos_store::Caller::Token(_) | paxos_store::Caller::Login(..)) => {
                return Err(RejectionReason::UnknownCaller.into_error("no user has this token"));
            }
            (Err(_), paxos_store::Caller::Certificate(name)) => {
                let why = format!("the client certificate names {name:?}, but there is no such user");
                return Err(RejectionReason::UnknownCaller.into_error(why));
            }
            (Err(error), _) => return Err(error.into()),
        };
        let name = name.into();
        let permissions = permissions.to_vec();
        let identity = Arc::new(Identity { caller, name, permissions, users: users.clone() });
        if self.has_token() {
            let _ = self.cached_identity.set(identity.clone());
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

/// Omits all fields, so that no token is ever printed.
impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").finish_non_exhaustive()
    }
}

impl Identity {
    /// Returns a caller who may only see the status of nodes.
    pub(crate) fn of_status_reader(users: Arc<Users>) -> Identity {
        Identity {
            caller: paxos_store::Caller::Node,
            name: "a node".into(),
            permissions: vec![Permission::Health],
            users,
        }
    }

    /// Returns an error unless this user has the `required` permission. A permission on a lease
    /// passes this check only for administrators: see [`Required::is_granted_by`].
    pub(crate) fn check_permission(&self, required: &Required) -> Result<(), Error> {
        let by_roles = || self.caller != paxos_store::Caller::Node && self.users.roles().allow(&self.name, required);
        if required.is_granted_by(&self.permissions) || by_roles() {
            return Ok(());
        }
        Err(paxos_store::Error::Denied(self.name.clone(), required.clone()).into())
    }

    /// Fails unless this user has opened `session`. Pass `None` if the client sent a session name
    /// that could not be parsed; the check then always fails.
    pub(crate) fn check_session_owner(&self, session: Option<&SessionName>) -> Result<(), Error> {
        if session
            .zip(self.users.user_of(&self.caller))
            .is_some_and(|(it, user)| it.was_opened_by_user(&self.users, user))
        {
            return Ok(());
        }
        // The caller may have opened the session before access control was turned on. Report a lost
        // session instead of a denial, so that the client opens a new session.
        Err(UnknownOutcomeReason::SessionLost.into_error("the session is not open, or belongs to another user"))
    }
}
