//! Counts the requests and bytes of each client of this node, for `GET /clients`.
//!
//! A request only increments atomic counters of its own connection. The counters are summed per
//! client when an administrator asks for them, and when the connection closes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Maximum number of clients for which the totals of closed connections are kept.
const CLIENTS_WITH_CLOSED_CONNECTIONS_MAX: usize = 256;

/// Identifies a client by its host and, if known, its user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::api) struct ClientIdentity {
    pub(in crate::api) host: IpAddr,
    pub(in crate::api) user: Option<Arc<str>>,
}

/// The number of requests and bytes on one client connection.
#[derive(Debug)]
pub(in crate::api) struct LoadCounters {
    host: IpAddr,
    /// The user who made the first authenticated request on this connection.
    user: OnceLock<Arc<str>>,
    has_other_users: AtomicBool,
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

/// The counters of all connections of one client, added up.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::api) struct LoadTotals {
    /// The number of open connections.
    pub(in crate::api) connections: u64,
    /// Whether a connection has carried requests of several users, as a proxy's connection does.
    pub(in crate::api) has_other_users: bool,
    pub(in crate::api) requests: u64,
    pub(in crate::api) received_bytes: u64,
    pub(in crate::api) sent_bytes: u64,
}

impl LoadCounters {
    pub(super) fn new(host: IpAddr) -> LoadCounters {
        LoadCounters {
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

    pub(super) fn count_received_bytes(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_sent_bytes(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Records the user of a request, taken from its token or else from the certificate. The
    /// certificate cannot change, so it is not read again once the connection has a user.
    pub(in crate::api) fn record_user_in_load_stats(
        &self,
        token_user: Option<&Arc<str>>,
        certificate_user: impl FnOnce() -> Option<Arc<str>>,
    ) {
        match (self.user.get(), token_user) {
            (Some(first), Some(user)) if first != user => self.has_other_users.store(true, Relaxed),
            (Some(_), _) => {}
            (None, _) => {
                if let Some(user) = token_user.cloned().or_else(certificate_user) {
                    let _ = self.user.set(user);
                }
            }
        }
    }

    pub(super) fn client_identity(&self) -> ClientIdentity {
        ClientIdentity { host: self.host, user: self.user.get().cloned() }
    }

    pub(super) fn add_to_totals(&self, totals: &mut LoadTotals) {
        totals.has_other_users |= self.has_other_users.load(Relaxed);
        totals.requests += self.requests.load(Relaxed);
        totals.received_bytes += self.received_bytes.load(Relaxed);
        totals.sent_bytes += self.sent_bytes.load(Relaxed);
    }
}

/// The request and byte counts of closed connections, by client. Without them, a client that opens
/// a connection for each request would appear to cause no load.
#[derive(Debug, Default)]
pub(super) struct ClosedConnectionTotals {
    count: u64,
    clients: BTreeMap<ClientIdentity, ClosedConnectionLoad>,
}

#[derive(Debug, Default)]
struct ClosedConnectionLoad {
    /// The sequence number, among all closed connections, of the one that this client closed last.
    /// It shows which client has been inactive the longest.
    last_close: u64,
    totals: LoadTotals,
}

impl ClosedConnectionTotals {
    /// Adds the counters of a closed connection to its client's totals. If more than
    /// [`CLIENTS_WITH_CLOSED_CONNECTIONS_MAX`] clients are then tracked, forgets the client that
    /// has least recently closed a connection.
    pub(super) fn add(&mut self, load: &LoadCounters) {
        self.count += 1;
        let ClosedConnectionLoad { last_close, totals } = self.clients.entry(load.client_identity()).or_default();
        *last_close = self.count;
        load.add_to_totals(totals);
        if self.clients.len() > CLIENTS_WITH_CLOSED_CONNECTIONS_MAX {
            let oldest = self.clients.values().map(|closed| closed.last_close).min();
            self.clients.retain(|_, closed| Some(closed.last_close) != oldest);
        }
    }

    pub(super) fn totals(&self) -> BTreeMap<ClientIdentity, LoadTotals> {
        self.clients.iter().map(|(client, closed)| (client.clone(), closed.totals)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_keeps_coming_back_is_remembered_among_any_number_of_others() {
        let mut closed = ClosedConnectionTotals::default();
        let busy = LoadCounters::new([10, 0, 0, 1].into());
        busy.count_request();
        for other in 0..1000_u32 {
            closed.add(&busy);
            closed.add(&LoadCounters::new(other.to_be_bytes().into()));
        }
        assert_eq!(
            (closed.totals().len(), closed.totals()[&busy.client_identity()].requests),
            (CLIENTS_WITH_CLOSED_CONNECTIONS_MAX, 1000)
        );
    }
}
