//! Carries out a plan of faults on a [`Cluster`].

use crate::plan::{self, Fault, FaultKind};
use crate::random::Random;
use crate::{Cluster, Disk, Link};
use paxos_embed::Hosted;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A fault that is in force, and the nodes that it has hit.
struct Active {
    fault: Fault,
    targets: Vec<usize>,
}

/// The library's machines lose no unsynced write, and fail no write.
fn is_possible(kind: FaultKind) -> bool {
    use FaultKind::{ClockJump, CrashAtFullDisk, Demote, FullDisk, GarbledLink, RotateLeaders, SyncFails, WritesFail};
    !matches!(
        kind,
        RotateLeaders
            | GarbledLink { .. }
            | FullDisk { .. }
            | WritesFail
            | SyncFails
            | CrashAtFullDisk
            | ClockJump { .. }
            | Demote
    )
}

fn takes_down(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::Crash(_) | FaultKind::PowerCut(_) | FaultKind::Stop)
}

impl<M: Hosted> Cluster<M> {
    /// Causes random faults for about the time `lasts`: nodes crash, stop and pause, links are cut,
    /// slow or lossy, and disks are slow or hang. Some faults overlap. Afterwards all links work,
    /// and each node that a fault has ended runs again. Returns a line for each fault.
    ///
    /// Run the clients beside it, for example with `tokio::join!`. They should get their handle
    /// from [`Cluster::try_handle`] for each request.
    pub async fn random_faults(&self, lasts: Duration) -> Vec<String> {
        let random = &mut Random::new(self.network.random(), 0);
        let faults = plan::draw_each_kind(random, lasts, |_| true, is_possible);
        let faults = Vec::from_iter(faults.into_iter().flat_map(Fault::parts));
        let mut times = Vec::from_iter(faults.iter().flat_map(|fault| [fault.at, fault.at + fault.lasts]));
        times.sort();
        times.dedup();
        let began_at = Instant::now();
        let nodes = Vec::from_iter(0..self.node_count());
        let mut active = Vec::<Active>::new();
        let mut lines = Vec::new();
        for time in times {
            sleep_until(began_at + time).await;
            let ended = Vec::from_iter(active.extract_if(.., |it| it.fault.at + it.fault.lasts <= time));
            let leader = self.current_leader();
            for &fault in faults.iter().filter(|fault| fault.at == time) {
                let mut targets = fault.target.resolve(leader, &nodes);
                // A node that the test has ended stays down.
                let is_down =
                    |node: &usize| active.iter().any(|it| takes_down(it.fault.kind) && it.targets.contains(node));
                targets.retain(|node| self.machine(*node).is_running() || is_down(node));
                lines.push(format!("{time:?}: {}, nodes {targets:?}, for {:?}", fault.name(), fault.lasts));
                for node in &targets {
                    self.strike(*node, fault).await;
                }
                active.push(Active { fault, targets });
            }
            for node in ended.iter().filter(|it| takes_down(it.fault.kind)).flat_map(|it| &it.targets) {
                if !active.iter().any(|it| takes_down(it.fault.kind) && it.targets.contains(node)) {
                    self.start_again(*node).await;
                }
            }
            self.set_conditions(&active, &nodes);
        }
        lines
    }

    /// Does what happens once, at the beginning of `fault`.
    async fn strike(&self, node: usize, fault: Fault) {
        let machine = self.machine(node);
        match fault.kind {
            FaultKind::Crash(_) => self.kill(node).await,
            FaultKind::PowerCut(_) => {
                machine.cut_power();
                self.kill(node).await;
            }
            FaultKind::Stop => {
                machine.resume();
                self.shut_down(node).await;
            }
            FaultKind::ResetConnections => (0..self.node_count())
                .for_each(|other| self.network.reset_connections(machine.address(), self.machine(other).address())),
            FaultKind::DiskHangs => self.hang_disk(node, fault.lasts),
            _ => {}
        }
    }

    /// Sets the pauses, disks and links to what follows from the `active` faults.
    fn set_conditions(&self, active: &[Active], nodes: &[usize]) {
        let kinds_at = |node: usize| active.iter().filter(move |it| it.targets.contains(&node)).map(|it| it.fault.kind);
        let usual = self.network.default_link();
        let link_of = |kind| match kind {
            FaultKind::LossyLink { lost_per_mille } => Some(Link { lost_per_mille, ..usual }),
            FaultKind::SlowLink { latency_ms, bytes_per_second, lost_per_mille } => {
                Some(Link { latency: plan::ms(latency_ms), bytes_per_second, lost_per_mille, ..usual })
            }
            _ => None,
        };
        let cut = Vec::from_iter(active.iter().flat_map(|it| it.fault.cut_links(&it.targets, nodes, nodes.len())));
        for &node in nodes {
            let machine = self.machine(node);
            if kinds_at(node).any(|kind| kind == FaultKind::Pause) {
                machine.pause()
            } else {
                machine.resume()
            }
            let slow = kinds_at(node).find_map(|kind| match kind {
                FaultKind::SlowDisk { commit_ms } => Some(plan::ms(commit_ms / 2)..plan::ms(commit_ms)),
                _ => None,
            });
            machine.change_disk(|disk| disk.commit_time = slow.unwrap_or(Disk::default().commit_time));
            for &other in nodes {
                let [from, to] = [node, other].map(|node| self.machine(node).address());
                self.network.set_cut(from, to, cut.contains(&(node, other)));
                self.network.set_link(from, to, kinds_at(node).chain(kinds_at(other)).find_map(link_of));
            }
        }
    }
}
