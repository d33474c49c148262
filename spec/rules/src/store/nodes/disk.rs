//! A disk whose space is counted in values: those in the log, in the snapshot and in an incoming
//! snapshot. Its reserve holds the values of one credit, and all entries without values. As in
//! `paxos_storage`, a state that does not fit is stored without its decided entries.

use super::clients::put_number;
use super::cluster::Setup;
use super::witness;
use paxos_consensus::node::{DataDirectory, Saved, SpaceClass};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::free_space::{FreeSpace, GrantedSpaceCredit};
use paxos_store::{KeyRange, Mvcc};
use std::convert::Infallible;
use std::sync::Arc;

pub(super) const VALUE_BYTES: usize = 1000;
/// A credit in bytes that covers two values, but not three. The reserve can keep that promise.
pub(super) const SMALL_CREDIT: u64 = 2900;
pub(super) const AMPLE_CREDIT: u64 = 1 << 20;
/// Stands for a disk that reserves no space, so that its node's credit has no limit.
pub(super) const UNLIMITED_CREDIT: u64 = u64::MAX;
/// The number of values that fit into the reserve. The last one stands for all other entries.
const RESERVE: usize = 3;
/// More values than any run writes.
const AMPLE: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Reserve {
    /// The disk is too small to have one, and its node grants no credit.
    Missing,
    Held,
    Spent,
}

#[derive(Clone, Debug, Hash)]
pub(in crate::store) struct Disk {
    pub(in crate::store) stored: Arc<Durable<Mvcc>>,
    pub(super) grant: GrantedSpaceCredit,
    /// The number of further values that fit.
    free: usize,
    reserve: Reserve,
    /// Whether another program takes all space that the node frees.
    is_filled: bool,
    /// Whether all commits fail although the disk reports space, as with a quota.
    pub(super) fails_writes: bool,
    credit_bytes: u64,
    initial_members: usize,
    /// The witness that the last commit has reached.
    pub(super) witnessed: Option<&'static str>,
}

fn values_in(durable: &Durable<Mvcc>) -> usize {
    let keys = |state: &Executor<Mvcc>| state.machine.count(&KeyRange::all());
    let in_log = durable.log.values().flat_map(|entry| entry.operations()).filter_map(put_number).count();
    keys(&durable.snapshot) + durable.arriving.as_ref().map_or(0, |arriving| keys(&arriving.executor)) + in_log
}

impl Disk {
    pub(super) fn new(node: usize, stored: Durable<Mvcc>, setup: &Setup) -> Disk {
        let values_max = if node + 1 == setup.nodes { setup.small_disk } else { None };
        Disk {
            stored: stored.into(),
            grant: GrantedSpaceCredit::default(),
            free: values_max.unwrap_or(AMPLE),
            reserve: if values_max.is_some() { Reserve::Missing } else { Reserve::Held },
            is_filled: false,
            fails_writes: false,
            credit_bytes: setup.credit_bytes,
            initial_members: setup.nodes,
            witnessed: None,
        }
    }

    pub(super) fn fill(&mut self) {
        self.is_filled = true;
        if self.reserve != Reserve::Spent {
            self.free = 0;
        }
    }

    pub(super) fn give_ample_space(&mut self) {
        self.is_filled = false;
        self.free = AMPLE;
        self.reserve = Reserve::Held;
    }

    pub(super) fn has_ample_space(&self) -> bool {
        self.free > RESERVE
    }

    /// Returns the form in which `value` fits, if any.
    fn form_that_fits(&self, value: &Arc<Durable<Mvcc>>) -> Option<Arc<Durable<Mvcc>>> {
        let class = SpaceClass::of_commit(&self.stored, value, self.grant.owed_credit);
        if class == SpaceClass::Values && self.reserve == Reserve::Spent {
            return None;
        }
        if self.space_needed(value) <= self.free {
            return Some(value.clone());
        }
        let lean = self.without_decided_entries(value);
        (self.space_needed(&lean) <= self.free).then(|| lean.into())
    }

    fn space_needed(&self, value: &Durable<Mvcc>) -> usize {
        let added = values_in(value).saturating_sub(values_in(&self.stored));
        if self.reserve == Reserve::Missing { added } else { added.max(1) }
    }

    fn without_decided_entries(&self, value: &Durable<Mvcc>) -> Durable<Mvcc> {
        let mut snapshot = value.snapshot.clone();
        let initial = Configuration::of_voters(self.initial_members);
        for slot in snapshot.applied..value.decided {
            snapshot.apply(slot, &value.log[&slot], &initial);
        }
        let log = value.log.range(value.decided..).map(|(slot, entry)| (*slot, entry.clone())).collect();
        Durable { snapshot, log, ..value.clone() }
    }
}

impl DataDirectory<Mvcc> for Disk {
    type Failure = Infallible;

    fn commit(&mut self, value: &Arc<Durable<Mvcc>>) -> Result<Saved<Mvcc>, Infallible> {
        if self.fails_writes {
            return Ok(Saved::NoSpace(self.stored.clone()));
        }
        if self.reserve == Reserve::Held && !self.is_filled {
            self.stored = value.clone();
            return Ok(Saved::Synced);
        }
        if self.reserve == Reserve::Held {
            self.reserve = Reserve::Spent;
            self.free += RESERVE;
        }
        let Some(written) = self.form_that_fits(value) else { return Ok(Saved::NoSpace(self.stored.clone())) };
        let before = values_in(&self.stored);
        let after = values_in(&written);
        if !Arc::ptr_eq(&written, value) {
            self.witnessed = Some(witness::LEAN);
        } else if after > before && self.reserve == Reserve::Spent {
            self.witnessed = Some(witness::HELD_SPACE_USED);
        }
        if after > before || !self.is_filled {
            self.free = self.free + before - after;
        }
        self.stored = written;
        Ok(Saved::Synced)
    }

    fn has_space_for(&mut self, value: Option<&Arc<Durable<Mvcc>>>) -> bool {
        !self.is_filled && value.is_none_or(|value| self.form_that_fits(value).is_some())
    }

    fn free_space(&mut self) -> Option<FreeSpace> {
        let held = if self.reserve == Reserve::Held && !self.is_filled { self.credit_bytes } else { 0 };
        let held_max = if self.reserve == Reserve::Missing { 0 } else { self.credit_bytes };
        (self.credit_bytes != UNLIMITED_CREDIT).then_some(FreeSpace { held, held_max, free: held, is_tight: held == 0 })
    }

    fn set_grant(&mut self, grant: GrantedSpaceCredit) {
        self.grant = grant;
    }
}
