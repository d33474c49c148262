//! The space that a node has, and the credit that it has granted for it. The rules are in
//! [`paxos_model::replica::room`].

use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::memory::Headroom;
use crate::memory::Pressure;
use crate::storage::{Store, Usage};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::room::{Grant, Report, Room};

/// What the disk thread tells the actor thread and the peers.
#[derive(Clone, Copy)]
pub(crate) struct Granted {
    /// `None` for a store that holds no space back.
    pub(crate) room: Option<Room>,
    /// See [`Store::compacts`].
    pub(crate) compacts: bool,
    pub(crate) grant: Grant,
    /// The size of the largest entry, which the credit must cover.
    pub(crate) entry_bytes: usize,
    /// Whether the node is a learner whose disk or memory is full.
    pub(crate) is_full_learner: bool,
}

impl Default for Granted {
    fn default() -> Self {
        Granted {
            room: None,
            compacts: false,
            grant: Grant { report: Report::UNLIMITED, ..Grant::default() },
            entry_bytes: 0,
            is_full_learner: false,
        }
    }
}

impl Granted {
    pub(crate) fn start<M: Hosted, S: Store<M> + ?Sized>(&mut self, store: &mut S, stored: &Durable<M>) {
        if let Some(room) = store.room() {
            self.grant = Grant::at_start(stored, room);
        }
        self.renew(store, None);
    }

    /// Asks `store` for its space, and tells it what it owes. `change` is what it held and what
    /// it holds, after a commit.
    pub(crate) fn renew<M: Hosted, S: Store<M> + ?Sized>(&mut self, store: &mut S, change: Option<[&Durable<M>; 2]>) {
        store.expect_entries(self.entry_bytes);
        (self.room, self.compacts) = (store.room(), store.compacts());
        match (self.room, change) {
            (Some(room), Some([before, stored])) => self.grant.renew(before, stored, room),
            (Some(room), None) => self.grant.offer(room),
            (None, _) => self.follow(store.usage()),
        }
        store.set_granted_credit(self.grant.owed);
    }

    /// A store that holds no space back takes values until it is nearly full.
    pub(crate) fn follow(&mut self, usage: Usage) {
        if self.room.is_none() {
            let report = if usage.is_nearly_full() { Report::default() } else { Report::UNLIMITED };
            self.grant.report = Report { free_at_quorum: self.grant.report.free_at_quorum, ..report };
        }
    }

    /// The report for the peers.
    pub(crate) fn report(&self, memory: Gauge) -> Report {
        let mut report = self.grant.report;
        // A value that needs this node's vote, and that it then drops, would block the deletes.
        if memory.headroom() != Headroom::Enough && memory.pressure() == Pressure::Exhausted {
            report.credit.bytes = 0;
        }
        // It may have caught up in memory alone, beside a store that is nearly empty.
        Report { free: if self.is_full_learner { 0 } else { report.free }, ..report }
    }

    /// Whether the store needs the space of its history and its log.
    pub(crate) fn is_tight(&self) -> bool {
        self.room.map_or(self.grant.report.free == 0, |room| room.is_tight)
    }
}
