//! Tracks a node's free disk space and its *credit*: the bytes of entries for which it has reserved
//! disk space, and which the leader may therefore propose. The rules are in
//! [`paxos_consensus::replica::free_space`].

use crate::machine::Hosted;
use crate::memory::Gauge;
use crate::memory::MemoryHeadroom;
use crate::memory::MemoryPressure;
use crate::storage::{DataSpace, Store, Usage};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::free_space::{FreeSpace, GrantedSpaceCredit, Report};

/// A node's free disk space, and its credit: the bytes of entries that it has promised the leader
/// to store. The disk thread updates both for the node loop and for the peers.
#[derive(Clone, Copy)]
pub(crate) struct SpaceCredit {
    /// The store's free space. `None` if this kind of store does not reserve disk space in advance.
    pub(crate) free_space: Option<FreeSpace>,
    /// Whether the store compacts its log with each commit: see [`Store::compacts`].
    pub(crate) compacts: bool,
    pub(crate) grant: GrantedSpaceCredit,
    /// The size of the largest possible entry, in bytes. The store must reserve at least this much
    /// space.
    pub(crate) entry_bytes: usize,
    /// The number of nodes that admit values.
    pub(crate) writers: u64,
    pub(crate) data_space: DataSpace,
    /// The part of the members' shared free space that this node reports, in bytes. Every member
    /// could admit a value up to this size at the same time, unless it exceeds the request limit.
    pub(crate) free_share: u64,
    /// The size of the largest value that `--quota-backend-bytes` has space for, in bytes.
    pub(crate) free_in_quota: u64,
    /// What the node reports instead of its free space, because it is a learner.
    pub(crate) learner_space: Option<LearnerSpace>,
}

/// The space of a learner that refuses values. The leader promotes a learner unless it reports no
/// free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LearnerSpace {
    /// The learner has not stored the whole state, or has less space than a quorum.
    TooSmall,
    /// The learner has stored the whole state, and is full only because the cluster is. Its vote
    /// may be needed for the deletes.
    AsFullAsQuorum,
}

/// The durable state that a store held before a commit, and the state that it holds afterwards.
pub(crate) struct DurableStateChange<'a, M: Hosted> {
    pub(crate) before: &'a Durable<M>,
    pub(crate) after: &'a Durable<M>,
}

impl Default for SpaceCredit {
    fn default() -> Self {
        SpaceCredit {
            free_space: None,
            compacts: false,
            grant: GrantedSpaceCredit { report: Report::UNLIMITED, ..GrantedSpaceCredit::default() },
            entry_bytes: 0,
            writers: 1,
            data_space: DataSpace::default(),
            free_share: u64::MAX,
            free_in_quota: u64::MAX,
            learner_space: None,
        }
    }
}

impl SpaceCredit {
    /// Computes how many bytes of entries a starting node promises the leader to store, from the
    /// free space of `store` and from the durable state `stored`.
    pub(crate) fn grant_initial_credit<M: Hosted, S: Store<M> + ?Sized>(&mut self, store: &mut S, stored: &Durable<M>) {
        if let Some(free_space) = store.free_space() {
            self.grant = GrantedSpaceCredit::assumed_after_restart(stored, free_space);
        }
        self.refresh_from_free_space(store, None);
    }

    /// Reads the free space of `store`, updates how many bytes of entries this node promises the
    /// leader to store, and tells the store to keep that space reserved. Pass `change` after a
    /// commit.
    pub(crate) fn refresh_from_free_space<M: Hosted, S: Store<M> + ?Sized>(
        &mut self,
        store: &mut S,
        change: Option<DurableStateChange<'_, M>>,
    ) {
        store.expect_entries(self.entry_bytes);
        store.expect_writers(self.writers);
        self.free_space = store.free_space();
        self.data_space = store.data_space();
        self.compacts = store.compacts();
        match (self.free_space, change) {
            (Some(free_space), Some(DurableStateChange { before, after })) => {
                self.grant.renew_after_commit(before, after, free_space)
            }
            (Some(free_space), None) => self.grant.update_free_space(free_space),
            (None, _) => self.update_from_usage(store.usage()),
        }
        store.owe(self.grant.owed_credit);
    }

    /// Updates the free space that is reported to the peers, for a store that does not reserve disk
    /// space in advance. The report says "unlimited" until `usage` is near the store's limit, and
    /// zero from then on. Does nothing for other stores.
    pub(crate) fn update_from_usage(&mut self, usage: Usage) {
        if self.free_space.is_none() {
            let report = if usage.is_nearly_full() { Report::default() } else { Report::UNLIMITED };
            self.grant.report = Report { free_at_quorum: self.grant.report.free_at_quorum, ..report };
        }
    }

    /// Returns the node's credit, and its free space within all limits on disk.
    pub(crate) fn own_report(&self) -> Report {
        Report { free: self.grant.report.free.min(self.free_in_quota).min(self.free_share), ..self.grant.report }
    }

    /// Returns the report of free space to send to the peers.
    pub(crate) fn free_space_report(&self, memory: Gauge) -> Report {
        let mut report = self.own_report();
        // A node that is out of memory drops proposed values. If such a value needed this node's
        // vote, its slot would stay undecided and block later deletes, which could free memory. So
        // tell the leader that this node can accept no more bytes.
        if memory.headroom() != MemoryHeadroom::Enough && memory.pressure() == MemoryPressure::Exhausted {
            report.credit.bytes = 0;
        }
        match self.learner_space {
            // The store may look nearly empty, because the learner may have caught up only in
            // memory.
            Some(LearnerSpace::TooSmall) => Report { free: 0, ..report },
            Some(LearnerSpace::AsFullAsQuorum) => Report { free: report.free.max(1), ..report },
            None => report,
        }
    }

    /// Whether free space is so low that the node must truncate its log, or may refuse values.
    pub(crate) fn is_free_space_low(&self) -> bool {
        self.free_space.map_or(self.grant.report.free == 0, |free_space| free_space.is_tight || self.compacts)
    }
}
