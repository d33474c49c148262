//! The planner's output: a plan of steps, or a refusal.

/// The steps of an operation, and their result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    /// Where the node's store comes from once the steps are carried out.
    pub result: Outcome,
    /// The steps, in order. A step that fails ends the operation, unless [`Plan::may_fail`] is true
    /// for it.
    pub steps: Vec<Step>,
}

/// Where the node's store comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The node keeps its existing store. If it has none, the command-line flags determine which
    /// member the node is.
    Unchanged,
    /// A new store is built from the data of the surviving node.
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
    /// The process may write to the directories.
    Permission,
    /// The file system has free space for the new store.
    Space,
    /// No other member of the cluster that was restored from the same snapshot is reachable.
    NoOtherInitialMember,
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
    /// Moves the new store that an earlier attempt has left out of the way, without deleting it.
    MoveNewStoreAside,
    /// Creates the new store without data, and records the state of the old store from which it is
    /// built.
    CreateNewStore,
    /// Commits the recovered state to the new store.
    FillNewStore,
    /// Moves the old store aside. This step commits `--force-new-cluster`.
    MoveOldStoreAside,
    /// Moves the new store to where the old one was.
    ActivateNewStore,
    /// Marks the surviving node's old data directory, so that no node starts on it again. Then does
    /// the same as [`Step::ForgetSurvivor`]. This step commits `node recover`.
    Retire,
    /// Deletes the new store's reference to the surviving node's old data directory.
    ForgetSurvivor,
    /// Creates hard links to etcd's files, for two copies: the one whose data the new store imports
    /// (the seed), and one that is kept.
    LinkSeed,
    /// Replaces etcd's `db` with a placeholder, so that etcd can no longer start. This step commits
    /// the takeover of etcd's data directory, or of a restored snapshot.
    BlockEtcd,
    /// Deletes etcd's other files from their original paths.
    ClearEtcd,
    /// Deletes the copy of etcd's database that was made for an import (the seed), because no store
    /// needs it.
    DiscardSeed,
    /// Records which cluster member this node is, and keeps etcd from starting on the directory.
    RecordMember,
    /// Records whether this start has `--force-new-cluster`.
    RecordFlag(bool),
}

impl Plan {
    /// Whether the operation continues if `step` fails. A node must start even if it cannot clean
    /// up, or if the disk with the surviving node's old data directory has become read-only.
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
    /// The new store has no data yet.
    NewStoreIsUnfinished,
    /// The new store may lack writes that were made after it was built.
    NewStoreIsOutdated,
    /// The copy of etcd's database (the seed) is left over from a takeover or a restore that never
    /// reached its commit step. etcd may have accepted writes since the copy was made.
    SeedIsOutdated,
    /// The directory has both a store and etcd's data.
    StoreAndEtcdData,
}
