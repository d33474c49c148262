//! A simulated node: its running process, and the state that survives restarts.

use super::disk::Disk;
use super::gate::IdentityGate;
use super::level_2::Expirer;
use super::{Msg, Time};
use crate::outbox::Outbox;
use paxos::node::{DiskJob, DiskJobCompletion, NumberedRequest, OutputRouter, ReplicaDriver};
use paxos_model::identity::Record;
use paxos_model::mvcc::Mvcc;
use paxos_model::mvcc::dispatcher::Dispatcher;
use paxos_model::replica::ballot::Slot;
use paxos_model::replica::message::Message;
use stateright::actor::Id;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

/// A running process of a node.
pub(super) struct RunningProcess {
    pub(super) driver: ReplicaDriver<Mvcc>,
    pub(super) router: Arc<OutputRouter<Mvcc>>,
    pub(super) outbox: Arc<Outbox<Mvcc>>,
    /// Inputs that wait for the loop: messages of peers, requests, and local reads.
    pub(super) messages: VecDeque<(Id, Msg, Option<paxos_model::replica::room::Report>)>,
    pub(super) requests: VecDeque<NumberedRequest<Mvcc>>,
    pub(super) local_reads: VecDeque<NumberedRequest<Mvcc>>,
    /// The work that the disk is doing.
    pub(super) job: Option<DiskJob<Mvcc>>,
    pub(super) report: Option<DiskJobCompletion<Mvcc>>,
    /// When the loop runs next.
    pub(super) next_iteration: Option<Time>,
    /// `None` in a run without identities.
    pub(super) gate: Option<IdentityGate>,
    pub(super) expirer: Expirer,
    pub(super) dispatcher: Dispatcher,
}

impl RunningProcess {
    /// Takes in all waiting inputs, as the actor thread of a real node does. Returns whether the
    /// replica installed a snapshot.
    pub(super) fn drain(&mut self, now: Instant) -> bool {
        let mut installed = false;
        while self.driver.take_own(now) {}
        while !self.driver.is_stalled() {
            let message = self.messages.pop_front();
            let local_read = self.local_reads.pop_front();
            let request = if self.driver.admits() { self.requests.pop_front() } else { None };
            if message.is_none() && local_read.is_none() && request.is_none() {
                break;
            }
            if let Some((src, message, report)) = message {
                let part = matches!(message, Message::Part { .. });
                let snapshot_before = self.driver.status().snapshot;
                self.driver.take_with_report(src, (message, report), now);
                installed |= part && self.driver.status().snapshot != snapshot_before;
            }
            for request in local_read.into_iter().chain(request) {
                self.driver.take_request(request, now);
            }
        }
        installed
    }
}

/// What the operator knows about a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// The disk belongs to a member. The node must never be fenced, and must serve in the end.
    Healthy,
    /// The node is being removed, or its disk is being admitted in place of a lost one.
    Changing,
    /// The disk is wiped, is an old copy, or belongs to no member. The node must answer no request.
    Excluded,
}

/// A node, with the state that survives restarts.
pub(super) struct SimulatedNode {
    pub(super) disk: Disk,
    /// How many times the node has been started. This distinguishes events of the current process
    /// from those of earlier ones.
    pub(super) incarnation: u64,
    pub(super) running: Option<RunningProcess>,
    /// The node does nothing until this time.
    pub(super) paused_until: Time,
    /// Commits take this many times as long as usual.
    pub(super) commit_slowdown: Time,
    /// The highest slot whose state the node has shown by a local read.
    pub(super) shown: Slot,
    /// The highest feature level that the node has applied on its present store.
    pub(super) level: u32,
    /// The record of its identity, in a run with identities.
    pub(super) identity_record: Option<Record>,
    pub(super) health: Health,
    /// Whether the operator keeps the node from starting.
    pub(super) is_stopped: bool,
}

impl SimulatedNode {
    pub(super) fn new(disk: Disk) -> SimulatedNode {
        let health = Health::Healthy;
        let is_stopped = false;
        SimulatedNode {
            disk,
            incarnation: 0,
            running: None,
            paused_until: 0,
            commit_slowdown: 1,
            shown: 0,
            level: 0,
            identity_record: None,
            health,
            is_stopped,
        }
    }
}
