//! Carries requests from simulated clients to nodes, and answers back.

use super::answers::AttemptResult;
use super::clients::{Attempt, ClusterView, TaskKind};
use super::node::Health;
use super::plan::MS;
use super::run::SimulationRun;
use super::{Request, legacy_requests, level_2};
use paxos_model::mvcc::LEVEL;
use tokio::sync::oneshot::error::TryRecvError;

/// How much longer than its limit a request may take before the node counts as broken.
const GRACE: u64 = 250 * MS;

impl SimulationRun {
    /// Lets a client start, retry or abandon a request. Returns an error if a node has left a
    /// request unanswered for too long.
    pub(super) fn client(&mut self, index: usize) -> Result<(), String> {
        self.clients[index].next = None;
        let Some(task) = &mut self.clients[index].task else { return self.begin(index) };
        let Some(attempt) = task.attempt.take() else { return self.attempt(index) };
        let node = &self.nodes[attempt.node];
        // A missing answer is acceptable if the node restarted or paused meanwhile, or if the
        // client gave up early.
        let excused =
            attempt.gives_up_early || node.incarnation != attempt.process || node.paused_until + GRACE > self.now;
        if !excused && node.running.is_some() {
            return Err(format!(
                "every request is answered in time: client {index} waits for {:?} at node {} since {} µs",
                task.kind, attempt.node, task.begin
            ));
        }
        self.handle_attempt_result(index, AttemptResult::Unknown)
    }

    fn begin(&mut self, index: usize) -> Result<(), String> {
        if self.clients[index].script.is_some() {
            return if self.follow_script(index) { self.attempt(index) } else { Ok(()) };
        }
        let client = &mut self.clients[index];
        if let Some(probed) = &mut client.next_probed_node {
            *probed += self.nodes[*probed..].iter().take_while(|node| node.health != Health::Healthy).count();
        }
        let is_finished = match client.next_probed_node {
            Some(probed) => probed >= self.nodes.len(),
            None => self.now > self.plan.faults_until && self.is_winding_down(),
        };
        if is_finished {
            if self.clients[index].next_probed_node.is_some() {
                self.recovered = Some(self.now);
            }
            return Ok(());
        }
        let shown: Vec<u64> = self.nodes.iter().map(|node| node.shown).collect();
        let states = self.nodes.iter().filter_map(|node| Some(node.running.as_ref()?.driver.applied()));
        let latest = states.max_by_key(|state| state.applied);
        let raised_to = || self.plan.raised_to().into();
        let view = ClusterView {
            applied: latest.map_or(0, |state| state.applied),
            settings: latest.and_then(|state| state.settings.clone()),
            raised_to: (self.plan.changes_members && !self.faults_ended).then(raised_to),
        };
        self.clients[index].choose_request(self.now, &view, &shown);
        if index == 0
            && let Some(act) = self.next_admin_act()?
        {
            self.clients[index].submit_instead(act);
        }
        self.attempt(index)
    }

    /// Sends the present request of a client to the node that it has chosen.
    fn attempt(&mut self, index: usize) -> Result<(), String> {
        let now = self.now;
        let instant = self.instant();
        let client = &mut self.clients[index];
        let timeout_ms = client.timeout_ms();
        let gives_up_early = client.may_repeat(now) && client.random.percent(15);
        let task = client.task.as_mut().expect("the client has a request");
        let node = &mut self.nodes[task.node];
        let Some(running) = &mut node.running else { return self.handle_attempt_result(index, AttemptResult::Refused) };
        let queue = if matches!(task.request, Request::LocalRead(_)) {
            &mut running.local_reads
        } else {
            &mut running.requests
        };
        if queue.len() >= self.plan.inputs_max {
            self.event_log.count("requests too many");
            return self.handle_attempt_result(index, AttemptResult::Refused);
        }
        task.uses_level_2 |= running.driver.applied().level() >= LEVEL;
        let request = task.uses_level_2.then(|| legacy_requests::request(&task.kind, &task.request)).flatten();
        let request = request.unwrap_or_else(|| task.request.clone());
        let Ok((number, answer)) = running.router.clients().begin(&request, timeout_ms, instant) else {
            return self.handle_attempt_result(index, AttemptResult::Refused);
        };
        queue.push_back((number, request.clone()));
        let until =
            now + if gives_up_early { client.random.within(100..8000) } else { u64::from(timeout_ms) * MS + GRACE };
        task.attempt = Some(Attempt { node: task.node, process: node.incarnation, answer, gives_up_early });
        let asked = task.node;
        let kind = task.kind.clone();
        self.event_log
            .event(now, ("ask", index, asked, &kind), || format!("client {index} asks node {asked}: {request:?}"));
        self.schedule_client(index, until);
        self.wake(asked);
        Ok(())
    }

    /// Delivers the answers that node `id` has given.
    pub(super) fn deliver_answers(&mut self, id: usize) -> Result<(), String> {
        for index in 0..self.clients.len() {
            let Some(task) = &mut self.clients[index].task else { continue };
            let Some(attempt) = task.attempt.as_mut().filter(|attempt| attempt.node == id) else { continue };
            let result = match attempt.answer.try_recv() {
                Ok(answered) => AttemptResult::from_answer(answered, &task.kind),
                Err(TryRecvError::Empty) => continue,
                // The process of the node ended, and the connection broke with it.
                Err(TryRecvError::Closed) => AttemptResult::Unknown,
            };
            task.attempt = None;
            self.handle_attempt_result(index, result)?;
        }
        Ok(())
    }

    /// Handles the result of a client's attempt, and decides what the client does next.
    fn handle_attempt_result(&mut self, index: usize, result: AttemptResult) -> Result<(), String> {
        self.event_log
            .event(self.now, ("came", index, format!("{result:?}")), || format!("client {index} hears {result:?}"));
        let now = self.now;
        let nodes = self.nodes.len() as u64;
        let client = &mut self.clients[index];
        let mut pause = client.random.below(self.plan.pause);
        let task = client.task.as_mut().expect("the client has a request");
        task.may_be_applied |= matches!(result, AttemptResult::Unknown | AttemptResult::SessionLost);
        match result {
            AttemptResult::Answered(outcome) => {
                let task = client.task.take().expect("the client has a request");
                if self.nodes[task.node].health == Health::Excluded {
                    return Err(format!("only members serve: node {} answers {:?}", task.node, task.kind));
                }
                let applied = self.nodes[task.node].running.as_ref().map(|running| running.driver.applied());
                if let Some(shown) = client.record_answer(&task, now, &outcome, applied)? {
                    let node = &mut self.nodes[task.node];
                    node.shown = node.shown.max(shown);
                }
                if let Some(probed) = &mut client.next_probed_node
                    && task.kind != TaskKind::Maintenance
                {
                    *probed += 1;
                }
            }
            AttemptResult::Outdated => {
                let writes = matches!(task.kind, TaskKind::Write { .. });
                self.event_log.count(if writes { level_2::OUTDATED_WRITE } else { level_2::OUTDATED_READ });
                // This may answer an earlier attempt in the session, which the present one follows.
                task.may_be_applied |= std::mem::replace(&mut task.uses_level_2, true);
                pause = 0;
            }
            AttemptResult::Refused | AttemptResult::Unknown if client.may_repeat(now) => {
                let task = client.task.as_mut().expect("the client has a request");
                task.node = client.random.below(nodes) as usize;
                self.event_log.count("requests sent again");
                pause += MS;
            }
            _ => {
                if result == AttemptResult::SessionLost {
                    client.lose_session();
                }
                let task = client.task.take().expect("the client has a request");
                client.record_no_answer(&task, now)?;
                pause += MS;
            }
        }
        self.schedule_client(index, now + 1 + pause);
        Ok(())
    }
}
