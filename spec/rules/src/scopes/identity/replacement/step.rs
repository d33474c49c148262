//! The steps of a [`Cluster`](super::Cluster). A number in a step is the index of a host.

use crate::display::listed;
use crate::properties::participants::Msg;
use crate::scopes::identity::Action;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::ballot::Slot;
use std::fmt;
use std::sync::Arc;

/// One step in a scope of replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// An action of the scopes of identity. Every message that is sent in it stays in flight.
    Coarse(Action),
    /// The initial members raise the feature level.
    Raise {
        /// The number of slots before a membership change takes effect.
        horizon: u64,
        /// The slots between two snapshots; 0 for none.
        snapshot_every: u64,
    },
    /// Ends the script, and starts the search over single steps.
    Open {
        /// The hosts that take steps from now on.
        hosts: Vec<usize>,
        /// The number of slots beyond the decided ones in which a leader may propose.
        slots: Slot,
    },
    /// The message of this kind from the first host arrives at the second.
    Deliver(usize, usize, &'static str),
    /// A timer of the host fires.
    Fire(usize, Timer),
    /// The first host dials the second, and they perform one handshake.
    Call(usize, usize),
    /// The host's background task submits the next operation of a replacement.
    BackgroundTask(usize),
    /// A client writes at the host.
    Write(usize),
    /// A client reads at the host.
    Read(usize),
    /// A message that the first host has sent to a lost store arrives at the second, its successor.
    /// No scope has this step: it breaks an assumption.
    Stray(usize, usize, Arc<Msg>),
}

impl Step {
    /// The host that takes the step.
    pub fn host(&self) -> usize {
        match self {
            Step::Coarse(_) | Step::Raise { .. } | Step::Open { .. } => 0,
            Step::Deliver(_, host, _) | Step::Fire(host, _) | Step::Call(host, _) | Step::Stray(_, host, _) => *host,
            Step::BackgroundTask(host) | Step::Write(host) | Step::Read(host) => *host,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Coarse(action) => action.fmt(f),
            Step::Raise { horizon, .. } => write!(f, "the feature level is raised, with a horizon of {horizon}"),
            Step::Open { hosts, .. } => write!(f, "hosts {} go on in single steps", listed(hosts, usize::to_string)),
            Step::Deliver(from, to, kind) => write!(f, "host {to} receives the {kind} of host {from}"),
            Step::Fire(host, timer) => write!(f, "the {timer:?} timer of host {host} fires"),
            Step::Call(caller, callee) => write!(f, "host {caller} calls host {callee}"),
            Step::BackgroundTask(host) => write!(f, "host {host} submits the next act of the replacement"),
            Step::Write(host) => write!(f, "a client writes at host {host}"),
            Step::Read(host) => write!(f, "a client reads at host {host}"),
            Step::Stray(from, to, _) => write!(f, "host {to} receives what host {from} has sent to the lost store"),
        }
    }
}
