//! Tests how nodes handle faults in a user's state machine.

use super::cluster::{TestCluster, until_health, until_voters, within_timeout, write};
use super::machine::{Command, IS_NEXT_VERSION, Shape, Shapes, UNBLOCK, UNREADABLE, number, put};
use crate::shared::SharedMachine;
use crate::{Error, Node, NodeState, StateMachine, Warning};
use paxos_runtime::storage::disk::peek_of;
use paxos_store::Mvcc;
use std::collections::BTreeMap;
use std::fs;

#[tokio::test]
async fn an_unreadable_item_prevents_snapshots_until_it_is_removed() {
    let mut cluster = TestCluster::new(1);
    cluster.config.options.store_max_mib = 32;
    let [node] = cluster.start().await;
    assert!(matches!(node.write(Command::Put(number(0), UNREADABLE)).await, Err(Error::NotDone(_))));
    node.write(Command::PutUnreadable).await.unwrap();
    write(&node, 0..20).await;
    node.stop().await.unwrap();

    let running = cluster.open(0).await;
    let node = running.handle();
    // This reply is never acknowledged, so the session keeps it.
    let mut idle = node.session().await.unwrap();
    idle.write(Command::ReplyUnreadable).await.unwrap();
    let names_item = |it: &Warning| matches!(it, Warning::NoSnapshot(why) if why.contains("the item at Empty"));

    let refusal = loop {
        if let Err(error) = node.write(Command::Put(number(0), Shape::Text("x".repeat(100_000)))).await {
            break error;
        }
    };
    assert!(matches!(&refusal, Error::NotDone(why) if why.contains("the log is full")), "{refusal}");
    until_health(&node, |it| it.warnings.contains(&Warning::LogFull) && it.warnings.iter().any(names_item)).await;
    node.write(Command::Remove(Shape::Empty)).await.unwrap();
    until_health(&node, |it| it.warnings.is_empty()).await;
    node.write(put(20)).await.unwrap();
    assert_eq!(node.read(()).await, Ok(21));
}

#[tokio::test]
async fn an_undecodable_store_is_neither_reported_as_damaged_nor_modified() {
    // With a snapshot every 256 slots, the value stays in the journal. With a snapshot after every
    // slot, it is in the snapshot.
    for snapshot_every in [256, 1] {
        let mut cluster = TestCluster::new(1);
        cluster.config.options.snapshot_every = snapshot_every;
        let [node] = cluster.start().await;
        node.write(Command::Put(Shape::Empty, Shape::Outdated(1))).await.unwrap();
        write(&node, 0..3).await;
        node.stop().await.unwrap();
        let paths = || fs::read_dir(cluster.path(0)).unwrap().map(|it| it.unwrap().path());
        let files =
            || BTreeMap::from_iter(paths().map(|path| (path.clone(), crc32fast::hash(&fs::read(path).unwrap()))));
        let before = files();

        IS_NEXT_VERSION.set(true);
        let open_error = Node::<Shapes>::open(&cluster.config, cluster.path(0)).await.err().unwrap().to_string();
        IS_NEXT_VERSION.set(false);
        assert_eq!(files(), before);
        for why in [open_error, peek_of::<Mvcc>(&cluster.path(0)).unwrap_err().to_string()] {
            assert!(why.contains("cannot decode") && !why.contains("damaged"), "{why}");
        }
        let node = cluster.open(0).await;
        assert_eq!(node.read(()).await, Ok(4));
        node.stop().await.unwrap();

        fs::remove_file(cluster.path("0/journal")).unwrap();
        let why = Node::<Shapes>::open(&cluster.config, cluster.path(0)).await.err().unwrap().to_string();
        assert!(why.contains("is damaged") && why.contains("`Handle::replace`") && !why.contains("`node"), "{why}");
    }
}

#[tokio::test]
async fn a_leader_that_panics_notifies_every_handle_and_stops_leading() {
    let cluster = TestCluster::new(1);
    let [node] = cluster.start().await;
    until_health(&node.handle(), |it| it.state == NodeState::Leading).await;
    assert!(matches!(node.write(Command::Panic).await, Err(Error::Unknown(_))));
    assert!(
        matches!(within_timeout(node.handle().ended()).await, NodeState::Failed(why) if why.contains("as commanded"))
    );
    assert_eq!(node.status().borrow().role, "follower");
    assert!(node.stop().await.is_err());
}

#[tokio::test]
async fn states_that_all_differ_are_reported_and_stop_no_node() {
    let cluster = TestCluster::new(3);
    let nodes = cluster.start::<3>().await;
    nodes[0].write(Command::PutRandom).await.unwrap();
    let has_warning = |node: &Node<Shapes>| node.handle().health().borrow().warnings.contains(&Warning::StatesDiffer);
    within_timeout(async {
        while !nodes.iter().any(has_warning) {
            write(&nodes[0], 0..1).await;
        }
    })
    .await;
    for node in &nodes {
        assert_eq!(node.read(()).await, Ok(2));
    }
}

#[tokio::test]
async fn a_diverged_node_fails_and_refuses_to_restart() {
    let cluster = TestCluster::new(3);
    let nodes = cluster.start::<3>().await;
    nodes[0].write(Command::PutAtOneNode).await.unwrap();
    let has_failed = |node: &Node<Shapes>| matches!(node.handle().health().borrow().state, NodeState::Failed(_));
    within_timeout(async {
        while !nodes.iter().any(has_failed) {
            for node in &nodes {
                let _ = node.write(put(0)).await;
            }
        }
    })
    .await;
    let again = Node::<Shapes>::open(&cluster.config, cluster.path(nodes.iter().position(has_failed).unwrap())).await;
    assert!(again.err().unwrap().to_string().contains("is not that of a majority"));
}

#[tokio::test]
async fn a_write_that_outlasts_its_timeout_names_the_option() {
    let mut cluster = TestCluster::new(1);
    cluster.config.options.request_timeout_ms = 4000;
    let [node] = cluster.start().await;
    let result = node.write(Command::Block).await;
    assert!(matches!(&result, Err(Error::Unknown(why)) if why.contains("request_timeout_ms")), "{result:?}");
    UNBLOCK.wait();
    node.write(put(0)).await.unwrap();
}

#[tokio::test]
async fn a_full_store_refuses_a_write_long_before_its_deadline() {
    let mut cluster = TestCluster::new(1);
    cluster.config.options.store_max_mib = 8;
    cluster.config.options.request_timeout_ms = 600_000;
    let [node] = cluster.start().await;
    for key in 0..1000 {
        if let Err(error) = within_timeout(node.write(Command::Put(number(key), Shape::Text("x".repeat(50_000))))).await
        {
            assert!(matches!(&error, Error::NotDone(why) if why.contains("is full")), "{error}");
            node.write(Command::Remove(number(0))).await.unwrap();
            return;
        }
    }
    panic!("the store accepted six times as much data as its size limit");
}

#[tokio::test]
async fn deletes_free_space_for_a_large_value_in_a_store_that_was_never_quite_full() {
    let mut cluster = TestCluster::new(1);
    cluster.config.options.store_max_mib = 4;
    cluster.config.options.snapshot_every = 256;
    let [node] = cluster.start().await;
    let write = |key| node.write(Command::Put(number(key), Shape::Text("x".repeat(900 << 10))));
    let mut keys = 0;
    let refusal = loop {
        if let Err(error) = write(keys).await {
            break error;
        }
        keys += 1;
        assert!(keys < 20, "the store never becomes full");
    };
    assert!(keys == 4 && matches!(refusal, Error::NotDone(_)), "after {keys} values: {refusal}");
    for key in 0..keys {
        node.write(Command::Remove(number(key))).await.unwrap();
    }
    // Overwriting a value needs extra disk space only until the write is compacted out of the log,
    // so a retry succeeds eventually.
    for _ in 0..10 {
        within_timeout(async { while write(0).await.is_err() {} }).await;
    }
}

/// A value that no quorum can store would block the log, so the leader must not propose it.
#[tokio::test]
async fn every_node_still_accepts_deletes_when_all_stores_are_full() {
    let needs_free_space = |command: Command| SharedMachine::<Shapes>::adds_data(&command.into());
    assert!(needs_free_space(put(0)) && !needs_free_space(Command::Remove(number(0))));

    let mut cluster = TestCluster::new(3);
    let options = &mut cluster.config.options;
    // Use a short timeout. A lagging node may accept the last put although the stores are full.
    // That put then waits for free disk space until its deadline.
    options.request_timeout_ms = 5000;
    options.store_max_mib = 4;
    options.snapshot_every = 256;
    let nodes = cluster.start::<3>().await;
    let node_for = |key: u64| &nodes[key as usize % nodes.len()];
    let write = |key| node_for(key).write(Command::Put(number(key), Shape::Text("x".repeat(900 << 10))));
    let mut keys = 0;
    while write(keys).await.is_ok() {
        keys += 1;
        assert!(keys < 20, "the stores never become full");
    }
    for key in 0..=keys {
        // Retry the delete. If a node has no space for log entries that the other two nodes have
        // already stored, it fails all its pending requests.
        within_timeout(async { while node_for(key).write(Command::Remove(number(key))).await.is_err() {} }).await;
    }
    within_timeout(async { while write(0).await.is_err() {} }).await;
}

#[tokio::test]
async fn a_join_that_needs_a_first_snapshot_says_why_it_waits() {
    let mut cluster = TestCluster::new(1);
    cluster.config.options.snapshot_every = 1000;
    let [node] = cluster.start().await;
    node.write(Command::PutUnreadable).await.unwrap();
    let ticket = node.handle().add(&cluster.addresses[1]).await.unwrap();
    let new = Node::<Shapes>::join(&cluster.config, ticket, cluster.path(1)).await.unwrap();
    until_health(&node.handle(), |health| health.warnings.iter().any(|it| matches!(it, Warning::NoSnapshot(_)))).await;

    node.write(Command::Remove(Shape::Empty)).await.unwrap();
    until_voters(&new.handle(), &[0, 1]).await;
}
