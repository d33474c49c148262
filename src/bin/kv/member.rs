//! `kv member`: lists and changes the members of the cluster.
//!
//! Each command specifies a target state, so it is safe to repeat after an interruption.

use super::cli::{MemberSubcommand, MembershipChangeOptions};
use super::output;
use super::status::{NodeStatus, query_every_node};
use paxos::join_command::certs_command;
use paxos_client::answer::Failure;
use paxos_client::nodes::Client;
use serde_json::{Map, Value, json};

fn is_members_response(body: &Value) -> bool {
    body["members"].is_array()
}

fn is_membership_change_response(body: &Value) -> bool {
    body["may_fail"].is_object()
}

pub(crate) fn run(client: &Client, task: MemberSubcommand) -> Result<(), Failure> {
    match task {
        MemberSubcommand::List => print_members(client),
        MemberSubcommand::Add { address, http, learner, options } => {
            let role = if learner { "learner" } else { "voter" };
            let body = [("rpc", Some(json!(address))), ("http", http.map(Value::from)), ("role", Some(json!(role)))];
            request_membership_change(client, "POST", "/members", body.into(), &options)
        }
        MemberSubcommand::Replace { node, address, http, options } => {
            let body =
                [("rpc", Some(json!(address))), ("http", http.map(Value::from)), ("replaces", Some(json!(node)))];
            request_membership_change(client, "POST", "/members", body.into(), &options)
        }
        MemberSubcommand::Promote { node, options } => {
            update_member(client, node, [("role", Some(json!("voter")))].into(), &options)
        }
        MemberSubcommand::Demote { node, options } => {
            update_member(client, node, [("role", Some(json!("learner")))].into(), &options)
        }
        MemberSubcommand::SetAddress { node, address, http, options } => update_member(
            client,
            node,
            [("rpc", Some(json!(address))), ("http", http.map(Value::from))].into(),
            &options,
        ),
        MemberSubcommand::Remove { node, options } => {
            request_membership_change(client, "DELETE", &format!("/members/{node}"), Vec::new(), &options)
        }
    }
}

/// The fields of a request body. Fields without a value are omitted.
type RequestBodyFields = Vec<(&'static str, Option<Value>)>;

fn update_member(
    client: &Client,
    node: u64,
    fields: RequestBodyFields,
    options: &MembershipChangeOptions,
) -> Result<(), Failure> {
    request_membership_change(client, "PUT", &format!("/members/{node}"), fields, options)
}

/// Requests a membership change, prints the next steps, and with `--wait` waits until the change is
/// complete.
fn request_membership_change(
    client: &Client,
    method: &'static str,
    path: &str,
    fields: RequestBodyFields,
    options: &MembershipChangeOptions,
) -> Result<(), Failure> {
    let mut request = client.request(method, path, is_membership_change_response);
    for (name, is_set) in [("dry_run", options.dry_run), ("force", options.force)] {
        if is_set {
            request.add_parameter(&format!("{name}=true"));
        }
    }
    let fields: Map<String, Value> =
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    if !fields.is_empty() {
        request.body = json!(fields).to_string();
    }
    let changed = client.repeat(request).map_err(|why| if options.dry_run { why.without_effect() } else { why })?;
    output::print(&changed.to_string())?;
    if let Some(state) = changed["initial_cluster_state"].as_str() {
        output::print_to_stderr(&format!(
            "start paxos-etcd at the new member's address, on an empty data directory and with --initial-cluster-state {state}. \
             The Compose file and the Helm chart already set this option"
        ));
    } else if let Some(command) = changed["command"].as_str() {
        let has_tls = command.ends_with(" FILE");
        if let (true, Some(node)) = (has_tls, changed["node"].as_u64()) {
            let addresses: Vec<&str> = ["rpc", "http"].iter().filter_map(|name| fields.get(*name)?.as_str()).collect();
            output::print_to_stderr(&format!(
                "make the new node's certificate with: {}",
                certs_command(None, node, &addresses)
            ));
            output::print_to_stderr(
                "run this command in the directory that has tls/ca.key, or name the CA's directory with --into. CONFIG is the cluster's configuration \
                 file. Then copy the new node's certificate and key, ca.pem and revoked.pem to its host",
            );
        }
        output::print_to_stderr(&format!("start the new node with: {command}"));
        output::print_to_stderr(
            "before you run that command, set --data to the new node's data directory: the path shown is an example",
        );
        if has_tls {
            output::print_to_stderr(
                "replace FILE with the path of a configuration file on that host that sets `tls`, such as a copy of \
                 the other nodes' configuration",
            );
        }
    }
    if options.wait && !options.dry_run {
        wait_for_membership_change(client, &changed["node"])?;
    }
    Ok(())
}

/// Waits until no membership change is in progress, and `node` has reached its target role.
fn wait_for_membership_change(client: &Client, node: &Value) -> Result<(), Failure> {
    let mut has_noted = false;
    loop {
        let answer = client.poll(client.request("GET", "/members?settled=true", is_members_response))?;
        let member = answer["members"].as_array().into_iter().flatten().find(|member| member["node"] == *node);
        // The field `then` is the role that the member will get once it has caught up.
        let target_role = member.map_or(&Value::Null, |member| &member["then"]);
        if answer["complete"] == true && target_role.is_null() {
            return Ok(());
        }
        if !has_noted && !target_role.is_null() {
            output::print_to_stderr(&format!(
                "waiting for node {node} to catch up with the log; start that node if it is not running"
            ));
            has_noted = true;
        }
    }
}

/// Prints a table of the members, with their replicated configuration and the status that each
/// reports.
fn print_members(client: &Client) -> Result<(), Failure> {
    let answer = client.read(client.request("GET", "/members", is_members_response))?;
    let nodes = query_every_node(client);
    let decided = |node: &NodeStatus| node.status.as_ref().ok().and_then(|status| status["decided"].as_u64());
    let max_decided = nodes.iter().filter_map(decided).max().unwrap_or(0);
    let columns = ["node", "role", "then", "rpc", "http", "store", "behind", "version"];
    let mut rows = vec![columns.map(str::to_owned).to_vec()];
    for member in answer["members"].as_array().into_iter().flatten() {
        let node = nodes.iter().find(|node| node.number.is_some() && node.number == member["node"].as_u64());
        let text = |value: &Value| match value {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let mut row: Vec<String> = columns[..6].iter().map(|column| text(&member[*column])).collect();
        let behind = node.and_then(decided).map(|decided| (max_decided - decided).to_string());
        row.push(behind.unwrap_or_else(|| "no answer".into()));
        let version = node.and_then(|node| node.status.as_ref().ok()).map(|status| text(&status["version"]));
        row.push(version.unwrap_or_else(|| "-".into()));
        rows.push(row);
    }
    output::print_lines(output::format_table(&rows).iter().map(String::as_str))
}
