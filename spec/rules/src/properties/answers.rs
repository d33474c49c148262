//! Rules about the answers that a node gives to its clients.
//!
//! - `one-answer`: every request that a node receives is answered exactly once, unless the node
//!   crashes.
//! - `answers-fit`: every answer fits its request, and an outcome is called unknown only if the
//!   node cannot know it.
//!
//! Both rules check each step of a node. They look at the requests that are pending before and
//! after the step, and at the answers that it sends. They do not check whether an answer reaches
//! its client. `linearizable` checks that the answer is right for the system as a whole.

use super::audit::{AuditOf, Tagged};
use super::checked_machine::CheckedMachine;
use super::participants::{ItemOf, WantOf};
use super::record::RecordOf;
use super::seen::Seen;
use super::specified::Specified;
use crate::display;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::client_requests::{NodeSession, PendingWrite};
use paxos_consensus::replica::configuration::Configuration;
use paxos_consensus::replica::message::{
    Act, Done, Message, Operation, OperationId, OperationKey, Outcome, OutcomeOf, Refusal, Request, SessionId,
    Uncertainty,
};
use paxos_consensus::replica::{Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;

/// Reports a leader that leaves reads waiting. When its `Flush` timer fires, a leader must begin a
/// heartbeat round to confirm the waiting reads, unless a round is already under way. It must do so
/// even if it cannot propose anything.
pub fn reads_starve<S: CheckedMachine>(seen: &Seen<'_, S>, after: &State<S>) -> Option<String> {
    let Role::Leading(leader) = &after.role else { return None };
    let flushed = *seen.input == Input::Timeout(Timer::Flush);
    (flushed && !leader.reads.is_empty() && leader.rounds.is_empty())
        .then(|| format!("leads and has {} reads waiting, but begins no round for them", leader.reads.len()))
}

/// The requests that are pending at a node, each as the client and the client's request number.
fn waiting<S: CheckedMachine>(state: &State<S>) -> impl Iterator<Item = (Id, u64)> {
    let gateway = &state.gateway;
    let clients = gateway.writes.values().map(|write| write.client);
    clients.chain(gateway.reads.values().map(|read| read.client)).map(|client| (client.id, client.number))
}

/// Reports a request that the step loses or answers twice. Each request that was pending before the
/// step or arrived in it must either get one answer in the step or still be pending after it. Only
/// a crash may drop a request without an answer.
pub fn miscounted<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    let mut due: Vec<(Id, u64)> = if seen.is_restart() { Vec::new() } else { waiting(before).collect() };
    if let Some((client, Message::Request { number, .. })) = seen.delivered() {
        due.push((client, *number));
    }
    let replies = seen.sends.iter().filter_map(|(client, message)| match message {
        Message::Reply { number, .. } => Some((*client, *number)),
        _ => None,
    });
    let mut accounted: Vec<(Id, u64)> = waiting(after).chain(replies).collect();
    due.sort_unstable();
    accounted.sort_unstable();
    let count = |wanted: &(Id, u64), list: &[(Id, u64)]| list.iter().filter(|request| *request == wanted).count();
    let lost = due.iter().find(|request| count(request, &due) > count(request, &accounted));
    let extra = accounted.iter().find(|request| count(request, &accounted) > count(request, &due));
    let describe = |(client, number): &(Id, u64)| format!("request #{number} of client {}", usize::from(*client));
    lost.map(|request| format!("neither answers {} nor keeps it waiting", describe(request)))
        .or_else(|| extra.map(|request| format!("answers {}, or keeps it waiting, once too often", describe(request))))
}

/// Reports a node that keeps waiting for something that it knows to be done: a client's operation,
/// or the opening of its own session.
pub fn known<S: CheckedMachine>(node: Id, state: &State<S>) -> Option<String> {
    let gateway = &state.gateway;
    let executor = &state.executor;
    let done = |(id, by_node): &&(OperationId, bool)| {
        let session = executor.sessions.get(&id.session);
        session.is_some_and(|session| session.owner.is_some() == *by_node && session.done.contains_key(&id.sequence))
    };
    if let Some((id, _)) = gateway.named.keys().find(done) {
        return Some(format!("keeps a client waiting for operation {id:?}, which is done"));
    }
    let mine = gateway.incarnation.map(|incarnation| (node, incarnation));
    let open = executor.sessions.values().any(|session| session.owner.is_some() && session.owner == mine);
    (open && gateway.session == NodeSession::Opening).then(|| "waits for its own session, which is open".into())
}

/// Reports a node that keeps its own session, although it tells a client that this session has
/// ended. All its later writes would fail in the same way.
pub(crate) fn keeps_ended_session<S: CheckedMachine>(seen: &Seen<'_, S>) -> Option<String> {
    let NodeSession::Open(session, _) = seen.after.gateway.session else { return None };
    let gateway = &seen.before.gateway;
    let is_in_session = |client: Id, number: u64| {
        let named = gateway.named.iter().filter(|((id, by_node), _)| *by_node && id.session == session);
        named.map(|(_, write)| gateway.writes[write].client).any(|it| (it.id, it.number) == (client, number))
    };
    let reports_end = seen.sends.iter().any(|(client, message)| match message {
        Message::Reply {
            number,
            outcome: Outcome::Unknown(Uncertainty::SessionExpired) | Outcome::Refused(Refusal::SessionExpired),
        } => is_in_session(*client, *number),
        _ => false,
    });
    reports_end.then(|| "tells a client that the node's session has ended, but goes on using it".into())
}

/// Reports a request that is still pending after its deadline timer has fired.
pub fn overdue<S: CheckedMachine>(seen: &Seen<'_, S>, after: &State<S>) -> Option<String> {
    let Input::Timeout(Timer::Deadline(number)) = seen.input else { return None };
    let waits = after.gateway.writes.contains_key(number) || after.gateway.reads.contains_key(number);
    waits.then(|| format!("keeps request {number} waiting after its deadline"))
}

/// Reports a node that has forgotten that it passed a pending write on to be proposed. The write's
/// `handed_on` flag records this fact.
///
/// The flag must be set once the node has forwarded the operation or, as the leader, queued it. A
/// retry of a pending operation inherits the flag. The flag decides the answer when the request
/// times out. An operation that was never handed on cannot be chosen, so the node may refuse it.
/// Otherwise the node must answer that the outcome is unknown.
pub fn forgets_hand_on<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    let relays = matches!(seen.delivered(), Some((_, Message::Forward { .. })));
    let sent = seen.sends.iter().filter_map(|(_, message)| match message {
        Message::Forward { operations, .. } if !relays => Some(operations.iter().map(Operation::key)),
        _ => None,
    });
    let queued = |state: &State<S>| match &state.role {
        Role::Leading(leader) => leader.queue.iter().map(Operation::key).collect(),
        _ => Vec::new(),
    };
    let earlier = if seen.is_restart() { Vec::new() } else { queued(before) };
    let newly = queued(after).into_iter().filter(|key| !earlier.contains(key));
    let by_request: Vec<OperationKey> = if relays { Vec::new() } else { sent.flatten().chain(newly).collect() };
    let inherited = before.gateway.writes.values().filter(|write| write.handed_on && !seen.is_restart());
    let inherited = inherited.filter_map(|write| write.id.map(|(id, _)| OperationKey::InSession(id, write.by_node)));
    let handed_on: Vec<OperationKey> = by_request.into_iter().chain(inherited).collect();
    let forgotten = after.gateway.writes.values().find(|write| {
        let key = write.id.map(|(id, _)| OperationKey::InSession(id, write.by_node));
        !write.handed_on && key.is_some_and(|key| handed_on.contains(&key))
    })?;
    Some(format!("has handed on {}, but does not remember that", operation(forgotten)))
}

/// Reports a node that sets a pending write's `handed_on` flag although it has not forwarded the
/// operation. With the flag set, the node would answer a timeout with "outcome unknown" where it
/// could give a definite refusal. Leaders are not checked, because they queue operations
/// themselves.
pub fn imagines_hand_on<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    if matches!(after.role, Role::Leading(_)) {
        return None;
    }
    let key = |write: &PendingWrite<S>| write.id.map(|(id, _)| OperationKey::InSession(id, write.by_node));
    let was = |now: &PendingWrite<S>| {
        before.gateway.writes.values().any(|write| write.handed_on && key(write).is_some() && key(write) == key(now))
    };
    let sent = |now: &PendingWrite<S>| {
        seen.sends.iter().any(|(_, message)| match message {
            Message::Forward { operations, .. } => operations.iter().any(|operation| Some(operation.key()) == key(now)),
            _ => false,
        })
    };
    let imagined = after.gateway.writes.values().find(|write| write.handed_on && !was(write) && !sent(write))?;
    Some(format!("counts {} as handed on, but did not hand it on", operation(imagined)))
}

/// Describes a pending write for an error message.
fn operation<S: CheckedMachine>(write: &PendingWrite<S>) -> String {
    write.id.map_or_else(|| "a write".into(), |(id, _)| format!("operation {id:?}"))
}

/// Reports a node whose next sequence number in its own session decreases.
pub fn numbers_fall<S: CheckedMachine>(seen: &Seen<'_, S>, before: &State<S>, after: &State<S>) -> Option<String> {
    match (before.gateway.session, after.gateway.session) {
        (NodeSession::Open(session, next), NodeSession::Open(later, number))
            if session == later && number < next && !seen.is_restart() =>
        {
            Some(format!("goes back from number {next} to {number} in its session {session:?}"))
        }
        _ => None,
    }
}

/// Finds the write request that `client` sent with the number `attempt`, and that either arrives in
/// this step or was pending before it. Returns the id of its operation, if it has one yet, and
/// whether the operation uses the node's session instead of the client's. Returns `None` if there
/// is no such write.
fn named<M: Specified>(
    seen: &Seen<'_, AuditOf<M>>,
    before: &State<AuditOf<M>>,
    client: Id,
    attempt: u64,
) -> Option<(Option<OperationId>, bool)> {
    if let Some((src, Message::Request { number, request: Request::Write { session, .. }, .. })) = seen.delivered()
        && (src, *number) == (client, attempt)
    {
        return Some((session.map(|(id, _)| id), session.is_none()));
    }
    let write = before.gateway.writes.values().find(|w| (w.client.id, w.client.number) == (client, attempt))?;
    Some((write.id.map(|(id, _)| id), write.by_node))
}

/// Reports an answer that does not fit its request. `attempt` is the client's request number, and
/// `item` is the entry of the client's script that the request belongs to.
pub fn misfit<M: Specified>(
    (rules, record): (&Configuration, &RecordOf<M>),
    seen: &Seen<'_, AuditOf<M>>,
    (before, after): (&State<AuditOf<M>>, &State<AuditOf<M>>),
    (client, attempt): (Id, u64),
    item: &ItemOf<M>,
    outcome: &OutcomeOf<AuditOf<M>>,
) -> Option<String> {
    let write = named(seen, before, client, attempt);
    let fits = match (&item.want, outcome, write) {
        (WantOf::Read(query) | WantOf::LocalRead(query), Outcome::Answer { applied, answer }, None) => {
            answer_at(rules, record, before, after, *applied, query).as_ref() == Some(answer)
        }
        (WantOf::Barrier | WantOf::LocalBarrier, Outcome::Passed { applied }, None) => {
            (before.executor.applied..=after.executor.applied).contains(applied)
        }
        (
            WantOf::Read(_) | WantOf::LocalRead(_) | WantOf::Barrier | WantOf::LocalBarrier,
            Outcome::Refused(why),
            None,
        ) => *why != Refusal::SessionExpired,
        (
            WantOf::Session
            | WantOf::Expire(_)
            | WantOf::ExpireUnused(_)
            | WantOf::RaiseLevel(_)
            | WantOf::Members(..)
            | WantOf::Command(_)
            | WantOf::Named(..),
            _,
            Some((name, by_node)),
        ) => {
            let in_log = |log| name.is_some_and(|name| holds(record, after.executor.applied, name, by_node, log));
            match outcome {
                Outcome::Done(Done::Opened(session)) => item.want == WantOf::Session && in_log(Some(*session)),
                Outcome::Done(Done::Expired) => {
                    matches!(item.want, WantOf::Expire(_) | WantOf::ExpireUnused(_)) && in_log(None)
                }
                Outcome::Done(Done::Set { settings, .. }) => {
                    matches!(item.want, WantOf::RaiseLevel(_) | WantOf::Members(..))
                        && in_log(None)
                        && settings.is_some()
                }
                Outcome::Done(Done::Applied(_)) => {
                    matches!(item.want, WantOf::Command(_) | WantOf::Named(..)) && in_log(None)
                }
                // A refusal promises that the operation is never applied. A client with its own
                // session may have sent the operation before, and once that session has expired, no
                // node can tell whether the earlier attempt was applied. So a node may refuse with
                // `SessionExpired` only if the operation uses the node's own session (`by_node`),
                // because such an operation has no earlier attempt.
                Outcome::Refused(Refusal::SessionExpired) => by_node,
                Outcome::Refused(Refusal::Busy | Refusal::Deadline) => !handed_on(before, client, attempt),
                Outcome::Unknown(why) => {
                    let answered = |name: OperationId| after.executor.answer(&name, by_node).is_some();
                    let may_be = !by_node || *why == Uncertainty::Deadline || is_skipped_by_snapshot(seen, after, name);
                    may_be && !name.is_some_and(answered)
                }
                Outcome::Answer { .. } | Outcome::Passed { .. } => false,
            }
        }
        _ => false,
    };
    let name = write.and_then(|(name, _)| name);
    let fits = fits && is_caused(seen, before, after, (client, attempt), name, outcome);
    (!fits).then(|| {
        let client = usize::from(client);
        let want = item.want.in_words();
        format!(
            "answers client {client}, which asked for `{want}`, wrongly: {}",
            display::outcome_of::<AuditOf<M>>(outcome)
        )
    })
}

/// Whether this step contains the event that justifies `outcome`. For example, a node may refuse a
/// request with `Deadline` only in the step in which that request's deadline timer fires.
fn is_caused<M: Specified>(
    seen: &Seen<'_, AuditOf<M>>,
    before: &State<AuditOf<M>>,
    after: &State<AuditOf<M>>,
    attempt: (Id, u64),
    name: Option<OperationId>,
    outcome: &OutcomeOf<AuditOf<M>>,
) -> bool {
    let arrives = match seen.delivered() {
        Some((client, Message::Request { number, request, .. })) => Some(((client, *number), request)),
        _ => None,
    };
    match outcome {
        Outcome::Done(_) | Outcome::Answer { .. } | Outcome::Passed { .. } => true,
        // A node may refuse a request as `Busy` only when the request arrives, and only if the node
        // does not know the operation yet. A retry of a known operation needs no free capacity:
        // either the session already holds the answer, or the retry replaces the pending attempt.
        Outcome::Refused(Refusal::Busy) => {
            let is_known = |name: OperationId| {
                before.executor.answer(&name, false).is_some() || before.gateway.named.contains_key(&(name, false))
            };
            arrives.is_some_and(|(arrived, _)| arrived == attempt) && !name.is_some_and(is_known)
        }
        Outcome::Refused(Refusal::Deadline) | Outcome::Unknown(Uncertainty::Deadline) => match seen.input {
            Input::Timeout(Timer::Deadline(number)) => {
                let writes = &before.gateway.writes;
                let reads = &before.gateway.reads;
                let client = writes.get(number).map(|write| write.client);
                let client = client.or_else(|| reads.get(number).map(|read| read.client));
                client.is_some_and(|client| (client.id, client.number) == attempt)
            }
            _ => false,
        },
        Outcome::Unknown(Uncertainty::Superseded) => arrives.is_some_and(|(arrived, request)| {
            let same = matches!(request, Request::Write { session: Some((id, _)), .. } if Some(*id) == name);
            same && arrived != attempt
        }),
        Outcome::Refused(Refusal::SessionExpired)
        | Outcome::Unknown(Uncertainty::SessionExpired | Uncertainty::Acknowledged | Uncertainty::BeyondWindow) => {
            after.executor.applied > before.executor.applied
        }
    }
}

/// Whether the node receives the last chunk of a snapshot in this step, and the session of
/// operation `name` does not exist afterwards. The snapshot may cover the operation's slot, which
/// the node then never applies itself. The session would hold the operation's answer; without it,
/// the node cannot tell whether the operation was applied.
fn is_skipped_by_snapshot<M: Specified>(
    seen: &Seen<'_, AuditOf<M>>,
    after: &State<AuditOf<M>>,
    name: Option<OperationId>,
) -> bool {
    let installs = matches!(seen.delivered(), Some((_, Message::Part { last: true, .. })));
    installs && name.is_some_and(|name| !after.executor.sessions.contains_key(&name.session))
}

/// Computes the expected answer to `query` in the state in which exactly the slots below `applied`
/// are applied. A step may apply several slots and answer a read after any of them, so this may be
/// an intermediate state. Returns `None` if the step did not pass through that state, or if a slot
/// needed to rebuild it has no chosen value.
fn answer_at<M: Specified>(
    rules: &Configuration,
    record: &RecordOf<M>,
    before: &State<AuditOf<M>>,
    after: &State<AuditOf<M>>,
    applied: Slot,
    query: &M::Query,
) -> Option<M::Answer> {
    let executor = &after.executor;
    if applied == executor.applied {
        return Some(executor.machine.query(query));
    }
    if !(before.executor.applied..executor.applied).contains(&applied) {
        return None;
    }
    let mut earlier = before.executor.clone();
    for slot in before.executor.applied..applied {
        earlier.apply(slot, record.decided(slot)?, rules);
    }
    Some(earlier.machine.query(query))
}

/// Whether the node had forwarded or queued this pending write before the step.
fn handed_on<M: Specified>(before: &State<AuditOf<M>>, client: Id, attempt: u64) -> bool {
    let attempt = |write: &&PendingWrite<AuditOf<M>>| (write.client.id, write.client.number) == (client, attempt);
    before.gateway.writes.values().find(attempt).is_some_and(|write| write.handed_on)
}

/// Whether the operation `name` is chosen in a slot below `applied`.
///
/// For an operation that opens a session, `opened` is the new session's id. That id consists of a
/// slot and a position in the slot's batch, and the operation must be exactly there.
fn holds<M: Specified>(
    record: &RecordOf<M>,
    applied: Slot,
    name: OperationId,
    by_node: bool,
    opened: Option<SessionId>,
) -> bool {
    let is_wanted = |operation: &Operation<Tagged<M::Command>>| match operation {
        Operation::Open { .. } => false,
        Operation::InSession { id, by_node: of_node, act, .. } => {
            (*id, *of_node) == (name, by_node) && (opened.is_none() || *act == Act::OpenSession)
        }
    };
    match opened {
        Some(SessionId { slot, position }) => {
            let operation = record.decided(slot).and_then(|entry| entry.operations().get(position as usize));
            slot < applied && operation.is_some_and(is_wanted)
        }
        None => {
            (0..applied).filter_map(|slot| record.decided(slot)).any(|entry| entry.operations().iter().any(is_wanted))
        }
    }
}
