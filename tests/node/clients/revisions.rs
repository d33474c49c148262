//! Tests `kv` and the Rust and Python clients with the features of level 2: listings, transactions,
//! watches, leases and users.

use super::{python, stdout_of_success, urls};
use crate::access::security::node;
use crate::kv::proxy::{ProxyAction, start_proxy};
use paxos_client::{Compare, Error, HistoryError, Keys, Operation, Options, Relation, Response, Store, Txn};
use paxos_harness::background::until_registered;
use paxos_harness::{Cluster, WAIT_TIMEOUT, kv, program, until, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

pub(super) fn start_cluster(nodes: usize) -> Cluster {
    let cluster = Cluster::started(nodes, &[]);
    until_registered(&cluster);
    cluster
}

pub(super) fn store_at(addresses: &[String]) -> Store {
    let urls = addresses.iter().map(|address| format!("http://{address}"));
    Store::new(urls, Options { timeout: WAIT_TIMEOUT, ..Options::default() }).unwrap()
}

/// A child process whose output is read line by line. It is killed when this is dropped.
pub(super) struct PipedProcess {
    pub(super) child: Child,
    lines: Receiver<String>,
}

impl PipedProcess {
    pub(super) fn start(command: &mut Command) -> PipedProcess {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        PipedProcess { child, lines }
    }

    pub(super) fn line(&self) -> String {
        self.lines.recv_timeout(3 * WAIT_TIMEOUT).expect("a line")
    }

    /// Sends a line to the standard input.
    pub(super) fn send_newline(&mut self) {
        self.child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }

    /// Waits until no process has the output open any more, and returns the exit status.
    pub(super) fn status(&mut self) -> Option<i32> {
        assert_eq!(self.lines.recv_timeout(3 * WAIT_TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));
        self.child.wait().unwrap().code()
    }
}

impl Drop for PipedProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs `kv`, which must succeed, and returns its lines of JSON.
fn run_kv_json(addresses: &[String], arguments: &[&str]) -> Vec<Value> {
    let (status, out, err) = kv(addresses, &[&["--timeout-ms=20000"], arguments].concat());
    assert_eq!(status, 0, "{arguments:?}: {err}");
    out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn the_rust_client_has_transactions_and_leases_for_any_bytes() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    let key = b"k/\xff\0+";
    let other = "k/empty";
    let mut changes = store.watch_keys(&Keys::prefix("k/"), 0, true).unwrap();
    let create = Txn::new()
        .when(Compare::version(key, Relation::Equal, 0))
        .then(Operation::put(key, b"\xfe"))
        .then(Operation::txn(&Txn::new().then(Operation::put(other, ""))))
        .otherwise(Operation::get(key));
    let first = store.txn(&create).unwrap();
    let second = store.txn(&create).unwrap();
    let record = store.record(key).unwrap().unwrap();
    assert_eq!((&record.val[..], record.create_revision), (&b"\xfe"[..], first.revision));
    assert_eq!(
        (first.succeeded, second.succeeded, second.responses),
        (true, false, vec![Response::Get(vec![record.clone()])])
    );
    let deleted = store.txn(&Txn::new().then(Operation::delete(Keys::prefix("k/")).with_previous())).unwrap();
    assert!(matches!(&deleted.responses[..], [Response::Delete { deleted: 2, previous }] if previous[1] == record));
    assert_eq!(store.list_at("k/", first.revision).unwrap().records.len(), 2);
    let last = Operation::get(Keys::prefix("k/")).at_revision(first.revision).with("order", "descend").with_limit(1);
    assert_eq!(store.txn(&Txn::new().then(last)).unwrap().responses, [Response::Get(vec![record.clone()])]);

    let put = changes.next().unwrap().unwrap();
    let delete = changes.next().unwrap().unwrap();
    assert_eq!((put.revision, put.events.len(), &put.events[0].record), (first.revision, 2, &record));
    assert!(delete.events.iter().all(|event| event.deleted) && delete.events[1].previous == Some(record));
    store.compact(deleted.revision).unwrap();
    let compacted = Some(HistoryError::Compacted { oldest: deleted.revision });
    assert_eq!(store.watch_prefix("k/", first.revision).err(), compacted);
    assert_eq!(store.list_at("k/", first.revision).err(), compacted);

    let lease = store.grant(Duration::from_secs(600)).unwrap();
    store.txn(&Txn::new().then(Operation::put_with_lease(key, "v", lease))).unwrap();
    assert_eq!((store.leases().unwrap(), store.lease(lease).unwrap().unwrap().keys), (vec![lease], vec![key.to_vec()]));
    assert_eq!(store.renew(lease), Ok(Some(Duration::from_secs(600))));
    store.revoke(lease).unwrap();
    assert_eq!((store.renew(lease), store.lease(lease), store.record(key)), (Ok(None), Ok(None), Ok(None)));
    assert!(matches!(store.revoke(lease), Err(Error::Wrong(_))));
    let mut expiry = store.watch_prefix("brief", 0).unwrap().map(|change| change.unwrap().events.remove(0));
    let lease = store.put_with_ttl("brief", b"\xfd", Duration::from_secs(2)).unwrap();
    assert_eq!((expiry.next().unwrap().record.lease, expiry.next().unwrap().deleted), (lease, true));

    // A value that is not text is never shown as an absent one.
    store.put_bytes("blob", b"\xff").unwrap();
    assert!(matches!(store.get("blob"), Err(Error::Wrong(_))));
    assert!(matches!(store.session().put_version("blob", "v", 1), Err(Error::NotDone(_) | Error::Wrong(_))));
}

#[test]
fn the_python_client_has_transactions_and_leases_for_any_bytes() {
    const SCRIPT: &str = include_str!("python/transactions_and_leases.py");
    let cluster = start_cluster(1);
    stdout_of_success(&python().args(["-c", SCRIPT]).args(urls(&cluster)).output().unwrap());
}

#[test]
fn kv_has_binary_values_and_leases() {
    let cluster = start_cluster(1);
    let all = &cluster.http_addresses;
    let file = cluster.directory.path().join("file");
    let path = file.to_str().unwrap();
    std::fs::write(&file, b"\xff\0\n").unwrap();
    assert_eq!(kv(all, &["put", "a//b", "--file", path]).0, 2);
    let lease = run_kv_json(all, &["put", "a//b", "--binary", "--file", path, "--ttl", "600"])[0]["lease"].to_string();
    let entry = json!({"key": "a//b", "val_base64": "/wAK", "ver": 1});
    let mut with_lease = entry.clone();
    with_lease["lease"] = lease.parse::<i64>().unwrap().into();
    assert_eq!(run_kv_json(all, &["get", "a//b"])[0], with_lease);
    assert_eq!(run_kv_json(all, &["list"])[0]["val_base64"], "/wAK");
    for stale in [&["put", "a//b", "text", "--ver=1"][..], &["put", "a//b", "--binary", "--file", path, "--ver=1"]] {
        let (status, out, err) = kv(all, stale);
        assert_eq!((status, out.trim()), (3, &*entry.to_string()), "{err}");
    }
    assert_eq!(run_kv_json(all, &["lease", "show", &lease])[0]["keys"], json!(["a//b"]));
    let (_, table, _) = kv(all, &["status", "--wide"]);
    assert_eq!(table.lines().nth(1).unwrap().split_whitespace().skip(7).take(2).collect::<Vec<_>>(), ["5", "2"]);

    let mut keep = Command::new(program("kv"));
    let mut kept =
        PipedProcess::start(keep.args(["lease", "renew", &lease, "--keep-alive", "--endpoint", &urls(&cluster)[0]]));
    assert!(kept.line().contains("600") && kept.child.try_wait().unwrap().is_none());
    run_kv_json(all, &["lease", "revoke", &lease]);
    for task in ["show", "renew", "revoke"] {
        assert_eq!(kv(all, &["lease", task, &lease]).0, 2, "{task}");
    }
    for wrong in ["", "[]", r#"{"success": [{"pot": {}}]}"#, r#"{"success": [], "success": []}"#] {
        std::fs::write(&file, wrong).unwrap();
        assert_eq!(kv(all, &["txn", path]).0, 2, "{wrong}");
    }
}

#[test]
fn a_listing_of_several_pages_has_one_revision() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    for hundred in 0..11 {
        let puts = (0..100).map(|one| Operation::put(format!("k/{hundred:02}{one:02}"), "v"));
        store.txn(&puts.fold(Txn::new(), Txn::then)).unwrap();
    }
    store.put_bytes("k0", "beyond the prefix").unwrap();
    // The first key and the last one change together before each page.
    let writer = store.clone();
    let proxy = [start_proxy(&cluster.http_addresses[0], move |_| {
        writer.txn(&Txn::new().then(Operation::put("k/0000", "w")).then(Operation::put("k/1099", "w"))).unwrap();
        ProxyAction::Forward
    })];
    let listing = store_at(&proxy).list("k/").unwrap();
    assert_eq!(listing, store.list_at("k/", listing.revision).unwrap());
    assert_eq!((listing.records.len(), listing.records[1099].mod_revision), (1100, listing.records[0].mod_revision));
    let lines = run_kv_json(&proxy, &["list", "--prefix", "k/"]);
    assert_eq!((lines.len(), &lines[1099]["mod_revision"]), (1100, &lines[0]["mod_revision"]));
    let script = include_str!("python/paged_listing.py");
    assert_eq!(
        stdout_of_success(&python().args(["-c", script, &format!("http://{}", proxy[0])]).output().unwrap()),
        "1100 0\n"
    );
}

#[test]
fn a_transaction_whose_answer_is_lost_is_done_once() {
    let cluster = start_cluster(1);
    let store = store_at(&cluster.http_addresses);
    let node = &cluster.http_addresses[0];
    let lossy = start_proxy(node, |request| {
        if request.starts_with(b"POST /txn") { ProxyAction::DropAnswer } else { ProxyAction::Forward }
    });
    let both = [lossy.clone(), node.clone()];
    let file = cluster.directory.path().join("txn");
    let version = || store.record("n").unwrap().unwrap().version;
    let put = Txn::new().then(Operation::put("n", "v"));
    std::fs::write(&file, json!({"success": [{"put": {"key": "n", "val": "v"}}]}).to_string()).unwrap();
    store_at(&both).txn(&put).unwrap();
    run_kv_json(&both, &["txn", file.to_str().unwrap()]);
    let script = include_str!("python/lost_answer.py");
    stdout_of_success(
        &python().args(["-c", script]).args(both.iter().map(|one| format!("http://{one}"))).output().unwrap(),
    );
    assert_eq!(version(), 3);
    assert!(matches!(store_at(&both[..1]).txn(&put), Err(Error::Unknown(_))));
    assert_eq!(kv(&both[..1], &["--timeout-ms=20000", "txn", file.to_str().unwrap()]).0, 4);
    assert_eq!(version(), 5);
}

/// Starts a watch of `k/` from revision 2 on in each client, at the addresses that `addresses`
/// returns. Each yields the revision of every event, and at the end perhaps why it has ended.
fn watchers(addresses: impl Fn() -> Vec<String>) -> [Box<dyn FnMut() -> String>; 3] {
    const SCRIPT: &str = include_str!("python/watch.py");
    let urls = || addresses().iter().map(|address| format!("http://{address}")).collect::<Vec<_>>();
    let python = PipedProcess::start(python().args(["-c", SCRIPT]).args(urls()));
    let mut kv = Command::new(program("kv"));
    kv.args(["watch", "--prefix=k/", "--revision=2"]).env("PAXOS_ENDPOINTS", urls().join(","));
    let mut kv = PipedProcess::start(&mut kv);
    let changes = store_at(&addresses()).watch_prefix("k/", 2).unwrap();
    let (sender, lines) = mpsc::channel();
    let shown = changes.flat_map(|change| match change {
        Ok(change) => vec![change.revision.to_string(); change.events.len()],
        Err(HistoryError::Compacted { .. }) => vec!["compacted".into()],
        Err(error) => vec![error.to_string()],
    });
    // The thread ends after the four lines that a test reads.
    thread::spawn(move || shown.take(4).try_for_each(|line| sender.send(line)));
    [
        Box::new(move || python.line()),
        Box::new(move || match kv.lines.recv_timeout(3 * WAIT_TIMEOUT) {
            Ok(line) => serde_json::from_str::<Value>(&line).unwrap()["mod_revision"].to_string(),
            Err(_) => if kv.status() == Some(5) { "compacted" } else { "another status" }.into(),
        }),
        Box::new(move || lines.recv_timeout(3 * WAIT_TIMEOUT).unwrap()),
    ]
}

#[test]
fn a_watch_fails_over_when_its_node_hangs() {
    let cluster = start_cluster(3);
    let store = store_at(&cluster.http_addresses[1..]);
    let mut watchers = watchers(|| cluster.http_addresses.clone());
    let mut expect = |revision: i64| watchers.iter_mut().for_each(|next| assert_eq!(next(), revision.to_string()));
    expect(store.put_bytes("k/a", "v").unwrap());
    cluster.hang(0);
    let both = Txn::new().when(Compare::version("k/b", Relation::Equal, 0));
    let both = both.then(Operation::put("k/b", "v")).then(Operation::delete("k/a"));
    let revision = until("the write", || store.txn(&both).ok()).revision;
    expect(revision);
    expect(revision);
    cluster.signal(0, "CONT");
    until("the write", || store.put_bytes("k/c", "v").ok());
    expect(revision + 1);
}

/// Starts a fake node whose watch streams break off within a line, end with an error, and report a
/// compaction. Returns its address.
fn start_node_with_broken_streams() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let connections = AtomicUsize::new(0);
    let line = |revision: i64, next: i64| {
        let event = json!({"type": "put", "key": "ay9h", "val": "", "mod_revision": revision});
        json!({"events": [event], "next": next}).to_string()
    };
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: String =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let body = match head.split_once("revision=").unwrap().1.split_once('&').unwrap().0 {
                "2" => format!("{{\"next\":2}}\n{}\n{}", line(2, 3), &line(3, 4)[..30]),
                "3" if connections.fetch_add(1, Ordering::SeqCst) == 0 => "<html>\n".into(),
                "3" => format!(
                    "{{\"next\":3}}\n{}\n{{\"next\":7}}\n{}\n",
                    line(3, 4),
                    json!({"error": "", "code": "stopping"})
                ),
                "7" => format!(
                    "{{\"next\":7}}\n{}\n{}\n",
                    line(8, 9),
                    json!({"error": "", "code": "compacted", "oldest": 20})
                ),
                other => format!("{}\n", json!({"error": other, "code": "compacted"})),
            };
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
        }
    });
    address
}

#[test]
fn a_watch_resumes_after_its_last_whole_line_and_reports_a_compaction() {
    for mut next in watchers(|| vec![start_node_with_broken_streams()]) {
        assert_eq!([next(), next(), next(), next()], ["2", "3", "8", "compacted"]);
    }
}

#[test]
fn kv_watch_of_events_ends_when_nobody_reads() {
    let cluster = start_cluster(1);
    let mut watch = Command::new(program("kv"));
    watch.args(["watch", "--prefix=", "--endpoint", &urls(&cluster)[0]]).stdout(Stdio::piped());
    let mut watch = watch.spawn().unwrap();
    drop(watch.stdout.take());
    assert!(wait(watch).success());
}

#[test]
fn kv_prepares_users_enforces_them_and_rotates_a_token() {
    let cluster = start_cluster(1);
    let with = |token: &str, arguments: &[&str]| {
        let file = cluster.directory.path().join("token");
        std::fs::write(&file, token).unwrap();
        kv(
            &cluster.http_addresses,
            &[&["--timeout-ms=20000", "--token-file", file.to_str().unwrap()], arguments].concat(),
        )
    };
    let admin = node(&cluster, &["token", "config.json", "0", "--prepare"]);
    let user = |arguments: &[&str]| {
        let (status, out, err) = with(&admin, &[&["user"], arguments].concat());
        assert_eq!(status, 0, "{arguments:?}: {err}");
        serde_json::from_str::<Value>(&out).unwrap()["token"].as_str().unwrap_or_default().to_owned()
    };
    let writes = |token: &str| with(token, &["put", "shop/k", "v"]).0;
    until("the administrator", || with(&admin, &["user", "list"]).2.contains("not enforced").then_some(()));
    let old = user(&["set", "shop", "write:shop/"]);
    assert_eq!([writes(""), writes(&old)], [0, 0]);
    user(&["enforce"]);
    let new = user(&["token", "shop", "--add"]);
    assert_eq!([writes(""), writes(&old), writes(&new)], [2, 0, 0]);
    assert!(with(&admin, &["user", "list"]).1.contains("two"));
    user(&["token", "shop", "--drop-old"]);
    assert_eq!([writes(&old), writes(&new)], [2, 0]);
    assert_eq!(["shop/lock", "other"].map(|name| with(&new, &["lock", name, "--", "true"]).0), [0, 125]);
    user(&["enforce", "--off"]);
    assert_eq!(writes(""), 0);
}

#[test]
fn the_longest_key_and_any_bytes_break_no_listing() {
    const SCRIPT: &str = include_str!("python/longest_key.py");
    let cluster = Cluster::started(1, &[]);
    let store = store_at(&cluster.http_addresses);
    let longest = format!("p/998{}", "k".repeat((128 << 10) - 5));
    let keys: Vec<String> = (0..999).map(|key| format!("p/{key:03}")).chain([longest.clone(), "p/z".into()]).collect();
    for keys in keys.chunks(100) {
        store.txn(&keys.iter().map(|key| Operation::put(key, "v")).fold(Txn::new(), Txn::then)).unwrap();
    }
    assert_eq!((store.list("p/").unwrap().records.len(), store.record(&longest).unwrap().unwrap().version), (1001, 1));
    stdout_of_success(
        &python().args(["-c", SCRIPT, &format!("http://{}", cluster.http_addresses[0])]).output().unwrap(),
    );
    let file = cluster.directory.path().join("txn.json");
    std::fs::write(&file, "\u{feff}{\"success\": []}\r\n").unwrap();
    assert_eq!(run_kv_json(&cluster.http_addresses, &["txn", file.to_str().unwrap()])[0]["succeeded"], true);
}
