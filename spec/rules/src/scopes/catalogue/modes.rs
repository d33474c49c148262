//! Assigns each scope the mode in which its replicas run. A scope runs in the current mode unless a
//! list in this module names it.

use super::measured::any_route;
use crate::scopes::{Scope, ScopeInMode};
use paxos_model::replica::Mode;

/// Scopes about behaviour that only the mode of 0.3.0 has, such as resending to all members.
const LEGACY_MODE: &[&str] = &[
    "forwarding",
    "handed-on-in-part",
    "partitions-of-three",
    "sent-again",
    "snapshot-asked-again-short",
    "snapshot-resent",
];

/// Scopes in which the listed nodes run in the mode of 0.3.0, as in a cluster that is being
/// upgraded.
const MIXED: &[(&str, &[usize])] = &[
    ("level-not-supported", &[2]),
    ("opened-twice", &[1]),
    ("overruled-leader", &[0]),
    ("reads-by-turns", &[1, 2]),
    ("reads-full", &[1, 2]),
    ("reads-full-short", &[1, 2]),
    ("settings-changed", &[1]),
    ("snapshot-and-on", &[0]),
    ("snapshot-under-writes", &[0]),
];

/// Scopes of `--full` that have too many states in the current mode.
const TOO_LARGE: &[&str] = &[
    "one-slot-two-ballots-restarts",
    "snapshot-asked-longer",
    "snapshot-begun-anew",
    "snapshot-left-behind",
    "truncated-everywhere",
    "truncated-twice",
    "two-clients-everything",
    "two-clients-restart",
    "two-clients-two-retries",
    "two-slots-all-messages",
    "window-of-three",
];

/// Scopes in which a node may also send its requests to a peer that it does not follow.
const ANY_ROUTE: &[&str] = &["reads-side-by-side", "shortcuts-deposed", "shortcuts-deposed-followed"];

/// Scopes that check the property `recovery`. Together they cover holes between votes, bootstrap
/// marks, partly received snapshots, registrations and changed settings.
const RECOVERED: &[&str] = &[
    "founded-by-two",
    "hole",
    "members-in-a-snapshot",
    "recovered-amid-a-change",
    "recovered-from-slot-0",
    "settings-changed",
    "snapshot-resent",
];

pub(super) fn assign_mode(scope: Scope) -> ScopeInMode {
    let name = scope.name;
    let mode = if LEGACY_MODE.contains(&name) || TOO_LARGE.contains(&name) { Mode::V0_3 } else { Mode::CURRENT };
    let mut paired = ScopeInMode { recovers: RECOVERED.contains(&name), ..scope.in_mode(mode) };
    let mixed = MIXED.iter().filter(|(mixed, _)| *mixed == name).flat_map(|(_, nodes)| *nodes);
    for node in mixed {
        paired.modes[*node] = Mode::V0_3;
    }
    if ANY_ROUTE.contains(&name) {
        paired.measured = (0..paired.replicas).map(|node| any_route(node, paired.replicas)).collect();
    }
    paired
}
