//! Tests the clients: the unchanged clients of the original Go implementation, and this project's
//! own `kv`, Rust client and Python client.

mod arguments;
mod locks;
mod not_sent;
mod page;
mod restores;
mod revisions;
mod rust;
mod sessions;

use crate::kv::proxy::{ProxyAction, is_write, start_proxy};
use crate::levels::until_ready;
use paxos_harness::programs::workspace;
use paxos_harness::{Cluster, until};
use paxos_runtime::options::Options;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The configuration file of the Go original, unchanged.
const ORIGINAL_CONFIG: &str = include_str!("../../../conf/kvstore.json");

fn stdout_of_success(output: &Output) -> String {
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}{err}");
    out.into_owned()
}

fn python() -> Command {
    let mut command = Command::new("python3");
    let clients = workspace().join("clients");
    command.env("PYTHONPATH", clients).env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

#[test]
fn the_configuration_of_the_go_original_is_accepted_unchanged() {
    let config = Options::parse(ORIGINAL_CONFIG).expect("the file is a configuration");
    let found: Vec<_> = config.nodes.iter().map(|node| (node.rpc.as_str(), node.store.as_str())).collect();
    let expected = [
        ("localhost:3000", "localhost:4000"),
        ("localhost:3001", "localhost:4001"),
        ("localhost:3002", "localhost:4002"),
    ];
    assert_eq!(found, expected);
    assert_eq!(config.nodes[1].data, Path::new("data/acceptor1"));
}

#[test]
fn the_curl_examples_of_the_go_original_work() {
    let cluster = Cluster::start_from_original_config(ORIGINAL_CONFIG);
    (0..3).for_each(|node| until_ready(&cluster, node));
    let curl = |node: usize, path: &str, rest: &[&str]| -> Value {
        let url = format!("http://{}/kvstore/{path}", cluster.http_addresses[node]);
        let output =
            Command::new("curl").args(["-sS", "--max-time", "20", &url]).args(rest).output().expect("there is curl");
        serde_json::from_str(&stdout_of_success(&output)).expect("the answer is JSON")
    };
    assert_eq!(curl(0, "", &["-X", "GET"]), json!([]));
    assert_eq!(curl(0, "key", &["-X", "GET"]), json!({"key": "key", "val": "", "ver": 0}));
    curl(0, "key", &["-X", "PUT", "-d", r#"{"val": "value", "ver": 1}"#]);
    assert_eq!(curl(1, "key", &["-X", "GET"]), json!({"key": "key", "val": "value", "ver": 1}));
    assert_eq!(curl(2, "", &["-X", "GET"]), json!(["key"]));
    curl(1, "key", &["-X", "PUT", "-d", r#"{"val": "", "ver": 2}"#]);
    assert_eq!(curl(2, "key", &["-X", "GET"]), json!({"key": "key", "val": "", "ver": 2}));
    assert_eq!(curl(0, "", &["-X", "GET"]), json!([]));
}

#[test]
fn the_python_client_of_the_go_original_works() {
    let cluster = Cluster::start_from_original_config(ORIGINAL_CONFIG);
    (0..3).for_each(|node| until_ready(&cluster, node));
    let script = workspace().join("tests/original.py");
    let output = python().arg(script).args(&cluster.http_addresses).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}

fn urls(cluster: &Cluster) -> Vec<String> {
    cluster.http_addresses.iter().map(|store| format!("http://{store}")).collect()
}

#[test]
fn the_python_client_works_as_a_dictionary() {
    const SCRIPT: &str = include_str!("python/dictionary.py");
    let cluster = Cluster::started(3, &[]);
    let output = python().args(["-c", SCRIPT]).args(urls(&cluster)).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}

/// Starts a fake node that replies to every request with `answer` and closes the connection.
/// Returns its address.
fn start_fake_node(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = BufReader::new(client.expect("a connection"));
            let mut length = 0;
            let mut line = String::new();
            while client.read_line(&mut line).is_ok_and(|bytes| bytes > 2) {
                let header = line.to_lowercase();
                length = header
                    .strip_prefix("content-length:")
                    .map_or(length, |value| value.trim().parse().expect("a number"));
                line.clear();
            }
            let _ = client.read_exact(&mut vec![0; length]);
            let _ = client.get_mut().write_all(answer.as_bytes());
        }
    });
    address
}

/// A script that checks how the Python client handles bad answers. Its arguments are the address of
/// a working server, and then a label and an address for each faulty server. It tries each faulty
/// server both alone and with the working one as a fallback.
///
/// The label says how the client must interpret the answer: `unknown` (a write may have been
/// applied), `not done` (safe to retry), `mistake` (the request was invalid), or `no node` (the
/// refusal comes from something other than a node, such as a proxy).
const BAD_ANSWERS_SCRIPT: &str = include_str!("python/bad_answers.py");

#[test]
fn the_python_client_classifies_the_outcome_of_every_bad_answer() {
    let good = start_fake_node("HTTP/1.1 200 OK\r\ncontent-length: 29\r\n\r\n{\"key\":\"k\",\"val\":\"1\",\"ver\":1}");
    let deep = format!("HTTP/1.1 200 OK\r\n\r\n{}", "[".repeat(100_000));
    let answers = [
        ("", "unknown"),
        ("HTTP/1.1 2", "unknown"),
        ("nonsense\r\n\r\n", "unknown"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 29\r\n\r\n{\"key\":", "unknown"),
        ("HTTP/1.1 200 OK\r\ncontent-length: 99999999999999\r\n\r\n{\"key\":", "unknown"),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1d\r\n{\"key\":", "unknown"),
        ("HTTP/1.1 200 OK\r\n\r\n{\"key\":", "unknown"),
        ("HTTP/1.1 200 OK\r\n\r\n<html>\u{e9}", "unknown"),
        ("HTTP/1.1 200 OK\r\n\r\n{}", "unknown"),
        (&*deep.leak(), "unknown"),
        ("HTTP/1.1 302 Found\r\nlocation: /login\r\n\r\n", "unknown"),
        ("HTTP/1.1 409 Conflict\r\ncontent-length: 0\r\n\r\n", "unknown"),
        ("HTTP/1.1 500 Internal Server Error\r\n\r\n{\"error\": \"x\"}", "unknown"),
        ("HTTP/1.1 500 Internal Server Error\r\ncontent-length: 99\r\n\r\n{", "unknown"),
        ("HTTP/1.1 502 Bad Gateway\r\n\r\n<html>", "unknown"),
        ("HTTP/1.1 504 Gateway Timeout\r\n\r\n{\"error\": \"x\"}", "unknown"),
        ("HTTP/1.1 408 Request Timeout\r\n\r\n{\"error\": \"x\", \"code\": \"request_timeout\"}", "not done"),
        ("HTTP/1.1 408 Request Timeout\r\n\r\n<html>", "unknown"),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\n{\"error\": \"x\"}", "unknown"),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\n{\"error\": \"x\", \"code\": \"busy\"}", "not done"),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\nbusy", "unknown"),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\n{\"error\": \"x\", \"status\": 503}", "unknown"),
        ("HTTP/1.1 429 Too Many Requests\r\n\r\nslow down", "unknown"),
        ("HTTP/1.1 400 Bad Request\r\n\r\n{\"error\": \"x\", \"code\": \"bad_body\"}", "mistake"),
        ("HTTP/1.1 404 Not Found\r\n\r\n<html>", "no node"),
        ("HTTP/1.1 413 Content Too Large\r\n\r\n<html>", "no node"),
    ];
    let pairs = answers.into_iter().flat_map(|(answer, outcome)| [outcome.to_owned(), start_fake_node(answer)]);
    let output = python().args(["-c", BAD_ANSWERS_SCRIPT, &good]).args(pairs).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}

/// The Python client must keep to its timeout when a node accepts connections and never answers,
/// when a name is slow to resolve, and when an answer arrives byte by byte.
#[test]
fn the_python_client_gives_up_on_a_node_that_hangs() {
    const SCRIPT: &str = include_str!("python/hanging_node.py");
    let hangs = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", hangs.local_addr().expect("an address"));
    let good = start_fake_node("HTTP/1.1 200 OK\r\ncontent-length: 29\r\n\r\n{\"key\":\"k\",\"val\":\"1\",\"ver\":1}");
    let output = python().args(["-c", SCRIPT, &address, &good]).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}

/// Uses values that Python cannot parse as JSON, or cannot serialize.
#[test]
fn the_python_client_reads_any_value_that_other_clients_wrote() {
    const SCRIPT: &str = include_str!("python/foreign_values.py");
    let cluster = Cluster::started(1, &[]);
    for (key, val) in [("deep", "["), ("long", "9")] {
        let put = || cluster.put(0, key, &val.repeat(100_000), None).filter(|answer| answer.status == 200);
        until("a write", put);
    }
    let output = python().args(["-c", SCRIPT]).args(urls(&cluster)).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}

/// A proxy in front of the node drops the answer to every second write.
#[test]
fn a_write_in_a_session_is_done_once_whoever_repeats_it() {
    const SCRIPT: &str = include_str!("python/repeated_write.py");
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    let writes = AtomicUsize::new(0);
    let lossy = start_proxy(&cluster.http_addresses[0], move |request| {
        let is_lost = is_write(request) && writes.fetch_add(1, Ordering::Relaxed).is_multiple_of(2);
        if is_lost { ProxyAction::DropAnswer } else { ProxyAction::Forward }
    });
    let output = python().args(["-c", SCRIPT, &format!("http://{lossy}")]).output().expect("there is python3");
    assert_eq!(stdout_of_success(&output), "done\n");
}

#[test]
fn the_python_package_has_the_same_version_as_the_binaries() {
    let project: toml::Table = include_str!("../../../clients/pyproject.toml").parse().expect("it is TOML");
    assert_eq!(project["project"]["version"].as_str(), Some(env!("CARGO_PKG_VERSION")));
}

/// Increments a counter a given number of times. Prints how many increments were done, and how many
/// have an unknown outcome.
const COUNT_SCRIPT: &str = include_str!("python/count.py");

/// Numbers of increments, by their outcome.
#[derive(Debug, PartialEq)]
struct Increments {
    done: u64,
    unknown: u64,
}

/// Runs `clients` copies of the script `COUNT_SCRIPT` concurrently, and calls `meanwhile`
/// while they run. Client `i` tries node `i % 3` first. Returns the totals of all clients.
fn run_counting_clients(
    cluster: &mut Cluster,
    clients: usize,
    each: usize,
    meanwhile: impl FnOnce(&mut Cluster),
) -> Increments {
    let running: Vec<_> = (0..clients)
        .map(|client| {
            let mut urls = urls(cluster);
            urls.rotate_left(client % 3);
            let mut command = python();
            command
                .args(["-c", COUNT_SCRIPT, &each.to_string()])
                .args(urls)
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            command.spawn().expect("there is python3")
        })
        .collect();
    meanwhile(cluster);
    let mut total = Increments { done: 0, unknown: 0 };
    for child in running {
        let text = stdout_of_success(&child.wait_with_output().expect("the client ends"));
        let (done, unknown) = text.trim().split_once(' ').expect("two numbers");
        total.done += done.parse::<u64>().expect("a number");
        total.unknown += unknown.parse::<u64>().expect("a number");
    }
    total
}

fn counter(cluster: &Cluster) -> u64 {
    let read = until("a read", || cluster.get(0, "counter").filter(|answer| answer.status == 200));
    read.body["val"].as_str().and_then(|val| val.parse().ok()).unwrap_or(0)
}

/// With the Go original, three clients did 180 increments, and the counter ended at 177.
#[test]
fn no_increment_is_lost() {
    let mut cluster = Cluster::started(3, &[]);
    let counted = run_counting_clients(&mut cluster, 3, 60, |_| ());
    assert_eq!((counted, counter(&cluster)), (Increments { done: 180, unknown: 0 }, 180));
}

#[test]
fn no_increment_is_lost_or_done_twice_when_the_leader_is_killed() {
    let mut cluster = Cluster::started(3, &[]);
    let Increments { done, unknown } = run_counting_clients(&mut cluster, 3, 60, |cluster| {
        until("some increments", || (counter(cluster) > 20).then_some(()));
        let leader = cluster.leader(0);
        cluster.kill(leader);
        cluster.start(leader);
    });
    assert_eq!(done + unknown, 180);
    let counted = counter(&cluster);
    assert!((done..=180).contains(&counted), "{counted} of {done} done and {unknown} unknown");
}
