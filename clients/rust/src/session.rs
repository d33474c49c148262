//! A session: writes that are each done once, however often they are sent.

#![allow(clippy::disallowed_methods, reason = "the time of a request is up by the clock")]

use crate::answer::Failure;
use crate::store::{Entry, Error, Store};
use serde_json::json;
use std::thread;
use std::time::{Duration, Instant};

/// The pause before a write is sent again.
const PAUSE: Duration = Duration::from_millis(50);

/// A session deduplicates writes. A write whose response is lost is retried at any node until it
/// times out, and is applied at most once.
///
/// A session expires after an hour without writes, and the next write opens a new one. Every write
/// specifies the key's new version, so it cannot be applied twice even across sessions.
pub struct Session {
    store: Store,
    /// The name of the session; `None` before the first write, and once it has ended.
    name: Option<String>,
    /// An earlier session with a write that nobody knows the outcome of. It is to be ended.
    left: Option<String>,
    /// The number of the latest write.
    sequence: u64,
}

impl Session {
    pub(crate) fn new(store: Store) -> Session {
        Session { store, name: None, left: None, sequence: 0 }
    }

    /// The name by which the nodes know the session; `None` before its first write.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Writes a value, whatever the key has.
    pub fn put(&mut self, key: &str, val: &str) -> Result<Entry, Error> {
        self.update(key, |_| val.to_owned())
    }

    /// Writes a value if `ver` is greater than the key's current version. Otherwise fails with
    /// [`Error::Conflict`], which holds the key's current entry.
    pub fn put_version(&mut self, key: &str, val: &str, ver: u64) -> Result<Entry, Error> {
        let until = Instant::now() + Duration::from_millis(self.store.client.timeout_ms.into());
        self.write(key, val, ver, until)
    }

    /// Replaces a value by `function(value)`, and returns the new entry. If another client writes
    /// the key in between, `function` is called again with that client's value, so no write is
    /// lost. Fails with `Error::NotDone` if such conflicts last until the timeout.
    pub fn update(&mut self, key: &str, mut function: impl FnMut(&str) -> String) -> Result<Entry, Error> {
        let until = Instant::now() + Duration::from_millis(self.store.client.timeout_ms.into());
        let mut present = self.store.get(key)?;
        loop {
            let val = function(&present.val);
            match self.write(key, &val, present.ver + 1, until) {
                Err(Error::Conflict(entry)) if Instant::now() < until => present = entry,
                Err(Error::Conflict(_)) => {
                    return Err(Error::NotDone("too many concurrent writes to this key; retry".into()));
                }
                done => return done,
            }
        }
    }

    /// Does one write. It is sent again until `until`.
    fn write(&mut self, key: &str, val: &str, ver: u64, until: Instant) -> Result<Entry, Error> {
        // Why an earlier attempt may have been done, in a session that has ended.
        let mut lost: Option<String> = None;
        let client = self.store.client.clone();
        loop {
            let name = match &self.name {
                Some(name) => name.clone(),
                None => {
                    let opened = client.open_session().map_err(|failure| after(&lost, failure.into()))?;
                    // `left` is an earlier session that was abandoned because a write's outcome was
                    // unknown. Now that a node answers, try to end that session, so that its write
                    // cannot be applied late. If ending it fails, carry on: that write may then
                    // still be applied, but only if its version is still higher than the key's.
                    if let Some(left) = self.left.take() {
                        client.end_session(&left);
                    }
                    self.sequence = 0;
                    self.name.insert(opened).clone()
                }
            };
            self.sequence += 1;
            match self.write_in(&name, key, val, ver, until) {
                Err(Failure::SessionLost(why)) if Instant::now() < until => {
                    self.name = None;
                    lost = Some(why);
                }
                // With another value, that version is not this write's.
                Err(Failure::Conflict(body)) if body["val"].is_string() => {
                    let present = Entry::of(&body);
                    let is_foreign = lost.is_none() || present.ver == ver && present.val != val;
                    return Err(if is_foreign {
                        Error::Conflict(present)
                    } else {
                        after(&lost, Error::Conflict(present))
                    });
                }
                Err(failure) => {
                    match failure {
                        // Abandon the session: its next write would acknowledge this one.
                        Failure::Unknown(_) => self.left = self.name.take(),
                        Failure::SessionLost(_) => self.name = None,
                        Failure::Refused(_) | Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_) => {}
                    }
                    return Err(after(&lost, failure.into()));
                }
                Ok(entry) => return Ok(entry),
            }
        }
    }

    /// Sends the present operation until it has an outcome.
    fn write_in(&self, name: &str, key: &str, val: &str, ver: u64, until: Instant) -> Result<Entry, Failure> {
        let client = &self.store.client;
        // Why an earlier attempt may have been done.
        let mut open = None;
        loop {
            let mut request = client.key_request("PUT", key);
            request.body = json!({"val": val, "ver": ver}).to_string();
            let failure = match client.write_in(name, self.sequence, request) {
                Ok(body) => return Ok(Entry::of(&body)),
                Err(failure) => failure,
            };
            match &failure {
                Failure::Unknown(why) => open = Some(why.clone()),
                Failure::Refused(_) => {}
                Failure::Declined(_) | Failure::Usage(_) | Failure::Conflict(_) | Failure::SessionLost(_) => {
                    return Err(failure.after_unknown(open.as_deref()));
                }
            }
            if Instant::now() + PAUSE >= until {
                return Err(failure.after_unknown(open.as_deref()));
            }
            thread::park_timeout(PAUSE);
        }
    }
}

/// Turns `error` into an unknown outcome if an earlier attempt was in a session that was `lost`.
fn after(lost: &Option<String>, error: Error) -> Error {
    match lost {
        Some(why) => Error::Unknown(format!("{why}; then {error}")),
        None => error,
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        for name in self.left.iter().chain(&self.name) {
            self.store.client.end_session(name);
        }
    }
}
