//! The clients of transactions, watches and leases. They run beside those of `keys.rs`, on keys
//! of their own, and [`crate::checker::revisions`] checks what they saw.

mod client;
mod grpc;
mod json;
mod leases;
mod transactions;
mod users;
mod watches;

use super::{Load, block_on};
use crate::checker::Verdict;
use crate::checker::revisions::history::{FaultFreePeriod, History, Keys, Revision, Time};
use crate::checker::revisions::{CaseCounts, check_history, counts};
use client::Client;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use users::Guest;

/// The prefix of all keys that these clients use.
pub const PREFIX: &str = "rev/";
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

/// How many clients of each kind run. Two more always watch all keys, and one only reads.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    pub writers: u64,
    pub watchers: u64,
    /// At most 3.
    pub lease_holders: u64,
    /// Whether the writers also compact the history.
    pub compacts: bool,
}

/// What these clients share.
pub struct Workload<'a> {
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
    pub fn new(load: &'a Load) -> Workload<'a> {
        let history = Mutex::new(History { prefix: PREFIX.into(), ..History::default() });
        Workload {
            load,
            history,
            highest_revision: 1.into(),
            recorded: 1.into(),
            guest: Mutex::default(),
            stop: AtomicBool::default(),
            last: Revision::MAX.into(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    fn guest(&self) -> MutexGuard<'_, Option<Arc<Guest>>> {
        self.guest.lock()
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Waits `ms` milliseconds, or until the clients are stopped.
    async fn pause(&self, ms: u64) {
        let end = self.load.now() + 1000 * ms;
        while !self.is_stopped() && self.load.now() < end {
            sleep(Duration::from_micros(end.saturating_sub(self.load.now()).min(50_000))).await;
        }
    }

    /// Waits between two requests of a client, for `ms` milliseconds at the full load.
    async fn think(&self, ms: u64) {
        self.pause(ms * u64::from(self.load.pause_factor)).await;
    }

    /// Runs the clients of `mix` until [`Workload::end`] or [`Workload::abort`] is called.
    pub async fn run(&self, mix: Mix) {
        let numbers = AtomicU64::new(0);
        let client = || Client::new(self, numbers.fetch_add(1, Ordering::Relaxed));
        let recorders = join_all([watches::record(client()), watches::record(client())]);
        let mut others: Vec<BoxFuture<'_, ()>> = Vec::new();
        (0..mix.watchers).for_each(|_| others.push(Box::pin(watches::follow(client()))));
        others.push(Box::pin(transactions::read(client())));
        (0..mix.writers).for_each(|_| others.push(Box::pin(transactions::run(client(), mix.compacts))));
        (0..mix.lease_holders).for_each(|_| others.push(Box::pin(leases::run(client()))));
        if self.load.token.is_some() {
            others.push(Box::pin(users::run(client())));
        }
        let others = async {
            join_all(others).await;
            if self.history().fault_free.is_some() {
                let last = transactions::write_last(client()).await;
                self.last.store(last.unwrap_or(0), Ordering::Relaxed);
            }
        };
        tokio::join!(recorders, others);
    }

    /// Records that all faults have ended, so that leases must expire in time from now on.
    pub fn record_end_of_faults(&self) {
        self.history().fault_free = Some(FaultFreePeriod { since: self.load.now(), grace: GRACE });
    }

    /// Lets the clients finish: they wait for their leases to end, and for watches to catch up.
    /// Call [`Workload::record_end_of_faults`] first.
    pub fn end(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Ends the clients without those last steps.
    pub fn abort(&self) {
        self.history().fault_free = None;
        self.last.store(0, Ordering::Relaxed);
        self.end();
    }

    /// Runs all kinds of clients against real nodes while `faults` runs, which must end all faults
    /// unless it fails. `writers` of them send transactions.
    pub fn during<T>(&self, writers: u64, faults: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        /// Ends the clients also if `faults` panics.
        struct AbortOnPanic<'w>(&'w Workload<'w>);
        impl Drop for AbortOnPanic<'_> {
            fn drop(&mut self) {
                if std::thread::panicking() {
                    self.0.abort();
                }
            }
        }
        std::thread::scope(|scope| {
            let _guard = AbortOnPanic(self);
            let mix = Mix { writers, watchers: 2, lease_holders: HOLDERS, compacts: true };
            let clients = scope.spawn(move || block_on(self.run(mix)));
            let outcome = faults();
            if outcome.is_ok() {
                self.record_end_of_faults();
                block_on(self.wait_until_all_is_exercised());
                self.end();
            } else {
                self.abort();
            }
            clients.join().map_err(|_| "a client panicked")?;
            outcome
        })
    }

    /// On a slow machine, a short run may not have exercised every required case yet.
    async fn wait_until_all_is_exercised(&self) {
        let end = self.load.now() + SHUTDOWN_TIMEOUT;
        let so_far = || self.history().clone();
        while !self.missing(&check_history(&so_far()).1).is_empty() && self.load.now() < end {
            self.pause(500).await;
        }
    }

    fn missing(&self, exercised: &CaseCounts) -> Vec<&'static str> {
        let of_users = REQUIRED_OF_USERS.into_iter().filter(|_| self.load.token.is_some());
        REQUIRED.into_iter().chain(of_users).filter(|name| !exercised.contains_key(name)).collect()
    }

    /// Checks what the clients saw. Nodes compact by themselves if `disks_were_full`. No fault
    /// changes a monotonic clock, so no lease is excused.
    pub fn check_guarantees(&self, disks_were_full: bool) -> (Vec<Verdict>, CaseCounts) {
        let mut history = self.history();
        history.compacts_itself = disks_were_full;
        check_history(&history)
    }

    /// Like [`Workload::check_guarantees`], and also requires that every case was exercised.
    pub fn check(&self, disks_were_full: bool) -> (Vec<Verdict>, CaseCounts) {
        let (mut verdicts, exercised) = self.check_guarantees(disks_were_full);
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
pub fn summary(exercised: &CaseCounts) -> String {
    exercised.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
}
