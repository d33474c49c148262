//! Tests `paxos-etcd` as a drop-in replacement that is started with etcd's flags, variables and
//! files. `tests/etcd/kubeadm.py` runs it under kubeadm.

use crate::access::security::{node, tls};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use paxos_harness::programs::workspace;
use paxos_harness::{Cluster, program, request, text, until};
use serde_json::{Value, json};
use std::fs;
use std::process::{Command, Stdio};

/// Members `m0`, `m1` and so on, of which none runs at first.
pub(super) struct Members {
    pub(super) cluster: Cluster,
    pub(super) peers: Vec<String>,
}

impl Members {
    pub(super) fn new(count: usize) -> Members {
        let mut cluster = Cluster::new(count, &[]);
        Members { peers: (0..count).map(|_| format!("http://{}", cluster.address())).collect(), cluster }
    }

    pub(super) fn list(&self, members: impl IntoIterator<Item = usize>) -> String {
        Vec::from_iter(members.into_iter().map(|n| format!("m{n}={}", self.peers[n]))).join(",")
    }

    /// Returns the flags of member `n`, each with its value.
    fn flags(&self, n: usize, list: &str) -> Vec<(&'static str, String)> {
        let clients = format!("http://{}", self.cluster.http_addresses[n]);
        vec![
            ("name", format!("m{n}")),
            ("listen-peer-urls", self.peers[n].clone()),
            ("initial-advertise-peer-urls", self.peers[n].clone()),
            ("listen-client-urls", clients.clone()),
            ("advertise-client-urls", clients),
            ("initial-cluster", list.into()),
        ]
    }

    pub(super) fn etcd(&self) -> Command {
        let mut command = Command::new(program("paxos-etcd"));
        command.current_dir(self.cluster.directory.path()).stdin(Stdio::null());
        command
    }

    pub(super) fn command(&self, n: usize, list: &str, more: &[&str]) -> Command {
        let mut command = self.etcd();
        command.args(self.flags(n, list).iter().map(|(name, value)| format!("--{name}={value}"))).args(more);
        command
    }

    pub(super) fn start(&mut self, n: usize, list: &str, more: &[&str]) {
        self.cluster.start_as(n, &mut self.command(n, list, more));
    }

    pub(super) fn get(&self, n: usize, path: &str) -> (u16, Value) {
        self.cluster.ask(n, "GET", path, None).map_or((0, Value::Null), |answer| (answer.status, answer.body))
    }

    pub(super) fn until_ready(&self, n: usize) {
        until("a member to be ready", || (self.get(n, "/readyz") == (200, json!("ok\n"))).then_some(()));
    }

    pub(super) fn post(&self, n: usize, path: &str, body: Value) -> Value {
        self.cluster.ask(n, "POST", &format!("/v3/{path}"), Some(body)).unwrap().body
    }

    pub(super) fn put(&self, n: usize, key: &str) -> Value {
        self.post(n, "kv/put", json!({"key": STANDARD.encode(key), "value": "MQ=="}))
    }

    pub(super) fn has_key(&self, n: usize, key: &str) -> bool {
        self.post(n, "kv/range", json!({"key": STANDARD.encode(key)}))["count"] == "1"
    }

    pub(super) fn until_listed(&self, at: usize, members: &[usize]) -> Vec<Value> {
        let wanted = Vec::from_iter(members.iter().map(|n| {
            json!([format!("m{n}"), [self.peers[*n]], [format!("http://{}", self.cluster.http_addresses[*n])]])
        }));
        until("the members to be listed", || {
            let listed = self.post(at, "cluster/member/list", json!({}))["members"].as_array()?.clone();
            let shown = listed.iter().map(|it| json!([it["name"], it["peerURLs"], it["clientURLs"]]));
            shown.eq(wanted.iter().cloned()).then_some(listed)
        })
    }

    pub(super) fn log(&self, n: usize) -> String {
        fs::read_to_string(self.cluster.log(n)).unwrap()
    }
}

#[track_caller]
pub(super) fn assert_refused(mut command: Command, why: &str) {
    let output = command.output().unwrap();
    let printed = text(&output.stderr);
    assert!(!output.status.success() && printed.contains(why), "{why:?} is not in: {printed}");
}

#[test]
fn flags_variables_and_a_file_start_one_cluster() {
    let mut members = Members::new(3);
    let list = members.list([2, 0, 1]);
    let probes = members.cluster.address();
    members.start(0, &list, &["--snapshot-count", "10000", &format!("--listen-metrics-urls=http://{probes}")]);
    let mut command = members.etcd();
    let variable = |name: &str| format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
    command.envs(members.flags(1, &list).into_iter().map(|(name, value)| (variable(name), value)));
    members.cluster.start_as(1, &mut command);
    let lines = members.flags(2, &list).into_iter().map(|(name, value)| format!("{name}: '{value}'\r\n"));
    let file = format!("\u{feff}# saved on Windows\r\n{}max-txn-ops: 1\r\n", String::from_iter(lines));
    fs::write(members.cluster.directory.path().join("etcd.yaml"), file).unwrap();
    let mut command = members.etcd();
    members.cluster.start_as(2, command.args(["--config-file", "etcd.yaml"]));

    (0..3).for_each(|n| members.until_ready(n));
    members.until_listed(1, &[0, 1, 2]);
    let get = json!({"request_range": {"key": "YQ=="}});
    let refusal = members.post(2, "kv/txn", json!({"success": [get, get]}));
    assert_eq!(refusal["error"], "etcdserver: too many operations in txn request");
    assert!(members.log(0).contains("--snapshot-count is ignored"));
    let probe = |path| request(&format!("http://{probes}{path}"), "GET", None).unwrap();
    assert_eq!(["/livez", "/readyz", "/health", "/kvstore/"].map(|path| probe(path).status), [200, 200, 200, 404]);
    assert!(probe("/metrics").body.as_str().unwrap().contains("\netcd_server_has_leader 1\n"));
    let checks = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    assert_eq!(members.get(0, "/readyz?verbose"), (200, json!(checks)));
}

#[test]
fn a_member_starts_after_a_kill_amid_its_first_file() {
    let mut members = Members::new(1);
    let data = members.cluster.directory.path().join("m0.etcd/member/paxos");
    fs::create_dir_all(&data).unwrap();
    // A killed process runs no destructor.
    std::mem::forget(
        paxos_runtime::util::private_files::NewFile::in_data_directory(&data.join("bootstrap.json")).unwrap(),
    );
    members.start(0, &members.list([0]), &[]);
    members.until_ready(0);
}

#[test]
fn a_member_starts_although_one_copy_of_its_first_file_is_damaged() {
    let mut members = Members::new(1);
    let data = members.cluster.directory.path().join("m0.etcd/member/paxos");
    members.start(0, &members.list([0]), &[]);
    for file in ["bootstrap.spare", "bootstrap.json"].map(|name| data.join(name)) {
        members.cluster.kill(0);
        let sound = fs::read(&file).unwrap();
        // The name of the cluster changes, so the file is still JSON.
        fs::write(&file, [&sound[..13], b"X", &sound[14..]].concat()).unwrap();
        members.start(0, &members.list([0]), &[]);
        assert_eq!(fs::read(&file).unwrap(), sound);
    }
    members.until_ready(0);
}

#[test]
fn the_image_finds_a_relative_data_directory_below_the_root() {
    let mut members = Members::new(1);
    let list = members.list([0]);
    let volume = members.cluster.directory.path().to_owned();
    let flag = format!("--data-dir=.{}/data", volume.display());
    let [mut of_0_3_0, mut in_image, mut on_host] = [(); 3].map(|()| members.command(0, &list, &[&flag]));
    of_0_3_0.current_dir("/");
    in_image.env("PAXOS_IMAGE_WORKDIR", &volume);
    for (command, has_key) in [(&mut of_0_3_0, false), (&mut in_image, true), (&mut on_host, false)] {
        members.cluster.start_as(0, command);
        members.until_ready(0);
        assert_eq!(members.has_key(0, "k"), has_key);
        members.put(0, "k");
        members.cluster.kill(0);
    }
    in_image.stderr(Stdio::piped());
    assert_refused(in_image, "with an absolute --data-dir");
}

#[test]
fn members_join_and_move_and_a_wiped_one_bootstraps_no_second_cluster() {
    const EXISTING: &[&str] = &["--initial-cluster-state=existing"];
    let mut members = Members::new(3);
    members.start(0, &members.list([0]), &[]);
    members.until_ready(0);
    members.put(0, "old");
    for n in 1..3 {
        let added = members.post(0, "cluster/member/add", json!({"peerURLs": [members.peers[n]], "isLearner": true}));
        members.start(n, &members.list(0..=n), EXISTING);
        until("the promotion", || {
            members.post(0, "cluster/member/promote", json!({"ID": added["member"]["ID"]})).get("header").cloned()
        });
        members.until_ready(n);
    }
    let listed = members.until_listed(2, &[0, 1, 2]);

    members.peers[1] = format!("http://{}", members.cluster.address());
    members.post(0, "cluster/member/update", json!({"ID": listed[1]["ID"], "peerURLs": [members.peers[1]]}));
    assert!(members.cluster.terminate(1).success());
    // The flags of `kubeadm upgrade`.
    members.start(1, &members.list([1]), &[]);
    members.until_ready(1);
    members.until_listed(0, &[0, 1, 2]);
    assert!(members.has_key(1, "old"));

    members.cluster.kill(2);
    fs::remove_dir_all(members.cluster.directory.path().join("m2.etcd")).unwrap();
    assert_refused(members.command(2, &members.list(0..3), EXISTING), "has already been bootstrapped");
    members.start(2, &members.list([2]), &[]);
    until("the fence", || members.log(2).contains("fenced").then_some(()));
    assert!(members.put(2, "split")["error"].is_string() && members.get(2, "/readyz").0 == 503);
    assert!(members.put(1, "new")["header"].is_object());
}

#[test]
fn a_wiped_member_that_has_served_alone_pauses_while_its_old_peers_connect() {
    let mut members = Members::new(2);
    let list = members.list(0..2);
    (0..2).for_each(|n| members.start(n, &list, &[]));
    (0..2).for_each(|n| members.until_ready(n));
    (0..2).for_each(|n| members.cluster.kill(n));
    fs::remove_dir_all(members.cluster.directory.path().join("m1.etcd")).unwrap();
    members.start(1, &members.list([1]), &[]);
    members.until_ready(1);
    members.put(1, "alone");
    members.start(0, &list, &[]);
    until("the pause", || members.get(1, "/status").1["fenced"].as_str()?.find("1 key)"));
    assert!(!members.has_key(1, "alone"));
    members.cluster.kill(0);
    until("its end", || members.has_key(1, "alone").then_some(()));
}

#[test]
fn the_clone_of_a_joined_member_dials_the_addresses_in_its_flags() {
    let mut members = Members::new(2);
    members.start(0, &members.list([0]), &[]);
    members.until_ready(0);
    members.post(0, "cluster/member/add", json!({"peerURLs": [members.peers[1]]}));
    members.start(1, &members.list(0..2), &["--initial-cluster-state=existing"]);
    members.until_ready(1);
    members.until_listed(1, &[0, 1]);
    ["old", "saved"].into_iter().for_each(|key| drop(members.put(1, key)));
    (0..2).for_each(|n| members.cluster.kill(n));
    let original = members.peers[0].replace("http://", "");
    members.peers = (0..2).map(|_| format!("http://{}", members.cluster.address())).collect();
    members.start(0, &members.list([0]), &[]);
    until("its listening time", || members.log(0).find("waits for a peer to connect"));
    members.start(1, &members.list(0..2), &[]);
    until("the clones to serve", || members.has_key(1, "old").then_some(()));
    let log = members.log(1);
    assert!(!log.split_once("all nodes have new addresses").unwrap().1.contains(&original), "{log}");
    members.until_listed(1, &[0, 1]);
}

#[test]
fn the_clone_of_an_initial_member_dials_no_member_that_its_flags_omit() {
    let mut members = Members::new(2);
    (0..2).for_each(|n| members.start(n, &members.list(0..2), &[]));
    crate::identity::until_all_voting(&members.cluster, 2);
    members.put(1, "saved");
    members.cluster.kill(1);
    members.peers[1] = format!("http://{}", members.cluster.address());
    members.start(1, &members.list([1]), &[]);
    until("its listening time", || members.log(1).find("waits for a peer to connect"));
    assert!(!members.log(0).contains(&members.peers[1].replace("http://", "")));
}

#[test]
fn a_recovered_survivor_starts_with_its_old_flags_and_fences_a_member_that_is_wiped_later() {
    // The two tokens differ only beyond what fits into the name of a restored cluster.
    let token = "--initial-cluster-token=etcd-cluster-of-the-shop-in-production-1";
    let another = "--initial-cluster-token=etcd-cluster-of-the-shop-in-production-2";
    let mut members = Members::new(3);
    let list = members.list(0..3);
    (0..3).for_each(|n| members.start(n, &list, &[token]));
    (0..3).for_each(|n| members.until_ready(n));
    members.put(1, "old");
    members.put(1, "saves the decision of the first");
    (0..3).for_each(|n| members.cluster.kill(n));
    let output = node(&members.cluster, &["recover", "m1.etcd", "--into", "new", "--accept-lost-writes"]);
    assert!(output.contains("\npaxos-etcd ITS-OTHER-FLAGS --data-dir") && !output.contains("node join"), "{output}");
    members.start(1, &list, &["--data-dir=new", "--election-timeout=1s", token]);
    members.until_ready(1);
    assert!(members.has_key(1, "old"));

    members.post(1, "cluster/member/add", json!({"peerURLs": [members.peers[2]], "isLearner": true}));
    members.start(2, &members.list(1..3), &["--initial-cluster-state=existing", "--data-dir=added", token]);
    members.until_listed(1, &[1, 2]);
    members.cluster.kill(2);
    members.start(2, &members.list([2]), &["--data-dir=another", another]);
    members.until_ready(2);
    until("a call of the old peer", || members.log(2).contains("belongs to cluster").then_some(()));
    assert!(members.put(2, "own")["header"].is_object());
    members.cluster.kill(2);
    members.start(2, &members.list([2]), &["--data-dir=wiped", token]);
    until("the fence", || members.log(2).contains("fenced").then_some(()));

    node(&members.cluster, &["token", "new"]);
    until("the token to count", || members.put(1, "open")["error"].as_str().map(drop));
}

#[test]
fn lost_members_that_return_empty_do_not_bootstrap_beside_the_recovered_cluster() {
    let mut members = Members::new(3);
    let list = members.list(0..3);
    (0..3).for_each(|n| members.start(n, &list, &[]));
    (0..3).for_each(|n| members.until_ready(n));
    members.put(0, "old");
    members.put(0, "saves the decision of the first");
    (0..3).for_each(|n| members.cluster.kill(n));
    node(&members.cluster, &["recover", "m0.etcd", "--into", "new", "--accept-lost-writes"]);
    members.start(0, &list, &["--data-dir=new"]);
    members.until_ready(0);
    (1..3).for_each(|n| members.start(n, &list, &[&format!("--data-dir=empty{n}")]));
    for n in 1..3 {
        until("the fence", || members.get(n, "/status").1["fenced"].as_str().map(drop));
        assert!(!members.put(n, "second")["header"].is_object());
    }
    assert!(members.has_key(0, "old") && members.put(0, "new")["header"].is_object());
}

#[test]
fn members_fenced_by_a_recovery_serve_again_after_the_suggested_command() {
    let mut members = Members::new(3);
    // The name of a recovered cluster ends like this token.
    let list = members.list(0..2);
    let token = "--initial-cluster-token=prod-20261230";
    (0..2).for_each(|n| members.start(n, &list, &[token]));
    (0..2).for_each(|n| members.until_ready(n));
    assert!(!members.get(0, "/status").1["cluster"].as_str().unwrap().starts_with("prod"));
    let added = members.post(0, "cluster/member/add", json!({"peerURLs": [members.peers[2]], "isLearner": true}));
    members.start(2, &members.list(0..3), &["--initial-cluster-state=existing", token]);
    until("the promotion", || {
        members.post(0, "cluster/member/promote", json!({"ID": added["member"]["ID"]})).get("header").cloned()
    });
    until("three voters", || {
        let now = members.get(2, "/members").1;
        (now["complete"] == true && now["members"][2]["role"] == "voter").then_some(())
    });
    members.put(2, "old");
    (0..3).for_each(|n| assert!(members.cluster.terminate(n).success()));
    node(&members.cluster, &["recover", "m0.etcd", "--into", "new", "--accept-lost-writes"]);
    members.start(0, &list, &["--data-dir=new", token]);
    members.until_ready(0);

    assert_eq!(members.cluster.node(&["init", "m1.etcd/member/paxos/identity.json", "--force"]).status.code(), Some(2));
    let empty = members.cluster.node(&["init", ".", "--force"]);
    assert!(String::from_utf8_lossy(&empty.stderr).contains("holds no store"), "{empty:?}");

    // Member 1 is an initial member, and member 2 joined later.
    for n in 1..3 {
        let data = format!("m{n}.etcd");
        assert!(node(&members.cluster, &["init", &data, "--force"]).contains("is not fenced"));
        members.start(n, &list, &[token]);
        let why = until("the fence", || members.get(n, "/status").1["fenced"].as_str().map(str::to_owned));
        assert!(why.contains(&format!("/{data} --force`")), "{why}");
        assert_eq!(members.cluster.node(&["init", &data, "--force"]).status.code(), Some(1), "the member runs");
        assert!(members.cluster.terminate(n).success());
        assert_eq!(members.cluster.node(&["init", &data]).status.code(), Some(2));
        assert!(node(&members.cluster, &["init", &data, "--force"]).contains("is ready to start"));
    }
    members.cluster.kill(0);
    (1..3).for_each(|n| members.start(n, &list, &[token]));
    (1..3).for_each(|n| members.until_ready(n));
    assert!(members.has_key(1, "old") && members.put(2, "again")["header"].is_object());
}

#[test]
fn a_member_is_added_although_its_likely_client_port_is_taken() {
    let mut members = Members::new(3);
    let list = members.list(0..2);
    (0..2).for_each(|n| members.start(n, &list, &[]));
    (0..2).for_each(|n| members.until_ready(n));
    // Member 0 guesses the new client port from the distance between its own two ports. Here the
    // guess is the peer port of member 1.
    let port = |address: &str| address.rsplit_once(':').unwrap().1.parse::<i32>().unwrap();
    let distance = port(&members.peers[0]) - port(&members.cluster.http_addresses[0]);
    let rpc = format!("127.0.0.1:{}", port(&members.peers[1]) + distance);
    // A dry run connects to nothing, so the port need not be this test's.
    let body = json!({"rpc": rpc, "role": "learner"});
    let answer = members.cluster.ask(0, "POST", "/members?dry_run=true", Some(body)).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.body);
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn initial_members_with_different_lists_form_no_cluster() {
    let mut members = Members::new(3);
    members.start(0, &members.list(0..2), &[]);
    members.start(1, &members.list(0..3), &[]);
    until("the refusal", || members.log(0).contains("--initial-cluster").then_some(()));
    assert_eq!([0, 1].map(|n| members.get(n, "/readyz").0), [503; 2]);
}

#[test]
fn the_files_of_etcd_are_not_touched_and_our_placeholder_blocks_etcd() {
    let mut members = Members::new(1);
    let list = members.list([0]);
    let member = members.cluster.directory.path().join("m0.etcd/member");
    for file in ["snap/db", "wal/0000000000000000-0000000000000000.wal"].map(|file| member.join(file)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, "data").unwrap();
        assert_refused(members.command(0, &list, &[]), "kv import");
        assert_eq!((fs::read_to_string(&file).unwrap().as_str(), fs::read_dir(&member).unwrap().count()), ("data", 1));
        fs::remove_dir_all(&member).unwrap();
    }
    members.start(0, &list, &[]);
    assert!(member.join("snap").is_file() || member.join("snap/db").is_file());
}

#[test]
fn an_ineffective_or_invalid_flag_prevents_the_start() {
    let members = Members::new(1);
    fs::write(members.cluster.directory.path().join("empty.yaml"), "").unwrap();
    for (flags, why) in [
        ("--client-cert-auth", "has no effect"),
        ("--peer-trusted-ca-file=ca.pem", "has no effect"),
        ("--proxy=on", "is refused"),
        ("--client-cert-auth=", "must be true or false"),
        ("--enable-grpc-gateway=", "must be true or false"),
        ("--config-file=empty.yaml --client-cert-auth", "would be ignored"),
        ("--client-cert-auth false", "is not a valid flag"),
        ("--client-cert-auth=maybe", "true or false"),
        ("--klient-cert-auth", "not defined"),
        ("--name=other", "has no member"),
    ] {
        assert_refused(members.command(0, &members.list([0]), &Vec::from_iter(flags.split(' '))), why);
    }
    assert!(!members.cluster.directory.path().join("m0.etcd").exists());
    let version = text(&members.etcd().arg("--version").output().unwrap().stdout);
    assert!(version.starts_with("etcd Version: 3.7.1\nThis is paxos-etcd"), "{version}");
}

#[test]
fn the_manual_lists_every_flag_as_the_help_does() {
    let help = text(&Command::new(program("paxos-etcd")).arg("--help").output().unwrap().stdout);
    let rows = help.split("\n\n").skip(2).map(|group| {
        let mut lines = group.lines();
        let (fate, why) = lines.next().unwrap().split_once(": ").unwrap();
        format!("| {} | {fate} | {why} |", Vec::from_iter(lines.map(|it| format!("`{}`", it.trim()))).join(" "))
    });
    let page = fs::read_to_string(workspace().join("docs/reference/etcd-flags.md")).unwrap();
    assert_eq!(Vec::from_iter(page.lines().filter(|line| line.starts_with("| `--"))), Vec::from_iter(rows));
}

#[test]
fn an_alarm_holds_at_all_members_and_over_a_restart_until_it_is_disarmed() {
    let mut members = Members::new(2);
    let list = members.list(0..2);
    (0..2).for_each(|n| members.start(n, &list, &[]));
    (0..2).for_each(|n| members.until_ready(n));
    for (kind, refusal) in [("NOSPACE", "database space exceeded"), ("CORRUPT", "corrupt cluster")] {
        let alarm = |action| json!({"action": action, "memberID": "7", "alarm": kind});
        members.post(0, "maintenance/alarm", alarm("ACTIVATE"));
        members.cluster.kill(1);
        members.start(1, &list, &[]);
        until("the refusal", || members.put(1, "k")["error"].as_str()?.contains(refusal).then_some(()));
        let listed = members.post(1, "maintenance/alarm", json!({}));
        assert_eq!(listed["alarms"], json!([{"memberID": "7", "alarm": kind}]));
        assert_eq!(members.get(1, "/health"), (503, json!({"health": "false", "reason": format!("ALARM {kind}")})));
        members.post(1, "maintenance/alarm", alarm("DEACTIVATE"));
        until("a value to be taken", || members.put(0, "k").get("header").cloned());
    }
}

#[test]
fn the_history_is_compacted_as_the_flag_says() {
    let mut members = Members::new(1);
    members.start(0, &members.list([0]), &["--auto-compaction-retention=1s"]);
    members.until_ready(0);
    (0..10).for_each(|_| _ = members.put(0, "a"));
    let is_compacted =
        |revision| members.post(0, "kv/range", json!({"key": "YQ==", "revision": revision}))["error"].is_string();
    until("the compaction", || is_compacted(10).then_some(()));
    assert!(!is_compacted(11));
}

#[test]
fn a_late_initial_member_starts_with_state_existing_and_a_failed_start_saves_nothing() {
    let mut members = Members::new(3);
    let list = members.list(0..3);
    let taken = std::net::TcpListener::bind(&members.cluster.http_addresses[2]).unwrap();
    assert_refused(members.command(2, &members.list([2]), &[]), "cannot listen");
    drop(taken);
    (0..2).for_each(|n| members.start(n, &list, &["--initial-cluster-token=ours", "--bootstrap-with-all=false"]));
    members.until_ready(0);
    members.put(0, "old");
    members.start(2, &list, &["--initial-cluster-state=existing"]);
    members.until_ready(2);
    assert!(members.has_key(2, "old"));
    members.cluster.kill(2);
    assert_refused(members.command(1, &list, &["--data-dir=m2.etcd"]), "store of another member");
}

#[test]
fn a_token_expires_as_the_flags_say() {
    let mut members = Members::new(2);
    members.start(0, &members.list([0]), &["--auth-token-ttl=2", "--bcrypt-cost=4"]);
    members.start(1, &members.list([1]), &["--auth-token=jwt,priv-key=key.pem,sign-method=RS256,ttl=3s"]);
    (0..2).for_each(|n| members.until_ready(n));
    let root = json!({"name": "root", "password": "secret", "user": "root", "role": "root"});
    for (n, path) in [0, 1].into_iter().flat_map(|n| ["user/add", "user/grant", "enable"].map(|path| (n, path))) {
        assert_eq!(members.post(n, &format!("auth/{path}"), root.clone())["code"], Value::Null);
    }
    let log_in = |n| (n, members.post(n, "auth/authenticate", root.clone())["token"].as_str().unwrap().to_owned());
    let is_valid = |(n, token): &(usize, String)| {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "-d", "{}", "-H", &format!("authorization: {token}")]);
        curl.arg(format!("http://{}/v3/auth/user/list", members.cluster.http_addresses[*n]))
            .output()
            .unwrap()
            .status
            .success()
    };
    let [unused, used, fixed] = [0, 0, 1].map(log_in);
    assert!(is_valid(&fixed));
    until("the fixed time to end, however the token is used", || {
        assert!(is_valid(&used), "a token that is in use has expired");
        (!is_valid(&fixed)).then_some(())
    });
    assert!(is_valid(&used) && !is_valid(&unused) && is_valid(&log_in(0)));
}

#[test]
fn client_cert_auth_admits_only_valid_certificates_of_the_ca() {
    let mut cluster = Cluster::new(1, &[("tls", tls("required", "required"))]);
    crate::access::security::create_certificates(&cluster);
    let url = format!("https://{}", cluster.http_addresses[0]);
    let directory = cluster.directory.path().to_owned();
    let ask = |user: &str, path: &str, more: &[&str]| {
        let mut curl = Command::new("curl");
        curl.current_dir(&directory).args(["-s", "--noproxy", "*", "--cacert", "tls/ca.pem"]).args(more);
        if !user.is_empty() {
            curl.args(["--cert", &format!("tls/user-{user}.pem"), "--key", &format!("tls/user-{user}.key")]);
        }
        text(&curl.arg(format!("{url}{path}")).output().unwrap().stdout)
    };
    let range = |user| ask(user, "/v3/kv/range", &["-d", r#"{"key": "YQ=="}"#]);
    let assert_only_ada_reads = || {
        until("an answer", || range("ada").contains("header").then_some(()));
        assert_eq!([range(""), range("gone")], ["", ""]);
        assert!(!ask("ada", "/diagnosis", &[]).contains("admits_everybody"));
    };

    cluster.start(0);
    until("an answer to anybody", || range("").contains("header").then_some(()));
    assert!(ask("", "/diagnosis", &[]).contains("admits_everybody"));
    cluster.kill(0);
    cluster.start_with(0, &["--client-cert-auth"]);
    assert_only_ada_reads();
    node(&cluster, &["token", "config.json", "0"]);
    until("etcd's error", || range("ada").contains("etcdserver: permission denied").then_some(()));
    assert!(ask("ada", "/health", &[]).contains("true"));
    cluster.kill(0);

    let peer = format!("http://{}", cluster.address());
    let mut etcd = Command::new(program("paxos-etcd"));
    etcd.current_dir(&directory).args(["--listen-client-urls", &url, "--listen-peer-urls", &peer]);
    etcd.args(["--initial-advertise-peer-urls", &peer, "--cert-file=tls/node0.pem", "--key-file=tls/node0.key"]);
    cluster.start_as(0, etcd.args(["--trusted-ca-file=tls/ca.pem", "--client-crl-file=tls/revoked.pem"]));
    assert_only_ada_reads();
}

#[test]
fn a_fenced_node_answers_a_probe_that_offers_both_versions_of_http() {
    let mut cluster = Cluster::new(1, &[("tls", tls("required", "required"))]);
    crate::access::security::create_certificates(&cluster);
    cluster.start_with(0, &["--require-init"]);
    let mut curl = Command::new("curl");
    curl.current_dir(cluster.directory.path()).args(["-s", "--noproxy", "*", "--cacert", "tls/ca.pem"]);
    curl.arg(format!("https://{}/status", cluster.http_addresses[0]));
    let status = until("an answer", || serde_json::from_slice::<Value>(&curl.output().unwrap().stdout).ok());
    assert!(status["fenced"].is_string(), "{status}");
}

#[test]
fn an_initial_member_that_was_down_does_not_let_a_wiped_member_rejoin() {
    let mut members = Members::new(3);
    let list = members.list(0..3);
    let with_majority = ["--bootstrap-with-all=false"];
    (0..2).for_each(|n| members.start(n, &list, &with_majority));
    (0..2).for_each(|n| members.until_ready(n));
    members.cluster.kill(1);
    members.start(2, &list, &with_majority);
    until("node 0 to know the store", || members.get(0, "/members").1["members"][2]["store"].as_str().map(drop));
    [0, 2].into_iter().for_each(|n| members.cluster.kill(n));
    let directory = members.cluster.directory.path().join("m2.etcd");
    fs::remove_dir_all(&directory).unwrap();
    members.start(1, &list, &[]);
    let log = members.cluster.directory.path().join("wiped.log");
    let mut wiped = members.command(2, &list, &["--initial-cluster-state=existing"]);
    let wiped = wiped.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    until("it to wait", || fs::read_to_string(&log).unwrap().contains("asking again").then_some(()));
    members.start(0, &list, &[]);
    assert!(!paxos_harness::wait(wiped).success() && !directory.exists());
    assert!(fs::read_to_string(&log).unwrap().contains("has already been bootstrapped"));
}

#[test]
fn a_new_member_votes_only_once_its_disk_can_hold_the_data() {
    let mut members = Members::new(2);
    members.start(0, &members.list([0]), &[]);
    members.until_ready(0);
    let value = STANDARD.encode(vec![0; 1 << 20]);
    (0..24).for_each(|key| drop(members.post(0, "kv/put", json!({"key": STANDARD.encode([key]), "value": value}))));
    members.post(0, "cluster/member/add", json!({"peerURLs": [members.peers[1]]}));
    let list = members.list([0, 1]);
    let flags = ["--initial-cluster-state=existing", "--quota-backend-bytes=10000000"];
    members.start(1, &list, &flags);
    members.until_listed(0, &[0, 1]);
    // The leader looks for learners five times a second.
    let uptime = || members.get(0, "/status").1["uptime_seconds"].as_u64().unwrap();
    let end = uptime() + 2;
    until("several chances of a promotion", || (uptime() >= end).then_some(()));
    assert!(members.put(0, "k")["header"].is_object());
    members.cluster.kill(1);
    members.start(1, &list, &flags[..1]);
    until("its promotion", || (members.get(0, "/status").1["members"][1]["votes"] == true).then_some(()));
}
