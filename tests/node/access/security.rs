//! Tests clusters that use TLS, and the permissions that each HTTP route requires.

use paxos::http::ROUTES;
use paxos_harness::load::Load;
use paxos_harness::{Answer, Cluster, program, text, until};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the `tls` section of a configuration, which names the files that `node certs` creates.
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
pub(crate) fn create_certificates(cluster: &Cluster) {
    node(cluster, &["certs", "config.json", "--user", "ada", "--user", "gone"]);
    node(cluster, &["certs", "config.json", "--revoke", "tls/user-gone.pem"]);
}

/// Runs `kv` against a cluster. An empty token means that no token is sent.
struct Kv<'a> {
    cluster: &'a Cluster,
    scheme: &'a str,
    token: &'a str,
    extra_arguments: &'a [&'a str],
}

/// The result of one run of `kv`.
struct KvResult {
    /// The exit status, or -1 if a signal ended the process.
    status: i32,
    /// The standard output, followed by the standard error.
    output: String,
}

impl Kv<'_> {
    /// Runs `kv`, and returns its exit status and what it prints.
    fn run(&self, arguments: &[&str]) -> KvResult {
        let mut kv = Command::new(program("kv"));
        kv.current_dir(self.cluster.directory.path()).env("PAXOS_TOKEN", self.token).env("PAXOS_CA", "tls/ca.pem");
        for address in &self.cluster.http_addresses {
            kv.arg(format!("--endpoint={}://{address}", self.scheme));
        }
        let output = kv.args(self.extra_arguments).args(arguments).output().expect("kv is built");
        KvResult { status: output.status.code().unwrap_or(-1), output: text(&output.stdout) + &text(&output.stderr) }
    }

    fn expect_ok(&self, arguments: &[&str]) -> Value {
        let KvResult { status, output: printed } = self.run(arguments);
        assert_eq!(status, 0, "{arguments:?}: {printed}");
        serde_json::from_str(printed.lines().next().unwrap_or_default()).unwrap_or_default()
    }
}

#[test]
fn an_encrypted_cluster_serves_its_users_while_all_authorities_are_replaced() {
    let mut cluster = Cluster::new(3, &[("tls", tls("required", "required"))]);
    create_certificates(&cluster);
    let token = node(&cluster, &["token", "config.json", "1"]);
    (0..3).for_each(|node| cluster.start(node));
    let admin = Kv { cluster: &cluster, scheme: "https", token: &token, extra_arguments: &[] };
    until("the token to count", || admin.run(&["user", "list"]).output.contains("admin").then_some(()));
    assert_eq!(admin.expect_ok(&["put", "k", "v"])["ver"], 1);

    // A client is refused if it uses no TLS, has no token, or trusts a different CA.
    let plain = Kv { scheme: "http", ..admin };
    assert!(plain.run(&["get", "k"]).output.contains("begin the address with https://"));
    let nobody = Kv { token: "", ..admin };
    assert!(nobody.run(&["get", "k"]).output.contains("needs a token"));
    let stranger = Kv { extra_arguments: &["--ca=/etc/ssl/certs/ca-certificates.crt"], ..admin };
    if Path::new("/etc/ssl/certs/ca-certificates.crt").exists() {
        assert_eq!(stranger.run(&["get", "k"]).status, 1);
    }

    // A user's certificate authenticates that user. A node's certificate authenticates no user.
    admin.expect_ok(&["user", "set", "ada", "write:", "--certificate-only"]);
    // A certificate on the command line takes precedence over the token in the environment.
    let ada = Kv { extra_arguments: &["--cert=tls/user-ada.pem", "--cert-key=tls/user-ada.key"], ..admin };
    assert_eq!(ada.expect_ok(&["put", "k", "w"])["ver"], 2);
    assert!(ada.run(&["user", "list"]).output.contains("ada has no right to administer"));
    let of_node = Kv { extra_arguments: &["--cert=tls/node0.pem", "--cert-key=tls/node0.key"], ..nobody };
    assert!(of_node.run(&["get", "k"]).output.contains("has no right to read"));
    of_node.expect_ok(&["status"]);
    let swapped = Kv { extra_arguments: &["--cert=tls/user-ada.pem", "--cert-key=tls/node0.key"], ..nobody };
    assert!(swapped.run(&["get", "k"]).output.contains("does not belong to the certificate"));
    let gone = Kv { extra_arguments: &["--cert=tls/user-gone.pem", "--cert-key=tls/user-gone.key"], ..nobody };
    assert_ne!(gone.run(&["get", "k"]).status, 0);

    // Each node reloads its certificate at a different moment, and no write fails meanwhile.
    let reload_certificates = || (0..3).for_each(|node| cluster.signal(node, "HUP"));
    for change in [&["--new-authority"][..], &["--renew"], &["--forget-old-authority"]] {
        node(&cluster, &[&["certs", "config.json"], change].concat());
        reload_certificates();
        for round in 0..10 {
            ada.expect_ok(&["put", "k", &format!("{change:?} {round}")]);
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
    create_certificates(&cluster);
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
                let until_more_writes = || {
                    let before = load.acknowledged();
                    until("writes to go on", || (load.acknowledged() > before + 20).then_some(()));
                };
                until_more_writes();
                cluster.signal(node, "TERM");
                until_more_writes();
                load.end();
            });
            assert!(cluster.reap(node).success());
            cluster.start(node);
            until("the node to be ready", || {
                cluster.ask(node, "GET", "/readyz", None).filter(|answer| answer.status == 200)
            });
            // Clients can switch to TLS as soon as the node offers it.
            let encrypted = format!("--endpoint=https://{}", cluster.http_addresses[node]);
            let kv = Kv { cluster: &cluster, scheme: "http", token: "", extra_arguments: &[&encrypted] };
            assert_eq!(kv.run(&["status"]).status == 0, mode.is_some());
        }
    }
    load.check_writes(&cluster, 0);
}

/// Nodes query each other over HTTP, which must also work while permissions are enforced.
#[test]
fn a_lost_disk_is_replaced_in_a_cluster_with_users() {
    let mut cluster = crate::levels::start_registered_cluster(&[]);
    let token = node(&cluster, &["token", "config.json", "1"]);
    let admin = Kv { cluster: &cluster, scheme: "http", token: &token, extra_arguments: &[] };
    until("the token to count", || admin.run(&["user", "list"]).output.contains("admin").then_some(()));
    for number in 0..10 {
        admin.expect_ok(&["put", "k", &number.to_string()]);
    }
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("its disk is gone");
    for number in ["0", "1"] {
        assert!(cluster.terminate(number.parse().unwrap()).success());
        assert!(
            node(&cluster, &["replace", "config.json", number, "2"]).contains("will accept the next data directory")
        );
        cluster.start(number.parse().unwrap());
        let url = format!("http://{}/readyz", cluster.http_addresses[number.parse::<usize>().unwrap()]);
        until("the node to be ready", || (ask(&url, "GET", &token, "").status == 200).then_some(()));
    }
    cluster.start(2);
    // The new node's writes must not be mistaken for retries of the old node's writes.
    let url = format!("http://{}", cluster.http_addresses[2]);
    until("the new node to be ready", || {
        (ask(&format!("{url}/readyz"), "GET", &token, "").status == 200).then_some(())
    });
    for number in 0..3 {
        let written = ask(&format!("{url}/kvstore/new{number}"), "PUT", &token, r#"{"val": "v"}"#);
        assert_eq!((written.status, &written.body["val"]), (200, &json!("v")));
    }
    let store = ask(&format!("{url}/status"), "GET", &token, "").body["store"].clone();
    until("the log to name the new store", || {
        (ask(&format!("{url}/members"), "GET", &token, "").body["members"][2]["store"] == store).then_some(())
    });
}

/// Sends a request with a token, and returns the status and the body.
pub(crate) fn ask(url: &str, method: &str, token: &str, body: &str) -> Answer {
    let agent: ureq::Agent = ureq::Agent::config_builder().http_status_as_error(false).build().into();
    let request = ureq::http::Request::builder().method(method).uri(url);
    let request = if token.is_empty() { request } else { request.header("authorization", format!("Bearer {token}")) };
    let mut response = agent.run(request.body(body.to_owned()).unwrap()).expect("an answer");
    let text = response.body_mut().read_to_string().unwrap_or_default();
    Answer { status: response.status().as_u16(), body: serde_json::from_str(&text).unwrap_or(Value::String(text)) }
}

#[test]
fn each_route_requires_its_permission() {
    let mut cluster = Cluster::started(1, &[]);
    let url = format!("http://{}", cluster.http_addresses[0]);
    assert_eq!(
        ask(&format!("{url}/kvstore/a/1"), "PUT", "", r#"{"val": "secret"}"#).status,
        200,
        "nobody needs rights yet"
    );
    assert_eq!(ask(&format!("{url}/users/x"), "PUT", "", r#"{"rights": ["admin"]}"#).status, 403);
    let admin = node(&cluster, &["token", "config.json", "0"]);
    until("the token to count", || (ask(&format!("{url}/kvstore/a/1"), "GET", "", "").status == 401).then_some(()));
    let token = |name: &str, right: &str| {
        let Answer { status, body } =
            ask(&format!("{url}/users/{name}"), "PUT", &admin, &json!({"rights": [right]}).to_string());
        assert_eq!(status, 200, "{body}");
        body["token"].as_str().expect("a token").to_owned()
    };
    let reader = token("reader", "read:a/");
    let writer = token("writer", "write:a/");
    let watcher = token("watcher", "health");

    // Whether each caller is authorized, in this order: anonymous, reader, writer, watcher.
    let expected_access = |path: &str, method: &str| match (path, method) {
        ("/healthz" | "/readyz" | "/livez" | "/health" | "/version" | "/" | "/console/{name}", _) => [true; 4],
        ("/readyz/{check}" | "/livez/{check}", _) => [true; 4],
        ("/metrics" | "/status" | "/diagnosis" | "/config" | "/members", "GET") => [false, false, false, true],
        ("/kvstore/{key}", "GET") => [false, true, true, false],
        ("/kvstore/{key}", _) | ("/session" | "/session/{id}", _) => [false, false, true, false],
        // These requests name no keys, so every user gets a validation error instead of a denial.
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
                let Answer { status, body } = ask(&format!("{url}{path}"), method, token, body);
                let is_refused = matches!(body["code"].as_str(), Some("unauthorized" | "forbidden"));
                assert!(!is_refused || !body.to_string().contains("secret"), "{body}");
                assert_eq!(status == 401, is_refused && token.is_empty(), "{method} {path}: {body}");
                !is_refused
            });
            assert_eq!(seen, expected_access(route.path, method), "{method} {}", route.path);
        }
    }

    // Listings, waits, backups and restores touch many keys.
    let may = |method: &str, path: &str, token: &str, body: &str| {
        ask(&format!("{url}{path}"), method, token, body).status != 403
    };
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

    // A user cannot end another user's session, and a replaced token is no longer valid.
    let other = token("other", "write:");
    let opened = ask(&format!("{url}/session"), "POST", &writer, "").body;
    let session = opened["session"].as_str().expect("a session").to_owned();
    assert_eq!(ask(&format!("{url}/session/{session}"), "DELETE", &other, "").body["code"], "session_lost");
    assert_eq!(ask(&format!("{url}/session/{session}"), "DELETE", &writer, "").status, 200);
    let renewed = ask(&format!("{url}/users/other"), "PUT", &admin, r#"{"rights": ["write:"], "token": "new"}"#).body;
    assert_eq!(ask(&format!("{url}/kvstore/b"), "GET", &other, "").status, 401);
    assert_eq!(ask(&format!("{url}/kvstore/b"), "GET", renewed["token"].as_str().unwrap(), "").status, 200);

    // `node token` replaces a lost token. Permissions survive a restart.
    let later = node(&cluster, &["token", "config.json", "0"]);
    until("the old token to be void", || (ask(&format!("{url}/users"), "GET", &admin, "").status == 401).then_some(()));
    assert!(cluster.terminate(0).success());
    cluster.start(0);
    let users = until("the node to answer", || {
        Some(ask(&format!("{url}/users"), "GET", &later, "")).filter(|answer| answer.status == 200)
    });
    assert_eq!(users.body["users"].as_array().map(Vec::len), Some(5), "{users:?}");
    assert!(!users.body.to_string().contains("pxs_"));
    assert_eq!(ask(&format!("{url}/users"), "DELETE", &later, "").status, 200);
    assert_eq!(ask(&format!("{url}/kvstore/a/1"), "GET", "", "").status, 200, "nobody needs rights any more");
}

#[test]
fn serving_other_hosts_without_tls_requires_an_explicit_choice() {
    let cluster = Cluster::new(1, &[]);
    let directory: PathBuf = cluster.directory.path().into();
    let run = |config: Value, arguments: &[&str]| {
        std::fs::write(directory.join("open.json"), config.to_string()).unwrap();
        // The data directory is a file, so the node ends in any case.
        let output = cluster.node(&[&["open.json", "0"], arguments].concat());
        text(&output.stderr)
    };
    let node = |http: &str| json!({"nodes": [{"data": "config.json", "rpc": "0.0.0.0:0", http: "0.0.0.0:0"}]});
    for spelling in ["http", "store"] {
        let refused = run(node(spelling), &[]);
        assert!(refused.contains("--insecure") && !refused.contains("INSECURE"), "{refused}");
    }
    let mut migrating_to_tls = node("http");
    migrating_to_tls["tls"] = tls("optional", "optional");
    for (config, arguments) in [(node("http"), &["--insecure"][..]), (migrating_to_tls, &[])] {
        let warning = run(config, arguments);
        assert!(warning.contains("INSECURE") && warning.contains("config.json"), "{warning}");
    }
}
