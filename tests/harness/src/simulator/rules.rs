//! The rules that the simulator adds to those of the [checker](crate::checker).

use serde::{Deserialize, Serialize};
use std::fmt;

// What clients and operators see.
pub const ANSWERED: &str = "with a healthy quorum, each request is done or refused in bounded time";
pub const LEADER: &str = "a connected majority names a leader in bounded time";
pub const FAILOVER: &str = "an ordinary failover takes about one election timeout";
pub const FIRST_REQUEST: &str = "a request waits while its cluster forms or migrates";
pub const VOTES: &str = "a member that has caught up votes";
pub const ADMINISTRATION: &str = "once faults end, each change of members, users or the level completes";
pub const KEEPS_QUORUM: &str = "a change of members that would lose the quorum is refused";
pub const PROGRESS: &str = "once faults end, every node makes progress and reaches the same state";
pub const STAYS_UP: &str = "no healthy node ends, panics or is fenced";
pub const EXCLUDED: &str = "a node that is removed or has a wrong disk finds out, and answers no request";
pub const LOCKS: &str = "a lock has one holder at a time";
pub const STALLED_DISKS: &str = "a session outlives stalled disks";
pub const LEASE_LASTS: &str = "a lease lasts its TTL through a fault at its expiry";
pub const RESTORE: &str = "a restore or a recovery brings back all keys";
pub const FRESH_READS: &str = "a read sees every write that was answered before it began";
pub const LOCAL_READS: &str = "local reads never go back";
pub const OUTCOMES: &str = "a write is applied once if it is done, never if it is refused, and never twice";
pub const EXACTLY_ONCE: &str = "a write that is retried safely is applied once";
pub const WATCHES: &str = "a watch gets the events from its start on once, in order and in time";
pub const LONG_POLLS: &str = "a wait for a key ends with its next write, and not before";
pub const REFERENCE_STORE: &str = "calls are answered and refused as by the reference store";
pub const CHANGES: &str = "each change of the store is one request or an expiry";
pub const LEASE_PROMISES: &str = "a lease lasts its TTL from each acknowledged renewal";
pub const PERMISSIONS: &str = "a user may do exactly what its roles allow";
pub const DIAGNOSIS: &str = "the diagnosis notices a member that is down, and raises no false alarm";
pub const NO_FALSE_COPY: &str = "no log says that a node runs on a copy of its disk unless it does";
pub const GOODPUT: &str = "goodput: requests succeed on slow links and disks";
pub const LEADER_STAYS: &str = "load and a partial partition depose no leader";
pub const TRAFFIC: &str = "a value is not sent much more often than it must be";
pub const VALID_ANSWERS: &str = "every answer is valid";

// What nodes store, send and apply.
pub const AGREEMENT: &str = "agreement";
pub const PROMISES: &str = "no vote below a promise";
pub const EQUAL_STATES: &str = "equal states";
pub const DURABLE: &str = "durable before visible";
pub const SYNCED: &str = "synced before applied";
pub const STORED: &str = "what was committed is stored";
pub const ONE_CLUSTER: &str = "no second cluster";

/// A broken rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Violation {
    pub rule: String,
    pub why: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "violated: {}: {}", self.rule, self.why)
    }
}
