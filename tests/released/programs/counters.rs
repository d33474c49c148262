// From the documentation of `paxos-embed`.

use paxos_embed::{Config, Hosted, Node, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Counters(BTreeMap<String, u64>);

impl StateMachine for Counters {
    type Command = String; // Count this name.
    type Reply = u64;
    type Query = String;
    type Answer = u64;

    // For a state beyond a few MiB, implement `items` and `put` instead.
    paxos_embed::snapshot_whole_state!();

    fn apply(&mut self, name: &String) -> u64 {
        *self.0.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1)
    }
    fn query(&self, name: &String) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

impl Hosted for Counters {
    const NAME: &'static str = "counters";
    fn probe() -> String {
        String::new() // Any cheap query.
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // One node, on any free port. For three, list three addresses, and start
    // the numbers 0, 1 and 2, each with its own directory.
    let (config, data) = (Config::new("visits", ["127.0.0.1:0"]), tempfile::tempdir()?);
    let node = Node::<Counters>::start(&config, 0, data.path()).await?;

    let handle = node.handle(); // Clone it for each task.
    assert_eq!(handle.write("home".into()).await?, 1);
    assert_eq!(handle.read("home".into()).await?, 1); // Linearizable, at any node.
    Ok(node.stop().await?)
}
