//! Changes the users below feature level 2, where they are stored as the value of one key.
//!
//! A change is a conditional write, which succeeds only if the users still have the version that
//! authorized it. The answer waits until the other nodes' auth caches have expired, but not beyond
//! the deadline. A change that revokes access is refused if there is not enough time for that wait.

use super::auth_cache::USER_CHANGE_PROPAGATION_TIME;
use super::state::{Legacy, LegacyResult, fail_if_feature_level_raised};
use crate::service::request::{Context, Error, RejectionReason, UserChangeOutcome, UserChangeResult};
use paxos_model::kv::{Entry, Put, Written};
use paxos_model::mvcc::{self, Account, Command, FirstToken, Permission, Reply, Required, TokenChange, UserChange};
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::VALUE_MAX;
use paxos_runtime::machine::users::{USERS_KEY, User, Users, permissions_record_from_entry};
use paxos_runtime::node::Consistency;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The time that is reserved for sending the answer. A change of the users stops waiting for other
/// nodes' caches to expire this long before the request's deadline.
const TIME_RESERVED_FOR_ANSWER: Duration = Duration::from_millis(50);

fn parse_users(entry: &Entry) -> Result<Users, Error> {
    Users::parse(&entry.val).map_err(|why| {
        Error::Internal(format!("this node cannot read the users, because the stored user table is invalid: {why}"))
    })
}

/// Applies `change` to `users`. Returns the account that was added or changed, if any.
fn apply_user_change(
    change: &UserChange,
    users: &mut Users,
    takes_certificates: bool,
) -> Result<Option<Account>, Error> {
    let account = match change {
        UserChange::Set { name, permissions, token } => {
            let before = users.users.get(&**name);
            let token = match (token, before) {
                (TokenChange::KeepOr(_), Some(before)) => before.token.clone(),
                (TokenChange::KeepOr(new) | TokenChange::Replace(new), _) => Some(new.to_string()),
                (TokenChange::None, _) => None,
                _ => return Err(mvcc::Error::LevelTooLow.into()),
            };
            let kept = before.map(|user| user.permissions.clone());
            let permissions = permissions.clone().or(kept).ok_or(mvcc::Error::NoSuchUser)?;
            let tokens = token.as_deref().map(Into::into).into_iter().collect();
            users
                .add_or_replace_user(name, User { permissions: permissions.clone(), token })
                .map_err(Error::invalid_argument)?;
            Some(Account { name: name.clone(), permissions, tokens })
        }
        UserChange::Remove(name) if users.remove(name) => None,
        UserChange::Remove(_) => return Err(mvcc::Error::NoSuchUser.into()),
        UserChange::RemoveAll => {
            users.remove_all();
            return Ok(None);
        }
        _ => return Err(mvcc::Error::LevelTooLow.into()),
    };
    users.check_has_admin(takes_certificates).map_err(Error::invalid_argument)?;
    Ok(account)
}

impl Legacy {
    /// Returns how long other nodes may keep using their cached copy of the user table after it has
    /// changed.
    fn user_change_propagation_time(&self) -> Duration {
        let is_complete = self.node.cluster_settings().borrow().is_complete;
        if is_complete && self.node.members.all().len() <= 1 { Duration::ZERO } else { USER_CHANGE_PROPAGATION_TIME }
    }

    /// Applies `change` to the user table. Returns once every node's cached copy of the old table
    /// has expired, or at the request's deadline.
    pub(crate) async fn change_users(
        &self,
        context: &Context<'_>,
        change: &UserChange,
    ) -> LegacyResult<UserChangeResult> {
        let answer_by = context.deadline - TIME_RESERVED_FOR_ANSWER;
        loop {
            let (entry, _) = self.read_entry(context.deadline, &USERS_KEY.into(), Consistency::Linearizable).await?;
            self.auth.authorize_with_permissions(
                context,
                &Required::Admin,
                &permissions_record_from_entry(entry.clone()),
            )?;
            let mut users = parse_users(&entry)?;
            // Refuse changes while access control is off. Otherwise anybody who reaches a node
            // could become the first administrator.
            if !users.are_enforced() {
                return Err(mvcc::Error::NoUsers.into());
            }
            let before = users.clone();
            let account = apply_user_change(change, &mut users, self.node.deployment.takes_certificates)?;
            if users.value().len() > VALUE_MAX {
                return Err(Error::invalid_argument(format!(
                    "the users and their permissions would exceed the limit of {VALUE_MAX} bytes"
                ))
                .into());
            }
            let revokes = users.revokes_any_earlier_access(&before);
            let user_change_propagation_time = self.user_change_propagation_time();
            if revokes
                && !user_change_propagation_time.is_zero()
                && Instant::now() + user_change_propagation_time > answer_by
            {
                return Err(RejectionReason::TooLittleTime.into_error(
                    "revoking a token or a permission takes more than a second, and the request has less time left: \
                     give it a timeout_ms of 2000 or more. Nothing was changed",
                ).into());
            }
            match self.node.submit_in_temporary_session(context.deadline, conditional_users_write(&users, &entry)).await
            {
                Ok(done) if is_successful_write(&done) => {
                    let propagated_at = Instant::now() + self.user_change_propagation_time();
                    sleep_until(propagated_at.min(answer_by)).await;
                    let is_pending = revokes && propagated_at > Instant::now();
                    return Ok(UserChangeResult {
                        account,
                        progress: if is_pending { UserChangeOutcome::Pending } else { UserChangeOutcome::Done },
                    });
                }
                // The users were changed concurrently. Try again.
                Ok(Done::Applied(Reply::Written(_))) if Instant::now() < context.deadline => {}
                Ok(Done::Applied(Reply::Written(_))) => {
                    return Err(Error::read_failed(
                        "the users were not changed: other requests kept changing the user table until this request timed out. Try again",
                    )
                    .into());
                }
                Ok(other) => return Err(Error::unexpected_reply(&fail_if_feature_level_raised(other)?).into()),
                Err(error @ Error::Unknown(..)) => {
                    return Ok(UserChangeResult { account, progress: UserChangeOutcome::Unknown(error) });
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Makes the user of `token` an administrator, and returns once every node's cached copy of the
    /// old user table has expired.
    ///
    /// The call is safe to retry: the user table records the ID (`number`) of the latest such token
    /// from each node, and a token whose ID is already recorded is not added again.
    pub(crate) async fn add_first_token(&self, deadline: Instant, token: &FirstToken) -> LegacyResult<()> {
        let (entry, _) = self.read_entry(deadline, &USERS_KEY.into(), Consistency::Linearizable).await?;
        if !token.enforce {
            return Err(mvcc::Error::LevelTooLow.into());
        }
        let mut users = parse_users(&entry)?;
        if users.first_tokens.insert(token.node, token.number.to_string()).as_deref() == Some(&*token.number) {
            return Ok(());
        }
        let mut permissions = users.users.get(&*token.name).map_or_else(Vec::new, |user| user.permissions.clone());
        if !permissions.contains(&Permission::Admin) {
            permissions.push(Permission::Admin);
        }
        users
            .add_or_replace_user(&token.name, User { permissions, token: Some(token.hash.to_string()) })
            .map_err(Error::invalid_argument)?;
        if !is_successful_write(&fail_if_feature_level_raised(
            self.node.submit_in_temporary_session(deadline, conditional_users_write(&users, &entry)).await?,
        )?) {
            return Err(
                Error::read_failed("the token was not added, because the users were changed concurrently").into()
            );
        }
        sleep(USER_CHANGE_PROPAGATION_TIME).await;
        Ok(())
    }
}

/// Returns a conditional write of `users`, which succeeds only if `entry` is still the current
/// value.
fn conditional_users_write(users: &Users, entry: &Entry) -> Act<Command> {
    let put = Put { key: USERS_KEY.into(), val: users.value().into(), ver: Some(entry.ver + 1) };
    Act::Apply(Command::Write { puts: vec![put], atomic: false })
}

fn is_successful_write(done: &Done<Reply>) -> bool {
    matches!(done, Done::Applied(Reply::Written(written)) if matches!(written[..], [Written::Applied(_)]))
}
