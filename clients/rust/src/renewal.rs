//! Replaces the token of a login when it has expired.
//!
//! Such a token expires at each node where it is not used. Without a new login, a watch or a lock
//! would end as soon as it has to move to another node.

use crate::answer::Failure;
use std::sync::{Mutex, PoisonError};

/// Logs in. Returns no token if the cluster needs none.
type LogIn = Box<dyn Fn() -> Result<Option<String>, Failure> + Send + Sync>;

pub(crate) struct Renewal {
    token: Mutex<Option<String>>,
    log_in: LogIn,
}

impl Renewal {
    pub(crate) fn new(token: Option<String>, log_in: LogIn) -> Renewal {
        Renewal { token: Mutex::new(token), log_in }
    }

    pub(crate) fn token(&self) -> Option<String> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the successor of a `rejected` token. Concurrent requests share one login.
    pub(crate) fn replace(&self, rejected: Option<&str>) -> Result<Option<String>, Failure> {
        let mut token = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        if token.as_deref() == rejected {
            *token = (self.log_in)()?;
        }
        Ok(token.clone())
    }
}
