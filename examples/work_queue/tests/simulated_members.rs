//! Tests changes of the members on a simulated cluster, which must need no real socket.

use paxos_simulation::Cluster;
use std::time::Duration;
use tokio::time::sleep;
use work_queue::WorkQueue;

#[tokio::test(start_paused = true)]
async fn members_are_demoted_and_removed() {
    let cluster = Cluster::<WorkQueue>::start(3).await;
    sleep(Duration::from_secs(5)).await;
    let leader = cluster.leader().await;
    let follower = (leader as u64 + 1) % 3;
    assert_eq!(cluster.handle(leader).demote(follower).await, Ok(()));
    assert_eq!(cluster.handle(leader).remove(follower).await, Ok(()));
}
