//! Lists the scopes that run plain Paxos, route their requests freely, or check recovery. Every
//! other scope runs the replica that ships.

use super::measured::any_route;
use crate::rules::scopes::Scope;

/// Scopes whose mutants show in plain Paxos, which for example resends to all members.
const PLAIN: &[&str] = &[
    "forwarding",
    "handed-on-in-part",
    "level-not-supported",
    "opened-twice",
    "overruled-leader",
    "partitions-of-three",
    "reads-by-turns",
    "reads-full",
    "reads-full-short",
    "sent-again",
    "settings-changed",
    "snapshot-and-on",
    "snapshot-asked-again-short",
    "snapshot-resent",
    "snapshot-under-writes",
];

/// Scopes of `--full` that have too many states with shortcuts and flow control.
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

pub(super) fn adjusted(mut scope: Scope) -> Scope {
    let name = scope.name;
    scope.recovers = RECOVERED.contains(&name);
    if ANY_ROUTE.contains(&name) {
        scope.measured = (0..scope.replicas).map(|node| any_route(node, scope.replicas)).collect();
    }
    if PLAIN.contains(&name) || TOO_LARGE.contains(&name) { scope.plain() } else { scope }
}
