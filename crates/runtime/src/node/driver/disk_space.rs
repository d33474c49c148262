//! What the node does when its disk is full.
//!
//! The store can be in three conditions:
//!
//! 1. *Enough space:* everything is accepted.
//! 2. *Tight:* nine tenths of the store's limit are in use, or its reserve is used up. The node
//!    frees its history and its log. If that cannot free enough, client writes that store values
//!    are refused with [`ClientAnswer::Full`](crate::node::ClientAnswer::Full), which is status 503
//!    over HTTP. Reads and deletes continue.
//! 3. *Full:* a commit failed for lack of space. The driver drops every uncommitted step, and
//!    restarts the replica from the stored state, as after a crash. Clients whose requests had
//!    reached the replica are told that the outcome is unknown. From then on, the driver also drops
//!    each input whose save would need as much space as the failed one, as if the network had lost
//!    the message. Saves that need less, such as those of deletes, are still tried. The replica
//!    [catches up](paxos_consensus::replica::catching_up) in memory.
//!
//! While the store is tight or full, the disk thread probes for free space
//! ([`Order::Probe`](crate::node::Order::Probe)), because other programs may free some at any time.

use super::space_credit::SpaceCredit;
use crate::StoredOf;
use crate::machine::Hosted;
use crate::storage::{SpaceClass, classify_commit_by_space_use};
use paxos_consensus::replica::catching_up::has_unstored_snapshot_data;
use std::time::{Duration, Instant};

/// The shortest and the longest pause between two probes for free space.
const SPACE_PROBE_INTERVAL_MIN: Duration = Duration::from_millis(100);
const SPACE_PROBE_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Tracks whether the store is full or nearly full ("tight"), and when to check it for free space
/// again.
pub(crate) struct DiskSpace<M: Hosted> {
    /// The store's free space and the space reserved for the leader's proposals, as the disk thread
    /// last reported them.
    pub(crate) space_credit: SpaceCredit,
    /// Set when a commit fails for lack of space, and cleared when a probe finds space.
    full: Option<OutOfSpaceState<M>>,
    /// When to check for free space next, if the store is full or nearly full.
    probe_at: Instant,
    /// The backoff between probes for free space. It doubles with each probe or commit that finds
    /// the store short of space, up to `SPACE_PROBE_INTERVAL_MAX`. It is reset to the minimum only
    /// if the store had enough space for longer than that maximum.
    pause: Duration,
}

/// What the node knows about a store after a commit has failed for lack of space.
struct OutOfSpaceState<M: Hosted> {
    /// The durable state that was last committed successfully.
    stored: StoredOf<M>,
    /// The smallest kind of save that has failed for lack of space. Smaller kinds may still fit,
    /// because the store reserves a little space for them.
    failed_class: SpaceClass,
}

impl<M: Hosted> DiskSpace<M> {
    pub(crate) fn new(space_credit: SpaceCredit, now: Instant) -> Self {
        DiskSpace {
            space_credit,
            full: None,
            probe_at: now + SPACE_PROBE_INTERVAL_MIN,
            pause: SPACE_PROBE_INTERVAL_MIN,
        }
    }

    /// Whether the store counts as full: a commit has failed for lack of space, and no later check
    /// has found free space.
    pub(crate) fn is_full(&self) -> bool {
        self.full.is_some()
    }

    /// Returns the size of the largest value that this node accepts from a client, in bytes.
    pub(crate) fn free_bytes(&self) -> u64 {
        if self.is_full() { 0 } else { self.space_credit.own_report().free }
    }

    /// Whether saving the durable state `value` is expected to fail: the store is full, and `value`
    /// needs at least as much space as a save that has failed.
    pub(crate) fn lacks_space_to_save(&self, value: &StoredOf<M>) -> bool {
        let Some(OutOfSpaceState { stored, failed_class }) = &self.full else { return false };
        // A snapshot that covers slots which the store never held may contain any amount of new
        // data, even if the log is short. Do not try to save it until a probe for free space has
        // shown that it fits.
        let covers_missed_slots = value.first() > stored.decided && !stored.accepted.contains_key(&(value.first() - 1));
        covers_missed_slots
            || classify_commit_by_space_use(stored, value, self.space_credit.grant.owed_credit) >= *failed_class
    }

    /// If the store is full, and the durable state `value` holds snapshot data or client values
    /// that the store lacks, returns `value`. The next probe for free space then checks whether
    /// that state fits.
    ///
    /// Simply trying to save the state is too costly: a failure would restart the replica, which
    /// would lose that data.
    pub(crate) fn state_awaiting_disk_space(&self, value: &StoredOf<M>) -> Option<StoredOf<M>> {
        let stored = &self.full.as_ref()?.stored;
        let owed_credit = self.space_credit.grant.owed_credit;
        (has_unstored_snapshot_data(stored, value)
            || classify_commit_by_space_use(stored, value, owed_credit) == SpaceClass::Values)
            .then(|| value.clone())
    }

    /// Records that the state `failed` did not fit in the store, which holds `stored`.
    pub(crate) fn record_out_of_space(&mut self, stored: Option<&StoredOf<M>>, failed: &StoredOf<M>, now: Instant) {
        let stored = stored.cloned().unwrap_or_default();
        let needs = classify_commit_by_space_use(&stored, failed, self.space_credit.grant.owed_credit);
        let failed_class = self.full.as_ref().map_or(needs, |full| needs.min(full.failed_class));
        self.full = Some(OutOfSpaceState { stored, failed_class });
        self.schedule_next_probe(now);
    }

    /// Records that a commit has succeeded, so that the disk now holds the state `stored`.
    pub(crate) fn record_commit(&mut self, stored: StoredOf<M>) {
        if let Some(full) = &mut self.full {
            full.stored = stored;
        }
    }

    /// Returns when to probe the store for free space, or `None` if it has enough.
    pub(crate) fn next_space_probe_at(&self) -> Option<Instant> {
        (self.is_full() || self.space_credit.is_free_space_low()).then_some(self.probe_at)
    }

    /// Records whether a probe found free space, and schedules the next probe.
    pub(crate) fn record_probe(&mut self, has_free_space: bool, now: Instant) {
        self.full.take_if(|_| has_free_space);
        self.schedule_next_probe(now);
    }

    /// Schedules the next probe for free space, and doubles the pause for the probe after it.
    fn schedule_next_probe(&mut self, now: Instant) {
        if now > self.probe_at + SPACE_PROBE_INTERVAL_MAX {
            self.pause = SPACE_PROBE_INTERVAL_MIN;
        }
        self.probe_at = now + self.pause;
        self.pause = (self.pause * 2).min(SPACE_PROBE_INTERVAL_MAX);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests need an arbitrary `Instant`")]
mod tests {
    use super::*;
    use crate::Stored;
    use crate::storage::Usage;
    use paxos_consensus::kv::Kv;
    use paxos_consensus::replica::durable::Durable;
    use paxos_consensus::replica::message::Entry;
    use std::sync::Arc;

    #[test]
    fn a_full_store_does_not_try_to_save_a_snapshot_of_missed_slots() {
        let now = Instant::now();
        let mut space = DiskSpace::<Kv>::new(SpaceCredit::default(), now);
        space.full = Some(OutOfSpaceState { stored: Arc::default(), failed_class: SpaceClass::Values });
        let mut installed = Durable::<Kv> { decided: 16, ..Durable::default() };
        installed.snapshot.applied = 16;
        let installed = Arc::new(installed);
        assert!(space.lacks_space_to_save(&installed) && space.state_awaiting_disk_space(&installed).is_some());
        let mut voted = Durable::<Kv>::default();
        voted.accepted.insert(15, voted.promised);
        space.record_commit(Arc::new(voted));
        assert!(
            !space.lacks_space_to_save(&installed),
            "the snapshot should fit, because the store already holds a vote for the snapshot's last slot"
        );
        space.record_commit(Arc::default());
        space.record_probe(true, now);
        assert!(!space.lacks_space_to_save(&installed));
    }

    #[test]
    fn a_full_store_still_tries_saves_that_need_less_space() {
        let now = Instant::now();
        let mut space = DiskSpace::new(SpaceCredit::default(), now);
        let stored: Stored = Arc::default();
        let changed = |change: fn(&mut Durable<Kv>)| {
            let mut value = Durable::clone(&stored);
            change(&mut value);
            Arc::new(value)
        };
        let metadata = changed(|value| value.incarnation += 1);
        let entry = changed(|value| drop(value.log.insert(1, Entry::Noop)));
        let snapshot = changed(|value| value.snapshot.applied = 1);
        assert!(space.free_bytes() > 0 && !space.lacks_space_to_save(&snapshot));
        space.record_out_of_space(Some(&stored), &snapshot, now);
        assert!(space.lacks_space_to_save(&snapshot) && space.free_bytes() == 0);
        assert!(!space.lacks_space_to_save(&entry) && !space.lacks_space_to_save(&metadata));
        space.record_out_of_space(Some(&stored), &entry, now);
        assert!(
            space.lacks_space_to_save(&snapshot)
                && space.lacks_space_to_save(&entry)
                && !space.lacks_space_to_save(&metadata)
        );
        space.record_out_of_space(Some(&stored), &metadata, now);
        assert!(space.lacks_space_to_save(&metadata), "metadata should not fit after a save of metadata has failed");
        let first = space.next_space_probe_at().unwrap();
        space.record_probe(false, first);
        assert!(
            space.next_space_probe_at().unwrap() - first > first - now,
            "the interval between probes for free space should grow"
        );
        space.space_credit.update_from_usage(Usage { used: 95, limit: 100 });
        space.record_probe(true, first);
        assert!(!space.is_full() && space.free_bytes() == 0, "nearly full");
        assert!(
            space.next_space_probe_at().is_some(),
            "a nearly full store should still be probed, because another program may free space"
        );
        let later = first + 3 * SPACE_PROBE_INTERVAL_MAX;
        space.record_out_of_space(Some(&stored), &metadata, later);
        assert_eq!(
            space.next_space_probe_at().unwrap() - later,
            SPACE_PROBE_INTERVAL_MIN,
            "the probe interval should be back at its minimum after a long time without probes"
        );
        space.space_credit.update_from_usage(Usage { used: 89, limit: 100 });
        space.record_probe(true, later);
        assert!(space.free_bytes() > 0 && space.next_space_probe_at().is_none());
    }
}
