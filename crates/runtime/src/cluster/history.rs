//! Frees what the store of feature level 2 keeps of the past.
//!
//! - The leader sweeps what is compacted, and forgets idempotency keys after the session timeout.
//! - Any node that is short of space compacts, since a delete alone frees none. So does one whose
//!   store is so small that the history would fill it before reaching its own limit. A follower
//!   that cannot even hold the present keys leaves the history to the others, and one whose disk
//!   stays full compacts only now and then.
//! - If a retention is set, the history may fill the store. Then its oldest part goes.
//! - A client's compaction keeps the values that its own revision has deleted. If they are many,
//!   the leader compacts that revision, too.

use super::maintenance::{Limits, Samples, submit};
use crate::node::NodeHandle;
use crate::storage::Usage;
use paxos_model::mvcc::{Maintenance, Mvcc, Revision};
use paxos_model::replica::message::Act;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between two compactions while values wait for the space of the history.
const SHORT_PAUSE: Duration = Duration::from_millis(200);
/// A full follower compacts for this time, and then again after deletes or after [`RETRY_PAUSE`].
const TRY_TIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(300);
/// The time in which a nearly full store frees the space of its log, or of a trim.
const FREEING_TIME: Duration = Duration::from_secs(1);
/// How long the revision of a client's compaction stays readable in any case.
const LEFTOVER_TIME: Duration = Duration::from_secs(5);
/// It stays for good unless it has deleted so many bytes, and a quarter of what the keys take.
const LEFTOVER_BYTES_MIN: u64 = 16 << 20;

/// Keeps one full disk from keeping the history of all nodes empty, which would end their paged
/// listings and resumed watches. It holds the size of the keys when the last try began.
#[derive(Default)]
struct Tries(Option<(u64, Instant)>);

impl Tries {
    fn allow(&mut self, is_full_follower: bool, present_bytes: u64, now: Instant) -> bool {
        self.0.take_if(|(bytes, begun)| !is_full_follower || present_bytes < *bytes || now >= *begun + RETRY_PAUSE);
        !is_full_follower || now < self.0.get_or_insert((present_bytes, now)).1 + TRY_TIME
    }
}

/// Since when the store has been nearly full without a trim.
#[derive(Default)]
struct Overflow(Option<Instant>);

impl Overflow {
    /// The bytes of history that must go in spite of a retention, to leave a fifth of the store
    /// free. The log goes first, unless the store is beyond its limit.
    fn excess(&mut self, usage: Usage, now: Instant) -> Option<u64> {
        self.0 = usage.is_nearly_full().then(|| self.0.unwrap_or(now));
        self.0.take_if(|since| now >= *since + FREEING_TIME || usage.used > usage.limit)?;
        Some(usage.used - usage.limit / 5 * 4)
    }
}

/// The revision of the last compaction by a client, and when to look at what it has left.
#[derive(Default)]
struct Leftover(Revision, Option<Instant>);

impl Leftover {
    /// Frees the values that this revision has deleted, if that is due and worth the revision.
    async fn free(&mut self, node: &NodeHandle<Mvcc>, store: &Mvcc) {
        if self.0 != store.compacted_by_client() {
            *self = Leftover(store.compacted_by_client(), Some(Instant::now() + LEFTOVER_TIME));
        }
        if self.0 != store.compacted() || self.1.is_none_or(|due| Instant::now() < due) {
            return;
        }
        let (store, least) = (store.clone(), LEFTOVER_BYTES_MIN.max(store.present_bytes() / 4));
        let bytes = tokio::task::spawn_blocking(move || store.compacted_revision_bytes()).await;
        if bytes.unwrap_or(0) < least || maintain(node, Maintenance::Trim(self.0)).await {
            self.1 = None;
        }
    }
}

/// Runs until the task is aborted.
pub(super) async fn run(node: &NodeHandle<Mvcc>, limits: Limits, store_bytes_max: u64) {
    let mut serials = Samples::default();
    let (mut earlier_revision, mut leftover) = (None, Leftover::default());
    let (mut has_swept, mut tries, mut overflow) = (false, Tries::default(), Overflow::default());
    loop {
        if !has_swept {
            pause(node, Samples::pause(&limits)).await;
        }
        let is_after_sweep = std::mem::take(&mut has_swept);
        let Ok(state) = node.applied_states().next().await else { continue };
        let store = &state.machine;
        let (leads, full) = {
            let status = node.status();
            let status = status.borrow();
            (status.role == "leader", status.full)
        };
        let (usage, room) = node.vitals().space();
        let is_tight = full || room.is_some_and(|room| room.is_tight);
        let forget = serials
            .timed_out(Instant::now(), store.last_serial(), &limits)
            .filter(|serial| leads && store.oldest_remembered().is_some_and(|oldest| oldest <= *serial));
        let is_outgrown = !leads && full && store.present_bytes() > usage.limit;
        let may_help = tries.allow(!leads && full, store.present_bytes(), Instant::now()) && !is_outgrown;
        // Watchers that keep up have had a pause to read what is trimmed.
        let last = if is_after_sweep { None } else { earlier_revision.replace(store.revision()) };
        let lacks_disk = is_tight && (usage.limit < store_bytes_max || !usage.is_nearly_full());
        let trim = match last.filter(|_| may_help && store.history_bytes() > 0) {
            Some(last) if node.vitals().has_retention() && !full && !lacks_disk => {
                let excess = overflow.excess(usage, Instant::now()).filter(|_| !store.needs_sweep());
                excess.map(|bytes| store.revision_that_frees(bytes, last))
            }
            last => last.filter(|_| is_tight || store.history_bytes() > store_bytes_max.min(usage.limit) / 3),
        };
        let trim = trim.filter(|revision| *revision >= store.compacted() || store.needs_sweep());
        let needs_sweep = store.needs_sweep();
        if leads {
            leftover.free(node, store).await;
        }
        drop(state);
        if let Some(serial) = forget {
            maintain(node, Maintenance::Forget(serial)).await;
        }
        if let Some(revision) = trim
            && maintain(node, Maintenance::Trim(revision)).await
        {
            tracing::info!(revision, "the store is nearly full: compacted the history");
            node.vitals().note_forced_trim(revision, false);
        }
        has_swept = leads && needs_sweep && maintain(node, Maintenance::Sweep).await;
    }
}

/// Waits for `time`, or less if values wait for space.
async fn pause(node: &NodeHandle<Mvcc>, time: Duration) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        sleep(SHORT_PAUSE.min(time)).await;
        if node.vitals().space().1.is_some_and(|room| room.is_tight && room.free > 0) {
            return;
        }
    }
}

/// Returns whether the command is known to be applied.
async fn maintain(node: &NodeHandle<Mvcc>, maintenance: Maintenance) -> bool {
    submit(node, Act::Apply(maintenance.into())).await.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_stays_full_compacts_only_after_deletes_or_a_long_time() {
        let (mut tries, start) = (Tries::default(), Instant::now());
        let steps =
            [(true, 9, 0), (true, 9, 6), (true, 12, 7), (true, 8, 8), (true, 8, 14), (true, 8, 308), (false, 8, 320)];
        let allowed =
            steps.map(|(is_full, bytes, seconds)| tries.allow(is_full, bytes, start + Duration::from_secs(seconds)));
        assert_eq!(allowed, [true, false, false, true, false, true, true]);
    }
}
