//! Tests that all three clients report a request that reached no node as "not done", rather than as
//! "unknown".

use super::{python, stdout_of_success};
use crate::access::security::{create_certificates, tls};
use paxos_client::answer::Failure;
use paxos_client::nodes::{Client, Credentials};
use paxos_harness::{Cluster, kv, program, text, until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;

/// Starts a server that answers the first bytes of each connection with `answer`, and closes it.
fn start_fake_node(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]).and_then(|_| stream.write_all(answer.as_bytes()));
        }
    });
    address
}

/// Removes the proxy variables, and sets those for `proxy` if there is one.
fn with_proxy<'a>(command: &'a mut Command, proxy: Option<&str>) -> &'a mut Command {
    for name in ["all_proxy", "http_proxy", "https_proxy", "no_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    command
        .envs(proxy.into_iter().flat_map(|at| ["http_proxy", "https_proxy"].map(|name| (name, format!("http://{at}")))))
}

/// Asserts that `kv` and the Python client report writes to `endpoint` as not done. They trust the
/// CA in the directory `ca`, and present the certificate of `user`.
fn assert_not_done(cluster: &Cluster, endpoint: &str, ca: &str, user: &str, proxy: Option<&str>) {
    const SCRIPT: &str = include_str!("python/not_sent.py");
    let ca = format!("{ca}/ca.pem");
    let certificate = format!("{user}.pem");
    let key = format!("{user}.key");
    for words in ["member remove 0", "config set window=8"] {
        let mut kv = Command::new(program("kv"));
        kv.args(["--timeout-ms=1", "--endpoint", endpoint, "--ca", &ca, "--cert", &certificate, "--cert-key", &key]);
        kv.args(words.split(' ')).current_dir(cluster.directory.path());
        let output = with_proxy(&mut kv, proxy).output().expect("kv runs");
        assert_eq!(output.status.code(), Some(1), "{words} at {endpoint}: {}", text(&output.stderr));
    }
    let mut python = python();
    python.args(["-c", SCRIPT, endpoint, &ca, &certificate, &key]).current_dir(cluster.directory.path());
    let output = with_proxy(&mut python, proxy).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "TimeoutError\n", "at {endpoint} through {proxy:?}");
}

#[test]
fn a_refused_tls_handshake_is_reported_as_not_done() {
    let mut cluster = Cluster::new(1, &[("tls", tls("required", "required"))]);
    create_certificates(&cluster);
    assert!(cluster.node(&["certs", "config.json", "--into", "other", "--user", "ada"]).status.success());
    cluster.start(0);
    let node = format!("https://{}", cluster.http_addresses[0]);
    let trusted = paxos_client::tls::of_files(Some(&cluster.directory.path().join("tls/ca.pem")), None);
    let credentials = Credentials { token: None, tls: trusted.expect("a CA") };
    let client = Client::new(std::slice::from_ref(&node), 5000, credentials);
    until("the node to answer", || client.read(client.request("GET", "/healthz", |_| true)).ok());
    assert_not_done(&cluster, &node, "other", "tls/user-ada", None);
    assert_not_done(&cluster, &node, "tls", "other/user-ada", None);
    assert_not_done(&cluster, &node, "tls", "tls/user-gone", None);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_failure_before_the_request_is_sent_is_reported_as_not_done() {
    let cluster = Cluster::new(1, &[]);
    create_certificates(&cluster);
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let silent_at = silent.local_addr().expect("it is bound").to_string();
    let asks_for_password = start_fake_node("HTTP/1.1 407 X\r\ncontent-length: 0\r\n\r\n");
    for server in [&silent_at, &start_fake_node(""), &asks_for_password] {
        assert_not_done(&cluster, &format!("https://{server}"), "tls", "tls/user-ada", None);
        // Only the proxy receives this name. The clients do not resolve it.
        assert_not_done(&cluster, "https://node.invalid:1", "tls", "tls/user-ada", Some(server));
    }
    assert_not_done(&cluster, "http://node.invalid:1", "tls", "tls/user-ada", Some(&asks_for_password));
}

#[test]
fn a_restore_whose_first_request_finds_no_node_is_not_done() {
    let cluster = Cluster::started(1, &[]);
    let file = cluster.directory.path().join("backup").display().to_string();
    until("a backup", || (kv(&cluster.http_addresses, &["backup", &file]).0 == 0).then_some(()));
    let empty = std::fs::read_to_string(&file).expect("a backup");
    // This proxy shows an empty cluster, lets a session be opened, and makes no tunnel afterwards.
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let proxy_at = proxy.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        let session = "HTTP/1.1 200 X\r\nconnection: close\r\ncontent-length: 17\r\n\r\n{\"session\":\"7.0\"}";
        let mut connections = proxy.incoming().flatten();
        let backup = format!(
            "HTTP/1.1 200 X\r\nconnection: close\r\ncontent-type: application/x-ndjson\r\ncontent-length: {}\r\n\r\n{empty}",
            empty.len()
        );
        for answer in [&backup, session] {
            let mut tunnel = connections.next().expect("kv connects");
            for answer in ["HTTP/1.1 200 X\r\n\r\n", answer] {
                BufReader::new(&tunnel).lines().map_while(Result::ok).find(String::is_empty);
                tunnel.write_all(answer.as_bytes()).expect("kv waits");
            }
        }
        connections.for_each(drop);
    });
    let mut kv = Command::new(program("kv"));
    kv.args(["--endpoint=http://node.invalid:1", "--timeout-ms=60000", "restore", "--resume", &file]);
    let output = with_proxy(&mut kv, Some(&proxy_at)).output().expect("kv runs");
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("nothing was written: "), "{}", text(&output.stderr));
    assert!(!text(&output.stderr).contains("the backup of the cluster"), "{}", text(&output.stderr));
}

/// Runs `kv get` through `proxy`, expects it to fail, and returns its error output.
fn error_of_read_through(proxy: &str) -> String {
    let mut kv = Command::new(program("kv"));
    // Only the proxy receives this name. `kv` does not resolve it.
    kv.args(["--endpoint=http://node.invalid:1", "get", "k"]);
    let output = with_proxy(&mut kv, Some(proxy)).output().expect("kv runs");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    text(&output.stderr)
}

#[test]
fn kv_names_the_proxy_only_if_it_cannot_connect_to_it() {
    let error = error_of_read_through("ada:secret@127.0.0.1:1");
    assert!(error.contains("cannot connect to the proxy that https_proxy names: connection refused"), "{error}");
    assert!(!error.contains("no node listens") && !error.contains("secret"), "{error}");

    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let proxy_at = proxy.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut connection in proxy.incoming().flatten() {
            BufReader::new(&connection).lines().map_while(Result::ok).find(String::is_empty);
            connection.write_all(b"HTTP/1.1 502 X\r\ncontent-length: 0\r\n\r\n").expect("kv waits");
        }
    });
    let error = error_of_read_through(&proxy_at);
    assert!(error.contains("502") && !error.contains("cannot connect to the proxy"), "{error}");
}

#[test]
fn kv_says_that_it_cannot_use_a_socks_proxy() {
    let mut kv = Command::new(program("kv"));
    // With `socks5h`, only the proxy would resolve this name.
    kv.args(["--endpoint=http://node.invalid:1", "get", "k"]);
    let output = with_proxy(&mut kv, None).env("ALL_PROXY", "socks5h://127.0.0.1:1").output().expect("kv runs");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(text(&output.stderr).contains(": connection refused; ALL_PROXY names a SOCKS proxy"), "{output:?}");
}

#[test]
fn kv_names_a_proxy_variable_that_it_has_ignored() {
    let error_of_read_at = |endpoint: &str, all_proxy: &str| {
        let mut kv = Command::new(program("kv"));
        kv.args(["--endpoint", endpoint, "get", "k"]);
        // The second proxy keeps `kv` from resolving the node's name.
        let output = with_proxy(&mut kv, Some("127.0.0.1:1")).env("ALL_PROXY", all_proxy).output().expect("kv runs");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        text(&output.stderr)
    };
    for url in ["htp://ada:secret@127.0.0.1:1", "http://127.0.0.1 :1"] {
        let error = error_of_read_at("http://node.invalid:1", url);
        assert!(error.contains("ALL_PROXY was ignored: it is not a proxy's URL"), "{error}");
        assert!(!error.contains("secret"), "{error}");
        assert!(!error_of_read_at("http://127.0.0.1:1", url).contains("ALL_PROXY"), "loopback uses no proxy");
    }
    assert!(!error_of_read_at("http://node.invalid:1", " ").contains("ALL_PROXY"));
}

#[test]
fn a_connection_that_closes_after_the_request_gives_an_unknown_outcome() {
    let client = Client::new(&[format!("http://{}", start_fake_node(""))], 20_000, Credentials::default());
    let written = client.write_in("7.0", 1, client.key_request("DELETE", "k"));
    assert!(matches!(written, Err(Failure::Unknown(_))), "{written:?}");
}

#[test]
fn python_takes_addresses_with_and_without_tls_together() {
    const SCRIPT: &str = include_str!("python/mixed_addresses.py");
    let cluster = Cluster::started(1, &[]);
    let closes = start_fake_node("");
    let addresses =
        [format!("http://{closes}"), format!("https://{closes}"), format!("http://{}", cluster.http_addresses[0])];
    assert_eq!(
        stdout_of_success(&python().args(["-c", SCRIPT]).args(addresses).output().expect("there is python3")),
        "None\n"
    );
}
