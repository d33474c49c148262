//! Shows that the model checker can find a real bug. This module models the *original*, a Paxos
//! written in Go that is known to be wrong. `check original` must find a counterexample in it.
//!
//! The model covers one slot of the log. `acceptor` transcribes the original's acceptor, and
//! `actor` transcribes its proposer's function `Write`. This module searches within bounds for the
//! shortest run in which two values are chosen. `run` takes a run step by step, `trace` has the
//! words for its states, and `lesson` says why each step matters.
//!
//! # The mistake
//!
//! An acceptor of the original stores one ballot for each slot, `Promise.Proposal`. The field holds
//! the highest ballot promised, and is also taken for the ballot at which the stored value was
//! accepted. So in phase 1 a proposer takes the value that comes with the highest ballot in the
//! answers. Paxos requires the value that was accepted at the highest ballot (Lamport, *Paxos Made
//! Simple*, section 2.2, P2c). Two values can be chosen in two ways, one [`Mechanism`] each.
//!
//! The *repaired version* keeps the two ballots apart ([`Repair::AcceptedBallotKeptApart`]) and
//! differs in nothing else. An exhaustive search of that version within the same bounds finds no
//! violation.
//!
//! # The network
//!
//! The original opens a TCP connection for each call and writes the request once, so no message
//! arrives twice. A message may be lost, and a server may handle a request long after the caller
//! gave up. This is stateright's unordered, non-duplicating network, where a lost message is one
//! that is never delivered.
//!
//! # What is left out
//!
//! - `Update`, which polls other nodes: it can only commit a value that another node has committed,
//!   and a late `CommitRequest` does the same.
//! - `Set`, which goes on in the next slot.
//! - Restarts.
//!
//! # The reduction
//!
//! To reduce the number of states, messages that can never have an effect again are removed from
//! the network after each step. Each message is tested by running its receiver's handler. The
//! message is removed if the handler changes no state and sends no answer that would have an
//! effect. Such a message stays without effect, for three reasons:
//!
//! - The ballot of an acceptor only grows, so a refused request would be refused later as well.
//! - A proposer never returns to an earlier attempt.
//! - A commit of the committed value could matter only after another value was committed over it,
//!   which is a violation already.
//!
//! `removing_dead_messages_loses_no_state_of_the_nodes` compares runs with and without the
//! reduction.

use std::borrow::Cow;
use std::sync::Arc;

use stateright::actor::{Actor, ActorModel, ActorModelAction, ActorModelState, Command, Envelope, Network, Out};
use stateright::{Checker, Model, Property};

mod acceptor;
mod actor;
mod lesson;
mod run;
#[cfg(test)]
mod tests;
mod trace;

pub use acceptor::{COMMITTED, INITIAL, PROPOSAL_STEP, Promise, Repair, Value, compose, decompose, quorum};
pub use actor::{Calls, Ghost, Msg, Node, NodeState, Tally, Timer, Write};
pub use run::{Event, Run, Step};
pub use trace::ballot;

/// How many nodes every scope has.
pub const NODES: usize = 3;

/// At most one value is chosen. A value is chosen when a quorum has accepted it at one ballot.
pub const AGREEMENT: &str = "agreement";
/// All nodes commit the same value. The committed value is applied to the state machine, and
/// returned to clients.
pub const ONE_COMMITTED: &str = "one-committed";

/// The two ways in which the original chooses two values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mechanism {
    /// Two answers to a prepare carry the same ballot. One acceptor accepted a value at that
    /// ballot, and the other only promised it. The proposer counts the second acceptor's answer
    /// last, and so misses the accepted value.
    Tie,
    /// An acceptor holds a value that was not chosen, and a later promise overwrites the ballot
    /// stored with that value. In phase 1, this value then outranks the chosen one.
    OverwrittenBallot,
}

impl Mechanism {
    /// The name of the mechanism in a report.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Tie => "a tie, two ballots",
            Mechanism::OverwrittenBallot => "the overwritten ballot, three ballots",
        }
    }
}

/// A bounded configuration of [`NODES`] nodes.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// Its name in a report.
    pub name: &'static str,
    /// How many ballots each node may try for its client's write. With 0, no client writes there.
    pub attempts: [u8; NODES],
    /// The order of the calls in a broadcast.
    pub calls: Calls,
    /// Whether the search includes runs in which a proposer meets a tie: two answers to a prepare
    /// with the same ballot and different values. If false, any violation found is due to the other
    /// form of the bug, [`Mechanism::OverwrittenBallot`].
    pub ties: bool,
    /// The original or its repaired version.
    pub repair: Repair,
}

impl Scope {
    /// The same scope of the repaired version.
    pub fn repaired(self) -> Self {
        Self { repair: Repair::AcceptedBallotKeptApart, ..self }
    }
}

/// The bounded configurations in which [`exhibits`] searches for two chosen values. Each is paired
/// with the way in which the bug shows up in it.
///
/// The first ballot of a node is round 0 with the node's number. For node 0 this equals
/// [`INITIAL`], which every acceptor refuses. So node 0 needs two attempts to reach its first
/// usable ballot.
pub const SCOPES: [(Mechanism, Scope); 4] = {
    let calls = Calls::InTurn;
    let repair = Repair::None;
    [
        (Mechanism::Tie, Scope { name: "in-turn-2-ballots", attempts: [0, 1, 1], calls, ties: true, repair }),
        (
            Mechanism::OverwrittenBallot,
            Scope { name: "in-turn-3-ballots", attempts: [0, 1, 2], calls, ties: false, repair },
        ),
        (
            Mechanism::OverwrittenBallot,
            Scope { name: "in-turn-3-writers", attempts: [2, 1, 1], calls, ties: false, repair },
        ),
        (
            Mechanism::Tie,
            Scope { name: "together-2-ballots", attempts: [0, 1, 1], calls: Calls::Together, ties: true, repair },
        ),
    ]
};

/// The shortest run of a scope that breaks a property.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Exhibit {
    /// The name of the [`Mechanism`].
    pub mechanism: &'static str,
    /// The scope in which it was found.
    pub scope: &'static str,
    /// The property that it violates.
    pub property: &'static str,
    /// The steps of the run, in words.
    pub steps: Vec<String>,
    /// The violation in the final state, as one sentence.
    pub broken: String,
    /// How many distinct states the search generated.
    pub unique_states: usize,
    /// How many states the search generated, repetitions included.
    pub generated_states: usize,
}

type State = ActorModelState<Node>;
type Action = ActorModelAction<Msg, Timer, ()>;

/// The nodes of a scope as a model that ends at the bounds of the scope.
#[derive(Clone)]
struct Bounded {
    inner: ActorModel<Node>,
    scope: Scope,
    /// The names of the properties to check.
    wanted: Vec<&'static str>,
    /// Whether messages without any further effect are removed.
    reduce: bool,
}

impl Bounded {
    fn new(scope: Scope, wanted: &[&'static str]) -> Self {
        let nodes = (0..NODES).zip(scope.attempts).map(|(number, attempts)| Node {
            nodes: NODES,
            writes: (attempts > 0).then_some(Value(number as u8)),
            calls: scope.calls,
            repair: scope.repair,
        });
        let network = Network::new_unordered_nonduplicating([]);
        let inner = ActorModel::new((), ()).actors(nodes).init_network(network);
        Self { inner, scope, wanted: wanted.to_vec(), reduce: true }
    }

    /// Whether the message has no effect at its destination, now or later.
    fn is_dead(&self, states: &[Arc<NodeState>], envelope: &Envelope<Msg>) -> bool {
        let index = usize::from(envelope.dst);
        let mut state = Cow::Borrowed(&*states[index]);
        let mut out = Out::new();
        self.inner.actors[index].on_msg(envelope.dst, &mut state, envelope.src, envelope.msg, &mut out);
        matches!(state, Cow::Borrowed(_))
            && out.iter().all(|command| match command {
                Command::Send(dst, msg) => self.is_dead(states, &Envelope { src: envelope.dst, dst: *dst, msg: *msg }),
                _ => false,
            })
    }
}

impl Model for Bounded {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.inner.init_states()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.inner.actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let (ActorModelAction::Deliver { dst: node, .. } | ActorModelAction::Timeout(node, _)) = action else {
            return None;
        };
        let mut next = self.inner.next_state(state, action)?;
        if let (true, Network::UnorderedNonDuplicating(in_flight)) = (self.reduce, &mut next.network) {
            // A step of a node can only make messages from or to that node useless, so only those
            // are tested.
            in_flight.retain(|envelope, _| {
                (envelope.src != node && envelope.dst != node) || !self.is_dead(&next.actor_states, envelope)
            });
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let agreement = Property::always(AGREEMENT, |_: &Self, state| one_value(&chosen(state)));
        let one_committed = Property::always(ONE_COMMITTED, |_: &Self, state| committed(state).len() <= 1);
        [agreement, one_committed].into_iter().filter(|property| self.wanted.contains(&property.name)).collect()
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.actor_states.iter().zip(self.scope.attempts).all(|(node, attempts)| {
            let attempt = if let Write::Preparing { attempt, .. } = node.write { attempt } else { 0 };
            attempt <= attempts && (self.scope.ties || !node.ghost.tied)
        })
    }
}

/// Every ballot and value that a quorum accepted.
fn chosen(state: &State) -> Vec<(u64, Value)> {
    let mut chosen: Vec<(u64, Value)> = Vec::new();
    for vote in state.actor_states.iter().flat_map(|node| &node.ghost.votes) {
        let voters = state.actor_states.iter().filter(|node| node.ghost.votes.contains(vote)).count();
        if voters >= quorum(NODES) && !chosen.contains(vote) {
            chosen.push(*vote);
        }
    }
    chosen
}

/// Whether all of `chosen` have the same value. A value may be chosen again at a higher ballot.
fn one_value(chosen: &[(u64, Value)]) -> bool {
    chosen.iter().all(|(_, value)| *value == chosen[0].1)
}

/// Every value that any node has committed, each once.
fn committed(state: &State) -> Vec<Value> {
    let mut committed: Vec<Value> = state.actor_states.iter().flat_map(|node| node.ghost.commits.clone()).collect();
    committed.sort_unstable();
    committed.dedup();
    committed
}

/// Returns the shortest run of `scope` that violates `property`, or `None` if no run does.
///
/// The search is breadth-first on one thread. Stateright does not guarantee that the first
/// violation it finds is the shortest. So the search is repeated with a lower depth limit until it
/// finds no violation.
pub fn find_disagreement(mechanism: Mechanism, scope: Scope, property: &'static str) -> Option<Exhibit> {
    find_run(mechanism, scope, property).map(|(exhibit, _)| exhibit)
}

/// Like [`find_disagreement`], with the events that a [`Run`] must take to get there.
pub fn find_run(mechanism: Mechanism, scope: Scope, property: &'static str) -> Option<(Exhibit, Vec<Event>)> {
    let mut found = None;
    let mut length = None;
    loop {
        let mut checker = Bounded::new(scope, &[property]).checker();
        if let Some(length) = length {
            // Search only for runs shorter than the last one found, which has `length` steps and so
            // `length + 1` states. The depth limit counts states and is exclusive, so it admits
            // runs of at most `length` states.
            checker = checker.target_max_depth(length + 1);
        }
        let checker = checker.spawn_bfs().join();
        let Some(path) = checker.discovery(property) else {
            return found;
        };
        let broken = trace::verdict(path.last_state());
        let events: Vec<Event> = path.into_actions().iter().filter_map(Event::of).collect();
        length = Some(events.len());
        let exhibit = Exhibit {
            mechanism: mechanism.name(),
            scope: scope.name,
            property,
            broken,
            steps: trace::story(scope, &events),
            unique_states: checker.unique_state_count(),
            generated_states: checker.state_count(),
        };
        found = Some((exhibit, events));
    }
}

/// Finds the shortest run that violates [`AGREEMENT`] in each of [`SCOPES`]. Does the same for
/// [`ONE_COMMITTED`], in the first scope of each `Mechanism`.
pub fn exhibits() -> Vec<Exhibit> {
    let chosen = SCOPES.iter().map(|(mechanism, scope)| (mechanism, scope, AGREEMENT));
    let committed = SCOPES[..2].iter().map(|(mechanism, scope)| (mechanism, scope, ONE_COMMITTED));
    chosen
        .chain(committed)
        .filter_map(|(mechanism, scope, property)| find_disagreement(*mechanism, *scope, property))
        .collect()
}

/// Checks the fixed version of the Go original by an exhaustive search of each of [`SCOPES`].
/// Returns for each scope its name, the number of its distinct states, and whether all were visited
/// without a violation of [`AGREEMENT`] or [`ONE_COMMITTED`].
pub fn repaired() -> Vec<(String, usize, bool)> {
    let exhaust = |scope: Scope| {
        // The search has no limit on states, depth or time, so it ends with an empty queue or at a
        // violation.
        let checker = Bounded::new(scope.repaired(), &[AGREEMENT, ONE_COMMITTED]).checker().spawn_dfs().join();
        let clean = checker.is_done() && checker.discoveries().is_empty();
        (scope.name.to_owned(), checker.unique_state_count(), clean)
    };
    SCOPES.iter().map(|(_, scope)| exhaust(*scope)).collect()
}

/// Runs stateright's UI for `scope`, until the process ends.
pub fn serve(scope: Scope, address: std::net::SocketAddr) {
    Bounded::new(scope, &[AGREEMENT]).checker().serve(address);
}
