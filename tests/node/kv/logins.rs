//! Tests how `kv` logs in to `paxos-etcd` with a user and a password from its environment.

use super::proxy::{ProxyAction, start_proxy};
use super::requests::kv_with_env;
use paxos_harness::{Cluster, program, text, until};
use serde_json::json;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Starts one member of `paxos-etcd`, and waits until it is ready.
pub(super) fn etcd_member(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(1, &[]);
    let peer = format!("http://{}", cluster.address());
    let client = format!("http://{}", cluster.http_addresses[0]);
    let mut command = Command::new(program("paxos-etcd"));
    command.current_dir(cluster.directory.path()).stdin(Stdio::null());
    command.args(["--name=m0", "--bcrypt-cost=4", &format!("--initial-cluster=m0={peer}")]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    cluster.start_as(0, command.args(flags));
    until("readiness", || cluster.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    cluster
}

/// Adds `root`, and `shop`, who may read and write the keys in `shop/`. Both have the password
/// "s3cret: ü".
pub(super) fn enable_authentication(cluster: &Cluster) {
    let post = |path: &str, body| {
        let answer = cluster.ask(0, "POST", &format!("/v3/auth/{path}"), Some(body)).expect("an answer");
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
    };
    for name in ["root", "shop"] {
        post("user/add", json!({"name": name, "password": PASSWORD}));
        post("role/add", json!({"name": name}));
        post("user/grant", json!({"user": name, "role": name}));
    }
    let permission = json!({"permType": "READWRITE", "key": "c2hvcC8=", "range_end": "c2hvcDA="});
    post("role/grant", json!({"name": "shop", "perm": permission}));
    post("enable", json!({}));
}

pub(super) const PASSWORD: &str = "s3cret: ü";

/// Runs `kv` as `user`. Returns its exit status, output and error output.
fn kv_as(user: &str, password: &str, endpoints: &str, arguments: &[&str]) -> (i32, String, String) {
    kv_with_env(&[("PAXOS_ENDPOINTS", endpoints), ("PAXOS_USER", user), ("PAXOS_PASSWORD", password)], arguments)
}

#[test]
fn kv_logs_in_with_the_user_and_the_password_of_its_environment() {
    let mut cluster = etcd_member(&[]);
    let member = &cluster.http_addresses[0].clone();
    // The same container specification works before authentication is enabled.
    assert_eq!(kv_as("root", PASSWORD, member, &["put", "secret", "v"]).0, 0);
    enable_authentication(&cluster);

    let (status, _, err) = kv_with_env(&[("PAXOS_ENDPOINTS", member)], &["get", "secret"]);
    assert!(status == 2 && err.contains("PAXOS_TOKEN"), "{status}: {err}");
    assert_eq!(kv_as("root", PASSWORD, member, &["get", "--raw", "secret"]), (0, "v".into(), String::new()));
    let directory = cluster.directory.path().to_str().expect("text").to_owned();
    for command in [&["doctor"][..], &["status"], &["member", "list"], &["backup", "--into", &directory]] {
        let (status, out, err) = kv_as("root", PASSWORD, member, command);
        assert_eq!((status, err.as_str()), (0, ""), "{command:?}: {out}");
    }
    assert_eq!(kv_as("shop", PASSWORD, member, &["put", "shop/a", "v"]).0, 0);
    assert_eq!(kv_as("shop", PASSWORD, member, &["get", "secret"]).0, 2);

    assert_eq!(kv_as("root", &format!("{PASSWORD}\r\n"), member, &["get", "secret"]).0, 0);
    let (status, _, err) = kv_as("root", &format!("{PASSWORD}x"), member, &["get", "secret"]);
    assert!(status == 2 && err.contains("is wrong"), "{status}: {err}");
    assert!(!err.contains(PASSWORD), "{err}");
    let (status, _, err) = kv_with_env(&[("PAXOS_ENDPOINTS", member), ("PAXOS_USER", "root")], &["get", "secret"]);
    assert!(status == 2 && err.contains("PAXOS_PASSWORD is not"), "{status}: {err}");

    // The first endpoint accepts connections, and never answers.
    let hung = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoints = format!("{},{member}", hung.local_addr().expect("an address"));
    assert_eq!(kv_as("root", PASSWORD, &endpoints, &["--timeout-ms=600000", "get", "secret"]).0, 0);

    cluster.kill(0);
    let (status, _, err) = kv_as("root", PASSWORD, member, &["put", "secret", "w"]);
    assert!(status == 1 && err.contains("cannot log in as root"), "{status}: {err}");
    assert_eq!(kv_as("root", PASSWORD, member, &["lock", "name", "--", "true"]).0, 125);
    let (status, out, _) = kv_as("root", PASSWORD, member, &["doctor"]);
    assert!(status == 1 && out.contains("no_answer"), "{status}: {out}");
}

#[test]
fn kv_logs_in_again_when_its_token_has_expired() {
    let cluster = etcd_member(&[]);
    enable_authentication(&cluster);
    let logins = Arc::new(AtomicUsize::new(0));
    let counted = logins.clone();
    // The first token expires between the opening of the session and the write.
    let proxy = start_proxy(&cluster.http_addresses[0], move |request| {
        if text(request).starts_with("POST /v3/auth/authenticate") {
            counted.fetch_add(1, Ordering::Relaxed);
        }
        if request.starts_with(b"PUT") && counted.load(Ordering::Relaxed) == 1 {
            let body = r#"{"error": "no user has this token", "code": "unauthorized"}"#;
            return ProxyAction::AnswerWith(format!(
                "HTTP/1.1 401 Unauthorized\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            ));
        }
        ProxyAction::Forward
    });
    let entry = json!({"key": "k", "val": "v", "ver": 1}).to_string() + "\n";
    assert_eq!(kv_as("root", PASSWORD, &proxy, &["--timeout-ms=60000", "put", "k", "v"]), (0, entry, String::new()));
    assert_eq!(logins.load(Ordering::Relaxed), 2);
}
