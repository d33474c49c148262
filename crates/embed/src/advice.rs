//! The remedies in a node's errors and log lines. They name functions of this library, where the
//! server names its commands.

use paxos_consensus::identity::{Fence, Identity, View};
use paxos_runtime::advice::NodeSetup;
use paxos_runtime::errors::Failure;
use paxos_runtime::options::Options;
use paxos_runtime::transport::{Advice, RefusalReason, Rejection, Remedy, describe_fence_cause};

/// What to do about a node whose data directory can no longer be used.
pub(crate) const LOST_DISK_ADVICE: &str = "If the cluster serves your data without this node, call `Handle::replace` \
    at a member, and `Node::join` with its ticket and a new directory. If most voters are lost, call `Node::recover` \
    with the directory of a survivor, or `Node::restore` with a backup";
/// What to do about a running node whose files are damaged.
pub(crate) const DAMAGE_ADVICE: &str = "Check the disk, and start the node again with `Node::open`. Its peers then \
    repair it, or the error says what to do";
/// What to do about a node that is no longer a member.
const JOIN_AGAIN_ADVICE: &str =
    "To add the node again, call `Handle::add` at a member, and `Node::join` with a new directory";

#[derive(Debug)]
pub(crate) struct LibraryCalls;

impl Advice for LibraryCalls {
    fn remedy(&self, remedy: Remedy) -> &'static str {
        match remedy {
            Remedy::AddMember => "Handle::add",
            Remedy::RepairFiles => DAMAGE_ADVICE,
            Remedy::CompareClusters | Remedy::ShowSettings | Remedy::NamePeers => "",
        }
    }

    fn data_directory(&self, _: &Options, _: usize, number: u64) -> String {
        format!("node {number}")
    }

    fn force_bootstrap(&self) -> Option<String> {
        None
    }

    fn fence(&self, fence: Fence, identity: &Identity, view: &View) -> String {
        let use_original = "If the node's original disk still exists, start the node on that disk";
        let remedy = match fence {
            Fence::Removed | Fence::Succeeded { .. } => JOIN_AGAIN_ADVICE,
            Fence::Copy { .. } => &format!(
                "{use_original}. Otherwise start it again with `Node::open`, so that its peers repair it. If they \
                 cannot: {LOST_DISK_ADVICE}"
            ),
            _ => &format!("{use_original}. {LOST_DISK_ADVICE}"),
        };
        let is_paused = identity.is_paused(view);
        let pause = if is_paused { ". This node pauses until the other cluster stops connecting to it" } else { "" };
        format!("{}{pause}. {remedy}", describe_fence_cause(fence, "a recovery"))
    }

    fn rejection(&self, rejection: &Rejection) -> String {
        match rejection {
            Rejection::Certificate(node) => format!(
                "the certificate of node {node} names neither that node nor a host that the receiving node knows for \
                 node {node}. If the receiving node was down while node {node} was added, start the receiving node \
                 with `Config::with_peer_host({node}, HOST)`"
            ),
            Rejection::Removed(node) => format!("node {node} was removed from the cluster. {JOIN_AGAIN_ADVICE}"),
            Rejection::Store(node) => format!(
                "node {node} has a different data directory than before. If the old disk is lost, call \
                 `Handle::replace`"
            ),
            Rejection::Level(level, _) => format!(
                "the cluster has feature level {level}, which the connecting node's state machine does not support: \
                 upgrade that node"
            ),
            _ => rejection.to_string(),
        }
    }

    fn refused_disk(&self, peer: u64, reason: RefusalReason) -> String {
        match reason {
            RefusalReason::Unexpected | RefusalReason::NotEmpty | RefusalReason::Copy => format!(
                "node {peer} has another disk than before, or a copy of its disk, so this node refuses its \
                 connections. Start node {peer} on its original disk. If that disk is lost, call `Handle::replace`"
            ),
            // These explanations name no command.
            RefusalReason::NotSafeYet | RefusalReason::NotSaved => NodeSetup::default().refused_disk(peer, reason),
        }
    }

    fn store_failure(&self, _: &Failure, cause: &str) -> String {
        cause.into()
    }

    fn lost_store(&self) -> String {
        LOST_DISK_ADVICE.into()
    }
}
