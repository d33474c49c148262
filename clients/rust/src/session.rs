//! Sessions, in which each write is applied at most once, however often it is retried.

#![allow(clippy::disallowed_methods, reason = "request deadlines are measured with the clock")]

use crate::answer::Failure;
use crate::store::{Entry, Error, Store};
use serde_json::json;
use std::thread;
use std::time::{Duration, Instant};

/// The pause before a write is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A session deduplicates writes. A write whose response is lost is retried at any node until it
/// times out, and is applied at most once.
///
/// A session expires after an hour without writes, and the next write opens a new one. Every write
/// specifies the key's new version, so it cannot be applied twice even across sessions.
pub struct Session {
    store: Store,
    /// The session's ID. `None` before the first write, and after the session has ended.
    name: Option<String>,
    /// The ID of an earlier session that was abandoned because a write's outcome was unknown. That
    /// session still has to be ended.
    abandoned: Option<String>,
    /// The sequence number of the latest write.
    sequence: u64,
}

impl Session {
    pub(crate) fn new(store: Store) -> Session {
        Session { store, name: None, abandoned: None, sequence: 0 }
    }

    /// Returns the ID by which the nodes know the session, or `None` before its first write.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Writes a value, regardless of the key's current value.
    pub fn put(&mut self, key: &str, val: &str) -> Result<Entry, Error> {
        self.update(key, |_| val.to_owned())
    }

    /// Writes a value if `ver` is greater than the key's current version. Otherwise fails with
    /// [`Error::Conflict`], which holds the key's current entry.
    pub fn put_version(&mut self, key: &str, val: &str, ver: u64) -> Result<Entry, Error> {
        let deadline = Instant::now() + Duration::from_millis(self.store.client.timeout_ms.into());
        self.write(key, val, ver, deadline)
    }

    /// Replaces a value by `function(value)`, and returns the new entry. If another client writes
    /// the key in between, `function` is called again with that client's value, so no write is
    /// lost. Fails with `Error::NotDone` if such conflicts last until the timeout.
    pub fn update(&mut self, key: &str, mut function: impl FnMut(&str) -> String) -> Result<Entry, Error> {
        let deadline = Instant::now() + Duration::from_millis(self.store.client.timeout_ms.into());
        let mut current = self.store.get(key)?;
        loop {
            let val = function(&current.val);
            match self.write(key, &val, current.ver + 1, deadline) {
                Err(Error::Conflict(entry)) if Instant::now() < deadline => current = entry,
                Err(Error::Conflict(_)) => {
                    return Err(Error::NotDone("too many concurrent writes to this key; retry".into()));
                }
                result => return result,
            }
        }
    }

    /// Performs one write, and retries it until `deadline`. Opens a new session if there is none,
    /// or if the current one is lost.
    fn write(&mut self, key: &str, val: &str, ver: u64, deadline: Instant) -> Result<Entry, Error> {
        // The error with which an earlier attempt lost its session. That attempt may have been
        // applied.
        let mut lost_session: Option<String> = None;
        let client = self.store.client.clone();
        loop {
            let name = match &self.name {
                Some(name) => name.clone(),
                None => {
                    let opened = client
                        .open_session()
                        .map_err(|failure| unknown_if_session_lost(&lost_session, failure.into()))?;
                    // `abandoned` is an earlier session that was abandoned because a write's
                    // outcome was unknown. Now that a node answers, try to end that session, so
                    // that its write cannot be applied late. If ending it fails, carry on: that
                    // write may then still be applied, but only if its version is still higher than
                    // the key's.
                    if let Some(abandoned) = self.abandoned.take() {
                        client.end_session(&abandoned);
                    }
                    self.sequence = 0;
                    self.name.insert(opened).clone()
                }
            };
            self.sequence += 1;
            match self.write_in(&name, key, val, ver, deadline) {
                Err(Failure::SessionLost(why)) if Instant::now() < deadline => {
                    self.name = None;
                    lost_session = Some(why);
                }
                // After a lost session, the write may be in conflict with its own earlier attempt.
                // That is ruled out if the key has this write's version, but a different value.
                Err(Failure::Conflict(body)) if body["val"].is_string() => {
                    let current = Entry::from_json(&body);
                    let is_real_conflict = lost_session.is_none() || current.ver == ver && current.val != val;
                    return Err(if is_real_conflict {
                        Error::Conflict(current)
                    } else {
                        unknown_if_session_lost(&lost_session, Error::Conflict(current))
                    });
                }
                Err(failure) => {
                    match failure {
                        // Abandon the session, because its next write would acknowledge this one,
                        // whose outcome is still unknown.
                        Failure::Unknown(_) => self.abandoned = self.name.take(),
                        Failure::SessionLost(_) => self.name = None,
                        Failure::Refused(_) | Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_) => {}
                    }
                    return Err(unknown_if_session_lost(&lost_session, failure.into()));
                }
                Ok(entry) => return Ok(entry),
            }
        }
    }

    /// Sends the write with the current sequence number, and retries it until it has a final
    /// outcome or `deadline` is reached.
    fn write_in(&self, name: &str, key: &str, val: &str, ver: u64, deadline: Instant) -> Result<Entry, Failure> {
        let client = &self.store.client;
        // Set once an attempt has had an unknown outcome, and so may have been applied.
        let mut unknown_reason = None;
        loop {
            let mut request = client.key_request("PUT", key);
            request.body = json!({"val": val, "ver": ver}).to_string();
            let failure = match client.write_in(name, self.sequence, request) {
                Ok(body) => return Ok(Entry::from_json(&body)),
                Err(failure) => failure,
            };
            match &failure {
                Failure::Unknown(why) => unknown_reason = Some(why.clone()),
                Failure::Refused(_) => {}
                Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_) | Failure::SessionLost(_) => {
                    return Err(failure.after_unknown(unknown_reason.as_deref()));
                }
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(failure.after_unknown(unknown_reason.as_deref()));
            }
            thread::park_timeout(RETRY_PAUSE);
        }
    }
}

/// Turns `error` into an unknown outcome if an earlier attempt lost its session, because that
/// attempt may have been applied.
fn unknown_if_session_lost(lost_session: &Option<String>, error: Error) -> Error {
    match lost_session {
        Some(why) => Error::Unknown(format!("{why}; then {error}")),
        None => error,
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        for name in self.abandoned.iter().chain(&self.name) {
            self.store.client.end_session(name);
        }
    }
}
