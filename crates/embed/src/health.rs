//! Publishes a node's health to its handles, and stops a node that can never serve again.

use crate::Handle;
use crate::Hosted;
use crate::advice::{DAMAGE_ADVICE, LOST_DISK_ADVICE};
use crate::shared::SharedMachine;
use paxos_consensus::replica::message::Act;
use paxos_runtime::cluster::maintenance::submit_in_shared_session;
use paxos_runtime::errors::Failure;
use paxos_runtime::node::{gauges, shared_limits};
use paxos_runtime::running::Running;
use paxos_runtime::telemetry::{group, metrics};
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

/// How often health and metrics are refreshed. A change of leader is published immediately.
const HEALTH_REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The pause between two attempts to discard the replies that sessions have stored: see
/// [`HealthMonitor::discard_stored_replies`]. One attempt may not suffice, because writes may still
/// be in flight.
const DISCARD_REPLIES_RETRY_INTERVAL: Duration = Duration::from_secs(20);

/// The health of a node: see [`Handle::health`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The node's role, or why it has ended.
    pub state: NodeState,
    /// Problems that need an operator's attention, although the node is running.
    pub warnings: Vec<Warning>,
}

/// A node's role, or why it has ended. The string in a variant describes the cause and the remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeState {
    /// The node believes that it is the leader. Two nodes may briefly both believe so, so do not
    /// use this state as a lock.
    Leading,
    /// The node follows the member with this number.
    Following(u64),
    /// The node knows no leader: an election is in progress, or the node cannot reach a majority.
    #[default]
    NoLeader,
    /// The node serves no requests, because another cluster lists a member at this node's address.
    Paused(String),
    /// The node has ended, because its peers have found that its data directory is empty, copied or
    /// outdated, and no longer accept it as a member.
    Refused(String),
    /// The node has ended, because it was removed from the cluster.
    Removed,
    /// The node has ended with an error, such as a panic in the state machine or a disk fault.
    Failed(String),
    /// The node was stopped or dropped.
    Stopped,
}

impl NodeState {
    /// Returns whether this state is final.
    pub fn has_ended(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Removed | Self::Failed(_) | Self::Stopped)
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leading => f.write_str("this node leads"),
            Self::Following(leader) => write!(f, "this node follows node {leader}"),
            Self::NoLeader => f.write_str("this node knows no leader"),
            Self::Paused(why) | Self::Refused(why) => write!(f, "this node is fenced: {why}"),
            Self::Removed => f.write_str("this node was removed from the cluster"),
            Self::Failed(why) => f.write_str(why),
            Self::Stopped => f.write_str("this node was stopped"),
        }
    }
}

/// A problem of a node that is still running.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Warning {
    /// The member with this number does not respond. Followers do not report this warning.
    Silent(u64),
    /// The disk is nearly full, so commands that add data (see [`Hosted::brings_values`]) are
    /// refused.
    StoreFull,
    /// The node takes no snapshots, because a part of the state, or a reply that a session has
    /// cached, cannot be stored. The string says why. The node keeps its whole log instead.
    NoSnapshot(String),
    /// The log that is kept instead of a snapshot has reached its size limit, so commands that add
    /// values are refused.
    LogFull,
    /// This node, as the leader, has found that no majority of the nodes has the same state. The
    /// state machine is probably not deterministic.
    StatesDiffer,
    /// The node's files are damaged, as the string describes. Check the disk, and restart the node
    /// while the other voters run, so that they repair it.
    Damaged(String),
    /// The node has an empty directory, and waits for the initial members that the string names.
    AwaitsMembers(String),
}

/// Returns the error message for `failure`. Any advice in it refers to this library's API, not to
/// the commands of the server binary.
pub(crate) fn describe_failure(mut failure: Failure) -> String {
    let cause = failure.message_mut().clone();
    match failure {
        Failure::Damaged(_) | Failure::DamagedDiskIds(_) | Failure::NeedsReplacement(_) => {
            format!("{cause}. {LOST_DISK_ADVICE}")
        }
        Failure::OutOfMemory(_) | Failure::Other(_) => cause,
    }
}

/// Supervises a running node: publishes its health, and shuts it down once it can no longer serve.
pub(crate) struct HealthMonitor<M: Hosted> {
    running: Mutex<Option<Running<SharedMachine<M>>>>,
    handle: Handle<M>,
    health: watch::Sender<Health>,
    group: Arc<str>,
}

impl<M: Hosted> HealthMonitor<M> {
    pub(crate) fn new(
        running: Running<SharedMachine<M>>,
        handle: Handle<M>,
        health: watch::Sender<Health>,
        group: Arc<str>,
    ) -> Self {
        HealthMonitor { running: Mutex::new(Some(running)), handle, health, group }
    }

    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            final_state = self.publish_health_until_node_ends() => self.stop_and_publish_final_state(final_state).await,
            never = self.discard_stored_replies() => match never {},
        }
    }

    /// Discards the replies that sessions have stored, for as long as the log is full.
    ///
    /// A session keeps its last reply until its next write. If that reply cannot be saved in a
    /// snapshot, the log fills up, and a full log refuses the write that would discard the reply.
    /// To break this cycle, this task acknowledges the replies in the node's own session, and ends
    /// the idle sessions.
    async fn discard_stored_replies(&self) -> Infallible {
        let node = &self.handle.node;
        let mut health = self.health.subscribe();
        loop {
            let _ = health.wait_for(|health| health.warnings.contains(&Warning::LogFull)).await;
            let applied = node.status().borrow().applied;
            submit_in_shared_session(node, Act::ExpireUnused(applied)).await;
            sleep(DISCARD_REPLIES_RETRY_INTERVAL).await;
        }
    }

    /// Publishes the node's health for as long as it can serve, and returns its final state.
    async fn publish_health_until_node_ends(&self) -> NodeState {
        let Handle { node, peer_disk_ids, .. } = &self.handle;
        loop {
            let status = node.status().borrow().clone();
            let state = match (node.fenced(), status.leader) {
                _ if node.is_removed() => break NodeState::Removed,
                (Some(why), _) if peer_disk_ids.is_permanently_fenced() => break NodeState::Refused(why.to_string()),
                _ if node.has_ended() => break NodeState::Stopped,
                (Some(why), _) => NodeState::Paused(why.to_string()),
                _ if status.role == "leader" => NodeState::Leading,
                (None, leader) => leader.map_or(NodeState::NoLeader, |id| NodeState::Following(usize::from(id) as u64)),
            };
            self.publish_health(Health { state, warnings: self.warnings(status.full) });
            let _ = timeout(HEALTH_REFRESH_INTERVAL, node.health_samples().leader_changed.notified()).await;
        }
    }

    fn warnings(&self, is_full: bool) -> Vec<Warning> {
        let health_samples = self.handle.node.health_samples();
        let reading = health_samples.read();
        let snapshot_failure = health_samples.snapshot_failure.borrow().clone();
        let own_warnings = [
            is_full.then_some(Warning::StoreFull),
            snapshot_failure.as_ref().map(|failure| Warning::NoSnapshot(failure.why.clone())),
            snapshot_failure.filter(|failure| failure.is_log_full).map(|_| Warning::LogFull),
            health_samples.disagreement.load().map(|_| Warning::StatesDiffer),
            reading.damage.map(Warning::Damaged),
            self.handle.peer_disk_ids.explain_bootstrap_wait().map(Warning::AwaitsMembers),
        ];
        let silent = health_samples
            .silent_peers
            .borrow()
            .clone()
            .into_iter()
            .map(|peer| Warning::Silent(usize::from(peer) as u64));
        own_warnings.into_iter().flatten().chain(silent).collect()
    }

    fn publish_health(&self, health: Health) {
        let node = &self.handle.node;
        let number = self.handle.number();
        let mut status = node.status().borrow().clone();
        if health.state.has_ended() {
            status.role = "follower";
            status.leader = None;
        }
        let settings = node.common().borrow().settings.clone();
        let limits = shared_limits::measure(&status, settings.as_deref(), &node.health_samples(), None);
        group::within(Some(self.group.clone()), || {
            gauges::set_node_gauges(number, &status, node.queued(), Some(node.health_samples().disk_space().0.used));
            shared_limits::set_gauges(number, &limits);
            metrics::report_fenced(number, node.fenced().is_some());
        });
        self.health.send_if_modified(|published| {
            !published.state.has_ended() && std::mem::replace(published, health) != *published
        });
    }

    /// Stops the node, and only then publishes `state` or the node's failure. So a caller that sees
    /// the final state can immediately start a new node in its place.
    async fn stop_and_publish_final_state(&self, state: NodeState) {
        let mut slot = self.running.lock().await;
        let Some(running) = slot.as_mut() else { return };
        let ended = running.stop().await;
        if let Some(running) = slot.take() {
            running.close().await;
        }
        let state = match ended {
            Ok(()) => state,
            Err(Failure::Damaged(cause)) => NodeState::Failed(format!("{cause}. {DAMAGE_ADVICE}")),
            Err(failure) => NodeState::Failed(describe_failure(failure)),
        };
        if let NodeState::Failed(why) = &state {
            tracing::error!(why, "the node has failed");
        }
        self.publish_health(Health { state, warnings: Vec::new() });
    }

    pub(crate) async fn stop_node(&self) -> Result<(), String> {
        self.stop_and_publish_final_state(NodeState::Stopped).await;
        if let NodeState::Failed(why) = &self.health.borrow().state { Err(why.clone()) } else { Ok(()) }
    }

    /// Tells the node to stop, without waiting for it. If `running` is locked, the monitor's task
    /// is already stopping the node.
    pub(crate) fn stop_node_without_waiting(&self) {
        self.running.try_lock().ok().and_then(|mut slot| slot.take()).iter().for_each(Running::end);
        if !self.health.borrow().state.has_ended() {
            self.publish_health(Health { state: NodeState::Stopped, warnings: Vec::new() });
        }
    }
}

impl<M: Hosted> Drop for HealthMonitor<M> {
    fn drop(&mut self) {
        self.running.get_mut().iter().for_each(Running::end);
    }
}
