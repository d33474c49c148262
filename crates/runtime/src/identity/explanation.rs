//! Fences and refusals in words, each with its remedy.

use paxos_model::identity::{Fence, Identity, Origin, Record, Refusal, View};

/// How to free a node's place for a new store. No node can know that its directory is dispensable:
/// the peer that refuses it may be the one with the wrong disk.
pub(super) const MOVE_ASIDE: &str = "move its data directory aside (`kv backup --data DIR -` prints the keys in it)";

/// Why node `node` neither votes nor serves, if that is so.
pub(crate) fn of_exclusion(record: &Record, node: u64) -> Option<String> {
    let awaits = || {
        format!(
            "its store is empty, and --require-init keeps it from founding a cluster. If this is its first start, stop it and run `node \
             init CONFIG {node}`. If its disk is not mounted, mount it. If the disk is lost, stop it, {MOVE_ASIDE}, and run \
             `kv member replace {node} HOST:PORT`, or `node replace` at a peer"
        )
    };
    record.fence.map(of_fence).or_else(|| (record.origin == Origin::Awaiting).then(awaits))
}

/// Why the node pauses, if it does.
pub(crate) fn of_pause(identity: &Identity, view: &View) -> Option<String> {
    if let Some(witness) = identity.waits_for().map(usize::from) {
        return Some(format!(
            "it waits with its restored snapshot, because node {witness} of an earlier restore of that snapshot still runs. It goes on by \
             itself once all such nodes are stopped. To keep their cluster instead, stop this node, {MOVE_ASIDE}, and run \
             `etcdctl member remove` and `member add` there"
        ));
    }
    identity.is_paused(view).then(|| {
        format!(
            "it has founded a cluster of one, and another cluster calls its address as that of a member. It pauses until the calls \
             end. Either cluster may have your data. If this node has lost its disk, stop it, {MOVE_ASIDE}, and replace it in the \
             other cluster. To keep this node's cluster, stop the other one, or stop this node and run `node init DATA-DIR --force`"
        )
    })
}

pub(crate) fn of_fence(fence: Fence) -> String {
    match fence {
        Fence::OtherStore { witness, .. } => format!(
            "node {} knows another store under its number. If its disk is not mounted, mount it. If the disk is lost, stop this node, \
             {MOVE_ASIDE}, and run `kv member replace`, or `node replace` at a peer. With etcd's flags, run `etcdctl \
             member remove` and `member add` instead",
            usize::from(witness)
        ),
        Fence::SecondCluster { witness } => format!(
            "it seems to have founded a second cluster: node {} of a cluster with the same name knows another store \
             under its number. Either cluster may have your data, so compare their keys first. To keep the other \
             cluster, stop this node, {MOVE_ASIDE}, and replace it as a node that lost its disk. To keep this node's \
             cluster, switch the other one off, stop this node, and run `node init DATA-DIR --force`",
            usize::from(witness)
        ),
        Fence::Copy { witness } => format!(
            "it runs on a copy of its data directory, and node {} has met the original since the copy was taken. Use the original. If \
             that is lost, stop this node, {MOVE_ASIDE}, and replace the node as one that lost its disk. If most nodes are such copies, run \
             `node recover`. A directory that has lost its identity.json looks like a copy, too",
            usize::from(witness)
        ),
        Fence::Removed => format!(
            "it was removed from the cluster, and can be switched off. To come back it needs a new number: stop it, \
             {MOVE_ASIDE}, and run `kv member add`"
        ),
        Fence::Damaged { .. } => "its store is damaged, and it asks its peers for a repair. They repair one node at a time, if most \
            voters are healthy and reach this one at its registered address, and if it is no old copy. Otherwise stop it, move its data \
            directory aside, and run `kv member replace`, or `node replace` at a peer. If most voters are damaged, run `node recover` on a \
            healthy one"
            .into(),
        Fence::Succeeded { witness } => format!(
            "`node recover` has replaced its cluster, and the new one answers at the address of node {}. Stop this node for good. To use \
             its host again, {MOVE_ASIDE}, and run `kv member add` at the new cluster. To keep the old cluster instead, switch \
             the new one off, stop this node, and run `node init DATA-DIR --force`",
            usize::from(witness)
        ),
        _ => format!("{fence:?}"),
    }
}

/// The refusals for which a [`crate::transport::Rejection`] has no words of its own.
pub(crate) fn of_refusal(refusal: Refusal, (refuser, refused): (u64, u64)) -> Option<String> {
    Some(match refusal {
        Refusal::Copy => {
            format!("node {refused} runs on a copy of its data directory, and node {refuser} has met the original")
        }
        Refusal::Displaced => {
            format!(
                "a copy of the data directory of node {refused} was started, and node {refuser} has admitted that one"
            )
        }
        Refusal::PeerExcluded => format!("node {refused} is fenced: its /status says why"),
        Refusal::Excluded => format!("node {refuser} is fenced, or node {refused} refuses its store: /status says why"),
        Refusal::BelowFloor => {
            format!(
                "node {refuser} has a new store, and waits until node {refused} has stored what the lost one voted on"
            )
        }
        _ => return None,
    })
}
