//! Checks that a replica stops if its applied state differs from that of a majority, for example
//! through memory corruption. The protocol itself never makes states diverge, so the other scopes
//! can only show that no healthy replica stops. This scope starts from diverged states.
//!
//! Each replica holds one of two different snapshots, or has none yet. The leader starts one
//! comparison. Its `Compare` messages and the answers arrive in any order, or not at all.
//! `ranges.rs` adds comparisons that follow each other, of states that need several digests.

mod ranges;

use super::cluster;
use super::fields;
use super::probe::started;
use super::standalone::scope::{Found, StandaloneScope};
use crate::rules::display;
use crate::rules::properties::audit::Audit;
use crate::rules::properties::participants::Msg;
use crate::rules::scopes::identity::Findings;
use crate::rules::scopes::space::{Check, Next, Space, SpaceModel, Start, salted};
use crate::rules::scopes::standalone::Method;
use paxos_consensus::kv::{StoreKey, Versioned};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::executor::Executor;
use paxos_consensus::replica::message::Message;
use paxos_consensus::replica::settings::Settings;
use paxos_consensus::replica::{Options, Replica, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::borrow::Cow;
use std::sync::Arc;

/// The scope `states-that-differ`.
pub const SCOPE: StandaloneScope = StandaloneScope {
    name: "states-that-differ",
    description: "When states diverge, exactly the replicas that differ from a majority stop.",
    bounds: "3 and 5 replicas, each with one of two states or with none yet, and one comparison in any order; \
             then a fault in each of 3 ranges of a state, with successive comparisons and late messages",
    method: Method::SingleSteps,
    default: true,
    property: "differing-state-stops",
    explore,
};

/// The applied state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum HeldState {
    One,
    Another,
    /// The replica has no snapshot yet, so that there is nothing to compare.
    Nothing,
}

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Envelope {
    src: Id,
    dst: Id,
    msg: Msg,
}

/// A step of the search: a message arrives or is lost.
struct Delivery {
    sent: Envelope,
    is_lost: bool,
}

/// The replicas, and the messages of the comparison that are in flight.
#[derive(Clone, Debug, Hash)]
struct ComparisonState {
    held: Vec<HeldState>,
    states: Vec<State<Audit>>,
    network: Vec<Envelope>,
    /// Whether any message was lost on the path to this state.
    has_lost: bool,
}

fn snapshot(held: HeldState, settings: &Settings) -> Executor<Audit> {
    if held == HeldState::Nothing {
        return Executor::default();
    }
    let mut snapshot =
        Executor::<Audit> { applied: 1, settings: Some(Arc::new(settings.clone())), ..Executor::default() };
    let val = if held == HeldState::Another { "b" } else { "a" };
    let key = crate::rules::properties::audit::AuditKey::Kv(StoreKey::Key("k".into()));
    snapshot.machine.put(key, crate::rules::properties::audit::Item::Kv(Versioned { val: val.into(), ver: 1 }));
    snapshot
}

fn is_election_message(message: &Msg) -> bool {
    matches!(message, Message::Prepare { .. } | Message::Promise { .. })
}

fn compares(message: &Msg) -> bool {
    matches!(message, Message::Compare { .. } | Message::Compared { .. })
}

impl ComparisonState {
    /// Gives `node` an input, and puts the messages that satisfy `is_sent` into the network.
    fn take(&mut self, replica: &Replica<Audit>, node: usize, input: Input<Msg, Timer>, is_sent: fn(&Msg) -> bool) {
        let stepped = cluster::step(replica, node.into(), Cow::Borrowed(&self.states[node]), input);
        let sent = stepped.sends.into_iter().filter(|(_, message)| is_sent(message));
        self.network.extend(sent.map(|(dst, msg)| Envelope { src: node.into(), dst, msg }));
        self.states[node] = stepped.state.into_owned();
    }

    /// Returns the initial state in which the replicas hold the states in `held`, node 0 leads, and
    /// a comparison has begun.
    fn begin(replica: &Replica<Audit>, held: &[HeldState]) -> Start<ComparisonState> {
        let settings = &Settings::of_file(replica.configurations.at(0), &replica.options);
        let start = |(node, held): (usize, &HeldState)| started(replica, node, snapshot(*held, settings));
        let states = held.iter().enumerate().map(start).collect();
        let holdings = display::listed(held.iter().enumerate(), |(node, held)| match held {
            HeldState::One => format!("node {node} holds k=a"),
            HeldState::Another => format!("node {node} holds k=b"),
            HeldState::Nothing => format!("node {node} has no snapshot"),
        });
        let mut current = ComparisonState { states, network: Vec::new(), has_lost: false, held: held.into() };
        cluster::exchange(0, Input::Timeout(Timer::Election), |network, node, input| {
            current.take(replica, node, input, is_election_message);
            network
                .messages
                .extend(current.network.drain(..).map(|Envelope { src, dst, msg }| (src.into(), dst.into(), msg)));
        });
        current.take(replica, 0, Input::Timeout(Timer::Resend), compares);
        (vec![holdings], Ok(current))
    }

    /// Checks that the right replicas stop when the leader compares their states, and describes any
    /// violation. A replica may stop only if its state differs from a majority's. A replica whose
    /// state does differ must have stopped once all messages have arrived. The exception is a
    /// follower whose leader has itself stopped, and so can no longer tell it to stop. The next
    /// leader repeats the comparison.
    fn broken(&self) -> Option<String> {
        let held = &self.held;
        let count = |state| held.iter().filter(|other| **other == state).count();
        let agreed = [HeldState::One, HeldState::Another].into_iter().find(|state| 2 * count(*state) > held.len());
        let all_arrived = self.network.is_empty() && !self.has_lost;
        self.states.iter().zip(held).enumerate().find_map(|(node, (state, held))| {
            let must_stop = *held != HeldState::Nothing && agreed.is_some_and(|agreed| agreed != *held);
            match (state.differs.is_some(), must_stop) {
                (true, false) => Some(format!("node {node} stops although it does not differ from a majority")),
                (false, true) if all_arrived && (node == 0 || self.states[0].differs.is_none()) => {
                    Some(format!("node {node} keeps running although it differs from a majority"))
                }
                _ => None,
            }
        })
    }
}

fn replica(nodes: usize) -> Replica<Audit> {
    Replica::new(Configuration::of_voters(nodes), Options { pre_vote: false, snapshot_every: 1, ..Options::default() })
}

/// The state space of one comparison.
struct Comparisons;

impl Space for Comparisons {
    type State = ComparisonState;
    type Action = Delivery;

    fn actions(&self, current: &ComparisonState) -> Vec<Self::Action> {
        current
            .network
            .iter()
            .flat_map(|sent| [false, true].map(|is_lost| Delivery { sent: sent.clone(), is_lost }))
            .collect()
    }

    fn take(
        &self,
        current: &ComparisonState,
        Delivery { sent, is_lost }: &Delivery,
        _: &mut Findings,
    ) -> Check<Next<ComparisonState>> {
        let mut next = ComparisonState { has_lost: current.has_lost || *is_lost, ..current.clone() };
        let Envelope { src, dst, msg } = sent.clone();
        next.network.remove(current.network.iter().position(|other| other == sent).expect("it is in flight"));
        if !is_lost {
            fields::note("Message", || &msg);
            next.take(&replica(current.held.len()), dst.into(), Input::Deliver { src, msg }, compares);
        }
        next.network.sort();
        Ok(Next::To(next))
    }

    fn inspect(&self, _: &ComparisonState, current: &ComparisonState, _: &mut Findings) -> Check {
        current.broken().map_or(Ok(()), Err)
    }

    fn fingerprint(&self, current: &ComparisonState, salt: u64) -> u64 {
        salted(salt, current)
    }

    fn describe(&self, Delivery { sent: Envelope { src, dst, msg }, is_lost }: &Delivery) -> String {
        let fate = if *is_lost { "is lost" } else { "arrives" };
        format!("{} from {} to {} {fate}", display::message::<Audit>(msg), display::node(*src), display::node(*dst))
    }

    fn show(&self, current: &ComparisonState) -> String {
        format!("{current:#?}")
    }
}

fn explore() -> Found {
    let mut starts = Vec::new();
    for nodes in [3, 5u32] {
        // The leader has a snapshot to compare.
        for number in 0..3usize.pow(nodes - 1) * 2 {
            let kind =
                |node: u32| [HeldState::One, HeldState::Another, HeldState::Nothing][number / 2 / 3usize.pow(node) % 3];
            let first = [HeldState::One, HeldState::Another][number % 2];
            let held: Vec<HeldState> = [first].into_iter().chain((0..nodes - 1).map(kind)).collect();
            // Followers are interchangeable, so of five replicas one order of them is enough.
            if nodes == 3 || held[1..].is_sorted() {
                starts.push(ComparisonState::begin(&replica(held.len()), &held));
            }
        }
    }
    let cases = ranges::explore();
    let found = SpaceModel::new(Comparisons, SCOPE.property, starts).found();
    let unique = cases.unique + found.unique;
    let generated = cases.generated + found.generated;
    Found { unique, generated, broken: cases.broken.or(found.broken), ..found }
}
