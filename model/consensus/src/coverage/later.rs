//! The coverage points of the rules that were added after 0.3.0.

crate::coverage_points! {
    /// Continues [`super::CoveragePoint`], which is released and can gain no variant.
    pub enum LaterPoint;

    /// A leader sends its own vote to a follower.
    VoteShared,
    /// A follower gets the vote of its leader, and has voted in an earlier ballot of that node.
    SharedVoteOfSecondBallot,
    /// A node ignores the vote of a leader that it does not follow.
    SharedVoteUnfollowed,
    /// A follower has both votes in a slot, and has not decided the slot before.
    SharedVoteOutOfOrder,
    /// A follower passes its leader's vote on to itself.
    SharedVoteAwaitsSync,
    /// A follower decides on its own vote and that of its leader.
    DecidedByShortcut,
    /// A leader answers a read without a round, because the follower vouches for it.
    ReadVouchedFor,
    /// A follower vouches for its leader, but the two are no quorum.
    VouchedWithoutQuorum,
    /// A follower vouches for a leader that is no voter any more.
    VouchedForDemotedLeader,
    /// A leader takes no shortcut, because a change of the members is incomplete.
    ShortcutAwaitsMembers,
    /// A round of reads waits for the time that the flow names.
    RoundWaitsForTime,
    /// A round of reads begins while two are under way.
    ThirdRoundOverlaps,
    /// A leader has as many rounds of reads under way as its window allows.
    RoundsFull,
    /// A batch waits for the time that the flow names.
    BatchWaitsForTime,
    /// A batch that is not full follows the proposals under way.
    BatchOverlaps,
    /// A batch counts as full, because it has the bytes that the flow names.
    BatchFullByFlow,
    /// A value is not proposed, for lack of credit or of memory.
    ValueLacksCredit,
    /// A leader repeats a proposal that its flow names.
    ProposalDue,
    /// Requests wait, because the flow has no route.
    RequestsLackRoute,
    /// A node sends its requests to a peer that relays them, and fetches from there.
    RequestsTakeDetour,
    /// A tick does not repeat a request, because it is not due.
    RequestNotDue,
    /// A tick repeats a raise or a change of the members that is not due.
    PollRepeated,
    /// A fetch is not answered, because the window has no room.
    WindowClosed,
    /// An answer to a fetch skips the entries that are under way.
    EntriesUnderWay,
    /// An answer to a fetch skips the items of a snapshot that are under way.
    ItemsUnderWay,
    /// A step sends a third chunk of a snapshot.
    ThirdChunk,
    /// A snapshot keeps the tail that the node has measured.
    TailMeasured,
    /// A snapshot keeps no more of the tail than the state's size.
    TailBytesMeasured,
    /// A tick does not count against a transfer, because a chunk is under way.
    ChunkAwaited,
    /// A node with a full disk takes a chunk in memory.
    ChunkUnsaved,
    /// A decision is saved, because it changes permissions.
    PermissionsSaved,
    /// The election timeout doubles, because the replica has given up a ballot.
    TimeoutDoubled,
    /// The election timeout falls again under a stable leader.
    TimeoutShortened,
    /// A restored disk that has not voted waits for a witness.
    RestoredDiskWaits,
    /// A cluster of one pauses, because a witness calls its address as a member's.
    WipedMemberPauses,
    /// A cluster of one does not pause for a witness that lacks a quorum.
    WitnessLacksQuorum,
    /// A pause ends after a listening period without a call.
    PauseEnds,
    /// A cluster of one that has moved does not count as a wiped member.
    MovedOnPurpose,
    /// From level 1 on, the witness of another cluster meets a disk that has voted.
    OtherClusterOnlyRefused,
    /// A node whose address only the operator changes waits until it is called.
    MovedNodeCalled,
    /// A forgotten `--force-new-cluster` makes no new cluster.
    ForceFlagForgotten,
    /// A restored disk waits, because another founder has restored the snapshot alone.
    FounderRestoredAlone,
    /// A tick saves decisions that do not follow from the stored votes.
    LearnedSaved,
    /// A start finishes an operation that was interrupted after its deciding step.
    OperationFinished,
    /// A new store is given up, because the store from which it was made has gone on.
    AttemptOutdated,
}
