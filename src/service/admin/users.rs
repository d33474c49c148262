//! Lists and changes the users.
//!
//! Each change is a request to the state machine, and applies to every later request in the log.

use crate::service::auth::{AuditLog, Authorizer, PasswordHasher};
use crate::service::node::{INTERNAL_OPERATION_TIMEOUT, Node};
use crate::service::request::tokens::{check_user_name, hash, new_token};
use crate::service::request::{Context, Error, RejectionReason, UserChangeOutcome, UserChangeResult};
use crate::service::store::Store;
use paxos_runtime::node::Consistency;
use paxos_store::{Account, Permission, Required, TokenChange, UserChange, Users};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How long [`UserAdmin::warn_if_access_control_is_off`] waits before it retries a failed read.
const USERS_READ_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The result of adding or changing a user.
pub(crate) struct UserUpdateResult {
    /// The user's account after the change. `None` if it is unknown whether the change was applied.
    pub(crate) account: Option<Account>,
    /// The user's new token, if one was created. The cluster stores only its hash.
    pub(crate) token: Option<String>,
    /// Whether the change is applied, is still propagating to other nodes, or has an unknown
    /// outcome. A change that creates a token reports the last two cases here instead of failing,
    /// because the caller needs the token, which may be valid. For other changes, this field is
    /// always `Done`.
    pub(crate) progress: UserChangeOutcome,
}

/// What to do with a user's tokens: see [`TokenChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenAction {
    /// Keeps the existing tokens. A new user gets a token.
    Keep,
    /// Replaces all tokens with a new one.
    New,
    /// Adds a new token, and keeps the old one valid.
    Add,
    /// Ends a token rotation: revokes the old token, and keeps only the newest.
    DropOld,
    /// Leaves the user without a token, so that it must authenticate with a certificate.
    None,
}

/// Describes a change for the audit trail, without any token hash.
fn describe_for_audit(change: &UserChange) -> String {
    match change {
        UserChange::Set { name, permissions, token } => {
            let listed = |all: &Vec<Permission>| all.iter().map(Permission::to_string).collect::<Vec<_>>().join(" ");
            let permissions = permissions.as_ref().map(|all| format!(" with the permissions [{}]", listed(all)));
            let token = match token {
                TokenChange::Replace(_) => ", and replace its tokens",
                TokenChange::Add(_) => ", and add a token",
                TokenChange::DropOld => ", and drop its old token",
                TokenChange::None => ", without a token",
                _ => "",
            };
            format!("set {name}{}{token}", permissions.unwrap_or_default())
        }
        UserChange::Remove(name) => format!("remove {name}"),
        UserChange::RemoveAll => "remove all users".into(),
        UserChange::Enforce(enforced) => format!("enforce permissions: {enforced}"),
        _ => "another change".into(),
    }
}

/// Lists, adds, changes and removes the cluster's users on behalf of administrators.
pub(crate) struct UserAdmin {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) passwords: PasswordHasher,
    pub(super) store: Arc<Store>,
    pub(super) audit: Arc<AuditLog>,
}

impl UserAdmin {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, store: Arc<Store>, audit: Arc<AuditLog>) -> UserAdmin {
        UserAdmin { passwords: PasswordHasher::new(node.deployment.store.bcrypt_cost), node, auth, store, audit }
    }

    /// Returns all users, and whether their permissions are enforced.
    pub(crate) async fn users(&self, context: &Context<'_>) -> Result<Arc<Users>, Error> {
        self.auth.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        self.auth.authorize_by_quorum(context, &Required::Admin).await
    }

    /// Returns the users in this node's applied state, if the caller has the `required` permission
    /// there. Works even if there is no quorum, or the node's event loop hangs.
    pub(crate) async fn local_users(&self, context: &Context<'_>, required: &Required) -> Result<Arc<Users>, Error> {
        self.auth.authorize(context, required, Consistency::Local).await?;
        let record = self.auth.published_permissions(context).await?;
        self.auth.authorize_with_permissions(context, required, &record)?;
        Ok(self.auth.user_table_from_record(&record))
    }

    /// Adds or changes a user. If `permissions` is `None`, the user must exist, and keeps its
    /// permissions.
    pub(crate) async fn set_user(
        &self,
        context: &Context<'_>,
        name: &str,
        permissions: Option<Vec<Permission>>,
        token: TokenAction,
    ) -> Result<UserUpdateResult, Error> {
        let exists = self.users(context).await?.all().iter().any(|user| *user.name == *name);
        check_user_name(name).map_err(Error::invalid_argument)?;
        let generated_token = new_token();
        let new_hash: Arc<str> = hash(&generated_token).into();
        let (token, may_be_valid) = match token {
            TokenAction::Keep => (TokenChange::KeepOr(new_hash.clone()), !exists),
            TokenAction::New => (TokenChange::Replace(new_hash.clone()), true),
            TokenAction::Add => (TokenChange::Add(new_hash.clone()), true),
            TokenAction::DropOld => (TokenChange::DropOld, false),
            TokenAction::None => (TokenChange::None, false),
        };
        let change = UserChange::Set { name: name.into(), permissions, token };
        let UserChangeResult { account, progress } = self.change_users(context, change).await?;
        if account.as_ref().map_or(may_be_valid, |account| account.tokens.contains(&new_hash)) {
            return Ok(UserUpdateResult { account, token: Some(generated_token), progress });
        }
        progress.into_result().map(|()| UserUpdateResult { account, token: None, progress: UserChangeOutcome::Done })
    }

    /// Removes a user, which invalidates its tokens.
    pub(crate) async fn remove_user(&self, context: &Context<'_>, name: &str) -> Result<(), Error> {
        self.change_users(context, UserChange::Remove(name.into())).await?.progress.into_result()
    }

    /// Removes all users, which turns access control off.
    pub(crate) async fn remove_all_users(&self, context: &Context<'_>) -> Result<(), Error> {
        self.change_users(context, UserChange::RemoveAll).await?.progress.into_result()
    }

    /// Turns the enforcement of permissions on or off, and keeps the users.
    pub(crate) async fn set_permissions_enforced(&self, context: &Context<'_>, enforced: bool) -> Result<(), Error> {
        self.change_users(context, UserChange::Enforce(enforced)).await?.progress.into_result()
    }

    /// Applies a change of the users, and records it in the audit trail.
    async fn change_users(&self, context: &Context<'_>, change: UserChange) -> Result<UserChangeResult, Error> {
        self.check_administrator(context).await?;
        let audited = self.audit.begin_record(context.caller, "change users", describe_for_audit(&change));
        let name = match &change {
            UserChange::Set { name, .. } | UserChange::Remove(name) => name.clone(),
            _ => Arc::default(),
        };
        let request =
            paxos_store::Request::Users { change, takes_certificates: self.node.deployment.takes_certificates };
        match UserChangeResult::from_reply(self.store.submit(context, request, None).await) {
            unknown @ Ok(UserChangeResult { progress: UserChangeOutcome::Unknown(_), .. }) => unknown,
            Err(Error::Rejected(RejectionReason::NoSuchUser, _)) => audited
                .finish_with_result(Err(RejectionReason::NoSuchUser.into_error(format!("there is no user {name:?}")))),
            result => audited.finish_with_result(result),
        }
    }

    pub(crate) async fn check_administrator(&self, context: &Context<'_>) -> Result<(), Error> {
        self.auth.authorize(context, &Required::Admin, Consistency::Linearizable).await
    }

    /// Logs a warning if permissions are not enforced. Call this if other hosts can reach the node:
    /// it then serves either everybody, or nearly nobody.
    pub(crate) async fn warn_if_access_control_is_off(self: Arc<Self>) {
        let state = loop {
            let deadline = self.node.deadline_after(INTERNAL_OPERATION_TIMEOUT);
            if let Ok(state) = self.node.state_after_shared_barrier(deadline, Consistency::Linearizable).await {
                break state;
            }
            sleep(USERS_READ_RETRY_PAUSE).await;
        };
        let users = self.auth.user_table_from_record(&state.machine.permissions());
        if self.node.deployment.is_closed && users.all().is_empty() {
            tracing::warn!(
                "the cluster has no users, so this node refuses every client without a certificate. Run `node token` \
                 to create the first token"
            );
        } else if !self.auth.is_closed() && !users.are_enforced() {
            tracing::warn!(
                "INSECURE: other hosts reach this node, and anyone who connects can read and change all data. \
                 Run `node token` to create the first token; after that, every client must authenticate"
            );
        }
    }
}
