//! Batches frequent lease renewals, so that many of them enter the log together and share one disk
//! sync.
//!
//! A delay helps only while more renewals keep arriving. It would merely slow down clients that
//! wait for each response before they send the next renewal. So a batch ends early when renewals
//! stop arriving, and batching then pauses. The pause grows each time this happens in a row.

use parking_lot::{Mutex, MutexGuard};
use paxos_store::LeaseId;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Batching starts after this many renewals in close succession.
const RENEWALS_TO_START_BATCHING: u32 = 8;
/// How long batching pauses after a batch has ended early because no renewal joined it for an idle
/// timeout. Each element is a multiple of that timeout. The first element applies after one early
/// ending, the second after two in a row, and so on; the last one applies to all longer runs.
const BATCHING_PAUSE_MULTIPLIERS: [u32; 4] = [1, 4, 16, 32];

/// Collects lease renewals that arrive in close succession into batches.
#[derive(Default)]
pub(super) struct RenewalBatcher(Mutex<BatcherState>);

/// The recent history of renewals, from which the batcher decides whether to delay the next one.
#[derive(Default)]
struct BatcherState {
    /// When the last renewal arrived, and for which lease.
    last: Option<(Instant, LeaseId)>,
    /// How many renewals have arrived in close succession.
    streak: u32,
    batch: Option<RenewalBatch>,
    /// How many batches in a row have ended early because no more renewals arrived.
    early_endings: usize,
    paused_until: Option<Instant>,
}

struct RenewalBatch {
    begin: Instant,
    last_joined: Instant,
    end: Instant,
    /// Dropping this sender releases the waiting renewals.
    release: watch::Sender<()>,
}

/// A handle with which a renewal waits for its batch to be released.
pub(crate) struct RenewalDelay<'a> {
    renewals: &'a RenewalBatcher,
    /// This channel closes when the batch is released.
    release: watch::Receiver<()>,
}

impl BatcherState {
    /// Releases the renewals in the open batch if its time is up, or if no renewal has joined it
    /// for a while. Otherwise returns the time at which the batch will be due for release.
    fn release_batch_if_due(&mut self, now: Instant) -> Option<Instant> {
        let &RenewalBatch { begin, last_joined, end, .. } = self.batch.as_ref()?;
        let idle_timeout = (end - begin) / 2;
        let due = end.min(last_joined + idle_timeout);
        if now < due {
            return Some(due);
        }
        self.batch = None;
        let ended_early = due < end;
        self.paused_until = ended_early.then(|| {
            due + idle_timeout
                * BATCHING_PAUSE_MULTIPLIERS[self.early_endings.min(BATCHING_PAUSE_MULTIPLIERS.len() - 1)]
        });
        self.early_endings = if ended_early { self.early_endings + 1 } else { 0 };
        None
    }
}

impl RenewalBatcher {
    fn lock(&self) -> MutexGuard<'_, BatcherState> {
        self.0.lock()
    }

    /// Adds the renewal of lease `id` to the open batch, where it waits for at most `wait_max`.
    /// Opens a batch if renewals are frequent. Returns `None` if the renewal should proceed at
    /// once.
    pub(super) fn add_renewal(&self, id: LeaseId, wait_max: Duration, now: Instant) -> Option<RenewalDelay<'_>> {
        let mut arrivals = self.lock();
        arrivals.release_batch_if_due(now);
        let (before, _) = arrivals.last.replace((now, id)).filter(|(_, other)| *other != id)?;
        arrivals.streak = if now < before + wait_max / 2 { arrivals.streak.saturating_add(1) } else { 0 };
        let is_frequent =
            arrivals.streak >= RENEWALS_TO_START_BATCHING && arrivals.paused_until.is_none_or(|end| end <= now);
        let end = now + wait_max;
        if is_frequent && arrivals.batch.is_none() {
            arrivals.batch =
                Some(RenewalBatch { begin: now, last_joined: now, end, release: watch::Sender::default() });
        }
        let batch = arrivals.batch.as_mut()?;
        batch.last_joined = now;
        batch.end = batch.end.min(end);
        Some(RenewalDelay { renewals: self, release: batch.release.subscribe() })
    }
}

impl RenewalDelay<'_> {
    /// Waits until the batch is released. Cancel safe: the future may be dropped and created again.
    pub(crate) async fn wait(&mut self) {
        while self.release.has_changed().is_ok() {
            let Some(due) = self.renewals.lock().release_batch_if_due(Instant::now()) else { return };
            let _ = timeout_at(due, self.release.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MS: u64 = 300;

    #[derive(Debug, PartialEq)]
    struct Totals {
        renewals: i64,
        syncs: u32,
        longest_wait_ms: u64,
    }

    /// Simulates 10 s in which a renewal begins every `gap_ms`, unless all `clients` are waiting
    /// for responses. The renewals cycle through `leases` different leases.
    fn simulate(gap_ms: u64, clients: usize, leases: i64) -> Totals {
        let renewals = RenewalBatcher::default();
        let start = Instant::now();
        let mut waiting = Vec::new();
        let mut count = 0;
        let mut syncs = 0;
        let mut longest = 0;
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            renewals.lock().release_batch_if_due(now);
            if ms % gap_ms == 0 && waiting.len() < clients {
                waiting.push((ms, renewals.add_renewal(count % leases, Duration::from_millis(WAIT_MS), now)));
                count += 1;
            }
            let before = waiting.len();
            longest = waiting.first().map_or(0, |(since, _)| ms - since).max(longest);
            waiting.retain(|(_, delay)| delay.as_ref().is_some_and(|delay| delay.release.has_changed().is_ok()));
            syncs += u32::from(waiting.len() < before);
        }
        Totals { renewals: count, syncs, longest_wait_ms: longest }
    }

    #[test]
    fn frequent_renewals_share_a_sync_and_infrequent_ones_do_not_wait() {
        assert_eq!(simulate(10, usize::MAX, 1000), Totals { renewals: 1000, syncs: 41, longest_wait_ms: WAIT_MS });
        assert_eq!(simulate(200, usize::MAX, 1000), Totals { renewals: 50, syncs: 50, longest_wait_ms: 0 });
        assert_eq!(simulate(1, 1, 1), Totals { renewals: 10_000, syncs: 10_000, longest_wait_ms: 0 });
    }

    #[test]
    fn clients_that_wait_for_their_answers_keep_their_rate() {
        for clients in [1, 16] {
            assert!(simulate(1, clients, 1000).renewals > 9000, "{clients} clients");
        }
    }
}
