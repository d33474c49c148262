//! `kv status`: queries and prints the status that each node reports.

use super::output;
use paxos_client::answer::{self, Failure};
use paxos_client::nodes::{Client, Endpoint};
use paxos_runtime::cluster::peer_client::reported_extra_timeout;
use serde_json::Value;
use std::thread;
use std::time::Duration;

/// The timeout for one status request, in milliseconds. A healthy node answers at once.
const STATUS_TIMEOUT_MS: u32 = 2000;
/// The columns of `kv status --table`. The columns from `role` to `applied` show the fields of
/// `/status` with the same names.
const COLUMNS: [&str; 8] = ["node", "address", "role", "leader", "decided", "applied", "ready", "error"];
/// The columns that `--wide` inserts before the `error` column.
const WIDE_COLUMNS: [&str; 3] = ["level", "revision", "compacted"];

/// Sends `GET path` to one node. `extra_timeout` is added to the usual timeout, for a cluster with
/// slow links or disks. `expected` checks that the answer has the right form.
pub(crate) fn get_from_node(
    client: &Client,
    endpoint: &Endpoint,
    path: &str,
    expected: fn(&Value) -> bool,
    extra_timeout: Duration,
) -> Result<Value, String> {
    let mut request = client.request("GET", path, expected);
    request.timeout_ms = client.timeout_ms.min(STATUS_TIMEOUT_MS + 1000 * extra_timeout.as_secs() as u32);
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
pub(crate) fn query_in_parallel<A: Sync, T: Send>(targets: &[A], query: impl Fn(&A) -> T + Sync) -> Vec<T> {
    let query = &query;
    thread::scope(|scope| {
        let answers: Vec<_> = targets.iter().map(|target| scope.spawn(move || query(target))).collect();
        answers
            .into_iter()
            .map(|answer| answer.join().expect("a thread that queries a node should not panic"))
            .collect()
    })
}

/// Fails if any nodes did not answer, or refused to answer.
fn fail_if_statuses_missing(silent: usize, nodes: usize) -> Result<(), Failure> {
    if silent == 0 {
        Ok(())
    } else {
        Err(Failure::Refused(format!("{silent} of {nodes} nodes do not report their status")))
    }
}

/// Prints a line for each endpoint: its address, and its status as JSON.
pub(crate) fn print_json_lines(client: &Client) -> Result<(), Failure> {
    let statuses = query_in_parallel(&client.endpoints, |endpoint| {
        get_from_node(client, endpoint, "/status", answer::is_status, Duration::ZERO)
    });
    let line = |(endpoint, status): (&Endpoint, &Result<Value, String>)| {
        format!("{} {}", endpoint.address, status.as_ref().map_or_else(String::clone, Value::to_string))
    };
    let lines: Vec<String> = client.endpoints.iter().zip(&statuses).map(line).collect();
    output::print_lines(lines.iter().map(String::as_str))?;
    fail_if_statuses_missing(statuses.iter().filter(|status| status.is_err()).count(), statuses.len())
}

/// The status of one node: a row of the table.
pub(crate) struct NodeStatus {
    /// The node's number, if it is known.
    pub(crate) number: Option<u64>,
    endpoint: Endpoint,
    pub(crate) status: Result<Value, String>,
}

impl NodeStatus {
    /// Fetches the status of the node at `endpoint`. If the node's number is not `expected`, the
    /// result holds an error instead of the status.
    fn fetch(client: &Client, endpoint: &Endpoint, expected: Option<u64>) -> NodeStatus {
        let mut status = get_from_node(client, endpoint, "/status", answer::is_status, Duration::ZERO);
        let found = status.as_ref().ok().and_then(|status| status["node"].as_u64());
        if let (Some(found), Some(expected)) = (found, expected)
            && found != expected
        {
            status = Err(format!("expected node {expected}, but node {found} answers at this address"));
        }
        NodeStatus { number: expected.or(found), endpoint: endpoint.clone(), status }
    }

    /// Fetches the node's health samples, which also say whom it serves.
    pub(crate) fn fetch_vitals(&self, client: &Client) -> Result<Value, String> {
        let status = get_from_node(client, &self.endpoint, "/status?vitals=true", answer::is_status, Duration::ZERO);
        status.map(|mut status| status["vitals"].take())
    }

    /// Checks whether the node is ready. The error says why it is not.
    fn check_ready(&self, client: &Client) -> Result<(), String> {
        let extra_timeout = reported_extra_timeout(self.status.as_ref().map_err(String::clone)?);
        get_from_node(client, &self.endpoint, "/readyz", answer::is_ready, extra_timeout).map(|_| ())
    }

    /// Returns the node's number as a table cell, or `-` if the number is unknown.
    pub(crate) fn node_id_cell(&self) -> String {
        self.number.map_or("-".to_owned(), |number| number.to_string())
    }

    /// Returns the node's address, without the scheme, as a table cell.
    pub(crate) fn address_cell(&self) -> String {
        self.endpoint.address.split("://").last().unwrap_or_default().to_owned()
    }

    fn table_cells(&self, ready: &Result<(), String>, wide: bool) -> Vec<String> {
        let text = |value: &Value| match value {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let field = |name: &&str| text(self.status.as_ref().map_or(&Value::Null, |status| &status[*name]));
        let mut cells = vec![self.node_id_cell(), self.address_cell()];
        cells.extend(COLUMNS[2..6].iter().map(field));
        // For compatibility with existing programs, the field `role` of `/status` never says
        // `learner`. A learner sets the separate field `learner` instead.
        if self.status.as_ref().is_ok_and(|status| status["learner"] == true && status["role"] != "leader") {
            cells[2] = "learner".into();
        }
        cells.push(if ready.is_ok() { "yes" } else { "no" }.to_owned());
        if wide {
            cells.push(text(self.status.as_ref().map_or(&Value::Null, |status| &status["level"]["present"])));
            cells.extend(WIDE_COLUMNS[1..].iter().map(field));
        }
        cells.push(self.error_cell(ready));
        cells
    }

    /// Returns the text of the `error` column: why the node is not ready, and why it rejects
    /// connections with any of its peers.
    fn error_cell(&self, ready: &Result<(), String>) -> String {
        let refuses = self.status.as_ref().ok().and_then(|status| status["refuses"].as_array());
        let refuses = refuses.into_iter().flatten().filter_map(|peer| peer["why"].as_str());
        ready.as_ref().err().map(String::as_str).into_iter().chain(refuses).collect::<Vec<_>>().join("; ")
    }
}

/// Returns the number and the address of each member, according to the first node that answered.
fn members_from_statuses(client: &Client, nodes: &[NodeStatus]) -> Vec<(u64, String)> {
    member_ids_and_addresses(client, nodes.iter().filter_map(|node| node.status.as_ref().ok()))
}

/// Returns the number and the address of each member, from the first status that lists members.
pub(crate) fn member_ids_and_addresses<'a>(
    client: &Client,
    mut statuses: impl Iterator<Item = &'a Value>,
) -> Vec<(u64, String)> {
    let listed = statuses.find_map(|status| status["members"].as_array());
    let member = |member: &Value| Some((member["node"].as_u64()?, client.member(member["store"].as_str()?)));
    listed.into_iter().flatten().filter_map(member).collect()
}

/// Queries every member of the cluster, and every endpoint that is not a member.
pub(crate) fn query_every_node(client: &Client) -> Vec<NodeStatus> {
    let mut nodes = query_in_parallel(&client.endpoints, |endpoint| NodeStatus::fetch(client, endpoint, None));
    let mut others = Vec::new();
    for (number, address) in members_from_statuses(client, &nodes) {
        if let Some(silent) = nodes.iter_mut().find(|node| node.number.is_none() && node.endpoint.address == address) {
            silent.number = Some(number);
        } else if !nodes.iter().any(|node| node.number == Some(number)) {
            others.push((number, client.endpoint(&address)));
        }
    }
    nodes.extend(query_in_parallel(&others, |(number, endpoint)| NodeStatus::fetch(client, endpoint, Some(*number))));
    // Two endpoints may be addresses of the same node, which gets only one row.
    nodes.sort_by_key(|node| (node.number.is_none(), node.number));
    nodes.dedup_by(|later, first| later.number.is_some() && later.number == first.number);
    nodes
}

/// Prints a table with a row for each node.
pub(crate) fn print_table(client: &Client, wide: bool) -> Result<(), Failure> {
    let nodes = query_every_node(client);
    let more: &[&str] = if wide { &WIDE_COLUMNS } else { &[] };
    let mut rows = vec![[&COLUMNS[..7], more, &COLUMNS[7..]].concat().into_iter().map(str::to_owned).collect()];
    let ready = query_in_parallel(&nodes, |node| node.check_ready(client));
    // Fetch the statuses again. A node may have become ready since the first query, and its row
    // would then show `ready` beside an outdated status.
    let nodes = query_in_parallel(&nodes, |node| NodeStatus::fetch(client, &node.endpoint, node.number));
    rows.extend(nodes.iter().zip(&ready).map(|(node, ready)| node.table_cells(ready, wide)));
    output::print_lines(output::format_table(&rows).iter().map(String::as_str))?;
    require_all_nodes_answered(&nodes)
}

/// Fails if any node did not answer.
pub(crate) fn require_all_nodes_answered(nodes: &[NodeStatus]) -> Result<(), Failure> {
    fail_if_statuses_missing(nodes.iter().filter(|node| node.status.is_err()).count(), nodes.len())
}
