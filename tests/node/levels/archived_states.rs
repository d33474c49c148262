//! Starts nodes on data directories in rare states, which the binaries of `cb1b2054` have left.
//! Every node must then have the whole content that `tests/released/make_states.py` recorded.

use super::released::{
    assert_answers_as_recorded, assert_config_is_kept, elements, fixed_ports, parse, read, samples_of, send,
};
use paxos_harness::{Answer, Cluster, kv, program, until};
use paxos_store::NEWEST_LEVEL;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::process::Command;
use tempfile::TempDir;

/// The nodes of one archive.
struct Archive {
    /// Declared first, so that the nodes are killed before their files and ports are given up.
    cluster: Cluster,
    samples: TempDir,
    expected: Value,
    _ports: TcpListener,
}

impl Archive {
    fn unpack(name: &str) -> Archive {
        let samples = samples_of(&format!("cb1b2054/{name}"));
        // The upgrade step for an option that is gone.
        let config = samples.path().join("nodes.json");
        if let Ok(Value::Object(mut options)) = std::fs::read_to_string(&config).map(|text| parse(&text)) {
            options.remove("initial_feature_level");
            std::fs::write(config, Value::Object(options).to_string()).expect("the file can be written");
        }
        let expected = parse(&read(&samples, "expected.json"));
        let ports = fixed_ports(expected["first_port"].as_u64().expect("a port") as u16, 11);
        let addresses = Vec::from_iter(elements(&expected["nodes"]).iter().map(|node| json!({"store": node["http"]})));
        let cluster = Cluster::at_fixed_ports(&json!({"nodes": addresses}).to_string());
        Archive { cluster, samples, expected, _ports: ports }
    }

    /// Starts every node with its recorded command, and compares its content with the record.
    fn open(name: &str) -> Archive {
        let mut archive = Archive::unpack(name);
        archive.nodes().for_each(|node| archive.start(node));
        archive.assert_is_whole();
        for node in archive.nodes() {
            assert_config_is_kept(&archive.ask(node, "GET", "/config").body, &archive.expected["config"], node);
        }
        archive
    }

    /// A quorum must raise the cluster and serve without `absent`, which then catches up.
    fn assert_is_raised_without(name: &str, absent: usize) {
        let mut archive = Archive::unpack(name);
        archive.nodes().filter(|node| *node != absent).for_each(|node| archive.start(node));
        archive.assert_is_whole();
        archive.start(absent);
        archive.assert_is_whole();
    }

    /// Kills all nodes whenever one has applied a further level.
    fn assert_is_raised_despite_kills(name: &str) {
        let mut archive = Archive::unpack(name);
        let mut level = archive.expected["config"]["level"].as_u64().expect("a level");
        while level < NEWEST_LEVEL.into() {
            archive.nodes().for_each(|node| archive.start(node));
            let applied = |node| archive.ask(node, "GET", "/status").body["level"]["present"].as_u64();
            // Without a pause, since a step takes milliseconds.
            level = until("a step", || (0..100).find_map(|turn| applied(turn % 3).filter(|applied| *applied > level)));
            archive.nodes().for_each(|node| archive.cluster.kill(node));
        }
        archive.nodes().for_each(|node| archive.start(node));
        archive.assert_is_whole();
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.cluster.http_addresses.len()
    }

    fn start(&mut self, node: usize) {
        let mut words = elements(&self.expected["nodes"][node]["command"]).iter().filter_map(Value::as_str);
        let mut command = Command::new(program(words.next().expect("a program")));
        self.cluster.start_as(node, command.args(words).current_dir(&self.samples));
    }

    /// Sends a request as the administrator, if the cluster has users.
    fn ask(&self, node: usize, method: &str, path: &str) -> Answer {
        let request = json!({"method": method, "path": path, "headers": self.expected["headers"], "body": ""});
        send(&self.cluster, node, &request)
    }

    fn assert_is_whole(&self) {
        let running = || self.nodes().filter(|node| self.cluster.is_running(*node));
        for node in running() {
            until("a node to be ready", || (self.ask(node, "GET", "/readyz").status == 200).then_some(()));
        }
        for node in running() {
            for exchange in elements(&self.expected["exchanges"]) {
                assert_answers_as_recorded(&self.cluster, node, exchange);
            }
            if let Some(etcd) = self.expected.get("etcd") {
                let listed = self.cluster.ask(node, "POST", "/v3/cluster/member/list", Some(json!({})));
                let listed = listed.expect("an answer").body;
                assert_eq!(json!({"cluster_id": listed["header"]["cluster_id"], "members": listed["members"]}), *etcd);
            }
        }
    }

    /// The content must also outlast a restart from what this version has stored.
    fn assert_stays_whole(mut self) {
        self.nodes().for_each(|node| self.cluster.kill(node));
        self.nodes().for_each(|node| self.start(node));
        self.assert_is_whole();
    }
}

#[test]
fn a_member_far_behind_and_one_with_part_of_a_snapshot_catch_up() {
    Archive::open("level-5-lagging").assert_stays_whole();
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn lagging_members_catch_up_at_every_earlier_level() {
    (0..5).for_each(|level| Archive::open(&format!("level-{level}-lagging")).assert_stays_whole());
}

#[test]
fn a_quorum_raises_an_old_cluster_while_a_member_is_down() {
    Archive::assert_is_raised_without("level-0-lagging", 0);
}

#[test]
fn a_raise_goes_on_after_all_nodes_are_killed() {
    Archive::assert_is_raised_despite_kills("level-1-lagging");
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn every_earlier_level_is_raised_without_each_member_and_despite_kills() {
    for name in (0..5).map(|level| format!("level-{level}-lagging")) {
        let nodes = Archive::unpack(&name).nodes();
        nodes.for_each(|absent| Archive::assert_is_raised_without(&name, absent));
        Archive::assert_is_raised_despite_kills(&name);
    }
}

/// The checksums guard the rules by which old entries are applied, and the steps of the raise.
#[test]
fn the_raised_state_of_each_archive_stays_the_same() {
    let pinned = [
        ("level-0-lagging", 2122322868),
        ("level-0-replaced", 3580247402),
        ("level-1-lagging", 2118698307),
        ("level-2-lagging", 4151080886),
        ("level-2-lease-revoked-by-another-user", 1636427558),
        ("level-2-unfinished-restore", 3234500285),
        ("level-3-lagging", 3094491872),
        ("level-4-lagging", 3769624381),
        ("level-5-raised-from-0", 2844682520),
    ];
    let found = pinned.map(|(name, _)| {
        let samples = samples_of(&format!("cb1b2054/{name}"));
        let backup = paxos::backup_of_directory(&samples.path().join("data/0"), false).expect("a backup");
        let text = std::io::read_to_string(backup.stream).expect("text");
        assert!(!text.contains(r#""format":1"#), "{name}");
        (name, crc32fast::hash(text.as_bytes()))
    });
    assert_eq!(found, pinned);
}

#[test]
fn a_log_with_the_raises_from_level_0_to_5_is_applied_to_a_snapshot_of_level_0() {
    Archive::open("level-5-raised-from-0").assert_stays_whole();
}

#[test]
fn a_lease_that_another_user_revoked_at_level_2_stays_revoked() {
    Archive::open("level-2-lease-revoked-by-another-user").assert_stays_whole();
}

#[test]
#[ignore = "takes long: `.ci/run slow`"]
fn a_delete_that_level_2_refused_for_its_size_stays_without_effect() {
    Archive::open("level-2-write-of-too-many-keys").assert_stays_whole();
}

/// The raise to level 3 ends such a restore, because level 2 has served clients during it.
#[test]
fn a_restore_that_was_begun_at_level_2_keeps_its_keys_and_is_reported() {
    let mut archive = Archive::unpack("level-2-unfinished-restore");
    assert_eq!(archive.expected["exchanges"][0]["answer"], json!({"unfinished": true}));
    archive.expected["exchanges"][0]["answer"]["unfinished"] = false.into();
    archive.nodes().for_each(|node| archive.start(node));
    archive.assert_is_whole();
    let log = |node| std::fs::read_to_string(archive.cluster.log(node)).expect("a log");
    until("a warning", || archive.nodes().find(|node| log(*node).contains("a restore is unfinished")));

    let backup = archive.samples.path().join("backup.ndjson");
    let (status, _, output) = kv(&archive.cluster.http_addresses, &["restore", "--resume", &backup.to_string_lossy()]);
    assert!(status == 1 && output.contains("nothing was written"), "{status} {output}");
    archive.assert_is_whole();
}

#[test]
fn a_node_that_was_replaced_at_level_0_stays_a_member() {
    Archive::open("level-0-replaced").assert_stays_whole();
}

#[test]
fn a_replacement_that_was_begun_at_level_0_admits_the_empty_disk() {
    Archive::open("level-0-unfinished-replacement").assert_stays_whole();
}

#[test]
fn members_of_paxos_etcd_keep_their_data_whether_they_bootstrapped_or_joined() {
    Archive::open("etcd-cluster").assert_stays_whole();
}

#[test]
fn a_member_that_took_over_the_directory_of_etcd_keeps_its_data() {
    Archive::open("etcd-swapped").assert_stays_whole();
}

#[test]
fn a_member_that_forced_a_new_cluster_keeps_its_data() {
    Archive::open("etcd-forced").assert_stays_whole();
}
