//! Tests what a node needs from the program around it, and what it leaves to that program.

use super::cluster::{TestCluster, until_voters, write};
use super::machine::{Command, PANICS, Shape, Shapes};
use crate::{Error, Node};
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn nodes_serve_their_peers_while_their_runtimes_are_idle_or_gone() {
    let cluster = TestCluster::new(2);
    let start = |number| Node::<Shapes>::start(&cluster.config, number, cluster.path(number));
    let idle = runtime();
    let first = idle.block_on(start(0)).unwrap();
    let second = runtime().block_on(start(1)).unwrap();
    runtime().block_on(async {
        let mut status = first.status();
        status.wait_for(|status| status.level > 0).await.unwrap();
        // The new member's connections must be accepted, and the leader must promote it.
        let ticket = first.handle().add(&cluster.addresses[2]).await.unwrap();
        let third = Node::<Shapes>::join(&cluster.config, ticket, cluster.path(2)).await.unwrap();
        until_voters(&third.handle(), &[0, 1, 2]).await;
        first.stop().await.unwrap();
        write(&third, 0..1).await;
        second.stop().await.unwrap();
    });
}

#[tokio::test]
async fn a_panic_in_a_query_fails_only_that_read() {
    let cluster = TestCluster::new(1);
    let [node] = cluster.start().await;
    node.write(Command::Put(PANICS, Shape::Empty)).await.unwrap();
    let handle = node.handle();
    for read in [handle.read(()).await, handle.read_local(()).await, handle.read_local_may_go_back(()).await] {
        assert_eq!(read, Err(Error::NotDone("the state machine's `query` panicked: as the state says".into())));
    }
    node.write(Command::Remove(PANICS)).await.unwrap();
    assert_eq!(node.read(()).await, Ok(0));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_child_process_inherits_no_file_of_the_store() {
    let cluster = TestCluster::new(1);
    let [node] = cluster.start().await;
    write(&node, 0..20).await;
    let listing = std::process::Command::new("ls").args(["-l", "/proc/self/fd"]).output().unwrap().stdout;
    let listing = String::from_utf8(listing).unwrap();
    assert!(listing.contains(" 1 -> ") && !listing.contains(cluster.path(0).to_str().unwrap()), "{listing}");
}
