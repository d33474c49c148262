//! Tests the audit trail: the log lines that record administrative actions and denied requests.

use super::users::Client;
use crate::monitoring::metrics::sample;
use paxos_harness::{Cluster, until};
use serde_json::{Value, json};

fn start_with_audit_log() -> Cluster {
    let mut cluster = Cluster::new(1, &[]);
    cluster.start_as(0, cluster.command(0).arg("--log-json").env("RUST_LOG", "warn,paxos::audit=info"));
    cluster
}

/// Waits until the log of node 0 contains `last`, and returns the fields of each audit line.
fn audit_trail(cluster: &Cluster, last: &str) -> Vec<Value> {
    let log = until(last, || {
        std::fs::read_to_string(cluster.log(0)).ok().filter(|log| log.contains(last) && log.ends_with('\n'))
    });
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.filter(|line| line["target"] == "paxos::audit").map(|line| line["fields"].clone()).collect()
}

fn summarize_remote_requests(trail: &[Value]) -> Vec<String> {
    let remote = trail.iter().filter(|line| line["from"].as_str().is_some_and(|from| from.starts_with("127.")));
    remote.map(|line| ["user", "action", "outcome"].map(|name| line[name].as_str().unwrap_or("-")).join(", ")).collect()
}

#[test]
fn the_audit_trail_records_administrative_actions_without_secrets() {
    let mut cluster = start_with_audit_log();
    let learner = json!({"rpc": cluster.address(), "http": cluster.address(), "role": "learner"}).to_string();
    let admin = Client::admin(&cluster);
    let ann = admin.user("ann", "admin");
    ann.expect_ok("POST", "/restore", r#"{"entries": [{"key": "secret", "val": "secret", "ver": 1}]}"#);
    ann.expect_ok("PUT", "/kvstore/k", r#"{"val": "secret"}"#);
    ann.expect_ok("PUT", "/config", r#"{"window": 16}"#);
    ann.expect_ok("POST", "/members?dry_run=true", &learner);
    ann.expect_ok("POST", "/members", &learner);
    admin.expect_ok("GET", "/backup?format=2", "");
    assert_eq!(admin.ask("DELETE", &format!("/users/{}", ann.token), "").status, 404);
    ann.expect_ok("DELETE", "/users/ann", "");
    let trail = audit_trail(&cluster, "remove ann");
    let wanted = [
        "admin, change users",
        "ann, restore",
        "ann, change settings",
        "ann, change members",
        "admin, take backup",
        "ann, change users",
    ];
    assert_eq!(summarize_remote_requests(&trail), wanted.map(|line| format!("{line}, done")));
    let text = json!(trail).to_string();
    assert!(["node token", "[admin]", "window=16", "add a learner"].iter().all(|it| text.contains(it)), "{text}");
    assert!(!["secret", &admin.token, &ann.token].iter().any(|secret| text.contains(secret)), "{text}");
}

#[test]
fn denials_of_both_apis_are_counted_and_a_flood_does_not_hide_other_users_in_the_log() {
    let mut cluster = start_with_audit_log();
    let admin = Client::admin(&cluster);
    let stranger = Client::anonymous(&cluster);
    let shop = admin.user("shop", "read:shop/");
    for path in ["/diagnosis", "/status", "/config", "/members", "/users"] {
        (0..10).for_each(|_| assert_eq!(stranger.ask("GET", path, "").status, 401));
    }
    assert_eq!(shop.ask("PUT", "/kvstore/secret", r#"{"val": "secret"}"#).status, 403);
    assert_eq!(shop.ask("POST", "/v3/kv/range", r#"{"key": "YQ=="}"#).status, 403);
    let metrics = admin.expect_ok("GET", "/metrics", "");
    let metric = |name: &str| sample(metrics.as_str().expect("text"), name);
    for (kind, denied) in [("operator", 50.0), ("put", 1.0), ("etcd", 1.0)] {
        let count = |outcome| metric(&format!(r#"paxos_http_requests_total{{kind="{kind}",outcome="{outcome}"}}"#));
        assert_eq!(["denied", "malformed"].map(count), [Some(denied), Some(0.0)], "{kind}");
    }
    assert_eq!(metric("paxos_http_denied_total"), Some(52.0));
    cluster.terminate(0);
    let trail = audit_trail(&cluster, r#""denied","left_out":47"#);
    let wanted = [
        "-, GET /diagnosis",
        "-, GET /status",
        "-, GET /config",
        "shop, PUT /kvstore/{key}",
        "shop, /etcdserverpb.KV/Range",
    ];
    assert_eq!(summarize_remote_requests(&trail)[1..], wanted.map(|line| format!("{line}, denied")));
    assert!(!json!(trail).to_string().contains("secret"));
}
