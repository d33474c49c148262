//! Decides what a node does on its own for leases: when it confirms its quorum, and which expiries,
//! reports and renewals it proposes. The caller has the clock, and carries out each [`LeaseTask`].
//!
//! [`LeaseTimers`] times the leases that are renewed through the log, and [`LeaseVoter`] those that
//! are renewed in memory. The caller keeps the voter, so that its answers never wait for the other
//! timers. Each kind of task begins again only when the previous one has ended.

use crate::lease_quorum::{LeaseVoter, Question, Tally, VoterTick};
use crate::{Command, LEVEL_MIN, LeaseTimerInput, LeaseTimers, Maintenance, Mvcc, Query};
use paxos_consensus::node::ClientAnswer;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Outcome, Request};
use paxos_consensus::replica::settings::Settings;

/// What a node knows at one tick.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTick {
    /// The node's own number.
    pub node: usize,
    /// The leader that the node follows, which may be the node itself.
    pub leader: Option<usize>,
    /// The milliseconds since the previous tick of the same timers.
    pub elapsed_ms: u64,
    /// The milliseconds by which the node currently extends its timeouts for slow links and disks.
    pub allowance_ms: u32,
    /// The longest round trip to another voter, in milliseconds.
    pub round_trip_ms: u32,
}

/// Work for the caller.
#[derive(Clone, Debug)]
pub enum LeaseTask {
    /// Submit the request to the own node, and pass the answer to [`LeaseDriver::on_answer`].
    Submit(Purpose, Request<Command, Query>),
    /// Ask all [`voters`], and pass their answers to [`LeaseDriver::on_tally`].
    Ask(Question),
}

/// What a request of the driver is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// A read barrier, which shows that there is a quorum.
    Barrier,
    /// The expiry of leases whose timers have run out at this node.
    Expiry,
    /// A report of the ages of leases.
    Report,
    /// The expiry of marked leases, to which a quorum has consented.
    AgreedExpiry,
    /// Renewals that give marked leases new serial numbers.
    Renewal,
}

/// One node's unfinished tasks, and its timers. A node that starts has the default.
#[derive(Clone, Debug, Default, Hash)]
pub struct LeaseDriver {
    /// The timers of the leases that are not marked.
    pub timers: LeaseTimers,
    /// The number of unfinished tasks for each [`Purpose`].
    running: [usize; 5],
    /// Whether a barrier has passed since the last tick of the timers.
    has_barrier_passed: bool,
    /// The slot of a barrier that has passed since the last tick of the voter.
    barrier_for_voter: Option<Slot>,
}

/// Returns the nodes that a [`Question`] goes to, or `None` if the cluster does not serve yet.
pub fn voters(settings: Option<&Settings>) -> Option<Vec<usize>> {
    let settings = settings?;
    (settings.level >= LEVEL_MIN).then(|| settings.latest().voters().map(usize::from).collect())
}

impl LeaseDriver {
    /// Advances the timers of the unmarked leases, and returns the tasks that are due. The caller
    /// must obtain `state` before it reads the clock.
    pub fn tick_timers(&mut self, tick: LeaseTick, state: &Executor<Mvcc>) -> Vec<LeaseTask> {
        let LeaseTick { node, leader, elapsed_ms, allowance_ms, .. } = tick;
        let knows_leader = leader.is_some();
        let has_barrier_passed = std::mem::take(&mut self.has_barrier_passed);
        self.timers.advance(LeaseTimerInput { elapsed_ms, knows_leader, has_barrier_passed, allowance_ms }, state);
        let mut tasks = Vec::new();
        if knows_leader
            && self.is_idle(Purpose::Report)
            && let Some(report) = self.timers.take_report()
        {
            tasks.push(self.propose(Purpose::Report, report.into()));
        }
        if self.timers.needs_read_barrier() && self.is_idle(Purpose::Barrier) {
            tasks.push(self.submit(Purpose::Barrier, Request::Barrier));
        }
        if knows_leader && self.is_idle(Purpose::Expiry) {
            let due = self.timers.due(leader == Some(node));
            if !due.is_empty() {
                tasks.push(self.propose(Purpose::Expiry, Maintenance::Expire(due).into()));
            }
        }
        tasks
    }

    /// Like [`LeaseDriver::tick_timers`], for the marked leases. `voter` must answer nothing
    /// between the reading of the clock and this call.
    pub fn tick_voter(&mut self, voter: &mut LeaseVoter, tick: LeaseTick, state: &Executor<Mvcc>) -> Vec<LeaseTask> {
        let LeaseTick { node, leader, elapsed_ms, allowance_ms, round_trip_ms } = tick;
        let knows_leader = leader.is_some();
        let barrier = self.barrier_for_voter.take();
        voter.tick(VoterTick { elapsed_ms, knows_leader, barrier, allowance_ms, round_trip_ms }, state);
        let mut tasks = Vec::new();
        if voter.needs_read_barrier(&state.machine) && self.is_idle(Purpose::Barrier) {
            tasks.push(self.submit(Purpose::Barrier, Request::Barrier));
        }
        let is_voter = voters(state.settings.as_deref()).is_some_and(|voters| voters.contains(&node));
        if knows_leader && is_voter && self.is_idle(Purpose::AgreedExpiry) {
            let questions = voter.due(leader == Some(node));
            self.running[Purpose::AgreedExpiry as usize] = questions.len();
            tasks.extend(questions.into_iter().map(LeaseTask::Ask));
        }
        if self.is_idle(Purpose::Renewal) {
            for call in voter.take_renewals_to_log(&state.machine) {
                tasks.push(self.propose(Purpose::Renewal, call.into()));
            }
        }
        tasks
    }

    /// Takes the answer to a [`LeaseTask::Submit`].
    pub fn on_answer(&mut self, purpose: Purpose, answer: &ClientAnswer<Mvcc>) {
        self.running[purpose as usize] -= 1;
        match (purpose, answer) {
            (Purpose::Barrier, ClientAnswer::Outcome(Outcome::Passed { applied })) => {
                self.has_barrier_passed = true;
                self.barrier_for_voter = Some(*applied);
            }
            (Purpose::Report, _) => {
                self.timers.record_report_outcome(matches!(answer, ClientAnswer::Outcome(Outcome::Done(_))));
            }
            _ => {}
        }
    }

    /// Takes the answers to a [`LeaseTask::Ask`], and returns the task that follows from them.
    pub fn on_tally(&mut self, voter: &mut LeaseVoter, tally: &Tally) -> Option<LeaseTask> {
        self.running[Purpose::AgreedExpiry as usize] -= 1;
        let agreed = voter.conclude(tally);
        (!agreed.is_empty()).then(|| self.propose(Purpose::AgreedExpiry, Maintenance::Expire(agreed).into()))
    }

    fn is_idle(&self, purpose: Purpose) -> bool {
        self.running[purpose as usize] == 0
    }

    fn submit(&mut self, purpose: Purpose, request: Request<Command, Query>) -> LeaseTask {
        self.running[purpose as usize] += 1;
        LeaseTask::Submit(purpose, request)
    }

    fn propose(&mut self, purpose: Purpose, command: Command) -> LeaseTask {
        self.submit(purpose, Request::Write { session: None, act: Act::Apply(command) })
    }
}
