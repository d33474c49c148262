//! Coverage points show that the model checker has exercised every rule of the protocol.
//!
//! A [`CoveragePoint`] marks a branch of the replica's code that implements a rule. By default,
//! `check` explores a set of small, bounded systems, called scopes. It fails if any point is left
//! unreached after all of them, because that point's rule was never tested. A few points are left
//! to tests of fixed cases, in `spec/tests/cases/`.
//!
//! The replica only records that it reached a point. It never reads the record, so coverage cannot
//! change what a handler does.

use std::cell::Cell;

/// Declares an enum of coverage points, each with its description.
#[macro_export]
macro_rules! coverage_points {
    ($(#[$meta:meta])* pub enum $points:ident; $($(#[doc = $doc:literal])+ $name:ident,)+) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $points { $($(#[doc = $doc])+ $name,)+ }

        static REACHED_POINTS: [std::sync::atomic::AtomicBool; $points::ALL.len()] =
            [const { std::sync::atomic::AtomicBool::new(false) }; $points::ALL.len()];

        impl $points {
            /// Every coverage point, in the order of declaration.
            pub const ALL: &[$points] = &[$($points::$name,)+];

            /// The description of this coverage point.
            pub fn meaning(self) -> &'static str {
                match self { $($points::$name => concat!($($doc,)+),)+ }
            }

            /// Records that this point was reached.
            #[inline]
            pub fn hit(self) {
                if !self.reached() && $crate::coverage::is_recording() {
                    REACHED_POINTS[self as usize].store(true, std::sync::atomic::Ordering::Relaxed);
                }
            }

            /// Records that this point was reached, but only if `applies` is true. Use it where the
            /// code evaluates a condition without branching on it, so that there is no place to
            /// call `hit`.
            #[inline]
            pub fn hit_if(self, applies: bool) {
                if applies {
                    self.hit();
                }
            }

            /// Whether this point was reached since the process started.
            #[inline]
            pub fn reached(self) -> bool {
                REACHED_POINTS[self as usize].load(std::sync::atomic::Ordering::Relaxed)
            }
        }
    };
}

coverage_points! {
    /// A branch of the replica's code that the model checker must reach. The command `check` prints
    /// the description of each point that it did not reach.
    pub enum CoveragePoint;

    /// A replica ignores a message from a node that is not a member.
    NotAMember,
    /// An acceptor does not answer a prepare below its promise.
    PrepareBelowPromise,
    /// A prepare raises an acceptor's promise.
    PromiseRaised,
    /// An acceptor answers a repeated prepare again, without a save.
    PrepareRepeated,
    /// An acceptor does not answer a repeated prepare, because its state has changed since it made
    /// the promise, so that the answer would differ from the first one.
    PrepareOutdated,
    /// An acceptor does not answer an accept below its promise.
    AcceptBelowPromise,
    /// An acceptor votes for an accept above its promise, and raises the promise.
    AcceptAbovePromise,
    /// An acceptor answers a repeated accept again, without a save.
    AcceptRepeated,
    /// An acceptor does not vote in a slot that it knows to be decided. The lagging leader is sent
    /// the decided entry after its next heartbeat.
    AcceptOfDecided,
    /// A leader's heartbeat shows that the leader is behind, and the leader is sent the decided
    /// entries that it lacks.
    LeaderBehind,
    /// An acceptor does not vote in a slot that is too far ahead of its decided log (beyond its
    /// horizon).
    AcceptBeyondHorizon,
    /// A candidate does not count a promise that reports a vote too far ahead of the candidate's
    /// decided log (beyond its horizon).
    PromiseBeyondHorizon,
    /// An acceptor that has voted in a slot votes there again, in a higher ballot.
    VoteReplaced,
    /// The election timer of a learner (a non-voting member) fires, and the learner does not try to
    /// lead.
    LearnerWaits,
    /// A client tries to end a session that belongs to a node instead of a client, and the session
    /// stays open.
    SessionNotClients,
    /// A leader that has not heard from a quorum steps down.
    LeaderLostQuorum,
    /// A leader has heard from a quorum and keeps leading.
    LeaderKept,
    /// A voter grants a pre-vote.
    PreVoteGranted,
    /// A voter grants no pre-vote, because it follows a leader.
    PreVoteWhileFollowing,
    /// A voter grants no pre-vote, because its existing promise rules out the candidate's ballot.
    PreVoteBelowPromise,
    /// A quorum has granted its pre-votes.
    PreVoteWon,
    /// A leader learns that another replica has promised a higher ballot, and starts a new ballot
    /// that is higher still.
    LeaderOutbid,
    /// A replica learns that a peer has promised a higher ballot than any that the replica knew of.
    Outbid,
    /// A candidate gives up its ballot and tries a higher one.
    CandidateRetries,
    /// A promise reports a vote in a higher ballot than the vote known for that slot.
    PromiseHigherVote,
    /// A promise reports a vote in a lower ballot than the vote known for that slot.
    PromiseLowerVote,
    /// A candidate must fetch decided entries before it may lead, because a promise no longer
    /// reports them.
    CandidateBehind,
    /// A new leader proposes again an entry that a promise reported.
    ValueRecovered,
    /// A new leader proposes a no-op for an empty slot that precedes a filled one.
    HoleFilled,
    /// A slot has its quorum of votes before a lower slot has.
    DecidedOutOfOrder,
    /// Operations wait in the leader's queue, because too many slots are undecided.
    WindowFull,
    /// Operations wait in the leader's queue, because the undecided entries take too many bytes.
    WindowFullOfBytes,
    /// A batch that is not full waits while other entries are undecided.
    BatchWaits,
    /// A leader adds no more operations to a batch, because the next one would exceed the byte
    /// limit.
    BatchFullOfBytes,
    /// A replica adds no more entries to a `Decided` message, because the next one would exceed the
    /// byte limit.
    DecidedFullOfBytes,
    /// A node splits its forwarded operations into several messages, because of the byte limit.
    ForwardFullOfBytes,
    /// A leader sends only some of its unanswered accepts again, because all would take too many
    /// bytes.
    AcceptsAgainFullOfBytes,
    /// A node forwards only some of its unanswered operations again, because all would take too
    /// many bytes.
    ForwardAgainFullOfBytes,
    /// An entry carries more than one operation.
    BatchOfSeveral,
    /// A forwarded operation is already queued or proposed at the leader.
    ForwardKnown,
    /// A forwarded operation was applied already, and the leader does not propose it again.
    ForwardApplied,
    /// The leader's queue is full, and it drops a forwarded operation.
    QueueFull,
    /// A follower passes a forwarded operation on to its leader.
    ForwardRelayed,
    /// A follower passes a read on to its leader.
    ReadRelayed,
    /// A node passes the leader's answer to a read on to the node that received the read from the
    /// client.
    ReadSlotRelayed,
    /// The leader receives a duplicate of a read that is already queued or being confirmed.
    ReadKnown,
    /// A leader drops a read, because too many reads already wait for the heartbeats that confirm
    /// its leadership.
    ReadsFull,
    /// A quorum has acknowledged the leader's heartbeat, which confirms the leadership for a batch
    /// of waiting reads.
    ReadConfirmed,
    /// A read has its read index from the leader, and waits until the replica has applied the log
    /// up to that index.
    ReadWaitsForApply,
    /// A replica does not answer a heartbeat below its promise.
    HeartbeatBelowPromise,
    /// A replica that was trying to lead, or was leading, follows the leader of another ballot.
    HeartbeatEndsCandidacy,
    /// A follower learns from a heartbeat that the entry it voted for is decided.
    DecidedByHeartbeat,
    /// A follower has no vote in the leader's ballot for a decided slot, and fetches the entry.
    FetchAfterHeartbeat,
    /// A replica learns a decided entry that another one sent.
    DecidedByFetch,
    /// A leader is sent a decided entry that it did not propose, and stops leading.
    LeaderOverruled,
    /// A pre-vote is not counted: it is for another ballot, or was counted already.
    PreVotedOutdated,
    /// A promise is not counted: it is for another ballot, or was counted already.
    PromiseOutdated,
    /// A leader does not count a vote in another ballot than its own.
    VoteOutdated,
    /// A leader ignores the acknowledgement of a heartbeat that was sent in another ballot than its
    /// current one.
    AckOutdated,
    /// The leader's answer to a read is not used: the read is from an earlier incarnation, or no
    /// client waits for it any longer.
    ReadSlotOutdated,
    /// One message carries several decided entries.
    DecidedOfSeveral,
    /// Decided entries are not used, because an entry before them is missing.
    DecidedWithGap,
    /// A session is opened.
    SessionOpened,
    /// The log contains the request to open a node's session twice, and the duplicate has no
    /// effect.
    SessionOpenedAgain,
    /// A request to open a node's session has no effect, because a later incarnation of the node
    /// already has one.
    SessionOpenStale,
    /// A node opens a session, and the session of its earlier incarnation ends.
    SessionReplaced,
    /// A session is opened, and the least recently used one is evicted.
    SessionEvicted,
    /// A command ends a client's session.
    SessionExpired,
    /// A client's session ends because it was not used for a long time.
    UnusedSessionExpired,
    /// An operation is not applied, because its session is unknown.
    SessionUnknown,
    /// An operation is in the log twice, and the second one gets the answer of the first.
    DuplicateAnswered,
    /// An operation is not applied, because the client has acknowledged it already.
    OperationStale,
    /// An operation is not applied, because its sequence number is too far above those that the
    /// client has acknowledged.
    OperationBeyondWindow,
    /// A client repeats an operation that was applied, and the node answers from the session,
    /// without the log.
    RetryAnsweredAtOnce,
    /// A client repeats an operation at the same node, and the repetition takes the place of the
    /// earlier request.
    AttemptSuperseded,
    /// A node refuses a request, because too many are waiting.
    RequestRefusedBusy,
    /// The deadline of a write passes before the write was forwarded to the leader: it is refused.
    DeadlineRefused,
    /// The deadline of a write passes after the write was forwarded to the leader: its outcome is
    /// unknown.
    DeadlineUnknown,
    /// The deadline of a read passes.
    DeadlineOfRead,
    /// A write waits, because the node's session already has the maximum number of unacknowledged
    /// operations.
    SessionWindowFull,
    /// A write is refused, because the node's session ended before the write was applied.
    NodeSessionExpired,
    /// A local read is served at once.
    LocalRead,
    /// A local (serializable) read is treated as a linearizable one, because the node has served no
    /// linearizable read since its start.
    LocalReadConfirmed,
    /// A replica takes a snapshot.
    SnapshotTaken,
    /// A replica removes a log entry that the snapshot has made unnecessary.
    LogTruncated,
    /// A log entry is not truncated, because a member that is receiving a snapshot will need it.
    LogKeptForOther,
    /// A replica adds no more data to a snapshot chunk, because the chunk would exceed the byte
    /// limit.
    PartFullOfBytes,
    /// A replica ignores a snapshot chunk, because it has already decided all slots that the
    /// snapshot covers.
    PartOutdated,
    /// A replica ignores a snapshot chunk, because it is not the next chunk of the snapshot being
    /// received.
    PartNotNext,
    /// A replica gives up the snapshot that is arriving and begins to receive another one.
    PartOfAnother,
    /// A replica saves a chunk of a snapshot and asks for the next one.
    PartTaken,
    /// A snapshot is complete and takes the place of the replica's state.
    SnapshotInstalled,
    /// A leader installs a snapshot and stops leading.
    LeaderInstalls,
    /// A replica drops a partly received snapshot, because it has decided all slots that the
    /// snapshot covers.
    ArrivingOvertaken,
    /// A node installs a snapshot and finds that its own session was opened in the slots that the
    /// snapshot covers.
    OpeningPassedOver,
    /// A node installs a snapshot whose sessions hold the result of a write for which a client
    /// waits.
    OperationPassedOver,
    /// A node installs a snapshot in which its session has ended: it cannot tell whether the writes
    /// in that session were applied.
    OperationLostSight,
    /// A member has received a whole snapshot, and continues with log entries.
    ServedFromLogAgain,
    /// A replica abandons a snapshot transfer to a member that has made no progress for a long
    /// time.
    ServedNoMore,
    /// A replica abandons a snapshot transfer, because it would have to keep too much of its log
    /// for the receiver.
    ServedTooFarBehind,
    /// A member asks again for a snapshot chunk that was sent only a short time ago, and the
    /// replica does not resend it yet.
    PartSentBefore,
    /// A replica asks for the rest of a snapshot at the node that sent the last chunk, and not at
    /// the leader.
    SourceAskedAgain,
    /// A replica ignores an entry or a snapshot of a feature level that it does not support.
    LevelUnknown,
    /// A leader does not propose an operation, because the feature level is too low for it, or
    /// because not every member has reported that it supports the next level.
    LevelTooLow,
    /// The feature level is raised.
    LevelRaised,
    /// A session ends, because the limit on sessions was lowered.
    SessionBeyondLimit,
    /// Settings in the log are changed.
    SettingsChanged,
    /// A leader applies a membership change, and begins a new ballot to get promises from the new
    /// members.
    MembersNamed,
    /// A membership change is refused: the settings have changed, the previous change is not
    /// complete, or a node number is reused.
    MembersRefused,
    /// A member registers its addresses in the log.
    Registered,
    /// A member's registration of its addresses is refused, because the settings have changed since
    /// it was submitted.
    RegistrationRefused,
    /// A leader proposes a no-op, so that a membership change takes effect.
    FilledUp,
    /// A replica sends its promised ballot to a candidate that might not learn it otherwise. A
    /// pre-vote request would carry that ballot, but the replica sends such requests only if it
    /// knows both itself and the receiver as voters.
    PromiseTold,
    /// A leader that is being removed or demoted hands over the leadership.
    LeaderLeaves,
    /// A non-voter that hears from no leader sends the voters its first undecided slot, to fetch
    /// the entries that it lacks.
    HearsNoLeader,
    /// A node that was removed asks for a pre-vote, and is told how far the log is decided.
    PreVoteOfRemoved,
    /// A leader does not propose a membership change, because a new voter has not reported that it
    /// has caught up.
    VoterBehind,
    /// A change of settings is refused, because the cluster's feature level is too low or a value
    /// is not allowed.
    SettingsRefused,
    /// A member's report of its feature level arrives after the leader's ballot has ended.
    KnownLevelOutdated,
    /// A leader does not transfer its leadership, because the cluster is at feature level 0, where
    /// another node may not understand the request.
    HandOverTooEarly,
    /// A node is asked to lead by a node that it does not follow, and does nothing.
    TakeOverOutdated,
    /// A node begins a ballot because its leader asked it to.
    TakesOver,
    /// A leader has taken a new snapshot, and asks the members for digests of their snapshots.
    StatesCompared,
    /// A replica is asked for a digest of a snapshot that it does not have.
    ComparedAtOtherSlot,
    /// A member's snapshot digest is ignored, because it answers an earlier request, or its
    /// receiver no longer leads.
    ComparedOutdated,
    /// A node with a new disk finds that its previous disk had a higher incarnation number (which
    /// grows with each start), and continues counting above that number.
    StoreReplaced,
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
    InitialMemberRestoredAlone,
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

thread_local! {
    static IS_SUPPRESSED: Cell<bool> = const { Cell::new(false) };
}

/// Calls `run` without recording the coverage points that it hits. The model checker uses this
/// while it tests for progress (liveness). It does not check the other properties during that test,
/// so the code that runs then must not count as covered.
pub fn unseen<T>(run: impl FnOnce() -> T) -> T {
    let before = IS_SUPPRESSED.replace(true);
    let result = run();
    IS_SUPPRESSED.set(before);
    result
}

/// Whether coverage points are being recorded. False inside [`unseen`].
pub fn is_recording() -> bool {
    !IS_SUPPRESSED.get()
}
