//! The nodes of a random run. Takes their steps, keeps their timers, and checks steps and states.

use super::features::NODES;
use super::workload::Workload;
use super::{Draw, INSTALLED, PERMITTED, RESTARTED_AT_LEVEL_0, measurements};
use crate::collections::VecMap;
use crate::engine::{Random, Settings, System};
use crate::properties::audit::AuditOf;
use crate::properties::effect::Effect;
use crate::properties::participants::{MsgOf, ParticipantOf};
use crate::properties::progress::Links;
use crate::properties::step::Seen;
use crate::properties::step_checker::{Rule, StepChecker};
use crate::scopes::oracle::Oracle;
use crate::scopes::prefix::{Broken, Host, InitialState, Played};
use crate::scopes::{ScopeOf, SystemOf, cluster, explanation};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::collections::BTreeSet;

/// A message with its sender and its receiver.
pub(super) type Envelope<M> = (Id, Id, MsgOf<M>);
/// The error lists the violated properties, each with an explanation.
pub(super) type Checked = Result<(), Vec<(&'static str, String)>>;

/// After this many rounds, a request has reached its deadline.
pub(super) const DEADLINE: u64 = 20;

pub(super) struct Cluster<M: Workload> {
    pub(super) scope: ScopeOf<M>,
    pub(super) parties: Vec<ParticipantOf<M>>,
    /// Checks each step. Clients and the operator add their requests to it.
    pub(super) checker: StepChecker<M>,
    /// Checks states. It is reused because it caches facts about nodes and messages.
    system: SystemOf<M>,
    pub(super) now: InitialState<M>,
    /// The nodes that run.
    pub(super) up: BTreeSet<usize>,
    /// The time, in resend intervals.
    pub(super) round: u64,
    /// The round in which each timer runs out.
    due: VecMap<(usize, Timer), u64>,
    pub(super) random: Random,
    /// Whether measurements are random. Otherwise a node only knows which peers are running.
    pub(super) varies: bool,
    /// The measurements that were drawn, each with the index of its step.
    pub(super) measured: Vec<(usize, RuntimeMeasurements)>,
    /// The measurements of each step that followed the scope's script.
    pub(super) all_measured: Vec<RuntimeMeasurements>,
    /// Events other than steps, each with the index of the next step.
    pub(super) notes: Vec<(usize, String)>,
    pub(super) witnessed: BTreeSet<&'static str>,
    /// The number of states that searches from this run have visited.
    pub(super) searched_states: usize,
}

impl<M: Workload> Cluster<M> {
    pub(super) fn new(scope: &ScopeOf<M>, random: Random) -> Result<Self, Box<Broken<M>>> {
        let checker = StepChecker { names_members: true, reads_locally: true, ..scope.step_checker() };
        let mut cluster = Cluster {
            now: scope.begin(None)?,
            scope: scope.clone(),
            parties: scope.parties(),
            system: system(scope.clone(), &checker),
            checker,
            up: (0..NODES).filter(|node| !scope.joining.contains(node)).collect(),
            round: 0,
            due: VecMap::new(),
            random,
            varies: false,
            measured: Vec::new(),
            all_measured: Vec::new(),
            notes: Vec::new(),
            witnessed: BTreeSet::new(),
            searched_states: 0,
        };
        for node in 0..NODES {
            cluster.now.hosts[node].timers.clone().into_iter().for_each(|timer| cluster.set(node, timer));
        }
        Ok(cluster)
    }

    pub(super) fn state(&self, node: usize) -> &State<AuditOf<M>> {
        self.now.hosts[node].state.replica().expect("every participant is a replica")
    }

    pub(super) fn note(&mut self, event: String) {
        self.notes.push((self.now.steps.len(), event));
    }

    fn set(&mut self, node: usize, timer: Timer) {
        let rounds = match timer {
            Timer::Flush => 0,
            Timer::Resend => 1,
            Timer::Election => 4 + self.random.next_below(6) as u64,
            Timer::Deadline(_) => DEADLINE,
        };
        self.due.insert((node, timer), self.round + rounds);
    }

    /// Fires the timers that are due.
    pub(super) fn fire_due_timers(&mut self) -> Checked {
        for (node, timer) in self.due.keys().cloned().collect::<Vec<_>>() {
            if self.due.get(&(node, timer.clone())).is_some_and(|due| *due <= self.round) {
                self.step(node, Input::Timeout(timer))?;
            }
        }
        Ok(())
    }

    pub(super) fn deliver(&mut self, src: Id, dst: Id, msg: MsgOf<M>) -> Checked {
        self.step(dst.into(), Input::Deliver { src, msg })
    }

    /// Runs and checks one step of `node`, unless the node is down.
    pub(super) fn step(&mut self, node: usize, input: Input<MsgOf<M>, Timer>) -> Checked {
        if !self.up.contains(&node) {
            return Ok(());
        }
        let measured = self.measure(node, &input);
        self.step_with(node, input, measured)
    }

    /// Runs and checks one step of `node` with these measurements.
    pub(super) fn step_with(
        &mut self,
        node: usize,
        input: Input<MsgOf<M>, Timer>,
        measured: RuntimeMeasurements,
    ) -> Checked {
        if let ParticipantOf::Replica { replica, .. } = &mut self.parties[node] {
            replica.set_measurements(measured);
        }
        self.all_measured.push(measured);
        let before = self.now.hosts[node].clone();
        let Host { state, stored, timers } = &mut self.now.hosts[node];
        let mut set = Vec::new();
        let on_set = |timer: &Timer| set.push(timer.clone());
        let cluster::Advanced { sends, has_saved: saved, has_changed: changed } =
            cluster::advance(&self.parties[node], node, state, stored, timers, &input, on_set);
        set.into_iter().for_each(|timer| self.set(node, timer));
        self.due.retain(|(node, timer), _| self.now.hosts[*node].timers.contains(timer));
        // Clients find their answers in the record.
        let to_nodes = sends.iter().filter(|(dst, _)| usize::from(*dst) < NODES);
        self.now.network.extend(to_nodes.map(|(dst, message)| (node.into(), *dst, message.clone())));
        let played = Played { node, input, before, after: self.now.hosts[node].clone(), sends, saved };
        let mut seen = played.seen().expect("every participant is a replica");
        if !changed && !saved {
            // The rules recognise an idle step by equal addresses, and then skip some work.
            seen.after = seen.before;
            seen.stored_after = seen.stored_before;
        }
        let broken = self.check_step(&seen);
        self.now.steps.push(played);
        verdict(self.now.explain(&self.checker, broken))
    }

    fn measure(&mut self, node: usize, input: &Input<MsgOf<M>, Timer>) -> RuntimeMeasurements {
        let mut measured = RuntimeMeasurements::default();
        let (ParticipantOf::Replica { replica, .. }, Some(state)) =
            (&self.parties[node], self.now.hosts[node].state.replica())
        else {
            return measured;
        };
        let is_drawn = self.varies && self.random.one_in(3);
        if is_drawn {
            let peers = Vec::from_iter(self.up.iter().filter(|peer| **peer != node).map(|peer| Id::from(*peer)));
            measured =
                measurements::draw(&mut self.random, &peers, state.durable.decided, state.durable.snapshot.applied);
        } else if matches!(input, Input::Timeout(_)) {
            measured.flow = Some(
                replica.send_limits_for_reachable_peers(node.into(), state, &|peer| self.up.contains(&peer.into())),
            );
        }
        if !replica.options.flow_control {
            measured.flow = None;
            measured.window = None;
        }
        self.measured.extend(is_drawn.then_some((self.now.steps.len(), measured)));
        measured
    }

    fn check_step(&mut self, seen: &Seen<'_, AuditOf<M>>) -> Vec<(Rule, String)> {
        let ParticipantOf::Replica { replica, .. } = &self.parties[usize::from(seen.node)] else { return Vec::new() };
        let mut broken = self.checker.broken_by(replica, !self.measured.is_empty(), seen);
        let effect = Effect::of(seen);
        if !effect.is_nothing() {
            let (record, by_record) = self.checker.observe(&self.now.record, &effect);
            self.now.record = record;
            broken.extend(by_record);
        }
        let asked = Rule::asked(seen, &effect);
        self.witnessed.extend(Rule::ALL.into_iter().filter(|rule| asked & rule.bit() != 0).map(Rule::name));
        let before = &seen.before.executor;
        let after = &seen.after.executor;
        if matches!(seen.delivered(), Some((_, Message::Part { .. }))) && after.applied > before.applied {
            self.witnessed.insert(INSTALLED);
        }
        if after.machine.permissions_version() > before.machine.permissions_version() {
            self.witnessed.insert(PERMITTED);
        }
        if after.level() < before.level() && seen.after.durable.promised.round > 0 {
            self.witnessed.insert(RESTARTED_AT_LEVEL_0);
        }
        broken
    }

    /// Checks all properties of states except `progress` and `recovery`. The `late` messages count
    /// as in flight, too.
    pub(super) fn check_state(&self, late: &[Envelope<M>]) -> Checked {
        self.check_state_in(self.system.clone(), late)
    }

    /// Checks all properties of states. `progress` is checked as if only `nodes` were running.
    pub(super) fn check_progress(&self, nodes: &[usize]) -> Checked {
        let mut scope = self.scope.clone();
        scope.progress = vec![Links::among(nodes)];
        scope.recovers = true;
        self.check_state_in(system(scope, &self.checker), &[])
    }

    /// The present state, without the steps that led to it. The `late` messages are in flight, too.
    pub(super) fn present_state(&self, late: &[Envelope<M>]) -> InitialState<M> {
        let hosts = self.now.hosts.clone();
        let record = self.now.record.clone();
        InitialState { hosts, record, network: [&self.now.network, late].concat(), steps: Vec::new() }
    }

    fn check_state_in(&self, system: SystemOf<M>, late: &[Envelope<M>]) -> Checked {
        let system = system.beginning(self.present_state(late).into_engine());
        let violated = system.violated(system.start()).into_iter();
        verdict(violated.map(|name| (name, explanation::why(&system, &[], name))).collect())
    }
}

fn system<M: Workload>(scope: ScopeOf<M>, checker: &StepChecker<M>) -> SystemOf<M> {
    System::new(scope.parties(), Oracle::new(scope, checker.clone()), Settings::plain())
}

fn verdict(broken: Vec<(&'static str, String)>) -> Checked {
    if broken.is_empty() { Ok(()) } else { Err(broken) }
}
