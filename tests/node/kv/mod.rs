//! Tests `kv`, the operator's client: its output and its exit statuses. Also tests that a write is
//! applied only once when `kv` retries it.

mod accept;
mod files;
pub(crate) mod import;
mod logins;
pub(crate) mod proxy;
mod ranges;
mod requests;
mod rotation;
mod save_load;

use paxos_harness::background::until_idle;
use paxos_harness::programs::{program, suspend_process};
use paxos_harness::{Cluster, kv, text, until, wait};
use proxy::{ProxyAction, is_write, start_lossy_proxy, start_proxy};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// The kernel drops a signal for which the first process of a container has no handler.
#[test]
fn kv_ends_on_a_signal_as_process_1() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--pid", "--kill-child"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return eprintln!("SKIPPED: `unshare` cannot make namespaces here");
    }
    for (signal, status) in [("INT", 130), ("TERM", 143)] {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = format!("http://{}", silent.local_addr().expect("an address"));
        let mut command = unshare();
        command.args(["env", "--default-signal"]).arg(program("kv")).args(["--endpoint", &address, "get", "key"]);
        let parent = command.spawn().expect("the program runs");
        let _request = silent.accept().expect("a connection");
        let child = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id())).expect("a child");
        assert!(Command::new("kill").args(["-s", signal, child.trim()]).status().expect("kill runs").success());
        assert_eq!(wait(parent).code(), Some(status), "{signal}");
    }
}

#[test]
fn kv_reports_the_outcome_in_its_exit_status() {
    let mut cluster = Cluster::started(3, &[]);
    let all = cluster.http_addresses.clone();
    let entry = |val: &str, ver: u64| json!({"key": "a key", "val": val, "ver": ver}).to_string() + "\n";
    assert_eq!(kv(&all, &["put", "a key", "v"]), (0, entry("v", 1), String::new()));
    assert_eq!(kv(&all, &["get", "a key"]), (0, entry("v", 1), String::new()));
    assert_eq!(kv(&all, &["get", "--local", "a key"]).0, 0);
    let (status, out, err) = kv(&all, &["put", "a key", "w", "--ver", "1"]);
    assert_eq!((status, out), (3, entry("v", 1)));
    assert!(err.contains("version"), "{err}");
    assert_eq!(kv(&all, &["put", "b", "w", "--ver", "7"]).0, 0);
    assert_eq!(kv(&all, &["keys"]), (0, "a key\nb\n".into(), String::new()));
    assert_eq!(kv(&all, &["keys", "--prefix", "a", "--limit", "1"]), (0, "a key\n".into(), String::new()));
    assert_eq!(kv(&all, &["delete", "b", "--ver", "7"]).0, 3);
    assert_eq!(kv(&all, &["delete", "b"]).0, 0);
    let (status, out, _) = kv(&all, &["status"]);
    assert_eq!((status, out.lines().count()), (0, 3), "{out}");

    for arguments in [
        &["get"][..],
        &["get", ""],
        &["put", "k"],
        &["colour"],
        &["put", "k", "v", "--ver", "x"],
        &["get", "k", "--timeout-ms=0"],
        &["get", "k", "--timeout-ms=600001"],
    ] {
        assert_eq!(kv(&all, arguments).0, 2, "{arguments:?}");
    }
    assert_eq!(kv(&all, &["put", "k", "v", "--ver", "9007199254740992"]).0, 2, "the node says that it is malformed");
    assert_eq!(kv(&all, &["get", &"k".repeat(512)]).0, 2);
    assert_eq!(kv(&["host with spaces".into()], &["get", "k"]).0, 2);
    // `kv` accepts an endpoint that ends in `/kvstore/`, the form that a node prints. It refuses
    // the other suffixes below, which would send requests to the wrong keys.
    let printed = [format!("{}/kvstore/", all[1])];
    assert_eq!(kv(&printed, &["get", "a key"]), (0, entry("v", 1), String::new()));
    assert_eq!(kv(&printed, &["keys"]), (0, "a key\n".into(), String::new()));
    for rest in ["kvstore", "kvstore/x/", "?x", "#x"] {
        let (status, _, err) = kv(&[format!("{}/{rest}", all[1])], &["put", "k", "v"]);
        assert!(status == 2 && err.contains("http://HOST:PORT"), "{rest}: {status} {err}");
    }

    // Where the first endpoint is down, `kv` asks the next one.
    cluster.kill(0);
    assert_eq!(kv(&all, &["put", "a key", "x"]).0, 0);
    assert_eq!(kv(&all, &["get", "a key"]).1, entry("x", 2));
    assert_eq!(kv(&all, &["status"]).0, 1, "one does not answer");
    assert_eq!(kv(&all[..1], &["get", "a key"]).0, 1);
    assert_eq!(kv(&all[..1], &["put", "a key", "y"]).0, 1);
    // Without a quorum, `kv` cannot open a session, so it never sends the write. It must therefore
    // report a definite failure, rather than an unknown outcome.
    cluster.kill(1);
    let (status, _, err) = kv(&all[2..], &["--timeout-ms=400", "put", "a key", "z"]);
    assert!(status == 1 && !err.is_empty(), "{status}: {err}");
    let (status, _, err) = kv(&all[2..], &["--timeout-ms=400", "get", "a key"]);
    assert!(status == 1 && !err.is_empty(), "{status}: {err}");
    let help = Command::new(program("kv")).arg("--help").output().expect("the program runs");
    let help = text(&help.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("Exit status: 0 done; 1 refused"), "{help}");
    assert!(help.contains("2 wrong usage or a malformed request; 3"), "{help}");
}

#[test]
fn kv_watches_a_key() {
    let cluster = Cluster::started(3, &[]);
    cluster.put(0, "k", "1", Some(1)).expect("an answer");
    let endpoint = format!("--endpoint=http://{}", cluster.http_addresses[1]);
    let mut child = Command::new(program("kv"))
        .args([endpoint.as_str(), "--timeout-ms=500", "watch", "k"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program runs");
    let lines = BufReader::new(child.stdout.take().expect("the output is piped")).lines();
    for (line, number) in lines.take(4).zip(1u64..) {
        let entry: Value = serde_json::from_str(&line.expect("a line")).expect("an entry");
        assert_eq!(entry, json!({"key": "k", "val": number.to_string(), "ver": number}));
        if number < 4 {
            let put = cluster.put(2, "k", &(number + 1).to_string(), Some(number + 1)).expect("an answer");
            assert_eq!(put.status, 200);
        }
    }
    // As after `kv watch k | head -4`, the pipe is closed, and the key does not change any more.
    assert!(wait(child).success());
}

/// For each write that a proxy saw: the headers with its session and its sequence number.
type SessionHeaders = Arc<Mutex<Vec<Vec<String>>>>;

/// Adds the session headers of `request` to `session_headers`, if it is a write.
fn record_session_headers(session_headers: &SessionHeaders, request: &[u8]) {
    if is_write(request) {
        let head = text(request).to_lowercase();
        let mut name: Vec<String> =
            head.lines().filter(|line| line.starts_with("paxos-s")).map(str::to_owned).collect();
        name.sort_unstable();
        session_headers.lock().expect("no thread panicked").push(name);
    }
}

/// Starts three nodes, and waits until all are ready. `kv` skips an endpoint that is not ready,
/// such as a new node that is still registering.
fn three_ready() -> Cluster {
    let cluster = Cluster::started(3, &[]);
    for node in 0..3 {
        until("readiness", || cluster.ask(node, "GET", "/readyz", None).filter(|answer| answer.status == 200));
    }
    cluster
}

#[test]
fn a_write_at_a_hanging_node_is_retried_at_the_next_in_the_same_session_and_applied_once() {
    let cluster = three_ready();
    until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    // A follower hangs, so that the write need not wait for an election.
    let leader = cluster.leader(0);
    let hangs = (leader + 1) % 3;
    let session_headers = SessionHeaders::default();
    let hanging = session_headers.clone();
    let pid = cluster.pid(hangs);
    // The first node opens the session. It is made to hang just before it receives the write.
    let first = start_proxy(&cluster.http_addresses[hangs], move |request| {
        if is_write(request) {
            suspend_process(pid);
        }
        record_session_headers(&hanging, request);
        ProxyAction::Forward
    });
    let second = start_proxy(&cluster.http_addresses[leader], {
        let session_headers = session_headers.clone();
        move |request| {
            record_session_headers(&session_headers, request);
            ProxyAction::Forward
        }
    });
    let (status, out, err) = kv(&[first, second.clone()], &["--timeout-ms=2000", "put", "k", "v"]);
    let entry = json!({"key": "k", "val": "v", "ver": 1}).to_string() + "\n";
    assert_eq!((status, out), (0, entry.clone()), "{err}");
    let written = session_headers.lock().expect("no thread panicked").clone();
    assert_eq!(written.len(), 2, "{written:?}");
    assert!(written[0] == written[1] && written[0].len() == 2 && written[0][0] == "paxos-sequence: 1", "{written:?}");
    // A node that hangs from the beginning does not delay the client either.
    let begin = kv(&[cluster.http_addresses[hangs].clone(), second], &["--timeout-ms=2000", "get", "k"]);
    assert_eq!(begin, (0, entry, String::new()));
    // The node that hung now receives the write, and finds that it is done.
    cluster.signal(hangs, "CONT");
    let ready = || cluster.ask(hangs, "GET", "/readyz", None).filter(|answer| answer.status == 200);
    until("the node to be back", ready);
    assert_eq!(cluster.put(hangs, "k", "w", None).expect("an answer").body["ver"], 2, "done once");
}

#[test]
fn a_write_whose_answer_is_lost_is_sent_again_and_done_once() {
    let cluster = three_ready();
    until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    let lossy = start_lossy_proxy(&cluster.http_addresses[0]);
    let (status, out, err) = kv(&[lossy.clone(), cluster.http_addresses[1].clone()], &["put", "k", "v"]);
    assert_eq!((status, out), (0, json!({"key": "k", "val": "v", "ver": 1}).to_string() + "\n"), "{err}");
    assert_eq!(cluster.get(2, "k").expect("an answer").body["ver"], 1, "done once");
    // Without another node to ask, the outcome stays unknown. Here the write was in fact applied.
    let (status, out, err) = kv(&[lossy], &["put", "k", "w"]);
    assert_eq!((status, out.as_str()), (4, ""), "{err}");
    assert_eq!(cluster.get(2, "k").expect("an answer").body["val"], "w");
    // The outcome is also unknown if the node says so, or if a proxy answers in the node's place.
    // The proxy may already have passed the write on to the node.
    for (answer, body) in [
        ("504 Gateway Timeout", r#"{"error": "no answer", "code": "outcome_unknown"}"#),
        ("503 Service Unavailable", r#"{"error": "no upstream"}"#),
        ("502 Bad Gateway", "{}"),
        ("503 Service Unavailable", "upstream connect error"),
        ("413 Content Too Large", "<html>"),
        ("200 OK", "<html>"),
    ] {
        let answer = format!("HTTP/1.1 {answer}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let choose_action = {
            let answer = answer.clone();
            move |request: &[u8]| {
                if is_write(request) { ProxyAction::AnswerWith(answer.clone()) } else { ProxyAction::Forward }
            }
        };
        let (code, out, err) = kv(&[start_proxy(&cluster.http_addresses[0], choose_action)], &["put", "k", "x"]);
        assert_eq!((code, out.as_str()), (4, ""), "{answer}: {err}");
    }
}

#[test]
fn kv_refuses_to_revoke_an_ambiguous_lease_id_that_it_cannot_look_up() {
    let cluster = Cluster::started(1, &[]);
    crate::levels::until_ready(&cluster, 0);
    let digits = "1000000000000010";
    assert_eq!(kv(&cluster.http_addresses, &["lease", "grant", "10m", "--id", digits]).0, 0);
    let body = r#"{"error": "not now", "code": "busy"}"#;
    let busy = format!("HTTP/1.1 503 Service Unavailable\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let unreadable = start_proxy(&cluster.http_addresses[0], move |request| {
        if request.starts_with(b"GET /leases/") { ProxyAction::AnswerWith(busy.clone()) } else { ProxyAction::Forward }
    });
    let (status, _, err) = kv(&[unreadable], &["lease", "revoke", digits]);
    assert!(status == 1 && err.contains("may name two leases"), "{status}: {err}");
    assert_eq!(kv(&cluster.http_addresses, &["lease", "revoke", digits]).0, 0);
}

#[test]
fn kv_leaves_no_session_behind() {
    let cluster = Cluster::started(1, &[]);
    until_idle(&cluster.http_addresses[0]);
    assert_eq!(kv(&cluster.http_addresses, &["put", "k", "w"]).0, 0);
    until("the session to end", || (cluster.status(0)?["sizes"]["sessions"] == 1).then_some(()));
}

#[test]
fn a_restore_whose_answers_are_lost_is_done_once() {
    let from = Cluster::started(1, &[]);
    for key in ["a", "b", "c"] {
        until("a write", || from.put(0, key, "v", Some(7)).filter(|response| matches!(response.status, 200 | 409)));
    }
    let file = from.directory.path().join("backup");
    let file = file.to_str().expect("text");
    let (status, _, err) = kv(&from.http_addresses, &["backup", file]);
    assert_eq!((status, err.as_str()), (0, ""));

    let to = Cluster::started(3, &[]);
    until("a leader", || to.get(0, "k").filter(|answer| answer.status == 200));
    let (status, out, err) =
        kv(&[start_lossy_proxy(&to.http_addresses[0]), to.http_addresses[1].clone()], &["restore", "--resume", file]);
    assert_eq!((status, err.as_str()), (0, ""));
    let response: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(
        (&response["restored"], &response["present"]),
        (&json!(3), &json!(0)),
        "sent again, and answered as it was"
    );
    assert_eq!(to.get(2, "b").expect("an answer").body, json!({"key": "b", "val": "v", "ver": 7}));
}

/// The cluster may forget deleted keys during a restore. That raises the floor, the version that
/// all absent keys show, and an entry with a version below the floor can no longer be written. So
/// `kv` must restore the entries that have a value before the deleted keys.
#[test]
fn a_restore_writes_live_keys_before_tombstones() {
    let from = Cluster::started(1, &[]);
    for (key, val) in [("a", "v"), ("b", "v"), ("a", "")] {
        until("a write", || from.put(0, key, val, None).filter(|response| response.status == 200));
    }
    let file = from.directory.path().join("backup");
    let file = file.to_str().expect("text");
    assert_eq!(kv(&from.http_addresses, &["backup", file]).0, 0);
    let to = Cluster::started(1, &[]);
    until("a leader", || to.get(0, "k").filter(|answer| answer.status == 200));
    let bodies = Arc::new(Mutex::new(Vec::new()));
    let passing = bodies.clone();
    let passes = start_proxy(&to.http_addresses[0], move |request| {
        if is_write(request) {
            let request = text(request);
            let (_, body) = request.split_once("\r\n\r\n").expect("a body");
            passing.lock().expect("no thread panicked").push(serde_json::from_str::<Value>(body).expect("JSON"));
        }
        ProxyAction::Forward
    });
    let (status, _, err) = kv(&[passes], &["restore", "--resume", file]);
    assert_eq!(status, 0, "{err}");
    let bodies = bodies.lock().expect("no thread panicked");
    let keys: Vec<_> = bodies.iter().filter_map(|body| body["records"][0]["key"].as_str()).collect();
    assert_eq!(keys, ["b", "a"], "{bodies:?}");
    let parts: Vec<_> = bodies.iter().flat_map(|body| body.as_object().expect("an object").keys()).collect();
    assert_eq!(parts, ["begin", "records", "records", "floor", "end"]);
}

#[test]
fn a_permanently_refused_restore_does_not_suggest_resume() {
    let from = Cluster::started(1, &[]);
    for key in ["a", "b"] {
        until("a write", || from.put(0, key, "v", Some(7)).filter(|response| matches!(response.status, 200 | 409)));
    }
    let file = from.directory.path().join("backup");
    let file = file.to_str().expect("text");
    let (status, _, err) = kv(&from.http_addresses, &["backup", file]);
    assert_eq!((status, err.as_str()), (0, ""));

    let to = Cluster::started(1, &[]);
    until("a leader", || to.get(0, "k").filter(|answer| answer.status == 200));
    let failing_proxy = |status: &'static str, times: usize| {
        let writes = AtomicUsize::new(0);
        let body = r#"{"error": "so it is", "code": "any"}"#;
        let length = body.len();
        start_proxy(&to.http_addresses[0], move |request| {
            if is_write(request) && writes.fetch_add(1, Ordering::Relaxed) < times {
                ProxyAction::AnswerWith(format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}"))
            } else {
                ProxyAction::Forward
            }
        })
    };
    let (status, out, err) = kv(&[failing_proxy("413 Content Too Large", 1)], &["restore", "--resume", file]);
    assert_eq!((status, out.as_str()), (2, ""), "{err}");
    assert!(
        err.contains("0 entries") && err.contains("refuses the next entries: so it is") && !err.contains("--resume"),
        "{err}"
    );
    // After status 408 a second attempt may succeed.
    let (status, out, err) = kv(&[failing_proxy("408 Request Timeout", 2)], &["restore", "--resume", file]);
    assert_eq!((status, err.as_str()), (0, ""));
    let response: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!(response["restored"], 2, "{response}");
}
