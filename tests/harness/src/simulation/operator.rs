//! Carries out the [chores](super::chores) of a run with identities.
//!
//! The operator is careless, but stays within what the rules of identity can detect: a disk is
//! exchanged only once every other node could be a witness of it.

use super::chores::Chore;
use super::disk::Disk;
use super::faults::Written;
use super::life::{Event, Life};
use super::node::{Health, Node};
use super::plan::MS;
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
type Directory = (Stored, Record);

#[derive(Default)]
pub(super) struct Operator {
    pub(super) chores: VecDeque<Chore>,
    /// The act that the present chore needs.
    act: Option<Act<Command>>,
    copy: Option<Directory>,
    taken_out: BTreeMap<usize, Directory>,
}

impl Node {
    fn directory(&self) -> Directory {
        self.disk.committed.clone().zip(self.record.clone()).expect("the node has a store")
    }
}

impl Life {
    /// Gives the nodes of the file their first stores.
    pub(super) fn install(&mut self) {
        let Some(hosts) = self.plan.hosts.clone() else { return };
        self.operator.chores = hosts.chores.into();
        for id in 0..self.nodes.len() {
            if id < self.plan.configuration.members.len() {
                let (stored, mut record) = self.empty_directory(id);
                assert!(!hosts.is_explicit || record.init(false), "nobody has fenced a new store");
                self.mount(id, (stored, record));
            } else {
                (self.nodes[id].health, self.nodes[id].is_stopped) = (Health::Outcast, true);
            }
            self.push(0, Event::Dial(id));
        }
        self.push(0, Event::Chore);
    }

    fn empty_directory(&mut self, id: usize) -> Directory {
        let hosts = self.plan.hosts.as_ref().expect("the run has identities");
        let number = self.random.next_u64();
        let joins = self.plan.file(id).members.is_empty();
        let origin = match () {
            () if joins => Origin::Existing,
            () if hosts.is_explicit => Origin::Awaiting,
            () => Origin::Implicit,
        };
        let is_marked = hosts.founds && !joins;
        let mut record = Record::new(number.into(), origin, is_marked, self.now + 1);
        record.cluster = self.settings().filter(|_| joins).map(|settings| settings.cluster_id);
        let level = self.plan.founders_level();
        (
            Arc::new(if is_marked { Durable::of_founder_at(number, level) } else { Durable::of_new_store(number) }),
            record,
        )
    }

    fn mount(&mut self, id: usize, (stored, record): Directory) {
        self.watch.exchanged(id, &stored);
        self.nodes[id].disk = Disk::holding(id as u64, &stored);
        (self.nodes[id].record, self.nodes[id].level) = (Some(record), 0);
    }

    /// Ends the process of a node, which then starts with another disk. Returns its old disk.
    fn exchange(&mut self, id: usize, directory: Directory, health: Health) -> Result<Directory, String> {
        self.crash(id, Written::Nothing)?;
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

    fn healthy(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.health == Health::Healthy)
    }

    /// The most advanced state of a healthy node.
    pub(super) fn foremost(&self) -> Option<&Executor<Mvcc>> {
        self.healthy()
            .filter_map(|(_, node)| Some(node.up.as_ref()?.driver.applied()))
            .max_by_key(|state| state.applied)
    }

    fn settings(&self) -> Option<Arc<Settings>> {
        self.foremost()?.settings.clone()
    }

    /// The settings, if the latest change of the members is complete.
    fn complete_settings(&self) -> Option<Arc<Settings>> {
        self.settings().filter(|settings| self.foremost().is_some_and(|state| settings.complete_at() <= state.applied))
    }

    /// Whether each healthy node but `id` has stored every slot below `slot`.
    fn have_stored(&self, slot: u64, id: usize) -> bool {
        self.healthy().all(|(other, node)| other == id || node.directory().0.decided >= slot)
    }

    /// Whether every other healthy node has pinned the store of `id`; with `run`, its latest run.
    fn is_witnessed(&self, id: usize, run: bool) -> bool {
        let own = self.nodes[id].directory().1;
        self.healthy().filter(|(other, _)| *other != id).all(|(_, node)| {
            let pin = node.record.as_ref().and_then(|record| record.pins.get(&Id::from(id)));
            pin.is_some_and(|pin| pin.holder.store() == Some(own.store) && (!run || pin.runs == own.runs))
        })
    }

    /// Goes on with the chores. After the last one, the run may end.
    pub(super) fn do_chores(&mut self) -> Result<(), String> {
        let mut pause = 10 * MS;
        self.operator.act = None;
        let Some(chore) = self.operator.chores.front().cloned() else {
            if self.now > self.plan.faults_until {
                self.plan.faults_until = self.now;
                self.probe();
            } else {
                self.push(self.plan.faults_until + 1, Event::Chore);
            }
            return Ok(());
        };
        if self.try_chore(&chore)? {
            self.record.event(self.now, &chore, || format!("CHORE {chore:?}"));
            self.operator.chores.pop_front();
            pause = if let Chore::Wait(time) = chore { time } else { 0 };
        }
        self.push(self.now + pause, Event::Chore);
        Ok(())
    }

    /// Returns whether the chore is done.
    fn try_chore(&mut self, chore: &Chore) -> Result<bool, String> {
        match *chore {
            Chore::Wait(_) => {}
            Chore::Count(what) => self.record.count(what),
            Chore::RaiseLevel => {
                let settings = Settings { cluster_id: 1, ..self.plan.raised_to() };
                self.operator.act = Some(Act::RaiseLevel(settings.into()));
                return Ok(self.settings().is_some());
            }
            Chore::Add(id) => {
                if !self.change_members(id, Some(Role::Learner)) {
                    return Ok(false);
                }
                let directory = self.empty_directory(id);
                self.mount(id, directory);
                self.switch_on(id, Health::Healthy);
            }
            Chore::Settle => {
                let Some(settings) = self.complete_settings() else { return Ok(false) };
                return Ok(self.healthy().all(|(id, node)| {
                    let store = format!("{:032x}", node.directory().1.store);
                    settings.latest().is_voter(id.into())
                        && settings.registration(id.into()).is_some_and(|known| *known.store == store)
                }));
            }
            Chore::Remove(id) => {
                if self.nodes[id].health == Health::Healthy {
                    self.nodes[id].health = Health::Changing;
                }
                let is_out = self.change_members(id, None);
                return Ok(is_out && self.settings().is_some_and(|all| self.have_stored(all.complete_at(), id)));
            }
            Chore::Stop(id) => {
                self.nodes[id].is_stopped = true;
                self.crash(id, Written::Nothing)?;
            }
            Chore::Return(id) => {
                self.crash(id, Written::Nothing)?;
                self.switch_on(id, Health::Outcast);
            }
            Chore::Wipe(ref nodes) => {
                // A store that awaits the operator needs no witness.
                let is_explicit = self.plan.hosts.as_ref().is_some_and(|hosts| hosts.is_explicit);
                let awaits = |id: usize| is_explicit && !self.plan.file(id).members.is_empty();
                if !nodes.iter().all(|id| self.have_stored(1, *id) && (awaits(*id) || self.is_witnessed(*id, false))) {
                    return Ok(false);
                }
                let empty: Vec<Directory> = nodes.iter().map(|id| self.empty_directory(*id)).collect();
                for (id, empty) in nodes.iter().zip(empty) {
                    let before = self.exchange(*id, empty, Health::Outcast)?;
                    self.operator.taken_out.insert(*id, before);
                }
            }
            Chore::Copy(id) => {
                self.operator.copy = Some(self.nodes[id].directory());
                self.crash(id, Written::Nothing)?;
            }
            Chore::StartCopy(id) => {
                let copy = self.operator.copy.clone().expect("the copy was taken");
                if copy.1.runs == self.nodes[id].directory().1.runs || !self.is_witnessed(id, true) {
                    return Ok(false);
                }
                let before = self.exchange(id, copy, Health::Outcast)?;
                self.operator.taken_out.insert(id, before);
            }
            Chore::PutBack(id) => {
                let original = self.operator.taken_out.remove(&id).expect("the disk was taken out");
                self.exchange(id, original, Health::Healthy)?;
            }
            Chore::AwaitFence(id) => return Ok(self.gate(id).is_some_and(|gate| gate.identity.is_excluded())),
            Chore::DeclareLost(id, lost) => {
                self.crash(id, Written::Nothing)?;
                let (stored, mut record) = self.nodes[id].directory();
                let replica = Replica::<Mvcc>::new(self.plan.file(id), self.plan.options.clone());
                let state = replica.on_start(id.into(), &Some(stored), &mut Out::new());
                record.declare_lost(lost.into(), is_pair(&replica, &state, id.into(), lost.into()));
                self.nodes[id].record = Some(record);
                self.nodes[lost].health = Health::Changing;
            }
            Chore::AwaitSuccessor(id) => {
                self.switch_on(id, Health::Changing);
                let record = self.nodes[id].directory().1;
                if !record.is_replacement || record.floor > 0 || !self.is_witnessed(id, false) {
                    return Ok(false);
                }
                self.nodes[id].health = Health::Healthy;
            }
        }
        Ok(true)
    }

    /// Whether node `id` is a member if it is to have a role, and none otherwise. Asks for that if
    /// it is not so.
    fn change_members(&mut self, id: usize, role: Option<Role>) -> bool {
        if let Some(settings) = self.complete_settings() {
            let members = settings.latest().members.alter(|_| role, Id::from(id)).into_iter().collect();
            self.operator.act = Some(Act::ChangeMembers { based_on: settings.since, members });
        }
        let is_member = self.settings().map(|settings| settings.latest().members.contains_key(&Id::from(id)));
        let is_so = is_member == Some(role.is_some());
        self.operator.act.take_if(|_| is_so);
        is_so
    }

    /// One of the acts that the operator and the nodes' own tasks would submit.
    pub(super) fn duty(&mut self) -> Result<Option<Act<Command>>, String> {
        let mut acts = Vec::from_iter(self.operator.act.clone().into_iter().chain(self.raise()));
        for id in 0..self.nodes.len() {
            acts.extend(self.acts_of_node(id)?);
        }
        Ok((!acts.is_empty()).then(|| self.random.pick(&acts).clone()))
    }
}
