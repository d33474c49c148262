//! Tracks this node's peers and their addresses.
//!
//! At first, both come from the configuration file. They come from the log once the cluster has
//! raised its feature level, the replicated version number that enables newer features.
//!
//! The local log may be stale: a joining node knows no members, and a partitioned node misses
//! changes. So each peer announces its address in the connection handshake, and that address is
//! preferred until the local log catches up. The peer's other known addresses are fallbacks.
//!
//! A certificate that names only a host must name that of its node. A node with a stale log takes
//! the hosts from the peers that it can verify. A joining node starts with those of its command.

use super::address_book::AddressBook;
use crate::identity::pins::id;
use crate::node::Common;
use crate::options::split;
use paxos_model::identity::Calling;
use paxos_model::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The most peers that this node connects to although the log does not name them.
const UNNAMED_MAX: usize = 64;

/// The hosts of nodes, by their numbers.
pub(crate) type Hosts = BTreeMap<u64, String>;

/// What is known of the peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) log: Common,
    /// The addresses that peers told of themselves.
    told: BTreeMap<u64, ToldAddress>,
    /// The hosts that the peer with the newest settings named, and the slot of these settings.
    vouched: (Slot, Hosts),
    /// Which addresses in the log are called.
    pub(crate) calling: Calling,
    /// The addresses that the configuration has for members by their names.
    pub(crate) named: BTreeMap<u64, String>,
}

/// The address that a peer told of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ToldAddress {
    address: String,
    /// Whether the log did not have it yet, as far as the peer knew.
    is_new: bool,
    /// The peer had applied the settings that hold since this slot.
    since: Slot,
    /// The address that the log had for it, as this node knew then.
    before: Option<String>,
}

/// The peers of this node.
#[derive(Debug, Default)]
pub struct Roster {
    pub(crate) known: watch::Sender<Known>,
    own: Own,
    /// Whether the log has that address.
    is_registered: AtomicBool,
}

/// What is known of this node when it starts.
#[derive(Debug, Default)]
pub(crate) struct Own {
    /// Whether it joins a cluster that the log alone describes.
    pub(crate) joins: bool,
    /// Whether the roster is told what this node has applied.
    pub(crate) follows_log: bool,
    /// The number of this node.
    pub(crate) number: u64,
    /// The address at which others reach this node.
    pub(crate) address: String,
    /// The most slots from one snapshot to the next for which its store has room.
    pub(crate) snapshot_every_max: u64,
    /// The hosts of peers that neither the log nor another peer names.
    pub(crate) peer_hosts: BTreeMap<u64, String>,
    /// See [`Serving::founders`](crate::options::Serving::founders).
    pub(crate) founders: u64,
    /// Whether only the operator changes its address in the log, as in etcd.
    pub(crate) keeps_address: bool,
}

/// What a node tells of itself in its introduction, beside its versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Told {
    /// The address at which it is reached.
    pub(crate) address: String,
    /// Whether the log has another address, as far as the node knows.
    pub(crate) is_new: bool,
    /// The most slots from one snapshot to the next for which its store has room.
    pub(crate) snapshot_every_max: u64,
    /// The number of its cluster; 0 if it does not know that.
    pub(crate) cluster_id: u64,
    /// It has applied the settings that hold since this slot.
    pub(crate) since: Slot,
}

impl Roster {
    pub(crate) fn new(own: Own) -> Roster {
        Roster { known: watch::Sender::default(), own, is_registered: AtomicBool::new(false) }
    }

    /// Waits until the node has applied the log that it has stored. Before that it does not know
    /// its cluster's ID, and a handshake would admit a node of another cluster.
    pub(crate) async fn started(&self) {
        if self.own.follows_log {
            let _ = self.known.subscribe().wait_for(|known| known.log != Common::default()).await;
        }
    }

    /// Whether any other node has introduced itself, or the log names some.
    pub fn knows_any_peer(&self) -> bool {
        let known = self.known.borrow();
        known.log.settings.is_some() || !known.told.is_empty()
    }

    /// Notes that the log has the address of this node.
    pub(crate) fn registered(&self) {
        self.is_registered.store(true, Ordering::Relaxed);
    }

    /// Tells `calling` who moves this node.
    pub(crate) fn prepare(&self, calling: &mut Calling, stored: &Common) {
        if let Some(log) = stored.settings.as_ref().filter(|_| self.own.keeps_address) {
            calling.require_dial_after_move(id(self.own.number), log);
        }
    }

    /// Whether this node leaves its address in the log to the operator. It does not if all nodes
    /// have moved, so this waits until that is known.
    pub(crate) async fn keeps_address(&self) -> bool {
        if !self.own.keeps_address {
            return false;
        }
        self.started().await;
        let _ = self.known.subscribe().wait_for(|known| !known.calling.awaits_call()).await;
        let known = self.known.borrow();
        let own = self.own.number;
        known.registered(own).is_none_or(|address| known.calling.calls(own, &address))
    }

    pub(crate) fn own_number(&self) -> u64 {
        self.own.number
    }

    pub(crate) fn founders(&self) -> u64 {
        self.own.founders
    }

    /// The address that the configuration has for this node.
    pub(crate) fn own_address(&self) -> String {
        self.own.address.clone()
    }

    /// What this node tells of itself. `cluster_id` is 0 if it is not known.
    pub(crate) fn own(&self, cluster_id: u64) -> Told {
        let is_new = !self.is_registered.load(Ordering::Relaxed);
        let Own { number, address, snapshot_every_max, .. } = &self.own;
        let known = self.known.borrow();
        // An operator may have named another address, at which others see this node. But a copy
        // must not send its peers to its original.
        let in_log = known.registered(*number).filter(|address| !is_new && known.calling.calls(*number, address));
        Told {
            address: in_log.unwrap_or_else(|| address.clone()),
            is_new,
            snapshot_every_max: *snapshot_every_max,
            cluster_id,
            since: known.since(),
        }
    }

    /// All addresses at which `node` may be reached, the likeliest first.
    pub(crate) fn addresses_of(&self, node: u64, book: &AddressBook) -> Vec<String> {
        self.known.borrow().all_addresses(node, book)
    }

    /// Whether `address` is the one that the log has for `node`, or else the configuration.
    pub(crate) fn is_address_of(&self, node: u64, address: &str, book: &AddressBook) -> bool {
        let known = self.known.borrow().registered(node).or_else(|| book.addresses.get(&node).cloned());
        known.is_some_and(|known| known == address)
    }

    /// Where to try next, after `node` did not answer at `tried`.
    pub(crate) fn address_after(&self, node: u64, tried: &str, book: &AddressBook) -> Option<String> {
        let all = self.addresses_of(node, book);
        let next = all.iter().position(|address| address == tried).map_or(0, |at| at + 1);
        all.into_iter().cycle().nth(next)
    }

    /// Whether the log says who the members are.
    pub(crate) fn is_in_log(&self) -> bool {
        self.own.joins || self.known.borrow().log.settings.is_some()
    }

    /// The host that the certificate of peer `node` may name. What a peer says of itself before it
    /// is admitted never counts: any holder of a certificate could say it.
    pub(crate) fn host(&self, node: u64, book: &AddressBook) -> Option<String> {
        self.known.borrow().host(node, book).or_else(|| self.own.peer_hosts.get(&node).cloned())
    }

    /// The hosts of the members, for a peer whose log may not have them yet.
    pub(crate) fn hosts(&self, book: &AddressBook) -> Hosts {
        let known = self.known.borrow();
        known.peers().filter_map(|node| Some((node, known.host(node, book)?))).collect()
    }

    /// Notes the `hosts` that an admitted peer names, whose settings hold `since` that slot.
    pub(crate) fn vouched(&self, since: Slot, hosts: &Hosts) {
        self.known.send_if_modified(|known| {
            if !hosts.is_empty() && since >= known.vouched.0 {
                known.vouched = (since, hosts.clone());
            }
            // No address to call has changed.
            false
        });
    }

    /// Notes the address that the admitted peer `node` told.
    pub(crate) fn told(&self, node: u64, told: &Told, book: &AddressBook) {
        if told.address.is_empty() {
            return;
        }
        self.known.send_if_modified(|known| {
            let is_named = known.peers().any(|peer| peer == node);
            // Until a log names the members, the file does.
            let is_in_file = !self.own.joins && known.log.settings.is_none() && told.cluster_id == 0;
            let has_room =
                !is_in_file && (is_named || known.told.len() < UNNAMED_MAX || known.told.contains_key(&node));
            let before = known.addresses(book).remove(&node);
            if has_room {
                let Told { address, is_new, since, .. } = told.clone();
                let in_log = known.registered(node);
                known.told.insert(node, ToldAddress { address, is_new, since, before: in_log });
            }
            known.addresses(book).remove(&node) != before
        });
    }
}

impl Known {
    /// The members, and the nodes that the latest change has removed. Once that is complete these
    /// are refused, but still called: the handshake tells them so.
    fn peers(&self) -> impl Iterator<Item = u64> {
        let configurations = self.log.settings.iter().flat_map(|settings| settings.configurations.iter());
        let members = configurations.flat_map(|(_, configuration)| configuration.members.keys());
        members.map(|node| usize::from(*node) as u64)
    }

    /// The slot since which the settings hold that this node has applied.
    fn since(&self) -> Slot {
        self.log.settings.as_ref().map_or(0, |settings| settings.since)
    }

    /// The address that the log has for a node.
    fn registered(&self, node: u64) -> Option<String> {
        let rpc = self.log.settings.as_ref()?.registration(id(node))?.rpc.to_string();
        Some(rpc).filter(|address| !address.is_empty())
    }

    fn configured<'a>(&'a self, node: u64, book: &'a AddressBook) -> Option<&'a String> {
        book.addresses.get(&node).or(self.named.get(&node))
    }

    /// The host of a node according to the newest source.
    fn host(&self, node: u64, book: &AddressBook) -> Option<String> {
        let host = |address: &String| split(address).map(|(host, _)| host.to_owned());
        let registered = self.registered(node);
        let in_file = self.configured(node, book).and_then(host);
        let has_moved = self.calling.abandoned().iter().any(|(other, _)| *other == node)
            && registered.as_ref().is_some_and(|address| !self.calling.calls(node, address));
        let since = self.vouched.0;
        let vouched = self.vouched.1.get(&node).cloned();
        let newer = vouched.clone().filter(|_| since > self.since());
        let moved = in_file.clone().filter(|_| has_moved);
        moved.or(newer).or(registered.as_ref().and_then(host)).or(in_file).or(vouched)
    }

    /// Returns the address that the peer `node` announced in its handshake, if it is presumably
    /// newer than the one in the local log. There are two such cases. Either the peer has applied
    /// newer cluster settings than this node. Or the peer said that its address is not in the log
    /// yet, and this node has not seen the log's address for the peer change since then.
    fn told_lately(&self, node: u64) -> Option<String> {
        let told = self.told.get(&node)?;
        let is_older = self.since() < told.since;
        let is_awaited = told.is_new && (self.since() == told.since || self.registered(node) == told.before);
        (is_older || is_awaited).then(|| told.address.clone())
    }

    /// All addresses at which a node may be reached, the likeliest first.
    fn all_addresses(&self, node: u64, book: &AddressBook) -> Vec<String> {
        let told = self.told.get(&node).map(|told| told.address.clone());
        let registered = self.registered(node).filter(|address| self.calling.calls(node, address));
        let known = [self.told_lately(node), registered, self.configured(node, book).cloned(), told];
        let mut all: Vec<String> = Vec::new();
        for address in known.into_iter().flatten() {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    /// The likeliest address of each peer.
    pub(crate) fn addresses(&self, book: &AddressBook) -> BTreeMap<u64, String> {
        let first = |node: u64| Some((node, self.all_addresses(node, book).into_iter().next()?));
        match &self.log.settings {
            None => book.addresses.keys().chain(self.told.keys()).filter_map(|node| first(*node)).collect(),
            Some(settings) => {
                let unnamed = self.told.keys().copied().filter(|node| !settings.has_had(id(*node)));
                self.peers().chain(unnamed).filter(|node| *node != book.me.from).filter_map(first).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::identity::StoreId;
    use crate::wire::codec::{Hello, PROTOCOL};
    use paxos_model::replica::Options;
    use paxos_model::replica::configuration::Configuration;
    use paxos_model::replica::registration::Registration;
    use paxos_model::replica::settings::Settings;
    use std::sync::Arc;

    fn book(count: u64) -> AddressBook {
        let me = Hello { protocol: PROTOCOL, cluster: "c".into(), nodes: count, from: 0, to: 0, store: StoreId(1) };
        AddressBook { me, addresses: (1..count).map(|node| (node, format!("file:{node}"))).collect() }
    }

    /// Nodes 0 to `count` - 1 are members, and node 2 has registered its address.
    fn log(count: usize) -> Common {
        let settings = Settings::of_file(&Configuration::of_voters(count), &Options::default());
        let moved = Registration { rpc: "log:2".into(), store: StoreId(7).to_string().into(), ..Default::default() };
        Common {
            settings: Some(Settings { registered: vec![(2.into(), moved)], ..settings }.into()),
            is_complete: true,
        }
    }

    #[test]
    fn the_log_counts_once_it_names_the_members() {
        let roster = Roster::default();
        let book = book(3);
        let addresses = || roster.known.borrow().addresses(&book).into_values().collect::<Vec<_>>();
        assert_eq!(addresses(), ["file:1", "file:2"]);
        roster.known.send_modify(|known| known.log = log(3));
        assert_eq!(addresses(), ["file:1", "log:2"]);
        let told = |node, is_new| {
            roster.told(node, &Told { address: format!("told:{node}"), is_new, ..Told::default() }, &book)
        };
        told(3, false);
        told(2, false);
        assert_eq!(addresses(), ["file:1", "log:2", "told:3"]);
        told(2, true);
        assert_eq!(addresses(), ["file:1", "told:2", "told:3"], "it has moved");
        assert_eq!(roster.address_after(2, "told:2", &book).as_deref(), Some("log:2"));
        assert_eq!(roster.address_after(2, "file:2", &book).as_deref(), Some("told:2"));
        // The peer has registered it meanwhile, and this node has not applied that yet.
        roster.told(2, &Told { address: "later:2".into(), since: 9, ..Told::default() }, &book);
        assert_eq!(addresses(), ["file:1", "later:2", "told:3"]);
        let mut later = log(3);
        if let Some(settings) = &mut later.settings {
            Arc::make_mut(settings).since = 9;
        }
        roster.known.send_modify(|known| known.log = later);
        assert_eq!(addresses(), ["file:1", "log:2", "told:3"], "the log is as new as what was told");
        let mut smaller = log(2);
        if let Some(settings) = &mut smaller.settings {
            Arc::make_mut(settings).next_number = 4;
        }
        roster.known.send_modify(|known| known.log = smaller);
        assert_eq!(addresses(), ["file:1"]);
    }

    #[test]
    fn the_host_of_a_peer_comes_from_the_newest_source_and_never_from_its_own_claim() {
        let hosts = |node, host: &str| Hosts::from([(node, host.to_owned())]);
        let roster = Roster::new(Own { joins: true, peer_hosts: hosts(2, "command"), ..Own::default() });
        let host = |node| roster.host(node, &book(0));
        roster.told(3, &Told { address: "claimed:1".into(), ..Told::default() }, &book(0));
        assert_eq!((host(2).as_deref(), host(3)), (Some("command"), None));
        roster.known.send_modify(|known| known.log = log(3));
        assert_eq!(host(2).as_deref(), Some("log"));
        roster.vouched(9, &hosts(2, "newer"));
        roster.vouched(8, &hosts(2, "older"));
        assert_eq!(host(2).as_deref(), Some("newer"));
        roster.known.send_modify(|known| Arc::make_mut(known.log.settings.as_mut().unwrap()).since = 9);
        assert_eq!(host(2).as_deref(), Some("log"));
    }

    #[test]
    fn a_node_that_joins_knows_whoever_tells_its_address() {
        let roster = Roster::new(Own { joins: true, ..Own::default() });
        let book = AddressBook { addresses: BTreeMap::new(), ..book(0) };
        assert!(roster.is_in_log());
        for node in 1..100 {
            roster.told(node, &Told { address: "told:1".into(), ..Told::default() }, &book);
        }
        assert_eq!(roster.known.borrow().addresses(&book).len(), UNNAMED_MAX);
    }
}
