//! Simulates the background work of feature level 2: raising the level, and expiring leases.

use super::node::{RunningProcess, SimulatedNode};
use super::run::{Event, SimulationRun};
use super::{Command, Request, Time};
use paxos::node::ClientAnswer;
use paxos_model::mvcc::{Mvcc, NEWEST_LEVEL};
use paxos_model::replica::configuration::Configurations;
use paxos_model::replica::message::{Act, Outcome};
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::leases::{BARRIER_TIMEOUT_MS, ROUNDING, TICK, Ticker, Timers};
use paxos_runtime::machine::Hosted;
use std::time::{Duration, Instant};
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

pub(super) const BOOTSTRAPPED: &str = "clusters bootstrapped at the newest level";
pub(super) const RAISED: &str = "clusters raised to level 2";
pub(super) const WENT_BACK: &str = "restarts that go back below level 2";
pub(super) const OUTDATED_WRITE: &str = "outdated writes submitted again";
pub(super) const OUTDATED_READ: &str = "outdated reads asked again";
pub(super) const BY_LEADER: &str = "expiries proposed by a leader";
pub(super) const BY_OTHER: &str = "expiries proposed by another node";
pub(super) const REPORTS: &str = "reports of the ages of leases";

/// How long a node waits for the outcome of an expiry, as a real one does.
const TIMEOUT_MS: u32 = 5000;
/// How soon the task first polls its read barrier. In a real node, the barrier's answer wakes the
/// task.
const BARRIER_WAIT: Duration = Duration::from_millis(20);

/// The task of a process that expires leases.
pub(super) struct Expirer {
    ticker: Ticker,
    /// The expiry that it is about to propose, and the one whose outcome it waits for.
    due: Option<Act<Command>>,
    proposed: Option<Receiver<ClientAnswer<Mvcc>>>,
    /// The read barrier that it waits for.
    barrier: Option<Receiver<ClientAnswer<Mvcc>>>,
    /// The report that it is about to propose, and the one whose outcome it waits for.
    report: Option<Act<Command>>,
    reported: Option<Receiver<ClientAnswer<Mvcc>>>,
}

impl Expirer {
    pub(super) fn new(now: Instant) -> Expirer {
        let ticker = Ticker::new(Timers::default(), now);
        Expirer { ticker, due: None, proposed: None, barrier: None, report: None, reported: None }
    }
}

impl SimulationRun {
    /// Runs the task of a process that expires leases, until it waits again.
    pub(super) fn tick(&mut self, id: usize, process: u64) {
        let now = self.instant();
        let inputs_max = self.plan.inputs_max;
        let Some(SimulatedNode { running: Some(running), .. }) = self.node_if_awake(id, process, Event::Tick) else {
            return;
        };
        let status = running.driver.status();
        let submit = |running: &mut RunningProcess, request: &Request, timeout_ms| {
            let has_capacity = running.requests.len() < inputs_max;
            let (number, answer) =
                has_capacity.then(|| running.router.clients().begin(request, timeout_ms, now).ok())??;
            running.requests.push_back((number, request.clone()));
            Some(answer)
        };
        if let Some(act) = running.expirer.due.take() {
            let request = Request::Write { session: None, act };
            running.expirer.proposed = submit(running, &request, TIMEOUT_MS);
            if running.expirer.proposed.is_some() {
                self.event_log.count(if status.role == "leader" { BY_LEADER } else { BY_OTHER });
                self.event_log.event(self.now, ("expire", id), || format!("node {id} proposes {request:?}"));
                self.wake(id);
            }
            return self.push(self.now + TICK.as_micros() as Time, Event::Tick(id, process));
        }
        if let Some(act) = running.expirer.report.take() {
            running.expirer.reported = submit(running, &Request::Write { session: None, act }, TIMEOUT_MS);
            if running.expirer.reported.is_none() {
                running.expirer.ticker.reported(false);
            }
            self.event_log.count(REPORTS);
            self.wake(id);
            return self.push(self.now + TICK.as_micros() as Time, Event::Tick(id, process));
        }
        let Expirer { ticker, due, proposed, barrier, report, reported } = &mut running.expirer;
        if let Some(answer) = reported.as_mut().map(Receiver::try_recv)
            && !matches!(answer, Err(TryRecvError::Empty))
        {
            *reported = None;
            ticker.reported(matches!(answer, Ok(ClientAnswer::Outcome(Outcome::Done(_)))));
        }
        let answer = barrier.as_mut().map(Receiver::try_recv);
        barrier.take_if(|_| !matches!(answer, Some(Err(TryRecvError::Empty))));
        let has_passed = matches!(answer, Some(Ok(ClientAnswer::Outcome(Outcome::Answer { .. }))));
        ticker.observe(now, &status, has_passed, running.driver.applied());
        if has_passed {
            ticker.set_timeouts(running.driver.timeouts());
        }
        proposed.take_if(|answer| !matches!(answer.try_recv(), Err(TryRecvError::Empty)));
        if proposed.is_none() {
            *due = ticker.due(&status);
        }
        if reported.is_none() {
            *report = ticker.take_report(&status);
        }
        let mut wait = if due.is_some() || report.is_some() { ROUNDING } else { TICK };
        if barrier.is_none() && ticker.needs_barrier() {
            running.expirer.barrier = submit(
                running,
                &Request::Read(Mvcc::probe()),
                running.driver.timeouts().add_request_latency_ms(BARRIER_TIMEOUT_MS),
            );
            wait = wait.min(BARRIER_WAIT);
            self.wake(id);
        }
        let at = self.now + wait.as_micros() as Time + self.random.below(1000);
        self.push(at, Event::Tick(id, process));
    }

    /// Returns the act that raises the feature level by one, if the planned time has come.
    pub(super) fn raise(&self) -> Option<Act<Command>> {
        self.plan.revisions.as_ref().filter(|plan| plan.raised_at <= self.now)?;
        let state = self.most_advanced_state()?;
        let settings = match state.settings.as_deref() {
            // In a run with identities, the operator raises the level to 1.
            None if self.plan.identities.is_none() => self.plan.raised_to(),
            Some(present) if present.level < NEWEST_LEVEL => {
                let mut raised = Settings { level: present.level + 1, ..present.clone() };
                // The leader waits for every node that the settings name, also a removed one.
                if present.complete_at() <= state.applied {
                    raised.configurations = Configurations::new(present.latest().clone());
                }
                raised
            }
            _ => return None,
        };
        Some(Act::RaiseLevel(settings.into()))
    }
}
