//! Encrypted connections between the nodes of a simulation, which carries the bytes itself.

use super::authority::{Authority, Wanted};
use super::{Node, Tls};
use crate::options::{TlsMode, TlsOptions};
use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;
use tokio_rustls::rustls::{ClientConnection, Connection, ServerConnection};

const CLUSTER: &str = "simulated";

/// Nodes that have certificates of one authority.
#[derive(Debug)]
pub struct Nodes(Vec<Tls>);

impl Nodes {
    /// Makes certificates for `count` nodes.
    pub fn new(count: u64) -> Result<Nodes, String> {
        let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
        let authority = Authority::open(directory.path(), CLUSTER)?;
        let open = |number| {
            authority.certify(&Wanted::Node(number, Vec::new()), 1, true)?;
            let options = TlsOptions {
                certificate: directory.path().join("node{node}.pem"),
                key: directory.path().join("node{node}.key"),
                ca: Some(directory.path().join("ca.pem")),
                client_ca: None,
                revoked: None,
                peers: TlsMode::Required,
                clients: TlsMode::Off,
            };
            Tls::open(
                &options,
                Node { cluster: CLUSTER.into(), number, host: String::new(), rules: Default::default() },
            )
        };
        (0..count).map(open).collect::<Result<_, _>>().map(Nodes)
    }

    /// A connection of node `from` to node `to`, after its handshake.
    pub fn connect(&self, from: usize, to: usize) -> Result<Link, String> {
        let names = self.0[from].accepted_names(to as u64, None);
        let config = self.0[from].present().to_peer(&names).ok_or("there is no CA")?;
        let name = names.into_iter().next().ok_or("the node has no name")?;
        let sender = ClientConnection::new(Arc::new(config), name).map_err(|error| error.to_string())?;
        let config = self.0[to].present().of_peers.clone().ok_or("there is no CA")?;
        let receiver = ServerConnection::new(config).map_err(|error| error.to_string())?;
        let mut link = Link { sender: sender.into(), receiver: receiver.into() };
        link.sender.set_buffer_limit(None);
        while link.sender.is_handshaking() || link.receiver.is_handshaking() {
            take(&mut link.receiver, &give(&mut link.sender)?)?;
            take(&mut link.sender, &give(&mut link.receiver)?)?;
        }
        Ok(link)
    }
}

/// Both ends of a connection.
#[derive(Debug)]
pub struct Link {
    sender: Connection,
    receiver: Connection,
}

impl Link {
    /// What travels if the sender sends `bytes`.
    pub fn send(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        self.sender.writer().write_all(bytes).map_err(|error| error.to_string())?;
        give(&mut self.sender)
    }

    /// Decrypts bytes at the receiver. Pass all transmitted bytes, in order. An error makes the
    /// connection unusable.
    pub fn receive(&mut self, travelled: &[u8]) -> Result<Vec<u8>, String> {
        take(&mut self.receiver, travelled)
    }
}

fn give(end: &mut Connection) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while end.wants_write() {
        end.write_tls(&mut bytes).map_err(|error| error.to_string())?;
    }
    Ok(bytes)
}

fn take(end: &mut Connection, mut bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut read = Vec::new();
    while !bytes.is_empty() {
        end.read_tls(&mut bytes).map_err(|error| error.to_string())?;
        end.process_new_packets().map_err(|error| error.to_string())?;
        match end.reader().read_to_end(&mut read) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error.to_string()),
            _ => {}
        }
    }
    Ok(read)
}
