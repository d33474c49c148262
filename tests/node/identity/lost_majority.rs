//! Tests recovery after a majority of the nodes is lost, and what happens to the old cluster.

use crate::access::security::{node, tls};
use crate::access::users::Client;
use crate::identity::{assert_healthy, start_three_nodes, until_all_voting, until_fenced, write};
use paxos_harness::programs::{copy_data, kv};
use paxos_harness::{Cluster, first_line, program, text, until};
use serde_json::{Value, json};
use std::fs;
use std::process::{Child, Command, Stdio};

/// A node that was started with a printed command. It is killed when this is dropped.
pub(super) struct NodeProcess(Child);

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn start(cluster: &Cluster, command: &str) -> NodeProcess {
    let mut node = Command::new(program("node"));
    node.args(command.split(' ').skip(1)).current_dir(cluster.directory.path());
    let mut started =
        NodeProcess(node.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the node is built"));
    let line = first_line(&mut started.0);
    assert!(line.contains("serves"), "{command}: {line:?}");
    started
}

/// Returns the printed commands that begin with `words`.
fn commands(output: &str, words: &str) -> Vec<String> {
    output.lines().filter(|line| line.starts_with(words)).map(|line| line.replace('\'', "")).collect()
}

pub(super) fn recover(cluster: &Cluster) -> String {
    let output = node(cluster, &["recover", "config.json", "0", "--into", "new", "--accept-lost-writes"]);
    commands(&output, "node join").remove(0)
}

pub(super) fn stopped_after_a_write() -> Cluster {
    let mut cluster = start_three_nodes(&[]);
    [0, 1, 2, 0].into_iter().for_each(|node| write(&cluster, node, "old"));
    (0..3).for_each(|node| cluster.kill(node));
    cluster
}

#[test]
fn old_nodes_that_return_are_fenced_and_the_old_command_line_starts_nothing() {
    let mut cluster = stopped_after_a_write();
    let command = recover(&cluster);
    let recovered = start(&cluster, &command);
    write(&cluster, 0, "new");
    (1..3).for_each(|node| cluster.start(node));
    (1..3).for_each(|node| {
        assert!(until_fenced(&cluster, node).contains("`node recover` has replaced this node's cluster"))
    });
    drop(recovered);
    cluster.kill(1);
    cluster.start(1);
    until_fenced(&cluster, 1);
    let (status, _, output) = kv(&cluster.http_addresses[1..2], &["--timeout-ms=1000", "backup", "--local", "-"]);
    assert!(status == 1 && output.contains("is fenced") && output.contains("kv backup --data"), "{output}");
    let old = cluster.node(&["config.json", "0"]);
    assert!(old.status.code() == Some(1) && text(&old.stderr).contains(&command), "{}", text(&old.stderr));
    let _recovered = start(&cluster, &command);
    assert_healthy(&cluster, &[0], "new");
}

#[test]
fn a_recovery_is_refused_while_the_old_cluster_runs() {
    let mut cluster = stopped_after_a_write();
    let command = recover(&cluster);
    (1..3).for_each(|node| cluster.start(node));
    write(&cluster, 1, "later");
    let dry_run = ["recover", "config.json", "0", "--into", "again"];
    let accepted = [&dry_run[..], &["--accept-lost-writes"]].concat();
    let first_start = Vec::from_iter(command.split(' ').skip(1));
    for words in [&dry_run[..], &accepted, &first_start] {
        let refused = cluster.node(words);
        let why = text(&refused.stderr);
        assert!(refused.status.code() == Some(1) && why.contains("has not lost its majority"), "{words:?}: {why}");
        assert!(!text(&refused.stdout).contains("--accept-lost-writes"));
    }
    assert!(!cluster.directory.path().join("again").exists());
    cluster.start(0);
    assert_healthy(&cluster, &[0, 1, 2], "later");
}

#[test]
fn a_minority_prevents_a_recovery_only_if_it_is_ahead() {
    let mut cluster = Cluster::started(5, &[]);
    until_all_voting(&cluster, 5);
    cluster.kill(0);
    write(&cluster, 1, "missed");
    (1..5).for_each(|node| assert!(cluster.terminate(node).success()));
    cluster.start(1);
    let refused = cluster.node(&["recover", "config.json", "0", "--into", "new", "--accept-lost-writes"]);
    assert!(text(&refused.stderr).contains("has writes that this node lacks"), "{refused:?}");

    cluster.kill(1);
    cluster.start(0);
    node(&cluster, &["recover", "config.json", "1", "--into", "new", "--accept-lost-writes"]);
}

#[test]
fn a_recovery_drill_at_other_addresses_fences_no_node() {
    let mut cluster = stopped_after_a_write();
    let mut command: Vec<String> = recover(&cluster).split(' ').map(str::to_owned).collect();
    for option in ["--rpc", "--http"] {
        let at = command.iter().position(|word| word == option).expect("an address");
        command[at + 1] = cluster.address();
    }
    let _drill = start(&cluster, &command.join(" "));
    (0..3).for_each(|node| cluster.start(node));
    until_all_voting(&cluster, 3);
    assert_healthy(&cluster, &[0, 1, 2], "old");
}

#[test]
fn five_commands_lead_from_one_disk_to_three_voters_with_tls() {
    let mut options = tls("required", "required");
    options.as_object_mut().unwrap().remove("revoked");
    let mut cluster = Cluster::new(3, &[("tls", options)]);
    node(&cluster, &["certs", "config.json"]);
    let ca = cluster.directory.path().join("tls/ca.pem");
    let kv = |address: &str, words: &[&str]| {
        let mut kv = Command::new(program("kv"));
        let output = kv.arg("--ca").arg(&ca).arg(format!("--endpoint=https://{address}")).args(words).output().ok()?;
        output.status.success().then(|| text(&output.stdout))
    };
    (0..3).for_each(|node| cluster.init(node));
    (0..3).for_each(|node| cluster.start(node));
    (0..2).for_each(|_| drop(until("a write", || kv(&cluster.http_addresses[0], &["put", "k", "kept"]))));
    cluster.kill(0);
    let refused = cluster.node(&["recover", "config.json", "0", "--into", "new"]);
    assert!(text(&refused.stderr).contains("has not lost its majority"), "{refused:?}");
    (1..3).for_each(|node| cluster.kill(node));
    (1..3).for_each(|node| fs::remove_dir_all(cluster.data(node)).unwrap());

    let asked = cluster.node(&["recover", "config.json", "0", "--into", "new"]);
    let next = commands(&text(&asked.stdout), "node recover").remove(0);
    let starts = commands(&node(&cluster, &next.split(' ').skip(1).collect::<Vec<_>>()), "node join");
    assert_eq!(starts.len(), 3);
    let mut nodes: Vec<NodeProcess> = starts.iter().map(|command| start(&cluster, command)).collect();
    until("three voters", || {
        let members = kv(&cluster.http_addresses[1], &["member", "list"])?;
        (members.matches(" voter ").count() == 3).then_some(())
    });
    until("the change to be complete", || kv(&cluster.http_addresses[1], &["member", "promote", "4", "--wait"]));
    drop(nodes.remove(0));
    until("a write without the survivor", || kv(&cluster.http_addresses[1], &["put", "other", "v"]));
    assert_eq!(until("a read", || kv(&cluster.http_addresses[2], &["get", "--raw", "k"])).trim(), "kept");
}

#[test]
fn a_backup_is_taken_without_a_quorum_and_from_a_stopped_node() {
    let mut cluster = stopped_after_a_write();
    let file = |name: &str| cluster.directory.path().join(name).display().to_string();
    let local = file("local");
    let stopped = file("stopped");
    let data = cluster.data(0).display().to_string();
    let at = [cluster.http_addresses[0].clone()];
    let (status, _, output) = kv(&at, &["backup", "--data", &data, &stopped]);
    assert!(status == 0 && output.contains("lacks the writes that this node has missed"), "{output}");
    cluster.start(0);
    let (status, _, output) = kv(&at, &["--timeout-ms=300", "backup", &local]);
    assert!(status == 1 && output.contains("kv backup --local"), "{output}");
    let (status, _, output) = kv(&at, &["backup", "--local", &local]);
    assert!(status == 0 && output.contains("no quorum has confirmed"), "{output}");
    for backup in [local, stopped] {
        let target = Cluster::started(1, &[]);
        until("a leader", || target.ask(0, "GET", "/readyz", None).filter(|answer| answer.status == 200));
        let (status, printed, output) = kv(&target.http_addresses, &["restore", &backup]);
        assert_eq!(
            (status, serde_json::from_str::<Value>(&printed).unwrap()["restored"].clone()),
            (0, json!(1)),
            "{output}"
        );
        assert_healthy(&target, &[0], "old");
    }
}

#[test]
fn a_local_backup_skips_a_node_that_has_lost_its_disk() {
    let mut cluster = stopped_after_a_write();
    fs::remove_dir_all(cluster.data(0)).unwrap();
    cluster.start(0);
    let (status, _, output) = kv(&cluster.http_addresses[..1], &["backup", "--local", "-"]);
    assert!(status == 1 && output.contains("has no data"), "{output}");
    cluster.start(1);
    let file = cluster.directory.path().join("backup").display().to_string();
    let (status, printed, output) = kv(&cluster.http_addresses, &["backup", "--local", &file]);
    assert!(status == 0 && printed.contains(r#""entries":1,"#), "{printed} {output}");
}

/// The service's unit tests cover the timeouts after which a node stops asking its peers.
#[test]
fn a_node_that_was_down_asks_its_peers_before_it_gives_a_local_backup() {
    for (is_removed, code) in [(false, "unauthorized"), (true, "removed")] {
        let mut cluster = start_three_nodes(&[]);
        let admin = Client::admin(&cluster);
        let eve = admin.user("eve", "read:").token;
        let admin = admin.token;
        let backup = |cluster: &Cluster| {
            let mut curl = Command::new("curl");
            curl.args(["-s", "--noproxy", "*", "-H", &format!("authorization: Bearer {eve}")]);
            curl.arg(format!(
                "http://{}/backup?format=2&consistency=local&timeout_ms=60000",
                cluster.http_addresses[2]
            ));
            text(&curl.output().unwrap().stdout)
        };
        let at = format!("--endpoint=http://{}", cluster.http_addresses[0]);
        let run = |words: &[&str]| {
            Command::new(program("kv"))
                .env("PAXOS_TOKEN", &admin)
                .arg(&at)
                .args(words)
                .output()
                .unwrap()
                .status
                .success()
        };
        until("a backup", || backup(&cluster).find("checksum"));
        assert!(cluster.terminate(2).success());
        if is_removed {
            until("the removal", || run(&["member", "remove", "2", "--wait"]).then_some(()));
        }
        assert!(run(&["--timeout-ms=60000", "user", "remove", "eve"]));
        cluster.start(2);
        let output = backup(&cluster);
        assert!(output.contains(&format!(r#""code":"{code}""#)), "{output}");
    }
}

fn sessions(client: &Client<'_>, count: usize) -> Vec<Value> {
    (0..count).map(|_| client.expect_ok("POST", "/session", "")).collect()
}

/// Opens sessions with the IDs of `old` ones. The old names must neither use nor end them.
fn assert_old_sessions_are_rejected(client: &Client<'_>, old: &[Value]) {
    let name = |session: &Value| session["session"].as_str().expect("a name").to_owned();
    let id = |session: &Value| Vec::from_iter(name(session).split('.').take(2)).join(".");
    let new = sessions(client, 2 * old.len());
    let pair = old.iter().find_map(|old| Some((old, new.iter().find(|new| id(new) == id(old))?)));
    let (old, new) = pair.expect("an ID is used again");
    for (path, body) in [("/kvstore/k", r#"{"val": "old"}"#), ("/config", r#"{"sessions_max": 2000}"#)] {
        assert_eq!(client.send_first_in_session(old, "PUT", path, body).body["code"], "session_lost", "{path}");
    }
    client.ask("DELETE", &format!("/session/{}", name(old)), "");
    assert_eq!(client.send_first_in_session(new, "PUT", "/kvstore/k", r#"{"val": "new"}"#).body["val"], "new");
}

#[test]
fn a_rebuilt_cluster_knows_no_lease_or_session_of_the_old_one() {
    let clusters = [(); 2].map(|()| Cluster::started(1, &[]));
    let [old, new] = clusters.each_ref().map(Client::anonymous);
    for (method, path, body) in
        [("POST", "/leases", r#"{"ttl": 600}"#), ("PUT", "/kvstore/t?ttl=600", r#"{"val": "v"}"#)]
    {
        let [lease, _] =
            [&old, &new].map(|client| client.expect_ok(method, path, body)["lease"].as_i64().expect("an ID"));
        assert_eq!(new.ask("PUT", &format!("/leases/{lease}"), "").status, 404);
    }
    assert_old_sessions_are_rejected(&new, &sessions(&old, 20));
}

#[test]
fn a_recovered_cluster_knows_no_lost_session_of_a_user() {
    let mut cluster = Cluster::started(1, &[]);
    let token = Client::admin(&cluster).token;
    let lagging = cluster.directory.path().join("lagging");
    assert!(cluster.terminate(0).success());
    copy_data(&cluster.data(0), &lagging);
    cluster.start(0);
    let mut admin = Client::anonymous(&cluster);
    admin.token = token;
    let lost = sessions(&admin, 20);
    let token = admin.token;
    cluster.kill(0);
    fs::remove_dir_all(cluster.data(0)).expect("the directory is ours");
    copy_data(&lagging, &cluster.data(0));
    let _recovered = start(&cluster, &recover(&cluster));
    let mut admin = Client::anonymous(&cluster);
    admin.token = token;
    assert_old_sessions_are_rejected(&admin, &lost);
}
