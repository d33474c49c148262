//! Uses [`Cluster`] as the tests of a library's user do.

use paxos_embed::{Hosted, NodeState, StateMachine};
use paxos_simulation::Cluster;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The sum of all numbers that were written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;
    type Place = ();
    type Item = u64;

    fn apply(&mut self, number: &u64) -> u64 {
        self.0 += number;
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn items(&self, after: Option<&()>) -> impl Iterator<Item = ((), u64)> {
        after.is_none().then_some(((), self.0)).into_iter()
    }

    fn put(&mut self, (): (), sum: u64) {
        self.0 = sum;
    }
}

impl Hosted for Sum {
    const NAME: &'static str = "sum";
}

const ELECTION_TIME: Duration = Duration::from_secs(5);

fn alive_tasks() -> usize {
    tokio::runtime::Handle::current().metrics().num_alive_tasks()
}

#[tokio::test(start_paused = true)]
async fn the_majority_goes_on_while_the_leader_is_cut_off() {
    let cluster = Cluster::<Sum>::start(3).await;
    let old = cluster.leader().await;
    assert_eq!(cluster.handle(old).write(1).await, Ok(1));
    // A node's first local read needs a majority.
    assert_eq!(cluster.handle(old).read_local(()).await, Ok(1));
    cluster.isolate(old);
    sleep(ELECTION_TIME).await;
    let new = cluster.leader().await;
    assert_ne!(new, old);
    assert_eq!(cluster.handle(new).write(2).await, Ok(3));
    assert!(cluster.handle(old).read(()).await.is_err());
    assert_eq!(cluster.handle(old).read_local(()).await, Ok(1));

    cluster.heal();
    sleep(ELECTION_TIME).await;
    assert_eq!(cluster.handle(old).read(()).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_send_is_replaced() {
    let cluster = Cluster::<Sum>::start(3).await;
    let old = cluster.leader().await;
    (0..3).for_each(|other| cluster.cut_one_way(old, other));
    sleep(ELECTION_TIME).await;
    let new = cluster.leader().await;
    assert_eq!(cluster.handle(new).write(1).await, Ok(1));
    assert_eq!(cluster.handle(old).health().borrow().state, NodeState::Following(new as u64), "it still receives");
}

#[tokio::test(start_paused = true)]
async fn writes_survive_crashes_of_all_nodes_and_no_task_does() {
    let mut cluster = Cluster::<Sum>::start_with(3, |config| config.options.snapshot_every = 8).await;
    for round in 1..=3 {
        let stale = cluster.handle(0);
        for _ in 0..10 {
            stale.write(1).await.unwrap();
        }
        for node in 0..3 {
            cluster.crash(node).await;
        }
        assert!(stale.write(100).await.is_err());
        sleep(ELECTION_TIME).await;
        assert_eq!(alive_tasks(), 0);
        for node in 0..3 {
            cluster.restart(node).await;
        }
        assert_eq!(cluster.handle(2).read(()).await, Ok(10 * round));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_hands_over_and_an_added_node_votes() {
    let mut cluster = Cluster::<Sum>::start(3).await;
    cluster.handle(0).write(1).await.unwrap();
    let added = cluster.add_node().await;
    sleep(ELECTION_TIME).await;
    assert!(cluster.handle(added).members().iter().all(|member| member.is_voter));

    let old = cluster.leader().await;
    let began = Instant::now();
    cluster.stop(old).await;
    let new = cluster.leader().await;
    assert_eq!(cluster.handle(new).write(1).await, Ok(2));
    assert!(began.elapsed() < Duration::from_millis(250), "an election timeout would take longer");
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_a_round_trip() {
    let cluster = Cluster::<Sum>::start(3).await;
    cluster.set_latency(Duration::from_millis(40));
    sleep(ELECTION_TIME).await;
    let leader = cluster.handle(cluster.leader().await);
    leader.write(1).await.unwrap();
    let began = Instant::now();
    leader.write(1).await.unwrap();
    assert!((80..160).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_single_node_needs_no_real_time_to_start() {
    let cluster = Cluster::<Sum>::start(1).await;
    assert_eq!(cluster.handle(0).write(1).await, Ok(1));
    sleep(Duration::from_secs(600)).await;
    assert_eq!(cluster.handle(0).write(1).await, Ok(2));
}
