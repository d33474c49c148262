//! The clients of transactions, watches and leases. They run beside those of `clients.rs`, on keys
//! of their own, and [`paxos_harness::checker::revisions`] checks what they saw.

mod client;
mod leases;
mod transactions;
mod users;
mod watches;
mod wire;

pub(crate) use users::enable_auth;

use super::clients::Load;
use client::Client;
use paxos_harness::checker::Verdict;
use paxos_harness::checker::revisions::history::{FaultFreePeriod, History, Keys, Revision, Time};
use paxos_harness::checker::revisions::{CaseCounts, check_history, counts};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{ScopedJoinHandle, park_timeout};
use std::time::Duration;
use users::Guest;

/// The prefix of all keys that these clients use.
pub(crate) const PREFIX: &str = "rev/";
/// The number of clients that hold leases.
const HOLDERS: u64 = 3;
/// How much longer than its TTL a lease may last after the faults. A node needs about a second; the
/// rest is for a loaded machine.
const GRACE: Time = 15_000_000;
/// How long each part of the end of a run may take.
const SHUTDOWN_TIMEOUT: Time = 30_000_000;
/// What every run must exercise.
const REQUIRED: [&str; 13] = [
    counts::WRITES,
    counts::READS,
    counts::FAILED_COMPARES,
    counts::NESTED,
    counts::OLD_READS,
    counts::COMPACTIONS,
    counts::COMPACTED,
    counts::EVENTS,
    counts::PROGRESS,
    counts::RESUMED,
    counts::RENEWALS,
    counts::REVOCATIONS,
    counts::EXPIRIES,
];
/// What a run with users must exercise, too.
const REQUIRED_OF_USERS: [&str; 2] = [counts::BANS, counts::DENIED];

fn all_keys() -> Keys {
    Keys::Prefix(PREFIX.into())
}

/// What these clients share.
pub(crate) struct Workload<'a> {
    load: &'a Load,
    history: Mutex<History>,
    /// The highest revision of any answer.
    highest_revision: AtomicI64,
    /// The watches of all keys have recorded every revision below this one. No client compacts
    /// beyond it.
    recorded: AtomicI64,
    /// The user whose permission is removed next, or was removed last.
    guest: Mutex<Option<Arc<Guest>>>,
    stop: AtomicBool,
    /// Once all other clients have ended, the revision at which the recording ends.
    last: AtomicI64,
}

impl<'a> Workload<'a> {
    pub(crate) fn new(load: &'a Load) -> Workload<'a> {
        let history = Mutex::new(History { prefix: PREFIX.into(), ..History::default() });
        let (guest, stop) = Default::default();
        Workload {
            load,
            history,
            highest_revision: 1.into(),
            recorded: 1.into(),
            guest,
            stop,
            last: Revision::MAX.into(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn guest(&self) -> MutexGuard<'_, Option<Arc<Guest>>> {
        self.guest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Waits `ms` milliseconds, or until the clients are stopped.
    fn pause(&self, ms: u64) {
        let end = self.load.now() + 1000 * ms;
        while !self.is_stopped() && self.load.now() < end {
            park_timeout(Duration::from_micros(end.saturating_sub(self.load.now()).min(50_000)));
        }
    }

    /// Runs the clients while `faults` runs, which must end all faults unless it fails. `writers`
    /// of them send transactions.
    pub(crate) fn during<T>(&self, writers: u64, faults: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        /// Ends the clients also if `faults` panics.
        struct Ending<'w>(&'w Workload<'w>);
        impl Drop for Ending<'_> {
            fn drop(&mut self) {
                self.0.stop.store(true, Ordering::Relaxed);
                self.0.last.store(0, Ordering::Relaxed);
            }
        }
        std::thread::scope(|scope| {
            let _ending = Ending(self);
            let mut numbers = 0..;
            let mut client = || Client::new(self, numbers.next().expect("there are many numbers"));
            let mut spawn = |run: fn(Client<'_>)| {
                let client = client();
                scope.spawn(move || run(client))
            };
            let recorders = [spawn(watches::record), spawn(watches::record)];
            let mut others: Vec<ScopedJoinHandle<'_, ()>> = vec![spawn(watches::follow), spawn(watches::follow)];
            others.push(spawn(transactions::read));
            others.extend((0..writers).map(|_| spawn(transactions::run)));
            others.extend((0..HOLDERS).map(|_| spawn(leases::run)));
            others.extend(self.load.token.is_some().then(|| spawn(users::run)));
            let outcome = faults();
            if outcome.is_ok() {
                let since = self.load.now();
                self.history().fault_free = Some(FaultFreePeriod { since, grace: GRACE });
                // On a slow machine, a short run may not have exercised every required case yet.
                let so_far = || self.history().clone();
                while !self.missing(&check_history(&so_far()).1).is_empty()
                    && self.load.now() < since + SHUTDOWN_TIMEOUT
                {
                    self.pause(500);
                }
            }
            self.stop.store(true, Ordering::Relaxed);
            let mut panics = others.into_iter().filter_map(|client| client.join().err()).count();
            let last = outcome.as_ref().ok().and_then(|_| transactions::write_last(client()));
            self.last.store(last.unwrap_or(0), Ordering::Relaxed);
            panics += recorders.into_iter().filter_map(|client| client.join().err()).count();
            if panics == 0 { outcome } else { Err(format!("{panics} clients panicked")) }
        })
    }

    fn missing(&self, exercised: &CaseCounts) -> Vec<&'static str> {
        let of_users = REQUIRED_OF_USERS.into_iter().filter(|_| self.load.token.is_some());
        REQUIRED.into_iter().chain(of_users).filter(|name| !exercised.contains_key(name)).collect()
    }

    /// Checks what the clients saw. Nodes compact by themselves if `disks_were_full`. No fault
    /// changes a monotonic clock, so no lease is excused.
    pub(crate) fn check(&self, disks_were_full: bool) -> (Vec<Verdict>, CaseCounts) {
        let mut history = self.history();
        history.compacts_itself = disks_were_full;
        let (mut verdicts, exercised) = check_history(&history);
        let count = |name| exercised.get(name).copied().unwrap_or(0);
        let missing = self.missing(&exercised);
        let unchecked = count(counts::UNCHECKED);
        let verdict = if !missing.is_empty() {
            Err(format!("there were no {}", missing.join(", no ")))
        } else if 2 * unchecked > count(counts::WRITES) + count(counts::READS) + count(counts::LOCAL_READS) {
            Err(format!("watches did not show the revisions of {unchecked} answers"))
        } else {
            Ok(())
        };
        verdicts.push(("transactions, watches and leases were exercised", verdict));
        (verdicts, exercised)
    }
}

/// The counts as one line of a report.
pub(crate) fn summary(exercised: &CaseCounts) -> String {
    exercised.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
}
