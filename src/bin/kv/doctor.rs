//! `kv doctor`: asks all nodes, and prints what is wrong.

use super::accept;
use super::output::{self, Exit};
use super::status::{ask, ask_all, members_in};
use paxos::diagnosis::{self, Answer, Diagnosis, Finding, Severity};
use paxos::join_command::as_installed;
use paxos_client::answer;
use paxos_client::nodes::Client;
use paxos_runtime::cluster::questions::allowance_in;
use std::collections::BTreeMap;
use std::time::Duration;

/// Asks the endpoints, and every member that an answer names. Unlike `kv status`, it keeps two
/// nodes with the same number apart.
fn ask_everybody(client: &Client) -> Vec<Answer> {
    let mut places: BTreeMap<_, _> = client.endpoints.iter().map(|it| (it.address.clone(), None)).collect();
    let mut answers = Vec::new();
    let mut allowance = Duration::ZERO;
    // An endpoint that lags may not know all members. Each round asks all, so that the answers
    // are equally fresh.
    for _ in 0..3 {
        answers = ask_all(&Vec::from_iter(places.clone()), |(address, node)| {
            let endpoint = client.endpoint(address);
            let status = diagnosis::ask(|path| ask(client, &endpoint, path, answer::is_status, allowance));
            Answer { node: *node, address: address.clone(), status }
        });
        let mut statuses: Vec<_> = answers.iter().filter_map(|answer| answer.status.as_ref().ok()).collect();
        statuses.sort_by_key(|status| status["applied"].as_u64());
        let needed = statuses.iter().copied().map(allowance_in).max().unwrap_or_default();
        // Behind a saturated link, a node that seems silent may only need more time.
        let was_hasty = statuses.len() < answers.len() && allowance.as_secs() == 0 && needed.as_secs() > 0;
        allowance = needed;
        let members = statuses.into_iter().flat_map(|status| members_in(client, [status].into_iter()));
        places.extend(members.map(|(node, address)| (address, Some(node))));
        answers.iter_mut().for_each(|answer| answer.node = places[&answer.address]);
        if places.len() == answers.len() && !was_hasty {
            break;
        }
    }
    answers
}

pub(crate) fn run(client: &Client, json: bool, accepted: &[&str]) -> Result<(), Exit> {
    let diagnosis = Diagnosis::accepting(ask_everybody(client), accepted);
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
            // Each alternative gets a line. A line break from a node must not begin one.
            lines.extend(output::visible(&text).replace(". If ", ".\n    If ").lines().map(String::from));
        }
        if !is_accepted && *severity != Severity::Note {
            lines.extend(accept::hint(code));
        }
    }
    if json {
        output::print(&serde_json::to_string(&diagnosis).expect("a diagnosis has a form in JSON"))?;
    } else {
        let lines: Vec<String> = lines.iter().map(|line| output::visible(&as_installed(line)).into_owned()).collect();
        output::print_lines(lines.iter().map(String::as_str))?;
    }
    if diagnosis.healthy { Ok(()) } else { Err(Exit { status: 1, why: None }) }
}
