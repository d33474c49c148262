//! Simulates the runtime's transport during one action: the handshakes and messages between the
//! hosts that can reach each other.
//!
//! This file calls [`paxos_consensus::identity`] as its documentation requires of the runtime, and
//! makes no decisions itself.

use super::observation::Event;
use super::world::{ActOf, Host, Process, World};
use crate::collections::VecSet;
use crate::properties::audit::{Audit, Tagged};
use crate::properties::participants::{Msg, Stored};
use crate::scopes::cluster::{self, Network, Stepped};
use crate::scopes::fields;
use paxos_consensus::identity::{
    AwaitedMembers, Contact, HandshakeMessage, Participation, Record, Refusal, Standing, StoreNumber,
};
use paxos_consensus::kv::{Command, Put, Query};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::message::{Act, Done, Message, Outcome, OutcomeOf, Request};
use paxos_consensus::replica::{Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::borrow::Cow;

/// The address of the clients.
pub(super) const CLIENT: usize = 1 << 10;
/// The maximum number of rounds of dialing in one action. A round is repeated only if it changed an
/// identity record.
const CALLS_MAX: usize = 6;
/// The maximum number of ballots that a candidate begins in one action.
const BALLOTS_MAX: usize = 16;
/// A group counts as idle after this many resend ticks without a decision. A promotion takes two
/// ticks.
const IDLE_TICKS: usize = 2;

/// A message that is delayed in its connection.
#[derive(Clone, Debug, Hash)]
pub(super) struct DelayedMessage {
    pub(super) to: usize,
    /// The handshake message with which the sender opened the connection.
    handshake: HandshakeMessage,
    is_at_its_address: bool,
    message: Msg,
}

/// A recorded step of a replica, with its state and storage before and after.
#[derive(Clone, Debug)]
pub(super) struct RecordedStep {
    pub(super) host: usize,
    /// The host that sent the input, if it came from a host.
    pub(super) sender: Option<usize>,
    pub(super) input: Input<Msg, Timer>,
    pub(super) before: State<Audit>,
    pub(super) stored_before: Option<Stored>,
    pub(super) after: State<Audit>,
    pub(super) stored_after: Option<Stored>,
    pub(super) sends: Vec<(Id, Msg)>,
}

/// One end of an open connection.
struct ConnectionEnd {
    host: usize,
    /// The handshake message from the other end.
    handshake: HandshakeMessage,
    contact: Contact,
}

/// An open connection between two hosts.
struct Connection {
    caller: ConnectionEnd,
    callee: ConnectionEnd,
}

/// A peer that `host` has not admitted yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WaitingPeer {
    pub(super) host: usize,
    pub(super) node: Id,
    pub(super) store: StoreNumber,
}

/// The connections between hosts, and the messages in flight, during one action.
pub(super) struct Transport<'a> {
    pub(super) world: &'a mut World,
    /// The running hosts. The first one tries to lead.
    pub(super) group: Vec<usize>,
    /// The open connections.
    links: Vec<Connection>,
    /// Pairs `(host, peer)` where the host has admitted the peer, and so knows its address.
    admitted: VecSet<(usize, usize)>,
    /// The peers that wait to be admitted by a host.
    pub(super) waiting: VecSet<WaitingPeer>,
    network: Network<Msg>,
    answer: Option<OutcomeOf<Audit>>,
    /// Whether all connections break as soon as a client is answered.
    pub(super) breaks: bool,
}

impl<'a> Transport<'a> {
    /// A transport for the running hosts of `group`, with no connections yet.
    pub(super) fn new(world: &'a mut World, group: &[usize]) -> Transport<'a> {
        let group = group.iter().copied().filter(|host| world.is_up(*host)).collect();
        let (links, admitted, waiting, network) = Default::default();
        Transport { world, group, links, admitted, waiting, network, answer: None, breaks: false }
    }

    pub(super) fn connected(world: &'a mut World, group: &[usize]) -> Transport<'a> {
        let mut transport = Transport::new(world, group);
        transport.connect();
        transport
    }

    /// Lets every host dial every other. Repeats while that admits a peer or changes a record.
    pub(super) fn connect(&mut self) {
        self.waiting.clear();
        for (caller, callee) in self.group.iter().flat_map(|a| self.group.iter().map(|b| (*a, *b))).collect::<Vec<_>>()
        {
            self.dial_wrong_host(caller, callee);
        }
        for _ in 0..CALLS_MAX {
            let mut pairs: Vec<_> = self.group.iter().flat_map(|a| self.group.iter().map(|b| (*a, *b))).collect();
            pairs.retain(|(caller, callee)| self.may_call(*caller, *callee));
            if pairs.is_empty() {
                return;
            }
            let before = self.records();
            pairs.into_iter().for_each(|(caller, callee)| self.call(caller, callee));
            if self.records() == before {
                return;
            }
        }
    }

    /// Everything whose change makes a node dial again.
    fn records(&self) -> (Vec<(Record, Option<AwaitedMembers>)>, usize) {
        let record = |host: &usize| {
            let identity = &self.world.hosts[*host].process().identity;
            (identity.record().clone(), identity.awaited_members(&self.world.view(*host)))
        };
        (self.group.iter().map(record).collect(), self.admitted.len())
    }

    /// Whether `caller` would dial `callee` now. A node dials the members that it knows, and the
    /// peers that it has admitted. A joining node dials everybody. It finds addresses in its
    /// configuration file or in its log.
    fn may_call(&self, caller: usize, callee: usize) -> bool {
        let is_open = self.links.iter().any(|link| link.caller.host == caller && link.callee.host == callee);
        if is_open || self.is_broken() || !self.group.contains(&caller) || !self.group.contains(&callee) {
            return false;
        }
        if self.world.hosts[caller].is_release != self.world.hosts[callee].is_release {
            return false;
        }
        let node = self.world.node(callee);
        let view = self.world.view(caller);
        let is_known = view.standing(node, false) == Standing::Member || view.file == 0 && view.settings.is_none();
        let is_called_by_log = || {
            let in_log = view.settings.as_ref().and_then(|settings| settings.registration(node));
            let dialing = &self.world.hosts[caller].process().dialing;
            in_log.is_some_and(|at| at.rpc.parse() == Ok(callee) && dialing.calls(usize::from(node) as u64, &at.rpc))
        };
        // A handshake that lists the members also has their addresses.
        let identity = &self.world.hosts[caller].process().identity;
        let is_known = is_known || identity.awaited_members(&view).is_some_and(|it| it.absent.contains(&node));
        let has_address = is_known && (self.is_at_its_address(caller, callee) || is_called_by_log());
        node != self.world.node(caller) && (has_address || self.admitted.contains(&(caller, callee)))
    }

    fn is_broken(&self) -> bool {
        self.breaks && self.answer.is_some()
    }

    /// Whether `message` announces decisions that `host` need not know in order to vote.
    fn can_do_without(&self, host: usize, message: &Msg) -> bool {
        let horizon = self.world.hosts[host].state().executor.horizon(&self.world.host_configs[host].replica.options);
        matches!(message, Message::Heartbeat { .. }) && horizon > 1
    }

    fn is_at_its_address(&self, host: usize, peer: usize) -> bool {
        self.world.host_config(host).addresses.get(self.world.host_config(peer).node) == Some(&peer)
    }

    /// If `callee` listens at the address of a member that is down, lets `caller` dial that member
    /// and reach `callee` instead.
    fn dial_wrong_host(&mut self, caller: usize, callee: usize) {
        let Some(meant) = self.world.host_config(callee).in_place_of.filter(|meant| !self.world.is_up(*meant)) else {
            return;
        };
        if !self.group.contains(&caller) || !self.group.contains(&callee) || !self.is_at_its_address(caller, meant) {
            return;
        }
        let identity = &self.world.hosts[caller].process().identity;
        let contact_at_peer = Contact::new(true, false);
        let mut handshake =
            identity.handshake_message(self.world.node(meant), contact_at_peer, &self.world.view(caller));
        handshake.lacks_quorum = self.lacks_quorum(caller, meant);
        self.note_claim(caller, callee, meant);
        self.world.note_stray_call(caller, callee, meant);
        let view = self.world.view(callee);
        self.world.hosts[callee].process_mut().identity.handle_misdirected_dial(&handshake, true, &view);
    }

    fn lacks_quorum(&self, caller: usize, meant: usize) -> bool {
        let identity = &self.world.hosts[caller].process().identity;
        let connected = self.peers(caller).map(|peer| self.world.node(peer));
        identity.lacks_quorum(self.world.node(meant), connected, &self.world.view(caller))
    }

    fn note_claim(&mut self, caller: usize, callee: usize, meant: usize) {
        let peers = Vec::from_iter(self.peers(caller));
        let is_at_address = self.is_at_its_address(caller, meant);
        self.world.note_claim(caller, &peers, callee, self.world.node(meant), is_at_address);
    }

    /// Lets `caller` dial `callee` and perform one handshake.
    pub(super) fn call(&mut self, caller: usize, callee: usize) {
        self.dial_wrong_host(caller, callee);
        if !self.may_call(caller, callee) {
            return;
        }
        let hello = self.end(callee, caller);
        let verdict = self.handle_handshake(&hello, caller, None);
        let answer = self.end(caller, callee);
        let own = self.handle_handshake(&answer, callee, Some(verdict));
        self.world.findings.events.push(Event::Handshake([caller, callee], [own, verdict]));
        self.note_request(caller, callee, &answer.handshake, answer.contact.is_at_its_address);
        if own.is_ok() && verdict.is_ok() {
            self.world.check_connection(caller, callee);
            self.links.push(Connection { caller: answer, callee: hello });
        }
        self.recheck_admitted_peer(caller);
        self.recheck_admitted_peer(callee);
    }

    /// The handshake message and contact details that `host` receives from `peer`.
    fn end(&self, host: usize, peer: usize) -> ConnectionEnd {
        let world = &*self.world;
        let contact_at_peer = Contact::new(self.is_at_its_address(peer, host), false);
        let mut handshake = world.handshake_message(&world.hosts[peer].process().identity, peer, host, contact_at_peer);
        handshake.lacks_quorum = self.lacks_quorum(peer, host);
        let rival = world.hosts[host].process().identity.rival_of(&handshake);
        let is_rival =
            |other: usize| rival.is_some() && world.hosts[other].process().identity.record().runs.latest() == rival;
        let contact = Contact::new(self.is_at_its_address(host, peer), self.answering(host).any(is_rival));
        ConnectionEnd { host, handshake, contact }
    }

    /// Lets the host at `end` handle the handshake message of `peer`, and returns its verdict. If
    /// that host dialed, `verdict` is the answer of `peer`.
    fn handle_handshake(
        &mut self,
        end: &ConnectionEnd,
        peer: usize,
        verdict: Option<Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        let ConnectionEnd { host, ref handshake, contact } = *end;
        let view = self.world.view(host);
        let peers = self.answering(host).collect::<Vec<_>>();
        self.note_claim(peer, host, host);
        self.world.note_handshake(host, peer, verdict);
        self.world.note_reported_floor(host, peer, handshake);
        let of_release = self.world.hosts[host].is_release.then(|| self.world.meet_as_release(host, handshake));
        let Process { identity, repairs, .. } = self.world.hosts[host].process_mut();
        let own = match verdict {
            _ if let Some(own) = of_release => own,
            None => identity.meet(handshake, contact, &view),
            Some(verdict) => identity.answered((handshake, verdict), contact, &view),
        };
        if let Some(record) = repairs.successor.and_then(|now| identity.successor(handshake, now)) {
            repairs.granted = Some(record);
        }
        fields::note("Handshake", || (handshake.node, handshake.store, handshake.cluster, &handshake.disk_evidence));
        fields::note("Record", || identity.record());
        self.world.check_refusal(host, peer, own);
        match own {
            Ok(()) => {
                self.admitted.insert((host, peer));
                let advertised = self.world.hosts[peer].process().dialing.abandoned_to_advertise();
                let node = usize::from(self.world.node(peer)) as u64;
                let dialing = &mut self.world.hosts[host].process_mut().dialing;
                if dialing.follow(&advertised) | dialing.met_at(node, &peer.to_string()) {
                    let abandoned = dialing.abandoned().clone();
                    self.world.hosts[host].disk_mut().abandoned = abandoned;
                }
                self.world.check_admission(host, peer, &peers);
            }
            Err(Refusal::NotAdmittedYet) => {
                _ = self.waiting.insert(WaitingPeer { host, node: handshake.node, store: handshake.store })
            }
            Err(_) => {}
        }
        own
    }

    /// The hosts with which `host` has an open connection.
    pub(super) fn peers(&self, host: usize) -> impl Iterator<Item = usize> + '_ {
        let other = move |Connection { caller: from, callee: to }: &Connection| match host {
            _ if from.host == host => Some(to.host),
            _ if to.host == host => Some(from.host),
            _ => None,
        };
        self.links.iter().filter_map(other)
    }

    /// The hosts that would answer a probe from `host` in the incarnation that `host` knows. A
    /// probe needs no open connection.
    fn answering(&self, host: usize) -> impl Iterator<Item = usize> + '_ {
        let answers = move |other: &usize| {
            let last_admitted = self.world.history(host).last_admitted.get(&self.world.node(*other));
            self.is_at_its_address(host, *other)
                && last_admitted.is_some_and(|admitted| admitted.run.as_ref() == self.world.history(*other).runs.last())
        };
        self.peers(host).chain(self.group.iter().copied().filter(answers))
    }

    /// Closes the connections that `host` does not admit any more.
    pub(super) fn recheck_admitted_peer(&mut self, host: usize) {
        if self.world.hosts[host].is_release {
            return;
        }
        let view = self.world.view(host);
        let identity = &mut self.world.hosts[host].process_mut().identity;
        let mut refused = Vec::new();
        self.links.retain(|link| {
            let mut admits = |end: &ConnectionEnd, peer: usize| {
                let verdict =
                    if end.host == host { identity.recheck_admitted_peer(&end.handshake, &view) } else { Ok(()) };
                verdict.inspect_err(|refusal| refused.push((peer, *refusal))).is_ok()
            };
            admits(&link.caller, link.callee.host) && admits(&link.callee, link.caller.host)
        });
        for (peer, refusal) in refused {
            self.world.check_refusal(host, peer, Err(refusal));
        }
        for peer in self.peers(host).collect::<Vec<_>>() {
            self.world.note_connection(host, peer);
        }
    }

    /// Delivers `message` to `host`. `sender` is the sending host, or `None` for a client or a
    /// delayed message.
    pub(super) fn receive(&mut self, host: usize, sender: Option<usize>, src: Id, message: Msg) {
        if self.world.participation(host).takes_message(&message) {
            self.handle(host, sender, Input::Deliver { src, msg: message });
        }
    }

    pub(super) fn fire(&mut self, host: usize, timer: &Timer) {
        if self.world.participation(host).takes_timer(timer, self.world.hosts[host].state().executor.applied) {
            self.handle(host, None, Input::Timeout(timer.clone()));
        }
    }

    /// Runs one step of the replica at `host`, and queues its messages.
    fn handle(&mut self, host: usize, sender: Option<usize>, input: Input<Msg, Timer>) {
        let node = self.world.node(host);
        let before = self.world.view(host);
        let copy = |at: &Host| (at.state().clone(), Some(at.disk().durable.clone()));
        let noted = self.world.handled.is_some().then(|| (input.clone(), copy(&self.world.hosts[host])));
        let peers = if input == Input::Timeout(Timer::Resend) {
            self.peers(host).map(|peer| self.world.node(peer)).collect()
        } else {
            Vec::new()
        };
        let World { host_configs, hosts, .. } = &mut *self.world;
        let process = hosts[host].process_mut();
        let state = Cow::Owned(process.state.take().expect("no handler runs"));
        let Stepped { state, saved, sends, will_flush } =
            cluster::step_among(&host_configs[host].replica, node, &|peer| peers.contains(&peer), state, input);
        process.state = Some(state.into_owned());
        let noted = noted.map(|(input, state)| (input, state, sends.clone()));
        self.network.flushes.extend(will_flush.then_some(host));
        sends.into_iter().for_each(|(dst, message)| self.send(host, dst, message));
        saved.into_iter().for_each(|durable| self.world.hosts[host].disk_mut().durable = durable);
        if let (Some((input, (before, stored_before), sends)), Some(all)) = (noted, &mut self.world.handled) {
            let (after, stored_after) = copy(&self.world.hosts[host]);
            all.push(RecordedStep { host, sender, input, before, stored_before, after, stored_after, sends });
        }
        let view = self.world.view(host);
        if view != before {
            self.world.check_decisions(host, before.applied);
            self.world.hosts[host].process_mut().identity.observe(&view);
            self.recheck_admitted_peer(host);
        }
    }

    fn send(&mut self, host: usize, dst: Id, message: Msg) {
        if let Message::Reply { outcome, .. } = message {
            self.answer = Some(outcome);
            return;
        }
        self.world.check_sent(host, &message);
        let is_receiver = |peer: &usize| self.world.node(*peer) == dst;
        let to = self.peers(host).chain([host]).find(is_receiver);
        self.network.messages.extend(to.map(|to| (host, to, message)));
    }

    fn deliver(&mut self) {
        cluster::settle(self, Transport::open_network, Transport::arrive);
    }

    fn open_network(&mut self) -> &mut Network<Msg> {
        if self.is_broken() {
            self.links.clear();
        }
        &mut self.network
    }

    fn arrive(&mut self, to: usize, input: Input<Msg, Timer>) {
        let Input::Deliver { src, msg: message } = input else { return self.fire(to, &Timer::Flush) };
        let from = usize::from(src);
        if self.breaks && self.can_do_without(to, &message) {
            return;
        }
        if !self.group.contains(&to) {
            self.hold_message(from, to, message);
        } else if from == to || self.peers(to).any(|peer| peer == from) {
            self.world.check_delivery(from, to, &message);
            self.world.findings.events.push(Event::Message([from, to]));
            self.receive(to, Some(from), self.world.node(from), message);
        }
    }

    /// Lets the group's first host try to lead, and runs the group until it is idle.
    pub(super) fn run(&mut self) {
        let Some(&candidate) = self.group.first() else { return };
        self.tick(candidate);
        for _ in 0..BALLOTS_MAX {
            let before = self.ballot(candidate);
            let is_outbid = self.peers(candidate).any(|peer| self.group.contains(&peer) && self.ballot(peer) > before);
            let role = &self.world.hosts[candidate].state().role;
            let leads = matches!(role, Role::Leading(_));
            if !is_outbid && !matches!(role, Role::Following) {
                break;
            }
            if leads {
                // A leader steps down if it hears nobody between two timeouts.
                self.fire(candidate, &Timer::Election);
            }
            self.fire(candidate, &Timer::Election);
            self.tick(candidate);
            if !leads && self.ballot(candidate) == before {
                break;
            }
        }
        let mut idle = 0;
        while idle < IDLE_TICKS && !self.is_at_rest(candidate) {
            let before = self.decided();
            self.connect();
            for host in self.group.clone() {
                // Rival candidates and leaders get no ticks while this candidate tries to lead.
                let follows = |host: usize| matches!(self.world.hosts[host].state().role, Role::Following);
                if host == candidate || follows(host) || follows(candidate) {
                    self.tick(host);
                }
            }
            idle = if self.decided() == before { idle + 1 } else { 0 };
        }
        self.report_positions();
    }

    /// Lets each host report its position on the connections that it has opened. The handshakes of
    /// those connections are older than the reports, and are checked again.
    fn report_positions(&mut self) {
        if !self.world.reports_positions {
            return;
        }
        for Connection { caller, callee } in &self.links {
            let position = self.world.view(caller.host).position;
            self.world.hosts[callee.host].process_mut().identity.record_position(&callee.handshake, position);
            self.world.note_reported_position(callee.host, caller.host);
        }
        self.group.clone().into_iter().for_each(|host| self.recheck_admitted_peer(host));
    }

    fn tick(&mut self, host: usize) {
        self.deliver();
        self.fire(host, &Timer::Resend);
        self.deliver();
    }

    fn ballot(&self, host: usize) -> Ballot {
        self.world.hosts[host].state().durable.promised
    }

    fn decided(&self) -> Slot {
        self.group.iter().map(|host| self.world.hosts[*host].state().durable.decided).sum()
    }

    /// Whether the candidate leads, and no host of the group waits for anything.
    fn is_at_rest(&self, candidate: usize) -> bool {
        let leader = self.world.hosts[candidate].state();
        let is_done = |host: &usize| {
            let state = self.world.hosts[*host].state();
            let is_level = state.durable.decided == leader.durable.decided;
            (is_level || self.world.participation(*host) == Participation::Excluded) && self.requests(*host).is_empty()
        };
        matches!(&leader.role, Role::Leading(leading) if leading.proposals.is_empty()) && self.group.iter().all(is_done)
    }

    fn requests(&self, host: usize) -> Vec<u64> {
        let requests = &self.world.hosts[host].state().gateway;
        requests.writes.keys().chain(requests.reads.keys()).copied().collect()
    }

    /// Sends a client request to `host`, runs the group, and then lets the request's deadline
    /// expire. Returns the answer, if one came before the deadline.
    fn ask(&mut self, host: usize, request: Request<Tagged, Query>) -> Option<OutcomeOf<Audit>> {
        if !self.group.contains(&host) {
            return None;
        }
        self.receive(host, None, CLIENT.into(), Message::Request { number: 0, timeout_ms: 1, request });
        self.run();
        let answer = self.answer.take();
        for number in self.requests(host) {
            self.fire(host, &Timer::Deadline(number));
        }
        self.answer = None;
        answer
    }

    /// Submits `act` at `host`. Returns whether it took effect.
    pub(super) fn submit(&mut self, host: usize, act: ActOf) -> bool {
        let answer = self.ask(host, Request::Write { session: None, act });
        matches!(answer, Some(Outcome::Done(done)) if !matches!(done, Done::Set { allowed: false, .. }))
    }

    /// Writes a new, unique key at `host`. Returns whether the write was answered.
    pub(super) fn write(&mut self, host: usize) -> bool {
        let tag = self.world.writes;
        let put = Put { key: tag.to_string().into(), val: "v".into(), ver: None };
        let command = Command::Write { puts: vec![put], atomic: true };
        let is_served = self.group.contains(&host) && self.world.participation(host) != Participation::Excluded;
        self.world.writes = tag.saturating_add(is_served.into());
        let is_answered = self.submit(host, Act::Apply(Tagged { tag, command }));
        if is_answered {
            self.world.check_write(host, tag);
            self.world.findings.events.push(Event::Written(tag));
        }
        is_answered
    }

    /// See [`super::Action::WriteAndBreak`].
    pub(super) fn write_and_break(&mut self) {
        self.breaks = true;
        if let Some(&host) = self.group.first() {
            self.write(host);
        }
    }

    /// Reads all keys at `host`. Returns the number of applied slots that the answer reflects.
    pub(super) fn read(&mut self, host: usize) -> Option<Slot> {
        let query = Query::Keys { prefix: "".into(), start: "".into(), limit: 1 << 8 };
        let Outcome::Answer { applied, answer } = self.ask(host, Request::Read(query))? else { return None };
        self.world.check_read(host, &answer);
        self.world.findings.events.push(Event::Read);
        Some(applied)
    }

    /// See [`super::Action::Hold`].
    pub(super) fn hold(world: &'a mut World, group: &[usize]) {
        let all: Vec<usize> = (0..world.hosts.len()).collect();
        let Some(&first) = group.first().filter(|host| world.is_up(**host)) else { return };
        let mut transport = Transport::new(world, &all);
        all.iter().for_each(|host| transport.call(first, *host));
        transport.group = group.iter().copied().filter(|host| transport.world.is_up(*host)).collect();
        transport.connect();
        transport.write(first);
    }

    fn hold_message(&mut self, from: usize, to: usize, message: Msg) {
        let link = self.links.iter().find(|link| link.caller.host == from && link.callee.host == to);
        let Some(Connection { callee: end, .. }) = link else { return };
        let is_duplicate =
            |held: &DelayedMessage| held.to == to && held.handshake == end.handshake && held.message == message;
        if !self.world.held.iter().any(is_duplicate) {
            self.world.check_delivery(from, to, &message);
            let handshake = end.handshake.clone();
            let is_at_its_address = end.contact.is_at_its_address;
            self.world.held.push(DelayedMessage { to, handshake, is_at_its_address, message });
        }
    }

    /// See [`super::Action::Arrive`].
    pub(super) fn deliver_delayed(&mut self) {
        for DelayedMessage { to, handshake, is_at_its_address, message } in std::mem::take(&mut self.world.held) {
            if !self.world.is_up(to) {
                continue;
            }
            let view = self.world.view(to);
            let contact = Contact::new(is_at_its_address, false);
            if self.world.hosts[to].process().identity.clone().admit(&handshake, contact, &view).is_ok() {
                self.world.check_not_removed(handshake.node, to);
                self.group = vec![to];
                self.receive(to, None, handshake.node, message);
                self.deliver();
            }
        }
    }
}
