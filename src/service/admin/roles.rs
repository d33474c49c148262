//! Manages etcd-style users, passwords and roles, and logs users in. [`RoleChange`] defines the
//! rules.

use super::users::UserAdmin;
use crate::service::auth::issue_login_token;
use crate::service::node::INTERNAL_OPERATION_TIMEOUT;
use crate::service::request::PasswordLogin;
use crate::service::request::tokens::{hash, random_hex};
use crate::service::request::{Context, Error, WithRevision};
use futures_util::future::OptionFuture;
use paxos_runtime::node::Consistency;
use paxos_store::{Caller, PasswordHash, ROOT_NAME, Request, Required, Revision, RoleChange, Users};

/// The outcome of a login.
pub(crate) enum LoginOutcome {
    Token(String),
    WrongPassword,
    /// No login is needed, because permissions are not enforced.
    AuthDisabled,
}

/// Describes a change for the audit trail. Names and keys are cut to 512 characters.
fn describe_for_audit(change: &RoleChange) -> String {
    match change {
        RoleChange::AddUser(name, _) => format!("add the user {name:.512}"),
        RoleChange::RemoveUser(name) => format!("remove the user {name:.512}"),
        RoleChange::SetPassword(name, _) => format!("set the password of {name:.512}"),
        RoleChange::GiveRole(user, role) => format!("grant the role {role:.512} to the user {user:.512}"),
        RoleChange::TakeRole(user, role) => format!("revoke the role {role:.512} from the user {user:.512}"),
        RoleChange::AddRole(name) => format!("add the role {name:.512}"),
        RoleChange::RemoveRole(name) => format!("remove the role {name:.512}"),
        RoleChange::Grant(name, grant) => {
            format!("grant the role {name:.512} the permission {:?} on {:.512}", grant.access, grant.keys.to_string())
        }
        RoleChange::Revoke(name, keys) => {
            format!("revoke from the role {name:.512} its permission on {:.512}", keys.to_string())
        }
        RoleChange::Enforce(enforced) => format!("enforce permissions: {enforced}"),
    }
}

impl UserAdmin {
    /// Applies a change of users or roles, and returns the store's revision.
    pub(crate) async fn change_roles(&self, context: &Context<'_>, change: RoleChange) -> Result<Revision, Error> {
        self.check_administrator(context).await?;
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
        let root_has_password = state.machine.users().roles().holder(ROOT_NAME).is_some_and(|it| it.password.is_some());
        let root_needs_certificate = change == RoleChange::Enforce(true) && !root_has_password;
        drop(state);
        let audited = self.audit.begin_record(context.caller, "change users", describe_for_audit(&change));
        let deployment = &self.node.deployment;
        // Deployment tools create users over plain connections, and only then restart the member
        // with client certificates. To allow that, treat the member as if it already accepted
        // certificates when `is_auth_open` is set, the option that lets anybody create users while
        // permissions are not enforced.
        let is_open = deployment.store.is_auth_open;
        let takes_certificates = deployment.takes_certificates || is_open;
        let request = Request::Roles { change, takes_certificates, is_open, secret: random_hex().into() };
        let returned = audited.finish_with_result(self.store.submit(context, request, None).await)?;
        if root_needs_certificate && !deployment.takes_certificates {
            tracing::warn!(
                "authentication is enabled, root has no password, and this member does not accept client \
                 certificates. Restart this member with a CA for client certificates, or make an administrator's \
                 token with `node token`"
            );
        }
        Ok(returned.revision)
    }

    /// Hashes a new `password`. The caller must be an administrator.
    pub(crate) async fn hash_password(&self, context: &Context<'_>, password: String) -> Result<PasswordHash, Error> {
        self.check_administrator(context).await?;
        self.passwords.hash(context, password).await
    }

    /// Calls `inspect` on the current users, and returns its result with the store's revision.
    /// `inspect` must check the caller's permission itself.
    pub(crate) async fn read_users_with_revision<T>(
        &self,
        context: &Context<'_>,
        inspect: impl FnOnce(&Users, &Caller) -> Result<T, paxos_store::Error>,
    ) -> Result<(Revision, T), Error> {
        self.auth.authorize(context, &Required::User, Consistency::Linearizable).await?;
        let store =
            &self.auth.read_state_if_authorized(context, &Required::User, Consistency::Linearizable).await?.machine;
        Ok((
            store.revision(),
            inspect(&self.auth.user_table_from_record(&store.permissions()), &context.caller.to_store_caller())?,
        ))
    }

    /// Checks the password of user `name`, and issues a login token. The credentials in `context`
    /// are ignored.
    ///
    /// A user's permanent token is also accepted in place of the password. That same token is then
    /// returned as the login token.
    pub(crate) async fn log_in(
        &self,
        context: &Context<'_>,
        name: &str,
        password: String,
    ) -> Result<WithRevision<LoginOutcome>, Error> {
        let state = self.node.state_at_consistency(context, Consistency::Linearizable).await?;
        let revision = state.machine.revision();
        let users = self.auth.user_table_from_record(&state.machine.permissions());
        drop(state);
        let holder = users.roles().holder(name);
        let value = if users.user_of(&Caller::Token(hash(&password).into())).is_some_and(|user| *user.name == *name) {
            LoginOutcome::Token(password)
        } else if !users.are_enforced() {
            LoginOutcome::AuthDisabled
        } else if self.node.deployment.store.password_login != PasswordLogin::On {
            LoginOutcome::WrongPassword
        } else {
            let stored_hash = holder.and_then(|holder| holder.password.clone());
            // Skip bcrypt if no user can have a password, since there is nothing to guess.
            let is_correct = !users.roles().holders.is_empty()
                && self.passwords.verify(context, name, stored_hash, password).await?;
            // The wait for bcrypt may have lasted beyond `context.deadline`. Extend the deadline,
            // as far as the request allows, so that there is time to issue the token.
            let deadline = context
                .deadline
                .max(self.node.deadline_after(INTERNAL_OPERATION_TIMEOUT))
                .min(context.latest_deadline());
            let token = holder.filter(|_| is_correct).map(|it| issue_login_token(&self.node, deadline, &users, it));
            OptionFuture::from(token).await.flatten().map_or(LoginOutcome::WrongPassword, LoginOutcome::Token)
        };
        Ok(WithRevision { revision, repeated: false, value })
    }
}
