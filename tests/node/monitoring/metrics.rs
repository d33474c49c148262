//! Tests the metrics of a running cluster. Also compares the documented tables of metrics, routes
//! and configuration fields with those in the code.

use crate::access::security::{create_certificates, tls};
use paxos::metrics::{DROP_REASONS, Kind, METRICS};
use paxos_harness::{Cluster, raw, until};
use paxos_runtime::options::Options;
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;

const METRICS_PAGE: &str = include_str!("../../../docs/reference/metrics.md");
const CONFIGURATION_PAGE: &str = include_str!("../../../docs/reference/configuration.md");
const HTTP_PAGE: &str = include_str!("../../../docs/reference/http.md");

fn kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    }
}

pub(crate) fn metrics(cluster: &Cluster, node: usize) -> String {
    let answer = until("metrics", || cluster.ask(node, "GET", "/metrics", None).filter(|answer| answer.status == 200));
    answer.body.as_str().expect("text").to_owned()
}

/// Returns the value of one sample in the text of all metrics.
pub(crate) fn sample(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn a_node_exports_exactly_the_metrics_of_the_table() {
    let mut cluster = Cluster::new(3, &[("connections_max", json!(16)), ("tls", tls("optional", "off"))]);
    create_certificates(&cluster);
    (0..3).for_each(|node| cluster.start(node));
    // Only a leader measures how long its peers take.
    let node = cluster.leader(0);
    cluster.put(node, "k", "a", Some(1)).expect("an answer");
    cluster.put(node, "k", "a", Some(1)).expect("an answer");
    cluster.get(node, "k").expect("an answer");
    cluster.ask(node, "GET", "/kvstore/?limit=x", None).expect("an answer");
    // Some metrics appear only after something other than a peer has connected to the peer port.
    // Others appear only after the limit on client connections was exceeded. So cause both events.
    let config: Value = serde_json::from_str(&std::fs::read_to_string(&cluster.config).expect("a file")).expect("JSON");
    let rpc = config["nodes"][node]["rpc"].as_str().expect("an address");
    assert_eq!(raw(rpc, b"GET / HTTP/1.1\r\n\r\n"), None);
    let held: Vec<_> = (0..16)
        .map(|_| {
            let mut stream = TcpStream::connect(&cluster.http_addresses[node]).expect("the node listens");
            stream.write_all(b"GET /kvstore/k?wait_ver_gt=9 HTTP/1.1\r\nhost: x\r\n\r\n").expect("all bytes are taken");
            stream
        })
        .collect();
    let request = b"GET /kvstore/k HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    until("a refusal", || raw(&cluster.http_addresses[node], request).filter(|answer| answer.status == 503));
    drop(held);

    let text = until("all metrics", || {
        let text = metrics(&cluster, node);
        METRICS
            .iter()
            .all(|metric| text.contains(&format!("# TYPE {} {}\n", metric.name, kind(metric.kind))))
            .then_some(text)
    });
    for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let name = line.split(['{', ' ']).next().expect("a name");
        let base = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
        if name.starts_with("etcd_") || name.starts_with("grpc_") {
            assert!([name, base].iter().any(|it| METRICS_PAGE.contains(&format!("`{it}`"))), "{name} is in no table");
            continue;
        }
        let metric = METRICS.iter().find(|metric| metric.name == name || metric.name == base);
        let metric = metric.unwrap_or_else(|| panic!("{name} is not in the table"));
        let labels = line.split_once('{').map_or("", |(_, rest)| rest.split_once('}').expect("labels end").0);
        let labels: Vec<_> =
            labels.split(',').filter_map(|label| Some(label.split_once('=')?.0)).filter(|l| *l != "le").collect();
        let expected: Vec<_> = metric.labels.split(", ").filter(|label| !label.is_empty()).collect();
        assert_eq!(labels, expected, "{line}");
        assert!(line.rsplit(' ').next().is_some_and(|value| value.parse::<f64>().is_ok()), "{line}");
    }
    assert_eq!(sample(&text, r#"paxos_http_requests_total{kind="put",outcome="done"}"#), Some(1.0));
    assert_eq!(sample(&text, r#"paxos_http_requests_total{kind="put",outcome="conflict"}"#), Some(1.0));
    assert_eq!(sample(&text, r#"paxos_http_requests_total{kind="get",outcome="done"}"#), Some(1.0));
    assert_eq!(sample(&text, r#"paxos_http_requests_total{kind="keys",outcome="malformed"}"#), Some(1.0));
    assert_eq!(sample(&text, r#"paxos_http_request_seconds_count{kind="put"}"#), Some(2.0));
    assert!(sample(&text, &format!("paxos_slots_applied{{node=\"{node}\"}}")) > Some(0.0));
    assert!(sample(&text, &format!("paxos_leader_changes_total{{node=\"{node}\"}}")) > Some(0.0));
    assert!(sample(&text, &format!("paxos_store_bytes{{node=\"{node}\"}}")) > Some(0.0));
    assert!(sample(&text, "process_resident_memory_bytes") > Some(1e6));
    assert!(sample(&text, "process_open_fds") < sample(&text, "process_max_fds"));
    assert!(sample(&text, "paxos_commit_seconds_count") > Some(0.0));
    assert!(sample(&text, "paxos_peer_received_bytes_total") > Some(0.0));
    let leading =
        |node| sample(&metrics(&cluster, node), &format!("paxos_leading{{node=\"{node}\"}}")).expect("a gauge");
    until("one node to lead", || ((0..3).map(leading).sum::<f64>() == 1.0).then_some(()));
}

#[test]
fn every_counter_is_there_from_the_first_scrape() {
    let cluster = Cluster::started(1, &[]);
    let text = metrics(&cluster, 0);
    // This node has no peer.
    for metric in METRICS.iter().filter(|metric| metric.kind == Kind::Counter && !metric.labels.contains("peer")) {
        assert!(text.contains(&format!("# TYPE {} counter\n", metric.name)), "there is no {}", metric.name);
    }
    for kind in paxos::http::ROUTES.iter().map(|route| route.kind).chain(["other"]) {
        for outcome in ["done", "conflict", "refused", "unknown", "error", "malformed", "denied"] {
            let name = format!("paxos_http_requests_total{{kind=\"{kind}\",outcome=\"{outcome}\"}}");
            assert_eq!(sample(&text, &name), Some(0.0), "{name}");
        }
    }
    for (reason, _) in DROP_REASONS {
        assert!(sample(&text, &format!("paxos_dropped_total{{reason=\"{reason}\"}}")).is_some(), "{reason}");
    }
}

#[test]
fn the_dashboard_and_the_alerts_use_only_metrics_and_labels_of_the_node() {
    let dashboard: Value =
        serde_json::from_str(include_str!("../../../packaging/monitoring/dashboard.json")).expect("JSON");
    let targets =
        dashboard["panels"].as_array().expect("panels").iter().flat_map(|it| it["targets"].as_array().unwrap());
    let of_panels =
        targets.map(|it| format!("{} {}", it["expr"].as_str().unwrap(), it["legendFormat"].as_str().unwrap_or("")));
    let rules = include_str!("../../../packaging/monitoring/alerts.yml").split("expr:").skip(1);
    let of_rules = rules.map(|rule| rule.split("labels:").next().unwrap().to_owned());
    let of_prometheus = "and by count changes for group_left histogram_quantile ignoring increase instance job le max \
        min offset on or rate sum unless up without";
    for query in of_panels.chain(of_rules) {
        let unquoted =
            query.split('"').step_by(2).flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && c != '_'));
        let words: Vec<_> = unquoted.filter(|word| word.starts_with(char::is_alphabetic)).collect();
        let mut known: Vec<String> = of_prometheus.split(' ').map(String::from).collect();
        for metric in METRICS {
            let series = format!("{}{}", metric.name, if metric.kind == Kind::Histogram { "_bucket" } else { "" });
            if words.contains(&&*series) {
                known.extend(metric.labels.split(", ").map(String::from).chain([series]));
            }
        }
        assert_eq!(words.iter().find(|word| !known.iter().any(|it| it == *word)), None, "{query}");
    }
}

/// Returns the rows of the first table after a heading.
pub(super) fn rows(page: &'static str, heading: &str) -> Vec<&'static str> {
    let section = page.lines().skip_while(|line| *line != heading);
    section.skip_while(|line| !line.starts_with("|--")).skip(1).take_while(|line| line.starts_with('|')).collect()
}

#[test]
fn the_table_of_metrics_in_the_documentation_is_that_of_the_node() {
    let rows = rows(METRICS_PAGE, "# Metrics");
    let expected: Vec<String> = METRICS
        .iter()
        .map(|metric| format!("| `{}` | {} | {} | {} |", metric.name, kind(metric.kind), metric.labels, metric.help))
        .collect();
    assert_eq!(rows, expected, "the table must be:\n{}\n", expected.join("\n"));
}

#[test]
fn the_table_of_dropped_messages_in_the_documentation_is_that_of_the_node() {
    let expected: Vec<String> = DROP_REASONS.iter().map(|(name, cause)| format!("| `{name}` | {cause} |")).collect();
    assert_eq!(rows(METRICS_PAGE, "## Dropped messages"), expected, "the table must be:\n{}\n", expected.join("\n"));
}

#[test]
fn the_table_of_the_configuration_in_the_documentation_is_that_of_the_node() {
    let defaults = Options::default();
    let Value::Object(fields) = serde_json::to_value(defaults).expect("the configuration can be encoded") else {
        panic!("a configuration is an object")
    };
    let rows = rows(CONFIGURATION_PAGE, "## The cluster");
    let documented: Vec<&str> = rows.iter().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    let mut names: Vec<&str> = fields.keys().map(String::as_str).collect();
    names.sort_unstable();
    let mut sorted = documented.clone();
    sorted.sort_unstable();
    assert_eq!(sorted, names);
    for (row, name) in rows.iter().zip(documented) {
        let default = if name == "nodes" { "none".to_owned() } else { format!("`{}`", fields[name]) };
        assert!(row.starts_with(&format!("| `{name}` | {default} | ")), "the default of {name} is {default}: {row}");
    }
}

#[test]
fn the_table_of_routes_in_the_documentation_is_that_of_the_node() {
    let mut served: Vec<(String, &str)> = Vec::new();
    for route in paxos::http::ROUTES {
        let path =
            route.path.replace("{key}", "KEY").replace("{id}", "ID").replace("{node}", "N").replace("{name}", "NAME");
        let path = path.replace("{check}", "NAME");
        served.extend(route.methods.iter().map(|method| (path.clone(), *method)));
    }
    let mut documented: Vec<(String, &str)> = Vec::new();
    for row in rows(HTTP_PAGE, "## Routes") {
        let request = row.trim_start_matches("| `").split('`').next().expect("a row begins with a request");
        let (methods, path) = request.rsplit_once(' ').expect("a request is methods and a path");
        documented.extend(methods.split(", ").map(|method| (path.to_owned(), method)));
    }
    served.sort_unstable();
    documented.sort_unstable();
    assert_eq!(documented, served);
}

#[test]
fn the_status_is_answered_while_it_changes() {
    let cluster = Cluster::started(1, &[]);
    crate::levels::until_ready(&cluster, 0);
    let cluster = &cluster;
    let load = paxos_harness::load::Load::new("status");
    let answered = std::thread::scope(|scope| {
        load.begin(scope, cluster, 2);
        let ask = || (0..500).all(|_| cluster.status(0).is_some());
        let answered = [scope.spawn(ask), scope.spawn(ask)].map(|asker| asker.join().expect("it does not panic"));
        load.end();
        answered
    });
    assert_eq!(answered, [true; 2]);
}
