//! `kv doctor`: queries all nodes, and prints the cluster's problems with their remedies.

use super::accept;
use super::output::{self, ErrorExit};
use super::status::{get_from_node, member_ids_and_addresses, query_in_parallel};
use paxos::diagnosis::{self, Answer, Diagnosis, Finding, Severity};
use paxos::join_command::with_installed_binary_names;
use paxos_client::answer;
use paxos_client::nodes::Client;
use paxos_runtime::cluster::peer_client::reported_extra_timeout;
use std::collections::BTreeMap;
use std::time::Duration;

/// Fetches the status of each endpoint, and of every member that those statuses list. If two
/// addresses report the same node number, both answers are kept, whereas `kv status` keeps one.
fn query_all_nodes(client: &Client) -> Vec<Answer> {
    let mut nodes_by_address: BTreeMap<_, _> = client.endpoints.iter().map(|it| (it.address.clone(), None)).collect();
    let mut answers = Vec::new();
    // The time that the nodes add to their own timeouts because of slow links or disks.
    let mut extra_timeout = Duration::ZERO;
    // A lagging endpoint may not know all members, so several rounds may be needed. Each round
    // queries all nodes again, so that the answers are equally fresh.
    for _ in 0..3 {
        answers = query_in_parallel(&Vec::from_iter(nodes_by_address.clone()), |(address, node)| {
            let endpoint = client.endpoint(address);
            let status = get_from_node(client, &endpoint, diagnosis::STATUS_PATH, answer::is_status, extra_timeout);
            Answer { node: *node, address: address.clone(), status }
        });
        let mut statuses: Vec<_> = answers.iter().filter_map(|answer| answer.status.as_ref().ok()).collect();
        statuses.sort_by_key(|status| status["applied"].as_u64());
        let needed = statuses.iter().copied().map(reported_extra_timeout).max().unwrap_or_default();
        // A node that did not answer may be alive, but slow to reach over a saturated network link.
        // If the other nodes report longer timeouts than this round used, query again with the
        // longer timeout.
        let needs_more_time = statuses.len() < answers.len() && extra_timeout.as_secs() == 0 && needed.as_secs() > 0;
        extra_timeout = needed;
        let members = statuses.into_iter().flat_map(|status| member_ids_and_addresses(client, [status].into_iter()));
        nodes_by_address.extend(members.map(|(node, address)| (address, Some(node))));
        answers.iter_mut().for_each(|answer| answer.node = nodes_by_address[&answer.address]);
        if nodes_by_address.len() == answers.len() && !needs_more_time {
            break;
        }
    }
    answers
}

pub(crate) fn run(client: &Client, json: bool, accepted: &[&str]) -> Result<(), ErrorExit> {
    let diagnosis = Diagnosis::with_accepted_findings(query_all_nodes(client), accepted);
    let mut lines = vec![diagnosis.summary.clone()];
    for Finding { severity, code, title, detail, remedy, .. } in &diagnosis.findings {
        let is_accepted = accepted.contains(code);
        let label = match severity {
            _ if is_accepted => "accepted",
            Severity::Critical => "CRITICAL",
            Severity::Warning => "WARNING",
            Severity::Note => "note",
        };
        lines.extend([String::new(), format!("{label}: {title}")]);
        for text in [format!("  {detail}"), format!("  Remedy: {remedy} (In the runbook: {code})")] {
            // Start a new line for each sentence that begins with "If". Escape the text first, so
            // that a line break in a node's answer cannot forge a line of the report.
            lines.extend(output::escape_for_terminal(&text).replace(". If ", ".\n    If ").lines().map(String::from));
        }
        if !is_accepted && *severity != Severity::Note {
            lines.extend(accept::accept_flag_hint(code));
        }
    }
    if json {
        output::print(
            &serde_json::to_string(&diagnosis)
                .expect("the diagnosis should serialize to JSON, because it holds only plain data"),
        )?;
    } else {
        let lines: Vec<String> = lines
            .iter()
            .map(|line| output::escape_for_terminal(&with_installed_binary_names(line)).into_owned())
            .collect();
        output::print_lines(lines.iter().map(String::as_str))?;
    }
    if diagnosis.healthy { Ok(()) } else { Err(ErrorExit { status: 1, why: None }) }
}
