//! Tracks a node's free disk space and its *credit*: the bytes of entries for which it has reserved
//! disk space, and which the leader may therefore propose. The rules are in
//! [`paxos_consensus::replica::free_space`].

use crate::machine::RuntimeMachine;
use crate::memory::Gauge;
use crate::memory::MemoryHeadroom;
use crate::memory::MemoryPressure;
use crate::storage::{DataSpace, Store};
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
    /// Whether a store that reserves no space is near its limit. It then reports no space at all.
    is_nearly_full: bool,
    /// What the node reports as the free space of a quorum, in bytes.
    pub(crate) free_at_quorum: u64,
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

impl Default for SpaceCredit {
    fn default() -> Self {
        SpaceCredit {
            free_space: None,
            compacts: false,
            grant: GrantedSpaceCredit::UNLIMITED,
            is_nearly_full: false,
            free_at_quorum: u64::MAX,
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
    /// Tells `store` how much space to reserve, and reads its free space.
    pub(crate) fn measure<M: RuntimeMachine, S: Store<M> + ?Sized>(&mut self, store: &mut S) -> Option<FreeSpace> {
        store.expect_entries(self.entry_bytes);
        store.expect_writers(self.writers);
        self.free_space = store.free_space();
        self.data_space = store.data_space();
        self.compacts = store.compacts();
        self.is_nearly_full = self.free_space.is_none() && store.usage().is_nearly_full();
        self.free_space
    }

    /// Returns the limit that quotas and shares put on the size of a value, in bytes.
    pub(crate) fn free_bytes_max(&self) -> u64 {
        if self.is_nearly_full { 0 } else { self.free_in_quota.min(self.free_share) }
    }

    /// Returns the report of free space to send to the peers.
    pub(crate) fn free_space_report(&self, memory: Gauge) -> Report {
        let own = if self.is_nearly_full { Report::default() } else { self.grant.report };
        let mut report =
            Report { free: own.free.min(self.free_bytes_max()), free_at_quorum: self.free_at_quorum, ..own };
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
        self.free_space.map_or(self.is_nearly_full, |free_space| free_space.is_tight || self.compacts)
    }
}
