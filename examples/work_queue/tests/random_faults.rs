//! Tests the queue under random faults, which a seed repeats.

use paxos_simulation::Cluster;
use std::time::Duration;
use tokio::time::sleep;
use work_queue::{Command, WorkQueue};

#[tokio::test(start_paused = true)]
async fn random_faults_lose_no_job() {
    let cluster = Cluster::<WorkQueue>::start(3).await;
    let client = async {
        let mut added = 0;
        for job in 0..100 {
            if let Some(handle) = cluster.try_handle(job % 3) {
                added += u64::from(handle.write(Command::Add(format!("job {job}"))).await.is_ok());
            }
            sleep(Duration::from_millis(300)).await;
        }
        added
    };
    let (faults, added) = tokio::join!(cluster.random_faults(Duration::from_secs(30)), client);
    sleep(Duration::from_secs(10)).await;
    let jobs = cluster.handle(0).read(()).await.unwrap();
    assert!(jobs >= added, "{jobs} of {added} jobs are left after {faults:#?}");
}
