//! The audit trail: who has administered the cluster, and who was denied.
//!
//! Each line is written by the node that took the request. It has no token, hash, key or value.
//! Text is quoted, so a caller cannot forge a line. Only callers who were admitted can cause a line
//! at will; denials are rate limited.

use super::authorizer::Authorizer;
use crate::service::node::Node;
use crate::service::request::{Caller, Error};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tracing::field::display;

const TARGET: &str = "paxos::audit";
/// In this time, a denial is logged once for each user, host and kind of request.
const WINDOW: Duration = Duration::from_secs(10);
/// The most lines in that time for one user at one host.
const OF_CALLER_MAX: usize = 3;
/// The most lines for all users together. Unknown callers have a limit of the same size for
/// themselves, so that they cannot crowd out the denials of users.
const DENIALS_MAX: usize = 20;

/// The denials of the present [`WINDOW`].
#[derive(Default)]
struct Denials(Mutex<Window>);

#[derive(Default)]
struct Window {
    logged: BTreeSet<(Option<String>, Option<IpAddr>, String)>,
    left_out: u64,
}

/// Ends the window when it is dropped, so also when the node stops.
struct OpenWindow {
    denials: Arc<Denials>,
    this_node: u64,
}

impl Drop for OpenWindow {
    fn drop(&mut self) {
        let Window { left_out, .. } =
            std::mem::take(&mut *self.denials.0.lock().unwrap_or_else(PoisonError::into_inner));
        if left_out > 0 {
            tracing::warn!(target: TARGET, this_node = self.this_node, outcome = "denied", left_out, "audit");
        }
    }
}

/// An action under way. It is logged on drop, so a caller who hangs up leaves a line, too.
pub(crate) struct Audited {
    this_node: u64,
    user: Option<String>,
    from: Option<SocketAddr>,
    action: &'static str,
    detail: String,
    /// `None` if nothing was done.
    outcome: Option<&'static str>,
}

impl Audited {
    pub(crate) fn done(mut self) {
        self.outcome = Some("done");
    }

    pub(crate) fn refused(mut self) {
        self.outcome = None;
    }

    pub(crate) fn end<T>(self, result: Result<T, Error>) -> Result<T, Error> {
        match &result {
            Ok(_) => self.done(),
            Err(Error::Unknown(..) | Error::Internal(_)) => {}
            Err(_) => self.refused(),
        }
        result
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        let Audited { this_node, user, from, action, detail, outcome: Some(outcome) } = &*self else { return };
        let user = user.as_deref();
        let from = from.map(display);
        let detail = detail.as_str();
        tracing::info!(target: TARGET, this_node, user, from, action, detail, outcome, "audit");
    }
}

/// Writes the audit trail of one node.
pub(crate) struct Audit {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    denials: Arc<Denials>,
}

impl Audit {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> Audit {
        Audit { node, auth, denials: Arc::default() }
    }

    fn name_of(&self, caller: &Caller) -> Option<String> {
        self.auth.local_users().and_then(|users| caller.name_among(&users))
    }

    /// Begins an action of an admitted caller. `None` stands for `node token`.
    pub(crate) fn begin<'a>(
        &self,
        caller: impl Into<Option<&'a Caller>>,
        action: &'static str,
        detail: impl Display,
    ) -> Audited {
        let (user, from) = caller.into().map(|caller| (self.name_of(caller), caller.address)).unwrap_or_default();
        Audited {
            this_node: self.node.about.node,
            user,
            from,
            action,
            detail: detail.to_string(),
            outcome: Some("unknown"),
        }
    }

    /// Counts and logs a denied request. `request` names its route, without the caller's text.
    pub(crate) fn note_denied(&self, caller: &Caller, request: &str, why: &str) {
        metrics::counter!("paxos_http_denied_total").increment(1);
        let this_node = self.node.about.node;
        let user = self.name_of(caller);
        let mut window = self.denials.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = window.logged.is_empty();
        let kind = (user.clone(), caller.address.map(|from| from.ip()), request.to_owned());
        let alike = || window.logged.iter().filter(|(other, ..)| other.is_some() == user.is_some());
        let own = alike().filter(|(other, host, _)| (other, host) == (&kind.0, &kind.1)).count();
        if own < OF_CALLER_MAX && alike().count() < DENIALS_MAX && window.logged.insert(kind) {
            let user = user.as_deref();
            let from = caller.address.map(display);
            tracing::warn!(target: TARGET, this_node, user, from, action = request, detail = why, outcome = "denied", "audit");
        } else {
            window.left_out += 1;
        }
        // A runtime that is stopping drops the task at once.
        drop(window);
        if is_first {
            let open = OpenWindow { denials: self.denials.clone(), this_node };
            let mut stop = self.node.stop.clone();
            tokio::spawn(async move {
                let _ = tokio::time::timeout(WINDOW, stop.wait_for(|stop| *stop)).await;
                drop(open);
            });
        }
    }
}
