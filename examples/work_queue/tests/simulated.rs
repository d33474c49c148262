//! Tests the queue on a simulated cluster, without sockets and without waiting.

use paxos_simulation::Cluster;
use std::time::Duration;
use tokio::time::sleep;
use work_queue::{Command, WorkQueue};

#[tokio::test(start_paused = true)]
async fn jobs_survive_a_cut_and_a_crash() {
    let mut cluster = Cluster::<WorkQueue>::start(3).await;
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    cluster.handle(leader).write(Command::Add("a poster".into())).await.unwrap();

    cluster.isolate(leader);
    sleep(Duration::from_secs(5)).await;
    assert!(cluster.handle(leader).read(()).await.is_err(), "a minority answers no read");
    cluster.handle(other).write(Command::Add("a flyer".into())).await.unwrap();

    cluster.heal();
    cluster.crash(other).await;
    sleep(Duration::from_secs(60)).await;
    cluster.restart(other).await;
    assert_eq!(cluster.handle(other).read(()).await, Ok(2));
}
