//! Lists and changes the users.
//!
//! A change is a request to the state machine, and holds for every request that comes after it in
//! the log.

use crate::service::auth::{Audit, Authorizer, Passwords};
use crate::service::level::Gate;
use crate::service::node::{Node, OWN_TIMEOUT};
use crate::service::request::{Context, Error, Progress, Rejection, UsersChanged};
use paxos_model::mvcc::{Account, Permission, Required, TokenChange, UserChange, Users};
use paxos_runtime::machine::users::{check_name, hash, new_token};
use paxos_runtime::node::Consistency;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause after a read for the warning has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A user that was added or changed.
pub(crate) struct SetUser {
    /// `None` if the outcome is unknown.
    pub(crate) account: Option<Account>,
    /// The token, if it is new: only its hash is kept.
    pub(crate) token: Option<String>,
    /// Always `Done` without a token. A token that may count must reach the caller in any case.
    pub(crate) progress: Progress,
}

/// What becomes of the tokens of a user: see [`TokenChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// They stay as they are. A new user gets one.
    Keep,
    New,
    Add,
    DropOld,
    /// The user has none, and needs a certificate.
    None,
}

/// For the audit trail, without the hash of a token.
fn in_words(change: &UserChange) -> String {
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

/// The operations on users.
pub(crate) struct UserAdmin {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) passwords: Passwords,
    pub(super) gate: Arc<Gate>,
    pub(super) audit: Arc<Audit>,
}

impl UserAdmin {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, gate: Arc<Gate>, audit: Arc<Audit>) -> UserAdmin {
        UserAdmin { passwords: Passwords::new(node.deployment.serving.bcrypt_cost), node, auth, gate, audit }
    }

    /// All users, and whether their permissions are enforced.
    pub(crate) async fn users(&self, context: &Context<'_>) -> Result<Arc<Users>, Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        self.auth.authorize_by_quorum(context, &Required::Admin).await
    }

    /// The users that this node has applied, if the caller has the `required` permission among
    /// them. It needs neither a quorum nor the node loop.
    pub(crate) async fn local_users(&self, context: &Context<'_>, required: &Required) -> Result<Arc<Users>, Error> {
        self.gate.authorize(context, required, Consistency::Local).await?;
        if !self.auth.is_enabled() {
            return Ok(Arc::default());
        }
        let record = self.auth.published_permissions(context).await?;
        self.auth.authorize_against(context, required, &record)?;
        Ok(self.auth.users_of(&record))
    }

    /// Adds or changes a user. Without `permissions`, the user must exist, and keeps its own.
    pub(crate) async fn set_user(
        &self,
        context: &Context<'_>,
        name: &str,
        permissions: Option<Vec<Permission>>,
        token: Token,
    ) -> Result<SetUser, Error> {
        let exists = self.users(context).await?.all().iter().any(|user| *user.name == *name);
        check_name(name).map_err(Error::invalid)?;
        let new = new_token();
        let new_hash: Arc<str> = hash(&new).into();
        let (token, may_count) = match token {
            Token::Keep => (TokenChange::KeepOr(new_hash.clone()), !exists),
            Token::New => (TokenChange::Replace(new_hash.clone()), true),
            Token::Add => (TokenChange::Add(new_hash.clone()), true),
            Token::DropOld => (TokenChange::DropOld, false),
            Token::None => (TokenChange::None, false),
        };
        let change = UserChange::Set { name: name.into(), permissions, token };
        let UsersChanged { account, progress } = self.change_users(context, change).await?;
        if account.as_ref().map_or(may_count, |account| account.tokens.contains(&new_hash)) {
            return Ok(SetUser { account, token: Some(new), progress });
        }
        progress.without_token().map(|()| SetUser { account, token: None, progress: Progress::Done })
    }

    /// Removes a user, whose tokens are void then.
    pub(crate) async fn remove_user(&self, context: &Context<'_>, name: &str) -> Result<(), Error> {
        self.change_users(context, UserChange::Remove(name.into())).await?.progress.without_token()
    }

    /// Removes all users. Then everybody may do everything.
    pub(crate) async fn remove_all_users(&self, context: &Context<'_>) -> Result<(), Error> {
        self.change_users(context, UserChange::RemoveAll).await?.progress.without_token()
    }

    /// Begins or ends the enforcement of permissions. The users stay.
    pub(crate) async fn enforce_permissions(&self, context: &Context<'_>, enforced: bool) -> Result<(), Error> {
        self.change_users(context, UserChange::Enforce(enforced)).await?.progress.without_token()
    }

    /// Makes a change, and writes it to the audit trail.
    async fn change_users(&self, context: &Context<'_>, change: UserChange) -> Result<UsersChanged, Error> {
        self.check_administrator(context).await?;
        let audited = self.audit.begin(context.caller, "change users", in_words(&change));
        let name = match &change {
            UserChange::Set { name, .. } | UserChange::Remove(name) => name.clone(),
            _ => Arc::default(),
        };
        match self.gate.change_users(context, change).await {
            unknown @ Ok(UsersChanged { progress: Progress::Unknown(_), .. }) => unknown,
            Err(Error::Rejected(Rejection::NoSuchUser, _)) => {
                audited.end(Err(Rejection::NoSuchUser.because(format!("there is no user {name:?}"))))
            }
            result => audited.end(result),
        }
    }

    pub(crate) async fn check_administrator(&self, context: &Context<'_>) -> Result<(), Error> {
        self.gate.authorize(context, &Required::Admin, Consistency::Linearizable).await
    }

    /// Warns if permissions are not enforced, at a node that other hosts reach.
    pub(crate) async fn warn_if_open(self: Arc<Self>) {
        let state = loop {
            let deadline = self.node.deadline_after(OWN_TIMEOUT);
            if let Ok(state) = self.node.state_until(deadline, Consistency::Linearizable).await {
                break state;
            }
            sleep(RETRY_PAUSE).await;
        };
        if !self.auth.users_of(&state.machine.permissions()).are_enforced() {
            tracing::warn!(
                "INSECURE: other hosts reach this node, and whoever does may read and change everything. `node token` makes the first token; \
             from then on everybody needs one"
            );
        }
    }
}
