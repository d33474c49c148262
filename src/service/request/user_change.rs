//! The result of a change of the users.

use super::error::Error;
use paxos_model::mvcc::{Account, Response, Returned};
use std::sync::Arc;

/// What has become of a change that was proposed.
pub(crate) enum Progress {
    /// It is made. No node accepts what it revokes.
    Done,
    /// It is made, but other nodes may accept what it revokes for up to a second.
    Pending,
    /// It may be made, now or later.
    Unknown(Error),
}

impl Progress {
    /// The answer to a change that has no token to deliver.
    pub(crate) fn without_token(self) -> Result<(), Error> {
        match self {
            Progress::Done => Ok(()),
            Progress::Pending => {
                Err(Error::write_unknown("the change is made, but other nodes may not know it for another second"))
            }
            Progress::Unknown(error) => Err(error),
        }
    }
}

/// A change of the users that was not refused.
pub(crate) struct UsersChanged {
    /// The user that it has set, if that is known.
    pub(crate) account: Option<Account>,
    pub(crate) progress: Progress,
}

impl UsersChanged {
    /// Interprets the state machine's reply to a change.
    pub(crate) fn of(reply: Result<Arc<Returned>, Error>) -> Result<UsersChanged, Error> {
        let (account, progress) = match reply {
            Ok(returned) => match &returned.result {
                Ok(Response::User(account)) => (Some(account.clone()), Progress::Done),
                _ => (None, Progress::Done),
            },
            Err(error @ Error::Unknown(..)) => (None, Progress::Unknown(error)),
            Err(error) => return Err(error),
        };
        Ok(UsersChanged { account, progress })
    }
}
