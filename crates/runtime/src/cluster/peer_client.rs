//! A blocking HTTP client with which one node queries other nodes at their client addresses.

use crate::host;
use crate::options::TlsMode;
use crate::tls::Tls;
use paxos_client::no_answer;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use ureq::Agent;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A node on slow links or disks reports in `/status` how much time it adds to its timeouts. A
/// reported value is capped at this duration.
const EXTRA_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The credentials and the timeout with which a node queries other nodes over HTTP.
#[derive(Clone, Default)]
pub struct PeerClient {
    /// `None` if connections to peers are not encrypted.
    pub tls: Option<Arc<Tls>>,
    /// The bearer token, which is required if the cluster has users.
    pub token: Option<String>,
    /// Extra time that is added to the timeout of each request, for slow links and disks.
    pub allowance: Duration,
}

/// Returns the extra time that a node adds to its timeouts because of slow links and disks.
/// `status` is the JSON body of that node's response to `GET /status`.
pub fn reported_extra_timeout(status: &Value) -> Duration {
    Duration::from_millis(status["allowance_ms"].as_u64().unwrap_or(0)).min(EXTRA_TIMEOUT_MAX)
}

impl PeerClient {
    /// Returns the timeout of a request. It is rounded down to whole seconds, because error
    /// messages show it.
    fn timeout(&self) -> Duration {
        REQUEST_TIMEOUT + Duration::from_secs(self.allowance.as_secs())
    }
}

/// Sends a GET request, and returns the body if the status is 200. Otherwise returns the reason.
pub fn ask(address: &str, path: &str, client: &PeerClient) -> Result<Value, String> {
    match get(address, path, client)? {
        PeerResponse { status: 200, body } => Ok(body),
        PeerResponse { status, body } => Err(error_message(status, &body)),
    }
}

/// Returns the error message of a response whose status is not 200.
pub fn error_message(status: u16, body: &Value) -> String {
    body["error"].as_str().map_or_else(|| format!("the node answers with HTTP status {status}"), str::to_owned)
}

/// A node's answer to an HTTP request.
pub struct PeerResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body, as JSON.
    pub body: Value,
}

/// Sends a GET request to the node at `address`. Returns the status and the body of the answer.
pub fn get(address: &str, path: &str, client: &PeerClient) -> Result<PeerResponse, String> {
    if host::is_simulated() {
        return Err("HTTP requests between nodes are not simulated".into());
    }
    // Disable proxies and redirects, so that the request cannot go to another host.
    let config = || {
        let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
        config.timeout_global(Some(client.timeout()))
    };
    let get_with_scheme = |scheme: &str, agent: Agent| get_url(&agent, &format!("{scheme}://{address}{path}"), client);
    let plain = || get_with_scheme("http", Agent::new_with_config(config().build()));
    let Some(tls) = client
        .tls
        .as_ref()
        .filter(|tls| tls.client_tls_mode() != TlsMode::Off && !tls.rules().queries_peers_without_tls)
    else {
        return plain();
    };
    match get_with_scheme("https", tls.new_https_client(address, config())) {
        Err(why) if tls.client_tls_mode() == TlsMode::Optional => plain().or(Err(why)),
        answer => answer,
    }
}

fn get_url(agent: &Agent, url: &str, client: &PeerClient) -> Result<PeerResponse, String> {
    let mut request = agent.get(url);
    if let Some(token) = &client.token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let mut answer = request.call().map_err(|error| no_answer::in_words(&error, client.timeout()))?;
    let body = answer.body_mut().read_json();
    let body = body.map_err(|error| format!("the node's answer cannot be read as JSON: {error}"))?;
    Ok(PeerResponse { status: answer.status().as_u16(), body })
}
