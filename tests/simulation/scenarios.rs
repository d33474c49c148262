//! Regression tests for bugs that need a whole cluster, and a particular load or network.

#![allow(clippy::disallowed_methods, reason = "the clients run on no simulated machine")]

use paxos_embed::{Error, Handle, Hosted, Session, StateMachine};
use paxos_simulation::Cluster;
use stateright::actor::Id;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

/// The number of writes that were applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Counter(u64);

impl StateMachine for Counter {
    /// Padding, which gives a write its size.
    type Command = String;
    type Reply = u64;
    type Query = ();
    type Answer = u64;
    type Place = ();
    type Item = u64;

    fn apply(&mut self, _: &String) -> u64 {
        self.0 += 1;
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn items(&self, after: Option<&()>) -> impl Iterator<Item = ((), u64)> {
        after.is_none().then_some(((), self.0)).into_iter()
    }

    fn put(&mut self, (): (), count: u64) {
        self.0 = count;
    }
}

impl Hosted for Counter {
    const NAME: &'static str = "counter";
}

/// Writes once per `period`, until the task is aborted.
async fn write_steadily(node: Handle<Counter>, period: Duration) {
    let mut ticks = interval(period);
    loop {
        ticks.tick().await;
        node.write(String::new()).await.expect("a write of the steady load should succeed");
    }
}

/// Waits until `node` has applied the change that makes `member` a voter.
async fn wait_until_voter(node: &Handle<Counter>, member: usize) {
    let mut states = node.states();
    while !node.members().iter().any(|it| it.number == member as u64 && it.is_voter) {
        states.changed().await.expect("the node should keep running");
    }
}

/// A learner's report of its progress is at least a round trip old when it reaches the leader. The
/// slots that the leader has proposed in that time must not count as the learner's lag.
#[tokio::test(start_paused = true)]
async fn a_distant_learner_is_promoted_under_steady_load() {
    const LATENCY: Duration = Duration::from_millis(100);
    // Each write takes a slot of its own, so the log grows by 100 slots per round trip. That is
    // more than the horizon, which is 64 slots whatever the option `window` says.
    const WRITERS: usize = 20;
    const WRITE_PERIOD: Duration = Duration::from_millis(40);
    const PROMOTION_TIMEOUT: Duration = Duration::from_secs(15);

    // A single voter needs no network to decide, so the latency does not slow the load.
    let mut cluster = Cluster::<Counter>::start_with(1, |config| config.options.batch_max = 1).await;
    cluster.set_latency(LATENCY);
    let leader = cluster.handle(0);
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        writers.spawn(write_steadily(leader.clone(), WRITE_PERIOD));
    }

    let added = cluster.add_node().await;
    let promoted = timeout(PROMOTION_TIMEOUT, wait_until_voter(&leader, added)).await;

    assert!(writers.try_join_next().is_none(), "the load should have continued all the time");
    promoted.expect("a learner that keeps up should be promoted while the load continues");
}

/// Opens as many sessions as a cluster keeps, which evicts those of all idle nodes. Keep the
/// result: dropping a session submits a write.
async fn fill_session_table(node: &Handle<Counter>) -> Vec<Session<Counter>> {
    // The default of the setting `sessions_max`, which the library cannot change.
    const SESSIONS_MAX: usize = 4096;
    // Concurrent requests share a slot, which saves snapshots and disk commits.
    const CONCURRENT_REQUESTS: usize = 256;

    let mut sessions = Vec::new();
    while sessions.len() < SESSIONS_MAX {
        let mut requests = JoinSet::new();
        for _ in 0..CONCURRENT_REQUESTS {
            let node = node.clone();
            requests.spawn(async move { node.session().await });
        }
        while let Some(opened) = requests.join_next().await {
            sessions.push(opened.unwrap().expect("a session should open"));
        }
    }
    sessions
}

/// Waits until `node` has applied all that is decided.
async fn catch_up(node: &Handle<Counter>) {
    let read = async {
        while node.read(()).await.is_err() {
            // A read can fail at once, and the simulated clock advances only while all tasks wait.
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), read).await.expect("the node should catch up");
}

/// A node usually learns that its session has ended when it applies the entry with its rejected
/// write. A node that receives only snapshots must learn it from a snapshot.
#[tokio::test(start_paused = true)]
async fn a_node_that_receives_only_snapshots_replaces_its_evicted_session() {
    const STARTUP_TIME: Duration = Duration::from_secs(5);

    // Every entry is truncated as soon as it is applied, so no node can fetch one.
    let cluster = Cluster::<Counter>::start_with(3, |config| {
        config.options.snapshot_every = 1;
        config.options.tail = 0;
    })
    .await;
    // A new node submits writes of its own, and one of them could find the session's end before
    // this test does. The library does not report when they are done.
    sleep(STARTUP_TIME).await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    let node = cluster.handle(lagging);
    assert_eq!(node.write(String::new()).await, Ok(1), "this write runs in the node's own session");

    cluster.isolate(lagging);
    let _sessions = fill_session_table(&cluster.handle(leader)).await;
    // Without a link to the leader, the node receives no proposals. It forwards its writes through
    // the other follower, and receives that follower's snapshots.
    cluster.heal();
    cluster.cut(leader, lagging);

    // Catch up before each write. During a transfer the sender keeps its log, so the node could
    // receive the write's entry after all.
    catch_up(&node).await;
    let first = node.write(String::new()).await;
    assert!(matches!(first, Err(Error::Unknown(_))), "a snapshot cannot show the outcome of this write: {first:?}");

    catch_up(&node).await;
    assert_eq!(node.write(String::new()).await, Ok(2), "the node should have opened a new session");
}

/// When its disk works again, a leader sends the heartbeats that have waited for it, and then steps
/// down. Its follower must not wait long for that leader, although the last sync was very slow.
#[tokio::test(start_paused = true)]
async fn two_nodes_elect_a_leader_soon_after_the_disk_of_the_old_one_has_hung() {
    const HANG_TIME: Duration = Duration::from_secs(20);
    const RECOVERY_TIME: Duration = Duration::from_secs(3);

    let cluster = Cluster::<Counter>::start(2).await;
    let mut clients = JoinSet::new();
    for node in [0, 1] {
        clients.spawn(keep_asking(cluster.handle(node)));
    }
    // Each lost leader makes the follower more patient.
    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.hang_disk(leader, HANG_TIME);
        sleep(HANG_TIME + RECOVERY_TIME).await;

        let read = timeout(Duration::from_millis(500), cluster.handle(1 - leader).read(())).await;
        assert!(matches!(read, Ok(Ok(_))), "the cluster should have a leader again: {read:?}");
    }
}

/// Writes and reads without waiting for the answers, until the task is aborted.
async fn keep_asking(node: Handle<Counter>) {
    let mut requests = JoinSet::new();
    loop {
        let node = node.clone();
        requests.spawn(async move { drop(tokio::join!(node.write(String::new()), node.read(()))) });
        sleep(Duration::from_millis(30)).await;
    }
}

/// A way in which a member can be far behind: it has missed `writes` writes of `bytes` bytes each.
#[derive(Clone, Copy, Debug)]
struct Lag {
    writes: usize,
    bytes: usize,
}

const MANY_SLOTS: Lag = Lag { writes: 70, bytes: 0 };
const MANY_BYTES: Lag = Lag { writes: 2, bytes: 100_000 };
/// The longest election timeout, and some time for the election itself.
const FAILOVER_TIME_MAX: Duration = Duration::from_millis(700);
/// Without the preference, a lagging member wins about every second election.
const ELECTIONS: usize = 6;

/// Isolates the members `lagging` once they have caught up, and lets them miss some writes.
async fn leave_behind(cluster: &Cluster<Counter>, lagging: &[usize], lag: Lag) {
    for member in lagging {
        catch_up(&cluster.handle(*member)).await;
        cluster.isolate(*member);
    }
    let leader = cluster.handle(cluster.leader().await);
    for _ in 0..lag.writes {
        leader.write("x".repeat(lag.bytes)).await.expect("the other members should be a quorum");
    }
}

/// Restores all links except those of the crashed `leader`. Its connections still hold the writes
/// that the lagging members have missed, and would deliver them.
fn reconnect_all_but(cluster: &Cluster<Counter>, leader: usize) {
    cluster.heal();
    cluster.isolate(leader);
}

/// Waits until `node` begins a ballot. Returns how many decided slots it has received meanwhile.
async fn slots_fetched_before_own_ballot(node: Handle<Counter>) -> u64 {
    let mut status = node.status();
    let before = status.borrow().clone();
    let owner = Id::from(node.number() as usize);
    let begun = status.wait_for(|now| now.ballot > before.ballot && now.ballot.node == owner).await;
    begun.expect("the node should keep running").decided - before.decided
}

/// The leader dies while a member is cut off. That member is already asking for pre-votes when it
/// returns, and has not heard how far the others are.
///
/// About once in a thousand elections, the member fetches what it lacks before any ballot begins.
/// Only then may it win, and only once in this test.
async fn fail_over_beside_returning_member(mut cluster: Cluster<Counter>, lag: Lag) {
    let mut wins_of_lagging = 0;
    for _ in 0..16 {
        let leader = cluster.leader().await;
        let [current, lagging] = [1, 2].map(|offset| (leader + offset) % 3);
        leave_behind(&cluster, &[lagging], lag).await;
        catch_up(&cluster.handle(current)).await;
        cluster.crash(leader).await;
        sleep(FAILOVER_TIME_MAX).await;
        let fetched = tokio::spawn(slots_fetched_before_own_ballot(cluster.handle(lagging)));
        reconnect_all_but(&cluster, leader);

        let winner = cluster.leader().await;
        if winner == current {
            fetched.abort();
        } else {
            assert!(fetched.await.unwrap() > 0, "a member that has missed {lag:?} has won without catching up");
            wins_of_lagging += 1;
            assert_eq!(wins_of_lagging, 1, "a member that has missed {lag:?} has won a second time");
        }
        catch_up(&cluster.handle(lagging)).await;
        cluster.handle(lagging).write(String::new()).await.expect("writes should resume");
        assert_eq!(cluster.leader().await, winner, "the leader should stay while its follower catches up");
        cluster.heal();
        cluster.restart(leader).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_many_slots_or_bytes_loses_the_election() {
    for lag in [MANY_SLOTS, MANY_BYTES] {
        fail_over_beside_returning_member(Cluster::start(3).await, lag).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_needs_a_snapshot_loses_the_election() {
    let cluster = Cluster::start_with(3, |config| {
        config.options.snapshot_every = 4;
        config.options.tail = 0;
    });
    fail_over_beside_returning_member(cluster.await, Lag { writes: 8, bytes: 0 }).await;
}

#[tokio::test(start_paused = true)]
async fn two_lagging_members_of_five_lose_the_election_after_all_have_stopped() {
    let mut cluster = Cluster::<Counter>::start(5).await;
    for _ in 0..ELECTIONS {
        let leader = cluster.leader().await;
        let [other, current, first, second] = [1, 2, 3, 4].map(|offset| (leader + offset) % 5);
        leave_behind(&cluster, &[first, second], MANY_BYTES).await;
        for node in 0..5 {
            cluster.crash(node).await;
        }
        cluster.heal();
        // The time without a quorum must not count towards the preference's time limit.
        cluster.restart(first).await;
        cluster.restart(current).await;
        sleep(4 * FAILOVER_TIME_MAX).await;
        cluster.restart(second).await;

        assert_eq!(cluster.leader().await, current);
        cluster.restart(leader).await;
        cluster.restart(other).await;
    }
}

/// The member that is up to date reaches only one other, so it cannot win.
#[tokio::test(start_paused = true)]
async fn a_lagging_member_wins_when_the_preference_has_run_out() {
    const PREFERENCE_TIME: Duration = Duration::from_millis(3 * 600);

    let mut cluster = Cluster::<Counter>::start(5).await;
    let leader = cluster.leader().await;
    let [other, current, connected, remote] = [1, 2, 3, 4].map(|offset| (leader + offset) % 5);
    leave_behind(&cluster, &[connected, remote], MANY_SLOTS).await;
    cluster.crash(leader).await;
    cluster.crash(other).await;
    reconnect_all_but(&cluster, leader);
    cluster.cut(current, remote);
    let start = Instant::now();

    assert_eq!(cluster.leader().await, connected);
    let waited = start.elapsed();
    assert!((PREFERENCE_TIME..PREFERENCE_TIME + 2 * FAILOVER_TIME_MAX).contains(&waited), "{waited:?}");
    cluster.handle(remote).write(String::new()).await.expect("writes should resume");
}

/// Under load one follower is often a little ahead of the other. That must cost no time.
#[tokio::test(start_paused = true)]
async fn an_ordinary_failover_takes_one_election_timeout() {
    let mut cluster = Cluster::<Counter>::start(3).await;
    for _ in 0..ELECTIONS {
        let leader = cluster.leader().await;
        for node in 0..3 {
            catch_up(&cluster.handle(node)).await;
        }
        // The last write reaches only one follower.
        cluster.cut(leader, (leader + 1) % 3);
        cluster.handle(leader).write("x".repeat(MANY_BYTES.bytes)).await.expect("two members are a quorum");
        cluster.crash(leader).await;
        let start = Instant::now();

        cluster.leader().await;
        assert!(start.elapsed() < FAILOVER_TIME_MAX, "{:?}", start.elapsed());
        cluster.heal();
        cluster.restart(leader).await;
    }
}
