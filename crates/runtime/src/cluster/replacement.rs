//! Admits a node that lost its disk and comes back with a new store.
//!
//! Such a node has forgotten its votes. Suppose that a write was chosen by its vote and that of one
//! other node out of three. If the node then formed a majority with the third node, the write would
//! be lost.
//!
//! The operator runs `node replace` at each other node, to tell it to expect a new store from this
//! peer, the *newcomer*. Each node still refuses the newcomer until one of these is certain:
//!
//! - *The admitting node* knows every value chosen before the new store existed. It proves this
//!   with a linearizable read that begins after the newcomer first contacts it.
//! - *The newcomer* knows all those values, as reported by its `/readyz`. It can catch up through
//!   other nodes that have already admitted it.
//!
//! So every majority that includes the newcomer has a node that knows the earlier writes. In a
//! cluster of two nodes, the other node voted for every chosen write, so it admits the newcomer at
//! once.

use crate::cluster::Member;
use crate::cluster::Members;
use crate::config::Config;
use crate::machine::Hosted;
use crate::node::{ClientAnswer, NodeHandle};
use crate::storage::identity::StoreId;
use crate::telemetry::log_throttle;
use crate::tls::{self, Tls};
use crate::transport::pins::Pins;
use crate::{Machine, Stored};
use paxos_client::no_answer;
use paxos_model::replica::Replica;
use paxos_model::replica::configuration::Configuration;
use paxos_model::replica::message::{Outcome, Request};
use serde_json::Value;
use stateright::actor::{Actor, Id, Out};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use ureq::tls::TlsConfig;

/// How long one attempt to become certain may take, in milliseconds.
const TIMEOUT_MS: u32 = 2000;
/// Asks a node whether it is ready. It answers within this time, and says why not.
const READY: &str = "/readyz?timeout_ms=1000";
/// The error code of a node that is up to date, but whose store a peer refuses.
const STORE_REFUSED: &str = "store_refused";
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// By what a node is known where it asks others over HTTP.
#[derive(Clone, Default)]
struct Asker {
    tls: Option<Arc<Tls>>,
    /// It needs one if the cluster has users.
    token: Option<String>,
}

/// Admits the new store of each peer that the operator has declared replaced, as soon as that is
/// safe. Runs until the task is aborted.
pub(crate) async fn run<M: Hosted>(pins: Arc<Pins>, node: NodeHandle<M>, members: Members) {
    let tls = pins.tls.clone();
    let mut newcomers = pins.newcomers();
    while let Ok(waiting) = newcomers.wait_for(|newcomers| !newcomers.is_empty()).await.map(|all| all.clone()) {
        let is_ready = is_ready(&node).await;
        for (peer, store) in waiting {
            if is_ready || newcomer_is_ready(members.all().remove(&peer), store, asker(&node, &tls).await).await {
                tracing::info!(peer, %store, "the new store of a replaced node is admitted");
                pins.clear(peer, store);
            } else {
                let why = format_args!(
                    "node {peer} was replaced and is back, and must wait until this node reaches a majority of the others. If these are \
                     lost for good, stop this node and run `node replace --accept-lost-writes`"
                );
                log_throttle::warn("not admitted yet", "newcomer", why);
            }
        }
        sleep(PAUSE).await;
    }
}

/// Whether this node answers a linearizable read that begins now.
async fn is_ready<M: Hosted>(node: &NodeHandle<M>) -> bool {
    let Ok(answer) = node.request(Request::Read(M::probe()), TIMEOUT_MS) else { return false };
    matches!(answer.await, Ok(ClientAnswer::Outcome(Outcome::Answer { .. })))
}

/// How this node is known now.
async fn asker<M: Hosted>(node: &NodeHandle<M>, tls: &Option<Arc<Tls>>) -> Asker {
    let applied = node.applied().await.ok();
    Asker { tls: tls.clone(), token: applied.and_then(|executor| executor.machine.token_of_nodes()) }
}

/// Whether the node that has the new `store` is ready.
async fn newcomer_is_ready(member: Option<Member>, store: StoreId, asker: Asker) -> bool {
    let Some(Member { store: address, .. }) = member.filter(|member| !member.store.is_empty()) else { return false };
    // In this order: the store that is named afterwards is the one that was ready.
    let ask = move || {
        is_up_to_date(&address, &asker).is_ok()
            && ask(&address, "/status", &asker).is_ok_and(|status| status["store"] == store.to_string())
    };
    tokio::task::spawn_blocking(ask).await.unwrap_or(false)
}

/// Asks `/readyz` whether the node at `address` has applied everything that was chosen before this
/// call. An error says why not.
///
/// The error code [`STORE_REFUSED`] counts as success: it means that the asked node is up to date,
/// but that some peer still refuses its new store. That peer may be the caller. Requiring status
/// 200 could therefore deadlock: the caller would wait for the asked node to be ready, and that
/// node would wait to be admitted.
fn is_up_to_date(address: &str, asker: &Asker) -> Result<(), String> {
    match get(address, READY, asker)? {
        (200, _) => Ok(()),
        (_, body) if body["code"] == STORE_REFUSED => Ok(()),
        (status, body) => Err(why_refused(status, &body)),
    }
}

/// Returns the body of an answer with status 200. An error says why there is none.
fn ask(address: &str, path: &str, asker: &Asker) -> Result<Value, String> {
    match get(address, path, asker)? {
        (200, body) => Ok(body),
        (status, body) => Err(why_refused(status, &body)),
    }
}

/// What an answer with another status than 200 says.
fn why_refused(status: u16, body: &Value) -> String {
    let why = body["error"].as_str().map(|why| why.trim_start_matches("not ready: "));
    why.map_or_else(|| format!("it answers with status {status}"), str::to_owned)
}

/// Sends a GET request to the node at `address`. Returns the status and the body of the answer.
fn get(address: &str, path: &str, asker: &Asker) -> Result<(u16, Value), String> {
    let schemes = asker.tls.as_ref().map_or_else(|| vec![("http", None)], |tls| tls.schemes());
    let mut answers =
        schemes.into_iter().map(|(scheme, tls)| get_by(scheme, tls, asker.token.as_deref(), address, path));
    let first = answers.next().unwrap_or_else(|| Err("there is no way to ask".into()));
    if first.is_ok() { first } else { answers.next().filter(Result::is_ok).unwrap_or(first) }
}

fn get_by(
    scheme: &str,
    tls: Option<TlsConfig>,
    token: Option<&str>,
    address: &str,
    path: &str,
) -> Result<(u16, Value), String> {
    let time = Duration::from_millis(u64::from(TIMEOUT_MS));
    // Neither a proxy of the environment nor a redirect may lead to another host.
    let config = ureq::Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    let config = config.timeout_global(Some(time)).tls_config(tls.unwrap_or_default());
    let agent = ureq::Agent::new_with_config(config.build());
    let mut request = agent.get(format!("{scheme}://{address}{path}"));
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let mut answer = request.call().map_err(|error| no_answer::in_words(&error, time))?;
    let body = answer.body_mut().read_json();
    Ok((answer.status().as_u16(), body.map_err(|error| format!("its answer is not that of a node: {error}"))?))
}

/// Checks that it is safe to tell the stopped node `index` that `peer` has a new store. `stored` is
/// the node's durable state, and `known` is the ID of the peer's old store. An error names the
/// violated rule and the remedy.
pub fn check(
    config: &Config,
    index: usize,
    peer: usize,
    known: StoreId,
    stored: Option<&Stored>,
) -> Result<(), String> {
    let decided = stored.map_or(0, |stored| stored.decided);
    let replica = Replica::<Machine>::new(Configuration::of_voters(config.nodes.len()), config.options());
    let state = replica.on_start(Id::from(index), &stored.cloned(), &mut Out::new());
    let token = state.executor.machine.token_of_nodes();
    let asker = &Asker { tls: tls::of_node(config, index)?.map(Arc::new), token };
    if ask(&config.nodes[peer].store, "/status", asker).is_ok_and(|status| status["store"] == known.to_string()) {
        return Err(format!("node {peer} runs, and still has the store that it always had"));
    }
    let others: Vec<usize> = (0..config.nodes.len()).filter(|other| ![index, peer].contains(other)).collect();
    for other in &others {
        let address = &config.nodes[*other].store;
        let status = ask(address, "/status", asker).map_err(|why| {
            format!("node {other} does not answer at {address} ({why}), and may be the only one that has some writes. Start it first")
        })?;
        let catch_up = format!("start node {index}, wait until /readyz answers 200 at node {other}, and stop it again");
        // Check that `other` is up to date. Its `/readyz` needs a quorum, but node `index` is
        // stopped and `peer` has lost its store. So ask `/readyz` only if the remaining nodes form
        // a majority. Otherwise, require that `other` is at most `config.window` decided slots
        // behind node `index`.
        if others.len() > config.nodes.len() / 2 {
            is_up_to_date(address, asker).map_err(|why| format!("node {other} is not ready ({why}): {catch_up}"))?;
        } else if status["decided"].as_u64().unwrap_or(0).saturating_add(config.window) < decided {
            return Err(format!("node {other} lacks writes that node {index} has: {catch_up}"));
        }
    }
    Ok(())
}
