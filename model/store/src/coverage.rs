//! The coverage points of the store: see [`paxos_consensus::coverage`].

paxos_consensus::coverage_points! {
    /// A branch of the store's code that the model check (`check`) must execute at least once.
    pub enum StorePoint;

    /// A read barrier ends while at least three are in progress.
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
    /// [`Mvcc::compacted_revision_bytes`](crate::Mvcc::compacted_revision_bytes) is computed.
    CompactedRevisionCounted,
    /// Another node reports lease timers that lag behind this node's. This node does not correct
    /// them, because slow links or disks explain the lag.
    LagExcused,
    /// A tick longer than `TICK_MS_MAX` advances the lease timers by more than that limit, because
    /// timeouts are extended for slow links or disks.
    LongTickCounts,
    /// A long time without evidence of a quorum still counts towards lease expiry, because timeouts
    /// are extended for slow links or disks.
    LongSilenceCounts,
    /// Leases expire later, because timeouts are extended for slow links or disks.
    ExpiryDelayed,
    /// The store's serial number counter, from which lease IDs are derived, is advanced by an
    /// offset taken from the cluster ID.
    SerialsSeeded,
    /// Recorded read barriers are dropped, because they are older than any valid login token.
    OldBarriersDropped,
    /// The log position of a login shows that it is older than the nodes' wall clocks say.
    LoginOlderThanClocks,
    /// The log position of a login shows that it is younger than the nodes' wall clocks say.
    LoginYoungerThanClocks,
    /// The voters have different memory quotas. The cluster uses the largest quota that all voters
    /// of some quorum reach.
    QuotaOfQuorum,
    /// The keys and leases use at least half of a member's memory quota, which is the most that
    /// they may use.
    MemberFilled,
    /// A learner is not promoted, because it has not yet declared its memory quota in the log.
    LearnerUndeclared,
    /// A leader that is out of memory looks for a voter with a larger quota.
    LargerVotersSought,
    /// A restore or recovery that prefers 14-digit revisions finds that the data's revision is
    /// already at or above the one derived from the current time.
    ShortJumpAhead,
    /// A restore or recovery prefers 14-digit revisions, but the new revision would have more
    /// digits.
    ShortJumpTooHigh,
    /// A restore or recovery raises the revision above a minimum that the operator has given,
    /// because the data's own revision is lower.
    JumpFromFloor,
    /// A recovery has not set the serial number counter to the current time, so it advances the
    /// counter by an offset taken from the new cluster ID.
    RecoverySeeded,
    /// In an etcd data directory, the database file `db` lacks writes that are in the WAL.
    EtcdLacksWrites,
}
