//! The links between the nodes of a run. Either a proxy on the loopback interface carries all
//! messages, or the kernel does, between network namespaces.

use super::namespaces::Namespaces;
use super::proxy::{LinkFaults, Proxy, SlowLinks, Tally};
use super::shim::Route;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The port at which each node listens for its peers.
const RPC_PORT: u16 = 7000;
/// The port at which each node listens for clients.
const STORE_PORT: u16 = 8000;

/// A loopback address that belongs to this process alone: it is derived from the process ID, and
/// its last byte is `last`. So a node that is restarted finds its ports free, whatever other tests
/// run on this machine.
pub(super) fn own_address(last: u8) -> Ipv4Addr {
    let process = std::process::id();
    Ipv4Addr::new(127, 64 + (process >> 8 & 0x7f) as u8, (process & 0xff) as u8, last)
}

/// The addresses of one run: where nodes listen for peers (`rpc`) and for clients
/// (`http_addresses`), and where the proxy between them listens (`links`).
pub struct Addresses {
    pub rpc: Vec<SocketAddr>,
    pub http_addresses: Vec<SocketAddr>,
    pub links: SocketAddrV4,
}

impl Addresses {
    pub fn new(count: usize) -> Addresses {
        // Several runs in one process get different addresses.
        static RUNS: AtomicU32 = AtomicU32::new(0);
        let first = (RUNS.fetch_add(1, Ordering::Relaxed) % 25 * 10) as u8;
        let at = |port| (0..count as u8).map(|node| SocketAddr::from((own_address(first + node + 2), port))).collect();
        Addresses {
            rpc: at(RPC_PORT),
            http_addresses: at(STORE_PORT),
            links: SocketAddrV4::new(own_address(first + 1), 0),
        }
    }
}

pub enum Network {
    Proxy { proxy: Proxy, addresses: Addresses },
    Namespaces(Namespaces),
}

impl Network {
    /// Sets up undisturbed links between `count` nodes. Only those of the proxy can be `slow`.
    pub fn new(count: usize, namespaces: bool, seed: u64, slow: Option<SlowLinks>) -> Result<Network, String> {
        if namespaces {
            let spaces =
                Namespaces::make(count).map_err(|error| format!("no network namespaces can be made: {error}"))?;
            return Ok(Network::Namespaces(spaces));
        }
        let addresses = Addresses::new(count);
        let proxy = Proxy::start(&addresses.rpc, addresses.links, seed, slow).map_err(|error| error.to_string())?;
        Ok(Network::Proxy { proxy, addresses })
    }

    /// The address at which `node` listens for its peers.
    pub fn rpc(&self, node: usize) -> SocketAddr {
        match self {
            Network::Proxy { addresses, .. } => addresses.rpc[node],
            Network::Namespaces(spaces) => spaces.addresses(RPC_PORT)[node],
        }
    }

    /// For each peer of node `from`, its address and that of the proxy's link to it.
    pub fn routes(&self, from: usize) -> Vec<Route> {
        let Network::Proxy { proxy, addresses } = self else { return Vec::new() };
        let v4 = |address| match address {
            SocketAddr::V4(address) => address,
            SocketAddr::V6(_) => unreachable!("all addresses are on 127.0.0.0/8"),
        };
        let peers = addresses.rpc.iter().enumerate().filter(|(to, _)| *to != from);
        peers.map(|(to, rpc)| Route { peer: v4(*rpc), link: v4(proxy.address(from, to)) }).collect()
    }

    /// How many packets the proxy has carried. `None` if there is no proxy.
    pub fn carried(&self) -> Option<u64> {
        let Network::Proxy { proxy, .. } = self else { return None };
        Some(proxy.tally.carried.load(Ordering::Relaxed))
    }

    /// The addresses at which the nodes serve clients.
    pub fn http_addresses(&self) -> Vec<SocketAddr> {
        match self {
            Network::Proxy { addresses, .. } => addresses.http_addresses.clone(),
            Network::Namespaces(spaces) => spaces.addresses(STORE_PORT),
        }
    }

    /// The command that runs `program` as a node, within its namespace if there is one.
    pub fn command(&self, node: usize, program: &std::path::Path) -> Command {
        match self {
            Network::Proxy { .. } => Command::new(program),
            Network::Namespaces(spaces) => {
                // `ip` replaces itself by the binary, so signals to this child reach the node.
                let mut command = Command::new("ip");
                command.args(["netns", "exec", &spaces.space(node)]).arg(program);
                command
            }
        }
    }

    pub fn supports_link_faults(&self) -> bool {
        match self {
            Network::Proxy { .. } => true,
            Network::Namespaces(spaces) => spaces.supports_link_faults(),
        }
    }

    pub fn set(&self, from: usize, to: usize, link_faults: LinkFaults) -> Result<(), String> {
        match self {
            Network::Proxy { proxy, .. } => proxy.set(from, to, link_faults),
            Network::Namespaces(spaces) => spaces.set(from, to, link_faults).map_err(|error| error.to_string())?,
        }
        Ok(())
    }

    /// How many packets were carried, and how many were disturbed.
    pub fn packet_summary(&self) -> String {
        let Network::Proxy { proxy, .. } = self else { return "not counted: the kernel carried them".into() };
        let tally: &Arc<Tally> = &proxy.tally;
        let counts = [
            ("carried", &tally.carried),
            ("delayed", &tally.delayed),
            ("lost", &tally.lost),
            ("repeated", &tally.duplicated),
            ("corrupted", &tally.corrupted),
            ("connections ended", &tally.broken),
        ];
        let counts = counts.map(|(name, counter)| format!("{} {name}", counter.load(Ordering::Relaxed)));
        counts.join(", ")
    }
}
