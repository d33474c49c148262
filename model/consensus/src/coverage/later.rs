//! The coverage points of the rules that were added after 0.3.0.

crate::coverage_points! {
    /// Further coverage points. [`super::CoveragePoint`] is a released enum, so no variant can be
    /// added to it.
    pub enum LaterPoint;

    /// A leader sends its own vote to a follower.
    VoteShared,
    /// A follower receives its leader's vote, and has itself voted only in an earlier ballot of
    /// that leader.
    SharedVoteOfSecondBallot,
    /// A node ignores the vote of a leader that it does not follow.
    SharedVoteUnfollowed,
    /// A follower has its own vote and its leader's in a slot, but has not decided the previous
    /// slot.
    SharedVoteOutOfOrder,
    /// A follower sends its leader's vote to itself, to wait until its own vote is synced.
    SharedVoteAwaitsSync,
    /// A follower decides on its own vote and that of its leader.
    DecidedByShortcut,
    /// A leader answers a read without a round, because the follower vouches for it.
    ReadVouchedFor,
    /// A follower vouches for its leader, but the two nodes do not form a quorum.
    VouchedWithoutQuorum,
    /// A follower vouches for a leader that is no longer a voter.
    VouchedForDemotedLeader,
    /// A leader takes no shortcut, because a change of the members is incomplete.
    ShortcutAwaitsMembers,
    /// A round of reads waits for the delay that flow control sets.
    RoundWaitsForTime,
    /// A round of reads begins while two others are in flight.
    ThirdRoundOverlaps,
    /// A leader has as many rounds of reads in flight as its window allows.
    RoundsFull,
    /// A batch waits for the delay that flow control sets.
    BatchWaitsForTime,
    /// A batch that is not full is proposed while earlier proposals are in flight.
    BatchOverlaps,
    /// A batch counts as full, because it has reached the size that flow control sets.
    BatchFullByFlow,
    /// A write is not proposed, because a quorum lacks disk space or the leader lacks memory.
    ValueLacksCredit,
    /// A leader resends a proposal that flow control has selected.
    ProposalDue,
    /// Requests wait, because flow control knows no route to the leader.
    RequestsLackRoute,
    /// A node sends its requests to a peer that relays them to the leader, and fetches entries from
    /// that peer.
    RequestsTakeDetour,
    /// A resend tick skips a request, because its retry is not due yet.
    RequestNotDue,
    /// A resend tick repeats a request to raise the feature level or to change the members,
    /// although its retry is not due.
    PollRepeated,
    /// A fetch is not answered, because the catch-up window is full.
    WindowClosed,
    /// An answer to a fetch skips the entries that are already in flight.
    EntriesUnderWay,
    /// An answer to a fetch skips the items of a snapshot that are already in flight.
    ItemsUnderWay,
    /// A step sends a third chunk of a snapshot.
    ThirdChunk,
    /// Log truncation uses the tail length that the node has measured.
    TailMeasured,
    /// Log truncation keeps a tail that is no larger than the state.
    TailBytesMeasured,
    /// A resend tick does not count towards a transfer's timeout, because a chunk is in flight.
    ChunkAwaited,
    /// A node with a full disk keeps a snapshot chunk in memory only.
    ChunkUnsaved,
    /// A decision is saved, because it changes permissions.
    PermissionsSaved,
    /// The election timeout doubles, because the replica has given up a ballot.
    TimeoutDoubled,
    /// The election timeout falls again under a stable leader.
    TimeoutShortened,
    /// A restored disk that has not voted waits, because a peer knows another disk under its node
    /// number.
    RestoredDiskWaits,
    /// A single-node cluster pauses, because another cluster dials its address as that of a member.
    WipedMemberPauses,
    /// A single-node cluster does not pause, because the cluster that dials it lacks a quorum.
    WitnessLacksQuorum,
    /// A pause ends, because no peer has dialed the node for a whole listening period.
    PauseEnds,
    /// A single-node cluster that has changed its address is not taken for a wiped member.
    MovedOnPurpose,
    /// From feature level 1 on, evidence from another cluster does not fence a disk that has voted.
    OtherClusterOnlyRefused,
    /// A node that has moved stops waiting, because a peer has dialed its new address.
    MovedNodeCalled,
    /// A `--force-new-cluster` that is left over from the previous start creates no new cluster.
    ForceFlagForgotten,
    /// A restored disk waits, because another initial member has restored the snapshot alone.
    FounderRestoredAlone,
    /// A resend tick saves decisions that do not follow from the stored votes.
    LearnedSaved,
    /// A starting node finishes a recovery that was interrupted after its commit point.
    OperationFinished,
    /// A recovered data directory is refused, because its source has changed since the recovery.
    AttemptOutdated,
}
