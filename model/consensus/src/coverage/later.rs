//! The coverage points of the rules that were added after 0.3.0.

crate::coverage_points! {
    /// The coverage points that were added after release 0.3.0. They have their own enum because
    /// [`super::CoveragePoint`] is public API, so adding a variant to it would be a breaking
    /// change.
    pub enum LaterPoint;

    /// A leader sends its own vote to a follower, so that the follower can decide the slot without
    /// waiting for a heartbeat.
    VoteShared,
    /// A follower receives its leader's vote, and has itself voted only in an earlier ballot of
    /// that leader.
    SharedVoteOfSecondBallot,
    /// A node ignores the vote of a leader that it does not follow.
    SharedVoteUnfollowed,
    /// A follower has its own vote and its leader's in a slot, but has not decided the previous
    /// slot.
    SharedVoteOutOfOrder,
    /// A follower resends its leader's vote to itself. That delays the decision until the
    /// follower's own vote is synced, because no message leaves before earlier saves are durable.
    SharedVoteAwaitsSync,
    /// A follower decides a slot, because its own vote and its leader's vote form a quorum.
    DecidedByShortcut,
    /// A leader answers a follower's read without a round of heartbeats, because the request itself
    /// confirms that the follower has promised no higher ballot.
    ReadVouchedFor,
    /// A follower's read request confirms the leadership, but the follower and the leader do not
    /// form a quorum.
    VouchedWithoutQuorum,
    /// A follower's read request confirms the leadership of a node that is no longer a voter.
    VouchedForDemotedLeader,
    /// A leader does not let a follower answer in one round trip, because a membership change is
    /// incomplete.
    ShortcutAwaitsMembers,
    /// A leader delays the heartbeats that confirm a batch of reads, as flow control demands.
    RoundWaitsForTime,
    /// A leader sends heartbeats to confirm a batch of reads while two earlier batches are still
    /// unconfirmed.
    ThirdRoundOverlaps,
    /// A leader has the maximum number of unconfirmed batches of reads in flight.
    RoundsFull,
    /// A leader delays the proposal of a batch of writes, as flow control demands.
    BatchWaitsForTime,
    /// A batch that is not full is proposed while earlier proposals are in flight.
    BatchOverlaps,
    /// A batch counts as full, because it has reached the size that flow control sets.
    BatchFullByFlow,
    /// A write is not proposed, because a quorum lacks disk space or the leader lacks memory.
    ValueLacksCredit,
    /// A leader resends a proposal, because flow control reports that its retry is due.
    ProposalDue,
    /// Requests wait, because flow control knows no route to the leader.
    RequestsLackRoute,
    /// A node sends its requests to a peer that relays them to the leader, and fetches entries from
    /// that peer.
    RequestsTakeDetour,
    /// The resend timer fires, and a request is not resent, because its retry is not due yet.
    RequestNotDue,
    /// The resend timer fires, and a request to raise the feature level or to change the members is
    /// resent, although its retry is not due.
    PollRepeated,
    /// A request for decided entries is not answered, because flow control allows no more catch-up
    /// data in flight.
    WindowClosed,
    /// An answer to a fetch skips the entries that are already in flight.
    EntriesUnderWay,
    /// An answer to a fetch skips the items of a snapshot that are already in flight.
    ItemsUnderWay,
    /// A replica sends three or more chunks of a snapshot in one step.
    ThirdChunk,
    /// Log truncation keeps as many entries for lagging peers as the node has computed at run time,
    /// instead of the configured number.
    TailMeasured,
    /// Log truncation limits the bytes of the entries that it keeps for lagging peers to the
    /// measured size of the state.
    TailBytesMeasured,
    /// A firing of the resend timer does not count towards the timeout of a snapshot transfer,
    /// because a chunk is in flight.
    ChunkAwaited,
    /// A node with a full disk keeps a snapshot chunk in memory only.
    ChunkUnsaved,
    /// A replica saves a decided entry at once, because the entry changes permissions.
    PermissionsSaved,
    /// The election timeout doubles, because the replica has given up a ballot.
    TimeoutDoubled,
    /// The election timeout falls again under a stable leader.
    TimeoutShortened,
    /// A node that was restored from a snapshot and has not voted pauses, because a peer knows
    /// another disk under its node number.
    RestoredDiskWaits,
    /// A single-node cluster pauses, because another cluster dials its address as that of a member.
    WipedMemberPauses,
    /// A single-node cluster does not pause, because the cluster that dials it lacks a quorum.
    WitnessLacksQuorum,
    /// A paused node resumes, because the cluster that caused the pause has not dialed it for a
    /// whole period.
    PauseEnds,
    /// A single-node cluster that has changed its address is not taken for a wiped member.
    MovedOnPurpose,
    /// From feature level 1 on, evidence from another cluster does not fence a disk that has voted.
    OtherClusterOnlyRefused,
    /// A node that has moved stops waiting, because a peer has dialed its new address.
    MovedNodeCalled,
    /// A `--force-new-cluster` that is left over from the previous start creates no new cluster.
    ForceFlagForgotten,
    /// A node that was restored from a snapshot pauses, because another initial member has restored
    /// that snapshot without the other members.
    FounderRestoredAlone,
    /// The resend timer fires, and the replica saves decided entries that differ from its stored
    /// votes, or for which it has stored none.
    LearnedSaved,
    /// A starting node finishes a recovery that was interrupted after its commit point.
    OperationFinished,
    /// A node refuses to start from a recovered data directory, because the directory from which it
    /// was recovered has changed since.
    AttemptOutdated,
}
