//! Collects the statuses of all members for a [diagnosis](super::diagnosis).
//!
//! A node asks its peers in its own name, which has the permission `health`. So the caller's token
//! goes nowhere else, and all callers can share one round of questions.

use super::diagnosis::{self, Answer, Diagnosis};
use super::status::{Monitor, NodeStatus};
use crate::service::request::{Context, Error};
use paxos_model::mvcc::Required;
use paxos_runtime::cluster::questions::{self, Asker};
use paxos_runtime::machine::users::peer_token;
use paxos_runtime::node::Consistency;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

/// How long a diagnosis is given to further callers.
const SHARED_FOR: Duration = Duration::from_millis(500);

impl Monitor {
    /// Asks all members, and needs no quorum. `as_answer` encodes this node's own status.
    pub(crate) async fn diagnose(
        self: &Arc<Self>,
        context: &Context<'_>,
        as_answer: fn(NodeStatus) -> Value,
    ) -> Result<Arc<Diagnosis>, Error> {
        self.gate.authorize(context, &Required::Health, Consistency::Local).await?;
        let late = |_| Error::read_failed("the other nodes were not asked in time");
        let mut latest =
            timeout_at(context.deadline, self.latest_diagnosis.clone().lock_owned()).await.map_err(late)?;
        // A silent member must not use up the caller's time.
        let allowance = self.node.timeouts().request(0).min((context.deadline - Instant::now()) / 2);
        let monitor = self.clone();
        // The task keeps the lock if the caller gives up, so that rounds never pile up.
        let round = tokio::spawn(async move {
            if let Some((_, shared)) = latest.as_ref().filter(|(at, _)| at.elapsed() < SHARED_FOR) {
                return shared.clone();
            }
            let diagnosis = Arc::new(Diagnosis::of(monitor.ask_members(as_answer, allowance).await));
            latest.insert((Instant::now(), diagnosis)).1.clone()
        });
        let diagnosis = timeout_at(context.deadline, round).await.map_err(late)?;
        self.gate.authorize(context, &Required::Health, Consistency::Local).await?;
        diagnosis.map_err(|_| Error::read_failed("the diagnosis was interrupted"))
    }

    async fn ask_members(&self, as_answer: fn(NodeStatus) -> Value, allowance: Duration) -> Vec<Answer> {
        // A node that has not learned of the users admits callers whom its peers would deny.
        // It sends an invalid token, so that those peers don't admit it by its certificate.
        let users = self.auth.local_users().filter(|users| users.are_enforced());
        let token = Some(users.map_or("none".into(), |users| peer_token(users.secret())));
        let mut members = self.node.members.all();
        let mut asked = Vec::new();
        let address = members.remove(&self.node.about.node).map_or("this address".into(), |own| own.store);
        let asker = Asker { tls: self.node.deployment.tls.clone(), token, allowance };
        // A fenced or removed node is nobody to its peers.
        for (node, member) in members.into_iter().filter(|_| !self.is_excluded()) {
            let asker = asker.clone();
            let address = member.store.clone();
            let status = spawn_blocking(move || diagnosis::ask(|path| questions::ask(&address, path, &asker)));
            asked.push((node, member.store, status));
        }
        let look = self.own_status(true).await;
        let status = Ok(as_answer(look()));
        let mut answers = vec![Answer { node: Some(self.node.about.node), address, status }];
        for (node, address, status) in asked {
            let status = status.await.unwrap_or_else(|_| Err("the question was interrupted".into()));
            answers.push(Answer { node: Some(node), address, status });
        }
        answers
    }
}
