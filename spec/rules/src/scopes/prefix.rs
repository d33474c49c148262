//! Scripts that set up the state from which a scope's search begins, for example by electing a
//! leader.
//!
//! A script drives the real actors, and its steps are checked against the rules like any others.
//! When the script ends, the messages still in flight are dropped. Only client requests and
//! messages that the script explicitly holds back are kept.
//!
//! If a scripted step breaks a rule, the violation is reported with the steps that led to it. A
//! step that cannot be taken, or that misses its [`Goal`], violates the property [`BEGINNING`]. A
//! search from where such a script ends would test something else, and might never end.

mod goal;
mod stage;

pub use goal::Goal;
pub use stage::play;

use super::display;
use crate::properties::audit::AuditOf;
use crate::properties::effect::Effect;
use crate::properties::participants::{MsgOf, ParticipantStateOf, Stored};
use crate::properties::record::RecordOf;
use crate::properties::specified::Specified;
use crate::properties::step::Seen;
use paxos_consensus::kv::Kv;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::durable::Durable;
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::collections::BTreeSet;

/// The name of the property that a scope's setup script can be carried out.
pub const BEGINNING: &str = "beginning";

/// One event in the script that sets up a scope. After each event, the messages that it causes are
/// delivered until none is left. Each event has a [`Goal`]: see [`SetupStep::goal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetupStep {
    /// A timer of a node fires.
    Fire(usize, Timer),
    /// A timer of a node fires, while all messages from and to the nodes in the list are lost.
    FireWithout(usize, Timer, Vec<usize>),
    /// A timer fires at the node in the first field. If this node sends a `Fetch` to the node in
    /// the last field, that message is held back until the exploration begins.
    FireWithLateFetch(usize, Timer, usize),
    /// The next request of a client arrives.
    Admit(usize),
    /// The next request of the client in the first field arrives, while all messages from and to
    /// the nodes in the list are lost.
    AdmitWithout(usize, Vec<usize>),
    /// The next request of the client in the first field arrives. All messages that other nodes
    /// send to the nodes in the list are held back until the exploration begins.
    AdmitUnheard(usize, Vec<usize>),
    /// A node crashes and starts again.
    Restart(usize),
    /// A node crashes, loses its disk, and starts again with an empty store. Only a node that never
    /// voted may come back in this way.
    ///
    /// The first field is the node. The second is a number that distinguishes the new store from
    /// the node's earlier stores: see
    /// [`Durable::of_new_store`]. The highest numbers are left to [`SetupStep::found`].
    ReplaceDisk(usize, u64),
    /// An event with another goal than the usual one: see [`SetupStep::so_that`].
    WithGoal(Box<SetupStep>, Goal),
    /// One step of one participant, and its description. The messages that it sends stay in flight.
    Single(usize, SingleStep, String),
}

/// The input of a [`SetupStep::Single`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SingleStep {
    /// The message with this index in [`InitialState::network`] arrives.
    Deliver(usize),
    /// A timer fires.
    Fire(Timer),
    /// The node crashes and starts again.
    Restart,
}

/// Store numbers from this one on denote the stores of initial members: see [`SetupStep::found`].
const FIRST_BOOTSTRAP_STORE: u64 = u64::MAX << 16;

impl SetupStep {
    /// `node` starts for the first time, with a store that was created for a new cluster: see
    /// [`Durable::of_initial_member`].
    pub fn found(node: usize) -> SetupStep {
        SetupStep::ReplaceDisk(node, FIRST_BOOTSTRAP_STORE + 4 * node as u64)
    }

    /// This event, which must achieve `goal` in place of its usual one.
    #[must_use]
    pub fn so_that(self, goal: Goal) -> SetupStep {
        SetupStep::WithGoal(Box::new(self), goal)
    }

    /// What this event must achieve. A single step need only be possible.
    pub fn goal(&self) -> Option<Goal> {
        Some(match self {
            SetupStep::WithGoal(_, goal) => *goal,
            SetupStep::Fire(node, timer)
            | SetupStep::FireWithout(node, timer, _)
            | SetupStep::FireWithLateFetch(node, timer, _) => match timer {
                Timer::Election => Goal::Leads(*node),
                Timer::Resend | Timer::Flush => Goal::InStep(*node),
                Timer::Deadline(_) => Goal::Answers(*node),
            },
            SetupStep::Admit(client) | SetupStep::AdmitWithout(client, _) => Goal::Served(*client),
            SetupStep::AdmitUnheard(..) => Goal::Decision,
            SetupStep::Restart(node) | SetupStep::ReplaceDisk(node, _) => Goal::DoesNotLead(*node),
            SetupStep::Single(..) => return None,
        })
    }

    /// The node and its initial store, if this event is a [`SetupStep::found`].
    pub(super) fn initial_member<S: StateMachine>(&self) -> Option<(usize, Durable<S>)> {
        let SetupStep::ReplaceDisk(node, number) = self else { return None };
        (*number >= FIRST_BOOTSTRAP_STORE)
            .then(|| (*node, Durable::of_initial_member(number - FIRST_BOOTSTRAP_STORE + 4)))
    }

    /// Describes the event.
    pub fn tell(&self) -> String {
        let without = |cut: &[usize]| {
            let cut: Vec<String> = cut.iter().map(usize::to_string).collect();
            format!(", with node {} cut off", cut.join(", "))
        };
        let fire = |node: &usize, timer: &Timer| format!("the {} timer of node {node} runs out", display::timer(timer));
        let admit = |client: &usize| format!("the request of client {client} arrives");
        let what = match self {
            SetupStep::WithGoal(event, _) => return event.tell(),
            SetupStep::Single(.., what) => return what.clone(),
            SetupStep::Fire(node, timer) => fire(node, timer),
            SetupStep::FireWithout(node, timer, cut) => fire(node, timer) + &without(cut),
            SetupStep::FireWithLateFetch(node, timer, to) => {
                format!("{}, with its fetch to node {to} late", fire(node, timer))
            }
            SetupStep::Admit(client) => admit(client),
            SetupStep::AdmitWithout(client, cut) => admit(client) + &without(cut),
            SetupStep::AdmitUnheard(client, nodes) => {
                let nodes: Vec<String> = nodes.iter().map(usize::to_string).collect();
                format!("{}, with what is sent to node {} late", admit(client), nodes.join(", "))
            }
            SetupStep::Restart(node) => format!("node {node} crashes and starts again"),
            SetupStep::ReplaceDisk(node, FIRST_BOOTSTRAP_STORE..) => {
                format!("node {node} starts with a store for a new cluster")
            }
            SetupStep::ReplaceDisk(node, _) => format!("node {node} loses its disk, and starts again with a new one"),
        };
        what + ", and all that follows happens"
    }
}

/// The state, storage and timers of one participant at one point of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host<M: Specified = Kv> {
    /// The participant's state in memory.
    pub state: ParticipantStateOf<M>,
    /// The participant's storage.
    pub stored: Option<Stored<AuditOf<M>>>,
    /// The timers that are set.
    pub timers: BTreeSet<Timer>,
}

/// The state in which a scope begins.
#[derive(Clone, Debug)]
pub struct InitialState<M: Specified = Kv> {
    /// Every participant, in order.
    pub hosts: Vec<Host<M>>,
    /// The record of what has happened so far.
    pub record: RecordOf<M>,
    /// The messages in flight: source, destination, contents.
    pub network: Vec<(Id, Id, MsgOf<M>)>,
    /// The steps that led to this state, without the first start of each participant.
    pub steps: Vec<Played<M>>,
}

/// One step of one participant.
#[derive(Clone, Debug)]
pub struct Played<M: Specified = Kv> {
    /// The number of the participant.
    pub node: usize,
    /// The input that made it take the step.
    pub input: Input<MsgOf<M>, Timer>,
    /// The participant before the step.
    pub before: Host<M>,
    /// The participant after the step.
    pub after: Host<M>,
    /// The messages that it sent.
    pub sends: Vec<(Id, MsgOf<M>)>,
    /// Whether the step saved the durable state.
    pub saved: bool,
}

impl<M: Specified> Played<M> {
    /// The step as the rules see it; `None` if a client took it.
    pub fn seen(&self) -> Option<Seen<'_, AuditOf<M>>> {
        Some(Seen {
            node: self.node.into(),
            input: &self.input,
            before: self.before.state.replica()?,
            stored_before: &self.before.stored,
            after: self.after.state.replica()?,
            stored_after: &self.after.stored,
            sends: &self.sends,
        })
    }

    /// The effect of the step; `None` if a client took it.
    pub fn effect(&self) -> Option<Effect<M>> {
        self.seen().map(|seen| Effect::of(&seen))
    }
}

/// A violation that occurred in a scope's setup script.
#[derive(Clone, Debug)]
pub struct Broken<M: Specified = Kv> {
    /// The properties that the last step breaks, each with the reason.
    pub properties: Vec<(&'static str, String)>,
    /// The steps up to the violation.
    pub steps: Vec<Played<M>>,
}

impl<M: Specified> Broken<M> {
    /// The broken properties with the reasons, in one line.
    pub fn why(&self) -> String {
        self.properties.iter().map(|(name, why)| format!("{name}: {why}")).collect::<Vec<_>>().join("; ")
    }
}
