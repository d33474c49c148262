//! Tests `kv save` and `kv load`, which export and import keys as lines of JSON.

use super::files::kv_with_input;
use super::logins::{PASSWORD, enable_authentication, etcd_member};
use super::proxy::{ProxyAction, start_proxy};
use super::ranges::{one_node, put_all, run_kv};
use super::requests::kv_with_env;
use crate::access::users::Client;
use paxos_harness::{Cluster, kv, text};
use serde_json::{Value, json};
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Loads `input` from the standard input. Returns the exit status, the summary and the messages.
fn load(address: &str, options: &[&str], input: impl AsRef<[u8]>) -> (i32, Value, String) {
    let output = kv_with_input(address, &[&["load", "-"], options].concat(), input.as_ref());
    let summary = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().expect("kv ends by itself"), summary, text(&output.stderr))
}

fn save(cluster: &Cluster) -> String {
    let (status, out, err) = kv(&cluster.http_addresses, &["save", "-"]);
    assert!(status == 0 && err.contains("\"saved\":"), "{status}: {err}");
    out
}

/// Returns the lines of a whole output of `kv`, without the marks of its first and last line.
pub(super) fn without_marks(output: &str) -> String {
    let mut lines: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    if let [first, .., last] = &mut lines[..] {
        for (line, mark) in [(first, "first"), (last, "last")] {
            assert_eq!(line.as_object_mut().expect("an object").remove(mark), Some(true.into()), "{mark}");
        }
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

fn save_to_string(cluster: &Cluster) -> String {
    without_marks(&save(cluster))
}

fn numbered_lines(prefix: &str, count: usize, val: &str) -> String {
    (0..count).map(|number| json!({"key": format!("{prefix}{number:06}"), "val": val}).to_string() + "\n").collect()
}

#[test]
fn any_bytes_come_back_through_a_file() {
    let from = one_node();
    let lines = [
        json!({"key": "\u{0}", "val": "the least key"}),
        json!({"key": "binary", "val_base64": "/wAB"}),
        json!({"key": "empty", "val": ""}),
        json!({"key": "k".repeat(128 << 10), "val": "the longest key"}),
        json!({"key": "large", "val": "v".repeat((3 << 19) - 100)}),
        json!({"key": "tür\n", "val": "\u{feff}a\r\nb\u{0}"}),
        json!({"key_base64": "//8=", "val": "a binary key"}),
    ];
    let lines: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let summary = json!({"created": 7, "overwritten": 0, "kept": 0, "skipped": 0});
    assert_eq!(load(&from.http_addresses[0], &[], &lines), (0, summary, String::new()));
    let file = from.directory.path().join("keys.jsonl");
    let file = file.to_str().expect("text");
    run_kv(&from, &["save", file]);
    assert!(without_marks(&fs::read_to_string(file).unwrap()) == lines);
    assert_eq!(kv(&from.http_addresses, &["save", file]).0, 1, "the file exists");
    run_kv(&from, &["save", file, "--force"]);

    let to = etcd_member(&[]);
    run_kv(&to, &["load", file]);
    assert!(save_to_string(&to) == lines);
    let full = kv(&from.http_addresses, &["save", "/dev/full"]);
    assert!(full.0 == 1 && full.2.contains("incomplete"), "{full:?}");
}

#[test]
fn a_save_is_one_revision_although_clients_write_between_its_pages() {
    let cluster = one_node();
    let lines = numbered_lines("k", 400, "old");
    assert_eq!(load(&cluster.http_addresses[0], &[], &lines).0, 0);
    let stores = cluster.http_addresses.clone();
    let pages = AtomicUsize::new(0);
    let busy = start_proxy(&cluster.http_addresses[0], move |_| match pages.fetch_add(1, Ordering::Relaxed) {
        1 => {
            assert_eq!(kv(&stores, &["put", "k000399", "new"]).0, 0);
            assert_eq!(kv(&stores, &["delete", "k000398"]).0, 0);
            ProxyAction::DropAnswer
        }
        _ => ProxyAction::Forward,
    });
    let (status, out, err) = kv(&[busy], &["save", "-"]);
    assert!(status == 0 && without_marks(&out) == lines, "{status}: {err}");
    assert_ne!(save_to_string(&cluster), lines);
}

#[test]
fn a_load_refuses_the_output_of_a_command_that_lost_its_node() {
    let [from, to] = [one_node(), one_node()];
    assert_eq!(load(&from.http_addresses[0], &[], numbered_lines("k", 100, "v")).0, 0);
    for command in [&["save", "-"][..], &["get", "--all"]] {
        for (pages, cause) in [(0, "is empty"), (1, "is truncated")] {
            let requests = AtomicUsize::new(0);
            let failing = start_proxy(&from.http_addresses[0], move |_| {
                let body = r#"{"error": "no user has this token", "code": "unauthenticated"}"#;
                let refusal = format!("HTTP/1.1 401 X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                let is_up = requests.fetch_add(1, Ordering::Relaxed) < pages;
                if is_up { ProxyAction::Forward } else { ProxyAction::AnswerWith(refusal) }
            });
            let (status, part, _) = kv(&[failing], command);
            assert_ne!(status, 0, "{command:?}");
            let (status, _, err) = load(&to.http_addresses[0], &[], part);
            assert!(status == 2 && err.contains(cause), "{command:?}: {status} {err}");
        }
    }
    assert_eq!(run_kv(&to, &["keys"]), "");
}

#[test]
fn a_load_refuses_a_listing_that_is_cut_after_any_line() {
    let [from, to] = [one_node(), one_node()];
    put_all(&from, &[("a", "1"), ("b", ""), ("c", "3")]);
    for command in [&["save", "-"][..], &["get", "--all"], &["list"], &["list", "--print-revision"]] {
        let whole = kv(&from.http_addresses, command).1;
        for (end, _) in whole.trim_end().match_indices('\n') {
            assert_eq!(load(&to.http_addresses[0], &[], &whole[..=end]).0, 2, "{command:?}: {}", &whole[..end]);
        }
        assert_eq!(load(&to.http_addresses[0], &[], &whole).1["created"], 3, "{command:?}");
        run_kv(&to, &["delete", "--all"]);
    }
}

#[test]
fn the_output_of_get_keeps_leases_and_absences() {
    let [from, to] = [one_node(), one_node()];
    put_all(&from, &[("deleted", "v"), ("empty", "")]);
    run_kv(&from, &["delete", "deleted"]);
    run_kv(&from, &["put", "lock", "held", "--ttl=1h"]);
    let revision = put_all(&from, &[("plain", "v")]);
    let get_each = |options: &[&str]| -> String {
        ["deleted", "empty", "lock", "plain", "unknown"]
            .map(|key| run_kv(&from, &[&["get", key], options].concat()))
            .concat()
    };
    for lines in [get_each(&[]), get_each(&["--revision", &revision]), run_kv(&from, &["get", "--all"])] {
        run_kv(&to, &["delete", "--all"]);
        assert_eq!(load(&to.http_addresses[0], &[], &lines).0, 0);
        assert_eq!(run_kv(&to, &["keys"]), "empty\nplain\n", "{lines}");
    }

    put_all(&to, &[("deleted", "stale")]);
    assert_eq!(load(&to.http_addresses[0], &[], get_each(&[])).1["kept"], 3);
    let (status, _, err) = load(&to.http_addresses[0], &["--overwrite"], get_each(&[]));
    assert!(status == 0 && err.contains("deleted, because the file says that they were absent: 1"), "{status} {err}");
    assert_eq!(run_kv(&to, &["keys"]), "empty\nplain\n");
    // Earlier releases print an empty value like this.
    assert_eq!(load(&to.http_addresses[0], &[], r#"{"key":"old","val":"","ver":1}"#).1["created"], 1);
}

#[test]
fn a_load_says_what_it_did_with_existing_keys_and_leases() {
    let cluster = one_node();
    let node = &cluster.http_addresses[0];
    put_all(&cluster, &[("a", "saved"), ("b", "saved"), ("c", "")]);
    run_kv(&cluster, &["put", "lock", "held", "--ttl=1h"]);
    let lines = save_to_string(&cluster);
    run_kv(&cluster, &["delete", "a"]);
    run_kv(&cluster, &["delete", "lock"]);
    run_kv(&cluster, &["put", "b", "newer", "--ttl=1h"]);

    let (status, summary, err) = load(node, &[], &lines);
    assert_eq!((status, summary), (0, json!({"created": 1, "overwritten": 0, "kept": 2, "skipped": 1})));
    assert!(err.contains("--overwrite") && err.contains("--ignore-leases"), "{err}");
    assert_eq!(run_kv(&cluster, &["get", "--raw", "b"]), "newer");

    let (status, summary, err) = load(node, &["--overwrite", "--ignore-leases"], &lines);
    assert_eq!((status, summary), (0, json!({"created": 1, "overwritten": 3, "kept": 0, "skipped": 0})));
    assert!(err.contains("no longer expire: 1"), "{err}");
    assert_eq!(run_kv(&cluster, &["get", "--raw", "b"]), "saved");
    assert!(!save_to_string(&cluster).contains("lease"));
}

#[test]
fn a_load_takes_files_as_people_save_them_and_names_the_line_of_an_error() {
    let cluster = one_node();
    let node = &cluster.http_addresses[0];
    let first = r#"{"key": "a", "val": "1"}"#;
    for (line, cause) in [
        (&br#"{"key": "b", "val": "2""#[..], "ends too early"),
        (br#"{"key": "b", "value": "2"}"#, "\"value\" is unknown"),
        (br#"{"key": "b", "val": 2}"#, "string in quotes"),
        (br#"{"key": "b"}"#, "\"val\" is missing"),
        (br#"{"key": "", "val": "2"}"#, "a key must have"),
        (br#"{"key": "b", "val_base64": "?"}"#, "base64"),
        (br#"{"key": "b", "key": "c", "val": "2"}"#, "twice"),
        (br#"{"key_base64": "YQ==", "val": "2"}"#, "line 1 has the same key"),
        (br#"[{"key": "b", "val": "2"}]"#, "one JSON object"),
        (b"{\"key\": \"t\xfcr\", \"val\": \"2\"}", "0xfc is not UTF-8"),
    ] {
        let (status, _, err) = load(node, &[], [first.as_bytes(), b"\n\n", line].concat());
        assert!(status == 2 && err.contains("line 3: ") && err.contains(cause), "{cause}: {status} {err}");
    }
    let (status, _, err) = load(node, &[], kv(&cluster.http_addresses, &["backup", "-"]).1);
    assert!(status == 2 && err.contains("kv restore"), "{status}: {err}");
    assert_eq!(run_kv(&cluster, &["keys"]), "", "a file with an error writes nothing");
    assert_eq!(load(node, &[], save(&cluster)).1["created"], 0);

    let typed = format!("\u{feff}{first}\r\n\r\n  \t\n\u{feff} {{\"val\": \"ü\", \"key\": \"b\"}}");
    let expected = "{\"key\":\"a\",\"val\":\"1\"}\n{\"key\":\"b\",\"val\":\"ü\"}\n";
    assert_eq!(load(node, &[], &typed).0, 0);
    assert_eq!(save_to_string(&cluster), expected);
    let listed = run_kv(&cluster, &["list", "--print-revision"]);
    let utf16: Vec<u8> = typed.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (input, is_utf16) in [(listed.into_bytes(), false), (utf16, true)] {
        run_kv(&cluster, &["delete", "--all"]);
        let (status, _, err) = load(node, &[], input);
        assert_eq!((status, err.contains("UTF-16")), (0, is_utf16), "{err}");
        assert_eq!(save_to_string(&cluster), expected);
    }
}

#[test]
fn a_load_stays_within_the_limits_of_its_member() {
    let lines = numbered_lines("k", 40, &"v".repeat(1000));
    for limit in ["--max-txn-ops=1", "--max-txn-ops=8", "--max-request-bytes=4096"] {
        let cluster = etcd_member(&[limit]);
        let (status, summary, err) = load(&cluster.http_addresses[0], &[], &lines);
        assert_eq!((status, &summary["created"]), (0, &json!(40)), "{limit}: {err}");
        let (status, summary, err) = load(&cluster.http_addresses[0], &["--overwrite"], &lines);
        assert_eq!((status, &summary["overwritten"]), (0, &json!(40)), "{limit}: {err}");
        let (status, _, err) =
            load(&cluster.http_addresses[0], &[], lines.clone() + &numbered_lines("l", 1, &"v".repeat(2 << 20)));
        assert!(status == 2 && err.contains("line 41: ") && err.contains("40 kept"), "{limit}: {status} {err}");
    }
}

#[test]
fn a_batch_whose_answer_is_lost_is_written_and_counted_once() {
    let cluster = one_node();
    let batches = AtomicUsize::new(0);
    let lossy = start_proxy(&cluster.http_addresses[0], move |request| {
        let is_second = request.starts_with(b"POST /txn") && batches.fetch_add(1, Ordering::Relaxed) == 1;
        if is_second { ProxyAction::DropAnswer } else { ProxyAction::Forward }
    });
    let (status, summary, err) = load(&lossy, &["--overwrite"], numbered_lines("k", 300, "v"));
    assert_eq!((status, summary), (0, json!({"created": 300, "overwritten": 0, "kept": 0, "skipped": 0})), "{err}");
    assert!(run_kv(&cluster, &["get", "--all"]).lines().all(|line| line.ends_with("\"ver\":1}")));
}

/// Loads, saves, lists and deletes `count` keys as a user who may use only the prefix `shop/`.
fn work_in_a_prefix(cluster: &Cluster, credentials: &[(&str, &str)], count: usize) {
    let environment = [credentials, &[("PAXOS_ENDPOINTS", cluster.http_addresses[0].as_str())]].concat();
    let kv = |arguments: &[&str]| kv_with_env(&environment, &[&["--timeout-ms=60000"], arguments].concat());
    let file = cluster.directory.path().join("keys.jsonl");
    let file = file.to_str().expect("text");
    let lines = numbered_lines("shop/", count, "v");
    fs::write(file, &lines).unwrap();
    let (status, out, err) = kv(&["load", file]);
    assert!(status == 0 && out.contains(&format!("\"created\":{count},")), "{status}: {out} {err}");
    let (status, out, err) = kv(&["save", "--prefix=shop/", "-"]);
    assert!(status == 0 && without_marks(&out) == lines, "{status}: {err}");
    assert_eq!(kv(&["keys", "--prefix=shop/"]).1.lines().count(), count);
    assert_eq!(kv(&["save", "-"]).0, 2);

    fs::write(file, numbered_lines("shop/", 5, "w") + &numbered_lines("secret/", 5, "w")).unwrap();
    let (status, _, err) = kv(&["load", "--overwrite", file]);
    assert!(status == 2 && err.contains("line 6: ") && err.contains("5 overwritten"), "{status}: {err}");
    let (status, out, err) = kv(&["delete", "--prefix=shop/"]);
    assert!(status == 0 && out.contains(&format!("\"deleted\":{count},")), "{status}: {out} {err}");
}

fn work_at_both_servers(count: usize) {
    let node = one_node();
    let shop = Client::admin(&node).user("shop", "write:shop/");
    work_in_a_prefix(&node, &[("PAXOS_TOKEN", &shop.token)], count);
    let member = etcd_member(&[]);
    enable_authentication(&member);
    work_in_a_prefix(&member, &[("PAXOS_USER", "shop"), ("PAXOS_PASSWORD", PASSWORD)], count);
}

#[test]
fn a_user_saves_and_loads_its_own_prefix() {
    work_at_both_servers(1000);
}

#[test]
#[ignore = "slow: loads 100,000 keys twice"]
fn a_user_saves_and_loads_100_000_keys() {
    work_at_both_servers(100_000);
}
