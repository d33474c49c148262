//! Dials a peer: finds an address at which it answers, and performs the handshake.

use crate::addresses::{HostName, connect};
use crate::host::Stream;
use crate::identity::address_book::AddressBook;
use crate::identity::explanation;
use crate::identity::handshake::{BadHandshake, Handshake};
use crate::identity::peer_disk_ids::{PeerDiskIds, node_id_from_number};
use crate::identity::verification::HandshakeRefusal;
use crate::node::Links;
use crate::options::{TlsMode, split_host_port};
use crate::telemetry::log_throttle;
use crate::tls::is_revoked_certificate_error;
use crate::tls::{MaybeTlsStream, describe_io_error};
use crate::wire::codec::Seal;
use crate::wire::rejection::{Rejection, UPGRADE_STOPPED_ADVICE};
use crate::wire::tcp_frames::{HANDSHAKE_BYTES_MAX, read_frame, write_frame};
use paxos_consensus::identity::lineage::is_derived_cluster_name;
use paxos_consensus::identity::repair::Request;
use paxos_consensus::identity::{Contact, History, Identity, Participation, Refusal};
use stateright::actor::Id;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

/// The connect timeout for each address of a peer that has several. It is long enough for TCP to
/// resend one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The handshake timeout of a node that has restored a snapshot and has not voted yet.
const RESTORED_NODE_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection is closed if sent data stays unacknowledged, or the peer's receive window stays
/// full, for this time plus [`TCP_LOSS_RECOVERY_ROUND_TRIPS`] round trips. TCP by itself would
/// retry for a quarter of an hour, with ever longer pauses, and so notice the end of an outage much
/// too late.
const UNACKNOWLEDGED_DATA_TIMEOUT: Duration = Duration::from_secs(3);
const TCP_LOSS_RECOVERY_ROUND_TRIPS: u32 = 10;

/// Returns a future that keeps adjusting, to the measured round trip to `peer`, how long data sent
/// on `socket` may stay unacknowledged: see [`UNACKNOWLEDGED_DATA_TIMEOUT`]. The future never
/// completes.
pub(crate) fn adjust_stall_timeout(
    socket: &Stream,
    peer: Id,
    links: Arc<Links>,
) -> impl Future<Output = Infallible> + use<> {
    let set_stall_timeout = socket.stall_timeout_setter();
    async move {
        let error = loop {
            let limit = UNACKNOWLEDGED_DATA_TIMEOUT + TCP_LOSS_RECOVERY_ROUND_TRIPS * links.round_trip(peer);
            match set_stall_timeout(limit) {
                Ok(()) => sleep(UNACKNOWLEDGED_DATA_TIMEOUT / 3).await,
                Err(error) => break error,
            }
        };
        tracing::warn!(node = usize::from(peer), %error, "cannot set the TCP timeout for unacknowledged data on a peer connection, so reconnecting after a network outage may be slow");
        std::future::pending().await
    }
}

/// The peer that this node dials, and the purpose of the connection.
#[derive(Clone, Copy)]
pub(crate) struct DialTarget<'a> {
    pub(crate) node: u64,
    /// The peer's address, as `host:port`.
    pub(crate) address: &'a str,
    /// Whether this node only checks which node answers at the address. After such a probe, neither
    /// node records anything about the other.
    pub(crate) is_probe: bool,
}

/// A new connection to a peer.
pub(crate) struct PeerConnection {
    pub(crate) stream: MaybeTlsStream<Stream>,
    pub(crate) peer: Handshake,
    pub(crate) at: SocketAddr,
    /// The addresses that were tried before, each with the reason why it does not work.
    pub(crate) failed: Vec<String>,
}

/// Why one address of a peer does not work.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
enum DialError {
    Revoked(String),
    Other(String),
}

impl From<String> for DialError {
    fn from(why: String) -> DialError {
        DialError::Other(why)
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> DialError {
        if is_revoked_certificate_error(&error) {
            DialError::Revoked(describe_io_error(&error))
        } else {
            describe_io_error(&error).into()
        }
    }
}

/// Why no address of a peer works.
pub(crate) struct DialFailure {
    pub(crate) why: String,
    /// Whether an address timed out, so that a longer timeout may help.
    pub(crate) timed_out: bool,
}

/// Connects to a peer and performs the handshake. Tries the peer's addresses in turn, starting with
/// `last_address`, the one that worked last. Each address has its own timeout, so a silent address
/// cannot block the rest.
pub(crate) async fn dial(
    call: DialTarget<'_>,
    name: &mut HostName,
    last_address: Option<SocketAddr>,
    time_limit: Duration,
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
) -> Result<PeerConnection, DialFailure> {
    let found = name.resolve_or_use_cached(time_limit).await.map_err(|why| DialFailure { why, timed_out: false })?;
    let mut addresses = found.to_vec();
    addresses.sort_by_key(|address| Some(*address) != last_address);
    let connect_timeout = if addresses.len() > 1 { time_limit.min(CONNECT_TIMEOUT) } else { time_limit };
    // A node that has restored a snapshot waits briefly at startup before it votes. During that
    // wait it has to find out whether another initial member has restored the snapshot alone. That
    // member may be far away, so use longer timeouts.
    let is_listening = peer_disk_ids.is_restored
        && !call.is_probe
        && peer_disk_ids.admission.borrow().participation == Participation::Listening;
    let connect_timeout = if is_listening { CONNECT_TIMEOUT } else { connect_timeout };
    let time_limit = if is_listening { RESTORED_NODE_HANDSHAKE_TIMEOUT } else { time_limit };
    let mut failed = Vec::new();
    let mut timed_out = false;
    let is_reached = AtomicBool::new(false);
    for at in addresses {
        let attempt = async |encrypts| {
            let connected = timeout(connect_timeout, connect(at, peer_disk_ids.source)).await?;
            let _awaited = is_listening.then(|| peer_disk_ids.initial_handshakes.try_read());
            Ok::<_, Elapsed>(match connected {
                Ok(stream) => {
                    is_reached.store(true, Ordering::Relaxed);
                    timeout(time_limit, perform_handshake(stream, encrypts, call, book, peer_disk_ids)).await?
                }
                Err(error) => Err(error.to_string().into()),
            })
        };
        let mode = peer_disk_ids.tls.as_ref().map_or(TlsMode::Off, |tls| tls.peer_tls_mode());
        let mut result = attempt(mode != TlsMode::Off).await;
        // Never fall back to plain text after a revoked certificate: that would bypass the
        // revocation.
        let is_revoked = matches!(&result, Ok(Err(DialError::Revoked(_))));
        if mode == TlsMode::Optional && !is_revoked && !matches!(result, Ok(Ok(_))) {
            let encrypted = std::mem::replace(&mut result, attempt(false).await);
            match (&mut result, encrypted) {
                (Ok(Ok(_)), Ok(Err(why))) => {
                    let why = format_args!("node {}: {why}", call.node);
                    log_throttle::warn("a connection to a peer does not use TLS", "certificate", why);
                }
                (Ok(Err(plain)), Ok(Err(why))) if *plain != why => *plain = format!("{plain}; with TLS: {why}").into(),
                _ => {}
            }
        }
        let why = match result {
            Ok(Ok((stream, peer))) => return Ok(PeerConnection { stream, peer, at, failed }),
            Ok(Err(why)) => why.to_string(),
            Err(_) => {
                timed_out = true;
                "no answer in time".into()
            }
        };
        failed.push(format!("{at}: {why}"));
    }
    if !is_reached.into_inner() && peer_disk_ids.admission.borrow().awaited.is_some() {
        peer_disk_ids.apply_identity_rule(|identity, _| identity.forget_absent_member(node_id_from_number(call.node)));
    }
    Err(DialFailure { why: failed.join("; "), timed_out })
}

/// Sends this node's handshake, and checks the answer.
async fn perform_handshake(
    stream: Stream,
    encrypts: bool,
    DialTarget { node, address, is_probe }: DialTarget<'_>,
    book: &AddressBook,
    peer_disk_ids: &PeerDiskIds,
) -> Result<(MaybeTlsStream<Stream>, Handshake), DialError> {
    stream.disable_nagle().map_err(|error| error.to_string())?;
    let mut stream = match peer_disk_ids.tls.as_ref().filter(|_| encrypts) {
        Some(tls) => {
            let mut names = tls.accepted_peer_certificate_names(
                node,
                peer_disk_ids.roster.expected_certificate_host(node, book).as_deref(),
            );
            if is_probe {
                // An operator may probe a node at its new host, so accept that host too.
                names.extend(tls.accepted_peer_certificate_names(node, split_host_port(address).map(|(host, _)| host)));
            }
            tls.connect(stream, &names).await?
        }
        None => MaybeTlsStream::plain(stream),
    };
    let contact = Contact::new(peer_disk_ids.roster.is_known_address_of_node(node, address, book), false);
    let mut own = book.build_handshake(node, contact, peer_disk_ids);
    own.identity.is_probe = is_probe;
    write_frame(&mut stream, &own.encode_into(Vec::new())).await?;
    let answer = read_frame(&mut stream, Seal::NONE, HANDSHAKE_BYTES_MAX).await?;
    let no_handshake = || "the peer's answer is not a valid handshake".to_owned();
    let (verdict, peer) = Handshake::decode_verdict_and_handshake(&answer).map_err(|bad| match bad {
        BadHandshake::Malformed => no_handshake(),
        BadHandshake::Refused(_) => format!("the peer runs a version that is too old. {UPGRADE_STOPPED_ADVICE}"),
    })?;
    if node == book.me.from && verdict == Err(Rejection::Sender(node)) {
        // This node has dialed itself, so there is no peer to check.
        return Ok((stream, own));
    }
    let refusal = peer.as_ref().and_then(|peer| peer.identity.refusal);
    let is_disputed = verdict.is_err() && refusal != Some(Refusal::Bootstrapping);
    if let Some(peer) = peer.as_ref().filter(|_| is_disputed && !is_probe) {
        peer_disk_ids.record_peer_of_other_cluster(peer);
        peer_disk_ids.apply_identity_rule(|identity, view| {
            identity.heed_successor((node_id_from_number(node), address), &peer.predecessors, view)
        });
        // The peer belongs to a cluster that was recovered from this node's cluster, and that never
        // dials the members it dropped. If this node is such a member and has an empty disk, only
        // this answer shows that it must not bootstrap the old cluster again. A node that has data
        // keeps voting and serving, because a recovery drill beside the real cluster would give the
        // same answer.
        if !peer.predecessors.is_empty() && is_derived_cluster_name(&peer.hello.cluster, true, &book.me.cluster) {
            peer_disk_ids.apply_identity_rule_with_node_count(book.me.nodes, |identity, view| {
                identity.overhear(&peer.to_identity_greeting(), view)
            });
        }
    }
    if let Some(peer) = peer.as_ref().filter(|peer| peer.hello.cluster == book.me.cluster && peer_disk_ids.is_restored)
    {
        let own_digest = peer_disk_ids.roster.initial_members_digest();
        let has_voted = peer.identity.disk_evidence.history != History::Empty;
        peer_disk_ids.apply_identity_rule(|identity, view| {
            identity.compare_initial_members(
                node_id_from_number(node),
                has_voted,
                own_digest,
                peer.initial_members_digest,
                view,
            )
        });
    }
    let is_of_other_cluster = matches!(verdict, Err(Rejection::Cluster(_)))
        || peer.as_ref().is_some_and(|peer| peer.hello.cluster != book.me.cluster);
    // Record that another cluster answers at this peer's address only if this node has no data to
    // lose. The record leads to a log message on which a container image acts by discarding the
    // node's data.
    if is_of_other_cluster
        && !is_probe
        && peer_disk_ids.apply_identity_rule(|_, view| Identity::has_no_vote_or_snapshot(view))
    {
        peer_disk_ids.refused.record_other_cluster_at_peer(node);
    }
    // If the peer has rejected this node for another reason than a disk ID, such as its cluster
    // name, the peer's handshake was needed only for the checks above. Ignore it from here on.
    let peer = peer.filter(|peer| verdict.is_ok() || peer.identity.refusal.is_some());
    if let Some(from) = peer.as_ref().map(|peer| peer.hello.from).filter(|from| *from != node) {
        return Err(format!("node {from} answers at this address").into());
    }
    let checked = match &peer {
        Some(peer) if is_probe => book.check_peer_without_recording(&peer.to_identity_greeting(), peer_disk_ids),
        Some(peer) => book.check_handshake(peer, Some(refusal.map_or(Ok(()), Err)), contact, peer_disk_ids),
        None => Ok(()),
    };
    if let Some(peer) = peer.as_ref().filter(|peer| peer.successor.is_some() && !is_probe) {
        let request = Request {
            peer: peer.to_identity_greeting(),
            is_at_its_address: contact.is_at_its_address,
            original_answers: peer_disk_ids.versions.is_connected(node),
            dialed_at: own.advertised.since,
        };
        peer_disk_ids.repair_requests.send_modify(|requests| drop(requests.insert(node, request)));
    }
    if !is_probe {
        let is_trusted = peer.as_ref().is_some_and(|peer| {
            !peer_disk_ids.apply_identity_rule(|identity, view| {
                identity.should_ignore_peer_refusal(&peer.to_identity_greeting(), view)
            })
        });
        let verdict = if is_trusted { verdict.clone() } else { Ok(()) };
        if matches!(verdict, Err(Rejection::Removed(_))) {
            peer_disk_ids.refused.record_own_removal();
        }
        record_handshake_verdict(node, &verdict, &checked, peer_disk_ids);
        peer_disk_ids.wait_until_identity_saved().await;
    }
    verdict.map_err(|rejection| {
        let why = refusal.and_then(|refusal| explanation::explain_handshake_refusal(refusal, node, book.me.from));
        let why = why.unwrap_or_else(|| peer_disk_ids.refused.advice(book.me.from).rejection(&rejection));
        format!("this node was rejected by the peer: {why}")
    })?;
    let peer = peer.ok_or_else(no_handshake)?;
    checked.map_err(|refused| book.explain_refusal(&refused, &peer.hello, peer_disk_ids))?;
    Ok((stream, peer))
}

/// Records whether the peer `node` has accepted this node (`verdict`). `own_verdict` says whether
/// this node accepts the peer.
fn record_handshake_verdict(
    node: u64,
    verdict: &Result<(), Rejection>,
    own_verdict: &Result<(), HandshakeRefusal>,
    peer_disk_ids: &PeerDiskIds,
) {
    let refuses_store = matches!(verdict, Err(Rejection::Store(_)));
    // Ignore a rejection by a peer that itself runs on the wrong disk, because such a peer may
    // reject every healthy node. All those nodes would then fail `/readyz`, and a load balancer
    // would stop using them.
    peer_disk_ids.refused.record_handshake_answer(
        node,
        refuses_store && !own_verdict.as_ref().is_err_and(HandshakeRefusal::is_for_wrong_disk),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::identity::StoreId;
    use crate::wire::codec::{HandshakeHeader, PROTOCOL};
    use std::collections::BTreeMap;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_silent_address_does_not_block_the_next_one() {
        let hello = |from, to| HandshakeHeader {
            protocol: PROTOCOL,
            cluster: "c".into(),
            nodes: 3,
            from,
            to,
            store: StoreId(from.into()),
        };
        let book = AddressBook { me: hello(0, 0), addresses: BTreeMap::from([(1, "test".into())]) };
        let peer_disk_ids = PeerDiskIds::load_from_directory(None, 3, false, false).unwrap();
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = listen().await;
        let silent = listen().await;
        let peer = listen().await;
        let addresses = [&closed, &silent, &peer].map(|listener| listener.local_addr().unwrap());
        drop(closed);
        let answering = crate::host::spawn(async move {
            for _ in 0..2 {
                let (mut stream, _) = peer.accept().await.unwrap();
                read_frame(&mut stream, Seal::NONE, HANDSHAKE_BYTES_MAX).await.unwrap();
                write_frame(&mut stream, &crate::transport::tcp::tests::acceptance(hello(1, 0))).await.unwrap();
            }
        });
        let time_limit = Duration::from_millis(300);
        let call = DialTarget { node: 1, address: "test", is_probe: false };
        let mut last_address = None;
        for failed in [2, 0] {
            let mut name = HostName::with_fixed_lookup_result(addresses.to_vec());
            let reached = dial(call, &mut name, last_address, time_limit, &book, &peer_disk_ids).await;
            let reached = reached.unwrap_or_else(|not| panic!("{}", not.why));
            assert_eq!((reached.at, reached.failed.len()), (addresses[2], failed), "{:?}", reached.failed);
            last_address = Some(reached.at);
        }
        answering.await.unwrap();
        let none = dial(
            call,
            &mut HostName::with_fixed_lookup_result(addresses[..2].to_vec()),
            last_address,
            time_limit,
            &book,
            &peer_disk_ids,
        )
        .await;
        let Err(DialFailure { why, timed_out: true }) = none else { panic!("nobody answers there") };
        assert!(why.contains(&format!("{}: ", addresses[0])) && why.contains("no answer in time"), "{why}");
    }
}
