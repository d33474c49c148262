//! Founds a cluster from a snapshot of etcd that the founders have found in their directories.

use super::Mvcc;
use super::error::Error;
use super::permission::Caller;
use super::request::Request;
use super::restore::Restore;
use crate::coverage::StorePoint;

/// What the WAL of etcd beside a snapshot says.
#[derive(Clone, Debug, Default)]
pub struct EtcdWal {
    /// The term and the index of each entry, and whether it adds a member.
    pub entries: Vec<(u64, u64, bool)>,
    /// The term and the committed index of the last hard state.
    pub committed: (u64, u64),
    /// The index of the last snapshot.
    pub snapshot: u64,
}

impl EtcdWal {
    /// Whether `etcdutl snapshot restore` wrote all of it: one committed entry of term 1 for each
    /// member, and a snapshot after them. Otherwise etcd has run, and the snapshot may lack writes.
    pub fn is_of_restore(&self) -> bool {
        let members = self.entries.len() as u64;
        self.entries.iter().zip(1..).all(|(entry, index)| *entry == (1, index, true))
            && (self.committed, self.snapshot) == ((1, members), members)
    }
}

/// What the files say in a data directory on which etcd has run. Indexes are those of its WAL.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct EtcdDirectory {
    /// The ID of the member that has written the WAL.
    pub own: u64,
    /// The IDs of the members in the `db`, learners included.
    pub members: Vec<u64>,
    /// The last index that the `db` has applied.
    pub applied: u64,
    /// The last index that may change data or members. The commit index is saved lazily, so an
    /// uncommitted entry counts.
    pub last_write: u64,
    /// The last index of all.
    pub last: u64,
}

impl EtcdDirectory {
    /// Whether no other member can have a write that the WAL lacks.
    pub fn is_of_only_member(&self) -> bool {
        self.members == [self.own]
    }

    /// Whether the `db` has every write that its cluster has acknowledged. A `db` that is ahead of
    /// the WAL belongs to another WAL.
    pub fn has_all_writes(&self) -> bool {
        StorePoint::EtcdLacksWrites.hit_if(self.applied < self.last_write);
        self.is_of_only_member() && (self.last_write..=self.last).contains(&self.applied)
    }
}

impl Mvcc {
    /// Whether the store has had data, and is amid no restore. Founders restore their snapshot only
    /// until then. Any of them may do so, and several at once: one that lags cannot bring back what
    /// a client has deleted since.
    #[doc(hidden)]
    pub fn is_seeded(&self) -> bool {
        !self.head.is_restoring && (self.revision() > 1 || self.keyspace.keys() > 0)
    }

    /// Fails unless a founder that has applied this state may propose a request of `caller`. Before
    /// the restore has begun, one write would make the empty store count as seeded.
    #[doc(hidden)]
    pub fn check_seeding_begun(&self, caller: &Caller) -> Result<(), Error> {
        let has_begun = self.head.is_restoring || self.is_seeded();
        if has_begun || *caller == Caller::Founder { Ok(()) } else { Err(Error::RestoreUnfinished) }
    }

    pub(super) fn check_seed_caller(&self, caller: &Caller, request: &Request) -> Result<(), Error> {
        let begins = matches!(request, Request::Restore(Restore::Begin { .. })) && !self.is_seeded();
        if *caller != Caller::Founder || begins || self.head.is_restoring { Ok(()) } else { Err(Error::Seeded) }
    }
}
