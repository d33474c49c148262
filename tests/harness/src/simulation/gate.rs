//! Controls which nodes may connect and vote, in runs whose nodes have identities. [`Identity`]
//! makes the decisions. This module performs the handshakes and the background tasks that a real
//! node performs for it.
//!
//! A handshake takes no time, and a changed record is durable at once. A connection outlives its
//! sender: frames of a process that has ended still arrive, until the next handshake.

use super::node::{Health, RunningProcess};
use super::plan::MS;
use super::run::{Event, SimulationRun};
use super::{Command, Outcome, Request, Time};
use paxos::node::ClientAnswer;
use paxos_model::identity::{Contact, Greeting, History, Holder, Identity, Refusal, Standing, Step, StoreNumber, View};
use paxos_model::mvcc::{Mvcc, Query};
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::configuration::Role;
use paxos_model::replica::message::Act;
use paxos_model::replica::registration::{Promotion, Registration};
use stateright::actor::Id;
use std::collections::BTreeMap;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// How long a node waits before it dials a peer again.
const REDIAL_DELAY: std::ops::Range<Time> = 5 * MS..60 * MS;
/// How long a node listens for an existing cluster at its first start.
const LISTEN_TIME: Time = 60 * MS;

/// One end of a connection.
struct ConnectionEnd {
    /// The number of the connection.
    number: u64,
    /// The handshake message of the other end.
    peer: Greeting,
}

/// The linearizable read that must precede the admission of a new disk.
enum Barrier {
    Asked(oneshot::Receiver<ClientAnswer<Mvcc>>),
    At(Slot),
}

/// The identity of a process, and its connections.
pub(super) struct IdentityGate {
    pub(super) identity: Identity,
    view: View,
    started: Time,
    /// The connections by which it sends, and those by which it receives.
    dialed: BTreeMap<usize, ConnectionEnd>,
    accepted: BTreeMap<usize, ConnectionEnd>,
    /// The new disks that wait to be admitted in place of lost ones, by node and disk ID.
    successors: BTreeMap<(usize, StoreNumber), Option<Barrier>>,
}

impl IdentityGate {
    pub(super) fn new(identity: Identity, started: Time) -> IdentityGate {
        let (view, dialed, accepted, successors) = Default::default();
        IdentityGate { identity, view, started, dialed, accepted, successors }
    }

    /// The connection by which a message to `dst` leaves.
    pub(super) fn outbound_connection(&self, dst: usize) -> Option<u64> {
        self.dialed.get(&dst).map(|end| end.number)
    }

    /// The connection by which messages of `src` arrive.
    pub(super) fn inbound_connection(&self, src: usize) -> Option<u64> {
        self.accepted.get(&src).map(|end| end.number)
    }

    fn should_dial(&self, peer: usize) -> bool {
        let is_joining = self.view.file == 0 && self.view.settings.is_none();
        is_joining || self.accepted.contains_key(&peer) || self.view.standing(peer.into(), false) == Standing::Member
    }

    fn note_successor(&mut self, peer: &Greeting, verdict: Result<(), Refusal>) {
        if verdict == Err(Refusal::NotAdmittedYet) {
            self.successors.entry((peer.node.into(), peer.store)).or_default();
        }
    }
}

/// In the simulation every node is at its address, and no store runs twice at a time.
fn contact() -> Contact {
    Contact::new(true, false)
}

impl SimulationRun {
    pub(super) fn gate(&self, id: usize) -> Option<&IdentityGate> {
        self.nodes[id].running.as_ref()?.gate.as_ref()
    }

    fn gate_mut(&mut self, id: usize) -> &mut IdentityGate {
        self.nodes[id]
            .running
            .as_mut()
            .and_then(|running| running.gate.as_mut())
            .expect("the node runs, and has an identity")
    }

    /// Brings the identity of a node up to date with its replica, and carries out what follows.
    pub(super) fn sync_identity(&mut self, id: usize) -> Result<(), String> {
        let node = &mut self.nodes[id];
        let Some(RunningProcess { driver, gate: Some(gate), .. }) = &mut node.running else { return Ok(()) };
        let IdentityGate { identity, view, dialed, accepted, .. } = gate;
        let seen = driver.view();
        if seen != *view || node.identity_record.as_ref() != Some(identity.record()) {
            *view = seen;
            identity.observe(view);
            for ends in [dialed, accepted] {
                ends.retain(|_, end| identity.admit(&end.peer, contact(), view).is_ok());
            }
            node.identity_record = Some(identity.record().clone());
        }
        driver.set_participation(identity.participation(view));
        match identity.record().fence {
            Some(fence) if node.health == Health::Healthy => Err(format!("no healthy node is fenced: {id}, {fence:?}")),
            _ => Ok(()),
        }
    }

    /// Makes node `id` dial each peer to which it has no connection.
    pub(super) fn dial(&mut self, id: usize) -> Result<(), String> {
        let at = self.now + self.random.within(REDIAL_DELAY);
        self.push(at, Event::Dial(id));
        let is_awake = |run: &SimulationRun, id: usize| run.gate(id).is_some() && run.nodes[id].paused_until <= run.now;
        if !is_awake(self, id) {
            return Ok(());
        }
        // Listening is best effort. The simulation assumes that a wiped node hears from a peer that
        // knew its old disk before the wait ends.
        if self.nodes[id].health == Health::Healthy && self.now >= self.gate_mut(id).started + LISTEN_TIME {
            self.gate_mut(id).identity.listened();
        }
        for peer in (0..self.nodes.len()).filter(|peer| *peer != id) {
            if is_awake(self, peer) && !self.network.is_cut(id, peer) && !self.network.is_cut(peer, id) {
                let open = self.gate_mut(id).outbound_connection(peer);
                if open.is_none() || open != self.gate_mut(peer).inbound_connection(id) {
                    self.gate_mut(id).dialed.remove(&peer);
                    if self.gate_mut(id).should_dial(peer) {
                        self.shake_hands(id, peer)?;
                    }
                }
            }
        }
        self.ask_for_barriers(id);
        self.sync_identity(id)
    }

    fn shake_hands(&mut self, dialer: usize, listener: usize) -> Result<(), String> {
        let gate = self.gate_mut(dialer);
        let request = gate.identity.greet(listener.into(), contact(), &gate.view);
        let gate = self.gate_mut(listener);
        let verdict = gate.identity.meet(&request, contact(), &gate.view);
        let answer = gate.identity.greet(dialer.into(), contact(), &gate.view);
        gate.note_successor(&request, verdict);
        let gate = self.gate_mut(dialer);
        let own_verdict = gate.identity.answered((&answer, verdict), contact(), &gate.view);
        gate.note_successor(&answer, own_verdict);
        self.event_log.event(self.now, ("call", dialer, listener, verdict, own_verdict), || {
            format!("node {dialer} dials node {listener}, which says {verdict:?}; the dialer says {own_verdict:?}")
        });
        for (id, peer) in [(dialer, &answer), (listener, &request)] {
            if peer
                .testimony
                .as_ref()
                .is_some_and(|evidence| evidence.history != History::Blank && !evidence.is_excluded)
            {
                self.gate_mut(id).identity.listened();
            }
        }
        if verdict.is_ok() && own_verdict.is_ok() {
            let number = self.event_log.events;
            self.gate_mut(dialer).dialed.insert(listener, ConnectionEnd { number, peer: answer });
            self.gate_mut(listener).accepted.insert(dialer, ConnectionEnd { number, peer: request });
        } else {
            self.event_log.count("refused handshakes");
        }
        self.sync_identity(dialer)?;
        self.sync_identity(listener)
    }

    fn ask_for_barriers(&mut self, id: usize) {
        let now = self.instant();
        let Some(RunningProcess { gate: Some(gate), router, requests, .. }) = &mut self.nodes[id].running else {
            return;
        };
        let pins = &gate.identity.record().pins;
        gate.successors.retain(|(peer, _), _| pins[&Id::from(*peer)].holder == Holder::Expected);
        for barrier in gate.successors.values_mut() {
            match barrier {
                None => {
                    let read = Request::Read(Query::Get("".into()));
                    if let Ok((number, answer)) = router.clients().begin(&read, 500, now) {
                        requests.push_back((number, read));
                        *barrier = Some(Barrier::Asked(answer));
                    }
                }
                Some(Barrier::Asked(answer)) => match answer.try_recv() {
                    Ok(ClientAnswer::Outcome(Outcome::Answer { applied, .. })) => *barrier = Some(Barrier::At(applied)),
                    Err(TryRecvError::Empty) => {}
                    Ok(_) | Err(TryRecvError::Closed) => *barrier = None,
                },
                Some(Barrier::At(_)) => {}
            }
        }
        if !requests.is_empty() {
            self.wake(id);
        }
    }

    /// Returns the acts that a node's background tasks would submit: registering its disk ID,
    /// admitting a replacement disk, and promoting a learner. No act is needed to save decided
    /// slots, because the clients' writes do that.
    pub(super) fn background_acts(&mut self, id: usize) -> Result<Vec<Act<Command>>, String> {
        let joined = self.plan.file(id).members.is_empty();
        let Some(RunningProcess { gate: Some(gate), .. }) = &mut self.nodes[id].running else { return Ok(Vec::new()) };
        let IdentityGate { identity, view, successors, .. } = gate;
        let mut acts = Vec::new();
        for ((peer, store), barrier) in successors {
            if let Some(Barrier::At(barrier)) = barrier
                && let Step::Submit(act) = identity.replace((*peer).into(), *store, *barrier, view)
            {
                acts.push(act);
            }
        }
        if let Some(settings) = view.settings.as_ref().filter(|_| !identity.is_excluded()) {
            let based_on = settings.since;
            let members = &settings.latest().members;
            let node = Id::from(id);
            let store = format!("{:032x}", identity.record().store).into();
            let promotion = if joined { Promotion::Votes } else { Promotion::Never };
            let known =
                settings.registration(node).cloned().unwrap_or(Registration { promotion, ..Default::default() });
            if members.contains_key(&node) && known.store != store && identity.may_register(view) {
                acts.push(Act::Register { based_on, node, registration: Registration { store, ..known }.into() });
            } else if members.get(&node) == Some(&Role::Learner)
                && known.store == store
                && known.promotion == Promotion::Votes
                && settings.complete_at() <= view.applied
            {
                let members = members.update(node, Role::Voter).into_iter().collect();
                acts.push(Act::ChangeMembers { based_on, members });
            }
        }
        self.sync_identity(id)?;
        Ok(acts)
    }
}
