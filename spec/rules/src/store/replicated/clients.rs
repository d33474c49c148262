//! Sends clients' requests as the service does, and checks their answers.

use super::action::{Ask, Loss};
use super::checker::{
    OUTDATED, OVERLAPPED, PERMISSIONS, READ_DENIED, REPLY_KEPT, REPLY_WITHHELD, REVISIONS, SERIALIZABLE, WRITE_DENIED,
};
use super::leases::{LEASE, TTL_MS};
use super::serial::ClientResult;
use super::world::World;
use crate::collections::VecMap;
use paxos_consensus::kv;
use paxos_consensus::node::ClientAnswer;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Act, Done, OperationId, Outcome, Request, SessionId};
use paxos_consensus::replica::settings::Settings;
use paxos_store::lease_driver::Purpose;
use paxos_store::{
    Answer, Call, Caller, Command, Compare, Delete, FirstToken, KeyRange, Maintenance, Mvcc, Operation, Permission,
    Put, Query, Range, Read, Relation, Reply, Returned, Revision, Target, TokenChange, Txn, UserChange,
};
use std::sync::Arc;

/// The name of the user, and the hash of the user's token.
const USER: &str = "user";
/// The name of the administrator, and the hash of the administrator's token.
const ADMIN: &str = "admin";

pub(super) fn user() -> Caller {
    Caller::Token(USER.into())
}

fn is_of_user(command: &Command) -> bool {
    match command {
        Command::Call(call) => call.caller == user(),
        other => matches!(other, Command::Write { .. }),
    }
}

/// What a request waits for.
#[derive(Clone, Debug, Hash)]
enum Awaited {
    /// The result of an operation other than a command.
    Act,
    /// The reply to the command with this sequence number.
    Reply(u64),
    /// A linearizable read, after which the reply that the session has cached may be shown.
    Confirmation(u64, Arc<Returned>),
    /// A linearizable read, after which the watchers resume.
    Watch,
    Range,
    LocalRange,
}

/// A request that has not been answered yet.
#[derive(Clone, Debug, Hash)]
struct Pending {
    host: usize,
    awaited: Awaited,
    /// The first slot that no host had applied when the request began.
    began: Slot,
    /// The first slot that its own host had not applied when the request began.
    began_at_host: Slot,
    /// The lowest revision that the answer may show.
    floor: Revision,
    /// What the host's lease driver has sent the request for, if no client has sent it.
    purpose: Option<Purpose>,
}

/// All clients. They share one session, and acknowledge nothing in it.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Clients {
    session: Option<SessionId>,
    /// The commands that were sent, in order. Sequence numbers begin at 1.
    commands: Vec<SentCommand>,
    /// The number of requests that were sent.
    requests: u64,
    /// The highest number of a request that was answered.
    answered: u64,
    pending: VecMap<u64, Pending>,
    /// The highest revision of any answer.
    revision: Revision,
    /// The highest revision that a range has shown at each host.
    revisions: VecMap<usize, Revision>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct SentCommand {
    pub(super) command: Command,
    /// The time of the first attempt, on the checker's clock.
    pub(super) sent_at_ms: u64,
}

impl Clients {
    pub(super) fn disconnect(&mut self, host: usize) {
        self.pending.retain(|_, pending| pending.host != host);
    }

    pub(super) fn command(&self, sequence: u64) -> &SentCommand {
        &self.commands[sequence as usize - 1]
    }

    pub(super) fn last_sequence(&self) -> u64 {
        self.commands.len() as u64
    }
}

fn range() -> Query {
    Query::Read(Arc::new((user(), Read::Range(Range::of(KeyRange::all())))))
}

fn call(request: paxos_store::Request) -> Command {
    Call::new(user(), request).into()
}

fn change_user(change: UserChange) -> Command {
    Call::new(Caller::Token(ADMIN.into()), paxos_store::Request::Users { change, takes_certificates: false }).into()
}

fn set_permissions(permissions: Vec<Permission>) -> Command {
    let token = TokenChange::KeepOr(USER.into());
    change_user(UserChange::Set { name: USER.into(), permissions: Some(permissions), token })
}

fn put(key: &str, value: &str, lease: paxos_store::LeaseId) -> Operation {
    Operation::Put(Put { key: key.into(), value: value.into(), lease, ..Put::default() })
}

fn txn(operations: Vec<Operation>) -> Command {
    call(paxos_store::Request::Txn(Txn::of(operations)))
}

/// See [`Ask::Txn`].
fn conditional(value: &str) -> Command {
    let a = KeyRange::one("a".into());
    let read = Operation::Range(Range::of(KeyRange::all()).into());
    call(paxos_store::Request::Txn(Txn {
        compares: vec![Compare { keys: a.clone(), relation: Relation::Greater, target: Target::Version(0) }],
        success: vec![Operation::Delete(Delete { keys: a, previous: false }), read.clone(), put("b", value, 0)],
        failure: vec![read, put("a", value, 0), put("b", value, 0)],
    }))
}

impl World {
    /// Sends a request to `host`. No two commands write the same value.
    pub(super) fn ask(&mut self, host: usize, ask: Ask) {
        let value = &(self.clients.commands.len() + 1).to_string();
        let command = match ask {
            Ask::Session => return self.send_act(host, Some(Act::OpenSession)),
            Ask::Raise(level) => return self.send_act(host, self.raise(host, level)),
            Ask::Learner(learner) => return self.send_act(host, self.make_learner(host, learner)),
            Ask::Range => return self.send(host, Awaited::Range, self.clients.revision, Request::Read(range())),
            Ask::Watch => return self.send(host, Awaited::Watch, 0, Request::Read(range())),
            Ask::LocalRange => {
                let floor = self.clients.revisions.get(&host).copied().unwrap_or(0);
                return self.send(host, Awaited::LocalRange, floor, Request::LocalRead(range()));
            }
            Ask::Retry => return self.retry(host),
            Ask::Txn => conditional(value),
            Ask::Put(key) => txn(vec![put(key, value, 0)]),
            Ask::PutLeased => txn(vec![put("a", value, LEASE), put("b", value, LEASE)]),
            Ask::UnmigratedWrite => {
                let put = kv::Put { key: "a".into(), val: value.as_str().into(), ver: None };
                Command::Write { puts: vec![put], atomic: true }
            }
            Ask::Compact => call(paxos_store::Request::Compact(self.checker.latest().revision)),
            Ask::Grant => call(paxos_store::Request::Grant { id: LEASE, ttl: TTL_MS as i64 / 1000 }),
            Ask::Renew => call(paxos_store::Request::Renew(vec![LEASE])),
            Ask::Revoke => call(paxos_store::Request::Revoke(LEASE)),
            Ask::Enforce => {
                let [number, name, hash, secret] = [ADMIN; 4].map(Arc::from);
                Maintenance::FirstToken(FirstToken { node: 0, number, name, hash, secret, enforce: true }).into()
            }
            Ask::Permit => set_permissions(vec![Permission::Write("".into())]),
            Ask::Forbid => set_permissions(Vec::new()),
            Ask::RemoveUser => change_user(UserChange::Remove(USER.into())),
        };
        self.submit(host, command, None);
    }

    /// Whether `host` would answer a linearizable read while it reaches no other host.
    pub(super) fn reads_alone(&self, host: usize) -> bool {
        let mut trial = self.clone();
        trial.ask(host, Ask::Range);
        trial.deliver("", Loss::Nothing);
        !trial.clients.pending.contains_key(&(self.clients.requests + 1))
    }

    /// See [`Ask::Retry`].
    fn retry(&mut self, host: usize) {
        let Some(last) = self.clients.commands.iter().rposition(|sent| is_of_user(&sent.command)) else { return };
        let command = match &self.clients.commands[last].command {
            Command::Write { puts, .. } if self.store(host).unmigrated().is_none() => {
                txn(puts.iter().map(|old| put(&old.key, &old.val, 0)).collect())
            }
            same => same.clone(),
        };
        // The reply may be that of the first attempt, with its revision.
        self.send_command(host, last as u64 + 1, command, 0, None);
    }

    /// Sends a command under a new operation id.
    pub(super) fn submit(&mut self, host: usize, command: Command, purpose: Option<Purpose>) {
        self.clients.commands.push(SentCommand { command: command.clone(), sent_at_ms: self.checker.now });
        self.send_command(host, self.clients.commands.len() as u64, command, self.clients.revision, purpose);
    }

    /// Sends one attempt at the command with this sequence number. A call uses its request number
    /// as its attempt number.
    fn send_command(
        &mut self,
        host: usize,
        sequence: u64,
        mut command: Command,
        floor: Revision,
        purpose: Option<Purpose>,
    ) {
        if let Command::Call(call) = &mut command {
            Arc::make_mut(call).attempt = self.clients.requests + 1;
        }
        let id = OperationId { session: self.clients.session.expect("the script opens a session"), sequence };
        let request = Request::Write { session: Some((id, 1)), act: Act::Apply(command) };
        self.send_pending(Pending { purpose, ..self.pending(host, Awaited::Reply(sequence), floor) }, request);
    }

    fn raise(&self, host: usize, level: u32) -> Option<Act<Command>> {
        let replica = self.replica(host);
        let settings = match level {
            // With this horizon, a change of members takes few slots.
            1 => Settings { horizon: 1, ..Settings::of_file(replica.configurations.at(0), &replica.options) },
            _ => Settings { level, ..self.state(host).executor.settings.as_deref()?.clone() },
        };
        Some(Act::RaiseLevel(settings.into()))
    }

    fn make_learner(&self, host: usize, learner: usize) -> Option<Act<Command>> {
        let settings = self.state(host).executor.settings.as_ref()?;
        let members = settings.latest().members.update(learner.into(), Role::Learner).into_iter().collect();
        Some(Act::ChangeMembers { based_on: settings.since, members })
    }

    fn send_act(&mut self, host: usize, act: Option<Act<Command>>) {
        if let Some(act) = act {
            self.send(host, Awaited::Act, 0, Request::Write { session: None, act });
        }
    }

    fn send(&mut self, host: usize, awaited: Awaited, floor: Revision, request: Request<Command, Query>) {
        self.send_pending(self.pending(host, awaited, floor), request);
    }

    fn pending(&self, host: usize, awaited: Awaited, floor: Revision) -> Pending {
        Pending {
            host,
            awaited,
            began: self.checker.decided(),
            began_at_host: self.applied(host),
            floor,
            purpose: None,
        }
    }

    /// Sends a request. Deadlines never expire: a request ends with its answer, or with a crash of
    /// its host.
    fn send_pending(&mut self, pending: Pending, request: Request<Command, Query>) {
        self.clients.requests += 1;
        let number = self.clients.requests;
        let host = pending.host;
        self.clients.pending.insert(number, pending);
        self.cluster.hosts[host].last_request = number - 1;
        self.at_host(host, |cluster| cluster.submit(host, request, None));
    }

    pub(super) fn take_answer(&mut self, number: u64, answer: ClientAnswer<Mvcc>) {
        let pending = self.clients.pending.remove(&number).expect("a request is answered once");
        if let Some(purpose) = pending.purpose {
            self.cluster.hosts[pending.host].leases.on_answer(purpose, &answer);
        }
        let ClientAnswer::Outcome(outcome) = answer else { return };
        self.witness(OVERLAPPED, number < self.clients.answered);
        self.clients.answered = self.clients.answered.max(number);
        match (pending.awaited.clone(), outcome) {
            (Awaited::Act, Outcome::Done(Done::Opened(session))) => self.clients.session = Some(session),
            (Awaited::Reply(sequence), Outcome::Done(Done::Applied(Reply::Returned(cached))))
                if matches!(self.clients.command(sequence).command, Command::Call(_) | Command::Write { .. })
                    && cached.is_from_other_attempt(number) =>
            {
                let awaited = Awaited::Confirmation(sequence, cached);
                self.send_pending(Pending { awaited, ..pending }, Request::Read(range()));
            }
            (Awaited::Reply(sequence), Outcome::Done(Done::Applied(reply))) => {
                self.check_reply(&pending, sequence, &ClientResult::of_reply(&reply));
            }
            (Awaited::Confirmation(sequence, cached), Outcome::Answer { .. }) => {
                let may_show = self.store(pending.host).may_show(&user(), &cached).is_ok();
                self.witness(if may_show { REPLY_KEPT } else { REPLY_WITHHELD }, cached.result.is_ok());
                self.check_reply(
                    &pending,
                    sequence,
                    &if may_show { ClientResult::of(&cached) } else { ClientResult::Denied },
                );
            }
            (Awaited::Watch, Outcome::Answer { .. }) => {
                self.resume(pending.host);
                self.watchers.iter_mut().for_each(|watcher| watcher.began = pending.began);
            }
            (Awaited::Range | Awaited::LocalRange, Outcome::Answer { answer: Answer::Returned(returned), .. }) => {
                self.check_range(&pending, &ClientResult::of(&returned));
            }
            // A retry at the same host supersedes the first attempt.
            (Awaited::Act, _) | (Awaited::Reply(_), Outcome::Unknown(_)) => {}
            (awaited, outcome) => panic!("{outcome:?} does not answer a request that awaits {awaited:?}"),
        }
    }

    fn check_reply(&mut self, pending: &Pending, sequence: u64, shown: &ClientResult) {
        let host = pending.host;
        let done = self.checker.done.get(&sequence).cloned();
        if is_of_user(&self.clients.command(sequence).command) {
            self.check_permission(pending.began, *shown == ClientResult::Denied);
        }
        self.witness(WRITE_DENIED, done == Some(ClientResult::Denied));
        if *shown == ClientResult::Outdated {
            let is_news = self.checker.outdated.get(&sequence).is_some_and(|slot| *slot >= pending.began_at_host);
            let why =
                || format!("host {host} calls command {sequence} outdated, and has applied no such attempt since");
            self.findings.require(OUTDATED, is_news, why);
        } else {
            let is_withheld =
                *shown == ClientResult::Denied && self.checker.since(pending.began).any(|then| !then.is_allowed);
            let result = || done.as_ref().map_or("none so far".into(), ClientResult::to_string);
            let why = || format!("host {host} answers {shown} to command {sequence}, whose result is {}", result());
            let is_transaction = matches!(shown, ClientResult::Result { .. })
                && matches!(
                    &self.clients.command(sequence).command,
                    Command::Call(call) if matches!(call.request, paxos_store::Request::Txn(_))
                );
            let holds = is_withheld || done.as_ref() == Some(shown);
            self.findings.require_at_event(SERIALIZABLE, is_transaction, holds, why);
        }
        self.check_revision(pending, shown);
        self.delegated.note_answer(sequence, shown);
        self.findings.answers.push(format!("host {host} answers command {sequence}: {shown}"));
    }

    fn check_range(&mut self, pending: &Pending, shown: &ClientResult) {
        let host = pending.host;
        let began = if matches!(pending.awaited, Awaited::Range) { pending.began } else { 0 };
        self.check_permission(began, *shown == ClientResult::Denied);
        self.witness(READ_DENIED, *shown == ClientResult::Denied);
        let why = || format!("host {host} shows {shown}, which the store has not had since slot {began}");
        let has_been = self.checker.since(began).any(|then| then.range() == *shown);
        let follows_write = matches!(shown, ClientResult::Result { .. }) && self.checker.latest().revision > 1;
        self.findings.require_at_event(SERIALIZABLE, follows_write, has_been, why);
        self.check_revision(pending, shown);
        if let ClientResult::Result { revision, .. } = shown {
            let highest = self.clients.revisions.get_or_insert_with(host, Default::default);
            *highest = (*highest).max(*revision);
        }
        self.findings.answers.push(format!("host {host} answers a range: {shown}"));
    }

    /// Checks that the user's request is denied if no state since slot `began` allows it.
    pub(super) fn check_permission(&mut self, began: Slot, is_denied: bool) {
        if self.checker.since(began).all(|then| !then.is_allowed) {
            let why = || format!("the user is answered, and has had no permission since slot {began}");
            self.findings.require(PERMISSIONS, is_denied, why);
        }
    }

    fn check_revision(&mut self, Pending { host, floor, .. }: &Pending, shown: &ClientResult) {
        if let ClientResult::Result { revision, .. } = shown {
            let why = || format!("host {host} answers with revision {revision}, after revision {floor} was shown");
            self.findings.require(REVISIONS, revision >= floor, why);
            self.clients.revision = self.clients.revision.max(*revision);
        }
    }
}
