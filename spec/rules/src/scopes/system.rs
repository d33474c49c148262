//! Builds the replicas of a scope, its checker, and the system to search.

use super::oracle::Oracle;
use super::prefix::{self, Broken, InitialState, SetupStep};
use super::{ScopeOf, SystemOf, Variation, arrives_once, network};
use crate::collections::collect;
use crate::engine::{Settings, System};
use crate::messages::row;
use crate::properties::audit::{AuditOf, Tagged};
use crate::properties::bootstrap;
use crate::properties::harm::HARM;
use crate::properties::participants::{ClientOf, ItemOf, MsgOf, ParticipantOf, WantOf};
use crate::properties::specified::Specified;
use crate::properties::step_checker::StepChecker;
use paxos_consensus::replica::Replica;
use paxos_consensus::replica::configuration::{Configuration, Configurations};
use paxos_consensus::replica::message::{Act, Message, Operation};
use stateright::actor::{Actor, Id, Out};

impl<M: Specified> ScopeOf<M> {
    /// The replica of every node that the scope does not single out.
    fn replica(&self) -> Replica<AuditOf<M>> {
        let mut replica = Replica::new(self.configuration(), self.options.clone());
        replica.level = self.level;
        replica.lowest_level = self.lowest_level;
        replica
    }

    fn parties_of(&self, nodes: Vec<Replica<AuditOf<M>>>) -> Vec<ParticipantOf<M>> {
        let first_client = nodes.len().into();
        let replicas = nodes.into_iter().map(|replica| ParticipantOf::Replica { replica, first_client });
        replicas.chain(self.clients.iter().cloned().map(ParticipantOf::Client)).collect()
    }

    /// The replicas.
    pub fn nodes(&self) -> Vec<Replica<AuditOf<M>>> {
        let mut nodes = vec![self.replica(); self.replicas];
        for (node, options) in &self.differing {
            nodes[*node].options = options.clone();
        }
        self.old.iter().for_each(|node| run_first_release(&mut nodes[*node]));
        for node in &self.joining {
            nodes[*node].configurations = Configurations::new(Configuration::of_voters(0));
        }
        nodes
    }

    /// All participants: replicas first, then clients.
    pub fn parties(&self) -> Vec<ParticipantOf<M>> {
        self.parties_of(self.nodes())
    }

    /// The checker for this scope's steps, which knows the rules and the clients' scripts.
    pub fn step_checker(&self) -> StepChecker<M> {
        let reads_locally = |item: &ItemOf<M>| matches!(item.want, WantOf::LocalRead(_) | WantOf::LocalBarrier);
        let nodes = self.nodes();
        let differing = self.differing.iter().map(|(node, _)| node).chain(&self.joining).copied();
        let mut checker = StepChecker {
            replica: self.replica(),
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
            counts_votes: true,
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
        let initial_members = self.prefix.iter().filter_map(SetupStep::initial_member);
        checker.operations.extend(initial_members.map(|(node, first)| bootstrap::operation_of(&nodes[node], &first)));
        let names = |operation: &Operation<Tagged<M::Command>>| {
            matches!(operation, Operation::InSession { act: Act::ChangeMembers { .. }, .. })
        };
        let wants = self.items().any(|item| matches!(item.want, WantOf::Members(..)));
        checker.names_members = wants || checker.operations.iter().any(names);
        checker
    }

    /// Runs the scope's `prefix`: the scripted steps that lead to the state where the search
    /// starts. A violation of any property stops the script. If `sought` names a property,
    /// violations of the others are ignored.
    ///
    /// # Errors
    ///
    /// Returns the violation that stopped the script.
    pub fn begin(&self, sought: Option<&str>) -> Result<InitialState<M>, Box<Broken<M>>> {
        prefix::play(&self.parties(), &self.checker_for(sought), sought, &self.prefix)
    }

    fn checker_for(&self, sought: Option<&str>) -> StepChecker<M> {
        StepChecker { counts_votes: sought != Some(HARM), ..self.step_checker() }
    }

    /// The system that the engine explores.
    ///
    /// # Errors
    ///
    /// Returns the violation if the scripted steps before the search already break a property: see
    /// [`Self::begin`].
    #[inline(never)]
    pub fn system(&self, variation: Variation<'_>) -> Result<SystemOf<M>, Box<Broken<M>>> {
        let mut beginning = self.begin(variation.sought)?;
        let lost = self.losses.lost::<M>();
        // Single steps leave all their messages in flight. Other scripts choose what to hold back.
        if self.prefix.iter().any(|step| matches!(step, SetupStep::Single(..))) {
            beginning.network.retain(|(src, dst, message)| !lost(*src, *dst, message));
        }
        let mut nodes = self.nodes();
        self.downgraded.iter().for_each(|node| run_first_release(&mut nodes[*node]));
        let mut checker = self.checker_for(variation.sought);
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
            lost,
            timers: |_, _| true,
        };
        Ok(System::new(parties, Oracle::new(self.clone(), checker), settings).beginning(beginning.into_engine()))
    }

    /// Whether a replica at feature level 0 may get a `Prepare` from a node that is no voter in its
    /// file: from a client, or from a node that was promoted.
    fn hears_unlisted_candidate(&self, checker: &StepChecker<M>, beginning: &InitialState<M>) -> bool {
        let is_at_level_0 = |node: &usize| {
            let host = &beginning.hosts[*node];
            let restarted = || checker.replica.on_start((*node).into(), &host.stored, &mut Out::new());
            host.state.replica().is_some_and(|state| state.executor.level() == 0)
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
}

fn run_first_release<M: Specified>(replica: &mut Replica<AuditOf<M>>) {
    replica.level = 0;
    replica.lowest_level = 0;
}
