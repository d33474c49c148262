//! Messages between nodes, over TCP or UDP.
//!
//! A message may be lost: if it cannot be sent, or is not understood, it is dropped and counted.
//! The replica sends again whatever still matters. Sending never blocks the node loop. All queues,
//! frames and connections are bounded, and nothing from a peer is trusted before it is checked.
//!
//! # The way of a message
//!
//! 1. `network.rs` encodes the message, and chooses TCP or UDP.
//! 2. `peer_queue.rs` writes the message to the peer's connection at once, if it can
//!    (`direct_writer.rs`), or else queues it. A message that is queued already is not queued twice
//!    (`queued_messages.rs`).
//! 3. `tcp.rs` and `udp.rs`: the peer's queue task takes the message out of the queue and sends it.
//! 4. At the peer, a task of `tcp.rs` or `udp.rs` receives the message; over TCP it is a frame
//!    (`tcp_frames.rs`). `codec.rs` decodes it within a bounded amount of memory
//!    (`element_limit.rs`), and checks its keys and values (`client_limits.rs`).
//! 5. The message is queued for the peer's node loop, by
//!    [`NodeHandle::deliver`](crate::node::NodeHandle::deliver).

mod address_book;
mod arrivals;
mod client_limits;
pub mod codec;
mod direct_writer;
mod element_limit;
mod explanation;
mod follow;
mod handshake;
mod introduction;
#[doc(hidden)]
pub mod joining;
mod network;
mod peer_queue;
pub(crate) mod pin_files;
pub mod pins;
#[doc(hidden)]
pub mod predecessors;
mod probe;
mod queued_messages;
mod reach;
mod refused_stores;
mod rejection;
mod roster;
pub mod tcp;
mod tcp_frames;
pub(crate) mod thread;
pub mod udp;
pub mod versions;

pub use crate::config::Kind;
pub use address_book::AddressBook;
pub(crate) use follow::{follow_log, follow_store};
pub use network::Network;
pub use peer_queue::PeerQueues;
pub use rejection::Rejection;
pub(crate) use roster::Own;
pub use versions::PeerVersions;
#[doc(hidden)]
pub use {probe::answers, probe::has_quorum, refused_stores::RefusedStores, roster::Roster};

// The names that these types have in the first release.
pub use {AddressBook as Book, PeerQueues as Lanes};
