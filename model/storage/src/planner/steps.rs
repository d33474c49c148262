//! What the planner answers.

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    /// The store that the node has afterwards.
    pub result: Outcome,
    /// The steps, in order. A failure ends the operation, unless [`Plan::may_fail`].
    pub steps: Vec<Step>,
}

/// Where the node's store comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It stays as it is. Without a store, the flags say which member this is.
    Unchanged,
    /// It is built from the survivor.
    Recovered,
    /// An earlier attempt has built it.
    Resumed,
    /// It is empty, and gets the data of the seed through the log.
    Seeded {
        /// Whether the other members that etcd's files name are left out.
        is_alone: bool,
    },
}

/// Something that an operation needs. Finding out changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Need {
    /// The flags, the certificates and the ports allow the node to start.
    Start,
    /// The process may write to the directories.
    Permission,
    /// The file system has free space for the new store.
    Space,
    /// No other member of the same restore answers.
    NoOtherFounder,
}

/// A step is durable when it ends. The three that *decide* an operation are atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Fails unless this need is met.
    Check(Need),
    /// Deletes a new store that has no data.
    DiscardNew,
    /// Moves the files of an earlier attempt aside.
    SetNewAside,
    /// Creates the new store without data, and notes what it is made from.
    BeginNew,
    /// Commits the recovered state to the new store.
    FillNew,
    /// Moves the old store aside. This decides `--force-new-cluster`.
    SetStoreAside,
    /// Moves the new store to where the old one was.
    ActivateNew,
    /// Marks the survivor's directory, so that no node starts on it. This decides `node recover`.
    /// Then does [`Step::ForgetSurvivor`].
    Retire,
    /// Deletes the note in which the new store names the survivor's directory.
    ForgetSurvivor,
    /// Gives etcd's files second names: the seed, and the copy that is kept.
    LinkSeed,
    /// Replaces etcd's `db` with a placeholder. This decides a swap or a restore.
    BlockEtcd,
    /// Deletes the first names of etcd's other files.
    ClearEtcd,
    /// Deletes a seed that no store needs.
    DiscardSeed,
    /// Notes which member this is, and keeps etcd from starting on the directory.
    RecordMember,
    /// Notes whether this start has `--force-new-cluster`.
    RecordFlag(bool),
}

impl Plan {
    /// Whether the operation goes on if `step` fails. A node must start although it cannot tidy up,
    /// or although the survivor's disk has become read-only.
    pub fn may_fail(&self, step: Step) -> bool {
        match step {
            Step::DiscardNew | Step::SetNewAside => self.result == Outcome::Unchanged,
            _ => matches!(step, Step::DiscardSeed | Step::Retire | Step::ForgetSurvivor),
        }
    }
}

/// Why nothing is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// A process runs on the store.
    InUse,
    /// There is no data from which to make a cluster.
    NoData,
    /// The operator has not accepted the loss of writes.
    LossNotAccepted,
    /// A recovered node has taken the place of this store.
    Retired,
    /// The directory of the new store holds something else.
    NewIsUsed,
    /// The new store has no data yet.
    NewIsUnfinished,
    /// The new store may lack later writes.
    NewIsOutdated,
    /// The seed is left from a takeover that was never decided, so etcd may have served since.
    SeedIsOutdated,
    /// The directory has both a store and etcd's data.
    TwoStores,
}
