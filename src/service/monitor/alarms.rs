//! Alarms: those that an administrator has raised in the log, and that of a node which is full.

use super::status::Monitor;
use crate::service::request::{Context, Error};
use paxos_model::mvcc::{Alarm, AlarmKind, Request, Required, Revision};
use paxos_runtime::node::Consistency;
use std::time::Duration;
use tokio::time::Instant;

/// How long a list of alarms waits for a quorum, on fast links and disks.
const CATCH_UP_TIME: Duration = Duration::from_millis(500);

impl Monitor {
    /// Whether this node refuses what an alarm of this kind does.
    pub(crate) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.node.vitals().request_constraints().alarms[kind as usize] || kind == AlarmKind::NoSpace && self.is_full()
    }

    /// The raised alarms, as this node has applied them. They are part of its health, so a
    /// certificate that is no user may ask.
    pub(crate) async fn alarms(&self, context: &Context<'_>) -> Result<(Revision, Vec<Alarm>), Error> {
        let state = if self.node.deployment.has_open_metrics && context.caller.has_certificate() {
            self.node.applied_state(context.deadline, 0).await?
        } else {
            self.gate.authorize(context, &Required::User, Consistency::Local).await?;
            self.auth.authorized_state(context, &Required::User, Consistency::Local).await?
        };
        Ok((state.machine.revision(), state.machine.alarms().to_vec()))
    }

    /// Applies the changes of alarms that other nodes have answered, which even a leader may lack.
    /// Without a quorum it gives up: an operator needs the alarms most then.
    pub(crate) async fn catch_up_on_alarms(&self, context: &Context<'_>) -> Result<(), Error> {
        // A caller who may not see them causes no barrier.
        self.alarms(context).await?;
        let half = context.deadline - context.deadline.saturating_duration_since(Instant::now()) / 2;
        let _ = self.node.barrier(half.min(self.node.deadline_after(CATCH_UP_TIME)), Consistency::Linearizable).await;
        Ok(())
    }

    /// Raises or disarms an alarm.
    pub(crate) async fn set_alarm(&self, context: &Context<'_>, alarm: Alarm, is_raised: bool) -> Result<(), Error> {
        self.store.set(context, Request::Alarm { alarm, is_raised }).await
    }
}
