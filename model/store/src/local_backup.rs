//! Decides whether a node serves a backup of its local state, which no quorum has confirmed.
//!
//! The caller is authorized against that local state. A node that was down may have missed the
//! removal of the caller's user, so it first tries to catch up. But a local backup is needed most
//! when the quorum is lost, so the node stops waiting once it has been without a leader for long
//! enough.

use std::time::Duration;

/// How long a node that is not connected to a quorum waits for a leader before it serves a backup
/// of its possibly stale state. This is shorter than the default deadline of a request.
pub const LEADER_WAIT_WITHOUT_QUORUM: Duration = Duration::from_secs(4);
/// How long a node that is connected to a quorum waits for a leader before it serves a backup of
/// its possibly stale state. The wait is long because an election is slow on slow links. It is
/// finite because an election never ends if the voters' disks hang.
pub const LEADER_WAIT_WITH_QUORUM: Duration = Duration::from_secs(30);

/// The conditions at a node that determine whether it serves a local backup.
#[derive(Clone, Copy, Debug)]
pub struct LocalBackupConditions {
    /// Whether the node was removed from the cluster, or is fenced (barred from voting and
    /// serving). Such a node never learns that a user was removed.
    pub is_excluded: bool,
    /// Whether the node has caught up with the leader at least once since it started, as it does
    /// for a linearizable read.
    pub has_caught_up: bool,
    /// The time since the node last knew a leader, or since it started if it has known none. Zero
    /// while it knows a leader.
    pub leaderless: Duration,
    /// Whether the node and the voters connected to it form a quorum.
    pub reaches_quorum: bool,
}

/// The decision on a request for a local backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalBackupDecision {
    /// Serve the backup, provided that the caller may read all keys in the node's state.
    Serve,
    /// Keep the request waiting. It fails if its deadline passes first.
    Wait,
    /// Refuse the request, whoever the caller is.
    Refuse,
}

impl LocalBackupConditions {
    /// Decides what to do with a request under these conditions.
    pub fn decide(self) -> LocalBackupDecision {
        let wait = if self.reaches_quorum { LEADER_WAIT_WITH_QUORUM } else { LEADER_WAIT_WITHOUT_QUORUM };
        if self.is_excluded {
            LocalBackupDecision::Refuse
        } else if self.has_caught_up || self.leaderless >= wait {
            LocalBackupDecision::Serve
        } else {
            LocalBackupDecision::Wait
        }
    }
}
