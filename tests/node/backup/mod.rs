//! Tests backup and restore. A backup must show the state at one moment, and a restore must bring
//! that state back. Both must refuse work that they cannot complete.

mod batches;
mod directory;
mod resume;
mod unfinished;
mod whole;

use paxos_harness::{Cluster, kv, until};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const KEY_COUNT: u64 = 3000;

/// Writes entries by the same requests as `kv restore`.
fn write_entries(cluster: &Cluster, entries: &[Value]) {
    for part in entries.chunks(32) {
        let body = json!({"entries": part});
        let answer = until("a write", || {
            cluster.ask(0, "POST", "/restore", Some(body.clone())).filter(|answer| answer.status == 200)
        });
        assert_eq!(answer.body["restored"], part.len(), "{answer:?}");
    }
}

/// Returns all lines of a backup.
fn lines(file: &Path) -> Vec<Value> {
    let text = fs::read_to_string(file).expect("a backup");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Returns the lines of a backup that describe keys.
fn entries(file: &Path) -> Vec<Value> {
    lines(file).into_iter().filter(|line| line["ver"].is_u64()).collect()
}

fn path(file: &Path) -> &str {
    file.to_str().expect("the path is text")
}

/// Makes a backup, and returns its entries.
fn backup(cluster: &Cluster, file: &Path) -> Vec<Value> {
    let (status, _, err) = kv(&cluster.http_addresses, &["backup", "--force", path(file)]);
    assert_eq!((status, err.as_str()), (0, ""));
    entries(file)
}

/// Runs `kv restore`, which must fail with exit status `status` and a message that contains `why`.
fn assert_restore_fails(cluster: &Cluster, arguments: &[&str], status: i32, why: &str) {
    let (found, out, err) = kv(&cluster.http_addresses, &[&["restore"], arguments].concat());
    assert!(found == status && out.is_empty() && err.contains(why), "{found} {out} {err}: not {why:?}");
}

/// Writes many keys and deletes some of them. Then waits until the cluster has forgotten the
/// deleted keys with the lowest versions. That raises the floor: the version that all absent keys
/// show.
fn fill(cluster: &Cluster) {
    let entry =
        |number: u64, val: String, ver: u64| json!({"key": format!("key \"{number}\""), "val": val, "ver": ver});
    let written: Vec<Value> = (0..KEY_COUNT).map(|number| entry(number, format!("val {number}"), number + 1)).collect();
    write_entries(cluster, &written);
    let deleted: Vec<Value> =
        (0..KEY_COUNT).step_by(10).map(|number| entry(number, String::new(), 5000 + number)).collect();
    write_entries(cluster, &deleted);
    until("the lowest deleted keys to be forgotten", || {
        (cluster.status(0)?["sizes"]["tombstones"].as_u64()? == 100).then_some(())
    });
}

#[test]
fn a_restored_backup_of_format_1_answers_as_the_original_does() {
    assert_restore_matches_original(1);
}

#[test]
fn a_restored_backup_of_format_2_answers_as_the_original_does() {
    assert_restore_matches_original(2);
}

/// Backs up a cluster and restores it into another.
fn assert_restore_matches_original(format: u64) {
    let from = Cluster::started(3, &[("tombstones_max", json!(100)), ("cluster", json!("from"))]);
    fill(&from);
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    let (status, out, err) = kv(&["127.0.0.1:1".into(), from.http_addresses[2].clone()], &["backup", path(&file)]);
    assert_eq!((status, err.as_str()), (0, ""), "the second endpoint is asked");
    let answer: Value = serde_json::from_str(&out).expect("JSON");
    if format == 1 {
        fs::write(&file, whole::Caller::new(&from, "").download("/backup")).expect("the file can be written");
    }
    let backup_lines = lines(&file);
    let head = &backup_lines[0];
    let end = &backup_lines[backup_lines.len() - 1];
    assert_eq!((&head["format"], &head["cluster"]), (&json!(format), &json!("from")));
    if format == 2 {
        assert_eq!(
            answer,
            json!({"cluster": "from", "slot": head["slot"], "entries": end["entries"], "users": "none"})
        );
    }
    assert_eq!(entries(&file).len() as u64, KEY_COUNT - 200);
    assert_eq!(head["floor"], 5000 + 1990);

    let before = fs::read(&file).expect("a backup");
    let (status, _, err) = kv(&from.http_addresses, &["backup", path(&file)]);
    assert!(status == 1 && err.contains("--force"), "{status} {err}");
    assert_eq!(fs::read(&file).expect("a backup"), before);
    let (status, _, err) = kv(&["127.0.0.1:1".into()], &["backup", "--force", path(&file)]);
    assert!(status == 1 && !err.is_empty(), "{status} {err}");
    assert_eq!(fs::read(&file).expect("a backup"), before, "a failed backup keeps the earlier file");
    assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 1, "nothing is left beside it");

    let to = Cluster::started(3, &[("cluster", json!("to"))]);
    let bad = directory.path().join("bad");
    for (what, bytes) in [
        ("no first line", Vec::new()),
        ("truncated", before[..before.len() - 2].to_vec()),
        ("truncated", before[..before.len() / 2].to_vec()),
        ("damaged", String::from_utf8(before.clone()).expect("text").replacen("val 77", "val 78", 1).into_bytes()),
        ("damaged", [&before[..], b"{}\n"].concat()),
    ] {
        fs::write(&bad, bytes).expect("the file can be written");
        assert_restore_fails(&to, &[path(&bad)], 1, what);
        assert_restore_fails(&to, &["--resume", path(&bad)], 1, what);
    }
    assert_restore_fails(&to, &[path(&directory.path().join("none"))], 1, "cannot be read");
    assert_restore_fails(&from, &[path(&file)], 1, "not empty");
    assert!(backup(&to, &bad).is_empty(), "nothing was written");

    // An earlier restore was interrupted after 700 entries.
    let first: Vec<Value> = entries(&file).into_iter().filter(|entry| entry["val"] != "").take(700).collect();
    let begin = json!({"begin": {"revision": backup_lines[1]["revision"].as_i64().unwrap_or(0)}});
    let part = if format == 1 { json!({"entries": first}) } else { json!({"records": first}) };
    for body in [begin, part] {
        until("a write", || to.ask(0, "POST", "/restore", Some(body.clone())).filter(|answer| answer.status == 200));
    }
    assert_restore_fails(&to, &[path(&file)], 1, "is unfinished");
    let (status, out, err) = kv(&to.http_addresses, &["restore", "--resume", path(&file)]);
    assert!(status == 0 && if format == 1 { err.contains("open to everybody") } else { err.is_empty() }, "{err}");
    let answer: Value = serde_json::from_str(&out).expect("JSON");
    let floor = &head["floor"];
    assert_eq!(answer, json!({"cluster": "from", "restored": KEY_COUNT - 900, "present": 700, "floor": floor}));

    let plain = |entries: Vec<Value>| Vec::from_iter(entries.iter().map(|it| json!([it["key"], it["val"], it["ver"]])));
    if format == 1 {
        assert_eq!(plain(backup(&to, &bad)), plain(entries(&file)));
    } else {
        assert_eq!(backup(&to, &bad), entries(&file));
    }
    for key in ["absent", "key%20%220%22", "key%20%2217%22", "key%20%222990%22"] {
        let answers = [&from, &to].map(|cluster| until("an entry", || cluster.get(1, key)));
        assert_eq!(answers[0], answers[1]);
        assert_eq!(answers[0].status, 200);
    }
    assert_eq!(to.get(0, "absent").expect("an answer").body["ver"], *floor);

    // `--resume` skips entries that are there already, but not a key that has another value.
    assert_eq!(to.put(0, "key%20%2217%22", "other", None).expect("an answer").status, 200);
    let (status, out, _) = kv(&to.http_addresses, &["restore", "--resume", path(&file)]);
    assert!(status == 3 && out.contains("other"), "{status} {out}");
}

#[test]
fn a_backup_is_a_consistent_snapshot_while_clients_write() {
    let mut cluster = Cluster::started(3, &[]);
    write_entries(
        &cluster,
        &(0..KEY_COUNT).map(|number| json!({"key": format!("m{number}"), "val": "v", "ver": 1})).collect::<Vec<_>>(),
    );
    let stop = AtomicBool::new(false);
    let done = AtomicU64::new(0);
    let directory = tempfile::tempdir().expect("a directory");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in 1u64.. {
                // Each round writes the same version to `z` and then to `a`. So at any moment, `z`
                // has the version of `a` or the next one. A backup lists `a` first and `z` last;
                // the test compares their versions to detect a backup that mixes states from
                // different moments.
                for key in ["z", "a"] {
                    let node = number as usize % 3;
                    until("a write", || {
                        let answer = cluster.put(node, key, &number.to_string(), Some(number))?;
                        matches!(answer.status, 200 | 409).then_some(())
                    });
                }
                done.store(number, Ordering::Relaxed);
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        for round in 0..12 {
            let before = done.load(Ordering::Relaxed);
            let file = directory.path().join(format!("{round}"));
            let (status, _, err) = kv(&cluster.http_addresses[round % 3..=round % 3], &["backup", path(&file)]);
            assert_eq!((status, err.as_str()), (0, ""));
            let entries = entries(&file);
            let ver = |key| entries.iter().find(|entry| entry["key"] == key).and_then(|entry| entry["ver"].as_u64());
            let first = ver("z").unwrap_or(0);
            let second = ver("a").unwrap_or(0);
            assert!(first == second || first == second + 1, "{first} was written before {second}");
            assert!(second >= before, "{before} was acknowledged before the backup, which has {second}");
        }
        assert!(done.load(Ordering::Relaxed) > 0);
        stop.store(true, Ordering::Relaxed);
    });
    // Without a quorum, a node cannot tell whether its state is current.
    cluster.kill(1);
    cluster.kill(2);
    // A node that is short of CPU time says only that it has no answer.
    until("the refusal to name its cause", || {
        let (status, _, err) = kv(
            &cluster.http_addresses[..1],
            &["--timeout-ms=500", "backup", "--force", path(&directory.path().join("0"))],
        );
        assert_eq!(status, 1, "{err}");
        err.contains("no leader").then_some(())
    });
}

/// Starts a fake node that sends `bytes` as the beginning of a backup, and then closes the
/// connection. Returns its address.
fn start_truncating_node(bytes: &[u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let answer = [b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n7fffffff\r\n", bytes].concat();
    std::thread::spawn(move || {
        let (mut client, _) = listener.accept().expect("a connection");
        assert!(client.read(&mut [0; 1024]).expect("a request") > 0);
        let _ = client.write_all(&answer);
    });
    address
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_slow_backup_reader_blocks_only_further_backups() {
    let mut from = Cluster::started(1, &[]);
    let large =
        |number: usize| json!([{"key": format!("{number}"), "val": number.to_string().repeat(1 << 19), "ver": 7}]);
    for number in 10..40 {
        let body = json!({"entries": large(number)});
        until("a write", || from.ask(0, "POST", "/restore", Some(body.clone())).filter(|answer| answer.status == 200));
    }
    let address = from.http_addresses[0].clone();
    let begin = || {
        let mut stream = TcpStream::connect(&address).expect("the node listens");
        stream.write_all(b"GET /backup HTTP/1.1\r\nhost: x\r\n\r\n").expect("the connection takes all bytes");
        let mut line = String::new();
        let mut reader = BufReader::new(stream);
        reader.read_line(&mut line).expect("an answer");
        (line, reader)
    };
    let slow = [begin(), begin()];
    assert!(slow.iter().all(|(line, _)| line.contains("200")), "{slow:?}");
    assert!(begin().0.contains("503"));
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("file");
    let (status, _, err) = kv(&from.http_addresses, &["backup", path(&file)]);
    assert!(status == 1 && err.contains("which is the maximum") && !file.exists(), "{status} {err}");
    for number in 8u64..40 {
        assert_eq!(from.put(0, "10", "short", Some(number)).expect("an answer").status, 200);
    }
    drop(slow);
    until("a place", || (kv(&from.http_addresses, &["backup", path(&file)]).0 == 0).then_some(()));

    // `kv` does not keep an incomplete backup.
    let part = fs::read(&file).expect("a backup");
    for length in [0, 40, part.len() / 2] {
        let (status, _, err) = kv(&[start_truncating_node(&part[..length])], &["backup", "--force", path(&file)]);
        assert!(status == 1 && !err.is_empty(), "{status} {err}");
        assert_eq!(fs::read(&file).expect("a backup"), part);
    }

    // Values of the greatest length are restored too.
    let to = Cluster::started(1, &[]);
    let (status, _, err) = kv(&to.http_addresses, &["restore", path(&file)]);
    assert_eq!((status, err.as_str()), (0, ""));
    assert_eq!(backup(&to, &directory.path().join("again")), entries(&file));

    let slow = begin();
    assert!(slow.0.contains("200"), "{slow:?}");
    assert!(from.terminate(0).success(), "a node that is to stop does not wait for a reader");
    drop(slow);
}

#[test]
fn a_restore_rejects_invalid_entries() {
    let cluster = Cluster::started(1, &[]);
    let restore = |body: Value| until("an answer", || cluster.ask(0, "POST", "/restore", Some(body.clone())));
    let entry = |key: &str, val: &str, ver: u64| json!({"key": key, "val": val, "ver": ver});
    for bad in [
        json!({}),
        json!({"entries": [entry("", "v", 1)]}),
        json!({"entries": [entry(&"k".repeat(512), "v", 1)]}),
        json!({"entries": [entry("k", "v", 0)]}),
        json!({"entries": [entry("k", "v", 1 << 53)]}),
        json!({"entries": [entry("k", &"v".repeat((1 << 20) + 1), 1)]}),
        json!({"floor": -1}),
        json!({"floor": (1u64 << 52)}),
        json!({"floor": u64::MAX}),
        json!([]),
        json!({"entries": [["k", "v", 100]]}),
        json!({"entries": [entry("l", "v", 1), {"key": "k", "val": "v", "ver": 1, "version": 2}]}),
        json!({"entries": [{"key": "k", "val": "v"}]}),
        json!({"entries": [entry("k", "v", 1)], "floor": 1}),
    ] {
        let answer = restore(bad.clone());
        assert!(answer.status == 400 && answer.body["error"].is_string(), "{bad:.80}: {answer:?}");
    }
    for key in ["k", "l"] {
        assert_eq!(until("an answer", || cluster.get(0, key)).body["ver"], 0, "none of these requests was carried out");
    }
    let large = "v".repeat(1 << 19);
    let three: Vec<Value> = ["a", "b", "c"].map(|key| entry(key, &large, 1)).to_vec();
    assert_eq!(restore(json!({"entries": three})).status, 413);
    let many: Vec<Value> = (0..4097).map(|key| entry(&key.to_string(), "v", 1)).collect();
    assert_eq!(restore(json!({"entries": many})).status, 413);
    assert_eq!(restore(json!({"entries": []})).status, 200);
    until("a write", || cluster.put(0, "k", "v", Some(5)).filter(|answer| answer.status == 200));
    assert_eq!(restore(json!({"entries": [entry("k", "v", 5)]})).body, json!({"restored": 0, "present": 1}));
    // One entry conflicts, so the others are not written either.
    assert_eq!(restore(json!({"entries": [entry("m", "v", 1), entry("k", "w", 5), entry("l", "", 3)]})).status, 409);
    assert_eq!(until("an answer", || cluster.get(0, "m")).body["ver"], 0);
    let both = json!({"entries": [entry("k", "v", 5), entry("l", "", 3)]});
    assert_eq!(restore(both.clone()).body, json!({"restored": 1, "present": 1}));
    assert_eq!(restore(both).body, json!({"restored": 0, "present": 2}));
    assert_eq!(restore(json!({"entries": [entry("l", "", 2)]})).body["present"], 1, "the key is already deleted");
    assert_eq!(restore(json!({"floor": 9})).body, json!({"floor": 9}));
    assert_eq!(restore(json!({"floor": 3})).body, json!({"floor": 9}));
    let highest = (1u64 << 52) - 1;
    assert_eq!(restore(json!({"floor": highest})).body, json!({"floor": highest}));
    let above = restore(json!({"floor": highest + 1}));
    assert!(above.body["error"].as_str().is_some_and(|why| why.contains(&highest.to_string())), "{above:?}");
}
