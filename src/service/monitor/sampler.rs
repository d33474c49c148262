//! Collects the health samples of this node: disk, peers, certificate and traffic.

use super::diagnosis::status::{CertificateExpiry, MemberReplacement, ReportedHealth, RequestTotals};
use crate::service::auth::Authorizer;
use crate::service::node::Node;
use parking_lot::Mutex;
use paxos_consensus::replica::registration::Promotion;
use paxos_runtime::host;
use paxos_runtime::node::shared_limits::LimitUse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::timeout;

/// How long a status request waits for the test syncs that measure the latency of an idle disk.
const LATENCY_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Counts client requests, and collects the health measurements that the node reports in `/status`.
pub(super) struct HealthSampler {
    node: Arc<Node>,
    auth: Arc<Authorizer>,
    requests: AtomicU64,
    failed: AtomicU64,
    microseconds: AtomicU64,
    /// All nodes that have ever been members, so that the gauges of a removed peer can be reset.
    past_and_current_members: Mutex<BTreeSet<u64>>,
}

impl HealthSampler {
    pub(super) fn new(node: Arc<Node>, auth: Arc<Authorizer>) -> HealthSampler {
        HealthSampler {
            node,
            auth,
            requests: Default::default(),
            failed: Default::default(),
            microseconds: Default::default(),
            past_and_current_members: Mutex::default(),
        }
    }

    pub(super) fn count_request(&self, outcome: &str, time: Duration) {
        self.requests.fetch_add(1, Relaxed);
        self.microseconds.fetch_add(time.as_micros() as u64, Relaxed);
        if matches!(outcome, "refused" | "unknown" | "error") {
            self.failed.fetch_add(1, Relaxed);
        }
    }

    /// Makes sure that an idle node has fresh latencies to report: syncs a test file to the disk
    /// and, if the node is the leader, starts a round of heartbeats.
    pub(super) async fn probe_disk_and_peers(&self) {
        if self.node.status().borrow().role == "leader" {
            self.node.start_read_barrier(self.node.deadline_after(LATENCY_PROBE_TIMEOUT));
        }
        let health_samples = self.node.health_samples().clone();
        let about = self.node.about.clone();
        // Ignore a timeout. If the disk probe hangs, the health samples report it as a slow sync.
        let _ = timeout(
            LATENCY_PROBE_TIMEOUT,
            host::spawn_blocking(move || health_samples.probe_disk_if_idle(&about.data)),
        )
        .await;
    }

    pub(super) fn set_link_gauges(&self, members: impl Iterator<Item = u64>) {
        let own = self.node.about.node;
        let contacts = self.node.health_samples().read().peers;
        let mut peers = self.past_and_current_members.lock();
        peers.extend(members);
        for peer in peers.iter().filter(|peer| **peer != own) {
            let link = contacts.iter().find(|contact| contact.node == *peer).and_then(|contact| contact.link);
            for (name, value) in [
                ("paxos_link_round_trip_seconds", link.map(|link| link.round_trip_ms / 1000.0)),
                ("paxos_link_bytes_per_second", link.map(|link| link.bytes_per_second as f64)),
                ("paxos_link_utilization", link.map(|link| link.utilization)),
            ] {
                let gauge = metrics::gauge!(name, "node" => own.to_string(), "peer" => peer.to_string());
                gauge.set(value.unwrap_or(f64::NAN));
            }
        }
    }

    fn pending_member_replacements(&self) -> Vec<MemberReplacement> {
        let settings = self.node.cluster_settings().borrow().settings.clone();
        let number = |node| usize::from(node) as u64;
        let learners =
            settings.iter().flat_map(|all| all.registered.iter().filter(|(it, _)| !all.latest().is_voter(*it)));
        let replacements = learners.filter_map(|(new, known)| match known.promotion {
            Promotion::Replaces(old) => Some(MemberReplacement { old: number(old), new: number(*new) }),
            Promotion::Never | Promotion::Votes => None,
        });
        replacements.collect()
    }

    pub(super) fn health_report(&self, limits: &[(&str, LimitUse)]) -> ReportedHealth {
        let deployment = &self.node.deployment;
        let serving = &deployment.serving;
        let expiries =
            deployment.tls.iter().chain(&deployment.peer_tls).filter_map(|tls| tls.soonest_certificate_expiry());
        ReportedHealth {
            reading: self.node.health_samples().read(),
            connected: self.node.deployment.versions.levels().into_keys().collect(),
            certificate: expiries
                .min()
                .map(|first| CertificateExpiry { days: first.days_left, file: first.option.into() }),
            certificate_error: deployment
                .tls
                .iter()
                .chain(&deployment.peer_tls)
                .find_map(|tls| tls.last_reload_error()),
            replacements: self.pending_member_replacements(),
            exposed: self.node.deployment.is_exposed,
            tls: deployment.requires_tls,
            takes_certificates: deployment.takes_certificates || serving.tls.requires_client_certificate,
            client_at_peer_port: self.node.deployment.refused_stores.has_refused_client_on_peer_port(),
            closed: deployment.is_closed,
            gateway_certificate_login: serving.has_gateway_certificate_login(),
            demands_certificates: deployment.demands_certificates,
            users: self.auth.local_users().is_some_and(|users| users.are_enforced()),
            keys: deployment.refused_stores.other_clusters.own_data_summary().map(|extent| extent.keys),
            setup: deployment.refused_stores.setup.get().cloned(),
            can_unfence: deployment.transport.as_ref().map(|(_, peer_disk_ids)| peer_disk_ids.can_unfence()),
            limits: limits.iter().map(|(name, limit)| ((*name).to_owned(), *limit)).collect(),
            traffic: RequestTotals {
                uptime_ms: host::now().duration_since(self.node.about.started).as_millis() as u64,
                requests: self.requests.load(Relaxed),
                failed: self.failed.load(Relaxed),
                microseconds: self.microseconds.load(Relaxed),
            },
        }
    }
}
