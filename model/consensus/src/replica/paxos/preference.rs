//! The preference for a leader that is up to date.
//!
//! Paxos lets any voter win an election. But a candidate leads only once it has fetched the decided
//! entries that it lacks, and the cluster has no leader meanwhile. So each node sends its peers a
//! [`LogReport`]. A voter that is far behind a peer which can lead ignores the pre-vote that would
//! complete its quorum. It still grants pre-votes, so that peer wins.
//!
//! The peer may be unable to win, for example because it reaches no quorum. So the voter waits only
//! for a limited time, counted from when it could first have begun its ballot.
//!
//! To the replica, an ignored pre-vote is a lost message, so none of this affects safety. An
//! [`ElectionPreference`] is not part of the replica's state. The code that delivers the replica's
//! messages owns it.

use super::ballot::{Ballot, Slot};
use crate::machine::StateMachine;
use crate::replica::durable::Durable;
use crate::replica::operation::entry_bytes;
use crate::replica::{Replica, Role, State};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::time::Duration;

/// A node is far behind if it lacks more decided slots than this.
const LAG_SLOTS_MAX: u64 = 64;
/// A node is far behind if the entries that it lacks have more bytes than this. The limit is low
/// and fixed, because the bandwidth between two followers is not known before they use it.
const LAG_BYTES_MAX: usize = 64 << 10;
/// A lagging voter waits for this many election timeouts. The preferred peer needs one to start its
/// election, and a second if its first ballot is too low.
const PREFERENCE_TIMEOUTS: u32 = 3;

/// How far a node's log reaches. The fields compare in order, and the greater position is ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The first undecided slot.
    pub decided: Slot,
    /// The slot after the last vote, or `decided` if there is no vote in an undecided slot.
    end: Slot,
}

/// What a node tells one peer about its log. Other releases read this type, so it never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The sender's position.
    pub position: LogPosition,
    /// Whether the sender asks the receiver to let it win the next election.
    pub claims_precedence: bool,
}

/// What a node knows about the log of one peer. Peers of a release without reports have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLog {
    /// The peer's node number.
    pub peer: Id,
    /// The peer's last report, or `None` if there is no recent one, as after a restart or a
    /// partition.
    pub report: Option<LogReport>,
    /// Whether messages get through to and from the peer.
    pub is_reachable: bool,
}

/// A pre-vote that a node has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantedPreVote {
    /// The voter that has granted it.
    pub voter: Id,
    /// The ballot for which it was granted.
    pub ballot: Ballot,
    /// When it arrived, as the time since any fixed moment.
    pub at: Duration,
}

/// Tracks how long one replica has left the election to its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionPreference {
    waited: Duration,
    /// When the replica last ignored a pre-vote, and its first undecided slot at that time.
    last_ignored: Option<(Duration, Slot)>,
}

impl LogPosition {
    fn of<S: StateMachine>(durable: &Durable<S>) -> LogPosition {
        let end = durable.accepted.get_max().map_or(durable.decided, |(slot, _)| slot + 1);
        LogPosition { decided: durable.decided, end }
    }

    /// Whether a node at this position would need a snapshot, many entries or many bytes from the
    /// node that has `other`, before it could lead.
    pub fn is_far_behind<S: StateMachine>(self, other: &Durable<S>) -> bool {
        if self.decided < other.first() || other.decided.saturating_sub(self.decided) > LAG_SLOTS_MAX {
            return true;
        }
        // A candidate fetches a decided entry even if it has voted in that slot.
        let is_missing = |slot: Slot| slot < other.decided || slot >= self.end;
        let missing = other.log.range(self.decided..).filter(|(slot, _)| is_missing(**slot));
        missing.map(|(_, entry)| entry_bytes::<S>(entry)).sum::<usize>() > LAG_BYTES_MAX
    }
}

impl LogReport {
    /// Returns the report of node `id` for a peer that last reported the position `receiver`. A
    /// peer that has reported none is taken to be far behind. `can_lead` is false if something
    /// outside the replica, such as a full disk, keeps this node from leading.
    pub fn new<S: StateMachine>(
        replica: &Replica<S>,
        id: Id,
        state: &State<S>,
        can_lead: bool,
        receiver: Option<LogPosition>,
    ) -> LogReport {
        let (_, members) = state.executor.configurations(&replica.configurations).latest();
        // A leader claims nothing, or its last report would delay the election after its crash.
        let is_eligible =
            can_lead && members.is_voter(id) && state.differs.is_none() && !matches!(state.role, Role::Leading(_));
        LogReport {
            position: LogPosition::of(&state.durable),
            claims_precedence: is_eligible && receiver.is_none_or(|it| it.is_far_behind(&state.durable)),
        }
    }
}

impl PeerLog {
    /// Whether a node at `own` should leave the election to this peer. `has_granted` says whether
    /// the peer has granted that node a pre-vote, which proves that the two reach each other.
    fn has_precedence(&self, own: LogPosition, has_granted: bool) -> bool {
        match self.report {
            // The claim may rest on an old position of this node. Comparing the positions again
            // keeps two nodes from waiting for each other.
            Some(report) => (has_granted || self.is_reachable) && report.claims_precedence && report.position > own,
            // Each quorum has a member that voted for the last decided entry. So it is enough to
            // wait for the reports of this node's own quorum.
            None => has_granted,
        }
    }
}

impl ElectionPreference {
    /// Returns whether the replica must not see `pre_vote`, because it would then begin a ballot
    /// that one of `peers` should begin instead. `timeout` is the election timeout.
    pub fn ignores_pre_vote<S: StateMachine>(
        &mut self,
        replica: &Replica<S>,
        state: &State<S>,
        pre_vote: GrantedPreVote,
        peers: &[PeerLog],
        timeout: Duration,
    ) -> bool {
        let Role::Polling { ballot, granted } = &state.role else { return false };
        let decided = state.durable.decided;
        let mut granted = granted.clone();
        granted.insert(pre_vote.voter);
        let configurations = state.executor.configurations(&replica.configurations);
        let would_win = *ballot == pre_vote.ballot && configurations.can_elect_over(decided..Slot::MAX, &granted);
        let own = LogPosition::of(&state.durable);
        if !would_win || !peers.iter().any(|it| it.has_precedence(own, granted.contains(&it.peer))) {
            return false;
        }
        // Pre-votes are repeated on every resend tick. A long gap means that the replica had no
        // quorum, or had a leader, so the gap must not use up the whole wait.
        if let Some((before, _)) = self.last_ignored.replace((pre_vote.at, decided)) {
            self.waited += pre_vote.at.saturating_sub(before).min(timeout);
        }
        self.waited < PREFERENCE_TIMEOUTS * timeout
    }

    /// Renews the time limit if the replica is catching up under a leader. An election alone does
    /// not renew it: a peer that keeps winning and failing would hold the replica back for ever.
    /// Call this on each resend tick, before the replica handles the timer.
    pub fn on_resend_tick<S: StateMachine>(&mut self, state: &State<S>) {
        let has_decided_more = self.last_ignored.is_some_and(|(_, decided)| state.durable.decided > decided);
        let has_received_chunk = state.durable.arriving.is_some() && state.stalled == 0;
        if state.following.is_some() && (has_decided_more || has_received_chunk) {
            *self = ElectionPreference::default();
        }
    }
}
