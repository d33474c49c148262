//! Checks whether a peer is alive. An open connection does not prove that, but a new handshake
//! does.

use crate::addresses::HostName;
use crate::identity::address_book::AddressBook;
use crate::identity::handshake::Handshake;
use crate::identity::peer_disk_ids::{PeerDiskIds, node_id_from_number};
use crate::transport::peers::dial::{DialTarget, dial};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use paxos_consensus::replica::configuration::{Configuration, Role};
use stateright::actor::Id;
use std::collections::BTreeSet;
use std::time::Duration;

/// The timeout for connecting to a peer, and separately for its answer to the handshake. It is long
/// enough for TCP to resend one lost SYN.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

async fn dial_for_handshake(
    node: u64,
    address: String,
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
) -> Result<Handshake, String> {
    let call = DialTarget { node, address: &address, is_probe: true };
    // A probe may run during another handshake, and must end before that handshake times out.
    let time = peer_disk_ids.timeouts.current_timeouts().add_request_latency(PROBE_TIMEOUT).min(2 * PROBE_TIMEOUT);
    let reached = dial(call, &mut HostName::new(address.clone()), None, time, book, peer_disk_ids).await;
    reached.map(|reached| reached.peer).map_err(|not| not.why)
}

/// Checks that `node` answers at `address`. An error says why it does not.
pub async fn answers(
    node: u64,
    address: String,
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
) -> Result<(), String> {
    dial_for_handshake(node, address, book, peer_disk_ids).await.map(drop)
}

/// Whether a majority of the voters among `members` answers now, counting this node.
pub async fn has_quorum(members: &[(Id, Role)], book: &AddressBook, peer_disk_ids: &PeerDiskIds) -> bool {
    let configuration = Configuration { members: members.iter().copied().collect(), ..Configuration::of_voters(0) };
    let mut alive = BTreeSet::from([node_id_from_number(book.me.from)]);
    let mut probes = FuturesUnordered::new();
    for node in configuration.voters().filter(|node| !alive.contains(node)) {
        let number = usize::from(node) as u64;
        for address in peer_disk_ids.roster.addresses_of(number, book) {
            probes.push(async move {
                let answer = dial_for_handshake(number, address, book, peer_disk_ids).await;
                answer
                    .inspect_err(|why| {
                        tracing::debug!(
                            node = number,
                            why,
                            "a voting member did not answer the probe by which this node checks \
                             whether a quorum is reachable"
                        )
                    })
                    .ok()
                    .map(|_| node)
            });
        }
    }
    while !configuration.is_majority(&alive) {
        let Some(answered) = probes.next().await else { return false };
        alive.extend(answered);
    }
    true
}

/// Detects two processes that run on copies of one data directory. Call this when `peer` has
/// connected to this node after a restart. Returns true if the peer's previous process, which has
/// the same disk ID, still answers.
pub(crate) async fn is_duplicate_peer_running(
    peer: &Handshake,
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
) -> bool {
    let node = peer.hello.from;
    let greeting = peer.to_identity_greeting();
    let Some(rival) = peer_disk_ids.lock().identity.rival_of(&greeting) else { return false };
    let Some(address) = peer_disk_ids.roster.addresses_of(node, book).into_iter().next() else { return false };
    // After an ordinary restart, the peer has the same address and its old connection is closed.
    if address == peer.advertised.address && !peer_disk_ids.versions.is_connected(node) {
        return false;
    }
    let answer = dial_for_handshake(node, address, book, peer_disk_ids).await.ok().map(|answer| answer.identity);
    answer.is_some_and(|answer| answer.disk_evidence.runs.latest() == Some(rival))
}
