//! Everything that can happen to a cluster of nodes. A step that is not possible has no effect.

use crate::properties::inputs;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::inputs::RuntimeMeasurements;
use paxos_store::LeaseId;
use std::fmt;

/// The nodes that reach each other, as a string of digits such as `"012"`.
pub(in crate::store) type Group = &'static str;

pub(in crate::store) fn members(group: Group) -> impl Iterator<Item = usize> + Clone {
    group.bytes().map(|digit| usize::from(digit - b'0'))
}

/// Selects the oldest message of one kind between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub(in crate::store) from: usize,
    pub(in crate::store) to: usize,
    pub(in crate::store) kind: &'static str,
}

/// A client's request. Keys and leases belong to one user, and the rest is an administrator's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ask {
    /// Writes a key, with a lease unless that is 0.
    Put(&'static str, LeaseId),
    PutNewKey,
    OpenSession,
    /// Writes a key in the session that a client has opened last.
    PutInSession(&'static str),
    /// Sends the last such write again.
    Retry,
    Delete(&'static str),
    Read(&'static str),
    LocalRead(&'static str),
    Grant(LeaseId),
    /// Renews in memory, and then through the log what was not renewed.
    Renew(Vec<LeaseId>),
    Revoke(LeaseId),
    EnforcePermissions,
    /// Lets the user write, or only read.
    Permit(bool),
    SetRole(usize, Role),
}

/// The first number of a step is its node, unless it is a time.
#[derive(Clone, Debug)]
pub enum Step {
    Ask(usize, Ask),
    Deliver(Route),
    /// Delivers a copy of the message, and moves the message behind all others.
    Repeat(Route),
    Lose(Route),
    DeliverOwn(usize),
    /// The time of the node's oldest request is up, whatever the node has done about it.
    TimeOut(usize),
    Fire(usize, Timer),
    Poll(usize),
    Probe(usize),
    FinishJob(usize),
    Complete(usize),
    /// This many milliseconds pass.
    Pass(u64),
    TickLeases(usize),
    /// The node stops waiting for the answers to its oldest question about leases.
    GiveUp(usize),
    /// The node measures this from now on. With `None`, it measures a healthy network.
    Measure(usize, Option<Box<RuntimeMeasurements>>),
    /// Whether the node's quotas leave almost nothing.
    Limit(usize, bool),
    Exclude(usize, bool),
    Restart(usize),
    Fill(usize),
    Free(usize),
    FailWrites(usize, bool),
    /// The remaining steps are coarse: each consists of many others.
    ThreePuts(usize),
    Snapshot(usize),
    /// The step happens, and the group exchanges messages until it is idle.
    Among(Group, Box<Step>),
    /// The group exchanges messages, with a few resend ticks.
    Run(Group),
    /// The first node of the group tries to lead it.
    Elect(Group),
    /// The first node of the group gets the request, and the group runs until it is answered.
    Serve(Group, Ask),
}

impl Step {
    /// The node that acts first.
    pub fn node(&self) -> usize {
        match *self {
            Step::Deliver(route) | Step::Repeat(route) | Step::Lose(route) => route.to,
            Step::Among(group, _) | Step::Run(group) | Step::Elect(group) | Step::Serve(group, _) => {
                members(group).next().unwrap_or_default()
            }
            Step::Pass(_) => 0,
            Step::Ask(node, _)
            | Step::DeliverOwn(node)
            | Step::TimeOut(node)
            | Step::Fire(node, _)
            | Step::Poll(node)
            | Step::Probe(node)
            | Step::FinishJob(node)
            | Step::Complete(node)
            | Step::TickLeases(node)
            | Step::GiveUp(node)
            | Step::Measure(node, _)
            | Step::Limit(node, _)
            | Step::Exclude(node, _)
            | Step::Restart(node)
            | Step::Fill(node)
            | Step::Free(node)
            | Step::FailWrites(node, _)
            | Step::ThreePuts(node)
            | Step::Snapshot(node) => node,
        }
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` from node {} to node {}", self.kind, self.from, self.to)
    }
}

impl fmt::Display for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ask::Put(key, 0) => write!(f, "write {key}"),
            Ask::Put(key, lease) => write!(f, "write {key} with lease {lease}"),
            Ask::PutNewKey => write!(f, "write a new key"),
            Ask::OpenSession => write!(f, "open a session"),
            Ask::PutInSession(key) => write!(f, "write {key} in the session"),
            Ask::Retry => write!(f, "repeat the last write of the session"),
            Ask::Delete(key) => write!(f, "delete {key}"),
            Ask::Read(key) => write!(f, "read {key}"),
            Ask::LocalRead(key) => write!(f, "read {key} locally"),
            Ask::Grant(lease) => write!(f, "grant lease {lease}"),
            Ask::Renew(leases) => write!(f, "renew leases {leases:?}"),
            Ask::Revoke(lease) => write!(f, "revoke lease {lease}"),
            Ask::EnforcePermissions => write!(f, "enforce permissions"),
            Ask::Permit(true) => write!(f, "let the user write"),
            Ask::Permit(false) => write!(f, "let the user only read"),
            Ask::SetRole(node, role) => write!(f, "make node {node} a {role:?}"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Ask(node, ask) => write!(f, "node {node} is asked to {ask}"),
            Step::Deliver(route) => write!(f, "{route} arrives"),
            Step::Repeat(route) => write!(f, "a copy of {route} arrives"),
            Step::Lose(route) => write!(f, "{route} is lost"),
            Step::DeliverOwn(node) => write!(f, "node {node} handles a message to itself"),
            Step::TimeOut(node) => write!(f, "the oldest request at node {node} times out"),
            Step::Fire(node, timer) => write!(f, "the timer {timer:?} of node {node} fires"),
            Step::Poll(node) => write!(f, "node {node} sends what it may, and begins a commit if it has a save"),
            Step::Probe(node) => write!(f, "node {node} begins to look for space"),
            Step::FinishJob(node) => write!(f, "the disk of node {node} finishes its job"),
            Step::Complete(node) => write!(f, "node {node} learns the result of its disk's job"),
            Step::Pass(ms) => write!(f, "{ms} ms pass"),
            Step::TickLeases(node) => write!(f, "the lease timers of node {node} tick"),
            Step::GiveUp(node) => write!(f, "node {node} stops waiting for voters"),
            Step::Measure(node, Some(measured)) => write!(f, "node {node} goes on{}", inputs::in_words(measured)),
            Step::Measure(node, None) => write!(f, "node {node} goes on with its usual measurements"),
            Step::Limit(node, true) => write!(f, "node {node} reaches its quotas"),
            Step::Limit(node, false) => write!(f, "node {node} is within its quotas again"),
            Step::Exclude(node, true) => write!(f, "node {node} is fenced"),
            Step::Exclude(node, false) => write!(f, "node {node} is no longer fenced"),
            Step::Restart(node) => write!(f, "node {node} is killed, and starts again"),
            Step::Fill(node) => write!(f, "another program takes all free space of node {node}"),
            Step::FailWrites(node, true) => write!(f, "all writes of node {node} begin to fail for lack of space"),
            Step::FailWrites(node, false) => write!(f, "the writes of node {node} succeed again"),
            Step::Free(node) => write!(f, "the disk of node {node} gets space"),
            Step::ThreePuts(node) => write!(f, "clients send three values to node {node}"),
            Step::Snapshot(node) => write!(f, "node {node} replaces its whole log by a snapshot"),
            Step::Among(group, step) => write!(f, "{step}, while nodes {group} reach each other"),
            Step::Run(group) => write!(f, "nodes {group} exchange messages, and those to others are lost"),
            Step::Elect(group) => write!(f, "the first of nodes {group} begins a ballot, and they exchange messages"),
            Step::Serve(group, ask) => write!(f, "the first of nodes {group} is asked to {ask}, and they run"),
        }
    }
}
