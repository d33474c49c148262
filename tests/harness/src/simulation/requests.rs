//! Carries requests from simulated clients to nodes, and answers back.

use super::answers::Attempted;
use super::clients::{Attempt, ClusterView, Doing};
use super::life::Life;
use super::node::Health;
use super::plan::MS;
use super::{Request, level_2, raised};
use paxos_model::mvcc::LEVEL;
use tokio::sync::oneshot::error::TryRecvError;

/// How much longer than its limit a request may take before the node counts as broken.
const GRACE: u64 = 250 * MS;

impl Life {
    /// Lets a client start, retry or abandon a request. Returns an error if a node has left a
    /// request unanswered for too long.
    pub(super) fn client(&mut self, index: usize) -> Result<(), String> {
        self.clients[index].next = None;
        let Some(task) = &mut self.clients[index].task else { return self.begin(index) };
        let Some(attempt) = task.attempt.take() else { return self.attempt(index) };
        let node = &self.nodes[attempt.node];
        // A missing answer is acceptable if the node restarted or paused meanwhile, or if the
        // client gave up early.
        let excused = attempt.hasty || node.processes != attempt.process || node.paused + GRACE > self.now;
        if !excused && node.up.is_some() {
            return Err(format!(
                "every request is answered in time: client {index} waits for {:?} at node {} since {} µs",
                task.doing, attempt.node, task.begin
            ));
        }
        self.came(index, Attempted::Maybe)
    }

    fn begin(&mut self, index: usize) -> Result<(), String> {
        if self.clients[index].script.is_some() {
            return if self.follow_script(index) { self.attempt(index) } else { Ok(()) };
        }
        let client = &mut self.clients[index];
        if let Some(probed) = &mut client.probes {
            *probed += self.nodes[*probed..].iter().take_while(|node| node.health != Health::Healthy).count();
        }
        let is_finished = match client.probes {
            Some(probed) => probed >= self.nodes.len(),
            None => self.now > self.plan.faults_until && self.is_calm(),
        };
        if is_finished {
            if self.clients[index].probes.is_some() {
                self.recovered = Some(self.now);
            }
            return Ok(());
        }
        let shown: Vec<u64> = self.nodes.iter().map(|node| node.shown).collect();
        let states = self.nodes.iter().filter_map(|node| Some(node.up.as_ref()?.driver.applied()));
        let latest = states.max_by_key(|state| state.applied);
        let raised_to = || self.plan.raised_to().into();
        let view = ClusterView {
            applied: latest.map_or(0, |state| state.applied),
            settings: latest.and_then(|state| state.settings.clone()),
            raised_to: (self.plan.changes_members && !self.ended).then(raised_to),
        };
        self.clients[index].think(self.now, &view, &shown);
        if index == 0
            && let Some(act) = self.duty()?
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
        let hasty = client.may_repeat(now) && client.random.percent(15);
        let task = client.task.as_mut().expect("the client has a request");
        let node = &mut self.nodes[task.node];
        let Some(up) = &mut node.up else { return self.came(index, Attempted::Refused) };
        let queue = if matches!(task.request, Request::LocalRead(_)) { &mut up.local_reads } else { &mut up.requests };
        if queue.len() >= self.plan.inputs_max {
            self.record.count("requests too many");
            return self.came(index, Attempted::Refused);
        }
        task.is_raised |= up.driver.applied().level() >= LEVEL;
        let request = task.is_raised.then(|| raised::request(&task.doing, &task.request)).flatten();
        let request = request.unwrap_or_else(|| task.request.clone());
        let Ok((number, answer)) = up.router.clients().begin(&request, timeout_ms, instant) else {
            return self.came(index, Attempted::Refused);
        };
        queue.push_back((number, request.clone()));
        let until = now + if hasty { client.random.within(100..8000) } else { u64::from(timeout_ms) * MS + GRACE };
        task.attempt = Some(Attempt { node: task.node, process: node.processes, answer, hasty });
        let asked = task.node;
        let doing = task.doing.clone();
        self.record
            .event(now, ("ask", index, asked, &doing), || format!("client {index} asks node {asked}: {request:?}"));
        self.call(index, until);
        self.wake(asked);
        Ok(())
    }

    /// Delivers the answers that node `id` has given.
    pub(super) fn hear(&mut self, id: usize) -> Result<(), String> {
        for index in 0..self.clients.len() {
            let Some(task) = &mut self.clients[index].task else { continue };
            let Some(attempt) = task.attempt.as_mut().filter(|attempt| attempt.node == id) else { continue };
            let attempted = match attempt.answer.try_recv() {
                Ok(answered) => Attempted::of(answered, &task.doing),
                Err(TryRecvError::Empty) => continue,
                // The process of the node ended, and the connection broke with it.
                Err(TryRecvError::Closed) => Attempted::Maybe,
            };
            task.attempt = None;
            self.came(index, attempted)?;
        }
        Ok(())
    }

    /// Handles the result of a client's attempt, and decides what the client does next.
    fn came(&mut self, index: usize, attempted: Attempted) -> Result<(), String> {
        self.record.event(self.now, ("came", index, format!("{attempted:?}")), || {
            format!("client {index} hears {attempted:?}")
        });
        let now = self.now;
        let nodes = self.nodes.len() as u64;
        let client = &mut self.clients[index];
        let mut pause = client.random.below(self.plan.pause);
        let task = client.task.as_mut().expect("the client has a request");
        task.maybe |= matches!(attempted, Attempted::Maybe | Attempted::SessionLost);
        match attempted {
            Attempted::Answered(outcome) => {
                let task = client.task.take().expect("the client has a request");
                if self.nodes[task.node].health == Health::Outcast {
                    return Err(format!("only members serve: node {} answers {:?}", task.node, task.doing));
                }
                let applied = self.nodes[task.node].up.as_ref().map(|up| up.driver.applied());
                if let Some(shown) = client.ends_answered(&task, now, &outcome, applied)? {
                    let node = &mut self.nodes[task.node];
                    node.shown = node.shown.max(shown);
                }
                if let Some(probed) = &mut client.probes
                    && task.doing != Doing::Upkeep
                {
                    *probed += 1;
                }
            }
            Attempted::Outdated => {
                let writes = matches!(task.doing, Doing::Write { .. });
                self.record.count(if writes { level_2::OUTDATED_WRITE } else { level_2::OUTDATED_READ });
                // This may answer an earlier attempt in the session, which the present one follows.
                task.maybe |= std::mem::replace(&mut task.is_raised, true);
                pause = 0;
            }
            Attempted::Refused | Attempted::Maybe if client.may_repeat(now) => {
                let task = client.task.as_mut().expect("the client has a request");
                task.node = client.random.below(nodes) as usize;
                self.record.count("requests sent again");
                pause += MS;
            }
            _ => {
                if attempted == Attempted::SessionLost {
                    client.lose_session();
                }
                let task = client.task.take().expect("the client has a request");
                client.ends_unanswered(&task, now)?;
                pause += MS;
            }
        }
        self.call(index, now + 1 + pause);
        Ok(())
    }
}
