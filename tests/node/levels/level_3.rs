//! Tests the features of level 3: leases have owners, rewrites of a key leave only a bounded number
//! of unused leases, and every node knows a lease's true remaining time.

use crate::access::users::Client;
use crate::levels::until_ready;
use paxos_harness::{Cluster, until};
use serde_json::json;

#[test]
fn no_user_takes_the_empty_lease_of_another_also_after_a_restart() {
    let mut cluster = Cluster::started(1, &[("snapshot_every", json!(2))]);
    let admin = Client::admin(&cluster);
    let [alice, bob] = [("alice", "write:a/"), ("bob", "write:b/")].map(|(name, may)| admin.user(name, may));
    alice.expect_ok("POST", "/leases", r#"{"id": 7, "ttl": 600}"#);
    (0..6).for_each(|_| drop(bob.expect_ok("PUT", "/kvstore/b/k", r#"{"val": "v"}"#)));
    let tokens = [alice.token, bob.token];
    cluster.kill(0);
    cluster.start(0);
    until_ready(&cluster, 0);
    let [alice, bob] = tokens.map(|token| {
        let mut client = Client::anonymous(&cluster);
        client.token = token;
        client
    });
    for (method, path) in [("PUT", "/kvstore/b/k?lease=7"), ("DELETE", "/leases/7")] {
        let refused = bob.ask(method, path, if method == "PUT" { r#"{"val": "v"}"# } else { "" });
        assert!(refused.status == 403 && refused.body.to_string().contains("belongs to another user"), "{refused:?}");
    }
    alice.expect_ok("PUT", "/kvstore/a/k?lease=7", r#"{"val": "v"}"#);
    alice.expect_ok("DELETE", "/leases/7", "");
}

#[test]
fn rewrites_of_one_key_leave_only_the_newest_leases() {
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let client = Client::anonymous(&cluster);
    let rewrite =
        || client.expect_ok("PUT", "/kvstore/k?ttl=86400&timeout_ms=60000", r#"{"val": "v"}"#)["lease"].clone();
    std::thread::scope(|scope| (0..10).for_each(|_| drop(scope.spawn(|| (0..110).for_each(|_| drop(rewrite()))))));
    let before = rewrite();
    rewrite();
    assert_eq!(client.expect_ok("GET", "/leases", "")["leases"].as_array().map(Vec::len), Some(1025));
    client.expect_ok("DELETE", &format!("/leases/{before}"), "");
}

#[test]
fn a_node_that_was_restarted_or_paused_learns_how_long_a_lease_has_left() {
    let mut cluster = Cluster::started(3, &[]);
    let remaining = |cluster: &Cluster, node, query: &str| {
        until("an answer", || cluster.ask(node, "GET", &format!("/leases/7{query}"), None)?.body["remaining"].as_i64())
    };
    let grant = || cluster.ask(0, "POST", "/leases", Some(json!({"id": 7, "ttl": 600})));
    until("a lease", || grant().filter(|answer| [200, 409].contains(&answer.status)));
    let leader = cluster.leader(0);
    let [paused, restarted] = [1, 2].map(|offset| (leader + offset) % 3);
    cluster.hang(paused);
    until("six seconds to count", || (remaining(&cluster, leader, "") <= 594).then_some(()));
    cluster.signal(paused, "CONT");
    // Without the reports, a node's timer would stay six seconds behind.
    let agrees = |cluster: &Cluster, node| {
        let of_leader = remaining(cluster, leader, "?consistency=local");
        (remaining(cluster, node, "") <= of_leader + 2).then_some(())
    };
    until("the paused node to agree", || agrees(&cluster, paused));
    cluster.kill(restarted);
    cluster.start(restarted);
    until("the restarted node to agree", || agrees(&cluster, restarted));

    // A node is ready only once it has asked the others, so a rolling restart keeps the age.
    for node in 0..3 {
        cluster.kill(node);
        cluster.start(node);
        until_ready(&cluster, node);
    }
    assert!(remaining(&cluster, 0, "") <= 596);
}
