//! Counts what each client asks of this node.
//!
//! A request only adds to atomics of its own connection. They are summed by client when an
//! administrator asks, and when the connection closes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// The most clients whose closed connections are remembered.
const CLOSED_MAX: usize = 256;

/// A host, and the user as whom it connects if that is known.
pub(in crate::api) type ClientName = (IpAddr, Option<Arc<str>>);

/// The counters of one connection.
#[derive(Debug)]
pub(in crate::api) struct Load {
    host: IpAddr,
    /// The first user that made a request.
    user: OnceLock<Arc<str>>,
    has_other_users: AtomicBool,
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

/// The sums of a client's connections.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::api) struct Totals {
    /// Those that are open.
    pub(in crate::api) connections: u64,
    /// Whether one of them has carried requests of several users, as that of a proxy does.
    pub(in crate::api) has_other_users: bool,
    pub(in crate::api) requests: u64,
    pub(in crate::api) received_bytes: u64,
    pub(in crate::api) sent_bytes: u64,
}

impl Load {
    pub(super) fn new(host: IpAddr) -> Load {
        Load {
            host: host.to_canonical(),
            user: OnceLock::new(),
            has_other_users: AtomicBool::new(false),
            requests: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
        }
    }

    pub(in crate::api) fn count_request(&self) {
        self.requests.fetch_add(1, Relaxed);
    }

    pub(super) fn count_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Notes the user of a request: that of its token, or else that of the certificate. The
    /// certificate does not change, so it is not read again once the connection has a user.
    pub(in crate::api) fn note_user(
        &self,
        of_token: Option<&Arc<str>>,
        of_certificate: impl FnOnce() -> Option<Arc<str>>,
    ) {
        match (self.user.get(), of_token) {
            (Some(first), Some(user)) if first != user => self.has_other_users.store(true, Relaxed),
            (Some(_), _) => {}
            (None, _) => {
                if let Some(user) = of_token.cloned().or_else(of_certificate) {
                    let _ = self.user.set(user);
                }
            }
        }
    }

    pub(super) fn client(&self) -> ClientName {
        (self.host, self.user.get().cloned())
    }

    pub(super) fn add_to(&self, totals: &mut Totals) {
        totals.has_other_users |= self.has_other_users.load(Relaxed);
        totals.requests += self.requests.load(Relaxed);
        totals.received_bytes += self.received_bytes.load(Relaxed);
        totals.sent_bytes += self.sent_bytes.load(Relaxed);
    }
}

/// The sums of closed connections. Without them, a client that connects for each request would
/// seem to make no load.
#[derive(Debug, Default)]
pub(super) struct Closed {
    count: u64,
    /// Each with the value of `count` at its latest close.
    clients: BTreeMap<ClientName, (u64, Totals)>,
}

impl Closed {
    /// At the limit, it forgets the client whose latest close is the oldest.
    pub(super) fn add(&mut self, load: &Load) {
        self.count += 1;
        let (latest, totals) = self.clients.entry(load.client()).or_default();
        *latest = self.count;
        load.add_to(totals);
        if self.clients.len() > CLOSED_MAX {
            let oldest = self.clients.values().map(|(latest, _)| *latest).min();
            self.clients.retain(|_, (latest, _)| Some(*latest) != oldest);
        }
    }

    pub(super) fn totals(&self) -> BTreeMap<ClientName, Totals> {
        self.clients.iter().map(|(client, (_, totals))| (client.clone(), *totals)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_keeps_coming_back_is_remembered_among_any_number_of_others() {
        let mut closed = Closed::default();
        let busy = Load::new([10, 0, 0, 1].into());
        busy.count_request();
        for other in 0..1000_u32 {
            closed.add(&busy);
            closed.add(&Load::new(other.to_be_bytes().into()));
        }
        assert_eq!((closed.totals().len(), closed.totals()[&busy.client()].requests), (CLOSED_MAX, 1000));
    }
}
