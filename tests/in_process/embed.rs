//! Tests nodes that are embedded in an application through `paxos::embed`.

use paxos::embed::{Config, Node, StartError};
use paxos_consensus::kv::{Answer, Command, Kv, Put, Query};
use paxos_harness::until;
use tokio::runtime::Runtime;

#[test]
fn a_node_that_is_dropped_ends_and_can_be_started_again() {
    let runtime = Runtime::new().unwrap();
    let data = tempfile::tempdir().unwrap();
    let config = Config::new("dropped", ["127.0.0.1:0"]);
    let start = || runtime.block_on(Node::<Kv>::start(&config, 0, data.path()));
    let node = start().unwrap();
    let put = Put { key: "k".into(), val: "v".into(), ver: None };
    // A new node listens for its peers before it bootstraps a cluster.
    until("a leader", || runtime.block_on(node.read(Query::Get("k".into()))).ok());
    let written = runtime
        .block_on(async { node.session().await?.write(Command::Write { puts: vec![put], atomic: false }).await });
    assert!(written.is_ok(), "{written:?}");
    assert!(start().is_err(), "its data are in use");
    drop(node);
    let again = until("the node to end", || start().ok());
    let read = runtime.block_on(again.read(Query::Get("k".into())));
    assert!(matches!(&read, Ok(Answer::Entry(entry)) if &*entry.val == "v"), "{read:?}");
    assert_eq!(runtime.block_on(again.stop()), Ok(()));
}

#[tokio::test]
async fn a_start_error_has_the_kind_of_its_cause() {
    let data = tempfile::tempdir().unwrap();
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = Config::new("orders", [taken.local_addr().unwrap().to_string()]);
    assert!(matches!(Node::<Kv>::start(&config, 1, data.path()).await, Err(StartError::Config(_))));
    assert!(matches!(Node::<Kv>::start(&config, 0, data.path()).await, Err(StartError::Listen(_))));
}
