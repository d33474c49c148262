//! Who may talk and vote, in runs with identities. [`Identity`] decides that, and this file does
//! for it what the transport and the tasks of a real node do.
//!
//! A handshake takes no time, and a changed record is durable at once. A connection outlives its
//! sender: frames of a process that has ended still arrive, until the next handshake.

use super::life::{Event, Life};
use super::node::{Health, Up};
use super::plan::MS;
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

/// How long a node waits before it calls a peer again.
const REDIAL: std::ops::Range<Time> = 5 * MS..60 * MS;
/// How long a node listens at its first start.
const LISTENING: Time = 60 * MS;

/// One end of a connection: the number of the connection, and the greeting of the other end.
type End = (u64, Greeting);

/// The read that must precede the admission of a new store.
enum Barrier {
    Asked(oneshot::Receiver<ClientAnswer<Mvcc>>),
    At(Slot),
}

/// The identity of a process, and its connections.
pub(super) struct Gate {
    pub(super) identity: Identity,
    view: View,
    started: Time,
    /// The connections by which it sends, and those by which it receives.
    dialed: BTreeMap<usize, End>,
    accepted: BTreeMap<usize, End>,
    /// The new stores that wait to be admitted in place of lost ones.
    successors: BTreeMap<(usize, StoreNumber), Option<Barrier>>,
}

impl Gate {
    pub(super) fn new(identity: Identity, started: Time) -> Gate {
        let (view, dialed, accepted, successors) = Default::default();
        Gate { identity, view, started, dialed, accepted, successors }
    }

    /// The connection by which a message to `dst` leaves.
    pub(super) fn sends_by(&self, dst: usize) -> Option<u64> {
        self.dialed.get(&dst).map(|(number, _)| *number)
    }

    /// The connection by which messages of `src` arrive.
    pub(super) fn receives_by(&self, src: usize) -> Option<u64> {
        self.accepted.get(&src).map(|(number, _)| *number)
    }

    fn calls(&self, peer: usize) -> bool {
        let is_joining = self.view.file == 0 && self.view.settings.is_none();
        is_joining || self.accepted.contains_key(&peer) || self.view.standing(peer.into(), false) == Standing::Member
    }

    fn note(&mut self, peer: &Greeting, verdict: Result<(), Refusal>) {
        if verdict == Err(Refusal::NotAdmittedYet) {
            self.successors.entry((peer.node.into(), peer.store)).or_default();
        }
    }
}

/// In the simulation every node is at its address, and no store runs twice at a time.
fn contact() -> Contact {
    Contact::new(true, false)
}

impl Life {
    pub(super) fn gate(&self, id: usize) -> Option<&Gate> {
        self.nodes[id].up.as_ref()?.gate.as_ref()
    }

    fn gate_mut(&mut self, id: usize) -> &mut Gate {
        self.nodes[id].up.as_mut().and_then(|up| up.gate.as_mut()).expect("the node runs, and has an identity")
    }

    /// Brings the identity of a node up to date with its replica, and carries out what follows.
    pub(super) fn follow(&mut self, id: usize) -> Result<(), String> {
        let node = &mut self.nodes[id];
        let Some(Up { driver, gate: Some(gate), .. }) = &mut node.up else { return Ok(()) };
        let Gate { identity, view, dialed, accepted, .. } = gate;
        let seen = driver.view();
        if seen != *view || node.record.as_ref() != Some(identity.record()) {
            *view = seen;
            identity.observe(view);
            for ends in [dialed, accepted] {
                ends.retain(|_, (_, peer)| identity.admit(peer, contact(), view).is_ok());
            }
            node.record = Some(identity.record().clone());
        }
        driver.set_participation(identity.participation(view));
        match identity.record().fence {
            Some(fence) if node.health == Health::Healthy => Err(format!("no healthy node is fenced: {id}, {fence:?}")),
            _ => Ok(()),
        }
    }

    /// A node calls the peers to which it has no connection.
    pub(super) fn dial(&mut self, id: usize) -> Result<(), String> {
        let at = self.now + self.random.within(REDIAL);
        self.push(at, Event::Dial(id));
        let is_awake = |life: &Life, id: usize| life.gate(id).is_some() && life.nodes[id].paused <= life.now;
        if !is_awake(self, id) {
            return Ok(());
        }
        // The wait is best effort. A wiped node is taken to hear a witness before it is over.
        if self.nodes[id].health == Health::Healthy && self.now >= self.gate_mut(id).started + LISTENING {
            self.gate_mut(id).identity.listened();
        }
        for peer in (0..self.nodes.len()).filter(|peer| *peer != id) {
            if is_awake(self, peer) && !self.network.is_cut(id, peer) && !self.network.is_cut(peer, id) {
                let open = self.gate_mut(id).sends_by(peer);
                if open.is_none() || open != self.gate_mut(peer).receives_by(id) {
                    self.gate_mut(id).dialed.remove(&peer);
                    if self.gate_mut(id).calls(peer) {
                        self.shake_hands(id, peer)?;
                    }
                }
            }
        }
        self.ask_for_barriers(id);
        self.follow(id)
    }

    fn shake_hands(&mut self, caller: usize, callee: usize) -> Result<(), String> {
        let gate = self.gate_mut(caller);
        let greeting = gate.identity.greet(callee.into(), contact(), &gate.view);
        let gate = self.gate_mut(callee);
        let verdict = gate.identity.meet(&greeting, contact(), &gate.view);
        let answer = gate.identity.greet(caller.into(), contact(), &gate.view);
        gate.note(&greeting, verdict);
        let gate = self.gate_mut(caller);
        let own = gate.identity.answered((&answer, verdict), contact(), &gate.view);
        gate.note(&answer, own);
        self.record.event(self.now, ("call", caller, callee, verdict, own), || {
            format!("node {caller} calls node {callee}, which says {verdict:?}; itself it says {own:?}")
        });
        for (id, peer) in [(caller, &answer), (callee, &greeting)] {
            if peer.testimony.as_ref().is_some_and(|told| told.history != History::Blank && !told.is_excluded) {
                self.gate_mut(id).identity.listened();
            }
        }
        if verdict.is_ok() && own.is_ok() {
            let number = self.record.events;
            self.gate_mut(caller).dialed.insert(callee, (number, answer));
            self.gate_mut(callee).accepted.insert(caller, (number, greeting));
        } else {
            self.record.count("refused handshakes");
        }
        self.follow(caller)?;
        self.follow(callee)
    }

    fn ask_for_barriers(&mut self, id: usize) {
        let now = self.instant();
        let Some(Up { gate: Some(gate), router, requests, .. }) = &mut self.nodes[id].up else { return };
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

    /// The acts that the tasks of a node would submit: to register its store, to admit a successor,
    /// and to promote a learner. Any write saves what is decided, and the clients make enough.
    pub(super) fn acts_of_node(&mut self, id: usize) -> Result<Vec<Act<Command>>, String> {
        let joined = self.plan.file(id).members.is_empty();
        let Some(Up { gate: Some(gate), .. }) = &mut self.nodes[id].up else { return Ok(Vec::new()) };
        let Gate { identity, view, successors, .. } = gate;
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
        self.follow(id)?;
        Ok(acts)
    }
}
