//! Lists and changes the users.
//!
//! A change is a write that is conditional on the version of the users by which it was allowed.
//! Its answer waits until the auth caches of the other nodes have expired, but not beyond the
//! deadline. A change that revokes something is not begun without the time for that.

use super::auth_cache::{self, ALL_EXPIRE, VALID};
use super::context::{Consistency, Context};
use super::error::{Error, Rejection};
use super::permission::Required;
use super::state::Service;
use paxos_model::kv::{Answer, Entry, Put, Query, Reply, Written};
use paxos_model::replica::message::{Act, Done};
use paxos_runtime::cluster::maintenance::submit_apart;
use paxos_runtime::machine::users::{Permission, USERS_KEY, User, Users, hash, new_token, record_of};
use paxos_runtime::node::{ClientAnswer, NodeHandle};
use paxos_runtime::{Command, Outcome, Request, VALUE_MAX};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The time for one attempt of a node to read the users for itself, in milliseconds.
const TIMEOUT_MS: u32 = 2000;
/// A change stops waiting so long before its deadline, so that the answer arrives in time.
const ANSWER_TIME: Duration = Duration::from_millis(50);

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
    pub(crate) user: User,
    /// The token, if it is new: only its hash is kept.
    pub(crate) token: Option<String>,
    /// Always `Done` without a token. A token that may count must reach the caller in any case.
    pub(crate) progress: Progress,
}

/// What becomes of the token of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// It stays as it is. A new user gets one.
    Keep,
    New,
    /// The user has none, and needs a certificate.
    None,
}

impl Service {
    /// All users by name. If there is none, everybody may do everything.
    pub(crate) async fn users(&self, context: &Context<'_>) -> Result<BTreeMap<String, User>, Error> {
        self.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        let (users, _) = self.read_users(context).await?;
        Ok(users.users)
    }

    /// Adds or changes a user.
    pub(crate) async fn set_user(
        &self,
        context: &Context<'_>,
        name: &str,
        permissions: &[Permission],
        token: Token,
    ) -> Result<SetUser, Error> {
        let change = |users: &mut Users| {
            let before = users.users.get(name);
            let new = (token == Token::New || before.is_none() && token == Token::Keep).then(new_token);
            let kept = before.filter(|_| token == Token::Keep).and_then(|user| user.token.clone());
            let user = User { rights: permissions.to_vec(), token: new.as_deref().map(hash).or(kept) };
            users.set(name, user.clone()).map_err(Error::invalid)?;
            users.must_have_admin(self.takes_certificates).map_err(Error::invalid)?;
            Ok((user, new))
        };
        let ((user, token), progress) = self.change_users(context, change).await?;
        if token.is_none() {
            return progress.without_token().map(|()| SetUser { user, token, progress: Progress::Done });
        }
        Ok(SetUser { user, token, progress })
    }

    /// Removes a user, whose token is void then.
    pub(crate) async fn remove_user(&self, context: &Context<'_>, name: &str) -> Result<(), Error> {
        let change = |users: &mut Users| {
            if !users.remove(name) {
                return Err(Rejection::NoSuchUser.because(format!("there is no user {name:?}")));
            }
            users.must_have_admin(self.takes_certificates).map_err(Error::invalid)
        };
        self.change_users(context, change).await?.1.without_token()
    }

    /// Removes all users. Then everybody may do everything.
    pub(crate) async fn remove_all_users(&self, context: &Context<'_>) -> Result<(), Error> {
        let change = |users: &mut Users| {
            users.remove_all();
            Ok(())
        };
        self.change_users(context, change).await?.1.without_token()
    }

    /// The users that the log has now, among whom the caller is an administrator, and their entry.
    async fn read_users(&self, context: &Context<'_>) -> Result<(Users, Entry), Error> {
        let (entry, _) = self.read(context.deadline, &USERS_KEY.into(), Consistency::Linearizable).await?;
        self.authorize_against(context, &Required::Admin, &record_of(entry.clone()))?;
        Ok((auth_cache::parse(&entry.val)?, entry))
    }

    /// How long other nodes may go by the old users after a change.
    fn time_to_spread(&self) -> Duration {
        let is_complete = self.node.common().borrow().is_complete;
        if is_complete && self.members.all().len() <= 1 { Duration::ZERO } else { ALL_EXPIRE }
    }

    /// Changes the users, and returns once no node goes by the old ones, or at the deadline.
    async fn change_users<T>(
        &self,
        context: &Context<'_>,
        change: impl Fn(&mut Users) -> Result<T, Error>,
    ) -> Result<(T, Progress), Error> {
        let answer_by = context.deadline - ANSWER_TIME;
        self.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        loop {
            let (mut users, entry) = self.read_users(context).await?;
            // Otherwise anybody who reaches a node could become the first administrator.
            if !users.are_enforced() {
                let why = "there are no users, so everybody may do everything. `node token` makes the first one";
                return Err(Rejection::NoUsers.because(why));
            }
            let before = users.clone();
            let result = change(&mut users)?;
            if users.value().len() > VALUE_MAX {
                return Err(Error::invalid(format!("all users with their permissions may take {VALUE_MAX} bytes")));
            }
            let (revokes, time_to_spread) = (users.revoke_any_of(&before), self.time_to_spread());
            if revokes && !time_to_spread.is_zero() && Instant::now() + time_to_spread > answer_by {
                return Err(Rejection::TooLittleTime.because(
                    "revoking a token or a permission takes more than a second, and the request has less time left: \
                     give it a timeout_ms of 2000 or more. Nothing was changed",
                ));
            }
            match self.act_in_temporary_session(context.deadline, write(&users, &entry)).await {
                Ok(done) if is_written(&done) => {
                    let spread = Instant::now() + self.time_to_spread();
                    sleep_until(spread.min(answer_by)).await;
                    let is_pending = revokes && spread > Instant::now();
                    return Ok((result, if is_pending { Progress::Pending } else { Progress::Done }));
                }
                // Somebody else has changed them meanwhile.
                Ok(Done::Applied(Reply::Written(_))) if Instant::now() < context.deadline => {}
                Ok(Done::Applied(Reply::Written(_))) => {
                    return Err(Error::read_failed("others changed the users all the time"));
                }
                Ok(other) => return Err(Error::unexpected(&other)),
                Err(error @ Error::Unknown(..)) => return Ok((result, Progress::Unknown(error))),
                Err(error) => return Err(error),
            }
        }
    }
}

/// The act that writes `users` if the log still has `entry`.
fn write(users: &Users, entry: &Entry) -> Act<Command> {
    let put = Put { key: USERS_KEY.into(), val: users.value().into(), ver: Some(entry.ver + 1) };
    Act::Apply(Command::Write { puts: vec![put], atomic: false })
}

fn is_written(done: &Done<Reply>) -> bool {
    matches!(done, Done::Applied(Reply::Written(written)) if matches!(written[..], [Written::Applied(_)]))
}

/// Reads the entry of the users for the node itself.
async fn entry_of_users(node: &NodeHandle) -> Option<Entry> {
    let answer = node.request(Request::Read(Query::Get(USERS_KEY.into())), TIMEOUT_MS).ok()?.await;
    match answer {
        Ok(ClientAnswer::Outcome(Outcome::Answer { answer: Answer::Entry(entry), .. })) => Some(entry),
        _ => None,
    }
}

/// Warns if there are no users, at a node that other hosts reach.
pub(crate) async fn warn_if_open(node: NodeHandle) {
    let entry = loop {
        match entry_of_users(&node).await {
            Some(entry) => break entry,
            None => sleep(VALID).await,
        }
    };
    if Users::parse(&entry.val).is_ok_and(|users| !users.are_enforced()) {
        tracing::warn!(
            "INSECURE: other hosts reach this node, and whoever does may read and change everything. `node token` makes the first token; \
             from then on everybody needs one"
        );
    }
}

/// Makes the user `name` an administrator, and sets that user's token hash to `hash`. Returns true
/// once the change is known to be in the log, and false if it failed or its outcome is unknown.
///
/// `of` is the ID of the node at which the token was made. `number` distinguishes this token from
/// that node's earlier tokens. The cluster stores each node's latest `number` together with the
/// users. A retry finds its `number` there, and does not apply the change again.
pub(super) async fn set_first_token(node: &NodeHandle, number: &str, of: u64, name: &str, hash: &str) -> bool {
    let Some(entry) = entry_of_users(node).await else { return false };
    let Ok(mut users) = Users::parse(&entry.val) else { return false };
    if users.first_tokens.insert(of, number.to_owned()).as_deref() == Some(number) {
        return true;
    }
    let mut rights = users.users.get(name).map_or_else(Vec::new, |user| user.rights.clone());
    if !rights.contains(&Permission::Admin) {
        rights.push(Permission::Admin);
    }
    if users.set(name, User { rights, token: Some(hash.to_owned()) }).is_err() {
        return false;
    }
    let is_done = submit_apart(node, write(&users, &entry)).await.as_ref().is_some_and(is_written);
    if is_done {
        sleep(ALL_EXPIRE).await;
    }
    is_done
}
