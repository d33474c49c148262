//! The rules of a diagnosis, which turn the cluster's overview into findings with a severity and a
//! remedy.

use super::clusters::{self, ObservedCluster, are_refusing_each_other};
use super::status::{CertificateExpiry, MemoryUsage, ReportedHealth, Status};
use super::{ClusterOverview, MemberOverview};
use Severity::{Critical, Note, Warning};
use paxos_runtime::advice::{MEMBER_URL_PLACEHOLDER, shell_quote};
use paxos_runtime::node::health_samples::{
    APPLY_LAG_THRESHOLD, ClusterEventKind, LinkMeasurements, SLOW_SYNC_THRESHOLD, duration_as_ms,
};
use paxos_runtime::tls::EXPIRY_WARNING_DAYS;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A certificate that expires in fewer days than this is a critical finding.
const CERTIFICATE_CRITICAL_DAYS: u64 = 3;
/// The maximum number of leader losses in ten minutes that is not reported as a problem. Planned
/// leadership transfers do not count.
const RECENT_LEADER_LOSSES_MAX: usize = 5;
/// The time that a node is given to connect to its peers after it starts, in seconds.
const CONNECT_GRACE_SECONDS: u64 = 5;
/// A link counts as slow if its round trip takes at least this many milliseconds. For the leader's
/// links, the option `resend_ms` is the threshold instead if it is higher.
const SLOW_ROUND_TRIP_MS: f64 = 100.0;
/// A link is saturated if it is busy for more than this fraction of the time.
const SATURATED_LINK_UTILIZATION: f64 = 0.8;

/// How serious a finding is. The most serious variant sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Needs action at once.
    Critical,
    /// Needs action soon.
    Warning,
    /// The condition may be intended, and the cluster still counts as healthy.
    Note,
}

/// One problem that a diagnosis has found, with its remedy.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// How urgent the finding is.
    pub severity: Severity,
    /// A stable identifier that programs may rely on. The other texts are for people.
    pub code: &'static str,
    /// The nodes that it is about.
    pub nodes: Vec<u64>,
    /// What is wrong, in one line.
    pub title: String,
    /// The evidence.
    pub detail: String,
    /// What the operator should do.
    pub remedy: String,
}

/// A kind of finding: its severity, its code and its remedy.
///
/// Tests find the codes by searching this source for a severity that is followed by a string, so
/// this type must stay a tuple.
type FindingKind = (Severity, &'static str, &'static str);

const NO_NODE_ANSWERS: FindingKind = (
    Critical,
    "no_answer",
    "Start the nodes, or query another node. Check the addresses, the CA, the client certificate (`--cert` and \
     `--cert-key`) and the token (`PAXOS_TOKEN` or `--token-file`). `node token` replaces a lost token.",
);
const NO_ACTIVE_NODE_ANSWERS: FindingKind = (Critical, "no_answer", "Ask another member: the cluster may be healthy.");
const TWO_CLUSTERS: FindingKind =
    (Critical, "two_clusters", "Erase nothing: either cluster may have your data, even one that is not serving.");
const NODE_OF_OTHER_CLUSTER: FindingKind = (Warning, "stranger", TWO_CLUSTERS.2);
const ENDPOINTS_OF_DIFFERENT_CLUSTERS: FindingKind =
    (Critical, "two_clusters", "These clusters are independent. Give each client the endpoints of only one cluster.");
const TWO_LEADERS: FindingKind = (
    Critical,
    "two_leaders",
    "If this lasts longer than an election, copied data directories are running as a separate cluster, and both sides \
     accept writes. Stop the copies, and erase nothing before you have compared their keys.",
);
const NO_QUORUM: FindingKind = (
    Critical,
    "no_quorum",
    "Query the unreachable voters directly: they may be serving behind a network partition. Otherwise start them, each \
     on its own disk.",
);
const NO_ELECTION_WINNER: FindingKind = (
    Critical,
    "no_quorum",
    "Enough voters are running. Look for disks that hang, or whose syncs take several seconds. Otherwise check the \
     network between the `rpc` addresses, and the certificates. If members have new addresses, read their logs.",
);
const NODE_WAITS: FindingKind = (
    Warning,
    "awaits_members",
    "Follow the instructions that the node gives. Do not run `node init` on a disk that was lost.",
);
const NODE_FENCED: FindingKind = (
    Critical,
    "fenced",
    "Follow the instructions that the fenced node gives. Do not run `node init` on a disk that was lost.",
);
const FENCED_NON_MEMBER: FindingKind = (Warning, "stranger", NODE_FENCED.2);
const MAJORITY_OF_VOTERS_FENCED: FindingKind = (
    Critical,
    "fenced",
    "Most voters are fenced. Erase nothing, and replace no node. If their original disks exist, start the voters \
     on those disks.",
);
const STORE_DAMAGED: FindingKind =
    (Critical, "store_damaged", "Check the node's disk for hardware and file system errors.");
const RESTORE_UNFINISHED: FindingKind =
    (Critical, "restore_unfinished", "Wait if the restore or import is still running.");
const STORE_FULL: FindingKind = (Critical, "store_full", "Free space on the node's file system.");
const DISK_NEARLY_FULL: FindingKind = (Warning, "disk_nearly_full", "Free space on the node's file system.");
const DISK_TOO_FULL_TO_VOTE: FindingKind =
    (Critical, "store_full", "Free space on its file system, including enough for the writes that it missed.");
const MEMORY_QUOTA_FULL: FindingKind =
    (Critical, "memory_full", "Delete keys. Or give the node more memory, or a higher `--memory-max-mib`.");
const CLIENT_CERTIFICATE_NOT_REQUIRED: FindingKind = (
    Critical,
    "admits_everybody",
    "Start the node with `--client-cert-auth`, and with TLS on every port. Or require every client to log in as a \
     user: see docs/operate/users.md.",
);
const DATA_DIRECTORY_REFUSED: FindingKind = (
    Warning,
    "store_refused",
    "Mount the right disk at the refused node. If that disk is lost, run `kv member replace`.",
);
const UNRESPONSIVE_MEMBER: FindingKind = (
    Warning,
    "silent",
    "Read the end of the node's log, and start it (a new member with `node join`). If it is already running, then it \
     is hung, its certificate is refused, or the network drops its packets. If the host is gone, run \
     `kv member replace`.",
);
const UNRESPONSIVE_ETCD_MEMBER: FindingKind = (
    Warning,
    "silent",
    "Read the end of the member's log, and start the member. If it is already running, then it is hung, its \
     certificate is refused, or the network drops its packets. If the host is gone, run `etcdctl member remove`, then \
     `etcdctl member add`.",
);
const CUT_OFF_FROM_LEADER: FindingKind = (
    Warning,
    "cut_off",
    "Check the network between the `rpc` addresses, and the certificates. Search the logs for `not connected` to find \
     the cause.",
);
const STATUS_UNREACHABLE: FindingKind = (
    Warning,
    "unreachable",
    "Check the node's client address, its firewall and its certificate. `kv member list` shows the addresses.",
);
const SLOW_DISK: FindingKind = (
    Warning,
    "slow_disk",
    "Look for another program that uses this disk, and for errors in the kernel's log. If the disk stays slow, \
     replace the member: `kv member replace`.",
);
const HISTORY_COMPACTED_EARLY: FindingKind = (
    Warning,
    "retention_not_kept",
    "Set a shorter retention period, or give the revision history more space on every node.",
);
const DISK_ERROR: FindingKind =
    (Warning, "disk_error", "Check the free space and the mount of the node's data directory, and the kernel's log.");
const NODE_LAGGING: FindingKind = (
    Warning,
    "lagging",
    "Wait if the lag shrinks, and stop no other node meanwhile. Otherwise check the lagging node's disk, CPU and \
     network.",
);
const SLOW_LINK: FindingKind = (
    Warning,
    "slow_link",
    "Check that node's network and CPU. Between distant sites this is expected, and the timeouts adapt to it.",
);
const SATURATED_LINK: FindingKind = (
    Warning,
    "slow_link",
    "Write less, or give the link more bandwidth. The saturation is temporary if a node is catching up.",
);
const FREQUENT_ELECTIONS: FindingKind = (
    Warning,
    "elections",
    "Look for nodes that restart or lack CPU time, for disks that stall, and for links that fail.",
);
const CERTIFICATE_EXPIRING: FindingKind =
    (Warning, "certificate", "Replace the certificate file. Nodes need no restart, because they reload the file.");
const CERTIFICATE_EXPIRY_IMMINENT: FindingKind = (Critical, "certificate", CERTIFICATE_EXPIRING.2);
const UNUSABLE_CERTIFICATE_FILES: FindingKind = (
    Warning,
    "certificate_files",
    "Put the right certificate files back, and restart no node until then: the working certificates exist only in the \
     node's memory.",
);
const EVEN_VOTER_COUNT: FindingKind =
    (Warning, "even_voters", "Add a voter with `kv member add`, or remove one with `kv member remove`.");
const EVEN_VOTER_COUNT_WITH_LEARNER: FindingKind = (
    Warning,
    "even_voters",
    "Wait while a learner catches up, as after a repair. If the learner is not catching up, promote or remove it: \
     see `kv member list`.",
);
const UPGRADE_UNFINISHED: FindingKind = (
    Warning,
    "upgrade",
    "Install the same version on all nodes, one at a time. Then run `kv upgrade finish`, which cannot be undone.",
);
const RAISE_UNFINISHED: FindingKind = (
    Warning,
    "upgrade",
    "Stop every node of the old version, and start a majority of the voters with this one. They finish by themselves.",
);
const NO_TLS: FindingKind =
    (Warning, "no_tls", "Make certificates with `node certs`, and require TLS for peers and clients.");
const LOGIN_NOT_REQUIRED: FindingKind = (
    Warning,
    "no_users",
    "Make an administrator with `node token --prepare`, give each client a user, and run `kv user enforce`.",
);
const CLIENT_AT_PEER_PORT: FindingKind = (
    Warning,
    "client_at_peer_port",
    "Give that client a client URL instead of the peer URL. If it was trying to set a password, see whether \
     authentication is on with `etcdctl auth status`. A restart of the node clears this finding.",
);
const GATEWAY_CERTIFICATE_LOGIN: FindingKind = (
    Note,
    "gateway_certificate_login",
    "If an HTTP proxy or a browser holds a user's certificate, consider `--enable-grpc-gateway=false`.",
);
const REMOVED_NODE_RUNNING: FindingKind =
    (Note, "removed", "Stop the removed node, and delete its address from your clients' endpoints.");
const DAMAGED_FILES_KEPT: FindingKind = (
    Note,
    "repaired",
    "Check the repaired node's disk. Once the node votes, move the subdirectory `damaged` aside, out of its data \
     directory.",
);
const PROTOCOLS_DIFFER: FindingKind = (
    Warning,
    "protocols",
    "Install the same build on all nodes. If the quorums differ, stop all nodes before you start the new build.",
);
const PROTOCOL_NOT_MODEL_CHECKED: FindingKind = (
    Note,
    "unchecked",
    "Run `node --version` on that host to see why its build was not model checked. Install a checked build, and use \
     `--require-checked`.",
);

/// Formats the name and the ID of the node's cluster.
pub(super) fn describe_cluster(status: &Status) -> String {
    format!("{:?} with ID {}", status.cluster, status.cluster_id.as_deref().unwrap_or("none"))
}

/// Formats a list of nodes, as in "node 0" or "nodes 0, 1 and 2".
pub(super) fn format_node_list(nodes: &[u64]) -> String {
    match nodes.iter().map(u64::to_string).collect::<Vec<_>>().as_slice() {
        [] => "no node".into(),
        [one] => format!("node {one}"),
        [first @ .., last] => format!("nodes {} and {last}", first.join(", ")),
    }
}

fn join_with_semicolons(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().collect::<Vec<_>>().join("; ")
}

/// The measurements of the link from node `from` to node `to`.
struct MeasuredLink {
    from: u64,
    to: u64,
    reading: LinkMeasurements,
}

/// Applies the rules to an overview, and collects the findings.
struct FindingCollector<'a> {
    overview: &'a ClusterOverview,
    clusters: &'a [ObservedCluster<'a>],
    found: Vec<Finding>,
}

/// Returns all findings, the most severe first. Within a severity, causes precede their effects.
pub(super) fn collect_findings(overview: &ClusterOverview) -> Vec<Finding> {
    let clusters = &clusters::group_nodes_by_cluster(overview);
    let mut rules = FindingCollector { overview, clusters, found: Vec::new() };
    rules.check_other_clusters();
    rules.check_for_rival_leaders();
    if overview.has_active_node() {
        rules.check_quorum();
    }
    rules.check_fenced_nodes();
    rules
        .found
        .extend(overview.statuses().filter_map(|status| super::small_members::check_member_memory(overview, status)));
    overview
        .statuses()
        .filter(|status| !status.memory.stays_out)
        .for_each(|status| rules.check_storage_and_memory(status));
    if overview.has_active_node() {
        overview.members.iter().for_each(|member| rules.check_member_connectivity(member));
    } else {
        rules.report_no_active_node_answers();
    }
    rules.found.extend(super::near_limits::check_shared_limits(overview));
    rules.check_saturated_links();
    rules.check_slow_links();
    rules.found.extend(super::far_leader::check_leader_distance(overview));
    rules.found.extend(super::long_revisions::check_revision_digit_count(overview));
    rules.check_long_round_trips();
    rules.check_election_frequency();
    rules.check_security();
    rules.check_membership();
    rules.check_upgrade_and_build_status();
    super::replacements::adapt_remedies_to_replacements(overview, &mut rules.found);
    rules.found.sort_by_key(|finding| finding.severity);
    rules.found
}

impl FindingCollector<'_> {
    fn add_finding(&mut self, kind: FindingKind, nodes: &[u64], title: impl Into<String>, detail: impl Into<String>) {
        let (severity, code, remedy) = kind;
        let title = title.into();
        let detail = detail.into();
        self.found.push(Finding { severity, code, nodes: nodes.to_vec(), title, detail, remedy: remedy.into() });
    }

    /// Appends `sentences` to the remedy of the most recently added finding.
    fn append_to_remedy(&mut self, sentences: &str) {
        self.found.last_mut().into_iter().for_each(|finding| finding.remedy += &format!(" {sentences}"));
    }

    /// Advises a recovery from the most up-to-date node. If there are several clusters, asks the
    /// operator to choose one first, since their slots cannot be compared.
    fn advise_recovery(&mut self) {
        let best = self
            .overview
            .statuses()
            .filter(|it| it.applied > 0)
            .max_by_key(|it| (it.applied, it.is_neither_removed_nor_fenced()));
        if self.clusters.len() > 1 {
            self.append_to_remedy("But first decide which cluster has your data: see the finding `two_clusters`.");
        } else if let Some(best) = best {
            self.append_to_remedy(&format!(
                "If a majority is lost for good, stop all nodes, and run {} at node {}, the most up-to-date node that \
                 responds ({}).",
                best.node_setup().recover_command(),
                best.node,
                best.node_summary().describe_data()
            ));
            if best.node_setup().is_paxos_etcd() {
                self.append_to_remedy(
                    "Or restart that member with --force-new-cluster: see docs/operate/force-new-cluster.md.",
                );
            }
        }
    }

    /// Returns whether a node of another cluster is running at the address of member `node`.
    fn is_address_taken_by_other_cluster(&self, node: u64) -> bool {
        let rpc = self.overview.statuses().flat_map(|it| &it.members).find(|it| it.node == node).map(|it| &it.rpc);
        let is_there = |(_, it): &(String, Status)| it.fenced.is_some() && Some(&it.node_setup().rpc) == rpc;
        self.found.iter().any(|it| it.code == TWO_CLUSTERS.1 && it.nodes.contains(&node))
            || self.overview.answered.iter().any(is_there)
    }

    /// Adds one finding for all members whose status satisfies `holds`, if there are any. The list
    /// of these nodes is appended to `title`.
    fn add_for_matching_nodes(
        &mut self,
        kind: FindingKind,
        title: &str,
        detail: &str,
        holds: impl Fn(&Status) -> bool,
    ) {
        let nodes: Vec<u64> = self.overview.statuses().filter(|it| holds(it)).map(|it| it.node).collect();
        if !nodes.is_empty() {
            self.add_finding(kind, &nodes, format!("{title} {}", format_node_list(&nodes)), detail);
        }
    }

    /// Adds a finding if the nodes belong to more than one cluster. If only one of the clusters has
    /// a leader, the finding reports the nodes of the other clusters as the problem.
    fn check_other_clusters(&mut self) {
        let all = self.clusters;
        let Some((first, rest @ [second, ..])) = all.split_first() else { return };
        let rivals_of = |one: &ObservedCluster<'_>| {
            Vec::from_iter(all.iter().filter(|it| {
                !std::ptr::eq(*it, one) && (it.knows_node_of_other_cluster(one) || one.knows_node_of_other_cluster(it))
            }))
        };
        let title = format!("{} different clusters answer", all.len());
        let detail = join_with_semicolons(all.iter().map(ObservedCluster::describe));
        if all.iter().all(|it| rivals_of(it).is_empty()) {
            return self.add_finding(ENDPOINTS_OF_DIFFERENT_CLUSTERS, &[], title, detail);
        }
        let nodes: Vec<u64> =
            rest.iter().flat_map(|other| first.members_with_address_taken(other)).map(|(node, _)| node).collect();
        let (kind, title) = match nodes.is_empty() {
            _ if !first.can_serve_clients() || second.can_serve_clients() => (TWO_CLUSTERS, title),
            true => (
                NODE_OF_OTHER_CLUSTER,
                format!("a node of another cluster runs at {}", clusters::format_peer_addresses(rest)),
            ),
            false => (
                TWO_CLUSTERS,
                format!(
                    "the cluster that serves clients is not the cluster whose data is stored at {}",
                    format_node_list(&nodes)
                ),
            ),
        };
        self.add_finding(kind, &nodes, title, detail);
        self.append_to_remedy(&format!(
            "Compare their keys: {}.",
            join_with_semicolons(all.iter().map(ObservedCluster::advice_for_listing_keys))
        ));
        for cluster in all.iter().filter(|it| !rivals_of(it).is_empty()) {
            self.append_to_remedy(&cluster.advice_for_keeping_cluster(&rivals_of(cluster)));
        }
    }

    fn check_for_rival_leaders(&mut self) {
        let all = &self.overview.answered;
        let leaders = all.iter().filter(|(_, status)| status.is_leader());
        // Two statuses are different leaders only if their node numbers or member lists differ.
        // Addresses prove nothing, because the same node may respond at two of them.
        let has_rival = |one: &Status| {
            leaders
                .clone()
                .any(|(_, it)| it.may_share_cluster_with(one) && (it.node, &it.members) != (one.node, &one.members))
        };
        let rivals: Vec<_> = leaders.clone().filter(|(_, status)| has_rival(status)).collect();
        if !rivals.is_empty() {
            let nodes: Vec<u64> = rivals.iter().map(|(_, status)| status.node).collect();
            let each = rivals.iter().map(|(at, it)| {
                format!("node {} at {at} has ballot {} ({})", it.node, it.ballot, it.node_summary().describe_data())
            });
            self.add_finding(
                TWO_LEADERS,
                &nodes,
                format!("{} leaders at once", nodes.len()),
                join_with_semicolons(each),
            );
        }
    }

    fn report_no_active_node_answers(&mut self) {
        let overview = self.overview;
        let of_members = overview.members.iter().filter_map(|it| Some((&it.address, it.error.as_ref()?)));
        let errors = overview.unreachable_endpoints.iter().map(|(address, why)| (address, why)).chain(of_members);
        let is_silent = overview.answered.is_empty();
        let kind = if is_silent { NO_NODE_ANSWERS } else { NO_ACTIVE_NODE_ANSWERS };
        let title = if is_silent { "no node reports its status" } else { "only fenced or removed nodes answer" };
        self.add_finding(
            kind,
            &[],
            title,
            join_with_semicolons(errors.map(|(address, why)| format!("{address}: {why}"))),
        );
    }

    fn check_quorum(&mut self) {
        let overview = self.overview;
        for member in &overview.members {
            if let Some(Status { node, waiting: Some(why), .. }) = &member.status {
                self.add_finding(NODE_WAITS, &[*node], format!("node {node} waits for other members"), why.clone());
            }
        }
        if overview.leader.is_none() {
            let may_vote = |status: &Status| status.is_neither_removed_nor_fenced() && status.waiting.is_none();
            let up = overview.voters().filter(|voter| voter.status.as_ref().is_some_and(may_vote)).count();
            let all = overview.voters().count();
            let needed = overview.quorum_size();
            let detail = format!(
                "{up} of {all} voters respond and are allowed to vote, and none of them knows a leader. An election \
                 needs {needed} voters that can reach each other"
            );
            self.add_finding(if up < needed { NO_QUORUM } else { NO_ELECTION_WINNER }, &[], "no quorum", detail);
            if up < needed {
                self.advise_recovery();
            }
        }
    }

    fn check_fenced_nodes(&mut self) {
        let overview = self.overview;
        let mut seen = BTreeSet::new();
        let url = overview
            .statuses()
            .find(|it| it.can_serve_clients())
            .map_or(MEMBER_URL_PLACEHOLDER.into(), |it| shell_quote(&it.url()));
        let fenced = overview.voters().flat_map(|it| &it.status).filter(|it| it.fenced.is_some()).count();
        for (_, status) in overview.answered.iter().filter(|(_, it)| !it.removed && !it.memory.stays_out) {
            let rpc = status.node_setup().rpc;
            // Report each node once, even if it responds at two addresses.
            let Some(why) = status.fenced.as_ref().filter(|_| seen.insert((status.node, rpc.clone()))) else {
                continue;
            };
            let why = why.replace(MEMBER_URL_PLACEHOLDER, &url);
            // A member whose disk was wiped may report a wrong node number, so look it up by its
            // address.
            let mut members = overview.statuses().filter(|it| it.can_serve_clients()).flat_map(|it| &it.members);
            let works = |node: &u64| overview.statuses().any(|it| it.node == *node && it.can_serve_clients());
            let node = members.find(|it| it.rpc == rpc && !works(&it.node)).map(|it| it.node);
            let is_member = overview.statuses().any(|it| it.node == status.node && it.node_setup().rpc == rpc);
            match node.or((is_member || overview.leader.is_none()).then_some(status.node)) {
                None => self.add_finding(
                    FENCED_NON_MEMBER,
                    &[],
                    format!("the node at {rpc} is not a member, and is fenced (barred from voting and serving)"),
                    why,
                ),
                // If a quorum of voters has stopped voting (is fenced), warn against erasing data.
                // Nodes that have applied nothing, such as new nodes that wait for `node init`,
                // have no data to lose, and get the ordinary advice below.
                Some(node) if status.applied > 0 && fenced >= overview.quorum_size() => {
                    self.add_finding(MAJORITY_OF_VOTERS_FENCED, &[node], format!("node {node} is fenced"), why);
                    self.advise_recovery();
                }
                Some(node) => self.add_finding(NODE_FENCED, &[node], format!("node {node} is fenced"), why),
            }
        }
    }

    /// Checks one node's disk space, memory and files. Also reports the peers that this node
    /// rejects because they have an unexpected data directory.
    fn check_storage_and_memory(&mut self, status: &Status) {
        let node = status.node;
        let kv = format!("kv --endpoint {}", shell_quote(&status.url()));
        if status.restoring && self.overview.statuses().find(|it| it.restoring).is_some_and(|it| it.node == node) {
            self.add_finding(
                RESTORE_UNFINISHED,
                &[],
                "a restore or an import is unfinished",
                "the cluster has only a part of its data until the restore or import completes",
            );
            let moves = self
                .overview
                .statuses()
                .map(|it| format!("{} at node {}", it.node_setup().move_data_aside_command(), it.node));
            self.append_to_remedy(&format!(
                "If a restore was interrupted, run `{kv} restore --resume FILE` with the same backup. If it was an \
                 import, repeat its command with --resume. If you abandon it, stop all nodes, and start a new cluster \
                 after {}.",
                join_with_semicolons(moves)
            ));
        }
        if status.too_full_to_vote {
            let why = "the node does not vote, because its disk has no space for the writes that it missed";
            self.add_finding(DISK_TOO_FULL_TO_VOTE, &[node], format!("node {node} is out of space"), why);
        } else if status.full {
            self.add_finding(
                STORE_FULL,
                &[node],
                format!("node {node} is out of space"),
                "the node rejects puts, but serves reads and deletes",
            );
        } else if let Some(disk) = status.file_system.filter(|disk| disk.nearly_full) {
            let why = format!("{} MiB are free, so the node may soon reject puts", disk.free_bytes >> 20);
            self.add_finding(DISK_NEARLY_FULL, &[node], format!("the file system of node {node} is nearly full"), why);
        }
        if status.too_full_to_vote || status.full {
            let limit = if status.node_setup().is_paxos_etcd() { "--quota-backend-bytes" } else { "store_max_mib" };
            self.append_to_remedy(&format!(
                "If space is available, raise `{limit}`, and restart the node. If some keys are not needed, run `{kv} \
                 delete KEY`."
            ));
        }
        if status.memory.full {
            let mib = |bytes: Option<u64>| bytes.map_or("?".into(), |bytes| (bytes >> 20).to_string());
            let MemoryUsage { used_bytes, quota_bytes, data_bytes, data_limit_bytes, .. } = status.memory;
            let [used, quota, data, limit] = [used_bytes, Some(quota_bytes), data_bytes, data_limit_bytes].map(mib);
            let mut why =
                format!("the node rejects puts, but serves reads and deletes. It uses {used} of {quota} MiB of memory");
            if data_limit_bytes.is_some() {
                why +=
                    &format!(", and the data takes {data} of the {limit} MiB that a majority of the voters can hold");
            }
            self.add_finding(MEMORY_QUOTA_FULL, &[node], format!("node {node} is out of memory"), why);
        }
        // Ignore this node's list of rejected peers if the node has stopped serving (is fenced), or
        // if another cluster's node runs at its address. That list then comes from the wrong data
        // directory.
        let is_credible = status.is_neither_removed_nor_fenced() && !self.is_address_taken_by_other_cluster(node);
        for peer in status.refuses.iter().filter(|_| is_credible) {
            let has_other_finding =
                |it: &Status| !it.is_neither_removed_nor_fenced() || are_refusing_each_other(status, it);
            let member = self.overview.members.iter().find(|it| it.node == peer.node);
            if !self.is_address_taken_by_other_cluster(peer.node)
                && member.is_some_and(|it| !it.status.as_ref().is_some_and(has_other_finding))
            {
                self.add_finding(
                    DATA_DIRECTORY_REFUSED,
                    &[peer.node],
                    format!("node {node} refuses the data directory of node {}", peer.node),
                    &peer.why,
                );
            }
        }
        let Some(health_samples) = &status.health_samples else { return };
        let limit = duration_as_ms(SLOW_SYNC_THRESHOLD);
        if let Some(why) = &health_samples.reading.damage {
            self.add_finding(STORE_DAMAGED, &[node], format!("node {node} has damaged files"), why);
            self.append_to_remedy(&format!(
                "Run `{kv} backup node{node}-slot{}.backup` while the node has its data in memory. If most other \
                 voters are healthy, stop it with SIGTERM, and start it again. Its peers then repair the node's \
                 files, or else the node prints what to do.",
                status.applied
            ));
        }
        if let Some(loss) = health_samples.reading.retention_loss {
            self.add_finding(
                HISTORY_COMPACTED_EARLY,
                &[node],
                format!("node {node} compacted history within the retention period"),
                loss.describe(),
            );
            self.append_to_remedy(match (loss.lacked_memory, status.node_setup().is_paxos_etcd()) {
                (true, _) => "Add memory, and raise `--memory-max-mib` if that is set.",
                (false, true) => "Raise `--quota-backend-bytes`, or free disk space.",
                (false, false) => "Raise `store_max_mib`, or free disk space.",
            });
        }
        if health_samples.reading.has_files_aside {
            let why = "the node's damaged files are set aside, and the node cannot be repaired again while those \
            files exist";
            self.add_finding(DAMAGED_FILES_KEPT, &[node], format!("node {node} was repaired"), why);
        }
        if let Some(ms) = health_samples.reading.sync_ms.filter(|ms| *ms >= limit) {
            let effect =
                if status.is_leader() { ". This node is the leader, so every write waits for its disk" } else { "" };
            let detail = format!("a sync to disk takes {ms:.0} ms, and should take less than {limit} ms{effect}");
            self.add_finding(SLOW_DISK, &[node], format!("node {node} has a slow disk"), detail);
        }
        if let Some(why) = health_samples.reading.disk_error.as_ref().filter(|_| !status.full) {
            self.add_finding(DISK_ERROR, &[node], format!("node {node} cannot write to its disk"), why);
        }
    }

    /// Checks that a member responds, is in contact with the leader, and does not lag.
    fn check_member_connectivity(&mut self, member: &MemberOverview) {
        let MemberOverview { node, ref address, .. } = *member;
        if self.is_address_taken_by_other_cluster(node) {
            return;
        }
        let heard = member
            .heard_ms_ago
            .map_or(String::new(), |ms| format!(". A peer last heard from the node {} s ago", ms / 1000));
        let Some(status) = &member.status else {
            let detail = format!("at {address}: {}{heard}", member.error.as_deref().unwrap_or_default());
            let silent = if self.overview.statuses().any(|it| it.node_setup().is_paxos_etcd()) {
                UNRESPONSIVE_ETCD_MEMBER
            } else {
                UNRESPONSIVE_MEMBER
            };
            return match member.in_contact || self.overview.lacks_leader_status() {
                true => self.add_finding(
                    STATUS_UNREACHABLE,
                    &[node],
                    format!("node {node} does not report its status"),
                    detail,
                ),
                false => self.add_finding(silent, &[node], format!("node {node} is silent"), detail),
            };
        };
        let Some(leader) = self.overview.leader.filter(|_| status.is_neither_removed_nor_fenced()) else { return };
        if !member.in_contact {
            let way = if status.leader == Some(leader) { "is not heard by" } else { "does not hear" };
            let detail = format!("the node answers clients, but {way} node {leader}{heard}");
            return self.add_finding(
                CUT_OFF_FROM_LEADER,
                &[node],
                format!("node {node} is cut off from the leader"),
                detail,
            );
        }
        if member.lags {
            let slots = member.lag_slots.unwrap_or(0);
            let seconds = APPLY_LAG_THRESHOLD.as_secs();
            self.add_finding(
                NODE_LAGGING,
                &[node],
                format!("node {node} lags"),
                format!("the node is more than {seconds} s behind the leader (log slots missing: {slots})"),
            );
        }
        if let Some(health_samples) = &status.health_samples {
            self.check_peer_connections(member, health_samples);
        }
    }

    /// Checks that a member has a connection from each peer that has had time to connect.
    fn check_peer_connections(&mut self, member: &MemberOverview, health_samples: &ReportedHealth) {
        let node = member.node;
        let is_settled = |it: &MemberOverview| {
            it.in_contact
                && !it.lags
                && it.status.as_ref().is_some_and(|status| status.uptime_seconds >= CONNECT_GRACE_SECONDS)
        };
        let peers =
            self.overview.members.iter().filter(|peer| is_settled(member) && is_settled(peer)).map(|it| it.node);
        let missing: Vec<u64> =
            peers.filter(|peer| *peer != node && !health_samples.connected.contains(peer)).collect();
        if !missing.is_empty() {
            let title = format!("node {node} has no connection from {}", format_node_list(&missing));
            self.add_finding(
                (Warning, "broken_link", CUT_OFF_FROM_LEADER.2),
                &[node],
                title,
                "if the leader fails, the next election may need this link",
            );
        }
    }

    /// Returns the measurements of all links between members that have responded or are in contact
    /// with the leader.
    fn measured_links(&self) -> Vec<MeasuredLink> {
        let peers = || self.overview.members.iter().filter(|it| it.in_contact || it.status.is_some());
        let pairs = self.overview.statuses().flat_map(|from| peers().map(move |to| (from, to.node)));
        pairs
            .filter_map(|(from, to)| Some(MeasuredLink { from: from.node, to, reading: from.peer_contact(to)?.link? }))
            .collect()
    }

    fn check_saturated_links(&mut self) {
        let saturated =
            self.measured_links().into_iter().filter(|link| link.reading.utilization > SATURATED_LINK_UTILIZATION);
        for MeasuredLink { from, to, reading: link } in saturated {
            let percent = 100.0 * link.utilization;
            let mbit = link.bytes_per_second as f64 * 8e-6;
            let ms = link.round_trip_ms;
            let title = format!("the link from node {from} to node {to} is saturated");
            let detail =
                format!("the link is {percent:.0} % busy at {mbit:.1} Mbit/s, and a round trip takes {ms:.0} ms");
            self.add_finding(SATURATED_LINK, &[from, to], title, detail);
        }
    }

    /// Reports long round trips as a note, unless there already is a finding about a slow link.
    /// Unlike [`FindingCollector::check_slow_links`], this check also covers links between
    /// followers, and works in an idle cluster.
    fn check_long_round_trips(&mut self) {
        let mut links = self.measured_links();
        links.retain(|link| link.reading.round_trip_ms >= SLOW_ROUND_TRIP_MS);
        if !links.is_empty() && self.found.iter().all(|it| it.code != SLOW_LINK.1) {
            let nodes = Vec::from_iter(BTreeSet::from_iter(links.iter().flat_map(|link| [link.from, link.to])));
            let each = links.iter().map(|MeasuredLink { from, to, reading }| {
                format!("node {from} to node {to}: {:.0} ms", reading.round_trip_ms)
            });
            self.add_finding(
                (Note, SLOW_LINK.1, SLOW_LINK.2),
                &nodes,
                "some links have long round trips",
                join_with_semicolons(each),
            );
        }
    }

    /// Reports followers that answer the leader slowly. If there are several followers and all are
    /// slow, reports the leader's network as the cause instead.
    fn check_slow_links(&mut self) {
        let Some(Status { node: leader, health_samples: Some(health_samples), .. }) = self.overview.leader_status()
        else {
            return;
        };
        let limit = SLOW_ROUND_TRIP_MS.max(health_samples.reading.resend_ms);
        let peers = self.overview.members.iter().filter(|it| it.in_contact && it.node != *leader);
        let slow_trip = |peer: &MemberOverview| {
            // Allow for two disk syncs, which a follower's answer may have to wait for.
            let syncs = 2.0 * peer.status.as_ref()?.health_samples.as_ref()?.reading.sync_ms?;
            Some((peer.node, peer.round_trip_ms.filter(|trip| *trip >= syncs + limit)?))
        };
        let slow: BTreeMap<u64, f64> = peers.clone().filter_map(slow_trip).collect();
        let nodes =
            if slow.len() > 1 && slow.len() == peers.count() { vec![*leader] } else { slow.keys().copied().collect() };
        if !nodes.is_empty() {
            let each = slow.iter().map(|(node, trip)| format!("node {node} answers the leader after {trip:.0} ms"));
            self.add_finding(
                SLOW_LINK,
                &nodes,
                format!("the network of {} is slow", format_node_list(&nodes)),
                join_with_semicolons(each),
            );
        }
    }

    fn check_election_frequency(&mut self) {
        let events = self.overview.statuses().flat_map(|it| &it.health_samples).flat_map(|it| &it.reading.events);
        let lost = events.filter_map(|event| match &event.kind {
            ClusterEventKind::LeaderLost { ballot } if event.ms_ago < 600_000 => Some(ballot),
            _ => None,
        });
        let count = lost.collect::<BTreeSet<_>>().len();
        if count > RECENT_LEADER_LOSSES_MAX {
            self.add_finding(
                FREQUENT_ELECTIONS,
                &[],
                "the leader keeps changing",
                format!("the cluster lost its leader {count} times in the last ten minutes"),
            );
        }
    }

    fn check_security(&mut self) {
        let mut expiring = BTreeMap::<_, Vec<u64>>::new();
        for status in self.overview.statuses() {
            if let Some(ReportedHealth {
                certificate: Some(CertificateExpiry { days: days @ ..=EXPIRY_WARNING_DAYS, file }),
                ..
            }) = &status.health_samples
            {
                expiring.entry((*days, file)).or_default().push(status.node);
            }
            if let Some(ReportedHealth { certificate_error: Some(why), .. }) = &status.health_samples {
                self.add_finding(
                    UNUSABLE_CERTIFICATE_FILES,
                    &[status.node],
                    format!("node {} cannot use its certificate files", status.node),
                    why,
                );
            }
        }
        for ((days, file), nodes) in expiring {
            let kind =
                if days < CERTIFICATE_CRITICAL_DAYS { CERTIFICATE_EXPIRY_IMMINENT } else { CERTIFICATE_EXPIRING };
            let when = match days {
                0 => "has expired, or expires within a day".into(),
                1 => "expires in 1 day".into(),
                _ => format!("expires in {days} days"),
            };
            let title = format!("a certificate of {} {when}", format_node_list(&nodes));
            let setup =
                self.overview.statuses().find(|it| it.node == nodes[0]).map(Status::node_setup).unwrap_or_default();
            if setup.is_paxos_etcd() {
                let flag = if file == "certificate" { "cert-file" } else { "trusted-ca-file" };
                self.add_finding(
                    kind,
                    &nodes,
                    title,
                    format!("the certificate is in the file that `--{flag}` or `--peer-{flag}` names"),
                );
                continue;
            }
            self.add_finding(kind, &nodes, title, format!("the certificate is in the file that `tls.{file}` names"));
            self.append_to_remedy(&match file.as_str() {
                "certificate" => format!(
                    "If you have tls/ca.key, run {} in the directory that contains tls, and copy the new files to \
                     the hosts.",
                    setup.renew_certificates_command()
                ),
                _ => "Replacing the CA takes several steps, which begin with `--new-authority`: see \
                     docs/operate/replace-ca.md."
                    .into(),
            });
        }
        let exposed_without = |has: fn(&ReportedHealth) -> bool| {
            // Skip nodes that have stopped serving (are fenced): they expose no keys, and one with
            // an empty disk would wrongly report that there are no users.
            move |it: &Status| {
                it.is_neither_removed_nor_fenced()
                    && it.health_samples.as_ref().is_some_and(|it| it.exposed && !has(it))
            }
        };
        self.add_for_matching_nodes(
            NO_TLS,
            "TLS is not required at",
            "other hosts can read the traffic, or pose as a node",
            exposed_without(|it| it.tls),
        );
        self.add_for_matching_nodes(
            LOGIN_NOT_REQUIRED,
            "clients need not log in at",
            "other hosts can read and change everything in the store without logging in",
            exposed_without(|it| it.users || it.takes_certificates || it.closed),
        );
        let is_open =
            |it: &ReportedHealth| it.takes_certificates && !it.demands_certificates && !it.users && !it.closed;
        self.add_for_matching_nodes(
            CLIENT_CERTIFICATE_NOT_REQUIRED,
            "clients need no certificate at",
            "a CA for clients is configured, but a client without a certificate can read and change everything",
            |it| it.is_neither_removed_nor_fenced() && it.health_samples.as_ref().is_some_and(is_open),
        );
        self.add_for_matching_nodes(
            CLIENT_AT_PEER_PORT,
            "a client has called the peer port of",
            "etcd 3.5 also serves clients on its peer port, but this node has refused the request",
            |it| it.health_samples.as_ref().is_some_and(|it| it.client_at_peer_port),
        );
        self.add_for_matching_nodes(
            GATEWAY_CERTIFICATE_LOGIN,
            "client certificates count as logins over HTTP at",
            "etcd accepts a certificate as a user's login only over gRPC, not over HTTP",
            |it| it.health_samples.as_ref().is_some_and(|it| it.gateway_certificate_login && it.users),
        );
    }

    fn check_membership(&mut self) {
        let overview = self.overview;
        let voters = overview.voters().count();
        if voters > 0 && voters.is_multiple_of(2) {
            let detail = format!(
                "{voters} voters tolerate no more node failures than {} would, and need a larger quorum",
                voters - 1
            );
            let kind = if voters < overview.members.len() { EVEN_VOTER_COUNT_WITH_LEARNER } else { EVEN_VOTER_COUNT };
            self.add_finding(kind, &[], "the number of voters is even", detail);
        }
        for (address, Status { node, .. }) in overview.answered.iter().filter(|(_, status)| status.removed) {
            self.add_finding(
                REMOVED_NODE_RUNNING,
                &[*node],
                format!("node {node} was removed"),
                format!("the removed node still runs at {address}"),
            );
        }
        for (address, why) in overview.unreachable_endpoints.iter().filter(|_| !overview.answered.is_empty()) {
            self.add_finding(
                STATUS_UNREACHABLE,
                &[],
                format!("the endpoint {address} does not report its status"),
                why,
            );
        }
    }

    /// Two releases are tested together, but two builds of one release are not.
    fn check_protocols(&mut self) {
        let mut versions: BTreeMap<&str, BTreeMap<&str, Vec<u64>>> = BTreeMap::new();
        for status in self.overview.statuses().filter(|it| it.protocol.digest != "unknown") {
            versions.entry(&status.version).or_default().entry(&status.protocol.digest).or_default().push(status.node);
        }
        for (version, digests) in versions.into_iter().filter(|(_, digests)| digests.len() > 1) {
            let each =
                digests.iter().map(|(digest, nodes)| format!("digest {digest:.12} at {}", format_node_list(nodes)));
            let detail = format!("{}. Each was checked only with peers of its own kind", join_with_semicolons(each));
            self.add_finding(
                PROTOCOLS_DIFFER,
                &[],
                format!("nodes of version {version} run different protocols"),
                detail,
            );
        }
    }

    fn check_upgrade_and_build_status(&mut self) {
        let all = || self.overview.statuses();
        let level = all().filter(|it| it.applied > 0 || it.leader.is_some()).map(|it| it.level.present).max();
        let versions: BTreeSet<_> = all().map(|it| (&it.version, it.level.supported)).collect();
        if let Some(level) = level.filter(|level| versions.len() > 1 || all().any(|it| it.level.supported > *level)) {
            let each = versions.iter().map(|(version, supported)| {
                let same = all().filter(|it| (&it.version, it.level.supported) == (*version, *supported));
                let nodes = format_node_list(&same.map(|it| it.node).collect::<Vec<_>>());
                format!("version {version} at {nodes} supports feature level {supported}")
            });
            let detail = format!("the cluster has feature level {level}; {}", join_with_semicolons(each));
            let kind = if level < paxos_store::LEVEL_MIN { RAISE_UNFINISHED } else { UPGRADE_UNFINISHED };
            self.add_finding(kind, &[], "an upgrade is unfinished", detail);
        }
        self.check_protocols();
        self.add_for_matching_nodes(
            PROTOCOL_NOT_MODEL_CHECKED,
            "a build whose consensus protocol is unchecked runs at",
            "the protocol in that build has not been model checked",
            |it| !it.protocol.checked,
        );
    }
}
