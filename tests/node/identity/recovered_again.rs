//! Tests `node recover` when it is repeated, abandoned, or run on the wrong host.

use super::lost_majority::{recover, start, stopped_after_a_write};
use crate::identity::{assert_healthy, start_three_nodes, write};
use paxos_harness::{Cluster, kv, text, until};
use std::fs;

const RECOVER: &str = "node recover config.json 0 --into new --accept-lost-writes";

#[track_caller]
fn assert_refused(cluster: &Cluster, command: &str, why: &str) {
    let output = cluster.node(&Vec::from_iter(command.split(' ').skip(1)));
    assert!(output.status.code() == Some(1) && text(&output.stderr).contains(why), "{output:?}");
}

#[test]
fn a_recovery_keeps_the_writes_that_the_survivor_fetched_while_catching_up() {
    for is_killed in [false, true] {
        let mut cluster = start_three_nodes(&[]);
        assert!(cluster.terminate(0).success());
        write(&cluster, 1, "elected");
        (0..5).for_each(|_| assert_eq!(cluster.put(1, "late", "missed", None).unwrap().status, 200));
        let decided = cluster.status(1).unwrap()["decided"].as_u64();
        cluster.start(0);
        // A request would make the node save.
        until("the node to catch up", || cluster.status(0).filter(|it| it["applied"].as_u64() >= decided));
        let data = cluster.data(0).display().to_string();
        if is_killed {
            until("a tick to save", || {
                kv(&cluster.http_addresses, &["backup", "--data", &data, "-"]).1.find(r#""missed","ver":5"#)
            });
            cluster.kill(0);
        } else {
            assert!(cluster.terminate(0).success());
        }
        let served = cluster.get(1, "late").unwrap().body;
        (1..3).for_each(|node| cluster.kill(node));
        let _recovered = start(&cluster, &recover(&cluster));
        assert_eq!(until("a read", || cluster.get(0, "late").filter(|it| it.status == 200)).body, served);
    }
}

#[test]
fn an_abandoned_attempt_neither_starts_nor_is_resumed() {
    let mut cluster = stopped_after_a_write();
    let abandoned = recover(&cluster);
    cluster.start(0);
    assert!(cluster.terminate(0).success());
    assert_eq!(recover(&cluster), abandoned, "a start without a quorum changes no data");
    assert_refused(&cluster, &abandoned.replace("--node 0", "--node 7"), "node 7");

    (0..3).for_each(|node| cluster.start(node));
    write(&cluster, 0, "later");
    assert!(cluster.terminate(0).success());
    (1..3).for_each(|node| cluster.kill(node));
    assert_refused(&cluster, &abandoned, "has been in use since");
    let recovered = start(&cluster, &recover(&cluster));
    assert_healthy(&cluster, &[0], "later");
    assert!(cluster.directory.path().join("new/abandoned-recovery/data.mdb").exists());
    drop(recovered);
    assert_refused(&cluster, RECOVER, "holds a store that has run");
}

#[test]
fn a_recovery_refuses_an_empty_source_and_a_target_with_other_files() {
    let mut cluster = Cluster::new(1, &[]);
    let new = cluster.directory.path().join("new");
    cluster.init(0);
    assert_refused(&cluster, RECOVER, "has no data");
    assert!(!new.exists());
    cluster.start(0);
    write(&cluster, 0, "v");
    assert!(cluster.terminate(0).success());
    fs::create_dir(&new).and_then(|()| fs::write(new.join("notes"), "")).unwrap();
    assert_refused(&cluster, RECOVER, "holds other files");
    assert_eq!(fs::read_dir(&new).unwrap().count(), 1);
    assert_refused(&cluster, &RECOVER.replace("new", "data0"), "the survivor's own directory");
}

#[test]
fn a_token_for_a_stopped_node_comes_with_a_warning() {
    let mut cluster = Cluster::new(1, &[]);
    let warns = |cluster: &Cluster| {
        text(&cluster.node(&["token", "config.json", "0"]).stderr).contains("To withdraw the token")
    };
    assert!(!warns(&cluster));
    cluster.start(0);
    assert!(!warns(&cluster));
    cluster.kill(0);
    assert!(warns(&cluster));
}
