//! The parts of a node's `/status` response that a diagnosis reads.

use paxos_runtime::advice::NodeSetup;
use paxos_runtime::node::health_samples::{Contact, HealthMeasurements};
use paxos_runtime::node::shared_limits::LimitUse;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) node: u64,
    pub(super) cluster: String,
    pub(super) cluster_id: Option<String>,
    pub(super) role: String,
    pub(super) leader: Option<u64>,
    pub(super) ballot: String,
    pub(super) decided: u64,
    pub(super) applied: u64,
    pub(super) revision: Option<i64>,
    pub(super) other_clusters: Vec<NodeSummary>,
    pub(super) version: String,
    pub(super) level: FeatureLevels,
    pub(super) protocol: ProtocolCheckStatus,
    #[serde(skip_serializing)]
    pub(super) members: Vec<ReportedMember>,
    pub(super) refuses: Vec<PeerRefusal>,
    pub(super) uptime_seconds: u64,
    pub(super) allowance_ms: u64,
    pub(super) removed: bool,
    pub(super) fenced: Option<String>,
    pub(super) waiting: Option<String>,
    pub(super) full: bool,
    pub(super) restoring: bool,
    pub(super) too_full_to_vote: bool,
    pub(super) file_system: Option<FileSystem>,
    pub(super) memory: MemoryUsage,
    #[serde(rename = "vitals")]
    pub(super) health_samples: Option<ReportedHealth>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FileSystem {
    pub(super) free_bytes: u64,
    pub(super) nearly_full: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FeatureLevels {
    pub(super) present: u32,
    pub(super) supported: u32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ProtocolCheckStatus {
    pub(super) digest: String,
    pub(super) checked: bool,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct ReportedMember {
    pub(super) node: u64,
    #[serde(default)]
    pub(super) rpc: String,
    pub(super) store: String,
    pub(super) votes: Option<bool>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PeerRefusal {
    pub(super) node: u64,
    pub(super) why: String,
}

/// A short description of a node, with enough data to distinguish its cluster from others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NodeSummary {
    /// The node's peer address.
    pub(super) address: String,
    pub(super) cluster_id: Option<String>,
    revision: Option<i64>,
    keys: Option<u64>,
}

impl NodeSummary {
    /// Formats the cluster ID, the revision and the number of keys.
    pub(super) fn describe_data(&self) -> String {
        let mut text = format!("cluster ID {}", self.cluster_id.as_deref().unwrap_or("none"));
        text.extend(self.revision.map(|revision| format!(", revision {revision}")));
        text.extend(self.keys.map(|keys| format!(", {keys} {}", if keys == 1 { "key" } else { "keys" })));
        text
    }
}

/// The measurements and settings that a node reports in the `vitals` field of its `/status`
/// response. `docs/reference/diagnosis.md` describes the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReportedHealth {
    #[serde(flatten)]
    pub(crate) reading: HealthMeasurements,
    pub(crate) connected: Vec<u64>,
    pub(crate) certificate: Option<CertificateExpiry>,
    pub(crate) certificate_error: Option<String>,
    pub(crate) replacements: Vec<MemberReplacement>,
    pub(crate) exposed: bool,
    pub(crate) tls: bool,
    pub(crate) takes_certificates: bool,
    pub(crate) demands_certificates: bool,
    /// Whether the node refuses strangers even while permissions are not enforced.
    pub(crate) closed: bool,
    /// Whether a client has connected to the node's peer port since the node started.
    #[serde(default)]
    pub(crate) client_at_peer_port: bool,
    pub(crate) gateway_certificate_login: bool,
    pub(crate) users: bool,
    pub(crate) keys: Option<u64>,
    pub(crate) setup: Option<NodeSetup>,
    pub(crate) can_unfence: Option<bool>,
    /// The use of each limit that all clients share, by name.
    pub(crate) limits: BTreeMap<String, LimitUse>,
    pub(crate) traffic: RequestTotals,
}

/// The number of days until the first of the node's certificates expires, and the file that holds
/// that certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CertificateExpiry {
    pub(crate) days: u64,
    pub(crate) file: String,
}

/// A learner that `kv member replace` has added (`new`), and the member that it will replace
/// (`old`).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct MemberReplacement {
    pub(crate) old: u64,
    pub(crate) new: u64,
}

/// Totals over the requests that a node has answered since it started, `uptime_ms` ago.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RequestTotals {
    pub(crate) uptime_ms: u64,
    pub(crate) requests: u64,
    pub(crate) failed: u64,
    pub(crate) microseconds: u64,
}

impl Status {
    pub(super) fn is_leader(&self) -> bool {
        self.role == "leader" && self.is_neither_removed_nor_fenced()
    }

    /// Returns whether the node still takes part in its cluster: it has been neither removed nor
    /// fenced (barred from voting and from serving clients).
    pub(super) fn is_neither_removed_nor_fenced(&self) -> bool {
        !self.removed && self.fenced.is_none()
    }

    /// Returns whether the node can serve clients: it knows a leader, and has been neither removed
    /// from the cluster nor barred from taking part (fenced).
    pub(super) fn can_serve_clients(&self) -> bool {
        self.is_neither_removed_nor_fenced() && self.leader.is_some()
    }

    fn own_member_entry(&self) -> Option<&ReportedMember> {
        self.members.iter().find(|member| member.node == self.node)
    }

    /// Returns whether the node is fenced (barred from voting and from serving clients) and `node
    /// init --force` can lift that.
    ///
    /// Releases up to 0.4.0 do not report this fact. For them, the result is true if the reported
    /// reason for the fence mentions `--force`.
    pub(super) fn can_unfence(&self) -> bool {
        let reported = self.health_samples.as_ref().and_then(|it| it.can_unfence);
        reported.unwrap_or_else(|| self.fenced.as_ref().is_some_and(|why| why.contains("--force`")))
    }

    pub(super) fn node_setup(&self) -> NodeSetup {
        self.health_samples.as_ref().and_then(|it| it.setup.clone()).unwrap_or_else(|| {
            let mut setup = NodeSetup::with_placeholders(self.node);
            setup.rpc = self.own_member_entry().map_or(setup.rpc, |it| it.rpc.clone());
            setup
        })
    }

    /// Returns the node's client URL.
    pub(super) fn url(&self) -> String {
        self.node_setup().client_url_for_address(self.own_member_entry().map_or("HOST:PORT", |it| &it.store))
    }

    pub(super) fn node_summary(&self) -> NodeSummary {
        let keys = self.health_samples.as_ref().and_then(|it| it.keys);
        NodeSummary {
            address: self.node_setup().rpc,
            cluster_id: self.cluster_id.clone(),
            revision: self.revision,
            keys,
        }
    }

    /// Returns the node's promised ballot as `[round, node]`, which sorts in ballot order.
    pub(super) fn promised_ballot(&self) -> Vec<u64> {
        self.ballot.split('.').filter_map(|number| number.parse().ok()).collect()
    }

    pub(super) fn peer_contact(&self, peer: u64) -> Option<&Contact> {
        self.health_samples.as_ref()?.reading.peers.iter().find(|contact| contact.node == peer)
    }

    /// Returns whether both nodes may belong to the same cluster. A node that has applied nothing
    /// has no cluster ID yet, and matches any ID.
    pub(super) fn may_share_cluster_with(&self, other: &Status) -> bool {
        self.cluster == other.cluster
            && self.cluster_id.as_ref().zip(other.cluster_id.as_ref()).is_none_or(|(a, b)| a == b)
    }
}

/// The memory usage of a node. `docs/reference/diagnosis.md` describes the fields.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MemoryUsage {
    pub(crate) full: bool,
    pub(crate) outgrown: bool,
    pub(crate) stays_out: bool,
    pub(crate) used_bytes: Option<u64>,
    pub(crate) quota_bytes: u64,
    pub(crate) data_bytes: Option<u64>,
    pub(crate) data_limit_bytes: Option<u64>,
    pub(crate) quota_needed_bytes: Option<u64>,
}
