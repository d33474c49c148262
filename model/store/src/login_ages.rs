//! Bounds the age of a login by its position in the log, so that the nodes' clocks need not agree.
//!
//! A login writes a log entry, and its token names the slot after that entry. Each node runs read
//! barriers, and times them with its own monotonic clock. A token is younger than a barrier that
//! did not see its entry, and older than one that did. Wall clocks only choose an age between these
//! bounds.

use super::LoginLifetime;
use crate::coverage::StorePoint;
use paxos_consensus::replica::ballot::Slot;
use std::collections::VecDeque;

/// A linearizable read barrier that has passed, with the times at which it began and ended, in
/// milliseconds since the node's start.
#[derive(Clone, Copy, Debug)]
pub struct TimedBarrier {
    /// The time at which the barrier began.
    pub began: u64,
    /// The time by which the barrier had passed.
    pub passed: u64,
    /// The node's first unapplied slot when the barrier had passed.
    pub applied: Slot,
}

/// The recent read barriers of one node, oldest first. They show when each slot was applied, which
/// bounds the age of a login at that slot. They are lost in a restart.
#[derive(Clone, Debug, Default)]
pub struct LoginAges(VecDeque<TimedBarrier>);

impl LoginAges {
    /// Appends `barrier`. Of the barriers that are older than `lifetime`, keeps only the newest.
    pub fn record_barrier(&mut self, barrier: TimedBarrier, lifetime: LoginLifetime) {
        let expired = self.0.partition_point(|old| !lifetime.is_token_valid(barrier.passed - old.passed, None));
        StorePoint::OldBarriersDropped.hit_if(expired > 1);
        self.0.drain(..expired.saturating_sub(1));
        self.0.push_back(barrier);
    }

    /// Returns the age in milliseconds of a login token. `slot` is the slot after the login's log
    /// entry, and `by_wall_clocks` is the age according to the nodes' wall clocks, which may be
    /// wrong. That age is corrected if necessary: the login is younger than each read barrier that
    /// ended before its entry was applied, and older than each later barrier.
    pub fn age(&self, now: u64, slot: Slot, by_wall_clocks: u64) -> u64 {
        let earlier = self.0.partition_point(|barrier| barrier.applied < slot);
        let least = self.0.get(earlier).map_or(0, |next| now - next.passed);
        let most = earlier.checked_sub(1).map_or(u64::MAX, |last| now - self.0[last].began);
        StorePoint::LoginOlderThanClocks.hit_if(by_wall_clocks < least);
        StorePoint::LoginYoungerThanClocks.hit_if(by_wall_clocks > most);
        by_wall_clocks.min(most).max(least)
    }
}
