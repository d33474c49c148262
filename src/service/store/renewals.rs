//! Delays frequent renewals, so that many enter the log together and share a sync.
//!
//! A delay pays only while further renewals arrive. Clients that wait for an answer before they
//! send the next renewal would merely be slowed. So a batch ends once arrivals dry up, and no other
//! begins for a time that grows while that repeats.

use paxos_model::mvcc::LeaseId;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Renewals are frequent after so many in close succession.
const STREAK_MIN: u32 = 8;
/// The pauses after successive batches that dried up, as multiples of the time that each wasted.
const PAUSES: [u32; 4] = [1, 4, 16, 32];

#[derive(Default)]
pub(super) struct Renewals(Mutex<Arrivals>);

#[derive(Default)]
struct Arrivals {
    last: Option<(Instant, LeaseId)>,
    streak: u32,
    batch: Option<Batch>,
    /// How many batches in a row have dried up.
    dry_batches: usize,
    paused_until: Option<Instant>,
}

struct Batch {
    begin: Instant,
    last_joined: Instant,
    end: Instant,
    /// Dropping it releases the renewals.
    release: watch::Sender<()>,
}

/// A renewal's place in a batch.
pub(crate) struct Delay<'a>(&'a Renewals, watch::Receiver<()>);

impl Arrivals {
    /// Releases the batch if it is due. Otherwise returns when it will be.
    fn release_if_due(&mut self, now: Instant) -> Option<Instant> {
        let &Batch { begin, last_joined, end, .. } = self.batch.as_ref()?;
        let quiet = (end - begin) / 2;
        let due = end.min(last_joined + quiet);
        if now < due {
            return Some(due);
        }
        self.batch = None;
        self.paused_until = (due < end).then(|| due + quiet * PAUSES[self.dry_batches.min(PAUSES.len() - 1)]);
        self.dry_batches = if due < end { self.dry_batches + 1 } else { 0 };
        None
    }
}

impl Renewals {
    fn lock(&self) -> MutexGuard<'_, Arrivals> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a renewal that may wait for up to `wait_max`. `None` means that it does not wait.
    pub(super) fn join(&self, id: LeaseId, wait_max: Duration, now: Instant) -> Option<Delay<'_>> {
        let mut arrivals = self.lock();
        arrivals.release_if_due(now);
        let (before, _) = arrivals.last.replace((now, id)).filter(|(_, other)| *other != id)?;
        arrivals.streak = if now < before + wait_max / 2 { arrivals.streak.saturating_add(1) } else { 0 };
        let is_frequent = arrivals.streak >= STREAK_MIN && arrivals.paused_until.is_none_or(|end| end <= now);
        let end = now + wait_max;
        if is_frequent && arrivals.batch.is_none() {
            arrivals.batch = Some(Batch { begin: now, last_joined: now, end, release: watch::Sender::default() });
        }
        let batch = arrivals.batch.as_mut()?;
        (batch.last_joined, batch.end) = (now, batch.end.min(end));
        Some(Delay(self, batch.release.subscribe()))
    }
}

impl Delay<'_> {
    /// Resolves when the batch is released. The future may be dropped and made again.
    pub(crate) async fn wait(&mut self) {
        while self.1.has_changed().is_ok() {
            let Some(due) = self.0.lock().release_if_due(Instant::now()) else { return };
            let _ = timeout_at(due, self.1.changed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MS: u64 = 300;

    /// For 10 s, a renewal begins every `gap_ms` unless all `clients` wait. Returns the number of
    /// renewals, the number of syncs, and the longest wait in milliseconds.
    fn run(gap_ms: u64, clients: usize, leases: i64) -> (i64, u32, u64) {
        let renewals = Renewals::default();
        let start = Instant::now();
        let mut waiting = Vec::new();
        let mut count = 0;
        let mut syncs = 0;
        let mut longest = 0;
        for ms in 0..10_000 {
            let now = start + Duration::from_millis(ms);
            renewals.lock().release_if_due(now);
            if ms % gap_ms == 0 && waiting.len() < clients {
                waiting.push((ms, renewals.join(count % leases, Duration::from_millis(WAIT_MS), now)));
                count += 1;
            }
            let before = waiting.len();
            longest = waiting.first().map_or(0, |(since, _)| ms - since).max(longest);
            waiting.retain(|(_, delay)| delay.as_ref().is_some_and(|delay| delay.1.has_changed().is_ok()));
            syncs += u32::from(waiting.len() < before);
        }
        (count, syncs, longest)
    }

    #[test]
    fn frequent_renewals_share_a_sync_and_lone_ones_do_not_wait() {
        assert_eq!(run(10, usize::MAX, 1000), (1000, 41, WAIT_MS));
        assert_eq!(run(200, usize::MAX, 1000), (50, 50, 0));
        assert_eq!(run(1, 1, 1), (10_000, 10_000, 0));
    }

    #[test]
    fn clients_that_wait_for_their_answers_keep_their_rate() {
        for clients in [1, 16] {
            assert!(run(1, clients, 1000).0 > 9000, "{clients} clients");
        }
    }
}
