//! What each of etcd's `--feature-gates` means here. None changes anything, and the log says why.

/// The gates of etcd 3.7.
const GATES: [(&str, &str); 10] = [
    ("InitialCorruptCheck", "nodes always check their files, and compare their states"),
    ("CompactHashCheck", "nodes always compare their states"),
    ("LeaseCheckpoint", "leases always keep their remaining time"),
    ("LeaseCheckpointPersist", "leases always keep their remaining time"),
    ("FastLeaseKeepAlive", "a renewal is always a replicated write"),
    ("StopGRPCServiceOnDefrag", "defragmentation blocks no client"),
    ("TxnModeWriteWithSharedBuffer", "the store has no bbolt"),
    ("PriorityRequest", "calls for health, members and the operator always go first"),
    ("SetMemberLocalAddr", "the routing table chooses the address from which a member connects to its peers"),
    ("AllAlpha", "none of etcd's alpha gates has one"),
];

/// One line for the log for each `NAME=VALUE` in `list`.
pub(crate) fn notes(list: &str) -> impl Iterator<Item = String> {
    let names = list.split(',').filter_map(|gate| gate.split('=').next()).map(str::trim);
    names.filter(|name| !name.is_empty()).map(|name| {
        let known = GATES.iter().find(|(gate, _)| *gate == name);
        let why = known.map_or("it is no gate of etcd 3.7", |(_, why)| why);
        format!("the feature gate {name:?} has no effect: {why}")
    })
}
