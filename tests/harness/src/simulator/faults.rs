//! Injects the faults of a plan. Faults may overlap, also at one member.

use super::cluster::{Cluster, Member, MemberState, lock};
use super::disk::{self, SyncFault};
use super::plan::{Fault, FaultKind, Target};
use super::{journal, system};
use futures_util::future::join_all;
use paxos_simulation::Link;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a fault waits for the sync at which it is to strike.
const SYNC_WAIT_TIME: Duration = Duration::from_millis(300);
/// How long a node may take to exit after a failed sync.
const EXIT_TIME: Duration = Duration::from_secs(10);

/// Injects all faults of the plan, and returns when the last has ended.
pub(super) async fn inject_all(cluster: &'static Cluster) {
    join_all(cluster.plan.faults.iter().map(|fault| inject(cluster, fault))).await;
}

async fn inject(cluster: &Cluster, fault: &Fault) {
    sleep(fault.at).await;
    let targets = resolve(cluster, fault.target);
    let names = Vec::from_iter(targets.iter().map(|member| format!("m{}", member.index))).join(" ");
    let kind = format!("{:?}", fault.kind);
    journal::note(format_args!("FAULT at {names} for {:?}: {kind}", fault.lasts));
    journal::count(&format!("faults: {}", kind.split(' ').next().unwrap_or_default()));
    cluster.record_disturbance();
    match fault.kind {
        FaultKind::Cut { outgoing, incoming, only_one_peer } => {
            let is_other = |other: &&Member| targets.len() > 2 || targets.iter().all(|it| it.index != other.index);
            let others = cluster.members.iter().filter(is_other).filter(|it| !only_one_peer || it.is_current());
            let others = Vec::from_iter(others.take(if only_one_peer { 1 } else { usize::MAX }));
            let pairs = || targets.iter().flat_map(|target| others.iter().map(|other| (target.index, other.index)));
            let reversed = pairs().map(|(target, other)| (other, target));
            let links = Vec::from_iter(pairs().filter(|_| outgoing).chain(reversed.filter(|_| incoming)));
            cut(cluster, &links, fault.lasts).await;
        }
        _ => drop(join_all(targets.iter().map(|member| inject_at(cluster, member, fault))).await),
    }
    journal::note(format_args!("END of the fault at {names}: {kind}"));
    cluster.record_disturbance();
}

fn resolve(cluster: &Cluster, target: Target) -> Vec<&Member> {
    let leader = cluster.leader().or(cluster.current_members().next());
    let is_follower = |member: &&Member| leader.is_none_or(|leader| leader.index != member.index);
    let followers = Vec::from_iter(cluster.current_members().filter(is_follower));
    let follower = |position: usize| followers.get(position % followers.len().max(1)).copied();
    match target {
        Target::Leader => Vec::from_iter(leader),
        Target::Follower(position) => Vec::from_iter(follower(position).or(leader)),
        Target::LeaderAndFollower(position) => leader.into_iter().chain(follower(position)).collect(),
        Target::All => cluster.current_members().collect(),
    }
}

/// Cuts `links`, each from one machine to another, for the time `lasts`.
async fn cut(cluster: &Cluster, links: &[(usize, usize)], lasts: Duration) {
    let change_counts = |change: i32| {
        for &(from, to) in links {
            let mut cuts = lock(&cluster.cuts);
            let count = cuts.entry((from, to)).or_default();
            *count = count.strict_add_signed(change);
            let [from, to] = [from, to].map(|index| cluster.members[index].machine.address());
            cluster.network.set_cut(from, to, *count > 0);
        }
    };
    change_counts(1);
    sleep(lasts).await;
    change_counts(-1);
}

/// Counts a fault in `counter` for the time `lasts`. Returns whether it was the last of its kind at
/// this member.
async fn hold(member: &Member, counter: fn(&mut MemberState) -> &mut u32, lasts: Duration) -> bool {
    *counter(&mut member.state()) += 1;
    sleep(lasts).await;
    let mut state = member.state();
    *counter(&mut state) -= 1;
    *counter(&mut state) == 0
}

/// Lets `fault` strike at the next sync, if there is one soon.
async fn strike_at_sync(member: &Member, fault: SyncFault) {
    disk::set_next_sync(&member.machine, Some(fault));
    sleep(SYNC_WAIT_TIME).await;
    disk::set_next_sync(&member.machine, None);
}

async fn inject_at(cluster: &Cluster, member: &Member, &Fault { kind, lasts, .. }: &Fault) {
    let machine = &member.machine;
    match kind {
        FaultKind::Crash { at_sync } | FaultKind::PowerCut { at_sync } => {
            let loses_power = matches!(kind, FaultKind::PowerCut { .. });
            member.begin_outage();
            if at_sync {
                strike_at_sync(member, if loses_power { SyncFault::PowerCut } else { SyncFault::Kill }).await;
            }
            match (machine.is_running(), loses_power) {
                (true, true) => disk::cut_power(machine),
                (true, false) => machine.kill(),
                (false, _) => {}
            }
            sleep(lasts).await;
            member.end_outage();
        }
        FaultKind::Stop => {
            member.begin_outage();
            member.state().terminate.take().into_iter().for_each(|terminate| _ = terminate.send(()));
            sleep(lasts).await;
            member.end_outage();
        }
        FaultKind::Pause => {
            machine.pause();
            if hold(member, |state| &mut state.pauses, lasts).await {
                member.state().interrupted_at = system::elapsed();
                machine.resume();
            }
        }
        FaultKind::SlowLink { latency_ms, bytes_per_second, lost_per_mille } => {
            let latency = Duration::from_millis(latency_ms);
            set_links(cluster, member, Some(Link { latency, bytes_per_second, lost_per_mille, ..cluster.plan.link }));
            if hold(member, |state| &mut state.slow_links, lasts).await {
                set_links(cluster, member, None);
            }
        }
        FaultKind::SlowDisk { commit_ms } => {
            let commit_time = Duration::from_millis(commit_ms);
            machine.change_disk(|disk| disk.commit_time = commit_time / 2..commit_time);
            if hold(member, |state| &mut state.slow_disks, lasts).await {
                machine.change_disk(|disk| disk.commit_time = cluster.plan.commit_time.clone());
            }
        }
        FaultKind::DiskHangs => {
            machine.change_disk(|disk| disk.hangs_until = disk.hangs_until.max(Some(Instant::now() + lasts)));
            hold(member, |state| &mut state.broken_disks, lasts).await;
        }
        FaultKind::FullDisk { free_bytes } => {
            let capacity = machine.used_bytes() + free_bytes;
            machine.change_disk(|disk| disk.capacity_bytes = Some(capacity));
            hold(member, |state| &mut state.broken_disks, lasts).await;
            machine.change_disk(|disk| disk.capacity_bytes = None);
        }
        FaultKind::SyncFails => {
            let exits = hold(member, |state| &mut state.broken_disks, EXIT_TIME);
            tokio::join!(exits, strike_at_sync(member, SyncFault::Error));
        }
        FaultKind::Cut { .. } => unreachable!("a cut concerns several members at once"),
    }
}

/// Sets both directions of the links between `member` and all others.
fn set_links(cluster: &Cluster, member: &Member, link: Option<Link>) {
    for other in &cluster.members {
        cluster.network.set_link(member.machine.address(), other.machine.address(), link);
        cluster.network.set_link(other.machine.address(), member.machine.address(), link);
    }
}
