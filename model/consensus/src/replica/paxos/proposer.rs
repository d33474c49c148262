//! The candidate: it collects promises in phase 1. One `Prepare` covers all undecided slots, and
//! the promises show which entries the new leader must propose again.
//!
//! The rule is P2c in *Paxos Made Simple*, section 2.2. If a member of the quorum has voted in a
//! slot, the new leader proposes the entry of the vote with the highest ballot. If none has, the
//! leader may propose any entry.
//!
//! A *hole* is a slot without a reported vote that lies below a slot with one. The leader fills
//! each hole with a no-op at once, so that the later slots can be applied.

use super::ballot::{Ballot, Slot};
use crate::coverage::CoveragePoint;
use crate::machine::{StateMachine, Value};
use crate::replica::message::{Message, Vote};
use crate::replica::operation::Entry;
use crate::replica::{Handler, Role};
use serde::{Deserialize, Serialize};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// A candidacy: the promises that one ballot has received so far.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(bound = "C: Value")]
pub struct Proposer<C: Value> {
    /// The candidate's ballot.
    pub ballot: Ballot,
    /// The voters that have promised the ballot, the candidate included.
    pub promised: BTreeSet<Id>,
    /// For each slot, the reported vote with the highest ballot.
    pub votes: BTreeMap<Slot, (Ballot, Entry<C>)>,
    /// Each promise reports its acceptor's first undecided slot; this is the highest of those
    /// slots. All slots below it are decided, and the candidate must learn them before it leads.
    pub first: Slot,
    /// The acceptor that reported `first`. The candidate fetches missing entries from it.
    pub source: Id,
}

impl<C: Value> Proposer<C> {
    /// Starts a candidacy, and counts the candidate's own promise.
    pub fn new(ballot: Ballot, node: Id, decided: Slot, votes: Vec<Vote<C>>) -> Self {
        let mut this = Proposer { ballot, promised: BTreeSet::new(), votes: BTreeMap::new(), first: 0, source: node };
        this.add_promise(node, decided, votes);
        this
    }

    /// Records the promise of `src`. For each slot, keeps only the vote with the highest ballot.
    fn add_promise(&mut self, src: Id, first: Slot, votes: Vec<Vote<C>>) {
        self.promised.insert(src);
        if first > self.first {
            self.first = first;
            self.source = src;
        }
        for Vote { slot, ballot, entry } in votes {
            match self.votes.get(&slot) {
                Some((known, _)) if *known >= ballot => {
                    if *known > ballot {
                        CoveragePoint::PromiseLowerVote.hit();
                    }
                    continue;
                }
                Some(_) => CoveragePoint::PromiseHigherVote.hit(),
                None => {}
            }
            self.votes.insert(slot, (ballot, entry));
        }
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Phase 1a: starts a new ballot. This node promises the ballot itself, and saves the promise
    /// before any other node sees the ballot. So it never starts the same ballot twice, even after
    /// a crash.
    pub(crate) fn start_prepare_phase(&mut self) {
        let ballot = self.next_ballot();
        self.promise(ballot);
        let decided = self.state.durable.decided;
        let votes = self.own_votes_as_candidate();
        self.state.to_mut().role = Role::Preparing(Proposer::new(ballot, self.id, decided, votes));
        self.send_prepares();
        self.lead_if_quorum_promised();
    }

    /// Returns a ballot of this node that is higher than every promise that it has made or heard
    /// of.
    pub(crate) fn next_ballot(&self) -> Ballot {
        self.state.durable.promised.max(self.state.outbid).next(self.id)
    }

    /// Sends `Prepare` to the other voters, if this replica is a candidate.
    pub(crate) fn send_prepares(&mut self) {
        if let Role::Preparing(proposer) = &self.state.role {
            let message = Message::Prepare { ballot: proposer.ballot };
            self.send_to_other_voters(message);
        }
    }

    /// Counts a promise for this candidacy, once for each acceptor.
    ///
    /// A promise is not counted if it reports a vote beyond this replica's horizon, that is, too
    /// far past its first undecided slot. If the acceptor has decided more slots than this replica,
    /// this replica fetches them, which moves its horizon forward. The resend timer repeats the
    /// `Prepare`, so the promise can be counted when it arrives again.
    pub(crate) fn on_promise(&mut self, src: Id, ballot: Ballot, first: Slot, votes: Vec<Vote<S::Command>>) {
        match &self.state.role {
            Role::Preparing(proposer) if proposer.ballot == ballot && !proposer.promised.contains(&src) => {}
            _ => {
                CoveragePoint::PromiseOutdated.hit();
                return;
            }
        }
        let decided = self.state.durable.decided;
        if !votes.iter().all(|vote| self.is_within_horizon(vote.slot)) {
            CoveragePoint::PromiseBeyondHorizon.hit();
            if first > decided {
                self.fetch_missing_entries(src);
            }
            return;
        }
        if let Role::Preparing(proposer) = &mut self.state.to_mut().role {
            proposer.apply_bootstrap_marker(&votes);
            proposer.add_promise(src, first, votes);
        }
        if self.awaits_initial_members() {
            self.arm_resend_timer();
            return;
        }
        self.lead_if_quorum_promised();
    }

    /// Begins to lead if a quorum has promised the ballot. The membership can differ between slots,
    /// so the promises must form a quorum for every undecided slot.
    ///
    /// An acceptor reports no votes for slots that it knows to be decided. If this replica lacks
    /// such slots, it fetches them before it leads.
    ///
    /// The new leader then proposes the reported entries again, and fills each hole between them
    /// with a no-op.
    pub(crate) fn lead_if_quorum_promised(&mut self) {
        let Role::Preparing(proposer) = &self.state.role else {
            return;
        };
        if !self.all_configurations().can_elect_over(self.undecided_slots(), &proposer.promised) {
            return;
        }
        let decided = self.state.durable.decided;
        if proposer.first > decided {
            CoveragePoint::CandidateBehind.hit();
            let source = proposer.source;
            self.fetch_missing_entries(source);
            return;
        }
        let ballot = proposer.ballot;
        let mut votes = proposer.votes.clone();
        let end = votes.keys().next_back().map_or(decided, |last| (last + 1).max(decided));
        self.become_leader(ballot, decided);
        for slot in decided..end {
            let entry = match votes.remove(&slot) {
                Some((_, entry)) => {
                    CoveragePoint::ValueRecovered.hit();
                    entry
                }
                None => {
                    CoveragePoint::HoleFilled.hit();
                    Entry::Noop
                }
            };
            self.propose(entry);
        }
        self.send_heartbeats();
        self.set_flush_timer_if_needed();
    }
}
