//! The rules that the simulator adds to those of the [checker](crate::checker), and the known
//! faults that break some of them.

use serde::{Deserialize, Serialize};
use std::fmt;

// What clients and operators see.
pub const NEW_WATCH: &str = "a watch misses no write that was sent after its request arrived";
pub const ANSWERED: &str = "with a healthy quorum, each request is done or refused in bounded time";
pub const LEADER: &str = "a connected majority names a leader in bounded time";
pub const VOTES: &str = "a member that has caught up votes";
pub const ADMINISTRATION: &str = "once faults end, each change of members, users or the level completes";
pub const PROGRESS: &str = "once faults end, every node makes progress and reaches the same state";
pub const STAYS_UP: &str = "no healthy node ends, panics or is fenced";
pub const EXCLUDED: &str = "a node that has lost its disk answers no request";
pub const LOCKS: &str = "a lock has one holder at a time";
pub const RESTORE: &str = "a restore or a recovery brings back all keys";
pub const VALID_ANSWERS: &str = "every answer is valid";

// What nodes store, send and apply.
pub const AGREEMENT: &str = "agreement";
pub const EQUAL_STATES: &str = "equal states";
pub const DURABLE: &str = "durable before visible";
pub const SYNCED: &str = "synced before applied";
pub const STORED: &str = "what was committed is stored";
pub const ONE_CLUSTER: &str = "no second cluster";

/// A fault of the product that is known and not fixed yet. Its violations are counted, and fail no
/// run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KnownFault {
    /// A watch begins only after a round trip to a quorum, and skips the writes until then.
    WatchSkipsWrites,
    /// A voter that is far behind wins the election, and leads only once it has caught up.
    LaggingCandidate,
    /// A put that just misses the space in the store waits until its deadline.
    FullStoreLeavesPutsOpen,
    /// A new member whose store is full is not promoted.
    FullLearnerStaysLearner,
}

impl KnownFault {
    pub const ALL: [KnownFault; 4] = [
        KnownFault::WatchSkipsWrites,
        KnownFault::LaggingCandidate,
        KnownFault::FullStoreLeavesPutsOpen,
        KnownFault::FullLearnerStaysLearner,
    ];

    pub fn name(self) -> &'static str {
        match self {
            KnownFault::WatchSkipsWrites => "watch-skips-writes",
            KnownFault::LaggingCandidate => "lagging-candidate",
            KnownFault::FullStoreLeavesPutsOpen => "full-store-leaves-puts-open",
            KnownFault::FullLearnerStaysLearner => "full-learner-stays-learner",
        }
    }
}

/// A broken rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Violation {
    pub rule: String,
    pub why: String,
    /// The known fault that explains the violation, if any.
    pub expected_as: Option<KnownFault>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.expected_as {
            Some(fault) => write!(f, "expected failure {}: {}: {}", fault.name(), self.rule, self.why),
            None => write!(f, "violated: {}: {}", self.rule, self.why),
        }
    }
}
