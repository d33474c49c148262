//! The high-level client, [`Store`], with its options and errors. Its methods read, write and watch
//! keys, and hide the HTTP requests.

use crate::answer::{self, Failure};
use crate::nodes::{Client, Credentials, encode};
use crate::session::Session;
use crate::tls;
use crate::watch::{Polled, Poller};
use serde_json::{Value, json};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// A watcher's first pause between attempts while no node answers. Each further pause doubles.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
/// A watcher's longest pause between attempts.
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// A key with its value and version. An absent key has an empty value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The value; empty if the key is absent.
    pub val: String,
    /// The key's version, which increases with each write.
    pub ver: u64,
}

impl Entry {
    pub(crate) fn from_json(body: &Value) -> Entry {
        let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        Entry { key: text("key"), val: text("val"), ver: body["ver"].as_u64().unwrap_or_default() }
    }
}

/// Why a request did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The request was not carried out, and never will be. A new attempt may succeed.
    NotDone(String),
    /// The request was not carried out, because it is invalid or not permitted.
    Wrong(String),
    /// The write was not applied, because its version is not greater than the key's current
    /// version. Holds the key's current entry.
    Conflict(Entry),
    /// The outcome is unknown: the request was carried out once or not at all.
    Unknown(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::NotDone(why) => write!(f, "not done: {why}"),
            Error::Wrong(why) => write!(f, "the request is wrong: {why}"),
            Error::Conflict(Entry { key, ver, .. }) => write!(f, "not done: {key:?} has version {ver}"),
            Error::Unknown(why) => write!(f, "it is unknown whether it was done: {why}"),
        }
    }
}

impl std::error::Error for Error {}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Refused(why) | Failure::Declined(why) => Error::NotDone(why),
            Failure::Usage(why) => Error::Wrong(why),
            // An `Entry` cannot hold a binary value, and would show the key as absent.
            Failure::Conflict(body) if body["val_base64"].is_string() => {
                Error::NotDone(format!("{} has version {}, and a value that is not text", body["key"], body["ver"]))
            }
            Failure::Conflict(body) => Error::Conflict(Entry::from_json(&body)),
            Failure::Unknown(why) | Failure::SessionLost(why) => Error::Unknown(why),
        }
    }
}

/// A client's credentials, the certificate authorities that it trusts, and its timeout.
#[derive(Clone, Debug)]
pub struct Options {
    /// The token of a user, if the cluster has users.
    pub token: Option<String>,
    /// The file with the CA certificates to trust. By default, the system's CAs are trusted.
    pub ca: Option<PathBuf>,
    /// The paths of a client certificate and of its private key, in that order. The certificate
    /// authenticates a user.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// How long one node may take for a request.
    pub timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options { token: None, ca: None, certificate: None, timeout: Duration::from_secs(5) }
    }
}

/// A client for the key-value store of a cluster. Its clones share their connections.
#[derive(Clone)]
pub struct Store {
    pub(crate) client: Arc<Client>,
}

impl From<Client> for Store {
    fn from(client: Client) -> Store {
        Store { client: Arc::new(client) }
    }
}

impl Store {
    /// Creates a client for the cluster whose nodes are at `endpoints`. Each endpoint has the form
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>, options: Options) -> Result<Store, Error> {
        let endpoints: Vec<String> = endpoints.into_iter().map(|endpoint| endpoint.into()).collect();
        let endpoints: Vec<String> = endpoints.iter().map(|address| address.trim_end_matches('/').to_owned()).collect();
        let is_address = |address: &String| {
            let host = address.strip_prefix("http://").or_else(|| address.strip_prefix("https://"));
            host.is_some_and(|host| !host.is_empty() && !host.contains('/'))
        };
        if let Some(invalid) = endpoints.iter().find(|address| !is_address(address)) {
            return Err(Error::Wrong(format!("{invalid:?} is not http://HOST:PORT or https://HOST:PORT")));
        }
        if endpoints.is_empty() {
            return Err(Error::Wrong("at least one endpoint is required".into()));
        }
        let client_certificate =
            options.certificate.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let tls = if endpoints.iter().any(|address| address.starts_with("https:")) {
            tls::of_files(options.ca.as_deref(), client_certificate).map_err(Error::Wrong)?
        } else {
            Default::default()
        };
        let timeout_ms = u32::try_from(options.timeout.as_millis()).unwrap_or(u32::MAX).clamp(1, 600_000);
        let client = Client::new(&endpoints, timeout_ms, Credentials { token: options.token, tls });
        Ok(client.into())
    }

    /// Returns the low-level client, which can send requests for which `Store` has no method.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Reads a key. The read is linearizable: it sees every write that was acknowledged before this
    /// call.
    pub fn get(&self, key: &str) -> Result<Entry, Error> {
        Ok(Entry::from_json(&self.client.read(self.client.key_request("GET", key))?))
    }

    /// Writes a value. The write is applied at most once. An empty value deletes the key.
    pub fn put(&self, key: &str, val: &str) -> Result<Entry, Error> {
        let mut request = self.client.key_request("PUT", key);
        request.body = json!({"val": val}).to_string();
        Ok(Entry::from_json(&self.client.write(request)?))
    }

    /// Deletes a key.
    pub fn delete(&self, key: &str) -> Result<Entry, Error> {
        Ok(Entry::from_json(&self.client.write(self.client.key_request("DELETE", key))?))
    }

    /// Returns the keys that have this prefix and a value, in sorted order.
    pub fn keys(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let path = format!("/kvstore/?prefix={}", encode(prefix));
        let keys = self.client.read(self.client.request("GET", &path, answer::is_listing))?;
        Ok(keys.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// Creates a session. It is opened in the cluster by its first write, and ended when it is
    /// dropped.
    pub fn session(&self) -> Session {
        Session::new(self.clone())
    }

    /// Yields the key's current entry, and then the entry after each change. Rapid changes may be
    /// coalesced into the last one.
    pub fn watch(&self, key: &str) -> Watch {
        Watch { store: self.clone(), poller: Poller::new(key), has_ended: false }
    }
}

/// Watches a key for changes. It survives node restarts, and ends after a permanent error.
///
/// If the cluster was restored or rebuilt, the iterator reports this with one [`Error::NotDone`].
/// It then continues with the key's current entry, whose version may be lower than before.
pub struct Watch {
    store: Store,
    poller: Poller,
    /// Whether a permanent error was yielded.
    has_ended: bool,
}

impl Iterator for Watch {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Result<Entry, Error>> {
        if self.has_ended {
            return None;
        }
        let client = &self.store.client;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            match self.poller.poll(client) {
                Ok(Polled::Changed(entry)) => return Some(Ok(Entry::from_json(&entry))),
                Ok(Polled::Restored(why)) => return Some(Err(Error::NotDone(why))),
                Ok(Polled::Unchanged) => pause = RETRY_PAUSE_MIN,
                Err(Failure::Refused(_) | Failure::Unknown(_) | Failure::SessionLost(_)) => {
                    thread::park_timeout(pause);
                    pause = (2 * pause).min(RETRY_PAUSE_MAX);
                }
                Err(failure) => {
                    self.has_ended = true;
                    return Some(Err(failure.into()));
                }
            }
        }
    }
}
