//! Handshakes for tests that play a peer.

use paxos_runtime::transport::AddressBook;
use paxos_runtime::transport::codec::Hello;
use paxos_runtime::transport::pins::Pins;

/// Returns the handshake of a node that introduces itself by `hello`, and knows no other disk.
pub fn handshake(hello: &Hello) -> Vec<u8> {
    let pins = Pins::load_from_directory(None, hello.nodes, false, false).expect("no file is read");
    AddressBook { me: hello.clone(), addresses: Default::default() }.encoded_handshake(hello.to, &pins)
}

/// Returns the answer with which that node accepts a connection.
pub fn acceptance(hello: &Hello) -> Vec<u8> {
    // The encoding of `Ok(())`.
    [vec![0], handshake(hello)].concat()
}
