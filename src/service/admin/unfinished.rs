//! Finishes a membership change whose caller has given up.
//!
//! Adding a member takes two log entries: one assigns its node number, and one registers its
//! address. etcd's tools wait only two seconds, so a caller may give up between the two. Once the
//! first entry is chosen, a background task therefore completes the change without the caller. The
//! task stops after [`BACKGROUND_COMPLETION_TIMEOUT`], or as soon as another request changes the
//! cluster's settings.

use super::cluster::ClusterAdmin;
use crate::service::node::INTERNAL_OPERATION_TIMEOUT;
use crate::service::request::{Context, Error, UnavailableReason};
use paxos_consensus::replica::message::{Act, Done};
use paxos_consensus::replica::settings::Settings;
use paxos_runtime::cluster::desired::cast_operation_command_type;
use paxos_runtime::cluster::desired::{Desired, Step, voters_after_operation};
use paxos_runtime::host;
use paxos_runtime::node::Common;
use paxos_store::{Command, Maintenance, MemberLabel, MemberLabelKind};
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

/// How long the background task tries to complete a membership change after the caller has given
/// up. The node adds extra time if its network or disks are slow.
const BACKGROUND_COMPLETION_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a failed step is retried.
const FAILED_STEP_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A membership change in progress. If it is dropped before [`PendingMembershipChange::finish`], a
/// background task completes the change.
pub(super) struct PendingMembershipChange(MembershipChangeProgress);

/// The goal of a membership change, and how far the change has come.
#[derive(Clone)]
struct MembershipChangeProgress {
    cluster: ClusterAdmin,
    desired: Desired,
    peer_urls: Option<String>,
    is_forced: bool,
    /// The cluster's replicated settings after the latest step of this change that is known to be
    /// applied.
    settings_after_last_step: Option<Arc<Settings>>,
    /// A proposed step of this change that may or may not have been applied, and the cluster
    /// settings from which the step was computed.
    unconfirmed_step: Option<(Arc<Settings>, Act<Command>)>,
}

/// Returns whether the operation `act` is the only change to the members and their addresses
/// between the settings `before` and `after`.
fn is_sole_change_between_settings(before: &Settings, act: &Act<Command>, after: &Settings) -> bool {
    let members = &after.latest().members;
    let is_unchanged = |node: &Id| after.registration(*node) == before.registration(*node);
    match act {
        Act::ChangeMembers { members: named, .. } => {
            members.clone().into_iter().eq(named.iter().copied()) && members.keys().all(is_unchanged)
        }
        Act::Register { node, registration, .. } => {
            after.registration(*node) == Some(registration)
                && after.configurations.latest() == before.configurations.latest()
                && members.keys().all(|other| other == node || is_unchanged(other))
        }
        _ => false,
    }
}

impl PendingMembershipChange {
    pub(super) fn new(
        cluster: ClusterAdmin,
        desired: Desired,
        peer_urls: Option<String>,
        is_forced: bool,
    ) -> PendingMembershipChange {
        PendingMembershipChange(MembershipChangeProgress {
            cluster,
            desired,
            peer_urls,
            is_forced,
            settings_after_last_step: None,
            unconfirmed_step: None,
        })
    }

    /// Proposes `act`, one step of the membership change, which was computed from `settings`. The
    /// step has no effect if the cluster's settings have changed since.
    pub(super) async fn propose_step(
        &mut self,
        context: &Context<'_>,
        settings: &Arc<Settings>,
        act: Act<Command>,
    ) -> Result<(), Error> {
        self.0.unconfirmed_step = Some((settings.clone(), act.clone()));
        // Pass `None` to use the session that all requests of this node share. That session would
        // be blocked if the leader held the operation back. This cannot happen here: the leader
        // holds back only promotions of learners, and this step is never a promotion.
        let done = self.0.cluster.node.submit_action_with_waiter(context.waiter, context.deadline, None, act).await;
        self.0.unconfirmed_step.take_if(|_| !matches!(done, Err(Error::Unknown(..))));
        if let Done::Set { allowed: true, settings } = done.map_err(|error| self.handle_step_error(error))? {
            self.0.settings_after_last_step = settings;
        }
        Ok(())
    }

    /// Returns the error to report to the caller after a step failed with `error`. If `error` means
    /// that the change was rejected, also ensures that no background task continues the change.
    pub(super) fn handle_step_error(&mut self, error: Error) -> Error {
        use UnavailableReason::{TooFewVoters, WrongAddress};
        let has_begun = self.0.settings_after_last_step.is_some();
        self.0
            .settings_after_last_step
            .take_if(|_| matches!(error, Error::Rejected(..) | Error::Unavailable(TooFewVoters | WrongAddress, _)));
        match error {
            Error::Unknown(..) | Error::Unavailable(TooFewVoters | WrongAddress, _) => error,
            // An earlier step has already been applied. Report an unknown outcome, because any
            // other error would tell the caller that nothing was changed.
            _ if has_begun => {
                Error::unknown_write_outcome(&format!("the membership change was started, but did not finish: {error}"))
            }
            _ => error,
        }
    }

    /// Completes a change that has reached the desired membership, by storing the peer URLs of
    /// `node`.
    pub(super) async fn finish(mut self, node: Id) {
        self.0.settings_after_last_step = None;
        self.0.unconfirmed_step = None;
        self.0.store_peer_urls(node).await;
    }
}

impl Drop for PendingMembershipChange {
    fn drop(&mut self) {
        if (self.0.settings_after_last_step.is_some() || self.0.unconfirmed_step.is_some())
            && Handle::try_current().is_ok()
        {
            let deadline = self.0.cluster.node.deadline_after(BACKGROUND_COMPLETION_TIMEOUT);
            let change = self.0.clone();
            host::spawn(async move { timeout_at(deadline, change.run_to_completion(deadline)).await });
        }
    }
}

impl MembershipChangeProgress {
    /// Writes the member's peer URLs to the replicated store, where the member list finds them. The
    /// node's event loop completes the write even if this future is dropped.
    async fn store_peer_urls(&mut self, member: Id) {
        let local_node = &self.cluster.node;
        let node = usize::from(member) as u64;
        let Some(urls) = self.peer_urls.take() else { return };
        let label = Maintenance::Label(vec![MemberLabel { node, kind: MemberLabelKind::PeerUrls, text: urls.into() }]);
        // If the write fails, only log a warning: returning an error would wrongly tell the caller
        // that the membership change has failed. Without the stored URLs, the member list shows
        // only the member's first peer URL.
        if let Err(error) = local_node
            .submit_action(local_node.deadline_after(INTERNAL_OPERATION_TIMEOUT), None, Act::Apply(label.into()))
            .await
        {
            tracing::warn!(node, %error, "cannot store the peer URLs of a member");
        }
    }

    /// Performs the remaining steps. Returns `None` if it gives up, for example because something
    /// else has changed the settings.
    async fn run_to_completion(mut self, deadline: Instant) -> Option<()> {
        let mut changes = self.cluster.node.cluster_settings().clone();
        loop {
            let Common { settings, is_complete } = changes.borrow_and_update().clone();
            let settings = settings?;
            if let Some((before, act)) = self.unconfirmed_step.take_if(|(before, _)| before.since < settings.since) {
                self.settings_after_last_step =
                    Some(is_sole_change_between_settings(&before, &act, &settings).then(|| settings.clone())?);
            }
            let step = match &self.settings_after_last_step {
                Some(settings_after_last_step) if settings_after_last_step.since < settings.since => return None,
                Some(settings_after_last_step) if settings_after_last_step.since == settings.since => {
                    self.desired.next_step(&settings, is_complete)
                }
                _ => Step::Wait,
            };
            match step {
                Step::Refused(_) => return None,
                Step::Wait => changes.changed().await.ok()?,
                Step::Done(node) => {
                    self.store_peer_urls(node).await;
                    tracing::info!(node = usize::from(node), "finished a membership change whose caller had given up");
                    return Some(());
                }
                Step::Act(act) => {
                    let act = cast_operation_command_type(act)?;
                    if let Some(voters) = voters_after_operation(&settings, &act).filter(|_| !self.is_forced) {
                        self.cluster.is_quorum_reachable(&voters).await.then_some(())?;
                    }
                    self.unconfirmed_step = Some((settings, act.clone()));
                    if !matches!(
                        self.cluster.node.submit_action(deadline, None, act).await,
                        Ok(Done::Set { allowed: true, .. })
                    ) {
                        sleep(FAILED_STEP_RETRY_PAUSE).await;
                    }
                }
            }
        }
    }
}
