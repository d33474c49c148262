//! Name resolution, listening and connecting. A name may resolve to several addresses or none, and
//! its addresses may change.
//!
//! [`crate::transport`] chooses which of a peer's addresses to connect to.

mod connect;
mod listen;
mod listeners;
mod names;
mod own_host;
pub mod sockets;
mod unix;

pub(crate) use connect::connect;
pub use connect::resolve_and_connect;
pub use listen::NodeSockets;
pub use listeners::Listeners;
pub use listeners::{AcceptedClient, ClientStream};
pub(crate) use names::HostName;
