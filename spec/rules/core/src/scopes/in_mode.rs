//! Combines a scope with the modes and measurements of its replicas, and builds the system to
//! search.

use super::prefix::{self, Beginning, Broken, Play};
use super::referee::Referee;
use super::witness::WitnessRule;
use super::{ScopeOf, SystemOf, Variation, arrives_once, network};
use crate::collections::collect;
use crate::engine::{Settings, System};
use crate::messages::row;
use crate::properties::audit::{AuditOf, Tagged};
use crate::properties::founding;
use crate::properties::judge::Judge;
use crate::properties::participants::{ClientOf, ItemOf, MsgOf, ParticipantOf, WantOf};
use crate::properties::specified::Specified;
use paxos_model::kv::Kv;
use paxos_model::machine::StateMachine;
use paxos_model::replica::configuration::{Configuration, Configurations};
use paxos_model::replica::inputs::RuntimeMeasurements;
use paxos_model::replica::message::{Act, Message, Operation};
use paxos_model::replica::{Mode, Replica};
use stateright::actor::{Actor, Id, Out};
use std::ops::Deref;

/// The phrase that a scope's bounds use for a replica that is not in the current mode.
pub const OLDER_MODE: &str = "no shortcuts or flow control";

/// A [`ScopeOf`] with additional fields, which cannot be added to that type without breaking its
/// public API.
#[derive(Clone)]
pub struct ScopeInMode<M: Specified = Kv> {
    pub scope: ScopeOf<M>,
    /// The mode of each replica.
    pub modes: Vec<Mode>,
    /// The highest feature level that the replicas support, except those listed in `old`.
    pub level: u32,
    /// For each replica, the alternative measurements that the search tries in each step after the
    /// setup script. Empty if nothing is measured.
    pub measured: Vec<Vec<RuntimeMeasurements>>,
    /// Whether a new cluster is recovered from each state that a node stores.
    pub recovers: bool,
    /// Witnesses that are specific to the state machine, in addition to [`ScopeOf::witnesses`].
    pub machine_witnesses: Vec<WitnessRule<Referee<M>, M>>,
}

impl<M: Specified> Deref for ScopeInMode<M> {
    type Target = ScopeOf<M>;

    fn deref(&self) -> &ScopeOf<M> {
        &self.scope
    }
}

impl<M: Specified> ScopeOf<M> {
    /// This scope with all replicas in `mode`.
    #[doc(hidden)]
    pub fn in_mode(self, mode: Mode) -> ScopeInMode<M> {
        let modes = vec![mode; self.replicas];
        let level = AuditOf::<M>::highest_level();
        ScopeInMode { scope: self, modes, level, measured: Vec::new(), recovers: false, machine_witnesses: Vec::new() }
    }

    /// This scope in its default mode, [`Mode::V0_3`].
    #[doc(hidden)]
    pub fn bare(&self) -> ScopeInMode<M> {
        self.clone().in_mode(Mode::V0_3)
    }
}

/// Methods that [`ScopeOf`] also has are documented there.
impl<M: Specified> ScopeInMode<M> {
    fn replica(&self, node: usize) -> Replica<AuditOf<M>> {
        let mut replica = Replica::new(self.configuration(), self.options.clone());
        replica.level = self.level;
        replica.in_mode(self.modes.get(node).copied().unwrap_or_default())
    }

    fn parties_of(&self, nodes: Vec<Replica<AuditOf<M>>>) -> Vec<ParticipantOf<M>> {
        let first_client = nodes.len().into();
        let replicas = nodes.into_iter().map(|replica| ParticipantOf::Replica { replica, first_client });
        replicas.chain(self.clients.iter().cloned().map(ParticipantOf::Client)).collect()
    }

    pub fn nodes(&self) -> Vec<Replica<AuditOf<M>>> {
        let mut nodes: Vec<_> = (0..self.replicas).map(|node| self.replica(node)).collect();
        for (node, options) in &self.differing {
            nodes[*node].options = options.clone();
        }
        self.old.iter().for_each(|node| nodes[*node].level = 0);
        for node in &self.joining {
            nodes[*node].configurations = Configurations::new(Configuration::of_voters(0));
        }
        nodes
    }

    pub fn parties(&self) -> Vec<ParticipantOf<M>> {
        self.parties_of(self.nodes())
    }

    pub fn judge(&self) -> Judge<M> {
        let reads_locally = |item: &ItemOf<M>| matches!(item.want, WantOf::LocalRead(_));
        let nodes = self.nodes();
        let differing = self.differing.iter().map(|(node, _)| node).chain(&self.joining).copied();
        let differing = differing.chain((0..self.replicas).filter(|node| self.modes[*node] != self.modes[0]));
        let mut checker = Judge {
            replica: self.replica(0),
            configuration: self.configuration(),
            everybody: self.everybody(),
            names_members: false,
            differing: collect(differing.map(|node| (Id::from(node), nodes[node].clone()))),
            options: self.options.clone(),
            levels: collect((0..).map(Id::from).zip(nodes.iter().map(|node| node.level))),
            reads_locally: self.items().any(reads_locally),
            scripts: Default::default(),
            operations: Vec::new(),
            collapse: self.collapse,
        };
        for (client, index) in self.clients.iter().zip(self.replicas..) {
            match client {
                ClientOf::Script(items) => {
                    checker.scripts.insert(Id::from(index), items.clone());
                }
                ClientOf::Source(messages) => checker
                    .operations
                    .extend(messages.iter().flat_map(|(_, message)| row(message).forwarded()).cloned()),
            }
        }
        let initial_members = self.prefix.iter().filter_map(Play::initial_member);
        checker.operations.extend(initial_members.map(|(node, first)| founding::operation_of(&nodes[node], &first)));
        let names = |operation: &Operation<Tagged<M::Command>>| {
            matches!(operation, Operation::InSession { act: Act::ChangeMembers { .. }, .. })
        };
        let wants = self.items().any(|item| matches!(item.want, WantOf::Members(..)));
        checker.names_members = wants || checker.operations.iter().any(names);
        checker
    }

    pub fn begin(&self, sought: Option<&str>) -> Result<Beginning<M>, Box<Broken<M>>> {
        prefix::play(&self.parties(), &self.judge(), sought, &self.prefix)
    }

    #[inline(never)]
    pub fn system(&self, variation: Variation<'_>) -> Result<SystemOf<M>, Box<Broken<M>>> {
        let beginning = self.begin(variation.sought)?;
        let mut nodes = self.nodes();
        self.downgraded.iter().for_each(|node| nodes[*node].level = 0);
        let mut checker = self.judge();
        for node in &self.downgraded {
            checker.differing.insert(Id::from(*node), nodes[*node].clone());
        }
        for (node, measured) in self.measured.iter().enumerate() {
            nodes[node].set_measurements(measured[0]);
            checker.differing.insert(Id::from(node), nodes[node].clone());
        }
        let parties = self.parties_of(nodes);
        let mut restarts = vec![false; parties.len()];
        for node in &self.restarting {
            restarts[*node] = true;
        }
        let falls_behind = self.options.horizon < self.slots;
        let hears_unlisted_candidate = self.hears_unlisted_candidate(&checker, &beginning);
        let settings = Settings {
            salt: variation.salt,
            reduce: variation.reduce,
            restarts,
            restarts_max: self.restarts,
            caps: self.elections.clone(),
            reducible: network::reducible::<M>(self.timers.step_down, falls_behind, hears_unlisted_candidate),
            once: |_, message| arrives_once(message),
            lost: self.losses.lost::<M>(),
            timers: |_, _| true,
        };
        Ok(System::new(parties, Referee::of(self.clone(), checker), settings).beginning(beginning.into_engine()))
    }

    /// Whether a replica at feature level 0 may get a `Prepare` from a node that is no voter in its
    /// file: from a client, or from a node that was promoted.
    fn hears_unlisted_candidate(&self, checker: &Judge<M>, beginning: &Beginning<M>) -> bool {
        let is_at_level_0 = |node: &usize| {
            let seat = &beginning.seats[*node];
            let restarted = || checker.replica.on_start((*node).into(), &seat.stored, &mut Out::new());
            seat.state.replica().is_some_and(|state| state.executor.level() == 0)
                || self.restarting.contains(node) && restarted().executor.level() == 0
        };
        let unlisted = || self.learners.iter().chain(&self.joining).filter(|node| self.elections[**node] > 0);
        let listed = (0..self.replicas).filter(|node| !self.joining.contains(node));
        let may_hear = listed.filter(is_at_level_0).any(|node| unlisted().any(|other| *other != node));
        let prepares = |(src, _, message): &(Id, Id, MsgOf<M>)| {
            usize::from(*src) >= self.replicas && matches!(message, Message::Prepare { .. })
        };
        checker.names_members && may_hear || beginning.network.iter().any(prepares)
    }

    pub fn bounds(&self) -> String {
        let mut bounds = vec![self.scope.bounds()];
        let older = (0..self.replicas).filter(|node| self.modes[*node] != Mode::CURRENT);
        match &older.map(|node| node.to_string()).collect::<Vec<_>>()[..] {
            [] => {}
            all if all.len() == self.replicas => bounds.push(OLDER_MODE.into()),
            some => bounds.push(format!("{OLDER_MODE} at node {}", some.join("+"))),
        }
        match self.measured.iter().map(Vec::len).max() {
            None => {}
            Some(1) => bounds.push("fixed measurements".into()),
            Some(count) => bounds.push(format!("any of {count} measurements in each step")),
        }
        bounds.extend(self.recovers.then(|| "recovery checked".into()));
        bounds.join(", ")
    }
}
