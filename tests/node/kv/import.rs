//! Tests `kv import` against a mock of etcd's JSON gateway, and `kv restore` with the files that
//! `etcdctl snapshot save` writes.

use super::proxy::{ProxyAction, start_proxy};
use paxos_client::nodes::{from_base64, to_base64};
use paxos_harness::{Cluster, kv, text, until};
use paxos_store::KeyRange;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The mock's revision. It has the leases -5 and 8, and 7 has ended since.
const REVISION: &str = "90";

fn key(key: &[u8], value: &[u8], lease: i64) -> Value {
    let mut fields = json!({"key": to_base64(key), "create_revision": "3", "mod_revision": "80", "version": "4"});
    if !value.is_empty() {
        fields["value"] = to_base64(value).into();
    }
    if lease != 0 {
        fields["lease"] = lease.to_string().into();
    }
    fields
}

/// Returns the mock's keys in order. They fill more than one page.
fn keys() -> Vec<Value> {
    let mut keys = vec![key(b"\0", b"\xff", 0), key(b"ended", b"v", 7)];
    keys.extend((10..50).map(|number| key(format!("key {number}").as_bytes(), b"v", 0)));
    keys.extend([key(b"leased", b"v", -5), key(b"\xff", b"", 0)]);
    keys
}

fn answer(status: u16, body: &str) -> ProxyAction {
    ProxyAction::AnswerWith(format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len()))
}

fn error(status: u16, code: u8, message: &str) -> Option<ProxyAction> {
    Some(answer(status, &json!({"code": code, "message": format!("etcdserver: {message}")}).to_string()))
}

/// Starts a gateway that has `keys`. `intercept` sees each request first, and may answer it.
fn gateway(
    cluster: &Cluster,
    keys: Vec<Value>,
    intercept: impl Fn(&str) -> Option<ProxyAction> + Send + Sync + 'static,
) -> String {
    start_proxy(&cluster.http_addresses[0], move |request| {
        let request = text(request);
        if let Some(answer) = intercept(&request) {
            return answer;
        }
        let asked: Value = serde_json::from_str(request.lines().last().unwrap_or_default()).unwrap_or_default();
        let mut body = match request.split([' ', '?']).nth(1).expect("a path") {
            "/version" => json!({"etcdserver": "3.5.30", "etcdcluster": "3.5.0"}),
            "/v3/lease/leases" => json!({"leases": [{"ID": "-5"}, {"ID": "8"}]}),
            "/v3/lease/timetolive" if asked["ID"] == "7" => json!({"TTL": "-1"}),
            "/v3/lease/timetolive" => json!({"TTL": "1", "grantedTTL": "3600"}),
            "/v3/kv/range" if asked["count_only"] == true => json!({"count": keys.len().to_string()}),
            "/v3/kv/range" if asked["revision"] == REVISION => {
                let bytes = |field: &Value| from_base64(field).expect("base64");
                let range = KeyRange { key: bytes(&asked["key"]).into(), end: bytes(&asked["range_end"]).into() };
                let mut rest = keys.iter().filter(|key| range.contains(&bytes(&key["key"])));
                let page: Vec<_> = rest.by_ref().take(asked["limit"].as_u64().expect("a limit") as usize).collect();
                json!({"kvs": page, "more": rest.next().is_some()})
            }
            _ => return answer(500, &format!("unexpected: {request}")),
        };
        body["header"] = json!({"revision": REVISION});
        answer(200, &body.to_string())
    })
}

/// Starts a gateway at which nothing goes wrong.
pub(crate) fn etcd(cluster: &Cluster) -> String {
    gateway(cluster, keys(), |_| None)
}

fn start_cluster() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until("a leader", || cluster.get(0, "k").filter(|answer| answer.status == 200));
    cluster
}

/// Runs `kv import`. Returns its exit status, output and error output.
fn import(cluster: &Cluster, etcd: &str, options: &[&str]) -> (i32, String, String) {
    kv(&cluster.http_addresses, &[&["--timeout-ms=30000", "import", "--from-etcd", etcd], options].concat())
}

/// Asserts that a run of `kv` wrote nothing, exited with the status `expected`, and printed `why`.
#[track_caller]
fn assert_refused(result: (i32, String, String), expected: i32, why: &str) {
    let (status, out, err) = result;
    let says_why = err.contains("nothing was written") && err.contains(why);
    assert!(status == expected && out.is_empty() && says_why, "{status} {out} {err}: not {why:?}");
}

fn backup(cluster: &Cluster) -> String {
    let (status, out, err) = kv(&cluster.http_addresses, &["backup", "-"]);
    assert_eq!(status, 0, "{err}");
    out
}

#[test]
fn an_import_does_not_open_data_that_a_password_protected() {
    let cluster = start_cluster();
    let etcd = gateway(&cluster, keys(), |request| {
        request.contains("password").then(|| answer(200, &json!({"token": "t"}).to_string()))
    });
    assert_refused(import(&cluster, &etcd, &["--etcd-user=root:secret"]), 1, "--open");
    assert!(!backup(&cluster).contains("key 10"));
}

#[test]
fn an_import_copies_keys_with_their_revisions_and_leases() {
    let cluster = start_cluster();
    // The first token expires, and one request fails.
    let logins = AtomicU64::new(0);
    let requests = AtomicU64::new(0);
    let troubled = gateway(&cluster, keys(), move |request| {
        if request.contains(r#"{"name":"root","password":"a:b"}"#) {
            Some(answer(200, &json!({"token": format!("t{}", logins.fetch_add(1, Ordering::SeqCst))}).to_string()))
        } else if request.starts_with("POST") && !request.contains("authorization: t1") {
            error(401, 16, "invalid auth token")
        } else if requests.fetch_add(1, Ordering::SeqCst) == 3 {
            error(503, 14, "leader changed")
        } else {
            None
        }
    });
    let (status, out, err) = import(&cluster, &troubled, &["--etcd-user=root:a:b", "--open"]);
    let summary = json!({"revision": 90, "imported": 43, "present": 0, "expired": 1, "leases": 2});
    assert_eq!((status, out), (0, format!("{summary}\n")), "{err}");
    for output in ["read 44 of 44 keys", "wrote 43 of 43 keys", "roles are not", "may be open"] {
        assert!(err.contains(output), "{err}: not {output:?}");
    }
    let lines: Vec<Value> = backup(&cluster).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert!(lines[1]["revision"].as_i64() > Some(91), "{}", lines[1]);
    assert_eq!(lines[2..4], [json!({"lease": -5, "ttl": 3600}), json!({"lease": 8, "ttl": 3600})]);
    let with_revisions = |mut line: Value| {
        for (name, number) in [("create_revision", 3), ("mod_revision", 80), ("version", 4), ("ver", 4)] {
            line[name] = number.into();
        }
        line
    };
    let mut expected = vec![json!({"key_base64": "AA==", "val_base64": "/w=="})];
    expected.extend((10..50).map(|number| json!({"key": format!("key {number}"), "val": "v"})));
    expected.extend([json!({"key": "leased", "val": "v", "lease": -5}), json!({"key_base64": "/w==", "val": ""})]);
    assert_eq!(lines[4..lines.len() - 1], expected.into_iter().map(with_revisions).collect::<Vec<_>>());
    assert_eq!(kv(&cluster.http_addresses, &["list", "--revision=90"]).0, 5, "etcd's revisions are compacted");
}

/// Starts a gateway that has moved on to revision 91, with the keys `later`, once it was copied.
fn gateway_that_changes(cluster: &Cluster, later: Vec<Value>) -> String {
    let counts = AtomicU64::new(0);
    gateway(cluster, keys(), move |request| {
        let has_changed = request.contains("count_only") && counts.fetch_add(1, Ordering::SeqCst) > 0;
        let page = json!({"header": {"revision": "91"}, "kvs": later});
        (has_changed || request.contains(r#""revision":"91""#)).then(|| answer(200, &page.to_string()))
    })
}

#[test]
fn an_import_stays_unfinished_if_a_client_has_changed_etcd() {
    let cluster = start_cluster();
    let without = |name: &[u8]| Vec::from_iter(keys().into_iter().filter(|it| it["key"] != to_base64(name)));
    let mut written = keys();
    written[5]["mod_revision"] = "91".into();
    for (later, change) in
        [(written, "\"key 13\" was written"), (without(b"key 13"), "was deleted"), (without(b"leased"), "was deleted")]
    {
        let (status, out, err) = import(&cluster, &gateway_that_changes(&cluster, later), &["--resume"]);
        assert!(status == 3 && out.is_empty() && err.contains(change), "{status} {out} {err}");
        assert_eq!(cluster.get(0, "leased").expect("an answer").status, 503);
    }
    let changed = gateway_that_changes(&cluster, Vec::new());
    let (status, _, err) = import(&cluster, &changed, &["--resume", "--revision", REVISION]);
    assert_eq!(status, 0, "{err}");
    assert_eq!(kv(&cluster.http_addresses, &["get", "--raw", "key 13"]).1, "v");
}

#[test]
fn an_import_finishes_if_only_leases_have_ended_in_etcd() {
    let cluster = start_cluster();
    let has_ended = AtomicBool::new(false);
    let mut later = keys();
    later.retain(|key| key["lease"].is_null());
    let etcd = gateway(&cluster, keys(), move |request| {
        // The list of leases is the last thing that the copy reads.
        let is_later = has_ended.fetch_or(request.contains("lease/leases"), Ordering::SeqCst);
        let body = if request.contains("/kv/range") {
            json!({"header": {"revision": "91"}, "kvs": later})
        } else {
            json!({"header": {}})
        };
        (is_later && (request.contains("/kv/range") || request.contains(r#""ID":"-5""#)))
            .then(|| answer(200, &body.to_string()))
    });
    let (status, _, err) = import(&cluster, &etcd, &[]);
    assert_eq!(status, 0, "{err}");
}

#[test]
fn an_import_is_resumed_only_if_etcd_has_what_the_cluster_has() {
    let cluster = start_cluster();
    let part = keys()[..20].to_vec();
    assert_eq!(import(&cluster, &gateway(&cluster, part, |_| None), &[]).0, 0);
    let whole = etcd(&cluster);
    assert_refused(import(&cluster, &whole, &[]), 1, "not empty");
    let mut deleted = keys();
    let mut changed = keys();
    deleted.remove(5);
    changed[5]["mod_revision"] = "81".into();
    for keys in [deleted, changed] {
        let other = gateway(&cluster, keys, |_| None);
        assert_refused(import(&cluster, &other, &["--resume"]), 1, "\"key 13\" differs from etcd");
    }
    let (status, out, err) = import(&cluster, &format!("http://{whole}/"), &["--resume", "--revision", REVISION]);
    assert!(status == 0 && out.contains(r#""imported":24,"leases":2,"present":19"#), "{status} {out} {err}");
    assert!(!err.contains("warning"), "{err}");
}

#[test]
fn an_import_is_not_resumed_in_a_cluster_whose_only_key_has_a_lease() {
    let cluster = start_cluster();
    let put = cluster.ask(0, "PUT", "/kvstore/lock?ttl=3600", Some(json!({"val": "held"})));
    assert_eq!(put.expect("an answer").status, 200);
    assert_refused(import(&cluster, &etcd(&cluster), &["--resume"]), 1, "\"lock\" differs from etcd");
}

#[test]
fn an_import_that_cannot_read_all_writes_nothing_and_says_why() {
    let cluster = start_cluster();
    let refused = |intercept: fn(&str) -> Option<ProxyAction>, status, why| {
        assert_refused(import(&cluster, &gateway(&cluster, keys(), intercept), &[]), status, why);
    };
    refused(|_| Some(answer(200, "<html>")), 1, "is not an etcd server");
    refused(|request| request.contains("/v3/").then(|| answer(404, "404 page not found")), 1, "no JSON gateway");
    refused(|request| error(400, 3, "user name is empty").filter(|_| request.contains("/v3/")), 2, "--etcd-user");
    refused(|request| request.contains("timetolive").then(|| answer(200, "{}")), 1, "not valid for etcd");
    refused(|request| request.contains("limit").then(|| answer(200, r#"{"header":{}}"#)), 1, "has sent 0");
    // The second page, in the older dialect of errors.
    const COMPACTED: &str =
        r#"{"error":"…","message":"etcdserver: mvcc: required revision has been compacted","code":11}"#;
    refused(
        |request| (request.contains("limit") && !request.contains(r#""key":"AA==""#)).then(|| answer(400, COMPACTED)),
        5,
        "has compacted",
    );
    let long = gateway(&cluster, vec![key(b"a", b"v", 0), key(&vec![b'b'; 200_000], b"v", 0)], |_| None);
    assert_refused(import(&cluster, &long, &[]), 2, "has 200000 bytes");
    assert_refused(import(&cluster, "127.0.0.1:1,127.0.0.1:2", &[]), 2, "one address");
    assert!(backup(&cluster).contains(r#"{"entries":0,"#));
}

#[test]
fn a_snapshot_is_restored_only_with_its_hash() {
    let from = start_cluster();
    let to = start_cluster();
    assert_eq!(kv(&from.http_addresses, &["put", "k", "v"]).0, 0);
    let padded = |rest: usize| {
        let mut bytes = backup(&from).into_bytes();
        bytes.resize(bytes.len().next_multiple_of(512) + rest, b'\n');
        bytes
    };
    let file = to.directory.path().join("snapshot");
    let restore = |bytes: &[u8]| {
        fs::write(&file, bytes).expect("the file can be written");
        kv(&to.http_addresses, &["restore", "--resume", file.to_str().expect("text")])
    };
    let mut snapshot = padded(0);
    snapshot.extend(Sha256::digest(&snapshot));
    // In the backup, at the end of its padding, and in the hash.
    for at in [40, snapshot.len() - 33, snapshot.len() - 1] {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 1;
        assert_refused(restore(&damaged), 1, "SHA-256");
    }
    assert_refused(restore(&snapshot[..snapshot.len() - 1]), 1, "is damaged");
    assert_refused(restore(&[&[0; 16][..], b"\xed\xda\x0c\xed", &[0; 4108]].concat()), 1, "SHA-256");
    let (status, out, err) = restore(&snapshot);
    assert!(status == 0 && out.contains(r#""restored":1"#), "{status} {out} {err}");
    assert_eq!(kv(&to.http_addresses, &["get", "--raw", "k"]).1, "v");
    assert_eq!(restore(&padded(32)).0, 0, "a plain backup may have the length of a snapshot");
}
