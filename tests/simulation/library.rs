//! Uses [`Cluster`] as the tests of a library's user do.

use paxos_embed::{Hosted, NodeState, StateMachine};
use paxos_simulation::Cluster;
use std::collections::BTreeSet;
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

type TimedAnswer = (Duration, Option<u64>);

/// Lets three clients add 1 during faults. Returns the faults, the answers, and the sum.
fn run_with_random_faults(seed: u64) -> (Vec<String>, Vec<TimedAnswer>, u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let cluster = Cluster::<Sum>::start_seeded(3, seed, |config| config.options.snapshot_every = 16).await;
        let began = Instant::now();
        let lasts = Duration::from_secs(40);
        let client = async |node| {
            let mut answers = Vec::new();
            while began.elapsed() < lasts {
                if let Some(handle) = cluster.try_handle(node) {
                    let answer = cluster.spawn(async move { handle.write(1).await.ok() }).await.unwrap();
                    answers.push((began.elapsed(), answer));
                }
                sleep(Duration::from_millis(100)).await;
            }
            answers
        };
        let (faults, a, b, c) = tokio::join!(cluster.random_faults(lasts), client(0), client(1), client(2));
        sleep(ELECTION_TIME).await;
        let sum = cluster.handle(cluster.leader().await).read(()).await.unwrap();
        (faults, [a, b, c].concat(), sum)
    })
}

#[test]
fn a_seed_repeats_its_faults_and_answers() {
    let runs = [1, 2, 3].map(|seed| {
        let run = run_with_random_faults(seed);
        assert!(run == run_with_random_faults(seed), "seed {seed} does not repeat");
        run
    });
    assert!(runs[0].0 != runs[1].0 && runs[0].1 != runs[1].1);
    for (faults, answers, sum) in runs {
        assert!(["kill", "partition", "pause", "disk"].iter().all(|kind| faults.concat().contains(kind)), "{faults:?}");
        let done = BTreeSet::from_iter(answers.iter().filter_map(|(_, sum)| *sum));
        assert_eq!(done.len(), answers.iter().filter(|(_, sum)| sum.is_some()).count(), "two writes have one sum");
        assert!(done.len() > 50 && done.len() < answers.len(), "{} of {} are done", done.len(), answers.len());
        assert!((done.len()..=answers.len()).contains(&(sum as usize)) && done.last() <= Some(&sum), "{sum}");
    }
}
