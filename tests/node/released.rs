//! Compatibility with the first release. The present programs must read samples of the data that it
//! stored and sent, and must give the same answers as it did.
//!
//! The samples were made by the programs of that release, with `tests/released/make_samples.py`. A
//! change that fails these tests would break upgrades from that release.

use paxos::Machine;
use paxos::model::trace::line::{Line, kind};
use paxos::transport::codec::{self, HEADER, Hello, Seal};
use paxos_harness::{Answer, Cluster, kv, program, raw, text, until};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::mem::discriminant;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// Unpacks the samples.
fn samples() -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/06fb914.tar.xz");
    let unpacked = Command::new("python3").args(["-m", "tarfile", "-e"]).arg(archive).arg(directory.path()).output();
    let unpacked = unpacked.expect("there is python3");
    assert!(unpacked.status.success(), "{}", text(&unpacked.stderr));
    directory
}

fn read(samples: &TempDir, name: &str) -> String {
    fs::read_to_string(samples.path().join(name)).expect("a sample")
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// The contents of all files in a directory of the samples.
fn contents(samples: &TempDir, name: &str) -> Vec<Vec<u8>> {
    let files = fs::read_dir(samples.path().join(name)).expect("a directory of samples");
    let contents: Vec<_> = files.map(|file| fs::read(file.expect("a file").path()).expect("a sample")).collect();
    assert!(!contents.is_empty());
    contents
}

fn elements(value: &Value) -> &[Value] {
    value.as_array().expect("an array")
}

fn until_ready(cluster: &Cluster, node: usize) {
    until("a node to be ready", || cluster.ask(node, "GET", "/readyz", None).filter(|answer| answer.status == 200));
}

/// Sends a request that a node of the first release has answered. The answer must be the same.
fn answers_alike(cluster: &Cluster, node: usize, exchange: &Value) {
    let field = |name: &str| exchange[name].as_str().expect("text");
    let (method, path, body) = (field("method"), field("path"), field("body"));
    let headers = exchange["headers"].as_object().expect("an object").iter();
    let headers: String = headers.map(|(name, value)| format!("{name}: {}\r\n", value.as_str().unwrap())).collect();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let answer = raw(&cluster.stores[node], request.as_bytes());
    let Answer { status, body } = answer.unwrap_or_else(|| panic!("there is no answer to {request}"));
    assert_eq!(exchange["status"], status, "{request}\n{body}");
    if exchange["answer"]["error"].is_string() {
        assert!(body["error"].is_string(), "the text of an error may change: {request}\n{body}");
    } else {
        assert_eq!(exchange["answer"], body, "{request}");
    }
}

/// Requires every field of `before` in `now`, with a value of the same type.
fn has_fields(before: &Value, now: &Value, at: &str) {
    assert_eq!(discriminant(before), discriminant(now), "{at}: {before} and {now}");
    match before {
        Value::Object(fields) => fields.iter().for_each(|(name, value)| {
            has_fields(value, now.get(name).unwrap_or(&Value::Null), &format!("{at}/{name}"));
        }),
        Value::Array(items) => items.iter().zip(elements(now)).for_each(|(item, now)| has_fields(item, now, at)),
        _ => {}
    }
}

#[test]
fn the_data_of_killed_nodes_is_read_whole() {
    let samples = samples();
    let expected = parse(&read(&samples, "expected.json"));
    let mut cluster = Cluster::of_file(&read(&samples, "config.json"));
    let data = cluster.directory.path().join("data");
    fs::rename(samples.path().join("data"), &data).expect("a directory can be moved");
    for node in 0..3 {
        let printed = Command::new(program("logcat")).arg(data.join(node.to_string())).output().expect("logcat runs");
        let expected = format!("# node {node} of cluster \"released\"");
        assert!(printed.status.success() && text(&printed.stdout).starts_with(&expected), "{printed:?}");
    }
    (0..3).for_each(|node| cluster.start(node));
    (0..3).for_each(|node| until_ready(&cluster, node));
    for node in 0..3 {
        // A repeated operation of a session gets its first answer, and changes nothing.
        elements(&expected["operations"]).iter().for_each(|operation| answers_alike(&cluster, node, operation));
        for entry in elements(&expected["entries"]) {
            let key = utf8_percent_encode(entry["key"].as_str().expect("text"), NON_ALPHANUMERIC).to_string();
            assert_eq!(cluster.get(node, &key).expect("an answer").body, *entry, "at node {node}");
        }
        assert_eq!(cluster.get(node, "never").expect("an answer").body["ver"], expected["floor"]);
        assert_eq!(cluster.get(node, "").expect("an answer").body, expected["keys"]);
    }
}

#[test]
fn a_backup_is_restored_whole() {
    let samples = samples();
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let path = |name: &str| samples.path().join(name).to_str().expect("the path is text").to_owned();
    let (status, _, said) = kv(&cluster.stores, &["restore", &path("backup.ndjson")]);
    assert_eq!(status, 0, "{said}");
    let (status, _, said) = kv(&cluster.stores, &["backup", &path("again.ndjson")]);
    assert_eq!(status, 0, "{said}");
    let lines = |name| read(&samples, name).lines().map(parse).collect::<Vec<Value>>();
    let (before, now) = (lines("backup.ndjson"), lines("again.ndjson"));
    assert_eq!((&before[0]["format"], &before[0]["floor"]), (&now[0]["format"], &now[0]["floor"]));
    assert!(before.len() > 5 && before[1..before.len() - 1] == now[1..now.len() - 1], "{now:?}");
}

#[test]
fn requests_are_answered_alike() {
    let samples = samples();
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let opened = cluster.ask(0, "POST", "/session", None).expect("an answer").body;
    let session = opened["session"].as_str().expect("the name of a session");
    let exchanges = parse(&read(&samples, "exchanges.json").replace("SESSION", session));
    elements(&exchanges).iter().for_each(|exchange| answers_alike(&cluster, 0, exchange));

    let status = cluster.status(0).expect("an answer");
    has_fields(&parse(&read(&samples, "status.json")), &status, "/status");
    let metrics = cluster.ask(0, "GET", "/metrics", None).expect("an answer").body;
    let metrics: BTreeSet<&str> = metrics.as_str().expect("text").lines().collect();
    // A line of the sample is a type, or a metric with its labels and without its value.
    for line in read(&samples, "metrics.txt").lines() {
        let found =
            metrics.contains(line) || metrics.iter().any(|now| now.rsplit_once(' ').unwrap_or_default().0 == line);
        assert!(found, "there is no {line}");
    }
}

#[test]
fn every_form_of_configuration_files_is_taken() {
    let samples = samples();
    for form in contents(&samples, "configurations") {
        let form = text(&form);
        let mut cluster = Cluster::of_file(&form);
        cluster.start(0);
        let members = cluster.status(0).expect("an answer")["members"].clone();
        assert_eq!(elements(&members).len(), form.matches("rpc").count(), "{form}");
    }
}

/// Takes one frame from the front of `bytes`, and returns its body.
fn take_frame<'a>(bytes: &mut &'a [u8], seal: Seal) -> &'a [u8] {
    let (header, rest) = bytes.split_first_chunk::<HEADER>().expect("a header");
    let (length, checksum) = codec::header(seal, *header).expect("the length is that of its checksum");
    let (body, rest) = rest.split_at(length);
    assert_eq!(seal.checksum(body), checksum);
    *bytes = rest;
    body
}

#[test]
fn messages_between_nodes_are_read_and_written_alike() {
    let samples = samples();
    let mut kinds = BTreeSet::new();
    for frames in contents(&samples, "frames") {
        let mut rest = &frames[..];
        let introduction = take_frame(&mut rest, Seal::NONE);
        let hello: Hello = postcard::from_bytes(introduction).expect("an introduction");
        assert_eq!((hello.protocol, hello.cluster.as_str()), (3, "released"));
        assert_eq!(postcard::to_stdvec(&hello).expect("bytes"), introduction);
        while !rest.is_empty() {
            let body = take_frame(&mut rest, Seal::of(&hello));
            let message = codec::decode(body).expect("a message");
            assert!(codec::encode(&message).as_deref() == Some(body), "{message:?}");
            kinds.insert(kind(&message));
        }
    }
    assert_eq!(kinds.len(), 14, "nodes send all kinds but requests and replies: {kinds:?}");
}

#[test]
fn traces_are_read_and_written_alike() {
    let samples = samples();
    for trace in contents(&samples, "traces") {
        let trace = text(&trace);
        // The node was killed, perhaps while it wrote the last line.
        let lines: Vec<&str> = trace.split_inclusive('\n').filter(|line| line.ends_with('\n')).collect();
        assert!(lines.len() > 10);
        for line in lines {
            let parsed: Line<Machine> = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
            assert_eq!(serde_json::to_value(&parsed).expect("JSON"), parse(line));
        }
    }
}
