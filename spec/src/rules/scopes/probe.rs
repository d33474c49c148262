//! Drives a single replica step by step. Scopes that list fixed cases use this to compare the
//! replica's actual behaviour in each case with the expected one.

use super::standalone::scope::{Found, time_is_up};
use super::{cluster, fields};
use crate::rules::display;
use crate::rules::engine::panic_text;
use crate::rules::properties::audit::{Audit, Tagged};
use crate::rules::properties::participants::Msg;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::{Configuration, Role as MemberRole};
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_consensus::replica::message::{Act, Entry, Message, Operation, OperationId, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Replica, Role, State, Timer};
use paxos_consensus::trace::{Input, step};
use stateright::actor::Id;
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

/// The steps to a violation, and the reason for it.
pub type Broken = (Vec<String>, String);
/// The messages of a step, each with its receiver.
pub type Sends = Vec<(usize, Msg)>;
/// A set of node numbers.
pub type Nodes = BTreeSet<usize>;

/// The number of steps between two checks of the time limit. A scope with fewer steps always runs
/// to its end.
const STEPS_UNTIMED: usize = 512;

/// The panic payload that aborts a scope when its time limit is reached.
struct TimeIsUp;

/// Counts the situations and steps of a scope.
#[derive(Default)]
pub struct Tally {
    situations: Cell<usize>,
    steps: Cell<usize>,
    depth: Cell<usize>,
}

impl Tally {
    /// Runs a scope. A panic of the replica is a violation.
    pub fn run(scope: fn(&Tally) -> Result<(), Broken>) -> Found {
        let tally = Tally::default();
        let broken = catch_unwind(AssertUnwindSafe(|| scope(&tally).err())).unwrap_or_else(|payload| {
            let step = format!("step {} of the scope is taken", tally.steps.get());
            (!payload.is::<TimeIsUp>()).then(|| (vec![step], format!("a handler panicked: {}", panic_text(&*payload))))
        });
        Found { unique: tally.situations.get(), generated: tally.steps.get(), depth: tally.depth.get(), broken }
    }

    pub fn situation(&self) {
        self.situations.set(self.situations.get() + 1);
    }

    /// Counts a step that is the last of `depth` steps.
    pub fn step(&self, depth: usize) {
        self.steps.set(self.steps.get() + 1);
        self.depth.set(self.depth.get().max(depth));
        if self.steps.get().is_multiple_of(STEPS_UNTIMED) && time_is_up() {
            resume_unwind(Box::new(TimeIsUp));
        }
    }
}

/// A replica with the inputs that it has taken.
#[derive(Clone)]
pub struct Probe<'a> {
    tally: &'a Tally,
    pub replica: &'a Replica<Audit>,
    node: usize,
    /// A description of the replica's initial state.
    situation: &'a str,
    inputs: Vec<Input<Msg, Timer>>,
    /// The measurements that the replica receives in its next steps.
    pub measured: RuntimeMeasurements,
    /// Overrides the option `shortcuts` in its next steps.
    pub shortcuts: bool,
    pub will_flush: bool,
    /// The timers that its last step has set, in order.
    pub timers: Vec<Timer>,
    /// The first undecided slot in the last value that it has saved.
    pub saved: Option<Slot>,
    pub state: State<Audit>,
}

impl<'a> Probe<'a> {
    /// Starts `node` from a snapshot.
    pub fn start(
        tally: &'a Tally,
        replica: &'a Replica<Audit>,
        node: usize,
        snapshot: Executor<Audit>,
        situation: &'a str,
    ) -> Self {
        let state = started(replica, node, snapshot);
        let inputs = Vec::new();
        let timers = Vec::new();
        let measured = replica.measurements();
        Probe {
            tally,
            replica,
            node,
            situation,
            inputs,
            measured,
            shortcuts: replica.options.shortcuts,
            will_flush: false,
            timers,
            saved: None,
            state,
        }
    }

    pub fn take(&mut self, input: Input<Msg, Timer>) -> Sends {
        self.tally.step(self.inputs.len() + 1);
        let mut replica = Cow::Borrowed(self.replica);
        if (self.shortcuts, self.measured) != (replica.options.shortcuts, replica.measurements()) {
            replica.to_mut().options.shortcuts = self.shortcuts;
            replica.to_mut().set_measurements(self.measured);
        }
        let taken = step(&*replica, self.node.into(), Some(&self.state), &None, &input);
        self.inputs.push(input);
        if let Some(state) = taken.state {
            self.state = state;
        }
        self.timers.clear();
        let (saved, sends) = cluster::split(taken.outputs, |timer, is_set| {
            self.will_flush = if timer == Timer::Flush { is_set } else { self.will_flush };
            self.timers.extend(is_set.then_some(timer));
        });
        saved.iter().for_each(|stored| fields::note("Durable", || stored));
        self.saved = saved.map(|stored| stored.decided).or(self.saved);
        sends.iter().for_each(|(_, sent)| fields::note("Message", || sent));
        sends.into_iter().map(|(dst, message)| (dst.into(), message)).collect()
    }

    pub fn fire(&mut self, timer: Timer) -> Sends {
        self.take(Input::Timeout(timer))
    }

    /// Fires the flush timer, if it is set.
    pub fn flush(&mut self) -> Sends {
        if std::mem::take(&mut self.will_flush) { self.fire(Timer::Flush) } else { Vec::new() }
    }

    pub fn deliver(&mut self, src: usize, msg: Msg) -> Sends {
        fields::note("Message", || &msg);
        self.take(Input::Deliver { src: src.into(), msg })
    }

    /// Gives the replica an operation to propose, and lets it flush.
    pub fn forward(&mut self, operation: &Operation<Tagged>) -> Sends {
        let mut sends = self.deliver(1, Message::Forward { operations: [operation.clone()].into(), relayed: true });
        sends.extend(self.flush());
        sends
    }

    /// Each of `nodes` promises the replica's ballot, and reports no vote.
    pub fn promise(&mut self, nodes: &Nodes) {
        let promise = Message::Promise { ballot: self.ballot(), first: self.state.durable.decided, votes: Vec::new() };
        for node in nodes {
            self.deliver(*node, promise.clone());
        }
    }

    pub fn ballot(&self) -> Ballot {
        self.state.durable.promised
    }

    pub fn leads(&self) -> bool {
        matches!(self.state.role, Role::Leading(_))
    }

    /// Fails unless `actual` equals `expected`. `what` names the value in the error.
    pub fn expect<T: PartialEq + Debug>(&self, what: &str, actual: T, expected: T) -> Result<(), Broken> {
        if actual == expected {
            return Ok(());
        }
        let node = self.node;
        let path =
            [self.situation.to_owned()].into_iter().chain(self.inputs.iter().map(|it| describe(node, it))).collect();
        Err((path, format!("node {node}: {what}: {actual:?}, but it should be {expected:?}")))
    }
}

pub fn describe(node: usize, input: &Input<Msg, Timer>) -> String {
    match input {
        Input::Start => format!("node {node} restarts"),
        Input::Timeout(timer) => format!("the {} timer of node {node} runs out", display::timer(timer)),
        Input::Deliver { src, msg } => {
            format!("{} from {} arrives at node {node}", display::message::<Audit>(msg), display::node(*src))
        }
    }
}

/// The state of `node` after a start from a snapshot.
pub fn started(replica: &Replica<Audit>, node: usize, snapshot: Executor<Audit>) -> State<Audit> {
    let stored = Some(Arc::new(Durable { decided: snapshot.applied, snapshot, ..Durable::default() }));
    step(replica, node.into(), None, &stored, &Input::Start).state.expect("a replica that started has a state")
}

/// The receivers of the messages of one kind.
pub fn receivers(sends: &Sends, is_kind: impl Fn(&Msg) -> bool) -> Nodes {
    sends.iter().filter(|(_, message)| is_kind(message)).map(|(dst, _)| *dst).collect()
}

/// Whether one of the messages proposes `operation`.
pub fn proposes(sends: &Sends, operation: &Operation<Tagged>) -> bool {
    let has =
        |message: &Msg| matches!(message, Message::Accept { entry, .. } if entry.operations().contains(operation));
    !receivers(sends, has).is_empty()
}

/// Every subset of `nodes`.
pub fn subsets(nodes: &[usize]) -> impl Iterator<Item = Nodes> {
    let subset =
        move |bits: u32| (0..).zip(nodes).filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, node)| *node).collect();
    (0..1 << nodes.len()).map(subset)
}

/// The configuration with these voters and learners.
pub fn configuration(voters: &[usize], learners: &[usize]) -> Configuration {
    let voters = voters.iter().map(|node| (Id::from(*node), MemberRole::Voter));
    let members = voters.chain(learners.iter().map(|node| (Id::from(*node), MemberRole::Learner))).collect();
    Configuration { members, sessions_max: 4, replies_max: 4, ..Configuration::of_voters(0) }
}

/// Returns the operation that changes the membership to that of `configuration`.
pub fn change_members(based_on: Slot, configuration: &Configuration) -> Act<Tagged> {
    Act::ChangeMembers { based_on, members: configuration.members.iter().map(|(node, role)| (*node, *role)).collect() }
}

/// Returns the operations that open `count` sessions, for nodes outside the cluster.
pub fn session_openings(count: usize) -> impl Iterator<Item = Operation<Tagged>> {
    (100..).take(count).map(|node: usize| Operation::Open { node: node.into(), incarnation: 1 })
}

/// The operation for `act` in the first session of slot 0. Its number follows from `slot`.
pub fn operation(slot: Slot, act: Act<Tagged>) -> Operation<Tagged> {
    let id = OperationId { session: SessionId { slot: 0, position: 0 }, sequence: slot + 1 };
    Operation::InSession { id, by_node: true, acknowledged_below: slot + 1, act }
}

/// The applied state after `slots` slots. Slot 0 opens two sessions and raises the level with
/// `settings`. Slot 1 has `act`, if there is one. The others are no-ops.
pub fn applied(settings: &Settings, act: Option<Act<Tagged>>, slots: Slot) -> Executor<Audit> {
    let raise = operation(0, Act::RaiseLevel(settings.clone().into()));
    let second = act.map(|act| Entry::Batch([operation(1, act)].into()));
    let entries = [Entry::Batch(session_openings(2).chain([raise]).collect())].into_iter().chain(second);
    let mut executor = Executor::default();
    for (slot, entry) in (0..slots).zip(entries.chain(std::iter::repeat(Entry::Noop))) {
        executor.apply(slot, &entry, settings.latest());
    }
    executor
}
