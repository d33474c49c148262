//! The coverage points of the store: see [`paxos_consensus::coverage`].

paxos_consensus::coverage_points! {
    /// A rule of the store that the check must have reached.
    pub enum StorePoint;

    /// One of three barriers that are under way ends.
    ThirdBarrier,
    /// A node asks which revision the operator's retention keeps.
    OldestWanted,
    /// The deletion of a long key is counted with more memory.
    LongKey,
    /// The limit of the data leaves room to delete all keys.
    DeletionLimitsData,
    /// A retention lets the history take what the data leaves.
    RetentionTakesUnused,
    /// The history that the compacted revision has replaced is counted.
    CompactedRevisionCounted,
    /// The allowance excuses a report that lags.
    LagExcused,
    /// The allowance lets more of a long tick count.
    LongTickCounts,
    /// The allowance lets a long silence count.
    LongSilenceCounts,
    /// The allowance delays the expiry of a lease.
    ExpiryDelayed,
    /// A store skips serial numbers by its cluster's ID.
    SerialsSeeded,
    /// Barriers that are older than any valid login are forgotten.
    OldBarriersDropped,
    /// The log shows that a login is older than the wall clocks say.
    LoginOlderThanClocks,
    /// The log shows that a login is younger than the wall clocks say.
    LoginYoungerThanClocks,
    /// The voters have different memory quotas, and that of a quorum counts.
    QuotaOfQuorum,
    /// The data fills a member's memory quota.
    MemberFilled,
    /// A learner is not promoted before it has declared its memory.
    LearnerUndeclared,
    /// A leader that is out of memory looks for a voter with more.
    LargerVotersSought,
    /// A short jump of the revision passes data that is ahead of the clock.
    ShortJumpAhead,
    /// A jump cannot be short, because the revision has too many digits.
    ShortJumpTooHigh,
    /// A jump begins at the operator's floor.
    JumpFromFloor,
    /// A recovery without a usable clock skips serial numbers by the new ID.
    RecoverySeeded,
    /// The `db` of an etcd directory lacks writes that its WAL has.
    EtcdLacksWrites,
}
