//! Tests how changes to users affect tokens, sessions, idempotency keys and probes.

use super::security::node;
use crate::levels::released::send;
use crate::levels::start_registered_cluster;
use paxos_harness::{Answer, Cluster, until};
use serde_json::{Value, json};

/// A client of node 0.
pub(crate) struct Client<'a> {
    cluster: &'a Cluster,
    pub(crate) token: String,
}

impl<'a> Client<'a> {
    pub(crate) fn anonymous(cluster: &'a Cluster) -> Client<'a> {
        Client { cluster, token: String::new() }
    }

    /// Creates the first administrator, and waits until its token takes effect.
    pub(crate) fn admin(cluster: &'a Cluster) -> Client<'a> {
        let admin = Client { cluster, token: node(cluster, &["token", "config.json", "0"]) };
        until("the token to count", || (admin.ask("GET", "/users", "").body["needs_rights"] == true).then_some(()));
        admin
    }

    /// Sends a request with extra `headers`. Adds a 60 s timeout, unless `path` already has a
    /// query.
    pub(crate) fn ask_with(&self, method: &str, path: &str, mut headers: Value, body: &str) -> Answer {
        if !self.token.is_empty() {
            headers["authorization"] = format!("Bearer {}", self.token).into();
        }
        let path = if path.contains('?') { path.to_owned() } else { format!("{path}?timeout_ms=60000") };
        send(self.cluster, 0, &json!({"method": method, "path": path, "headers": headers, "body": body}))
    }

    pub(crate) fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        self.ask_with(method, path, json!({}), body)
    }

    pub(crate) fn expect_ok(&self, method: &str, path: &str, body: &str) -> Value {
        let Answer { status, body } = self.ask(method, path, body);
        assert_eq!(status, 200, "{method} {path}: {body}");
        body
    }

    /// Creates or updates a user with this permission and a new token. Returns a client for the
    /// user.
    pub(crate) fn user(&self, name: &str, permission: &str) -> Client<'a> {
        let made = self.expect_ok(
            "PUT",
            &format!("/users/{name}"),
            &json!({"rights": [permission], "token": "new"}).to_string(),
        );
        Client { cluster: self.cluster, token: made["token"].as_str().expect("a token").to_owned() }
    }

    /// Writes `k` with an idempotency key, and returns the version in the answer.
    pub(crate) fn write_once(&self, key: &str, val: &str) -> Value {
        let body = json!({"val": val}).to_string();
        let answer = self.ask_with("PUT", "/kvstore/k", json!({"idempotency-key": key}), &body);
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.body["ver"].clone()
    }

    /// Sends the first operation of a session.
    pub(crate) fn send_first_in_session(&self, session: &Value, method: &str, path: &str, body: &str) -> Answer {
        self.ask_with(method, path, json!({"paxos-session": session["session"], "paxos-sequence": "1"}), body)
    }
}

#[test]
fn a_write_is_done_once_across_the_first_token_and_the_removal_of_all_users() {
    let cluster = Cluster::started(1, &[]);
    let anonymous = Client::anonymous(&cluster);
    assert_eq!(anonymous.write_once("before", "v"), 1);
    let admin = Client::admin(&cluster);
    assert_eq!([admin.write_once("before", "v"), admin.write_once("before", "v")], [1, 1]);
    assert_eq!(admin.write_once("before", "the write of another client"), 2);
    assert_eq!(admin.write_once("with users", "v"), 3);
    admin.expect_ok("DELETE", "/users", "");
    assert_eq!(admin.write_once("with users", "v"), 3);
    assert_eq!(anonymous.write_once("with users", "v"), 4, "that is another client");
}

#[test]
fn sessions_and_idempotency_keys_outlast_a_token_but_not_their_user() {
    let cluster = Cluster::started(1, &[]);
    let admin = Client::admin(&cluster);
    let shop = admin.user("shop", "write:");
    let session = shop.expect_ok("POST", "/session", "");
    let secret = r#"{"val": "secret"}"#;
    assert_eq!(shop.send_first_in_session(&session, "PUT", "/kvstore/a", secret).status, 200);
    assert_eq!(shop.write_once("key", "v"), 1);
    let other_write = |shop: &Client<'_>| shop.send_first_in_session(&session, "PUT", "/kvstore/k", r#"{"val": "v"}"#);

    let shop = admin.user("shop", "write:");
    assert_eq!(other_write(&shop).body["val"], "secret");
    let other_kind = shop.send_first_in_session(&session, "POST", "/restore", r#"{"floor": 1}"#);
    assert!(other_kind.status == 500 && !other_kind.body.to_string().contains("secret"), "{other_kind:?}");

    // The cached reply shows a key that the user may not read any more.
    let shop = admin.user("shop", "write:k");
    assert_eq!(other_write(&shop).status, 403);
    assert_eq!(shop.write_once("key", "v"), 1);

    admin.expect_ok("DELETE", "/users/shop", "");
    let namesake = admin.user("shop", "write:");
    assert_eq!(other_write(&namesake).body["code"], "session_lost");
    assert_eq!(namesake.write_once("key", "v"), 2);
}

#[test]
fn the_last_administrator_who_can_authenticate_stays() {
    let cluster = Cluster::started(1, &[]);
    let admin = Client::admin(&cluster);
    let without_token = r#"{"rights": ["admin"], "token": "none"}"#;
    admin.expect_ok("PUT", "/users/no-way-in", without_token);
    for (method, body) in [("PUT", without_token), ("PUT", r#"{"rights": ["write:"]}"#), ("DELETE", "")] {
        let refused = admin.ask(method, "/users/admin", body);
        assert!(refused.status == 400 && refused.body.to_string().contains("nobody could administer"), "{refused:?}");
    }
    admin.user("second", "admin").expect_ok("DELETE", "/users/admin", "");
}

#[test]
fn without_enough_time_or_a_quorum_admin_requests_are_refused_and_probes_get_no_details() {
    let cluster = start_registered_cluster(&[]);
    let admin = Client::admin(&cluster);
    let probe = Client::anonymous(&cluster);
    // 500 ms is shorter than the lifetime of the other nodes' auth caches. The response must
    // contain a token whenever the user may have been created.
    until("a user to be made in half a second", || {
        let name = format!("/users/shop-{}", rand::random::<u64>());
        let made = admin.ask("PUT", &format!("{name}?timeout_ms=500"), r#"{"rights": []}"#);
        assert_eq!(made.body["token"].is_string(), [200, 504].contains(&made.status), "{made:?}");
        (made.status == 200).then_some(())
    });
    let session = until("a session", || Some(admin.ask("POST", "/session", "")).filter(|it| it.status == 200)).body;
    until("readiness", || (probe.ask("GET", "/readyz", "").body == json!({"ready": true})).then_some(()));

    // The auth cache is still fresh, as in a node that was suspended. If the node proposed any of
    // these requests, the status would be 504. Requests that the state machine authorizes may be
    // proposed, and are not listed.
    (1..3).for_each(|node| cluster.hang(node));
    for (method, path, body) in [
        ("POST", "/session", ""),
        ("DELETE", &format!("/session/{}", session["session"].as_str().expect("a session")), ""),
        ("POST", "/upgrade", ""),
        ("POST", "/leader", ""),
        ("PUT", "/config", r#"{"window": 16}"#),
        ("DELETE", "/members/2", ""),
    ] {
        let refused = admin.ask(method, &format!("{path}?timeout_ms=50"), body);
        assert!([408, 503].contains(&refused.status), "{method} {path}: {refused:?}");
    }
    let not_ready = |client: &Client<'_>| client.ask("GET", "/readyz?timeout_ms=100", "");
    assert_eq!(not_ready(&probe), Answer { status: 503, body: json!({"error": "not ready", "code": "not_ready"}) });
    let response = until("the reason", || Some(not_ready(&admin)).filter(|answer| answer.status == 503));
    assert!(response.body["error"].as_str().is_some_and(|why| why.starts_with("not ready: ")), "{response:?}");
}

#[test]
fn users_are_prepared_and_tokens_rotated_without_an_outage() {
    let cluster = Cluster::started(1, &[]);
    let anonymous = Client::anonymous(&cluster);
    let admin = Client { cluster: &cluster, token: node(&cluster, &["token", "config.json", "0", "--prepare"]) };
    until("the token to count", || {
        (admin.ask("GET", "/users", "").body["users"][0]["has_token"] == true).then_some(())
    });
    let shop = admin.user("shop", "write:k");
    assert_eq!(anonymous.expect_ok("GET", "/users", "")["needs_rights"], false);
    assert_eq!(anonymous.write_once("open", "v"), 1);
    let enforce =
        |client: &Client<'_>, on: bool| client.ask("PUT", "/users", &json!({"enforce": on}).to_string()).status;
    assert_eq!([enforce(&anonymous, true), enforce(&shop, true)], [401, 403], "only an administrator changes users");
    let session = shop.expect_ok("POST", "/session", "");
    let in_session =
        |client: &Client<'_>| client.send_first_in_session(&session, "PUT", "/kvstore/k", r#"{"val": "v"}"#);
    let first = in_session(&shop);

    assert_eq!(enforce(&admin, true), 200);
    let reads = |client: &Client<'_>| client.ask("GET", "/kvstore/k", "").status;
    assert_eq!([reads(&anonymous), reads(&shop)], [401, 200]);
    assert_eq!((first.status, in_session(&shop)), (200, first.clone()));

    let added = admin.expect_ok("PUT", "/users/shop", r#"{"token": "add"}"#);
    let rotated = Client { cluster: &cluster, token: added["token"].as_str().expect("a token").to_owned() };
    assert_eq!([reads(&shop), reads(&rotated)], [200, 200]);
    let listed = json!({"user": "shop", "rights": ["write:k"], "has_token": true, "tokens": 2});
    assert_eq!(admin.expect_ok("GET", "/users", "")["users"][1], listed);
    assert!(admin.expect_ok("PUT", "/users/shop", r#"{"token": "drop_old"}"#)["token"].is_null());
    assert_eq!([reads(&shop), reads(&rotated)], [401, 200]);
    assert_eq!(in_session(&rotated), first);
    assert_eq!(admin.ask("PUT", "/users/nobody", r#"{"token": "add"}"#).status, 404);
    assert_eq!([enforce(&admin, false), reads(&anonymous)], [200, 200]);
}

#[test]
fn a_user_change_applies_at_every_node_once_it_is_acknowledged() {
    let cluster = start_registered_cluster(&[]);
    let admin = Client::admin(&cluster);
    let ask = |node, method: &str, client: &Client<'_>| {
        let headers = json!({"authorization": format!("Bearer {}", client.token)});
        let body = if method == "PUT" { r#"{"val": "v"}"# } else { "" };
        let exchange = json!({"method": method, "path": "/kvstore/k", "headers": headers, "body": body});
        until("an answer", || Some(send(&cluster, node, &exchange).status).filter(|status| *status < 500))
    };
    let with_permission = |permission: &str| {
        let body = json!({"rights": [permission], "token": "new"}).to_string();
        let made = until("a user", || Some(admin.ask("PUT", "/users/shop", &body)).filter(|it| it.status == 200));
        Client { cluster: &cluster, token: made.body["token"].as_str().expect("a token").to_owned() }
    };
    for (node, method) in [(1, "PUT"), (2, "GET"), (2, "PUT"), (1, "GET")] {
        let old = with_permission("write:k");
        assert_eq!(ask(node, method, &old), 200);
        let new = with_permission("write:other");
        assert_eq!([ask(node, method, &old), ask(node, method, &new)], [401, 403]);
    }
}
