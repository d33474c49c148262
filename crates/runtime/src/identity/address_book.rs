//! Defines [`AddressBook`]: how this node identifies itself in handshakes, and the addresses that
//! its peers have at startup.

use crate::wire::codec::HandshakeHeader;
use std::collections::BTreeMap;

/// This node's identity in handshakes, and the configured addresses of its peers.
#[derive(Clone, Debug)]
pub struct AddressBook {
    /// The `HandshakeHeader` with which this node begins each handshake. Its field `to` is
    /// overwritten with the number of the peer.
    pub me: HandshakeHeader,
    /// The address of each other member, as `host:port`, by the member's number.
    pub addresses: BTreeMap<u64, String>,
}
