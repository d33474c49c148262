//! The coverage points of the store: see [`paxos_consensus::coverage`].

paxos_consensus::coverage_points! {
    /// A branch of the store's code that the check must execute.
    pub enum StorePoint;

    /// A read barrier ends while at least three are in progress.
    ThirdBarrier,
    /// A node asks for the oldest revision that the operator's retention keeps.
    OldestWanted,
    /// The memory estimate for a deletion includes extra bytes for a long key.
    LongKey,
    /// The data limit is lowered to leave enough memory for deleting all keys.
    DeletionLimitsData,
    /// With an explicit retention, the history may use memory that the data does not need.
    RetentionTakesUnused,
    /// The size of the values replaced in the compacted revision is computed.
    CompactedRevisionCounted,
    /// A lagging age report needs no answer, because the allowance covers the lag.
    LagExcused,
    /// The allowance raises the time that one long tick adds to the lease timers.
    LongTickCounts,
    /// A long gap between signs of a quorum counts as lease time, because of the allowance.
    LongSilenceCounts,
    /// The allowance delays the expiry of a lease.
    ExpiryDelayed,
    /// A store advances its serial number by an offset taken from the cluster ID.
    SerialsSeeded,
    /// Barriers that are older than any valid login are forgotten.
    OldBarriersDropped,
    /// The log shows that a login is older than the wall clocks say.
    LoginOlderThanClocks,
    /// The log shows that a login is younger than the wall clocks say.
    LoginYoungerThanClocks,
    /// The voters have different memory quotas, so the quota that a quorum has applies.
    QuotaOfQuorum,
    /// The data fills a member's memory quota.
    MemberFilled,
    /// A learner is not promoted before it has declared its memory.
    LearnerUndeclared,
    /// A leader that is out of memory looks for a voter with a larger quota.
    LargerVotersSought,
    /// A short revision jump starts from data whose revision is ahead of the short clock.
    ShortJumpAhead,
    /// A revision jump cannot use the short clock, because the result would have too many digits.
    ShortJumpTooHigh,
    /// A revision jump starts from the minimum revision that the operator has given.
    JumpFromFloor,
    /// A recovery without a usable clock advances the serial number by an offset taken from the new
    /// cluster ID.
    RecoverySeeded,
    /// The `db` of an etcd directory lacks writes that its WAL has.
    EtcdLacksWrites,
}
