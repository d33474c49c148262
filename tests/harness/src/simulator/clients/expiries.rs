//! Lets a renewal race with the expiry of its lease, and injects a fault at that moment. Faults at
//! random times rarely fall into the few milliseconds in which voters renew and consent.

use super::Client;
use crate::random::Random;
use crate::simulator::plan::{Fault, FaultKind, Moment, Target};
use crate::simulator::{faults, journal, rules};
use crate::workload::grpc::{Failure, LEASE_GRANT, LEASE_KEEP_ALIVE};
use crate::workload::protobuf::message;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const TTL_MS: u64 = 2000;
const TTL: Duration = Duration::from_millis(TTL_MS);
const CALL_TIMEOUT: Duration = Duration::from_millis(700);

/// Runs for as long as the plan has faults, if the plan has this client.
pub(in crate::simulator) async fn run(mut client: Client) {
    let plan = &client.cluster.plan;
    let end = Instant::now() + plan.duration;
    while plan.features.faults_at_expiry && Instant::now() < end {
        if race_once(&mut client).await.is_err() {
            client.pause(100..500).await;
        }
    }
}

fn draw_fault(random: &mut Random) -> Fault {
    let outgoing = random.percent(70);
    let cut = FaultKind::Cut { outgoing, incoming: !outgoing || random.percent(60), only_one_peer: random.percent(40) };
    let kind = *random.pick(&[cut, cut, FaultKind::Pause, FaultKind::DiskHangs, FaultKind::Crash(Moment::Now)]);
    let follower = random.below(4) as usize;
    let targets = [Target::Leader, Target::Follower(follower), Target::LeaderAndFollower(follower), Target::All];
    let at = Duration::from_millis(random.within(TTL_MS - 600..TTL_MS + 200));
    let lasts = Duration::from_millis(*random.pick(&[20, 300, 700, TTL_MS + 500]));
    Fault::new(at, lasts, kind, *random.pick(&targets))
}

/// Renews `lease`. Returns the time until which it must then last, or `None` if it has ended.
async fn renew(client: &mut Client, lease: i64) -> Result<Option<Instant>, Failure> {
    let sent = Instant::now();
    let answer = client.call_any_member(LEASE_KEEP_ALIVE, message().with_number(1, lease), CALL_TIMEOUT).await?;
    Ok((answer.number(3) > 0).then_some(sent + TTL))
}

async fn race_once(client: &mut Client) -> Result<(), Failure> {
    let grant = message().with_number(1, TTL.as_secs() as i64);
    let lease = client.call_any_member(LEASE_GRANT, grant, CALL_TIMEOUT).await?.number(2);
    // The first renewal goes through the log, and the second stays in memory.
    renew(client, lease).await?;
    client.pause(50..300).await;
    let Some(promised) = renew(client, lease).await? else { return Ok(()) };
    let (cluster, fault) = (client.cluster, draw_fault(&mut client.random));
    let race = async {
        sleep_until(promised - Duration::from_millis(500)).await;
        client.pause(0..1000).await;
        let renewed = renew(client, lease).await.ok().flatten();
        journal::count(if renewed.is_some() { "renewals that beat the expiry" } else { "renewals that came too late" });
        check_lasts(client, lease, renewed.unwrap_or(promised)).await;
    };
    tokio::join!(faults::inject(cluster, &fault), race);
    Ok(())
}

/// Checks that no member says before `promised` that the lease has ended.
async fn check_lasts(client: &mut Client, lease: i64, promised: Instant) {
    while Instant::now() < promised {
        let request = message().with_number(1, lease);
        let answer = client.call_any_member("/etcdserverpb.Lease/LeaseTimeToLive", request, CALL_TIMEOUT).await;
        if answer.is_ok_and(|answer| answer.number(3) < 0) && Instant::now() < promised {
            let early = promised - Instant::now();
            return journal::violate(rules::LEASE_LASTS, format_args!("lease {lease} has ended {early:?} early"));
        }
        sleep(Duration::from_millis(50)).await;
    }
}
