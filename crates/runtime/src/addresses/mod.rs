//! Name resolution and listening. A name may resolve to several addresses or none, and its
//! addresses may change.
//!
//! | question | file |
//! |---|---|
//! | At which addresses does a node listen, and when does it wait for one? | `listen.rs` |
//! | What makes a node listen on all addresses of its host? | `own_host.rs` |
//! | How are connections accepted on several addresses? | `listeners.rs` |
//! | How is a peer's name looked up, even if the name server is silent? | `names.rs` |
//!
//! [`crate::transport`] chooses which of a peer's addresses to connect to.

mod listen;
mod listeners;
mod names;
mod own_host;
#[doc(hidden)]
pub mod sockets;

pub use listen::NodeSockets;
pub use listeners::Listeners;
pub(crate) use names::Name;
