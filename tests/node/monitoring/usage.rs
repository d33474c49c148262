//! Tests the routes that the console uses to show who the caller is (`/whoami`), which keys take
//! the space (`/usage`), and which clients cause the load (`/clients`).

use crate::access::security::node;
use paxos_harness::{Answer, Cluster, raw, until};
use serde_json::{Value, json};
use std::thread;

/// Sends a request on a connection of its own.
fn ask(cluster: &Cluster, token: &str, request: &str, body: Value) -> Answer {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let head = format!("{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nauthorization: Bearer {token}");
    let bytes = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    raw(&cluster.http_addresses[0], bytes.as_bytes()).expect("an answer")
}

fn expect_ok(cluster: &Cluster, token: &str, request: &str, body: Value) -> Value {
    let answer = ask(cluster, token, request, body);
    assert_eq!(answer.status, 200, "{request}: {}", answer.body);
    answer.body
}

/// A single-node cluster with two users.
struct ClusterWithUsers {
    cluster: Cluster,
    /// The token of the administrator.
    admin: String,
    /// The token of the user `shop`, who may write `a/`.
    shop: String,
}

fn with_users() -> ClusterWithUsers {
    let cluster = Cluster::started(1, &[]);
    crate::levels::until_ready(&cluster, 0);
    let open = json!({"user": null, "needs_rights": false, "rights": [], "roles": [], "grants": []});
    assert_eq!(cluster.ask(0, "GET", "/whoami", None).unwrap().body, open);
    let admin = node(&cluster, &["token", "config.json", "0"]);
    until("the token to count", || cluster.get(0, "k").filter(|answer| answer.status == 401));
    let shop = expect_ok(&cluster, &admin, "PUT /users/shop", json!({"rights": ["write:a/"]}));
    ClusterWithUsers { cluster, admin, shop: shop["token"].as_str().unwrap().into() }
}

#[test]
fn a_user_learns_its_own_permissions_and_roles_and_no_others() {
    let ClusterWithUsers { cluster, admin, shop } = with_users();
    for (role, key) in [("own", "Yg=="), ("other", "Yw==")] {
        expect_ok(&cluster, &admin, "POST /v3/auth/role/add", json!({"name": role}));
        expect_ok(&cluster, &admin, "POST /v3/auth/role/grant", json!({"name": role, "perm": {"key": key}}));
    }
    expect_ok(&cluster, &admin, "POST /v3/auth/user/grant", json!({"user": "shop", "role": "own"}));
    let grant = json!({"key_base64": "Yg==", "end_base64": "", "read": true, "write": false});
    let own =
        json!({"user": "shop", "needs_rights": true, "rights": ["write:a/"], "roles": ["own"], "grants": [grant]});
    assert_eq!(expect_ok(&cluster, &shop, "GET /whoami", Value::Null), own);
    assert_eq!(ask(&cluster, "wrong", "GET /whoami", Value::Null).status, 401);
}

#[test]
fn a_token_is_replaced_without_naming_the_permissions() {
    let ClusterWithUsers { cluster, admin, shop: old } = with_users();
    let new = expect_ok(&cluster, &admin, "PUT /users/shop", json!({"token": "new"}));
    assert_eq!(
        expect_ok(&cluster, new["token"].as_str().unwrap(), "GET /whoami", Value::Null)["rights"],
        json!(["write:a/"])
    );
    assert_eq!(ask(&cluster, &old, "GET /whoami", Value::Null).status, 401);
    assert_eq!(ask(&cluster, &admin, "PUT /users/nobody", json!({"token": "new"})).status, 404);
}

#[test]
fn the_largest_folders_and_keys_are_named_to_those_who_may_read_them() {
    let ClusterWithUsers { cluster, admin, shop } = with_users();
    let put = |key: String, bytes: usize| json!({"put": {"key": key, "val": "v".repeat(bytes)}});
    let write = |puts: Vec<Value>| expect_ok(&cluster, &admin, "POST /txn", json!({"success": puts}));
    write(vec![put("a/x/1".into(), 95), put("a/x/y/2".into(), 93), put("a/x".into(), 147), put("b".into(), 9)]);
    for batch in 0..3 {
        write((0..100).map(|key| put(format!("a/z{batch}{key:02}"), 4)).collect());
    }
    let usage = expect_ok(&cluster, &shop, "GET /usage?prefix=a/", Value::Null);
    assert_eq!((&usage["keys"], &usage["bytes"]), (&json!(303), &json!(3350)));
    let largest = usage["largest"].as_array().unwrap();
    assert_eq!(largest[0], json!({"prefix": "a/x/", "keys": 2, "bytes": 200}));
    assert_eq!((&largest[1], largest.len()), (&json!({"key": "a/x", "keys": 1, "bytes": 150}), 100));
    for request in ["GET /usage", "GET /usage?prefix=a", "GET /usage?prefix=b&consistency=local"] {
        assert_eq!(ask(&cluster, &shop, request, Value::Null).status, 403, "{request}");
    }
    write(vec![put("c".repeat(9000), 1)]);
    let all = expect_ok(&cluster, &admin, "GET /usage", Value::Null);
    assert_eq!((&all["largest"][0]["prefix"], &all["keys"]), (&json!("c".repeat(512)), &json!(305)));
}

#[test]
fn an_administrator_sees_who_makes_the_load_even_on_short_connections() {
    let ClusterWithUsers { cluster, admin, shop } = with_users();
    assert_eq!(ask(&cluster, &shop, "GET /clients", Value::Null).status, 403);
    for (request, body) in [("GET /kvstore/a/1", Value::Null), ("POST /v3/kv/range", json!({"key": "YS8x"}))] {
        let busiest = until("shop to lead the list", || {
            thread::scope(|scope| {
                let asked = scope.spawn(|| expect_ok(&cluster, &admin, "GET /clients", Value::Null));
                while !asked.is_finished() {
                    expect_ok(&cluster, &shop, request, body.clone());
                }
                Some(asked.join().unwrap()["clients"][0].clone()).filter(|first| first["user"] == "shop")
            })
        });
        assert_eq!(busiest["host"], "127.0.0.1");
        for rate in ["requests_per_second", "received_bytes_per_second", "sent_bytes_per_second"] {
            assert!(busiest[rate].as_u64() > Some(0), "{busiest}");
        }
    }
}
