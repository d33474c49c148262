//! The acceptor: it promises ballots and votes for entries (*Paxos Made Simple*, section 2.2,
//! phases 1b and 2b). How votes become decisions is left to [`super::learner`].
//!
//! Invariants:
//!
//! - The promised ballot only rises, and a vote is replaced only by one in a higher ballot.
//! - A promise or a vote is saved in the step that sends it.
//! - In one ballot, an acceptor votes for at most one entry in a slot.

use super::ballot::{Ballot, Slot};
use crate::coverage::CoveragePoint;
use crate::machine::StateMachine;
use crate::replica::Handler;
use crate::replica::message::{Message, Vote};
use crate::replica::operation::{Entry, entry_bytes};
use stateright::actor::Id;

/// The limit on the total size of an acceptor's undecided votes, in bytes. It ensures that a
/// promise, which reports all these votes, fits in one message.
///
/// The acceptor checks this limit only before it votes for an entry that is larger than a normal
/// batch (the option `bytes_max`). A vote in the first undecided slot is exempt.
pub const VOTES_BYTES_MAX: usize = 24 << 20;

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Phase 1b: answers a `Prepare`.
    ///
    /// - For a ballot above its promise, the acceptor saves the new promise and then reports its
    ///   votes. The report begins at its first undecided slot. The candidate must fetch the decided
    ///   entries below that slot before it proposes anything.
    /// - For the ballot that it has promised, it sends the same answer again, without a save. If
    ///   the answer would now differ, because the acceptor has voted in that ballot or decided a
    ///   slot, it sends none. That does no harm: if the ballot's owner already leads, it no longer
    ///   needs the promise. If it is still a candidate and lacks promises, it begins a new ballot.
    /// - For a lower ballot, it sends no answer.
    pub(crate) fn on_prepare(&mut self, src: Id, ballot: Ballot) {
        let promised = self.state.durable.promised;
        if ballot < promised {
            CoveragePoint::PrepareBelowPromise.hit();
            return;
        }
        if ballot > promised {
            CoveragePoint::PromiseRaised.hit();
            self.promise(ballot);
        } else if self.has_changed_since_promise() {
            CoveragePoint::PrepareOutdated.hit();
            return;
        } else {
            CoveragePoint::PrepareRepeated.hit();
        }
        let message = Message::Promise { ballot, first: self.state.durable.decided, votes: self.undecided_votes() };
        self.out.send(src, message);
    }

    /// Whether this acceptor has decided a slot, or voted in the promised ballot, since it made the
    /// promise.
    fn has_changed_since_promise(&self) -> bool {
        let durable = &self.state.durable;
        durable.decided != durable.promised_at || durable.accepted.values().any(|ballot| *ballot == durable.promised)
    }

    /// Phase 2b: answers an `Accept` with a vote, unless a higher ballot is promised. A repeated
    /// `Accept` gets the same answer without a save.
    pub(crate) fn on_accept(&mut self, src: Id, ballot: Ballot, slot: Slot, entry: Entry<S::Command>) {
        let durable = &self.state.durable;
        if ballot < durable.promised {
            CoveragePoint::AcceptBelowPromise.hit();
            return;
        }
        let voted = durable.accepted.get(&slot).copied();
        if !self.may_vote(slot, &entry, voted == Some(ballot)) {
            return;
        }
        if voted == Some(ballot) {
            CoveragePoint::AcceptRepeated.hit();
        } else {
            self.record_vote(ballot, slot, entry);
        }
        self.out.send(src, Message::Accepted { ballot, slot });
    }

    /// Records and saves a vote for `entry` in `slot`. Voting in a ballot also promises that
    /// ballot.
    fn record_vote(&mut self, ballot: Ballot, slot: Slot, entry: Entry<S::Command>) {
        let durable = &self.state.durable;
        if durable.accepted.contains_key(&slot) {
            CoveragePoint::VoteReplaced.hit();
        }
        if ballot > durable.promised {
            CoveragePoint::AcceptAbovePromise.hit();
            self.promise(ballot);
        }
        let durable = self.durable_mut();
        durable.accepted.insert(slot, ballot);
        durable.log.insert(slot, entry);
        self.request_save();
    }

    /// Returns whether this acceptor votes for a proposal. Ignoring a proposal is always safe, and
    /// the acceptor does so in three cases:
    ///
    /// - The slot is already decided here. If the leader does not know that yet, its next heartbeat
    ///   is answered with the decided entries.
    /// - The slot is beyond the horizon: too far ahead of this replica's first undecided slot. This
    ///   replica must catch up first, and the leader sends the `Accept` again.
    /// - The entry is large, and the undecided votes would exceed [`VOTES_BYTES_MAX`]. The leader
    ///   sends this `Accept` again later, too.
    fn may_vote(&self, slot: Slot, entry: &Entry<S::Command>, is_repeated: bool) -> bool {
        let durable = &self.state.durable;
        if slot < durable.decided {
            CoveragePoint::AcceptOfDecided.hit();
            return false;
        }
        if !self.is_within_horizon(slot) {
            CoveragePoint::AcceptBeyondHorizon.hit();
            return false;
        }
        let is_first_undecided = slot == durable.decided;
        is_repeated || is_first_undecided || !self.exceeds_promise_size_limit(entry)
    }

    /// Whether `entry` exceeds the batch size limit `bytes_max`, and voting for it would bring the
    /// total size of the undecided votes above [`VOTES_BYTES_MAX`].
    fn exceeds_promise_size_limit(&self, entry: &Entry<S::Command>) -> bool {
        let durable = &self.state.durable;
        let bytes = entry_bytes::<S>(entry);
        let voted = || durable.accepted.keys().map(|slot| entry_bytes::<S>(&durable.log[slot])).sum::<usize>();
        bytes > self.replica.options.bytes_max && bytes + voted() > VOTES_BYTES_MAX
    }

    /// Whether a slot is within the horizon: close enough to the first undecided slot for this
    /// replica to vote in it.
    pub(crate) fn is_within_horizon(&self, slot: Slot) -> bool {
        slot < self.state.durable.decided.saturating_add(self.state.executor.horizon(&self.replica.options))
    }

    /// Promises `ballot` and saves the promise. From now on this replica neither leads in a lower
    /// ballot nor follows the leader of one.
    pub(crate) fn promise(&mut self, ballot: Ballot) {
        assert!(ballot > self.state.durable.promised, "a promise only rises");
        let durable = self.durable_mut();
        durable.promised = ballot;
        durable.promised_at = durable.decided;
        self.request_save();
        if self.state.following != Some(ballot) {
            self.become_leaderless_follower();
        }
    }

    /// The latest vote in each slot that is not decided here, in slot order.
    pub(crate) fn undecided_votes(&self) -> Vec<Vote<S::Command>> {
        let durable = &self.state.durable;
        let vote =
            |(slot, ballot): (&Slot, &Ballot)| Vote { slot: *slot, ballot: *ballot, entry: durable.log[slot].clone() };
        durable.accepted.iter().map(vote).collect()
    }
}
