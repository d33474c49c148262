//! The reasons for which a node refuses a peer's handshake. The reason is sent to that peer.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The remedy for a peer of a release that cannot be in one cluster with this one.
pub(crate) const UPGRADE_STOPPED_ADVICE: &str =
    "To upgrade from a release before 0.6, stop all nodes, install this version on each, and start them again";

/// Why a handshake was rejected. The *sender* is the node that sent the `HandshakeHeader`, and the
/// *receiver* is the node that rejects it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The sender speaks another version of the protocol, which is given here.
    Protocol(u16),
    /// The sender belongs to another cluster, with this name.
    Cluster(String),
    /// The configurations have different numbers of nodes: first the sender's, then the receiver's.
    Members(u64, u64),
    /// The sender meant to connect to a different node than the receiver. Holds the number of the
    /// intended node.
    Recipient(u64),
    /// The sender claims this node number, which is not a peer of the receiver.
    Sender(u64),
    /// The sender's disk ID (the ID of its data directory) differs from the one that the receiver
    /// recorded when the two first connected. Holds the sender's node number.
    Store(u64),
    /// The two nodes have no protocol version in common. The `bool` is true if the connecting node
    /// is the older one. The `String` is the release version of the node that rejects the
    /// connection.
    Versions(bool, String),
    /// The connecting node is too old for the cluster's feature level, the replicated version
    /// number that enables newer features. Holds that level, and the release version of the node
    /// that rejects the connection.
    Level(u32, String),
    /// The sender was removed from the cluster. Holds the sender's node number.
    Removed(u64),
    /// The sender belongs to another cluster that has the same name.
    SameClusterName(String),
    /// The sender claims this node number, but its certificate does not name that node.
    Certificate(u64),
}

impl Rejection {
    /// Returns the reason's name, for use as a metric label.
    pub fn name(&self) -> &'static str {
        match self {
            Rejection::Protocol(_) => "protocol",
            Rejection::Cluster(_) => "cluster",
            Rejection::Members(..) => "members",
            Rejection::Recipient(_) => "recipient",
            Rejection::Sender(_) => "sender",
            Rejection::Store(_) => "store",
            Rejection::Versions(..) => "protocol",
            Rejection::Level(..) => "level",
            Rejection::Removed(_) => "removed",
            Rejection::SameClusterName(_) => "cluster",
            Rejection::Certificate(_) => "certificate",
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rejection::Protocol(version) => {
                write!(
                    f,
                    "the sender speaks version {version} of the protocol, and the receiver does not support that version"
                )
            }
            Rejection::Cluster(name) => {
                write!(f, "the sender belongs to cluster {name:?}, but the receiver belongs to a different cluster")
            }
            Rejection::Members(theirs, ours) => {
                write!(f, "the sender's configuration has {theirs} nodes, and the receiver's has {ours}")
            }
            Rejection::Recipient(node) => {
                write!(f, "the sender wants to talk to node {node}, but the receiver is a different node")
            }
            Rejection::Sender(node) => {
                write!(f, "the sender says that it is node {node}, which is not a peer of the receiver")
            }
            Rejection::Versions(true, version) => {
                write!(
                    f,
                    "the binary of the sender is too old for the receiver: install version {version} or later on \
                     the sender. {UPGRADE_STOPPED_ADVICE}"
                )
            }
            Rejection::Versions(false, version) => {
                write!(
                    f,
                    "the receiver runs version {version}, which is too old for the sender: upgrade the receiver first"
                )
            }
            Rejection::Level(level, version) => write!(
                f,
                "the cluster has feature level {level}, which the binary of the sender does not support: install \
                version {version} or later on the sender"
            ),
            Rejection::SameClusterName(name) => {
                write!(f, "the sender belongs to another cluster that is also called {name:?}")
            }
            Rejection::Certificate(node) => {
                write!(
                    f,
                    "the sender says that it is node {node}, but its certificate names neither that node nor its \
                    host. If the node has moved, run `kv member set-address {node} HOST:PORT`. If the receiver is \
                    joining, or was down while node {node} was added, start the receiver with `--peer-host {node}=HOST`"
                )
            }
            Rejection::Removed(node) => write!(
                f,
                "node {node} was removed from the cluster, and can be switched off. To rejoin, the node needs a new node ID \
                and a new data directory: see `kv member add`"
            ),
            Rejection::Store(node) => write!(
                f,
                "node {node} has another store than before: its disk was wiped, swapped or not mounted. If the \
                disk was replaced, `kv member replace {node} HOST:PORT` gives the node a new node ID. Alternatively, \
                stop the peer that refuses node {node}, run `node replace` on that peer, and start the peer again. \
                The peer then accepts the new store as soon as no data can be lost"
            ),
        }
    }
}
