//! A cluster of whole nodes with the clients of these scopes, and the exchange of messages within a
//! group.

use super::action::{Action, Group, Loss, hosts};
use super::checker::{Checker, PROPERTIES, SET_BACK};
use super::clients::Clients;
use super::delegation::Delegated;
use super::leases::Clock;
use super::watches::Watcher;
use crate::scopes::coarse::{Coarse, CoarseScope};
use crate::scopes::identity::{Event, Findings};
use crate::scopes::space::{SpaceModel, salted};
use crate::store::nodes::cluster::{Frame, STEPS_MAX};
use crate::store::nodes::{ALL_RULES, Cluster, Step};
use paxos_consensus::node::Node;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_store::Mvcc;
use paxos_store::dispatcher::Dispatcher;
use std::mem::take;
use std::sync::Arc;

/// The voters of the configuration file. Further hosts join.
pub(super) const VOTERS: usize = 3;
/// The maximum number of ballots that a candidate begins in one action.
const BALLOTS_MAX: usize = 16;
/// A group counts as idle after this many resend ticks without a decision. Raising the level takes
/// two ticks.
const IDLE_TICKS: usize = 2;

/// The initial configuration of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostConfig {
    /// The highest feature level that the host's release supports.
    pub supports: u32,
    /// The feature level in the bootstrap mark of the host's store, or 0 if it has no mark.
    pub mark: u32,
}

/// What a process has beside its node.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Host {
    pub(super) dispatcher: Dispatcher,
    pub(super) clock: Clock,
}

/// A few hosts, their clients, and the checker's ghost state.
#[derive(Clone, Debug)]
pub struct World {
    pub(super) host_configs: Arc<[HostConfig]>,
    /// Its network is empty between actions.
    pub(super) cluster: Cluster,
    pub(super) hosts: Vec<Host>,
    pub(super) clients: Clients,
    pub(super) delegated: Delegated,
    pub(super) watchers: [Watcher; 2],
    pub(super) checker: Checker,
    /// Whether the hosts refuse read barriers. It is false between actions.
    pub(super) is_busy: bool,
    /// The results of checking the current action so far.
    pub(super) findings: Findings,
}

impl Coarse for World {
    type HostConfig = HostConfig;
    type Action = Action;
    const STEPS: &'static str = "coarse steps (whole exchanges within a group)";

    fn properties() -> Vec<&'static str> {
        PROPERTIES.to_vec()
    }

    fn new(host_configs: &[HostConfig]) -> World {
        // With a window of 1, the first host to apply a slot applies no other in that step.
        let options =
            Options { pre_vote: false, window: 1, batch_max: 1, snapshot_every: 2, tail: 0, ..Options::default() };
        let node = |(host, host_config): (usize, &HostConfig)| {
            let file = Configuration::of_voters(if host < VOTERS { VOTERS } else { 0 });
            let mut replica = Replica::new(file, options.clone());
            replica.level = host_config.supports;
            // A future level will need the members' confirmation, so these scopes search it.
            replica.lowest_level = 0;
            let store = (host as u64 + 1) << 40;
            match host_config.mark {
                0 => (replica, Durable::of_new_store(store)),
                level => (replica, Durable::of_initial_member_at(store, level)),
            }
        };
        World {
            host_configs: host_configs.into(),
            cluster: Cluster::of_nodes(host_configs.iter().enumerate().map(node).collect()),
            hosts: vec![Host::default(); host_configs.len()],
            clients: Clients::default(),
            delegated: Delegated::new(),
            watchers: Watcher::both(),
            checker: Checker::new(),
            is_busy: false,
            findings: Findings::default(),
        }
    }

    fn apply(&mut self, action: &Action) -> Findings {
        match *action {
            Action::Run(group, loss) => self.run(group, loss),
            Action::Ask(host, ask, group, loss) => {
                self.ask(host, ask);
                self.run(group, loss);
            }
            Action::Restart(host) => self.restart(host, self.replica(host).level),
            Action::Reload(host) => self.reload(host),
            Action::Upgrade(host) => self.restart(host, self.host_configs[0].supports),
            Action::Resume(host) => self.resume(host),
            Action::Poll => self.poll(false),
            Action::PollAll => self.poll(true),
            Action::Pass(halves, group, others) => self.pass(halves, group, others),
            Action::Outage(halves) => self.outage(halves),
            Action::UnnoticedOutage(halves) => self.unnoticed_outage(halves),
            Action::Busy(halves) => self.busy(halves),
            Action::Delegate(ask, group) => self.delegate(ask, group),
            Action::Outcomes => self.deliver_outcomes(),
            Action::Freeze(halves) => self.freeze(halves),
        }
        let Findings { violated, seen, .. } = take(&mut self.cluster.findings);
        self.findings.violated.extend(violated);
        self.findings.seen.extend(seen.into_iter().chain([ALL_RULES]));
        take(&mut self.findings)
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model()
    }

    fn salted(&self, salt: u64) -> u64 {
        // No node knows the time, and the scope decides when a timer fires.
        let nodes = self.cluster.hosts.iter().map(|host| {
            (&host.node, host.node.replica().level, &host.leases, Vec::from_iter(host.environment.timers.keys()))
        });
        salted(
            salt,
            &(Vec::from_iter(nodes), &self.hosts, &self.clients, &self.delegated, &self.watchers, &self.checker),
        )
    }

    fn show(&self) -> String {
        format!("{:#?}", Vec::from_iter(self.cluster.hosts.iter().map(|host| &host.node)))
    }
}

impl World {
    /// The node of `host`.
    pub fn node(&self, host: usize) -> &Node<Mvcc> {
        self.cluster.node(host)
    }

    pub(super) fn replica(&self, host: usize) -> &Replica<Mvcc> {
        self.node(host).replica()
    }

    pub(super) fn state(&self, host: usize) -> &State<Mvcc> {
        self.node(host).state()
    }

    pub(super) fn store(&self, host: usize) -> &Mvcc {
        &self.state(host).executor.machine
    }

    pub(super) fn applied(&self, host: usize) -> Slot {
        self.state(host).executor.applied
    }

    pub(super) fn leads(&self, host: usize) -> bool {
        self.cluster.hosts[host].leads()
    }

    /// Starts `host` again, with a release that supports `level`.
    fn restart(&mut self, host: usize, level: u32) {
        self.hosts[host] = Host::default();
        self.delegated.restart(host);
        self.watchers.iter_mut().for_each(|watcher| watcher.disconnect(host));
        self.clients.disconnect(host);
        let mut replica = self.replica(host).clone();
        replica.level = level;
        replica.set_measurements(RuntimeMeasurements::default());
        self.at_host(host, |cluster| cluster.restart(host, replica));
        self.check_applied(host);
    }

    /// Lets the commit of a snapshot fail for lack of space, and then frees the space.
    fn reload(&mut self, host: usize) {
        let steps =
            [Step::FailWrites(host, true), Step::Snapshot(host), Step::FailWrites(host, false), Step::Probe(host)];
        self.at_host(host, |cluster| steps.iter().for_each(|step| cluster.take(step)));
        self.deliver("", Loss::Nothing);
        self.read_clock(host);
    }

    /// Gives `host` an input, lets it finish its commits, and checks what it has applied, answered
    /// and proposed.
    pub(super) fn at_host(&mut self, host: usize, input: impl FnOnce(&mut Cluster)) {
        let before = self.applied(host);
        input(&mut self.cluster);
        let in_flight = self.cluster.network.len();
        self.cluster.work_alone(host);
        if self.applied(host) != before {
            self.witness(SET_BACK, self.applied(host) < before);
            self.check_applied(host);
        }
        let proposals = self.cluster.network.range(in_flight..).filter_map(|envelope| match &envelope.frame {
            Frame::Paxos(Message::Accept { ballot, slot, entry }, _) => Some((*ballot, *slot, entry.clone())),
            _ => None,
        });
        for (ballot, slot, entry) in Vec::from_iter(proposals) {
            self.check_proposal(ballot, slot, &entry);
        }
        for (_, number, answer) in self.cluster.answers.replace(Vec::new()).unwrap_or_default() {
            self.take_answer(number, answer);
        }
    }

    fn take(&mut self, step: &Step) {
        self.at_host(step.node(), |cluster| cluster.take(step));
    }

    pub(super) fn deliver(&mut self, group: Group, loss: Loss) {
        for _ in 0..STEPS_MAX {
            let Some(mut step) = self.cluster.next_in_exchange(group) else { return };
            if let Step::Deliver(route) = step
                && let Frame::Paxos(message, _) = &self.cluster.network[0].frame
            {
                match (loss, message) {
                    (Loss::Votes, Message::Accepted { .. }) | (Loss::Heartbeats, Message::Heartbeat { .. }) => {
                        step = Step::Lose(route);
                    }
                    _ => self.findings.events.push(Event::Message([route.from, route.to])),
                }
                if let Message::Promise { ballot, .. } = *message {
                    self.checker.note_promise(ballot, route.from);
                }
            }
            self.take(&step);
        }
        panic!("the hosts never stop sending");
    }

    /// Fires the election timer of `host` until it has given up its leader, or its own leadership.
    pub(super) fn time_out(&mut self, host: usize) {
        // A leader steps down if it hears nobody between two timeouts.
        for _ in 0..if self.leads(host) { 3 } else { 1 } {
            self.take(&Step::Fire(host, Timer::Election));
        }
    }

    fn resend(&mut self, host: usize, group: Group, loss: Loss) {
        self.cluster.set_reachable(Some(group));
        self.take(&Step::Fire(host, Timer::Resend));
        self.cluster.set_reachable(None);
        self.deliver(group, loss);
    }

    /// Lets the group's first host try to lead, and runs the group until it is idle.
    pub(super) fn run(&mut self, group: Group, loss: Loss) {
        self.deliver(group, loss);
        let Some(candidate) = hosts(group).next() else { return };
        for attempt in 0..BALLOTS_MAX {
            let promised = |host: usize| self.state(host).durable.promised;
            let is_outbid = hosts(group).any(|host| promised(host) > promised(candidate));
            if !is_outbid && (attempt > 0 || self.leads(candidate)) {
                break;
            }
            self.time_out(candidate);
            self.deliver(group, loss);
        }
        let mut idle = 0;
        while idle < IDLE_TICKS && !self.is_at_rest(candidate, group) {
            let applied = |world: &World| hosts(group).map(|host| world.applied(host)).sum::<Slot>();
            let before = applied(self);
            hosts(group).for_each(|host| self.resend(host, group, loss));
            idle = if applied(self) == before { idle + 1 } else { 0 };
        }
        hosts(group).for_each(|host| self.read_clock(host));
    }

    /// Whether all hosts of the group follow the candidate, and none waits for anything.
    fn is_at_rest(&self, candidate: usize, group: Group) -> bool {
        let Role::Leading(leader) = &self.state(candidate).role else { return false };
        hosts(group).map(|host| self.state(host)).all(|state| {
            let is_idle = state.gateway.writes.is_empty() && state.gateway.reads.is_empty();
            is_idle && state.following == Some(leader.ballot) && state.executor.applied == leader.next
        })
    }
}
