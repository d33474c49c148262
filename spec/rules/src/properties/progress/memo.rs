//! Caches that speed up the `progress` rule. That rule runs many similar *schedules*: simulated
//! continuations of a state, in which the cluster must serve its requests within a limited number
//! of rounds. Two kinds of result are cached:
//!
//! - The result of a handler. It depends only on the node, its state, the input and the flow.
//! - The situations from which a schedule has succeeded. A `Situation` determines the rest of a
//!   schedule: it holds the nodes' states and timers, the working links and the open requests. A
//!   later schedule that reaches a cached situation succeeds at once, provided that it has at least
//!   as many rounds left as the earlier schedule had.

use super::fair_flow::FairFlow;
use super::links::Links;
use super::schedule::Timeouts;
use super::slow::SlowLinks;
use crate::engine::Arena;
use crate::properties::audit::AuditOf;
use crate::properties::participants::MsgOf;
use crate::properties::specified::Specified;
use dashmap::DashMap;
use paxos_consensus::kv::Kv;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Replica, State, Timer};
use paxos_consensus::trace::{self, Input, OutputOf};
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use stateright::actor::{Command, Id};
use std::borrow::Cow;
use std::sync::Arc;

/// The caches of the `progress` rule, shared by all threads. They store each replica state and
/// input once, under a number. They also store the results of handler calls, and the situations
/// from which a schedule has succeeded.
pub struct Memo<M: Specified = Kv> {
    replicas: Vec<Replica<AuditOf<M>>>,
    states: Arena<State<AuditOf<M>>>,
    inputs: Arena<Input<MsgOf<M>, Timer>>,
    #[allow(clippy::type_complexity, reason = "the key is used only here")]
    steps: DashMap<(Id, u32, u32, Option<FairFlow>), Arc<CachedStep<M>>, FxBuildHasher>,
    /// Maps each situation from which a schedule has succeeded to the smallest number of remaining
    /// rounds that is known to be enough.
    passed: DashMap<Situation, u64, FxBuildHasher>,
    ignores: Ignores<M>,
}

/// A predicate that says whether a replica in a given state ignores a given input.
type Ignores<M> = fn(&State<AuditOf<M>>, &Input<MsgOf<M>, Timer>) -> bool;

/// The state of the cluster between two rounds of a fair schedule. It determines the rest of the
/// run, so a later run that reaches the same situation can reuse a cached success. A run records
/// situations only until a leader has answered every request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Situation {
    pub(super) links: Links,
    pub(super) timeouts: Timeouts,
    /// Whether the nodes have been given the probes: see [`PROBES`](super::schedule::PROBES).
    pub(super) probed: bool,
    /// Whether a single probe was given, which only has to be answered.
    pub(super) lone: bool,
    /// Each node's state, as an index into the [`Memo`].
    pub(super) nodes: SmallVec<(Id, u32), 5>,
    /// For each timer, the number of rounds until it is due.
    pub(super) due: Vec<(Id, Timer, u64)>,
    pub(super) earlier: Vec<(Id, Id, u64)>,
    pub(super) unanswered: Vec<(Id, u64)>,
    pub(super) unsent: Vec<(Id, u64)>,
    pub(super) slow: Option<Box<SlowLinks>>,
}

/// The cached result of a handler: the index of the next state, and the outputs in order.
pub(super) struct CachedStep<M: Specified> {
    pub(super) next: u32,
    pub(super) outputs: Vec<Output<M>>,
}

/// An output of a handler.
pub(super) enum Output<M: Specified> {
    /// A message to another node: its destination, and the index of the input that delivers it.
    Send(Id, u32),
    /// Any other output. Replies to clients are among them.
    Other(OutputOf<Replica<AuditOf<M>>>),
}

impl<M: Specified> Memo<M> {
    /// Creates empty caches for these replicas. A replica's node number is its index.
    pub fn of(replicas: Vec<Replica<AuditOf<M>>>) -> Self {
        Memo {
            replicas,
            states: Arena::new(),
            inputs: Arena::new(),
            steps: DashMap::default(),
            passed: DashMap::default(),
            ignores: |_, _| false,
        }
    }

    /// Like [`Self::of`], but the replicas never receive the inputs that `ignores` selects. Tests
    /// use this to reintroduce a fixed bug, and show that the property finds it.
    pub fn ignoring(replicas: Vec<Replica<AuditOf<M>>>, ignores: Ignores<M>) -> Self {
        Memo { ignores, ..Self::of(replicas) }
    }

    pub fn replicas(&self) -> &[Replica<AuditOf<M>>] {
        &self.replicas
    }

    pub fn state(&self, number: u32) -> &State<AuditOf<M>> {
        self.states.get(number)
    }

    pub fn number_of(&self, state: State<AuditOf<M>>) -> u32 {
        self.states.intern(state)
    }

    pub(super) fn input(&self, number: u32) -> &Input<MsgOf<M>, Timer> {
        self.inputs.get(number)
    }

    pub(super) fn number_of_input(&self, input: Input<MsgOf<M>, Timer>) -> u32 {
        self.inputs.intern(input)
    }

    /// Runs the handler of `node`, or returns the cached result. `state` and `input` are the
    /// indexes that `number_of` and `number_of_input` returned.
    ///
    /// # Panics
    ///
    /// If the handler panics.
    pub(super) fn step(&self, node: Id, state: u32, input: u32, flow: Option<FairFlow>) -> Arc<CachedStep<M>> {
        let key = (node, state, input, flow);
        if let Some(known) = self.steps.get(&key) {
            return Arc::clone(&known);
        }
        if (self.ignores)(self.state(state), self.input(input)) {
            return Arc::new(CachedStep { next: state, outputs: Vec::new() });
        }
        let mut replica = Cow::Borrowed(&self.replicas[usize::from(node)]);
        if let Some(measured) = flow.map(|flow| flow.measured(replica.options.bytes_max)) {
            replica.to_mut().set_measurements(measured);
        }
        let taken = trace::step(&*replica, node, Some(self.state(state)), &None, self.input(input));
        let next = taken.state.map_or(state, |state| self.number_of(state));
        let outputs = taken.outputs.into_iter().map(|output| match output {
            Command::Send(dst, msg) if !matches!(msg, Message::Reply { .. }) => {
                Output::Send(dst, self.number_of_input(Input::Deliver { src: node, msg }))
            }
            output => Output::Other(output),
        });
        let step = Arc::new(CachedStep { next, outputs: outputs.collect() });
        self.steps.insert(key, Arc::clone(&step));
        step
    }

    /// Whether a schedule is known to succeed from this situation with `left` rounds or fewer.
    pub fn passes(&self, situation: &Situation, left: u64) -> bool {
        self.passed.get(situation).is_some_and(|enough| *enough <= left)
    }

    /// Records that a schedule succeeded. `situations` lists each situation that the schedule went
    /// through, with the number of rounds that it had left at that point.
    pub fn pass(&self, situations: Vec<(Situation, u64)>) {
        for (situation, left) in situations {
            let mut enough = self.passed.entry(situation).or_insert(left);
            *enough = left.min(*enough);
        }
    }
}
