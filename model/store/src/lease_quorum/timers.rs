//! One voter's timers for the marked leases.
//!
//! Time counts as in [`LeaseTimers`](crate::LeaseTimers): only once a sign of a quorum follows it.
//! So the timers' clock lags behind real time, and a renewal in memory is no such sign. A timer
//! that began at the lagging clock would count time from before its renewal. It therefore *waits*,
//! with its whole TTL left, until a tick has brought the clock up to date.
//!
//! A voter that is cut off or paused does not count that time, although the others may have had a
//! quorum. So each timer also knows its *uncounted* time. When another voter asks for consent, the
//! timer makes up what it has missed beyond that voter. It never counts more than has passed.

use super::messages::Question;
use crate::lease_timers::QUORUM_SILENCE_MS_MAX;
use crate::limits::LEASE_BATCH_MAX;
use crate::{Expiry, FOLLOWER_DELAY_MS, Lease, LeaseId, LeaseTimerInput, Mvcc, TICK_MS_MAX};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

/// For this many round trips after the end of its timer, a voter waits for a renewal that was sent
/// in time.
const GRACE_ROUND_TRIPS: u64 = 5;
/// How many requests for consent a voter sends at once, when many leases end together.
const CONSENT_REQUESTS_MAX: usize = 16;

/// The timer for one serial number of a lease.
#[derive(Clone, Copy, Debug)]
struct Timer {
    lease: Lease,
    /// `None` while the timer waits.
    running: Option<RunningTimer>,
    has_consented: bool,
    /// Whether a change of voters has stopped the timer. The voter then asks the others as soon as
    /// the timer runs again, to learn that the serial number is closed.
    asks_at_once: bool,
    closure: Closure,
}

/// Whether a quorum refuses a serial number for good. Nothing reverses that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Closure {
    Open,
    /// The next tick that brings the clock up to date begins the last TTL.
    Waiting,
    /// The last TTL ends at this time of the timers' clock, in milliseconds.
    EndsAt(u64),
}

/// All times are in milliseconds, and the first two on the timers' clock.
#[derive(Clone, Copy, Debug)]
struct RunningTimer {
    ends_at: u64,
    /// When to ask for consent.
    asks_at: u64,
    /// How far the clock lagged behind real time when the timer began.
    lag_at_start: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MarkedLeaseTimers {
    /// The total time that has counted towards expiry, in milliseconds.
    clock_ms: u64,
    /// The total time that has passed, in milliseconds.
    real_ms: u64,
    /// The milliseconds since the last sign of a quorum.
    unconfirmed_ms: u64,
    /// The extra time, in milliseconds, that the timers grant because links or disks are slow.
    allowance_ms: u64,
    /// The longest round trip to another voter, in milliseconds.
    pub(super) round_trip_ms: u64,
    /// The first slot that no tick has seen applied.
    applied: Slot,
    /// The marked leases as of that slot. Each has a timer.
    leases: OrdMap<LeaseId, Lease>,
    timers: BTreeMap<LeaseId, Timer>,
    waiting: BTreeSet<LeaseId>,
    by_time_to_ask: BTreeSet<(u64, LeaseId)>,
}

/// Hashes times relative to the clock, and only as far as they can matter in the model check. It
/// can then let any amount of time pass, and still has finitely many states.
impl Hash for MarkedLeaseTimers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let unconfirmed_ms = self.unconfirmed_ms.min(QUORUM_SILENCE_MS_MAX + self.allowance_ms + 1);
        (unconfirmed_ms, self.allowance_ms, self.round_trip_ms, self.applied, self.timers.len()).hash(state);
        for (id, timer) in &self.timers {
            let until = |at: u64| at.saturating_sub(self.clock_ms);
            let times = timer.running.map(|it| (until(it.ends_at), until(it.asks_at + self.delay_ms(false))));
            let uncounted_ms = self.uncounted_ms(*id, timer.lease).min(2 * timer.lease.ttl_ms());
            let closure =
                if let Closure::EndsAt(at) = timer.closure { Closure::EndsAt(until(at)) } else { timer.closure };
            (id, timer.lease, times, uncounted_ms, timer.has_consented, timer.asks_at_once, closure).hash(state);
        }
    }
}

impl Timer {
    fn new(lease: Lease) -> Timer {
        Timer { lease, running: None, has_consented: false, asks_at_once: false, closure: Closure::Open }
    }
}

impl MarkedLeaseTimers {
    /// Advances the clock, follows the leases of `state`, and starts the waiting timers if it can.
    pub(super) fn tick(&mut self, input: LeaseTimerInput, state: &Executor<Mvcc>) {
        let has_sign_of_quorum = input.has_barrier_passed || self.applied < state.applied;
        // A node whose disk has filled up can revert to an older state, with older serial numbers.
        if self.applied <= state.applied {
            self.applied = state.applied;
            self.follow_leases(&state.machine);
        }
        self.real_ms += input.elapsed_ms;
        let silence_ms = std::mem::take(&mut self.unconfirmed_ms).saturating_add(input.elapsed_ms);
        if input.knows_leader && !has_sign_of_quorum && !self.timers.is_empty() {
            self.unconfirmed_ms = silence_ms;
            return;
        }
        if input.knows_leader && silence_ms <= QUORUM_SILENCE_MS_MAX + self.allowance_ms {
            self.clock_ms += silence_ms.min(TICK_MS_MAX + self.allowance_ms);
        }
        // A node's timeouts grow during an outage, which would then count against the leases.
        if has_sign_of_quorum {
            self.allowance_ms = input.allowance_ms.into();
        }
        for id in std::mem::take(&mut self.waiting) {
            let Some(timer) = self.timers.get_mut(&id) else { continue };
            let ends_at = self.clock_ms.saturating_add(timer.lease.ttl_ms());
            if timer.closure == Closure::Waiting {
                timer.closure = Closure::EndsAt(ends_at);
            }
            if timer.running.is_none() {
                let asks_at = if std::mem::take(&mut timer.asks_at_once) { self.clock_ms } else { ends_at };
                timer.running = Some(RunningTimer { ends_at, asks_at, lag_at_start: self.real_ms - self.clock_ms });
                self.by_time_to_ask.insert((asks_at, id));
            }
        }
    }

    fn follow_leases(&mut self, store: &Mvcc) {
        let before = std::mem::replace(&mut self.leases, store.marked_leases.clone());
        for change in before.diff(&store.marked_leases) {
            match change {
                DiffItem::Add(id, lease) | DiffItem::Update { new: (id, lease), .. } => {
                    self.stop(*id);
                    self.timers.insert(*id, Timer::new(*lease));
                    self.waiting.insert(*id);
                }
                DiffItem::Remove(id, _) => {
                    self.stop(*id);
                    self.timers.remove(id);
                    self.waiting.remove(id);
                }
            }
        }
    }

    fn stop(&mut self, id: LeaseId) {
        if let Some(running) = self.timers.get_mut(&id).and_then(|timer| timer.running.take()) {
            self.by_time_to_ask.remove(&(running.asks_at, id));
        }
    }

    /// Returns the timer for this serial number of a lease. It is missing until the next tick if
    /// the serial number is new. That timer will then begin later than anything that happens now.
    fn timer(&self, id: LeaseId, lease: Lease) -> Option<&Timer> {
        self.timers.get(&id).filter(|timer| timer.lease == lease)
    }

    /// Gives a lease its whole TTL again.
    pub(super) fn restart(&mut self, id: LeaseId, lease: Lease) {
        if self.timer(id, lease).is_some_and(|timer| timer.running.is_some()) {
            self.stop(id);
            self.waiting.insert(id);
        }
    }

    /// Gives all leases their whole TTL again, and forgets the consents.
    pub(super) fn restart_all(&mut self) {
        self.by_time_to_ask.clear();
        for (id, timer) in &mut self.timers {
            *timer = Timer { asks_at_once: true, closure: timer.closure, ..Timer::new(timer.lease) };
            self.waiting.insert(*id);
        }
    }

    /// Records that a quorum will never again renew the serial number of `expiry` in memory.
    pub(super) fn close(&mut self, expiry: Expiry) {
        if let Some(timer) = self.timers.get_mut(&expiry.lease)
            && timer.lease.serial == expiry.serial
            && timer.closure == Closure::Open
        {
            timer.closure = Closure::Waiting;
            self.waiting.insert(expiry.lease);
        }
    }

    /// Returns the milliseconds until the serial number of `expiry` will have been closed for a
    /// whole TTL, or `None` if it is not known to be closed.
    pub(super) fn remaining_ms_of_closed(&self, expiry: Expiry) -> Option<u64> {
        let timer = self.timers.get(&expiry.lease).filter(|timer| timer.lease.serial == expiry.serial)?;
        match timer.closure {
            Closure::Open => None,
            Closure::Waiting => Some(timer.lease.ttl_ms()),
            Closure::EndsAt(at) => Some(at.saturating_sub(self.clock_ms)),
        }
    }

    pub(super) fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        let running = self.timer(id, lease).and_then(|timer| timer.running);
        running.map_or(lease.ttl_ms(), |running| running.ends_at.saturating_sub(self.clock_ms))
    }

    /// Returns the time that has passed since the timer began, and has not counted.
    pub(super) fn uncounted_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        let running = self.timer(id, lease).and_then(|timer| timer.running);
        running.map_or(0, |running| self.real_ms - self.clock_ms - running.lag_at_start)
    }

    pub(super) fn has_consented(&self, id: LeaseId, lease: Lease) -> bool {
        self.timer(id, lease).is_some_and(|timer| timer.has_consented)
    }

    /// Records the consent to the expiry of a lease whose timer has run out.
    pub(super) fn record_consent(&mut self, id: LeaseId) {
        self.timers.entry(id).and_modify(|timer| timer.has_consented = true);
    }

    /// Whether elapsed time waits for a sign of a quorum.
    pub(super) fn has_unconfirmed_time(&self) -> bool {
        self.unconfirmed_ms > 0
    }

    /// Returns how long after the end of a timer the voter asks for consent. Slow disks add
    /// nothing, since no renewal waits for them on its way. Usually only the leader needs to ask.
    fn delay_ms(&self, leads: bool) -> u64 {
        let grace_ms = (GRACE_ROUND_TRIPS * self.round_trip_ms).min(self.allowance_ms / 2);
        grace_ms + if leads { 0 } else { FOLLOWER_DELAY_MS }
    }

    /// Returns the requests for consent to send now.
    pub(super) fn due(&self, leads: bool) -> Vec<Question> {
        let is_due = |(asks_at, _): &&(u64, LeaseId)| asks_at.saturating_add(self.delay_ms(leads)) <= self.clock_ms;
        let due = self.by_time_to_ask.iter().take_while(is_due).take(CONSENT_REQUESTS_MAX * LEASE_BATCH_MAX);
        let leases = Vec::from_iter(due.filter_map(|(_, id)| Some((*id, self.timers.get(id)?.lease))));
        // Only a timer that has run out shows that there was a quorum for a whole TTL.
        let uncounted_ms = |&(id, lease): &(LeaseId, Lease)| {
            if self.remaining_ms(id, lease) == 0 { self.uncounted_ms(id, lease) } else { u64::MAX }
        };
        let question = |leases: &[(LeaseId, Lease)]| Question::Consent {
            expiries: leases.iter().map(|(id, lease)| Expiry { lease: *id, serial: lease.serial }).collect(),
            uncounted_ms: leases.iter().map(uncounted_ms).fold(0, u64::max),
        };
        leases.chunks(LEASE_BATCH_MAX).map(question).collect()
    }

    /// Makes `expiry` due again only after `wait_ms`, and not before the clock has advanced.
    pub(super) fn postpone(&mut self, expiry: Expiry, wait_ms: u64) {
        let timer = self.timers.get_mut(&expiry.lease).filter(|timer| timer.lease.serial == expiry.serial);
        let Some(Timer { lease, running: Some(running), .. }) = timer else { return };
        self.by_time_to_ask.remove(&(running.asks_at, expiry.lease));
        running.asks_at = self.clock_ms + wait_ms.clamp(1, lease.ttl_ms().max(1));
        self.by_time_to_ask.insert((running.asks_at, expiry.lease));
    }
}
