//! Executes the [operator's steps](super::operator_steps) in a run whose nodes have identities.
//!
//! The operator is careless, but makes only mistakes that the identity rules can detect. It
//! exchanges a disk only after every other node could know that disk.

use super::disk::Disk;
use super::faults::PendingCommit;
use super::node::{Health, SimulatedNode};
use super::operator_steps::OperatorStep;
use super::plan::MS;
use super::run::{Event, SimulationRun};
use super::{Command, Stored};
use paxos_model::identity::{Origin, Record, is_pair};
use paxos_model::mvcc::Mvcc;
use paxos_model::replica::Replica;
use paxos_model::replica::configuration::Role;
use paxos_model::replica::durable::Durable;
use paxos_model::replica::executor::Executor;
use paxos_model::replica::message::Act;
use paxos_model::replica::settings::Settings;
use stateright::actor::{Actor, Id, Out};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// All that a data directory holds.
#[derive(Clone)]
struct Directory {
    stored: Stored,
    record: Record,
}

#[derive(Default)]
pub(super) struct Operator {
    pub(super) operator_steps: VecDeque<OperatorStep>,
    /// The act that the current step needs a client to submit.
    act: Option<Act<Command>>,
    copy: Option<Directory>,
    taken_out: BTreeMap<usize, Directory>,
}

impl SimulatedNode {
    fn directory(&self) -> Directory {
        let contents = self.disk.committed.clone().zip(self.identity_record.clone());
        let (stored, record) = contents.expect("the node has a store");
        Directory { stored, record }
    }
}

impl SimulationRun {
    /// Gives the initial members their first data directories.
    pub(super) fn install(&mut self) {
        let Some(identities) = self.plan.identities.clone() else { return };
        self.operator.operator_steps = identities.operator_steps.into();
        for id in 0..self.nodes.len() {
            if id < self.plan.configuration.members.len() {
                let Directory { stored, mut record } = self.empty_directory(id);
                assert!(!identities.is_explicit || record.init(false), "nobody has fenced a new store");
                self.mount(id, Directory { stored, record });
            } else {
                self.nodes[id].health = Health::Excluded;
                self.nodes[id].is_stopped = true;
            }
            self.push(0, Event::Dial(id));
        }
        self.push(0, Event::OperatorStep);
    }

    fn empty_directory(&mut self, id: usize) -> Directory {
        let identities = self.plan.identities.as_ref().expect("the run has identities");
        let number = self.random.next_u64();
        let joins = self.plan.file(id).members.is_empty();
        let origin = match () {
            () if joins => Origin::Existing,
            () if identities.is_explicit => Origin::Awaiting,
            () => Origin::Implicit,
        };
        let is_marked = identities.starts_at_level_1 && !joins;
        let mut record = Record::new(number.into(), origin, is_marked, self.now + 1);
        record.cluster = self.settings().filter(|_| joins).map(|settings| settings.cluster_id);
        let level = self.plan.initial_level();
        let durable = if is_marked { Durable::of_founder_at(number, level) } else { Durable::of_new_store(number) };
        Directory { stored: Arc::new(durable), record }
    }

    fn mount(&mut self, id: usize, Directory { stored, record }: Directory) {
        self.invariants.disk_replaced(id, &stored);
        self.nodes[id].disk = Disk::with_value(id as u64, &stored);
        self.nodes[id].identity_record = Some(record);
        self.nodes[id].level = 0;
    }

    /// Ends the process of a node, which then starts with another disk. Returns its old disk.
    fn exchange(&mut self, id: usize, directory: Directory, health: Health) -> Result<Directory, String> {
        self.crash(id, PendingCommit::Nothing)?;
        let before = self.nodes[id].directory();
        self.mount(id, directory);
        self.nodes[id].health = health;
        Ok(before)
    }

    fn switch_on(&mut self, id: usize, health: Health) {
        self.nodes[id].health = health;
        if std::mem::take(&mut self.nodes[id].is_stopped) {
            self.push(self.now, Event::Start(id));
        }
    }

    fn healthy(&self) -> impl Iterator<Item = (usize, &SimulatedNode)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.health == Health::Healthy)
    }

    /// The most advanced state of a healthy node.
    pub(super) fn most_advanced_state(&self) -> Option<&Executor<Mvcc>> {
        self.healthy()
            .filter_map(|(_, node)| Some(node.running.as_ref()?.driver.applied()))
            .max_by_key(|state| state.applied)
    }

    fn settings(&self) -> Option<Arc<Settings>> {
        self.most_advanced_state()?.settings.clone()
    }

    /// The settings, if the latest change of the members is complete.
    fn complete_settings(&self) -> Option<Arc<Settings>> {
        self.settings()
            .filter(|settings| self.most_advanced_state().is_some_and(|state| settings.complete_at() <= state.applied))
    }

    /// Whether each healthy node but `id` has stored every slot below `slot`.
    fn have_stored(&self, slot: u64, id: usize) -> bool {
        self.healthy().all(|(other, node)| other == id || node.directory().stored.decided >= slot)
    }

    /// Returns whether every other healthy node has saved the disk ID of `id`. With `run`, they
    /// must also know its latest incarnation.
    fn is_witnessed(&self, id: usize, run: bool) -> bool {
        let own = self.nodes[id].directory().record;
        self.healthy().filter(|(other, _)| *other != id).all(|(_, node)| {
            let pin = node.identity_record.as_ref().and_then(|record| record.pins.get(&Id::from(id)));
            pin.is_some_and(|pin| pin.holder.store() == Some(own.store) && (!run || pin.runs == own.runs))
        })
    }

    /// Tries the operator's next step. After the last step, the run may end.
    pub(super) fn run_operator(&mut self) -> Result<(), String> {
        let mut pause = 10 * MS;
        self.operator.act = None;
        let Some(step) = self.operator.operator_steps.front().cloned() else {
            if self.now > self.plan.faults_until {
                self.plan.faults_until = self.now;
                self.start_final_writes();
            } else {
                self.push(self.plan.faults_until + 1, Event::OperatorStep);
            }
            return Ok(());
        };
        if self.try_step(&step)? {
            self.event_log.event(self.now, &step, || format!("OPERATOR {step:?}"));
            self.operator.operator_steps.pop_front();
            pause = if let OperatorStep::Wait(time) = step { time } else { 0 };
        }
        self.push(self.now + pause, Event::OperatorStep);
        Ok(())
    }

    /// Makes progress on one step, and returns whether it is complete.
    fn try_step(&mut self, step: &OperatorStep) -> Result<bool, String> {
        match *step {
            OperatorStep::Wait(_) => {}
            OperatorStep::Count(what) => self.event_log.count(what),
            OperatorStep::RaiseLevel => {
                let settings = Settings { cluster_id: 1, ..self.plan.raised_to() };
                self.operator.act = Some(Act::RaiseLevel(settings.into()));
                return Ok(self.settings().is_some());
            }
            OperatorStep::Add(id) => {
                if !self.change_members(id, Some(Role::Learner)) {
                    return Ok(false);
                }
                let directory = self.empty_directory(id);
                self.mount(id, directory);
                self.switch_on(id, Health::Healthy);
            }
            OperatorStep::AwaitAllVoting => {
                let Some(settings) = self.complete_settings() else { return Ok(false) };
                return Ok(self.healthy().all(|(id, node)| {
                    let store = format!("{:032x}", node.directory().record.store);
                    settings.latest().is_voter(id.into())
                        && settings.registration(id.into()).is_some_and(|known| *known.store == store)
                }));
            }
            OperatorStep::Remove(id) => {
                if self.nodes[id].health == Health::Healthy {
                    self.nodes[id].health = Health::Changing;
                }
                let is_out = self.change_members(id, None);
                return Ok(is_out && self.settings().is_some_and(|all| self.have_stored(all.complete_at(), id)));
            }
            OperatorStep::Stop(id) => {
                self.nodes[id].is_stopped = true;
                self.crash(id, PendingCommit::Nothing)?;
            }
            OperatorStep::Return(id) => {
                self.crash(id, PendingCommit::Nothing)?;
                self.switch_on(id, Health::Excluded);
            }
            OperatorStep::Wipe(ref nodes) => {
                // A store that awaits the operator needs no witness.
                let is_explicit = self.plan.identities.as_ref().is_some_and(|identities| identities.is_explicit);
                let awaits = |id: usize| is_explicit && !self.plan.file(id).members.is_empty();
                if !nodes.iter().all(|id| self.have_stored(1, *id) && (awaits(*id) || self.is_witnessed(*id, false))) {
                    return Ok(false);
                }
                let empty: Vec<Directory> = nodes.iter().map(|id| self.empty_directory(*id)).collect();
                for (id, empty) in nodes.iter().zip(empty) {
                    let before = self.exchange(*id, empty, Health::Excluded)?;
                    self.operator.taken_out.insert(*id, before);
                }
            }
            OperatorStep::Copy(id) => {
                self.operator.copy = Some(self.nodes[id].directory());
                self.crash(id, PendingCommit::Nothing)?;
            }
            OperatorStep::StartCopy(id) => {
                let copy = self.operator.copy.clone().expect("the copy was taken");
                if copy.record.runs == self.nodes[id].directory().record.runs || !self.is_witnessed(id, true) {
                    return Ok(false);
                }
                let before = self.exchange(id, copy, Health::Excluded)?;
                self.operator.taken_out.insert(id, before);
            }
            OperatorStep::PutBack(id) => {
                let original = self.operator.taken_out.remove(&id).expect("the disk was taken out");
                self.exchange(id, original, Health::Healthy)?;
            }
            OperatorStep::AwaitFence(id) => return Ok(self.gate(id).is_some_and(|gate| gate.identity.is_excluded())),
            OperatorStep::DeclareLost(id, lost) => {
                self.crash(id, PendingCommit::Nothing)?;
                let Directory { stored, mut record } = self.nodes[id].directory();
                let replica = Replica::<Mvcc>::new(self.plan.file(id), self.plan.options.clone());
                let state = replica.on_start(id.into(), &Some(stored), &mut Out::new());
                record.declare_lost(lost.into(), is_pair(&replica, &state, id.into(), lost.into()));
                self.nodes[id].identity_record = Some(record);
                self.nodes[lost].health = Health::Changing;
            }
            OperatorStep::AwaitSuccessor(id) => {
                self.switch_on(id, Health::Changing);
                let record = self.nodes[id].directory().record;
                if !record.is_replacement || record.floor > 0 || !self.is_witnessed(id, false) {
                    return Ok(false);
                }
                self.nodes[id].health = Health::Healthy;
            }
        }
        Ok(true)
    }

    /// Returns whether node `id` has been added (`role` is `Some`) or removed (`role` is `None`).
    /// If not, requests that change.
    fn change_members(&mut self, id: usize, role: Option<Role>) -> bool {
        if let Some(settings) = self.complete_settings() {
            let members = settings.latest().members.alter(|_| role, Id::from(id)).into_iter().collect();
            self.operator.act = Some(Act::ChangeMembers { based_on: settings.since, members });
        }
        let is_member = self.settings().map(|settings| settings.latest().members.contains_key(&Id::from(id)));
        let is_done = is_member == Some(role.is_some());
        self.operator.act.take_if(|_| is_done);
        is_done
    }

    /// Picks one of the acts that the operator and the nodes' background tasks would submit now.
    pub(super) fn next_admin_act(&mut self) -> Result<Option<Act<Command>>, String> {
        let mut acts = Vec::from_iter(self.operator.act.clone().into_iter().chain(self.raise()));
        for id in 0..self.nodes.len() {
            acts.extend(self.background_acts(id)?);
        }
        Ok((!acts.is_empty()).then(|| self.random.pick(&acts).clone()))
    }
}
