//! Leases, and a thread that keeps one alive.
//!
//! The store ends a lease no earlier than its TTL after a renewal was *sent*. So validity is
//! counted from then, not from the answer, which may have been under way for any time.

#![allow(clippy::disallowed_methods, reason = "a lease is valid by the clock")]

use crate::nodes::from_base64;
use crate::records::seconds;
use crate::store::{Error, Store};
use serde_json::{Value, json};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// How often a lease is renewed within its TTL.
const RENEWALS: u32 = 4;
/// The pause after a renewal that failed.
const RETRY: Duration = Duration::from_millis(100);
/// The part of the TTL that is not relied on, since a node's clock may run faster: one in so many.
const DRIFT: u32 = 100;

/// A lease, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// Its ID.
    pub id: i64,
    /// Its time to live after each renewal.
    pub ttl: Duration,
    /// About how long it still lives without a renewal.
    pub remaining: Duration,
    /// The keys that are deleted with it.
    pub keys: Vec<Vec<u8>>,
}

fn is_lease(body: &Value) -> bool {
    body["lease"].is_i64() && body["ttl"].is_u64()
}

fn duration(seconds: &Value) -> Duration {
    Duration::from_secs(seconds.as_u64().unwrap_or_default())
}

impl Store {
    /// Grants a lease, and returns its ID. The TTL is rounded up to whole seconds, at least 2.
    pub fn grant(&self, ttl: Duration) -> Result<i64, Error> {
        let mut request = self.client.request("POST", "/leases", is_lease);
        request.body = json!({"ttl": seconds(ttl)}).to_string();
        Ok(self.client.write(request)?["lease"].as_i64().unwrap_or_default())
    }

    /// Begins the TTL of a lease again, and returns the TTL, or `None` if the lease has ended. To
    /// renew twice does no harm, so this is sent like a read. After an error it may have been done
    /// all the same.
    pub fn renew(&self, lease: i64) -> Result<Option<Duration>, Error> {
        self.renew_within(lease, self.client.timeout_ms)
    }

    fn renew_within(&self, lease: i64, timeout_ms: u32) -> Result<Option<Duration>, Error> {
        let mut request = self.client.request("PUT", &format!("/leases/{lease}"), is_lease);
        request.timeout_ms = timeout_ms;
        let body = self.client.read_or_error(request, &["lease_not_found"])?;
        Ok(is_lease(&body).then(|| duration(&body["ttl"])))
    }

    /// Ends a lease, and deletes its keys. Fails with [`Error::Wrong`] if there is no such lease.
    pub fn revoke(&self, lease: i64) -> Result<(), Error> {
        self.client.write(self.client.request("DELETE", &format!("/leases/{lease}"), |body| body["lease"].is_i64()))?;
        Ok(())
    }

    /// A lease with its keys, or `None` if it has ended.
    pub fn lease(&self, id: i64) -> Result<Option<Lease>, Error> {
        let request = self.client.request("GET", &format!("/leases/{id}?keys=true&encoding=base64"), is_lease);
        let body = self.client.read_or_error(request, &["lease_not_found"])?;
        let keys = body["keys"].as_array().into_iter().flatten().filter_map(from_base64).collect();
        let ttl = duration(&body["ttl"]);
        let remaining = duration(&body["remaining"]);
        Ok(is_lease(&body).then_some(Lease { id, ttl, remaining, keys }))
    }

    /// The IDs of all leases.
    pub fn leases(&self) -> Result<Vec<i64>, Error> {
        let body = self.client.read(self.client.request("GET", "/leases", |body| body["leases"].is_array()))?;
        Ok(body["leases"].as_array().into_iter().flatten().filter_map(Value::as_i64).collect())
    }

    /// Renews a lease now, and then in the background until the result is dropped. Returns `None`
    /// if the lease has ended.
    pub fn keep_alive(&self, lease: i64) -> Result<Option<KeptLease>, Error> {
        let sent = Instant::now();
        let Some(ttl) = self.renew(lease)? else { return Ok(None) };
        let renewed = Arc::new(Mutex::new(Some(sent)));
        let (stop, stopped) = mpsc::channel();
        let kept = KeptLease { id: lease, ttl, renewed: renewed.clone(), _stop: stop };
        let store = self.clone();
        let period = ttl / RENEWALS;
        let timeout_ms = u32::try_from((ttl / 2).as_millis()).unwrap_or(u32::MAX).min(self.client.timeout_ms).max(1);
        let renew = move || {
            let mut pause = period.saturating_sub(sent.elapsed());
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let sent = Instant::now();
                let last = match store.renew_within(lease, timeout_ms) {
                    Ok(Some(_)) => Some(sent),
                    Ok(None) | Err(Error::Wrong(_)) => None,
                    Err(_) => {
                        pause = RETRY;
                        continue;
                    }
                };
                *renewed.lock().unwrap_or_else(PoisonError::into_inner) = last;
                if last.is_none() {
                    return;
                }
                pause = period.saturating_sub(sent.elapsed());
            }
        };
        thread::Builder::new().spawn(renew).map_err(|error| Error::NotDone(format!("no thread can renew: {error}")))?;
        Ok(Some(kept))
    }
}

/// A lease that a thread renews four times in each TTL. Once this is dropped, the lease expires.
#[derive(Debug)]
pub struct KeptLease {
    id: i64,
    ttl: Duration,
    /// When the last successful renewal was sent. `None` once no other can succeed.
    renewed: Arc<Mutex<Option<Instant>>>,
    /// The thread ends when this is dropped.
    _stop: mpsc::Sender<()>,
}

impl KeptLease {
    /// The ID of the lease.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// The TTL of the lease.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// How long the lease cannot expire. At zero it may have; a later renewal shows if it has not.
    pub fn remaining(&self) -> Duration {
        self.renewed().map_or(Duration::ZERO, |sent| (self.ttl - self.ttl / DRIFT).saturating_sub(sent.elapsed()))
    }

    /// Whether renewing has stopped: the lease has ended, or the user may not renew it any more.
    pub fn has_ended(&self) -> bool {
        self.renewed().is_none()
    }

    fn renewed(&self) -> Option<Instant> {
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
