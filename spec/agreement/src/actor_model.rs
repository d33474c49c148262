//! The core result: **no two replicas decide different values in a slot.** At most one value is
//! chosen there, and replicas decide only that one.
//!
//! This file runs the production replica in stateright's own [`ActorModel`]. It uses nothing else
//! from `spec/`, so it can be audited on its own. `cargo run --bin agreement` runs
//! `model(bounds).checker().spawn_bfs()`, and `agreement explore` opens stateright's UI.
//!
//! The network reorders messages, but does not duplicate them. A message that is never delivered is
//! equivalent to a lost one, so the search covers every loss. Each node has its own value to
//! propose in each slot.

use paxos_consensus::kv::{Command, Kv, Put};
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{Act, Entry, Message, MessageOf, Operation, OperationId, SessionId};
use paxos_consensus::replica::{Options, Replica, Role, State, Timer};
use stateright::Expectation::{Always, Sometimes};
use stateright::actor::{Actor, ActorModel, Command as Output, Envelope, Id, Network, Out, model_timeout};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The name of the property that replicas decide the same value in each slot, and that majorities
/// choose at most one.
pub const AGREEMENT: &str = "agreement";
/// The name of the first half of [`AGREEMENT`], which needs no notion of a quorum.
pub const DECISIONS_AGREE: &str = "decisions agree";
/// The name of the property that a replica decides only values that a majority has chosen.
pub const DECIDED_IS_CHOSEN: &str = "what is decided is chosen";

/// The limits that make the state space finite.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// For each replica, how many ballots it may begin.
    pub elections: &'static [usize],
    /// The number of slots. A leader proposes a value in each of them.
    pub slots: Slot,
    /// How many replicas may be down at a time. They restart from what they have saved.
    pub crashes: usize,
    /// Whether votes are delivered to the leader, so that it can decide. A value is chosen as soon
    /// as a majority has voted for it, even if these votes are never delivered.
    pub delivers_votes: bool,
    /// The followers that receive the leader's heartbeats and the leader's own vote, and can
    /// therefore decide as well.
    pub followers: &'static [usize],
    /// Two groups of replicas between which no message is delivered.
    pub apart: [&'static [usize]; 2],
}

/// Builds the model and its properties.
pub fn model(bounds: Bounds) -> ActorModel<BoundedReplica, Bounds, History> {
    let options = Options { pre_vote: false, pipeline: bounds.slots, ..Options::default() };
    let replica = Replica::new(Configuration::of_voters(bounds.elections.len()), options);
    let model = ActorModel::new(bounds, History::default())
        .actors(bounds.elections.iter().map(|_| BoundedReplica { replica: replica.clone(), bounds }))
        .init_network(Network::new_unordered_nonduplicating([]))
        .max_crashes(bounds.crashes)
        .record_msg_out(|_, history, sent| history.with_message(sent))
        .within_boundary(|bounds, state| {
            let ballots_begun =
                |node| state.history.ballots.iter().filter(|ballot| ballot.node == Id::from(node)).count();
            bounds.elections.iter().enumerate().all(|(node, ballots_max)| ballots_begun(node) <= *ballots_max)
        })
        .property(Always, AGREEMENT, |model, state| {
            let chosen = state.history.chosen(model.actors.len());
            decisions_agree(&state.actor_states)
                && chosen
                    .iter()
                    .all(|one| chosen.iter().all(|other| one.slot != other.slot || one.value == other.value))
        })
        .property(Always, DECISIONS_AGREE, |_, state| decisions_agree(&state.actor_states))
        .property(Always, DECIDED_IS_CHOSEN, |model, state| {
            let chosen = state.history.chosen(model.actors.len());
            let mut decided = state.actor_states.iter().flat_map(|it| it.durable.log.range(..it.durable.decided));
            decided.all(|(slot, value)| chosen.iter().any(|it| it.slot == *slot && it.value == *value))
        })
        // The `Sometimes` properties below must hold in at least one state. Without them, the two
        // invariants above could hold merely because nothing happens.
        .property(Sometimes, "rivals propose different values in a slot", |_, state| {
            let all = &state.history.proposals;
            all.iter().any(|one| all.iter().any(|other| one.slot == other.slot && one.value != other.value))
        })
        .property(Sometimes, "two ballots choose in a slot", |model, state| {
            state.history.chosen(model.actors.len()).windows(2).any(|pair| pair[0].slot == pair[1].slot)
        });
    if bounds.followers.is_empty() {
        return model;
    }
    model.property(Sometimes, "a follower decides before its leader", |_, state| {
        let decided = |node: Id| state.actor_states[usize::from(node)].durable.decided;
        state.actor_states.iter().any(|it| it.following.is_some_and(|leader| decided(leader.node) < it.durable.decided))
    })
}

/// Whether any two replicas have the same values in the slots that both have decided.
fn decisions_agree(replicas: &[Arc<State<Kv>>]) -> bool {
    let logs = replicas.iter().map(|it| it.durable.log.range(..it.durable.decided));
    let all = Vec::from_iter(logs.flatten());
    all.iter().all(|(slot, value)| all.iter().all(|(other_slot, other)| slot != other_slot || value == other))
}

/// A value that a leader has proposed in an `Accept` message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposal {
    pub slot: Slot,
    pub ballot: Ballot,
    pub value: Entry<Command>,
}

/// The ballots, proposals and votes that were ever sent. This history alone defines which values
/// are chosen, independently of the replicas' states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    ballots: BTreeSet<Ballot>,
    proposals: BTreeSet<Proposal>,
    /// The slot, the ballot and the sender of each vote. A leader also sends its own vote as a
    /// message.
    votes: BTreeSet<(Slot, Ballot, Id)>,
}

impl History {
    /// Returns the history with the message `sent` added, or `None` if that kind of message is not
    /// recorded.
    fn with_message(&self, sent: Envelope<&Msg>) -> Option<History> {
        let mut next = self.clone();
        match sent.msg.0.clone() {
            Message::Prepare { ballot } => next.ballots.insert(ballot),
            Message::Accept { ballot, slot, entry } => next.proposals.insert(Proposal { slot, ballot, value: entry }),
            Message::Accepted { ballot, slot } => next.votes.insert((slot, ballot, sent.src)),
            _ => return None,
        };
        Some(next)
    }

    /// Returns the proposals for which a majority of the `replicas` has voted.
    pub fn chosen(&self, replicas: usize) -> Vec<&Proposal> {
        let votes = |proposal: &Proposal| {
            self.votes.iter().filter(|(slot, ballot, _)| *slot == proposal.slot && *ballot == proposal.ballot).count()
        };
        self.proposals.iter().filter(|proposal| 2 * votes(proposal) > replicas).collect()
    }
}

/// Wraps a message of the replica to give it a short `Debug` form, such as `accept(1.0, slot 0,
/// A)`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Msg(pub MessageOf<Kv>);

/// The replica, with resends disabled and with a built-in client that always has a value to
/// propose.
pub struct BoundedReplica {
    replica: Replica<Kv>,
    bounds: Bounds,
}

impl Actor for BoundedReplica {
    type Msg = Msg;
    type Timer = Timer;
    type State = State<Kv>;
    type Storage = <Replica<Kv> as Actor>::Storage;
    type Random = ();

    fn on_start(&self, id: Id, saved: &Option<Self::Storage>, out: &mut Out<Self>) -> State<Kv> {
        if self.bounds.elections[usize::from(id)] > 0 {
            out.set_timer(Timer::Election, model_timeout());
        }
        self.run_handler_within_bounds(id, out, |out| self.replica.on_start(id, saved, out))
    }

    fn on_msg(&self, id: Id, state: &mut Cow<'_, State<Kv>>, src: Id, Msg(message): Msg, out: &mut Out<Self>) {
        if self.bounds.delivers_votes || !matches!(message, Message::Accepted { .. }) {
            self.run_handler_within_bounds(id, out, |out| self.replica.on_msg(id, state, src, message, out));
            self.offer_values_to_leader(id, state, out);
        }
    }

    fn on_timeout(&self, id: Id, state: &mut Cow<'_, State<Kv>>, timer: &Timer, out: &mut Out<Self>) {
        out.set_timer(Timer::Election, model_timeout());
        // This model drops heartbeat acknowledgements, so a leader's timeout could make it step
        // down at any time. Ignore that timeout.
        if matches!(state.role, Role::Leading(_)) {
            return;
        }
        self.run_handler_within_bounds(id, out, |out| self.replica.on_timeout(id, state, timer, out));
        self.offer_values_to_leader(id, state, out);
    }
}

impl BoundedReplica {
    /// Gives a leader a value to propose in each slot that it considers free: A at node 0, B at
    /// node 1, and so on.
    fn offer_values_to_leader(&self, id: Id, state: &mut Cow<'_, State<Kv>>, out: &mut Out<Self>) {
        let Role::Leading(leader) = &state.role else { return };
        for slot in leader.next..self.bounds.slots {
            let index = slot * self.bounds.elections.len() as u64 + usize::from(id) as u64;
            let put = Put { key: "k".into(), val: char::from(b'A' + index as u8).to_string().into(), ver: None };
            let operation = Operation::InSession {
                id: OperationId { session: SessionId { slot: 0, position: 0 }, sequence: index + 1 },
                by_node: false,
                acknowledged_below: 1,
                act: Act::Apply(Command::Write { puts: vec![put], atomic: false }),
            };
            let request = Message::Forward { operations: [operation].into(), relayed: true };
            self.run_handler_within_bounds(id, out, |out| self.replica.on_msg(id, state, id, request, out));
            self.run_handler_within_bounds(id, out, |out| self.replica.on_timeout(id, state, &Timer::Flush, out));
        }
    }

    /// Runs one of the replica's handlers, and filters its output into `out`. Writes to disk are
    /// kept. Messages are kept if the model's bounds allow them. Timer commands are dropped,
    /// because the model lets an election begin at any time anyway.
    fn run_handler_within_bounds<T>(
        &self,
        id: Id,
        out: &mut Out<Self>,
        handler: impl FnOnce(&mut Out<Replica<Kv>>) -> T,
    ) -> T {
        let mut all = Out::new();
        let result = handler(&mut all);
        let is_excluded = |dst: Id| dst != id && !self.bounds.followers.contains(&dst.into());
        let [one, other] = self.bounds.apart;
        let crosses = |src: Id, dst: Id| one.contains(&src.into()) && other.contains(&dst.into());
        for output in all {
            match output {
                Output::Send(dst, _) if crosses(id, dst) || crosses(dst, id) => {}
                Output::Send(_, Message::HeartbeatAck { .. }) => {}
                Output::Send(dst, Message::Heartbeat { ballot, .. } | Message::Accepted { ballot, .. })
                    if ballot.node == id && is_excluded(dst) => {}
                Output::Send(dst, message) => out.send(dst, Msg(message)),
                Output::Save(durable) => out.save(durable),
                _ => {}
            }
        }
        result
    }
}
