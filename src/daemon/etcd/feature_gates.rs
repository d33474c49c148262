//! Handles etcd's `--feature-gates`. Only `SetMemberLocalAddr` has an effect. For each other gate,
//! the log says why it has none.

use super::flags::{Flags, parse_bool};
use super::urls::Url;
use std::net::IpAddr;

const LOCAL_ADDRESS_GATE: &str = "SetMemberLocalAddr";
/// The gate that turns all of etcd's alpha gates on or off, including [`LOCAL_ADDRESS_GATE`]. A
/// gate that `--feature-gates` names explicitly keeps its own value.
const ALL_ALPHA_GATE: &str = "AllAlpha";

/// The other gates of etcd 3.7, each with the reason why it has no effect.
const GATES_WITHOUT_EFFECT: [(&str, &str); 9] = [
    ("InitialCorruptCheck", "nodes always check their files for damage, and compare their data with each other"),
    ("CompactHashCheck", "nodes always compare their data with each other"),
    ("LeaseCheckpoint", "leases always keep their remaining time when the leader changes"),
    ("LeaseCheckpointPersist", "leases always keep their remaining time when the leader changes"),
    ("FastLeaseKeepAlive", "a lease renewal is always a replicated write"),
    ("StopGRPCServiceOnDefrag", "defragmentation blocks no client"),
    ("TxnModeWriteWithSharedBuffer", "the store does not use bbolt"),
    ("PriorityRequest", "health checks, membership calls and administrative calls always have priority"),
    ("AllBeta", "none of etcd's beta gates has an effect"),
];

/// One `name=value` pair of `--feature-gates`.
struct FeatureGate<'a> {
    name: &'a str,
    value: &'a str,
}

/// Parses `list`, the value of `--feature-gates`.
fn parse_gates(list: &str) -> impl DoubleEndedIterator<Item = FeatureGate<'_>> {
    let pairs = list.split(',').map(|gate| gate.split_once('=').unwrap_or((gate, "")));
    pairs
        .map(|(name, value)| FeatureGate { name: name.trim(), value: value.trim() })
        .filter(|gate| !gate.name.is_empty())
}

/// Returns a log message for each gate in `list` that has no effect.
pub(crate) fn ineffective_gate_warnings(list: &str) -> impl Iterator<Item = String> {
    parse_gates(list).filter_map(|FeatureGate { name, value }| {
        let why = match name {
            LOCAL_ADDRESS_GATE | ALL_ALPHA_GATE if parse_bool(value).is_none() => {
                "the gate's value must be true or false"
            }
            LOCAL_ADDRESS_GATE => return None,
            ALL_ALPHA_GATE => {
                return Some(format!(
                    "the feature gate {name:?} has no effect except to switch {LOCAL_ADDRESS_GATE} on or off"
                ));
            }
            _ => GATES_WITHOUT_EFFECT
                .iter()
                .find(|(gate, _)| *gate == name)
                .map_or("etcd 3.7 has no such gate", |it| it.1),
        };
        Some(format!("the feature gate {name:?} has no effect: {why}"))
    })
}

/// Returns the source address for connections to peers, if the feature gate [`LOCAL_ADDRESS_GATE`]
/// is on. This is the first IP address in `peer_urls` that is neither a loopback nor a wildcard
/// address.
pub(crate) fn peer_source_ip(flags: &Flags, peer_urls: &[Url]) -> Option<IpAddr> {
    let last_value = |gate: &str| {
        parse_gates(flags.value_or_default("feature-gates"))
            .rev()
            .find_map(|FeatureGate { name, value }| parse_bool(value).filter(|_| name == gate))
    };
    if last_value(LOCAL_ADDRESS_GATE).or(last_value(ALL_ALPHA_GATE)) != Some(true) {
        return None;
    }
    let mut addresses = peer_urls.iter().filter_map(|url| url.host_without_brackets().parse::<IpAddr>().ok());
    let source = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    match source {
        Some(address) => tracing::info!(%address, "this member uses this source address for its connections to peers"),
        None => tracing::warn!(
            "the feature gate {LOCAL_ADDRESS_GATE:?} has no effect: --initial-advertise-peer-urls has no IP address other \
             than a loopback address"
        ),
    }
    source.map(|address| address.to_canonical())
}
