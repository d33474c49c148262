// The calls and the edits that `docs/library.md` shows, beyond those of the work queue.

use paxos::embed::{Backup, Config, Error, Handle, Hosted, Node, NodeState, StateMachine, Ticket, Warning};
use paxos_simulation::Cluster;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
struct SecondVersion(BTreeMap<u64, bool>);

impl StateMachine for SecondVersion {
    type Command = u64;
    type Reply = ();
    type Query = ();
    type Answer = usize;

    paxos_embed::snapshot_whole_state!();

    fn highest_level() -> u32 {
        2
    }

    fn command_level(command: &u64) -> u32 {
        if *command > 0 { 2 } else { 0 }
    }

    fn apply(&mut self, command: &u64) {
        self.0.insert(*command, true);
    }

    fn query(&self, (): &()) -> usize {
        self.0.len()
    }
}

impl Hosted for SecondVersion {
    const NAME: &'static str = "work-queue";
    const VERSION: u32 = 1;

    fn probe() {}

    fn brings_values(command: &u64) -> bool {
        *command > 0
    }
}

async fn start(ticket: Ticket) -> Result<()> {
    let config = Config::new("visits", ["10.0.0.1:7100"]).with_tls("{node}.pem", "{node}.key", "ca.pem");
    let mut config = config.with_peer_host(3, "db3");
    config.insecure = true;
    config.options.request_timeout_ms = 10_000;
    config.options.details.resize(1, Default::default());
    config.options.details[0].listen.rpc = Some("0.0.0.0:7100".into());
    Node::<SecondVersion>::join(&config, ticket.to_string().parse()?, "data").await?;
    Node::restore(&config, Backup::<SecondVersion>::of(SecondVersion::default()), "10.0.0.1:7100", "data").await?;
    Ok(())
}

async fn write_and_read(handle: Handle<SecondVersion>) -> Result<()> {
    if let Err(Error::NotDone(_) | Error::Unknown(_)) = handle.write(1).await {
        handle.session().await?.write(1).await?;
    }
    let _: [usize; 2] = [handle.read_local(()).await?, handle.read_local_may_go_back(()).await?];
    let _: Arc<SecondVersion> = handle.state().await?;
    let mut states = handle.states();
    states.changed().await?;
    states.query(()).await?;
    Ok(())
}

async fn follow(handle: Handle<SecondVersion>) -> u64 {
    let health = handle.health().borrow().clone();
    match health.state {
        NodeState::Leading | NodeState::Following(_) | NodeState::NoLeader | NodeState::Paused { .. } => {}
        NodeState::Refused { .. } | NodeState::Removed { .. } | NodeState::Failed { .. } => drop(handle.ended().await),
        _ => {}
    }
    for warning in health.warnings {
        if let Warning::NoSnapshot { .. } | Warning::LogFull { .. } = warning {}
        if let Warning::StoreFull { .. } | Warning::StatesDiffer { .. } = warning {}
    }
    handle.status().borrow().decided
}

async fn change_members(handle: Handle<SecondVersion>) -> Result<()> {
    handle.add_learner("10.0.0.4:7100").await?;
    handle.promote(3).await?;
    handle.demote(3).await?;
    handle.move_leader(Some(1)).await?;
    Ok(())
}

async fn simulate() {
    let mut cluster = Cluster::<SecondVersion>::start_with(3, |config| config.options.tail = 0).await;
    cluster.cut(0, 1);
    cluster.cut_one_way(0, 2);
    cluster.set_latency(Duration::from_millis(50));
    cluster.stop(1).await;
    cluster.add_node().await;
}

fn main() {}
