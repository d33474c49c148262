//! The hosts of a [`World`] with a network of single messages between them.

use super::network::{HashedMessage, Key, Network, is_answer, is_counted, is_outdated};
use super::refinement::{BELOW_FLOOR, PROPERTIES, PromiseLedger};
use super::step::Step;
use crate::display::listed;
use crate::properties::audit::{Audit, Tagged};
use crate::properties::participants::Msg;
use crate::scopes::cluster::{self, Stepped};
use crate::scopes::coarse::{Coarse, CoarseScope};
use crate::scopes::identity::background_tasks::SAVE;
use crate::scopes::identity::transport::{CLIENT, Transport};
use crate::scopes::identity::world::{ActOf, HostSetup, change_of_members};
use crate::scopes::identity::{Action, Event, Findings, HostConfig, World};
use crate::scopes::space::{SpaceModel, salted};
use paxos_consensus::identity::{self, Contact, Identity, Refusal};
use paxos_consensus::kv::{Command, Put, Query};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Role as MemberRole;
use paxos_consensus::replica::message::{Act, Message, Request};
use paxos_consensus::replica::registration::Promotion;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::borrow::Cow;
use std::sync::Arc;

/// What a possible step would do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StepEffect {
    /// The step changes nothing, or would exceed a bound: the number of slots, or one read round
    /// per ballot.
    Idle,
    /// The step only adds messages to the network, or lets the replica send a `Fetch` again.
    Sends,
    Changes,
}

/// A few hosts, their messages in flight, and the checker's ghost state.
#[derive(Clone, Debug)]
pub struct Cluster {
    world: World,
    network: Network,
    ledger: PromiseLedger,
    /// The hosts that take steps; none during the script.
    active: Arc<[usize]>,
    /// No leader proposes in this slot or above.
    end: Slot,
    /// A hash of each host.
    digests: Vec<u64>,
}

/// The result of a handshake. Each array has the caller's value first, then the callee's.
struct HandshakeResult {
    identities: [Identity; 2],
    verdicts: [Result<(), Refusal>; 2],
}

impl Coarse for Cluster {
    type HostConfig = HostConfig;
    type Action = Step;
    const STEPS: &'static str = "faults and requests";

    fn properties() -> Vec<&'static str> {
        PROPERTIES.into()
    }

    fn new(host_configs: &[HostConfig]) -> Cluster {
        let mut world = World::new(host_configs);
        world.handled = Some(Vec::new());
        // No disk goes back here, and each report would be a further state.
        world.reports_positions = false;
        for HostSetup { replica, .. } in Arc::make_mut(&mut world.host_configs) {
            // A snapshot truncates the whole log, and transfers count few ticks.
            replica.options.tail = 0;
            replica.options.patience = 1;
            replica.options.source_patience = 1;
        }
        let (network, ledger, active) = Default::default();
        Cluster { world, network, ledger, active, end: 0, digests: vec![0; host_configs.len()] }
    }

    /// A step that is impossible changes nothing.
    fn apply(&mut self, step: &Step) -> Findings {
        let mut findings = Findings::default();
        self.take(step, &mut findings);
        // Discard the coarse checker's verdicts, because it does not know about this network.
        findings.events.append(&mut std::mem::take(&mut self.world.findings).events);
        for handled in self.world.handled.replace(Vec::new()).unwrap_or_default() {
            self.ledger.check_step(&self.world, &handled, &mut findings);
            for (dst, message) in &handled.sends {
                for key in self.keys(handled.host, handled.sender, *dst, message) {
                    self.network.insert(key, HashedMessage::new(message));
                }
            }
        }
        if !self.active.is_empty() {
            let mut network = std::mem::take(&mut self.network);
            network.retain(|(from, to, _), sent| self.stays(*from, *to, &sent.0));
            self.network = network;
        }
        for (host, at) in self.world.hosts.iter().enumerate() {
            let is_touched = match step {
                Step::Coarse(Action::Restart(restarted)) => host == *restarted,
                Step::Coarse(_) | Step::Raise { .. } => true,
                Step::Call(caller, callee) => host == *caller || host == *callee,
                _ => host == step.host(),
            };
            if is_touched {
                self.digests[host] = salted(0, &(&at.process, at.disk.as_ref().map(|disk| &disk.durable)));
            }
        }
        findings
    }

    fn fingerprint(&self) -> u64 {
        self.salted(0)
    }

    fn model(scope: &CoarseScope<Self>) -> SpaceModel {
        scope.model()
    }

    fn salted(&self, salt: u64) -> u64 {
        salted(salt, &(&self.digests, &self.network, &self.ledger))
    }

    fn show(&self) -> String {
        self.world().show()
    }

    /// The deliveries, resend and flush timers, handshakes and background tasks that would have an
    /// effect.
    ///
    /// If a step only adds messages, it alone is returned, because all other steps stay possible
    /// after it. A host's message to itself is also delivered first, which is a bound of these
    /// scopes.
    fn free_steps(&self) -> Vec<Step> {
        let deliveries = self.network.keys().map(|(from, to, kind)| Step::Deliver(*from, *to, kind));
        let timers =
            self.active.iter().flat_map(|host| [Timer::Resend, Timer::Flush].map(|timer| Step::Fire(*host, timer)));
        let mut steps = Vec::new();
        for step in deliveries.chain(timers) {
            match self.effect(&step) {
                StepEffect::Idle => {}
                _ if matches!(step, Step::Deliver(from, to, _) if !self.is_open(from, to)) => {}
                StepEffect::Sends => return vec![step],
                StepEffect::Changes if matches!(step, Step::Deliver(from, to, _) if from == to) => return vec![step],
                StepEffect::Changes => steps.push(step),
            }
        }
        let hosts = || self.active.iter().copied().filter(|host| self.shakes_hands(*host));
        for (caller, callee) in hosts().flat_map(|caller| hosts().map(move |callee| (caller, callee))) {
            let is_same =
                |[first, second]: [Identity; 2]| first == *self.identity(caller) && second == *self.identity(callee);
            if caller != callee && !is_same(self.handshake(caller, callee).identities) {
                steps.push(Step::Call(caller, callee));
            }
        }
        steps.extend(hosts().filter(|host| self.next_task_operation(*host).is_some()).map(Step::BackgroundTask));
        steps
    }

    fn free_bounds(script: &[Step]) -> Option<String> {
        let Some(Step::Open { hosts, slots }) = script.last() else { return None };
        let hosts = listed(hosts, usize::to_string).replace(", ", "+");
        Some(format!("single steps of hosts {hosts} in {slots} more slots, outdated messages are never delivered"))
    }
}

impl Cluster {
    /// The hosts.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// The message that `step` would deliver.
    pub fn message<'a>(&'a self, step: &'a Step) -> Option<&'a Msg> {
        match step {
            Step::Deliver(from, to, kind) => self.network.get(&(*from, *to, *kind)).map(|sent| &*sent.0),
            Step::Stray(.., message) => Some(message),
            _ => None,
        }
    }

    fn state(&self, host: usize) -> &State<Audit> {
        self.world.hosts[host].state()
    }

    fn identity(&self, host: usize) -> &Identity {
        &self.world.hosts[host].process().identity
    }

    fn take(&mut self, step: &Step, findings: &mut Findings) {
        match *step {
            Step::Coarse(ref action) => {
                if let Action::Restart(host) | Action::Replace(host, _) = action {
                    self.ledger.forget(*host);
                }
                findings.events = self.world.apply(action).events;
            }
            Step::Raise { horizon, snapshot_every } => {
                let HostSetup { host_config, replica } = &self.world.host_configs[0];
                let of_file = Settings::of_file(replica.configurations.at(0), &replica.options);
                let settings = Settings { cluster_id: 1, horizon, snapshot_every, ..of_file };
                let group = Vec::from_iter(0..host_config.file);
                Transport::connected(&mut self.world, &group).submit(0, Act::RaiseLevel(settings.into()));
            }
            Step::Open { ref hosts, slots } => {
                let up = (0..self.world.hosts.len()).filter(|host| self.world.is_up(*host));
                self.end = up.map(|host| self.state(host).durable.decided).max().unwrap_or(0) + slots;
                self.active = hosts[..].into();
            }
            Step::Deliver(from, to, _) | Step::Stray(from, to, _) => {
                if let Some(message) = self.message(step).filter(|_| self.is_open(from, to)).cloned() {
                    findings.events.push(Event::Message([from, to]));
                    let src = self.world.node(from);
                    Transport::new(&mut self.world, &[]).receive(to, Some(from), src, message);
                }
            }
            Step::Fire(host, ref timer) => Transport::new(&mut self.world, &[]).fire(host, timer),
            Step::Call(caller, callee) => {
                let HandshakeResult { identities, verdicts } = self.handshake(caller, callee);
                findings.events.push(Event::Handshake([caller, callee], verdicts));
                findings.seen.extend(verdicts.contains(&Err(Refusal::BelowFloor)).then_some(BELOW_FLOOR));
                for (host, identity) in [caller, callee].into_iter().zip(identities) {
                    self.world.hosts[host].process_mut().identity = identity;
                }
            }
            Step::BackgroundTask(host) => {
                if let Some(act) = self.next_task_operation(host) {
                    self.request(host, Request::Write { session: None, act });
                }
            }
            Step::Write(host) => {
                let puts = vec![Put { key: "k".into(), val: host.to_string().into(), ver: None }];
                let command = Tagged { tag: u8::MAX - host as u8, command: Command::Write { puts, atomic: true } };
                self.request(host, Request::Write { session: None, act: Act::Apply(command) });
            }
            Step::Read(host) => {
                self.request(host, Request::Read(Query::Keys { prefix: "".into(), start: "".into(), limit: 1 }));
            }
        }
    }

    fn request(&mut self, host: usize, request: Request<Tagged, Query>) {
        let message = Message::Request { number: 0, timeout_ms: 1, request };
        Transport::new(&mut self.world, &[]).receive(host, None, CLIENT.into(), message);
    }

    /// The network keys under which `host` sends `message` to node `dst`. `cause` is the host whose
    /// message began this step. An answer goes only to the store that asked; any other message goes
    /// to every store with that node number.
    fn keys(&self, host: usize, cause: Option<usize>, dst: Id, message: &Msg) -> Vec<Key> {
        let is_meant = |to: &usize| match cause {
            _ if dst == self.world.node(host) => *to == host,
            Some(asker) if is_answer(message) => *to == asker,
            _ => true,
        };
        self.world.hosts_of(dst).filter(is_meant).map(|to| (host, to, message.properties().name)).collect()
    }

    /// Whether a message stays in flight. A promise or vote of a lost store always does.
    fn stays(&self, from: usize, to: usize, message: &Msg) -> bool {
        let is_of_lost = is_counted(message) && self.world.is_lost(from);
        let is_current = || self.active.contains(&from) && !is_outdated(message, self.state(from), self.state(to));
        self.active.contains(&to) && (is_of_lost || is_current())
    }

    /// Computes the result of a handshake, without changing the cluster.
    fn handshake(&self, caller: usize, callee: usize) -> HandshakeResult {
        let mut at_caller = self.identity(caller).clone();
        let mut at_callee = self.identity(callee).clone();
        let caller_view = self.world.view(caller);
        let callee_view = self.world.view(callee);
        let contact = Contact::new(true, false);
        let callee_verdict =
            at_callee.meet(&self.world.handshake_message(&at_caller, caller, callee, contact), contact, &callee_view);
        let answer = self.world.handshake_message(&at_callee, callee, caller, contact);
        let caller_verdict = at_caller.answered((&answer, callee_verdict), contact, &caller_view);
        HandshakeResult { identities: [at_caller, at_callee], verdicts: [caller_verdict, callee_verdict] }
    }

    /// Whether `host` takes part in handshakes. A lost store does not, so that nobody fences it.
    fn shakes_hands(&self, host: usize) -> bool {
        (self.active.is_empty() || self.active.contains(&host)) && !self.world.is_lost(host)
    }

    /// Whether messages pass between two hosts: each must admit the other in its current state. A
    /// host that takes part in no handshakes keeps its connection until the other host refuses it.
    fn is_open(&self, one: usize, other: usize) -> bool {
        let admits = |host: usize, peer: usize| {
            let mut identity = self.identity(host).clone();
            let contact = Contact::new(true, false);
            let handshake =
                self.identity(peer).handshake_message(self.world.node(host), contact, &self.world.view(peer));
            identity.admit(&handshake, contact, &self.world.view(host)).is_ok()
        };
        let keeps_connection =
            |host: usize, peer: usize| self.shakes_hands(peer) && !self.shakes_hands(host) || admits(host, peer);
        one == other || keeps_connection(one, other) && keeps_connection(other, one)
    }

    /// The next operation that `host` would submit for the replacement. `None` if there is none, or
    /// if an earlier write is still pending.
    fn next_task_operation(&self, host: usize) -> Option<ActOf> {
        let view = self.world.view(host);
        let state = self.state(host);
        let world = &self.world;
        let settings = view.settings.as_ref().filter(|_| state.gateway.writes.is_empty())?;
        let successor = (0..world.hosts.len()).rfind(|host| world.is_up(*host) && world.history(*host).is_successor)?;
        let node = world.node(successor);
        let store = self.identity(successor).record().store;
        if let identity::Step::Submit(act) = self.identity(host).clone().replace(node, store, &view) {
            return Some(act);
        }
        if !matches!(state.role, Role::Leading(_)) {
            return None;
        }
        if self.identity(host).owes_save(node, &view) {
            return Some(SAVE);
        }
        let waits = settings.registration(node).is_some_and(|known| known.promotion != Promotion::Never);
        let is_heard = || world.hosts_of(node).any(|peer| self.active.contains(&peer) && self.is_open(host, peer));
        let is_due = waits && settings.complete_at() <= view.applied && is_heard();
        change_of_members(settings, node, Some(MemberRole::Voter)).filter(|_| is_due)
    }

    /// Runs the replica on a copy of its state, to find out what a delivery or a timer would do.
    fn effect(&self, step: &Step) -> StepEffect {
        let host = step.host();
        let before = self.state(step.host());
        let replica = &self.world.host_configs[host].replica;
        let node = self.world.node(host);
        let takes = self.world.participation(host);
        let (cause, input) = match (step, self.message(step)) {
            (Step::Deliver(from, ..), Some(message)) if takes.takes_message(message) => {
                (Some(*from), Input::Deliver { src: self.world.node(*from), msg: message.clone() })
            }
            (Step::Fire(_, timer), _) if takes.takes_timer(timer, before.executor.applied) => {
                (None, Input::Timeout(timer.clone()))
            }
            _ => return StepEffect::Idle,
        };
        let Stepped { state, saved, sends, .. } = cluster::step(replica, node, Cow::Borrowed(before), input);
        let mut effect = StepEffect::Idle;
        if let Cow::Owned(after) = &state
            && after != before
        {
            let rounds = if let Role::Leading(leader) = &before.role { leader.round.max(1) } else { 1 };
            if matches!(&after.role, Role::Leading(leader) if leader.next > self.end || leader.round > rounds) {
                return StepEffect::Idle;
            }
            if !before.fetching || *after != (State { fetching: false, ..before.clone() }) {
                return StepEffect::Changes;
            }
            effect = StepEffect::Sends;
        }
        for (dst, message) in sends {
            for key in self
                .keys(host, cause, dst, &message)
                .into_iter()
                .filter(|(from, to, _)| self.stays(*from, *to, &message))
            {
                match self.network.get(&key) {
                    None => effect = StepEffect::Sends,
                    Some(earlier) if *earlier.0 != message => return StepEffect::Changes,
                    Some(_) => {}
                }
            }
        }
        if saved.is_some_and(|durable| durable != self.world.hosts[host].disk().durable) {
            StepEffect::Changes
        } else {
            effect
        }
    }
}
