//! Lists and changes the users.
//!
//! From feature level 2 on, a change is a request to the state machine, and holds for every request
//! that comes after it in the log. [`super::users_released`] makes it below that level.

use super::auth_cache::VALID;
use super::context::{Consistency, Context};
use super::error::{Error, Rejection};
use super::state::Service;
use super::submit::OWN_TIMEOUT;
use paxos_model::mvcc::{Account, Permission, Request, Required, Response, TokenChange, UserChange, Users};
use paxos_runtime::machine::users::{check_name, hash, new_token};
use std::sync::Arc;
use tokio::time::{Instant, sleep};

/// What has become of a change that was proposed.
pub(crate) enum Progress {
    /// It is made. What it revokes counts at no node.
    Done,
    /// It is made, but other nodes may accept what it revokes for up to a second.
    Pending,
    /// It may be made, now or later.
    Unknown(Error),
}

impl Progress {
    /// The answer to a change that has no token to deliver.
    fn without_token(self) -> Result<(), Error> {
        match self {
            Progress::Done => Ok(()),
            Progress::Pending => {
                Err(Error::write_unknown("the change is made, but other nodes may not know it for another second"))
            }
            Progress::Unknown(error) => Err(error),
        }
    }
}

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

impl Service {
    /// All users, and whether their permissions are enforced.
    pub(crate) async fn users(&self, context: &Context<'_>) -> Result<Arc<Users>, Error> {
        self.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        self.authorize_by_quorum(context, &Required::Admin).await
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
        let (account, progress) = self.change_users(context, change).await?;
        if account.as_ref().map_or(may_count, |account| account.tokens.contains(&new_hash)) {
            return Ok(SetUser { account, token: Some(new), progress });
        }
        progress.without_token().map(|()| SetUser { account, token: None, progress: Progress::Done })
    }

    /// Removes a user, whose tokens are void then.
    pub(crate) async fn remove_user(&self, context: &Context<'_>, name: &str) -> Result<(), Error> {
        self.change_users(context, UserChange::Remove(name.into())).await?.1.without_token()
    }

    /// Removes all users. Then everybody may do everything.
    pub(crate) async fn remove_all_users(&self, context: &Context<'_>) -> Result<(), Error> {
        self.change_users(context, UserChange::RemoveAll).await?.1.without_token()
    }

    /// Begins or ends the enforcement of permissions. The users stay.
    pub(crate) async fn enforce_permissions(&self, context: &Context<'_>, enforced: bool) -> Result<(), Error> {
        self.change_users(context, UserChange::Enforce(enforced)).await?.1.without_token()
    }

    /// Makes a change. Returns the user that it has set, if that is known.
    async fn change_users(
        &self,
        context: &Context<'_>,
        change: UserChange,
    ) -> Result<(Option<Account>, Progress), Error> {
        self.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        let audited = self.audit(context.caller, "change users", in_words(&change));
        match self.make_user_change(context, change).await {
            unknown @ Ok((_, Progress::Unknown(_))) => unknown,
            result => audited.end(result),
        }
    }

    async fn make_user_change(
        &self,
        context: &Context<'_>,
        change: UserChange,
    ) -> Result<(Option<Account>, Progress), Error> {
        let name = match &change {
            UserChange::Set { name, .. } | UserChange::Remove(name) => name.clone(),
            _ => Arc::default(),
        };
        let named = |error| match error {
            Error::Rejected(Rejection::NoSuchUser, _) => {
                Rejection::NoSuchUser.because(format!("there is no user {name:?}"))
            }
            other => other,
        };
        if !self.has_revisions() {
            match self.change_users_released(context, &change).await {
                Err(Error::Outdated) => {}
                changed => return changed.map_err(named),
            }
        }
        let request = Request::Users { change, takes_certificates: self.takes_certificates };
        match self.submit_call(context, request, None).await {
            Ok(returned) => match &returned.result {
                Ok(Response::User(account)) => Ok((Some(account.clone()), Progress::Done)),
                _ => Ok((None, Progress::Done)),
            },
            Err(error @ Error::Unknown(..)) => Ok((None, Progress::Unknown(error))),
            Err(error) => Err(named(error)),
        }
    }

    /// Warns if permissions are not enforced, at a node that other hosts reach.
    pub(crate) async fn warn_if_open(self) {
        let state = loop {
            let deadline = Instant::now() + OWN_TIMEOUT;
            if let Ok(confirmed) = self.confirm(deadline, Consistency::Linearizable).await
                && let Ok(state) = self.applied_state(deadline, confirmed).await
            {
                break state;
            }
            sleep(VALID).await;
        };
        if !self.users_of(&state.machine.permissions()).are_enforced() {
            tracing::warn!(
                "INSECURE: other hosts reach this node, and whoever does may read and change everything. `node token` makes the first token; \
             from then on everybody needs one"
            );
        }
    }
}
