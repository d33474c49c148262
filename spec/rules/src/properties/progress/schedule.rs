//! Runs the replicas under a fair schedule, to check the liveness property `progress`. Fair means
//! that every timer fires when it is due, and every message over a working link is delivered.
//!
//! Time passes in rounds of one resend interval. In each round the timers that are due fire first,
//! and then messages are delivered until none is left. On slow links, a message to another node
//! arrives some rounds later.
//!
//! One node gets a head start in elections: its election timeout is [`ELECTION_ROUNDS`] rounds, and
//! those of all other nodes are `SPREAD` rounds longer. Deployed nodes draw each timeout at
//! random, so such a gap occurs sooner or later, provided that the configured range is wide enough.
//!
//! In that schedule, all other nodes have the same timeout. A second schedule gives every node a
//! different one. To save time, it runs only when node 0 has the head start. It needs at least
//! three nodes.

use super::links::Links;
use super::memo::{Memo, Output, Situation};
use super::slow::SlowLinks;
use crate::collections::{VecMap, VecSet};
use crate::display;
use crate::properties::audit::{AuditOf, Tagged};
use crate::properties::participants::MsgOf;
use crate::properties::specified::Specified;
use crate::scopes::cluster::{self, Network};
use paxos_consensus::replica::message::{Act, Message, Outcome, Request};
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::{Input, OutputOf};
use stateright::actor::{Command, Id};
use std::collections::BTreeMap;

/// The shortest election timeout, in rounds.
pub const ELECTION_ROUNDS: u64 = 4;
/// The smallest difference between two election timeouts that are not equal, in rounds.
const SPREAD: u64 = 3;
/// The numbers of the requests that each node is given, the *probes*: a write and a read.
pub(super) const PROBES: [u64; 2] = [0, 1];

/// A replica at the moment when faults end.
#[derive(Clone, Debug)]
pub struct Frozen {
    /// The index of the replica's state in the [`Memo`].
    pub state: u32,
    /// The timers that are set.
    pub timers: Vec<Timer>,
}

impl Frozen {
    /// A replica in `state` with these timers set.
    pub fn new<M: Specified>(memo: &Memo<M>, state: State<AuditOf<M>>, timers: Vec<Timer>) -> Self {
        Frozen { state: memo.number_of(state), timers }
    }
}

/// A step of the schedule: the round, the node, and the input.
pub type Taken<M> = (u64, Id, Input<MsgOf<M>, Timer>);

#[derive(Clone)]
pub struct Schedule<'a, M: Specified> {
    pub(super) memo: &'a Memo<M>,
    pub(super) links: &'a Links,
    /// Each node's state, as an index into the [`Memo`].
    pub nodes: VecMap<Id, u32>,
    pub due: VecMap<(Id, Timer), u64>,
    pub round: u64,
    pub(super) timeouts: Timeouts,
    /// The messages in flight, each as the index of the input that delivers it.
    pub network: Network<u32>,
    pub(super) slow: Option<Box<SlowLinks>>,
    /// The unanswered requests that were already pending when faults ended. Each is given as the
    /// node, the client, and the client's number for the request.
    pub(super) earlier: VecSet<(Id, Id, u64)>,
    pub(super) unanswered: VecSet<(Id, u64)>,
    pub(super) unsent: VecSet<(Id, u64)>,
    /// Whether the nodes have been given the probes.
    pub(super) probed: bool,
    /// Whether a single probe was given, which only has to be answered.
    pub(super) lone: bool,
    pub taken: Option<Vec<Taken<M>>>,
    /// The situations that this schedule went through before any leader had answered every request,
    /// each with the number of rounds left. If the schedule succeeds, they are cached in the
    /// `Memo`.
    pub(super) trail: Vec<(Situation, u64)>,
}

/// How the election timeouts of the nodes differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timeouts {
    /// The node with the shortest election timeout.
    pub first: usize,
    /// Whether all other nodes have the same timeout. If false, all timeouts differ.
    pub others_are_equal: bool,
}

impl Timeouts {
    /// The assignments of timeouts to try, when node `first` of `nodes` nodes has the shortest.
    pub(super) fn with_first(first: usize, nodes: usize) -> impl Iterator<Item = Timeouts> {
        let of = move |others_are_equal| Timeouts { first, others_are_equal };
        // Node `first` has the shortest election timeout. Always try the case in which all other
        // nodes have the same timeout. With three or more nodes, also try giving each a different
        // one, but only if `first` is node 0: doing so for every `first` would make the check a
        // third longer.
        [true, false].into_iter().filter(move |equal| *equal || first == 0 && nodes > 2).map(of)
    }

    /// The election timeout of node `id` in a cluster of `nodes` nodes, in rounds.
    fn rounds(self, id: Id, nodes: usize) -> u64 {
        let rank = (usize::from(id) + nodes - self.first % nodes) % nodes;
        ELECTION_ROUNDS + SPREAD * (if self.others_are_equal { rank.min(1) } else { rank }) as u64
    }

    /// The number of rounds within which a leader must have answered every request: three times the
    /// longest election timeout. The factor is four if all nodes except the one with the shortest
    /// timeout have equal timeouts, because those nodes then start their elections together and may
    /// need one more attempt.
    pub(super) fn rounds_to_answer(self, nodes: usize) -> u64 {
        let longest = self.rounds(Id::from(self.first + nodes - 1), nodes);
        longest * if self.others_are_equal { 4 } else { 3 }
    }
}

pub(super) fn client(of: Id) -> Id {
    Id::from(100 + usize::from(of))
}

fn probe<M: Specified>(number: u64) -> MsgOf<M> {
    let (command, query) = M::probe();
    let request = if number == 0 {
        Request::Write { session: None, act: Act::Apply(Tagged { tag: 0, command }) }
    } else {
        Request::Read(query)
    };
    Message::Request { number, timeout_ms: 1000, request }
}

impl<'a, M: Specified> Schedule<'a, M> {
    pub fn new(
        memo: &'a Memo<M>,
        frozen: &BTreeMap<Id, Frozen>,
        links: &'a Links,
        timeouts: Timeouts,
    ) -> Schedule<'a, M> {
        let frozen = || frozen.iter().filter(|(id, _)| links.takes_part(**id));
        let mut run = Schedule {
            memo,
            links,
            nodes: frozen().map(|(id, node)| (*id, node.state)).collect(),
            due: VecMap::new(),
            round: 0,
            timeouts,
            network: Network::default(),
            slow: links.is_slow.then(Box::default),
            earlier: VecSet::new(),
            unanswered: VecSet::new(),
            unsent: VecSet::new(),
            probed: false,
            lone: false,
            taken: None,
            trail: Vec::new(),
        };
        for (id, node) in frozen() {
            for timer in &node.timers {
                run.set(*id, timer.clone());
            }
        }
        run
    }

    /// The nodes, each with its state.
    pub fn nodes(&self) -> impl Iterator<Item = (Id, &'a State<AuditOf<M>>)> {
        self.nodes.keys().map(|id| (*id, self.node(*id)))
    }

    pub(super) fn node(&self, id: Id) -> &'a State<AuditOf<M>> {
        self.memo.state(self.nodes[&id])
    }

    pub fn situation(&self) -> Situation {
        Situation {
            links: *self.links,
            timeouts: self.timeouts,
            probed: self.probed,
            lone: self.lone,
            nodes: self.nodes.iter().map(|(id, state)| (*id, *state)).collect(),
            due: self.timers_left(),
            earlier: self.earlier.iter().copied().collect(),
            unanswered: self.unanswered.iter().copied().collect(),
            unsent: self.unsent.iter().copied().collect(),
            slow: self.slow.clone(),
        }
    }

    /// For each timer, the number of rounds until it is due.
    pub(super) fn timers_left(&self) -> Vec<(Id, Timer, u64)> {
        self.due.iter().map(|((id, timer), at)| (*id, timer.clone(), at - self.round)).collect()
    }

    pub(super) fn round(&mut self) -> Result<(), String> {
        self.round += 1;
        if let Some(slow) = &mut self.slow {
            // The interned input already names its sender, so 0 is only a placeholder.
            self.network.messages.extend(slow.arrivals().into_iter().map(|(dst, message)| (0, dst.into(), message)));
            self.nodes.iter().for_each(|(id, state)| slow.timer(*id).on_round(self.memo.state(*state).following));
        }
        for (id, number) in std::mem::take(&mut self.unsent) {
            let probe = Input::Deliver { src: client(id), msg: probe::<M>(number) };
            self.step(id, self.memo.number_of_input(probe))?;
        }
        let due: Vec<_> = self.due.iter().filter(|(_, at)| **at <= self.round).map(|(key, _)| key.clone()).collect();
        for (id, timer) in due {
            if self.due.get(&(id, timer.clone())).is_some_and(|at| *at <= self.round) {
                self.run_out(id, timer)?;
            }
        }
        let handle = |this: &mut Self, id: usize, input| match input {
            Input::Deliver { msg, .. } => this.step(id.into(), msg),
            _ if this.due.contains_key(&(id.into(), Timer::Flush)) => this.run_out(id.into(), Timer::Flush),
            _ => Ok(()),
        };
        let is_at_rest = cluster::try_settle(self, |this| &mut this.network, handle)?;
        is_at_rest.then_some(()).ok_or_else(|| format!("messages without end in round {}", self.round))
    }

    fn set(&mut self, id: Id, timer: Timer) {
        self.network.flushes.extend((timer == Timer::Flush).then_some(usize::from(id)));
        let at = match timer {
            Timer::Flush => self.round,
            Timer::Resend => self.round + 1,
            Timer::Election => {
                let first = self.timeouts.rounds(id, self.memo.replicas().len());
                let state = || self.memo.state(self.nodes[&id]);
                self.round + self.slow.as_mut().map_or(first, |slow| slow.timer(id).rounds(first, state()))
            }
            // Deadlines last longer than any schedule.
            Timer::Deadline(_) => return,
        };
        self.due.insert((id, timer), at);
    }

    fn run_out(&mut self, id: Id, timer: Timer) -> Result<(), String> {
        let input = self.memo.number_of_input(Input::Timeout(timer.clone()));
        if let (Timer::Election, Some(slow)) = (&timer, &mut self.slow) {
            let replica = &self.memo.replicas()[usize::from(id)];
            slow.timer(id).backoff.on_timeout(replica, id, self.memo.state(self.nodes[&id]));
        }
        self.due.remove(&(id, timer));
        self.step(id, input)
    }

    /// Runs a handler on an input, given by its number, and carries out the outputs.
    fn step(&mut self, id: Id, input: u32) -> Result<(), String> {
        if let Some(taken) = &mut self.taken {
            taken.push((self.round, id, self.memo.input(input).clone()));
        }
        let flow = self.fair_flow(id, self.memo.input(input));
        let state = self.nodes.get_mut(&id).expect("only who takes part takes a step");
        let step = self.memo.step(id, *state, input, flow);
        *state = step.next;
        for output in &step.outputs {
            match output {
                Output::Send(dst, message) => {
                    if self.nodes.contains_key(dst) && self.links.up(id, *dst) {
                        match &mut self.slow {
                            Some(slow) if *dst != id => slow.send(*dst, *message),
                            _ => self.network.messages.push_back((id.into(), (*dst).into(), *message)),
                        }
                    }
                }
                Output::Other(output) => self.take(id, output)?,
            }
        }
        Ok(())
    }

    /// Carries out an output that is not a message to another node.
    fn take(&mut self, id: Id, output: &OutputOf<Replica<AuditOf<M>>>) -> Result<(), String> {
        match output {
            Command::SetTimer(timer, _) => self.set(id, timer.clone()),
            Command::CancelTimer(timer) => {
                self.due.remove(&(id, timer.clone()));
            }
            // Saved state matters only after a crash, and faults have ended.
            Command::Save(_) => {}
            Command::Send(dst, Message::Reply { number, outcome }) if *dst == client(id) => match outcome {
                Outcome::Done(_) | Outcome::Answer { .. } | Outcome::Passed { .. } => {
                    self.unanswered.remove(&(id, *number));
                }
                Outcome::Refused(_) => {
                    self.unsent.insert((id, *number));
                }
                Outcome::Unknown(_) => {
                    return Err(format!(
                        "node {} does not say how its request ended: {}",
                        usize::from(id),
                        display::outcome_of::<AuditOf<M>>(outcome)
                    ));
                }
            },
            Command::Send(dst, Message::Reply { number, .. }) => {
                self.earlier.remove(&(id, *dst, *number));
            }
            Command::Send(..) => unreachable!("a message to another one has a number"),
            Command::ChooseRandom(..) => return Err("a replica makes no random choice".into()),
        }
        Ok(())
    }
}
