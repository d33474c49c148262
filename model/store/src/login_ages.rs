//! Bounds the age of a login token by its position in the log, so that the nodes' clocks need not
//! agree.
//!
//! A login writes a log entry, and its token contains the slot after that entry. Each node runs
//! read barriers (linearizable reads), and times them with its own monotonic clock. If a barrier
//! did not see the entry, the login happened after that barrier began. If a barrier saw the entry,
//! the login happened before that barrier ended. The age according to the wall clocks is clamped to
//! these bounds.

use super::LoginLifetime;
use crate::coverage::StoreCoveragePoint;
use paxos_consensus::replica::ballot::Slot;
use std::collections::VecDeque;

/// A completed linearizable read (a read barrier), with its start and end times in milliseconds
/// since the node started.
#[derive(Clone, Copy, Debug)]
pub struct ReadBarrierTimes {
    /// The time at which the barrier began.
    pub began: u64,
    /// The time by which the read barrier had completed.
    pub passed: u64,
    /// The first slot that the node had not yet applied when the read barrier completed.
    pub applied: Slot,
}

/// The recent read barriers of one node, oldest first. They show when each slot was applied, which
/// bounds the age of a login at that slot. They are lost in a restart.
#[derive(Clone, Debug, Default)]
pub struct LoginAgeEstimator(VecDeque<ReadBarrierTimes>);

impl LoginAgeEstimator {
    /// Records a completed read barrier. Drops the barriers that are older than a login token's
    /// `lifetime`, except the newest of them.
    pub fn record_barrier(&mut self, barrier: ReadBarrierTimes, lifetime: LoginLifetime) {
        let expired = self.0.partition_point(|old| !lifetime.is_token_valid(barrier.passed - old.passed, None));
        StoreCoveragePoint::OldBarriersDropped.hit_if(expired > 1);
        self.0.drain(..expired.saturating_sub(1));
        self.0.push_back(barrier);
    }

    /// Returns the age of a login token, in milliseconds. `by_wall_clocks` is the age according to
    /// the nodes' wall clocks, which may be wrong. So it is clamped to the period in which this
    /// node saw the login's log entry appear. `slot` is the slot after that entry.
    pub fn token_age_ms(&self, now: u64, slot: Slot, by_wall_clocks: u64) -> u64 {
        let earlier = self.0.partition_point(|barrier| barrier.applied < slot);
        let least = self.0.get(earlier).map_or(0, |next| now - next.passed);
        let most = earlier.checked_sub(1).map_or(u64::MAX, |last| now - self.0[last].began);
        StoreCoveragePoint::LoginOlderThanClocks.hit_if(by_wall_clocks < least);
        StoreCoveragePoint::LoginYoungerThanClocks.hit_if(by_wall_clocks > most);
        by_wall_clocks.min(most).max(least)
    }
}
