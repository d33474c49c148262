//! A backup of format 2 is the whole state of a cluster: revisions, leases, settings and users.

use super::{lines, path};
use crate::access::security::node;
use crate::levels::released::send;
use crate::levels::until_ready;
use paxos_harness::background::until_registered;
use paxos_harness::{Answer, Cluster, program, text, until};
use serde_json::{Value, json};
use std::process::Command;

/// A caller of a cluster of one node. An empty token is none.
pub(super) struct Caller<'a>(pub(super) &'a Cluster, pub(super) &'a str);

impl Caller<'_> {
    pub(super) fn ask(&self, method: &str, path: &str, body: Value) -> Answer {
        let Caller(cluster, token) = self;
        let headers = if token.is_empty() { json!({}) } else { json!({"authorization": format!("Bearer {token}")}) };
        let path = format!("{path}{}timeout_ms=60000", if path.contains('?') { '&' } else { '?' });
        let body = if body.is_null() { String::new() } else { body.to_string() };
        send(cluster, 0, &json!({"method": method, "path": path, "headers": headers, "body": body}))
    }

    pub(super) fn done(&self, method: &str, path: &str, body: Value) -> Value {
        let Answer { status, body } = self.ask(method, path, body);
        assert_eq!(status, 200, "{method} {path}: {body}");
        body
    }

    /// Runs `kv`, which must end with `status`. Returns its standard error.
    pub(super) fn kv(&self, arguments: &[&str], status: i32) -> String {
        let mut kv = Command::new(program("kv"));
        kv.env("PAXOS_TOKEN", self.1).arg(format!("--endpoint=http://{}", self.0.stores[0]));
        let output = kv.arg("--timeout-ms=60000").args(arguments).output().expect("kv runs");
        assert_eq!(output.status.code(), Some(status), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stderr)
    }

    /// The lines of a backup, which must give no warning.
    pub(super) fn backup(&self) -> Vec<Value> {
        let file = self.0.directory.path().join("backup");
        assert_eq!(self.kv(&["backup", "--force", path(&file)], 0), "");
        lines(&file)
    }

    pub(super) fn add_user(&self, name: &str, permission: &str) -> String {
        let made = self.done("PUT", &format!("/users/{name}"), json!({"rights": [permission]}));
        made["token"].as_str().expect("a token").to_owned()
    }
}

pub(super) fn at_level(level: u64) -> Cluster {
    let cluster = Cluster::started(1, &[("initial_feature_level", json!(level))]);
    // Members register from feature level 1 on.
    if level == 0 {
        until_ready(&cluster, 0)
    } else {
        until_registered(&cluster)
    }
    cluster
}

/// The file to which [`Caller::backup`] writes.
pub(super) fn file_of(cluster: &Cluster) -> String {
    path(&cluster.directory.path().join("backup")).to_owned()
}

/// Makes the administrator `admin`, and returns its token once it counts.
pub(super) fn first_token(cluster: &Cluster, options: &[&str]) -> String {
    let token = node(cluster, &[&["token", "config.json", "0"], options].concat());
    let users = || Caller(cluster, &token).ask("GET", "/users", Value::Null).body;
    until("the token to count", || users()["users"][0].is_object().then_some(()));
    token
}

#[test]
fn a_restored_cluster_has_the_keys_leases_settings_and_users_of_the_old_one() {
    let from = at_level(2);
    let to = at_level(2);
    let token = first_token(&from, &[]);
    let admin = Caller(&from, &token);
    let reader = admin.add_user("reader", "read:");
    for (target, val) in [("a", "1"), ("a", "2"), ("gone", "1"), ("gone", ""), ("leased?ttl=3600", "1")] {
        admin.done("PUT", &format!("/kvstore/{target}"), json!({"val": val}));
    }
    admin.done("PUT", "/kvstore/?key=%2Fw%3D%3D&encoding=base64", json!({"val": "AP8="}));
    admin.done("PUT", "/config", json!({"history_mib": 5}));
    admin.done("PUT", "/config", json!({"window": 7, "snapshot_every": 99}));
    let before = admin.backup();
    let file = file_of(&from);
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

    let nobody = Caller(&to, "");
    let admin = Caller(&to, &token);
    assert_eq!(nobody.kv(&["restore", &file], 0), "");
    assert_eq!(nobody.ask("GET", "/kvstore/a", Value::Null).status, 401);
    assert_eq!(Caller(&to, &reader).done("GET", "/kvstore/a", Value::Null)["val"], "2");
    assert_eq!(Caller(&to, &reader).ask("PUT", "/kvstore/a", json!({"val": "3"})).status, 403);
    for arguments in [&["restore", &file][..], &["restore", "--resume", &file]] {
        let said = nobody.kv(arguments, 2);
        assert!(said.contains("its restore is complete"), "{said}");
    }
    assert_eq!(admin.kv(&["restore", "--resume", &file], 0), "");
    let after = admin.backup();
    assert_eq!(after[2..after.len() - 1], before[2..before.len() - 1]);
    assert_eq!((&after[1]["settings"], &after[1]["users"]), (&state["settings"], &state["users"]));
    // The clock, in microseconds, puts it above the revisions of an earlier restore of this backup.
    assert!(after[1]["revision"].as_i64() > Some(1_700_000_000_000_000), "{}", after[1]);

    admin.done("PUT", "/kvstore/?key=%2Fw%3D%3D&encoding=base64", json!({"val": "/v4="}));
    let said = admin.kv(&["restore", "--resume", &file], 2);
    assert!(said.contains("another value"), "{said}");
}

#[test]
fn a_backup_without_its_users_warns_twice() {
    let from = at_level(2);
    let to = at_level(2);
    let reader = Caller(&from, &first_token(&from, &[])).add_user("reader", "read:");
    let file = file_of(&from);
    let said = Caller(&from, &reader).kv(&["backup", &file], 0);
    assert!(said.contains("users are not in this backup"), "{said}");
    let found = lines(file.as_ref());
    assert!(found.len() == 3 && found[1]["users"] == "left_out", "{found:?}");
    let said = Caller(&to, "").kv(&["restore", &file], 0);
    assert!(said.contains("left out") && said.contains("is open to everybody"), "{said}");
    // The restore has ended, so nobody can bring users and lock the owner out.
    let users = json!([{"user": "late", "rights": ["admin"], "token_hashes": ["hash"]}]);
    let late = Caller(&to, "").ask("POST", "/restore", json!({"end": {"users": users, "enforced": true}}));
    assert_eq!(late.status, 403, "{late:?}");
}

#[test]
fn a_cluster_with_keys_takes_users_only_from_its_administrator() {
    let from = at_level(2);
    let to = at_level(2);
    let old = first_token(&from, &["--prepare"]);
    let shop = Caller(&from, &old).add_user("shop", "write:");
    Caller(&from, &old).done("PUT", "/kvstore/own", json!({"val": "1"}));
    let lines = Caller(&from, &old).backup();
    assert_eq!(lines[1]["users"], "prepared");
    let file = file_of(&from);
    let begin = json!({"begin": {"revision": lines[1]["revision"]}});
    let (users, keys): (Vec<_>, Vec<_>) = lines[2..lines.len() - 1].iter().partition(|line| line["key"].is_null());

    let used = at_level(2);
    Caller(&used, "").done("PUT", "/kvstore/own", json!({"val": "1"}));
    Caller(&used, "").done("POST", "/restore", begin.clone());
    let end = json!({"end": {"users": users, "enforced": true}});
    assert_eq!(Caller(&used, "").ask("POST", "/restore", end).status, 403);

    // This cluster gets its first user while a restore is unfinished.
    Caller(&to, "").done("POST", "/restore", begin);
    Caller(&to, "").done("POST", "/restore", json!({"records": keys}));
    let new = first_token(&to, &[]);
    let writer = Caller(&to, &new).add_user("writer", "write:");
    let said = Caller(&to, &writer).kv(&["restore", "--resume", &file], 4);
    assert!(said.contains("only the users are refused") && said.contains("node token"), "{said}");

    let said = Caller(&to, &new).kv(&["restore", "--resume", &file], 0);
    assert!(said.contains("\"admin\" keeps") && !said.contains("shop"), "{said}");
    for (token, status) in [(&new[..], 200), (&shop, 200), (&old, 401), ("", 401)] {
        assert_eq!(Caller(&to, token).ask("GET", "/kvstore/own", Value::Null).status, status);
    }
}

#[test]
fn format_1_is_asked_for_only_where_there_is_no_other() {
    use std::io::{BufRead, BufReader, Write};
    for (status, code, why, expected) in [
        (400, "bad_parameter", r#"there is no parameter "format" here"#, "asked for format 1"),
        (403, "level_too_low", "this needs feature level 2: run `kv upgrade finish`", "asked for format 1"),
        (401, "unauthenticated", "no user has this token", "no user has this token"),
    ] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let error = if head.contains("format=2") { why } else { "asked for format 1" };
                let body = json!({"error": error, "code": code});
                let _ = write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
            }
        });
        let (_, _, said) = paxos_harness::kv(&[address], &["backup", "-"]);
        assert!(said.contains(expected), "{why}: {said}");
    }
}

#[test]
fn format_1_is_restored_at_both_levels_and_format_2_only_at_level_2() {
    let old = at_level(1);
    let new = at_level(2);
    let other = at_level(1);
    Caller(&old, "").done("PUT", "/kvstore/k", json!({"val": "v", "ver": 7}));
    let before = Caller(&old, "").backup();
    assert_eq!(before[0]["format"], 1);
    let refused = Caller(&old, "").ask("GET", "/backup?format=2", Value::Null);
    assert_eq!((refused.status, &refused.body["code"]), (403, &json!("level_too_low")));
    assert_eq!(Caller(&new, "").ask("GET", "/backup?format=3", Value::Null).status, 400);

    let said = Caller(&new, "").kv(&["restore", &file_of(&old)], 0);
    assert!(said.contains("is open to everybody"), "{said}");
    let after = Caller(&new, "").backup();
    assert!(after[2]["ver"] == 7 && after[2]["create_revision"].as_i64() > Some(1 << 30), "{after:?}");
    let released = Caller(&new, "").done("GET", "/backup", Value::Null);
    assert!(released.as_str().is_some_and(|text| text.contains(&before[1].to_string())), "{released}");

    let said = Caller(&other, "").kv(&["restore", &file_of(&new)], 1);
    assert!(said.contains("nothing was written") && said.contains("kv upgrade finish"), "{said}");
    let token = first_token(&other, &[]);
    assert_eq!(Caller(&other, &token).kv(&["restore", &file_of(&old)], 0), "", "it is empty, and not open");
    assert_eq!(Caller(&other, &token).backup()[1..2], before[1..2]);
}

#[test]
fn the_parts_of_format_2_take_only_what_a_store_can_have() {
    let cluster = at_level(2);
    let restore = |body: Value| Caller(&cluster, "").ask("POST", "/restore", body);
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
