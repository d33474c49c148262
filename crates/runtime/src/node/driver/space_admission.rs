//! Admits a write that adds data only if it is sure to find space.
//!
//! A write that has reached the replica can no longer be refused. If it did not fit, it would wait
//! until its deadline, and its client would not learn the outcome. So a node refuses values well
//! before the stores stop taking them, and the nodes together keep less in flight than fits in
//! between. They do not coordinate: each member uses its own share of the free space.
//!
//! The space that they share ends where a backup would be too large to restore, and where a new
//! member could not store the data.

use super::space_credit::LearnerSpace;
use super::{ReplicaDriver, is_learner};
use crate::machine::RuntimeMachine;
use crate::memory::MemoryPressure;
use crate::storage::space::budget::value_share_bytes;
use crate::storage::space::reserve::IN_FLIGHT_ENTRY_BYTES_MIN;
use crate::storage::{EtcdQuota, Usage};
use paxos_consensus::replica::Role;

/// All members together keep at most the free space divided by this number in flight. A value may
/// take twice its size on disk, and the free space is measured a commit late.
const FREE_SPACE_PER_BYTE_IN_FLIGHT: u64 = 4;

/// A member's share limits no value if it holds this many of the largest commands. One would fit;
/// the others allow for outdated measurements and reports.
const COMMANDS_IN_AMPLE_SHARE: u64 = 4;

/// Returns how much of the shared `free_bytes` a node reports as free, in bytes. It is at least 1,
/// because 0 would mean that the store is full.
///
/// Every release uses a report in two ways: it admits only smaller values, and it divides the
/// report among the members to limit the bytes in flight. Near the limit, all members may admit a
/// large value at once, so the report is one member's share. While any value fits into that share,
/// the report is the whole. Otherwise it would be divided twice, and throttle an empty store.
fn reported_free_bytes(free_bytes: u64, members: u64, command_bytes: usize) -> u64 {
    let share = value_share_bytes(free_bytes, members);
    let largest_command = command_bytes.max(IN_FLIGHT_ENTRY_BYTES_MIN) as u64;
    if share >= COMMANDS_IN_AMPLE_SHARE * largest_command { value_share_bytes(free_bytes, 1) } else { share.max(1) }
}

/// Returns how many bytes of writes each of `members` nodes may keep in flight, if a quorum reports
/// `free_bytes`.
fn in_flight_bytes_max(free_bytes: u64, members: u64) -> u64 {
    free_bytes / (FREE_SPACE_PER_BYTE_IN_FLIGHT * members)
}

/// What the driver remembers in order to admit values.
pub(super) struct SpaceAdmission {
    pub(super) quota: Option<EtcdQuota>,
    /// See [`RuntimeMachine::free_memory_bytes`].
    free_memory_bytes: u64,
    /// How many bytes of values can be added before a backup exceeds `quota`.
    free_quota_bytes: u64,
    /// The number of nodes that admit writes. At least 1.
    members: u64,
    /// The space for the values that were admitted since the resend timer last fired, in bytes.
    pub(super) admitted_since_tick: u64,
    /// Whether the log last said that values are refused.
    has_logged_refusal: bool,
}

impl Default for SpaceAdmission {
    fn default() -> SpaceAdmission {
        SpaceAdmission {
            quota: None,
            free_memory_bytes: u64::MAX,
            free_quota_bytes: u64::MAX,
            members: 1,
            admitted_since_tick: 0,
            has_logged_refusal: false,
        }
    }
}

impl<M: RuntimeMachine> ReplicaDriver<M> {
    /// Makes the node refuse values once the keys fill `quota`.
    pub(in crate::node) fn set_etcd_quota(&mut self, quota: Option<EtcdQuota>) {
        self.space_admission.quota = quota;
        self.router.health_samples.set_etcd_quota(quota);
    }

    /// Whether this node's share of the free space allows another write, beside unanswered ones
    /// that need `in_flight` bytes of space. A full node admits all writes, since it refuses values
    /// at once.
    pub(super) fn has_space_in_flight(&self, in_flight: u64) -> bool {
        let SpaceAdmission { members, admitted_since_tick, .. } = self.space_admission;
        let own = self.node.free_bytes();
        let at_quorum = self.environment.space.free_at_quorum;
        // If other nodes have much less space, this node learns of its use only once per tick.
        let uncounted = if at_quorum < own / 2 { in_flight.max(admitted_since_tick) } else { in_flight };
        let free = if self.request_constraints.lacks_memory { 0 } else { own.min(at_quorum) };
        free == 0 || uncounted <= in_flight_bytes_max(free, members)
    }

    /// Updates what a leader reports as the free space of a quorum. Call this each time the resend
    /// timer has fired.
    pub(super) fn update_space_on_tick(&mut self) {
        let must_refuse = matches!(self.state().role, Role::Leading(_)) && self.environment.holds_back_values();
        let free_at_quorum = if must_refuse { 0 } else { self.node.report().free_at_quorum };
        self.space_admission.admitted_since_tick = 0;
        self.environment.space.free_at_quorum = free_at_quorum;
        self.router.lock_space_credit().free_at_quorum = free_at_quorum;
    }

    /// Measures the applied state against the quotas. Call this when that state has changed.
    pub(super) fn measure_applied_state(&mut self) {
        let state = self.state();
        let members =
            state.executor.configurations(&self.node.replica().configurations).at(state.durable.decided).members.len();
        self.space_admission.members = members.max(1) as u64;
        self.space_admission.free_memory_bytes = M::free_memory_bytes(self.applied());
        if let Some(quota) = self.space_admission.quota {
            let used = self.applied().machine.data_etcd_bytes();
            self.space_admission.free_quota_bytes = quota.restore_limit_bytes().saturating_sub(used);
            self.environment.space.free_in_quota = quota.free_bytes(used, self.request_constraints.awaits_restore);
        }
        self.publish_free_space();
        self.log_change_of_fullness();
        self.update_learner_space();
    }

    /// Computes the free space that the members share, and passes it on to the reports for the
    /// peers.
    pub(super) fn publish_free_space(&mut self) {
        let SpaceAdmission { free_memory_bytes, free_quota_bytes, members, .. } = self.space_admission;
        let credit = &mut self.environment.space;
        let shared = credit.data_space.shared_free_bytes.min(free_quota_bytes).min(free_memory_bytes);
        // Only one node writes a restore, which was checked as a whole.
        credit.free_share = if self.request_constraints.awaits_restore {
            u64::MAX
        } else {
            reported_free_bytes(shared, members, self.request_constraints.command_bytes)
        };
        let mut published = self.router.lock_space_credit();
        published.writers = members;
        published.free_share = credit.free_share;
        published.free_in_quota = credit.free_in_quota;
        drop(published);
        self.node.limit_free_space(credit.free_bytes_max());
    }

    /// Decides whether this node, if it is a learner, has the space to become a voter.
    pub(super) fn update_learner_space(&mut self) {
        let learner_space = is_learner(self.state(), self.id).then(|| self.learner_space()).flatten();
        if std::mem::replace(&mut self.environment.space.learner_space, learner_space) != learner_space {
            self.router.lock_space_credit().learner_space = learner_space;
        }
    }

    /// Returns `None` if the node accepts values.
    fn learner_space(&self) -> Option<LearnerSpace> {
        if self.node.is_full() || self.environment.pressure == MemoryPressure::Exhausted {
            return Some(LearnerSpace::TooSmall);
        }
        if self.node.free_bytes() > 0 {
            return None;
        }
        // Nodes do not know each other's limits. But clients can fill a store only a little beyond
        // its limit, so this node's limit is lower than a quorum's if the data is far beyond it, or
        // if a quorum is far from full.
        let credit = &self.environment.space;
        let quota = self.space_admission.quota;
        let exceeds_limit = credit.data_space.live_bytes > credit.data_space.restore_limit_bytes
            || quota.is_some_and(|quota| self.applied().machine.data_etcd_bytes() > quota.restore_limit_bytes());
        let store_limit = self.router.health_samples.disk_space().0.limit;
        let limit = quota.map_or(store_limit, |quota| quota.bytes().min(store_limit));
        let is_quorum_nearly_full = credit.free_at_quorum <= limit / 12;
        Some(if is_quorum_nearly_full && !exceeds_limit {
            LearnerSpace::AsFullAsQuorum
        } else {
            LearnerSpace::TooSmall
        })
    }

    /// Logs when the node begins or ceases to refuse values.
    pub(super) fn log_change_of_fullness(&mut self) {
        let is_refusing = self.node.free_bytes() == 0;
        if std::mem::replace(&mut self.space_admission.has_logged_refusal, is_refusing) == is_refusing {
            return;
        }
        if !is_refusing {
            tracing::info!("the store has free space again");
            return;
        }
        let Usage { used, limit } = match self.space_admission.quota {
            Some(quota) if self.environment.space.free_in_quota == 0 => {
                Usage { used: self.applied().machine.data_etcd_bytes(), limit: quota.bytes() }
            }
            _ => self.router.health_samples.disk_space().0,
        };
        tracing::warn!(used, limit, "the store is nearly full: writes are refused, except deletes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_writes_in_flight_fit_even_if_every_member_adds_its_largest_value() {
        for members in [1, 2, 3, 5, 9, 64] {
            for command in [2 * MIB, 10 * MIB, 32 * MIB] {
                for free in (1..20_000).map(|mib| mib * MIB) {
                    let reported = reported_free_bytes(free, members, command as usize);
                    let per_member = in_flight_bytes_max(reported, members) + reported.min(command);
                    assert!(members * per_member <= free, "{members} members, {free} bytes, commands of {command}");
                }
            }
        }
    }

    #[test]
    fn the_members_of_an_empty_store_may_keep_a_fifth_of_it_in_flight() {
        for members in [1, 2, 3, 5, 9] {
            let reported = reported_free_bytes(450 * MIB, members, 0);
            assert_eq!(members * in_flight_bytes_max(reported, members), 90 * MIB, "{members} members");
        }
    }

    #[test]
    fn a_store_without_shared_space_does_not_report_that_it_is_full() {
        assert_eq!(reported_free_bytes(0, 3, 0), 1);
    }
}
