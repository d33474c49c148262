//! The coverage points of the rules that were added after 0.3.0.

crate::coverage_points! {
    /// The coverage points that were added after release 0.3.0. They have their own enum because
    /// [`super::CoveragePoint`] is public API, so adding a variant to it would be a breaking
    /// change.
    pub enum AddedCoveragePoint;

    /// A leader sends its own vote to a follower, so that the follower can decide the slot without
    /// waiting for a heartbeat.
    VoteShared,
    /// A follower receives its leader's vote for a slot. The follower's own vote in that slot is
    /// from an earlier ballot of the same leader.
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
    /// A follower's read request shows that the follower still accepts the leader, but these two
    /// nodes alone do not form a quorum.
    VouchedWithoutQuorum,
    /// A follower's read request shows that the follower still accepts its leader, but that leader
    /// is no longer a voter.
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
    /// The resend timer fires, but a client request is not resent, because flow control reports
    /// that its retry is not due yet.
    RequestNotDue,
    /// The resend timer fires, and a request to raise the feature level or to change the members is
    /// resent, although its retry is not due.
    PollRepeated,
    /// A request for decided entries is not answered, because flow control allows no more catch-up
    /// data in flight.
    WindowClosed,
    /// A replica that answers a request for decided entries leaves out those that it has already
    /// sent and that are still in flight.
    EntriesUnderWay,
    /// A replica that answers a catch-up request with snapshot data leaves out the data that it has
    /// already sent and that is still in flight.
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
    /// The election timeout doubles, because the replica has abandoned its attempt to lead in a
    /// ballot.
    TimeoutDoubled,
    /// The election timeout, which had been raised, is lowered again because the leader is stable.
    TimeoutShortened,
    /// A node that was restored from a snapshot and has not voted yet suspends its service, because
    /// a peer has recorded a different disk ID for that node.
    RestoredDiskWaits,
    /// A single-node cluster suspends its service, because another cluster dials its address and
    /// expects one of its own members there. The node may be that member, with a wiped disk.
    WipedMemberPauses,
    /// Another cluster dials a single-node cluster, which may be a wiped member of it. The single
    /// node keeps serving, because the other cluster lacks a quorum.
    WitnessLacksQuorum,
    /// A node that had suspended its service because another cluster dialed it resumes, because
    /// that cluster has not dialed it for a whole listening period.
    PauseEnds,
    /// A single-node cluster has changed its address. It is therefore not suspected of being
    /// another cluster's member whose disk was wiped.
    MovedOnPurpose,
    /// A node that has voted gets a handshake from another cluster. From feature level 1 on, the
    /// node refuses that peer, but does not permanently stop voting (fence itself).
    OtherClusterOnlyRefused,
    /// A node whose address has changed stops waiting to be contacted, because a peer has dialed
    /// its new address.
    MovedNodeCalled,
    /// The flag `--force-new-cluster` is still set from the previous start, so the node does not
    /// create a new cluster again.
    ForceFlagForgotten,
    /// A node that was restored from a snapshot suspends its service, because another initial
    /// member has restored the same snapshot as a cluster without the other members.
    FounderRestoredAlone,
    /// When the resend timer fires, the replica saves decided entries that its disk lacks. The disk
    /// has either no vote for their slots, or a vote for a different entry.
    LearnedSaved,
    /// A node finds at startup that a recovery of its data directory was committed but then
    /// interrupted, and completes that recovery.
    OperationFinished,
    /// A node refuses to start from a recovered data directory, because the directory from which it
    /// was recovered has changed since.
    AttemptOutdated,
}
