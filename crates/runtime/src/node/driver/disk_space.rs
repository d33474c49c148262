//! What the node does when its disk is full.
//!
//! The store can be in three conditions:
//!
//! 1. *There is room.* Everything is accepted.
//! 2. *Tight:* nine tenths of the store's limit are in use, or its reserve is spent. The node frees
//!    its history and its log. If that cannot be enough, clients' writes that store values are
//!    refused with [`ClientAnswer::Full`](crate::node::ClientAnswer::Full), which is status 503
//!    over HTTP. Reads and deletes go on.
//! 3. *Full:* a commit failed because there was no room. The driver drops every step that was not
//!    committed, and restarts the replica from the stored value, as after a crash. Clients whose
//!    request the replica had are told that the outcome is unknown. From then on the driver also
//!    drops each input whose save would need as much room as the one that failed, as if the network
//!    had lost the message. Saves that need less, such as those of deletes, are still tried.
//!    The replica [catches up](paxos_model::replica::catching_up) in memory.
//!
//! While the store is tight or full, the disk thread looks for room
//! ([`Order::Probe`](crate::node::Order::Probe)), since other programs may free some at any time.

use super::granted::Granted;
use crate::StoredOf;
use crate::machine::Hosted;
use crate::storage::{SpaceClass, space_class};
use paxos_model::replica::catching_up::has_skipped;
use std::time::{Duration, Instant};

/// The first and the longest time between two probes.
const PROBE_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

pub(crate) struct DiskSpace<M: Hosted> {
    /// What the disk thread has last said.
    pub(crate) granted: Granted,
    /// Set from a commit that found no room until a probe finds some.
    full: Option<Full<M>>,
    /// When to probe, if the store is tight or full.
    probe_at: Instant,
    /// The backoff between probes for free space. It doubles with each probe or commit that finds
    /// the store short of space, up to the maximum in `PROBE_PAUSE`. It is reset to the minimum
    /// only if the store had room for longer than that maximum.
    pause: Duration,
}

struct Full<M: Hosted> {
    /// The value that the store holds.
    stored: StoredOf<M>,
    /// Saves are classed by how much room they need. This is the least demanding class of which a
    /// save did not fit. Saves of an even less demanding class may still fit, since the store
    /// reserves a little room for them.
    lacks: SpaceClass,
}

impl<M: Hosted> DiskSpace<M> {
    pub(crate) fn new(granted: Granted, now: Instant) -> Self {
        DiskSpace { granted, full: None, probe_at: now + PROBE_PAUSE.0, pause: PROBE_PAUSE.0 }
    }

    /// Whether the store is full, so that an input must be dropped if its save does not fit.
    pub(crate) fn is_full(&self) -> bool {
        self.full.is_some()
    }

    /// The size of the largest value that this node takes from a client.
    pub(crate) fn free(&self) -> u64 {
        if self.is_full() { 0 } else { self.granted.grant.report.free }
    }

    /// Whether the store is full, and `value` needs as much room as a save that did not fit.
    pub(crate) fn lacks_room_for(&self, value: &StoredOf<M>) -> bool {
        let Some(Full { stored, lacks }) = &self.full else { return false };
        // A snapshot of slots that the store never had may bring any number of values, whatever is
        // left in the log. Only a probe can tell whether it fits.
        let has_missed = value.first() > stored.decided && !stored.accepted.contains_key(&(value.first() - 1));
        has_missed || space_class(stored, value, self.granted.grant.owed) >= *lacks
    }

    /// `value`, if the replica has learned more than the full store could take. A probe must then
    /// say whether that fits: a save that fails would restart the replica, and lose it all.
    pub(crate) fn unsaved(&self, value: &StoredOf<M>) -> Option<StoredOf<M>> {
        let stored = &self.full.as_ref()?.stored;
        let owed = self.granted.grant.owed;
        (has_skipped(stored, value) || space_class(stored, value, owed) == SpaceClass::Values).then(|| value.clone())
    }

    /// Records that a commit of `failed` found no room in the store, which holds `stored`.
    pub(crate) fn found_full(&mut self, stored: Option<&StoredOf<M>>, failed: &StoredOf<M>, now: Instant) {
        let stored = stored.cloned().unwrap_or_default();
        let needs = space_class(&stored, failed, self.granted.grant.owed);
        let lacks = self.full.as_ref().map_or(needs, |full| needs.min(full.lacks));
        self.full = Some(Full { stored, lacks });
        self.back_off(now);
    }

    /// Records that `stored` was committed.
    pub(crate) fn committed(&mut self, stored: StoredOf<M>) {
        if let Some(full) = &mut self.full {
            full.stored = stored;
        }
    }

    /// When to probe the store for room. None if it has enough.
    pub(crate) fn next_probe(&self) -> Option<Instant> {
        (self.is_full() || self.granted.is_tight()).then_some(self.probe_at)
    }

    /// Records what a probe found.
    pub(crate) fn probed(&mut self, has_room: bool, now: Instant) {
        self.full.take_if(|_| has_room);
        self.back_off(now);
    }

    fn back_off(&mut self, now: Instant) {
        if now > self.probe_at + PROBE_PAUSE.1 {
            self.pause = PROBE_PAUSE.0;
        }
        self.probe_at = now + self.pause;
        self.pause = (self.pause * 2).min(PROBE_PAUSE.1);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
mod tests {
    use super::*;
    use crate::Stored;
    use crate::storage::Usage;
    use paxos_model::kv::Kv;
    use paxos_model::replica::durable::Durable;
    use paxos_model::replica::message::Entry;
    use std::sync::Arc;

    #[test]
    fn a_store_that_is_full_of_values_tries_no_snapshot_of_slots_that_it_has_missed() {
        let now = Instant::now();
        let mut space = DiskSpace::<Kv>::new(Granted::default(), now);
        space.full = Some(Full { stored: Arc::default(), lacks: SpaceClass::Values });
        let mut installed = Durable::<Kv> { decided: 16, ..Durable::default() };
        installed.snapshot.applied = 16;
        let installed = Arc::new(installed);
        assert!(space.lacks_room_for(&installed) && space.unsaved(&installed).is_some());
        let mut voted = Durable::<Kv>::default();
        voted.accepted.insert(15, voted.promised);
        space.committed(Arc::new(voted));
        assert!(!space.lacks_room_for(&installed), "a store that has voted in the last slot has its values");
        space.committed(Arc::default());
        space.probed(true, now);
        assert!(!space.lacks_room_for(&installed));
    }

    #[test]
    fn a_full_store_still_tries_saves_that_need_less_room() {
        let now = Instant::now();
        let mut space = DiskSpace::new(Granted::default(), now);
        let stored: Stored = Arc::default();
        let changed = |change: fn(&mut Durable<Kv>)| {
            let mut value = Durable::clone(&stored);
            change(&mut value);
            Arc::new(value)
        };
        let marks = changed(|value| value.incarnation += 1);
        let entry = changed(|value| drop(value.log.insert(1, Entry::Noop)));
        let snapshot = changed(|value| value.snapshot.applied = 1);
        assert!(space.free() > 0 && !space.lacks_room_for(&snapshot));
        space.found_full(Some(&stored), &snapshot, now);
        assert!(space.lacks_room_for(&snapshot) && space.free() == 0);
        assert!(!space.lacks_room_for(&entry) && !space.lacks_room_for(&marks));
        space.found_full(Some(&stored), &entry, now);
        assert!(space.lacks_room_for(&snapshot) && space.lacks_room_for(&entry) && !space.lacks_room_for(&marks));
        space.found_full(Some(&stored), &marks, now);
        assert!(space.lacks_room_for(&marks), "there is no room even for marks");
        let first = space.next_probe().unwrap();
        space.probed(false, first);
        assert!(space.next_probe().unwrap() - first > first - now, "it probes less and less often");
        space.granted.follow(Usage { used: 95, limit: 100 });
        space.probed(true, first);
        assert!(!space.is_full() && space.free() == 0, "nearly full");
        assert!(space.next_probe().is_some(), "another program may free space");
        let later = first + 3 * PROBE_PAUSE.1;
        space.found_full(Some(&stored), &marks, later);
        assert_eq!(space.next_probe().unwrap() - later, PROBE_PAUSE.0, "after a time with room, it soon probes again");
        space.granted.follow(Usage { used: 89, limit: 100 });
        space.probed(true, later);
        assert!(space.free() > 0 && space.next_probe().is_none());
    }
}
