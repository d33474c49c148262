//! Sorts the nodes that answer, and those that they have heard, into clusters, and says how to keep
//! each one. Nobody can tell which is the real one: a cluster that serves may run on empty disks.

use super::Overview;
use super::status::{Sketch, Status};
use std::cmp::Reverse;

pub(super) struct Cluster<'a> {
    /// The node with the most slots comes first.
    pub(super) answered: Vec<&'a Status>,
    /// These nodes, and those that were only heard.
    nodes: Vec<Sketch>,
}

pub(super) fn refuse_each_other(one: &Status, other: &Status) -> bool {
    let refuses = |by: &Status, peer: &Status| by.takes_part() && by.refuses.iter().any(|it| it.node == peer.node);
    refuses(one, other) && refuses(other, one)
}

/// Clusters without an ID, and copies of one cluster, differ only in their stores.
fn are_apart(one: &Status, other: &Status) -> bool {
    let disowns = |by: &Status, peer: &Status| {
        let is_peer = |it: &Sketch| it.cluster_id.is_none() && it.address == peer.setup().rpc;
        by.applied > 0 && peer.applied > 0 && peer.cluster_id.is_none() && by.other_clusters.iter().any(is_peer)
    };
    !one.may_be_with(other) || refuse_each_other(one, other) || disowns(one, other) || disowns(other, one)
}

/// Those that serve come first, and then the larger ones.
pub(super) fn of(overview: &Overview) -> Vec<Cluster<'_>> {
    let all = overview.answered.iter().map(|(_, status)| status);
    let mut statuses: Vec<&Status> = all.filter(|it| it.takes_part() || !it.removed && it.applied > 0).collect();
    statuses.sort_by_key(|it| Reverse(it.applied));
    let mut clusters = Vec::<Cluster<'_>>::new();
    for status in &statuses {
        match clusters.iter_mut().find(|it| !it.answered.iter().any(|known| are_apart(known, status))) {
            Some(cluster) => {
                cluster.answered.push(status);
                cluster.nodes.push(status.sketch());
            }
            None => clusters.push(Cluster { answered: vec![status], nodes: vec![status.sketch()] }),
        }
    }
    // What answers at an address is more recent than what was heard there.
    let is_outdated = |heard: &&Sketch| overview.answered.iter().any(|(_, it)| it.setup().rpc == heard.address);
    for heard in statuses.iter().flat_map(|it| &it.other_clusters).filter(|it| !is_outdated(it)) {
        let has_heard = |it: &&Status| it.other_clusters.iter().any(|other| other.address == heard.address);
        let is_its = |it: &&mut Cluster<'_>| {
            it.nodes[0].cluster_id == heard.cluster_id
                && (heard.cluster_id.is_some() || !it.answered.iter().any(has_heard))
        };
        match clusters.iter_mut().find(is_its) {
            Some(cluster) => cluster.nodes.push(heard.clone()),
            None => clusters.push(Cluster { answered: Vec::new(), nodes: vec![heard.clone()] }),
        }
    }
    clusters.sort_by_key(|it| Reverse((it.serves(), it.answered.len())));
    clusters
}

/// The addresses for peers of all nodes of these clusters.
pub(super) fn addresses<'a>(clusters: impl IntoIterator<Item = &'a Cluster<'a>>) -> String {
    let mut all: Vec<&str> = clusters.into_iter().flat_map(|it| &it.nodes).map(|it| &*it.address).collect();
    all.sort_unstable();
    all.dedup();
    all.join(", ")
}

impl Cluster<'_> {
    pub(super) fn serves(&self) -> bool {
        self.answered.iter().any(|it| it.serves())
    }

    pub(super) fn describe(&self) -> String {
        let name = self.answered.first().map_or(String::new(), |it| format!(" {:?}", it.cluster));
        let state = match self.serves() {
            true => "serves",
            false if self.answered.is_empty() => "was only seen by peers",
            false => "does not serve",
        };
        format!("the cluster{name} at {} {state} ({})", addresses([self]), self.nodes[0].data())
    }

    /// The commands that print its keys.
    pub(super) fn show_keys(&self) -> String {
        let setup = self.answered.first().map(|it| it.setup()).unwrap_or_default();
        format!("{} at {}", setup.show_keys(), self.nodes[0].address)
    }

    /// The members at whose addresses a node of `other` runs, with the status of that node.
    pub(super) fn displaced_by<'b>(&self, other: &Cluster<'b>) -> Vec<(u64, Option<&'b Status>)> {
        let members = self.answered.iter().take(1).flat_map(|it| &it.members);
        let absent = members.filter(|member| self.answered.iter().all(|it| it.node != member.node));
        let displaced = absent.filter(|member| other.nodes.iter().any(|it| it.address == member.rpc));
        displaced.map(|at| (at.node, other.answered.iter().copied().find(|it| it.setup().rpc == at.rpc))).collect()
    }

    /// Whether it has heard `other`, or would call it. Otherwise only the endpoints link them.
    pub(super) fn meets(&self, other: &Cluster<'_>) -> bool {
        let heard = self.answered.iter().flat_map(|it| &it.other_clusters).map(|it| &it.address);
        let mut known = heard.chain(self.answered.iter().flat_map(|it| &it.members).map(|it| &it.rpc));
        known.any(|address| other.nodes.iter().any(|it| it.address == *address))
    }

    /// How to go on with this cluster and without the `others`, in whole sentences.
    pub(super) fn how_to_keep(&self, others: &[&Cluster<'_>]) -> String {
        let own = addresses([self]);
        let theirs = addresses(others.iter().copied());
        let mut steps = format!("If your data is at {own}, stop what runs at {theirs}");
        let Some(best) = self.answered.first() else {
            return steps + ", and run `kv doctor` with the endpoints of the cluster that you keep.";
        };
        let Some(serving) = self.answered.iter().find(|it| it.serves()) else {
            for fenced in self.answered.iter().filter(|it| it.can_unfence()) {
                steps += &format!("; at {} {}", fenced.setup().rpc, fenced.setup().unfence());
            }
            return format!(
                "{steps}; start this cluster's other members on their own disks; only if most of these are lost for \
                 good, stop its nodes, and run {} at {}.",
                best.setup().recover(),
                best.setup().rpc
            );
        };
        for (node, status) in others.iter().flat_map(|other| self.displaced_by(other)) {
            steps += &format!("; start node {node} on this cluster's disk, or if that is lost, ");
            let Some(mut setup) = status.map(Status::setup) else {
                steps += "start it on a new directory, where it prints the commands that replace it";
                continue;
            };
            (setup.node, setup.endpoints) = (node, serving.url());
            steps += &if serving.level.present == 0 { setup.replace_under_its_number() } else { setup.replace() };
        }
        steps + "."
    }
}
