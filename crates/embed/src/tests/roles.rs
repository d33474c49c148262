//! Tests learners, moving the leader, and reads at a node that is alone.

use super::cluster::{TestCluster, until_health, until_voters, write};
use super::machine::Shapes;
use crate::{Error, Node, NodeState};

#[tokio::test]
async fn a_learner_neither_votes_nor_leads_until_it_is_promoted() {
    let cluster = TestCluster::new(1);
    let [first] = cluster.start().await;
    let ticket = first.handle().add_learner(&cluster.addresses[1]).await.unwrap();
    assert_eq!(first.handle().add_learner(&cluster.addresses[1]).await.as_ref(), Ok(&ticket));
    let second = Node::<Shapes>::join(&cluster.config, ticket, cluster.path(1)).await.unwrap();
    write(&second, 0..20).await;
    let [a, b] = [&first, &second].map(Node::handle);
    assert_eq!(
        Vec::from_iter(b.members().iter().map(|it| (it.is_voter, it.stays_learner))),
        [(true, false), (false, true)]
    );
    assert_eq!(a.move_leader(Some(1)).await, Err(Error::NotDone("node 1 is not a voter".into())));
    assert!(a.demote(0).await.is_err_and(|error| error.to_string().contains("no voter")));
    for refused in [a.add(&cluster.addresses[1]).await, a.replace(0, &cluster.addresses[1]).await] {
        assert!(refused.is_err_and(|error| error.to_string().contains("node 1 stays a learner")));
    }

    b.promote(1).await.unwrap();
    until_voters(&a, &[0, 1]).await;
    assert!(b.move_leader(Some(1)).await.is_err_and(|error| error.to_string().contains("node 0 leads")));
    assert_eq!(a.move_leader(Some(1)).await, Ok(1));
    until_health(&b, |health| health.state == NodeState::Leading).await;
    assert_eq!(b.status().borrow().role, "leader");
    assert_eq!(b.move_leader(None).await, Ok(0));
    a.demote(1).await.unwrap();
    assert!(a.members()[1].stays_learner);
}

#[tokio::test]
async fn the_successor_of_a_learner_is_a_learner() {
    let cluster = TestCluster::new(1);
    let [first] = cluster.start().await;
    let address = &cluster.addresses[1];
    first.handle().add_learner(address).await.unwrap();
    let ticket = first.handle().replace(1, address).await.unwrap();
    assert_eq!(first.handle().replace(1, address).await.as_ref(), Ok(&ticket));
    let successor = Node::<Shapes>::join(&cluster.config, ticket, cluster.path(2)).await.unwrap();
    write(&successor, 0..5).await;
    let roles = Vec::from_iter(successor.handle().members().iter().map(|it| (it.number, it.stays_learner)));
    assert_eq!(roles, [(0, false), (2, true)]);
}

#[tokio::test]
async fn a_restarted_node_reads_its_stored_state_without_a_majority() {
    let cluster = TestCluster::new(3);
    let nodes: [_; 3] = cluster.start().await;
    write(&nodes[0], 0..31).await;
    for node in nodes {
        node.stop().await.unwrap();
    }
    let node = cluster.open(0).await;
    let handle = node.handle();
    // A node may save that a write is decided only with its next vote, so the last one can be
    // missing.
    assert!(handle.read_local_may_go_back(()).await.unwrap() >= 30);
    node.stop().await.unwrap();
    assert!(handle.read_local_may_go_back(()).await.is_err_and(|error| error.to_string().contains("has ended")));
}

#[tokio::test]
async fn a_node_has_its_stored_status_and_members_as_soon_as_it_is_open() {
    let cluster = TestCluster::new(1);
    let [mut node] = cluster.start().await;
    node.handle().add_learner(&cluster.addresses[1]).await.unwrap();
    write(&node, 0..20).await;
    for _ in 0..10 {
        node.stop().await.unwrap();
        node = cluster.open(0).await;
        assert!(node.status().borrow().decided >= 20);
        assert_eq!(node.handle().members().len(), 2);
    }
}
