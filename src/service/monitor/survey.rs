//! Collects the statuses of all members for a [diagnosis](super::diagnosis).
//!
//! A node queries its peers with its own credentials, which have the permission `health`. The
//! caller's token is therefore never forwarded, and all callers can share one round of queries.

use super::diagnosis::{self, Answer, Diagnosis};
use super::status::{CachedDiagnosis, Monitor, NodeStatus};
use crate::service::request::tokens::peer_token;
use crate::service::request::{Context, Error};
use paxos_runtime::cluster::peer_client::{self, PeerClient};
use paxos_runtime::host;
use paxos_runtime::node::Consistency;
use paxos_store::Required;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a diagnosis is reused for other callers.
const DIAGNOSIS_CACHE_TIME: Duration = Duration::from_millis(500);

impl Monitor {
    /// Queries all members and diagnoses the cluster. Needs no quorum. `encode_status` encodes this
    /// node's own status as JSON.
    pub(crate) async fn diagnose(
        self: &Arc<Self>,
        context: &Context<'_>,
        encode_status: fn(NodeStatus) -> Value,
    ) -> Result<Arc<Diagnosis>, Error> {
        self.auth.authorize(context, &Required::Health, Consistency::Local).await?;
        let late = |_| Error::read_failed("timed out querying the other nodes for the cluster diagnosis");
        let mut latest =
            timeout_at(context.deadline, self.latest_diagnosis.clone().lock_owned()).await.map_err(late)?;
        // Limit the wait, so that an unresponsive member does not use up the caller's time.
        let allowance = self.node.timeouts().request(0).min((context.deadline - Instant::now()) / 2);
        let monitor = self.clone();
        // The task keeps the lock if the caller gives up, so that only one round of queries to the
        // members runs at a time.
        let round = host::spawn(async move {
            if let Some(cached) = latest.as_ref().filter(|cached| cached.made_at.elapsed() < DIAGNOSIS_CACHE_TIME) {
                return cached.diagnosis.clone();
            }
            let diagnosis =
                Arc::new(Diagnosis::from_answers(monitor.query_member_statuses(encode_status, allowance).await));
            latest.insert(CachedDiagnosis { made_at: Instant::now(), diagnosis }).diagnosis.clone()
        });
        let diagnosis = timeout_at(context.deadline, round).await.map_err(late)?;
        self.auth.authorize(context, &Required::Health, Consistency::Local).await?;
        diagnosis.map_err(|_| Error::read_failed("the task that diagnoses the cluster ended without a result"))
    }

    async fn query_member_statuses(&self, encode_status: fn(NodeStatus) -> Value, allowance: Duration) -> Vec<Answer> {
        // Until this node has applied the log entries that create the users, it accepts callers
        // that its peers would deny. It must not fetch the peers' statuses for such callers, so it
        // sends the invalid token "none". If it sent no token, the peers would authenticate this
        // node by its certificate, and answer.
        let users = self.auth.local_users().filter(|users| users.are_enforced());
        let token = Some(users.map_or("none".into(), |users| peer_token(users.secret())));
        let mut members = self.node.members.all();
        let mut asked = Vec::new();
        let address = members.remove(&self.node.about.node).map_or("this address".into(), |own| own.store);
        let asker = PeerClient { tls: self.node.deployment.tls.clone(), token, allowance };
        // Query no peers if this node was removed or is fenced (barred from voting and serving
        // clients), because they would not accept it.
        for (node, member) in members.into_iter().filter(|_| !self.is_removed_or_fenced()) {
            let asker = asker.clone();
            let address = member.store.clone();
            let status = host::spawn_blocking(move || peer_client::ask(&address, diagnosis::STATUS_PATH, &asker));
            asked.push((node, member.store, status));
        }
        let read_status = self.collect_local_status(true).await;
        let status = Ok(encode_status(read_status()));
        let mut answers = vec![Answer { node: Some(self.node.about.node), address, status }];
        for (node, address, status) in asked {
            let status = status
                .await
                .unwrap_or_else(|_| Err("the task that queries this node's status ended without a result".into()));
            answers.push(Answer { node: Some(node), address, status });
        }
        answers
    }
}
