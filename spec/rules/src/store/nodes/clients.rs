//! Sends requests to nodes, and checks their answers against the chosen log.

use super::cluster::{Cluster, Detail};
use super::disk::VALUE_BYTES;
use super::host::Host;
use super::step::Ask;
use super::witness;
use crate::store::standalone::requests::{call_by, first_token, set_user};
use paxos_consensus::identity::Participation;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::node::{AdmittedRequest, ClientAnswer};
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::message::{Act, Done, Entry, Operation, OperationId, Outcome, Refusal, Request};
use paxos_store::lease_driver::Purpose;
use paxos_store::{
    Call, Caller, Command, Error, KeyRange, LeaseId, Mvcc, Query, Read, Reply, TokenChange, WithLease, Write,
};
use std::collections::BTreeSet;

const USER_TOKEN: &str = "t";
const ADMIN_TOKEN: &str = "r";
pub(super) const TIMEOUT_MS: u32 = 3000;
/// How many writes of its session a client may still repeat.
const UNACKNOWLEDGED_WRITES: u64 = 2;
/// A value begins with the number of its put, in this many digits.
const NUMBER_DIGITS: usize = 8;

pub(super) type StoreRequest = Request<Command, Query>;

/// A request that is not answered yet.
#[derive(Clone, Debug, Hash)]
pub(super) struct Waiting {
    request: StoreRequest,
    /// `None` if a client waits, and not the lease driver.
    purpose: Option<Purpose>,
    /// The number of slots that the answer to a read must include.
    floor: Slot,
    /// Whether the node was fenced when it got the request.
    was_excluded: bool,
    pub(super) sent_at: u64,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Clients {
    last_put: u64,
    chosen_puts: BTreeSet<u64>,
    refused_puts: BTreeSet<u64>,
    /// The puts that were sent more than once. A refusal says nothing of their other attempts.
    repeated_puts: BTreeSet<u64>,
    applied_puts: BTreeSet<u64>,
    /// The last operation in the session that a client has opened last, and its request.
    last_in_session: Option<(OperationId, Option<StoreRequest>)>,
    /// For each node, the most slots that one of its answers to a read has included.
    shown: Vec<Slot>,
    /// For each node, the number of the latest request of a client that it has carried out.
    pub(super) last_done: Vec<u64>,
}

impl Clients {
    pub(super) fn new(nodes: usize) -> Clients {
        Clients {
            last_put: 0,
            chosen_puts: BTreeSet::new(),
            refused_puts: BTreeSet::new(),
            repeated_puts: BTreeSet::new(),
            applied_puts: BTreeSet::new(),
            last_in_session: None,
            shown: vec![0; nodes],
            last_done: vec![0; nodes],
        }
    }
}

fn number_of_value(value: &[u8]) -> Option<u64> {
    str::from_utf8(value.get(..NUMBER_DIGITS)?).ok()?.parse().ok()
}

fn number_of_act(act: &Act<Command>) -> Option<u64> {
    let Act::Apply(Command::Call(call)) = act else { return None };
    let paxos_store::Request::Write(write) = &call.request else { return None };
    number_of_value(&write.value)
}

fn number_of_request(request: &StoreRequest) -> Option<u64> {
    if let Request::Write { act, .. } = request { number_of_act(act) } else { None }
}

/// Returns the number of the put in `operation`, or `None` for any other operation.
pub(super) fn put_number(operation: &Operation<Command>) -> Option<u64> {
    if let Operation::InSession { act, .. } = operation { number_of_act(act) } else { None }
}

fn describe(answer: &ClientAnswer<Mvcc>) -> &'static str {
    match answer {
        ClientAnswer::Full => "refused for lack of space",
        ClientAnswer::Outcome(Outcome::Refused(_)) => "refused",
        ClientAnswer::Interrupted | ClientAnswer::Outcome(Outcome::Unknown(_)) => "the outcome is unknown",
        ClientAnswer::Outcome(Outcome::Done(_) | Outcome::Passed { .. } | Outcome::Answer { .. }) => "done",
    }
}

impl Cluster {
    pub(super) fn user(&self) -> Caller {
        let has_users = self.chosen.latest().machine.users().are_enforced();
        if has_users { Caller::Token(USER_TOKEN.into()) } else { Caller::Anonymous }
    }

    pub(super) fn request_of_user(&self, request: paxos_store::Request) -> StoreRequest {
        Request::Write { session: None, act: Act::Apply(Call::new(self.user(), request).into()) }
    }

    fn put(&mut self, key: &str, lease: LeaseId) -> StoreRequest {
        self.clients.last_put += 1;
        let value = format!("{:0NUMBER_DIGITS$}{}", self.clients.last_put, "v".repeat(VALUE_BYTES - NUMBER_DIGITS));
        let lease = if lease == 0 { WithLease::None } else { WithLease::Existing(lease) };
        let write = Write { key: key.into(), value: value.as_str().into(), lease, ..Write::default() };
        self.request_of_user(paxos_store::Request::Write(write))
    }

    pub(super) fn ask(&mut self, at: usize, ask: &Ask) {
        let query = |key: &str| Query::Read((self.user(), Read::Get(key.into())).into());
        let of_admin = |act| Request::Write { session: None, act };
        let request = match *ask {
            Ask::Put(key, lease) => self.put(key, lease),
            Ask::PutNewKey => self.put(&format!("k{}", self.clients.last_put), 0),
            Ask::OpenSession => Request::Write { session: None, act: Act::OpenSession },
            Ask::PutInSession(key) => {
                let Some((last, _)) = self.clients.last_in_session else { return };
                let id = OperationId { sequence: last.sequence + 1, ..last };
                let mut request = self.put(key, 0);
                if let Request::Write { session, .. } = &mut request {
                    *session = Some((id, id.sequence.saturating_sub(UNACKNOWLEDGED_WRITES)));
                }
                self.clients.last_in_session = Some((id, Some(request.clone())));
                request
            }
            Ask::Retry => {
                let Some((_, Some(request))) = self.clients.last_in_session.clone() else { return };
                self.clients.repeated_puts.extend(number_of_request(&request));
                request
            }
            Ask::Delete(key) => {
                self.request_of_user(paxos_store::Request::Write(Write { key: key.into(), ..Write::default() }))
            }
            Ask::Read(key) => Request::Read(query(key)),
            Ask::LocalRead(key) => Request::LocalRead(query(key)),
            // An ID always has the same TTL, so a new lease with that ID keeps the old one's
            // promise.
            Ask::Grant(id) => self.request_of_user(paxos_store::Request::Grant { id, ttl: 2 + id % 2 }),
            Ask::Renew(ref leases) => return self.renew(at, leases),
            Ask::Revoke(id) => self.request_of_user(paxos_store::Request::Revoke(id)),
            Ask::EnforcePermissions => of_admin(Act::Apply(first_token("one", true))),
            Ask::Permit(may_write) => {
                let permission = if may_write { "write:k" } else { "read:k" };
                let change = set_user("user", &[permission], TokenChange::KeepOr(USER_TOKEN.into()));
                of_admin(Act::Apply(call_by(ADMIN_TOKEN, change)))
            }
            Ask::SetRole(node, role) => {
                let Some(settings) = &self.chosen.latest().settings else { return };
                let members = settings.latest().members.iter();
                let members = members.map(|(id, present)| (*id, if *id == node.into() { role } else { *present }));
                of_admin(Act::ChangeMembers { based_on: settings.since, members: members.collect() })
            }
        };
        self.submit(at, request, None);
    }

    pub(in crate::store) fn submit(&mut self, at: usize, request: StoreRequest, purpose: Option<Purpose>) {
        let is_local = matches!(request, Request::LocalRead(_) | Request::LocalBarrier);
        let floor = if is_local { self.clients.shown[at] } else { self.chosen.latest().applied };
        let Host { node, environment, waiting, last_request, .. } = &mut self.hosts[at];
        *last_request += 1;
        let number = *last_request;
        let was_excluded = node.participation() == Participation::Excluded;
        waiting.insert(number, Waiting { request: request.clone(), purpose, floor, was_excluded, sent_at: self.now });
        let lacks_memory = environment.measured.is_some_and(|measured| measured.lacks_memory);
        let answer =
            node.on_request(AdmittedRequest { number, timeout_ms: TIMEOUT_MS, request }, lacks_memory, environment);
        let has_space = node.free_bytes() > 2 * VALUE_BYTES as u64 && !lacks_memory;
        let has_restarted = !node.state().gateway.current;
        let must_answer = is_local && self.hosts[at].has_served_reads;
        self.require(!must_answer || answer.is_some(), || format!("a local read at node {at} waits for its disk"));
        self.check_steps(at);
        if let Some(answer) = answer {
            self.witness(witness::VALUE_REFUSED, answer == ClientAnswer::Full && has_space);
            let is_read = matches!(answer, ClientAnswer::Outcome(Outcome::Answer { .. }));
            self.witness(witness::RETAINED_READ, is_read && has_restarted);
            self.take_answer(at, number, &answer);
        }
    }

    /// Checks the answer of node `at` to its request `number`. A request is answered only once.
    pub(super) fn take_answer(&mut self, at: usize, number: u64, answer: &ClientAnswer<Mvcc>) {
        let Some(waiting) = self.hosts[at].waiting.remove(&number) else { return };
        self.answers.iter_mut().for_each(|answers| answers.push((at, number, answer.clone())));
        if self.setup.detail != Detail::Nothing {
            self.findings.answers.push(format!("node {at} answers request {number}: {}", describe(answer)));
        }
        let put = number_of_request(&waiting.request);
        let is_chosen = put.is_some_and(|put| self.clients.chosen_puts.contains(&put));
        let is_done = match answer {
            ClientAnswer::Full | ClientAnswer::Outcome(Outcome::Refused(Refusal::Busy | Refusal::Deadline)) => {
                let is_repeated = put.is_some_and(|put| self.clients.repeated_puts.contains(&put));
                self.require(!is_chosen || is_repeated, || format!("node {at} refuses a put that is in the log"));
                self.clients.refused_puts.extend(put);
                false
            }
            // Such a put may be in the log, where it has no effect.
            ClientAnswer::Outcome(Outcome::Refused(Refusal::SessionExpired)) => false,
            ClientAnswer::Interrupted | ClientAnswer::Outcome(Outcome::Unknown(_)) => false,
            ClientAnswer::Outcome(Outcome::Done(done)) => {
                self.require(put.is_none() || is_chosen, || format!("node {at} answers a put that is not in the log"));
                let is_denied =
                    matches!(done, Done::Applied(Reply::Returned(it)) if matches!(it.result, Err(Error::Denied(..))));
                self.witness(witness::DENIED, is_denied);
                if let Done::Opened(session) = *done {
                    self.clients.last_in_session = Some((OperationId { session, sequence: 0 }, None));
                }
                true
            }
            ClientAnswer::Outcome(Outcome::Passed { applied }) => {
                self.check_age_of_read(at, &waiting, *applied);
                true
            }
            ClientAnswer::Outcome(Outcome::Answer { applied, answer }) => {
                self.check_age_of_read(at, &waiting, *applied);
                let state = self.chosen.since(*applied).first();
                let is_right = matches!((&waiting.request, state), (Request::Read(query) | Request::LocalRead(query), Some(state))
                    if state.machine.query(query) == *answer);
                self.require(is_right, || format!("node {at} answers a read with what slot {applied} does not have"));
                true
            }
        };
        self.require(!(is_done && waiting.was_excluded), || format!("node {at} is fenced, and serves a request"));
        match waiting.purpose {
            Some(purpose) => self.hosts[at].leases.on_answer(purpose, answer),
            None if is_done => self.clients.last_done[at] = number,
            None => {}
        }
    }

    fn check_age_of_read(&mut self, at: usize, &Waiting { floor, .. }: &Waiting, applied: Slot) {
        self.require(applied >= floor, || format!("a read at node {at} must see {floor} slots, and sees {applied}"));
        self.clients.shown[at] = self.clients.shown[at].max(applied);
        self.hosts[at].has_served_reads = true;
    }

    /// Follows the puts through an entry that a node has just applied for the first time.
    pub(super) fn check_chosen_puts(&mut self, entry: &Entry<Command>, before: &Mvcc, after: &Mvcc) {
        for put in entry.operations().iter().filter_map(put_number) {
            let is_refused = self.clients.refused_puts.contains(&put) && !self.clients.repeated_puts.contains(&put);
            self.require(!is_refused, || "a put that was refused is in the log".into());
            let is_again = !self.clients.chosen_puts.insert(put);
            self.witness(witness::CHOSEN_TWICE, is_again);
        }
        let all = KeyRange::all();
        let written = after.records(&all).filter(|record| record.mod_revision > before.revision());
        for put in Vec::from_iter(written.filter_map(|record| number_of_value(&record.value))) {
            let is_first = self.clients.applied_puts.insert(put);
            self.require(is_first, || "a put is applied twice".into());
        }
    }
}
