//! Formats messages, operations and answers as short text.
//!
//! All output of the model checker uses this module: explanations of violations, the steps of a
//! counterexample, sequence diagrams, and the Explorer (stateright's web interface). So an
//! operation has the same name everywhere. States are formatted by [`crate::scopes::display`].

use paxos_consensus::kv::{self, Answer, Command, Entry as KvEntry, Kv, Put, Query, Reply, Written};
use paxos_consensus::machine::StateMachine;
use paxos_consensus::replica::Timer;
use paxos_consensus::replica::configuration::Role as MemberRole;
use paxos_consensus::replica::message::{
    Act, Arrived, Done, Entry, Message, MessageOf, Operation, OperationKey, Outcome, OutcomeOf, ReadId, Request,
};
use paxos_consensus::replica::settings::{Change, Settings};
use paxos_consensus::replica::snapshot_items::SnapshotKey;
use stateright::actor::Id;
use std::fmt::Debug;

/// The name and the value of each part of a state.
pub type Fields = Vec<(String, String)>;

/// A state machine whose commands and state can be shown.
pub trait Words: StateMachine {
    /// Formats a command: `put k=v`.
    fn command(command: &Self::Command) -> String;

    /// Formats the key of an item in a snapshot: `key k`.
    fn place(place: &Self::Place) -> String;

    /// Formats a query, as it appears after the word "read": `k`.
    fn describe_query(query: &Self::Query) -> String {
        format!("{query:?}")
    }

    /// Formats the reply to a command: `applied k=v v1`.
    fn describe_reply(reply: &Self::Reply) -> String {
        format!("{reply:?}")
    }

    /// Formats the answer to a query: `k=v v1`.
    fn describe_answer(answer: &Self::Answer) -> String {
        format!("{answer:?}")
    }

    /// Formats the state of the machine as named fields.
    fn fields(&self) -> Fields;
}

impl Words for Kv {
    fn command(shown: &Command) -> String {
        command(shown)
    }

    fn place(place: &kv::StoreKey) -> String {
        match place {
            kv::StoreKey::Floor => "the floor".into(),
            kv::StoreKey::Key(key) => format!("key {key}"),
        }
    }

    fn describe_query(shown: &Query) -> String {
        query(shown)
    }

    fn describe_reply(shown: &Reply) -> String {
        reply(shown)
    }

    fn describe_answer(shown: &Answer) -> String {
        answer(shown)
    }

    fn fields(&self) -> Fields {
        vec![("store".into(), store(self))]
    }
}

/// Stands for an empty list and for a value that is absent.
pub const NOTHING: &str = "nothing";

/// Formats the items as a comma-separated list, or as [`NOTHING`] if there are none.
pub fn listed<T>(items: impl IntoIterator<Item = T>, show: impl Fn(T) -> String) -> String {
    let mut items = items.into_iter();
    join(&mut || Some(show(items.next()?)))
}

fn join(next: &mut dyn FnMut() -> Option<String>) -> String {
    let all: Vec<String> = std::iter::from_fn(next).collect();
    if all.is_empty() { NOTHING.into() } else { all.join(", ") }
}

/// Formats two unequal values with `brief`. If both texts are the same, appends to each an excerpt
/// of its `Debug` output around the first difference.
pub fn contrast<T: Debug>(values: [&T; 2], brief: impl Fn(&T) -> String) -> [String; 2] {
    disambiguate([values[0], values[1]], brief(values[0]), brief(values[1]))
}

fn disambiguate(values: [&dyn Debug; 2], one: String, other: String) -> [String; 2] {
    const CONTEXT: usize = 40;
    if one != other {
        return [one, other];
    }
    let full = values.map(|value| format!("{value:?}"));
    let from = full[0].chars().zip(full[1].chars()).take_while(|(a, b)| a == b).count().saturating_sub(CONTEXT);
    full.map(|full| format!("{one} (with …{}…)", String::from_iter(full.chars().skip(from).take(2 * CONTEXT))))
}

/// A piece of a text, and the ID that follows that piece. See [`split_at_ids`].
pub struct TextWithId<'a> {
    pub text: &'a str,
    pub id: &'a str,
}

/// Splits `text` after each ID, such as ` as s3.0#1` or ` in incarnation 2`. Returns each piece
/// with the ID that follows it. The ID of the last piece is empty.
pub fn split_at_ids(text: &str) -> Vec<TextWithId<'_>> {
    let mut pieces = Vec::new();
    let mut done = 0;
    for (at, _) in text.match_indices(' ') {
        let Some(rest) = [" as s", " in incarnation "].iter().find_map(|it| text[at..].strip_prefix(it)) else {
            continue;
        };
        let id = rest.split(|c| !matches!(c, '0'..='9' | '.' | '#')).next().unwrap_or_default().trim_end_matches('.');
        if !id.is_empty() {
            let end = text.len() - rest.len() + id.len();
            pieces.push(TextWithId { text: &text[done..at], id: &text[at..end] });
            done = end;
        }
    }
    pieces.push(TextWithId { text: &text[done..], id: "" });
    pieces
}

/// Formats a node: `node 1`.
pub fn node(id: Id) -> String {
    format!("node {}", usize::from(id))
}

/// Formats several nodes: `nodes 0, 2`.
pub fn nodes<'a>(ids: impl IntoIterator<Item = &'a Id>) -> String {
    let all: Vec<String> = ids.into_iter().map(|id| usize::from(*id).to_string()).collect();
    match all.len() {
        0 => "nobody".into(),
        1 => format!("node {}", all[0]),
        _ => format!("nodes {}", all.join(", ")),
    }
}

/// Converts the name of an enum variant to lower-case words: `SessionExpired` becomes `session
/// expired`.
pub(crate) fn lower(value: &impl Debug) -> String {
    let mut text = String::new();
    for c in format!("{value:?}").chars() {
        if c.is_uppercase() && !text.is_empty() {
            text.push(' ');
        }
        text.extend(c.to_lowercase());
    }
    text
}

/// Formats a message: `accept(2.1, slot 0, put k=v)`.
pub fn message<S: Words>(message: &MessageOf<S>) -> String {
    let relayed = |relayed: &bool| if *relayed { ", relayed" } else { "" };
    let round = |round: &u64| if *round == 0 { String::new() } else { format!(", round {round}") };
    match message {
        Message::Request { number, request: wanted, .. } => format!("request(#{number}, {})", request::<S>(wanted)),
        Message::Reply { number, outcome: shown } => format!("reply(#{number}, {})", outcome_of::<S>(shown)),
        Message::Forward { operations, relayed: r } => {
            format!("forward({}{})", listed(&**operations, operation::<S>), relayed(r))
        }
        Message::ReadIndex { read, relayed: r } => format!("read-index({}{})", read_id(read), relayed(r)),
        Message::ReadSlot { read, slot } => format!("read-slot({}, from slot {slot})", read_id(read)),
        Message::PreVote { ballot, promised } => format!("pre-vote({ballot}, promised {promised})"),
        Message::PreVoted { ballot } => format!("pre-voted({ballot})"),
        Message::Prepare { ballot } => format!("prepare({ballot})"),
        Message::Promise { ballot, first, votes } => {
            let from = if *first == 0 { String::new() } else { format!(", from slot {first}") };
            let votes =
                listed(votes, |vote| format!("slot {} in {}: {}", vote.slot, vote.ballot, entry::<S>(&vote.entry)));
            format!("promise({ballot}{from}, votes: {votes})")
        }
        Message::Accept { ballot, slot, entry: e } => format!("accept({ballot}, slot {slot}, {})", entry::<S>(e)),
        Message::Accepted { ballot, slot } => format!("accepted({ballot}, slot {slot})"),
        Message::Heartbeat { ballot, decided, round: r } => {
            format!("heartbeat({ballot}, decided below {decided}{})", round(r))
        }
        Message::HeartbeatAck { ballot, round: r } => format!("heartbeat-ack({ballot}{})", round(r)),
        Message::Fetch { from, arriving: None } => format!("fetch(from slot {from})"),
        Message::Fetch { from, arriving: Some(Arrived { slot, after }) } => {
            format!("fetch(from slot {from}, or the snapshot of slot {slot} after {})", place::<S>(after.as_ref()))
        }
        Message::Part { slot, after, pieces, last } => {
            let pieces = listed(pieces, |(at, _)| place::<S>(Some(at)));
            let end = if *last { ", the last" } else { "" };
            format!("part(of the snapshot of slot {slot} after {}: {pieces}{end})", place::<S>(after.as_ref()))
        }
        Message::Decided { from, entries } => format!("decided(from slot {from}: {})", listed(entries, entry::<S>)),
        Message::AskLevel { ballot } => format!("ask-level({ballot})"),
        Message::KnownLevel { ballot, level, decided } => {
            let decided = decided.map(|decided| format!(", decided below {decided}")).unwrap_or_default();
            format!("known-level({ballot}, up to {level}{decided})")
        }
        Message::HandOver { to } => format!("hand-over(to {})", to.map_or("any other".into(), node)),
        Message::TakeOver { ballot, .. } => format!("take-over({ballot})"),
        Message::Compare { slot, after, agreed } => {
            let agreed = agreed.map(|digest| format!(", agreed {digest:x}")).unwrap_or_default();
            format!("compare(the snapshot of slot {slot} after {}{agreed})", place::<S>(after.as_ref()))
        }
        Message::Compared { slot, after, digest } => {
            format!("compared(the snapshot of slot {slot} after {}: {digest:x})", place::<S>(after.as_ref()))
        }
    }
}

/// Formats a timer: `election`.
pub fn timer(timer: &Timer) -> String {
    match timer {
        Timer::Election => "election".into(),
        Timer::Resend => "resend".into(),
        Timer::Flush => "flush".into(),
        Timer::Deadline(number) => format!("deadline of request {number}"),
    }
}

/// Formats the ID of a read: `read 1 of node 0 in incarnation 2`.
pub fn read_id(read: &ReadId) -> String {
    format!("read {} of node {} in incarnation {}", read.number, usize::from(read.origin), read.incarnation)
}

/// Formats the entry of a slot of the log: its operations, or `no-op`.
pub fn entry<S: Words>(entry: &Entry<S::Command>) -> String {
    match entry {
        Entry::Noop => "no-op".into(),
        Entry::Batch(operations) => listed(&**operations, operation::<S>),
    }
}

/// Formats an operation with its ID, which distinguishes it from others that do the same:
/// `put k=v as s3.0#1`.
pub fn operation<S: Words>(operation: &Operation<S::Command>) -> String {
    match operation {
        Operation::Open { node, incarnation } => {
            format!("session of node {} in incarnation {incarnation}", usize::from(*node))
        }
        Operation::InSession { id, act: what, .. } => format!("{} as {id:?}", act::<S>(what)),
    }
}

/// Formats the key by which a leader identifies an operation that it has queued or proposed.
pub fn operation_key(key: &OperationKey) -> String {
    match key {
        OperationKey::Open { node, incarnation } => {
            format!("the opening of the session of node {} in incarnation {incarnation}", usize::from(*node))
        }
        OperationKey::InSession(id, _) => format!("operation {id:?}"),
    }
}

/// Formats the action of an operation, without its ID: `put k=v`.
pub fn act<S: Words>(act: &Act<S::Command>) -> String {
    match act {
        Act::OpenSession => "open a session".into(),
        Act::ExpireUnused(slot) => format!("end the sessions not used since slot {slot}"),
        Act::ExpireSession(session) => format!("end session {session:?}"),
        Act::Apply(what) => S::command(what),
        Act::RaiseLevel(settings) => format!("raise the feature level to {}", settings.level),
        Act::ChangeSettings(changes) => format!("set {}", listed(changes, change)),
        Act::ChangeMembers { members, .. } => {
            format!("change the members to {}", listed(members, |(id, role)| member(*id, role)))
        }
        Act::Register { node, registration, .. } => {
            format!("register node {} at {}", usize::from(*node), registration.rpc)
        }
    }
}

/// Formats a member with its role: `node 1`, `learner 2`.
fn member(id: Id, role: &MemberRole) -> String {
    match role {
        MemberRole::Voter => node(id),
        MemberRole::Learner => format!("learner {}", usize::from(id)),
    }
}

/// Formats a change of a setting: `window 5`.
fn change(change: &Change) -> String {
    let name = match change {
        Change::Window(_) => "window",
        Change::SnapshotEvery(_) => "snapshot_every",
        Change::SessionsMax(_) => "sessions_max",
        Change::RepliesMax(_) => "replies_max",
    };
    format!("{name} {}", change.value())
}

/// Formats the settings in the log: `level 1 from slot 3 on, window 5, …`.
pub fn settings(settings: &Settings) -> String {
    format!("level {} from slot {} on, {}", settings.level, settings.since, listed(&settings.values(), change))
}

/// Formats a command of the key-value store: `put k=v`, `delete k`.
pub fn command(command: &Command) -> String {
    match command {
        Command::Write { puts, atomic } => format!("{}{}", if *atomic { "all of " } else { "" }, listed(puts, put)),
        Command::RaiseFloor { to } => format!("raise the floor to {to}"),
        Command::Collect { keep } => format!("collect all but {keep} tombstones"),
    }
}

fn put(put: &Put) -> String {
    let ver = put.ver.map(|ver| format!(" v{ver}")).unwrap_or_default();
    if put.val.is_empty() { format!("delete {}{ver}", put.key) } else { format!("put {}={}{ver}", put.key, put.val) }
}

/// Formats a query as the key or the range of keys that it asks for.
pub fn query(query: &Query) -> String {
    match query {
        Query::Get(key) => key.to_string(),
        Query::Keys { prefix, start, limit } => format!("keys {prefix}* from `{start}`, at most {limit}"),
    }
}

/// Formats a client's request: `put k=v`, `read k`.
pub fn request<S: Words>(request: &Request<S::Command, S::Query>) -> String {
    match request {
        Request::Write { session, act: what } => {
            let name = session.map(|(id, _)| format!(" as {id:?}")).unwrap_or_default();
            format!("{}{name}", act::<S>(what))
        }
        Request::Read(what) => format!("read {}", S::describe_query(what)),
        Request::Barrier => "barrier".into(),
        Request::LocalBarrier => "local barrier".into(),
        Request::LocalRead(what) => format!("local read {}", S::describe_query(what)),
    }
}

/// Formats a key with its value and version: `k=v v1`.
pub fn stored_entry(entry: &KvEntry) -> String {
    let val = if entry.val.is_empty() { NOTHING } else { &entry.val };
    format!("{}={val} v{}", entry.key, entry.ver)
}

/// Formats the keys of a store that have a value, and the version floor if it is above 0.
pub fn store(machine: &Kv) -> String {
    let every = Query::Keys { prefix: "".into(), start: "".into(), limit: u64::MAX };
    let keys = match machine.query(&every) {
        Answer::Keys(keys) => keys,
        Answer::Entry(_) => Vec::new(),
    };
    let floor = if machine.floor() > 0 { format!(", floor {}", machine.floor()) } else { String::new() };
    format!("{}{floor}", listed(&keys, |key| stored_entry(&machine.get(key))))
}

/// Formats the reply to a command: `applied k=v v1`.
pub fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Written(all) => listed(all, |written| match written {
            Written::Applied(entry) => format!("applied {}", stored_entry(entry)),
            Written::Conflict(entry) => format!("conflict with {}", stored_entry(entry)),
        }),
        Reply::Collected(floor) => format!("collected, floor {floor}"),
    }
}

/// Formats the answer to a query: `k=v v1`.
pub fn answer(answer: &Answer) -> String {
    match answer {
        Answer::Entry(entry) => stored_entry(entry),
        Answer::Keys(keys) => listed(keys, |key| key.to_string()),
    }
}

/// Formats the result of an executed operation.
pub fn done_of<S: Words>(done: &Done<S::Reply>) -> String {
    match done {
        Done::Opened(session) => format!("opened {session:?}"),
        Done::Expired => "ended".into(),
        Done::Applied(what) => S::describe_reply(what),
        Done::Set { allowed, settings: now } => {
            let now = now.as_ref().map_or("level 0".into(), |now| settings(now));
            format!("{}: {now}", if *allowed { "set" } else { "not set" })
        }
    }
}

/// Formats the outcome of a request: `applied k=v v1`, `refused: deadline`.
pub fn outcome_of<S: Words>(outcome: &OutcomeOf<S>) -> String {
    match outcome {
        Outcome::Done(what) => done_of::<S>(what),
        Outcome::Passed { applied } => format!("passed, applied below {applied}"),
        Outcome::Answer { applied, answer: shown } => format!("{}, applied below {applied}", S::describe_answer(shown)),
        Outcome::Refused(why) => format!("refused: {}", lower(why)),
        Outcome::Unknown(why) => format!("unknown: {}", lower(why)),
    }
}

/// Formats a position in a snapshot. The start of the snapshot is shown as [`NOTHING`].
pub fn place<S: Words>(place: Option<&SnapshotKey<S::Place>>) -> String {
    match place {
        None => NOTHING.into(),
        Some(SnapshotKey::Item(place)) => S::place(place),
        Some(SnapshotKey::Session(id)) => format!("session {id:?}"),
        Some(SnapshotKey::Done(id)) => format!("the reply to {id:?}"),
        Some(SnapshotKey::Settings) => "the settings".into(),
    }
}
