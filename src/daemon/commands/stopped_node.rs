//! The checks with which `node replace` refuses an unsafe or pointless replacement. They query the
//! other nodes over HTTP.

use crate::service::tokens::peer_token;
use paxos_consensus::identity;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::{Replica, State};
use paxos_runtime::StoredOf;
use paxos_runtime::cluster::Member;
use paxos_runtime::cluster::peer_client::{PeerClient, PeerResponse, ask, error_message, get, reported_extra_timeout};
use paxos_runtime::options::{NodeConfig, Options};
use paxos_runtime::storage::identity::StoreId;
use paxos_runtime::tls;
use paxos_store::{Mvcc, Users};
use serde_json::Value;
use stateright::actor::{Actor, Id, Out};
use std::sync::Arc;
use std::time::Duration;

/// The minimum timeout of a `/readyz` request.
const READYZ_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The error code with which `/readyz` reports that the node is up to date, but that some peer does
/// not accept the node's new disk yet.
const STORE_REFUSED_ERROR_CODE: &str = "store_refused";

/// Asks `/readyz` whether the node at `address` has applied everything that was chosen before this
/// call. An error says why not.
///
/// The error code [`STORE_REFUSED_ERROR_CODE`] counts as success: it means that the asked node is
/// up to date, but that some peer still refuses its new store.
fn check_node_is_up_to_date(address: &str, client: &PeerClient) -> Result<(), String> {
    let allowance = ask(address, "/status", client).map(|status| reported_extra_timeout(&status)).unwrap_or_default();
    let path = format!("/readyz?timeout_ms={}", (READYZ_TIMEOUT_MIN + allowance).as_millis());
    match get(address, &path, &PeerClient { allowance, ..client.clone() })? {
        PeerResponse { status: 200, .. } => Ok(()),
        PeerResponse { body, .. } if body["code"] == STORE_REFUSED_ERROR_CODE => Ok(()),
        PeerResponse { status, body } => Err(error_message(status, &body)),
    }
}

/// What a stopped node knows of its cluster, from a replay of its stored log.
pub(super) struct StoppedNode<'a> {
    config: &'a Options,
    /// The members in the configuration file. Empty if the node joined a running cluster.
    file: &'a [NodeConfig],
    number: usize,
    /// The store holds the decision of every slot below this one.
    decided: Slot,
    replica: Replica<Mvcc>,
    state: State<Mvcc>,
}

/// A node's `/status`, and the client address at which it answered.
struct FetchedStatus {
    address: String,
    status: Value,
}

impl<'a> StoppedNode<'a> {
    /// Replays `stored`, the durable state of node `number`. If the node joined a running cluster
    /// (`has_joined`), the list of nodes in `config` is ignored.
    pub(super) fn new(config: &'a Options, number: usize, has_joined: bool, stored: Option<&StoredOf<Mvcc>>) -> Self {
        let file = if has_joined { &[] } else { &config.nodes[..] };
        let replica = Replica::new(Configuration::of_voters(file.len()), config.replica_options());
        let state = replica.on_start(Id::from(number), &stored.cloned(), &mut Out::new());
        StoppedNode { config, file, number, decided: stored.map_or(0, |stored| stored.decided), replica, state }
    }

    fn membership(&self) -> &Configuration {
        self.state.executor.configurations(&self.replica.configurations).latest().1
    }

    /// Whether `node` is a member.
    pub(super) fn is_member(&self, node: u64) -> bool {
        self.membership().members.contains_key(&Id::from(node as usize))
    }

    /// Whether this node and `peer` are the only voters, so that this node has every acknowledged
    /// write.
    pub(super) fn is_pair(&self, peer: usize) -> bool {
        identity::is_pair(&self.replica, &self.state, self.number.into(), peer.into())
    }

    /// Returns the known addresses of `node`: first those in the configuration file, then those in
    /// the log.
    fn known_addresses_of_node(&self, node: usize) -> impl Iterator<Item = Member> {
        let in_file = self.file.get(node).map(|known| Member { rpc: known.rpc.clone(), store: known.store.clone() });
        let in_log = self.state.executor.settings.as_ref().and_then(|settings| settings.registration(node.into()));
        let in_log = in_log.map(|known| Member { rpc: known.rpc.to_string(), store: known.http.to_string() });
        let in_log = in_log.filter(|addresses| in_file.as_ref().is_none_or(|listed| listed.store != addresses.store));
        in_file.into_iter().chain(in_log)
    }

    /// Returns the first client address at which `node` answers, and the node's `/status`. Several
    /// addresses are tried, because the configuration file may have the old address of a node that
    /// has moved.
    fn fetch_node_status(&self, node: usize, client: &PeerClient) -> Result<FetchedStatus, String> {
        let mut tried = Vec::new();
        for Member { store: address, .. } in self.known_addresses_of_node(node) {
            match ask(&address, "/status", client) {
                Ok(status) => return Ok(FetchedStatus { address, status }),
                Err(why) => tried.push(format!("{address} ({why})")),
            }
        }
        Err(if tried.is_empty() { "any known address".into() } else { tried.join(" or at ") })
    }

    fn new_peer_client(&self) -> Result<PeerClient, String> {
        let address = self.known_addresses_of_node(self.number).next().unwrap_or_default().rpc;
        let open =
            |options| tls::open(self.config, options, self.config.serving.tls.clone(), self.number as u64, &address);
        let tls = self.config.tls.as_ref().map(open).transpose()?.map(Arc::new);
        let (version, record) = self.state.executor.machine.permissions();
        let users = Users::parse(version, &record);
        Ok(PeerClient { tls, token: users.are_enforced().then(|| peer_token(users.secret())), ..PeerClient::default() })
    }

    /// Returns the status of `peer`, if it is running with the disk ID `known`.
    pub(super) fn fetch_peer_status_if_disk_matches(
        &self,
        peer: usize,
        known: StoreId,
    ) -> Result<Option<Value>, String> {
        let status = self.fetch_node_status(peer, &self.new_peer_client()?).ok().map(|fetched| fetched.status);
        Ok(status.filter(|status| status["store"] == known.to_string()))
    }

    /// Fails if `peer` is running with the disk ID `known`, so that there is nothing to replace.
    pub(super) fn check_peer_disk_is_lost(&self, peer: usize, known: StoreId) -> Result<(), String> {
        match self.fetch_peer_status_if_disk_matches(peer, known)? {
            Some(status) if status["fenced"].is_null() => Err(format!(
                "node {peer} runs, and still has the store (data directory) that its peers know, so there is \
                 nothing to replace"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that it is safe to tell this node that `peer` has a new disk. `known` is the peer's
    /// old disk ID. An error names the violated rule and the remedy.
    pub(super) fn check(&self, peer: usize, known: StoreId) -> Result<(), String> {
        let index = self.number;
        let decided = self.decided;
        let members = self.membership();
        if !self.is_member(peer as u64) {
            return Err(format!(
                "node {peer} was removed from the cluster, and can rejoin only with a new node number: see `kv member add`"
            ));
        }
        self.check_peer_disk_is_lost(peer, known)?;
        let client = &self.new_peer_client()?;
        let others: Vec<usize> =
            members.voters().map(usize::from).filter(|other| ![index, peer].contains(other)).collect();
        for other in &others {
            let FetchedStatus { address, status } = self.fetch_node_status(*other, client).map_err(|tried| {
                let why = "and that node may hold the only remaining copy of some writes";
                format!("node {other} does not answer at {tried}, {why}. Start it first")
            })?;
            if let Some(why) = status["fenced"].as_str() {
                return Err(format!(
                    "node {other} is fenced, so no majority can accept the new disk of node {peer}: {why}"
                ));
            }
            let catch_up =
                format!("start node {index}, wait until /readyz answers 200 at node {other}, and stop it again");
            // Check that `other` is up to date. Its `/readyz` needs a quorum, but this node is
            // stopped and `peer` has lost its store. So ask `/readyz` only if the remaining nodes
            // form a majority. Otherwise compare the decided slots: `other` may lag behind this
            // node by at most `config.window` slots.
            if others.len() > members.voters().count() / 2 {
                check_node_is_up_to_date(&address, client)
                    .map_err(|why| format!("node {other} is not ready (its /readyz says: {why}): {catch_up}"))?;
            } else if status["decided"].as_u64().unwrap_or(0).saturating_add(self.config.window) < decided {
                return Err(format!("node {other} lacks writes that node {index} has: {catch_up}"));
            }
        }
        Ok(())
    }
}
