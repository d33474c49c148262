//! Tests nodes that are embedded in an application through `paxos::embed`.

use paxos::embed::{Config, Hosted, Node, StartError, StateMachine};
use paxos_harness::until;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Register(u64);

impl StateMachine for Register {
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = u64;

    paxos::embed::snapshot_whole_state!();

    fn apply(&mut self, value: &u64) {
        self.0 = *value;
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }
}

impl Hosted for Register {
    const NAME: &'static str = "register";
}

#[test]
fn a_node_that_is_dropped_ends_and_can_be_started_again() {
    let runtime = Runtime::new().unwrap();
    let data = tempfile::tempdir().unwrap();
    let config = Config::new("dropped", ["127.0.0.1:0"]);
    let start = || runtime.block_on(Node::<Register>::start(&config, 0, data.path()));
    let node = start().unwrap();
    // A new node listens for its peers before it bootstraps a cluster.
    until("a leader", || runtime.block_on(node.read(())).ok());
    let written = runtime.block_on(async { node.session().await?.write(7).await });
    assert!(written.is_ok(), "{written:?}");
    assert!(start().is_err(), "its data are in use");
    drop(node);
    let again = until("the node to end", || start().ok());
    assert_eq!(runtime.block_on(again.read(())), Ok(7));
    assert_eq!(runtime.block_on(again.stop()), Ok(()));
}

#[tokio::test]
async fn a_start_error_has_the_kind_of_its_cause() {
    let data = tempfile::tempdir().unwrap();
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = Config::new("orders", [taken.local_addr().unwrap().to_string()]);
    assert!(matches!(Node::<Register>::start(&config, 1, data.path()).await, Err(StartError::Config(_))));
    assert!(matches!(Node::<Register>::start(&config, 0, data.path()).await, Err(StartError::Listen(_))));
}
