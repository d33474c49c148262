//! Tests `kv doctor --accept`, which shows a finding without counting it against the cluster's
//! health.

use super::requests::kv_with_env;
use paxos_harness::programs::workspace;
use paxos_harness::{Cluster, kv, until};
use serde_json::{Value, json};
use std::fs;

#[test]
fn an_accepted_finding_is_shown_but_leaves_the_cluster_healthy() {
    let mut cluster = Cluster::started(2, &[]);
    let stores = cluster.http_addresses.clone();
    let (status, out, _) = until("only the even number of voters to be wrong", || {
        let doctor = kv(&stores, &["doctor"]);
        (doctor.1.matches("WARNING").count() == 1 && !doctor.1.contains("CRITICAL")).then_some(doctor)
    });
    assert!(status == 1 && out.contains("--accept even_voters, or set PAXOS_ACCEPT=even_voters"), "{status}: {out}");

    let healthy = |variable: &str, options: &[&str]| {
        let environment = [("PAXOS_ENDPOINTS", stores[0].as_str()), ("PAXOS_ACCEPT", variable)];
        let doctor = || kv_with_env(&environment, &[&["doctor"], options].concat());
        until("a healthy cluster", || Some(doctor()).filter(|(status, ..)| *status == 0)).1
    };
    for (variable, options) in [
        ("", &["--accept", "no_tls,even_voters"][..]),
        ("", &["--accept", "Even-Voters", "--accept", "no_tls"]),
        ("no_users, even_voters", &["--accept", "no_tls"]),
    ] {
        let out = healthy(variable, options);
        assert!(out.starts_with("Healthy.") && out.contains("\naccepted: ") && !out.contains("--accept"), "{out}");
    }
    let diagnosis: Value = serde_json::from_str(&healthy("even_voters,no_tls", &["--json"])).expect("JSON");
    assert_eq!((&diagnosis["healthy"], &diagnosis["accepted"]), (&json!(true), &json!(["even_voters"])));
    let finding = diagnosis["findings"].as_array().and_then(|findings| findings.last()).expect("a finding");
    assert_eq!((&finding["code"], &finding["severity"]), (&json!("even_voters"), &json!("warning")));

    // Other findings still count.
    cluster.kill(1);
    until("the verdict to change", || (kv(&stores, &["doctor", "--accept=even_voters"]).0 == 1).then_some(()));
    for outage in ["no_quorum", "no_answer"] {
        let (status, _, err) = kv(&stores, &["doctor", "--accept", outage]);
        assert!(status == 2 && err.contains("cannot be accepted"), "{status}: {err}");
    }
}

#[test]
fn a_mistyped_name_is_refused_with_the_names_of_all_findings() {
    let (status, _, err) = kv_with_env(&[("PAXOS_ENDPOINTS", "127.0.0.1:1"), ("PAXOS_ACCEPT", "no_tsl")], &["doctor"]);
    assert!(status == 2 && err.contains("PAXOS_ACCEPT has \"no_tsl\""), "{status}: {err}");
    let listed = err.trim().split_once("The names are: ").expect("a list").1;

    // In the source of the rules, each code follows a severity or the name of its field.
    let files = fs::read_dir(workspace().join("src/service/monitor/diagnosis")).expect("a directory");
    let source: String = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let source: String = source.split_whitespace().collect();
    let starts = ["(Critical,\"", "(Warning,\"", "(Note,\"", "code:\""].map(|start| source.split(start).skip(1));
    let mut codes: Vec<&str> = starts.into_iter().flatten().filter_map(|rest| rest.split('"').next()).collect();
    codes.retain(|code| !["no_answer", "no_quorum"].contains(code));
    codes.sort_unstable();
    codes.dedup();
    assert_eq!(listed, codes.join(", "), "src/bin/kv/accept.rs must list every finding");
}
