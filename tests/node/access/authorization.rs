//! Tests that a request is authorized against the same state from which it is answered, even if the
//! node still had an outdated user table when the request arrived.

use super::security::{ask, node};
use crate::levels::start_registered_cluster;
use paxos_harness::{Answer, Cluster, until};
use serde_json::{Value, json};

fn url(cluster: &Cluster, node: usize, path: &str) -> String {
    format!("http://{}{path}", cluster.http_addresses[node])
}

#[test]
fn an_anonymous_caller_is_denied_even_while_the_first_token_takes_effect() {
    let cluster = start_registered_cluster(&[]);
    let guest = url(&cluster, 0, "/users/guest");
    let users = url(&cluster, 0, "/users");
    node(&cluster, &["token", "config.json", "0"]);
    until("the token to count", || {
        let Answer { status, body } = ask(&guest, "PUT", "", r#"{"rights": ["admin"]}"#);
        assert_ne!(status, 200, "{body}");
        let listed = ask(&users, "GET", "", "").body;
        assert_ne!(listed["needs_rights"], true, "{listed}");
        (status == 401).then_some(())
    });
}

/// Sends local reads to node `late` while it starts and the others hang, so that each arrives
/// before the node has caught up. Returns the answers.
fn reads_before_catch_up(cluster: &Cluster, late: usize, token: &str, admin: &str) -> Vec<Answer> {
    let paths = ["/kvstore/secret?", "/kvstore/?", "/kvstore/secret?wait_ver_gt=0&"];
    let urls = paths.map(|path| url(cluster, late, &format!("{path}consistency=local&timeout_ms=60000")));
    std::thread::scope(|scope| {
        let reads: Vec<_> = urls.iter().map(|url| scope.spawn(|| ask(url, "GET", token, ""))).collect();
        until("the reads to wait for a quorum", || {
            let status = ask(&url(cluster, late, "/status"), "GET", admin, "").body;
            let refused = reads.iter().filter(|read| read.is_finished()).count();
            (status["sizes"]["requests"] == paths.len() - refused).then_some(())
        });
        (0..late).for_each(|node| cluster.signal(node, "CONT"));
        reads.into_iter().map(|read| read.join().expect("an answer")).collect()
    })
}

#[test]
fn a_starting_node_authorizes_reads_against_the_state_after_its_catch_up() {
    let mut cluster = start_registered_cluster(&[]);
    let admin = node(&cluster, &["token", "config.json", "0"]);
    let done = |cluster: &Cluster, method: &str, path: &str, body: Value| {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        until(path, || Some(ask(&url(cluster, 0, path), method, &admin, &body)).filter(|answer| answer.status == 200))
            .body
    };
    let shop = done(&cluster, "PUT", "/users/shop", json!({"rights": ["read:"], "token": "new"}));
    let shop = shop["token"].as_str().expect("a token");
    // Node 2 saves that the user's creation is decided only when it votes on later writes.
    for _ in 0..3 {
        ask(&url(&cluster, 2, "/kvstore/other"), "PUT", &admin, r#"{"val": "v"}"#);
    }
    cluster.kill(2);
    done(&cluster, "GET", "/readyz", Value::Null);
    done(&cluster, "DELETE", "/users/shop", Value::Null);
    done(&cluster, "PUT", "/kvstore/secret", json!({"val": "written after the removal"}));

    (0..2).for_each(|node| cluster.hang(node));
    cluster.start(2);
    for Answer { status, body } in reads_before_catch_up(&cluster, 2, shop, &admin) {
        assert_eq!(status, 401, "a removed user at a node that was down: {body}");
    }

    let [rpc, http] = [(); 2].map(|()| cluster.address());
    let added = done(&cluster, "POST", "/members", json!({"rpc": rpc, "http": http}));
    (0..3).for_each(|node| cluster.hang(node));
    cluster.join(added["command"].as_str().expect("a command"));
    for Answer { status, body } in reads_before_catch_up(&cluster, 3, "", &admin) {
        assert_eq!(status, 401, "no token at a node that joins: {body}");
    }
}

#[test]
fn a_conflict_shows_no_entry_to_a_user_who_was_removed_while_the_write_waited() {
    let cluster = start_registered_cluster(&[]);
    let admin = node(&cluster, &["token", "config.json", "0"]);
    let done = |node: usize, method: &str, path: &str, body: &str| {
        until(path, || {
            Some(ask(&url(&cluster, node, path), method, &admin, body)).filter(|answer| answer.status == 200)
        })
        .body
    };
    let shop = done(0, "PUT", "/users/shop", r#"{"rights": ["write:"], "token": "new"}"#);
    let shop = shop["token"].as_str().expect("a token");
    let with_session = |name: &str| {
        let agent: ureq::Agent = ureq::Agent::config_builder().http_status_as_error(false).build().into();
        let read = agent.get(url(&cluster, 2, "/kvstore/k")).header("authorization", format!("Bearer {shop}"));
        read.header("paxos-session", name).call().expect("an answer").status().as_u16()
    };
    assert_eq!(["1.0", "x"].map(with_session), [504; 2], "no route takes the session of another user");

    // Node 2 admits the write, and gets no further while the others hang.
    done(2, "GET", "/readyz", "");
    (0..2).for_each(|node| cluster.hang(node));
    let target = url(&cluster, 2, "/kvstore/k?timeout_ms=60000");
    let Answer { status, body } = std::thread::scope(|scope| {
        let write = scope.spawn(|| ask(&target, "PUT", shop, r#"{"val": "v", "ver": 0}"#));
        until("the write to wait", || (done(2, "GET", "/status", "")["sizes"]["requests"] != 0).then_some(()));
        cluster.hang(2);
        (0..2).for_each(|node| cluster.signal(node, "CONT"));
        done(0, "GET", "/readyz", "");
        done(0, "DELETE", "/users/shop", "");
        done(0, "PUT", "/kvstore/k", r#"{"val": "secret"}"#);
        cluster.signal(2, "CONT");
        write.join().expect("an answer")
    });
    assert!([401, 409].contains(&status) && !body.to_string().contains("secret"), "{status}: {body}");
}
