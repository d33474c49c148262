//! The operator of a run: raises the level, changes members and settings, and keeps the log
//! growing. As in the scopes, the operations arrive as `Forward` messages in a session.

use super::clients::{Client, OPERATIONS_MAX};
use super::cluster::{Checked, Cluster};
use super::features::{Features, NODES};
use super::workload::Workload;
use super::{CHANGED, CHANGED_AS_SHIPPED, CHANGED_AT_NEWEST, CHANGED_TWICE, Draw, REGISTERED, SETTINGS_CHANGED};
use crate::engine::Random;
use crate::properties::audit::{AuditOf, LARGE, Tagged};
use crate::properties::participants::WantOf;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::{Configuration, Role};
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::{Act, Message, Operation, OperationId};
use paxos_consensus::replica::registration::Registration;
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::{self, Options};
use paxos_store::NEWEST_LEVEL;
use stateright::actor::Id;
use std::collections::BTreeSet;

const OPERATOR: usize = 70;
/// How often a change of members is requested. A leader drops it until its learners have caught up.
const TRIES: usize = 5;

pub(super) struct Operator<M: Workload> {
    client: Client,
    /// The most advanced applied state that a node has shown.
    known: Executor<AuditOf<M>>,
    file: Configuration,
    /// The change of members that is being requested, and how many tries are left.
    desired: Option<(Act<Tagged<M::Command>>, usize)>,
    /// Each requested membership change: the slot of the settings that it is based on, and its
    /// voters.
    requested: Vec<(Slot, Vec<Id>)>,
    /// The slots at which membership changes were completed.
    completed: BTreeSet<Slot>,
    /// The nodes whose disks are lost for good.
    pub(super) lost: BTreeSet<usize>,
    tag: u8,
}

impl<M: Workload> Operator<M> {
    pub(super) fn new(cluster: &Cluster<M>) -> Self {
        Operator {
            client: Client::new(OPERATOR),
            known: Executor::default(),
            file: cluster.checker.configuration.clone(),
            desired: None,
            requested: Vec::new(),
            completed: BTreeSet::new(),
            lost: BTreeSet::new(),
            tag: OPERATIONS_MAX,
        }
    }

    /// Updates the operator's view of the nodes, and starts those that were added.
    pub(super) fn observe(&mut self, cluster: &mut Cluster<M>) {
        let had = self.numbers();
        for node in &cluster.up {
            if cluster.state(*node).executor.applied > self.known.applied {
                self.known = cluster.state(*node).executor.clone();
            }
        }
        cluster.up.extend(had..self.numbers());
        let Some(settings) = &self.known.settings else { return };
        if (1..=self.known.applied).contains(&settings.complete_at()) {
            self.completed.insert(settings.complete_at());
        }
        let changes = self.completed.len();
        let shipped = Options::default();
        let witnesses = [
            (changes > 0, CHANGED),
            (changes > 1, CHANGED_TWICE),
            (changes > 0 && settings.level == NEWEST_LEVEL, CHANGED_AT_NEWEST),
            (
                changes > 0 && (settings.window, settings.horizon) == (shipped.window, shipped.horizon),
                CHANGED_AS_SHIPPED,
            ),
            (settings.window != cluster.checker.options.window, SETTINGS_CHANGED),
            (!settings.registered.is_empty(), REGISTERED),
        ];
        cluster
            .witnessed
            .extend(witnesses.into_iter().filter_map(|(is_reached, witness)| is_reached.then_some(witness)));
    }

    /// How many node numbers were given out.
    pub(super) fn numbers(&self) -> usize {
        self.known.settings.as_ref().map_or(self.file.members.len(), |settings| settings.next_number)
    }

    /// Whether the feature level is fully raised, and the operator has a session for further
    /// requests.
    pub(super) fn is_ready(&self, features: &Features<M>) -> bool {
        self.known.level() == features.scope.level && self.client.session.is_some()
    }

    /// The configurations whose members must not be switched off.
    fn needed(&self) -> Vec<&Configuration> {
        match &self.known.settings {
            None => vec![&self.file],
            Some(settings) if settings.complete_at() <= self.known.applied => vec![settings.latest()],
            Some(settings) => settings.configurations.iter().map(|(_, configuration)| configuration).collect(),
        }
    }

    /// Whether a node was removed by a change that is complete.
    pub(super) fn is_removed(&self, node: usize) -> bool {
        !self.needed().iter().any(|configuration| configuration.members.contains_key(&Id::from(node)))
    }

    /// Whether `nodes` include a majority of every set of voters that is needed now, or has been
    /// requested.
    pub(super) fn suffice(&self, nodes: &BTreeSet<usize>) -> bool {
        let since = self.known.settings.as_ref().map_or(0, |settings| settings.since);
        let open = self.requested.iter().filter(|(based_on, _)| *based_on >= since).map(|(_, voters)| voters.clone());
        let mut all = self.needed().into_iter().map(|configuration| configuration.voters().collect()).chain(open);
        all.all(|voters: Vec<Id>| 2 * voters.iter().filter(|id| nodes.contains(&(**id).into())).count() > voters.len())
    }

    /// Sends at most one random request.
    pub(super) fn act(&mut self, cluster: &mut Cluster<M>, features: &Features<M>) -> Checked {
        let up: Vec<usize> = cluster.up.iter().copied().collect();
        let leads = |node: &usize| matches!(cluster.state(*node).role, replica::Role::Leading(_));
        let leaders: Vec<usize> = up.iter().copied().filter(leads).collect();
        let among = if leaders.is_empty() || cluster.random.one_in(6) { &up } else { &leaders };
        let node = Id::from(cluster.random.pick(among));
        self.client.advance(cluster)?;
        let Executor { applied, sessions, .. } = &self.known;
        self.client.session.take_if(|(session, _)| session.slot < *applied && !sessions.contains_key(session));
        let Some((session, sequence)) = self.client.session else {
            let begins = self.client.is_idle() && !leaders.is_empty();
            return if begins { self.client.begin(cluster, WantOf::Session, vec![node]) } else { Ok(()) };
        };
        let Some(act) = self.draw(&mut cluster.random, features) else { return Ok(()) };
        let id = OperationId { session, sequence: sequence + 1 };
        self.client.session = Some((session, id.sequence));
        let operation = Operation::InSession { id, by_node: false, acknowledged_below: id.sequence, act };
        cluster.checker.operations.push(operation.clone());
        cluster.deliver(OPERATOR.into(), node, Message::Forward { operations: [operation].into(), relayed: false })
    }

    fn draw(&mut self, random: &mut Random, features: &Features<M>) -> Option<Act<Tagged<M::Command>>> {
        let options = &features.scope.options;
        let Some(settings) = self.known.settings.clone() else {
            let settings = Settings { horizon: options.horizon, ..Settings::of_file(&self.file, options) };
            return if features.raises_level { Some(Act::RaiseLevel(settings.into())) } else { self.write(random) };
        };
        if settings.level < features.scope.level && !random.one_in(4) {
            return Some(Act::RaiseLevel(Settings { level: settings.level + 1, ..Settings::clone(&settings) }.into()));
        }
        if let Some((act @ Act::ChangeMembers { based_on, .. }, tries @ 1..)) = self.desired.take()
            && based_on == settings.since
        {
            self.desired = Some((act.clone(), tries - 1));
            return Some(act);
        }
        let is_complete = settings.complete_at() <= self.known.applied;
        match random.next_below(12) {
            0..4 if features.changes_members && (is_complete || random.one_in(6)) => self.members(random, &settings),
            4 if features.changes_settings => {
                let changes = [
                    Change::Window(1 + random.next_below(settings.horizon as usize + 1) as u64),
                    Change::SnapshotEvery(random.next_below(3 * settings.horizon as usize) as u64),
                    Change::SessionsMax((NODES + 1 + random.next_below(3)) as u64),
                    Change::RepliesMax(1 + random.next_below(4) as u64),
                ];
                Some(Act::ChangeSettings((0..1 + random.next_below(2)).map(|_| random.pick(&changes)).collect()))
            }
            5 if features.changes_settings => {
                let registration = Registration { rpc: format!("a:{}", settings.since).into(), ..Default::default() };
                let node = random.next_below(settings.next_number).into();
                Some(Act::Register { based_on: settings.since, node, registration: registration.into() })
            }
            6..9 => self.write(random),
            _ => None,
        }
    }

    /// A write to a key that the clients do not use. The values make a snapshot span several
    /// chunks.
    fn write(&mut self, random: &mut Random) -> Option<Act<Tagged<M::Command>>> {
        // The tags from `LARGE` on would keep the nodes from taking snapshots.
        self.tag = Some(self.tag + 1).filter(|tag| *tag < LARGE)?;
        Some(Act::Apply(Tagged {
            tag: self.tag,
            command: M::filler_write(&format!("l{}", random.next_below(6)), &"v".repeat(random.pick(&[1, 60]))),
        }))
    }

    fn members(&mut self, random: &mut Random, settings: &Settings) -> Option<Act<Tagged<M::Command>>> {
        let mut members = Vec::new();
        // Some changes keep most members, and some keep few.
        let stays = random.pick(&[2, 4, 8]);
        for node in settings.latest().members.keys().filter(|node| !self.lost.contains(&(**node).into())) {
            let role = if random.one_in(stays) { random.pick(&[None, Some(Role::Learner)]) } else { Some(Role::Voter) };
            members.extend(role.map(|role| (*node, role)));
        }
        members
            .extend((settings.next_number..NODES).take(random.next_below(3)).map(|node| (node.into(), Role::Learner)));
        let voters: Vec<Id> = members.iter().filter(|(_, role)| *role == Role::Voter).map(|(node, _)| *node).collect();
        if voters.is_empty() {
            return None;
        }
        self.requested.push((settings.since, voters));
        let act = Act::ChangeMembers { based_on: settings.since, members };
        self.desired = Some((act.clone(), TRIES - 1));
        Some(act)
    }
}
