//! Reads and changes the cluster's settings, raises its feature level, and moves its leadership.

use crate::service::auth::{AuditLog, Authorizer};
use crate::service::node::Node;
use crate::service::request::{Context, Error, RejectionReason, UnavailableReason, UnknownOutcomeReason};
use crate::service::store::{Store, store_settings};
use paxos_consensus::replica::message::{Act, Done};
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::cluster::leadership::{Transfer, TransferError};
use paxos_runtime::cluster::level::{self, Next};
use paxos_runtime::node::{Common, Consistency, Status, cluster_settings};
use paxos_store::{Mvcc, Required};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The cluster-wide settings, as one node sees them.
pub(crate) struct ClusterSettings {
    pub(crate) node: u64,
    pub(crate) level: u32,
    /// The settings that are in effect, from the replicated log.
    pub(crate) in_force: Arc<Settings>,
    /// The settings that the key-value store keeps in its own state.
    pub(crate) store_settings: BTreeMap<&'static str, u64>,
    /// The settings in the node's configuration file.
    pub(crate) file: Arc<Settings>,
}

/// The operations on the cluster's settings, feature level, leader and members.
#[derive(Clone)]
pub(crate) struct ClusterAdmin {
    pub(super) node: Arc<Node>,
    pub(super) auth: Arc<Authorizer>,
    pub(super) audit: Arc<AuditLog>,
    pub(super) store: Arc<Store>,
}

impl ClusterAdmin {
    pub(crate) fn new(node: Arc<Node>, auth: Arc<Authorizer>, audit: Arc<AuditLog>, store: Arc<Store>) -> ClusterAdmin {
        ClusterAdmin { node, auth, audit, store }
    }

    /// Returns the current settings, after a linearizable read.
    pub(crate) async fn settings(&self, context: &Context<'_>) -> Result<ClusterSettings, Error> {
        self.auth.authorize(context, &Required::Health, Consistency::Local).await?;
        let state = self.auth.read_state_if_authorized(context, &Required::Health, Consistency::Linearizable).await?;
        Ok(self.collect_settings(state.settings.clone(), &state.machine))
    }

    /// Combines the settings from the log, the key-value store and this node's configuration file.
    fn collect_settings(&self, in_log: Option<Arc<Settings>>, store: &Mvcc) -> ClusterSettings {
        let in_force = self.node.settings_or_initial(in_log);
        let file = self.node.deployment.file.clone();
        ClusterSettings {
            node: self.node.about.node,
            level: in_force.level,
            in_force,
            store_settings: store_settings(store),
            file,
        }
    }

    /// Changes cluster-wide settings. The change goes through the log, so it takes effect at the
    /// same slot on every node. `wanted` maps the names of settings to their new values.
    pub(crate) async fn change_settings(
        &self,
        context: &Context<'_>,
        wanted: &BTreeMap<String, u64>,
    ) -> Result<ClusterSettings, Error> {
        self.auth.authorize(context, &Required::Admin, Consistency::Linearizable).await?;
        let state = self.auth.read_state_if_authorized(context, &Required::Admin, Consistency::Linearizable).await?;
        let begin_audit = || {
            let assignments: Vec<String> = wanted.iter().map(|(name, value)| format!("{name}={value}")).collect();
            self.audit.begin_record(context.caller, "change settings", assignments.join(" "))
        };
        if let Some(request) = Store::build_settings_request(&state.machine, wanted)? {
            begin_audit().finish_with_result(self.store.execute_without_result(context, request).await)?;
            let mut settings = self.collect_settings(state.settings.clone(), &state.machine);
            settings.store_settings.iter_mut().for_each(|(name, value)| *value = *wanted.get(*name).unwrap_or(value));
            return Ok(settings);
        }
        let current = self.node.settings_or_initial(state.settings.clone());
        let snapshot_every_max =
            self.node.deployment.versions.snapshot_interval_slots_max(self.node.members.all().into_keys());
        let changes = cluster_settings::parse(wanted, &current, snapshot_every_max).map_err(|why| {
            // If no setting or an unknown one was named, the error ends with a list of the valid
            // names. Add the key-value store's settings to that list.
            let known = cluster_settings::fields(&current);
            let lists_settings = wanted.is_empty() || wanted.keys().any(|name| !known.contains_key(name));
            let store_settings = Vec::from_iter(store_settings(&state.machine).into_keys()).join(", ");
            Error::invalid_argument(if lists_settings {
                format!("{why}; the key-value store also has these settings: {store_settings}")
            } else {
                why
            })
        })?;
        self.store.check_session_issued_by_cluster(context).await?;
        let audited = begin_audit();
        let done = self
            .node
            .submit_action(context.deadline, context.operation_id_and_acked_sequence(), Act::ChangeSettings(changes))
            .await;
        audited.finish_with_result(done.and_then(|done| match done {
            Done::Set { allowed: true, settings } => Ok(self.collect_settings(settings, &state.machine)),
            Done::Set { allowed: false, .. } => Err(Error::invalid_argument(
                "another request changed the settings concurrently, and this change is not valid with the new settings",
            )),
            other => Err(Error::unexpected_reply(&other)),
        }))
    }

    /// Raises the feature level, one level at a time, to the highest that all members support.
    /// Returns the resulting level.
    pub(crate) async fn upgrade_feature_level(&self, context: &Context<'_>) -> Result<u32, Error> {
        self.auth.authorize_by_quorum(context, &Required::Admin).await?;
        let mut common = self.node.cluster_settings().borrow().clone();
        let mut has_raised = false;
        loop {
            let level = self.node.settings_or_initial(common.settings.clone()).level;
            let settings = match level::next(
                &common,
                &self.node.deployment.versions,
                &self.node.deployment.file,
                self.node.about.node,
            ) {
                Next::Reached => return Ok(level),
                Next::Behind(_) if has_raised => return Ok(level),
                Next::Behind(behind) => {
                    let nodes = behind.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(" and ");
                    return Err(UnavailableReason::NotUpgraded.into_error(format!(
                        "{nodes} must first run a version that supports feature level {}, and be connected; nothing was changed",
                        level + 1
                    )));
                }
                Next::Ready(settings) => settings,
            };
            // The state machine refuses to raise the level if a member was added since the check
            // above. The next iteration of the loop then checks the new member's version, too.
            let audited = self.audit.begin_record(context.caller, "raise level", format!("to {}", level + 1));
            let settings = match self.propose_next_feature_level(context, settings).await {
                Ok(unchanged) if unchanged.level == level => {
                    audited.discard_as_refused();
                    unchanged
                }
                raised => audited.finish_with_result(raised)?,
            };
            has_raised |= settings.level > level;
            let is_complete = settings.complete_at() <= self.node.status().borrow().applied;
            common = Common { settings: Some(settings), is_complete };
        }
    }

    /// Proposes `settings`, which have the next feature level. Returns the settings that are in
    /// effect afterwards, whether or not the level was raised.
    async fn propose_next_feature_level(
        &self,
        context: &Context<'_>,
        settings: Arc<Settings>,
    ) -> Result<Arc<Settings>, Error> {
        match self.node.submit_in_temporary_session(context.deadline, Act::RaiseLevel(settings)).await {
            // A concurrent request may have raised the level first.
            Ok(Done::Set { settings: Some(settings), .. }) => Ok(settings),
            Ok(other) => Err(Error::unexpected_reply(&other)),
            Err(Error::Unknown(UnknownOutcomeReason::NoAnswer, _)) => Err(Error::unknown_write_outcome(
                "timed out waiting for all nodes to confirm that they support the next feature level; a node may be \
                 hung. `kv upgrade status` shows which node",
            )),
            Err(error) => Err(error),
        }
    }

    /// Transfers the leadership from this node to node `to`, or to any other voter if `to` is
    /// `None`. Returns the new leader once it has taken over.
    pub(crate) async fn move_leader(&self, context: &Context<'_>, to: Option<u64>) -> Result<u64, Error> {
        self.auth.authorize_by_quorum(context, &Required::Admin).await?;
        let members = self.node.members.all();
        if let Some(to) = to.filter(|to| !members.contains_key(to)) {
            return Err(RejectionReason::NoSuchNode.into_error(format!("there is no node {to}")));
        }
        let leader_of = |status: &Status| status.leader.map(|leader| usize::from(leader) as u64);
        let mut status = self.node.status().clone();
        let leader = leader_of(&status.borrow());
        if let Some(to) = to.filter(|to| leader == Some(*to)) {
            // Node `to` already seems to be the leader, but that may be about to change. Run a read
            // barrier, so that a quorum confirms who leads, and then check again.
            self.node.run_read_barrier(context.deadline, Consistency::Linearizable).await?;
            if leader_of(&status.borrow_and_update()) == Some(to) {
                return Ok(to);
            }
        }
        if leader != Some(self.node.about.node) {
            let who = leader.map_or("there is currently no leader".into(), |leader| {
                format!("node {leader} leads: send the request to that node")
            });
            return Err(UnavailableReason::NoLeader.into_error(format!("this node is not the leader; {who}")));
        }
        if members.len() == 1 {
            return Err(UnavailableReason::NoLeader
                .into_error("the leadership cannot be moved, because this node is the only member"));
        }
        let audited = self.audit.begin_record(
            context.caller,
            "move leader",
            to.map_or("to any node".into(), |to| format!("to node {to}")),
        );
        let transfer =
            Transfer { from: self.node.about.node, to, deadline: context.deadline, round: self.node.timeouts().round };
        match transfer.run(status, |to| self.node.transfer_leadership(to)).await {
            Ok(new_leader) => audited.finish_with_result(Ok(new_leader)),
            Err(TransferError::OtherLeader(why)) => Err(UnavailableReason::NoLeader.into_error(why)),
            Err(TransferError::TimedOut(why)) => Err(Error::unknown_write_outcome(&why)),
        }
    }
}
