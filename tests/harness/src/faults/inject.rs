//! Injects a schedule of faults into the nodes and the links between them.

use super::network::Network;
use super::nodes::Nodes;
use super::proxy::{LinkFaults, LinkState};
use super::request::{Attempt, HttpRequest, Sender};
use super::schedule::{Fault, FaultStep, FaultTarget, PartitionShape};
use crate::random::Random;
use crate::workload::Load;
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
    pub(crate) stats: BTreeMap<&'static str, FaultStats>,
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
            stats,
            in_transfer,
            deposed,
            stopped,
            disks_were_full,
        }
    }

    /// Carries out one step of the schedule: its pause, its faults, their end, and the recovery of
    /// all nodes.
    pub(crate) fn step(&mut self, step: &FaultStep) -> Result<(), String> {
        std::thread::park_timeout(Duration::from_millis(step.pause_ms));
        self.load.gaps.take(self.load.now());
        let leader = self.leader();
        self.inject(step.fault, leader)?;
        let half = Duration::from_millis(step.hold_ms / 2);
        std::thread::park_timeout(half);
        if let Some(also) = step.also {
            self.inject(also, leader)?;
        }
        std::thread::park_timeout(half);
        let name = step.fault.name();
        let also = step.also.map(Fault::name);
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
        let stats = self.stats.entry(name).or_default();
        stats.times += 1;
        stats.gap = stats.gap.max(gap);
        stats.recovery_time = stats.recovery_time.max(recovery_time);
        if let Some(also) = also {
            self.stats.entry(also).or_default().times += 1;
        }
        Ok(())
    }

    /// Waits until every node serves. Progress of the regular clients does not prove that, because
    /// they can use any node.
    fn await_all_serving(&mut self, step: &FaultStep) -> Result<(), String> {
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
        let has_demoted = |fault: Fault| matches!(fault, Fault::Demote(_));
        if has_demoted(step.fault) || step.also.is_some_and(has_demoted) {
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

    fn target_nodes(&self, target: FaultTarget, leader: usize) -> Vec<usize> {
        let count = self.nodes.count();
        match target {
            FaultTarget::Leader => vec![leader],
            FaultTarget::Other(places) => vec![(leader + places) % count],
            FaultTarget::All => (0..count).collect(),
        }
    }

    fn inject(&mut self, fault: Fault, leader: usize) -> Result<(), String> {
        self.disks_were_full |= matches!(fault, Fault::FullDisk(_) | Fault::KillAllAtFullDisks);
        match fault {
            Fault::Kill(target) => self
                .target_nodes(target, leader)
                .into_iter()
                .try_for_each(|node| self.nodes.kill(node))
                .map_err(error_text),
            Fault::Stop(target) => {
                for node in self.target_nodes(target, leader) {
                    if self.nodes.is_running(node) {
                        self.nodes.terminate(node)?;
                    }
                }
                Ok(())
            }
            Fault::Hang(target) => {
                self.target_nodes(target, leader).into_iter().for_each(|node| self.nodes.hang(node, true));
                Ok(())
            }
            Fault::Partition(shape, state) => self.partition(shape, state, leader),
            Fault::LinkFaults(link_faults) => self.links(|_, _| link_faults),
            Fault::SlowDisk(target, us) => {
                let nodes = self.target_nodes(target, leader);
                nodes.into_iter().try_for_each(|node| self.nodes.shim(node).delay_us(us)).map_err(error_text)
            }
            Fault::KillAllAtSlowDisks(us) => {
                for node in self.target_nodes(FaultTarget::All, leader) {
                    self.nodes.shim(node).delay_us(us).map_err(error_text)?;
                }
                self.kill_all_soon()
            }
            Fault::KillAllAtFullDisks => {
                for node in self.target_nodes(FaultTarget::All, leader) {
                    self.nodes.may_end(node, true);
                    self.nodes.shim(node).full(true).map_err(error_text)?;
                }
                self.kill_all_soon()
            }
            Fault::FailingDisk(target) => {
                for node in self.target_nodes(target, leader) {
                    self.nodes.may_end(node, true);
                    self.nodes.shim(node).syncs_fail(true).map_err(error_text)?;
                }
                Ok(())
            }
            Fault::FullDisk(target) => {
                for node in self.target_nodes(target, leader) {
                    self.nodes.may_end(node, true);
                    self.nodes.shim(node).full(true).map_err(error_text)?;
                }
                Ok(())
            }
            Fault::Clocks(ms) => {
                for node in 0..self.nodes.count() {
                    let offset = if self.random.percent(50) { ms } else { -ms };
                    self.nodes.shim(node).wall_ms(offset).map_err(error_text)?;
                }
                Ok(())
            }
            Fault::KillInTransfer(after_ms) => self.kill_in_transfer(leader, after_ms),
            Fault::DeposedLeader => self.depose_unnoticed(leader),
            Fault::Demote(target) => {
                for node in self.target_nodes(target, leader) {
                    // Other faults may prevent the demotion, so the result is ignored.
                    let asked = self.any();
                    self.set_role(asked, node, "learner");
                }
                Ok(())
            }
        }
    }

    /// Waits briefly for the disk faults to take effect, then kills all nodes, so that they lose
    /// their unsynced writes. All nodes are suspended before the first is killed. Otherwise a node
    /// that is killed later could still sync those writes, which would hide the loss.
    fn kill_all_soon(&mut self) -> Result<(), String> {
        std::thread::park_timeout(Duration::from_millis(400));
        self.stopped += self.nodes.reap_exited()?;
        (0..self.nodes.count()).for_each(|node| self.nodes.hang(node, true));
        (0..self.nodes.count()).try_for_each(|node| self.nodes.kill(node)).map_err(error_text)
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

    fn partition(&self, shape: PartitionShape, state: LinkState, leader: usize) -> Result<(), String> {
        let count = self.nodes.count();
        let minority = (count - 1) / 2;
        // The place of a node, counted from the leader.
        let place = |node: usize| (node + count - leader) % count;
        let up = |from: usize, to: usize| {
            let a = place(from);
            let b = place(to);
            match shape {
                PartitionShape::LeaderInMinority => (a < minority) == (b < minority),
                PartitionShape::OthersInMinority => (a < count - minority) == (b < count - minority),
                PartitionShape::Star => a == count - 1 || b == count - 1,
                PartitionShape::Chain => a.abs_diff(b) == 1,
                PartitionShape::DeafLeader => b != 0,
                PartitionShape::MuteLeader => a != 0,
                PartitionShape::Nothing => false,
                PartitionShape::Any(bits) => bits >> (a * count + b) & 1 == 1,
            }
        };
        let down = LinkFaults { state, ..LinkFaults::default() };
        self.links(|from, to| if up(from, to) { LinkFaults::default() } else { down })
    }

    fn applied(&self, node: usize) -> Option<u64> {
        self.status(node)?["applied"].as_u64()
    }

    /// Cuts the leader off and suspends it until the others have decided writes without it. It then
    /// wakes up with stale state and still acts as the leader. Without the suspension it would step
    /// down about when its successor is elected, and so would rarely miss a write while it leads.
    fn depose_unnoticed(&mut self, leader: usize) -> Result<(), String> {
        // Otherwise all clients would soon wait for the node that hangs, and nobody would write.
        self.load.change_targets(|nodes| nodes.retain(|node| *node != leader));
        self.nodes.hang(leader, true);
        self.partition(PartitionShape::LeaderInMinority, LinkState::Cut, leader)?;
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
