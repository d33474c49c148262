//! Groups nodes into clusters, for the case that the nodes do not all belong to the same one. It
//! considers the nodes that responded, and the nodes of other clusters that the responding nodes
//! report having seen.
//!
//! The diagnosis cannot know which cluster has the operator's data: even a cluster that serves
//! clients may have been started on empty disks. So for each cluster, the advice explains how to
//! keep that cluster and abandon the others.

use super::ClusterOverview;
use super::status::{NodeSummary, Status};
use std::cmp::Reverse;

/// A group of nodes that belong to the same cluster.
pub(super) struct ObservedCluster<'a> {
    /// The statuses of the nodes that responded, with the node that has applied the most slots
    /// first.
    pub(super) answered: Vec<&'a Status>,
    /// All nodes: those that responded, and those that only a peer has seen.
    nodes: Vec<NodeSummary>,
}

pub(super) fn are_refusing_each_other(one: &Status, other: &Status) -> bool {
    let refuses = |by: &Status, peer: &Status| {
        by.is_neither_removed_nor_fenced() && by.refuses.iter().any(|it| it.node == peer.node)
    };
    refuses(one, other) && refuses(other, one)
}

/// Returns whether two nodes belong to different clusters. The cluster ID does not always show
/// this: it may be missing, and copies of a cluster share it. So this also checks whether the nodes
/// have rejected each other's disk IDs.
fn are_in_different_clusters(one: &Status, other: &Status) -> bool {
    let reports_as_foreign = |by: &Status, peer: &Status| {
        let is_peer = |it: &NodeSummary| it.cluster_id.is_none() && it.address == peer.node_setup().rpc;
        by.applied > 0 && peer.applied > 0 && peer.cluster_id.is_none() && by.other_clusters.iter().any(is_peer)
    };
    !one.may_share_cluster_with(other)
        || are_refusing_each_other(one, other)
        || reports_as_foreign(one, other)
        || reports_as_foreign(other, one)
}

/// Groups the nodes into clusters. Clusters that serve come first, and then larger ones before
/// smaller ones.
pub(super) fn group_nodes_by_cluster(overview: &ClusterOverview) -> Vec<ObservedCluster<'_>> {
    let all = overview.answered.iter().map(|(_, status)| status);
    let mut statuses: Vec<&Status> =
        all.filter(|it| it.is_neither_removed_nor_fenced() || !it.removed && it.applied > 0).collect();
    statuses.sort_by_key(|it| Reverse(it.applied));
    let mut clusters = Vec::<ObservedCluster<'_>>::new();
    for status in &statuses {
        match clusters.iter_mut().find(|it| !it.answered.iter().any(|known| are_in_different_clusters(known, status))) {
            Some(cluster) => {
                cluster.answered.push(status);
                cluster.nodes.push(status.node_summary());
            }
            None => clusters.push(ObservedCluster { answered: vec![status], nodes: vec![status.node_summary()] }),
        }
    }
    // Ignore what a peer reports about an address if the node at that address has responded itself.
    // The node's own response is more recent.
    let is_outdated =
        |heard: &&NodeSummary| overview.answered.iter().any(|(_, it)| it.node_setup().rpc == heard.address);
    for heard in statuses.iter().flat_map(|it| &it.other_clusters).filter(|it| !is_outdated(it)) {
        let has_seen_it = |it: &&Status| it.other_clusters.iter().any(|other| other.address == heard.address);
        let is_own_cluster = |it: &&mut ObservedCluster<'_>| {
            it.nodes[0].cluster_id == heard.cluster_id
                && (heard.cluster_id.is_some() || !it.answered.iter().any(has_seen_it))
        };
        match clusters.iter_mut().find(is_own_cluster) {
            Some(cluster) => cluster.nodes.push(heard.clone()),
            None => clusters.push(ObservedCluster { answered: Vec::new(), nodes: vec![heard.clone()] }),
        }
    }
    clusters.sort_by_key(|it| Reverse((it.can_serve_clients(), it.answered.len())));
    clusters
}

/// Returns the peer addresses of all nodes of `clusters`, separated by commas.
pub(super) fn format_peer_addresses<'a>(clusters: impl IntoIterator<Item = &'a ObservedCluster<'a>>) -> String {
    let mut all: Vec<&str> = clusters.into_iter().flat_map(|it| &it.nodes).map(|it| &*it.address).collect();
    all.sort_unstable();
    all.dedup();
    all.join(", ")
}

impl ObservedCluster<'_> {
    pub(super) fn can_serve_clients(&self) -> bool {
        self.answered.iter().any(|it| it.can_serve_clients())
    }

    pub(super) fn describe(&self) -> String {
        let name = self.answered.first().map_or(String::new(), |it| format!(" {:?}", it.cluster));
        let state = match self.can_serve_clients() {
            true => "serves",
            false if self.answered.is_empty() => "did not respond, and was only seen by peers",
            false => "does not serve",
        };
        format!("the cluster{name} at {} {state} ({})", format_peer_addresses([self]), self.nodes[0].describe_data())
    }

    /// Returns the advice on how to print this cluster's keys.
    pub(super) fn advice_for_listing_keys(&self) -> String {
        let setup = self.answered.first().map(|it| it.node_setup()).unwrap_or_default();
        format!("{} at {}", setup.show_keys_command(), self.nodes[0].address)
    }

    /// Returns the members of this cluster whose address is now used by a node of the cluster
    /// `other`. Each element is the member's number, and the status of that other node if it
    /// responded.
    pub(super) fn members_with_address_taken<'b>(&self, other: &ObservedCluster<'b>) -> Vec<(u64, Option<&'b Status>)> {
        let members = self.answered.iter().take(1).flat_map(|it| &it.members);
        let absent = members.filter(|member| self.answered.iter().all(|it| it.node != member.node));
        let displaced = absent.filter(|member| other.nodes.iter().any(|it| it.address == member.rpc));
        displaced.map(|at| (at.node, other.answered.iter().copied().find(|it| it.node_setup().rpc == at.rpc))).collect()
    }

    /// Returns whether this cluster has seen a node of `other`, or has a member whose address a
    /// node of `other` uses. If neither cluster knows of the other, the two clusters only appear in
    /// the same list of endpoints.
    pub(super) fn knows_node_of_other_cluster(&self, other: &ObservedCluster<'_>) -> bool {
        let heard = self.answered.iter().flat_map(|it| &it.other_clusters).map(|it| &it.address);
        let mut known = heard.chain(self.answered.iter().flat_map(|it| &it.members).map(|it| &it.rpc));
        known.any(|address| other.nodes.iter().any(|it| it.address == *address))
    }

    /// Returns advice, in full sentences, on how to keep this cluster and abandon the `others`.
    pub(super) fn advice_for_keeping_cluster(&self, others: &[&ObservedCluster<'_>]) -> String {
        let own = format_peer_addresses([self]);
        let theirs = format_peer_addresses(others.iter().copied());
        let mut steps = format!("If your data is at {own}, stop the nodes at {theirs}");
        let Some(best) = self.answered.first() else {
            return steps + ", and run `kv doctor` with the endpoints of the cluster that you keep.";
        };
        let Some(serving) = self.answered.iter().find(|it| it.can_serve_clients()) else {
            for fenced in self.answered.iter().filter(|it| it.can_unfence()) {
                steps += &format!("; at {} {}", fenced.node_setup().rpc, fenced.node_setup().unfence_instructions());
            }
            return format!(
                "{steps}; start this cluster's other members on their own disks; only if most of those members are \
                 lost for good, stop this cluster's nodes, and run {} at {}.",
                best.node_setup().recover_command(),
                best.node_setup().rpc
            );
        };
        for (node, status) in others.iter().flat_map(|other| self.members_with_address_taken(other)) {
            steps += &format!("; start node {node} on this cluster's disk, or if that disk is lost, ");
            let Some(mut setup) = status.map(Status::node_setup) else {
                steps += "start the node on a new data directory; the node then prints the commands that replace it";
                continue;
            };
            setup.node = node;
            setup.endpoints = serving.url();
            steps += &setup.replace_member_instructions();
        }
        steps + "."
    }
}
