//! Writes the audit trail: a log of administrative actions and of denied requests.
//!
//! The node that received a request writes its audit line. A line never contains a token, hash, key
//! or value. Text is quoted, so a caller cannot forge a line. Only authorized callers can cause an
//! unlimited number of lines; denials are rate limited.

use super::authorizer::Authorizer;
use crate::service::node::Node;
use crate::service::request::{Caller, Error};
use parking_lot::Mutex;
use paxos_runtime::host;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tracing::field::display;

const AUDIT_LOG_TARGET: &str = "paxos::audit";
/// The length of the time window in which logged denials are rate limited. Within one window, at
/// most one denial is logged for each combination of user, host and route.
const RATE_LIMIT_WINDOW: Duration = Duration::from_secs(10);
/// The maximum number of denials logged per window for one user at one host.
const LOGGED_DENIALS_PER_CALLER_MAX: usize = 3;
/// The maximum number of denied requests that are logged per time window for all authenticated
/// users together. Unauthenticated callers have a separate limit of the same size, so that they
/// cannot use up the limit of the users.
const LOGGED_DENIALS_MAX: usize = 20;

/// The denied requests in the current time window of the rate limit, which lasts for
/// [`RATE_LIMIT_WINDOW`].
#[derive(Default)]
struct DenialsInWindow(Mutex<RateLimitWindow>);

#[derive(Default)]
struct RateLimitWindow {
    logged: BTreeSet<DenialKey>,
    /// The number of denials that were not logged.
    left_out: u64,
}

/// Identifies a kind of denied request, for rate limiting. Of the denials with equal user, host and
/// route, only the first in each time window is logged.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DenialKey {
    user: Option<String>,
    host: Option<IpAddr>,
    request: String,
}

/// Ends the rate limit's time window when it is dropped: forgets which denials were logged, and
/// logs how many were suppressed. A guard is used so that this also happens at shutdown.
struct RateLimitWindowGuard {
    denials: Arc<DenialsInWindow>,
    this_node: u64,
}

impl Drop for RateLimitWindowGuard {
    fn drop(&mut self) {
        let RateLimitWindow { left_out, .. } = std::mem::take(&mut *self.denials.0.lock());
        if left_out > 0 {
            tracing::warn!(target: AUDIT_LOG_TARGET, this_node = self.this_node, outcome = "denied", left_out, "audit");
        }
    }
}

/// The audit record of an action in progress. It is logged on drop, so the action is recorded even
/// if the caller disconnects.
pub(crate) struct AuditRecord {
    this_node: u64,
    user: Option<String>,
    from: Option<SocketAddr>,
    action: &'static str,
    detail: String,
    /// The outcome to write in the audit line. `None` if the action was refused, in which case no
    /// line is logged.
    outcome: Option<&'static str>,
}

impl AuditRecord {
    pub(crate) fn log_as_done(mut self) {
        self.outcome = Some("done");
    }

    pub(crate) fn discard_as_refused(mut self) {
        self.outcome = None;
    }

    /// Records the outcome that `result` implies, and returns `result`.
    pub(crate) fn finish_with_result<T>(self, result: Result<T, Error>) -> Result<T, Error> {
        match &result {
            Ok(_) => self.log_as_done(),
            Err(Error::Unknown(..) | Error::Internal(_)) => {}
            Err(_) => self.discard_as_refused(),
        }
        result
    }
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        let AuditRecord { this_node, user, from, action, detail, outcome: Some(outcome) } = &*self else { return };
        let user = user.as_deref();
        let from = from.map(display);
        let detail = detail.as_str();
        tracing::info!(target: AUDIT_LOG_TARGET, this_node, user, from, action, detail, outcome, "audit");
    }
}

/// Writes the audit trail of one node.
pub(crate) struct AuditLog {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    denials: Arc<DenialsInWindow>,
}

impl AuditLog {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> AuditLog {
        AuditLog { node, auth, denials: Arc::default() }
    }

    fn caller_user_name(&self, caller: &Caller) -> Option<String> {
        self.auth.local_users().and_then(|users| caller.user_name(&users))
    }

    /// Starts the audit record of an authorized action. `caller` is `None` if the action comes from
    /// the local command `node token`, and not from a client.
    pub(crate) fn begin_record<'a>(
        &self,
        caller: impl Into<Option<&'a Caller>>,
        action: &'static str,
        detail: impl Display,
    ) -> AuditRecord {
        let (user, from) =
            caller.into().map(|caller| (self.caller_user_name(caller), caller.address)).unwrap_or_default();
        AuditRecord {
            this_node: self.node.about.node,
            user,
            from,
            action,
            detail: detail.to_string(),
            outcome: Some("unknown"),
        }
    }

    /// Counts and logs a denied request. `request` is the name of its route, and must not contain
    /// text from the caller.
    pub(crate) fn record_denial(&self, caller: &Caller, request: &str, why: &str) {
        metrics::counter!("paxos_http_denied_total").increment(1);
        let this_node = self.node.about.node;
        let user = self.caller_user_name(caller);
        let mut window = self.denials.0.lock();
        let is_first = window.logged.is_empty();
        let host = caller.address.map(|from| from.ip());
        let key = DenialKey { user: user.clone(), host, request: request.to_owned() };
        // Authenticated and unauthenticated callers have separate rate limits, so count only the
        // logged denials of the caller's own class.
        let in_same_class = || window.logged.iter().filter(|other| other.user.is_some() == user.is_some());
        let from_caller = in_same_class().filter(|other| other.user == user && other.host == host).count();
        if from_caller < LOGGED_DENIALS_PER_CALLER_MAX
            && in_same_class().count() < LOGGED_DENIALS_MAX
            && window.logged.insert(key)
        {
            let user = user.as_deref();
            let from = caller.address.map(display);
            tracing::warn!(target: AUDIT_LOG_TARGET, this_node, user, from, action = request, detail = why, outcome = "denied", "audit");
        } else {
            window.left_out += 1;
        }
        // Unlock before spawning: a runtime that is shutting down drops the task immediately, and
        // `RateLimitWindowGuard` then takes this lock.
        drop(window);
        if is_first {
            let window_guard = RateLimitWindowGuard { denials: self.denials.clone(), this_node };
            let mut stop = self.node.stop.clone();
            host::spawn(async move {
                let _ = tokio::time::timeout(RATE_LIMIT_WINDOW, stop.wait_for(|stop| *stop)).await;
                drop(window_guard);
            });
        }
    }
}
