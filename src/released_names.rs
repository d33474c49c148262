//! Aliases for public items that have been renamed since the first release.
//!
//! Programs that use the old names still compile. An old name and its new name refer to the same
//! item, so a program may use both.

/// Now [`crate::maintenance`].
#[deprecated(note = "now `maintenance`")]
pub mod upkeep {
    pub use crate::maintenance::*;
}

/// Now [`crate::checked_build`].
#[deprecated(note = "now `checked_build`")]
pub mod protocol {
    pub use crate::checked_build::*;
}

/// Types of [`crate::node`].
pub(crate) mod node {
    pub use crate::node::{
        ClientAnswer as Answered, NumberedRequest as Ask, OutputRouter as Outlet, PendingRequests as Clients,
        ReplicaDriver as Core,
    };

    impl Core {
        /// Now [`Core::take_request`].
        #[deprecated(note = "now `take_request`")]
        pub fn take_ask(&mut self, ask: Ask, now: std::time::Instant) {
            self.take_request(ask, now);
        }
    }
}

/// Types of [`crate::transport`].
pub(crate) mod transport {
    pub use crate::transport::{AddressBook as Book, PeerQueues as Lanes};
}
