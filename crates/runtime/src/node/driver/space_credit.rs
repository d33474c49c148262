//! Tracks a node's free disk space, and the space credit that it has granted to the leader. The
//! rules are in [`paxos_model::replica::room`].

use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::memory::Headroom;
use crate::memory::Pressure;
use crate::storage::{Store, Usage};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::room::{Grant, Report, Room};

/// The free space and the credit, which the disk thread reports to the node loop and to the peers.
#[derive(Clone, Copy)]
pub(crate) struct SpaceCredit {
    /// The store's free space. `None` for a store that reserves no space.
    pub(crate) room: Option<Room>,
    /// See [`Store::compacts`].
    pub(crate) compacts: bool,
    pub(crate) grant: Grant,
    /// The size of the largest entry, which the credit must cover.
    pub(crate) entry_bytes: usize,
    /// Whether the node is a learner whose disk or memory is full.
    pub(crate) is_full_learner: bool,
}

impl Default for SpaceCredit {
    fn default() -> Self {
        SpaceCredit {
            room: None,
            compacts: false,
            grant: Grant { report: Report::UNLIMITED, ..Grant::default() },
            entry_bytes: 0,
            is_full_learner: false,
        }
    }
}

impl SpaceCredit {
    /// Grants the first credit of `store`, which holds `stored`.
    pub(crate) fn start<M: Hosted, S: Store<M> + ?Sized>(&mut self, store: &mut S, stored: &Durable<M>) {
        if let Some(room) = store.room() {
            self.grant = Grant::at_start(stored, room);
        }
        self.refresh(store, None);
    }

    /// Reads the free space of `store`, updates the credit, and tells the store how much space it
    /// must keep reserved. After a commit, `change` holds the stored states before and after it.
    pub(crate) fn refresh<M: Hosted, S: Store<M> + ?Sized>(&mut self, store: &mut S, change: Option<[&Durable<M>; 2]>) {
        store.expect_entries(self.entry_bytes);
        (self.room, self.compacts) = (store.room(), store.compacts());
        match (self.room, change) {
            (Some(room), Some([before, stored])) => self.grant.renew(before, stored, room),
            (Some(room), None) => self.grant.offer(room),
            (None, _) => self.update_from_usage(store.usage()),
        }
        store.set_granted_credit(self.grant.owed);
    }

    /// Updates the report of a store that reserves no space. Such a store accepts values until it
    /// is nearly full.
    pub(crate) fn update_from_usage(&mut self, usage: Usage) {
        if self.room.is_none() {
            let report = if usage.is_nearly_full() { Report::default() } else { Report::UNLIMITED };
            self.grant.report = Report { free_at_quorum: self.grant.report.free_at_quorum, ..report };
        }
    }

    /// Returns the report of free space to send to the peers.
    pub(crate) fn report(&self, memory: Gauge) -> Report {
        let mut report = self.grant.report;
        // Without memory, this node would drop a proposed value. If the value needed this node's
        // vote, it would block the deletes behind it. So grant no credit.
        if memory.headroom() != Headroom::Enough && memory.pressure() == Pressure::Exhausted {
            report.credit.bytes = 0;
        }
        // A full learner may have caught up only in memory, while its store is still nearly empty.
        Report { free: if self.is_full_learner { 0 } else { report.free }, ..report }
    }

    /// Whether space is so low that the history and the log must be freed.
    pub(crate) fn is_tight(&self) -> bool {
        self.room.map_or(self.grant.report.free == 0, |room| room.is_tight)
    }
}
