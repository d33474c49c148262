//! The join protocol: a new node asks members, at their peer ports, for its cluster and its number.
//!
//! A join request is sent as the first frame of a connection, in place of a handshake. The answer
//! contains a [`paxos_consensus::identity::JoinAnswer`].

use crate::addresses::{Listeners, resolve_and_connect};
use crate::host::Stream;
use crate::identity::address_book::AddressBook;
use crate::identity::peer_disk_ids::PeerDiskIds;
use crate::options::{Options, split_host_port};
use crate::tls::{self, MaybeTlsStream, Tls};
use crate::wire::codec::Seal;
use crate::wire::tcp_frames::{HANDSHAKE_BYTES_MAX, read_frame, write_frame};
use futures_util::future::{join_all, select_all};
use futures_util::{StreamExt, stream};
use paxos_certificates::tls_errors::describe_io_error;
use paxos_consensus::identity::JoinAnswer;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The first field of a join request. A handshake has its protocol version in the same position,
/// and no protocol version has this value, so the receiver can tell the two apart.
const JOIN_REQUEST_TAG: u16 = u16::MAX;
/// The initial timeout for one member's answer. It doubles while no member answers in time.
const JOIN_ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two rounds of join requests.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a joining node keeps asking after it is told that its node number is already in use
/// with another disk. That answer may come from lagging members, which do not yet know that the
/// node was removed and added again under a new number.
const NODE_ID_TAKEN_RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node tries to join before it gives up.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// A node that restores a snapshot on its own first looks for other initial members that are
/// running. If none answers, it keeps looking for at least this long.
const INITIAL_MEMBER_SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How many join requests a node answers concurrently before it has started.
const CONCURRENT_JOIN_REQUESTS_MAX: usize = 16;

/// A member's answer to a join request.
#[derive(Serialize, Deserialize)]
struct JoinResponse {
    join_answer: JoinAnswer,
    cluster: String,
    /// The host name of each member, by node number. A member's TLS certificate must contain its
    /// host name.
    hosts: BTreeMap<u64, String>,
}

/// Identifies the sender of a join request as one of the initial members of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct InitialMemberId {
    /// The digest of the sender's list of initial members, or 0 if it is not one of them.
    members_digest: u64,
    /// The sender's node number in its list of initial members.
    number: u64,
}

impl InitialMemberId {
    /// Creates the ID of node `number` in the list of initial members that has `members_digest`.
    pub fn new(members_digest: u64, number: u64) -> InitialMemberId {
        InitialMemberId { members_digest, number }
    }
}

/// A join request. The fields are serialized in this order, which must not change.
#[derive(Serialize, Deserialize)]
pub(super) struct JoinRequest {
    /// The peer address to look up: the sender asks which member has this address.
    pub(super) address: String,
    /// The digest of the sender's list of initial members, or 0 if it is not one of them.
    members_digest: u64,
    /// The sender's node number in its list of initial members.
    number: u64,
}

impl JoinRequest {
    fn new(address: &str, sender: InitialMemberId) -> JoinRequest {
        JoinRequest { address: address.to_owned(), members_digest: sender.members_digest, number: sender.number }
    }

    /// Returns a request whose sender does not claim to be an initial member.
    fn anonymous(address: &str) -> JoinRequest {
        JoinRequest::new(address, InitialMemberId::new(0, 0))
    }
}

/// What a new node must know to join a running cluster.
#[derive(Debug)]
pub struct ClusterJoinParameters {
    /// The name of the cluster.
    pub cluster: String,
    /// The cluster ID.
    pub cluster_id: u64,
    /// The node number that the joining node must use.
    pub node: u64,
    /// The hosts of the members, by node number. Their certificates are checked against these
    /// hosts.
    pub hosts: BTreeMap<u64, String>,
}

/// Decodes `frame` as a join request. Returns `None` if it is something else.
pub(super) fn decode_join_request(frame: &[u8]) -> Option<JoinRequest> {
    let ((mark, question), rest): ((u16, JoinRequest), _) = postcard::take_from_bytes(frame).ok()?;
    (mark == JOIN_REQUEST_TAG && rest.is_empty()).then_some(question)
}

/// Returns this node's encoded answer to a join request.
pub(super) fn encode_join_response(request: &JoinRequest, book: &AddressBook, peer_disk_ids: &PeerDiskIds) -> Vec<u8> {
    let JoinRequest { address, members_digest, number } = request;
    let is_initial_member = *members_digest == peer_disk_ids.roster.initial_members_digest() && *members_digest != 0;
    let initial_member = is_initial_member.then(|| (*number as usize).into());
    let join_answer =
        peer_disk_ids.apply_identity_rule(|identity, view| identity.vacancy(address, initial_member, view));
    let own_host = peer_disk_ids
        .roster
        .expected_certificate_host(book.me.from, book)
        .or_else(|| Some(split_host_port(&peer_disk_ids.roster.own_address())?.0.to_owned()));
    let encode_with = |mut hosts: BTreeMap<u64, String>| {
        hosts.extend(own_host.clone().map(|host| (book.me.from, host)));
        let answer = JoinResponse { join_answer: join_answer.clone(), cluster: book.me.cluster.clone(), hosts };
        postcard::to_vec(&answer).expect("a join response should serialize, because it holds only plain data")
    };
    let whole = peer_disk_ids.tls.as_ref().map(|_| encode_with(peer_disk_ids.roster.expected_certificate_hosts(book)));
    // If the answer is too long with the hosts of the other members, omit them. The new node learns
    // them when this node dials it.
    whole.filter(|bytes| bytes.len() <= HANDSHAKE_BYTES_MAX).unwrap_or_else(|| encode_with(BTreeMap::new()))
}

fn load_peer_tls(config: &Options, own: &str) -> Result<Option<Tls>, String> {
    config.serving.peer_tls.clone().map(|(options, rules)| tls::open(config, &options, rules, 0, own)).transpose()
}

async fn send_join_request(
    member: &str,
    request: JoinRequest,
    tls: Option<&Tls>,
    config: &Options,
) -> Result<JoinResponse, String> {
    let stream = resolve_and_connect(member, config.serving.peer_source).await.map_err(|error| error.to_string())?;
    send_join_request_on_stream(stream, member, request, tls).await
}

async fn send_join_request_on_stream(
    stream: Stream,
    member: &str,
    request: JoinRequest,
    tls: Option<&Tls>,
) -> Result<JoinResponse, String> {
    let mut stream = match tls {
        Some(tls) => tls
            .connect(stream, &tls.accepted_peer_certificate_names(0, split_host_port(member).map(|(host, _)| host)))
            .await
            .map_err(|it| describe_io_error(&it))?,
        None => MaybeTlsStream::plain(stream),
    };
    let request = postcard::to_vec(&(JOIN_REQUEST_TAG, request))
        .expect("a join request should serialize, because it holds only plain data");
    write_frame(&mut stream, &request).await.map_err(|error| describe_io_error(&error))?;
    let answer = read_frame(&mut stream, Seal::NONE, HANDSHAKE_BYTES_MAX).await.ok();
    let not_a_node = "the server at this address does not answer the join request. Check that the server's TLS \
         settings match this node's, that the server accepts this node's peer certificate, and that it is not an \
         etcd server, which cannot be in one cluster with this node";
    answer.and_then(|answer| postcard::from_bytes(&answer).ok()).ok_or_else(|| not_a_node.into())
}

/// Asks the nodes at the addresses `members` for their cluster's name and ID, and for this node's
/// number. The members find that number by looking up `own`, this node's peer addresses, in their
/// member list. The connections use the peer certificates of `config`.
pub async fn fetch_join_parameters(
    members: &[String],
    own: &[String],
    initial_member: InitialMemberId,
    config: &Options,
) -> Result<ClusterJoinParameters, String> {
    let first = own.first().ok_or("cannot join a cluster, because this node has no peer address")?;
    let questions = Vec::from_iter(members.iter().flat_map(|member| own.iter().map(move |own| (member, own))));
    let tls = load_peer_tls(config, first)?;
    let begin = Instant::now();
    let mut logged = String::new();
    let mut answer_timeout = JOIN_ANSWER_TIMEOUT;
    loop {
        let asked_at = Instant::now();
        let asked = questions.iter().map(async |(member, own)| {
            timeout(
                answer_timeout,
                send_join_request(member, JoinRequest::new(own, initial_member), tls.as_ref(), config),
            )
            .await
        });
        let mut reasons = Vec::new();
        let mut answers = Vec::new();
        for ((member, own), answer) in questions.iter().zip(join_all(asked).await) {
            let answer = answer.unwrap_or_else(|_| Err("the join request got no answer in time".into()));
            reasons.push(match &answer {
                Ok(JoinResponse { join_answer: JoinAnswer::Unmet { others, .. }, .. }) => format!(
                    "{member} has never seen this initial member running, but this member may join only when all \
                     {} other members confirm that they have never seen it running either. If one of them is down, \
                     start it. If members were added since the bootstrap, remove this member and add it again",
                    others.len()
                ),
                Ok(_) => format!(
                    "{member} knows no member at {own} that is waiting to join: add it with `etcdctl member add`. If \
                     `etcdctl member list` already shows that address, run `etcdctl member remove` first"
                ),
                Err(why) => format!("{member}: {why}"),
            });
            answers.extend(answer);
        }
        if answers.is_empty() && asked_at.elapsed() >= answer_timeout {
            answer_timeout = (2 * answer_timeout).min(JOIN_TIMEOUT / 4);
        }
        let taken = match JoinAnswer::combine_member_answers(&Vec::from_iter(
            answers.iter().map(|answer| answer.join_answer.clone()),
        )) {
            JoinAnswer::Open(node, cluster_id) => {
                let is_from_that_cluster = |answer: &JoinResponse| match answer.join_answer {
                    JoinAnswer::Open(_, id) | JoinAnswer::Unmet { place: (_, id), .. } => id == cluster_id,
                    JoinAnswer::Taken(_) | JoinAnswer::Unknown => false,
                };
                let JoinResponse { cluster, hosts, .. } = answers
                    .into_iter()
                    .find(is_from_that_cluster)
                    .expect("an answer should have this cluster ID, because the ID was taken from the answers");
                return Ok(ClusterJoinParameters { cluster, cluster_id, node: usize::from(node) as u64, hosts });
            }
            JoinAnswer::Taken(node) => Some(usize::from(node)),
            JoinAnswer::Unknown | JoinAnswer::Unmet { .. } => None,
        };
        let reasons = reasons.join("; ");
        match taken {
            Some(node) if begin.elapsed() >= NODE_ID_TAKEN_RETRY_TIMEOUT => {
                return Err(format!(
                    "the member at {first}, node {node}, has already been bootstrapped on another data directory. \
                     If the disk with that data directory is not mounted, mount it. If the disk is lost, run \
                     `etcdctl member remove` and `etcdctl member add`, and start again"
                ));
            }
            _ if begin.elapsed() >= JOIN_TIMEOUT => return Err(format!("cannot join the cluster: {reasons}")),
            None if reasons != logged => tracing::warn!(why = reasons, "cannot join the cluster yet; asking again"),
            _ => {}
        }
        logged = reasons;
        sleep(JOIN_RETRY_INTERVAL).await;
    }
}

/// Looks for a running node of this node's cluster (the one named in `config`) at the addresses
/// `others`. Returns the address of such a node, or `None` if none answers within a few seconds.
///
/// Meanwhile this node answers join requests on its `listeners`, although it has not started, so
/// that two nodes that search at the same time find each other. `own` is this node's peer address.
pub async fn find_running_member(
    others: &[String],
    own: &str,
    listeners: &Listeners,
    config: &Options,
) -> Result<Option<String>, String> {
    if others.is_empty() {
        return Ok(None);
    }
    let tls = load_peer_tls(config, own)?;
    let until_found = async |other: &String| {
        while !send_join_request(other, JoinRequest::anonymous(own), tls.as_ref(), config)
            .await
            .is_ok_and(|it| it.cluster == config.cluster)
        {
            sleep(JOIN_RETRY_INTERVAL).await;
        }
        other.clone()
    };
    // Also ask each member once with a longer timeout for the answer than for the connection. On a
    // slow link, a member may accept the connection in time but answer much later.
    let ask_once = async |other: &String| {
        let stream = timeout(INITIAL_MEMBER_SEARCH_TIMEOUT, resolve_and_connect(other, config.serving.peer_source))
            .await
            .ok()?
            .ok()?;
        let answer = timeout(
            2 * JOIN_ANSWER_TIMEOUT,
            send_join_request_on_stream(stream, other, JoinRequest::anonymous(own), tls.as_ref()),
        )
        .await;
        (answer.ok()?.ok()?.cluster == config.cluster).then(|| other.clone())
    };
    let asked_once =
        async { tokio::join!(join_all(others.iter().map(ask_once)), sleep(INITIAL_MEMBER_SEARCH_TIMEOUT)).0 };
    tokio::select! {
        biased;
        (found, ..) = select_all(others.iter().map(|other| Box::pin(until_found(other)))) => Ok(Some(found)),
        why = answer_join_requests_before_start(own, listeners, config, tls.as_ref()) => Err(why),
        found = asked_once => Ok(found.into_iter().flatten().next()),
    }
}

/// Answers every join request with [`JoinAnswer::Unknown`], because this node has not started and
/// knows no members yet. Returns an error message when accepting a connection fails, and otherwise
/// runs for ever.
async fn answer_join_requests_before_start(
    own: &str,
    listeners: &Listeners,
    config: &Options,
    tls: Option<&Tls>,
) -> String {
    let answer = async |stream: Stream| {
        let mut stream = match tls {
            Some(tls) => tls.accept_peer(stream).await.ok()?,
            None => MaybeTlsStream::plain(stream),
        };
        decode_join_request(&read_frame(&mut stream, Seal::NONE, HANDSHAKE_BYTES_MAX).await.ok()?)?;
        let answer =
            JoinResponse { join_answer: JoinAnswer::Unknown, cluster: config.cluster.clone(), hosts: BTreeMap::new() };
        write_frame(&mut stream, &postcard::to_vec(&answer).ok()?).await.ok()
    };
    let callers = stream::unfold((), async |()| Some((listeners.accept_stream().await.ok()?.0, ())));
    // The timeout keeps a silent connection from counting against the limit on concurrent requests
    // for ever.
    callers
        .for_each_concurrent(CONCURRENT_JOIN_REQUESTS_MAX, async |stream| {
            _ = timeout(JOIN_TIMEOUT / 4, answer(stream)).await
        })
        .await;
    format!("cannot accept connections at this node's peer address {own}")
}
