//! Opens what the library of commit `cb1b2054` has stored, in the formats 6 and 7.

#[path = "../../../../tests/released/embedded/readings.rs"]
mod readings;

use super::cluster::within_timeout;
use super::damage::zero_last_record;
use paxos_embed::{Backup, Config, Node};
use paxos_harness::programs::workspace;
use paxos_runtime::storage::identity::FORMAT;
use paxos_runtime::storage::identity_in;
use readings::{Command, Content, Readings};
use serde_json::{Value, from_value};
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, process};

/// An unpacked archive.
struct Archive {
    directory: tempfile::TempDir,
    config: Config,
    expected: Value,
}

impl Archive {
    fn unpack(name: &str) -> Archive {
        let directory = tempfile::tempdir().unwrap();
        let file = workspace().join(format!("tests/data/released/cb1b2054/{name}.tar.xz"));
        assert!(process::Command::new("tar").arg("xf").arg(file).current_dir(&directory).status().unwrap().success());
        let expected: Value =
            serde_json::from_slice(&fs::read(directory.path().join("expected.json")).unwrap()).unwrap();
        let mut config = Config::new("released", from_value::<Vec<String>>(expected["addresses"].clone()).unwrap());
        config.options.snapshot_every = 16;
        config.options.tail = 4;
        config.options.store_max_mib = 64;
        Archive { directory, config, expected }
    }

    fn data(&self, number: usize) -> PathBuf {
        self.directory.path().join(format!("data/{number}"))
    }

    fn content(&self, field: &str) -> Content {
        from_value(self.expected[field].clone()).unwrap()
    }

    /// Opens all nodes, and checks that each has every reading and a converted store.
    async fn assert_opens_whole<const LEVEL: u32>(&self) {
        let mut nodes = Vec::new();
        for number in 0..self.config.addresses.len() {
            nodes.push(Node::<Readings<LEVEL>>::open(&self.config, self.data(number)).await.unwrap());
        }
        for node in &nodes {
            assert!(read(node).await == self.content("readings"));
        }
        for (number, node) in nodes.into_iter().enumerate() {
            node.stop().await.unwrap();
            let identity = identity_in(&self.data(number)).unwrap();
            assert_eq!((identity.format, identity.level), (FORMAT, LEVEL));
        }
    }

    async fn assert_restores_whole<const LEVEL: u32>(&self) {
        let backup = Backup::<Readings<LEVEL>>::load(self.directory.path().join("readings.backup")).unwrap();
        let node = Node::restore(&self.config, backup, "127.0.0.1:0", self.data(9)).await.unwrap();
        assert!(read(&node).await == self.content("backup"));
    }

    /// Returns why the machine of level 1 does not open the store, which must stay as it is.
    async fn refusal_at_level_1(&self) -> String {
        let files = || ["data.mdb", "journal"].map(|file| fs::read(self.data(0).join(file)).unwrap());
        let before = files();
        let refused = Node::<Readings<1>>::open(&self.config, self.data(0)).await.err().expect("it is refused");
        assert!(files() == before);
        refused.to_string()
    }
}

async fn read<const LEVEL: u32>(node: &Node<Readings<LEVEL>>) -> Content {
    within_timeout(async {
        loop {
            match node.read(()).await {
                Ok(content) => return content,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    })
    .await
}

#[tokio::test]
async fn a_store_and_a_backup_of_level_1_open_whole() {
    let archive = Archive::unpack("embedded-level-1");
    archive.assert_opens_whole::<1>().await;
    archive.assert_opens_whole::<1>().await;
    archive.assert_restores_whole::<1>().await;
}

#[tokio::test]
async fn a_store_and_a_backup_of_level_2_open_whole_but_not_with_an_older_machine() {
    let archive = Archive::unpack("embedded-level-2");
    assert!(archive.refusal_at_level_1().await.contains("is at feature level 2"));
    archive.assert_opens_whole::<2>().await;
    assert!(archive.refusal_at_level_1().await.contains("is at feature level 2"));
    archive.assert_opens_whole::<2>().await;
    archive.assert_restores_whole::<2>().await;
}

#[tokio::test]
async fn a_converted_store_keeps_the_older_machine_out_once_its_level_has_risen() {
    let archive = Archive::unpack("embedded-level-1");
    let node = Node::<Readings<2>>::open(&archive.config, archive.data(0)).await.unwrap();
    within_timeout(node.status().wait_for(|status| status.level == 2)).await.unwrap();
    node.write(Command::Halve("last".into())).await.unwrap();
    node.stop().await.unwrap();
    assert!(archive.refusal_at_level_1().await.contains("is at feature level 2"));
}

#[tokio::test]
async fn members_of_level_1_that_are_far_behind_are_converted_and_catch_up() {
    Archive::unpack("embedded-level-1-lagging").assert_opens_whole::<1>().await;
}

#[tokio::test]
async fn members_of_level_2_that_are_far_behind_are_converted_and_catch_up() {
    Archive::unpack("embedded-level-2-lagging").assert_opens_whole::<2>().await;
}

#[tokio::test]
async fn a_conversion_does_not_hide_a_zeroed_last_record() {
    let archive = Archive::unpack("embedded-level-1");
    zero_last_record(&archive.data(0));
    assert!(archive.refusal_at_level_1().await.contains("is damaged"));
}
