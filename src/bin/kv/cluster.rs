//! `kv config`, `kv upgrade` and `kv leader`: the commands that affect the whole cluster.

use super::output;
use super::status::{member_ids_and_addresses, query_every_node, require_all_nodes_answered};
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::{Map, Value};

fn is_config_response(body: &Value) -> bool {
    body["settings"].is_object()
}

fn is_upgrade_response(body: &Value) -> bool {
    body["level"].is_u64()
}

fn is_leader_move_response(body: &Value) -> bool {
    body["leader"].is_u64()
}

/// Prints the settings that all nodes have in common.
pub(crate) fn print_settings(client: &Client) -> Result<(), Failure> {
    let config = client.read(client.request("GET", "/config", is_config_response))?;
    output::print(&config.to_string())?;
    Ok(())
}

/// Changes cluster-wide settings. The request is idempotent, so if a node fails, the request is
/// retried at the next node.
pub(crate) fn change_settings(client: &Client, settings: Vec<(String, u64)>) -> Result<(), Failure> {
    let mut request = client.request("PUT", "/config", is_config_response);
    let mut fields = Map::new();
    for (name, value) in settings {
        if fields.insert(name.clone(), value.into()).is_some() {
            return Err(Failure::Usage(format!("the setting {name} is given twice")));
        }
    }
    request.body = Value::from(fields).to_string();
    output::print(&client.repeat(request)?.to_string())?;
    Ok(())
}

/// Prints each node's version, its current feature level, and the highest level that it supports.
pub(crate) fn print_versions(client: &Client) -> Result<(), Failure> {
    let nodes = query_every_node(client);
    let mut rows = vec![["node", "address", "version", "level", "supports"].map(str::to_owned).to_vec()];
    for node in &nodes {
        let cells = match &node.status {
            Ok(status) => [
                status["version"].as_str().unwrap_or("-").to_owned(),
                status["level"]["present"].to_string(),
                status["level"]["supported"].to_string(),
            ],
            Err(_) => ["-"; 3].map(str::to_owned),
        };
        rows.push([node.node_id_cell(), node.address_cell()].into_iter().chain(cells).collect());
    }
    output::print_lines(output::format_table(&rows).iter().map(String::as_str))?;
    require_all_nodes_answered(&nodes)
}

/// Finishes an upgrade by raising the cluster's feature level (protocol version). This cannot be
/// undone.
pub(crate) fn finish_upgrade(client: &Client) -> Result<(), Failure> {
    let upgraded = client.once(client.request("POST", "/upgrade", is_upgrade_response))?;
    output::print(&upgraded.to_string())?;
    Ok(())
}

/// Asks the leader to transfer the leadership to `node`. If `node` is `None`, the leader chooses
/// its successor.
pub(crate) fn move_leader(client: &Client, node: Option<u64>) -> Result<(), Failure> {
    let status = client.read(client.request("GET", "/status", paxos_client::answer::is_status))?;
    let leader = status["leader"].as_u64().ok_or_else(|| Failure::Refused("the cluster has no leader".into()))?;
    let found =
        member_ids_and_addresses(client, [&status].into_iter()).into_iter().find(|(number, _)| *number == leader);
    let (_, address) =
        found.ok_or_else(|| Failure::Refused(format!("node {leader} is the leader, but its address is not known")))?;
    let path = node.map_or("/leader".to_owned(), |node| format!("/leader?node={node}"));
    let moved = client.endpoint(&address).ask(&client.request("POST", &path, is_leader_move_response))?;
    output::print(&moved.to_string())?;
    Ok(())
}
