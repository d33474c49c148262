//! Finds an address at which a peer answers, and introduces this node there.

use crate::addresses::{Name, connect};
use crate::identity::address_book::AddressBook;
use crate::identity::explanation;
use crate::identity::handshake::Handshake;
use crate::identity::pins::{Pins, id};
use crate::identity::verification::Refused;
use crate::node::Links;
use crate::options::{TlsMode, split};
use crate::platform;
use crate::telemetry::log_throttle;
use crate::tls::is_revocation;
use crate::tls::{Secured, of_io};
use crate::wire::codec::Seal;
use crate::wire::rejection::Rejection;
use crate::wire::tcp_frames::{HELLO_MAX, read, write};
use paxos_model::identity::lineage::descends_from;
use paxos_model::identity::repair::Request;
use paxos_model::identity::{Contact, Greeting, History, Identity, Participation, Refusal};
use stateright::actor::Id;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

/// The connect timeout for each of several addresses. It allows for one lost SYN.
const CONNECT_TIME: Duration = Duration::from_millis(1500);
/// How long a restored node that has not voted waits for a handshake.
const FIRST_CALL_TIME: Duration = Duration::from_secs(5);
/// A connection is given up if sent data stays unacknowledged, or the peer's receive window stays
/// full, for this time plus so many round trips. TCP by itself would retry for a quarter of an
/// hour, with longer and longer pauses, and so notice the end of an outage much too late.
const STALL_MAX: (Duration, u32) = (Duration::from_secs(3), 10);

/// Keeps that limit on `socket`, which leads to `peer`, until the result is dropped.
pub(crate) fn limit_stalls(
    socket: &TcpStream,
    peer: Id,
    links: Arc<Links>,
) -> impl Future<Output = Infallible> + use<> {
    let socket = socket2::SockRef::from(socket).try_clone();
    async move {
        let error = loop {
            let limit = STALL_MAX.0 + STALL_MAX.1 * links.round_trip(peer);
            let set = |socket| platform::set_stall_timeout(socket, limit).map_err(|error| error.kind());
            match socket.as_ref().map_err(io::Error::kind).and_then(set) {
                Ok(()) => sleep(STALL_MAX.0 / 3).await,
                Err(error) => break error,
            }
        };
        tracing::warn!(node = usize::from(peer), %error, "cannot set a time limit for acknowledgements: the end of an outage will be noticed late");
        std::future::pending().await
    }
}

/// Whom this node calls, and why.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) node: u64,
    /// As `host:port`.
    pub(crate) address: &'a str,
    /// Whether it only asks who answers, so that neither side remembers the other.
    pub(crate) is_probe: bool,
}

/// A new connection to a peer.
pub(crate) struct Reached {
    pub(crate) stream: Secured<TcpStream>,
    pub(crate) peer: Handshake,
    pub(crate) at: SocketAddr,
    /// The addresses that were tried before, each with the reason why it does not work.
    pub(crate) failed: Vec<String>,
}

/// Why one address of a peer does not work.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
enum CallError {
    Revoked(String),
    Other(String),
}

impl From<String> for CallError {
    fn from(why: String) -> CallError {
        CallError::Other(why)
    }
}

impl From<io::Error> for CallError {
    fn from(error: io::Error) -> CallError {
        if is_revocation(&error) { CallError::Revoked(of_io(&error)) } else { of_io(&error).into() }
    }
}

/// Why no address of a peer works.
pub(crate) struct NotReached {
    pub(crate) why: String,
    /// Whether an address did not answer in time, but may answer if it gets more time.
    pub(crate) late: bool,
}

/// Tries a peer's addresses in turn, starting with the last that worked. Each has its own timeout,
/// so a silent address cannot block the rest.
pub(crate) async fn reach(
    call: Call<'_>,
    name: &mut Name,
    before: Option<SocketAddr>,
    patience: Duration,
    book: &AddressBook,
    pins: &Pins,
) -> Result<Reached, NotReached> {
    let found = name.addresses(patience).await.map_err(|why| NotReached { why, late: false })?;
    let mut addresses = found.to_vec();
    addresses.sort_by_key(|address| Some(*address) != before);
    let connect_time = if addresses.len() > 1 { patience.min(CONNECT_TIME) } else { patience };
    // A far founder may have restored the snapshot alone, and this node must hear that in time.
    let listens =
        pins.is_restored && !call.is_probe && pins.admission.borrow().participation == Participation::Listening;
    let (connect_time, patience) = if listens { (CONNECT_TIME, FIRST_CALL_TIME) } else { (connect_time, patience) };
    let mut failed = Vec::new();
    let mut late = false;
    for at in addresses {
        let introduced = async |encrypts| {
            let connected = timeout(connect_time, connect(at, pins.source)).await?;
            let _awaited = listens.then(|| pins.first_calls.try_read());
            Ok::<_, Elapsed>(match connected {
                Ok(stream) => timeout(patience, introduce(stream, encrypts, call, book, pins)).await?,
                Err(error) => Err(error.to_string().into()),
            })
        };
        let mode = pins.tls.as_ref().map_or(TlsMode::Off, |tls| tls.peers());
        let mut ended = introduced(mode != TlsMode::Off).await;
        // A revoked node must not get in plain text what it is denied with TLS.
        let is_revoked = matches!(&ended, Ok(Err(CallError::Revoked(_))));
        if mode == TlsMode::Optional && !is_revoked && !matches!(ended, Ok(Ok(_))) {
            let encrypted = std::mem::replace(&mut ended, introduced(false).await);
            match (&mut ended, encrypted) {
                (Ok(Ok(_)), Ok(Err(why))) => {
                    let why = format_args!("node {}: {why}", call.node);
                    log_throttle::warn("a connection to a peer does not use TLS", "certificate", why);
                }
                (Ok(Err(plain)), Ok(Err(why))) if *plain != why => *plain = format!("{plain}; with TLS: {why}").into(),
                _ => {}
            }
        }
        let why = match ended {
            Ok(Ok((stream, peer))) => return Ok(Reached { stream, peer, at, failed }),
            Ok(Err(why)) => why.to_string(),
            Err(_) => {
                late = true;
                "no answer in time".into()
            }
        };
        failed.push(format!("{at}: {why}"));
    }
    Err(NotReached { why: failed.join("; "), late })
}

/// Introduces this node, and checks the answer.
async fn introduce(
    stream: TcpStream,
    encrypts: bool,
    Call { node, address, is_probe }: Call<'_>,
    book: &AddressBook,
    pins: &Pins,
) -> Result<(Secured<TcpStream>, Handshake), CallError> {
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    let mut stream = match pins.tls.as_ref().filter(|_| encrypts) {
        Some(tls) => {
            let mut names = tls.accepted_names(node, pins.roster.host(node, book).as_deref());
            if is_probe {
                // An operator may ask for a node at its new host.
                names.extend(tls.accepted_names(node, split(address).map(|(host, _)| host)));
            }
            tls.connect(stream, &names).await?
        }
        None => Secured::plain(stream),
    };
    let contact = Contact::new(pins.roster.is_address_of(node, address, book), false);
    let mut own = book.handshake(node, contact, pins);
    own.addendum.iter_mut().for_each(|addendum| addendum.is_probe = is_probe);
    write(&mut stream, &own.write(Vec::new())).await?;
    let answer = read(&mut stream, Seal::NONE, HELLO_MAX).await?;
    let no_handshake = || "the answer is no handshake".to_owned();
    let (verdict, peer) = Handshake::read_answer(&answer).ok_or_else(no_handshake)?;
    if node == book.me.from && verdict == Err(Rejection::Sender(node)) {
        // This node itself answers there: it is no peer of its own.
        return Ok((stream, own));
    }
    if let Some(peer) = peer.as_ref().filter(|_| verdict.is_err() && !is_probe) {
        pins.note_if_foreign(peer);
        pins.apply(|identity, view| identity.heed_successor((id(node), address), &peer.predecessors, view));
        // A recovered cluster never calls the members that it gave up, so one that returns empty
        // has only this answer. It must not count against a disk with data: a drill gives it, too.
        if !peer.predecessors.is_empty() && descends_from(&peer.hello.cluster, true, &book.me.cluster) {
            pins.apply_with_node_count(book.me.nodes, |identity, view| identity.overhear(&peer.greeting(), view));
        }
    }
    if let Some(peer) = peer.as_ref().filter(|peer| peer.hello.cluster == book.me.cluster && pins.is_restored) {
        let founders = [pins.roster.founders(), peer.founders];
        let has_voted = peer.addendum.as_ref().is_some_and(|it| it.testimony.history != History::Blank);
        pins.apply(|identity, view| identity.compare_initial_members((id(node), has_voted), founders, view));
    }
    let is_of_other_cluster = matches!(verdict, Err(Rejection::Cluster(_)))
        || peer.as_ref().is_some_and(|peer| peer.hello.cluster != book.me.cluster);
    // A node with data must not log the line after which an image erases it.
    if is_of_other_cluster && !is_probe && pins.apply(|_, view| Identity::has_nothing_to_lose(view)) {
        pins.refused.note_displaced(node);
    }
    // After a refusal for its names, a handshake is only that evidence.
    let peer = peer.filter(|peer| verdict.is_ok() || peer.addendum.as_ref().is_some_and(|it| it.refusal.is_some()));
    if let Some(from) = peer.as_ref().map(|peer| peer.hello.from).filter(|from| *from != node) {
        return Err(format!("node {from} answers at this address").into());
    }
    let refusal = peer.as_ref().and_then(|peer| peer.addendum.as_ref()?.refusal);
    let checked = match &peer {
        Some(peer) if is_probe => book.would_admit(&peer.greeting(), pins),
        Some(peer) => book.check_all(peer, Some(refusal.map_or(Ok(()), Err)), contact, pins),
        None => Ok(()),
    };
    if let Some(peer) = peer.as_ref().filter(|peer| peer.successor.is_some() && !is_probe) {
        let request = Request {
            peer: peer.greeting(),
            is_at_its_address: contact.is_at_its_address,
            original_answers: pins.versions.is_connected(node),
            dialed_at: own.told.since,
        };
        pins.repair_requests.send_modify(|requests| drop(requests.insert(node, request)));
    }
    if !is_probe {
        let counts = pins.apply(|identity, view| match &peer {
            Some(peer) => !identity.distrusts(&peer.greeting(), view),
            // A release that refuses a store without a handshake has no higher level.
            None => view.settings.as_ref().is_none_or(|settings| settings.level <= 1),
        });
        let verdict = if counts { verdict.clone() } else { Ok(()) };
        if matches!(verdict, Err(Rejection::Removed(_))) {
            pins.refused.note_removed();
        }
        note_verdict(node, &verdict, &checked, peer.is_some(), pins);
        pins.until_saved().await;
    }
    verdict.map_err(|rejection| {
        let why = refusal.and_then(|refusal| explanation::of_refusal(refusal, (node, book.me.from)));
        let why = why.unwrap_or_else(|| explanation::of_rejection(&rejection, pins.refused.setup_of(book.me.from)));
        format!("this node was rejected: {why}")
    })?;
    let peer = peer.ok_or_else(no_handshake)?;
    checked.map_err(|refused| book.explain(&refused, &peer.hello, pins))?;
    Ok((stream, peer))
}

/// Notes whether `node` has accepted this node (`verdict`). `own` is whether this node accepts
/// `node`. An earlier release sends no handshake with a rejection.
fn note_verdict(
    node: u64,
    verdict: &Result<(), Rejection>,
    own: &Result<(), Refused>,
    has_handshake: bool,
    pins: &Pins,
) {
    let refuses_store = matches!(verdict, Err(Rejection::Store(_)));
    // A wrong disk may refuse every healthy node, and a load balancer would then drop them all.
    pins.refused.answered(node, refuses_store && !own.as_ref().is_err_and(Refused::is_for_wrong_disk));
    if refuses_store && !has_handshake {
        let greeting = Greeting::new(id(node), 0, None, None);
        pins.apply(|identity, view| identity.heed_verdict(&greeting, Err(Refusal::OtherStore), view));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::identity::StoreId;
    use crate::wire::codec::{Hello, PROTOCOL};
    use std::collections::BTreeMap;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_silent_address_keeps_nobody_from_the_next_one() {
        let hello = |from, to| Hello {
            protocol: PROTOCOL,
            cluster: "c".into(),
            nodes: 3,
            from,
            to,
            store: StoreId(from.into()),
        };
        let book = AddressBook { me: hello(0, 0), addresses: BTreeMap::from([(1, "test".into())]) };
        let pins = Pins::open(None, 3, false).unwrap();
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = listen().await;
        let silent = listen().await;
        let peer = listen().await;
        let addresses = [&closed, &silent, &peer].map(|listener| listener.local_addr().unwrap());
        drop(closed);
        let answering = tokio::spawn(async move {
            for _ in 0..2 {
                let (mut stream, _) = peer.accept().await.unwrap();
                read(&mut stream, Seal::NONE, HELLO_MAX).await.unwrap();
                let answer: Result<Hello, Rejection> = Ok(hello(1, 0));
                write(&mut stream, &postcard::to_stdvec(&answer).unwrap()).await.unwrap();
            }
        });
        let patience = Duration::from_millis(300);
        let call = Call { node: 1, address: "test", is_probe: false };
        let mut before = None;
        for failed in [2, 0] {
            let mut name = Name::with(addresses.to_vec());
            let reached = reach(call, &mut name, before, patience, &book, &pins).await;
            let reached = reached.unwrap_or_else(|not| panic!("{}", not.why));
            assert_eq!((reached.at, reached.failed.len()), (addresses[2], failed), "{:?}", reached.failed);
            before = Some(reached.at);
        }
        answering.await.unwrap();
        let none = reach(call, &mut Name::with(addresses[..2].to_vec()), before, patience, &book, &pins).await;
        let Err(NotReached { why, late: true }) = none else { panic!("nobody answers there") };
        assert!(why.contains(&format!("{}: ", addresses[0])) && why.contains("no answer in time"), "{why}");
    }
}
