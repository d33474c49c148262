//! etcd's users, passwords and roles. The rules are those of [`RoleChange`].

use super::users::UserAdmin;
use crate::service::auth::token_for;
use crate::service::level::require_request_limits;
use crate::service::node::OWN_TIMEOUT;
use crate::service::request::{AtRevision, Context, Error};
use futures_util::future::OptionFuture;
use paxos_model::mvcc::{self, Caller, PasswordHash, ROOT, Request, Required, Revision, RoleChange, Users};
use paxos_runtime::machine::users::{hash, random_text};
use paxos_runtime::node::Consistency;
use paxos_runtime::options::PasswordLogin;

/// What becomes of a login.
pub(crate) enum Login {
    Token(String),
    WrongPassword,
    /// Permissions are not enforced.
    Needless,
}

/// For the audit trail.
fn in_words(change: &RoleChange) -> String {
    match change {
        RoleChange::AddUser(name, _) => format!("add the user {name:.512}"),
        RoleChange::RemoveUser(name) => format!("remove the user {name:.512}"),
        RoleChange::SetPassword(name, _) => format!("set the password of {name:.512}"),
        RoleChange::GiveRole(user, role) => format!("give {user:.512} the role {role:.512}"),
        RoleChange::TakeRole(user, role) => format!("take from {user:.512} the role {role:.512}"),
        RoleChange::AddRole(name) => format!("add the role {name:.512}"),
        RoleChange::RemoveRole(name) => format!("remove the role {name:.512}"),
        RoleChange::Grant(name, it) => {
            format!("grant the role {name:.512} {:?} of {:.512}", it.access, it.keys.to_string())
        }
        RoleChange::Revoke(name, keys) => format!("revoke from the role {name:.512} {:.512}", keys.to_string()),
        RoleChange::Enforce(enforced) => format!("enforce permissions: {enforced}"),
    }
}

impl UserAdmin {
    /// Makes a change, and returns the store's revision.
    pub(crate) async fn change_roles(&self, context: &Context<'_>, change: RoleChange) -> Result<Revision, Error> {
        self.check_administrator(context).await?;
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
        require_request_limits(&state.machine, "roles and passwords")?;
        let root_has_password = state.machine.users().roles().holder(ROOT).is_some_and(|it| it.password.is_some());
        let root_needs_certificate = change == RoleChange::Enforce(true) && !root_has_password;
        drop(state);
        let audited = self.audit.begin(context.caller, "change users", in_words(&change));
        let node = &self.node.deployment;
        // Tools prepare users without TLS, and then restart the member with client certificates.
        let is_open = node.serving.is_auth_open;
        let takes_certificates = node.takes_certificates || is_open;
        let request = Request::Roles { change, takes_certificates, is_open, secret: random_text().into() };
        let returned = audited.end(self.gate.submit(context, request, None).await)?;
        if root_needs_certificate && !node.takes_certificates {
            tracing::warn!(
                "authentication is enabled, root has no password, and this member takes no client certificates. \
                 Restart it with a CA for clients, or make an administrator's token with `node token`"
            );
        }
        Ok(returned.revision)
    }

    /// The hash of a `password` that an administrator sets.
    pub(crate) async fn hash_password(&self, context: &Context<'_>, password: String) -> Result<PasswordHash, Error> {
        self.check_administrator(context).await?;
        self.passwords.hash(context, password).await
    }

    /// What `look` finds among the present users. It must authorize the caller.
    pub(crate) async fn look<T>(
        &self,
        context: &Context<'_>,
        look: impl FnOnce(&Users, &Caller) -> Result<T, mvcc::Error>,
    ) -> Result<(Revision, T), Error> {
        self.gate.authorize(context, &Required::User, Consistency::Linearizable).await?;
        let store = &self.auth.authorized_state(context, &Required::User, Consistency::Linearizable).await?.machine;
        Ok((store.revision(), look(&self.auth.users_of(&store.permissions()), &context.caller.for_store())?))
    }

    /// Gives the user `name` a token for its password. A token of that user counts as a password,
    /// too, and is its own token. The caller of `context` does not count.
    pub(crate) async fn log_in(
        &self,
        context: &Context<'_>,
        name: &str,
        password: String,
    ) -> Result<AtRevision<Login>, Error> {
        let state = self.node.confirmed_state(context, Consistency::Linearizable).await?;
        let revision = state.machine.revision();
        let users = self.auth.users_of(&state.machine.permissions());
        drop(state);
        let holder = users.roles().holder(name);
        let value = if users.user_of(&Caller::Token(hash(&password).into())).is_some_and(|user| *user.name == *name) {
            Login::Token(password)
        } else if !users.are_enforced() {
            Login::Needless
        } else if self.node.deployment.serving.password_login != PasswordLogin::On {
            Login::WrongPassword
        } else {
            let own = holder.and_then(|holder| holder.password.clone());
            // Without passwords there is nothing to guess.
            let is_right =
                !users.roles().holders.is_empty() && self.passwords.verify(context, (name, own), password).await?;
            // The wait for bcrypt may have outlasted a sliding deadline.
            let deadline = context.deadline.max(self.node.deadline_after(OWN_TIMEOUT)).min(context.limit());
            let token = holder.filter(|_| is_right).map(|it| token_for(&self.node, deadline, &users, it));
            OptionFuture::from(token).await.flatten().map_or(Login::WrongPassword, Login::Token)
        };
        Ok(AtRevision { revision, repeated: false, value })
    }
}
