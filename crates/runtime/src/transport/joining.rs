//! A new node asks members, at their ports for peers, for its cluster and its number.
//!
//! The question takes the place of a handshake. [`paxos_model::identity::JoinAnswer`] is the answer.

use crate::addresses::{Listeners, connect_by_name};
use crate::identity::address_book::AddressBook;
use crate::identity::pins::Pins;
use crate::options::{Options, split};
use crate::tls::{self, Secured, Tls};
use crate::wire::codec::Seal;
use crate::wire::tcp_frames::{HELLO_MAX, read, write};
use futures_util::future::{join_all, select_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use paxos_certificates::tls_errors::of_io;
use paxos_model::identity::JoinAnswer;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// Begins a question. No version of the protocol has this number.
const MARK: u16 = u16::MAX;
/// How long one member may take to answer at first. The time doubles while nobody answers in it.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// The time between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a node asks on if its number is taken: the members that answer may lag.
const TAKEN_TIME: Duration = Duration::from_secs(3);
/// How long it asks in all.
const ASKING_TIME: Duration = Duration::from_secs(60);
/// How long a node that restores alone asks for the other founders, at least.
const FOUNDERS_TIME: Duration = Duration::from_secs(2);
/// How many questions it answers at once meanwhile.
const CALLERS_MAX: usize = 16;

#[derive(Serialize, Deserialize)]
struct Answer {
    vacancy: JoinAnswer,
    cluster: String,
    /// The hosts of members, which their certificates must name.
    hosts: BTreeMap<u64, String>,
}

/// The address that is asked for, and the digest of the asker's list with its number in it.
type Question = (String, (u64, u64));

/// What a node needs to join.
#[derive(Debug)]
pub struct JoinInfo {
    /// The name of the cluster.
    pub cluster: String,
    /// Its ID.
    pub cluster_id: u64,
    /// The number of the node.
    pub node: u64,
    /// The hosts of members.
    pub hosts: BTreeMap<u64, String>,
}

/// The question in `frame`, if it is one.
pub(super) fn question_in(frame: &[u8]) -> Option<Question> {
    let ((mark, question), rest): ((u16, Question), _) = postcard::take_from_bytes(frame).ok()?;
    (mark == MARK && rest.is_empty()).then_some(question)
}

/// This node's answer to a question.
pub(super) fn answer((address, (digest, number)): &Question, book: &AddressBook, pins: &Pins) -> Vec<u8> {
    let founder = (*digest == pins.roster.founders() && *digest != 0).then(|| (*number as usize).into());
    let vacancy = pins.apply(|identity, view| identity.vacancy(address, founder, view));
    let own = pins.roster.host(book.me.from, book).or_else(|| Some(split(&pins.roster.own_address())?.0.to_owned()));
    let with = |mut hosts: BTreeMap<u64, String>| {
        hosts.extend(own.clone().map(|host| (book.me.from, host)));
        let answer = Answer { vacancy: vacancy.clone(), cluster: book.me.cluster.clone(), hosts };
        postcard::to_stdvec(&answer).expect("an answer has a form in bytes")
    };
    let whole = pins.tls.as_ref().map(|_| with(pins.roster.hosts(book)));
    // Without their hosts, this node vouches for the others when it calls.
    whole.filter(|bytes| bytes.len() <= HELLO_MAX).unwrap_or_else(|| with(BTreeMap::new()))
}

fn peer_tls(config: &Options, own: &str) -> Result<Option<Tls>, String> {
    config.serving.peer_tls.clone().map(|(options, rules)| tls::open(config, (&options, rules), 0, own)).transpose()
}

async fn ask(member: &str, question: Question, tls: Option<&Tls>, config: &Options) -> Result<Answer, String> {
    let stream = connect_by_name(member, config.serving.peer_source).await.map_err(|error| error.to_string())?;
    ask_on(stream, member, question, tls).await
}

async fn ask_on(stream: TcpStream, member: &str, question: Question, tls: Option<&Tls>) -> Result<Answer, String> {
    let mut stream = match tls {
        Some(tls) => tls
            .connect(stream, &tls.accepted_names(0, split(member).map(|(host, _)| host)))
            .await
            .map_err(|it| of_io(&it))?,
        None => Secured::plain(stream),
    };
    let question = postcard::to_stdvec(&(MARK, question)).expect("a question has a form in bytes");
    write(&mut stream, &question).await.map_err(|error| of_io(&error))?;
    let answer = read(&mut stream, Seal::NONE, HELLO_MAX).await.ok();
    let foreign = "it does not answer as a node of this store does. It may be etcd, with which this store forms no \
                   cluster, or differ in its use of TLS, or refuse the certificate for peers";
    answer.and_then(|answer| postcard::from_bytes(&answer).ok()).ok_or_else(|| foreign.into())
}

/// Asks `members` for the place of the node that has one of the peer addresses `own`, and the
/// certificates for peers of `config`. If it is a `founder`, it has that digest and that number.
pub async fn find_join_info(
    members: &[String],
    own: &[String],
    founder: (u64, u64),
    config: &Options,
) -> Result<JoinInfo, String> {
    let first = own.first().ok_or("the node has no address for peers")?;
    let questions = Vec::from_iter(members.iter().flat_map(|member| own.iter().map(move |own| (member, own))));
    let tls = peer_tls(config, first)?;
    let begin = Instant::now();
    let mut logged = String::new();
    let mut answer_time = ANSWER_TIME;
    loop {
        let asked_at = Instant::now();
        let asked = questions.iter().map(async |(member, own)| {
            timeout(answer_time, ask(member, (own.to_string(), founder), tls.as_ref(), config)).await
        });
        let mut said = Vec::new();
        let mut answers = Vec::new();
        for ((member, own), answer) in questions.iter().zip(join_all(asked).await) {
            let answer = answer.unwrap_or_else(|_| Err("no answer in time".into()));
            said.push(match &answer {
                Ok(Answer { vacancy: JoinAnswer::Unmet { others, .. }, .. }) => format!(
                    "{member} has not met this founder, but all {} other members must say so. If one is down, start it. \
                     If members were added since, remove this member and add it again",
                    others.len()
                ),
                Ok(_) => format!("{member} knows no member at {own}: add it with `etcdctl member add`, after `member remove` if it is listed"),
                Err(why) => format!("{member}: {why}"),
            });
            answers.extend(answer);
        }
        if answers.is_empty() && asked_at.elapsed() >= answer_time {
            answer_time = (2 * answer_time).min(ASKING_TIME / 4);
        }
        let taken = match JoinAnswer::combine(&Vec::from_iter(answers.iter().map(|answer| answer.vacancy.clone()))) {
            JoinAnswer::Open(node, cluster_id) => {
                let is_of_it = |answer: &Answer| match answer.vacancy {
                    JoinAnswer::Open(_, id) | JoinAnswer::Unmet { place: (_, id), .. } => id == cluster_id,
                    JoinAnswer::Taken(_) | JoinAnswer::Unknown => false,
                };
                let Answer { cluster, hosts, .. } = answers.into_iter().find(is_of_it).expect("a member has said so");
                return Ok(JoinInfo { cluster, cluster_id, node: usize::from(node) as u64, hosts });
            }
            JoinAnswer::Taken(node) => Some(usize::from(node)),
            JoinAnswer::Unknown | JoinAnswer::Unmet { .. } => None,
        };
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

/// The address among `others` at which a node of the cluster of `config` answers, if one does soon.
///
/// Meanwhile this node, which has the address `own` and has not started, answers the same question
/// on its `listeners`. So nodes that ask at the same time find each other.
pub async fn find_initial_member(
    others: &[String],
    (own, listeners): (&str, &Listeners),
    config: &Options,
) -> Result<Option<String>, String> {
    if others.is_empty() {
        return Ok(None);
    }
    let tls = peer_tls(config, own)?;
    let until_found = async |other: &String| {
        while !ask(other, (own.into(), (0, 0)), tls.as_ref(), config).await.is_ok_and(|it| it.cluster == config.cluster)
        {
            sleep(PAUSE).await;
        }
        other.clone()
    };
    // On a slow link, a founder that accepts the connection in time answers much later.
    let ask_once = async |other: &String| {
        let stream = timeout(FOUNDERS_TIME, connect_by_name(other, config.serving.peer_source)).await.ok()?.ok()?;
        let answer = timeout(2 * ANSWER_TIME, ask_on(stream, other, (own.into(), (0, 0)), tls.as_ref())).await;
        (answer.ok()?.ok()?.cluster == config.cluster).then(|| other.clone())
    };
    let asked_once = async { tokio::join!(join_all(others.iter().map(ask_once)), sleep(FOUNDERS_TIME)).0 };
    tokio::select! {
        (found, ..) = select_all(others.iter().map(|other| Box::pin(until_found(other)))) => Ok(Some(found)),
        why = answer_before_start((own, listeners), config, tls.as_ref()) => Err(why),
        found = asked_once => Ok(found.into_iter().flatten().next()),
    }
}

/// Answers questions for a node that has not started, and so knows nothing. It returns only if it
/// cannot go on, with the reason.
async fn answer_before_start((own, listeners): (&str, &Listeners), config: &Options, tls: Option<&Tls>) -> String {
    let answer = async |stream: TcpStream| {
        let mut stream = match tls {
            Some(tls) => tls.accept_peer(stream).await.ok()?,
            None => Secured::plain(stream),
        };
        question_in(&read(&mut stream, Seal::NONE, HELLO_MAX).await.ok()?)?;
        let answer = Answer { vacancy: JoinAnswer::Unknown, cluster: config.cluster.clone(), hosts: BTreeMap::new() };
        write(&mut stream, &postcard::to_stdvec(&answer).ok()?).await.ok()
    };
    let callers = stream::unfold((), async |()| Some((listeners.accept().await.ok()?.0, ())));
    // A caller that stays silent must not keep its place for ever.
    callers.for_each_concurrent(CALLERS_MAX, async |stream| _ = timeout(ASKING_TIME / 4, answer(stream)).await).await;
    format!("cannot accept connections at {own}")
}

/// Waits until each of the other initial `members` has answered, and returns whether the cluster
/// is new to all of them. It returns false as soon as one shows that it is not.
///
/// This node has the address `own`, and the digest and the number in `founder`. It answers the
/// others on its `listeners` meanwhile. The result only ever withholds a bootstrap that the
/// operator has allowed: the rules of [`paxos_model::identity`] still apply to one that goes ahead.
pub async fn is_new_to_all(
    members: &[String],
    (own, listeners): (&str, &Listeners),
    founder: (u64, u64),
    config: &Options,
) -> Result<bool, String> {
    let tls = peer_tls(config, own)?;
    let is_new_to = async |member: &String| {
        // Only a member of a cluster knows a node at its own address.
        let of_itself = ask(member, (member.clone(), (0, 0)), tls.as_ref(), config).await?.vacancy;
        Ok(match ask(member, (own.into(), founder), tls.as_ref(), config).await?.vacancy {
            // The others were quicker, and are waiting for this node.
            JoinAnswer::Unmet { .. } => true,
            JoinAnswer::Unknown => of_itself == JoinAnswer::Unknown,
            JoinAnswer::Taken(_) | JoinAnswer::Open(..) => false,
        })
    };
    let until_answered = async |member: &String| {
        let mut logged = String::new();
        loop {
            let answer: Result<bool, String> =
                timeout(ASKING_TIME / 4, is_new_to(member)).await.unwrap_or_else(|_| Err("no answer in time".into()));
            match answer {
                Ok(is_new) => return is_new,
                Err(why) if why != logged => {
                    tracing::warn!(member, why, "the bootstrap waits until every initial member answers");
                    logged = why;
                }
                Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    };
    let answers = FuturesUnordered::from_iter(members.iter().map(until_answered));
    tokio::select! {
        is_new = answers.all(std::future::ready) => Ok(is_new),
        why = answer_before_start((own, listeners), config, tls.as_ref()) => Err(why),
    }
}
