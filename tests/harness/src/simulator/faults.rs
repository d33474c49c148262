//! Injects the faults of a plan. Faults may overlap, also at one member.

use super::cluster::{Cluster, Member, MemberState};
use super::disk::{self, SyncFault};
use super::plan::{Fault, FaultKind, Moment, Target};
use super::{journal, system};
use crate::random::Random;
use futures_util::future::join_all;
use paxos_simulation::Link;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a rotation waits for the next leader.
const ELECTION_WAIT_TIME: Duration = Duration::from_secs(3);
/// How long a fault waits for the sync or the answer at which it is to strike.
const MOMENT_WAIT_TIME: Duration = Duration::from_millis(300);
/// How long a node may take to exit after a failed sync.
const EXIT_TIME: Duration = Duration::from_secs(10);

/// Injects all faults of the plan, and returns when the last has ended.
pub(super) async fn inject_all(cluster: &'static Cluster) {
    join_all(cluster.plan.faults.iter().map(|fault| inject(cluster, fault))).await;
}

/// Waits until `fault` is due, injects it, and ends it.
pub(super) async fn inject(cluster: &Cluster, fault: &Fault) {
    sleep(fault.at).await;
    let targets = resolve(cluster, fault.target);
    let names = Vec::from_iter(targets.iter().map(|member| format!("m{}", member.index))).join(" ");
    let kind = format!("{:?}", fault.kind);
    journal::note(format_args!("FAULT at {names} for {:?}: {kind}", fault.lasts));
    journal::count(&format!("faults: {}", kind.split([' ', '(']).next().unwrap_or_default()));
    cluster.record_disturbance();
    tokio::join!(hold_fault(cluster, fault, &targets), restart_during(cluster, fault, &targets));
    journal::note(format_args!("END of the fault at {names}: {kind}"));
    cluster.record_disturbance();
}

async fn restart_during(cluster: &Cluster, fault: &Fault, targets: &[&Member]) {
    let mut random = Random::new(cluster.plan.seed, 300 + fault.at.as_millis() as u64);
    // A restart would only end a pause. So a peer restarts instead, and the paused member then
    // finds the messages of several of its runs.
    let peer = cluster.current_members().find(|member| targets.iter().all(|target| target.index != member.index));
    let restarted = if fault.kind == FaultKind::Pause && peer.is_some() { peer.as_slice() } else { targets };
    for _ in 0..fault.restarts {
        let pause_ms_max = *random.pick(&[200, 1500, fault.lasts.as_millis() as u64 + 500]);
        sleep(Duration::from_millis(random.below(pause_ms_max))).await;
        let loses_power = random.percent(50);
        for member in restarted.iter().filter(|member| member.machine.is_running()) {
            journal::note(format_args!(
                "FAULT: m{} restarts{}",
                member.index,
                if loses_power { " by a power cut" } else { "" }
            ));
            journal::count("faults: restarts during another fault");
            if loses_power { disk::cut_power(&member.machine) } else { member.machine.kill() }
        }
    }
}

/// Keeps `fault` in force at `targets` for as long as it lasts.
async fn hold_fault(cluster: &Cluster, fault: &Fault, targets: &[&Member]) {
    match fault.kind {
        FaultKind::Cut { .. } | FaultKind::Partition(_) => {
            let targets = Vec::from_iter(targets.iter().map(|member| member.index));
            let links = fault.cut_links(&targets, &current_members(cluster), cluster.members.len());
            cut_during(cluster, &links, sleep(fault.lasts)).await;
        }
        FaultKind::RotateLeaders => rotate_leaders(cluster, fault).await,
        _ => drop(join_all(targets.iter().map(|member| inject_at(cluster, member, fault))).await),
    }
}

pub(super) fn resolve(cluster: &Cluster, target: Target) -> Vec<&Member> {
    let machines = target.resolve(cluster.leader().map(|leader| leader.index), &current_members(cluster));
    machines.into_iter().map(|index| &cluster.members[index]).collect()
}

fn current_members(cluster: &Cluster) -> Vec<usize> {
    cluster.current_members().map(|member| member.index).collect()
}

/// Counts `links`, each from one machine to another, as cut or as restored.
fn count_cuts(cluster: &Cluster, links: &[(usize, usize)], change: i32) {
    for &(from, to) in links {
        let mut cuts = cluster.cuts.lock();
        let count = cuts.entry((from, to)).or_default();
        *count = count.strict_add_signed(change);
        let [from, to] = [from, to].map(|index| cluster.members[index].machine.address());
        cluster.network.set_cut(from, to, *count > 0);
    }
}

async fn cut_during(cluster: &Cluster, links: &[(usize, usize)], outage: impl Future<Output = ()>) {
    count_cuts(cluster, links, 1);
    outage.await;
    count_cuts(cluster, links, -1);
}

async fn rotate_leaders(cluster: &Cluster, fault: &Fault) {
    let mut random = Random::new(cluster.plan.seed, 200 + fault.at.as_millis() as u64);
    let Link { latency, jitter, .. } = cluster.plan.link;
    let round_ms = (2 * (latency + jitter) + cluster.plan.commit_time.end).as_millis() as u64;
    let end = Instant::now() + fault.lasts;
    while Instant::now() < end {
        let Some(leader) = cluster.leader() else {
            sleep(Duration::from_millis(1)).await;
            continue;
        };
        // Most successors are cut off while their first proposals are on their way.
        let reign_ms_max = if random.percent(70) { 2 * round_ms } else { 1000 };
        let reign = Duration::from_millis(random.below(reign_ms_max));
        let has_successor = async {
            while cluster.leader().is_none_or(|next| next.index == leader.index) {
                sleep(Duration::from_millis(2)).await;
            }
        };
        let others = 0..cluster.members.len();
        let links = Vec::from_iter(others.flat_map(|other| [(leader.index, other), (other, leader.index)]));
        journal::note(format_args!("FAULT: m{} is cut off until another member leads", leader.index));
        cluster.record_disturbance();
        cut_during(cluster, &links, async {
            let _ = timeout(ELECTION_WAIT_TIME, has_successor).await;
            sleep(reign).await;
        })
        .await;
        cluster.record_disturbance();
    }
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
    sleep(MOMENT_WAIT_TIME).await;
    disk::set_next_sync(&member.machine, None);
}

async fn inject_at(cluster: &Cluster, member: &Member, &Fault { kind, lasts, .. }: &Fault) {
    let machine = &member.machine;
    match kind {
        FaultKind::Crash(moment) | FaultKind::PowerCut(moment) => {
            let loses_power = matches!(kind, FaultKind::PowerCut(_));
            member.begin_outage();
            match moment {
                Moment::Now => {}
                Moment::AtSync => {
                    strike_at_sync(member, if loses_power { SyncFault::PowerCut } else { SyncFault::Kill }).await;
                }
                Moment::AfterAnswer => drop(timeout(MOMENT_WAIT_TIME, member.has_answered.notified()).await),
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
        FaultKind::ResetConnections => {
            for other in &cluster.members {
                cluster.network.reset_connections(machine.address(), other.machine.address());
            }
        }
        FaultKind::LossyLink { lost_per_mille } => {
            let link = Link { lost_per_mille, ..cluster.plan.link };
            degrade_links(cluster, member, link, hold(member, |state| &mut state.lossy_links, lasts)).await;
        }
        FaultKind::GarbledLink { garbled_per_mille } => {
            let link = Link { garbled_datagrams_per_mille: garbled_per_mille, ..cluster.plan.link };
            degrade_links(cluster, member, link, hold(member, |state| &mut state.lossy_links, lasts)).await;
        }
        FaultKind::SlowLink { latency_ms, bytes_per_second, lost_per_mille } => {
            let latency = Duration::from_millis(latency_ms);
            let link = Link { latency, bytes_per_second, lost_per_mille, ..cluster.plan.link };
            degrade_links(cluster, member, link, hold(member, |state| &mut state.slow_links, lasts)).await;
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
        FaultKind::WritesFail => {
            disk::count_write_faults(machine, 1);
            hold(member, |state| &mut state.broken_disks, lasts).await;
            disk::count_write_faults(machine, -1);
        }
        FaultKind::SyncFails => {
            let exits = hold(member, |state| &mut state.broken_disks, EXIT_TIME);
            tokio::join!(exits, strike_at_sync(member, SyncFault::Error));
        }
        FaultKind::Cut { .. } | FaultKind::Partition(_) | FaultKind::RotateLeaders => {
            unreachable!("this fault concerns several members at once")
        }
        FaultKind::CrashAtFullDisk
        | FaultKind::CrashInTransfer { .. }
        | FaultKind::DeposedLeader
        | FaultKind::ClockJump { .. }
        | FaultKind::Demote => unreachable!("the plan has the parts of this fault, or leaves it out"),
    }
}

/// Gives the links of `member` the properties `link`, until `fault` ends.
async fn degrade_links(cluster: &Cluster, member: &Member, link: Link, fault: impl Future) {
    member.state().degraded_links.push(link);
    update_links(cluster, member);
    fault.await;
    let mut state = member.state();
    let position = state.degraded_links.iter().position(|it| *it == link).expect("the fault was in force");
    state.degraded_links.remove(position);
    drop(state);
    update_links(cluster, member);
}

/// Sets the links between `member` and each other member by the latest fault at either end.
fn update_links(cluster: &Cluster, member: &Member) {
    let latest_fault = |member: &Member| member.state().degraded_links.last().copied();
    for other in &cluster.members {
        let link = latest_fault(member).or(latest_fault(other));
        cluster.network.set_link(member.machine.address(), other.machine.address(), link);
        cluster.network.set_link(other.machine.address(), member.machine.address(), link);
    }
}
