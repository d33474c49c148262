//! The released names of types that have other names here. Both refer to the same type.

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
