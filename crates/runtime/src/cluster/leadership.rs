//! Moves the leadership to another node, as an operator has asked.

use crate::node::Status;
use stateright::actor::Id;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long to wait, in addition to two rounds, before the replica is asked again. Its first
/// request to the successor may have been lost.
const HANDOVER_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A transfer of the leadership.
pub struct Transfer {
    /// This node, which leads.
    pub from: u64,
    /// The successor, or `None` for any voter.
    pub to: Option<u64>,
    /// When to give up.
    pub deadline: Instant,
    /// The duration of one consensus round.
    pub round: Duration,
}

/// Why a [`Transfer`] has failed, with a message for the operator.
pub enum TransferError {
    /// A node other than the intended one has taken over.
    OtherLeader(String),
    /// No node has taken over yet. One that hangs may still do so when it resumes.
    TimedOut(String),
}

impl Transfer {
    /// Calls `hand_over` until `status` shows another leader, and returns that leader.
    pub async fn run(
        self,
        mut status: watch::Receiver<Status>,
        hand_over: impl Fn(Option<Id>),
    ) -> Result<u64, TransferError> {
        let Transfer { from, to, deadline, round } = self;
        let successor =
            |status: &Status| status.leader.map(|id| usize::from(id) as u64).filter(|leader| *leader != from);
        loop {
            hand_over(to.map(|to| Id::from(to as usize)));
            let retry_at = deadline.min(Instant::now() + HANDOVER_RETRY_PAUSE + 2 * round);
            let changed = timeout_at(retry_at, status.wait_for(|status| successor(status).is_some())).await;
            let has_node_ended = matches!(changed, Ok(Err(_)));
            match (changed.ok().and_then(|status| successor(&*status.ok()?)), to) {
                (Some(leader), Some(to)) if leader != to => {
                    return Err(TransferError::OtherLeader(format!(
                        "node {leader} became the leader instead of node {to}"
                    )));
                }
                (Some(leader), _) => return Ok(leader),
                (None, _) if retry_at == deadline || has_node_ended => {
                    let who = to.map_or("no other node took".into(), |to| format!("node {to} did not take"));
                    return Err(TransferError::TimedOut(format!(
                        "{who} over in time: the intended leader may be down, or may still have to catch up"
                    )));
                }
                (None, _) => {}
            }
        }
    }
}
