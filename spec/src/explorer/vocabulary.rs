//! Short names for use in counterexamples and in the Explorer: values are called A and B, and a
//! membership change is "add node 3".
//!
//! JSON files and the checksums of links use the exact texts of [`crate::display`] instead.

use crate::display::{self, Words};
use crate::properties::audit::{AuditOf, EntryOf, Tagged};
use crate::properties::participants::{ClientOf, ItemOf, MsgOf, ParticipantStateOf, WantOf, item_of};
use crate::properties::specified::Specified;
use crate::report::folding::unquoted;
use crate::rules::collections::collect;
use crate::scopes::ScopeOf;
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::ballot::Slot;
use paxos_consensus::replica::configuration::Role;
use paxos_consensus::replica::message::{Act, Done, Entry, Message, Operation, OperationId, Outcome, Request, Vote};
use serde_json::{Value, json};
use stateright::actor::Id;
use std::collections::{BTreeMap, BTreeSet};

type Command<M> = Tagged<<M as StateMachine>::Command>;
type Members = BTreeMap<Id, Role>;

/// A command that has a letter.
#[derive(Clone)]
struct LetteredCommand<M: Specified> {
    command: Command<M>,
    words: String,
    /// The id, if the scope fixes it. A client's command has one letter under any id that it gets.
    id: Option<OperationId>,
}

/// Names the entries and messages of one scope.
///
/// The letters follow from the scope alone, so they are the same on every path.
#[derive(Clone)]
pub(crate) struct Vocabulary<M: Specified> {
    values: Vec<LetteredCommand<M>>,
    scripts: BTreeMap<usize, Vec<ItemOf<M>>>,
    /// The members that a change may be based on, by the slot at which their settings took effect.
    members: BTreeMap<Slot, Members>,
}

/// The name of the value at `index`: A to Z, then A2 to Z2, and so on.
fn letter(index: usize) -> String {
    let letter = char::from(b'A' + (index % 26) as u8);
    if index < 26 { letter.into() } else { format!("{letter}{}", index / 26 + 1) }
}

/// The acts that a message carries, each with its id if it has one.
fn acts<M: Specified>(message: &MsgOf<M>) -> Vec<(&Act<Command<M>>, Option<OperationId>)> {
    let operations: Vec<_> = match message {
        Message::Request { request: Request::Write { session, act }, .. } => {
            return vec![(act, session.map(|(id, _)| id))];
        }
        Message::Forward { operations, .. } => operations.iter().collect(),
        Message::Accept { entry, .. } => entry.operations().iter().collect(),
        Message::Promise { votes, .. } => votes.iter().flat_map(|vote| vote.entry.operations()).collect(),
        Message::Decided { entries, .. } => entries.iter().flat_map(Entry::operations).collect(),
        _ => Vec::new(),
    };
    operations.into_iter().filter_map(in_session::<M>).collect()
}

fn in_session<M: Specified>(operation: &Operation<Command<M>>) -> Option<(&Act<Command<M>>, Option<OperationId>)> {
    match operation {
        Operation::InSession { id, act, .. } => Some((act, Some(*id))),
        Operation::Open { .. } => None,
    }
}

/// How the members `after` differ from those `before`: `add node 3, remove node 0`.
fn difference(before: &Members, after: &Members) -> Vec<String> {
    let changed = after.iter().filter_map(|(node, role)| {
        let verb = match (before.get(node), role) {
            (None, _) => "add",
            (Some(Role::Learner), Role::Voter) => "promote",
            (Some(Role::Voter), Role::Learner) => "demote",
            (Some(_), _) => return None,
        };
        Some((verb, node))
    });
    let removed = before.keys().filter(|node| !after.contains_key(node)).map(|node| ("remove", node));
    changed.chain(removed).map(|(verb, node)| format!("{verb} {}", display::node(*node))).collect()
}

impl<M: Specified> Vocabulary<M> {
    /// Gives a letter to each command of `scope`, in the order of its clients.
    pub(crate) fn new(scope: &ScopeOf<M>) -> Self {
        let mut all = Vec::new();
        let mut scripts = BTreeMap::new();
        for (number, client) in (scope.replicas..).zip(&scope.clients) {
            match client {
                ClientOf::Script(items) => {
                    scripts.insert(number, items.clone());
                    all.extend(items.iter().filter_map(|item| match &item.want {
                        WantOf::Command(command) | WantOf::Named(_, command) => Some((command, None)),
                        _ => None,
                    }));
                }
                ClientOf::Source(messages) => {
                    let acts = messages.iter().flat_map(|(_, message)| acts::<M>(message));
                    all.extend(acts.filter_map(|(act, id)| match act {
                        Act::Apply(command) => Some((command, id)),
                        _ => None,
                    }));
                }
            }
        }
        let mut values = Vec::<LetteredCommand<M>>::new();
        for (command, id) in all {
            if !values.iter().any(|known| known.command == *command && known.id == id) {
                values.push(LetteredCommand { command: command.clone(), words: M::command(&command.command), id });
            }
        }
        Vocabulary { values, scripts, members: BTreeMap::new() }
    }

    /// The page's `about.values`: each letter with its command.
    pub(super) fn legend(&self) -> Value {
        let value = |(index, value): (usize, &LetteredCommand<M>)| {
            let same_command =
                self.values[..index].iter().position(|other| other.command.command == value.command.command);
            let note =
                same_command.map(|same_command| format!(" (like {}, but another request)", letter(same_command)));
            json!({"letter": letter(index), "meaning": value.words.clone() + &note.unwrap_or_default()})
        };
        self.values.iter().enumerate().map(value).collect()
    }

    /// A line that explains the letters in `text`, after a line break. Empty if there are none.
    pub(super) fn legend_of(&self, text: &str) -> String {
        let tokens: BTreeSet<&str> = collect(text.split(|c: char| !c.is_alphanumeric()));
        let all = self.values.iter().enumerate().map(|(index, value)| (letter(index), &value.words));
        let used: Vec<_> = all.filter(|(letter, _)| tokens.contains(letter.as_str())).collect();
        let meanings = display::listed(&used, |(letter, words)| format!("{letter} = {words}"));
        if used.is_empty() { String::new() } else { format!("\nEach letter is a request of its own: {meanings}.") }
    }

    /// Records the membership in `state`, so that later changes can be described relative to it.
    pub(crate) fn note_state(&mut self, state: &ParticipantStateOf<M>) {
        let Some(settings) = state.replica().and_then(|state| state.executor.settings.as_ref()) else { return };
        let members = || settings.latest().members.iter().map(|(node, role)| (*node, *role)).collect();
        self.members.entry(settings.since).or_insert_with(members);
    }

    /// Replaces the commands in a text of [`crate::display`] by their letters. The rules give their
    /// reasons as text, so commands are recognised by their descriptions. A description that
    /// matches several letters is left unchanged.
    pub(super) fn with_letters(&self, text: &str, keeps_ids: bool) -> String {
        let mut result = String::new();
        for display::TextWithId { text: before, id } in display::split_at_ids(text) {
            let has_id =
                |value: &LetteredCommand<M>| value.id.map_or(id.contains('#'), |own| id == format!(" as {own:?}"));
            let fits = |(_, value): &(usize, &LetteredCommand<M>)| before.ends_with(&value.words) && has_id(value);
            let rank = |(_, value): &(usize, &LetteredCommand<M>)| (value.words.len(), value.id.is_some());
            let fitting = self.values.iter().enumerate().filter(fits);
            let best = fitting.clone().map(|it| rank(&it)).max();
            let kept = if keeps_ids { id } else { "" };
            match Vec::from_iter(fitting.filter(|it| Some(rank(it)) == best))[..] {
                [] => result.extend([before, kept]),
                [(index, value)] => result.extend([&before[..before.len() - value.words.len()], &letter(index), kept]),
                _ => result.extend([before, id]),
            }
        }
        result
    }

    /// The reason for a violation, with letters.
    pub(super) fn explain(&self, reason: &str) -> String {
        self.with_letters(reason, self.needs_ids(reason))
    }

    /// Returns whether `reason` must keep its operation IDs: it is about sessions, or its values
    /// differ only in their IDs.
    pub(super) fn needs_ids(&self, reason: &str) -> bool {
        let values = |text: &str| collect::<BTreeSet<_>, _>(text.split('`').skip(1).step_by(2)).len();
        let short = self.with_letters(reason, false);
        ["session", "incarnation"].iter().any(|word| unquoted(reason).contains(word))
            || values(&short) < values(reason)
            || display::split_at_ids(&short).len() > 1
    }

    /// Replaces the commands in a state field, or in a change of one, by letters. Keeps the ID if
    /// nothing else changes.
    pub(super) fn shorten(&self, text: &str) -> String {
        let short = self.with_letters(text, false);
        let hides_change =
            short.split_once(" → ").is_some_and(|(before, after)| before.ends_with(&format!(": {after}")));
        if hides_change { self.with_letters(text, true) } else { short }
    }

    /// An entry of the log: `A`, `A+B` for a batch, `no-op`, `add node 3`.
    pub(crate) fn entry(&self, entry: &EntryOf<M>) -> String {
        match entry {
            Entry::Noop => "no-op".into(),
            Entry::Batch(operations) => self.batch(operations),
        }
    }

    fn batch(&self, operations: &[Operation<Command<M>>]) -> String {
        let operation = |operation: &Operation<Command<M>>| match operation {
            Operation::Open { node, .. } => format!("session of {}", display::node(*node)),
            Operation::InSession { id, act, .. } => self.act(act, Some(*id)),
        };
        let all: Vec<String> = operations.iter().map(operation).collect();
        if all.is_empty() { display::NOTHING.into() } else { all.join("+") }
    }

    fn act(&self, act: &Act<Command<M>>, id: Option<OperationId>) -> String {
        match act {
            Act::Apply(command) => self.command(command, id),
            Act::OpenSession => "new session".into(),
            Act::ExpireSession(_) => "end session".into(),
            Act::ExpireUnused(_) => "end idle sessions".into(),
            Act::RaiseLevel(settings) => format!("upgrade to level {}", settings.level),
            Act::ChangeSettings(_) => display::act::<AuditOf<M>>(act),
            Act::ChangeMembers { based_on, members } => self.change(*based_on, &members.iter().copied().collect()),
            Act::Register { node, .. } => format!("register {}", display::node(*node)),
        }
    }

    /// The letter of a command.
    pub(crate) fn command(&self, command: &Command<M>, id: Option<OperationId>) -> String {
        let place = |id| self.values.iter().position(|value| value.command == *command && value.id == id);
        place(id).or_else(|| place(None)).map_or_else(|| AuditOf::<M>::command(command), letter)
    }

    /// Describes a membership change. If the membership that it is based on is unknown, lists all
    /// new members instead.
    fn change(&self, based_on: Slot, members: &Members) -> String {
        let changes = self.members.get(&based_on).map(|before| difference(before, members)).unwrap_or_default();
        if !changes.is_empty() {
            return changes.join(", ");
        }
        let with = |(role, name): (Role, &str)| {
            let nodes = members.iter().filter(|(_, other)| **other == role);
            let numbers: Vec<String> = nodes.map(|(node, _)| usize::from(*node).to_string()).collect();
            let plural = if numbers.len() > 1 { "s" } else { "" };
            (!numbers.is_empty()).then(|| format!("{name}{plural} {}", numbers.join(" ")))
        };
        display::listed([(Role::Voter, "voter"), (Role::Learner, "learner")].into_iter().filter_map(with), |it| it)
    }

    /// A message to `dst`: `accept(1.0, slot 0, A)`.
    pub(crate) fn message(&self, dst: Id, message: &MsgOf<M>) -> String {
        match message {
            Message::Request { request: Request::Write { session, act }, .. } => {
                format!("request({})", self.act(act, session.map(|(id, _)| id)))
            }
            Message::Request { request, .. } => format!("request({})", display::request::<AuditOf<M>>(request)),
            Message::Reply { number, outcome } => {
                let item = self.scripts.get(&usize::from(dst)).and_then(|items| items.get(item_of(*number)));
                let asked = match item.map(|item| &item.want) {
                    Some(WantOf::Command(command) | WantOf::Named(_, command)) => self.command(command, None) + " ",
                    _ => String::new(),
                };
                match outcome {
                    Outcome::Done(Done::Applied(reply)) if M::is_conflict(reply) => format!("reply({asked}conflicts)"),
                    Outcome::Done(Done::Set { allowed: false, .. }) => "reply(not allowed)".into(),
                    Outcome::Done(_) => format!("reply({asked}done)"),
                    Outcome::Answer { answer, .. } => format!("reply({})", M::describe_answer(answer)),
                    Outcome::Passed { .. } => "reply(passed)".into(),
                    Outcome::Refused(_) => format!("reply({asked}refused)"),
                    Outcome::Unknown(_) => format!("reply({asked}outcome unknown)"),
                }
            }
            Message::Forward { operations, relayed } => {
                format!("forward({}{})", self.batch(operations), if *relayed { ", relayed" } else { "" })
            }
            Message::ReadSlot { read, slot } => format!("read-slot(read {}, from slot {slot})", read.number),
            Message::Promise { ballot, first, votes } => {
                let vote =
                    |vote: &Vote<_>| format!("slot {}: {} in {}", vote.slot, self.entry(&vote.entry), vote.ballot);
                let votes = if votes.is_empty() { "no votes".into() } else { display::listed(votes, vote) };
                let decided = if *first == 0 { String::new() } else { format!(", decided below {first}") };
                format!("promise({ballot}{decided}, {votes})")
            }
            Message::Accept { ballot, slot, entry } => format!("accept({ballot}, slot {slot}, {})", self.entry(entry)),
            Message::Decided { from, entries } if entries.is_empty() => format!("decided(below slot {from})"),
            Message::Decided { from, entries } => {
                format!("decided(from slot {from}: {})", display::listed(entries, |entry| self.entry(entry)))
            }
            Message::Fetch { arriving: Some(arrived), .. } => format!("fetch(more of snapshot {})", arrived.slot),
            Message::Part { slot, after, last, .. } => {
                let part = match (after, last) {
                    (None, true) => "",
                    (None, false) => ", first part",
                    (Some(_), false) => ", next part",
                    (Some(_), true) => ", last part",
                };
                format!("snapshot(of slot {slot}{part})")
            }
            Message::Compare { slot, agreed, .. } => {
                format!("compare(snapshot {slot}{})", if agreed.is_some() { ", agreed" } else { "" })
            }
            Message::Compared { slot, .. } => format!("compared(snapshot {slot})"),
            _ => self.shorten(&display::message::<AuditOf<M>>(message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::letter;

    #[test]
    fn letters_never_run_out() {
        assert_eq!([0, 25, 26, 53].map(letter), ["A", "Z", "A2", "B3"]);
    }
}
