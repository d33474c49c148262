//! Times an ordinary failover: the leader of a healthy cluster fails, and nothing else does.

use super::clients::Client;
use super::plan::{Fault, FaultKind, Moment, Target};
use super::{faults, health, journal, rules, system};
use paxos_runtime::options::Options;
use std::time::Duration;
use tokio::time::sleep;

/// The clients have begun after this time, and the nodes have measured their links and disks.
const CALM_TIME: Duration = Duration::from_secs(2);
const FAULT_TIME: Duration = Duration::from_secs(3);
/// A poll, an election, a write and the messages between them take this many round trips and syncs.
const ROUNDS: u32 = 6;
/// The time after which a node or the client repeats a write, and a tick of the nodes.
const RETRY_TIME: Duration = Duration::from_millis(300);

pub(super) async fn run(mut client: Client) {
    let cluster = client.cluster;
    let plan = &cluster.plan;
    // A lost packet, or a heartbeat that arrives long after its leader has failed, delays it.
    let is_link_faulty = plan.link.lost_per_mille + plan.link.garbled_datagrams_per_mille > 0;
    if plan.members < 3 || is_link_faulty || plan.features.has_large_values() {
        return;
    }
    sleep(CALM_TIME).await;
    let Some(leader) = cluster.leader() else { return };
    let cut = FaultKind::ISOLATION;
    let kinds =
        [FaultKind::Crash(Moment::Now), FaultKind::PowerCut(Moment::Now), FaultKind::Stop, FaultKind::Pause, cut];
    let kind = *client.random.pick(&kinds);
    let fault = Fault::new(Duration::ZERO, FAULT_TIME, kind, Target::Machine(leader.index));
    let others = Vec::from_iter(cluster.current_members().filter(|member| member.index != leader.index));
    let writer = *client.random.pick(&others);
    let began = system::elapsed();
    let write = async {
        sleep(Duration::from_millis(1)).await;
        client.write_at(writer).await;
        system::elapsed() - began
    };
    let ((), took) = tokio::join!(faults::inject(cluster, &fault), write);

    let election_timeout = Duration::from_millis(Options::default().election_timeout_ms[1]);
    let round = 2 * (plan.link.latency + plan.link.jitter) + plan.commit_time.end;
    journal::count("timed failovers");
    // A leader that stops hands over, so nobody waits for a timeout.
    let waiting = if kind == FaultKind::Stop { Duration::ZERO } else { election_timeout };
    if took > waiting + ROUNDS * round + RETRY_TIME {
        let why =
            format!("after {kind:?}, m{} writes only after {took:?}: {}", writer.index, health::describe(cluster));
        journal::violate(rules::FAILOVER, why);
    }
}
