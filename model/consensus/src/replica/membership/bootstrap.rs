//! Bootstraps a new cluster. As soon as a majority of its members takes part, the cluster starts
//! directly at a feature level (protocol version) above 0.
//!
//! An *initial member* is a node whose disk was created for a new cluster
//! ([`Durable::of_initial_member`]). The disk begins with the *bootstrap marker*: a no-op in slot
//! 0, at the lowest ballot. The marker is stored and reported like a vote, and the first vote or
//! decision in slot 0 replaces it. It is not a real vote, because nobody proposes in that ballot: a
//! leader may propose any entry instead.
//!
//! - If every promise that a candidate has counted reports the marker, a quorum consists of initial
//!   members that never voted in slot 0. So nothing was ever applied, and the cluster is new. The
//!   candidate proposes the *bootstrap entry* in slot 0, which raises the level. Every read and
//!   write comes after that slot, so no client sees level 0.
//! - If only some promises report the marker, some member's disk was created by an older release,
//!   or was configured to start at level 0. The candidate proposes the no-op, which keeps the
//!   cluster at level 0. A candidate of an earlier release takes the marker for a vote, and does
//!   the same.
//!
//! The marker's entry also encodes the feature level at which the member wants to start. A no-op
//! means level 1, and an empty batch means level 2. For each further level, the batch has one more
//! operation that changes nothing for clients. Release `d5599a87` reads every batch as level 2. The
//! bootstrap entry raises the cluster to the lowest level that any reported marker asks for.
//!
//! The quorum that bootstraps a cluster knows nothing about the other members. If one of those runs
//! the first release, its peers refuse it afterwards; that member has applied nothing.
//! [`crate::identity`] decides when a node with an empty disk may take part.

use super::settings::Settings;
use crate::machine::{StateMachine, Value};
use crate::replica::ballot::Ballot;
use crate::replica::durable::Durable;
use crate::replica::message::Vote;
use crate::replica::operation::{Act, Entry, Operation, OperationId, SessionId};
use crate::replica::proposer::Proposer;
use crate::replica::{Handler, Role};

/// Whether `vote` is the bootstrap marker: the placeholder vote in slot 0, at the lowest ballot,
/// with which the disk of a new cluster's initial member is created.
fn is_bootstrap_marker<C: Value>(vote: &Vote<C>) -> bool {
    vote.slot == 0 && vote.ballot == Ballot::default()
}

/// Decodes the feature level at which an initial member wants the new cluster to start. `entry` is
/// the entry of that member's placeholder vote in slot 0 (the bootstrap marker).
fn bootstrap_marker_feature_level<C: Value>(entry: &Entry<C>) -> usize {
    if *entry == Entry::Noop { 1 } else { 2 + entry.operations().len() }
}

impl<S: StateMachine> Durable<S> {
    /// Like [`Durable::of_new_store`], for an initial member of a new cluster: a quorum of such
    /// disks starts the cluster at feature level 1. Save this state before the node starts.
    pub fn of_initial_member(number: u64) -> Self {
        let mut durable = Durable::of_new_store(number);
        durable.accepted.insert(0, Ballot::default());
        durable.log.insert(0, Entry::Noop);
        durable
    }

    /// Like [`Durable::of_initial_member`], for a cluster that starts at `level`, which is 1 or
    /// higher.
    pub fn of_initial_member_at(number: u64, level: u32) -> Self {
        let mut durable = Durable::of_initial_member(number);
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
    /// Whether this candidate is about to bootstrap a new cluster. That is the case if every
    /// promise so far came from an initial member that has never voted in slot 0, and so reported
    /// the bootstrap marker.
    fn is_bootstrapping(&self) -> bool {
        let raises = |entry: &Entry<C>| {
            entry.operations().iter().any(|operation| matches!(operation, Operation::InSession { .. }))
        };
        self.votes.get(&0).is_some_and(|(ballot, entry)| *ballot == Ballot::default() && raises(entry))
    }

    /// Updates the entry that this candidate will propose in slot 0 to bootstrap the cluster, given
    /// the `votes` in one more promise. If the votes lack the bootstrap marker (the sign of an
    /// initial member's unused disk), the entry becomes a no-op. Otherwise the entry is shortened,
    /// so that it raises the feature level no higher than the marker asks for.
    pub(crate) fn apply_bootstrap_marker(&mut self, votes: &[Vote<C>]) {
        if self.is_bootstrapping() && !votes.iter().any(is_bootstrap_marker) {
            self.votes.insert(0, (Ballot::default(), Entry::Noop));
        }
        if self.is_bootstrapping()
            && let Some(marker) = votes.iter().find(|vote| is_bootstrap_marker(vote))
            && let Some((_, entry)) = self.votes.get_mut(&0)
        {
            // The entry's first operation opens a session, and each further one raises the feature
            // level by one. Keep only as many raises as the marker asks for.
            *entry = Entry::Batch(
                entry.operations().iter().take(1 + bootstrap_marker_feature_level(&marker.entry)).cloned().collect(),
            );
        }
    }
}

impl<S: StateMachine> Handler<'_, '_, S> {
    /// Returns the votes that this replica reports to itself when it becomes a candidate. If its
    /// disk is that of a new cluster's initial member, its vote in slot 0 is only a placeholder
    /// (the bootstrap marker). The result then has the entry that bootstraps the cluster instead of
    /// that placeholder.
    pub(crate) fn own_votes_as_candidate(&self) -> Vec<Vote<S::Command>> {
        let mut votes = self.undecided_votes();
        if let Some(marker) = votes.iter_mut().find(|vote| is_bootstrap_marker(vote)) {
            marker.entry =
                self.bootstrap_entry(self.replica.level.clamp(1, bootstrap_marker_feature_level(&marker.entry) as u32));
        }
        votes
    }

    /// Builds the first entry of a new cluster. The entry raises the feature level to `level`, and
    /// installs the settings from this node's configuration file.
    ///
    /// Raising the level needs a session, so the entry opens one for this node. The session has
    /// incarnation 0, which no running node uses, so the node opens a new session for its first
    /// write. The cluster ID is this node's incarnation number, which is random on a new disk.
    fn bootstrap_entry(&self, level: u32) -> Entry<S::Command> {
        let file = Settings::of_file(self.replica.configurations.at(0), &self.replica.options);
        let horizon = self.replica.bootstrap_horizon.unwrap_or(file.horizon);
        let settings = Settings { cluster_id: self.state.durable.incarnation.max(1), horizon, ..file };
        let raise = |level: u32| {
            let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: level.into() };
            let act = Act::RaiseLevel(Settings { level, ..settings.clone() }.into());
            Operation::InSession { id, by_node: true, acknowledged_below: id.sequence, act }
        };
        let open = Operation::Open { node: self.id, incarnation: 0 };
        Entry::Batch([open].into_iter().chain((1..=level).map(raise)).collect())
    }

    /// Whether this candidate would bootstrap a cluster although some voter has not promised yet.
    /// The candidate then waits for the resend timer before it leads. That gives a running member
    /// whose disk was not created for a new cluster time to answer, and so to prevent the
    /// bootstrap.
    pub(crate) fn awaits_initial_members(&self) -> bool {
        let Role::Preparing(proposer) = &self.state.role else { return false };
        proposer.is_bootstrapping()
            && !self.replica.configurations.at(0).voters().all(|voter| proposer.promised.contains(&voter))
    }
}
