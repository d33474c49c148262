//! Measures the limits that all clients of any state machine share, and exports the use of a shared
//! limit as metrics. The key-value store adds the limits that only it has.

use super::health_samples::HealthSamples;
use crate::CLUSTER_MEMBERS_MAX;
use crate::node::channels::Status;
use crate::telemetry::group;
use metrics::gauge;
use paxos_consensus::replica::settings::Settings;
use serde::{Deserialize, Serialize};

/// How much of a shared limit is in use. Both numbers have the same unit.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitUse {
    /// The amount that clients use.
    pub used: u64,
    /// The amount at which clients are refused. `None` if the limit does not apply at present.
    pub max: Option<u64>,
}

impl LimitUse {
    /// Returns the use of a limit that is measured in bytes.
    pub fn of_bytes(used: u64, max: Option<u64>) -> LimitUse {
        LimitUse { used, max }
    }

    /// Returns the use of a limit on a number of things.
    pub fn of_count(used: usize, max: usize) -> LimitUse {
        LimitUse { used: used as u64, max: Some(max as u64) }
    }
}

/// The size of the current keys in the units of each limit on disk space.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyBytes {
    /// In the units of [`state_bytes`](crate::machine::RuntimeMachine::state_bytes).
    pub state_bytes: u64,
    /// In the units of `--quota-backend-bytes`.
    pub etcd_bytes: u64,
}

/// Returns the limits that every node has, by name. `settings` are the cluster's settings, and
/// `key_bytes` is the size of the current keys. Either is `None` if the caller does not know it.
pub fn measure(
    status: &Status,
    settings: Option<&Settings>,
    samples: &HealthSamples,
    key_bytes: Option<KeyBytes>,
) -> Vec<(&'static str, LimitUse)> {
    let mut limits = vec![("disk", disk_use(samples, key_bytes))];
    if let Some(configuration) = settings.map(Settings::latest) {
        limits.push(("sessions", LimitUse::of_count(status.sessions, configuration.sessions_max)));
        limits.push(("members", LimitUse::of_count(configuration.members.len(), CLUSTER_MEMBERS_MAX)));
    }
    limits
}

/// Returns the disk space of the current keys, and the space at which the quota or the file system
/// makes the node refuse puts. The history and the log don't count, because the node frees them.
fn disk_use(samples: &HealthSamples, key_bytes: Option<KeyBytes>) -> LimitUse {
    let (usage, _) = samples.disk_space();
    let space = samples.data_space();
    let pages_max = usage.limit - usage.limit / 10;
    let Some(KeyBytes { state_bytes, etcd_bytes }) = key_bytes else {
        return LimitUse::of_bytes(space.live_bytes, Some(pages_max));
    };
    // The stored keys are those of the last snapshot. The current ones will fill pages as densely.
    let page_share = state_bytes as f64 / space.state_bytes_max.max(1) as f64;
    match samples.etcd_quota().map(|quota| quota.bytes()) {
        Some(quota) if etcd_bytes as f64 / quota as f64 >= page_share => LimitUse::of_bytes(etcd_bytes, Some(quota)),
        _ => LimitUse::of_bytes((pages_max as f64 * page_share) as u64, Some(pages_max)),
    }
}

/// Sets the gauges `paxos_limit_used` and `paxos_limit_max` of `node` for each of the `limits`.
pub fn set_gauges(node: u64, limits: &[(&'static str, LimitUse)]) {
    for (name, LimitUse { used, max }) in limits {
        let labels = group::labels_with_group(&[("node", &node), ("limit", name)]);
        gauge!("paxos_limit_used", labels.clone()).set(*used as f64);
        gauge!("paxos_limit_max", labels).set(max.map_or(f64::INFINITY, |max| max as f64));
    }
}
