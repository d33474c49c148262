//! How this node names itself in a handshake, and where its peers are at its start.

use crate::wire::codec::Hello;
use std::collections::BTreeMap;

/// How this node introduces itself, and where its peers are.
#[derive(Clone, Debug)]
pub struct AddressBook {
    /// This node's introduction. The field `to` is set anew for each peer.
    pub me: Hello,
    /// The address of each other member, as `host:port`, by the member's number.
    pub addresses: BTreeMap<u64, String>,
}
