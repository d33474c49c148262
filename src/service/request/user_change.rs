//! The result of a change to the user table.

use super::error::Error;
use paxos_store::{Account, Response, Returned};
use std::sync::Arc;

/// The outcome of a proposed change to the user table.
pub(crate) enum UserChangeOutcome {
    /// The change is applied, and no node accepts the revoked credentials or permissions any more.
    Done,
    /// The change may have been applied, or may still be applied later.
    Unknown(Error),
}

impl UserChangeOutcome {
    /// Converts the outcome to a result, in which anything but `Done` is an error. Use this for
    /// changes that have no new token to return to the caller.
    pub(crate) fn into_result(self) -> Result<(), Error> {
        match self {
            UserChangeOutcome::Done => Ok(()),
            UserChangeOutcome::Unknown(error) => Err(error),
        }
    }
}

/// The result of a change to the user table that was applied, or may have been applied.
pub(crate) struct UserChangeResult {
    /// The user that the change created or updated, if known.
    pub(crate) account: Option<Account>,
    pub(crate) progress: UserChangeOutcome,
}

impl UserChangeResult {
    /// Interprets the state machine's reply to a change.
    pub(crate) fn from_reply(reply: Result<Arc<Returned>, Error>) -> Result<UserChangeResult, Error> {
        let (account, progress) = match reply {
            Ok(returned) => match &returned.result {
                Ok(Response::User(account)) => (Some(account.clone()), UserChangeOutcome::Done),
                _ => (None, UserChangeOutcome::Done),
            },
            Err(error @ Error::Unknown(..)) => (None, UserChangeOutcome::Unknown(error)),
            Err(error) => return Err(error),
        };
        Ok(UserChangeResult { account, progress })
    }
}
