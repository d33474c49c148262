//! What a diagnosis reads of a node's status. Nodes of a release leave much of it out.

use paxos_runtime::node::vitals::{Contact, Reading};
use serde::{Deserialize, Serialize};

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
    pub(super) version: String,
    pub(super) level: Level,
    pub(super) protocol: Protocol,
    #[serde(skip_serializing)]
    pub(super) members: Vec<Member>,
    pub(super) refuses: Vec<Refusal>,
    pub(super) uptime_seconds: u64,
    pub(super) allowance_ms: u64,
    pub(super) removed: bool,
    pub(super) fenced: Option<String>,
    pub(super) full: bool,
    pub(super) restoring: bool,
    pub(super) too_full_to_vote: bool,
    pub(super) memory: Memory,
    pub(super) vitals: Option<Vitals>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Level {
    pub(super) present: u32,
    pub(super) supported: u32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Protocol {
    pub(super) digest: String,
    pub(super) checked: bool,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Member {
    pub(super) node: u64,
    pub(super) store: String,
    pub(super) votes: Option<bool>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Refusal {
    pub(super) node: u64,
    pub(super) why: String,
}

/// The field `vitals` of a status. `docs/reference/diagnosis.md` describes its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vitals {
    #[serde(flatten)]
    pub(crate) reading: Reading,
    pub(crate) connected: Vec<u64>,
    pub(crate) certificate: Option<Expiry>,
    pub(crate) exposed: bool,
    pub(crate) tls: bool,
    pub(crate) takes_certificates: bool,
    pub(crate) demands_certificates: bool,
    pub(crate) implicit_certificate_login: bool,
    pub(crate) gateway_certificate_login: bool,
    pub(crate) users: bool,
    pub(crate) traffic: Traffic,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Expiry {
    pub(crate) days: u64,
    pub(crate) file: String,
}

/// Sums over the requests that a node has answered in its `uptime_ms`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Traffic {
    pub(crate) uptime_ms: u64,
    pub(crate) requests: u64,
    pub(crate) failed: u64,
    pub(crate) microseconds: u64,
}

impl Status {
    pub(super) fn leads(&self) -> bool {
        self.role == "leader" && self.takes_part()
    }

    pub(super) fn takes_part(&self) -> bool {
        !self.removed && self.fenced.is_none()
    }

    /// The round and the node of its ballot.
    pub(super) fn promised(&self) -> Vec<u64> {
        self.ballot.split('.').filter_map(|number| number.parse().ok()).collect()
    }

    pub(super) fn contact(&self, peer: u64) -> Option<&Contact> {
        self.vitals.as_ref()?.reading.peers.iter().find(|contact| contact.node == peer)
    }

    /// A node that has applied nothing has no ID yet.
    pub(super) fn may_be_with(&self, other: &Status) -> bool {
        self.cluster == other.cluster
            && self.cluster_id.as_ref().zip(other.cluster_id.as_ref()).is_none_or(|(a, b)| a == b)
    }
}

/// The memory of a node. `docs/reference/diagnosis.md` describes the fields.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Memory {
    pub(crate) full: bool,
    pub(crate) used_bytes: Option<u64>,
    pub(crate) quota_bytes: u64,
    pub(crate) data_bytes: Option<u64>,
    pub(crate) data_limit_bytes: Option<u64>,
}
