//! Injects a plan of faults into the nodes and the links between them.

use super::network::Network;
use super::nodes::Nodes;
use super::proxy::{LinkFaults, LinkState};
use super::request::{Attempt, HttpRequest, Sender};
use super::shim::Shim;
use crate::random::Random;
use crate::workload::Load;
use paxos_simulation::plan::{Fault, FaultKind, Moment, Shape, Target};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long after the end of a fault every node must serve again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node may take to answer a request for its status, in milliseconds.
const STATUS_MS: u64 = 300;
/// How long a fault waits for the other nodes to get far enough ahead of a node that it has killed
/// or suspended. Also how long it waits for the killed node's first answer after the restart.
const LAG_TIMEOUT: Duration = Duration::from_secs(8);
/// After all nodes were killed, one of them is started this much later. The others elect a leader
/// meanwhile.
const LATE_START_DELAY: Duration = Duration::from_millis(1200);
/// A node that lacks this many slots is sent a snapshot, since the others have truncated their
/// logs.
const BEHIND_SLOTS: u64 = super::SNAPSHOT_EVERY + super::TAIL + 16;
/// How long a disk has its fault before its node is killed.
const DISK_FAULT_TIME: Duration = Duration::from_millis(400);
/// How long links are cut, so that their connections break.
const RESET_TIME: Duration = Duration::from_millis(50);
/// About how many writes and syncs a commit has. A slow disk delays each of them.
const CALLS_PER_COMMIT: u32 = 8;
/// A deposed leader sleeps through this many slots, in which the clients write most keys again.
const MISSED_SLOTS: u64 = 40;

/// The effects of all faults of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FaultStats {
    pub(crate) times: u64,
    /// The longest time in which no client was answered, in microseconds. It is measured from the
    /// last answer before a fault until an answer after the fault's end.
    pub(crate) gap: u64,
    /// The longest time from the end of a fault until every node served again, in microseconds.
    pub(crate) recovery_time: u64,
}

pub(crate) struct FaultInjector<'a> {
    pub(crate) nodes: Nodes<'a>,
    network: &'a Network,
    load: &'a Load,
    sender: Sender,
    random: Random,
    /// The time in the plan at which the last step has ended.
    time: Duration,
    pub(crate) stats: BTreeMap<String, FaultStats>,
    /// How many times the leader was killed while another node was still receiving a snapshot.
    pub(crate) in_transfer: u64,
    /// How many times a leader woke up after its successor had decided [`MISSED_SLOTS`] slots.
    pub(crate) deposed: u64,
    /// How many nodes stopped by themselves because their disk failed.
    pub(crate) stopped: usize,
    pub(crate) disks_were_full: bool,
}

fn error_text(error: std::io::Error) -> String {
    error.to_string()
}

impl<'a> FaultInjector<'a> {
    pub(crate) fn new(nodes: Nodes<'a>, network: &'a Network, load: &'a Load) -> FaultInjector<'a> {
        let random = Random::new(load.seed, 999);
        let (stats, in_transfer, deposed, stopped, disks_were_full) = Default::default();
        FaultInjector {
            nodes,
            network,
            load,
            sender: Sender::of(load),
            random,
            time: Duration::ZERO,
            stats,
            in_transfer,
            deposed,
            stopped,
            disks_were_full,
        }
    }

    /// Carries out faults that overlap: the pause before them, the faults, their end, and the
    /// recovery of all nodes. They all end with the last one.
    pub(crate) fn step(&mut self, step: &[Fault]) -> Result<(), String> {
        self.wait_until(step[0].at);
        self.load.gaps.take(self.load.now());
        let leader = self.leader();
        for fault in step {
            self.wait_until(fault.at);
            self.inject(fault, leader)?;
        }
        step.iter().for_each(|fault| self.wait_until(fault.at + fault.lasts));
        self.repair()?;
        let end = Instant::now() + Duration::from_secs(20);
        let begun = self.load.now();
        while self.load.gaps.latest() < begun {
            if Instant::now() > end {
                return Err(format!("nothing is answered for 20 s after {step:?}"));
            }
            self.restart_exited_nodes()?;
            std::thread::park_timeout(Duration::from_millis(5));
        }
        let gap = self.load.gaps.take(self.load.now());
        self.await_all_serving(step)?;
        let recovery_time = self.load.now() - begun;
        for fault in step {
            let stats = self.stats.entry(fault.name()).or_default();
            stats.times += 1;
            stats.gap = stats.gap.max(gap);
            stats.recovery_time = stats.recovery_time.max(recovery_time);
        }
        Ok(())
    }

    fn wait_until(&mut self, time: Duration) {
        std::thread::park_timeout(time.saturating_sub(self.time));
        self.time = self.time.max(time);
    }

    /// Waits until every node serves. Progress of the regular clients does not prove that, because
    /// they can use any node.
    fn await_all_serving(&mut self, step: &[Fault]) -> Result<(), String> {
        let end = Instant::now() + RECOVERY_TIMEOUT;
        for node in 0..self.nodes.count() {
            while self.sender.get(self.load.http_addresses[node], "/readyz", 500).is_none() {
                if Instant::now() > end {
                    return Err(format!("node {node} does not serve for {RECOVERY_TIMEOUT:?} after {step:?}"));
                }
                self.restart_exited_nodes()?;
                std::thread::park_timeout(Duration::from_millis(5));
            }
        }
        (0..self.nodes.count()).for_each(|node| self.nodes.may_end(node, false));
        if step.iter().any(|fault| fault.kind == FaultKind::Demote) {
            for node in 0..self.nodes.count() {
                while !self.set_role(node, node, "voter") {
                    if Instant::now() > end {
                        return Err(format!("node {node} may not vote again for {RECOVERY_TIMEOUT:?} after {step:?}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Asks node `asked` to change the role of `node`. Returns whether the log says so now.
    fn set_role(&self, asked: usize, node: usize, role: &str) -> bool {
        let path = format!("/members/{node}");
        let body = format!("{{\"role\": \"{role}\"}}");
        matches!(
            self.sender.send(self.load.http_addresses[asked], HttpRequest::new("PUT", &path, &body), &[], 1000),
            Attempt::Answer(200, _)
        )
    }

    /// Restarts nodes that stopped because their disk failed. A node may notice the failure, and
    /// stop, only after the disk works again.
    fn restart_exited_nodes(&mut self) -> Result<(), String> {
        let ended = self.nodes.reap_exited()?;
        self.stopped += ended;
        if ended > 0 {
            (0..self.nodes.count()).try_for_each(|node| self.nodes.start(node)).map_err(error_text)?;
        }
        Ok(())
    }

    fn status(&self, node: usize) -> Option<serde_json::Value> {
        self.sender.get(self.load.http_addresses[node], "/status", STATUS_MS)
    }

    /// The node that leads, or any node if none says that it leads.
    fn leader(&mut self) -> usize {
        for _ in 0..3 {
            let leads = |node: &usize| self.status(*node).is_some_and(|status| status["role"] == "leader");
            if let Some(leader) = (0..self.nodes.count()).find(leads) {
                return leader;
            }
            std::thread::park_timeout(Duration::from_millis(200));
        }
        self.any()
    }

    fn any(&mut self) -> usize {
        self.random.below(self.nodes.count() as u64) as usize
    }

    fn inject(&mut self, fault: &Fault, leader: usize) -> Result<(), String> {
        let all = Vec::from_iter(0..self.nodes.count());
        let targets = fault.target.resolve(Some(leader), &all);
        let healthy = LinkFaults::default();
        match fault.kind {
            FaultKind::Crash(moment) | FaultKind::PowerCut(moment) => {
                if moment == Moment::AtSync {
                    let delay_us = self.random.within(20_000..80_000) as u32;
                    self.change_shims(&targets, false, |shim| shim.delay_us(delay_us))?;
                    std::thread::park_timeout(DISK_FAULT_TIME);
                }
                if matches!(fault.kind, FaultKind::PowerCut(_)) {
                    self.disturb_links_of(&targets, LinkFaults { state: LinkState::Stalled, ..healthy })?;
                }
                self.kill(&targets)
            }
            FaultKind::Stop => targets.into_iter().try_for_each(|node| match self.nodes.is_running(node) {
                true => self.nodes.terminate(node),
                false => Ok(()),
            }),
            FaultKind::Pause => {
                targets.into_iter().for_each(|node| self.nodes.hang(node, true));
                Ok(())
            }
            FaultKind::Cut { .. } | FaultKind::Partition(_) => {
                let state = *self.random.pick(&[LinkState::Cut, LinkState::Stalled]);
                self.cut(fault, leader, state)
            }
            FaultKind::RotateLeaders => {
                let isolation = Fault { kind: FaultKind::ISOLATION, target: Target::Leader, ..*fault };
                self.cut(&isolation, leader, LinkState::Cut)?;
                self.await_slots((leader + 1) % all.len(), 1);
                let successor = self.leader();
                self.cut(&isolation, successor, LinkState::Cut)
            }
            FaultKind::ResetConnections => {
                self.disturb_links_of(&targets, LinkFaults { state: LinkState::Cut, ..healthy })?;
                std::thread::park_timeout(RESET_TIME);
                self.disturb_links_of(&targets, healthy)
            }
            FaultKind::LossyLink { lost_per_mille } => {
                let lossy = LinkFaults { delay_ms: 20, loss: lost_per_mille / 10, duplication: 20, ..healthy };
                self.disturb_links_of(&targets, lossy)
            }
            FaultKind::GarbledLink { garbled_per_mille } => {
                self.disturb_links_of(&targets, LinkFaults { corruption: garbled_per_mille / 10, ..healthy })
            }
            FaultKind::SlowLink { latency_ms, lost_per_mille, .. } => self
                .disturb_links_of(&targets, LinkFaults { delay_ms: latency_ms, loss: lost_per_mille / 10, ..healthy }),
            FaultKind::SlowDisk { commit_ms } => {
                self.change_shims(&targets, false, |shim| shim.delay_us(1000 * commit_ms as u32 / CALLS_PER_COMMIT))
            }
            FaultKind::DiskHangs => {
                self.change_shims(&targets, false, |shim| shim.delay_us(fault.lasts.as_micros() as u32))
            }
            FaultKind::FullDisk { .. } | FaultKind::WritesFail | FaultKind::CrashAtFullDisk => {
                self.disks_were_full = true;
                self.change_shims(&targets, true, |shim| shim.full(true))?;
                if fault.kind == FaultKind::CrashAtFullDisk {
                    std::thread::park_timeout(DISK_FAULT_TIME);
                    self.kill(&targets)?;
                }
                Ok(())
            }
            FaultKind::SyncFails => self.change_shims(&targets, true, |shim| shim.syncs_fail(true)),
            FaultKind::ClockJump { ms } => self.change_shims(&targets, false, |shim| shim.wall_ms(ms)),
            FaultKind::CrashInTransfer { after_ms } => self.kill_in_transfer(leader, after_ms),
            FaultKind::DeposedLeader => self.depose_unnoticed(fault, leader),
            FaultKind::Demote => {
                for node in targets {
                    // Other faults may prevent the demotion, so the result is ignored.
                    let asked = self.any();
                    self.set_role(asked, node, "learner");
                }
                Ok(())
            }
        }
    }

    /// With `may_end`, the nodes may stop because of the change.
    fn change_shims(
        &mut self,
        nodes: &[usize],
        may_end: bool,
        change: impl Fn(&mut Shim) -> std::io::Result<()>,
    ) -> Result<(), String> {
        for &node in nodes {
            if may_end {
                self.nodes.may_end(node, true);
            }
            change(self.nodes.shim(node)).map_err(error_text)?;
        }
        Ok(())
    }

    /// Kills `nodes`, so that they lose their unsynced writes. All are suspended before the first
    /// is killed. Otherwise one that is killed later could still sync, which would hide the loss.
    fn kill(&mut self, nodes: &[usize]) -> Result<(), String> {
        self.stopped += self.nodes.reap_exited()?;
        nodes.iter().for_each(|node| self.nodes.hang(*node, true));
        nodes.iter().try_for_each(|node| self.nodes.kill(*node)).map_err(error_text)
    }

    fn disturb_links_of(&self, nodes: &[usize], link_faults: LinkFaults) -> Result<(), String> {
        let pairs = nodes.iter().flat_map(|node| (0..self.nodes.count()).map(|other| (*node, other)));
        let mut links = pairs.filter(|(node, other)| node != other).flat_map(|(a, b)| [(a, b), (b, a)]);
        links.try_for_each(|(from, to)| self.network.set(from, to, link_faults))
    }

    fn links(&self, link_faults: impl Fn(usize, usize) -> LinkFaults) -> Result<(), String> {
        let count = self.nodes.count();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from != to {
                self.network.set(from, to, link_faults(from, to))?;
            }
        }
        Ok(())
    }

    /// Gives the links that `fault` cuts this `state`, and restores all others.
    fn cut(&self, fault: &Fault, leader: usize, state: LinkState) -> Result<(), String> {
        let all = Vec::from_iter(0..self.nodes.count());
        let cut = fault.cut_links(&fault.target.resolve(Some(leader), &all), &all, all.len());
        let down = LinkFaults { state, ..LinkFaults::default() };
        self.links(|from, to| if cut.contains(&(from, to)) { down } else { LinkFaults::default() })
    }

    fn applied(&self, node: usize) -> Option<u64> {
        self.status(node)?["applied"].as_u64()
    }

    /// Cuts the leader off and suspends it until the others have decided writes without it. It then
    /// wakes up with stale state and still acts as the leader. Without the suspension it would step
    /// down about when its successor is elected, and so would rarely miss a write while it leads.
    fn depose_unnoticed(&mut self, fault: &Fault, leader: usize) -> Result<(), String> {
        // Otherwise all clients would soon wait for the node that hangs, and nobody would write.
        self.load.change_targets(|nodes| nodes.retain(|node| *node != leader));
        self.nodes.hang(leader, true);
        let kind = FaultKind::Partition(Shape::Halves { target_has_majority: false });
        self.cut(&Fault { kind, target: Target::Leader, ..*fault }, leader, LinkState::Cut)?;
        let in_majority = (leader + self.nodes.count() - 1) % self.nodes.count();
        if self.await_slots(in_majority, MISSED_SLOTS) {
            self.deposed += 1;
        }
        self.load.change_targets(|nodes| nodes.push(leader));
        // It steps down soon after it wakes, so reads must be waiting in its sockets by then.
        self.await_blocked_clients();
        self.nodes.hang(leader, false);
        Ok(())
    }

    /// Waits until clients complete no more operations, but no longer than [`LAG_TIMEOUT`].
    fn await_blocked_clients(&self) {
        let end = Instant::now() + LAG_TIMEOUT;
        let mut before = None;
        while Instant::now() < end && before != Some(self.load.operations()) {
            before = Some(self.load.operations());
            std::thread::park_timeout(Duration::from_millis(30));
        }
    }

    /// Waits until `node` has applied `slots` more slots, but no longer than [`LAG_TIMEOUT`].
    /// Returns true if it has, and false on a timeout. A timeout is no error: it only makes the
    /// injected fault milder.
    fn await_slots(&self, node: usize, slots: u64) -> bool {
        let end = Instant::now() + LAG_TIMEOUT;
        let mut first_answer = None;
        while Instant::now() < end {
            if let Some(applied) = self.applied(node)
                && applied >= *first_answer.get_or_insert(applied) + slots
            {
                return true;
            }
            std::thread::park_timeout(Duration::from_millis(30));
        }
        false
    }

    /// Keeps a node down until it needs a snapshot, and then kills the leader while the snapshot is
    /// on its way over a slow link.
    fn kill_in_transfer(&mut self, leader: usize, after_ms: u64) -> Result<(), String> {
        let behind = (leader + 1) % self.nodes.count();
        self.nodes.kill(behind).map_err(error_text)?;
        self.await_slots(leader, BEHIND_SLOTS);
        let slow = LinkFaults { delay_ms: 40, ..LinkFaults::default() };
        self.links(|_, to| if to == behind { slow } else { LinkFaults::default() })?;
        self.nodes.start(behind).map_err(error_text)?;
        let end = Instant::now() + LAG_TIMEOUT;
        while self.applied(behind).is_none() && Instant::now() < end {
            self.nodes.reap_exited()?;
            std::thread::park_timeout(Duration::from_millis(5));
        }
        std::thread::park_timeout(Duration::from_millis(after_ms));
        let goal = self.applied(leader);
        self.nodes.kill(leader).map_err(error_text)?;
        let reached = self.applied(behind);
        if reached.zip(goal).is_some_and(|(reached, goal)| reached + super::TAIL < goal) {
            self.in_transfer += 1;
        }
        Ok(())
    }

    /// Ends all faults and restarts all nodes. Only the wall clocks stay wrong.
    pub(crate) fn repair(&mut self) -> Result<(), String> {
        self.links(|_, _| LinkFaults::default())?;
        for node in 0..self.nodes.count() {
            let shim = self.nodes.shim(node);
            shim.delay_us(0)
                .and_then(|()| shim.syncs_fail(false))
                .and_then(|()| shim.full(false))
                .map_err(error_text)?;
            self.nodes.hang(node, false);
        }
        self.stopped += self.nodes.reap_exited()?;
        let count = self.nodes.count();
        // If all nodes are down, one of them, chosen at random, is restarted late. The others then
        // form a majority without it, and that majority must know every acknowledged write.
        let late = if (0..count).any(|node| self.nodes.is_running(node)) { None } else { Some(self.any()) };
        for node in (0..count).filter(|node| Some(*node) != late).chain(late) {
            if late == Some(node) {
                std::thread::park_timeout(LATE_START_DELAY);
            }
            self.nodes.start(node).map_err(error_text)?;
        }
        Ok(())
    }
}
