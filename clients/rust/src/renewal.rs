//! Logs in again when a login token has expired.
//!
//! A login token expires separately at each node where it is not used. Without a new login, a watch
//! or a lock would fail as soon as it has to switch to another node.

use crate::answer::Failure;
use parking_lot::Mutex;

/// A callback that logs in and returns the new token, or `None` if the cluster requires no token.
type LogIn = Box<dyn Fn() -> Result<Option<String>, Failure> + Send + Sync>;

/// The current login token, and the callback that obtains a new one.
pub(crate) struct TokenRenewal {
    token: Mutex<Option<String>>,
    log_in: LogIn,
}

impl TokenRenewal {
    pub(crate) fn new(token: Option<String>, log_in: LogIn) -> TokenRenewal {
        TokenRenewal { token: Mutex::new(token), log_in }
    }

    pub(crate) fn token(&self) -> Option<String> {
        self.token.lock().clone()
    }

    /// Returns a token to use instead of `rejected`. Logs in only if no other request has replaced
    /// that token yet, so concurrent requests share one login.
    pub(crate) fn replace(&self, rejected: Option<&str>) -> Result<Option<String>, Failure> {
        let mut token = self.token.lock();
        if token.as_deref() == rejected {
            *token = (self.log_in)()?;
        }
        Ok(token.clone())
    }
}
