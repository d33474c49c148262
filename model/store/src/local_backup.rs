//! Decides whether a node gives a backup of its own state, which no quorum has confirmed.
//!
//! The caller is authorized against that state. A node that was down may have missed the removal
//! of the caller, so it first catches up. But such a backup is needed most when the quorum is
//! lost. So the node gives up once it has looked for a leader for long enough.

use std::time::Duration;

/// How long a node looks for a leader. It is below the default deadline of a request.
pub const LEADER_WAIT: Duration = Duration::from_secs(4);
/// The same if a quorum is connected. Its election takes long on slow links, and never ends if its
/// disks hang.
pub const ELECTION_WAIT: Duration = Duration::from_secs(30);

/// What the service knows of its node.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// Whether the node is fenced or removed. It then never learns that a user was removed.
    pub is_excluded: bool,
    /// Whether it has passed a read barrier since its start.
    pub has_caught_up: bool,
    /// The time since it last knew a leader, or else since its start. Zero if it knows one.
    pub leaderless: Duration,
    /// Whether it is a quorum together with the voters that are connected to it.
    pub reaches_quorum: bool,
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Whoever may read all keys in the node's state gets the backup.
    Give,
    /// The request waits, and fails at its deadline.
    Wait,
    /// Nobody gets a backup from this node.
    Refuse,
}

impl Facts {
    /// What becomes of a request now.
    pub fn verdict(self) -> Verdict {
        let wait = if self.reaches_quorum { ELECTION_WAIT } else { LEADER_WAIT };
        if self.is_excluded {
            Verdict::Refuse
        } else if self.has_caught_up || self.leaderless >= wait {
            Verdict::Give
        } else {
            Verdict::Wait
        }
    }
}
