//! Grants, renews and revokes leases, and keeps a lease alive from a background thread.
//!
//! The store expires a lease no earlier than one TTL after a renewal was *sent*. So the client
//! counts the lease's validity from the time of sending. It cannot count from the response, which
//! may have been delayed for any length of time.

#![allow(clippy::disallowed_methods, reason = "the validity of a lease is measured with the clock")]

use crate::nodes::from_base64;
use crate::records::seconds;
use crate::store::{Error, Store};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// How many times a lease is renewed per TTL.
const RENEWALS_PER_TTL: u32 = 4;
/// The pause before a failed renewal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The client does not rely on the last `ttl / CLOCK_DRIFT_DIVISOR` of a lease, because a node's
/// clock may run faster than its own.
const CLOCK_DRIFT_DIVISOR: u32 = 100;

/// A lease, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The lease's ID.
    pub id: i64,
    /// The lease's time to live after each renewal.
    pub ttl: Duration,
    /// The approximate time until the lease expires, unless it is renewed.
    pub remaining: Duration,
    /// The keys that are deleted when the lease ends.
    pub keys: Vec<Vec<u8>>,
}

fn is_lease(body: &Value) -> bool {
    body["lease"].is_i64() && body["ttl"].is_u64()
}

fn duration_from_seconds(seconds: &Value) -> Duration {
    Duration::from_secs(seconds.as_u64().unwrap_or_default())
}

impl Store {
    /// Grants a lease, and returns its ID. The TTL is rounded up to whole seconds, and is at least
    /// 2 seconds.
    pub fn grant(&self, ttl: Duration) -> Result<i64, Error> {
        let mut request = self.client.request("POST", "/leases", is_lease);
        request.body = json!({"ttl": seconds(ttl)}).to_string();
        Ok(self.client.write(request)?["lease"].as_i64().unwrap_or_default())
    }

    /// Restarts a lease's TTL. Returns the TTL, or `None` if the lease has ended.
    ///
    /// A duplicate renewal is harmless, so the request is retried like a read. The lease may have
    /// been renewed even if this returns an error.
    pub fn renew(&self, lease: i64) -> Result<Option<Duration>, Error> {
        self.renew_within(lease, self.client.timeout_ms)
    }

    fn renew_within(&self, lease: i64, timeout_ms: u32) -> Result<Option<Duration>, Error> {
        let mut request = self.client.request("PUT", &format!("/leases/{lease}"), is_lease);
        request.timeout_ms = timeout_ms;
        let body = self.client.read_or_error(request, &["lease_not_found"])?;
        Ok(is_lease(&body).then(|| duration_from_seconds(&body["ttl"])))
    }

    /// Ends a lease, and deletes its keys. Fails with [`Error::Wrong`] if there is no such lease.
    pub fn revoke(&self, lease: i64) -> Result<(), Error> {
        self.client.write(self.client.request("DELETE", &format!("/leases/{lease}"), |body| body["lease"].is_i64()))?;
        Ok(())
    }

    /// Returns a lease with its keys, or `None` if it has ended.
    pub fn lease(&self, id: i64) -> Result<Option<Lease>, Error> {
        let request = self.client.request("GET", &format!("/leases/{id}?keys=true&encoding=base64"), is_lease);
        let body = self.client.read_or_error(request, &["lease_not_found"])?;
        let keys = body["keys"].as_array().into_iter().flatten().filter_map(from_base64).collect();
        let ttl = duration_from_seconds(&body["ttl"]);
        let remaining = duration_from_seconds(&body["remaining"]);
        Ok(is_lease(&body).then_some(Lease { id, ttl, remaining, keys }))
    }

    /// Returns the IDs of all leases.
    pub fn leases(&self) -> Result<Vec<i64>, Error> {
        let body = self.client.read(self.client.request("GET", "/leases", |body| body["leases"].is_array()))?;
        Ok(body["leases"].as_array().into_iter().flatten().filter_map(Value::as_i64).collect())
    }

    /// Renews a lease now, and then in the background until the result is dropped. Returns `None`
    /// if the lease has ended.
    pub fn keep_alive(&self, lease: i64) -> Result<Option<KeptLease>, Error> {
        let sent = Instant::now();
        let Some(ttl) = self.renew(lease)? else { return Ok(None) };
        let last_renewal_sent = Arc::new(Mutex::new(Some(sent)));
        let (stop, stopped) = mpsc::channel();
        let handle = KeptLease { id: lease, ttl, last_renewal_sent: last_renewal_sent.clone(), _stop: stop };
        let store = self.clone();
        let period = ttl / RENEWALS_PER_TTL;
        let timeout_ms = u32::try_from((ttl / 2).as_millis()).unwrap_or(u32::MAX).min(self.client.timeout_ms).max(1);
        let renew = move || {
            let mut pause = period.saturating_sub(sent.elapsed());
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let sent = Instant::now();
                let last_renewal = match store.renew_within(lease, timeout_ms) {
                    Ok(Some(_)) => Some(sent),
                    Ok(None) | Err(Error::Wrong(_)) => None,
                    Err(_) => {
                        pause = RETRY_PAUSE;
                        continue;
                    }
                };
                *last_renewal_sent.lock() = last_renewal;
                if last_renewal.is_none() {
                    return;
                }
                pause = period.saturating_sub(sent.elapsed());
            }
        };
        thread::Builder::new()
            .spawn(renew)
            .map_err(|error| Error::NotDone(format!("cannot start a thread to renew the lease: {error}")))?;
        Ok(Some(handle))
    }
}

/// A lease that a background thread renews four times per TTL. Dropping this value stops the
/// renewals, so the lease then expires.
#[derive(Debug)]
pub struct KeptLease {
    id: i64,
    ttl: Duration,
    /// When the last successful renewal was sent. `None` once the lease can no longer be renewed.
    last_renewal_sent: Arc<Mutex<Option<Instant>>>,
    /// Dropping this sender stops the renewing thread.
    _stop: mpsc::Sender<()>,
}

impl KeptLease {
    /// Returns the lease's ID.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Returns the lease's TTL.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns how much longer the lease is guaranteed not to expire. Zero means that it may have
    /// expired; the result rises again if a later renewal succeeds.
    pub fn remaining(&self) -> Duration {
        self.last_renewal_sent()
            .map_or(Duration::ZERO, |sent| (self.ttl - self.ttl / CLOCK_DRIFT_DIVISOR).saturating_sub(sent.elapsed()))
    }

    /// Returns whether the renewals have stopped, because the lease has ended or the user may no
    /// longer renew it.
    pub fn has_ended(&self) -> bool {
        self.last_renewal_sent().is_none()
    }

    fn last_renewal_sent(&self) -> Option<Instant> {
        *self.last_renewal_sent.lock()
    }
}
