//! Connects test nodes through a virtual network in the kernel, where faults can be injected. Each
//! node has a network namespace of its own, and a bridge joins them. The bridge has a namespace,
//! too, so that the host's firewall does not filter its traffic: Docker's rules would drop all of
//! it. Only a privileged user can make namespaces.
//!
//! A link is cut by adding a blackhole route to the peer. Connections stay open but carry no data.
//! The sender's kernel sees that sending failed, so TCP keeps retrying at short intervals. When the
//! bridge fails instead ([`Namespaces::switch`]), packets vanish without a local error, so TCP
//! waits longer and longer between retransmissions.
//!
//! Packets are delayed, dropped, duplicated and corrupted by the kernel module netem, set up with
//! `tc`. Such a fault affects a node's traffic to all its peers alike. Where the kernel has no
//! netem, the schedule leaves out such faults.

use super::proxy::{LinkFaults, LinkState};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Output};

pub struct Namespaces {
    /// The common prefix of the names of namespaces and interfaces.
    name: String,
    network: [u8; 3],
    count: usize,
    /// The links that are cut, as pairs of sender and receiver.
    cut: Mutex<BTreeSet<(usize, usize)>>,
    netem: bool,
}

fn run(arguments: &[&str]) -> io::Result<()> {
    let (program, arguments) = arguments.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let Output { status, stderr, .. } = Command::new(program).args(arguments).output()?;
    let failure =
        || io::Error::other(format!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&stderr).trim()));
    if status.success() { Ok(()) } else { Err(failure()) }
}

impl Namespaces {
    /// Makes a namespace for each of `count` nodes, and the bridge.
    pub fn make(count: usize) -> io::Result<Namespaces> {
        let process = std::process::id();
        let network = [10, 64 + (process >> 8 & 0x7f) as u8, (process & 0xff) as u8];
        let (cut, netem) = Default::default();
        let mut spaces = Namespaces { name: format!("fire{}", process % 1_000_000), network, count, cut, netem };
        let bridge = spaces.bridge();
        run(&["ip", "netns", "add", &bridge])?;
        run(&["ip", "-n", &bridge, "link", "add", &bridge, "type", "bridge"])?;
        run(&["ip", "-n", &bridge, "link", "set", &bridge, "up"])?;
        // The clients run in the host's namespace.
        run(&["ip", "link", "add", &bridge, "type", "veth", "peer", "name", "clients", "netns", &bridge])?;
        run(&["ip", "-n", &bridge, "link", "set", "clients", "master", &bridge, "up"])?;
        run(&["ip", "address", "add", &format!("{}/24", spaces.at(1)), "dev", &bridge])?;
        run(&["ip", "link", "set", &bridge, "up"])?;
        for node in 0..count {
            let space = spaces.space(node);
            let outside = spaces.outside(node);
            run(&["ip", "netns", "add", &space])?;
            run(&[
                "ip", "-n", &bridge, "link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &space,
            ])?;
            run(&["ip", "-n", &bridge, "link", "set", &outside, "master", &bridge, "up"])?;
            let address = format!("{}/24", spaces.address(node));
            run(&["ip", "-n", &space, "address", "add", &address, "dev", "eth0"])?;
            run(&["ip", "-n", &space, "link", "set", "eth0", "up"])?;
            run(&["ip", "-n", &space, "link", "set", "lo", "up"])?;
        }
        spaces.netem = spaces.set_netem(0, LinkFaults { delay_ms: 1, ..LinkFaults::default() }).is_ok();
        if spaces.netem {
            spaces.set_netem(0, LinkFaults::default())?;
        }
        Ok(spaces)
    }

    /// The name of the bridge, of its namespace, and of the host's interface to it.
    fn bridge(&self) -> String {
        format!("{}b", self.name)
    }

    pub fn space(&self, node: usize) -> String {
        format!("{}n{node}", self.name)
    }

    /// The name of the interface that joins a node to the bridge.
    fn outside(&self, node: usize) -> String {
        format!("{}v{node}", self.name)
    }

    fn at(&self, last: u8) -> Ipv4Addr {
        let [a, b, c] = self.network;
        Ipv4Addr::new(a, b, c, last)
    }

    fn address(&self, node: usize) -> Ipv4Addr {
        self.at(node as u8 + 2)
    }

    pub fn addresses(&self, port: u16) -> Vec<SocketAddr> {
        (0..self.count).map(|node| SocketAddr::from((self.address(node), port))).collect()
    }

    /// Whether the kernel has netem, which delays, loses, repeats and alters packets.
    pub fn supports_link_faults(&self) -> bool {
        self.netem
    }

    pub fn set(&self, from: usize, to: usize, link_faults: LinkFaults) -> io::Result<()> {
        let mut cut = self.cut.lock();
        let space = self.space(from);
        let address = format!("{}/32", self.address(to));
        if link_faults.state == LinkState::Up {
            if cut.remove(&(from, to)) {
                run(&["ip", "-n", &space, "route", "del", "blackhole", &address])?;
            }
        } else if cut.insert((from, to)) {
            run(&["ip", "-n", &space, "route", "add", "blackhole", &address])?;
        }
        if self.netem && to == (from + 1) % self.count {
            self.set_netem(from, link_faults)?;
        }
        Ok(())
    }

    /// Joins all nodes to the bridge if `works` is true, and takes them off it otherwise. Without
    /// the bridge neither peers nor clients reach a node.
    pub fn switch(&self, works: bool) -> io::Result<()> {
        let bridge = self.bridge();
        for node in 0..self.count {
            let port = if works { &["master", &bridge][..] } else { &["nomaster"] };
            run(&[&["ip", "-n", &bridge, "link", "set", &self.outside(node)], port].concat())?;
        }
        Ok(())
    }

    fn set_netem(&self, node: usize, link_faults: LinkFaults) -> io::Result<()> {
        let space = self.space(node);
        let LinkFaults { delay_ms, loss, duplication, corruption, .. } = link_faults;
        if [delay_ms, loss, duplication, corruption] == [0; 4] {
            // This fails if packets were not disturbed before, which does no harm.
            let _ = run(&["tc", "-n", &space, "qdisc", "del", "dev", "eth0", "root"]);
            return Ok(());
        }
        let delay = format!("{delay_ms}ms");
        let half = format!("{}ms", delay_ms / 2);
        let loss = format!("{loss}%");
        let twice = format!("{duplication}%");
        let wrong = format!("{corruption}%");
        let begin = ["tc", "-n", &space, "qdisc", "replace", "dev", "eth0", "root", "netem"];
        let rest = ["delay", &delay, &half, "loss", &loss, "duplicate", &twice, "corrupt", &wrong];
        run(&[&begin[..], &rest[..]].concat())
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for node in 0..self.count {
            let _ = run(&["ip", "netns", "del", &self.space(node)]);
        }
        let _ = run(&["ip", "link", "del", &self.bridge()]);
        let _ = run(&["ip", "netns", "del", &self.bridge()]);
    }
}
