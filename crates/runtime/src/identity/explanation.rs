//! The messages that explain fences and refused handshakes to the operator, each with its remedy.

use crate::advice::EMBEDDED_LOST_DISK_ADVICE;
use crate::advice::Setup;
use crate::wire::rejection::Rejection;
use paxos_model::identity::{Fence, History, Holder, Identity, Origin, Refusal, View};

const JOIN_AGAIN: &str = "To bring it back, call `Handle::add` at a member, and `Node::join` with a new directory";

/// If the node neither votes nor serves, returns the reason and the remedy.
pub(crate) fn explain_exclusion(identity: &Identity, view: &View, setup: &Setup) -> Option<String> {
    let record = identity.record();
    if let Some(founder) = record.lone_founder.map(usize::from) {
        return Some(format!(
            "it waits with its restored snapshot, because node {founder} has restored it alone, with \
             --force-new-cluster. If that flag was forgotten, stop that member, move its directory aside, restore the \
             snapshot there again, and start it without the flag: its writes since are lost. If you want this node in \
             its cluster, {}",
            setup.add()
        ));
    }
    if let Some(witness) = identity.waits_for().map(usize::from) {
        return Some(format!(
            "it waits with its restored snapshot, because node {witness} of an earlier restore of that snapshot \
             still runs. If you want the new restore, stop all such nodes, and this one continues automatically. If \
             you want this node in their cluster, {}",
            setup.replace()
        ));
    }
    let Some(fence) = record.fence else {
        return (record.origin == Origin::Awaiting).then(|| {
            format!(
                "its store is empty, and --require-init keeps it from bootstrapping a cluster. If this is the first \
                 start of a new cluster, {}. If its disk is not mounted, mount it. Otherwise the disk is lost. {}",
                setup.init(),
                setup.lost_disk_advice(true)
            )
        });
    };
    if setup.is_embedded {
        return Some(explain_embedded_fence(fence, identity.is_paused(view)));
    }
    let is_in_log = matches!(fence, Fence::OtherStore { holder: Some(Holder::Registered(..)), .. });
    let how_to_replace = || setup.lost_disk_advice(record.cluster.is_none() && !is_in_log);
    let how_to_keep_data = || {
        format!(
            "Either cluster may have your data: {} prints the keys of this one. If this node has your data, switch \
             the other cluster off, {}",
            setup.show_keys(),
            setup.unfence()
        )
    };
    let remedy = match fence {
        // At level 0 there is no cluster ID, so the older disk that fences this node may be of any
        // cluster.
        Fence::OtherStore { .. } if record.cluster.is_none() && view.history != History::Blank => {
            format!("That node may belong to another cluster. {}. {}", how_to_keep_data(), how_to_replace())
        }
        Fence::OtherStore { .. } => format!(
            "If its disk is not mounted, mount it. If that store runs on another host, stop this node for good. \
             Otherwise the disk is lost. {}",
            how_to_replace()
        ),
        Fence::SecondCluster { .. } if identity.is_paused(view) => {
            format!("It pauses until that cluster stops connecting to it. {}. {}", how_to_keep_data(), how_to_replace())
        }
        Fence::SecondCluster { .. } => format!("{}. {}", how_to_keep_data(), how_to_replace()),
        Fence::Copy { .. } => format!(
            "A virtual machine that was reverted to a snapshot is such a copy, and so is a directory that has lost \
             its identity.json. If the original exists, use only that. Otherwise the disk is lost. {}",
            how_to_replace()
        ),
        Fence::Removed => format!("If you want it back, under a new number, {}", setup.add()),
        Fence::Damaged { .. } => format!(
            "They repair one node at a time, if most voters are healthy and reach this one at its registered \
             address, and if its data directory is not an old copy. Otherwise the disk is lost. {}",
            how_to_replace()
        ),
        Fence::Succeeded { .. } => {
            format!("{}. If you want this node in the new cluster, {}", how_to_keep_data(), setup.add())
        }
        _ => how_to_replace(),
    };
    let may_be_new = record.cluster.is_none()
        && view.history == History::Blank
        && matches!(fence, Fence::OtherStore { .. } | Fence::Removed);
    let as_new = may_be_new.then(|| {
        format!(
            ". Only if you are bootstrapping a new cluster, and the other node is left from an old one, {}",
            setup.unfence()
        )
    });
    Some(format!("{}. {remedy}{}", cause(fence, false), as_new.unwrap_or_default()))
}

/// Explains `fence` for commands that find it in a data directory, and do not know how the node is
/// started.
pub(crate) fn explain_fence(fence: Fence) -> String {
    format!("{}. While it runs, its log and `kv doctor` print the commands that lift the fence", cause(fence, false))
}

fn cause(fence: Fence, is_embedded: bool) -> String {
    let number = usize::from;
    match fence {
        Fence::OtherStore { witness, .. } => format!("node {} knows another store under its number", number(witness)),
        Fence::SecondCluster { witness } => format!(
            "it seems to have bootstrapped a second cluster: node {} of another one knows another store at its address",
            number(witness)
        ),
        Fence::Copy { witness } => format!(
            "it runs on a copy of its data directory, and node {} has met the original since the copy was taken",
            number(witness)
        ),
        Fence::Removed => "it was removed from the cluster, and can be switched off".into(),
        Fence::Damaged { .. } => "its store is damaged, and it asks its peers for a repair".into(),
        Fence::Succeeded { witness } => format!(
            "{} has replaced its cluster, and the new one answers at the address of node {}",
            if is_embedded { "a recovery" } else { "`node recover`" },
            number(witness)
        ),
        _ => format!("{fence:?}"),
    }
}

/// Explains a refusal of node `refused` by node `refuser`. Returns `None` if the text of the
/// corresponding [`crate::transport::Rejection`] is sufficient.
pub(crate) fn explain_refusal(refusal: Refusal, refuser: u64, refused: u64) -> Option<String> {
    Some(match refusal {
        Refusal::Copy => {
            format!("node {refused} runs on a copy of its data directory, and node {refuser} has met the original")
        }
        Refusal::Displaced => {
            format!(
                "a copy of the data directory of node {refused} was started, and node {refuser} has admitted that one"
            )
        }
        Refusal::PeerExcluded => format!("node {refused} is fenced: its log says why"),
        Refusal::Excluded => format!("node {refuser} is fenced, or node {refused} refuses its store: its log says why"),
        Refusal::BelowFloor => {
            format!(
                "node {refuser} has a new store, and waits until node {refused} has stored the entries that the lost \
                 store may have voted for"
            )
        }
        _ => return None,
    })
}

/// Explains `fence` with the remedies of the embedding library.
fn explain_embedded_fence(fence: Fence, is_paused: bool) -> String {
    let remedy = match fence {
        Fence::Removed | Fence::Succeeded { .. } => JOIN_AGAIN,
        _ => &format!("If its own disk exists, start it on that. {EMBEDDED_LOST_DISK_ADVICE}"),
    };
    let pause = if is_paused { ". It pauses until that cluster stops connecting to it" } else { "" };
    format!("{}{pause}. {remedy}", cause(fence, true))
}

/// Explains `rejection`. Its own text suggests the server's commands, so an embedded node gets
/// another text.
pub(crate) fn explain_rejection(rejection: &Rejection, setup: &Setup) -> String {
    match rejection {
        _ if !setup.is_embedded => rejection.to_string(),
        Rejection::Certificate(node) => format!(
            "the certificate of node {node} names neither that node nor a host that the receiver knows for it. If the \
             receiver was down while node {node} was added, start it with `Config::with_peer_host({node}, HOST)`"
        ),
        Rejection::Removed(node) => format!("node {node} was removed from the cluster. {JOIN_AGAIN}"),
        Rejection::Store(node) => {
            format!("node {node} has another disk than before. If that is lost, call `Handle::replace`")
        }
        Rejection::Level(level, _) => {
            format!("the cluster has feature level {level}, which the sender's state machine lacks: upgrade the sender")
        }
        _ => rejection.to_string(),
    }
}
