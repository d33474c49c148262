//! Checks the lease timers of three nodes that pause, restart, and report to each other how long
//! ago each lease was renewed.
//!
//! The checker keeps its own clock. No timer may run out earlier than one TTL after the last
//! renewal. The remaining time that a node reports to a client must also be close to that of the
//! timer that ends the lease.

use super::requests::call;
use super::timers::with_quorum;
use super::{Check, Commands, Found, Step, raised};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::executor::Executor;
use paxos_rules::ensure;
use paxos_store::{LeaseTimerInput, LeaseTimers, Maintenance, Mvcc, NEWEST_LEVEL, Request};

const TICK_MS: u64 = 100;
/// The maximum by which the remaining time that a node reports may exceed that of the first timer
/// to run out.
const ERROR_MS_MAX: u64 = 2250;
/// The TTLs of the leases 1, 2 and 3, in seconds. The short ones run out in some runs.
const TTLS: [i64; 3] = [10, 60, 7];

#[derive(Clone, Copy)]
enum Action {
    /// Three seconds pass, while this node is paused.
    Pass(Option<usize>),
    /// Three seconds pass, while the reports of node 0 are held up. They fail, or arrive later.
    Delay {
        fails: bool,
    },
    /// The node restarts with the newest applied state, or else with the initial one.
    Restart {
        node: usize,
        is_newest: bool,
    },
    Renew(usize),
}

impl Step for Action {
    fn describe(&self) -> String {
        match *self {
            Action::Pass(None) => "3 s pass".into(),
            Action::Pass(Some(node)) => format!("3 s pass, while node {node} is paused"),
            Action::Delay { fails: true } => "3 s pass, while the reports of node 0 are lost".into(),
            Action::Delay { fails: false } => "3 s pass, while the reports of node 0 are delayed".into(),
            Action::Restart { node, is_newest: true } => format!("node {node} restarts with the newest state"),
            Action::Restart { node, is_newest: false } => format!("node {node} restarts with the first state"),
            Action::Renew(index) => format!("lease {} is renewed", index + 1),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct TimerNode {
    timers: LeaseTimers,
    unread_ms: u64,
    report: Option<Maintenance>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    state: Executor<Mvcc>,
    nodes: [TimerNode; 3],
    /// The time since each lease was renewed.
    ages_ms: [u64; 3],
    /// The node that was paused in the last 3 s, or whose reports did not arrive.
    unheard: Option<usize>,
}

fn apply(state: &mut Executor<Mvcc>, command: impl Into<paxos_store::Command>) {
    state.machine.apply(&command.into());
    state.applied += 1;
}

impl World {
    fn tick(&mut self, action: Action) {
        self.ages_ms.iter_mut().for_each(|age| *age += TICK_MS);
        // A report takes a tick to be applied.
        for (number, node) in self.nodes.iter_mut().enumerate() {
            match (action, number) {
                (Action::Delay { fails: false }, 0) => {}
                (Action::Delay { fails: true }, 0) => {
                    node.report.take().map_or((), |_| node.timers.record_report_outcome(false))
                }
                _ => node.report.take().into_iter().for_each(|report| {
                    apply(&mut self.state, report);
                    node.timers.record_report_outcome(true);
                }),
            }
        }
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.unread_ms += TICK_MS;
            if !matches!(action, Action::Pass(Some(paused)) if paused == number) {
                node.timers.advance(with_quorum(std::mem::take(&mut node.unread_ms)), &self.state);
                node.report = node.report.take().or_else(|| node.timers.take_report());
            }
        }
    }

    /// `heard` are the nodes that run, and whose reports arrive.
    fn inspect(&self, heard: &[usize]) -> Check {
        for ((id, lease), age_ms) in self.state.machine.leases().zip(self.ages_ms) {
            let left = self.nodes.each_ref().map(|node| node.timers.remaining_ms(id, lease));
            let least = (1000 * lease.ttl as u64).saturating_sub(age_ms);
            ensure!(left.iter().all(|left| *left >= least), "lease {id} has {left:?} ms left, not {least} ms");
            let first = heard.iter().map(|node| left[*node]).min().expect("at most two nodes are not heard");
            for (number, node) in self.nodes.iter().enumerate() {
                // A paused node hears nobody. A question may reach it before its next tick.
                let error_ms = if node.unread_ms > 0 { node.unread_ms } else { left[number].saturating_sub(first) };
                let is_true =
                    node.timers.may_overstate_remaining_ttl(node.unread_ms, NEWEST_LEVEL) || error_ms <= ERROR_MS_MAX;
                ensure!(is_true, "node {number} says that lease {id} has {} ms left, not {first} ms", left[number]);
            }
        }
        Ok(())
    }

    fn pass(&mut self, action: Action) -> Check {
        let unheard = if let Action::Pass(paused) = action { paused } else { Some(0) };
        let heard = Vec::from_iter((0..3).filter(|node| Some(*node) != unheard));
        // A node that was not heard in the previous step needs a moment to report what it knows.
        let before = std::mem::replace(&mut self.unheard, unheard);
        let still_heard = Vec::from_iter(heard.iter().copied().filter(|node| Some(*node) != before));
        for tick in 0..3000 / TICK_MS {
            self.tick(action);
            self.inspect(if tick < 4 { &still_heard } else { &heard })?;
        }
        let waits = |node: &&usize| self.nodes[**node].timers.may_overstate_remaining_ttl(0, NEWEST_LEVEL);
        ensure!(heard.iter().find(waits).is_none(), "a node still lets questions about leases wait");
        ensure!(unheard.is_some() || self.nodes.iter().all(|it| it.report.is_none()), "the nodes never stop reporting");
        Ok(())
    }
}

pub(super) fn explore() -> Found {
    let mut world = World { state: Executor { machine: raised(), ..Executor::default() }, ..World::default() };
    // The serial numbers pass 2^32.
    world.state.machine.leave_revisions_behind(0, (1 << 32) - 3);
    let first = world.state.clone();
    let started = (1..).zip(TTLS).try_for_each(|(id, ttl)| {
        apply(&mut world.state, call(Request::Grant { id, ttl }));
        world.ages_ms[id as usize - 1] = 0;
        world.pass(Action::Pass(None))
    });
    let mut steps = vec![Action::Pass(None), Action::Pass(Some(0)), Action::Pass(Some(1)), Action::Renew(0)];
    steps.extend([true, false].map(|fails| Action::Delay { fails }));
    steps.extend([
        Action::Restart { node: 0, is_newest: true },
        Action::Restart { node: 1, is_newest: false },
        Action::Restart { node: 2, is_newest: true },
    ]);
    let step = move |world: &mut World, action: &Action| {
        match *action {
            Action::Pass(_) | Action::Delay { .. } => return world.pass(*action),
            Action::Restart { node, is_newest } => {
                world.nodes[node] = TimerNode::default();
                let input = LeaseTimerInput { has_barrier_passed: false, ..with_quorum(0) };
                world.nodes[node].timers.advance(input, if is_newest { &world.state } else { &first });
            }
            Action::Renew(index) => {
                apply(&mut world.state, call(Request::Renew(vec![index as i64 + 1])));
                world.ages_ms[index] = 0;
            }
        }
        Ok(())
    };
    let start = (vec!["leases of 10 s, 60 s and 7 s are granted, 3 s apart".into()], started.map(|()| world));
    Commands { steps, depth: 4, last: vec![Action::Pass(None)] }.search(vec![start], step, |_, _| Ok(()))
}
