//! Messages between nodes, over TCP or UDP.
//!
//! A message may be lost: if it cannot be sent, or is not understood, it is dropped and counted.
//! The replica sends again whatever still matters. Sending never blocks the node loop. All queues,
//! frames and connections are bounded, and nothing from a peer is trusted before it is checked.
//!
//! # The path of a message
//!
//! 1. `network.rs` encodes the message, and chooses TCP or UDP.
//! 2. `peers/peer_queue.rs` writes the message to the peer's connection at once, if it can
//!    (`peers/direct_writer.rs`), or else queues it.
//! 3. `tcp.rs` and `udp.rs`: the peer's queue task takes the message out of the queue and sends it.
//! 4. At the peer, a task of `tcp.rs` or `udp.rs` receives the message; over TCP it is a frame
//!    (`wire/tcp_frames.rs`). `wire/codec/mod.rs` decodes it within a bounded amount of memory
//!    (`paxos_consensus::encoding`), and checks its keys and values (`node::limits` there).
//! 5. The message is queued for the peer's node loop, by
//!    [`NodeHandle::deliver`](crate::node::NodeHandle::deliver).

mod drop_reason;
pub mod joining;
mod network;
pub(crate) mod peers;
pub(crate) mod probe;
pub mod tcp;
pub mod udp;

pub use crate::identity::address_book::AddressBook;
pub use crate::identity::advice::{Advice, Remedy};
pub use crate::identity::explanation::describe_fence_cause;
pub use crate::identity::peer_disk_ids;
pub use crate::identity::predecessors;
pub use crate::identity::refused_stores::RefusalReason;
pub(crate) use crate::identity::roster::OwnNodeProperties;
pub use crate::options::Kind;
pub use crate::wire::codec;
pub use crate::wire::rejection::Rejection;
pub use crate::wire::versions;
pub use crate::wire::versions::PeerVersions;
pub use network::Network;
pub(crate) use peers::follow::{follow_cluster_settings, keep_identity_record_updated};
pub use peers::peer_queue::PeerQueues;
pub use {
    crate::identity::other_clusters::ClusterSummary, crate::identity::refused_stores::DiskRefusals,
    crate::identity::roster::PeerRoster, crate::transport::probe::answers, crate::transport::probe::has_quorum,
};
