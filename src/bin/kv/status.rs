//! `kv status`: queries and prints the status that each node reports.

use super::output;
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::{Client, Endpoint};
use paxos_runtime::cluster::peer_client::allowance_in;
use serde_json::Value;
use std::thread;
use std::time::Duration;

/// The timeout for one status request, in milliseconds. A healthy node answers at once.
const STATUS_TIMEOUT_MS: u32 = 2000;
/// The columns of the table. Those from the third to the sixth are fields of `/status`.
const COLUMNS: [&str; 8] = ["node", "address", "role", "leader", "decided", "applied", "ready", "error"];
/// The columns that `--wide` puts before the last one.
const WIDE_COLUMNS: [&str; 3] = ["level", "revision", "compacted"];

/// Sends `GET path` to one node. A slow cluster gets its `allowance` on top of the usual time.
pub(crate) fn ask(
    client: &Client,
    endpoint: &Endpoint,
    path: &str,
    expected: fn(&Value) -> bool,
    allowance: Duration,
) -> Result<Value, String> {
    let mut request = client.request("GET", path, expected);
    request.timeout_ms = client.timeout_ms.min(STATUS_TIMEOUT_MS + 1000 * allowance.as_secs() as u32);
    endpoint.ask(&request).map_err(|failure| match failure {
        Failure::Refused(why)
        | Failure::Declined(why)
        | Failure::Usage(why)
        | Failure::Unknown(why)
        | Failure::SessionLost(why) => why,
        Failure::Conflict(entry) => entry.to_string(),
    })
}

/// Calls `query` for each element of `targets`, in parallel.
pub(crate) fn in_parallel<A: Sync, T: Send>(targets: &[A], query: impl Fn(&A) -> T + Sync) -> Vec<T> {
    let query = &query;
    thread::scope(|scope| {
        let answers: Vec<_> = targets.iter().map(|one| scope.spawn(move || query(one))).collect();
        answers.into_iter().map(|answer| answer.join().expect("no question panics")).collect()
    })
}

/// Fails if any nodes did not answer, or refused to answer.
fn require_no_silent_nodes(silent: usize, nodes: usize) -> Result<(), Failure> {
    if silent == 0 {
        Ok(())
    } else {
        Err(Failure::Refused(format!("{silent} of {nodes} nodes do not report their status")))
    }
}

/// Prints a line for each endpoint: its address, and its status as JSON.
pub(crate) fn lines(client: &Client) -> Result<(), Failure> {
    let statuses =
        in_parallel(&client.endpoints, |endpoint| ask(client, endpoint, "/status", answer::is_status, Duration::ZERO));
    let line = |(endpoint, status): (&Endpoint, &Result<Value, String>)| {
        format!("{} {}", endpoint.address, status.as_ref().map_or_else(String::clone, Value::to_string))
    };
    let lines: Vec<String> = client.endpoints.iter().zip(&statuses).map(line).collect();
    output::print_lines(lines.iter().map(String::as_str))?;
    require_no_silent_nodes(statuses.iter().filter(|status| status.is_err()).count(), statuses.len())
}

/// The status of one node: a row of the table.
pub(crate) struct NodeStatus {
    /// The node's number, if it is known.
    pub(crate) number: Option<u64>,
    endpoint: Endpoint,
    pub(crate) status: Result<Value, String>,
}

impl NodeStatus {
    /// Asks the node at `endpoint`, which should have the number `expected`.
    fn ask(client: &Client, endpoint: &Endpoint, expected: Option<u64>) -> NodeStatus {
        let mut status = ask(client, endpoint, "/status", answer::is_status, Duration::ZERO);
        let found = status.as_ref().ok().and_then(|status| status["node"].as_u64());
        if let (Some(found), Some(expected)) = (found, expected)
            && found != expected
        {
            status = Err(format!("node {found} answers at this address"));
        }
        NodeStatus { number: expected.or(found), endpoint: endpoint.clone(), status }
    }

    /// Checks whether the node is ready. The error says why it is not.
    fn ready(&self, client: &Client) -> Result<(), String> {
        let allowance = allowance_in(self.status.as_ref().map_err(String::clone)?);
        ask(client, &self.endpoint, "/readyz", answer::is_ready, allowance).map(|_| ())
    }

    /// Returns the node's number and address as table cells.
    pub(crate) fn name(&self) -> [String; 2] {
        let number = self.number.map_or("-".to_owned(), |number| number.to_string());
        [number, self.endpoint.address.split("://").last().unwrap_or_default().to_owned()]
    }

    fn cells(&self, ready: &Result<(), String>, wide: bool) -> Vec<String> {
        let text = |value: &Value| match value {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let field = |name: &&str| text(self.status.as_ref().map_or(&Value::Null, |status| &status[*name]));
        let mut cells = self.name().to_vec();
        cells.extend(COLUMNS[2..6].iter().map(field));
        // The JSON field `role` keeps the three values that existing programs know, so learners are
        // reported in a separate field.
        if self.status.as_ref().is_ok_and(|status| status["learner"] == true && status["role"] != "leader") {
            cells[2] = "learner".into();
        }
        cells.push(if ready.is_ok() { "yes" } else { "no" }.to_owned());
        if wide {
            cells.push(text(self.status.as_ref().map_or(&Value::Null, |status| &status["level"]["present"])));
            cells.extend(WIDE_COLUMNS[1..].iter().map(field));
        }
        cells.push(self.notes(ready));
        cells
    }

    /// Returns the text of the `error` column: why the node is not ready, and which peers it
    /// refuses.
    fn notes(&self, ready: &Result<(), String>) -> String {
        let refuses = self.status.as_ref().ok().and_then(|status| status["refuses"].as_array());
        let refuses = refuses.into_iter().flatten().filter_map(|peer| peer["why"].as_str());
        ready.as_ref().err().map(String::as_str).into_iter().chain(refuses).collect::<Vec<_>>().join("; ")
    }
}

/// Returns the number and the address of each member, according to the first node that answered.
fn members(client: &Client, nodes: &[NodeStatus]) -> Vec<(u64, String)> {
    members_in(client, nodes.iter().filter_map(|node| node.status.as_ref().ok()))
}

/// Returns the number and the address of each member, from the first status that lists members.
pub(crate) fn members_in<'a>(client: &Client, mut statuses: impl Iterator<Item = &'a Value>) -> Vec<(u64, String)> {
    let listed = statuses.find_map(|status| status["members"].as_array());
    let member = |member: &Value| Some((member["node"].as_u64()?, client.member(member["store"].as_str()?)));
    listed.into_iter().flatten().filter_map(member).collect()
}

/// Queries every member of the cluster, and every endpoint that is not a member.
pub(crate) fn query_every_node(client: &Client) -> Vec<NodeStatus> {
    let mut nodes = in_parallel(&client.endpoints, |endpoint| NodeStatus::ask(client, endpoint, None));
    let mut others = Vec::new();
    for (number, address) in members(client, &nodes) {
        if let Some(silent) = nodes.iter_mut().find(|node| node.number.is_none() && node.endpoint.address == address) {
            silent.number = Some(number);
        } else if !nodes.iter().any(|node| node.number == Some(number)) {
            others.push((number, client.endpoint(&address)));
        }
    }
    nodes.extend(in_parallel(&others, |(number, endpoint)| NodeStatus::ask(client, endpoint, Some(*number))));
    // Two endpoints may be addresses of the same node, which gets only one row.
    nodes.sort_by_key(|node| (node.number.is_none(), node.number));
    nodes.dedup_by(|later, first| later.number.is_some() && later.number == first.number);
    nodes
}

/// Prints a table with a row for each node.
pub(crate) fn table(client: &Client, wide: bool) -> Result<(), Failure> {
    let nodes = query_every_node(client);
    let more: &[&str] = if wide { &WIDE_COLUMNS } else { &[] };
    let mut rows = vec![[&COLUMNS[..7], more, &COLUMNS[7..]].concat().into_iter().map(str::to_owned).collect()];
    let ready = in_parallel(&nodes, |node| node.ready(client));
    // Query the status again, so that the row of a ready node is not older than its readiness.
    let nodes = in_parallel(&nodes, |node| NodeStatus::ask(client, &node.endpoint, node.number));
    rows.extend(nodes.iter().zip(&ready).map(|(node, ready)| node.cells(ready, wide)));
    output::print_lines(output::table(&rows).iter().map(String::as_str))?;
    require_all_answered(&nodes)
}

/// Fails if any node did not answer.
pub(crate) fn require_all_answered(nodes: &[NodeStatus]) -> Result<(), Failure> {
    require_no_silent_nodes(nodes.iter().filter(|node| node.status.is_err()).count(), nodes.len())
}
