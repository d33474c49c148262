//! The hosts with their replicas, and the exchange of messages within a group.

use super::action::{Action, Group, Loss, hosts};
use super::checker::{Checker, PROPERTIES, SET_BACK, SNAPSHOT_INSTALLED};
use super::clients::Clients;
use super::delegation::Delegated;
use super::leases::Clock;
use super::watches::Watcher;
use crate::scopes::cluster::{self, InputOf, Network};
use crate::scopes::coarse::{Coarse, CoarseScope};
use crate::scopes::identity::{Event, Findings};
use crate::scopes::space::{SpaceModel, salted};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::message::{Message, MessageOf};
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use paxos_consensus::trace::Input;
use paxos_store::Mvcc;
use paxos_store::dispatcher::Dispatcher;
use stateright::actor::{Actor, Out};
use std::borrow::Cow;
use std::sync::Arc;

/// The address of the clients.
pub(super) const CLIENT: usize = 1 << 10;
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

#[derive(Clone, Debug, Hash)]
pub(super) struct Host {
    pub(super) supports: u32,
    saved: Arc<Durable<Mvcc>>,
    /// `None` only while a handler runs.
    state: Option<Arc<State<Mvcc>>>,
    pub(super) dispatcher: Dispatcher,
    pub(super) clock: Clock,
}

/// A few hosts, their clients, and the checker's ghost state.
#[derive(Clone, Debug)]
pub struct World {
    pub(super) host_configs: Arc<[HostConfig]>,
    pub(super) replicas: Vec<Arc<Replica<Mvcc>>>,
    pub(super) hosts: Vec<Host>,
    pub(super) clients: Clients,
    pub(super) delegated: Delegated,
    pub(super) watchers: [Watcher; 2],
    pub(super) checker: Checker,
    /// The messages in flight. It is empty between actions.
    pub(super) network: Network<MessageOf<Mvcc>>,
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
        let replica = |host: usize| {
            let file = Configuration::of_voters(if host < VOTERS { VOTERS } else { 0 });
            let mut replica = Replica::new(file, options.clone());
            // A future level will need the members' confirmation, so these scopes search it.
            replica.lowest_level = 0;
            Arc::new(replica)
        };
        let host = |(number, host_config): (u64, &HostConfig)| {
            let saved = Arc::new(match host_config.mark {
                0 => Durable::of_new_store(number << 40),
                level => Durable::of_initial_member_at(number << 40, level),
            });
            Host {
                supports: host_config.supports,
                saved,
                state: None,
                dispatcher: Dispatcher::default(),
                clock: Clock::default(),
            }
        };
        let mut world = World {
            host_configs: host_configs.into(),
            replicas: (0..host_configs.len()).map(replica).collect(),
            hosts: (1..).zip(host_configs).map(host).collect(),
            clients: Clients::default(),
            delegated: Delegated::new(),
            watchers: Watcher::both(),
            checker: Checker::new(),
            network: Network::default(),
            is_busy: false,
            findings: Findings::default(),
        };
        (0..host_configs.len()).for_each(|host| world.start(host));
        world
    }

    fn apply(&mut self, action: &Action) -> Findings {
        match *action {
            Action::Run(group, loss) => self.run(group, loss),
            Action::Ask(host, ask, group, loss) => {
                self.ask(host, ask);
                self.run(group, loss);
            }
            Action::Restart(host) => self.restart(host),
            Action::Reload(host) => {
                self.reload(host);
                self.read_clock(host);
            }
            Action::Upgrade(host) => {
                self.hosts[host].supports = self.host_configs[0].supports;
                self.restart(host);
            }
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
        std::mem::take(&mut self.findings)
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model()
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, &(&self.hosts, &self.clients, &self.delegated, &self.watchers, &self.checker))
    }

    fn show(&self) -> String {
        format!("{:#?}", Vec::from_iter(self.hosts.iter().map(|host| &host.state)))
    }
}

impl World {
    /// The replica of `host`.
    pub fn state(&self, host: usize) -> &State<Mvcc> {
        self.hosts[host].state.as_ref().expect("no handler runs")
    }

    pub(super) fn store(&self, host: usize) -> &Mvcc {
        &self.state(host).executor.machine
    }

    pub(super) fn applied(&self, host: usize) -> Slot {
        self.state(host).executor.applied
    }

    pub(super) fn leads(&self, host: usize) -> bool {
        matches!(self.state(host).role, Role::Leading(_))
    }

    fn start(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        Arc::make_mut(&mut self.replicas[host]).level = at.supports;
        let state = self.replicas[host].on_start(host.into(), &Some(at.saved.clone()), &mut Out::new());
        at.state = Some(Arc::new(state));
    }

    fn restart(&mut self, host: usize) {
        (self.hosts[host].dispatcher, self.hosts[host].clock) = Default::default();
        self.delegated.restart(host);
        self.watchers.iter_mut().for_each(|watcher| watcher.disconnect(host));
        self.reload(host);
    }

    fn reload(&mut self, host: usize) {
        let before = self.applied(host);
        self.start(host);
        self.clients.disconnect(host);
        self.witness(SET_BACK, self.applied(host) < before);
        self.check_applied(host);
    }

    fn handle(&mut self, host: usize, input: InputOf<Mvcc>) {
        self.handle_among(host, &|_| true, input);
    }

    fn handle_among(&mut self, host: usize, reaches: &dyn Fn(stateright::actor::Id) -> bool, input: InputOf<Mvcc>) {
        let before = self.applied(host);
        let is_snapshot = matches!(input, Input::Deliver { msg: Message::Part { .. }, .. });
        let state = Arc::unwrap_or_clone(self.hosts[host].state.take().expect("no handler runs"));
        let mut stepped = cluster::step_among(&self.replicas[host], host.into(), reaches, Cow::Owned(state), input);
        let sends = stepped.sends.clone();
        let answers = self.network.send(host, &mut stepped, |message| message);
        self.hosts[host].state = Some(Arc::new(stepped.state.into_owned()));
        if self.applied(host) != before {
            self.witness(SNAPSHOT_INSTALLED, is_snapshot);
            self.check_applied(host);
        }
        answers.into_iter().for_each(|(number, outcome)| self.take_answer(number, outcome));
        for (_, message) in &sends {
            let Message::Accept { ballot, slot, entry } = message else { continue };
            self.check_proposal(*ballot, *slot, entry);
        }
        stepped.saved.into_iter().for_each(|durable| self.hosts[host].saved = durable);
    }

    pub(super) fn deliver(&mut self, group: Group, loss: Loss) {
        let is_in_group = |host: usize| hosts(group).any(|member| member == host);
        let handle = |world: &mut World, to: usize, input| {
            let Input::Deliver { src, msg } = &input else { return world.handle(to, input) };
            let from = usize::from(*src);
            let is_lost = matches!(
                (loss, msg),
                (Loss::Votes, Message::Accepted { .. }) | (Loss::Heartbeats, Message::Heartbeat { .. })
            );
            if from != CLIENT && from != to {
                if is_lost || !is_in_group(from) || !is_in_group(to) {
                    return;
                }
                world.findings.events.push(Event::Message([from, to]));
            }
            if let Message::Promise { ballot, .. } = msg {
                world.checker.note_promise(*ballot, from);
            }
            world.handle(to, input);
        };
        cluster::settle(self, |world| &mut world.network, handle);
    }

    /// Fires the election timer of `host` until it has given up its leader, or its own leadership.
    pub(super) fn time_out(&mut self, host: usize) {
        // A leader steps down if it hears nobody between two timeouts.
        for _ in 0..if self.leads(host) { 3 } else { 1 } {
            self.handle(host, Input::Timeout(Timer::Election));
        }
    }

    fn resend(&mut self, host: usize, group: Group, loss: Loss) {
        self.handle_among(
            host,
            &|peer| hosts(group).any(|member| peer == member.into()),
            Input::Timeout(Timer::Resend),
        );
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
