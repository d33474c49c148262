//! Tests what nodes with the default settings do on empty and reverted disks.

use super::cluster::{until_health, until_voters, within_timeout, write};
use super::damage::{until_has_all_writes, until_repairable, with_default_settings};
use super::machine::Shapes;
use crate::{Error, Node, Warning};
use paxos_harness::programs::copy_data;
use std::fs;
use std::time::Duration;
use tokio::time::sleep;

#[tokio::test]
async fn two_empty_disks_of_three_form_no_second_cluster() {
    let mut cluster = with_default_settings(3);
    let nodes = cluster.start::<3>().await;
    write(&nodes[0], 0..5).await;
    for node in nodes {
        node.stop().await.unwrap();
    }

    // This is longer than an empty node listens for peers.
    cluster.config.options.request_timeout_ms = 3000;
    let mut empty = Vec::new();
    for number in 1..3 {
        empty.push(
            Node::<Shapes>::start(&cluster.config, number, cluster.path(format!("empty{number}"))).await.unwrap(),
        );
    }
    assert!(matches!(empty[0].read(()).await, Err(Error::NotDone(_))));
    assert!(matches!(empty[0].handle().read_local_may_go_back(()).await, Err(Error::NotDone(_))));
    let names_survivor =
        |warning: &Warning| matches!(warning, Warning::AwaitsMembers(why) if why.contains("for node 0."));
    until_health(&empty[0].handle(), |health| health.warnings.iter().any(names_survivor)).await;
    for node in empty {
        node.stop().await.unwrap();
    }

    let _survivor = cluster.open(0).await;
    until_has_all_writes(&cluster.open(1).await).await;
}

#[tokio::test]
async fn peers_repair_a_node_whose_store_was_reverted() {
    let cluster = with_default_settings(3);
    let [first, _second, third] = cluster.start().await;
    until_repairable(&cluster, 2).await;
    third.stop().await.unwrap();
    copy_data(&cluster.path(2), &cluster.path("snapshot"));
    let third = cluster.open(2).await;
    write(&third, 0..5).await;
    let decided = third.status().borrow().decided;
    let has_seen_writes = |node: usize| {
        let saved: serde_json::Value =
            serde_json::from_slice(&fs::read(cluster.path(node).join("positions.json")).ok()?).ok()?;
        Some(saved["positions"]["peers"]["2"]["position"]["filled"].as_u64()? >= decided)
    };
    within_timeout(async {
        while (0..2).any(|node| has_seen_writes(node) != Some(true)) {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    third.stop().await.unwrap();

    // The snapshot gets the latest start, as if it had been taken while the node ran.
    fs::copy(cluster.path("2/identity.json"), cluster.path("snapshot/identity.json")).unwrap();
    fs::remove_dir_all(cluster.path(2)).and_then(|()| fs::rename(cluster.path("snapshot"), cluster.path(2))).unwrap();
    let third = cluster.open(2).await;
    assert!(cluster.path("2/damaged/journal").exists());
    until_has_all_writes(&third).await;
    until_voters(&third.handle(), &[0, 1, 2]).await;
    first.stop().await.unwrap();
    until_has_all_writes(&third).await;
}
