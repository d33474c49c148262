//! Collects this node's vitals and its peers' statuses for a [diagnosis](super::diagnosis).
//!
//! A node asks its peers in its own name, which allows what `health` does. So the caller's token
//! goes nowhere else, and all callers can share one round of questions.

use super::context::{Consistency, Context};
use super::diagnosis::status::{Expiry, Traffic, Vitals};
use super::diagnosis::{self, Answer, Diagnosis};
use super::error::Error;
use super::state::Service;
use super::status::NodeStatus;
use paxos_model::mvcc::{Mvcc, Required};
use paxos_model::replica::message::Request;
use paxos_runtime::cluster::questions::{self, Asker};
use paxos_runtime::machine::Hosted;
use paxos_runtime::machine::users::token_of_nodes;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a diagnosis is given to further callers.
const SHARED_FOR: Duration = Duration::from_millis(500);
/// How long a request waits for the probe of an idle disk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

type Dated = (Instant, Arc<Diagnosis>);

#[derive(Default)]
pub(super) struct Survey {
    latest: Arc<Mutex<Option<Dated>>>,
    requests: AtomicU64,
    failed: AtomicU64,
    microseconds: AtomicU64,
}

impl Service {
    /// Counts a request for data that took `time`. `outcome` is the label of the metrics.
    pub(crate) fn count_request(&self, outcome: &str, time: Duration) {
        self.survey.requests.fetch_add(1, Relaxed);
        self.survey.microseconds.fetch_add(time.as_micros() as u64, Relaxed);
        if matches!(outcome, "refused" | "unknown" | "error") {
            self.survey.failed.fetch_add(1, Relaxed);
        }
    }

    /// Gives an idle node something to measure: syncs, and at the leader a round of heartbeats.
    pub(super) async fn exercise(&self) {
        if self.status.borrow().role == "leader" {
            // Nobody needs the answer, and a full queue has other reads.
            drop(self.node.queue(Request::Read(Mvcc::probe()), PROBE_TIMEOUT.as_millis() as u32));
            self.node.ring();
        }
        let (vitals, about) = (self.node.vitals(), self.about.clone());
        // The vitals tell of a probe that is late.
        let _ = timeout(PROBE_TIMEOUT, spawn_blocking(move || vitals.probe_if_idle(&about.data))).await;
    }

    pub(super) fn vitals(&self) -> Vitals {
        let tls = self.tls.as_ref();
        Vitals {
            reading: self.node.vitals().read(),
            connected: self.versions.levels().into_keys().collect(),
            certificate: tls.and_then(|tls| tls.first_expiry()).map(|(days, file)| Expiry { days, file: file.into() }),
            exposed: self.is_exposed,
            tls: tls.is_some_and(|tls| tls.is_required()),
            users: self.local_users().is_some_and(|users| users.are_enforced()),
            traffic: Traffic {
                uptime_ms: self.about.started.elapsed().as_millis() as u64,
                requests: self.survey.requests.load(Relaxed),
                failed: self.survey.failed.load(Relaxed),
                microseconds: self.survey.microseconds.load(Relaxed),
            },
        }
    }

    /// Asks all members, and needs no quorum. `as_answer` encodes this node's own status.
    pub(crate) async fn diagnose(
        &self,
        context: &Context<'_>,
        as_answer: fn(NodeStatus) -> Value,
    ) -> Result<Arc<Diagnosis>, Error> {
        self.authorize(context, &Required::Health, Consistency::Local).await?;
        let late = |_| Error::read_failed("the other nodes were not asked in time");
        let mut latest = timeout_at(context.deadline, self.survey.latest.clone().lock_owned()).await.map_err(late)?;
        let service = self.clone();
        // The task keeps the lock if the caller gives up, so that rounds never pile up.
        let round = tokio::spawn(async move {
            if let Some((_, shared)) = latest.as_ref().filter(|(at, _)| at.elapsed() < SHARED_FOR) {
                return shared.clone();
            }
            let diagnosis = Arc::new(Diagnosis::of(service.ask_members(as_answer).await));
            latest.insert((Instant::now(), diagnosis)).1.clone()
        });
        let diagnosis = timeout_at(context.deadline, round).await.map_err(late)?;
        self.authorize(context, &Required::Health, Consistency::Local).await?;
        diagnosis.map_err(|_| Error::read_failed("the diagnosis was interrupted"))
    }

    async fn ask_members(&self, as_answer: fn(NodeStatus) -> Value) -> Vec<Answer> {
        // A node that has not learned of the users admits callers whom its peers would deny.
        // It sends an invalid token, so that those peers don't admit it by its certificate.
        let users = self.local_users().filter(|users| users.are_enforced());
        let token = Some(users.map_or("none".into(), |users| token_of_nodes(users.secret())));
        let (mut members, mut asked) = (self.members.all(), Vec::new());
        let address = members.remove(&self.about.node).map_or("this address".into(), |own| own.store);
        let asker = Asker { tls: self.tls.clone(), token };
        // A fenced or removed node is nobody to its peers.
        for (node, member) in members.into_iter().filter(|_| !self.is_excluded()) {
            let (asker, address) = (asker.clone(), member.store.clone());
            let status = spawn_blocking(move || diagnosis::ask(|path| questions::ask(&address, path, &asker)));
            asked.push((node, member.store, status));
        }
        let look = self.own_status(true).await;
        let status = Ok(as_answer(look()));
        let mut answers = vec![Answer { node: Some(self.about.node), address, status }];
        for (node, address, status) in asked {
            let status = status.await.unwrap_or_else(|_| Err("the question was interrupted".into()));
            answers.push(Answer { node: Some(node), address, status });
        }
        answers
    }
}
