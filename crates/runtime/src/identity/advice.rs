//! The advice that depends on which program runs the node. The server names its commands, and the
//! library names its functions.

use super::explanation;
use super::refused_stores::{self, RefusalReason};
use crate::advice::NodeSetup;
use crate::errors::{Failure, LOST_VOTES_EXPLANATION};
use crate::options::Options;
use crate::wire::rejection::Rejection;
use paxos_consensus::identity::{Fence, Identity, View};
use std::fmt::Debug;

/// A short piece of advice that needs no facts about the node.
#[derive(Clone, Copy, Debug)]
pub enum Remedy {
    /// The name of what adds a member.
    AddMember,
    /// What to do about a running node whose files are damaged.
    RepairFiles,
    /// The end of a warning about a node of another cluster: where to compare the two.
    CompareClusters,
    /// The end of a warning about settings: where to read those of the cluster.
    ShowSettings,
    /// The end of a warning about moved addresses: how a joined node learns its peers.
    NamePeers,
}

/// How a program words its advice to the operator.
pub trait Advice: Debug + Sync {
    /// Returns the text of `remedy`, which may be empty.
    fn remedy(&self, remedy: Remedy) -> &'static str;

    /// Names the data directory of node `number`, which is `config.nodes[index]`.
    fn data_directory(&self, config: &Options, index: usize, number: u64) -> String;

    /// Returns the steps that let a node with an empty disk bootstrap without a member that has
    /// lost its disk. `None` if all members must start anew.
    fn force_bootstrap(&self) -> Option<String>;

    /// Explains why this node is fenced, and how to lift the fence.
    fn fence(&self, fence: Fence, identity: &Identity, view: &View) -> String;

    /// Explains why a connection between peers was rejected.
    fn rejection(&self, rejection: &Rejection) -> String;

    /// Explains why this node refuses the disk of `peer`, and what to do.
    fn refused_disk(&self, peer: u64, reason: RefusalReason) -> String;

    /// Describes a failure of this node's store, whose bare message is `cause`.
    fn store_failure(&self, failure: &Failure, cause: &str) -> String;

    /// Says what to do about a damaged store that the peers cannot repair.
    fn lost_store(&self) -> String;
}

/// Advises the commands of `node`, `kv` and `etcdctl`.
impl Advice for NodeSetup {
    fn remedy(&self, remedy: Remedy) -> &'static str {
        match remedy {
            Remedy::AddMember => "kv member add",
            Remedy::RepairFiles => "`kv doctor` says what to do",
            Remedy::CompareClusters => ": see `kv doctor`",
            Remedy::ShowSettings => ": see `kv config get`",
            Remedy::NamePeers => ". If the node joined the cluster after its creation, start it with --peer",
        }
    }

    fn data_directory(&self, config: &Options, index: usize, _: u64) -> String {
        config.field(index, "data")
    }

    fn force_bootstrap(&self) -> Option<String> {
        (!self.is_paxos_etcd()).then(|| self.init_instructions())
    }

    fn fence(&self, fence: Fence, identity: &Identity, view: &View) -> String {
        explanation::explain_fence_with_commands(fence, identity, view, self)
    }

    fn rejection(&self, rejection: &Rejection) -> String {
        rejection.to_string()
    }

    fn refused_disk(&self, peer: u64, reason: RefusalReason) -> String {
        refused_stores::refusal_advice(self, peer, reason)
    }

    fn store_failure(&self, failure: &Failure, cause: &str) -> String {
        match failure {
            Failure::Damaged(_) if self.is_paxos_etcd() => {
                format!("{cause}. The damaged store is left as it is. Replace the node: {LOST_VOTES_EXPLANATION}")
            }
            _ => failure.to_string(),
        }
    }

    fn lost_store(&self) -> String {
        format!("{}. If no other node has the data, restore a backup", self.lost_disk_advice())
    }
}
