//! Tests compatibility with earlier releases. The current binaries must read samples of the data
//! that a release stored and sent, and must give the same answers as it did.
//!
//! The binaries of each release made its samples: see `tests/data/README.md`. A change that fails
//! these tests would break upgrades from that release.

use paxos_consensus::trace::line::kind;
use paxos_harness::programs::{program, workspace};
use paxos_harness::{Answer, Cluster, kv, programs, raw, text, until};
use paxos_runtime::transport::codec::{self, HEADER, HandshakeHeader, Seal};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::mem::discriminant;
use std::net::TcpListener;
use std::process::Command;
use tempfile::TempDir;

/// Unpacks the samples of the first release.
fn samples() -> TempDir {
    samples_of("06fb914")
}

pub(crate) fn samples_of(release: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let archive = workspace().join(format!("tests/data/released/{release}.tar.xz"));
    let unpacked = Command::new("python3").args(["-m", "tarfile", "-e"]).arg(archive).arg(directory.path()).output();
    let unpacked = unpacked.expect("there is python3");
    assert!(unpacked.status.success(), "{}", text(&unpacked.stderr));
    directory
}

pub(super) fn read(samples: &TempDir, name: &str) -> String {
    fs::read_to_string(samples.path().join(name)).expect("a sample")
}

pub(super) fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// Returns the contents of all files in a directory of the samples.
fn contents(samples: &TempDir, name: &str) -> Vec<Vec<u8>> {
    let files = fs::read_dir(samples.path().join(name)).expect("a directory of samples");
    let contents: Vec<_> = files.map(|file| fs::read(file.expect("a file").path()).expect("a sample")).collect();
    assert!(!contents.is_empty());
    contents
}

pub(super) fn elements(value: &Value) -> &[Value] {
    value.as_array().expect("an array")
}

fn until_ready(cluster: &Cluster, node: usize) {
    until("a node to be ready", || cluster.ask(node, "GET", "/readyz", None).filter(|answer| answer.status == 200));
}

/// Sends the request of an exchange: its `method`, `path`, `headers` and `body`.
pub(crate) fn send(cluster: &Cluster, node: usize, exchange: &Value) -> Answer {
    let field = |name: &str| exchange[name].as_str().expect("text");
    let method = field("method");
    let path = field("path");
    let body = field("body");
    let headers = exchange["headers"].as_object().expect("an object").iter();
    let headers: String = headers.map(|(name, value)| format!("{name}: {}\r\n", value.as_str().unwrap())).collect();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    raw(&cluster.http_addresses[node], request.as_bytes()).unwrap_or_else(|| panic!("there is no answer to {request}"))
}

/// Sends a request that a node of a release has answered. The answer must be the same.
pub(super) fn assert_answers_as_recorded(cluster: &Cluster, node: usize, exchange: &Value) {
    let Answer { status, body } = send(cluster, node, exchange);
    assert_eq!(exchange["status"], status, "node {node}: {exchange}\n{body}");
    if exchange["answer"]["error"].is_string() {
        assert!(body["error"].is_string(), "the text of an error may change: {exchange}\n{body}");
        let code = exchange["answer"].get("code");
        assert!(code.is_none_or(|code| *code == body["code"]), "node {node}: {exchange}\n{body}");
    } else {
        assert_eq!(exchange["answer"], body, "node {node}: {exchange}");
    }
}

/// Asserts that `now` has every field of `before`, with a value of the same type.
fn assert_has_fields(before: &Value, now: &Value, at: &str) {
    assert_eq!(discriminant(before), discriminant(now), "{at}: {before} and {now}");
    match before {
        Value::Object(fields) => fields.iter().for_each(|(name, value)| {
            assert_has_fields(value, now.get(name).unwrap_or(&Value::Null), &format!("{at}/{name}"));
        }),
        Value::Array(items) => items.iter().zip(elements(now)).for_each(|(item, now)| assert_has_fields(item, now, at)),
        _ => {}
    }
}

#[test]
fn the_data_of_killed_nodes_is_read_whole() {
    let samples = samples();
    let expected = parse(&read(&samples, "expected.json"));
    let mut cluster = Cluster::from_config_text(&read(&samples, "config.json"));
    let data = cluster.directory.path().join("data");
    fs::rename(samples.path().join("data"), &data).expect("a directory can be moved");
    for node in 0..3 {
        let printed = Command::new(program("logcat")).arg(data.join(node.to_string())).output().expect("logcat runs");
        let expected = format!("# node {node} of cluster \"released\"");
        assert!(printed.status.success() && text(&printed.stdout).starts_with(&expected), "{printed:?}");
    }
    (0..3).for_each(|node| cluster.start(node));
    (0..3).for_each(|node| until_ready(&cluster, node));
    let is_whole = |cluster: &Cluster, node: usize| {
        // A repeated operation of a session gets its first answer, and changes nothing.
        elements(&expected["operations"])
            .iter()
            .for_each(|operation| assert_answers_as_recorded(cluster, node, operation));
        for entry in elements(&expected["entries"]) {
            let key = utf8_percent_encode(entry["key"].as_str().expect("text"), NON_ALPHANUMERIC).to_string();
            assert_eq!(cluster.get(node, &key).expect("an answer").body, *entry, "at node {node}");
        }
        assert_eq!(cluster.get(node, "never").expect("an answer").body["ver"], expected["floor"]);
        assert_eq!(cluster.get(node, "").expect("an answer").body, expected["keys"]);
    };
    (0..3).for_each(|node| is_whole(&cluster, node));

    cluster.kill(1);
    cluster.start(1);
    (0..3).for_each(|node| until_ready(&cluster, node));
    (0..3).for_each(|node| is_whole(&cluster, node));
}

/// Waits until no other test run uses `count` ports from `first` on, which are recorded in the log
/// of a release's samples. They are reserved for this test until the returned socket, at the port
/// after them, is dropped.
pub(super) fn fixed_ports(first: u16, count: u16) -> TcpListener {
    let listen = |port| TcpListener::bind(("127.0.0.1", port)).ok();
    until(&format!("the ports {first} to {} to be free", first + count), || {
        listen(first + count).filter(|_| (first..first + count).all(|port| listen(port).is_some()))
    })
}

#[test]
fn a_cluster_at_level_1_keeps_its_users_its_learner_and_its_idempotency_keys() {
    assert_data_directories_open("4200a16", 14_200);
}

#[test]
fn a_cluster_at_level_2_also_keeps_its_history_and_its_leases() {
    assert_data_directories_open("d5599a87", 14_210);
}

#[test]
fn a_cluster_at_level_3_also_keeps_its_roles_passwords_and_owners_of_leases() {
    assert_data_directories_open("620f5095", 14_220);
}

#[test]
fn a_cluster_at_level_4_keeps_everything_that_level_3_keeps() {
    assert_data_directories_open("e40e13b5", 14_230);
    assert_data_directories_open("e2cf0c4d", 14_240);
}

#[test]
fn a_cluster_at_level_5_keeps_everything_that_level_4_keeps() {
    assert_data_directories_open("cef91487", 14_250);
}

/// Compares the answer of `node` to `GET /config` with the recorded one. The raise adds the
/// settings that old levels lack, and replaces the old default of `history_mib`.
pub(super) fn assert_config_is_kept(config: &Value, recorded: &Value, node: usize) {
    assert_eq!((&config["level"], &config["members"]), (&json!(5), &recorded["members"]), "at node {node}");
    for (name, value) in recorded["settings"].as_object().expect("settings") {
        let is_old_default = name == "history_mib" && *value == 64 && recorded["level"] == 2;
        assert_eq!(
            config["settings"][name],
            if is_old_default { json!(0) } else { value.clone() },
            "{name} at node {node}"
        );
    }
}

/// Each password in `expected` must sign its user in, and another must not.
fn assert_passwords_work(cluster: &Cluster, node: usize, expected: &Value) {
    for (name, password) in expected["passwords"].as_object().into_iter().flatten() {
        for (password, status) in [(password, 200), (&json!("another"), 400)] {
            let body = json!({"name": name, "password": password}).to_string();
            let request = json!({"method": "POST", "path": "/v3/auth/authenticate", "headers": {}, "body": body});
            let answer = send(cluster, node, &request);
            assert_eq!(answer.status, status, "{body} at node {node}: {}", answer.body);
        }
    }
}

/// Starts nodes on the data directories that `make_store.py` has made. Each node must answer as the
/// release did.
fn assert_data_directories_open(release: &str, first_port: u16) {
    const LEARNER: usize = 3;
    let samples = samples_of(release);
    let expected = parse(&read(&samples, "expected.json"));
    let _ports = fixed_ports(first_port, 8);
    let mut cluster = Cluster::at_fixed_ports(&read(&samples, "config.json"));
    fs::rename(samples.path().join("data"), cluster.directory.path().join("data")).expect("a directory can be moved");
    (0..3).for_each(|node| cluster.start(node));
    cluster.join(expected["join"].as_str().expect("a command"));
    let send_as = |cluster: &Cluster, node, user: &str, method: &str, path: &str, body: &str| {
        let headers = json!({"authorization": format!("Bearer {}", expected["tokens"][user].as_str().unwrap())});
        send(cluster, node, &json!({"method": method, "path": path, "headers": headers, "body": body}))
    };
    let ask = |cluster: &Cluster, node, user: &str, method: &str, path: &str, body: &str| {
        let Answer { status, body } = send_as(cluster, node, user, method, path, body);
        assert_eq!(status, 200, "{method} {path} at node {node}: {body}");
        body
    };
    let until_ready = |cluster: &Cluster, node| {
        until("a node to be ready", || {
            (send_as(cluster, node, "admin", "GET", "/readyz", "").status == 200).then_some(())
        });
    };

    (0..=LEARNER).for_each(|node| until_ready(&cluster, node));
    for node in 0..=LEARNER {
        // Repeated writes come first. The reads after them show that none was done again.
        elements(&expected["exchanges"])
            .iter()
            .for_each(|exchange| assert_answers_as_recorded(&cluster, node, exchange));
        let config = ask(&cluster, node, "admin", "GET", "/config", "");
        assert_config_is_kept(&config, &expected["config"], node);
    }

    (0..=LEARNER).for_each(|node| assert_passwords_work(&cluster, node, &expected));

    // The learner can take the place of a voter: with two of the old voters it makes a majority.
    until("the change to be accepted", || {
        (send_as(&cluster, 0, "admin", "PUT", "/members/3", r#"{"role": "voter"}"#).status == 200).then_some(())
    });
    until("the learner to vote", || {
        let members = ask(&cluster, LEARNER, "admin", "GET", "/members", "");
        (members["members"][LEARNER]["role"] == "voter" && members["complete"] == true).then_some(())
    });
    cluster.kill(0);
    let written = until("a write without node 0", || {
        let answer = send_as(&cluster, LEARNER, "shop", "PUT", "/kvstore/a/new", r#"{"val": "after the upgrade"}"#);
        (answer.status == 200).then_some(answer.body)
    });
    assert_eq!(written["val"], "after the upgrade");
    cluster.start(0);
    until_ready(&cluster, 0);
    assert_eq!(ask(&cluster, 0, "shop", "GET", "/kvstore/a/new", ""), written);
}

#[test]
fn a_backup_is_restored_whole() {
    ["06fb914", "4200a16"].into_iter().map(samples_of).for_each(assert_backup_restores);
}

fn assert_backup_restores(samples: TempDir) {
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let path = |name: &str| samples.path().join(name).to_str().expect("the path is text").to_owned();
    let (status, _, output) = kv(&cluster.http_addresses, &["restore", &path("backup.ndjson")]);
    assert_eq!(status, 0, "{output}");
    let again = cluster.ask(0, "GET", "/backup", None).expect("an answer").body;
    fs::write(path("again.ndjson"), again.as_str().expect("lines")).expect("the file can be written");
    let lines = |name| read(&samples, name).lines().map(parse).collect::<Vec<Value>>();
    let before = lines("backup.ndjson");
    let now = lines("again.ndjson");
    assert_eq!((&before[0]["format"], &before[0]["floor"]), (&now[0]["format"], &now[0]["floor"]));
    assert!(before.len() > 5 && before[1..before.len() - 1] == now[1..now.len() - 1], "{now:?}");
}

/// The lines of two backups, without the parts that a restore must change.
struct BackupPair {
    /// The backup that the release took.
    before: Vec<Value>,
    /// The backup of the restored cluster.
    now: Vec<Value>,
}

/// Restores the backup of `release`, which has `format` and users, and backs the cluster up again.
fn restored_with_users(release: &str, format: u32) -> BackupPair {
    let samples = samples_of(release);
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let path = |name: &str| samples.path().join(name).to_str().expect("the path is text").to_owned();
    let (status, _, output) = kv(&cluster.http_addresses, &["restore", &path("backup.ndjson")]);
    assert_eq!(status, 0, "{output}");
    let expected = parse(&read(&samples, "expected.json"));
    fs::write(path("token"), expected["tokens"]["admin"].as_str().expect("a token")).expect("the file can be written");
    let (status, _, output) =
        kv(&cluster.http_addresses, &["--token-file", &path("token"), "backup", &path("again.ndjson")]);
    assert_eq!(status, 0, "{output}");
    assert_passwords_work(&cluster, 0, &expected);
    let lines = |name| read(&samples, name).lines().map(parse).collect::<Vec<Value>>();
    let before = lines("backup.ndjson");
    let mut now = lines("again.ndjson");
    assert_eq!((&before[0]["format"], &before[0]["floor"]), (&json!(format), &now[0]["floor"]));
    assert!(now[1]["revision"].as_u64() > before[1]["revision"].as_u64(), "a restore raises the revision");
    now[1]["revision"] = before[1]["revision"].clone();
    assert!(["key", "lease", "ttl"].iter().all(|field| before.iter().any(|line| line.get(field).is_some())));
    let without_first_and_last = |lines: Vec<Value>| lines[1..lines.len() - 1].to_vec();
    BackupPair { before: without_first_and_last(before), now: without_first_and_last(now) }
}

#[test]
fn a_backup_of_format_2_is_restored_with_its_revisions_leases_and_users() {
    let BackupPair { before, mut now } = restored_with_users("d5599a87", 2);
    let settings = now[0]["settings"].as_object_mut().expect("settings");
    assert!(settings.remove("max_txn_ops").and(settings.remove("max_request_bytes")).is_some());
    assert_eq!(settings.insert("history_mib".into(), json!(64)), Some(json!(0)), "the old default gives way to ours");
    assert_eq!(before, now);
}

#[test]
fn a_backup_of_format_3_is_restored_with_its_roles_and_passwords() {
    for release in ["620f5095", "e40e13b5", "e2cf0c4d", "cef91487"] {
        let BackupPair { before, now } = restored_with_users(release, 3);
        assert_eq!(before, now, "{release}");
    }
}

#[test]
fn requests_are_answered_as_in_the_first_release() {
    let samples = samples();
    let cluster = Cluster::started(1, &[]);
    until_ready(&cluster, 0);
    let opened = cluster.ask(0, "POST", "/session", None).expect("an answer").body;
    let session = opened["session"].as_str().expect("the name of a session");
    let exchanges = parse(&read(&samples, "exchanges.json").replace("SESSION", session));
    elements(&exchanges).iter().for_each(|exchange| assert_answers_as_recorded(&cluster, 0, exchange));

    let status = cluster.status(0).expect("an answer");
    assert_has_fields(&parse(&read(&samples, "status.json")), &status, "/status");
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
fn every_form_of_configuration_file_of_the_first_release_is_accepted() {
    let samples = samples();
    for form in contents(&samples, "configurations") {
        let form = text(&form);
        let mut cluster = Cluster::from_config_text(&form);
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
fn peer_messages_are_encoded_as_in_the_first_release() {
    let samples = samples();
    let mut kinds = BTreeSet::new();
    for frames in contents(&samples, "frames") {
        let mut rest = &frames[..];
        let introduction = take_frame(&mut rest, Seal::NONE);
        let hello: HandshakeHeader = postcard::from_bytes(introduction).expect("an introduction");
        assert_eq!((hello.protocol, hello.cluster.as_str()), (3, "released"));
        assert_eq!(postcard::to_vec(&hello).expect("bytes"), introduction);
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
fn a_trace_of_an_earlier_release_is_refused_with_a_remedy() {
    let samples = samples_of("cef91487");
    let replay = Command::new(programs::check()).current_dir(&samples).args(["replay", "traces"]).output();
    let replay = replay.expect("check runs");
    assert_eq!(replay.status.code(), Some(2));
    assert!(text(&replay.stderr).contains("the version that wrote it"), "{replay:?}");
}
