//! Tests what a node does whose files are damaged, at the feature level 1 that a machine has by
//! default.

use super::cluster::{TestCluster, until_voters, within_timeout, write};
use super::machine::Shapes;
use crate::{Config, Node};
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

/// Overwrites the newest record of the journal in `directory` with zeros.
pub(super) fn zero_last_record(directory: &Path) {
    let mut journal = fs::read(directory.join("journal")).unwrap();
    let base_and_record = |sector: &[u8]| {
        (u64::from_le_bytes(sector[4..12].try_into().unwrap()), u32::from_le_bytes(sector[12..16].try_into().unwrap()))
    };
    let last = journal.chunks(512).map(base_and_record).max().unwrap();
    journal.chunks_mut(512).filter(|sector| base_and_record(sector) == last).for_each(|sector| sector.fill(0));
    fs::write(directory.join("journal"), journal).unwrap();
}

pub(super) fn with_default_settings(nodes: usize) -> TestCluster {
    let mut cluster = TestCluster::new(nodes);
    cluster.config = Config::new("test", &cluster.addresses[..nodes]);
    cluster
}

/// Waits until node `number` has saved that it may ask for a repair.
pub(super) async fn until_repairable(cluster: &TestCluster, number: usize) {
    let is_saved = || fs::read_to_string(cluster.path(number).join("identity.json")).unwrap().contains("opened_by");
    within_timeout(async {
        while !is_saved() {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_node_whose_last_record_was_zeroed_does_not_start_with_an_older_state() {
    let cluster = with_default_settings(1);
    let [node] = cluster.start().await;
    write(&node, 0..3).await;
    node.stop().await.unwrap();

    zero_last_record(&cluster.path(0));
    let why = Node::<Shapes>::open(&cluster.config, cluster.path(0)).await.err().expect("it is refused").to_string();
    assert!(why.contains("is damaged") && why.contains("at least three voters") && !why.contains("`kv"), "{why}");
}

pub(super) async fn until_has_all_writes(node: &Node<Shapes>) {
    within_timeout(async {
        while node.read(()).await != Ok(5) {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

async fn assert_is_repaired_after(damage: fn(&Path)) {
    let cluster = with_default_settings(3);
    let [first, _second, third] = cluster.start().await;
    write(&first, 0..5).await;
    until_repairable(&cluster, 2).await;
    third.stop().await.unwrap();

    damage(&cluster.path(2));
    let third = cluster.open(2).await;
    assert!(cluster.path("2/damaged/journal").exists());
    until_has_all_writes(&third).await;
    until_voters(&third.handle(), &[0, 1, 2]).await;

    first.stop().await.unwrap();
    until_has_all_writes(&third).await;
}

#[tokio::test]
async fn peers_repair_a_node_whose_last_record_was_zeroed() {
    assert_is_repaired_after(zero_last_record).await;
}

#[tokio::test]
async fn peers_repair_a_node_whose_database_no_longer_names_it() {
    assert_is_repaired_after(|directory| fs::write(directory.join("data.mdb"), [0xa5; 8192]).unwrap()).await;
}

#[tokio::test]
async fn a_damaged_node_without_peers_gives_up_and_changes_no_file() {
    let cluster = with_default_settings(3);
    let nodes = cluster.start::<3>().await;
    until_repairable(&cluster, 2).await;
    for node in nodes {
        node.stop().await.unwrap();
    }
    zero_last_record(&cluster.path(2));
    let files = || ["data.mdb", "journal", "identity.json"].map(|file| fs::read(cluster.path(2).join(file)).unwrap());
    let before = files();

    // Only the wait for the peers runs on this runtime's clock.
    tokio::time::pause();
    let why = Node::<Shapes>::open(&cluster.config, cluster.path(2)).await.err().expect("it is refused").to_string();
    assert!(why.contains("is damaged") && why.contains("have not agreed"), "{why}");
    assert!(files() == before);
}
