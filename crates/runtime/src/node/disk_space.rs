//! What the node does when its disk is full.
//!
//! The store can be in three conditions:
//!
//! 1. *There is room.* Everything is accepted.
//! 2. *Nearly full:* nine tenths of the store's limit are in use. Clients' writes that store values
//!    are refused with [`ClientAnswer::Full`](super::ClientAnswer::Full), which is status 503 over
//!    HTTP. Reads and deletes go on.
//! 3. *Full:* a commit failed because there was no room. The driver drops every step that was not
//!    committed, and restarts the replica from the stored value, as after a crash. Clients whose
//!    request the replica had are told that the outcome is unknown. From then on the driver also
//!    drops each input whose save would need as much room as the one that failed, as if the network
//!    had lost the message. Saves that need less, such as those of deletes, are still tried.
//!
//! While the store is full, the disk thread looks for room at growing intervals
//! ([`Order::Probe`](super::Order::Probe)). Once it finds some, everything is accepted again, up to
//! the limit for "nearly full".

use crate::machine::Hosted;
use crate::storage::{self, SpaceClass, Usage, space_class};
use crate::{RequestOf, StoredOf};
use std::time::{Duration, Instant};

/// The first and the longest time between two probes of a full store.
const PROBE_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

pub(super) struct DiskSpace<M: Hosted> {
    usage: Usage,
    /// Set from a commit that found no room until a probe finds some.
    full: Option<Full<M>>,
    /// The backoff between probes for free space. It doubles whenever a probe or a commit finds the
    /// store full, up to the maximum in `PROBE_PAUSE`. It is reset to the minimum only if the store
    /// had room for longer than that maximum before it filled up again.
    pause: Duration,
    /// When a probe last found room, if no commit has failed since.
    room_since: Option<Instant>,
}

struct Full<M: Hosted> {
    /// When to probe for room.
    until: Instant,
    /// The value that the store holds.
    stored: StoredOf<M>,
    /// Saves are classed by how much room they need. This is the least demanding class of which a
    /// save did not fit. Saves of an even less demanding class may still fit, since the store
    /// reserves a little room for them.
    lacks: SpaceClass,
}

impl<M: Hosted> DiskSpace<M> {
    pub(super) fn new(usage: Usage) -> Self {
        DiskSpace { usage, full: None, pause: PROBE_PAUSE.0, room_since: None }
    }

    /// Whether the store is full, so that an input must be dropped if its save does not fit.
    pub(super) fn is_full(&self) -> bool {
        self.full.is_some()
    }

    /// Whether clients' writes that bring values are refused.
    pub(super) fn refuses_values(&self) -> bool {
        self.is_full() || self.usage.is_nearly_full()
    }

    /// Whether `request` is refused because it brings values.
    pub(super) fn refuses(&self, request: &RequestOf<M>) -> bool {
        let brings_values = match request {
            RequestOf::<M>::Write { act, .. } => storage::brings_values::<M>(act),
            RequestOf::<M>::Read(_) | RequestOf::<M>::LocalRead(_) => false,
        };
        brings_values && self.refuses_values()
    }

    /// Whether the store is full, and `value` needs as much room as a save that did not fit.
    pub(super) fn lacks_room_for(&self, value: &StoredOf<M>) -> bool {
        self.full.as_ref().is_some_and(|full| space_class(&full.stored, value) >= full.lacks)
    }

    /// Records that a commit of `failed` found no room in the store, which holds `stored`.
    pub(super) fn found_full(&mut self, stored: Option<&StoredOf<M>>, failed: &StoredOf<M>, now: Instant) {
        let stored = stored.cloned().unwrap_or_default();
        let needs = space_class(&stored, failed);
        let lacks = self.full.as_ref().map_or(needs, |full| needs.min(full.lacks));
        if self.room_since.take().is_some_and(|since| now.duration_since(since) > PROBE_PAUSE.1) {
            self.pause = PROBE_PAUSE.0;
        }
        self.full = Some(Full { until: now + self.pause, stored, lacks });
        self.pause = (self.pause * 2).min(PROBE_PAUSE.1);
    }

    /// Records that `stored` was committed.
    pub(super) fn committed(&mut self, stored: StoredOf<M>, usage: Usage) {
        if let Some(full) = &mut self.full {
            full.stored = stored;
        }
        self.note(usage);
    }

    fn note(&mut self, usage: Usage) {
        if usage.is_nearly_full() && !self.usage.is_nearly_full() {
            tracing::warn!(
                used = usage.used,
                limit = usage.limit,
                "the store is nearly full: writes are refused, except deletes"
            );
        }
        self.usage = usage;
    }

    /// When to probe the store for room. None if it is not full.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.full.as_ref().map(|full| full.until)
    }

    /// Records what a probe found.
    pub(super) fn probed(&mut self, has_room: bool, usage: Usage, now: Instant) {
        self.note(usage);
        if has_room {
            tracing::info!("the store has free space again");
            self.full = None;
            self.room_since = Some(now);
        } else if let Some(full) = &mut self.full {
            full.until = now + self.pause;
            self.pause = (self.pause * 2).min(PROBE_PAUSE.1);
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "any moment will do, and there is no other way to have one")]
mod tests {
    use super::*;
    use crate::Stored;
    use paxos_model::kv::Kv;
    use paxos_model::replica::durable::Durable;
    use paxos_model::replica::message::Entry;
    use std::sync::Arc;

    #[test]
    fn a_full_store_still_tries_saves_that_need_less_room() {
        let now = Instant::now();
        let mut space = DiskSpace::new(Usage { used: 10, limit: 100 });
        let stored: Stored = Arc::default();
        let changed = |change: fn(&mut Durable<Kv>)| {
            let mut value = Durable::clone(&stored);
            change(&mut value);
            Arc::new(value)
        };
        let marks = changed(|value| value.incarnation += 1);
        let entry = changed(|value| drop(value.log.insert(1, Entry::Noop)));
        let snapshot = changed(|value| value.snapshot.applied = 1);
        assert!(!space.refuses_values() && !space.lacks_room_for(&snapshot));
        space.found_full(Some(&stored), &snapshot, now);
        assert!(space.lacks_room_for(&snapshot) && space.refuses_values());
        assert!(!space.lacks_room_for(&entry) && !space.lacks_room_for(&marks));
        space.found_full(Some(&stored), &entry, now);
        assert!(space.lacks_room_for(&snapshot) && space.lacks_room_for(&entry) && !space.lacks_room_for(&marks));
        space.found_full(Some(&stored), &marks, now);
        assert!(space.lacks_room_for(&marks), "there is no room even for marks");
        let first = space.next_probe().unwrap();
        space.probed(false, Usage { used: 95, limit: 100 }, first);
        assert!(space.next_probe().unwrap() - first > first - now, "it probes less and less often");
        space.probed(true, Usage { used: 95, limit: 100 }, first);
        assert!(!space.is_full() && space.refuses_values(), "nearly full");
        let later = first + 2 * PROBE_PAUSE.1;
        space.found_full(Some(&stored), &marks, later);
        assert_eq!(space.next_probe().unwrap() - later, PROBE_PAUSE.0, "after a time with room, it soon probes again");
        space.probed(true, Usage { used: 95, limit: 100 }, later);
        space.committed(stored, Usage { used: 89, limit: 100 });
        assert!(!space.refuses_values());
    }
}
