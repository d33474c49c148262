//! Injects the faults of a simulation run into its nodes and links.

use super::clients::Client;
use super::faults::{Fault, FaultTarget, PendingCommit};
use super::node::SimulatedNode;
use super::run::{DOWNTIME_MAX, Event, SimulationRun};
use paxos::node::DiskJob;
use paxos::storage::Store;

impl SimulationRun {
    fn resolve_target(&self, target: FaultTarget) -> usize {
        let leads = |node: &SimulatedNode| {
            node.running.as_ref().is_some_and(|running| running.driver.status().role == "leader")
        };
        match target {
            FaultTarget::Node(node) => node,
            FaultTarget::Leader => self.nodes.iter().position(leads).unwrap_or(0),
        }
    }

    pub(super) fn fault(&mut self, fault: &Fault) -> Result<(), String> {
        self.event_log.event(self.now, fault, || format!("FAULT {fault:?}"));
        let all = 0..self.nodes.len();
        match *fault {
            Fault::Crash(target, written) => {
                self.event_log.count("crashes");
                self.crash(self.resolve_target(target), written)?;
            }
            Fault::CrashAll(written) => {
                self.event_log.count("crashes of all");
                all.into_iter().try_for_each(|node| self.crash(node, written))?;
            }
            Fault::FailCommit(target, written) => {
                let node = self.resolve_target(target);
                self.nodes[node].disk.fail_next_commit = Some(written);
            }
            Fault::Pause(target, time) => {
                let node = self.resolve_target(target);
                // A node that pauses already may have a later end to wait for.
                self.nodes[node].paused_until = self.nodes[node].paused_until.max(self.now + time);
            }
            Fault::Slow(target, times) => {
                let node = self.resolve_target(target);
                self.nodes[node].commit_slowdown = times;
            }
            Fault::Full(target, full) => {
                let node = self.resolve_target(target);
                self.nodes[node].disk.full = Some(full);
            }
            Fault::NearlyFull(target) => {
                let node = self.resolve_target(target);
                self.nodes[node].disk.nearly_full = true;
            }
            Fault::Isolate { target, outbound, inbound } => {
                let node = self.resolve_target(target);
                for other in all {
                    self.network.set_cut(node, other, outbound);
                    self.network.set_cut(other, node, inbound);
                }
            }
            Fault::Rotate => {
                self.network.repair();
                let leader = self.resolve_target(FaultTarget::Leader);
                for other in all {
                    self.network.set_cut(leader, other, true);
                    self.network.set_cut(other, leader, true);
                }
            }
            Fault::CutAtRandom(chance) => {
                for (src, dst) in all.clone().flat_map(|src| all.clone().map(move |dst| (src, dst))) {
                    let cut = self.random.percent(chance);
                    self.network.set_cut(src, dst, cut);
                }
            }
            Fault::Split(at) => {
                for (src, dst) in all.clone().flat_map(|src| all.clone().map(move |dst| (src, dst))) {
                    self.network.set_cut(src, dst, (src < at) != (dst < at));
                }
            }
            Fault::Loss(lost) => self.network.link_faults.lost = lost,
            Fault::Repair => self.repair(),
            Fault::End => self.end_all_faults(),
        }
        Ok(())
    }

    fn repair(&mut self) {
        self.network.repair();
        self.network.link_faults = self.plan.link_faults.clone();
        for node in &mut self.nodes {
            node.disk.repair();
            node.commit_slowdown = 1;
        }
    }

    /// Ends all faults for good.
    fn end_all_faults(&mut self) {
        self.repair();
        self.network.link_faults = self.plan.link_faults.without_faults();
        for node in 0..self.nodes.len() {
            self.nodes[node].paused_until = self.now;
            self.wake(node);
        }
        if self.plan.identities.is_none() {
            self.start_final_writes();
        }
    }

    /// Adds a client that writes at every healthy node, to show that all of them work again.
    pub(super) fn start_final_writes(&mut self) {
        self.faults_ended = true;
        let number = self.clients.len();
        let mut client = Client::new(number as u64, 0);
        client.next_probed_node = Some(0);
        self.clients.push(client);
        self.schedule_client(number, self.now);
    }

    /// Ends the process of a node, and starts it again after a while.
    pub(super) fn shut_down_and_restart(&mut self, id: usize) -> Result<(), String> {
        self.nodes[id].running = None;
        self.invariants.process_ended(id);
        self.event_log.count("ends of nodes");
        self.event_log.event(self.now, ("down", id), || format!("node {id} is down"));
        let at = self.now + self.random.below(DOWNTIME_MAX);
        self.push(at, Event::Start(id));
        self.deliver_answers(id)
    }

    pub(super) fn crash(&mut self, id: usize, written: PendingCommit) -> Result<(), String> {
        let node = &mut self.nodes[id];
        let Some(running) = &mut node.running else { return Ok(()) };
        if let Some(value) = running.job.as_ref().and_then(DiskJob::saves) {
            if written == PendingCommit::All && node.disk.commit(value).is_ok() {
                let value = value.clone();
                self.event_log.count("commits written at a crash");
                self.invariants.committed(id, &value)?;
            } else {
                node.disk.tear_commit(value);
                self.event_log.count("commits not written at a crash");
            }
        }
        self.shut_down_and_restart(id)
    }
}
