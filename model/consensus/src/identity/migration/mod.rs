//! What a node needs for disks from feature level 0, where a cluster had no ID and its log
//! registered no disks.
//!
//! A quorum raises such a cluster before it serves. Until then, and for a member that was down,
//! only the recorded disk IDs tell the cluster from another. No disk is replaced at level 0, except
//! in a pair: the operator's declaration waits for the raise. But an earlier release may have left
//! a replacement half done, so that one peer has admitted the new disk and another has not.

use super::{Evidence, HandshakeMessage, History, Identity, Record, View};

impl Record {
    /// Whether the disk's cluster began at feature level 0, and the disk has not seen the raise.
    pub(super) fn awaits_migration(&self) -> bool {
        self.cluster.is_none() && !self.begins_at_level_1
    }
}

impl Identity {
    /// Whether this node, which has no cluster ID, believes a peer's report that the peer's new
    /// disk is registered in the log. The report is not believed if the peer refuses this node's
    /// disk, because that peer may belong to a second cluster. The disk ID that this node has
    /// recorded for the peer must then be kept, since only that ID reveals the second cluster.
    pub(super) fn trusts_reported_registration(&self, evidence: &Evidence) -> bool {
        evidence.is_replacement && !self.is_own_disk_refused_by_peer(evidence)
    }

    /// Whether a peer without a cluster ID claims that its disk was admitted to this cluster. A
    /// cluster that has an ID gives it to each disk that it admits. But for a disk that was
    /// admitted at feature level 0, this node has to rely on the peer's claim.
    pub(super) fn claims_admission_without_cluster_id(&self, evidence: &Evidence) -> bool {
        evidence.is_replacement && self.record.cluster.is_none() || evidence.is_admitted_by_release
    }

    /// Whether `peer` certainly belongs to another cluster, in the case that only one of the two
    /// nodes has a cluster ID. The proof is that one node's cluster was created at feature level 1,
    /// while the other node has applied slots at feature level 0.
    pub(super) fn peer_cluster_began_at_another_feature_level(&self, peer: &HandshakeMessage, view: &View) -> bool {
        let evidence = &peer.disk_evidence;
        self.record.cluster.is_some() && self.record.begins_at_level_1 && evidence.history == History::AtLevel0
            || peer.cluster.is_some() && evidence.begins_at_level_1 && view.history == History::AtLevel0
    }
}
