//! The coverage points of the store: see [`paxos_consensus::coverage`].

paxos_consensus::coverage_points! {
    /// A branch of the store's code that the model check (`check`) must execute at least once.
    pub enum StoreCoveragePoint;

    /// A read barrier (the wait that makes a read linearizable) ends while three or more barriers,
    /// including this one, are in progress.
    ThirdBarrier,
    /// A node computes the oldest revision that `--auto-compaction-retention` tells it to keep.
    OldestWanted,
    /// The memory estimate for a deletion includes extra bytes for a long key.
    LongKey,
    /// The memory limit for the current keys is lowered, to leave enough memory for deleting all of
    /// them.
    DeletionLimitsData,
    /// The operator has set a history retention, so the history may use memory that is reserved for
    /// the current keys but unused.
    RetentionTakesUnused,
    /// The size of the data at the compacted revision is computed, by
    /// [`Mvcc::unreadable_bytes_at_compacted_revision`](crate::Mvcc::unreadable_bytes_at_compacted_revision).
    CompactedRevisionCounted,
    /// Another node reports lease timers that lag behind this node's. This node does not correct
    /// them, because slow links or disks explain the lag.
    LagExcused,
    /// More than `TICK_MS_MAX` has passed between two ticks of the lease timers. Normally the
    /// excess is ignored, but here some of it counts, because timeouts are extended for slow links
    /// or disks.
    LongTickCounts,
    /// A long time without evidence of a quorum still counts towards lease expiry, because timeouts
    /// are extended for slow links or disks.
    LongSilenceCounts,
    /// Leases expire later, because timeouts are extended for slow links or disks.
    ExpiryDelayed,
    /// The store's serial number counter, from which lease IDs are derived, is advanced by an
    /// offset taken from the cluster ID.
    SerialsSeeded,
    /// A node forgets the times of old read barriers, which it records to bound the age of login
    /// tokens, because they are older than any valid token.
    OldBarriersDropped,
    /// A login token's age by the wall clocks is too low, and is raised. The node's record of when
    /// it applied the token's log slot proves that the token is older.
    LoginOlderThanClocks,
    /// A login token's age by the wall clocks is too high, and is lowered. The node's record of
    /// when it applied the token's log slot proves that the token is younger.
    LoginYoungerThanClocks,
    /// The voters have different memory quotas. The cluster uses the largest amount of memory that
    /// every voter of some quorum can provide.
    QuotaOfQuorum,
    /// The keys and leases use at least half of a member's memory quota, which is the most that
    /// they may use.
    MemberFilled,
    /// A learner is not promoted, because it has not yet declared its memory quota in the log.
    LearnerUndeclared,
    /// A leader that is out of memory looks for a voter with a larger quota.
    LargerVotersSought,
    /// A restore or recovery derives a new revision of 14 digits from the current time, but the
    /// data's revision is already at least that high. A higher revision is chosen.
    ShortJumpAhead,
    /// A restore or recovery is configured to keep the new revision within 14 decimal digits, but
    /// the revision that it needs has more.
    ShortJumpTooHigh,
    /// A restore or recovery raises the revision above a minimum that the operator has given,
    /// because the data's own revision is lower.
    JumpFromFloor,
    /// After a recovery, the counter from which lease IDs are derived does not equal the current
    /// time. It is advanced by an offset taken from the new cluster ID, so that the lost cluster's
    /// lease IDs are not reused.
    RecoverySeeded,
    /// In an etcd data directory, the database file `db` lacks writes that are in the WAL.
    EtcdLacksWrites,
}
