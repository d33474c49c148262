//! Bootstrap: how a new cluster starts above feature level 0 as soon as a majority runs.
//!
//! An *initial member* is a node whose disk was created for a new cluster
//! ([`Durable::of_founder`]). The disk begins with the *bootstrap marker*: a no-op in slot 0, at
//! the lowest ballot. The marker is stored and reported like a vote, and the first vote or decision
//! in slot 0 replaces it. It is not a real vote, because nobody proposes in that ballot: a leader
//! may propose any entry instead.
//!
//! - If every promise that a candidate has counted reports the marker, a quorum consists of initial
//!   members that never voted in slot 0. So nothing was ever applied, and the cluster is new. The
//!   candidate proposes the *bootstrap entry* in slot 0, which raises the level. Every read and
//!   write comes after that slot, so no client sees level 0.
//! - If only some promises report the marker, the cluster has a disk that is older, or that was
//!   told to start at level 0. The candidate proposes the no-op, which keeps the cluster at
//!   level 0. A candidate of an earlier release takes the marker for a vote, and does the same.
//!
//! A disk that asks for feature level 2 has an empty batch as its marker instead of the no-op. For
//! each further level, the batch has one operation that changes nothing for clients, so release
//! `d5599a87` reads every such marker as level 2. The bootstrap entry raises the level as far as
//! all markers allow.
//!
//! The quorum that bootstraps a cluster cannot see the other members. If one of them runs the first
//! release, it is refused afterwards; it has applied nothing. An empty disk cannot tell a first
//! start from a lost disk, so a majority that lost its disks bootstraps a second cluster if it
//! hears no other member.

use super::settings::Settings;
use crate::machine::{StateMachine, Value};
use crate::replica::ballot::Ballot;
use crate::replica::durable::Durable;
use crate::replica::message::Vote;
use crate::replica::operation::{Act, Entry, Operation, OperationId, SessionId};
use crate::replica::proposer::Proposer;
use crate::replica::{Handler, Role};

/// Whether a vote is the bootstrap marker.
fn is_bootstrap_marker<C: Value>(vote: &Vote<C>) -> bool {
    vote.slot == 0 && vote.ballot == Ballot::default()
}

/// The feature level that a bootstrap marker with this entry asks for.
fn level_of_marker<C: Value>(entry: &Entry<C>) -> usize {
    if *entry == Entry::Noop { 1 } else { 2 + entry.operations().len() }
}

impl<S: StateMachine> Durable<S> {
    /// Like [`Durable::of_new_store`], for an initial member of a new cluster: a quorum of such
    /// disks starts the cluster at feature level 1. Save this state before the node starts.
    pub fn of_founder(number: u64) -> Self {
        let mut durable = Durable::of_new_store(number);
        durable.accepted.insert(0, Ballot::default());
        durable.log.insert(0, Entry::Noop);
        durable
    }

    /// Like [`Durable::of_founder`], for a cluster that starts at `level`, which is 1 or higher.
    pub fn of_founder_at(number: u64, level: u32) -> Self {
        let mut durable = Durable::of_founder(number);
        if level > 1 {
            durable.log.insert(
                0,
                Entry::Batch((2..level).map(|_| Operation::Open { node: 0.into(), incarnation: 0 }).collect()),
            );
        }
        durable
    }
}

impl<C: Value> Proposer<C> {
    /// Whether every promise so far has reported the bootstrap marker.
    fn is_bootstrapping(&self) -> bool {
        let raises = |entry: &Entry<C>| {
            entry.operations().iter().any(|operation| matches!(operation, Operation::InSession { .. }))
        };
        self.votes.get(&0).is_some_and(|(ballot, entry)| *ballot == Ballot::default() && raises(entry))
    }

    /// Adjusts the bootstrap entry to a promise that reports `votes`. If the promise lacks the
    /// bootstrap marker, a no-op replaces the entry. Otherwise the entry loses the raises above the
    /// level that the marker asks for.
    pub(crate) fn apply_bootstrap_marker(&mut self, votes: &[Vote<C>]) {
        if self.is_bootstrapping() && !votes.iter().any(is_bootstrap_marker) {
            self.votes.insert(0, (Ballot::default(), Entry::Noop));
        }
        if self.is_bootstrapping()
            && let Some(marker) = votes.iter().find(|vote| is_bootstrap_marker(vote))
            && let Some((_, entry)) = self.votes.get_mut(&0)
        {
            // The entry opens a session, and then raises the level by one at a time.
            *entry =
                Entry::Batch(entry.operations().iter().take(1 + level_of_marker(&marker.entry)).cloned().collect());
        }
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// The votes with which this replica begins a candidacy: its own, with the bootstrap entry in
    /// place of its bootstrap marker.
    pub(crate) fn votes_of_candidate(&self) -> Vec<Vote<S::Command>> {
        let mut votes = self.votes();
        if let Some(marker) = votes.iter_mut().find(|vote| is_bootstrap_marker(vote)) {
            marker.entry = self.bootstrap_entry(self.replica.level.clamp(1, level_of_marker(&marker.entry) as u32));
        }
        votes
    }

    /// The entry that raises the level in slot 0, with the settings of this node's configuration
    /// file.
    ///
    /// Raising the level needs a session, so the entry opens one for this node. Its incarnation is
    /// 0, which no running node has: the node's first write replaces it. The cluster ID is this
    /// node's incarnation number, which is random on a new disk.
    fn bootstrap_entry(&self, level: u32) -> Entry<S::Command> {
        let file = Settings::of_file(self.replica.configurations.at(0), &self.replica.options);
        let settings = Settings { cluster_id: self.state.durable.incarnation.max(1), ..file };
        let raise = |level: u32| {
            let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: level.into() };
            let act = Act::RaiseLevel(Settings { level, ..settings.clone() }.into());
            Operation::InSession { id, by_node: true, acknowledged_below: id.sequence, act }
        };
        let open = Operation::Open { node: self.id, incarnation: 0 };
        Entry::Batch([open].into_iter().chain((1..=level).map(raise)).collect())
    }

    /// Whether this candidate would bootstrap a cluster although some voter has not promised yet.
    /// It then leads only at its next resend tick, so that a running member without the bootstrap
    /// marker has time to answer.
    pub(crate) fn awaits_initial_members(&self) -> bool {
        let Role::Preparing(proposer) = &self.state.role else { return false };
        proposer.is_bootstrapping()
            && !self.replica.configurations.at(0).voters().all(|voter| proposer.promised.contains(&voter))
    }
}
