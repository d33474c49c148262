//! Finds an address at which a peer answers, and introduces this node there.

use super::address_book::AddressBook;
use super::codec::{Hello, Seal};
use super::pins::Pins;
use super::rejection::Rejection;
use super::tcp_frames::{Answer, HELLO_MAX, read, write};
use super::versions::Versions;
use crate::addresses::Name;
use crate::config::TlsMode;
use crate::telemetry::log_throttle;
use crate::tls::{Secured, of_io};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// The connect timeout for each of several addresses. It allows for one lost SYN.
const CONNECT_TIME: Duration = Duration::from_millis(1500);
/// A connection is given up if sent data stays unacknowledged, or the peer's receive window stays
/// full, for this many milliseconds. TCP by itself would retry for a quarter of an hour, with
/// longer and longer pauses, and so notice the end of an outage much too late.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MS: u32 = 3000;

/// A new connection to a peer.
pub(super) struct Reached {
    pub(super) stream: Secured<TcpStream>,
    pub(super) at: SocketAddr,
    /// The addresses that were tried before, each with the reason why it does not work.
    pub(super) failed: Vec<String>,
}

/// Why no address of a peer works.
pub(super) struct NotReached {
    pub(super) why: String,
    /// Whether an address did not answer in time, but may answer if it gets more time.
    pub(super) late: bool,
}

/// Tries a peer's addresses in turn, starting with the last that worked. Each has its own timeout,
/// so a silent address cannot block the rest.
pub(super) async fn reach(
    node: u64,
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
    let (mut failed, mut late) = (Vec::new(), false);
    for at in addresses {
        let introduced = async |encrypts| {
            let connected = timeout(connect_time, TcpStream::connect(at)).await?;
            Ok::<_, Elapsed>(match connected {
                Ok(stream) => timeout(patience, introduce(stream, encrypts, node, book, pins)).await?,
                Err(error) => Err(error.to_string()),
            })
        };
        let mode = pins.tls.as_ref().map_or(TlsMode::Off, |tls| tls.peers());
        let mut ended = introduced(mode != TlsMode::Off).await;
        if mode == TlsMode::Optional && !matches!(ended, Ok(Ok(_))) {
            let encrypted = std::mem::replace(&mut ended, introduced(false).await);
            match (&mut ended, encrypted) {
                (Ok(Ok(_)), Ok(Err(why))) => {
                    let why = format_args!("node {node}: {why}");
                    log_throttle::warn("a connection to a peer does not use TLS", "certificate", why);
                }
                (Ok(Err(plain)), Ok(Err(why))) if *plain != why => *plain = format!("{plain}; with TLS: {why}"),
                _ => {}
            }
        }
        let why = match ended {
            Ok(Ok(stream)) => return Ok(Reached { stream, at, failed }),
            Ok(Err(why)) => why,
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
    node: u64,
    book: &AddressBook,
    pins: &Pins,
) -> Result<Secured<TcpStream>, String> {
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(&stream, UNACKNOWLEDGED_MS) {
        tracing::warn!(node, %error, "cannot set a time limit for acknowledgements: the end of an outage will be noticed late");
    }
    let mut stream = match pins.tls.as_ref().filter(|_| encrypts) {
        Some(tls) => tls.connect(stream, &tls.names_of(node, pins.roster.host(node, book).as_deref())).await?,
        None => Secured::plain(stream),
    };
    let hello = Hello { to: node, ..book.me.clone() };
    let hello = postcard::to_stdvec(&hello).expect("a hello has a form in bytes");
    write(&mut stream, &Versions::append_own(hello, &pins.roster.own())).await.map_err(|error| of_io(&error))?;
    let answer = read(&mut stream, Seal::NONE, HELLO_MAX).await.map_err(|error| of_io(&error))?;
    let no_introduction = || "the answer is no handshake".to_owned();
    let (answer, rest) = postcard::take_from_bytes::<Answer>(&answer).map_err(|_| no_introduction())?;
    pins.refused.answered(node, matches!(answer, Err(Rejection::Store(_))));
    if matches!(answer, Err(Rejection::Removed(_))) {
        pins.refused.note_removed();
    }
    if node == book.me.from && answer == Err(Rejection::Sender(node)) {
        // This node itself answers there: it is no peer of its own.
        return Ok(stream);
    }
    let answer = answer.map_err(|rejection| format!("this node was rejected: {rejection}"))?;
    let from = answer.from;
    if from != node {
        return Err(format!("node {from} answers at this address"));
    }
    let (versions, told) = Versions::read(rest).ok_or_else(no_introduction)?;
    let checked = book.check_all(&answer, (versions, &told), pins);
    checked.map_err(|rejection| book.explain(&rejection, pins))?;
    Ok(stream)
}

/// Whether `node` answers at `address`. An error says why not.
pub async fn answers(node: u64, address: String, book: &AddressBook, pins: &Pins) -> Result<(), String> {
    let reached = reach(node, &mut Name::new(address), None, CONNECT_TIME, book, pins).await;
    reached.map(drop).map_err(|not| not.why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::identity::StoreId;
    use crate::transport::codec::PROTOCOL;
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
        let (closed, silent, peer) = (listen().await, listen().await, listen().await);
        let addresses = [&closed, &silent, &peer].map(|listener| listener.local_addr().unwrap());
        drop(closed);
        let answering = tokio::spawn(async move {
            for _ in 0..2 {
                let (mut stream, _) = peer.accept().await.unwrap();
                read(&mut stream, Seal::NONE, HELLO_MAX).await.unwrap();
                let answer: Answer = Ok(hello(1, 0));
                write(&mut stream, &postcard::to_stdvec(&answer).unwrap()).await.unwrap();
            }
        });
        let patience = Duration::from_millis(300);
        let mut before = None;
        for failed in [2, 0] {
            let mut name = Name::with(addresses.to_vec());
            let reached = reach(1, &mut name, before, patience, &book, &pins).await;
            let reached = reached.unwrap_or_else(|not| panic!("{}", not.why));
            assert_eq!((reached.at, reached.failed.len()), (addresses[2], failed), "{:?}", reached.failed);
            before = Some(reached.at);
        }
        answering.await.unwrap();
        let none = reach(1, &mut Name::with(addresses[..2].to_vec()), before, patience, &book, &pins).await;
        let Err(NotReached { why, late: true }) = none else { panic!("nobody answers there") };
        assert!(why.contains(&format!("{}: ", addresses[0])) && why.contains("no answer in time"), "{why}");
    }
}
