//! A client of transactions, watches and leases. It sends each request to a random node, retries it
//! where that is safe, and records the outcome.

use super::users::Guest;
use super::{Workload, grpc, json};
use crate::checker::revisions::history::{Act, Op, Outcome, Request, Time, Txn, Val};
use crate::random::Random;
use crate::workload::grpc::{Call, Connections};
use crate::workload::http::{Attempt, HttpRequest, HttpResponse, Sender, Timeouts, client_timeout};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a client repeats a write before it gives up.
const RETRY_TIMEOUT: Time = 4_000_000;

pub(super) struct Client<'a> {
    pub(super) workload: &'a Workload<'a>,
    pub(super) number: u64,
    pub(super) random: Random,
    /// Sends as the administrator, if there are users.
    pub(super) sender: Sender,
    /// If set, requests are sent as this guest instead.
    pub(super) guest: Option<Arc<Guest>>,
    /// How long it waits for any answer, if not for as long as the node may take.
    pub(super) timeout: Option<Duration>,
    pub(super) grpc: Connections,
    count: u64,
    /// The administrator's session, and its last sequence number.
    session: Option<(String, u64)>,
}

fn writes(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Get { .. } => false,
        Op::Put { .. } | Op::Delete(_) => true,
        Op::Txn(nested) => writes(nested),
    })
}

impl<'a> Client<'a> {
    pub(super) fn new(workload: &'a Workload<'a>, number: u64) -> Client<'a> {
        let random = Random::new(workload.load.seed, 3000 + number);
        let sender = workload.load.sender();
        Client {
            workload,
            number,
            random,
            sender,
            guest: None,
            timeout: None,
            grpc: Connections::default(),
            count: 0,
            session: None,
        }
    }

    /// A number that no client has had before.
    pub(super) fn unique(&mut self) -> Val {
        self.count += 1;
        (self.number + 1) << 32 | self.count
    }

    /// Acts as the present guest with a probability of `chance` percent.
    pub(super) fn choose_user(&mut self, chance: u64) {
        self.guest = self.workload.guest().clone().filter(|_| self.random.percent(chance));
    }

    pub(super) fn user_sender(&self) -> &Sender {
        self.guest.as_ref().map_or(&self.sender, |guest| &guest.sender)
    }

    /// Whether nobody has begun to remove this client's permission.
    pub(super) fn is_allowed(&self) -> bool {
        self.guest.as_ref().is_none_or(|guest| guest.is_allowed.load(Ordering::SeqCst))
    }

    /// Headers that let a write be repeated: none, an idempotency key, or a session.
    async fn headers(&mut self) -> Vec<(&'static str, String)> {
        match self.random.below(3) {
            0 => Vec::new(),
            1 if self.guest.is_none() => {
                if self.session.is_none() {
                    let to = self.workload.load.http_addresses[self.workload.load.any(&mut self.random)];
                    if let Attempt::Answer(200, body) =
                        self.sender.send(to, HttpRequest::new("POST", "/session", ""), &[], 500).await
                    {
                        self.session = body["session"].as_str().map(|session| (session.to_owned(), 0));
                    }
                }
                let Some((session, sequence)) = &mut self.session else { return Vec::new() };
                *sequence += 1;
                vec![("paxos-session", session.clone()), ("paxos-sequence", sequence.to_string())]
            }
            _ => vec![("idempotency-key", self.unique().to_string())],
        }
    }

    /// Sends a request, and records it with its outcome.
    pub(super) async fn ask(&mut self, act: Act) -> Outcome {
        let load = self.workload.load;
        let is_write = match &act {
            Act::Txn(txn) => writes(txn),
            Act::Local(_) | Act::Lease(_) => false,
            Act::Compact(_) | Act::Grant { .. } | Act::Renew(_) | Act::Revoke(_) => true,
        };
        let begin = load.now();
        let (node, outcome) = match self.random.percent(load.grpc_percent) {
            true => self.ask_by_grpc(&act, is_write).await,
            false => self.ask_by_http(&act, is_write).await,
        };
        let user = self.guest.as_ref().map(|guest| guest.user);
        let request = Request { node, user, begin, end: load.now(), act, outcome: outcome.clone() };
        self.workload.highest_revision.fetch_max(request.revision().unwrap_or(0), Ordering::Relaxed);
        self.workload.history().requests.push(request);
        outcome
    }

    /// Whether a node may deny `act` to this client.
    fn may_be_denied(&self, act: &Act) -> bool {
        // A node that lags may not know a new user, and a local read does not wait.
        !self.is_allowed() || matches!(act, Act::Local(_))
    }

    /// Sends `act` once through etcd's API. Returns the node that was asked, and the outcome.
    async fn ask_by_grpc(&mut self, act: &Act, is_write: bool) -> (usize, Outcome) {
        let load = self.workload.load;
        let node = load.any(&mut self.random);
        let timeout_us = if is_write && self.random.percent(10) { 500..8000 } else { 200_000..3_000_000 };
        let timeout = self.timeout.unwrap_or(Duration::from_micros(self.random.within(timeout_us)));
        let (path, request) = grpc::request(act);
        let token = self.user_sender().token().map(str::to_owned);
        let call = Call { to: load.http_addresses[node], path, token: token.as_deref(), timeout };
        let answer = self.grpc.unary(call, request).await;
        let outcome = grpc::outcome(act, &answer).filter(|it| *it != Outcome::Denied || self.may_be_denied(act));
        let outcome = outcome.unwrap_or_else(|| {
            load.report_invalid_answer(format!("{path} with {act:?} at node {node}: {answer:?}"));
            Outcome::Unknown
        });
        (node, if outcome == Outcome::Unknown && !is_write { Outcome::Refused } else { outcome })
    }

    /// Sends `act` through the native API, repeatedly where that is safe. Returns the node that was
    /// asked last, and the outcome.
    async fn ask_by_http(&mut self, act: &Act, is_write: bool) -> (usize, Outcome) {
        let load = self.workload.load;
        // A renewal is never retried, because the TTL counts from the start of each attempt.
        let headers = if is_write && !matches!(act, Act::Renew(_)) { self.headers().await } else { Vec::new() };
        let json::HttpRequest { method, path, body } = json::request(act);
        let begin = load.now();
        let mut is_in_doubt = false;
        // A client that gives up at once leaves writes of unknown outcome also without a fault.
        let mut gives_up_early = is_write && self.random.percent(10);
        let (node, outcome) = loop {
            let node = load.any(&mut self.random);
            let ms = self.random.within(200..1500);
            let short_timeout = Duration::from_micros(self.random.within(500..8000));
            let wait = if std::mem::take(&mut gives_up_early) {
                short_timeout
            } else {
                self.timeout.unwrap_or(client_timeout(ms))
            };
            let sent = self
                .user_sender()
                .exchange(
                    load.http_addresses[node],
                    HttpRequest::new(method, &path, &body),
                    &headers,
                    Timeouts { server_ms: ms, client: wait },
                )
                .await;
            let outcome = match sent {
                Ok(HttpResponse { status, revision, body: answer }) => {
                    if answer["code"] == "session_lost" {
                        self.session = None;
                        break (node, Outcome::Unknown);
                    }
                    let may_be_denied = self.may_be_denied(act);
                    let outcome = json::outcome(act, status, revision, &answer);
                    outcome.filter(|outcome| *outcome != Outcome::Denied || may_be_denied).unwrap_or_else(|| {
                        load.report_invalid_answer(format!("{method} {path} {body} at node {node}: {status} {answer}"));
                        Outcome::Unknown
                    })
                }
                Err(Attempt::NotSent) => Outcome::Refused,
                Err(_) => Outcome::Unknown,
            };
            is_in_doubt |= outcome == Outcome::Unknown;
            let is_final = !matches!(outcome, Outcome::Refused | Outcome::Unknown);
            if is_final || headers.is_empty() || load.now() > begin + RETRY_TIMEOUT || self.workload.is_stopped() {
                break (node, outcome);
            }
            self.workload.think(5).await;
        };
        let outcome = match (act, outcome) {
            // An idempotency key does not keep the responses of a large answer.
            (Act::Txn(txn), Outcome::Done { response: Some(response), .. })
                if is_in_doubt
                    && response.responses.is_empty()
                    && !(if response.succeeded { &txn.success } else { &txn.failure }).is_empty() =>
            {
                Outcome::Unknown
            }
            (_, done @ Outcome::Done { .. }) => done,
            // A refusal says nothing of an earlier attempt.
            _ if is_in_doubt && is_write => Outcome::Unknown,
            _ if is_in_doubt => Outcome::Refused,
            (_, outcome) => outcome,
        };
        (node, outcome)
    }
}
