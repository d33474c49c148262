//! Rules for *seeding*: bootstrapping a cluster from an etcd snapshot that the initial members find
//! in their data directories.

use super::Mvcc;
use super::error::Error;
use super::permission::Caller;
use super::request::Request;
use super::restore::Restore;
use crate::coverage::StoreCoveragePoint;

/// A summary of the write-ahead log (WAL) that is stored beside a snapshot in an etcd data
/// directory.
#[derive(Clone, Debug, Default)]
pub struct EtcdWal {
    /// The term and the index of each entry, and whether it adds a member.
    pub entries: Vec<(u64, u64, bool)>,
    /// The term and the commit index of the last Raft `HardState` in the WAL.
    pub committed: (u64, u64),
    /// The Raft index of the last snapshot that the WAL records.
    pub snapshot: u64,
}

impl EtcdWal {
    /// Whether the WAL is exactly as `etcdutl snapshot restore` writes it: one committed entry of
    /// term 1 for each member, followed by a snapshot. Otherwise etcd has run on the directory, and
    /// the snapshot may lack writes.
    pub fn is_freshly_restored(&self) -> bool {
        let members = self.entries.len() as u64;
        self.entries.iter().zip(1..).all(|(entry, index)| *entry == (1, index, true))
            && (self.committed, self.snapshot) == ((1, members), members)
    }
}

/// A summary of a data directory on which etcd has run. Indexes refer to entries of its WAL.
#[derive(Clone, Debug, Default)]
pub struct EtcdDirectory {
    /// The ID of the member that has written the WAL.
    pub own: u64,
    /// The IDs of the members that etcd's database file `db` lists, learners included.
    pub members: Vec<u64>,
    /// The index of the last entry that was applied to etcd's database file `db`.
    pub applied: u64,
    /// The index of the last entry that may change data or members. Uncommitted entries count,
    /// because etcd saves its commit index lazily.
    pub last_write: u64,
    /// The index of the last entry in the WAL.
    pub last: u64,
}

impl EtcdDirectory {
    /// Whether the etcd member that owns this directory was its cluster's only member. If so, no
    /// other member can have a write that the WAL lacks.
    pub fn is_single_member_cluster(&self) -> bool {
        self.members == [self.own]
    }

    /// Whether etcd's database file `db` has every write that its cluster has acknowledged. The
    /// result is also false if `db` has applied more entries than the WAL has, because the two
    /// files then do not belong together.
    pub fn db_has_all_acked_writes(&self) -> bool {
        StoreCoveragePoint::EtcdLacksWrites.hit_if(self.applied < self.last_write);
        self.is_single_member_cluster() && (self.last_write..=self.last).contains(&self.applied)
    }
}

impl Mvcc {
    /// Whether the store has ever had data, and no restore is in progress. When a cluster is
    /// bootstrapped from an etcd snapshot, each initial member may restore its copy of the snapshot
    /// only while this is false. Otherwise a slow member could bring back keys that a client has
    /// deleted since a faster member finished.
    pub fn has_finished_initial_load(&self) -> bool {
        !self.head.is_restoring && (self.revision() > 1 || self.keyspace.key_count_upper_bound() > 0)
    }

    /// Refuses a client's request while a cluster that is bootstrapped from an etcd snapshot has
    /// not finished restoring that snapshot. Requests of an initial member pass.
    ///
    /// A node checks this before it proposes a request, or backs up an unfinished restore. A
    /// client's write before the restore would make the store non-empty, so that the snapshot would
    /// never be restored. And the snapshot's users come last, so nothing else protects its keys
    /// until then.
    pub fn check_initial_load_finished(&self, caller: &Caller) -> Result<(), Error> {
        let passes = self.has_finished_initial_load() || *caller == Caller::InitialMember;
        passes.ok_or(Error::RestoreUnfinished)
    }

    /// Limits what an initial member ([`Caller::InitialMember`]) may do: it may begin a restore if
    /// the store has never had data, and send requests while a restore is in progress. All
    /// other callers pass this check.
    pub(super) fn check_initial_member_request(&self, caller: &Caller, request: &Request) -> Result<(), Error> {
        let begins = matches!(request, Request::Restore(Restore::Begin { .. })) && !self.has_finished_initial_load();
        if *caller != Caller::InitialMember || begins || self.head.is_restoring { Ok(()) } else { Err(Error::Seeded) }
    }
}
