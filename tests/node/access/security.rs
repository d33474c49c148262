//! Clusters with encrypted connections, and users with rights.

use paxos::http::ROUTES;
use paxos_harness::load::Load;
use paxos_harness::{Cluster, program, text, until};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The options for TLS of all nodes, with the files that `node certs` makes.
pub(crate) fn tls(peers: &str, clients: &str) -> Value {
    json!({
        "certificate": "tls/node{node}.pem", "key": "tls/node{node}.key", "ca": "tls/ca.pem",
        "client_ca": "tls/ca.pem", "revoked": "tls/revoked.pem", "peers": peers, "clients": clients,
    })
}

/// Runs `node` with these arguments, which must succeed, and returns what it prints.
pub(crate) fn node(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.node(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}

/// Makes certificates for the nodes of a cluster that has not started yet, and for two users. One
/// user's certificate is revoked, so that a revocation list exists.
pub(crate) fn certify(cluster: &Cluster) {
    node(cluster, &["certs", "config.json", "--user", "ada", "--user", "gone"]);
    node(cluster, &["certs", "config.json", "--revoke", "tls/user-gone.pem"]);
}

/// `kv` at one node of a cluster, with a token if there is one.
struct Kv<'a> {
    cluster: &'a Cluster,
    scheme: &'a str,
    token: &'a str,
    more: &'a [&'a str],
}

impl Kv<'_> {
    /// Runs `kv`, and returns its exit status and what it prints.
    fn run(&self, arguments: &[&str]) -> (i32, String) {
        let mut kv = Command::new(program("kv"));
        kv.current_dir(self.cluster.directory.path()).env("PAXOS_TOKEN", self.token).env("PAXOS_CA", "tls/ca.pem");
        for address in &self.cluster.stores {
            kv.arg(format!("--endpoint={}://{address}", self.scheme));
        }
        let output = kv.args(self.more).args(arguments).output().expect("kv is built");
        (output.status.code().unwrap_or(-1), text(&output.stdout) + &text(&output.stderr))
    }

    fn done(&self, arguments: &[&str]) -> Value {
        let (status, printed) = self.run(arguments);
        assert_eq!(status, 0, "{arguments:?}: {printed}");
        serde_json::from_str(printed.lines().next().unwrap_or_default()).unwrap_or_default()
    }
}

#[test]
fn an_encrypted_cluster_serves_its_users_while_all_authorities_are_replaced() {
    let mut cluster = Cluster::new(3, &[("tls", tls("required", "required"))]);
    certify(&cluster);
    let token = node(&cluster, &["token", "config.json", "1"]);
    (0..3).for_each(|node| cluster.start(node));
    let admin = Kv { cluster: &cluster, scheme: "https", token: &token, more: &[] };
    until("the token to count", || admin.run(&["user", "list"]).1.contains("admin").then_some(()));
    assert_eq!(admin.done(&["put", "k", "v"])["ver"], 1);

    // Whoever is not encrypted, has no token or believes somebody else gets nothing.
    let plain = Kv { scheme: "http", ..admin };
    assert!(plain.run(&["get", "k"]).1.contains("begin the address with https://"));
    let nobody = Kv { token: "", ..admin };
    assert!(nobody.run(&["get", "k"]).1.contains("needs a token"));
    let stranger = Kv { more: &["--ca=/etc/ssl/certs/ca-certificates.crt"], ..admin };
    if Path::new("/etc/ssl/certs/ca-certificates.crt").exists() {
        assert_eq!(stranger.run(&["get", "k"]).0, 1);
    }

    // Certificates stand for their users, and that of a node for no user.
    admin.done(&["user", "set", "ada", "write:", "--certificate-only"]);
    // A certificate that is given counts, and not the token of the environment.
    let ada = Kv { more: &["--cert=tls/user-ada.pem", "--cert-key=tls/user-ada.key"], ..admin };
    assert_eq!(ada.done(&["put", "k", "w"])["ver"], 2);
    assert!(ada.run(&["user", "list"]).1.contains("ada has no right to administer"));
    let of_node = Kv { more: &["--cert=tls/node0.pem", "--cert-key=tls/node0.key"], ..nobody };
    assert!(of_node.run(&["get", "k"]).1.contains("has no right to read"));
    of_node.done(&["status"]);
    let swapped = Kv { more: &["--cert=tls/user-ada.pem", "--cert-key=tls/node0.key"], ..nobody };
    assert!(swapped.run(&["get", "k"]).1.contains("does not belong to the certificate"));
    let gone = Kv { more: &["--cert=tls/user-gone.pem", "--cert-key=tls/user-gone.key"], ..nobody };
    assert_ne!(gone.run(&["get", "k"]).0, 0);

    // Each node gets its new certificate in its own time, and every write goes on.
    let read_again = || (0..3).for_each(|node| cluster.signal(node, "HUP"));
    for change in [&["--new-authority"][..], &["--renew"], &["--forget-old-authority"]] {
        node(&cluster, &[&["certs", "config.json"], change].concat());
        read_again();
        for round in 0..10 {
            ada.done(&["put", "k", &format!("{change:?} {round}")]);
        }
    }
    for number in 0..3 {
        let log = std::fs::read_to_string(cluster.log(number)).expect("a log");
        assert!(!log.contains("panicked") && !log.contains("cannot be used"), "{log}");
    }
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_running_cluster_changes_to_encrypted_connections_and_back() {
    let mut cluster = Cluster::new(3, &[]);
    certify(&cluster);
    (0..3).for_each(|node| cluster.start(node));
    let load = Load::new("tls");
    let config: Value = serde_json::from_slice(&std::fs::read(&cluster.config).unwrap()).unwrap();
    for mode in [Some("optional"), Some("required"), Some("optional"), None] {
        let mut config = config.clone();
        if let Some(mode) = mode {
            config["tls"] = tls(mode, "optional");
        }
        std::fs::write(&cluster.config, config.to_string()).unwrap();
        for node in 0..3 {
            std::thread::scope(|scope| {
                load.begin(scope, &cluster, 2);
                let go_on = || {
                    let before = load.acknowledged();
                    until("writes to go on", || (load.acknowledged() > before + 20).then_some(()));
                };
                go_on();
                cluster.signal(node, "TERM");
                go_on();
                load.end();
            });
            assert!(cluster.reap(node).success());
            cluster.start(node);
            until("the node to be ready", || {
                cluster.ask(node, "GET", "/readyz", None).filter(|answer| answer.status == 200)
            });
            // Clients change when they like.
            let encrypted = format!("--endpoint=https://{}", cluster.stores[node]);
            let kv = Kv { cluster: &cluster, scheme: "http", token: "", more: &[&encrypted] };
            assert_eq!(kv.run(&["status"]).0 == 0, mode.is_some());
        }
    }
    load.judge(&cluster, 0);
}

/// Nodes ask each other over HTTP, whatever rights users have.
#[test]
fn a_lost_disk_is_replaced_in_a_cluster_with_users() {
    let mut cluster = crate::levels::raised(&[]);
    let token = node(&cluster, &["token", "config.json", "1"]);
    let admin = Kv { cluster: &cluster, scheme: "http", token: &token, more: &[] };
    until("the token to count", || admin.run(&["user", "list"]).1.contains("admin").then_some(()));
    for number in 0..10 {
        admin.done(&["put", "k", &number.to_string()]);
    }
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("its disk is gone");
    for number in ["0", "1"] {
        assert!(cluster.terminate(number.parse().unwrap()).success());
        assert!(node(&cluster, &["replace", "config.json", number, "2"]).contains("will take the next store"));
        cluster.start(number.parse().unwrap());
        let url = format!("http://{}/readyz", cluster.stores[number.parse::<usize>().unwrap()]);
        until("the node to be ready", || (ask(&url, "GET", &token, "").0 == 200).then_some(()));
    }
    cluster.start(2);
    // What the new node writes is no repetition of what the old one wrote.
    let url = format!("http://{}", cluster.stores[2]);
    until("the new node to be ready", || (ask(&format!("{url}/readyz"), "GET", &token, "").0 == 200).then_some(()));
    for number in 0..3 {
        let written = ask(&format!("{url}/kvstore/new{number}"), "PUT", &token, r#"{"val": "v"}"#);
        assert_eq!((written.0, &written.1["val"]), (200, &json!("v")));
    }
    let store = ask(&format!("{url}/status"), "GET", &token, "").1["store"].clone();
    until("the log to name the new store", || {
        (ask(&format!("{url}/members"), "GET", &token, "").1["members"][2]["store"] == store).then_some(())
    });
}

/// Sends a request with a token, and returns the status and the body.
pub(crate) fn ask(url: &str, method: &str, token: &str, body: &str) -> (u16, Value) {
    let agent: ureq::Agent = ureq::Agent::config_builder().http_status_as_error(false).build().into();
    let request = ureq::http::Request::builder().method(method).uri(url);
    let request = if token.is_empty() { request } else { request.header("authorization", format!("Bearer {token}")) };
    let mut response = agent.run(request.body(body.to_owned()).unwrap()).expect("an answer");
    let text = response.body_mut().read_to_string().unwrap_or_default();
    (response.status().as_u16(), serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

#[test]
fn each_route_answers_those_who_have_the_right_to_it() {
    let mut cluster = Cluster::started(1, &[]);
    let url = format!("http://{}", cluster.stores[0]);
    assert_eq!(ask(&format!("{url}/kvstore/a/1"), "PUT", "", r#"{"val": "secret"}"#).0, 200, "nobody needs rights yet");
    assert_eq!(ask(&format!("{url}/users/x"), "PUT", "", r#"{"rights": ["admin"]}"#).0, 403);
    let admin = node(&cluster, &["token", "config.json", "0"]);
    until("the token to count", || (ask(&format!("{url}/kvstore/a/1"), "GET", "", "").0 == 401).then_some(()));
    let token = |name: &str, right: &str| {
        let (status, body) =
            ask(&format!("{url}/users/{name}"), "PUT", &admin, &json!({"rights": [right]}).to_string());
        assert_eq!(status, 200, "{body}");
        body["token"].as_str().expect("a token").to_owned()
    };
    let reader = token("reader", "read:a/");
    let writer = token("writer", "write:a/");
    let watcher = token("watcher", "health");

    // What is answered with something else than "no": anonymous, reader, writer, watcher.
    let others_see = |path: &str, method: &str| match (path, method) {
        ("/healthz" | "/readyz" | "/livez" | "/health" | "/version" | "/" | "/console/{name}", _) => [true; 4],
        ("/readyz/{check}" | "/livez/{check}", _) => [true; 4],
        ("/metrics" | "/status" | "/diagnosis" | "/config" | "/members", "GET") => [false, false, false, true],
        ("/kvstore/{key}", "GET") => [false, true, true, false],
        ("/kvstore/{key}", _) | ("/session" | "/session/{id}", _) => [false, false, true, false],
        // Every user is told what is wrong with these requests, which name no keys.
        ("/range" | "/txn" | "/watch" | "/leases" | "/leases/{id}" | "/compact", _) => [false, true, true, true],
        ("/whoami", _) => [false, true, true, true],
        _ => [false; 4],
    };
    for route in ROUTES {
        for method in route.methods {
            let path = route.path.replace("{key}", "a/1").replace("{id}", "9.9").replace("{node}", "7");
            let path = path.replace("{name}", "nobody");
            let body = if *method == "GET" || *method == "DELETE" { "" } else { r#"{"val": "x"}"# };
            let seen = ["", &reader, &writer, &watcher].map(|token| {
                let (status, body) = ask(&format!("{url}{path}"), method, token, body);
                let is_refused = matches!(body["code"].as_str(), Some("unauthorized" | "forbidden"));
                assert!(!is_refused || !body.to_string().contains("secret"), "{body}");
                assert_eq!(status == 401, is_refused && token.is_empty(), "{method} {path}: {body}");
                !is_refused
            });
            assert_eq!(seen, others_see(route.path, method), "{method} {}", route.path);
        }
    }

    // Listings, waits, backups and restores touch many keys.
    let may =
        |method: &str, path: &str, token: &str, body: &str| ask(&format!("{url}{path}"), method, token, body).0 != 403;
    for (path, reads) in [
        ("/kvstore/?prefix=a/", true),
        ("/kvstore/?prefix=a/1", true),
        ("/kvstore/?prefix=a", false),
        ("/kvstore/?start=a/", false),
        ("/kvstore/", false),
        ("/kvstore/?key=b", false),
        ("/kvstore/a%2F1?wait_ver_gt=0", true),
        ("/kvstore/a?wait_ver_gt=0&consistency=local", false),
        ("/backup", false),
    ] {
        assert_eq!(may("GET", path, &reader, ""), reads, "{path}");
    }
    let entries = |keys: &[&str]| {
        json!({"entries": keys.iter().map(|key| json!({"key": key, "val": "x", "ver": 9})).collect::<Vec<_>>()})
            .to_string()
    };
    assert!(may("POST", "/restore", &writer, &entries(&["a/2", "a/3"])));
    assert!(!may("POST", "/restore", &writer, &entries(&["a/2", "b"])));
    assert!(!may("POST", "/restore", &writer, r#"{"floor": 5}"#));

    // The session of another user, and a token that is void.
    let other = token("other", "write:");
    let (_, opened) = ask(&format!("{url}/session"), "POST", &writer, "");
    let session = opened["session"].as_str().expect("a session").to_owned();
    assert_eq!(ask(&format!("{url}/session/{session}"), "DELETE", &other, "").1["code"], "session_lost");
    assert_eq!(ask(&format!("{url}/session/{session}"), "DELETE", &writer, "").0, 200);
    let renewed = ask(&format!("{url}/users/other"), "PUT", &admin, r#"{"rights": ["write:"], "token": "new"}"#).1;
    assert_eq!(ask(&format!("{url}/kvstore/b"), "GET", &other, "").0, 401);
    assert_eq!(ask(&format!("{url}/kvstore/b"), "GET", renewed["token"].as_str().unwrap(), "").0, 200);

    // A lost token is replaced at the node. The rights outlast a restart, and are in no backup.
    let later = node(&cluster, &["token", "config.json", "0"]);
    until("the old token to be void", || (ask(&format!("{url}/users"), "GET", &admin, "").0 == 401).then_some(()));
    assert!(cluster.terminate(0).success());
    cluster.start(0);
    let users =
        until("the node to answer", || Some(ask(&format!("{url}/users"), "GET", &later, "")).filter(|a| a.0 == 200));
    assert_eq!(users.1["users"].as_array().map(Vec::len), Some(5), "{users:?}");
    assert!(!users.1.to_string().contains("pxs_"));
    let (_, backup) = ask(&format!("{url}/backup"), "GET", &later, "");
    assert!(backup.to_string().contains("a/2") && !backup.to_string().contains("read:a/"), "{backup}");
    assert_eq!(ask(&format!("{url}/users"), "DELETE", &later, "").0, 200);
    assert_eq!(ask(&format!("{url}/kvstore/a/1"), "GET", "", "").0, 200, "nobody needs rights any more");
}

#[test]
fn other_hosts_are_served_without_encryption_only_if_somebody_says_so() {
    let cluster = Cluster::new(1, &[]);
    let directory: PathBuf = cluster.directory.path().into();
    let run = |config: Value, arguments: &[&str]| {
        std::fs::write(directory.join("open.json"), config.to_string()).unwrap();
        // The data directory is a file, so the node ends in any case.
        let output = cluster.node(&[&["open.json", "0"], arguments].concat());
        text(&output.stderr)
    };
    let node = |http: &str| json!({"nodes": [{"data": "config.json", "rpc": "0.0.0.0:0", http: "0.0.0.0:0"}]});
    let refused = run(node("http"), &[]);
    assert!(refused.contains("--insecure") && !refused.contains("INSECURE"), "{refused}");
    let mut on_its_way = node("http");
    on_its_way["tls"] = tls("optional", "optional");
    for (config, arguments) in [(node("http"), &["--insecure"][..]), (node("store"), &[]), (on_its_way, &[])] {
        let told = run(config, arguments);
        assert!(told.contains("INSECURE") && told.contains("config.json"), "{told}");
    }
}
