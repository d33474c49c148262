//! Decides whether a recovery may end the cluster that it replaces.
//!
//! A recovered node fences each member of the old cluster that dials it. The operator may be wrong
//! about the loss of the majority, for example because only the client ports are unreachable. So
//! the node first asks the old members at their peer ports, and [`OldCluster::check`] judges their
//! answers.
//!
//! A member that does not answer counts as lost. Stopping the members therefore always allows a
//! recovery, and no flag overrides a refusal.

use paxos_consensus::identity::StoreNumber;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use std::collections::BTreeSet;

/// The cluster that a recovery replaces, as the survivor's data directory describes it.
#[derive(Clone, Debug)]
pub struct OldCluster {
    /// The cluster's ID. `None` at feature level 0.
    pub id: Option<u64>,
    /// The survivor's node number.
    pub survivor: usize,
    /// The survivor's disk ID.
    pub disk: StoreNumber,
    /// The first slot that the survivor does not record as decided.
    pub decided: Slot,
    /// Whether the survivor is fenced, so that it would not vote if it were started again.
    pub is_fenced: bool,
    /// The configurations in each of which the cluster needs a quorum. There are several during a
    /// membership change.
    pub configurations: Vec<Configuration>,
    /// The node numbers and peer addresses of the members, including the survivor. A member may
    /// have several addresses.
    pub addresses: Vec<(usize, String)>,
}

/// What a running node at a member's address says about itself.
#[derive(Clone, Debug)]
pub struct MemberAnswer {
    /// The node's number.
    pub node: usize,
    /// The node's disk ID.
    pub disk: StoreNumber,
    /// The ID of the node's cluster, if it knows that.
    pub cluster: Option<u64>,
    /// The disk ID that the node has recorded for the survivor's number.
    pub survivor_disk: Option<StoreNumber>,
    /// Whether the node takes part in its cluster: its disk is not empty, and it is neither fenced
    /// nor waiting to be admitted.
    pub takes_part: bool,
    /// The first slot that the node does not record as decided.
    pub decided: Slot,
}

/// The reason why the old cluster must not be ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OldClusterRuns {
    /// These voters run. By themselves or with the survivor, they are a quorum.
    Quorum(BTreeSet<usize>),
    /// This member runs, and has decided entries that the survivor lacks.
    MemberIsAhead(usize),
}

impl OldCluster {
    /// Whether a new cluster at the peer addresses `new` is a drill. The old members dial none of
    /// those addresses, so the drill cannot fence them, and they need not be asked.
    pub fn is_drill(&self, new: &[&str]) -> bool {
        !self.addresses.iter().any(|(_, old)| new.contains(&old.as_str()))
    }

    /// Fails if the `answers` from the members' addresses show that a recovery is needless, or that
    /// it would lose writes which a running member has.
    pub fn check(&self, answers: &[MemberAnswer]) -> Result<(), OldClusterRuns> {
        // If the survivor's own disk answers, the recovery reads a copy, and cannot take the
        // address of the original.
        if answers.iter().any(|answer| answer.disk == self.disk) {
            return Ok(());
        }
        let members = || answers.iter().filter(|answer| answer.takes_part && self.is_member(answer));
        let is_voter = |node: &usize| self.configurations.iter().any(|it| it.is_voter((*node).into()));
        let running: BTreeSet<usize> = members().map(|answer| answer.node).filter(is_voter).collect();
        let survivor = (!self.is_fenced).then_some(self.survivor);
        let available = running.iter().copied().chain(survivor).map(Into::into).collect();
        if !running.is_empty() && self.configurations.iter().all(|it| it.is_majority(&available)) {
            return Err(OldClusterRuns::Quorum(running));
        }
        match members().max_by_key(|answer| answer.decided) {
            Some(furthest) if furthest.decided > self.decided => Err(OldClusterRuns::MemberIsAhead(furthest.node)),
            _ => Ok(()),
        }
    }

    /// Whether `answer` comes from a node of this cluster. Without cluster IDs, the node must know
    /// the survivor's disk.
    fn is_member(&self, answer: &MemberAnswer) -> bool {
        match self.id.zip(answer.cluster) {
            Some((own, other)) => own == other,
            None => answer.survivor_disk == Some(self.disk),
        }
    }
}
