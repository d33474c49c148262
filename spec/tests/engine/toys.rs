//! Small actors and checkers for the engine's own tests.

use paxos_consensus::trace::Input;
use paxos_engine::{Cost, Depends, Ghost, Observed, Predicate, Rule, StepView, Subject, View};
use stateright::Expectation;
use stateright::actor::{Actor, Id, Out};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) const NODES: usize = 3;
const NO_TIME: std::ops::Range<Duration> = Duration::ZERO..Duration::ZERO;

/// A toy actor that passes a counter around a ring of three nodes. It remembers the highest value
/// it has received and sends that value plus one to the next node. It saves only even values to
/// storage, and it sets and cancels timers.
pub(super) struct Pinger {
    pub(super) max: u8,
}

impl Actor for Pinger {
    type Msg = u8;
    type Timer = u8;
    type State = u8;
    type Storage = u8;
    type Random = ();

    fn on_start(&self, id: Id, stored: &Option<u8>, out: &mut Out<Self>) -> u8 {
        out.set_timer(0, NO_TIME);
        if usize::from(id) == 0 {
            out.set_timer(1, NO_TIME);
            out.send(Id::from(1), 1);
        }
        stored.unwrap_or(0)
    }

    fn on_msg(&self, id: Id, state: &mut Cow<'_, u8>, src: Id, msg: u8, out: &mut Out<Self>) {
        if msg > **state && msg <= self.max {
            *state.to_mut() = msg;
            if msg.is_multiple_of(2) {
                out.save(msg);
            }
            out.cancel_timer(1);
            out.send(Id::from((usize::from(id) + 1) % 3), msg + 1);
            out.send(src, msg);
        } else if msg == 0 {
            out.set_timer(2, NO_TIME);
        }
    }

    fn on_timeout(&self, id: Id, _: &mut Cow<'_, u8>, timer: &u8, out: &mut Out<Self>) {
        match timer {
            0 => {
                out.send(Id::from((usize::from(id) + 2) % 3), 0);
                out.set_timer(0, NO_TIME);
            }
            1 => out.set_timer(1, NO_TIME),
            _ => {}
        }
    }
}

/// A bug that a test puts into [`Paxos`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// An acceptor saves nothing.
    Forgets,
    /// An acceptor accepts values below its promise.
    IgnoresPromise,
}

/// Single-decree Paxos in which every proposer proposes its own number.
#[derive(Clone)]
pub(super) struct Paxos {
    rounds: u8,
    bug: Option<Bug>,
}

pub(super) type Ballot = (u8, u8);
pub(super) type Accepted = Option<(Ballot, u8)>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum PaxosMsg {
    Prepare(Ballot),
    Promise(Ballot, Accepted),
    Accept(Ballot, u8),
    Accepted(Ballot, u8),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct PaxosState {
    promised: Ballot,
    accepted: Accepted,
    proposing: Option<Ballot>,
    promises: BTreeSet<(usize, Accepted)>,
    proposed: bool,
}

impl Paxos {
    pub(super) fn cluster(rounds: u8, bug: Option<Bug>) -> Vec<Self> {
        vec![Paxos { rounds, bug }; NODES]
    }

    fn save(&self, state: &PaxosState, out: &mut Out<Self>) {
        if self.bug != Some(Bug::Forgets) {
            out.save((state.promised, state.accepted));
        }
    }
}

impl Actor for Paxos {
    type Msg = PaxosMsg;
    type Timer = ();
    type State = PaxosState;
    type Storage = (Ballot, Accepted);
    type Random = ();

    fn on_start(&self, id: Id, stored: &Option<(Ballot, Accepted)>, out: &mut Out<Self>) -> PaxosState {
        // Two proposers suffice for conflicts.
        if usize::from(id) < 2 {
            out.set_timer((), NO_TIME);
        }
        let (promised, accepted) = stored.unwrap_or_default();
        PaxosState { promised, accepted, ..PaxosState::default() }
    }

    fn on_msg(&self, _: Id, state: &mut Cow<'_, PaxosState>, src: Id, msg: PaxosMsg, out: &mut Out<Self>) {
        match msg {
            PaxosMsg::Prepare(ballot) if ballot > state.promised => {
                let state = state.to_mut();
                state.promised = ballot;
                self.save(state, out);
                out.send(src, PaxosMsg::Promise(ballot, state.accepted));
            }
            PaxosMsg::Promise(ballot, accepted) if state.proposing == Some(ballot) && !state.proposed => {
                let state = state.to_mut();
                state.promises.insert((usize::from(src), accepted));
                if state.promises.len() > NODES / 2 {
                    let value = state.promises.iter().filter_map(|promise| promise.1).max();
                    let value = value.map_or(ballot.1, |(_, value)| value);
                    state.promises.clear();
                    state.proposed = true;
                    (0..NODES).for_each(|node| out.send(Id::from(node), PaxosMsg::Accept(ballot, value)));
                }
            }
            PaxosMsg::Accept(ballot, value)
                if (ballot >= state.promised || self.bug == Some(Bug::IgnoresPromise))
                    && state.accepted != Some((ballot, value)) =>
            {
                let state = state.to_mut();
                state.promised = state.promised.max(ballot);
                state.accepted = Some((ballot, value));
                self.save(state, out);
                out.send(src, PaxosMsg::Accepted(ballot, value));
            }
            _ => {}
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, PaxosState>, _: &(), out: &mut Out<Self>) {
        let round = state.promised.0.max(state.proposing.map_or(0, |ballot| ballot.0)) + 1;
        out.set_timer((), NO_TIME);
        if round <= self.rounds {
            let ballot = (round, usize::from(id) as u8);
            let state = state.to_mut();
            state.promised = ballot;
            state.proposing = Some(ballot);
            state.promises.clear();
            state.proposed = false;
            self.save(state, out);
            out.send(id, PaxosMsg::Promise(ballot, state.accepted));
            let others = (0..NODES).map(Id::from).filter(|other| *other != id);
            others.for_each(|other| out.send(other, PaxosMsg::Prepare(ballot)));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Vote {
    ballot: Ballot,
    value: u8,
    node: usize,
}

/// Records every vote, and demands that at most one value is chosen.
pub(super) struct AgreementChecker;

impl Ghost<Paxos> for AgreementChecker {
    type Record = BTreeSet<Vote>;
    type Effect = Vec<Vote>;
    type Topic = ();
    type Facts = ();

    fn initial(&self) -> Self::Record {
        BTreeSet::new()
    }

    fn effect(&self, step: &StepView<'_, Paxos>) -> Option<Self::Effect> {
        let votes = step.sends.iter().filter_map(|(_, msg)| match msg {
            PaxosMsg::Accepted(ballot, value) => Some(Vote { ballot: *ballot, value: *value, node: step.node }),
            _ => None,
        });
        let votes: Vec<_> = votes.collect();
        (!votes.is_empty()).then_some(votes)
    }

    fn observe(&self, record: &Self::Record, effect: &Self::Effect) -> Observed<Self::Record> {
        let mut votes = record.clone();
        votes.extend(effect.iter().copied());
        let broken = u32::from(self.chosen(&votes).len() > 1);
        Observed { record: (votes != *record).then_some(votes), broken }
    }

    fn rules(&self) -> Vec<Rule> {
        vec![Rule { name: "agreement", bit: 1 }]
    }

    fn predicates(&self) -> Vec<Predicate> {
        let predicate = |name, expectation, depends| Predicate { name, expectation, depends };
        vec![
            predicate("chosen", Expectation::Sometimes, Depends::Record),
            predicate("restores a vote", Expectation::Sometimes, Depends::Both),
            predicate("saved", Expectation::Always, Depends::Locals),
        ]
    }

    fn evaluate(&self, index: usize, view: &View<'_, Paxos, Self>) -> bool {
        match index {
            0 => !self.chosen(view.record()).is_empty(),
            1 => !view.record().is_empty() && view.locals().any(|local| local.state.proposed),
            _ => view.locals().all(|local| local.stored.is_none() || local.stored.unwrap().0 == local.state.promised),
        }
    }
}

impl AgreementChecker {
    fn chosen(&self, votes: &BTreeSet<Vote>) -> BTreeSet<u8> {
        let voters = |ballot, value| votes.iter().filter(|vote| vote.ballot == ballot && vote.value == value).count();
        votes.iter().filter(|vote| voters(vote.ballot, vote.value) > NODES / 2).map(|vote| vote.value).collect()
    }
}

/// An actor whose state is one number. Node 0's messages change the number of node 1. Without
/// messages, a timer increments it.
#[derive(Clone, Copy)]
pub(super) struct Counter {
    /// The messages that node 0 sends at its start. If there are none, each node counts its
    /// timeouts forever.
    pub(super) sends: &'static [u8],
    /// Given a node's number and a message, returns whether the node adopts the message as its
    /// number.
    pub(super) accepts: fn(u8, u8) -> bool,
}

/// Ignores message 2 until message 1 has arrived.
pub(super) const REVIVER: Counter = Counter { sends: &[2, 1], accepts: |state, msg| msg == state + 1 };
/// Reacts to message 1 once, and never to message 0.
pub(super) const SLEEPER: Counter = Counter { sends: &[0, 1], ..REVIVER };
pub(super) const CLIMBER: Counter = Counter { sends: &[], ..REVIVER };

impl Actor for Counter {
    type Msg = u8;
    type Timer = ();
    type State = u8;
    type Storage = ();
    type Random = ();

    fn on_start(&self, id: Id, _: &Option<()>, out: &mut Out<Self>) -> u8 {
        if self.sends.is_empty() {
            out.set_timer((), NO_TIME);
        } else if usize::from(id) == 0 {
            self.sends.iter().for_each(|msg| out.send(Id::from(1), *msg));
        }
        0
    }

    fn on_msg(&self, _: Id, state: &mut Cow<'_, u8>, _: Id, msg: u8, _: &mut Out<Self>) {
        if (self.accepts)(**state, msg) {
            *state.to_mut() = msg;
        }
    }

    fn on_timeout(&self, _: Id, state: &mut Cow<'_, u8>, (): &(), out: &mut Out<Self>) {
        out.set_timer((), NO_TIME);
        *state.to_mut() += 1;
    }
}

/// The name of a rule, and whether a step breaks it.
type StepRule<A> = (&'static str, fn(&StepView<'_, A>) -> bool);

/// A checker that keeps no history. It applies `rules` to each step, and gives every step the same
/// `cost`.
pub(super) struct StepChecker<A: Subject> {
    pub(super) rules: &'static [StepRule<A>],
    pub(super) cost: Cost,
}

/// Demands that a [`SLEEPER`] reacts to message 0 after it has received message 1.
pub(super) const MUST_REACT: &[StepRule<Counter>] =
    &[("reacts", |step| *step.before == 1 && matches!(step.input, Input::Deliver { msg: 0, .. }))];
/// A rule that makes the checker itself panic once a count reaches 3.
pub(super) const PANICKING: &[StepRule<Pinger>] =
    &[("panics", |step| if *step.after < 3 { false } else { panic!("the checker panics") })];
/// Every step breaks one rule, and the third step breaks another one as well.
pub(super) const ALWAYS_BROKEN: &[StepRule<Counter>] =
    &[("always broken", |step| !step.first), ("stays below three", |step| *step.after == 3)];

impl<A: Subject> Ghost<A> for StepChecker<A> {
    type Record = ();
    type Effect = ();
    type Topic = ();
    type Facts = ();

    fn initial(&self) {}

    fn effect(&self, _: &StepView<'_, A>) -> Option<()> {
        None
    }

    fn observe(&self, (): &(), (): &()) -> Observed<()> {
        Observed::default()
    }

    fn breaks(&self, step: &StepView<'_, A>) -> u32 {
        self.rules.iter().enumerate().map(|(index, (_, breaks))| u32::from(breaks(step)) << index).sum()
    }

    fn cost(&self, _: &StepView<'_, A>) -> Cost {
        self.cost
    }

    fn rules(&self) -> Vec<Rule> {
        self.rules.iter().enumerate().map(|(index, (name, _))| Rule { name, bit: 1 << index }).collect()
    }
}
