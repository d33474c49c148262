//! Lists, raises and disarms alarms. An administrator raises an alarm through the log. A node that
//! is out of disk space or memory also has an implicit `NoSpace` alarm.

use super::status::Monitor;
use crate::service::request::{Context, Error};
use paxos_runtime::node::Consistency;
use paxos_store::{Alarm, AlarmKind, Request, Required, Revision};
use std::time::Duration;
use tokio::time::Instant;

/// How long a request that lists the alarms waits for a quorum to confirm that this node is up to
/// date. The timeout is extended if links or disks are slow.
const ALARM_CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

impl Monitor {
    /// Returns whether an alarm of this `kind` is in effect at this node. `NoSpace` is also in
    /// effect if nobody has raised it, but the node is out of disk space or memory.
    pub(crate) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.node.gauges().constraints().alarms[kind as usize]
            || kind == AlarmKind::NoSpace && self.is_out_of_disk_or_memory()
    }

    /// Returns the raised alarms in this node's applied state. Alarms count as health information.
    /// So if the metrics are open to everybody, any caller with a client certificate may read the
    /// alarms, even if the certificate belongs to no user.
    pub(crate) async fn alarms(&self, context: &Context<'_>) -> Result<(Revision, Vec<Alarm>), Error> {
        let state = if self.node.deployment.allows_anonymous_metrics && context.caller.has_certificate() {
            self.node.applied_state(context.deadline, 0).await?
        } else {
            self.auth.authorize(context, &Required::User, Consistency::Local).await?;
            self.auth.read_state_if_authorized(context, &Required::User, Consistency::Local).await?
        };
        Ok((state.machine.revision(), state.machine.alarms().to_vec()))
    }

    /// Waits briefly until this node has applied all alarm changes that other nodes have
    /// acknowledged to clients. Even the leader may not have applied them yet. Also succeeds if no
    /// quorum responds, since that is when an operator needs the alarms most.
    pub(crate) async fn wait_for_latest_alarm_changes(&self, context: &Context<'_>) -> Result<(), Error> {
        // Authorize first, so that an unauthorized caller cannot make the node contact a quorum.
        self.alarms(context).await?;
        let halfway = context.deadline - context.deadline.saturating_duration_since(Instant::now()) / 2;
        let _ = self
            .node
            .run_read_barrier(halfway.min(self.node.deadline_after(ALARM_CATCH_UP_TIMEOUT)), Consistency::Linearizable)
            .await;
        Ok(())
    }

    /// Raises or disarms an alarm.
    pub(crate) async fn set_alarm(&self, context: &Context<'_>, alarm: Alarm, is_raised: bool) -> Result<(), Error> {
        self.store.execute_without_result(context, Request::Alarm { alarm, is_raised }).await
    }
}
