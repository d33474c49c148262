//! When a node proposes that a lease has expired.
//!
//! Every node times every lease from the moment at which it saw the last renewal applied. That is
//! after the holder sent the renewal. So a lease lasts at least its TTL from then, whoever leads
//! and however long a node was paused, unless a node's clock runs fast.
//!
//! Nobody can renew without a quorum, and a node knows a leader for up to two election timeouts
//! after the quorum is lost. So time counts only once a sign of a quorum follows it: a newly
//! applied slot, or a read barrier that passes. A busy node may refuse barriers, and an idle one
//! applies nothing.
//!
//! On slow links or disks those signs are rare, so the limits here grow by a measured allowance.
//! Whatever it is, no more time counts than has passed.

use super::Mvcc;
use super::lease::{Expiry, Lease};
use super::lease_ages::Exchange;
use super::limits::LEASE_BATCH_MAX;
use super::record::LeaseId;
use crate::coverage::StorePoint;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

/// How much later than the leader the other nodes propose an expiry, in milliseconds.
pub const FOLLOWER_DELAY_MS: u64 = 500;
/// The most that one tick counts, in milliseconds. After a longer one the node was paused, and does
/// not know whether holders could renew meanwhile.
pub const TICK_MS_MAX: u64 = 500;
/// A longer time between two signs of a quorum was an outage, of which nothing counts.
const SILENCE_MS_MAX: u64 = 2000;

/// What a node has heard from its cluster since its last tick.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    NoLeader,
    /// It knows a leader, which may have lost its quorum.
    Leader,
    /// A linearizable read barrier has passed.
    Quorum,
}

/// The timers of one node. They are lost in a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTimers {
    /// The milliseconds that have counted.
    pub(super) now: u64,
    /// The leases of the newest state that was seen, and its last serial number.
    pub(super) seen: (OrdMap<LeaseId, Lease>, u64),
    deadlines: BTreeMap<LeaseId, u64>,
    by_deadline: BTreeSet<(u64, LeaseId)>,
    /// The milliseconds since the last sign of a quorum.
    pub(super) unconfirmed_ms: u64,
    /// The first unapplied slot at the last tick.
    applied: Slot,
    pub(super) exchange: Exchange,
    /// See [`LeaseTimers::set_allowance`].
    pub(super) allowance_ms: u64,
}

/// The deadlines have the number of leases, which `imbl` does not hash.
impl Hash for LeaseTimers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.now, &self.deadlines, &self.seen, self.unconfirmed_ms, self.applied, &self.exchange).hash(state);
        self.allowance_ms.hash(state);
    }
}

impl LeaseTimers {
    /// Sets how much longer a request may take than on fast links and disks.
    #[doc(hidden)]
    pub fn set_allowance(&mut self, ms: u32) {
        self.allowance_ms = ms.into();
        self.answer_unless_excused();
    }

    /// The lease with this ID, as of the last tick.
    #[doc(hidden)]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.seen.0.get(&id).copied()
    }

    /// Lets time pass, and then starts the timers of what `store` has granted or renewed.
    ///
    /// Take `store` first, and read the clock afterwards: `elapsed_ms` is the time since the last
    /// such reading. It counts only if the node `has_quorum`, since nobody can renew without one.
    pub fn tick(&mut self, elapsed_ms: u64, has_quorum: bool, store: &Mvcc) {
        if has_quorum {
            StorePoint::LongTickCounts.hit_if(elapsed_ms > TICK_MS_MAX && self.allowance_ms > 0);
            self.now = self.now.saturating_add(elapsed_ms.min(TICK_MS_MAX + self.allowance_ms));
        }
        // The applied state goes back when the disk is full. Its timers must not begin again.
        if store.head.last_serial < self.seen.1 {
            return;
        }
        let (before, _) = std::mem::replace(&mut self.seen, (store.leases.clone(), store.head.last_serial));
        for change in before.diff(&store.leases) {
            match change {
                DiffItem::Add(id, lease) | DiffItem::Update { new: (id, lease), .. } => self.start(*id, lease.ttl_ms()),
                DiffItem::Remove(id, _) => self.stop(*id),
            }
        }
    }

    /// [`LeaseTimers::tick`], once there is a sign of a quorum. A renewal is such a sign, so no
    /// time from before it counts for its timer.
    #[doc(hidden)]
    pub fn observe(&mut self, elapsed_ms: u64, contact: Contact, state: &Executor<Mvcc>) {
        let has_applied = std::mem::replace(&mut self.applied, state.applied) < state.applied;
        let silence_ms = std::mem::take(&mut self.unconfirmed_ms).saturating_add(elapsed_ms);
        if contact == Contact::Leader && !has_applied && !self.deadlines.is_empty() {
            self.unconfirmed_ms = silence_ms;
        } else {
            let before = self.now;
            let has_quorum = contact != Contact::NoLeader && silence_ms <= SILENCE_MS_MAX + self.allowance_ms;
            StorePoint::LongSilenceCounts.hit_if(has_quorum && silence_ms > SILENCE_MS_MAX);
            self.tick(silence_ms, has_quorum, &state.machine);
            self.exchange_ages(silence_ms - (self.now - before), contact, &state.machine);
        }
    }

    /// Whether the node must send a read barrier: time waits for a sign of a quorum, or the node
    /// has missed time and may not know all leases.
    #[doc(hidden)]
    pub fn needs_barrier(&self) -> bool {
        self.unconfirmed_ms > 0 || self.exchange.is_enabled && self.exchange.slack_ms == 0
    }

    pub(super) fn start(&mut self, id: LeaseId, remaining_ms: u64) {
        self.stop(id);
        let deadline = self.now.saturating_add(remaining_ms);
        self.deadlines.insert(id, deadline);
        self.by_deadline.insert((deadline, id));
    }

    fn stop(&mut self, id: LeaseId) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.by_deadline.remove(&(deadline, id));
        }
    }

    /// The expiries that this node proposes now. They stay due until they are applied.
    pub fn due(&self, leads: bool) -> Vec<Expiry> {
        StorePoint::ExpiryDelayed.hit_if(self.allowance_ms > 0 && !self.deadlines.is_empty());
        // A renewal that was sent in time may still be on its way to the leader.
        let delay = self.allowance_ms / 2 + if leads { 0 } else { FOLLOWER_DELAY_MS };
        let due = self.by_deadline.iter().take_while(|(deadline, _)| deadline.saturating_add(delay) <= self.now);
        let expiry = |(_, id): &(u64, LeaseId)| Some(Expiry { lease: *id, serial: self.seen.0.get(id)?.serial });
        due.take(LEASE_BATCH_MAX).filter_map(expiry).collect()
    }

    /// The milliseconds that `lease` has left by this node's timer. A renewal that the timers have
    /// not seen yet has its whole TTL.
    pub fn remaining_ms(&self, id: LeaseId, lease: Lease) -> u64 {
        match self.deadlines.get(&id) {
            Some(deadline) if self.seen.0.get(&id) == Some(&lease) => deadline.saturating_sub(self.now),
            _ => lease.ttl_ms(),
        }
    }
}
