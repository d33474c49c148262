//! A new node asks members, at their ports for peers, for its cluster and its number.
//!
//! The question takes the place of a handshake. [`paxos_model::identity::Vacancy`] is the answer.

use super::address_book::AddressBook;
use super::codec::Seal;
use super::pins::Pins;
use super::tcp_frames::{HELLO_MAX, read, write};
use crate::config::{Config, split};
use crate::tls::{self, Secured, Tls};
use futures_util::future::join_all;
use paxos_model::identity::Vacancy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// Begins a question. No version of the protocol has this number.
const MARK: u16 = u16::MAX;
/// How long one member may take to answer.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// The time between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a node asks on if its number is taken: the members that answer may lag.
const TAKEN_TIME: Duration = Duration::from_secs(3);
/// How long it asks in all.
const ASKING_TIME: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Answer {
    vacancy: Vacancy,
    cluster: String,
    /// The hosts of members, which their certificates must name.
    hosts: BTreeMap<u64, String>,
    /// The digest of the founders, and the members of which it knows no store.
    unstarted: (u64, Vec<u64>),
}

/// What a node needs to join.
#[derive(Debug)]
pub struct Place {
    /// The name of the cluster.
    pub cluster: String,
    /// Its ID. `None` if the node is a founder that has never run: it starts as the others did.
    pub cluster_id: Option<u64>,
    /// The number of the node.
    pub node: u64,
    /// The hosts of members.
    pub hosts: BTreeMap<u64, String>,
}

/// The address that is asked for, if `frame` is a question.
pub(super) fn question_in(frame: &[u8]) -> Option<String> {
    let ((mark, address), rest): ((u16, String), _) = postcard::take_from_bytes(frame).ok()?;
    (mark == MARK && rest.is_empty()).then_some(address)
}

/// This node's answer to the question for `address`.
pub(super) fn answer(address: &str, book: &AddressBook, pins: &Pins) -> Vec<u8> {
    let (vacancy, unstarted) = pins.apply(|identity, view| {
        let unstarted = view.settings.iter().flat_map(|settings| {
            let members = settings.latest().members.keys();
            let has_run = |node| settings.registration(node).is_some() || identity.record().pins.contains_key(&node);
            members.filter(move |node| !has_run(**node)).map(|node| usize::from(*node) as u64)
        });
        (identity.vacancy(address, view), (pins.roster.founders(), Vec::from_iter(unstarted)))
    });
    let mut hosts = if pins.tls.is_some() { pins.roster.hosts(book) } else { BTreeMap::new() };
    let own = pins.roster.host(book.me.from, book).or_else(|| Some(split(&pins.roster.own_address())?.0.to_owned()));
    loop {
        hosts.extend(own.clone().map(|host| (book.me.from, host)));
        let answer = Answer { vacancy, cluster: book.me.cluster.clone(), hosts, unstarted: unstarted.clone() };
        let bytes = postcard::to_stdvec(&answer).expect("an answer has a form in bytes");
        if bytes.len() <= HELLO_MAX {
            return bytes;
        }
        // This node vouches for the others when it calls.
        hosts = BTreeMap::new();
    }
}

async fn ask(member: &str, own: &str, tls: Option<&Tls>) -> Result<Answer, String> {
    let stream = TcpStream::connect(member).await.map_err(|error| error.to_string())?;
    let mut stream = match tls {
        Some(tls) => tls.connect(stream, &tls.names_of(0, split(member).map(|(host, _)| host))).await?,
        None => Secured::plain(stream),
    };
    let question = postcard::to_stdvec(&(MARK, own)).expect("a question has a form in bytes");
    write(&mut stream, &question).await.map_err(|error| tls::of_io(&error))?;
    let answer = read(&mut stream, Seal::NONE, HELLO_MAX).await.ok();
    let foreign = "it does not answer as a node of this store does. It may be etcd, with which this store forms no \
                   cluster, or differ in its use of TLS, or refuse the certificate for peers";
    answer.and_then(|answer| postcard::from_bytes(&answer).ok()).ok_or_else(|| foreign.into())
}

/// Asks `members` for the place of the node that has one of the peer addresses `own`, and the
/// certificates for peers of `config`. If it is a `founder`, it has that digest and that number.
pub async fn find_place(
    members: &[String],
    own: &[String],
    founder: (u64, u64),
    config: &Config,
) -> Result<Place, String> {
    let first = own.first().ok_or("the node has no address for peers")?;
    let questions = Vec::from_iter(members.iter().flat_map(|member| own.iter().map(move |own| (member, own))));
    let tls =
        config.serving().peer_tls.map(|(options, rules)| tls::open(config, (&options, rules), 0, first)).transpose()?;
    let (begin, mut logged) = (Instant::now(), String::new());
    loop {
        let asked =
            questions.iter().map(async |(member, own)| timeout(ANSWER_TIME, ask(member, own, tls.as_ref())).await);
        let (mut said, mut taken, mut awaited) = (Vec::new(), None, Vec::new());
        for ((member, own), answer) in questions.iter().zip(join_all(asked).await) {
            match answer.unwrap_or_else(|_| Err("no answer in time".into())) {
                Ok(Answer { vacancy: Vacancy::Open(node, cluster_id), cluster, hosts, .. }) => {
                    return Ok(Place { cluster, cluster_id: Some(cluster_id), node: usize::from(node) as u64, hosts });
                }
                Ok(Answer { vacancy: Vacancy::Taken(node), .. }) => taken = Some(usize::from(node)),
                Ok(Answer { cluster, hosts, unstarted: (digest, nodes), .. })
                    if digest == founder.0 && nodes.contains(&founder.1) =>
                {
                    awaited.push(Place { cluster, cluster_id: None, node: founder.1, hosts });
                }
                Ok(_) => said.push(format!("{member} knows no member at {own}: add it with `etcdctl member add`")),
                Err(why) => said.push(format!("{member}: {why}")),
            }
        }
        // A member that does not answer may be the only one that has seen this founder vote.
        if awaited.len() == questions.len()
            && let Some(place) = awaited.pop()
        {
            return Ok(place);
        }
        let said = said.join("; ");
        match taken {
            Some(node) if begin.elapsed() >= TAKEN_TIME => {
                return Err(format!(
                    "the member at {first}, node {node}, has already been bootstrapped on another data directory. If \
                     its disk is not mounted, mount it. If the disk is lost, run `etcdctl member remove` and `etcdctl \
                     member add`, and start again"
                ));
            }
            _ if begin.elapsed() >= ASKING_TIME => return Err(format!("cannot join the cluster: {said}")),
            None if said != logged => tracing::warn!(why = said, "cannot join the cluster yet; asking again"),
            _ => {}
        }
        logged = said;
        sleep(PAUSE).await;
    }
}
