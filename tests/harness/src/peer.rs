//! Handshakes for tests that play a peer.

use paxos_runtime::transport::AddressBook;
use paxos_runtime::transport::codec::HandshakeHeader;
use paxos_runtime::transport::peer_disk_ids::PeerDiskIds;

/// Returns the handshake of a node that introduces itself by `hello`, and knows no other disk.
pub fn handshake(hello: &HandshakeHeader) -> Vec<u8> {
    let peer_disk_ids = PeerDiskIds::load_from_directory(None, hello.nodes, false, false).expect("no file is read");
    peer_disk_ids.versions.set_supported_feature_level(paxos_store::NEWEST_LEVEL);
    AddressBook { me: hello.clone(), addresses: Default::default() }.encoded_handshake(hello.to, &peer_disk_ids)
}

/// Returns the answer with which that node accepts a connection.
pub fn acceptance(hello: &HandshakeHeader) -> Vec<u8> {
    // The encoding of `Ok(())`.
    [vec![0], handshake(hello)].concat()
}
