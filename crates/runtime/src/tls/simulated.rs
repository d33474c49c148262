//! TLS connections between the nodes of a simulation. The simulation transports the encrypted bytes
//! itself.

use super::authority::{Authority, Wanted};
use super::{LocalNode, Tls};
use crate::options::{TlsMode, TlsOptions};
use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;
use tokio_rustls::rustls::{ClientConnection, Connection, ServerConnection};

const SIMULATED_CLUSTER_NAME: &str = "simulated";

/// Simulated nodes whose certificates are signed by one CA.
#[derive(Debug)]
pub struct Nodes(Vec<Tls>);

impl Nodes {
    /// Creates a CA and certificates for `count` nodes.
    pub fn new(count: u64) -> Result<Nodes, String> {
        let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
        let authority = Authority::open(directory.path(), SIMULATED_CLUSTER_NAME)?;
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
                LocalNode {
                    cluster: SIMULATED_CLUSTER_NAME.into(),
                    number,
                    host: String::new(),
                    rules: Default::default(),
                },
            )
        };
        (0..count).map(open).collect::<Result<_, _>>().map(Nodes)
    }

    /// Connects node `from` to node `to`, and completes the handshake.
    pub fn connect(&self, from: usize, to: usize) -> Result<Link, String> {
        let names = self.0[from].accepted_peer_certificate_names(to as u64, None);
        let config =
            self.0[from].credentials().config_for_dialing(&names).ok_or("the dialing node has no CA configured")?;
        let name = names.into_iter().next().ok_or("the dialed node has no name to verify its certificate against")?;
        let sender = ClientConnection::new(Arc::new(config), name).map_err(|error| error.to_string())?;
        let config =
            self.0[to].credentials().peer_server_config.clone().ok_or("the accepting node has no CA configured")?;
        let receiver = ServerConnection::new(config).map_err(|error| error.to_string())?;
        let mut link = Link { sender: sender.into(), receiver: receiver.into() };
        link.sender.set_buffer_limit(None);
        while link.sender.is_handshaking() || link.receiver.is_handshaking() {
            decrypt(&mut link.receiver, &take_pending_ciphertext(&mut link.sender)?)?;
            decrypt(&mut link.sender, &take_pending_ciphertext(&mut link.receiver)?)?;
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
    /// Encrypts `bytes` at the sender, and returns the bytes to transmit.
    pub fn send(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        self.sender.writer().write_all(bytes).map_err(|error| error.to_string())?;
        take_pending_ciphertext(&mut self.sender)
    }

    /// Decrypts bytes at the receiver. Pass all transmitted bytes, in order. An error makes the
    /// connection unusable.
    pub fn receive(&mut self, encrypted: &[u8]) -> Result<Vec<u8>, String> {
        decrypt(&mut self.receiver, encrypted)
    }
}

/// Takes and returns the encrypted bytes that `end`, one end of a connection, is waiting to send.
fn take_pending_ciphertext(end: &mut Connection) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while end.wants_write() {
        end.write_tls(&mut bytes).map_err(|error| error.to_string())?;
    }
    Ok(bytes)
}

/// Passes encrypted `bytes` to `end`, and returns the plaintext that they contain.
fn decrypt(end: &mut Connection, mut bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut plaintext = Vec::new();
    while !bytes.is_empty() {
        end.read_tls(&mut bytes).map_err(|error| error.to_string())?;
        end.process_new_packets().map_err(|error| error.to_string())?;
        match end.reader().read_to_end(&mut plaintext) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error.to_string()),
            _ => {}
        }
    }
    Ok(plaintext)
}
