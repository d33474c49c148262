//! Name resolution and listening. A name may resolve to several addresses or none, and its
//! addresses may change.
//!
//! [`crate::transport`] chooses which of a peer's addresses to connect to.

mod listen;
mod listeners;
mod names;
mod own_host;
#[doc(hidden)]
pub mod sockets;
mod unix;

pub use listen::NodeSockets;
#[doc(hidden)]
pub use listeners::ClientStream;
pub use listeners::Listeners;
pub(crate) use names::Name;
