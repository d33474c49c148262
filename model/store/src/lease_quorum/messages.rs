//! What nodes ask voters about marked leases, and what the voters answer. Other releases read these
//! types, so variants may only be added at the end.

use crate::limits::LEASE_BATCH_MAX;
use crate::{Caller, Expiry, Lease, LeaseId};
use paxos_consensus::replica::ballot::Slot;
use serde::{Deserialize, Serialize};

/// A question to all voters.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Question {
    /// Asks to restart the timers of leases.
    Renew {
        /// The credentials of the client, which each voter authorizes.
        caller: Caller,
        /// The leases to renew. Without any, the question only finds out whether a quorum answers.
        leases: Vec<LeaseId>,
    },
    /// Asks for consent to expiries, because the asking voter's timers have run out.
    Consent {
        /// The leases, each with its serial number.
        expiries: Vec<Expiry>,
        /// The most time that one of those timers has left uncounted, in milliseconds. At all other
        /// times since it began, there was a quorum.
        uncounted_ms: u64,
    },
    /// Asks how much time a lease has left.
    Remaining {
        /// The ID of the lease.
        id: LeaseId,
        /// The lease in the state of the node that asks. A voter may lag behind that state.
        lease: Lease,
    },
}

impl Question {
    /// Returns the number of leases that the question is about. An answer has a verdict for each.
    pub fn lease_count(&self) -> usize {
        match self {
            Question::Renew { leases, .. } => leases.len(),
            Question::Consent { expiries, .. } => expiries.len(),
            Question::Remaining { .. } => 1,
        }
    }

    /// Whether the question is within the limit on its size.
    pub fn is_valid(&self) -> bool {
        self.lease_count() <= LEASE_BATCH_MAX
    }
}

/// A set of voters, between two changes of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The slot at which it took effect. That tells it from an earlier one with the same voters.
    pub since: Slot,
    /// The number of voters.
    pub voters: usize,
}

/// A voter's answer to a [`Question`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoterAnswer {
    /// The membership in which the sender votes. `None` if it may neither renew nor consent now.
    pub membership: Option<Membership>,
    /// The verdict on each lease, in the order of the question. A missing one is a refusal.
    pub verdicts: Vec<Verdict>,
    /// The voter will never again renew this serial number in memory, nor a lower one.
    pub floor: Option<u64>,
}

/// What a voter says about one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// The voter has done nothing. It gives no reason, because only the log may tell a client that
    /// a lease is missing or that a permission is.
    Refused,
    /// The voter has restarted its timer for this serial number of the lease.
    Renewed(Lease),
    /// The voter's timer has run out, and it will never renew that serial number in memory.
    Consented,
    /// The voter can consent in this many milliseconds.
    Remaining(u64),
    /// The answer to a [`Question::Remaining`].
    Timer {
        /// The time that the voter's timer has left, in milliseconds.
        remaining_ms: u64,
        /// The time that has passed since the timer began, and has not counted.
        uncounted_ms: u64,
    },
}
