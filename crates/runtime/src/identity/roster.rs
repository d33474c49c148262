//! Tracks this node's peers and their addresses.
//!
//! At first, both come from the configuration file. They come from the log once the cluster has
//! raised its feature level, the replicated version number that enables newer features.
//!
//! The local log may be stale: a joining node knows no members, and a partitioned node misses
//! changes. So each peer announces its address in the connection handshake, and that address is
//! preferred until the local log catches up. The peer's other known addresses are fallbacks.
//!
//! With TLS, a peer's certificate must name either the node or the node's host, so this node needs
//! to know each peer's host. If its log is stale, it learns the hosts from the peers whose
//! certificates it can verify. A joining node starts with the hosts on its command line.

use super::address_book::AddressBook;
use crate::identity::peer_disk_ids::node_id_from_number;
use crate::node::Common;
use crate::options::split_host_port;
use paxos_consensus::identity::Dialer;
use paxos_consensus::replica::ballot::Slot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The maximum number of peers that this node connects to although the log does not list them.
const UNLISTED_PEERS_MAX: usize = 64;

/// Maps each node's number to its host name or IP address.
pub(crate) type HostsByNodeId = BTreeMap<u64, String>;

/// The information from which this node finds its peers' addresses: the replicated log, the peers'
/// handshakes and the configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerAddressSources {
    pub(crate) log: Common,
    /// The addresses that peers advertised in their handshakes.
    advertised: BTreeMap<u64, AdvertisedAddress>,
    /// The hosts of the members, as reported by the peer that has the newest cluster settings.
    reported_hosts: HostsByNodeId,
    /// How recent `reported_hosts` is: the slot at which the reporting peer's cluster settings took
    /// effect.
    reported_since: Slot,
    /// Decides which of the addresses in the log this node dials.
    pub(crate) dialing: Dialer,
    /// Peer addresses from the configuration, by node number, for members that are configured by
    /// name (as in etcd) and not by number.
    pub(crate) named: BTreeMap<u64, String>,
}

/// The address that a peer advertised in its handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AdvertisedAddress {
    address: String,
    /// Whether the address was not yet in the log, as far as the peer knew.
    is_new: bool,
    /// How recent the peer's log is: the slot at which the peer's current cluster settings took
    /// effect.
    since: Slot,
    /// The peer's address in this node's log at the time of the handshake.
    before: Option<String>,
}

/// Tracks which nodes are this node's peers, and at which addresses they can be reached.
#[derive(Debug, Default)]
pub struct PeerRoster {
    pub(crate) known: watch::Sender<PeerAddressSources>,
    own: OwnNodeProperties,
    /// Whether the log has this node's address.
    is_registered: AtomicBool,
}

/// The properties of this node that are fixed at startup.
#[derive(Debug, Default)]
pub(crate) struct OwnNodeProperties {
    /// Whether the node joins a running cluster, and so takes its members only from the log.
    pub(crate) joins: bool,
    /// Whether this node updates its list of peers and their addresses as it applies the log.
    pub(crate) follows_log: bool,
    /// The number of this node.
    pub(crate) number: u64,
    /// The address at which others reach this node.
    pub(crate) address: String,
    /// The largest snapshot interval, in slots, for which this node's store has space.
    pub(crate) snapshot_every_max: u64,
    /// Fallback hosts of peers, by node number. A peer's entry is used only if no other source,
    /// such as the log, has a host for that peer.
    pub(crate) peer_hosts: BTreeMap<u64, String>,
    /// A digest of the list of initial members: see
    /// [`crate::options::ServingOptions::initial_members_digest`].
    pub(crate) founders: u64,
    /// Whether only the operator may change this node's peer address in the log, as in etcd. If
    /// false, the node registers a new address by itself.
    pub(crate) leaves_address_to_operator: bool,
}

/// What a node advertises about itself in its handshake, besides its versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandshakeAdvertisement {
    /// The address at which peers reach the node.
    pub(crate) address: String,
    /// Whether `address` is not registered in the log yet, as far as the node knows.
    pub(crate) is_new: bool,
    /// The largest interval between snapshots, in slots, for which the node's store has space.
    pub(crate) snapshot_every_max: u64,
    /// The node's cluster ID, or 0 if the node does not know it yet.
    pub(crate) cluster_id: u64,
    /// The slot at which the node's current cluster settings took effect.
    pub(crate) since: Slot,
}

impl PeerRoster {
    pub(crate) fn new(own: OwnNodeProperties) -> PeerRoster {
        PeerRoster { known: watch::Sender::default(), own, is_registered: AtomicBool::new(false) }
    }

    /// Waits until the node has applied the log that it has stored. Before that it does not know
    /// its cluster's ID, and a handshake would admit a node of another cluster.
    pub(crate) async fn wait_until_log_applied(&self) {
        if self.own.follows_log {
            let _ = self.known.subscribe().wait_for(|known| known.log != Common::default()).await;
        }
    }

    /// Whether any peer has advertised an address, or the log lists the members.
    pub fn knows_any_peer(&self) -> bool {
        let known = self.known.borrow();
        known.log.settings.is_some() || !known.advertised.is_empty()
    }

    /// Notes that the log has the address of this node.
    pub(crate) fn mark_own_address_registered(&self) {
        self.is_registered.store(true, Ordering::Relaxed);
    }

    /// Makes this node wait to be dialed before it dials any peer, if its address has changed. Such
    /// a node may run on a copy of another node's data directory. This applies only if address
    /// changes are left to the operator, as in etcd.
    pub(crate) fn defer_dialing_if_address_moved(&self, dialing: &mut Dialer, stored: &Common) {
        if let Some(log) = stored.settings.as_ref().filter(|_| self.own.leaves_address_to_operator) {
            dialing.require_dial_after_move(node_id_from_number(self.own.number), log);
        }
    }

    /// Whether this node must leave its peer address in the log unchanged, for the operator to
    /// update. The exception is a cluster in which all nodes have new addresses: there each node
    /// registers its own. This function waits until the node knows whether that exception applies.
    pub(crate) async fn must_keep_registered_address(&self) -> bool {
        if !self.own.leaves_address_to_operator {
            return false;
        }
        self.wait_until_log_applied().await;
        let _ = self.known.subscribe().wait_for(|known| !known.dialing.awaits_incoming_dial()).await;
        let known = self.known.borrow();
        let own = self.own.number;
        known.registered_address(own).is_none_or(|address| known.dialing.calls(own, &address))
    }

    pub(crate) fn own_node_id(&self) -> u64 {
        self.own.number
    }

    pub(crate) fn initial_members_digest(&self) -> u64 {
        self.own.founders
    }

    /// Returns the configured address of this node.
    pub(crate) fn own_address(&self) -> String {
        self.own.address.clone()
    }

    /// Returns what this node advertises about itself. `cluster_id` is 0 if it is not known.
    pub(crate) fn advertisement(&self, cluster_id: u64) -> HandshakeAdvertisement {
        let is_new = !self.is_registered.load(Ordering::Relaxed);
        let OwnNodeProperties { number, address, snapshot_every_max, .. } = &self.own;
        let known = self.known.borrow();
        // Prefer the address in the log, because the operator may have registered one at which
        // others reach this node. The exception is an old address that this node no longer dials.
        // This node may then run on a copied data directory, and advertising the old address would
        // send its peers to the node that it was copied from.
        let in_log =
            known.registered_address(*number).filter(|address| !is_new && known.dialing.calls(*number, address));
        HandshakeAdvertisement {
            address: in_log.unwrap_or_else(|| address.clone()),
            is_new,
            snapshot_every_max: *snapshot_every_max,
            cluster_id,
            since: known.settings_start_slot(),
        }
    }

    /// Returns all addresses at which `node` may be reached, the likeliest first.
    pub(crate) fn addresses_of(&self, node: u64, book: &AddressBook) -> Vec<String> {
        self.known.borrow().all_addresses(node, book)
    }

    /// Returns whether `node` is known to have `address`. The address in the replicated log counts.
    /// If the log has no address for `node`, the one in the configuration counts.
    pub(crate) fn is_known_address_of_node(&self, node: u64, address: &str, book: &AddressBook) -> bool {
        let known = self.known.borrow().registered_address(node).or_else(|| book.addresses.get(&node).cloned());
        known.is_some_and(|known| known == address)
    }

    /// Returns the address to try next after `node` did not answer at `tried`.
    pub(crate) fn next_address_to_try(&self, node: u64, tried: &str, book: &AddressBook) -> Option<String> {
        let all = self.addresses_of(node, book);
        let next = all.iter().position(|address| address == tried).map_or(0, |at| at + 1);
        all.into_iter().cycle().nth(next)
    }

    /// Whether the list of members comes from the log rather than from the configuration file.
    pub(crate) fn has_members_from_log(&self) -> bool {
        self.own.joins || self.known.borrow().log.settings.is_some()
    }

    /// Returns the host that the certificate of peer `node` must name if it does not name the node.
    /// The address that the peer advertises for itself is never used, because any holder of a
    /// certificate could advertise its own host.
    pub(crate) fn expected_certificate_host(&self, node: u64, book: &AddressBook) -> Option<String> {
        self.known.borrow().expected_certificate_host(node, book).or_else(|| self.own.peer_hosts.get(&node).cloned())
    }

    /// Returns the hosts of the members, for a peer whose log may not have them yet.
    pub(crate) fn expected_certificate_hosts(&self, book: &AddressBook) -> HostsByNodeId {
        let known = self.known.borrow();
        known.peers().filter_map(|node| Some((node, known.expected_certificate_host(node, book)?))).collect()
    }

    /// Records the members' `hosts`, as reported by a peer whose handshake was accepted. `since` is
    /// the slot at which that peer's cluster settings took effect. The report is ignored if a peer
    /// with newer settings has already reported.
    pub(crate) fn record_certificate_hosts(&self, since: Slot, hosts: &HostsByNodeId) {
        self.known.send_if_modified(|known| {
            if !hosts.is_empty() && since >= known.reported_since {
                known.reported_since = since;
                known.reported_hosts = hosts.clone();
            }
            // No address to dial has changed, so do not notify the receivers.
            false
        });
    }

    /// Records the address that the peer `node` has advertised in an accepted handshake.
    pub(crate) fn record_advertised_address(&self, node: u64, advertised: &HandshakeAdvertisement, book: &AddressBook) {
        if advertised.address.is_empty() {
            return;
        }
        self.known.send_if_modified(|known| {
            let is_named = known.peers().any(|peer| peer == node);
            // Until the log lists the members, the configuration file is the only source of their
            // addresses, so advertised addresses are ignored.
            let is_in_file = !self.own.joins && known.log.settings.is_none() && advertised.cluster_id == 0;
            let should_record = !is_in_file
                && (is_named || known.advertised.len() < UNLISTED_PEERS_MAX || known.advertised.contains_key(&node));
            let before = known.addresses(book).remove(&node);
            if should_record {
                let HandshakeAdvertisement { address, is_new, since, .. } = advertised.clone();
                let in_log = known.registered_address(node);
                known.advertised.insert(node, AdvertisedAddress { address, is_new, since, before: in_log });
            }
            known.addresses(book).remove(&node) != before
        });
    }
}

impl PeerAddressSources {
    /// Returns the numbers of the members, and of the nodes that the latest membership change has
    /// removed. This node still dials removed nodes, so that the handshake tells them of their
    /// removal.
    fn peers(&self) -> impl Iterator<Item = u64> {
        let configurations = self.log.settings.iter().flat_map(|settings| settings.configurations.iter());
        let members = configurations.flat_map(|(_, configuration)| configuration.members.keys());
        members.map(|node| usize::from(*node) as u64)
    }

    /// Returns the slot at which this node's current cluster settings took effect, or 0 if the log
    /// has no settings.
    fn settings_start_slot(&self) -> Slot {
        self.log.settings.as_ref().map_or(0, |settings| settings.since)
    }

    /// Returns the address of `node` in the log.
    fn registered_address(&self, node: u64) -> Option<String> {
        let rpc = self.log.settings.as_ref()?.registration(node_id_from_number(node))?.rpc.to_string();
        Some(rpc).filter(|address| !address.is_empty())
    }

    fn configured_address<'a>(&'a self, node: u64, book: &'a AddressBook) -> Option<&'a String> {
        book.addresses.get(&node).or(self.named.get(&node))
    }

    /// Returns the host of `node` from the most recent source that has it: the configuration, a
    /// peer's report or the log.
    fn expected_certificate_host(&self, node: u64, book: &AddressBook) -> Option<String> {
        let host = |address: &String| split_host_port(address).map(|(host, _)| host.to_owned());
        let registered = self.registered_address(node);
        let in_file = self.configured_address(node, book).and_then(host);
        let has_moved = self.dialing.abandoned().iter().any(|(other, _)| *other == node)
            && registered.as_ref().is_some_and(|address| !self.dialing.calls(node, address));
        let since = self.reported_since;
        let vouched = self.reported_hosts.get(&node).cloned();
        let newer = vouched.clone().filter(|_| since > self.settings_start_slot());
        let moved = in_file.clone().filter(|_| has_moved);
        moved.or(newer).or(registered.as_ref().and_then(host)).or(in_file).or(vouched)
    }

    /// Returns the address that the peer `node` announced in its handshake, if it is presumably
    /// newer than the one in the local log. There are two such cases. Either the peer has applied
    /// newer cluster settings than this node. Or the peer said that its address is not in the log
    /// yet, and this node has not seen the log's address for the peer change since then.
    fn advertised_address_if_newer(&self, node: u64) -> Option<String> {
        let advertised = self.advertised.get(&node)?;
        let is_older = self.settings_start_slot() < advertised.since;
        let is_awaited = advertised.is_new
            && (self.settings_start_slot() == advertised.since || self.registered_address(node) == advertised.before);
        (is_older || is_awaited).then(|| advertised.address.clone())
    }

    /// Returns all addresses at which `node` may be reached, the likeliest first.
    fn all_addresses(&self, node: u64, book: &AddressBook) -> Vec<String> {
        let advertised = self.advertised.get(&node).map(|advertised| advertised.address.clone());
        let registered = self.registered_address(node).filter(|address| self.dialing.calls(node, address));
        let known = [
            self.advertised_address_if_newer(node),
            registered,
            self.configured_address(node, book).cloned(),
            advertised,
        ];
        let mut all: Vec<String> = Vec::new();
        for address in known.into_iter().flatten() {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    /// Returns the likeliest address of each peer.
    pub(crate) fn addresses(&self, book: &AddressBook) -> BTreeMap<u64, String> {
        let first = |node: u64| Some((node, self.all_addresses(node, book).into_iter().next()?));
        match &self.log.settings {
            None => book.addresses.keys().chain(self.advertised.keys()).filter_map(|node| first(*node)).collect(),
            Some(settings) => {
                let unnamed =
                    self.advertised.keys().copied().filter(|node| !settings.has_had(node_id_from_number(*node)));
                self.peers().chain(unnamed).filter(|node| *node != book.me.from).filter_map(first).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::identity::StoreId;
    use crate::wire::codec::{HandshakeHeader, PROTOCOL};
    use paxos_consensus::replica::Options;
    use paxos_consensus::replica::configuration::Configuration;
    use paxos_consensus::replica::registration::Registration;
    use paxos_consensus::replica::settings::Settings;
    use std::sync::Arc;

    fn book(count: u64) -> AddressBook {
        let me = HandshakeHeader {
            protocol: PROTOCOL,
            cluster: "c".into(),
            nodes: count,
            from: 0,
            to: 0,
            store: StoreId(1),
        };
        AddressBook { me, addresses: (1..count).map(|node| (node, format!("file:{node}"))).collect() }
    }

    /// Returns cluster settings in which nodes 0 to `count` - 1 are members, and node 2 has
    /// registered its address.
    fn log(count: usize) -> Common {
        let settings = Settings::of_file(&Configuration::of_voters(count), &Options::default());
        let moved = Registration { rpc: "log:2".into(), store: StoreId(7).to_string().into(), ..Default::default() };
        Common {
            settings: Some(Settings { registered: vec![(2.into(), moved)], ..settings }.into()),
            is_complete: true,
        }
    }

    #[test]
    fn addresses_come_from_the_log_once_it_lists_the_members() {
        let roster = PeerRoster::default();
        let book = book(3);
        let addresses = || roster.known.borrow().addresses(&book).into_values().collect::<Vec<_>>();
        assert_eq!(addresses(), ["file:1", "file:2"]);
        roster.known.send_modify(|known| known.log = log(3));
        assert_eq!(addresses(), ["file:1", "log:2"]);
        let advertise = |node, is_new| {
            roster.record_advertised_address(
                node,
                &HandshakeAdvertisement {
                    address: format!("advertised:{node}"),
                    is_new,
                    ..HandshakeAdvertisement::default()
                },
                &book,
            )
        };
        advertise(3, false);
        advertise(2, false);
        assert_eq!(addresses(), ["file:1", "log:2", "advertised:3"]);
        advertise(2, true);
        assert_eq!(addresses(), ["file:1", "advertised:2", "advertised:3"], "it has moved");
        assert_eq!(roster.next_address_to_try(2, "advertised:2", &book).as_deref(), Some("log:2"));
        assert_eq!(roster.next_address_to_try(2, "file:2", &book).as_deref(), Some("advertised:2"));
        // The peer has since registered a new address, and this node has not applied that entry
        // yet.
        roster.record_advertised_address(
            2,
            &HandshakeAdvertisement { address: "later:2".into(), since: 9, ..HandshakeAdvertisement::default() },
            &book,
        );
        assert_eq!(addresses(), ["file:1", "later:2", "advertised:3"]);
        let mut later = log(3);
        if let Some(settings) = &mut later.settings {
            Arc::make_mut(settings).since = 9;
        }
        roster.known.send_modify(|known| known.log = later);
        assert_eq!(addresses(), ["file:1", "log:2", "advertised:3"], "the log is as new as the advertised address");
        let mut smaller = log(2);
        if let Some(settings) = &mut smaller.settings {
            Arc::make_mut(settings).next_number = 4;
        }
        roster.known.send_modify(|known| known.log = smaller);
        assert_eq!(addresses(), ["file:1"]);
    }

    #[test]
    fn the_host_of_a_peer_comes_from_the_newest_source_and_never_from_its_own_claim() {
        let hosts = |node, host: &str| HostsByNodeId::from([(node, host.to_owned())]);
        let roster = PeerRoster::new(OwnNodeProperties {
            joins: true,
            peer_hosts: hosts(2, "command"),
            ..OwnNodeProperties::default()
        });
        let host = |node| roster.expected_certificate_host(node, &book(0));
        roster.record_advertised_address(
            3,
            &HandshakeAdvertisement { address: "claimed:1".into(), ..HandshakeAdvertisement::default() },
            &book(0),
        );
        assert_eq!((host(2).as_deref(), host(3)), (Some("command"), None));
        roster.known.send_modify(|known| known.log = log(3));
        assert_eq!(host(2).as_deref(), Some("log"));
        roster.record_certificate_hosts(9, &hosts(2, "newer"));
        roster.record_certificate_hosts(8, &hosts(2, "older"));
        assert_eq!(host(2).as_deref(), Some("newer"));
        roster.known.send_modify(|known| Arc::make_mut(known.log.settings.as_mut().unwrap()).since = 9);
        assert_eq!(host(2).as_deref(), Some("log"));
    }

    #[test]
    fn a_joining_node_accepts_advertised_addresses_up_to_a_limit() {
        let roster = PeerRoster::new(OwnNodeProperties { joins: true, ..OwnNodeProperties::default() });
        let book = AddressBook { addresses: BTreeMap::new(), ..book(0) };
        assert!(roster.has_members_from_log());
        for node in 1..100 {
            roster.record_advertised_address(
                node,
                &HandshakeAdvertisement { address: "advertised:1".into(), ..HandshakeAdvertisement::default() },
                &book,
            );
        }
        assert_eq!(roster.known.borrow().addresses(&book).len(), UNLISTED_PEERS_MAX);
    }
}
