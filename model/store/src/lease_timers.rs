//! Decides when a node proposes the expiry of a lease.
//!
//! Every node times every lease from the moment at which it sees the last renewal applied, which is
//! after the holder sent that renewal. A lease therefore lasts at least its TTL from when the
//! renewal was sent, unless a node's clock runs fast. Leader changes and paused nodes do not
//! shorten it.
//!
//! Nobody can renew a lease without a quorum, so time without one must not count. Knowing a leader
//! proves nothing: a node still knows one for up to two election timeouts after the quorum is lost.
//! Elapsed time therefore counts only once a *sign of a quorum* follows it: a newly applied slot,
//! or a read barrier that passes. Both signs are needed, because a busy node may refuse barriers
//! and an idle one applies nothing.
//!
//! On slow links or disks these signs are rare, so the limits in this module grow by an
//! *allowance*: the extra time that the node measures for its requests. However large the allowance
//! is, the timers never count more time than has passed.
//!
//! Marked leases have no timer here, and no age: see [`super::lease_quorum`].

use super::Mvcc;
use super::lease::{Expiry, Lease};
use super::lease_ages::LeaseAgeExchangeState;
use super::limits::LEASE_BATCH_MAX;
use super::record::LeaseId;
use crate::coverage::StoreCoveragePoint;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

/// How much later than the leader the other nodes propose an expiry, in milliseconds.
pub const FOLLOWER_DELAY_MS: u64 = 500;
/// The maximum time, in milliseconds, by which one call of [`LeaseTimers::tick`] advances the lease
/// timers. If more time has passed since the last tick, the node was paused, and it cannot know
/// whether clients were able to renew their leases during the pause.
pub const TICK_MS_MAX: u64 = 500;
/// The longest time without evidence of a quorum (an applied slot or a passed read barrier) that
/// still counts towards lease expiry, in milliseconds. A longer gap is treated as an outage, and
/// none of it counts.
pub(super) const QUORUM_SILENCE_MS_MAX: u64 = 2000;

/// The evidence that a node has, since the lease timers were last advanced, that its cluster has a
/// leader or a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// No leader is known.
    NoLeader,
    /// The node knows a leader, which may have lost its quorum.
    Leader,
    /// A linearizable read barrier has passed, which proves that a quorum is reachable.
    Quorum,
}

/// What a node knows at one tick of its lease timers: see [`LeaseTimers::advance`].
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimerInput {
    /// The milliseconds since the previous tick.
    pub elapsed_ms: u64,
    /// Whether this node knows a leader.
    pub knows_leader: bool,
    /// Whether a linearizable read barrier has passed since the previous tick.
    pub has_barrier_passed: bool,
    /// The milliseconds by which the node currently extends its timeouts for slow links and disks.
    pub allowance_ms: u32,
}

/// The lease timers of one node. They are lost in a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTimers {
    /// The timers' clock: the total time that has counted towards expiry, in milliseconds.
    pub(super) lease_clock_ms: u64,
    /// The leases in the newest state that the timers have seen.
    pub(super) leases: OrdMap<LeaseId, Lease>,
    /// The highest serial number ([`Mvcc::last_serial`]) that the timers have seen. Each lease
    /// grant or renewal raises it, so a lower number reveals an outdated state.
    last_serial: u64,
    deadlines: BTreeMap<LeaseId, u64>,
    by_deadline: BTreeSet<(u64, LeaseId)>,
    /// The milliseconds since the node last had evidence of a quorum. They do not count towards
    /// lease expiry until new evidence arrives.
    pub(super) unconfirmed_ms: u64,
    /// The first slot that the node had not applied at the last tick.
    applied: Slot,
    pub(super) exchange: LeaseAgeExchangeState,
    /// The extra time, in milliseconds, that the timers grant because links or disks are slow.
    pub(super) allowance_ms: u64,
}

/// Hashes the timers' state. The map type of `leases`, from the crate `imbl`, leaves its length out
/// of its hash. That causes no collisions, because `deadlines` has the same length and does hash
/// it.
impl Hash for LeaseTimers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.lease_clock_ms, &self.deadlines, &self.leases, self.last_serial).hash(state);
        (self.unconfirmed_ms, self.applied, &self.exchange, self.allowance_ms).hash(state);
    }
}

impl LeaseTimers {
    /// Runs one tick of a node's timers. The caller must obtain `state` before it reads the clock.
    ///
    /// The allowance is adopted only together with a sign of a quorum. A node's timeouts grow
    /// during an outage, and with those the timers would count the outage against the leases.
    pub fn advance(&mut self, input: LeaseTimerInput, state: &Executor<Mvcc>) {
        let has_sign_of_quorum = input.has_barrier_passed || self.applied < state.applied;
        let contact = match (input.knows_leader, input.has_barrier_passed) {
            (false, _) => Contact::NoLeader,
            (true, false) => Contact::Leader,
            (true, true) => Contact::Quorum,
        };
        self.observe(input.elapsed_ms, contact, state);
        if has_sign_of_quorum {
            self.set_latency_allowance_ms(input.allowance_ms);
        }
    }

    /// Sets the extra time, in milliseconds, that requests currently need because links or disks
    /// are slow. The lease timers extend their time limits accordingly.
    pub fn set_latency_allowance_ms(&mut self, ms: u32) {
        self.allowance_ms = ms.into();
        self.schedule_report_if_peer_lags();
    }

    /// Returns the lease with this ID, as of the last tick.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.leases.get(&id).copied()
    }

    /// Advances the clock, and then starts a timer for each lease that `store` has newly granted or
    /// renewed.
    ///
    /// The caller must obtain `store` before reading the clock. `elapsed_ms` is the time since the
    /// previous reading of the clock. That time counts towards expiry only if `has_quorum` is true,
    /// because no client can renew a lease without a quorum.
    pub fn tick(&mut self, elapsed_ms: u64, has_quorum: bool, store: &Mvcc) {
        if has_quorum {
            StoreCoveragePoint::LongTickCounts.hit_if(elapsed_ms > TICK_MS_MAX && self.allowance_ms > 0);
            self.lease_clock_ms = self.lease_clock_ms.saturating_add(elapsed_ms.min(TICK_MS_MAX + self.allowance_ms));
        }
        // A node whose disk has filled up can revert to an older applied state. Ignore such a
        // state, because its leases would look newly renewed, and their timers would restart.
        if store.head.last_serial < self.last_serial {
            return;
        }
        let before = std::mem::replace(&mut self.leases, store.leases.clone());
        self.last_serial = store.head.last_serial;
        for change in before.diff(&store.leases) {
            match change {
                DiffItem::Add(id, lease) | DiffItem::Update { new: (id, lease), .. } => {
                    self.start_timer(*id, lease.ttl_ms())
                }
                DiffItem::Remove(id, _) => self.stop_timer(*id),
            }
        }
    }

    /// Accumulates elapsed time, and passes it to [`LeaseTimers::tick`] once there is evidence of a
    /// quorum: a newly applied slot, or a read barrier that has passed. Applying a renewal is such
    /// evidence, so time from before a renewal never counts against the renewed lease.
    pub fn observe(&mut self, elapsed_ms: u64, contact: Contact, state: &Executor<Mvcc>) {
        let has_applied = std::mem::replace(&mut self.applied, state.applied) < state.applied;
        let silence_ms = std::mem::take(&mut self.unconfirmed_ms).saturating_add(elapsed_ms);
        if contact == Contact::Leader && !has_applied && !self.deadlines.is_empty() {
            self.unconfirmed_ms = silence_ms;
        } else {
            let before = self.lease_clock_ms;
            let has_quorum = contact != Contact::NoLeader && silence_ms <= QUORUM_SILENCE_MS_MAX + self.allowance_ms;
            StoreCoveragePoint::LongSilenceCounts.hit_if(has_quorum && silence_ms > QUORUM_SILENCE_MS_MAX);
            self.tick(silence_ms, has_quorum, &state.machine);
            self.exchange_lease_ages(silence_ms - (self.lease_clock_ms - before), contact, &state.machine);
        }
    }

    /// Returns whether the node should send a read barrier to confirm that there is a quorum. There
    /// are two reasons to send one.
    ///
    /// First, elapsed time may be waiting for that confirmation before it counts towards expiry.
    /// Second, the timers may have missed some time, for example in a restart, so that the node may
    /// not know all leases.
    pub fn needs_read_barrier(&self) -> bool {
        self.unconfirmed_ms > 0 || self.exchange.is_enabled && self.exchange.ms_until_report == 0
    }

    pub(super) fn start_timer(&mut self, id: LeaseId, remaining_ms: u64) {
        self.stop_timer(id);
        let deadline = self.lease_clock_ms.saturating_add(remaining_ms);
        self.deadlines.insert(id, deadline);
        self.by_deadline.insert((deadline, id));
    }

    fn stop_timer(&mut self, id: LeaseId) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.by_deadline.remove(&(deadline, id));
        }
    }

    /// Returns the lease expiries that this node must propose now. `leads` says whether the node is
    /// the leader. Later calls return the same expiries until they are applied.
    pub fn due(&self, leads: bool) -> Vec<Expiry> {
        StoreCoveragePoint::ExpiryDelayed.hit_if(self.allowance_ms > 0 && !self.deadlines.is_empty());
        // A renewal that was sent in time may still be on its way to the leader.
        let delay = self.allowance_ms / 2 + if leads { 0 } else { FOLLOWER_DELAY_MS };
        let due =
            self.by_deadline.iter().take_while(|(deadline, _)| deadline.saturating_add(delay) <= self.lease_clock_ms);
        let expiry = |(_, id): &(u64, LeaseId)| Some(Expiry { lease: *id, serial: self.leases.get(id)?.serial });
        due.take(LEASE_BATCH_MAX).filter_map(expiry).collect()
    }

    /// Returns the time that `lease` has left by this node's timer, in milliseconds. If the timers
    /// have not seen its last renewal yet, returns the whole TTL.
    pub fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        match self.deadlines.get(&id) {
            Some(deadline) if self.leases.get(&id) == Some(&lease) => deadline.saturating_sub(self.lease_clock_ms),
            _ => lease.ttl_ms(),
        }
    }
}
