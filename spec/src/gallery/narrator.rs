//! Says in one plain sentence what a step does and why it matters.
//!
//! A sentence is derived from the step's input, from what the node sent, and from its state before
//! and after. So it is true of any step of any scope with replicas, and not only of those that a
//! story takes. A sentence names what the reader should notice; the page shows all the rest.

use crate::display;
use crate::explorer::vocabulary::Vocabulary;
use crate::properties::audit::{AuditOf, EntryOf, Tagged};
use crate::properties::participants::{MsgOf, ParticipantStateOf};
use crate::properties::specified::Specified;
use crate::rules::collections::collect;
use crate::rules::scopes::explanation::sentence;
use paxos_consensus::replica::ballot::{Ballot, Slot};
use paxos_consensus::replica::client_requests::ReadStage;
use paxos_consensus::replica::configuration::Configurations;
use paxos_consensus::replica::message::{
    Act, Done, Entry, Message, Operation, OperationId, Outcome, OutcomeOf, Request, Uncertainty, Vote,
};
use paxos_consensus::replica::{Role, State, Timer};
use paxos_consensus::trace::Input;
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

/// The description of the answer to a write that has no open session.
pub(super) const NO_SESSION: &str = "no result, since it has no open session";

/// The values that are chosen in each slot.
type Chosen<M> = BTreeMap<Slot, BTreeSet<EntryOf<M>>>;

/// A step of a replica or a client, with all that a sentence may mention.
pub(crate) struct NarratedStep<'a, M: Specified> {
    pub(crate) node: usize,
    pub(crate) input: &'a Input<MsgOf<M>, Timer>,
    pub(crate) before: &'a ParticipantStateOf<M>,
    pub(crate) after: &'a ParticipantStateOf<M>,
    pub(crate) sends: Vec<(Id, &'a MsgOf<M>)>,
    /// The chosen values before the step. The checker knows them even if no node does.
    pub(crate) chosen_before: &'a Chosen<M>,
    /// The chosen values after the step.
    pub(crate) chosen_after: &'a Chosen<M>,
    /// The names of the values on the page.
    pub(crate) words: &'a Vocabulary<M>,
}

/// A step of a replica, with the replica's state before and after it.
struct ReplicaStep<'a, M: Specified> {
    step: &'a NarratedStep<'a, M>,
    /// The replica's name, such as `node 1`.
    me: String,
    before: &'a State<AuditOf<M>>,
    after: &'a State<AuditOf<M>>,
}

/// Joins items as in `a`, `a and b` or `a, b and c`.
fn join_with_and(items: impl IntoIterator<Item = String>) -> String {
    let mut all: Vec<String> = items.into_iter().collect();
    let last = all.pop().unwrap_or_default();
    if all.is_empty() { last } else { format!("{} and {last}", all.join(", ")) }
}

/// Names nodes as in `node 1` or `nodes 0 and 2`.
fn nodes(ids: impl IntoIterator<Item = Id>) -> String {
    let all: BTreeSet<usize> = collect(ids.into_iter().map(usize::from));
    format!("node{} {}", if all.len() == 1 { "" } else { "s" }, join_with_and(all.iter().map(usize::to_string)))
}

/// Names the slots `from..end`, as in `slot 1` or `slots 0 to 2`.
fn slots(from: Slot, end: Slot) -> String {
    match end.saturating_sub(from) {
        0 | 1 => format!("slot {from}"),
        2 => format!("slots {from} and {}", from + 1),
        _ => format!("slots {from} to {}", end - 1),
    }
}

/// The members of each slot, if the log names them.
fn configurations<M: Specified>(state: &State<AuditOf<M>>) -> Option<&Configurations> {
    state.executor.settings.as_ref().map(|settings| &settings.configurations)
}

impl<M: Specified> NarratedStep<'_, M> {
    /// Returns the sentence that describes the step.
    pub(crate) fn say(&self) -> String {
        sentence(&match (self.before.replica(), self.after.replica()) {
            (Some(before), Some(after)) => {
                ReplicaStep { step: self, me: display::node(self.node.into()), before, after }.say()
            }
            _ => self.of_client(),
        })
    }

    fn of_client(&self) -> String {
        let next = self.sends.iter().find_map(|(dst, message)| match message {
            Message::Request { request, .. } => {
                Some(format!("asks {} to {}", display::node(*dst), self.request(request)))
            }
            _ => None,
        });
        let me = format!("client {}", self.node);
        match (self.input, next) {
            (Input::Deliver { msg: Message::Reply { outcome, .. }, .. }, next) => {
                let next = next.map(|next| format!(", and next {next}")).unwrap_or_default();
                format!("{me} hears {}{next}", self.outcome(outcome))
            }
            (_, Some(next)) => format!("{me} has no answer and cannot tell why, so it {next}"),
            (_, None) => format!("{me} has no other node to ask"),
        }
    }

    fn outcome(&self, outcome: &OutcomeOf<AuditOf<M>>) -> String {
        match outcome {
            Outcome::Done(Done::Opened(_)) => "that its session is open".into(),
            Outcome::Done(Done::Set { allowed: false, .. }) => "that its change was not allowed".into(),
            Outcome::Done(Done::Applied(reply)) if M::is_conflict(reply) => "that its write met a conflict".into(),
            Outcome::Done(_) => "that its request is done, which no crash can undo".into(),
            Outcome::Answer { answer, .. } => format!("the answer to its read ({})", M::describe_answer(answer)),
            Outcome::Passed { .. } => "that its barrier has passed".into(),
            Outcome::Refused(_) => "that its request was refused and will never take effect".into(),
            Outcome::Unknown(Uncertainty::SessionExpired) => NO_SESSION.into(),
            Outcome::Unknown(_) => "that its request may or may not take effect".into(),
        }
    }

    fn request(&self, request: &Request<Tagged<M::Command>, M::Query>) -> String {
        match request {
            Request::Write { act: Act::Apply(command), .. } => format!("write {}", self.words.command(command, None)),
            Request::Write { act: Act::ChangeMembers { .. }, .. } => "change the members".into(),
            Request::Write { act, .. } => display::act::<AuditOf<M>>(act),
            Request::Read(_) | Request::Barrier => "read".into(),
            Request::LocalRead(_) | Request::LocalBarrier => "read its own copy".into(),
        }
    }

    /// Describes an act as a noun phrase.
    fn act(&self, act: &Act<Tagged<M::Command>>, id: Option<OperationId>) -> String {
        match act {
            Act::Apply(command) => self.words.command(command, id),
            Act::OpenSession => "a client's new session".into(),
            Act::ExpireSession(_) | Act::ExpireUnused(_) => "the end of sessions".into(),
            Act::RaiseLevel(_) => "a higher feature level".into(),
            Act::ChangeSettings(_) => "the change of settings".into(),
            Act::ChangeMembers { .. } => "the change of members".into(),
            Act::Register { .. } => "a node's registration".into(),
        }
    }

    fn operations(&self, operations: &[Operation<Tagged<M::Command>>]) -> String {
        join_with_and(operations.iter().map(|operation| match operation {
            Operation::Open { node, .. } => format!("a session for {}", display::node(*node)),
            Operation::InSession { act, id, .. } => self.act(act, Some(*id)),
        }))
    }

    fn entry(&self, entry: &EntryOf<M>) -> String {
        match entry {
            Entry::Noop => "a no-op".into(),
            Entry::Batch(operations) => self.operations(operations),
        }
    }
}

impl<M: Specified> ReplicaStep<'_, M> {
    fn say(&self) -> String {
        match self.step.input {
            Input::Start => self.restart(),
            Input::Timeout(Timer::Election) => self.election(),
            Input::Timeout(Timer::Flush) => {
                format!("the flush timer ends a short wait to batch requests: {}", self.flush())
            }
            Input::Timeout(Timer::Resend) => self.elected().unwrap_or_else(|| self.resend()),
            Input::Timeout(Timer::Deadline(_)) => {
                let reply = self.reply().map(|reply| format!(", so its client receives {reply}")).unwrap_or_default();
                format!("the deadline of a request passes at {}{reply}", self.me)
            }
            Input::Deliver { src, .. } if self.before == self.after && self.step.sends.is_empty() => {
                format!("{} has no use for this message of {}, so nothing changes", self.me, display::node(*src))
            }
            Input::Deliver { src, msg } => self.elected().or_else(|| self.message(*src, msg)).unwrap_or_else(|| {
                format!("{} hears from {}, but has nothing to do about it", self.me, display::node(*src))
            }),
        }
    }

    /// Returns the first result of `pick` among the messages that the step sends.
    fn sent<T>(&self, pick: impl Fn(&MsgOf<M>) -> Option<T>) -> Option<T> {
        self.step.sends.iter().find_map(|(_, message)| pick(message))
    }

    /// Names the receivers of the sent messages that match `is_such`. Returns `None` if there are
    /// none.
    fn receivers(&self, is_such: impl Fn(&MsgOf<M>) -> bool) -> Option<String> {
        let such = self.step.sends.iter().filter(|(_, message)| is_such(message));
        let all: Vec<Id> = such.map(|(dst, _)| *dst).collect();
        (!all.is_empty()).then(|| nodes(all))
    }

    fn fetches(&self) -> Option<String> {
        self.receivers(|message| matches!(message, Message::Fetch { .. }))
    }

    /// Describes the first reply that the step sends to a client.
    fn reply(&self) -> Option<String> {
        self.sent(|message| match message {
            Message::Reply { outcome, .. } => Some(self.step.outcome(outcome)),
            _ => None,
        })
    }

    fn proposals(&self) -> BTreeMap<Slot, &EntryOf<M>> {
        let proposals = self.step.sends.iter().filter_map(|(_, message)| match message {
            Message::Accept { slot, entry, .. } => Some((*slot, entry)),
            _ => None,
        });
        proposals.collect()
    }

    fn in_slots<'e>(&self, entries: impl IntoIterator<Item = (Slot, &'e EntryOf<M>)>) -> String {
        join_with_and(entries.into_iter().map(|(slot, entry)| format!("{} for slot {slot}", self.step.entry(entry))))
    }

    fn led(&self) -> bool {
        matches!(self.before.role, Role::Leading(_))
    }

    fn leads(&self) -> bool {
        matches!(self.after.role, Role::Leading(_))
    }

    /// Returns the first slot of a new membership and all configurations, if slots of the old
    /// membership are still undecided.
    fn change_under_way(&self) -> Option<(Slot, &Configurations)> {
        let all = configurations::<M>(self.after)?;
        (all.latest().0 > self.after.durable.decided).then(|| (all.latest().0, all))
    }

    fn restart(&self) -> String {
        let durable = &self.after.durable;
        let votes = join_with_and(durable.accepted.keys().map(|slot| self.step.entry(&durable.log[slot])));
        let plural = if durable.accepted.len() > 1 { "s" } else { "" };
        let kept = [
            (durable.promised.round > 0).then(|| format!("its promise of ballot {}", durable.promised)),
            (!votes.is_empty()).then(|| format!("its vote{plural} for {votes}")),
            (durable.decided > 0).then(|| format!("the outcome of {}", slots(0, durable.decided))),
        ];
        let decided = self.before.durable.decided;
        let lost = [
            self.led().then(|| "that it led".into()),
            matches!(self.before.role, Role::Preparing(_)).then(|| "the promises that it had collected".into()),
            (decided > durable.decided).then(|| format!("that it had decided {}", slots(durable.decided, decided))),
        ];
        let me = &self.me;
        let kept = join_with_and(kept.into_iter().flatten());
        let lost = join_with_and(lost.into_iter().flatten());
        match (kept.is_empty(), lost.is_empty()) {
            (true, _) => format!("{me} crashes and starts afresh, which is safe: it has no promise or vote on disk"),
            (false, true) => format!("{me} crashes and restarts, and its disk still has {kept}"),
            (false, false) => format!("{me} crashes and forgets {lost}, but its disk still has {kept}"),
        }
    }

    fn election(&self) -> String {
        let me = &self.me;
        match (&self.before.role, &self.after.role) {
            (Role::Leading(_), Role::Leading(_)) => format!("{me} has heard from a majority lately, so it leads on"),
            (Role::Leading(_), _) => format!("{me} has heard no majority for too long, so it steps down"),
            (_, Role::Leading(_)) => self.elected().unwrap_or_default(),
            (Role::Preparing(_), Role::Preparing(proposer)) => {
                format!("{me} has waited in vain for promises, so it tries the higher ballot {}", proposer.ballot)
            }
            (_, Role::Preparing(proposer)) => format!(
                "{me} hears no leader, so it begins ballot {} and asks the others to promise it (phase 1a)",
                proposer.ballot
            ),
            (_, Role::Polling { ballot, .. }) => format!(
                "{me} hears no leader, and first asks whether the others would promise ballot {ballot}, so as not to \
                 disturb a leader that works"
            ),
            (_, Role::Following) => format!("{me} hears no leader, but it is no voter, so it can only wait"),
        }
    }

    /// The sentence of a step in which the node begins to lead.
    fn elected(&self) -> Option<String> {
        let Role::Leading(leader) = &self.after.role else { return None };
        if matches!(&self.before.role, Role::Leading(before) if before.ballot == leader.ballot) {
            return None;
        }
        let mut quorum = BTreeSet::from([Id::from(self.step.node)]);
        if let Role::Preparing(proposer) = &self.before.role
            && proposer.ballot == leader.ballot
        {
            quorum.extend(&proposer.promised);
            if let Input::Deliver { src, msg: Message::Promise { .. } } = self.step.input {
                quorum.insert(*src);
            }
        }
        let me = &self.me;
        let quorum = nodes(quorum);
        let proposals = self.proposals();
        let (holes, found): (Vec<_>, Vec<_>) = proposals.into_iter().partition(|(_, entry)| **entry == Entry::Noop);
        if found.is_empty() && self.change_under_way().is_some() {
            return Some(format!(
                "{me} leads, with promises from {quorum}: a majority of the old voters and also of the new ones"
            ));
        }
        if found.is_empty() && holes.is_empty() {
            let open = if leader.next == 0 { String::new() } else { format!(" from slot {} on", leader.next) };
            return Some(format!(
                "a majority ({quorum}) has promised and reported no vote{open}, so no lower ballot can choose \
                 anything: {me} leads, and may propose what it likes"
            ));
        }
        if found.is_empty() {
            return Some(format!("{me} leads, and proposes {} to leave no hole in the log", self.in_slots(holes)));
        }
        let values = join_with_and(found.iter().map(|(_, entry)| self.step.entry(entry)));
        let own = self.after.gateway.writes.values().map(|write| self.step.act(&write.act, None));
        let own = join_with_and(own.filter(|own| found.iter().all(|(_, entry)| self.step.entry(entry) != *own)));
        let own = if own.is_empty() { own } else { format!(", not its own {own}") };
        let holes = if holes.is_empty() { "" } else { " (and no-ops for the holes)" };
        let votes = join_with_and(found.iter().map(|(slot, entry)| self.known_vote(*slot, entry)));
        Some(format!(
            "{me} leads, but must propose {}{holes}{own}: {votes}, so for all {me} knows a majority has chosen \
             {values} already",
            self.in_slots(found)
        ))
    }

    /// Describes whose vote for `entry` the new leader knows of. The leader does not record which
    /// earlier promise reported a vote.
    fn known_vote(&self, slot: Slot, entry: &EntryOf<M>) -> String {
        let value = self.step.entry(entry);
        let durable = &self.before.durable;
        match self.step.input {
            Input::Deliver { src, msg: Message::Promise { votes, .. } }
                if votes.iter().any(|vote| vote.slot == slot && vote.entry == *entry) =>
            {
                format!("{} reports its vote for {value}", display::node(*src))
            }
            _ if durable.log.get(&slot) == Some(entry) => format!("it has itself voted for {value}"),
            _ => format!("an earlier promise reported a vote for {value}"),
        }
    }

    fn flush(&self) -> String {
        let me = &self.me;
        let proposals = self.proposals();
        let ballot = self.after.durable.promised;
        if proposals.values().any(|entry| **entry != Entry::Noop) {
            let proposed = self.in_slots(proposals);
            return format!(
                "{me} proposes {proposed}, which is free, and asks for votes in ballot {ballot} (phase 2a)"
            );
        }
        if let Some(slot) = proposals.keys().next() {
            let voters = self.receivers(|message| matches!(message, Message::Accept { slot: at, .. } if at == slot));
            let whose =
                if self.change_under_way().is_some() { "still belongs to the old" } else { "belongs to the new" };
            return format!(
                "{me} moves the change along with a no-op in slot {slot}, which {whose} voters, {}",
                voters.unwrap_or_default()
            );
        }
        let forwarded = self.sent(|message| match message {
            Message::Forward { operations, .. } => Some(self.step.operations(operations)),
            _ => None,
        });
        if let Some(forwarded) = forwarded {
            format!("{me} does not lead, so it forwards {forwarded} to the leader that it follows")
        } else if let Some(leader) = self.receivers(|message| matches!(message, Message::ReadIndex { .. })) {
            format!("{me} asks the leader, {leader}, how much of the log it must have before it may answer the read")
        } else if self.receivers(|message| matches!(message, Message::Heartbeat { .. })).is_some() {
            format!(
                "{me} may have been replaced without knowing it, so it first asks the others whether it still leads"
            )
        } else if let Some(asked) = self.asks_level() {
            asked
        } else if self.reply().is_some() {
            format!("{me} is a majority by itself, so it answers the read at once")
        } else if let Role::Leading(leader) = &self.after.role {
            match leader.queue.is_empty() {
                true => format!("{me} finds nothing new to propose"),
                false => format!("{me} may make no further proposal until an earlier one is decided"),
            }
        } else {
            format!("{me} has nobody to pass its requests to, so they wait")
        }
    }

    fn asks_level(&self) -> Option<String> {
        let asked = self.receivers(|message| matches!(message, Message::AskLevel { .. }))?;
        Some(format!("{} holds the change back, and first asks whether it is safe for {asked}", self.me))
    }

    fn resend(&self) -> String {
        let kinds = self.step.sends.iter().map(|(_, message)| match message {
            Message::Heartbeat { .. } => "heartbeat",
            Message::Accept { .. } => "proposals",
            Message::Prepare { .. } | Message::PreVote { .. } => "bid to lead",
            Message::Forward { .. } | Message::ReadIndex { .. } => "clients' requests",
            _ => "open questions",
        });
        let kinds = join_with_and(collect::<BTreeSet<_>, _>(kinds).into_iter().map(String::from));
        if !self.led() && kinds.is_empty() {
            return format!("time passes at {}, so it may ask or answer again what it did before", self.me);
        }
        let kinds = if kinds.is_empty() { "duties".into() } else { kinds };
        format!("any message may have been lost, so {} repeats its {kinds}", self.me)
    }

    /// Describes what the node does because it decided slots in this step, as a clause to append to
    /// a sentence.
    fn consequences(&self) -> String {
        let before = self.before;
        let after = self.after;
        let ruling = |state| configurations::<M>(state).map_or(0, |all| all.latest().0);
        if let Some((from, all)) = self.change_under_way().filter(|(from, _)| *from > ruling(before)) {
            let again = if self.led() { ", and it needs their promises too, in a new ballot" } else { "" };
            return format!(": {} vote from slot {from} on{again}", nodes(all.latest().1.voters()));
        }
        let read = self
            .sent(|message| matches!(message, Message::Reply { outcome: Outcome::Answer { .. }, .. }).then_some(()));
        let all = [
            read.map(|()| "may at last answer the read".into()),
            (read.is_none() && self.reply().is_some()).then(|| "answers its client".into()),
            (after.durable.first() > before.durable.first()).then(|| {
                format!("replaces {} of its log by a snapshot", slots(before.durable.first(), after.durable.first()))
            }),
            (self.led() && self.leads()).then(|| "notifies the others".into()),
            (self.led() && matches!(after.role, Role::Following)).then(|| "stops leading".into()),
        ];
        let all = join_with_and(all.into_iter().flatten());
        if all.is_empty() { all } else { format!(", so it {all}") }
    }

    /// Describes the slots that the step decides, with their values. Returns `None` if it decides
    /// none.
    fn learned(&self) -> Option<String> {
        let decided = self.before.durable.decided..self.after.durable.decided;
        let entry = |slot| Some((slot, self.step.chosen_after.get(&slot)?.first()?));
        let known: Option<Vec<_>> = decided.clone().map(entry).collect();
        let what = match known.as_deref() {
            Some([]) => return None,
            Some([(slot, entry)]) => format!("that {} is chosen for slot {slot}", self.step.entry(entry)),
            _ => format!("what is chosen for {}", slots(decided.start, decided.end)),
        };
        Some(what + &self.consequences())
    }

    fn message(&self, src: Id, message: &MsgOf<M>) -> Option<String> {
        let me = &self.me;
        let from = display::node(src);
        let began = match (&self.before.role, &self.after.role) {
            (Role::Preparing(before), Role::Preparing(after)) if before.ballot == after.ballot => None,
            (_, Role::Preparing(after)) => Some(after.ballot),
            _ => None,
        };
        Some(match message {
            Message::Request { request, .. } => self.request(src, request),
            Message::Reply { .. } => return None,
            Message::Forward { operations, .. } => {
                let what = self.step.operations(operations);
                if let Some(leader) = self.receivers(|message| matches!(message, Message::Forward { .. })) {
                    format!("{me} does not lead, so it passes {what} on to its leader, {leader}")
                } else {
                    let queued = || format!("{me} is handed {what} and, being the leader, queues it to be proposed");
                    self.asks_level().or_else(|| self.leads().then(queued))?
                }
            }
            Message::ReadIndex { .. } if self.receivers(|sent| matches!(sent, Message::ReadSlot { .. })).is_some() => {
                format!("{from} vouches for {me}, and the two are a majority, so {me} names its next free slot at once")
            }
            Message::ReadIndex { .. } if self.leads() => {
                format!("{me} queues the question of {from}, since only a leader that is sure to lead may answer it")
            }
            Message::ReadIndex { .. } => format!("{me} does not lead, so it passes on the question about a read"),
            Message::ReadSlot { slot, .. } => self.read_slot(*slot),
            Message::PreVote { promised, .. } => match began {
                Some(ballot) => {
                    format!("{me} hears that {from} has promised {promised}, so it outbids that with ballot {ballot}")
                }
                None if self.receivers(|message| matches!(message, Message::PreVoted { .. })).is_some() => {
                    format!("{me} follows no leader either, so it tells {from} to go ahead, which binds it to nothing")
                }
                None => format!("{me} refuses {from} its pre-vote, so that no needless election begins"),
            },
            Message::PreVoted { .. } => match began {
                Some(ballot) => format!("a majority would promise, so {me} begins ballot {ballot} (phase 1a)"),
                None => format!("{me} counts the pre-vote of {from}, but has no majority yet"),
            },
            Message::Prepare { ballot } => self.prepare(*ballot)?,
            Message::Promise { .. } => match (self.fetches(), self.change_under_way()) {
                (Some(source), _) => format!("{me} sees that it lacks decided slots, and must get them from {source}"),
                (None, Some(_)) => format!(
                    "{me} counts the promise of {from}, but may not lead yet: it needs a majority of the old voters \
                     and also of the new ones"
                ),
                (None, None) => format!("{me} counts the promise of {from}, but may not lead yet"),
            },
            Message::Accept { ballot, slot, entry } => self.accept(*ballot, *slot, entry)?,
            Message::Accepted { slot, .. } => self.accepted(src, *slot)?,
            Message::Heartbeat { ballot, decided, round } => self.heartbeat(&from, *ballot, *decided, *round),
            Message::HeartbeatAck { .. } => {
                let slot = self.sent(|message| match message {
                    Message::ReadSlot { slot, .. } => Some(*slot),
                    _ => None,
                });
                let confirmed = format!("a majority has confirmed that {me} still leads, so it knows of every write");
                match slot {
                    Some(slot @ 1..) => format!("{confirmed}, and replies that the read must see {}", slots(0, slot)),
                    _ if self.reply().is_some() => format!("{confirmed}, and answers the read"),
                    Some(0) => format!("{confirmed}, and replies that there is none to wait for"),
                    None => format!("{me} notes that {from} still accepts it as the leader"),
                }
            }
            Message::Fetch { .. } => self.catch_up(&from).unwrap_or_else(|| format!("{me} has nothing new for {from}")),
            Message::Decided { .. } => match self.learned() {
                Some(learned) => format!("{me} learns from {from} {learned}"),
                None => format!("{me} hears that {from} is ahead, and asks {} for what it lacks", self.fetches()?),
            },
            Message::Part { slot, last, .. } => self.chunk(&from, *slot, *last)?,
            Message::AskLevel { .. } => {
                format!("{me} reports to the leader what it supports and how far its log has come")
            }
            Message::KnownLevel { .. } => match &self.after.role {
                Role::Leading(leader) if leader.caught_up.contains(&src) => {
                    format!("{me} sees that {from} has caught up, so as a voter it would not hold up the others")
                }
                _ => format!("{me} notes which feature level {from} supports"),
            },
            Message::HandOver { .. } => match self.receivers(|message| matches!(message, Message::TakeOver { .. })) {
                Some(successor) => format!("the operator wants another leader, so {me} asks {successor} to take over"),
                None => format!("the operator wants another leader, but {me} cannot hand over"),
            },
            Message::TakeOver { .. } => match began {
                Some(ballot) => format!("{me} is asked to take over, so it begins ballot {ballot} without a timeout"),
                None => format!("{me} is asked to take over, but must first catch up from {}", self.fetches()?),
            },
            Message::Compare { .. } if self.after.differs.is_some() => {
                format!("{me} learns that its state differs from a majority's, and stops before it does harm")
            }
            Message::Compare { .. } => format!("{me} gives {from} a digest of its snapshot, to compare their states"),
            Message::Compared { .. } => format!("{me} compares the digest of {from} with those of the others"),
        })
    }

    fn request(&self, client: Id, request: &Request<Tagged<M::Command>, M::Query>) -> String {
        let me = &self.me;
        let asks = format!("client {} asks {me} to {}", usize::from(client), self.step.request(request));
        let waiting = |state: &State<AuditOf<M>>| state.gateway.requests;
        match (self.reply(), request) {
            (Some(reply), _) if waiting(self.after) == waiting(self.before) => {
                format!("{asks}, and at once receives {reply}")
            }
            (_, Request::Write { .. }) if self.leads() => {
                format!("{asks}, and must wait until a majority has voted for it")
            }
            (_, Request::Write { .. }) => format!("{asks}, but only a leader may propose, so the request waits there"),
            (_, Request::Read(_) | Request::LocalRead(_) | Request::Barrier | Request::LocalBarrier) => {
                format!("{asks}, but {me} may have missed a write, so it must not answer from its own copy yet")
            }
        }
    }

    fn read_slot(&self, slot: Slot) -> String {
        let me = &self.me;
        let applied = self.after.executor.applied;
        let waits = self.after.gateway.reads.values().any(|read| matches!(read.stage, ReadStage::From(..)));
        if self.reply().is_some() {
            format!("{me} has applied all that the leader says the read must see, so it answers")
        } else if waits && applied < slot {
            format!("{me} lacks {}, which the read must see, so the read has to wait", slots(applied, slot))
        } else {
            format!("{me} passes the leader's word about a read on to the node that asked")
        }
    }

    fn prepare(&self, ballot: Ballot) -> Option<String> {
        let (first, votes) = self.sent(|message| match message {
            Message::Promise { first, votes, .. } => Some((*first, votes.clone())),
            _ => None,
        })?;
        let me = &self.me;
        if self.before.durable.promised == ballot {
            return Some(format!("{me} gets the same request again, and repeats its promise of ballot {ballot}"));
        }
        let vote = |vote: &Vote<_>| format!("for {} in ballot {}", self.step.entry(&vote.entry), vote.ballot);
        let reported = match (votes.is_empty(), first) {
            (false, _) => format!("it has voted {}", join_with_and(votes.iter().map(vote))),
            (true, 0) => "it has not voted yet".into(),
            (true, _) => format!("it has no vote beyond the decided {}", slots(0, first)),
        };
        let deposed = if self.led() { " stops leading," } else { "" };
        Some(format!(
            "{me}{deposed} promises never again to vote in a ballot below {ballot}, and reports that \
             {reported} (phase 1b)"
        ))
    }

    fn accept(&self, ballot: Ballot, slot: Slot, entry: &EntryOf<M>) -> Option<String> {
        self.receivers(|message| matches!(message, Message::Accepted { .. }))?;
        let me = &self.me;
        let value = self.step.entry(entry);
        let durable = &self.before.durable;
        if durable.accepted.get(&slot) == Some(&ballot) {
            return Some(format!("{me} gets the same proposal again, and repeats its vote for {value}"));
        }
        let is_in = |chosen: &Chosen<M>| chosen.get(&slot).is_some_and(|values| values.contains(entry));
        let replaced = durable.log.get(&slot).filter(|old| *old != entry);
        let replaced = replaced.map(|old| format!(" in place of {}", self.step.entry(old))).unwrap_or_default();
        let votes = format!("{me} votes for {value}{replaced}");
        let rival = self.step.chosen_before.get(&slot).and_then(|values| values.iter().find(|other| *other != entry));
        Some(match (is_in(self.step.chosen_before), is_in(self.step.chosen_after), rival) {
            (false, true, Some(rival)) => {
                format!("{votes}, so slot {slot} has two chosen values: {} and {value}", self.step.entry(rival))
            }
            (false, true, None) => format!(
                "{votes}, which makes a majority: {value} is chosen for slot {slot} for ever, although no \
                 node knows it yet"
            ),
            (true, ..) => {
                format!("{votes} in ballot {ballot}, but the outcome was settled before: {value} is chosen already")
            }
            (false, false, _) => {
                format!("{votes} and saves that vote on disk (phase 2b), but it takes a majority to choose")
            }
        })
    }

    fn accepted(&self, src: Id, slot: Slot) -> Option<String> {
        let me = &self.me;
        if let Some(learned) = self.learned() {
            return Some(format!("{me} has counted a majority of votes, and knows {learned}"));
        }
        match self.receivers(|sent| matches!(sent, Message::Accepted { .. })) {
            Some(others) if self.leads() => {
                return Some(format!("{me} has saved its own vote, and sends it to {others}"));
            }
            Some(_) => {
                return Some(format!("{me} passes the leader's vote on to itself, to wait until its own is on disk"));
            }
            None => {}
        }
        let Role::Leading(leader) = &self.after.role else { return None };
        let whose = if usize::from(src) == self.step.node {
            "its own vote".into()
        } else {
            format!("the vote of {}", display::node(src))
        };
        Some(match leader.proposals.get(&slot) {
            Some(_) if slot > self.after.durable.decided => {
                format!("{me} counts {whose} for slot {slot}, but decides slots in order, and an earlier one is open")
            }
            Some(proposal) => {
                let value = self.step.entry(&proposal.entry);
                format!("{me} counts {whose} for {value}, and waits until it has counted a majority")
            }
            None => format!("{me} needs {whose} no more, but notes that the voter is still reachable"),
        })
    }

    fn heartbeat(&self, from: &str, ballot: Ballot, decided: Slot, round: u64) -> String {
        let me = &self.me;
        let known = self.after.durable.decided;
        if ballot < self.before.durable.promised {
            return format!("{me} has promised a ballot above {ballot}, so it does not follow {from}");
        }
        if round > 0 && self.reply().is_none() && self.fetches().is_none() && !self.led() && known <= decided {
            let learned = self.learned().map(|learned| format!(", and learns {learned}")).unwrap_or_default();
            format!("{me} confirms that it has promised no higher ballot, so it has helped no other leader{learned}")
        } else if let Some(learned) = self.learned() {
            format!("{me} learns from the leader's heartbeat {learned}")
        } else if self.fetches().is_some() {
            let missed = slots(known, decided);
            format!("{me} sees from the leader's heartbeat that it has missed the outcome of {missed}, and asks for it")
        } else if let Some(help) = self.catch_up(from) {
            format!("the heartbeat shows that the leader is behind: {help}")
        } else if self.led() && !self.leads() {
            format!("{me} hears that {from} leads in the higher ballot {ballot}, so it stops leading")
        } else {
            format!("{me} hears that {from} leads in ballot {ballot}, so it follows and begins no election")
        }
    }

    /// Describes what the node sends to the node `to`, which lacks decided slots.
    fn catch_up(&self, to: &str) -> Option<String> {
        let me = &self.me;
        self.sent(|message| match message {
            Message::Decided { from, entries } if !entries.is_empty() => {
                let slots = slots(*from, from + entries.len() as Slot);
                Some(format!("{me} sends {to} what is chosen for {slots}, which needs no new vote"))
            }
            Message::Part { after: None, last, .. } => {
                let part = if *last { "" } else { "the first chunk of " };
                Some(format!("{me} has dropped the slots that {to} lacks, so it sends {part}its snapshot instead"))
            }
            Message::Part { last, .. } => {
                let which = if *last { "last" } else { "next" };
                Some(format!("{me} sends the {which} chunk only when asked, so a large snapshot cannot flood {to}"))
            }
            _ => None,
        })
    }

    fn chunk(&self, from: &str, slot: Slot, last: bool) -> Option<String> {
        let me = &self.me;
        if last && self.after.durable.decided > self.before.durable.decided {
            let deposed = if self.led() && !self.leads() { ", and stops leading" } else { "" };
            return Some(format!(
                "{me} installs the complete snapshot, and so has the outcome of {} without their entries{deposed}",
                slots(0, slot)
            ));
        }
        self.fetches()?;
        Some(if self.before.durable.arriving == self.after.durable.arriving {
            format!("{me} gets a chunk that it has already, so it asks {from} again for the one that it lacks")
        } else {
            format!("{me} saves the chunk, so that a crash would not undo the transfer, and asks {from} for the next")
        })
    }
}
