//! Finishes a membership change whose caller has given up.
//!
//! Adding a member takes one entry for its number and one for its address, and etcd's tools allow
//! two seconds for both. So once the first entry is chosen, the rest follows without the caller.
//! It stops after a bounded time, and as soon as anything else has changed the settings.

use super::cluster::Cluster;
use crate::service::node::{OWN_TIMEOUT, of_replica};
use crate::service::request::{Context, Error, Unavailable};
use paxos_model::mvcc::{Command, Label, LabelKind, Maintenance};
use paxos_model::replica::message::{Act, Done};
use paxos_model::replica::settings::Settings;
use paxos_runtime::cluster::desired::{Desired, Step, new_voters};
use paxos_runtime::node::Common;
use stateright::actor::Id;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a change goes on without its caller, on fast links and disks.
const TIME_MAX: Duration = Duration::from_secs(30);
/// The pause after a step that has failed.
const PAUSE: Duration = Duration::from_millis(100);

/// Goes on in a task of its own if it is dropped before [`Unfinished::finish`].
pub(super) struct Unfinished(Change);

#[derive(Clone)]
struct Change {
    cluster: Cluster,
    desired: Desired,
    peer_urls: Option<String>,
    is_forced: bool,
    /// The settings after its latest step that is known to be done.
    reached: Option<Arc<Settings>>,
    /// A step whose outcome is unknown, and the settings on which it is based.
    proposed: Option<(Arc<Settings>, Act<Command>)>,
}

/// Whether `act`, and no other change of members or addresses, has led from `before` to `after`.
fn has_led_to(before: &Settings, act: &Act<Command>, after: &Settings) -> bool {
    let members = &after.latest().members;
    let is_kept = |node: &Id| after.registration(*node) == before.registration(*node);
    match act {
        Act::ChangeMembers { members: named, .. } => {
            members.clone().into_iter().eq(named.iter().copied()) && members.keys().all(is_kept)
        }
        Act::Register { node, registration, .. } => {
            after.registration(*node) == Some(registration)
                && after.configurations.latest() == before.configurations.latest()
                && members.keys().all(|other| other == node || is_kept(other))
        }
        _ => false,
    }
}

impl Unfinished {
    pub(super) fn new(cluster: Cluster, desired: Desired, peer_urls: Option<String>, is_forced: bool) -> Unfinished {
        Unfinished(Change { cluster, desired, peer_urls, is_forced, reached: None, proposed: None })
    }

    /// Performs a step that is based on `settings`. It does nothing if those have changed.
    pub(super) async fn perform(
        &mut self,
        context: &Context<'_>,
        settings: &Arc<Settings>,
        act: Act<Command>,
    ) -> Result<(), Error> {
        self.0.proposed = Some((settings.clone(), act.clone()));
        // No such step promotes a learner, so the leader holds none back in the node's session.
        let done = self.0.cluster.node.act_for(context.waiter, context.deadline, None, act).await;
        self.0.proposed.take_if(|_| !matches!(done, Err(Error::Unknown(..))));
        if let Done::Set { allowed: true, settings } = done.map_err(|error| self.stopped_by(error))? {
            self.0.reached = settings;
        }
        Ok(())
    }

    /// What the caller is told of `error`. A change that is refused does not go on.
    pub(super) fn stopped_by(&mut self, error: Error) -> Error {
        use Unavailable::{TooFewVoters, WrongAddress};
        let has_begun = self.0.reached.is_some();
        self.0
            .reached
            .take_if(|_| matches!(error, Error::Rejected(..) | Error::Unavailable(TooFewVoters | WrongAddress, _)));
        match error {
            Error::Unknown(..) | Error::Unavailable(TooFewVoters | WrongAddress, _) => error,
            // A refusal would say that nothing was done.
            _ if has_begun => Error::write_unknown(&format!("the change was begun, but then: {error}")),
            _ => error,
        }
    }

    /// Does the last step for the member `node`, which is as desired.
    pub(super) async fn finish(mut self, node: Id) {
        (self.0.reached, self.0.proposed) = (None, None);
        self.0.label(node).await;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if (self.0.reached.is_some() || self.0.proposed.is_some())
            && let Ok(runtime) = Handle::try_current()
        {
            let end = self.0.cluster.node.deadline_after(TIME_MAX);
            let change = self.0.clone();
            runtime.spawn(async move { timeout_at(end, change.go_on(end)).await });
        }
    }
}

impl Change {
    /// Notes the member's URLs. The node loop does that even if this future is dropped.
    async fn label(&mut self, member: Id) {
        let own = &self.cluster.node;
        let node = usize::from(member) as u64;
        let Some(urls) = self.peer_urls.take().filter(|_| own.request_limits().is_some()) else { return };
        let label = Maintenance::Label(vec![Label { node, kind: LabelKind::PeerUrls, text: urls.into() }]);
        // An error would deny the change, which is made. The list then shows the first URL alone.
        if let Err(error) = own.act(own.deadline_after(OWN_TIMEOUT), None, Act::Apply(label.into())).await {
            tracing::warn!(node, %error, "the URLs of a member are not kept");
        }
    }

    async fn go_on(mut self, end: Instant) -> Option<()> {
        let mut changes = self.cluster.node.common().clone();
        loop {
            let Common { settings, is_complete } = changes.borrow_and_update().clone();
            let settings = settings?;
            if let Some((before, act)) = self.proposed.take_if(|(before, _)| before.since < settings.since) {
                self.reached = Some(has_led_to(&before, &act, &settings).then(|| settings.clone())?);
            }
            let step = match &self.reached {
                Some(reached) if reached.since < settings.since => return None,
                Some(reached) if reached.since == settings.since => self.desired.next_step(&settings, is_complete),
                _ => Step::Wait,
            };
            match step {
                Step::Refused(_) => return None,
                Step::Wait => changes.changed().await.ok()?,
                Step::Done(node) => {
                    self.label(node).await;
                    tracing::info!(node = usize::from(node), "finished a membership change whose caller had given up");
                    return Some(());
                }
                Step::Act(act) => {
                    let act = of_replica(act)?;
                    if let Some(voters) = new_voters(&settings, &act).filter(|_| !self.is_forced) {
                        self.cluster.has_quorum(&voters).await.then_some(())?;
                    }
                    self.proposed = Some((settings, act.clone()));
                    if !matches!(self.cluster.node.act(end, None, act).await, Ok(Done::Set { allowed: true, .. })) {
                        sleep(PAUSE).await;
                    }
                }
            }
        }
    }
}
