//! Diagnoses a cluster from the statuses of its nodes. `kv doctor` and the web console share this
//! code, and differ only in who queries the nodes.
//!
//! This file merges the nodes' responses into one overview, and `findings.rs` checks that overview.
//! Neither does any I/O.

mod clusters;
mod far_leader;
mod findings;
mod long_revisions;
mod near_limits;
mod replacements;
mod small_members;
pub(super) mod status;
#[cfg(test)]
mod tests;

pub use findings::{Finding, Severity};

use paxos_consensus::replica::configuration::Configuration;
use paxos_runtime::node::health_samples::{APPLY_LAG_THRESHOLD, ClusterEventKind, Event};
use paxos_runtime::options::WINDOW_MAX;
use serde::Serialize;
use serde_json::Value;
use status::Status;
use std::cmp::Reverse;
use std::collections::BTreeSet;

const LISTED_EVENTS_MAX: usize = 40;
/// A grace period after an election or after a follower's start, in milliseconds. During it, the
/// follower counts as in contact even if the leader has not heard from it.
const FOLLOWER_CONTACT_GRACE_MS: u64 = 2000;

/// The request whose answer a diagnosis reads.
pub const STATUS_PATH: &str = "/status?vitals=true";

/// One node's response to a status request, or the reason why there is none.
pub struct Answer {
    /// The node that is expected at the address, if known.
    pub node: Option<u64>,
    /// The node's client address.
    pub address: String,
    /// The node's status, or why it did not answer.
    pub status: Result<Value, String>,
}

/// The state of a cluster. `docs/reference/diagnosis.md` describes the fields.
#[derive(Debug, Serialize)]
pub struct Diagnosis {
    /// Whether the cluster counts as healthy.
    pub healthy: bool,
    /// The state of the cluster, in one line.
    pub summary: String,
    /// What is wrong, or worth knowing.
    pub findings: Vec<Finding>,
    survives: Option<usize>,
    checked: Option<bool>,
    leader: Option<u64>,
    members: Vec<MemberOverview>,
    events: Vec<Event>,
    /// The codes of the findings that the operator has chosen to tolerate. These findings do not
    /// make the cluster unhealthy.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    accepted: BTreeSet<&'static str>,
}

#[derive(Debug, Serialize)]
struct MemberOverview {
    node: u64,
    address: String,
    votes: bool,
    /// True for the leader, and for a follower that exchanges messages with the leader in both
    /// directions.
    in_contact: bool,
    lags: bool,
    lag_slots: Option<u64>,
    heard_ms_ago: Option<u64>,
    round_trip_ms: Option<f64>,
    status: Option<Status>,
    error: Option<String>,
}

/// The responses of all nodes, merged into one view of the cluster.
struct ClusterOverview {
    /// Each status that was received, with the address that it came from. Includes the statuses of
    /// removed nodes and of nodes in other clusters.
    answered: Vec<(String, Status)>,
    /// The addresses that did not respond and belong to no known member, each with its error.
    unreachable_endpoints: Vec<(String, String)>,
    leader: Option<u64>,
    members: Vec<MemberOverview>,
}

impl ClusterOverview {
    fn from_answers(answers: Vec<Answer>) -> ClusterOverview {
        let mut answered = Vec::new();
        let mut errors = Vec::new();
        for Answer { node, address, status } in answers {
            let read = |body| {
                serde_json::from_value::<Status>(body)
                    .map_err(|_| "the node's response is not a valid status report".to_owned())
            };
            match status.and_then(read) {
                Ok(status) => {
                    // The wrong node may have answered at this address. Prepare an error for that
                    // case. It is shown only if no response turns out to come from the expected
                    // member.
                    let why = format!(
                        "a different node answers at this address: node {} of the cluster {}",
                        status.node,
                        findings::describe_cluster(&status)
                    );
                    errors.extend(node.map(|_| (node, address.clone(), why)));
                    answered.push((address, status));
                }
                Err(why) => errors.push((node, address, why)),
            }
        }
        let all = || answered.iter().map(|(_, status)| status);
        let cluster_size =
            |peer: &Status| all().filter(|it| it.cluster_id == peer.cluster_id && it.cluster == peer.cluster).count();
        let cluster_serves = |peer: &Status| {
            all().any(|it| it.can_serve_clients() && it.cluster_id == peer.cluster_id && it.cluster == peer.cluster)
        };
        // Take the member list from the most up-to-date node of the largest cluster that has a
        // leader.
        let best = all().max_by_key(|it| {
            (
                it.is_neither_removed_nor_fenced(),
                !it.members.is_empty(),
                cluster_serves(it),
                it.cluster_id.is_some(),
                cluster_size(it),
                it.applied,
            )
        });
        let same_cluster = || all().filter(|it| best.is_some_and(|best| best.may_share_cluster_with(it)));
        let status_of =
            |node| same_cluster().filter(|it| it.node == node).max_by_key(|it| it.is_neither_removed_nor_fenced());
        let with_leader = same_cluster().filter(|it| {
            it.is_neither_removed_nor_fenced()
                && it.leader.is_some_and(|node| status_of(node).is_none_or(Status::is_leader))
        });
        let leader = with_leader.max_by_key(|it| it.promised_ballot()).and_then(|it| it.leader);
        let leader_status = leader.and_then(status_of);
        let samples = leader_status.and_then(|it| it.health_samples.as_ref());
        let expected_applied = samples.map_or(0, |it| it.reading.decided_earlier);
        let allowance_ms = leader_status.map_or(0, |it| it.allowance_ms);
        let grace_ms = FOLLOWER_CONTACT_GRACE_MS.saturating_add(allowance_ms);
        // On slow links or disks, the leader extends request timeouts by `allowance_ms`. If that
        // exceeds `APPLY_LAG_THRESHOLD`, even a healthy follower may still be waiting for as many
        // slots as the leader may have in flight (`WINDOW_MAX`). Do not count those slots as lag.
        let expected_applied = if u128::from(allowance_ms) > APPLY_LAG_THRESHOLD.as_millis() {
            expected_applied.saturating_sub(WINDOW_MAX)
        } else {
            expected_applied
        };
        let decided = same_cluster().map(|it| it.decided).max().unwrap_or(0);
        let member = |listed: &status::ReportedMember| {
            let node = listed.node;
            let status = status_of(listed.node);
            let contact = leader_status.and_then(|it| it.peer_contact(node));
            let is_heard = match leader_status {
                Some(Status { health_samples: Some(health_samples), .. }) => {
                    let is_recent = contact.is_some_and(|contact| !contact.silent);
                    let is_new = health_samples
                        .reading
                        .events
                        .iter()
                        .any(|it| it.kind == ClusterEventKind::Elected && it.ms_ago < grace_ms);
                    match status {
                        Some(status) => is_recent || is_new || status.uptime_seconds < grace_ms / 1000,
                        // The leader may have heard recently from a process that has exited since.
                        // So also require that the member's connection is still open.
                        None => is_recent && health_samples.connected.contains(&node),
                    }
                }
                _ => status.is_some(),
            };
            let follows =
                leader.is_some() && status.is_none_or(|it| it.is_neither_removed_nor_fenced() && it.leader == leader);
            let why = errors.iter().find(|(failed_node, ..)| *failed_node == Some(node)).map(|(.., why)| why.clone());
            MemberOverview {
                node,
                address: listed.store.clone(),
                votes: listed.votes.unwrap_or(true),
                in_contact: leader == Some(node) || is_heard && follows,
                lags: status.is_some_and(|it| it.applied < expected_applied),
                lag_slots: status.map(|it| decided.saturating_sub(it.applied)),
                heard_ms_ago: same_cluster().filter_map(|it| Some(it.peer_contact(node)?.heard_ms_ago)).min(),
                round_trip_ms: contact
                    .filter(|_| is_heard)
                    .and_then(|contact| contact.heartbeat_ms.or(contact.round_trip_ms)),
                status: status.cloned(),
                error: status.is_none().then(|| why.unwrap_or("no status request was sent to this node".into())),
            }
        };
        let members: Vec<MemberOverview> = best.iter().flat_map(|best| &best.members).map(member).collect();
        let unknown = errors.into_iter().filter(|(node, ..)| node.is_none() || answered.is_empty());
        let unreachable_endpoints = unknown.map(|(_, address, why)| (address, why)).collect();
        ClusterOverview { answered, unreachable_endpoints, leader, members }
    }

    fn voters(&self) -> impl Iterator<Item = &MemberOverview> {
        self.members.iter().filter(|member| member.votes)
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.members.iter().filter_map(|member| member.status.as_ref())
    }

    /// Returns whether any responding node still takes part in the cluster: it has been neither
    /// removed nor fenced (barred from voting and serving).
    fn has_active_node(&self) -> bool {
        self.answered.iter().any(|(_, status)| status.is_neither_removed_nor_fenced())
    }

    fn leader_status(&self) -> Option<&Status> {
        self.statuses().find(|status| Some(status.node) == self.leader)
    }

    /// Returns whether there is a leader, but its status is missing. Only the leader knows whether
    /// a member that does not respond is still working.
    fn lacks_leader_status(&self) -> bool {
        self.leader.is_some() && self.leader_status().is_none()
    }

    fn quorum_size(&self) -> usize {
        let voters = self.voters().count();
        voters - Configuration::of_voters(voters).may_fail()
    }

    /// Returns how many more voters may fail, or `None` if there is no leader. If there is a
    /// leader, a quorum is assumed to work, because a leader without one steps down.
    fn failures_tolerated(&self) -> Option<usize> {
        let can_store = |node: u64| !self.statuses().any(|it| it.node == node && it.too_full_to_vote);
        let working = self.voters().filter(|voter| voter.in_contact && !voter.lags && can_store(voter.node)).count();
        self.leader.map(|_| working.saturating_sub(self.quorum_size()))
    }

    /// Returns the recent events of all nodes, newest first. An event that several nodes report is
    /// listed once, with the earliest reported time.
    fn recent_events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for Status { node, health_samples, uptime_seconds, .. } in self.statuses() {
            let ms_ago = health_samples.as_ref().map_or(uptime_seconds.saturating_mul(1000), |it| it.traffic.uptime_ms);
            events.push(Event { ms_ago, kind: ClusterEventKind::Other, text: format!("node {node} started") });
            events.extend(health_samples.iter().flat_map(|health_samples| health_samples.reading.events.clone()));
        }
        let mut seen = BTreeSet::new();
        events.sort_by_key(|event| Reverse(event.ms_ago));
        events.retain(|event| seen.insert(event.text.clone()));
        events.into_iter().rev().take(LISTED_EVENTS_MAX).collect()
    }
}

impl Diagnosis {
    /// Diagnoses the cluster from the nodes' `answers`.
    pub fn from_answers(answers: Vec<Answer>) -> Diagnosis {
        Diagnosis::with_accepted_findings(answers, &[])
    }

    /// Diagnoses the cluster, but tolerates the findings with one of these `codes`: they are listed
    /// last, and do not make the cluster unhealthy.
    pub fn with_accepted_findings(answers: Vec<Answer>, codes: &[&str]) -> Diagnosis {
        let overview = ClusterOverview::from_answers(answers);
        let survives = overview.failures_tolerated();
        let events = overview.recent_events();
        let mut findings = findings::collect_findings(&overview);
        let is_accepted = |finding: &Finding| codes.contains(&finding.code);
        findings.sort_by_key(is_accepted);
        let accepted = findings.iter().filter(|it| is_accepted(it)).map(|it| it.code).collect();
        let problems = findings.iter().filter(|it| it.severity != Severity::Note && !is_accepted(it)).count();
        let all_checked = overview.statuses().all(|status| status.protocol.checked);
        let all_answer = overview.statuses().count() == overview.members.len().max(1);
        let checked = (all_answer || !all_checked).then_some(all_checked);
        let health = match problems {
            0 => "Healthy".into(),
            _ if findings[..problems].iter().all(|it| it.code == "stranger") => {
                format!("Serves, but {}", findings[0].title)
            }
            1 => format!("Not healthy: {}", findings[0].title),
            _ => format!("Not healthy: {} (and {} more)", findings[0].title, problems - 1),
        };
        let fault_tolerance = match survives {
            _ if overview.lacks_leader_status() => {
                "Fault tolerance is unknown, because the leader's status is missing".into()
            }
            None if all_answer => "Serves no writes".into(),
            None => "No node that answers serves writes".into(),
            Some(0) => "Survives no further failure".into(),
            Some(1) => "Survives 1 more failure".into(),
            Some(more) => format!("Survives {more} more failures"),
        };
        let protocol = match checked {
            Some(true) => "All nodes run",
            Some(false) => "Not all nodes run",
            None => "All nodes that answer run",
        };
        let summary = match overview.statuses().find(|status| status.is_neither_removed_nor_fenced()) {
            Some(_) => format!("{health}. {fault_tolerance}. {protocol} the checked protocol."),
            None => format!("{health}."),
        };
        let ClusterOverview { leader, members, .. } = overview;
        Diagnosis { healthy: problems == 0, summary, findings, survives, checked, leader, members, events, accepted }
    }
}
