//! Tests membership changes that an operator makes while the cluster serves clients.

use crate::levels::{start_registered_cluster, until_ready};
use paxos_harness::background::until_registered;
use paxos_harness::{Cluster, kv, text, until};
use serde_json::{Value, json};

/// Runs `kv member`, and returns what it prints.
pub(crate) fn member(cluster: &Cluster, arguments: &[&str]) -> Value {
    let (status, output, why) = kv(&cluster.http_addresses, &[&["member"], arguments].concat());
    assert_eq!(status, 0, "{arguments:?}: {output}{why}");
    serde_json::from_str(&output).unwrap_or(Value::String(output))
}

/// Adds a member, and starts it with the command that `kv member` prints.
pub(crate) fn add_member(cluster: &mut Cluster, arguments: &[&str]) {
    let [rpc, http] = [(); 2].map(|()| cluster.address());
    let added = member(cluster, &[arguments, &[&rpc, "--http", &http]].concat());
    cluster.join(added["command"].as_str().expect("a command"));
}

fn roles(cluster: &Cluster) -> Vec<(u64, String)> {
    let response =
        until("the members", || cluster.ask(0, "GET", "/members", None).filter(|answer| answer.status == 200));
    let member = |member: &Value| (member["node"].as_u64().expect("a number"), member["role"].to_string());
    response.body["members"].as_array().expect("members").iter().map(member).collect()
}

pub(crate) fn until_members_settled(cluster: &Cluster) {
    until("the change to end", || {
        let answer = cluster.ask(0, "GET", "/members?settled=true", None)?;
        (answer.body["settled"] == true).then_some(())
    });
}

/// Peers would refuse these changes, and the leader's vote for one would stop the cluster.
#[test]
fn a_change_beyond_the_limits_is_refused_and_the_cluster_goes_on() {
    let cluster = start_registered_cluster(&[]);
    let assert_refused = |arguments: &[&str], words: &str| {
        let (status, _, why) = kv(&cluster.http_addresses, &[&["member"], arguments].concat());
        assert!(status == 2 && why.contains(words), "{arguments:?}: {status}: {why}");
        assert_eq!(kv(&cluster.http_addresses, &["put", "k", "v"]).0, 0);
    };
    // With `--force`, the node does not probe the new address.
    let long_address = format!("{}.invalid:1", "a".repeat(260));
    assert_refused(&["add", "--force", "--learner", &long_address], "more than 260 bytes");
    assert_refused(&["add", "--force", "--learner", "127.0.0.1:1", "--http", &long_address], "more than 260 bytes");

    for number in 3..64 {
        member(&cluster, &["add", "--force", "--learner", &format!("127.0.1.{number}:1")]);
    }
    assert_refused(&["add", "--dry-run", "--learner", "127.0.1.64:1"], "at most 64 members");
    assert_refused(&["add", "--force", "--learner", "127.0.1.64:1"], "at most 64 members");
}

#[test]
fn a_cluster_grows_from_one_to_five_and_shrinks_again() {
    let mut cluster = Cluster::started(1, &[("snapshot_every", json!(64))]);
    cluster.put(0, "k", "v", None).expect("an answer");
    for _ in 0..4 {
        add_member(&mut cluster, &["add"]);
        until_members_settled(&cluster);
    }
    let voters = |count: u64| (0..count).map(|node| (node, r#""voter""#.to_owned())).collect::<Vec<_>>();
    assert_eq!(roles(&cluster), voters(5));
    for node in 0..5 {
        until_ready(&cluster, node);
        assert_eq!(cluster.get(node, "k").expect("an answer").body["val"], "v");
    }
    // A joined node starts again by the same command, and any two of five may fail.
    cluster.kill(3);
    cluster.kill(4);
    assert_eq!(cluster.put(0, "k", "w", None).expect("an answer").status, 200);
    cluster.start(3);
    cluster.start(4);
    until_ready(&cluster, 4);

    let dry = member(&cluster, &["remove", "4", "--dry-run"]);
    assert_eq!((&dry["done"], &dry["may_fail"]), (&json!(false), &json!({"before": 2, "after": 1})));
    for node in (1..5).rev() {
        member(&cluster, &["remove", &node.to_string()]);
        // The others no longer depend on the removed node, even if it never runs again.
        cluster.kill(node);
        assert_eq!(cluster.put(0, "k", "x", None).expect("an answer").status, 200);
        member(&cluster, &["remove", &node.to_string(), "--wait"]);
    }
    assert_eq!(roles(&cluster), voters(1));
    (1..5).for_each(|node| cluster.start(node));
    // A removed node learns of its removal, reports it, and serves no client.
    for node in 1..5 {
        until("a node to know that it was removed", || (cluster.status(node)?["removed"] == true).then_some(()));
        for path in ["/kvstore/k", "/backup?consistency=local"] {
            let answer = cluster.ask(node, "GET", path, None).expect("an answer");
            assert_eq!((answer.status, &answer.body["code"]), (503, &json!("removed")));
        }
    }
    let (status, _, why) = kv(&cluster.http_addresses, &["member", "remove", "0"]);
    assert!(status == 2 && why.contains("the only node that votes"), "{why}");
}

#[test]
fn a_dead_node_is_replaced_and_refused_when_it_returns() {
    let mut cluster = start_registered_cluster(&[]);
    cluster.put(0, "k", "v", None).expect("an answer");
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("its disk is gone");
    add_member(&mut cluster, &["replace", "2"]);
    until_members_settled(&cluster);
    assert_eq!(roles(&cluster).iter().map(|(node, _)| *node).collect::<Vec<_>>(), [0, 1, 3]);
    cluster.kill(1);
    assert_eq!(cluster.put(0, "k", "w", None).expect("an answer").status, 200, "the new node votes");
    let (status, _, why) = kv(&cluster.http_addresses, &["member", "remove", "3"]);
    assert!(status == 1 && why.contains("nothing was changed"), "{why}");
    cluster.start(1);
    until_ready(&cluster, 1);
    // The replaced node starts again with its old number and an empty disk, and must be refused.
    cluster.start(2);
    until("the refusal to be logged", || text(&std::fs::read(cluster.log(2)).ok()?).contains("node 2").then_some(()));
    let refused = cluster.ask(2, "GET", "/kvstore/k?timeout_ms=500", None).expect("an answer");
    assert_eq!(refused.status, 503, "{refused:?}");
    assert_eq!(cluster.get(3, "k").expect("an answer").body["val"], "w");
}

#[test]
fn the_successor_of_a_learner_is_a_learner() {
    let mut cluster = start_registered_cluster(&[]);
    add_member(&mut cluster, &["add", "--learner"]);
    cluster.kill(3);
    let as_voter = json!({"rpc": cluster.address(), "replaces": 3, "role": "voter"});
    assert_eq!(cluster.ask(0, "POST", "/members", Some(as_voter)).expect("an answer").status, 400);
    add_member(&mut cluster, &["replace", "3"]);
    until_ready(&cluster, 4);
    until_members_settled(&cluster);
    assert_eq!(roles(&cluster)[3..], [(4, r#""learner""#.to_owned())]);
}

#[test]
fn a_leader_that_is_removed_between_two_resend_ticks_hands_over() {
    let cluster = Cluster::started(3, &[("resend_ms", json!(1000)), ("election_timeout_ms", json!([5000, 6000]))]);
    (0..3).for_each(|node| until_ready(&cluster, node));
    let old = cluster.leader(0);
    let other = (old + 1) % 3;
    member(&cluster, &["remove", &old.to_string()]);
    until("a write", || cluster.put(other, "k", "v", None).filter(|answer| answer.status == 200));
    for node in (0..3).filter(|node| *node != old) {
        let log = std::fs::read_to_string(cluster.log(node)).expect("a log");
        assert!(!log.contains("leader lost"), "{log}");
    }
}

/// Gives each of `nodes` a new peer address (`rpc`) in the configuration file. Returns the previous
/// text of the file.
fn change_peer_addresses(cluster: &mut Cluster, nodes: &[usize]) -> String {
    let before = std::fs::read_to_string(&cluster.config).expect("a file");
    let mut file: Value = serde_json::from_str(&before).expect("it is JSON");
    for node in nodes {
        file["nodes"][node]["rpc"] = cluster.address().into();
    }
    std::fs::write(&cluster.config, file.to_string()).expect("it can be written");
    before
}

#[test]
fn a_node_that_was_off_finds_the_others_at_their_new_addresses() {
    let mut cluster = start_registered_cluster(&[]);
    cluster.kill(2);
    let before = change_peer_addresses(&mut cluster, &[0, 1]);
    for node in [0, 1] {
        cluster.kill(node);
        cluster.start(node);
        until("a write", || cluster.put(node, "k", "v", None).filter(|answer| answer.status == 200));
    }
    until("both to register", || {
        let response = cluster.ask(0, "GET", "/members", None)?;
        let known = |node: usize| before.contains(response.body["members"][node]["rpc"].as_str().unwrap_or_default());
        (!known(0) && !known(1)).then_some(())
    });
    std::fs::write(&cluster.config, before).expect("it can be written");
    cluster.start(2);
    until_ready(&cluster, 2);
    cluster.kill(1);
    until("a write with node 2", || cluster.put(0, "k", "w", None).filter(|answer| answer.status == 200));
}

#[test]
fn all_nodes_change_their_addresses_at_once() {
    let mut cluster = Cluster::started(1, &[]);
    for _ in 0..2 {
        add_member(&mut cluster, &["add"]);
        until_members_settled(&cluster);
    }
    until_registered(&cluster);
    (0..3).for_each(|node| cluster.kill(node));
    change_peer_addresses(&mut cluster, &[0]);
    let file: Value = serde_json::from_str(&std::fs::read_to_string(&cluster.config).expect("a file")).expect("JSON");
    let mut addresses = vec![file["nodes"][0]["rpc"].as_str().expect("an address").to_owned()];
    for node in [1, 2] {
        addresses.push(cluster.address());
        cluster.set_rpc(node, &addresses[node]);
    }
    let peers: Vec<String> = (0..).zip(&addresses).map(|(node, address)| format!("--peer={node}={address}")).collect();
    cluster.start(0);
    cluster.start_with(1, &[&peers[0], &peers[2]]);
    cluster.start_with(2, &[&peers[0], &peers[1]]);
    (0..3).for_each(|node| until_ready(&cluster, node));

    // A new node first applies the old log, which has the old addresses.
    add_member(&mut cluster, &["add"]);
    until_members_settled(&cluster);
    until_ready(&cluster, 3);

    // A removed node learns of its removal even if its disk was wiped.
    member(&cluster, &["remove", "3"]);
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.directory.path().join("data/node3")).expect("its data are there");
    cluster.start(3);
    until("the node to hear it", || {
        let log = std::fs::read_to_string(cluster.log(3)).ok()?;
        let is_logged = log.contains("this node was removed from the cluster");
        (is_logged && cluster.status(3)?["removed"] == true).then_some(())
    });
}

#[test]
fn roles_and_addresses_are_changed() {
    let mut cluster = start_registered_cluster(&[]);
    add_member(&mut cluster, &["add", "--learner"]);
    until_members_settled(&cluster);
    assert_eq!(roles(&cluster)[3], (3, r#""learner""#.to_owned()));
    assert_eq!(member(&cluster, &["promote", "3", "--wait"])["voters"], json!({"before": 3, "after": 4}));
    member(&cluster, &["demote", "0", "--wait"]);
    let expected = ["learner", "voter", "voter", "voter"].map(|role| format!("{role:?}"));
    assert_eq!(roles(&cluster).into_iter().map(|(_, role)| role).collect::<Vec<_>>(), expected);
    assert_eq!(cluster.get(0, "k").expect("an answer").status, 200, "a learner serves, too");

    // A node that starts at a new address registers that address by itself.
    assert!(cluster.terminate(1).success());
    let address = cluster.address();
    let file = std::fs::read_to_string(&cluster.config).expect("a file");
    let mut file: Value = serde_json::from_str(&file).expect("JSON");
    file["nodes"][1]["rpc"] = address.as_str().into();
    std::fs::write(&cluster.config, file.to_string()).expect("it can be written");
    cluster.start(1);
    until_ready(&cluster, 1);
    let listed = until("the new address", || {
        let answer = cluster.ask(2, "GET", "/members", None)?;
        (answer.body["members"][1]["rpc"] == address.as_str()).then_some(answer)
    });
    assert_eq!(listed.body["members"][1]["http"], cluster.http_addresses[1].as_str());
    // A wrong address would cut the node off, so it is refused, even by the node concerned.
    let free = cluster.address();
    for (node, wrong, refused) in [("1", &free, (1, "does not answer")), ("2", &address, (2, "node 1 has"))] {
        let (status, _, why) = kv(&cluster.http_addresses[2..3], &["member", "set-address", node, wrong]);
        assert!(status == refused.0 && why.contains(refused.1), "{why}");
    }
    member(&cluster, &["set-address", "2", file["nodes"][2]["rpc"].as_str().expect("an address")]);
    let table = member(&cluster, &["list"]);
    assert!(table.as_str().is_some_and(|table| table.lines().count() == 5 && table.contains(&address)), "{table}");
}

#[test]
fn one_node_of_three_is_recovered_into_a_new_cluster() {
    let mut cluster = start_registered_cluster(&[("snapshot_every", json!(64))]);
    (0..100).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "v", None)));
    let running = cluster.node(&["recover", "config.json", "1", "--into", "new"]);
    assert!(!running.status.success() && text(&running.stderr).contains("in use"), "{}", text(&running.stderr));
    (0..3).for_each(|node| cluster.kill(node));
    let recover = |more: &[&str]| {
        cluster.node(&[&["--log-level=error", "recover", "config.json", "1", "--into", "new"], more].concat())
    };
    let asked = recover(&[]);
    assert!(!asked.status.success() && text(&asked.stdout).contains("decided"), "{}", text(&asked.stderr));
    assert!(text(&asked.stdout).contains("answered with a conflict"), "{}", text(&asked.stdout));
    assert!(!cluster.directory.path().join("new").exists());
    let made = recover(&["--accept-lost-writes"]);
    let output = text(&made.stdout);
    assert!(made.status.success(), "{output}{}", text(&made.stderr));
    let again = recover(&["--accept-lost-writes"]);
    assert_eq!(text(&again.stdout), output, "it was made already");
    let command = output.lines().last().expect("a command").replace("--node 1", "--node 1 --log-level=error");
    let mut child = std::process::Command::new(paxos_harness::program("node"))
        .args(command.split(' ').skip(1))
        .current_dir(cluster.directory.path())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("the node is built");
    let line = paxos_harness::first_line(&mut child);
    let read = until("the new cluster to serve", || cluster.get(1, "k99").filter(|answer| answer.status == 200));
    assert_eq!(read.body["val"], "v", "{line}");
    assert_eq!(cluster.put(1, "k", "v", None).expect("an answer").status, 200);
    // No node of the old cluster can take part.
    cluster.start(0);
    until("the refusal to be logged", || text(&std::fs::read(cluster.log(0)).ok()?).contains("another").then_some(()));
    paxos_harness::send_signal(&child, "TERM");
    assert!(paxos_harness::wait(child).success());
}
