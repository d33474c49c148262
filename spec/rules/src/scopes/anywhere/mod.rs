//! One step from anywhere: this scope enumerates, within small bounds, every state of one replica
//! that satisfies the proved invariant, whether or not a run can reach it. In each state it gives
//! the replica every input that concerns elections, votes or decisions. The resulting step must
//! correspond to zero or more steps of the abstract protocol, and the new state must satisfy the
//! invariant again.
//!
//! This is the step of an induction: `spec/proof/` proves that abstract steps preserve the
//! invariant. Since the scope does not have to reach a state by a run, it also finds bugs in
//! handlers that only a very long run would trigger.
//!
//! The enumeration covers:
//!
//! - Votes, proposals and a decision in the first slot.
//! - Proposals, promises and messages for the second slot. In [`SCOPE_OF_TWO_SLOTS`] a replica that
//!   does not lead may also have voted there.
//! - Logs that a snapshot has truncated. The contents of the snapshot are not varied.
//!
//! Fields that the invariant does not mention have their initial values, except that a leader may
//! have heard from no other node, or may have an operation to propose. [`SCOPE_AT_WORK`] varies
//! more of these fields: see `work.rs`.
//!
//! `closed.rs` checks that each step ends in an enumerated state or exceeds the bounds.

pub mod closed;
mod messages;
pub mod states;
mod work;

use super::standalone::scope::{Found, StandaloneScope};
use super::{cluster, display};
use crate::collections::VecMap;
use crate::properties::audit::Audit;
use crate::properties::participants::{Msg, Stored};
use crate::properties::refines::{self, Known};
use crate::properties::step::{Extent, Seen, breaks_promises};
use crate::properties::transition::stored_or_empty;
use crate::refinement::invariant::clauses;
use crate::refinement::protocol::Domain;
use crate::scopes::identity::Findings;
use crate::scopes::space::{Check, Next, Space, SpaceModel, salted};
use crate::scopes::standalone::Method;
use closed::Closed;
use messages::{CLIENT, messages, requests};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::{self, Input};
use stateright::actor::Id;
use states::{Ballots, Bounds, NODES, locals};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use work::at_work;

/// The scope with one ballot for each replica.
pub const SCOPE: StandaloneScope = StandaloneScope {
    name: "one-step-from-anywhere",
    description: "A replica takes every step from every state of one slot that the proved invariant allows.",
    bounds: "each of 3 replicas; 1 slot, and what a replica may learn of the next; 3 ballots, one for each replica; 2 values",
    method: Method::Induction,
    default: true,
    property: "refines-spec",
    explore: || explore(&[Bounds::of(&OF_ALL)], &at_rest()),
};

/// The scope in which a replica also has work in progress that the invariant does not mention.
pub const SCOPE_AT_WORK: StandaloneScope = StandaloneScope {
    name: "one-step-from-anywhere-at-work",
    description: "As one-step-from-anywhere, while the replica fetches, was outbid, receives a snapshot, heard only some nodes, has an operation to propose, or serves a request.",
    bounds: "as in one-step-from-anywhere, but with two ballots of one replica and one of another; one of these conditions at a time",
    explore: || explore(&[Bounds::of(&OF_TWO)], &at_rest().map(|variant| Variant { is_at_work: true, ..variant })),
    method: Method::Induction,
    default: false,
    ..SCOPE
};

/// The scope in which a replica may have voted in two slots. A slot may hold either of two values.
/// These are different batches whose operations have the same ids, to catch code that compares only
/// ids. Snapshots are taken.
pub const SCOPE_OF_TWO_SLOTS: StandaloneScope = StandaloneScope {
    name: "one-step-from-anywhere-two-slots",
    description: "As one-step-from-anywhere, with votes in two slots, values whose operations have the same names, and snapshots.",
    bounds: "as in one-step-from-anywhere, and also with two ballots of one replica and one of another",
    explore: || {
        let [wide, narrow] = at_rest();
        let snapshots = Variant { options: Options { snapshot_every: 1, tail: 0, ..wide.options }, ..wide };
        explore(&[OF_TWO, OF_ALL].map(|ballots| Bounds::of_two_slots(&ballots)), &[snapshots, narrow])
    },
    method: Method::Induction,
    default: false,
    ..SCOPE
};

/// The enumerated states use three ballots. This scope varies their rounds and their owners. For
/// example, all three are in one round, or one replica owns several. If two assignments differ only
/// in how the replicas are numbered, just one of them is tried.
pub const SCOPE_OF_OWNERS: StandaloneScope = StandaloneScope {
    name: "one-step-from-anywhere-owners",
    description: "As one-step-from-anywhere, with all ballots in one round, or several ballots of one replica.",
    bounds: "as in one-step-from-anywhere, but with three ballots in one round, of one replica, or of two replicas in each order",
    explore: || {
        let all = [
            [(1, 0), (1, 1), (1, 2)],
            [(1, 0), (2, 0), (3, 0)],
            OF_TWO,
            [(1, 0), (1, 1), (2, 0)],
            [(1, 0), (2, 1), (3, 1)],
        ];
        explore(&all.map(|ballots| Bounds::of(&ballots)), &at_rest())
    },
    method: Method::Induction,
    default: false,
    ..SCOPE
};

/// The scope in which every replica has already decided and truncated two slots. The votes that a
/// replica reports must begin after those slots.
pub const SCOPE_TRUNCATED: StandaloneScope = StandaloneScope {
    name: "one-step-from-anywhere-truncated",
    description: "As one-step-from-anywhere, behind two slots that are decided and truncated.",
    bounds: "as in one-step-from-anywhere, two slots later",
    explore: || explore(&[Bounds::of(&OF_ALL).behind(2)], &at_rest()),
    method: Method::Induction,
    default: false,
    ..SCOPE
};

/// One ballot for each replica. Two are in the first round, and one in the second.
pub const OF_ALL: Ballots = [(1, 1), (1, 2), (2, 0)];
/// Two ballots of one replica, and a higher one of another.
const OF_TWO: Ballots = [(1, 0), (2, 0), (2, 1)];

/// One variant of the replica to check.
struct Variant {
    options: Options,
    /// Whether the replica has work in progress that the invariant does not mention.
    is_at_work: bool,
}

/// The two sets of options under which an idle replica is checked. Neither takes snapshots.
///
/// - `wide`: a replica may propose and vote in several undecided slots, as by default. Pre-votes
///   are off. The size limits for a message and for a leader's undecided proposals are 1 byte, so
///   that every operation exceeds them.
/// - `narrow`: a replica proposes and votes only in its first undecided slot. Pre-votes are on.
fn at_rest() -> [Variant; 2] {
    let shipped = Options { snapshot_every: 0, ..Options::default() };
    let narrow = Options { window: 1, horizon: 1, ..shipped.clone() };
    let wide = Options { pre_vote: false, bytes_max: 1, window_bytes_max: 1, ..shipped };
    [wide, narrow].map(|options| Variant { options, is_at_work: false })
}

/// The clauses of the invariant that the state of a single replica can break. The other clauses
/// depend on the storage of other replicas, or on facts that a replica does not know.
pub const LOCAL: [&str; 5] = ["OneProposal", "VoteIsProposed", "AcceptedIsVote", "AcceptedIsOpen", "AcceptedIsLatest"];

/// Whether the starting point of the step `seen` is consistent with the invariant. The starting
/// point consists of the replica's storage, its memory, and the message that arrived.
pub fn is_allowed(configuration: &Configuration, seen: &Seen<'_>) -> bool {
    let (domain, mut known) = refines::premises(configuration, seen, Extent::Everywhere);
    allows(&domain, &mut known, seen)
}

/// As [`is_allowed`], but `known` already has the premises of the step as an abstract state.
fn allows(domain: &Domain, known: &mut Known<Audit>, seen: &Seen<'_>) -> bool {
    // A node never sends itself a `Heartbeat`, a `Prepare` or a `ReadIndex`.
    let is_never_sent_to_self = |message: &Msg| {
        matches!(message, Message::Heartbeat { .. } | Message::Prepare { .. } | Message::ReadIndex { .. })
    };
    if seen.delivered().is_some_and(|(src, message)| src == seen.node && is_never_sent_to_self(message))
        || refines::remembers(known, seen.before).is_err()
    {
        return false;
    }
    // Keep only this node's votes. The invariant compares a vote with the voter's storage, and the
    // other nodes' storage is unknown. If a promise reports a vote, that value must have been
    // proposed in the vote's ballot, so add the proposal.
    let premises = (known.votes.clone(), known.proposals.clone());
    known.votes.retain(|(.., node)| *node == seen.node);
    let reported = known.reports.iter().filter_map(|((_, _, slot), vote)| Some((*slot, vote.clone()?)));
    known.proposals.extend(reported.map(|(slot, (ballot, value))| (ballot, slot, value)));
    let holds = clauses().iter().filter(|(name, _)| LOCAL.contains(name)).all(|(_, holds)| holds(known, domain));
    (known.votes, known.proposals) = premises;
    let mut values = VecMap::new();
    let agree = known.decided.iter().filter(|(_, value)| value.is_some());
    holds && agree.into_iter().all(|(slot, value)| *values.get_or_insert_with(slot, || value) == value)
}

/// Searches a sample of every part first, and then everything. A bug tends to show in many states
/// of a few parts, so the sample finds it early.
fn explore(all: &[Bounds], variants: &[Variant]) -> Found {
    /// A prime, so that the sample does not follow the pattern in which the states are listed.
    const SAMPLE: usize = 53;
    let of_nodes = all.iter().flat_map(|bounds| (0..NODES).map(move |node| (bounds, node.into())));
    let parts: Arc<[Part]> = of_nodes.flat_map(|(bounds, node)| Part::of_variants(bounds, node, variants)).collect();
    let search = |stride| {
        SpaceModel::new(
            AllSteps { parts: parts.clone(), stride },
            SCOPE.property,
            vec![(Vec::new(), Ok(Selection::Start))],
        )
        .found()
    };
    let sampled = search(SAMPLE);
    if sampled.broken.is_some() { sampled } else { search(1) }
}

/// The states and inputs of one node, within some bounds and with one set of options.
struct Part {
    closed: Closed,
    states: Vec<(State<Audit>, Option<Stored>)>,
    inputs: Vec<Input<Msg, Timer>>,
    /// The replica of an earlier part that has the same states and inputs, and other options.
    earlier: Option<Replica<Audit>>,
}

impl Part {
    fn of_variants(bounds: &Bounds, node: Id, variants: &[Variant]) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        for variant in variants {
            let part = Part::new(bounds, node, variant);
            let earlier = parts.first().filter(|first| first.states == part.states);
            parts.push(Part { earlier: earlier.map(|earlier| earlier.closed.replica.clone()), ..part });
        }
        parts
    }

    /// Whether an earlier part has checked the very same step. Most steps do not depend on the
    /// options, and checking a step takes far longer than taking it.
    fn repeats_earlier_step(&self, state: &State<Audit>, stored: &Option<Stored>, input: &Input<Msg, Timer>) -> bool {
        let result = |replica| {
            let step = trace::step(replica, self.closed.node, Some(state), stored, input);
            (step.state, cluster::split(step.outputs, |_, _| {}))
        };
        let is_same = |earlier| catch_unwind(AssertUnwindSafe(|| result(earlier) == result(&self.closed.replica)));
        self.earlier.as_ref().is_some_and(|earlier| is_same(earlier).unwrap_or(false))
    }

    fn new(bounds: &Bounds, node: Id, Variant { options, is_at_work }: &Variant) -> Part {
        let sent =
            (0..NODES).map(Id::from).flat_map(|src| messages(bounds, src).into_iter().map(move |msg| (src, msg)));
        let sent = sent.chain(requests().map(|msg| (CLIENT.into(), msg)));
        let timers = [Timer::Election, Timer::Resend, Timer::Flush, Timer::Deadline(1)].map(Input::Timeout);
        let inputs = sent.map(|(src, msg)| Input::Deliver { src, msg }).chain(timers).chain([Input::Start]).collect();
        let replica = Replica::<Audit>::new(Configuration::of_voters(NODES), options.clone());
        let locals = locals(&replica, bounds, node);
        let closed = Closed::new(bounds, &replica, node, &locals);
        let all = if *is_at_work { at_work(&replica, bounds, node, &locals) } else { locals };
        Part {
            closed,
            states: all.into_iter().map(|(state, stored)| (state, Some(Arc::new(stored)))).collect(),
            inputs,
            earlier: None,
        }
    }
}

/// The search space. A path picks a part, then one of every `stride` states, then an input.
struct AllSteps {
    parts: Arc<[Part]>,
    stride: usize,
}

#[derive(Clone, Copy, Hash)]
enum Selection {
    Start,
    Part(usize),
    State(usize, usize),
    Input(usize, usize, usize),
}

impl Space for AllSteps {
    type State = Selection;
    type Action = Selection;

    fn actions(&self, selection: &Selection) -> Vec<Selection> {
        match *selection {
            Selection::Start => (0..self.parts.len()).map(Selection::Part).collect(),
            Selection::Part(part) => (0..self.parts[part].states.len())
                .step_by(self.stride)
                .map(|state| Selection::State(part, state))
                .collect(),
            Selection::State(part, state) => {
                (0..self.parts[part].inputs.len()).map(|input| Selection::Input(part, state, input)).collect()
            }
            Selection::Input(..) => Vec::new(),
        }
    }

    fn take(&self, _: &Selection, to: &Selection, _: &mut Findings) -> Check<Next<Selection>> {
        let (Selection::State(part, state) | Selection::Input(part, state, _)) = *to else { return Ok(Next::To(*to)) };
        let part = &self.parts[part];
        let Part { closed: closed @ Closed { replica, node, .. }, states, inputs, .. } = part;
        let (state, stored) = &states[state];
        Ok(match *to {
            Selection::Input(.., input) if part.repeats_earlier_step(state, stored, &inputs[input]) => Next::Skipped,
            Selection::Input(.., input) if take(replica, closed, *node, state, stored, &inputs[input])? => Next::End,
            Selection::State(..)
                if is_allowed(replica.configurations.at(0), &resting(*node, state, stored, &AT_REST)) =>
            {
                Next::To(*to)
            }
            _ => Next::Skipped,
        })
    }

    fn fingerprint(&self, selection: &Selection, salt: u64) -> u64 {
        let Selection::State(part, state) = *selection else { return salted(salt, selection) };
        salted(salt, &(self.parts[part].closed.node, &self.parts[part].states[state]))
    }

    /// Gives a state a separate budget for each part that lists it. The state is counted once, but
    /// is explored in each part.
    fn budget(&self, selection: &Selection) -> Vec<u8> {
        let Selection::State(own, _) = *selection else { return Vec::new() };
        (0..self.parts.len()).map(|part| u8::from(part == own)).collect()
    }

    fn describe(&self, selection: &Selection) -> String {
        match *selection {
            Selection::Start => "no node is picked yet".into(),
            Selection::Part(part) => {
                let Closed { node, replica, .. } = &self.parts[part].closed;
                format!("{} runs with a window of {}", display::node(*node), replica.options.window)
            }
            Selection::State(part, state) => {
                let (state, stored) = &self.parts[part].states[state];
                format!("it has {}", display::memory_and_disk(state, &stored_or_empty(stored)))
            }
            Selection::Input(part, _, input) => describe_input(&self.parts[part].inputs[input]),
        }
    }

    fn show(&self, selection: &Selection) -> String {
        self.describe(selection)
    }
}

/// Describes the input of a step: `its election timer runs out`.
fn describe_input(input: &Input<Msg, Timer>) -> String {
    match input {
        Input::Start => "it crashes and starts again".into(),
        Input::Timeout(timer) => format!("its {} timer runs out", display::timer(timer)),
        Input::Deliver { src, msg } => {
            let sender = if *src == Id::from(CLIENT) { "a client".into() } else { display::node(*src) };
            format!("it receives {} from {sender}", display::message::<Audit>(msg))
        }
    }
}

/// An input that carries no message, so that only the state is examined.
pub const AT_REST: Input<Msg, Timer> = Input::Timeout(Timer::Flush);

/// A step that has not been taken: the state after it is the state before it.
pub fn resting<'a>(
    node: Id,
    state: &'a State<Audit>,
    stored: &'a Option<Stored>,
    input: &'a Input<Msg, Timer>,
) -> Seen<'a> {
    Seen { node, input, before: state, stored_before: stored, after: state, stored_after: stored, sends: &[] }
}

/// Runs one step and checks it. Returns `Ok(false)` if the step is skipped: it changes and sends
/// nothing, or the invariant rules out its starting state and input. Returns `Ok(true)` if it
/// passes, and otherwise an error that describes the violation.
pub fn take(
    replica: &Replica<Audit>,
    closed: &Closed,
    node: Id,
    state: &State<Audit>,
    stored: &Option<Stored>,
    input: &Input<Msg, Timer>,
) -> Result<bool, String> {
    let configuration = replica.configurations.at(0);
    let offered = resting(node, state, stored, input);
    let run = || trace::step(replica, node, Some(state), stored, input);
    let Ok(step) = catch_unwind(AssertUnwindSafe(run)) else {
        return if is_allowed(configuration, &offered) { Err("it panics".into()) } else { Ok(false) };
    };
    let (saved, sends) = cluster::split(step.outputs, |_, _| {});
    let is_other = step.state.as_ref().is_some_and(|after| after != state) || saved.is_some() && saved != *stored;
    let stored_now = saved.or_else(|| stored.clone());
    let after = step.state.as_ref().unwrap_or(state);
    if !is_other && sends.is_empty() {
        return Ok(false);
    }
    let seen = Seen { after, stored_after: &stored_now, sends: &sends, ..offered };
    let (domain, mut known) = refines::premises(configuration, &seen, Extent::Everywhere);
    if !allows(&domain, &mut known, &seen) {
        return Ok(false);
    }
    let broken = refines::broken_from(configuration, &domain, known, &seen).or_else(|| breaks_promises(&seen));
    // An unchanged state needs no check: the invariant allowed it before the step.
    let new = is_other.then(|| salted(0, &(after, &stored_now))).filter(|hash| !closed.passed.contains(hash));
    let rests = || is_allowed(configuration, &resting(node, after, &stored_now, &AT_REST));
    let broken = broken
        .or_else(|| (new.is_some() && !rests()).then(|| "the invariant does not allow what is after it".into()))
        .or_else(|| new.and_then(|_| closed.leaves_out(after, &stored_or_empty(&stored_now))))
        .or_else(|| closed.leaves_out_sent(&sends));
    if let (Some(hash), None) = (new, &broken) {
        closed.passed.insert(hash);
    }
    broken.map_or(Ok(true), Err)
}
