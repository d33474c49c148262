//! The result of planning an operation on a data directory, such as a start or a recovery: either
//! the steps to carry out, or the reason to refuse.

/// The steps of an operation on a data directory, such as a start or a recovery, and their result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DataDirectoryPlan {
    /// Where the node's store comes from once the steps are carried out.
    pub result: Outcome,
    /// The steps, in order. A step that fails ends the operation, unless
    /// [`DataDirectoryPlan::may_fail`] is true for it.
    pub steps: Vec<Step>,
}

/// How the node obtains its store when a plan is carried out: kept, recovered, or imported from
/// etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The node keeps its existing store. If it has none, the command-line flags determine which
    /// member the node is.
    Unchanged,
    /// A new store is built from the data of a node that has survived the loss of its cluster's
    /// majority.
    Recovered,
    /// An earlier attempt has already built the store.
    Resumed,
    /// The store starts empty. It then imports a copy of etcd's database (the *seed*) through the
    /// log.
    Seeded {
        /// Whether this node forms a cluster by itself, without the other members that etcd's files
        /// list.
        is_alone: bool,
    },
}

/// A precondition of an operation. Checking it changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Precondition {
    /// The flags, the certificates and the ports allow the node to start.
    Start,
    /// The process has the permissions that the steps need.
    Permission,
    /// Each file system has free space for what the operation puts on it.
    Space,
    /// No other member of the cluster that was restored from the same snapshot is reachable.
    NoOtherInitialMember,
    /// The members of the cluster that the operation replaces do not object: see
    /// [`OldCluster::check`](super::OldCluster::check).
    OldClusterIsLost,
}

/// One step of a plan. Each step is durable once it ends. Three steps *commit* an operation, so
/// that it can no longer be abandoned: [`Step::MoveOldStoreAside`], [`Step::Retire`] and
/// [`Step::BlockEtcd`]. These steps are atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Fails unless this precondition holds.
    Check(Precondition),
    /// Deletes a new store that has no data.
    DeleteNewStore,
    /// Moves aside, without deleting it, a new store that an earlier attempt has left behind.
    MoveNewStoreAside,
    /// Creates the new store without data, and records the state of the old store from which it is
    /// built.
    CreateNewStore,
    /// Commits the recovered state to the new store.
    FillNewStore,
    /// Moves the old store aside. After this step, `--force-new-cluster` can no longer be
    /// abandoned.
    MoveOldStoreAside,
    /// Moves the new store to where the old one was.
    ActivateNewStore,
    /// Marks the data directory from which the new store was recovered, so that no node starts on
    /// it again. Then does the same as [`Step::ForgetSurvivor`]. After this step, `node recover`
    /// can no longer be abandoned.
    Retire,
    /// Deletes the file in which the new store records the data directory that it was recovered
    /// from.
    ForgetSurvivor,
    /// Makes two copies of etcd's files by hard links. The new store imports its data from one copy
    /// (the seed), and the other copy is kept.
    LinkSeed,
    /// Replaces etcd's `db` with a placeholder, so that etcd can no longer start. After this step,
    /// the conversion of etcd's data directory, or of a restored snapshot, can no longer be
    /// abandoned.
    BlockEtcd,
    /// Deletes etcd's remaining files from their original paths, after [`Step::LinkSeed`] has
    /// linked them elsewhere.
    ClearEtcd,
    /// Deletes the copy of etcd's database that was made for an import (the seed), because no store
    /// needs it.
    DiscardSeed,
    /// Records which cluster member this node is, and keeps etcd from starting on the directory.
    RecordMember,
    /// Records whether this start has `--force-new-cluster`.
    RecordFlag(bool),
}

impl DataDirectoryPlan {
    /// Whether the operation continues if `step` fails. Such steps only clean up, or mark the data
    /// directory that a recovery has read from. Their failure, for example on a disk that has
    /// become read-only, must not keep the node from starting.
    pub fn may_fail(&self, step: Step) -> bool {
        match step {
            Step::DeleteNewStore | Step::MoveNewStoreAside => self.result == Outcome::Unchanged,
            _ => matches!(step, Step::DiscardSeed | Step::Retire | Step::ForgetSurvivor),
        }
    }
}

/// The reason why an operation is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// A running process uses the store.
    InUse,
    /// There is no data from which to make a cluster.
    NoData,
    /// The operator has not accepted the loss of writes.
    LossNotAccepted,
    /// This store is out of service, because a node that was recovered from it has taken its place.
    Retired,
    /// The new store's directory holds a store that has been used, or unrelated files.
    NewStoreIsUsed,
    /// An earlier attempt has created the new store, but has not written the recovered data to it.
    NewStoreIsUnfinished,
    /// The new store may lack writes that were made after it was built.
    NewStoreIsOutdated,
    /// The copy of etcd's database that was made for an import (the seed) is left over from an
    /// attempt that was interrupted before it blocked etcd. etcd may have accepted writes since the
    /// copy was made.
    SeedIsOutdated,
    /// The directory has both a store and etcd's data.
    StoreAndEtcdData,
    /// The operation would rename the store's directory, which is a mount point or a link to
    /// another mount.
    StoreIsImmovable,
    /// The directory seems to have no data, but the data may be behind a broken symbolic link.
    BrokenLink,
}
