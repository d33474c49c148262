//! Tests the lifecycle of a cluster: membership changes, lost disks, backups and recovery.

use super::cluster::{TestCluster, until_health, until_voters, within_timeout, write};
use super::machine::{Command, Shapes};
use crate::{Backup, Config, Error, Node, NodeState, StartError, Ticket, Warning};
use paxos_runtime::cluster::recovery::{OldStore, RETIREMENT_MARKER_FILE};
use std::fs;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn a_lost_disk_is_refused_and_then_replaced_at_its_address() {
    let cluster = TestCluster::new(3);
    let [a, b, c] = cluster.start().await;
    a.write(Command::Fill { items: 1, bytes: 2 << 20 }).await.unwrap();
    write(&a, 1..300).await;
    c.stop().await.unwrap();
    assert!(matches!(Node::<Shapes>::open(&cluster.config, cluster.path("empty")).await, Err(StartError::Storage(_))));
    let wiped = Node::<Shapes>::start(&cluster.config, 2, cluster.path("empty")).await.unwrap();
    let NodeState::Refused(why) = within_timeout(wiped.handle().ended()).await else {
        panic!("the node with the empty directory was not refused")
    };
    assert!(why.contains("`Handle::replace`") && !why.contains("`kv") && !why.contains("`node"), "{why}");
    assert!(matches!(b.handle().remove(0).await, Err(Error::NotDone(why)) if why.contains("too few")));

    assert!(b.handle().add(&cluster.addresses[2]).await.is_err_and(|it| it.to_string().contains("`Handle::replace`")));
    let ticket = b.handle().replace(2, &cluster.addresses[2]).await.unwrap();
    assert_eq!(a.handle().replace(2, &cluster.addresses[2]).await.as_ref(), Ok(&ticket));
    let text = ticket.to_string();
    assert!(text[..text.len() - 4].parse::<Ticket>().is_err());
    let other = Node::<Shapes>::join(&Config::new("other", ["127.0.0.1:0"]), ticket, cluster.path(3)).await;
    assert!(matches!(other, Err(StartError::Config(_))));
    let pasted = format!("\u{feff}{}\r\n {}\r\n", &text[..40], &text[40..]);
    let new = Node::<Shapes>::join(&cluster.config, pasted.parse().unwrap(), cluster.path(3)).await.unwrap();
    until_voters(&new.handle(), &[0, 1, 3]).await;
    assert!(new.handle().state().await.unwrap() == a.handle().state().await.unwrap());

    a.handle().remove(0).await.unwrap();
    assert_eq!(within_timeout(a.handle().ended()).await, NodeState::Removed);
    new.stop().await.unwrap();
    let reopened = cluster.open(3).await;
    assert_eq!(reopened.read(()).await, Ok(300));

    // The advice for a node that has joined names no command either.
    reopened.stop().await.unwrap();
    fs::remove_file(cluster.path("3/identity.json")).unwrap();
    fs::remove_file(cluster.path("3/journal")).unwrap();
    let why = Node::<Shapes>::open(&cluster.config, cluster.path(3)).await.err().unwrap().to_string();
    assert!(why.contains("`Handle::replace`") && !why.contains("`kv") && !why.contains("`node"), "{why}");
}

#[tokio::test]
async fn a_backup_is_restored_as_a_cluster_that_can_add_members() {
    let cluster = TestCluster::new(1);
    let [old] = cluster.start().await;
    write(&old, 0..20).await;
    old.handle().backup().await.unwrap().save(cluster.path("backup")).unwrap();
    old.stop().await.unwrap();
    let bytes = fs::read(cluster.path("backup")).unwrap();
    for length in 0..bytes.len() {
        fs::write(cluster.path("cut"), &bytes[..length]).unwrap();
        assert!(Backup::<Shapes>::load(cluster.path("cut")).is_err());
    }

    let backup = Backup::<Shapes>::load(cluster.path("backup")).unwrap();
    assert!(Node::restore(&cluster.config, backup.clone(), &cluster.addresses[1], cluster.path(0)).await.is_err());
    let first = Node::restore(&cluster.config, backup, &cluster.addresses[1], cluster.path("a")).await.unwrap();
    let ticket = first.handle().add(&cluster.addresses[2]).await.unwrap();
    let second = Node::<Shapes>::join(&cluster.config, ticket, cluster.path("b")).await.unwrap();
    until_voters(&second.handle(), &[0, 1]).await;
    first.stop().await.unwrap();
    let first = cluster.open("a").await;
    write(&first, 20..21).await;
    assert_eq!(second.read(()).await, Ok(21));
}

#[tokio::test]
async fn a_recovery_is_refused_beside_a_running_majority() {
    let cluster = TestCluster::new(3);
    let [a, b, _c] = cluster.start().await;
    write(&a, 0..3).await;
    a.stop().await.unwrap();
    write(&b, 3..4).await;
    let refused = Node::<Shapes>::recover(&cluster.config, cluster.path(0), &cluster.addresses[0], cluster.path("new"));
    assert!(matches!(refused.await, Err(StartError::Config(why)) if why.contains("has not lost its majority")));
    assert_eq!(cluster.open(0).await.read(()).await, Ok(4));
}

#[tokio::test]
async fn a_survivor_keeps_what_it_has_served_and_fences_the_old_cluster() {
    let cluster = TestCluster::new(3);
    let [a, b, c] = cluster.start().await;
    write(&b, 0..21).await;
    b.write(Command::ReplyUnreadable).await.unwrap();
    let recover =
        || Node::<Shapes>::recover(&cluster.config, cluster.path(1), &cluster.addresses[1], cluster.path("new"));
    assert!(matches!(recover().await, Err(StartError::Storage(why)) if why.contains("in use")));
    for node in [a, c] {
        node.stop().await.unwrap();
    }
    until_health(&b.handle(), |it| it.state == NodeState::NoLeader && it.warnings.contains(&Warning::Silent(0))).await;
    b.stop().await.unwrap();

    let new = recover().await.unwrap();
    write(&new, 21..22).await;
    let old = cluster.open(0).await;
    assert!(
        matches!(within_timeout(old.handle().ended()).await, NodeState::Refused(why) if why.contains("a recovery"))
    );
    let ticket = new.handle().add(&cluster.addresses[0]).await.unwrap();
    let added = Node::<Shapes>::join(&cluster.config, ticket, cluster.path(3)).await.unwrap();
    assert_eq!(added.read(()).await, Ok(22));
    new.stop().await.unwrap();
    let retired = Node::<Shapes>::open(&cluster.config, cluster.path(1)).await;
    assert!(matches!(retired, Err(StartError::Storage(why)) if why.contains("has replaced")));
    let again =
        Node::<Shapes>::recover(&cluster.config, cluster.path(1), &cluster.addresses[1], cluster.path("again")).await;
    let newer = format!("The newer data is in {}.", cluster.path("new").display());
    assert!(matches!(again, Err(StartError::Storage(why)) if why.contains("has replaced") && why.contains(&newer)));
    fs::remove_file(cluster.path("new/ticket")).unwrap();
    let unfinished = Node::<Shapes>::open(&cluster.config, cluster.path("new")).await;
    assert!(matches!(unfinished, Err(StartError::Storage(why)) if why.contains("move it aside")));
}

#[tokio::test]
async fn a_recovery_into_a_broken_link_changes_nothing() {
    let cluster = TestCluster::new(1);
    let [node] = cluster.start().await;
    write(&node, 0..3).await;
    node.stop().await.unwrap();
    std::os::unix::fs::symlink("unmounted", cluster.path("link")).unwrap();
    let linked =
        Node::<Shapes>::recover(&cluster.config, cluster.path(0), &cluster.addresses[0], cluster.path("link/new"));
    assert!(matches!(linked.await, Err(StartError::Storage(why)) if why.contains("is a symbolic link to unmounted")));
    assert_eq!(cluster.open(0).await.read(()).await, Ok(3));
}

#[tokio::test]
async fn a_recovery_that_cannot_retire_its_survivor_starts_no_second_cluster() {
    let cluster = TestCluster::new(1);
    let [node] = cluster.start().await;
    write(&node, 0..3).await;
    node.stop().await.unwrap();
    let old = OldStore::read(&cluster.path(0), 1, &cluster.config.options).unwrap();
    // Make writing the marker file fail by creating a directory with its name. Removing permissions
    // would not work if the test runs as root.
    let obstacle = cluster.path(0).join(RETIREMENT_MARKER_FILE);
    fs::create_dir(&obstacle).unwrap();

    let state = old.replica.recover(0.into(), (*old.stored).clone());
    let failed = Node::<Shapes>::start_new_cluster(
        &cluster.config,
        state,
        Some(old),
        &cluster.addresses[0],
        &cluster.path("new"),
    )
    .await;
    assert!(matches!(failed, Err(StartError::Storage(why)) if why.contains("retired cannot be written")));
    assert!(!cluster.path("new").exists());
    fs::remove_dir(obstacle).unwrap();
    assert_eq!(cluster.open(0).await.read(()).await, Ok(3));
}

#[tokio::test]
async fn a_subscriber_causes_no_copy_and_a_held_state_does_not_change() {
    let mut cluster = TestCluster::new(1);
    cluster.config.options.snapshot_every = 256;
    let [node] = cluster.start().await;
    write(&node, 0..1).await;
    let mut states = node.handle().states();
    let held = states.latest().await.unwrap();
    write(&node, 1..2).await;
    let address = Arc::as_ptr(&states.latest().await.unwrap());
    let _background_task_state = node.handle().node.applied().await.unwrap();
    for key in 2..20 {
        write(&node, key..key + 1).await;
        within_timeout(states.changed()).await.unwrap();
        assert_eq!(states.query(()).await, Ok(key as usize + 1));
        assert_eq!(Arc::as_ptr(&states.latest().await.unwrap()), address);
    }
    assert_eq!(held.0.len(), 1);
}

#[tokio::test]
async fn a_stopped_node_restarts_immediately_although_its_handles_still_exist() {
    let cluster = TestCluster::new(1);
    let [mut node] = cluster.start().await;
    let mut handles = Vec::new();
    for _ in 0..20 {
        handles.push(node.handle());
        node.stop().await.unwrap();
        node = cluster.open(0).await;
    }
    assert_eq!(handles[0].ended().await, NodeState::Stopped);
    assert!(matches!(handles[0].read(()).await, Err(Error::NotDone(_))));
}

#[tokio::test]
async fn every_metric_names_its_group() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let mut cluster = TestCluster::new(2);
    cluster.config.options.cluster = "measured".into();
    let _nodes = cluster.start::<2>().await;
    let text = recorder.render();
    assert_eq!(text.lines().find(|line| line.starts_with("paxos_") && !line.contains("group=")), None);
    for name in ["leader", "fenced", "commit_seconds", "peer_sent_bytes_total"] {
        assert!(text.contains(&format!("paxos_{name}{{group=\"measured/shapes\"")), "{name}: {text}");
    }
    let value = |part: &str, limit: &str| {
        let series = format!("paxos_limit_{part}{{group=\"measured/shapes\",node=\"0\",limit=\"{limit}\"}} ");
        recorder.render().lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
    };
    within_timeout(async {
        while value("max", "members").is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert_eq!([value("used", "members"), value("max", "sessions")], [Some(2.0), Some(4096.0)]);
    assert!(value("used", "disk").unwrap() < value("max", "disk").unwrap() / 2.0);
}
