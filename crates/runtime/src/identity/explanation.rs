//! The messages that tell the operator why a node is fenced (neither votes nor serves) or why a
//! handshake was refused, and what to do about it.

use super::advice::Advice;
use crate::advice::NodeSetup;
use paxos_consensus::identity::{AwaitedMembers, Fence, History, Identity, Origin, Refusal, View};

/// Explains for which members a node with an empty disk waits. `has_recorded_peers` says that it
/// has heard all of them at some time.
pub(crate) fn explain_bootstrap_wait(
    awaited: &AwaitedMembers,
    has_recorded_peers: bool,
    advice: &dyn Advice,
) -> String {
    let nodes = if awaited.absent.is_empty() { &awaited.unconfirmed } else { &awaited.absent };
    let nodes = Vec::from_iter(nodes.iter().map(|node| format!("node {}", usize::from(*node)))).join(", ");
    let remedy = if !has_recorded_peers {
        "A new cluster forms once all its initial members run and reach each other. If the cluster has run before, \
         this node's disk is lost or not mounted: mount it, or start the members that still have their disks"
            .into()
    } else if let Some(steps) = advice.force_bootstrap() {
        format!("Start all members. Only if one of them has lost its disk during the first start, {steps}")
    } else {
        "Start all members. If one of them has lost its disk during the first start, and the cluster has never \
         served, stop all members, move their data directories aside, and start them again"
            .into()
    };
    format!("this node has an empty data directory, and waits for {nodes}. {remedy}")
}

/// If this node is excluded from voting and from serving clients, returns a message with the reason
/// and the remedy.
pub(crate) fn explain_why_node_is_excluded(
    identity: &Identity,
    view: &View,
    setup: &NodeSetup,
    advice: &dyn Advice,
) -> Option<String> {
    let record = identity.record();
    if let Some(founder) = record.member_restored_alone.map(usize::from) {
        return Some(format!(
            "this node waits with its restored snapshot, because node {founder} has restored the same snapshot \
             alone, with --force-new-cluster. If that flag was forgotten, stop that member, move its directory \
             aside, restore the snapshot there again, and start it without the flag: the writes since its restore \
             are then lost. If you want this node in that member's cluster, {}",
            setup.add_member_instructions()
        ));
    }
    if let Some(witness) = identity.paused_by_peer().map(usize::from) {
        return Some(format!(
            "this node waits with its restored snapshot, because node {witness} of an earlier restore of that \
             snapshot still runs. If you want the new restore, stop all such nodes, and this one continues \
             automatically. If you want this node in their cluster, {}",
            setup.replace_member_instructions()
        ));
    }
    let Some(fence) = record.fence else {
        return (record.origin == Origin::Awaiting).then(|| {
            format!(
                "this node's store is empty, and --require-init keeps it from bootstrapping a cluster. If this is \
                 the first start of a new cluster, {}. If its disk is not mounted, mount it. Otherwise the disk is \
                 lost. {}",
                setup.init_instructions(),
                setup.lost_disk_advice()
            )
        });
    };
    Some(advice.fence(fence, identity, view))
}

/// Explains why this node is fenced, with the commands that lift the fence.
pub(crate) fn explain_fence_with_commands(fence: Fence, identity: &Identity, view: &View, setup: &NodeSetup) -> String {
    let record = identity.record();
    let how_to_replace = || setup.lost_disk_advice();
    let how_to_keep_data = || {
        format!(
            "Either cluster may have your data: {} prints the keys of this node. If this node has your data, switch \
             the other cluster off, {}",
            setup.show_keys_command(),
            setup.unfence_instructions()
        )
    };
    let remedy = match fence {
        // At feature level 0 there is no cluster ID. So the peer that has caused this node to stop
        // serving, by reporting another disk for it, may belong to an unrelated cluster.
        Fence::OtherStore { .. } if record.cluster.is_none() && view.history != History::Empty => {
            format!("That node may belong to another cluster. {}. {}", how_to_keep_data(), how_to_replace())
        }
        Fence::OtherStore { .. } => format!(
            "If this node's disk is not mounted, mount it. If a node runs with the original data directory on \
             another host, stop this node for good. Otherwise the disk is lost. {}",
            how_to_replace()
        ),
        Fence::SecondCluster { .. } if identity.is_paused(view) => {
            format!(
                "This node pauses until the other cluster stops connecting to it. {}. {}",
                how_to_keep_data(),
                how_to_replace()
            )
        }
        Fence::SecondCluster { .. } => format!("{}. {}", how_to_keep_data(), how_to_replace()),
        Fence::Copy { .. } => format!(
            "A virtual machine that was reverted to a snapshot is such a copy, and so is a directory that has lost \
             its identity.json. If the original data directory runs on another host, stop this node for good. \
             Otherwise the peers repair this node, unless its log says why they cannot. Without a repair, the disk \
             is lost. {}",
            how_to_replace()
        ),
        Fence::Removed => {
            format!("If you want to add this node again, under a new node ID, {}", setup.add_member_instructions())
        }
        Fence::Damaged { .. } => format!(
            "The peers repair one node at a time. They repair this node only if most voters are healthy and reach it \
             at its registered address. Otherwise the disk is lost. {}",
            how_to_replace()
        ),
        Fence::Succeeded { .. } => {
            format!(
                "{}. If you want this node in the new cluster, {}",
                how_to_keep_data(),
                setup.add_member_instructions()
            )
        }
        _ => how_to_replace(),
    };
    let may_be_new = record.cluster.is_none()
        && view.history == History::Empty
        && matches!(fence, Fence::OtherStore { .. } | Fence::Removed);
    let as_new = may_be_new.then(|| {
        format!(
            ". Only if you are bootstrapping a new cluster, and the other node is left from an old one, {}",
            setup.unfence_instructions()
        )
    });
    format!("{}. {remedy}{}", describe_fence_cause(fence, "`node recover`"), as_new.unwrap_or_default())
}

/// Explains why a node is fenced (neither votes nor serves), without giving a specific remedy. This
/// is for commands that read `fence` from a data directory: they do not know the node's flags,
/// which a remedy would have to name.
pub(crate) fn explain_fence(fence: Fence) -> String {
    format!(
        "{}. While the node runs, its log and `kv doctor` print the commands that lift the fence",
        describe_fence_cause(fence, "`node recover`")
    )
}

/// Describes why the node is fenced, that is, has stopped voting and serving. The `witness` field
/// in `fence` is the peer that reported the problem. `recovery` names what replaces a cluster.
pub fn describe_fence_cause(fence: Fence, recovery: &str) -> String {
    let number = usize::from;
    match fence {
        Fence::OtherStore { witness, .. } => {
            format!("node {} knows this node's ID with a different data directory (disk ID)", number(witness))
        }
        Fence::SecondCluster { witness } => format!(
            "this node seems to have bootstrapped a second cluster: node {} of another cluster knows a different \
             data directory (disk ID) at this node's address",
            number(witness)
        ),
        Fence::Copy { witness } => format!(
            "this node runs on a copy of its data directory, and node {} has been connected to the original since \
             the copy was taken",
            number(witness)
        ),
        Fence::Removed => "this node was removed from the cluster, and can be switched off".into(),
        Fence::Damaged { .. } => "this node's store is damaged, and it asks its peers for a repair".into(),
        Fence::Succeeded { witness } => format!(
            "{recovery} has replaced this node's cluster, and the new cluster answers at the address of node {}",
            number(witness)
        ),
        _ => format!("{fence:?}"),
    }
}

/// Explains why node `refuser` has refused a connection with node `refused`. Returns `None` if the
/// text of the corresponding [`crate::transport::Rejection`] is sufficient.
pub(crate) fn explain_handshake_refusal(refusal: Refusal, refuser: u64, refused: u64) -> Option<String> {
    Some(match refusal {
        Refusal::Copy => {
            format!(
                "node {refused} runs on a copy of its data directory: node {refuser} has been connected to the original"
            )
        }
        // One handshake cannot show whether the process that sent it still runs.
        Refusal::Displaced => {
            format!(
                "node {refuser} knows a later start of node {refused}. Once, this is a delayed handshake from before \
                 a restart. If it repeats, node {refused} was started twice, and the later process runs on a copy"
            )
        }
        Refusal::PeerExcluded => {
            format!("node {refused} was removed or is fenced, so it neither votes nor serves: its log says why")
        }
        Refusal::Excluded => format!(
            "node {refuser} was removed or is fenced (barred from voting and serving), or its data directory is \
             refused by node {refused}: the log of node {refuser} says why"
        ),
        Refusal::BelowFloor => {
            format!(
                "node {refuser} has a new data directory, and waits until node {refused} has stored the log \
                 entries that node {refuser} may have voted for before it lost its disk"
            )
        }
        Refusal::Bootstrapping => {
            format!("node {refuser} has an empty data directory, and waits until all initial members have met")
        }
        _ => return None,
    })
}
