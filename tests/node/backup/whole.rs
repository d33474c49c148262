//! Tests backups of format 2, which hold a cluster's entire state: revisions, leases, settings and
//! users.

use super::{lines, path};
use crate::access::security::node;
use crate::levels::released::send;
use paxos_harness::background::until_registered;
use paxos_harness::{Answer, Cluster, program, text, until};
use serde_json::{Value, json};
use std::process::Command;

/// A client of a single-node cluster. An empty token means that no token is sent.
pub(super) struct Caller<'a> {
    cluster: &'a Cluster,
    token: &'a str,
}

impl<'a> Caller<'a> {
    pub(super) fn new(cluster: &'a Cluster, token: &'a str) -> Self {
        Caller { cluster, token }
    }

    pub(super) fn ask(&self, method: &str, path: &str, body: Value) -> Answer {
        let Caller { cluster, token } = self;
        let headers = if token.is_empty() { json!({}) } else { json!({"authorization": format!("Bearer {token}")}) };
        let path = format!("{path}{}timeout_ms=60000", if path.contains('?') { '&' } else { '?' });
        let body = if body.is_null() { String::new() } else { body.to_string() };
        send(cluster, 0, &json!({"method": method, "path": path, "headers": headers, "body": body}))
    }

    pub(super) fn expect_ok(&self, method: &str, path: &str, body: Value) -> Value {
        let Answer { status, body } = self.ask(method, path, body);
        assert_eq!(status, 200, "{method} {path}: {body}");
        body
    }

    /// Returns the body of a streamed answer. HTTP/1.0 has no chunks that would have to be decoded.
    pub(super) fn download(&self, path: &str) -> String {
        let token =
            if self.token.is_empty() { String::new() } else { format!("authorization: Bearer {}\r\n", self.token) };
        let request = format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n{token}\r\n");
        let answer = until(path, || {
            paxos_harness::raw(&self.cluster.http_addresses[0], request.as_bytes()).filter(|it| it.status == 200)
        });
        answer.body.as_str().expect("lines").to_owned()
    }

    /// Runs `kv`, which must end with `status`. Returns its standard error.
    pub(super) fn kv(&self, arguments: &[&str], status: i32) -> String {
        let mut kv = Command::new(program("kv"));
        kv.env("PAXOS_TOKEN", self.token).arg(format!("--endpoint=http://{}", self.cluster.http_addresses[0]));
        let output = kv.arg("--timeout-ms=60000").args(arguments).output().expect("kv runs");
        assert_eq!(output.status.code(), Some(status), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stderr)
    }

    /// Takes a backup, which must print no warning, and returns its lines.
    pub(super) fn backup(&self) -> Vec<Value> {
        let file = self.cluster.directory.path().join("backup");
        assert_eq!(self.kv(&["backup", "--force", path(&file)], 0), "");
        lines(&file)
    }

    pub(super) fn add_user(&self, name: &str, permission: &str) -> String {
        let made = self.expect_ok("PUT", &format!("/users/{name}"), json!({"rights": [permission]}));
        made["token"].as_str().expect("a token").to_owned()
    }
}

pub(super) fn start_alone() -> Cluster {
    let cluster = Cluster::started(1, &[]);
    until_registered(&cluster);
    cluster
}

/// Saves a backup in `format` at [`backup_path`], and returns its lines.
pub(super) fn save_backup(cluster: &Cluster, format: u64) -> Vec<Value> {
    if format == 2 {
        return Caller::new(cluster, "").backup();
    }
    std::fs::write(backup_path(cluster), Caller::new(cluster, "").download("/backup")).expect("it can be written");
    lines(backup_path(cluster).as_ref())
}

/// Returns the path of the file that [`Caller::backup`] writes.
pub(super) fn backup_path(cluster: &Cluster) -> String {
    path(&cluster.directory.path().join("backup")).to_owned()
}

/// Creates the administrator `admin`, waits until its token takes effect, and returns the token.
pub(super) fn create_first_admin(cluster: &Cluster, options: &[&str]) -> String {
    let token = node(cluster, &[&["token", "config.json", "0"], options].concat());
    let users = || Caller::new(cluster, &token).ask("GET", "/users", Value::Null).body;
    until("the token to count", || users()["users"][0].is_object().then_some(()));
    token
}

#[test]
fn a_restored_cluster_has_the_keys_leases_settings_and_users_of_the_old_one() {
    let from = start_alone();
    let to = start_alone();
    let token = create_first_admin(&from, &[]);
    let admin = Caller::new(&from, &token);
    let reader = admin.add_user("reader", "read:");
    for (target, val) in [("a", "1"), ("a", "2"), ("gone", "1"), ("gone", ""), ("leased?ttl=3600", "1")] {
        admin.expect_ok("PUT", &format!("/kvstore/{target}"), json!({"val": val}));
    }
    admin.expect_ok("PUT", "/kvstore/?key=%2Fw%3D%3D&encoding=base64", json!({"val": "AP8="}));
    admin.expect_ok("PUT", "/config", json!({"history_mib": 5}));
    admin.expect_ok("PUT", "/config", json!({"window": 7, "snapshot_every": 99}));
    let before = admin.backup();
    let file = backup_path(&from);
    let [head, state, _, _, lease, a, gone, leased, binary, _] = &before[..] else { panic!("{before:?}") };
    assert_eq!((&head["format"], &state["users"], &state["revision"]), (&json!(2), &json!("enforced"), &json!(7)));
    assert_eq!((&state["settings"]["history_mib"], &state["settings"]["window"]), (&json!(5), &json!(7)));
    assert_eq!(*a, json!({"key": "a", "val": "2", "ver": 2, "create_revision": 2, "mod_revision": 3, "version": 2}));
    assert_eq!(*gone, json!({"key": "gone", "val": "", "ver": 2}));
    assert_eq!(*lease, json!({"lease": leased["lease"], "ttl": 3600}));
    assert_eq!((&binary["key_base64"], &binary["val_base64"]), (&json!("/w=="), &json!("AP8=")));
    assert!(!json!(before).to_string().contains(&token));
    let refused = admin.ask("GET", "/backup", Value::Null);
    assert!(refused.status == 400 && refused.body["error"].to_string().contains("?format=2"), "{refused:?}");

    let nobody = Caller::new(&to, "");
    let admin = Caller::new(&to, &token);
    assert_eq!(nobody.kv(&["restore", &file], 0), "");
    assert_eq!(nobody.ask("GET", "/kvstore/a", Value::Null).status, 401);
    assert_eq!(Caller::new(&to, &reader).expect_ok("GET", "/kvstore/a", Value::Null)["val"], "2");
    assert_eq!(Caller::new(&to, &reader).ask("PUT", "/kvstore/a", json!({"val": "3"})).status, 403);
    for arguments in [&["restore", &file][..], &["restore", "--resume", &file]] {
        let output = nobody.kv(arguments, 2);
        assert!(output.contains("its restore is complete"), "{output}");
    }
    assert_eq!(admin.kv(&["restore", "--resume", &file], 0), "");
    let after = admin.backup();
    assert_eq!(after[2..after.len() - 1], before[2..before.len() - 1]);
    assert_eq!((&after[1]["settings"], &after[1]["users"]), (&state["settings"], &state["users"]));
    // The new revision comes from the clock, in microseconds, so it exceeds the revisions of any
    // earlier restore of this backup.
    assert!(after[1]["revision"].as_i64() > Some(1_700_000_000_000_000), "{}", after[1]);

    admin.expect_ok("PUT", "/kvstore/?key=%2Fw%3D%3D&encoding=base64", json!({"val": "/v4="}));
    let output = admin.kv(&["restore", "--resume", &file], 2);
    assert!(output.contains("another value"), "{output}");
}

#[test]
fn format_1_is_refused_while_a_key_has_a_lease() {
    let cluster = start_alone();
    let anybody = Caller::new(&cluster, "");
    anybody.expect_ok("PUT", "/kvstore/leader?ttl=3600", json!({"val": "host-a"}));
    let refused = anybody.ask("GET", "/backup", Value::Null);
    assert!(refused.status == 400 && refused.body["error"].to_string().contains("has a lease"), "{refused:?}");
    anybody.expect_ok("PUT", "/kvstore/leader", json!({"val": "for ever"}));
    anybody.expect_ok("GET", "/backup", Value::Null);
}

#[test]
fn a_backup_without_its_users_is_restored_into_an_open_cluster_only_on_request() {
    let from = start_alone();
    let to = start_alone();
    let reader = Caller::new(&from, &create_first_admin(&from, &[])).add_user("reader", "read:");
    let file = backup_path(&from);
    let output = Caller::new(&from, &reader).kv(&["backup", &file], 0);
    assert!(output.contains("users are not in this backup"), "{output}");
    let found = lines(file.as_ref());
    assert!(found.len() == 3 && found[1]["users"] == "left_out", "{found:?}");
    let output = Caller::new(&to, "").kv(&["restore", &file], 1);
    assert!(output.contains("nothing was written") && output.contains("--open"), "{output}");
    let output = Caller::new(&to, "").kv(&["restore", "--open", &file], 0);
    assert!(output.contains("left out") && output.contains("may be open to everybody"), "{output}");
    // The restore has ended, so nobody can bring users and lock the owner out.
    let users = json!([{"user": "late", "rights": ["admin"], "token_hashes": ["hash"]}]);
    let late = Caller::new(&to, "").ask("POST", "/restore", json!({"end": {"users": users, "enforced": true}}));
    assert_eq!(late.status, 403, "{late:?}");
}

#[test]
fn a_cluster_with_keys_takes_users_only_from_its_administrator() {
    let from = start_alone();
    let to = start_alone();
    let old = create_first_admin(&from, &["--prepare"]);
    let shop = Caller::new(&from, &old).add_user("shop", "write:");
    Caller::new(&from, &old).expect_ok("PUT", "/kvstore/own", json!({"val": "1"}));
    let lines = Caller::new(&from, &old).backup();
    assert_eq!(lines[1]["users"], "prepared");
    let file = backup_path(&from);
    let begin = json!({"begin": {"revision": lines[1]["revision"]}});
    let (users, keys): (Vec<_>, Vec<_>) = lines[2..lines.len() - 1].iter().partition(|line| line["key"].is_null());

    let used = start_alone();
    Caller::new(&used, "").expect_ok("PUT", "/kvstore/own", json!({"val": "1"}));
    Caller::new(&used, "").expect_ok("POST", "/restore", begin.clone());
    let end = json!({"end": {"users": users, "enforced": true}});
    assert_eq!(Caller::new(&used, "").ask("POST", "/restore", end).status, 403);

    // This cluster gets its first user while a restore is unfinished.
    Caller::new(&to, "").expect_ok("POST", "/restore", begin);
    Caller::new(&to, "").expect_ok("POST", "/restore", json!({"records": keys}));
    let new = create_first_admin(&to, &[]);
    let writer = Caller::new(&to, &new).add_user("writer", "write:");
    let output = Caller::new(&to, &writer).kv(&["restore", "--resume", &file], 4);
    assert!(output.contains("only the users are refused") && output.contains("node token"), "{output}");

    let output = Caller::new(&to, &new).kv(&["restore", "--resume", &file], 0);
    assert!(output.contains("\"admin\" keeps") && !output.contains("shop"), "{output}");
    for (token, status) in [(&new[..], 200), (&shop, 200), (&old, 401), ("", 401)] {
        assert_eq!(Caller::new(&to, token).ask("GET", "/kvstore/own", Value::Null).status, status);
    }
}

#[test]
fn format_1_is_written_without_a_parameter_and_restored() {
    let old = start_alone();
    let new = start_alone();
    let other = start_alone();
    Caller::new(&old, "").expect_ok("PUT", "/kvstore/k", json!({"val": "v", "ver": 7}));
    let before = save_backup(&old, 1);
    assert_eq!(before[0]["format"], 1);
    assert_eq!(Caller::new(&new, "").ask("GET", "/backup?format=3", Value::Null).status, 400);

    let output = Caller::new(&new, "").kv(&["restore", &backup_path(&old)], 0);
    assert!(output.contains("may be open to everybody"), "{output}");
    let after = Caller::new(&new, "").backup();
    assert!(after[2]["ver"] == 7 && after[2]["create_revision"].as_i64() > Some(1 << 30), "{after:?}");
    let legacy_backup = Caller::new(&new, "").expect_ok("GET", "/backup", Value::Null);
    assert!(legacy_backup.as_str().is_some_and(|text| text.contains(&before[1].to_string())), "{legacy_backup}");

    let token = create_first_admin(&other, &[]);
    assert_eq!(Caller::new(&other, &token).kv(&["restore", &backup_path(&old)], 0), "", "it is empty, and not open");
    assert_eq!(Caller::new(&other, &token).expect_ok("GET", "/kvstore/k", Value::Null), before[1]);
}

#[test]
fn a_restore_of_format_2_rejects_invalid_parts() {
    let cluster = start_alone();
    let restore = |body: Value| Caller::new(&cluster, "").ask("POST", "/restore", body);
    let record = json!({"key": "k", "val": "v", "ver": 3, "create_revision": 2, "mod_revision": 5, "version": 2});
    let with = |name: &str, value: Value| {
        let mut record = record.clone();
        record[name] = value;
        json!({"records": [record]})
    };
    assert_eq!(restore(json!({"records": [record]})).status, 400, "the revision was not raised");
    assert_eq!(restore(json!({"begin": {"revision": 5}})).status, 200);
    for bad in [
        json!({"begin": {"revision": i64::MAX}}),
        json!({"begin": {"revision": 5, "clock": 1}}),
        json!({"leases": [{"lease": 0, "ttl": 5}]}),
        json!({"leases": [[1, 5]]}),
        json!({"records": [record, record]}),
        with("version", json!(0)),
        with("create_revision", json!(6)),
        with("val_base64", json!("AA==")),
        with("other", json!(1)),
        json!({"records": [{"key_base64": "?", "val": "", "ver": 1}]}),
        json!({"end": {"users": [], "enforced": true, "secret": "known"}}),
    ] {
        assert_eq!(restore(bad.clone()).status, 400, "{bad}");
    }
    assert_eq!(restore(json!({"records": [record]})).body, json!({"restored": 1, "present": 0}));
    assert_eq!(restore(json!({"records": [record]})).body, json!({"restored": 0, "present": 1}));
    let conflict = restore(with("val", json!("w")));
    assert_eq!((conflict.status, conflict.body), (409, json!({"key": "k", "val": "v", "ver": 3})));
}
