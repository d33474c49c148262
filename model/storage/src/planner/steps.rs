//! The planner's output: a plan of steps, or a refusal.

/// The steps of an operation, and their result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    /// The origin of the store that the node has afterwards.
    pub result: Outcome,
    /// The steps, in order. A failure ends the operation, unless [`Plan::may_fail`].
    pub steps: Vec<Step>,
}

/// Where the node's store comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The store is unchanged. If there is none, the command-line flags determine which member this
    /// is.
    Unchanged,
    /// The store is built from the surviving store.
    Recovered,
    /// An earlier attempt has already built the store.
    Resumed,
    /// The store starts empty, and imports the seed's data through the log.
    Seeded {
        /// Whether the other members that etcd's files name are left out.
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
    /// No other initial member of the same restore is reachable.
    NoOtherInitialMember,
}

/// One step of a plan. Each step is durable once it ends. The three steps that *commit* an
/// operation are atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Fails unless this precondition holds.
    Check(Precondition),
    /// Deletes a new store that has no data.
    DiscardNew,
    /// Moves the files of an earlier attempt aside.
    SetNewAside,
    /// Creates the new store without data, and records its source.
    BeginNew,
    /// Commits the recovered state to the new store.
    FillNew,
    /// Moves the old store aside. This step commits `--force-new-cluster`.
    SetStoreAside,
    /// Moves the new store to where the old one was.
    ActivateNew,
    /// Marks the survivor's directory, so that no node starts on it, and then does
    /// [`Step::ForgetSurvivor`]. This step commits `node recover`.
    Retire,
    /// Deletes the new store's reference to the survivor's directory.
    ForgetSurvivor,
    /// Creates hard links to etcd's files: the seed, and the copy that is kept.
    LinkSeed,
    /// Replaces etcd's `db` with a placeholder. This step commits a swap or a restore.
    BlockEtcd,
    /// Deletes etcd's other files from their original paths.
    ClearEtcd,
    /// Deletes a seed that no store needs.
    DiscardSeed,
    /// Records which member this is, and keeps etcd from starting on the directory.
    RecordMember,
    /// Records whether this start has `--force-new-cluster`.
    RecordFlag(bool),
}

impl Plan {
    /// Whether the operation continues if `step` fails. A node must start even if it cannot clean
    /// up, or if the survivor's disk has become read-only.
    pub fn may_fail(&self, step: Step) -> bool {
        match step {
            Step::DiscardNew | Step::SetNewAside => self.result == Outcome::Unchanged,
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
    /// A recovered node has replaced this store.
    Retired,
    /// The new store's directory holds a store that has been used, or unrelated files.
    NewIsUsed,
    /// The new store has no data yet.
    NewIsUnfinished,
    /// The new store may lack writes that were made after it was built.
    NewIsOutdated,
    /// The seed is left over from a swap or a restore that was never committed, so etcd may have
    /// accepted writes since.
    SeedIsOutdated,
    /// The directory has both a store and etcd's data.
    TwoStores,
}
