//! The configuration option `transport`, which chooses between TCP and UDP for messages to peers.

use serde::{Deserialize, Serialize};

/// The transport that a node uses to send to its peers. Every node receives over both TCP and UDP,
/// so the nodes of a cluster need not use the same transport.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// All messages go over one connection to each peer.
    #[default]
    Tcp,
    /// Each message is a datagram. Messages that would not fit into one packet go over TCP.
    Udp,
}
